//! Where the keys of small databases are.
//!
//! All databases share the index of a shard, so a walk over a few keys would have to pass all keys of a large database
//! beside them. Therefore the shard lists the index positions of a database's keys while there are few, and walks jump from
//! one to the next. A database that has outgrown its directory gets a new one only after it was empty in this shard.

use super::super::tags::TAGS;
use super::Shard;

/// The most keys in a directory. That is 1 KB, which is not charged, and about 4,000 keys in all shards together.
const KEYS_MAX: usize = 256;

/// The sorted positions of the keys, by tag. Empty if the tag has no keys, or too many.
pub(super) struct Directories(Box<[Vec<u32>; TAGS]>);

impl Default for Directories {
    fn default() -> Self {
        Directories(Box::new([const { Vec::new() }; TAGS]))
    }
}

impl Shard {
    /// Counts a new key.
    #[inline]
    pub(super) fn enter(&mut self, tag: u8, hash: u64) {
        let keys = &mut self.dbs[usize::from(tag)].keys;
        *keys += 1;
        if *keys <= KEYS_MAX as u64 + 1 {
            self.add_position(tag, hash);
        }
    }

    #[inline(never)]
    fn add_position(&mut self, tag: u8, hash: u64) {
        let (position, keys) = (self.index.position(hash), self.dbs[usize::from(tag)].keys);
        let positions = &mut self.directories.0[usize::from(tag)];
        if positions.len() == KEYS_MAX {
            *positions = Vec::new();
        } else if positions.len() as u64 + 1 == keys {
            positions.insert(positions.partition_point(|&it| it < position), position);
        }
    }

    /// Counts the removal of a key.
    #[inline]
    pub(super) fn strike(&mut self, tag: u8, hash: u64) {
        let keys = &mut self.dbs[usize::from(tag)].keys;
        *keys -= 1;
        if *keys < KEYS_MAX as u64 {
            let positions = &mut self.directories.0[usize::from(tag)];
            if let Ok(at) = positions.binary_search(&self.index.position(hash)) {
                positions.remove(at);
            }
        }
    }

    /// Returns the positions of all keys that have a tag, unless they are unknown.
    pub(in crate::store) fn directory(&self, tag: u8) -> Option<&[u32]> {
        let positions = &self.directories.0[usize::from(tag)];
        (positions.len() as u64 == self.dbs[usize::from(tag)].keys).then_some(positions)
    }

    /// Returns the first position from `position` on where a database may have a key.
    pub(in crate::store) fn next_position_of(&self, db: u8, position: u32) -> Option<u32> {
        let Some(positions) = self.directory(self.tags.of(db)) else { return Some(position) };
        positions.get(positions.partition_point(|&it| it < position)).copied()
    }
}
