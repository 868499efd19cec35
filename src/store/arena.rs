//! The memory of a shard's entries: cells of size classes, carved out of runs. A 32-bit handle names a cell: the number
//! of its run, and its offset there in units of 4 bytes.
//!
//! Freed cells are reused within their class. When sizes drift, the runs of the old classes become sparse:
//! [`Arena::next_to_move`] then names cells of the sparsest run, a few at a time, and once the last one has moved the
//! run returns to the pool.

mod cells;
mod room;

use super::classes::{CELL_BYTES, CELL_BYTES_MAX, CLASS_OF, CLASSES, UNIT, per_run};
use super::pool::{Pool, RUN_BYTES, Run};
use std::sync::Arc;

/// The null handle; zeroed memory holds only these.
pub(super) const NONE: u32 = 0;
/// Handles from here on are not cells: the timing wheel uses them for its slots.
pub(super) const RESERVED: u32 = 0xFFFF_F000;
/// Bits of a handle that hold the offset within the run.
const OFFSET_BITS: u32 = (RUN_BYTES / UNIT).ilog2();
/// Offset and value of the mark of a free cell. No entry has these bytes there: see `entry::Meta`.
const MARK_AT: usize = 8;
const FREE: [u8; 4] = [0xFF; 4];
/// Levels of a run: up to `FULL` how full it is, in eighths; `LEAVING` while it is being emptied.
const FULL: u8 = 8;
const LEAVING: u8 = 9;
/// Bytes of free cells that are tolerated: this fraction of the live ones, plus a constant.
const WASTE_PART: usize = 64;
const WASTE_MIN: usize = if cfg!(any(test, fuzzing)) { 0 } else { 128 << 10 };

/// Bookkeeping of a run.
#[derive(Clone, Copy, Default)]
struct Meta {
    class: u8,
    level: u8,
    /// Live cells.
    used: u16,
    /// Cells ever used. The rest of the run is never touched, so it takes no memory if its chunk was not prepared.
    carved: u16,
    /// Head of the list of free cells, plus one; each names the next.
    free: u16,
    /// Neighbours in the list of runs of the same class and level.
    previous: u32,
    next: u32,
}

#[derive(Clone, Copy, Default)]
struct Class {
    runs: u32,
    used: u32,
    /// The first run of each level; 0 is none, as there is no run 0.
    levels: [u32; FULL as usize],
}

/// A run that is being emptied, and the first of its cells that has not been examined yet.
#[derive(Clone, Copy)]
struct Leaving {
    run: u32,
    cell: u16,
}

/// The cells of one shard.
pub(super) struct Arena {
    pool: Arc<Pool>,
    /// By number. The first is never used: its first handle would be [`NONE`].
    runs: Vec<Option<Run>>,
    metas: Vec<Meta>,
    /// Numbers of runs that went back.
    vacant: Vec<u32>,
    classes: [Class; CLASSES],
    live: usize,
    held: usize,
    leaving: Option<Leaving>,
    /// Waste at which to look for a sparse run again, after none was found.
    retry_at: usize,
    /// Maximum length of `runs`.
    most: u32,
    /// Whether the arena is nearly full, as last reported to the pool.
    crowded: bool,
}

impl Arena {
    pub(super) fn new(pool: Arc<Pool>) -> Self {
        Arena {
            pool,
            runs: vec![None],
            metas: vec![Meta::default()],
            vacant: Vec::new(),
            classes: [Class::default(); CLASSES],
            live: 0,
            held: 0,
            leaving: None,
            retry_at: 0,
            most: room::RUNS_MAX,
            crowded: false,
        }
    }

    /// Returns the size of all live cells, in bytes.
    pub(super) fn live(&self) -> usize {
        self.live
    }

    /// Allocates a cell for `size` bytes, at most [`CELL_BYTES_MAX`].
    pub(super) fn allocate(&mut self, size: usize) -> u32 {
        let class = CLASS_OF[size.div_ceil(UNIT)];
        let levels = &self.classes[usize::from(class)].levels;
        // The fullest first, so that the emptier ones become empty.
        let number = match levels.iter().rev().find(|&&run| run != NONE) {
            Some(&run) => run,
            None => self.add_run(class),
        };
        let bytes = usize::from(CELL_BYTES[usize::from(class)]);
        let meta = &mut self.metas[number as usize];
        let cell = match meta.free.checked_sub(1) {
            Some(cell) => {
                let run = self.runs[number as usize].as_deref();
                let at = usize::from(cell) * bytes;
                meta.free = run.map_or(0, |run| u16::from_le_bytes([run[at], run[at + 1]]));
                cell
            }
            None => {
                meta.carved += 1;
                meta.carved - 1
            }
        };
        meta.used += 1;
        self.classes[usize::from(class)].used += 1;
        self.live += bytes;
        self.settle(number);
        number << OFFSET_BITS | (usize::from(cell) * bytes / UNIT) as u32
    }

    /// Frees a cell.
    pub(super) fn free(&mut self, handle: u32) {
        let number = handle >> OFFSET_BITS;
        let meta = &mut self.metas[number as usize];
        let bytes = usize::from(CELL_BYTES[usize::from(meta.class)]);
        let next = std::mem::replace(&mut meta.free, (offset(handle) / bytes) as u16 + 1);
        meta.used -= 1;
        self.classes[usize::from(meta.class)].used -= 1;
        self.live -= bytes;
        let cell = self.cell_mut(handle);
        cell[..2].copy_from_slice(&next.to_le_bytes());
        cell[MARK_AT..MARK_AT + FREE.len()].copy_from_slice(&FREE);
        self.settle(number);
    }

    /// Returns the size of the cell at `handle`, in bytes.
    pub(super) fn size(&self, handle: u32) -> usize {
        let class = self.metas[(handle >> OFFSET_BITS) as usize].class;
        usize::from(CELL_BYTES[usize::from(class)])
    }

    /// Returns whether free cells take more memory than is tolerated.
    pub(super) fn is_wasteful(&self) -> bool {
        self.waste() > self.tolerated() && self.waste() >= self.retry_at
    }

    /// Returns whether free cells exceed the tolerated memory by a quarter, because moving cells does not keep up.
    pub(super) fn is_very_wasteful(&self) -> bool {
        self.waste() > self.tolerated() * 5 / 4
    }

    fn waste(&self) -> usize {
        self.held * RUN_BYTES - self.live
    }

    fn tolerated(&self) -> usize {
        // When run numbers are running out, those of unused sizes are needed.
        if self.crowded { WASTE_MIN } else { self.live / WASTE_PART + WASTE_MIN }
    }

    /// Returns a cell whose contents should move to a new one, so that its run can be given back; `None` when there is
    /// nothing to gain. The caller frees it.
    pub(super) fn next_to_move(&mut self) -> Option<u32> {
        loop {
            let leaving = match self.leaving {
                Some(leaving) => leaving,
                None => self.leave_sparsest()?,
            };
            let meta = &self.metas[leaving.run as usize];
            if leaving.cell >= meta.carved {
                // An empty run is no longer here: a caller did not free a cell that it was given.
                return None;
            }
            self.leaving = Some(Leaving { cell: leaving.cell + 1, ..leaving });
            let bytes = usize::from(CELL_BYTES[usize::from(meta.class)]);
            let offset = usize::from(leaving.cell) * bytes / UNIT;
            let handle = leaving.run << OFFSET_BITS | offset as u32;
            if self.cell(handle)[MARK_AT..MARK_AT + FREE.len()] != FREE {
                return Some(handle);
            }
        }
    }

    /// Checks lists and counters against the cells themselves, and returns how many are live.
    #[cfg(any(test, fuzzing))]
    pub(super) fn check(&self) -> usize {
        let (mut live, mut bytes, mut held) = (0, 0, 0);
        let mut classes = [Class::default(); CLASSES];
        for (number, meta) in self.metas.iter().enumerate() {
            let Some(run) = &self.runs[number] else { continue };
            held += 1;
            let size = usize::from(CELL_BYTES[usize::from(meta.class)]);
            let cells = run.chunks_exact(size).take(usize::from(meta.carved));
            let used = cells.filter(|cell| cell[MARK_AT..MARK_AT + FREE.len()] != FREE).count();
            assert_eq!(used, usize::from(meta.used), "live cells of run {number}");
            let (mut free, mut at) = (0, meta.free);
            while at != 0 {
                free += 1;
                let cell = usize::from(at - 1) * size;
                at = u16::from_le_bytes([run[cell], run[cell + 1]]);
            }
            assert_eq!(used + free, usize::from(meta.carved), "free cells of run {number}");
            let class = &mut classes[usize::from(meta.class)];
            class.runs += 1;
            class.used += used as u32;
            live += used;
            bytes += used * size;
            let listed = self.classes[usize::from(meta.class)].levels.iter().any(|&first| {
                std::iter::successors(Some(first), |&run| Some(self.metas[run as usize].next))
                    .take_while(|&run| run != NONE)
                    .any(|run| run as usize == number)
            });
            assert_eq!(listed, meta.level < FULL, "run {number} is in a list");
        }
        for (counted, class) in classes.iter().zip(&self.classes) {
            assert_eq!(
                (counted.runs, counted.used),
                (class.runs, class.used),
                "counters of a class"
            );
        }
        assert_eq!((bytes, held), (self.live, self.held), "bytes and runs");
        live
    }

    /// Chooses the run to empty: from the class with the largest fraction of free cells, if they add up to a run or
    /// more, so that its cells fit into the others.
    fn leave_sparsest(&mut self) -> Option<Leaving> {
        let mut best = None;
        for (index, class) in self.classes.iter().enumerate() {
            let per_run = per_run(index);
            let cells = class.runs * per_run;
            let free = cells - class.used;
            if free >= per_run && best.is_none_or(|(part, _)| free as f32 / cells as f32 > part) {
                best = Some((free as f32 / cells as f32, index));
            }
        }
        let run = best.and_then(|(_, index)| {
            self.classes[index].levels.iter().copied().find(|&run| run != NONE)
        });
        let Some(run) = run else {
            self.retry_at = self.waste() + 4 * RUN_BYTES;
            return None;
        };
        self.retry_at = 0;
        self.unlist(run);
        self.metas[run as usize].level = LEAVING;
        let leaving = Leaving { run, cell: 0 };
        self.leaving = Some(leaving);
        Some(leaving)
    }

    fn add_run(&mut self, class: u8) -> u32 {
        let number = self.vacant.pop().unwrap_or_else(|| {
            self.runs.push(None);
            self.metas.push(Meta::default());
            self.runs.len() as u32 - 1
        });
        // Writes check `can_allocate` first.
        assert!(number < self.most, "more small entries than handles can address");
        self.runs[number as usize] = Some(self.pool.take());
        self.metas[number as usize] = Meta { class, ..Meta::default() };
        self.held += 1;
        self.classes[usize::from(class)].runs += 1;
        self.list(number);
        self.note_room();
        number
    }

    /// Moves a run to the list for its number of live cells, or releases it when there are none.
    fn settle(&mut self, number: u32) {
        let Meta { class, level, used, .. } = self.metas[number as usize];
        if used == 0 {
            if level < FULL {
                self.unlist(number);
            } else if level == LEAVING {
                self.leaving = None;
            }
            self.runs[number as usize] = None;
            self.vacant.push(number);
            self.held -= 1;
            self.classes[usize::from(class)].runs -= 1;
            self.note_room();
            return;
        }
        let fits = (u32::from(used) * u32::from(FULL) / per_run(usize::from(class))) as u8;
        if fits != level && level != LEAVING {
            if level < FULL {
                self.unlist(number);
            }
            self.metas[number as usize].level = fits;
            if fits < FULL {
                self.list(number);
            }
        }
    }

    fn list(&mut self, number: u32) {
        let Meta { class, level, .. } = self.metas[number as usize];
        let first = &mut self.classes[usize::from(class)].levels[usize::from(level)];
        let next = std::mem::replace(first, number);
        self.metas[number as usize].next = next;
        self.metas[number as usize].previous = NONE;
        if next != NONE {
            self.metas[next as usize].previous = number;
        }
    }

    fn unlist(&mut self, number: u32) {
        let Meta { class, level, previous, next, .. } = self.metas[number as usize];
        if previous == NONE {
            self.classes[usize::from(class)].levels[usize::from(level)] = next;
        } else {
            self.metas[previous as usize].next = next;
        }
        if next != NONE {
            self.metas[next as usize].previous = previous;
        }
    }
}

fn offset(handle: u32) -> usize {
    (handle & ((1 << OFFSET_BITS) - 1)) as usize * UNIT
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn fill(arena: &mut Arena, handle: u32, size: usize) {
        // Never the mark of a free cell.
        arena.cell_mut(handle)[..size].fill((handle % 251) as u8);
    }

    proptest! {
        /// Cells do not overlap, keep their content while others come and go, and sparse runs are released.
        #[test]
        fn cells_are_apart(operations in prop::collection::vec((any::<bool>(), 24usize..600, any::<u16>()), 1..1500)) {
            let mut arena = Arena::new(Pool::new());
            let mut cells: Vec<(u32, usize)> = Vec::new();
            for (add, size, which) in operations {
                if add || cells.is_empty() {
                    let handle = arena.allocate(size);
                    fill(&mut arena, handle, size);
                    cells.push((handle, size));
                } else {
                    let (handle, _) = cells.swap_remove(usize::from(which) % cells.len());
                    arena.free(handle);
                }
            }
            for &(handle, size) in &cells {
                prop_assert!(arena.cell(handle)[..size].iter().all(|&byte| byte == (handle % 251) as u8));
            }
            prop_assert_eq!(arena.check(), cells.len());
            // Compact as far as possible.
            while let Some(old) = arena.next_to_move() {
                let at = cells.iter().position(|&(handle, _)| handle == old).unwrap();
                let size = cells[at].1;
                let new = arena.allocate(size);
                prop_assert_ne!(new >> OFFSET_BITS, old >> OFFSET_BITS);
                arena.copy(old, new, size);
                fill(&mut arena, new, size);
                arena.free(old);
                cells[at].0 = new;
            }
            prop_assert_eq!(arena.check(), cells.len());
            for &(handle, size) in &cells {
                prop_assert!(arena.cell(handle)[..size].iter().all(|&byte| byte == (handle % 251) as u8));
            }
            for (index, class) in arena.classes.iter().enumerate() {
                prop_assert!(class.runs * per_run(index) - class.used < per_run(index));
            }
        }
    }

    /// When sizes drift, other classes get the memory of the old ones.
    #[test]
    fn waste_is_bounded_when_sizes_drift() {
        let pool = Pool::new();
        let mut arena = Arena::new(pool.clone());
        // Each cell holds its index in this list.
        let mut cells: Vec<(u32, usize)> = Vec::new();
        let say = |arena: &mut Arena, handle: u32, at: usize| {
            arena.cell_mut(handle)[16..24].copy_from_slice(&at.to_le_bytes());
        };
        let mut random = fastrand::Rng::with_seed(7);
        let (mut live, mut most) = (0, 0);
        for step in 0..300_000u32 {
            let size = 64 + (step / 300) as usize % 900;
            while live + size > 8 << 20 {
                let at = random.usize(..cells.len());
                let (handle, size) = cells.swap_remove(at);
                if let Some(&(moved, _)) = cells.get(at) {
                    say(&mut arena, moved, at);
                }
                arena.free(handle);
                live -= size;
            }
            let handle = arena.allocate(size);
            arena.cell_mut(handle)[..size].fill(0);
            say(&mut arena, handle, cells.len());
            cells.push((handle, size));
            live += size;
            for _ in 0..16 {
                let old = if arena.is_wasteful() { arena.next_to_move() } else { None };
                let Some(old) = old else { break };
                let mut at = [0; 8];
                at.copy_from_slice(&arena.cell(old)[16..24]);
                let at = usize::from_le_bytes(at);
                let new = arena.allocate(cells[at].1);
                arena.copy(old, new, cells[at].1);
                arena.free(old);
                cells[at].0 = new;
            }
            most = most.max(arena.held * RUN_BYTES - arena.live);
        }
        assert_eq!(arena.check(), cells.len());
        assert!(most < (8 << 20) / 20 + (768 << 10), "{most} bytes are free");
    }
}
