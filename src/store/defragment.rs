//! Moves what a shard has outside of its cells to new allocations: see `collections/relocate.rs`.

use super::{Store, upkeep};
use crate::collections::Cursor;
use parking_lot::MutexGuard;

/// How far the pass over one shard has got.
#[derive(Default)]
pub(crate) struct Defragmentation {
    values: Cursor,
    /// Set once the values are done.
    upkeep: Option<upkeep::Position>,
}

impl Store {
    /// Continues the pass over a shard for about 0.1 ms. Returns whether there is more to do.
    pub(crate) fn defragment(&self, index: usize, position: &mut Defragmentation) -> bool {
        let mut shard = self.lock(index);
        let mut has_more = true;
        match &mut position.upkeep {
            Some(position) => has_more = shard.upkeep.relocate(position),
            None if position.values.step(&mut shard.entries) => {}
            None => position.upkeep = Some(upkeep::Position::default()),
        }
        MutexGuard::unlock_fair(shard);
        has_more
    }
}
