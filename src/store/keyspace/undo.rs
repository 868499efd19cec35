//! The values that keys had before a script wrote them.

use super::{Keyspace, Patch, Stored};
use crate::store::reaper::Free;
use crate::store::{Access, KeyView};
use smallvec::SmallVec;
use std::collections::{BTreeMap, BTreeSet};

/// So many keys are searched without an index.
const SEARCHED_MAX: usize = 16;
/// A value that has lost this many bytes is freed by the reaper.
const REAPED_BYTES_MIN: usize = 64 * 1024;
/// Smaller values are saved whole, and so are all once patches take too much memory.
const PATCHED_BYTES_MIN: usize = 2048;
const PATCH_BYTES_MAX: usize = 1 << 20;

type Name = SmallVec<u8, 48>;

struct Original {
    hash: u64,
    db: u8,
    key: Name,
    value: Option<Stored>,
}

/// What is needed to undo writes. Their shards must stay locked.
#[derive(Default)]
pub(crate) struct UndoLog {
    originals: Vec<Original>,
    /// The positions of the later ones. If hashes collide, a key is saved again, which does no harm.
    index: BTreeMap<(u64, u8), usize>,
    /// With their databases and keys. They are older than an original of the same key.
    patches: Vec<(u8, Name, Patch)>,
    patch_bytes: usize,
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
    /// Saves a key of the current database, unless it is saved whole. Of a large value, the parts that `patches` names
    /// suffice, unless it returns `None`.
    pub(crate) fn save(
        &mut self,
        keyspace: &mut Keyspace<'_>,
        key: &[u8],
        patches: impl FnOnce(&KeyView<'_>, &mut dyn FnMut(Patch)) -> Option<()>,
    ) {
        let (_, hash, db, _) = keyspace.prepare(key);
        let indexed = self.index.get(&(hash, db)).map(|&at| &self.originals[at]);
        let is_it = |known: &Original| (known.hash, known.db) == (hash, db) && *known.key == *key;
        if self.originals.iter().take(SEARCHED_MAX).chain(indexed).any(is_it) {
            return;
        }
        let outline = keyspace.outline(key, Access::Measure);
        if let Some(view) = outline.and_then(|it| Some(it.with(it.value.plain()?)))
            && view.charged >= PATCHED_BYTES_MIN
            && self.patch_bytes < PATCH_BYTES_MAX
        {
            let mut save = |patch: Patch| {
                self.patch_bytes += size_of::<Patch>() + key.len() + patch.heap_bytes();
                self.patches.push((db, Name::from(key), patch));
            };
            if patches(&view, &mut save).is_some() {
                return;
            }
        }
        if self.originals.len() >= SEARCHED_MAX {
            self.index.insert((hash, db), self.originals.len());
        }
        let value = outline.map(Stored::of);
        self.originals.push(Original { hash, db, key: Name::from(key), value });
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
        }
        keyspace.admits_all = true;
        let mut patched = BTreeSet::new();
        for (db, key, patch) in self.patches.into_iter().rev() {
            keyspace.db = db;
            if keyspace.contains(&key) && patch.restore(keyspace, &key).is_err() {
                // Memory is short. A cache may lose a key, but not keep a wrong value.
                keyspace.remove(&key);
            }
            patched.insert((db, key));
        }
        // The journal gets each value once, not for each patch.
        for (db, key) in patched {
            let (store, hash, _, now) = keyspace.prepare(&key);
            keyspace.shard(hash).explain((db, &key[..]), None, now, false, &store.budget);
        }
        keyspace.close_changes();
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
