//! The total memory that the server uses for clients, which `maxmemory-clients` limits.
//!
//! It includes unexecuted input, unsent replies, requests in flight to nodes, commands queued by MULTI, pushed data,
//! and the names of watched keys and subscriptions. A connection updates its share at the end of its turn. Small
//! changes are not added to the total, to avoid contention between workers.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Minimum change of a share, in bytes, that updates the total.
pub(crate) const STEP: u64 = 8 * 1024;
/// The same for pushed data. It is lower, since one message may be pushed to thousands of clients.
const PUSHED_STEP: u64 = 512;

/// The memory of all clients of a server.
#[derive(Default)]
pub(crate) struct ClientMemory {
    /// Bytes of all clients, each rounded by up to [`STEP`].
    total: AtomicU64,
    evicted: AtomicU64,
    /// The number of clients whose output exceeds the soft limit.
    owing: AtomicU64,
    /// Clients that were closed because of a long request, and because of unsent replies or messages.
    closed: [AtomicU64; 2],
    /// Maximum size of the unsent messages of a subscriber, in bytes; 0 means no limit.
    messages_max: AtomicU64,
}

impl ClientMemory {
    fn change(&self, from: u64, to: u64) {
        self.total.fetch_add(to.wrapping_sub(from), Relaxed);
    }

    /// Sets the maximum size of the unsent messages of a subscriber, in bytes; 0 means no limit.
    pub(crate) fn set_messages_max(&self, bytes: u64) {
        self.messages_max.store(bytes, Relaxed);
    }

    /// Returns the memory of all clients, in bytes.
    pub(crate) fn total(&self) -> u64 {
        self.total.load(Relaxed)
    }

    /// Counts an evicted client.
    pub(crate) fn note_evicted(&self) {
        self.evicted.fetch_add(1, Relaxed);
    }

    /// Returns whether the output of any client exceeds the soft limit.
    pub(crate) fn has_owing(&self) -> bool {
        self.owing.load(Relaxed) > 0
    }

    /// Returns the number of evicted clients.
    pub(crate) fn evicted(&self) -> u64 {
        self.evicted.load(Relaxed)
    }

    /// Returns the number of clients that were closed because of a long request, and because of unsent output.
    pub(crate) fn closed(&self) -> [u64; 2] {
        self.closed.each_ref().map(|count| count.load(Relaxed))
    }

    /// Resets the numbers of evicted and closed clients.
    pub(crate) fn reset(&self) {
        let counts = self.closed.iter().chain([&self.evicted]);
        counts.for_each(|count| count.store(0, Relaxed));
    }
}

/// The share of a client.
#[derive(Default)]
pub(crate) struct Share {
    all: Arc<ClientMemory>,
    /// Bytes that its connection uses.
    held: AtomicU64,
    /// The part of `held` that is included in the total.
    counted: AtomicU64,
    /// Pushed bytes that its connection has not taken yet.
    pushed: AtomicU64,
    /// The part of `pushed` that is included in the total.
    pushed_counted: AtomicU64,
}

impl Share {
    pub(crate) fn new(all: &Arc<ClientMemory>) -> Self {
        let [held, counted, pushed, pushed_counted] = <[AtomicU64; 4]>::default();
        Share { all: all.clone(), held, counted, pushed, pushed_counted }
    }

    /// Counts the client as closed because of unsent output, or because of a long request.
    pub(crate) fn note_closed(&self, by_output: bool) {
        self.all.closed[usize::from(by_output)].fetch_add(1, Relaxed);
    }

    /// Updates the number of bytes that the connection uses. Returns whether the total has grown.
    pub(crate) fn note_held(&self, held: u64) -> bool {
        self.held.store(held, Relaxed);
        let counted = self.counted.load(Relaxed);
        if held.abs_diff(counted) < STEP && (held > 0 || counted == 0) {
            return false;
        }
        // Eviction may have removed the share from the total meanwhile.
        let counted = self.counted.swap(held, Relaxed);
        self.all.change(counted, held);
        held > counted
    }

    /// Updates the number of pushed bytes. To be called under the mailbox's lock.
    #[inline]
    pub(crate) fn note_pushed(&self, pushed: u64) {
        self.pushed.store(pushed, Relaxed);
        let counted = self.pushed_counted.load(Relaxed);
        if pushed.abs_diff(counted) >= PUSHED_STEP || (pushed == 0 && counted > 0) {
            self.all.change(self.pushed_counted.swap(pushed, Relaxed), pushed);
        }
    }

    /// Counts the client as one whose output exceeds the soft limit, or no longer.
    pub(crate) fn count_owing(&self, owes: bool) {
        // 0 - 1 wraps around, and adding that is a subtraction.
        self.all.owing.fetch_add(if owes { 1 } else { u64::MAX }, Relaxed);
    }

    /// Returns the maximum size of unsent messages, if the client is a subscriber.
    pub(crate) fn messages_max(&self) -> u64 {
        self.all.messages_max.load(Relaxed)
    }

    /// Returns the number of pushed bytes that the connection has not taken yet.
    pub(crate) fn pushed(&self) -> u64 {
        self.pushed.load(Relaxed)
    }

    /// Returns the client's part of the total, in bytes.
    pub(crate) fn counted(&self) -> u64 {
        self.counted.load(Relaxed) + self.pushed_counted.load(Relaxed)
    }

    /// Returns the number of bytes that the server uses for the client.
    pub(crate) fn bytes(&self) -> u64 {
        self.held.load(Relaxed) + self.pushed()
    }

    /// Removes a closed client from the total.
    pub(crate) fn release(&self) {
        self.pushed.store(0, Relaxed);
        for counted in [&self.counted, &self.pushed_counted] {
            self.all.change(counted.swap(0, Relaxed), 0);
        }
    }
}

impl Drop for Share {
    /// Another worker may have pushed data after the client was removed.
    fn drop(&mut self) {
        self.release();
    }
}
