//! The features that a cluster turns on by raising its feature level.
//!
//! A member of an earlier release would not understand the messages or values of a new feature. So a feature stays off
//! until all members run a release that has it, and the operator has run `larder cluster upgrade`.

/// The highest feature level that this release supports.
pub(crate) const LEVEL: u16 = 5;

/// What a cluster may do only from some feature level on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Feature {
    /// The leader stores users and settings for all members.
    Metadata,
    /// Nodes get standbys.
    Standbys,
    /// Nodes lock slots for transactions across nodes.
    Transactions,
    /// A coordinator may let a node pop elements for its blocked clients.
    DelegatedPops,
    /// Slot tables record each primary's term, so a silent or stopped node keeps its keys.
    Terms,
    /// Nodes may write append-only files.
    AppendOnlyFiles,
    /// All members can follow a change of `colocate`, and the leader may add rules by itself.
    ColocationChanges,
    /// Standbys get completion records, by which requests outlast a failover.
    CompletionRecords,
    /// The leader spreads the voters over zones, and replaces dead ones.
    VoterPlacement,
    /// A grant may leave out the member registry if that is unchanged.
    SparseRegistry,
    /// JSON documents.
    Documents,
    /// Bloom filters.
    BloomFilters,
    /// The indexes of search.
    Search,
    /// Several requests commit as one transaction, and transactions read from copies of their keys.
    Batches,
    /// Standbys get the messages of subscribers, which thus outlast a failover.
    MessageBacklogs,
    /// Streams and append-only files record which keys are read.
    RecordedUses,
    /// Nodes rank and group the matches of a search, and send content only for the rows of the reply.
    StagedQueries,
    /// A field of an index may be named like an option of the field before it.
    FieldsNamedLikeOptions,
    /// All nodes keep the keys that `noevict-prefixes` and `noevict-databases` name.
    Exemptions,
    /// Journals may have XNACK and the option CLAIM of XREADGROUP, and streams may have released entries.
    ReleasedEntries,
    /// Cold values go to disk. A standby of an earlier release would have no room for them.
    DiskTier,
    /// All nodes know the policy `volatile-strings-lru`, and mark counters.
    LastingKeys,
    /// Standbys learn of an import, which thus outlasts a failover.
    InheritedImports,
    /// A coordinator can ask for the copies of only those keys whose values are in memory.
    ResidentCopies,
    /// Nodes answer whether their keys would fit under a setting.
    RoomChecks,
}

impl Feature {
    /// Returns the lowest feature level that has this feature.
    #[inline]
    pub(crate) const fn level(self) -> u16 {
        use Feature::*;
        match self {
            Metadata | Standbys | Transactions | DelegatedPops => 1,
            Terms | AppendOnlyFiles | ColocationChanges => 2,
            CompletionRecords | VoterPlacement | SparseRegistry => 3,
            Documents | BloomFilters | Search => 3,
            Batches | MessageBacklogs | RecordedUses => 4,
            StagedQueries | FieldsNamedLikeOptions | Exemptions | ReleasedEntries => 4,
            DiskTier => 4,
            LastingKeys | InheritedImports | ResidentCopies | RoomChecks => 5,
        }
    }

    /// Returns whether a cluster at this feature level has the feature.
    #[inline]
    pub(crate) const fn is_on_at(self, level: u16) -> bool {
        level >= self.level()
    }
}
