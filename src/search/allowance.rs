//! The time and the memory that a query may take, and the memory that all queries of a server share.
//!
//! Nobody knows beforehand how much memory a query needs. It starts with a small grant, which most never outgrow. A
//! query that does takes a larger grant if that is free. Otherwise it drops all that it has, waits for the larger grant,
//! and begins again, so queries never wait for each other in a circle. First grants have their own part of the memory,
//! or one large query would hold up all small ones.

use crate::resp::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};
use tokio::sync::{Semaphore, SemaphorePermit};

pub(crate) const TIMED_OUT: Error = Error::new(
    "ERR Timeout limit was reached: narrow the query, send fewer large queries at once, or set a longer TIMEOUT",
);
pub(crate) const ABANDONED: Error = Error::new(
    "ERR the request was stopped, since the client has closed its side of the connection",
);
/// Coordinators recognize this error by its text, also from nodes of other releases.
pub(crate) const TOO_LARGE: Error = Error::new(
    "ERR the results up to the end of this page are larger than gather-max or maxmemory-clients: ask for fewer \
     results or fields, or raise that parameter",
);

/// What the rows of each node may take with a first grant, and the factor from one grant to the next.
const FIRST_BYTES: usize = 128 << 10;
const GROWTH: usize = 4;
/// A row exists as a message, in its decoded form, and in the reply.
const COPIES: usize = 3;
/// The memory is divided into equal shares, so that its size can change at run time. First grants have a quarter.
const FIRST_SHARES: usize = 1024;
const LARGER_SHARES: usize = 3 * FIRST_SHARES;
/// At least so many queries can hold a first grant, however small the memory is.
const QUERIES_MIN: usize = 8;

/// So often a paused scan looks whether it may go on.
const PAUSE: Duration = Duration::from_millis(5);

/// What another thread tells a scan.
#[derive(Default)]
pub(crate) struct Signals {
    /// Nobody waits for the result any more.
    pub(crate) is_abandoned: AtomicBool,
    pub(crate) is_paused: AtomicBool,
}

#[derive(Clone)]
pub(crate) struct Allowance {
    pub(crate) deadline: Instant,
    /// What rows may still take.
    pub(crate) bytes: usize,
    pub(crate) signals: Arc<Signals>,
}

impl Allowance {
    pub(crate) fn new(deadline: Instant, bytes: usize) -> Self {
        Allowance { deadline, bytes, signals: Arc::default() }
    }

    /// Waits while the scan is paused.
    pub(crate) fn check_time(&self) -> Result<(), Error> {
        loop {
            if self.signals.is_abandoned.load(Relaxed) {
                return Err(ABANDONED);
            } else if Instant::now() >= self.deadline {
                return Err(TIMED_OUT);
            } else if !self.signals.is_paused.load(Relaxed) {
                return Ok(());
            }
            std::thread::sleep(PAUSE);
        }
    }

    pub(crate) fn spend(&mut self, bytes: usize) -> Result<(), Error> {
        self.bytes = self.bytes.checked_sub(bytes).ok_or(TOO_LARGE)?;
        self.check_time()
    }
}

/// What a query asks of [`SharedMemory`].
#[derive(Clone, Copy)]
pub(crate) struct Claim {
    /// What the rows of each node may take, and the most that this can grow to.
    pub(crate) bytes: usize,
    bytes_max: usize,
    nodes: usize,
    /// The size of the shared memory.
    shared_bytes: usize,
}

impl Claim {
    pub(crate) fn first(bytes_max: usize, nodes: usize, shared_bytes: usize) -> Self {
        Claim { bytes: FIRST_BYTES.min(bytes_max), bytes_max, nodes, shared_bytes }
    }

    fn larger(self) -> Option<Self> {
        (self.bytes < self.bytes_max)
            .then_some(Claim { bytes: self.bytes_max.min(GROWTH * self.bytes), ..self })
    }

    /// Returns what the rows of all nodes may take.
    pub(crate) fn total_bytes(self) -> usize {
        self.bytes * self.nodes
    }

    /// Returns what each node may add to rows of this size.
    pub(crate) fn left_after(self, held_bytes: usize) -> usize {
        self.bytes.saturating_sub(held_bytes / self.nodes)
    }

    /// A claim that exceeds the memory gets all shares of its part, so its query runs alone.
    fn shares(self) -> u32 {
        let most =
            if self.bytes > FIRST_BYTES { LARGER_SHARES } else { FIRST_SHARES / QUERIES_MIN };
        let share_bytes = self.shared_bytes.div_ceil(FIRST_SHARES + LARGER_SHARES).max(1);
        (COPIES * self.total_bytes()).div_ceil(share_bytes).clamp(1, most) as u32
    }
}

pub(crate) struct SharedMemory {
    first: Semaphore,
    larger: Semaphore,
}

impl Default for SharedMemory {
    fn default() -> Self {
        SharedMemory { first: Semaphore::new(FIRST_SHARES), larger: Semaphore::new(LARGER_SHARES) }
    }
}

impl SharedMemory {
    /// Waits until the claim can be granted. Claims are served in their order.
    pub(crate) async fn grant(&self, claim: Claim) -> Result<Grant<'_>, Error> {
        let part = if claim.bytes > FIRST_BYTES { &self.larger } else { &self.first };
        let shares = part.acquire_many(claim.shares()).await.map_err(|_| ABANDONED)?;
        Ok(Grant { memory: self, claim, expected_bytes: 0, shares })
    }
}

/// Memory that a query may use until this is dropped.
pub(crate) struct Grant<'a> {
    memory: &'a SharedMemory,
    pub(crate) claim: Claim,
    /// What all rows of the query will take, once that can be estimated.
    pub(crate) expected_bytes: usize,
    shares: SemaphorePermit<'a>,
}

impl Grant<'_> {
    /// Returns a larger claim, which suffices if the estimate is right. If many queries grew step by step, each would
    /// queue again behind all others, and none would finish in time.
    pub(crate) fn next_claim(&self) -> Option<Claim> {
        let is_short = |claim: &Claim| claim.total_bytes() < self.expected_bytes;
        std::iter::successors(self.claim.larger(), |it| it.larger().filter(|_| is_short(it))).last()
    }

    /// Takes the next claim, if that is possible without waiting.
    pub(crate) fn grow(&mut self) -> Result<(), Error> {
        let (claim, was_first) =
            (self.next_claim().ok_or(TOO_LARGE)?, self.claim.bytes <= FIRST_BYTES);
        let held = if was_first { 0 } else { self.claim.shares() };
        let more = self.memory.larger.try_acquire_many(claim.shares() - held).or(Err(TOO_LARGE))?;
        if was_first {
            self.shares = more
        } else {
            self.shares.merge(more)
        }
        self.claim = claim;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[test]
    fn large_queries_wait_for_each_other_and_small_ones_pass() {
        let (memory, first) = (SharedMemory::default(), Claim::first(64 << 20, 3, 32 << 20));
        let grant = |claim| memory.grant(claim).now_or_never().map(Result::unwrap);
        let mut large = grant(first).unwrap();
        while large.grow().is_ok() {}
        assert_eq!(large.claim.bytes, 64 << 20);
        let mut small = Vec::from_iter(std::iter::from_fn(|| grant(first)));
        assert_eq!(small.len(), QUERIES_MIN);
        assert!(small[0].grow().is_err() && grant(first.larger().unwrap()).is_none());
        drop(large);
        assert!(small[0].grow().is_ok() && grant(first).is_some());
        small[1].expected_bytes = 20 << 20;
        assert_eq!(small[1].next_claim().unwrap().total_bytes(), 24 << 20);
    }
}
