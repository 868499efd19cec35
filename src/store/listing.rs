//! The names of the keys that a database had at one moment, for KEYS.

use super::moment::Moment;
use super::shard::{Former, Preserver};
use super::value::Str;
use super::{Keyspace, Store};
use crate::slot::{Rules, SlotSet};
use bytes::Bytes;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

/// One step hands over at most this many of the kept names.
const KEPT_PER_STEP: usize = 1000;

/// The names of the keys that have changed before the walk has reached them.
struct Kept {
    db: u8,
    names: Mutex<Vec<Bytes>>,
    has_lost_keys: AtomicBool,
}

impl Preserver for Kept {
    fn preserve(&self, key: Former<'_>) -> Duration {
        if key.db == self.db {
            self.names.lock().push(key.name.to_bytes());
        }
        Duration::ZERO
    }

    fn lose_keys(&self) {
        self.has_lost_keys.store(true, Relaxed);
    }
}

/// Hands over each name once. Hidden keys are skipped. Whoever uses or drops it must hold no shard lock.
pub(crate) struct Listing {
    moment: Moment,
    kept: Arc<Kept>,
    /// The generation of the rules of `colocate` at the moment.
    rules: u64,
}

impl Listing {
    /// Begins to list the database of a keyspace, which has all shards locked or none.
    pub(crate) fn begin(store: &Arc<Store>, keyspace: &mut Keyspace<'_>) -> Self {
        let (db, now) = (keyspace.db, keyspace.now);
        if !keyspace.holds_all() {
            return Listing::begin(store, &mut store.lock_all(db, now));
        }
        let kept = Arc::new(Kept { db, names: Mutex::default(), has_lost_keys: false.into() });
        let slots = store.events.hidden.shown().map_or_else(SlotSet::all, |shown| (*shown).clone());
        let moment = Moment::within(store.clone(), keyspace, (slots, Some(db)), kept.clone());
        Listing { moment, kept, rules: Rules::generation() }
    }

    /// Returns whether names may be missing: a flush has dropped keys, or other rules have put keys behind the walk.
    pub(crate) fn is_spoiled(&self) -> bool {
        self.kept.has_lost_keys.load(Relaxed) || self.rules != Rules::generation()
    }

    pub(crate) fn is_done(&self) -> bool {
        self.moment.is_walked() && self.kept.names.lock().is_empty()
    }

    /// Continues for about 0.1 ms, or until soon after `take` returns false.
    pub(crate) fn step(&mut self, mut take: impl FnMut(Str<'_>) -> bool) {
        let Listing { moment, kept, .. } = self;
        if !moment.is_walked() {
            return moment.step(|key| key.db != kept.db || take(key.name));
        }
        let mut names = kept.names.lock();
        for name in std::iter::from_fn(|| names.pop()).take(KEPT_PER_STEP) {
            if !take(Str::Slice(&name)) {
                break;
            }
        }
    }
}
