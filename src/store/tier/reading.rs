//! Reads the cold values of requests, within a bound that all clients share.
//!
//! A request waits without a lock for its first values, as many as the bound has room for. If it needs more, it works in
//! [`Steps`]: while it runs, each step replaces the values of the one before.

use crate::disk::DUE_BYTES_MAX;
use crate::store::ColdValue;
use crate::store::cold_value::ColdRef;
use crate::store::cold_value::Read;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock, Weak};
use twox_hash::XxHash3_64;

/// A step has so many bytes of values, or one larger value.
const STEP_BYTES: usize = 4 << 20;

/// A request may skip so many of its values, and is still read ahead for.
const SKIPPED_MAX: usize = 1024;

/// The number of scripts whose needs are known at a time.
const SCRIPTS: usize = 1024;

/// Returns how many of the first values fit into some bytes. The very first one always does.
fn fitting<'a>(values: impl IntoIterator<Item = &'a ColdValue>, bytes_max: usize) -> usize {
    let mut bytes = 0;
    let fits = |value: &&ColdValue| {
        bytes += value.as_ref().bytes();
        bytes <= bytes_max
    };
    values.into_iter().take_while(fits).count().max(1)
}

/// The first cold values of a request, which it waits for without a lock.
pub(crate) struct Reading {
    values: Vec<ColdValue>,
    /// Set when the request has got its turn.
    reads: OnceLock<Vec<Arc<Read>>>,
}

impl Reading {
    /// Takes the values of a request, in the order in which it needs them. Also returns those that do not fit.
    pub(crate) fn of(mut values: Vec<ColdValue>) -> (Self, Vec<ColdValue>) {
        let rest = values.split_off(fitting(&values, DUE_BYTES_MAX).min(values.len()));
        (Reading { values, reads: OnceLock::new() }, rest)
    }

    pub(crate) fn bytes(&self) -> usize {
        self.values.iter().map(|value| value.as_ref().bytes()).sum()
    }

    /// Returns the reads, if all of them have been made already.
    pub(crate) fn finished_reads(&self) -> Option<Vec<Arc<Read>>> {
        let finished = |it: &ColdValue| it.as_ref().known_read().filter(|read| read.has_ended());
        self.values.iter().map(finished).collect()
    }

    /// Begins the reads, unless they have begun.
    pub(crate) fn begin(&self) -> &[Arc<Read>] {
        self.reads.get_or_init(|| self.values.iter().map(|it| it.as_ref().read(false)).collect())
    }

    pub(crate) fn has_begun(&self) -> bool {
        self.reads.get().is_some()
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.reads.get().is_some_and(|reads| reads.iter().all(|read| read.has_ended()))
    }
}

/// The cold values of a running request that needs more than fit into memory at once.
pub(crate) struct Steps(Mutex<Position>);

struct Position {
    /// The reads of the current step.
    reads: Vec<Arc<Read>>,
    rest: VecDeque<ColdValue>,
}

/// The request of a store that works in steps, if there is one.
#[derive(Default)]
pub(crate) struct InSteps(Mutex<Weak<Steps>>);

impl InSteps {
    /// Has a request work in steps, for as long as the result is held. `reads` are its first step.
    pub(crate) fn begin(&self, reads: Vec<Arc<Read>>, rest: Vec<ColdValue>) -> Arc<Steps> {
        let steps = Arc::new(Steps(Mutex::new(Position { reads, rest: rest.into() })));
        *self.0.lock() = Arc::downgrade(&steps);
        steps
    }

    /// Begins to read a value that a running request needs now. If the request works in steps, so do the values behind it.
    pub(in crate::store) fn read(&self, value: ColdRef<'_>) -> Arc<Read> {
        let (read, steps) = (value.read(true), self.0.lock().upgrade());
        if let Some(Position { reads, rest }) = steps.as_ref().map(|it| it.0.lock()).as_deref_mut()
            && let Some(skipped) =
                rest.iter().take(SKIPPED_MAX).position(|it| it.as_ref().id() == value.id())
        {
            rest.drain(..skipped);
            reads.clear();
            let count = fitting(&*rest, STEP_BYTES);
            reads.extend(rest.drain(..count).map(|it| it.as_ref().read(false)));
        }
        read
    }
}

/// Which of their declared keys recent scripts have needed the cold values of. Only those are read ahead for a script:
/// it may declare a thousand keys in order to delete them.
///
/// Each place has half of the hash of a script's name, and a bit for each of its first 31 keys and one for all others.
pub(crate) struct ScriptNeeds(Box<[AtomicU64]>);

impl Default for ScriptNeeds {
    fn default() -> Self {
        ScriptNeeds((0..SCRIPTS).map(|_| AtomicU64::new(0)).collect())
    }
}

impl ScriptNeeds {
    /// The number of the first key that has no bit of its own.
    pub(crate) const OTHERS: usize = 31;

    /// Returns the place of a script, its half of the hash, and its bits. `name` is its text, its digest or a function.
    fn find(&self, name: &[u8]) -> (&AtomicU64, u64, u32) {
        let hash = XxHash3_64::oneshot(name);
        let (place, half) = (&self.0[hash as usize % SCRIPTS], hash >> 32);
        let known = place.load(Relaxed);
        (place, half, if known >> 32 == half { known as u32 } else { 0 })
    }

    /// Returns a test of whether a script has needed the value of its key with some number, from 0.
    pub(crate) fn of(&self, name: &[u8]) -> impl Fn(usize) -> bool + Copy + use<> {
        let (.., bits) = self.find(name);
        move |number| bits >> number.min(Self::OTHERS) & 1 == 1
    }

    /// Notes that a script needs the value of its key with this number. Returns whether that is news.
    pub(crate) fn note(&self, name: &[u8], number: usize) -> bool {
        let ((place, half, bits), bit) = (self.find(name), 1 << number.min(Self::OTHERS));
        if bits & bit == 0 {
            place.store(half << 32 | u64::from(bits | bit), Relaxed);
        }
        bits & bit == 0
    }
}
