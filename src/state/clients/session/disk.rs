//! The cold values that a connection holds for its requests (`node/cold.rs`).

use crate::store::Read;
use crate::store::{ColdValue, Reading, Steps, Store};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// What a request needs of a store before it can run.
pub(crate) enum DiskNeed {
    /// The end of these reads.
    Values(Arc<Store>, Arc<Reading>),
    /// Room in memory for a write of so many bytes.
    Room(Arc<Store>, usize),
}

#[derive(Default)]
pub(crate) struct DiskReads {
    /// The values that the next request waits for, or has waited for.
    pub(crate) reading: Option<Arc<Reading>>,
    /// The reads for the requests behind it, which keep their values in memory.
    pub(crate) reads: Vec<Arc<Read>>,
    /// Set when a wait for room has ended. A request waits only once without its locks.
    pub(crate) has_had_room: Option<Arc<AtomicBool>>,
    /// The reads for the running request, or its steps if it needs more.
    current: Vec<Arc<Read>>,
    steps: Option<Arc<Steps>>,
}

impl DiskReads {
    /// Notes the values that the request needs. Returns them, unless the connection waits for its values already.
    pub(crate) fn await_values(&mut self, reading: Reading) -> Option<Arc<Reading>> {
        match &self.reading {
            Some(earlier) if !earlier.has_ended() => return None,
            // A few values have moved or gone to disk during the request's turn. In the queue for another turn, it would
            // hold the other values for long, or lose them and never end.
            Some(_) => _ = reading.begin(),
            None => {}
        }
        Some(self.reading.insert(Arc::new(reading)).clone())
    }

    /// Keeps the first values of the running request in memory, and has it read the `rest` in steps.
    pub(crate) fn keep(&mut self, store: &Store, reads: Vec<Arc<Read>>, rest: Vec<ColdValue>) {
        (self.current, self.steps) = match rest.is_empty() {
            true => (reads, None),
            false => (Vec::new(), Some(store.tier.in_steps.begin(reads, rest))),
        };
    }

    pub(crate) fn take_current(&mut self) -> Vec<Arc<Read>> {
        std::mem::take(&mut self.current)
    }

    /// Lets go of the values of the last request that has run.
    pub(crate) fn end_request(&mut self) {
        (self.current, self.steps) = Default::default();
    }

    /// Lets go of the values that have been read, unless the bound that all clients share has room for them. The
    /// connection may wait for long: for a lock, for memory, or for its client.
    pub(crate) fn limit_held(&mut self) {
        self.steps = None;
        let ended = self.reading.as_ref().filter(|it| it.has_ended());
        let mut held =
            self.current.iter().chain(&self.reads).chain(ended.map_or(&[][..], |it| it.begin()));
        if held.any(|read| !read.has_room()) {
            (self.current, self.reads) = Default::default();
            self.reading.take_if(|it| it.has_ended());
        }
    }

    pub(crate) fn has_had_room(&self) -> bool {
        self.has_had_room.as_ref().is_some_and(|it| it.load(Relaxed))
    }

    /// Notes that a request waits no longer.
    pub(crate) fn note_passed(&mut self) {
        (self.has_had_room, self.reading) = (None, None);
    }
}
