//! The columns of the command table that say how a command runs.
//!
//! Code outside the commands reads a column of the row instead of comparing the name. `tests/tidy/names.rs` checks that,
//! and lists the exceptions.

use crate::resp::{Args, Error};
use crate::spec::{Apart, Each, Merge};
use crate::state::Topic;

/// Checks a request.
pub(crate) type Check = fn(Args<'_>) -> Result<(), Error>;

/// How a command runs if its keys are on several nodes and depend on each other. Transactions
/// (`coordinator/transaction/across.rs`) and imports (`tools/import/across.rs`) choose their steps by it.
#[derive(Clone, Copy)]
pub(crate) enum Across {
    /// Runs on copies of the values, and changes no key.
    Read,
    /// Runs on copies of the values, and stores the result in one key.
    Store {
        /// The keyspace event for that key, as `class:name`.
        event: &'static str,
    },
    /// Selects the elements at the node of the key, and then fetches the keys that the patterns name.
    Sort,
    /// Deletes each key.
    Delete,
    /// Sets each key to the next argument. A condition such as NX must hold for all keys.
    SetPairs,
    /// Checks the changes of all documents, and then applies them.
    SetDocuments,
    /// Pops from the first key that exists.
    PopFirst,
    /// Moves one element from the first key to the second.
    MoveElement,
    /// Moves the value of the first key to the second.
    Rename {
        /// Whether an existing second key is replaced.
        replaces: bool,
    },
    /// Copies the value of the first key to the second. The function checks the options.
    Copy(Check),
    /// Sends a request for each stream, and merges the replies.
    ReadStreams(Each, Merge),
}

impl Across {
    /// Returns the reply of `Rename` or `Copy` if the first key does not exist.
    pub(crate) const fn reply_without_source(self) -> &'static [u8] {
        if matches!(self, Across::Copy(_)) { b":0\r\n" } else { b"-ERR no such key\r\n" }
    }

    /// Returns what a coordinator without transactions can do for keys in several slots.
    pub(super) const fn apart(self) -> Option<Apart> {
        let absent = self.reply_without_source();
        match self {
            Across::Rename { .. } => Some(Apart::Refuse { check: |_| Ok(()), absent }),
            Across::Copy(check) => Some(Apart::Refuse { check, absent }),
            Across::ReadStreams(each, merge) => Some(Apart::Each(each, merge)),
            _ => None,
        }
    }
}

/// What runs a command that needs more than a handler gets: its connection, the cluster, or time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Runner {
    /// The handler of the row.
    Handler,
    /// Waits for standbys and append-only files: `server/replicas.rs`.
    Wait,
    /// At a member of a cluster, edits the stored settings: `server/metadata.rs`.
    EditSettings,
    /// At a member of a cluster, edits the stored users: `server/metadata.rs`.
    EditUsers,
    /// Runs the handler, and then drops the indexes of search: `coordinator/commands/flushing.rs`.
    Flush,
    /// Waits for a snapshot: `server/saving.rs`.
    Save,
    /// Turns the connection into an export: `server/export.rs`.
    Export,
    /// Turns a member's connection into the replication stream to a standby: `server/standby.rs`.
    Replicate,
    /// Runs as a series of SCAN and UNLINK: `server/dispatch/purge.rs`.
    Purge,
    /// Executes a step of a transaction across nodes: `node/participant.rs`.
    TxnStep,
    /// Executes the importer's command in its arguments: `node/intake.rs`.
    Apply,
    /// Asks all nodes about an index: `coordinator/commands/searching.rs`.
    Search(SearchCommand),
    /// Computes a node's share of a search: `node/search.rs`.
    SearchAtNode,
}

/// The commands of search that clients send.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum SearchCommand {
    List,
    Create,
    Drop,
    Info,
    Query,
}

/// What a command does, for code that follows or foresees it without running the handler: the write set of a
/// transaction, an import, or a coordinator.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Action {
    /// The flags and keys of the row say enough.
    Plain,
    FlushDb,
    FlushAll,
    SwapDbs,
    CountKeys,
    ListKeys,
    /// Lists keys slot by slot, with a cursor.
    ScanSlots,
    RandomKey,
    /// PERSIST. Under a volatile policy, a cold value must return to memory.
    Persist,
    /// Its reply or cursor shows how one store keeps the key, so that always comes from the primary. HKEYS and HVALS of a
    /// large hash would not match between two stores.
    ShowsLayout,
    /// Removes random members, so executing it again would remove others.
    RandomPop,
    /// Sets a key if its fill lease holds.
    Fill,
    /// Its result has only members that all its sources have.
    Intersect,
    /// Counts the members that all its sources have, up to a LIMIT.
    CountCommon,
    /// Its result has only members of its first source.
    Subtract,
    /// Returns a value for another node.
    FetchValue,
    /// Stores a value that comes from another node.
    PutValue,
    /// Stores a piece of an importer's large value.
    PutPiece,
    /// Claims entries of a stream, at a time of delivery that the request may name.
    Claim,
    /// Ends or reports the recording of hot keys, which some nodes may lack.
    HotKeys,
    /// Runs a script, and undoes it if it needs other nodes.
    TryScript,
    /// Begins or ends subscriptions of this kind.
    Subscription(Topic),
    /// Begins a transaction.
    Multi,
    /// Decides whether the next reads are tracked.
    Caching,
    /// Replies after all invalidations that are due, since client-side caches rely on that.
    Ping,
}

/// Whether a command works while a member has no leader, or withholds its keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Outage {
    /// The route and flags of the row decide.
    Default,
    /// It works in both cases, since it only sets up a connection or helps to find out what is wrong.
    Works,
    /// It works while the keys are withheld, since an operator may need it to end that.
    WorksWithoutKeys,
    /// It works without a leader. While the keys are withheld, it fails: as in Redis, that tells clients to wait.
    WorksWithoutLeader,
    /// It works while the keys are withheld. Its reply names keys, so without a leader it works only before the first
    /// grant, when there are none.
    WorksUntilGranted,
}
