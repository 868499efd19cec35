//! The values that keys had before a script wrote them.

use super::{Keyspace, Stored};
use crate::store::reaper::Free;
use smallvec::SmallVec;
use std::collections::BTreeMap;

/// So many keys are searched without an index.
const SEARCHED_MAX: usize = 16;
/// A value that has lost this many bytes is freed by the reaper.
const REAPED_BYTES_MIN: usize = 64 * 1024;

struct Original {
    hash: u64,
    db: u8,
    key: SmallVec<[u8; 48]>,
    value: Option<Stored>,
}

/// What is needed to undo writes. Their shards must stay locked.
#[derive(Default)]
pub(crate) struct UndoLog {
    originals: Vec<Original>,
    /// The positions of the later ones. If hashes collide, a key is saved again, which does no harm.
    index: BTreeMap<(u64, u8), usize>,
}

impl Free for Option<Stored> {
    fn free_slice(&mut self) -> bool {
        *self = None;
        false
    }

    fn bytes(&self) -> usize {
        self.as_ref().map_or(0, Stored::bytes)
    }
}

impl UndoLog {
    /// Saves a key of the current database, unless it is saved.
    pub(crate) fn save(&mut self, keyspace: &mut Keyspace<'_>, key: &[u8]) {
        let (_, hash, db, _) = keyspace.prepare(key);
        let is_it = |known: &Original| (known.hash, known.db) == (hash, db) && *known.key == *key;
        if self.originals.iter().take(SEARCHED_MAX).any(is_it) {
            return;
        }
        if self.originals.len() >= SEARCHED_MAX {
            let at = *self.index.entry((hash, db)).or_insert(self.originals.len());
            if self.originals.get(at).is_some_and(is_it) {
                return;
            }
        }
        let value = keyspace.freeze(key);
        self.originals.push(Original { hash, db, key: SmallVec::from_slice(key), value });
    }

    /// Restores the saved keys.
    pub(crate) fn undo(self, keyspace: &mut Keyspace<'_>) {
        let selected = keyspace.db;
        for Original { db, key, value, .. } in self.originals.into_iter().rev() {
            keyspace.db = db;
            match value {
                Some(value) => keyspace.put_back(&key, value),
                None => _ = keyspace.remove(&key),
            }
            keyspace.close_changes();
        }
        keyspace.db = selected;
    }

    /// Lets the writes stand.
    pub(crate) fn discard(mut self, keyspace: &mut Keyspace<'_>) {
        let selected = keyspace.db;
        for Original { db, key, value, .. } in &mut self.originals {
            let Some(least) = Free::bytes(&*value).checked_sub(REAPED_BYTES_MIN) else { continue };
            keyspace.db = *db;
            // Otherwise it shares most of its memory, and the next write would copy pages while it exists.
            if keyspace.view_stored(key).is_none_or(|view| view.charged <= least) {
                keyspace.garbage.push(Box::new(value.take()));
            }
        }
        keyspace.db = selected;
    }
}
