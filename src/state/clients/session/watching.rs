//! The keys that a client watches (WATCH).

use crate::store::Watch;
use std::any::Any;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Memory of a watched key in addition to its name: its entries here and in its shard.
const KEY_MEMORY: usize = 100;

/// The keys that a client watches, with their databases.
#[derive(Default)]
pub(crate) struct Watching {
    /// Returns whether a watched key has changed.
    pub(crate) watch: Arc<Watch>,
    /// The keys, each with its database.
    pub(crate) keys: BTreeSet<(u8, Vec<u8>)>,
    /// On a coordinator: the connections on which nodes watch them.
    pub(crate) dedicated_links: Option<Box<dyn Any + Send>>,
    bytes: usize,
}

impl Watching {
    /// Adds a key. Returns false if it is watched already.
    pub(crate) fn add(&mut self, db: u8, key: &[u8]) -> bool {
        let is_new = self.keys.insert((db, key.to_vec()));
        self.bytes += if is_new { key.len() + KEY_MEMORY } else { 0 };
        is_new
    }

    /// Returns its memory, in bytes.
    pub(crate) fn memory(&self) -> usize {
        self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_key_counts_once() {
        let mut watching = Watching::default();
        assert!(watching.add(0, b"a") && watching.add(1, b"a") && !watching.add(0, b"a"));
        assert_eq!((watching.keys.len(), watching.memory()), (2, 2 * (KEY_MEMORY + 1)));
    }
}
