//! Returns the free memory between the allocations of large values and indexes to the system.
//!
//! When values of one shape give way to values of another, the remaining ones are scattered over the allocator's slabs,
//! and resident memory would stay far above `maxmemory`. A thread then copies each small allocation once
//! (`collections/relocate.rs`). The entries themselves need no such pass, as the store compacts their arenas.

use crate::collections::Cursor;
use crate::collections::allocator;
use crate::state::NodeHandle;
use crate::stats::process;
use crate::store::{Budget, Defragmentation, SHARDS};
use std::sync::atomic::Ordering::Relaxed;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};
use tikv_jemalloc_ctl::arenas;

/// A pass is followed by a pause of this many times its duration. The pause doubles after each pass that has not
/// helped, since the holes may lie between the buffers of clients or scripts.
const PAUSE_FACTOR: u32 = 10;
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(600);
/// The thread rests for `REST` after so many steps, and then chooses its arena again.
const STEPS_PER_TURN: usize = 32;
const REST: Duration = Duration::from_millis(1);

/// A pass that is under way.
struct Pass {
    thread: JoinHandle<()>,
    began: Instant,
    holes_before: u64,
}

/// Decides when a node defragments.
pub(super) struct Defragmenter {
    pass: Option<Pass>,
    ended: Instant,
    pause: Duration,
    /// The fewest holes since the last pass, in bytes.
    holes_left: u64,
}

impl Defragmenter {
    pub(super) fn new() -> Self {
        Defragmenter { pass: None, ended: Instant::now(), pause: Duration::ZERO, holes_left: 0 }
    }

    /// Begins a pass if one is due, given the allocator's holes in bytes.
    pub(super) fn check(&mut self, node: &NodeHandle, holes: u64) {
        if let Some(pass) = self.pass.take_if(|it| it.thread.is_finished()) {
            let has_helped = holes < pass.holes_before / 4 * 3;
            let longer = if has_helped { PAUSE_MIN } else { (2 * self.pause).min(PAUSE_MAX) };
            self.pause = longer.max(PAUSE_MIN).max(pass.began.elapsed() * PAUSE_FACTOR);
            (self.ended, self.holes_left) = (Instant::now(), holes);
            node.store.is_defragmenting.store(false, Relaxed);
        }
        self.holes_left = self.holes_left.min(holes);
        if self.pass.is_none() && self.is_due(&node.store.budget, holes) {
            let own = node.clone();
            match thread::Builder::new().name("defragmenter".into()).spawn(move || run(&own)) {
                Ok(thread) => {
                    self.pass = Some(Pass { thread, began: Instant::now(), holes_before: holes });
                    node.store.is_defragmenting.store(true, Relaxed);
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot start the defragmenter");
                    (self.ended, self.pause, self.holes_left) = (Instant::now(), PAUSE_MAX, holes);
                }
            }
        }
    }

    /// Returns how many of the allocator's holes the last pass has left. Evicting keys for the others would be in vain.
    pub(super) fn lasting_holes(&self) -> u64 {
        self.holes_left
    }

    fn is_due(&mut self, budget: &Budget, holes: u64) -> bool {
        let tolerated = budget.tolerated_holes();
        if holes <= tolerated || budget.used() as u64 + holes <= budget.limit() {
            return false;
        }
        if holes > self.holes_left + 2 * tolerated {
            self.pause = Duration::ZERO;
        }
        self.ended.elapsed() >= self.pause
    }
}

fn run(node: &NodeHandle) {
    // The cache of a thread would hand each freed allocation out again for the next copy.
    if let Err(error) = allocator::disable_thread_cache() {
        return tracing::warn!(%error, "cannot defragment");
    }
    let mut steps = 0;
    let mut goes_on = || {
        if steps % STEPS_PER_TURN == 0 {
            thread::sleep(REST);
            use_emptiest_arena();
        }
        steps += 1;
        !node.server.is_stopping()
    };
    for shard in 0..SHARDS {
        let mut position = Defragmentation::default();
        while goes_on() && node.store.defragment(shard, &mut position) {}
    }
    for id in node.server.search.ids() {
        let mut cursor = Cursor::default();
        let mut step = || node.server.search.index(id).is_some_and(|it| it.defragment(&mut cursor));
        while goes_on() && step() {}
    }
}

/// Lets this thread allocate from the allocator's arena with the most holes. Copies in an arena without holes would
/// take new memory long before the old slabs are empty.
fn use_emptiest_arena() {
    // This refreshes the statistics.
    process::allocator();
    if let Some(arena) =
        (0..arenas::narenas::read().unwrap_or(0)).max_by_key(|&it| allocator::holes(it).ok())
    {
        allocator::use_arena(arena).ok();
    }
}
