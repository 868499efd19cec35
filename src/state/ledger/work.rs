//! What a node's part of a transaction will do if it commits, and how its keys would look then.

use crate::resp::{ArgsBuf, Output, Proto};
use crate::store::Stored;
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// A command of a transaction.
pub(crate) struct Step {
    /// The id of the command and its arguments. `None` once only its reply matters.
    pub(crate) request: Option<(u16, ArgsBuf)>,
    pub(crate) db: u8,
    pub(crate) proto: Proto,
    pub(crate) is_quiet: bool,
    /// Unless empty, the events of its first key, in place of its own: `s:spop g:del`, or `-` for none.
    pub(crate) events: String,
    /// The tracking link of its client, or 0.
    pub(crate) writer: u64,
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
}

/// The commands of a part, and their drafts.
#[derive(Default)]
pub(crate) struct Work {
    pub(crate) steps: Vec<Step>,
    /// The number of steps that the layers reflect.
    pub(crate) drafted: usize,
    pub(crate) layers: BTreeMap<u8, Layer>,
    /// The keys of the store that drafts depend on, in case they are evicted.
    pub(crate) originals: HashMap<(u8, Vec<u8>), Stored>,
    /// Those of which a standby knows only the names: the owner has evicted them, or not sent them yet.
    pub(crate) missing: BTreeSet<(u8, Vec<u8>)>,
    /// The time of all its commands, once one has been executed.
    pub(crate) now: Option<u64>,
    /// The tracking link of its client, or 0.
    pub(crate) tracker: u64,
    /// The number of steps that write.
    pub(crate) writes: usize,
    /// The keys to track, each with the number of writes before it was read.
    pub(crate) reads: Vec<(usize, Vec<u8>)>,
    /// Its memory.
    pub(crate) bytes: usize,
}

impl Work {
    pub(crate) fn layer(&mut self, db: u8) -> &mut Layer {
        self.layers.entry(db).or_insert_with(|| Layer { source: Some(db), ..Layer::default() })
    }
}
