//! What a node's branch of a transaction will do if it commits, and how its keys would look then.

use crate::resp::{ArgsBuf, Output, Proto};
use crate::state::Allowance;
use crate::store::Read;
use crate::store::{FillLease, FillStats, Stored};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

/// A command of a transaction.
pub(crate) struct Step {
    /// The id of the command and its arguments. `None` once only its reply matters.
    pub(crate) request: Option<(u16, ArgsBuf)>,
    pub(crate) db: u8,
    pub(crate) proto: Proto,
    pub(crate) is_quiet: bool,
    /// The command is a read that has been executed and counted before.
    pub(crate) is_repeated: bool,
    /// Unless empty, the events of its first key, in place of its own: `s:spop g:del`, or `-` for none.
    pub(crate) events: String,
    /// The tracking link of its client, or 0.
    pub(crate) writer: u64,
    /// The number of writes that the branch had got before it.
    pub(crate) writes_before: usize,
    /// The position of its request in a batch.
    pub(crate) member: u16,
    /// Its reply is a part of that to the commit.
    pub(crate) is_queued: bool,
    /// Its reply, if it was drafted.
    pub(crate) reply: Option<Output>,
}

/// A database as the transaction sees it.
#[derive(Default)]
pub(crate) struct Layer {
    /// The database of the store that has its other keys. `None` after a flush.
    pub(crate) source: Option<u8>,
    /// The keys that it has written.
    pub(crate) drafts: HashMap<Vec<u8>, Option<Stored>>,
    /// Those of them that exist, by slot.
    pub(crate) present: BTreeSet<(u16, Vec<u8>)>,
    /// How many of them exist in the source.
    pub(crate) hidden: usize,
    /// The fill leases that it has granted or ended.
    pub(crate) leases: HashMap<Vec<u8>, Option<FillLease>>,
    /// Its other keys have the leases of the store. A flush or a swap voids those.
    pub(crate) has_leases: bool,
}

/// The commands of a branch, and their drafts.
#[derive(Default)]
pub(crate) struct Work {
    pub(crate) steps: Vec<Step>,
    /// The commands of a numbered branch, which has no steps (`state/transactions/packed.rs`).
    pub(crate) packed: Option<Bytes>,
    /// Set if its coordinator waits for the replies to these: the most bytes that those to each member may take.
    pub(crate) reply_bytes_max: Option<usize>,
    /// Its coordinator may ask a standby for the reply to the commit.
    pub(crate) keeps_outcome: bool,
    /// Its coordinator has read keys, and relies on their values until the commit.
    pub(crate) is_read: bool,
    /// The most bytes that the replies to the members of a batch can take, apart from those to the first one.
    pub(crate) reply_bytes: usize,
    /// The number of steps that the layers reflect.
    pub(crate) drafted: usize,
    pub(crate) layers: BTreeMap<u8, Layer>,
    /// The keys of the store that drafts depend on, in case they are evicted.
    pub(crate) originals: HashMap<(u8, Vec<u8>), Stored>,
    /// Cold values of its steps, so that the commit need not wait for the disk.
    pub(crate) values: Vec<Arc<Read>>,
    /// The memory of the cold values that its drafts have changed.
    pub(crate) returned_bytes: usize,
    /// Those of which a standby knows only the names: the primary has evicted them, or not sent them yet.
    pub(crate) missing: BTreeSet<(u8, Vec<u8>)>,
    /// The time of all its commands, once one has been executed.
    pub(crate) now: Option<u64>,
    /// When a numbered branch was prepared. A standby runs it at that time, since it does not learn that of the commit.
    pub(crate) proposed_at: Option<u64>,
    /// The tracking link of its client, or 0.
    pub(crate) tracker: u64,
    /// The number of writes that it has got.
    pub(crate) writes: usize,
    /// A whole value comes from another node. That needs room even for RENAME, which on one node does not.
    pub(crate) receives_value: bool,
    /// The keys to track, each with the number of writes before it was read.
    pub(crate) reads: Vec<(usize, Vec<u8>)>,
    /// Its memory.
    pub(crate) bytes: usize,
    /// The part of that by which drafts have grown.
    pub(crate) grown: usize,
    /// Its memory when its steps were last condensed.
    pub(crate) condensed: usize,
    pub(crate) allowance: Allowance,
    /// What the statistics get at the commit: the number of condensed steps of each command, and the drafts' leases.
    pub(crate) replaced: BTreeMap<u16, u64>,
    pub(crate) fill_stats: FillStats,
}

impl Work {
    pub(crate) fn layer(&mut self, db: u8) -> &mut Layer {
        self.layers.entry(db).or_insert_with(|| Layer {
            source: Some(db),
            has_leases: true,
            ..Layer::default()
        })
    }
}
