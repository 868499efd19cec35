//! How much an arena can still hold: 32-bit handles address 16 GiB. A reserve is kept free, so that compaction still
//! works, and no request fails for lack of a cell while entries can be evicted.

use super::{Arena, NONE, RESERVED, RUN_BYTES};
use crate::store::arena::OFFSET_BITS;
use crate::store::classes::{CLASS_OF, CLASSES, UNIT};

/// Number of runs that handles can address, including run 0, which is never used.
pub(super) const RUNS_MAX: u32 = RESERVED >> OFFSET_BITS;
/// Fraction of the runs that is kept free.
const FREE_PART: u32 = 16;

impl Arena {
    /// Limits the number of runs.
    #[cfg(test)]
    pub(in crate::store) fn set_most(&mut self, runs: u32) {
        self.most = runs + 1;
        self.note_room();
    }

    /// Returns the number of runs that it can still add.
    fn free_runs(&self) -> u32 {
        self.vacant.len() as u32 + self.most.saturating_sub(self.runs.len() as u32)
    }

    /// Returns whether it can add a run.
    pub(in crate::store) fn has_free_runs(&self) -> bool {
        self.free_runs() > 0
    }

    /// Returns whether it is nearly full: each write must then check that there is a cell for it.
    pub(super) fn is_crowded(&self) -> bool {
        self.free_runs() <= self.most / FREE_PART
    }

    /// Returns whether it is so full that entries should be evicted.
    pub(in crate::store) fn needs_free_runs(&self) -> bool {
        self.free_runs() <= self.most / FREE_PART / 2
    }

    /// Returns whether only a reserve is left: a run for each size of cells. Writes that add data are refused then.
    /// Others may need a cell of another size as well: an element is removed, a field expires.
    pub(in crate::store) fn is_exhausted(&self) -> bool {
        self.free_runs() <= (CLASSES as u32).min(self.most / FREE_PART / 4)
    }

    /// Returns whether a cell for `size` bytes can be allocated.
    pub(in crate::store) fn can_allocate(&self, size: usize) -> bool {
        let class = usize::from(CLASS_OF[size.div_ceil(UNIT)]);
        self.free_runs() > 0 || self.classes[class].levels.iter().any(|&run| run != NONE)
    }

    /// Returns whether entries with `bytes` bytes in total fit, whatever their sizes are.
    pub(in crate::store) fn can_take(&self, bytes: usize) -> bool {
        // With long entries, up to half of a run may stay unused.
        self.free_runs() as usize * RUN_BYTES / 2 > bytes
    }

    /// Notifies the pool when the arena becomes crowded, and when it no longer is.
    pub(super) fn note_room(&mut self) {
        let crowded = self.is_crowded();
        if crowded != self.crowded {
            self.crowded = crowded;
            self.pool.note_crowded(crowded);
        }
    }

    /// Releases a few runs. Returns whether there are more; the arena is unusable afterwards.
    pub(in crate::store) fn dismantle(&mut self, runs: usize) -> bool {
        self.runs.truncate(self.runs.len().saturating_sub(runs));
        !self.runs.is_empty()
    }
}

impl Drop for Arena {
    fn drop(&mut self) {
        if self.crowded {
            self.pool.note_crowded(false);
        }
    }
}
