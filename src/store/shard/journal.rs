//! Reports the open changes of a shard to the readers of the journal.

use super::super::Budget;
use super::super::journal::{Change, Extent, Open, Taps};
use super::Shard;
use crate::store::ChangedKey;
use std::time::Duration;

/// The list of open changes keeps room for so many, which spares most commands an allocation.
const OPEN_KEPT: usize = 16;

impl Shard {
    /// Reports the open changes of a key, with the command that has the same effect, if there is one.
    pub(in crate::store) fn explain(
        &mut self,
        (db, key): (u8, &[u8]),
        words: Option<&[&[u8]]>,
        now: u64,
        is_replayed: bool,
        budget: &Budget,
    ) {
        let all = &mut self.followers.journal.open;
        let of_key = all.extract_if(.., |open| open.db == db && *open.key == *key);
        if let Some(open) = of_key.max_by_key(|open| open.extent) {
            self.report(&open, words, now, is_replayed, budget);
        }
    }

    /// Reports all open changes. Returns how long their writer should pause.
    #[inline(always)]
    pub(in crate::store) fn close_changes(&mut self, now: u64, budget: &Budget) -> Duration {
        if !self.followers.journal.open.is_empty() {
            self.report_all(now, budget);
        }
        std::mem::take(&mut self.followers.journal.pause)
    }

    #[inline(never)]
    fn report_all(&mut self, now: u64, budget: &Budget) {
        let mut all = std::mem::take(&mut self.followers.journal.open);
        all.drain(..).for_each(|open| self.report(&open, None, now, false, budget));
        all.shrink_to(OPEN_KEPT);
        self.followers.journal.open = all;
    }

    fn report(
        &mut self,
        open: &Open,
        words: Option<&[&[u8]]>,
        now: u64,
        is_replayed: bool,
        budget: &Budget,
    ) {
        let (&Open { hash, db, ref key, extent }, tag) = (open, self.tags.of(open.db));
        let found = self.index.find(hash, |handle| self.entries.is(handle, tag, key));
        let Some(handle) = found else { return };
        let mut encoded = std::mem::take(&mut self.followers.journal.encoded);
        encoded.clear();
        let view = &self.outline(handle, now, budget);
        let change = match (extent, words) {
            (Extent::Deadline, _) => Change::Edited { view, now, words: &[], is_replayed },
            (Extent::InPlace, Some(words)) => Change::Edited { view, now, words, is_replayed },
            _ => Change::Written(view),
        };
        let Taps { taps, pause, .. } = &self.followers.journal;
        let taps = taps.iter().filter(|tap| tap.covers(&self.parts.hasher, hash, db, key));
        let pause = taps
            .map(|tap| tap.recorder.key(ChangedKey::new(db, key, hash), change, &mut encoded))
            .fold(*pause, Duration::max);
        self.followers.journal.pause = pause;
        self.followers.journal.encoded = encoded;
    }
}
