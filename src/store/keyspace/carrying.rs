//! Reports RENAME, MOVE and COPY of a large value to the journal without that value, if a reader has the source.

use super::Keyspace;
use crate::store::journal::{Carried, Change, ChangedKey, Recorder, Tap};
use smallvec::SmallVec;
use std::sync::Arc;

/// To record a smaller value costs less than to order the records of all shards.
const CARRIED_BYTES_MIN: usize = 512;

/// A key, with its database and its hash.
pub(super) type Place<'k> = (u8, &'k [u8], u64);

/// The readers that get a value as [`Carried`].
#[derive(Default)]
pub(super) struct Takers(SmallVec<Arc<dyn Recorder>, 3>);

impl Takers {
    fn have(&self, tap: &Tap) -> bool {
        self.0.iter().any(|it| Arc::ptr_eq(it, &tap.recorder))
    }
}

impl Keyspace<'_> {
    /// Returns the readers that have the source, which is in the selected database, and follow the target.
    pub(super) fn takers(&mut self, source: Place<'_>, target: Place<'_>) -> Takers {
        let mut takers = Takers::default();
        let is_large =
            || self.view_stored(source.1).is_some_and(|it| it.charged >= CARRIED_BYTES_MIN);
        let Some(store) = self.store.filter(|_| self.is_journaled() && is_large()) else {
            return takers;
        };
        // A receiver may have evicted the source, but must have every exempt key.
        if self.has_rules(|it| it.names(target.0, target.1)) && !self.is_exempt(source.1) {
            return takers;
        }
        let now = self.now;
        self.shard(source.2).explain((source.0, source.1), None, now, false, &store.budget);
        let covers =
            |tap: &Tap, (db, key, hash): Place<'_>| tap.covers(&store.hasher, hash, db, key);
        let taps = self.shard(source.2).followers.journal.taps.iter();
        let with_source = taps.filter(|tap| tap.recorder.takes_carried() && covers(tap, source));
        takers.0.extend(with_source.map(|tap| tap.recorder.clone()));
        let taps = &self.shard(target.2).followers.journal.taps;
        takers.0.retain(|it| {
            taps.iter().any(|tap| Arc::ptr_eq(it, &tap.recorder) && covers(tap, target))
        });
        takers
    }

    /// Runs a step without reporting the changes of the key with this hash to the takers.
    pub(super) fn without<T>(
        &mut self,
        takers: &Takers,
        hash: u64,
        step: impl FnOnce(&mut Self) -> T,
    ) -> T {
        let mute = |keyspace: &mut Self, muted: Option<u64>| {
            let taps = keyspace.shard(hash).followers.journal.taps.iter_mut();
            taps.filter(|tap| takers.have(tap)).for_each(|tap| tap.muted = muted);
        };
        mute(self, Some(hash));
        let result = step(self);
        mute(self, None);
        result
    }

    /// Reports the target, which has just been written: to the takers as carried, and to other readers with its value. Unless
    /// the source is kept, then reports its removal to the takers.
    pub(super) fn report_carried(
        &mut self,
        takers: &Takers,
        (source, target @ (db, key, hash)): (Place<'_>, Place<'_>),
        keeps_source: bool,
    ) {
        let Some(store) = self.store.filter(|_| !takers.0.is_empty()) else { return };
        let (now, selected) = (self.now, std::mem::replace(&mut self.db, db));
        self.without(takers, hash, |it| {
            it.shard(hash).explain((db, key), None, now, false, &store.budget)
        });
        let [source, target] =
            [source, target].map(|(db, key, hash)| ChangedKey::new(db, key, hash));
        let view = self.view_stored(key);
        for taker in &takers.0 {
            view.iter()
                .for_each(|view| taker.carried(Carried { source, target, view, keeps_source }));
            if !keeps_source {
                taker.key(source, Change::Removed, &mut Vec::new());
            }
        }
        self.db = selected;
    }
}
