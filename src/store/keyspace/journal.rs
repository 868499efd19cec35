//! What commands tell the journal about their changes, and what its receivers need.

use super::Keyspace;
use crate::store::journal::{Extent, Recorder};
use crate::store::{Error, Expiry, Outline, indexes, shard_index};
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

impl Keyspace<'_> {
    /// Returns whether the journal has a reader. If not, nothing need be explained.
    #[inline(always)]
    pub(crate) fn is_journaled(&self) -> bool {
        self.store.is_some_and(|store| store.feeds.load(Relaxed) != 0)
    }

    /// Explains the last changes of a key by a command. That must use no other key, and have the same effect on any copy
    /// of the value.
    #[inline]
    pub(crate) fn explain(&mut self, key: &[u8], words: &[&[u8]]) {
        if self.is_journaled() {
            let (store, hash, db, now) = self.prepare(key);
            let is_replayed = self.is_replaying;
            self.shard(hash).explain((db, key), Some(words), now, is_replayed, &store.budget);
        }
    }

    /// Notes a change in place that concerns nobody but the journal.
    pub(crate) fn note_silent_change(&mut self, key: &[u8]) {
        if self.is_journaled() {
            let (store, hash, db, _) = self.prepare(key);
            let journal = &mut self.shard(hash).followers.journal;
            journal.note(&store.hasher, (hash, Some(db), key), Some(Extent::InPlace));
        }
    }

    /// Reports the keys whose changes were not explained. Returns how long the writer should pause.
    pub(crate) fn close_changes(&mut self) -> Duration {
        let Some(store) = self.store else { return Duration::ZERO };
        let close = |index: usize| {
            self.guards[index].as_mut().map(|shard| shard.close_changes(self.now, &store.budget))
        };
        indexes(self.locked).filter_map(close).max().unwrap_or_default()
    }

    /// Does the same for the shard of a key.
    #[inline(always)]
    pub(crate) fn close_changes_near(&mut self, key: &[u8]) -> Duration {
        let (store, hash, _, now) = self.prepare(key);
        match &mut self.guards[shard_index(hash)] {
            Some(shard) => shard.close_changes(now, &store.budget),
            None => Duration::ZERO,
        }
    }

    /// Reports a change of whole databases. All shards must be locked.
    pub(super) fn record(&mut self, record: impl Fn(&dyn Recorder)) {
        self.close_changes();
        if let Some(shard) = &self.guards[0] {
            shard.followers.journal.recorders().for_each(record);
        }
    }

    /// Looks up a key, even if it has expired. Counts as nothing.
    pub(crate) fn view_stored(&self, key: &[u8]) -> Option<Outline<'_>> {
        let (shard, handle) = self.entry(key)?;
        Some(shard.outline(handle, self.now, &self.store?.budget))
    }

    /// Returns the number of evictions from the shard of a key.
    pub(crate) fn evictions_near(&mut self, key: &[u8]) -> u64 {
        let (_, hash, ..) = self.prepare(key);
        self.shard(hash).stats.evicted
    }

    /// Sets the deadline of a key, which stays even if the old or the new one has passed.
    pub(crate) fn set_deadline(&mut self, key: &[u8], new: Option<u64>) -> Result<(), Error> {
        let old = self.view_stored(key).map(|view| view.expires_at);
        let Some(old) = old.filter(|&old| old != new) else { return Ok(()) };
        let now = self.now;
        self.now = old.into_iter().chain(new).map(|at| at.saturating_sub(1)).fold(now, u64::min);
        let done = self.expire(key, new.map_or(Expiry::Never, Expiry::At));
        self.now = now;
        done.map(drop)
    }
}
