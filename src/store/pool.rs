//! Runs of 16 KiB, carved out of chunks that are mapped from the system. All shards of a store share one pool, so one
//! can reuse what another frees. Free runs beyond a few are returned to the system, as are chunks without a run in use.
//!
//! Chunks are huge pages if the system has them: a lookup translates two or three addresses, and with millions of keys
//! that is a quarter of its time. The system takes milliseconds to find and clear a huge page, so a separate thread
//! prepares the next chunk before it is needed ([`Pool::prepare`]). Only the first chunk, and those needed before one
//! is ready, use small pages. Measured on Linux 6.18 while ten million keys were added, the longest wait of a client is
//! 6 ms, as with small pages; 23 ms if a request has to wait for the page; 50 ms if filled pages are merged
//! (`MADV_COLLAPSE`). Huge pages pay in small stores, too: with 100,000 keys of 64 bytes a SET takes 15 % more CPU
//! without them. They cost up to 2 MiB of memory that is prepared but not needed yet.
//!
//! The same thread returns free runs ([`Pool::give_back`]). The system usually takes 0.03 ms for one, but up to 33 ms
//! on a busy machine, as all cores have to forget the addresses. Where pages are larger than a run, a page is returned
//! once all its runs are free.

use rustix::mm::{self, MapFlags, ProtFlags};
use std::alloc::Layout;
use std::collections::{BTreeSet, HashMap};
use std::ops::{Deref, DerefMut};
use std::ptr::NonNull;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

/// Bytes of a run.
pub(super) const RUN_BYTES: usize = 16 * 1024;
/// Size and alignment of a chunk.
const CHUNK_BYTES: usize = 2 << 20;
const RUNS_PER_CHUNK: usize = CHUNK_BYTES / RUN_BYTES;
/// The next chunk is prepared when fewer free runs than this are left.
const FEW: usize = 24;
/// The smallest page size of any system.
const PAGE_BYTES_MIN: usize = 4096;
/// Free runs that stay resident for reuse.
const WARM_MAX: usize = 64;
/// Free runs beyond these that are returned together.
const SURPLUS_MIN: usize = 32;

type Bytes = [u8; RUN_BYTES];

/// Runs of memory for the shards of a store.
pub(super) struct Pool {
    free: Mutex<Free>,
    /// Runs in use.
    taken: AtomicUsize,
    /// Number of arenas that are nearly full.
    crowded: AtomicUsize,
    /// The thread that deals with the system, which starts on first use and ends with the pool.
    thread: OnceLock<Option<SyncSender<Job>>>,
}

/// A job of the thread, for a pool.
type Job = (Arc<Pool>, fn(&Pool));

#[derive(Default)]
struct Free {
    /// Number of runs that become resident together, and can only be returned together.
    runs_per_page: usize,
    /// By address.
    chunks: HashMap<usize, Chunk>,
    /// Addresses of the chunks that have cold runs.
    partly_cold: BTreeSet<usize>,
    /// How many cold runs there are.
    cold: usize,
    /// Runs that were in use and are still resident, the most recently used one last.
    warm: Vec<NonNull<Bytes>>,
    /// Runs that stay resident because other runs of their page do.
    stranded: BTreeSet<NonNull<Bytes>>,
    /// Runs of prepared chunks that were not in use yet. They are kept, so that their huge pages stay whole.
    ready: Vec<NonNull<Bytes>>,
    /// A chunk is being prepared. Stays set after a failure: no more are prepared then.
    is_preparing: bool,
    /// Runs are being returned. Stays set if there is no thread for it: they all stay resident then.
    is_returning: bool,
}

struct Chunk {
    start: NonNull<Bytes>,
    is_large: bool,
    /// Free runs that take no memory, page by page.
    cold: Vec<NonNull<Bytes>>,
}

/// Page size of a chunk.
enum Pages {
    Small,
    Large,
}

/// An owned run.
pub(super) struct Run {
    start: NonNull<Bytes>,
    pool: Arc<Pool>,
}

impl Pool {
    pub(super) fn new() -> Arc<Self> {
        Pool::with_pages_of(rustix::param::page_size())
    }

    fn with_pages_of(bytes: usize) -> Arc<Self> {
        let runs_per_page = bytes.div_ceil(RUN_BYTES);
        Arc::new(Pool {
            free: Mutex::new(Free { runs_per_page, ..Free::default() }),
            taken: AtomicUsize::new(0),
            crowded: AtomicUsize::new(0),
            thread: OnceLock::new(),
        })
    }

    /// Takes a run, which may still hold data of its last use.
    ///
    /// The process ends if the system has no memory left to map, as it does for any other allocation.
    pub(super) fn take(self: &Arc<Self>) -> Run {
        self.taken.fetch_add(1, Relaxed);
        let mut free = self.free();
        let start = loop {
            match free.take() {
                Some(start) => break start,
                // The next chunk is not ready yet.
                None => match map_chunk() {
                    Some(chunk) => free.add(chunk, Pages::Small),
                    None => std::alloc::handle_alloc_error(Layout::new::<[u8; CHUNK_BYTES]>()),
                },
            }
        };
        if free.resident() + free.cold < FEW && !std::mem::replace(&mut free.is_preparing, true) {
            drop(free);
            self.start(Pool::prepare);
        }
        Run { start, pool: self.clone() }
    }

    /// Returns the size of the runs in use, and of those that are free but resident, in bytes.
    pub(super) fn committed(&self) -> usize {
        (self.taken.load(Relaxed) + self.free().resident()) * RUN_BYTES
    }

    /// Returns whether an arena is nearly full. Then each write must check its own arena.
    pub(super) fn is_crowded(&self) -> bool {
        self.crowded.load(Relaxed) > 0
    }

    /// Notes that an arena is nearly full, or no longer.
    pub(super) fn note_crowded(&self, crowded: bool) {
        if crowded {
            self.crowded.fetch_add(1, Relaxed);
        } else {
            self.crowded.fetch_sub(1, Relaxed);
        }
    }

    /// Returns the number of runs in use.
    #[cfg(test)]
    pub(super) fn taken(&self) -> usize {
        self.taken.load(Relaxed)
    }

    /// Runs a job on the thread, which starts on first use.
    fn start(self: &Arc<Self>, job: fn(&Pool)) {
        let thread = self.thread.get_or_init(|| {
            // There is at most one job to prepare runs and one to return them, so no sender waits.
            let (sender, jobs) = sync_channel::<Job>(2);
            let thread = std::thread::Builder::new().name("pages".to_owned());
            let started = thread.spawn(move || jobs.iter().for_each(|(pool, job)| job(&pool)));
            started
                .inspect_err(|error| tracing::debug!(%error, "no thread to prepare memory"))
                .ok()
                .map(|_| sender)
        });
        if let Some(thread) = thread {
            let sent = thread.send((self.clone(), job));
            debug_assert!(sent.is_ok(), "the thread lives as long as the sender");
        }
    }

    /// Maps a chunk and makes it resident.
    fn prepare(&self) {
        let Some(chunk) = map_chunk() else { return };
        fill(chunk);
        let mut free = self.free();
        free.add(chunk, Pages::Large);
        free.is_preparing = false;
    }

    /// Returns free runs to the system until only a few stay resident.
    fn give_back(&self) {
        loop {
            let mut free = self.free();
            let surplus = free.warm.len().saturating_sub(WARM_MAX);
            if surplus < SURPLUS_MIN {
                free.is_returning = false;
                return;
            }
            // The most recently used ones stay.
            let mut runs: Vec<_> = free.warm.drain(..surplus).collect();
            drop(free);
            runs.sort_unstable();
            for runs in runs.chunk_by(|&a, &b| chunk_of(a) == chunk_of(b)) {
                let runs = self.free().whole_pages(runs);
                if !runs.is_empty() {
                    self.give_back_of_chunk(&runs);
                }
            }
        }
    }

    /// Returns the runs of free pages of one chunk, in order of their addresses.
    #[allow(unsafe_code, reason = "free memory must go back to the system")]
    fn give_back_of_chunk(&self, runs: &[NonNull<Bytes>]) {
        let (unused, was_large) = self.free().leave(runs);
        if let Some(chunk) = unused {
            // SAFETY: all its runs are free, and the pool has removed them.
            return unsafe { unmap(chunk, CHUNK_BYTES) };
        }
        #[cfg(target_os = "linux")]
        for span in runs.chunk_by(|a, b| a.addr().get() + RUN_BYTES == b.addr().get()) {
            // SAFETY: the runs are whole pages of a private anonymous mapping without other users; afterwards they read
            // as zeros. If the system refuses, they just stay resident.
            let advise = |advice| unsafe {
                let (start, bytes) = (span[0].as_ptr().cast(), span.len() * RUN_BYTES);
                let given_back = mm::madvise(start, bytes, advice);
                debug_assert!(given_back.is_ok());
            };
            if was_large {
                // This splits the huge page, which would otherwise stay resident until all of it is free.
                advise(mm::Advice::LinuxFree);
            }
            advise(mm::Advice::LinuxDontNeed);
        }
        self.free().put_cold(runs);
    }

    fn free(&self) -> MutexGuard<'_, Free> {
        self.free.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Free {
    /// Adds a new chunk. One in a huge page is already resident.
    fn add(&mut self, start: NonNull<Bytes>, pages: Pages) {
        let mut chunk = Chunk { start, is_large: false, cold: Vec::new() };
        match pages {
            Pages::Large => {
                chunk.is_large = true;
                self.ready.extend(runs_of(start));
            }
            Pages::Small => {
                chunk.cold.extend(runs_of(start));
                self.cold += RUNS_PER_CHUNK;
                self.partly_cold.insert(chunk_of(start));
            }
        }
        self.chunks.insert(chunk_of(start), chunk);
    }

    /// Returns all runs of the pages that these runs make free, in order. The others are stranded.
    fn whole_pages(&mut self, runs: &[NonNull<Bytes>]) -> Vec<NonNull<Bytes>> {
        let page_bytes = self.runs_per_page * RUN_BYTES;
        let page_of = |run: &NonNull<Bytes>| run.addr().get() / page_bytes;
        let mut whole = Vec::with_capacity(runs.len());
        for run in runs {
            self.stranded.insert(*run);
            let is_beside = |other: &&NonNull<Bytes>| page_of(other) == page_of(run);
            let before = self.stranded.range(..*run).rev().take_while(is_beside);
            let first = *before.last().unwrap_or(run);
            let last = self.stranded.range(first..).nth(self.runs_per_page - 1);
            if let Some(&last) = last.filter(is_beside) {
                whole.extend(self.stranded.extract_if(first..=last, |_| true));
            }
        }
        whole
    }

    /// Removes the chunk of these runs if no other run of it is in use or resident; the caller then owns it. Otherwise
    /// marks it as broken up, since the runs are returned to the system. Also returns whether it was a huge page.
    fn leave(&mut self, runs: &[NonNull<Bytes>]) -> (Option<NonNull<Bytes>>, bool) {
        let at = chunk_of(runs[0]);
        let Some(chunk) = self.chunks.get_mut(&at) else { return (None, false) };
        let (start, cold) = (chunk.start, chunk.cold.len());
        if cold + runs.len() < RUNS_PER_CHUNK {
            return (None, std::mem::take(&mut chunk.is_large));
        }
        self.cold -= cold;
        self.partly_cold.remove(&at);
        self.chunks.remove(&at);
        (Some(start), false)
    }

    /// Returns the number of free runs that are resident.
    fn resident(&self) -> usize {
        self.warm.len() + self.stranded.len() + self.ready.len()
    }

    fn take(&mut self) -> Option<NonNull<Bytes>> {
        let used = self.warm.pop().or_else(|| self.stranded.pop_first());
        used.or_else(|| self.ready.pop()).or_else(|| self.take_cold())
    }

    fn take_cold(&mut self) -> Option<NonNull<Bytes>> {
        let &at = self.partly_cold.first()?;
        let cold = &mut self.chunks.get_mut(&at)?.cold;
        let run = cold.pop()?;
        self.stranded.extend(cold.drain(cold.len() + 1 - self.runs_per_page..));
        if cold.is_empty() {
            self.partly_cold.remove(&at);
        }
        self.cold -= self.runs_per_page;
        Some(run)
    }

    /// Adds runs of one chunk that are no longer resident.
    fn put_cold(&mut self, runs: &[NonNull<Bytes>]) {
        let at = chunk_of(runs[0]);
        if let Some(chunk) = self.chunks.get_mut(&at) {
            chunk.cold.extend(runs.iter().rev());
            self.cold += runs.len();
            self.partly_cold.insert(at);
        }
    }
}

/// Returns the address of a run's chunk.
fn chunk_of(run: NonNull<Bytes>) -> usize {
    run.addr().get() & !(CHUNK_BYTES - 1)
}

/// Returns the runs of a chunk, those at its start last.
#[allow(unsafe_code, reason = "see `map_chunk`")]
fn runs_of(chunk: NonNull<Bytes>) -> impl Iterator<Item = NonNull<Bytes>> {
    // SAFETY: every run lies within the chunk.
    (0..RUNS_PER_CHUNK).rev().map(move |run| unsafe { chunk.add(run) })
}

/// Maps a chunk. Its runs become resident when they are written to, in small pages.
#[allow(
    unsafe_code,
    reason = "the arena's memory is mapped, so that parts of it can be given back"
)]
fn map_chunk() -> Option<NonNull<Bytes>> {
    // Usually the system maps it right below the last one, so it is aligned.
    let mut chunk = map(CHUNK_BYTES)?;
    if chunk_of(chunk) != chunk.addr().get() {
        // SAFETY: this was just mapped, and nothing refers to it yet. Twice the size contains an aligned chunk, and
        // nothing refers to the memory before and after that either.
        unsafe {
            unmap(chunk, CHUNK_BYTES);
            let start = map(2 * CHUNK_BYTES)?;
            let before = start.addr().get().next_multiple_of(CHUNK_BYTES) - start.addr().get();
            chunk = start.byte_add(before);
            unmap(start, before);
            unmap(chunk.byte_add(CHUNK_BYTES), CHUNK_BYTES - before);
        }
    }
    // The system must not make the whole chunk resident again after parts of it were returned.
    advise(chunk, Pages::Small);
    Some(chunk)
}

#[allow(unsafe_code, reason = "see `map_chunk`")]
fn map(bytes: usize) -> Option<NonNull<Bytes>> {
    let flags = MapFlags::PRIVATE | MapFlags::NORESERVE;
    let access = ProtFlags::READ | ProtFlags::WRITE;
    // SAFETY: a new anonymous mapping at an address of the system's choice affects no other memory.
    let mapped = unsafe { mm::mmap_anonymous(std::ptr::null_mut(), bytes, access, flags) };
    NonNull::new(mapped.ok()?.cast())
}

/// Unmaps whole pages.
///
/// # Safety
/// The pages were mapped by [`map`], and are no longer used.
#[allow(unsafe_code, reason = "see `map_chunk`")]
unsafe fn unmap(start: NonNull<Bytes>, bytes: usize) {
    if bytes > 0 {
        // SAFETY: see above.
        let unmapped = unsafe { mm::munmap(start.as_ptr().cast(), bytes) };
        debug_assert!(unmapped.is_ok());
    }
}

/// Makes a chunk resident, in a huge page if there is one.
#[allow(unsafe_code, reason = "see `map_chunk`")]
fn fill(chunk: NonNull<Bytes>) {
    advise(chunk, Pages::Large);
    for run in runs_of(chunk) {
        // SAFETY: the chunk is mapped, and nothing else refers to it yet.
        let bytes = unsafe { &mut *run.as_ptr() };
        bytes.iter_mut().step_by(PAGE_BYTES_MIN).for_each(|byte| *byte = 0);
    }
    advise(chunk, Pages::Small);
}

/// Advises the system which pages to use when a part of the chunk becomes resident. If it refuses, or has no huge
/// pages, only speed is lost.
#[allow(unsafe_code, reason = "see `map_chunk`")]
fn advise(chunk: NonNull<Bytes>, pages: Pages) {
    #[cfg(target_os = "linux")]
    {
        let advice = match pages {
            Pages::Small => mm::Advice::LinuxNoHugepage,
            Pages::Large => mm::Advice::LinuxHugepage,
        };
        // SAFETY: the chunk is mapped, and the advice does not change its content.
        let taken = unsafe { mm::madvise(chunk.as_ptr().cast(), CHUNK_BYTES, advice) };
        tracing::trace!(?taken, "advised the system of a chunk's pages");
    }
    #[cfg(not(target_os = "linux"))]
    {
        // A hint only.
        let _ = (chunk, pages);
    }
}

impl Drop for Pool {
    #[allow(unsafe_code, reason = "see `map_chunk`")]
    fn drop(&mut self) {
        let free = self.free.get_mut().unwrap_or_else(PoisonError::into_inner);
        for chunk in free.chunks.values() {
            // SAFETY: the chunk was mapped by `map_chunk`, and no run of it is left: each keeps the pool alive.
            unsafe { unmap(chunk.start, CHUNK_BYTES) };
        }
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        self.pool.taken.fetch_sub(1, Relaxed);
        let mut free = self.pool.free();
        free.warm.push(self.start);
        if free.warm.len() >= WARM_MAX + SURPLUS_MIN && !free.is_returning {
            free.is_returning = true;
            drop(free);
            self.pool.start(Pool::give_back);
        }
    }
}

// SAFETY: a run is plain bytes with one owner, and its pool is behind a lock.
#[allow(unsafe_code, reason = "shards, and what is left of them, move between threads")]
unsafe impl Send for Run {}
// SAFETY: as above; a shared run can only be read.
#[allow(unsafe_code, reason = "see Send")]
unsafe impl Sync for Run {}
// SAFETY: only runs use the addresses in it, and each run has one owner.
#[allow(unsafe_code, reason = "the pool is shared by all workers")]
unsafe impl Send for Free {}

impl Deref for Run {
    type Target = Bytes;

    #[allow(unsafe_code, reason = "one place where addresses become memory")]
    #[inline]
    fn deref(&self) -> &Bytes {
        // SAFETY: the run keeps its pool alive, and thereby its mapping; it is initialized, to zeros or by the last
        // writes, and has no other owner.
        unsafe { self.start.as_ref() }
    }
}

impl DerefMut for Run {
    #[allow(unsafe_code, reason = "one place where addresses become memory")]
    #[inline]
    fn deref_mut(&mut self) -> &mut Bytes {
        // SAFETY: as in `deref`.
        unsafe { self.start.as_mut() }
    }
}

#[cfg(test)]
mod tests;
