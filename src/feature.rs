//! The features that a cluster turns on by raising its feature level.
//!
//! A member of the previous release would not understand the messages or values of a new feature. So a feature stays
//! off until all members run a release that has it, and the operator has run `larder cluster upgrade`. A member that has
//! not been told the level of its cluster has level 0, and so keeps all features off.

/// The highest feature level that this release supports.
pub(crate) const LEVEL: u16 = 5;
/// The lowest feature level at which this release runs: the highest one of the previous release. The leader of a cluster
/// that was stopped below this level raises it, and a member refuses a cluster that is running below it
/// (`membership/level_check.rs`).
pub(crate) const LEVEL_MIN: u16 = 4;

/// What a cluster may do only from some feature level on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Feature {
    /// All nodes know the policy `volatile-strings-lru`, and mark counters.
    LastingKeys,
    /// Standbys learn of an import, which thus outlasts a failover.
    InheritedImports,
    /// A coordinator can ask for the copies of only those keys whose values are in memory.
    ResidentCopies,
    /// Nodes answer whether their keys would fit under a setting.
    RoomChecks,
    /// Nodes order batches by numbers, and check reads. `atomicity` is `strict` by default.
    NumberedBatches,
    /// Client ids are unique in the cluster, and commands about clients or about the server reach all servers.
    ClusterWideCommands,
    /// Subscribers get the messages of all channels in one order, and KEYS and DBSIZE see one moment.
    OneOrderOfMessages,
    /// Standbys answer reads.
    StandbyReads,
    /// A primary may have two standbys.
    TwoStandbys,
    /// Grants and files have changes of the metadata as patches.
    MetadataPatches,
    /// Nodes execute a part of a command across nodes on a large key, which thus need not travel.
    Computing,
    /// The journal records RENAME, MOVE and COPY of a large value without that value.
    CarriedValues,
}

impl Feature {
    /// Returns the lowest feature level that has this feature.
    #[inline]
    pub(crate) const fn level(self) -> u16 {
        use Feature::*;
        match self {
            LastingKeys | InheritedImports | ResidentCopies | RoomChecks => 5,
            NumberedBatches | ClusterWideCommands | OneOrderOfMessages => 5,
            StandbyReads | TwoStandbys | MetadataPatches | Computing | CarriedValues => 5,
        }
    }
}
