//! Reads each key once, as it was at one moment, while the store goes on changing. A reader of the journal gets a key
//! again whenever it changes, which an RDB file cannot express.

use super::shard::{Former, Preserver, Unwalked};
use super::sweep::{BUCKETS_PER_STEP, Limit, ScanCursor};
use super::{Keyspace, SHARDS, Shard, Store};
use crate::slot::SlotSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// The keys of some slots at one moment. Each of them either comes in [`Moment::step`], or goes to the [`Preserver`].
/// Whoever uses or drops it must hold no shard lock.
pub(crate) struct Moment {
    store: Arc<Store>,
    slots: Arc<SlotSet>,
    /// The only database that the reader needs. The walk may skip the keys of others.
    db: Option<u8>,
    preserver: Arc<dyn Preserver>,
    /// The shard that the walk is in.
    shard: usize,
}

impl Moment {
    /// Takes a moment at which no command, transaction or script is half done.
    pub(crate) fn take(
        store: Arc<Store>,
        (slots, now): (SlotSet, u64),
        preserver: Arc<dyn Preserver>,
    ) -> Self {
        Moment::within(store.clone(), &mut store.lock_all(0, now), (slots, None), preserver)
    }

    /// Takes the moment of a keyspace that has all shards locked.
    pub(super) fn within(
        store: Arc<Store>,
        keyspace: &mut Keyspace<'_>,
        (slots, db): (SlotSet, Option<u8>),
        preserver: Arc<dyn Preserver>,
    ) -> Self {
        // Writers look for their pause only while the journal has readers.
        store.feeds.fetch_add(1, Relaxed);
        let (slots, now) = (Arc::new(slots), keyspace.now);
        for index in 0..SHARDS {
            keyspace.with_shard(index, |_, shard| {
                let unwalked = Unwalked::new(shard, (slots.clone(), now), preserver.clone());
                shard.followers.moments.push(unwalked);
            });
        }
        Moment { store, slots, db, preserver, shard: 0 }
    }

    /// Returns whether the walk has ended. The preserver gets no further key then.
    pub(crate) fn is_walked(&self) -> bool {
        self.shard == SHARDS
    }

    /// Continues the walk for about 0.1 ms, or up to the bucket in which `take` returns false.
    pub(crate) fn step(&mut self, mut take: impl FnMut(Former<'_>) -> bool) {
        if self.is_walked() {
            return;
        }
        let mut shard = self.store.lock_current(self.shard);
        let Some(mut unwalked) = self.detach(&mut shard) else {
            self.shard += 1;
            return;
        };
        let mut cursor = ScanCursor::within(self.shard, unwalked.cursor);
        let (limit, mut wants_more) = (Limit::new(&self.store, Some(&self.slots)), true);
        let db = self.db.filter(|&db| unwalked.has_same_keys(&shard, db));
        for _ in 0..BUCKETS_PER_STEP {
            limit.seek(&mut cursor);
            if cursor.is_end() || !wants_more {
                break;
            }
            // The next key of the database may be in a slot beyond the limit.
            if db.is_some_and(|db| !cursor.skip_to_key(&shard, db) || !limit.contains(cursor)) {
                continue;
            }
            cursor.bucket(&mut shard, |shard, handle| {
                if limit.has(shard.entries.key(handle))
                    && let Some(key) = unwalked.pass(shard, handle, &self.store.budget)
                {
                    wants_more &= take(key);
                }
            });
        }
        if cursor.is_end() {
            self.shard += 1;
        } else {
            unwalked.cursor = cursor.position();
            shard.followers.moments.push(unwalked);
        }
        self.store.waits.release(shard);
    }

    /// Takes what the walk has not reached out of a shard.
    fn detach(&self, shard: &mut Shard) -> Option<Unwalked> {
        let all = &mut shard.followers.moments;
        let at = all.iter().position(|it| Arc::ptr_eq(&it.preserver, &self.preserver))?;
        Some(all.swap_remove(at))
    }
}

impl Drop for Moment {
    fn drop(&mut self) {
        for index in self.shard..SHARDS {
            let unwalked = self.detach(&mut self.store.lock(index));
            // Its names are freed without the lock.
            drop(unwalked);
        }
        self.store.feeds.fetch_sub(1, Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::super::{DATABASES, Expiry, Policy, ValueRef};
    use super::*;
    use crate::collections::{Collection, Set};
    use parking_lot::Mutex;
    use proptest::prelude::*;
    use std::time::Duration;

    /// The database and the name of a key, its string or the size of its set, and its deadline.
    type Seen = (u8, Vec<u8>, Vec<u8>, Option<u64>);

    #[derive(Default)]
    struct Keys(Mutex<Vec<Seen>>);

    impl Preserver for Keys {
        fn preserve(&self, key: Former<'_>) -> Duration {
            let value = match key.view.value.plain().unwrap() {
                ValueRef::Str(string) => string.to_vec(),
                ValueRef::Collection(set @ Collection::Set(_)) => set.len().to_string().into(),
                _ => unreachable!("there are no other types"),
            };
            self.0.lock().push((key.db, key.name.to_vec(), value, key.view.expires_at));
            Duration::ZERO
        }

        fn lose_keys(&self) {
            unreachable!("each shard keeps keys of the last database");
        }
    }

    /// Returns the keys of a moment, and calls `between` before each step.
    fn read(store: &Arc<Store>, mut between: impl FnMut()) -> Vec<Seen> {
        let keys = Arc::new(Keys::default());
        let mut moment = Moment::take(store.clone(), (SlotSet::all(), 1), keys.clone());
        while !moment.is_walked() {
            between();
            moment.step(|key| !keys.preserve(key).is_zero());
        }
        let mut all = std::mem::take(&mut *keys.0.lock());
        all.sort();
        all
    }

    /// Changes a key in one of the ways that there are. Some of them fail for its type.
    fn change(store: &Store, random: &mut fastrand::Rng) {
        let (db, other) = (random.u8(..3), random.u8(..3));
        let [key, to] = [(); 2].map(|()| random.u32(..500).to_string().into_bytes());
        let value = vec![random.u8(..); if random.bool() { 5000 } else { 9 }];
        let mut keys = store.lock_all(db, 1);
        match random.u32(..1000) {
            0 => _ = keys.try_flush(Some(db)),
            1..5 => keys.swap(db, other),
            5..300 => keys.put(&key, value[..].into(), Expiry::Never).unwrap(),
            300..400 => _ = keys.modify(&key, 9999, |string| string.extend(b"x")),
            400..600 => _ = keys.update(&key, |set: &mut Set| set.add(&value, 0)),
            600..700 => _ = keys.expire(&key, Expiry::At(random.u64(..1 << 40))).unwrap(),
            700..800 => _ = keys.rename(&key, &to).unwrap(),
            _ => _ = keys.remove(&key),
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(16))]

        #[test]
        fn no_later_change_shows(by_slot in any::<bool>(), seed in any::<u64>(), each in 1..20) {
            let new = if by_slot { Store::by_slot } else { Store::new };
            let (store, random) = (Arc::new(new(0, Policy::NoEviction)), &mut fastrand::Rng::with_seed(seed));
            for key in 0..1000u32 {
                let mut keys = store.lock_all(DATABASES as u8 - 1, 1);
                keys.put(&key.to_be_bytes(), b"x"[..].into(), Expiry::Never).unwrap();
            }
            (0..3000).for_each(|_| change(&store, random));
            let expected = read(&store, || ());
            prop_assert_eq!(expected.len() as u64, store.lock_none(0, 1).databases().iter().map(|db| db.keys).sum::<u64>());
            prop_assert!(read(&store, || (0..each).for_each(|_| change(&store, random))) == expected);
        }
    }
}
