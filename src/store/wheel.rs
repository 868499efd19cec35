//! Expiry of entries: a hierarchical timing wheel (Varghese and Lauck 1987) whose slots are intrusive queues. It
//! has seven levels of 64 slots, each level 64 times as coarse as the one before, in ticks of 8 ms. An entry goes to
//! the finest level on which its slot is less than 64 slots ahead, so it moves down at most six times. The slots of a
//! level are a ring: the level of an entry depends on its remaining time, not on the digits of the current time.
//!
//! Resolution: a slot is one tick wide, or at most 64/63 of the remaining time that an entry had when it was added.

use super::arena::RESERVED;
use super::entry::Entries;

/// Milliseconds per tick, by which expired entries may be freed late.
pub(super) const TICK_MS: u64 = 8;
const DIGIT_BITS: u32 = 6;
const SLOTS: usize = 1 << DIGIT_BITS;
const LEVELS: usize = 7;
/// How far the clock must have been set back, in ticks, for the wheel to follow: a second, as those who insert entries
/// read the clock at slightly different moments.
const SET_BACK_MIN: u64 = 1000 / TICK_MS;
/// The last tick, in the year 3084. Entries that expire later are placed there, and checked then.
const TICK_MAX: u64 = (1 << (DIGIT_BITS as usize * LEVELS)) - 1;

/// Maximum number of entries at either end of a slot among which [`Wheel::sample`] chooses.
const SAMPLE_STEPS: usize = 16;

/// The entries that expire, by time.
pub(super) struct Wheel {
    /// The first entry of each slot, level by level, and the last one. Each slot is a ring of its entries and its own
    /// [`marker`], in order of arrival: of keys with the same TTL, the first expires first.
    firsts: [u32; SLOTS * LEVELS],
    lasts: [u32; SLOTS * LEVELS],
    /// Bit sets of the non-empty slots.
    occupied: [u64; LEVELS],
    /// The current tick: entries due before it have been removed.
    now: u64,
    len: usize,
}

impl Wheel {
    pub(super) fn new() -> Self {
        let empty = std::array::from_fn(marker);
        Wheel { firsts: empty, lasts: empty, occupied: [0; LEVELS], now: 0, len: 0 }
    }

    /// Adds an entry that is in no slot, at the time `now` in milliseconds.
    pub(super) fn insert(&mut self, entries: &mut Entries, handle: u32, now: u64) {
        if self.len == 0 {
            // Nothing is due in between, so the slots can be skipped.
            self.now = now / TICK_MS;
        }
        self.len += 1;
        self.schedule(entries, handle);
    }

    /// Removes an entry.
    pub(super) fn remove(&mut self, entries: &mut Entries, handle: u32) {
        self.len -= 1;
        self.unlink(entries, handle);
    }

    /// Updates the neighbours of an entry that has moved to another cell.
    pub(super) fn moved(&mut self, entries: &mut Entries, new: u32) {
        let (before, next) = (entries.wheel_before(new), entries.wheel_next(new));
        self.link(entries, before, new);
        self.link(entries, new, next);
    }

    /// Follows the clock if it was set back. Entries stay in their slots, which are then reached too early, since those
    /// of a level are a ring: [`Wheel::due`] moves the entries to the right ones. Until then, [`Wheel::soonest`] may
    /// return one that expires later than others.
    pub(super) fn follow_back(&mut self, now: u64) {
        let now = now / TICK_MS;
        if now + SET_BACK_MIN < self.now {
            self.now = now;
        }
    }

    /// Returns an entry that is due at the time `now`, in milliseconds; it stays where it is. `steps` bounds how many
    /// entries are moved down to find it, and is reduced by as many.
    pub(super) fn due(
        &mut self,
        entries: &mut Entries,
        now: u64,
        steps: &mut usize,
    ) -> Option<u32> {
        let now = now / TICK_MS;
        while self.len > 0 && *steps > 0 {
            let (level, slot, tick) = self.next_slot()?;
            if tick > now {
                // No slot begins before `now`, so none is skipped. New entries are placed by their remaining time.
                self.now = self.now.max(now);
                return None;
            }
            self.now = self.now.max(tick);
            let handle = self.firsts[level * SLOTS + slot];
            if level == 0 && entries.expires_at(handle).div_ceil(TICK_MS) <= now {
                return Some(handle);
            }
            if level == 0 && self.now >= TICK_MAX {
                // It never expires.
                return None;
            }
            self.unlink(entries, handle);
            self.schedule(entries, handle);
            *steps -= 1;
        }
        None
    }

    /// Returns the entry that expires first, to within the width of the slot that it is in: on each level, up to `most`
    /// entries of the first slot are examined. A coarse slot may begin before an entry on a finer level and end after
    /// it.
    pub(super) fn soonest(&self, entries: &Entries, most: usize) -> Option<u32> {
        let firsts = (0..LEVELS).filter_map(|level| {
            let (slot, _) = self.first_slot(level)?;
            Some(self.firsts[level * SLOTS + slot])
        });
        let candidates =
            firsts.flat_map(|first| chain(first, |handle| entries.wheel_next(handle)).take(most));
        candidates.min_by_key(|&handle| entries.expires_at(handle))
    }

    /// Returns the number of entries.
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Returns `most` random entries, or none if there are none. They may repeat. They are among the oldest and the newest
    /// of their slots, in turns, and each of those is as likely as any other. `random` returns a number below a bound.
    pub(super) fn sample(
        &self,
        entries: &Entries,
        most: usize,
        mut random: impl FnMut(usize) -> usize,
    ) -> impl Iterator<Item = u32> {
        let slots: usize = self.occupied.iter().map(|slots| slots.count_ones() as usize).sum();
        let first = random(2);
        (first..first + if slots == 0 { 0 } else { most }).filter_map(move |turn| {
            // If the slot has fewer entries, another one is drawn.
            let draws = std::iter::repeat_with(|| (random(slots), random(SAMPLE_STEPS)));
            draws.take(16 * SAMPLE_STEPS).find_map(|(number, steps)| {
                let at = self.occupied_at(number)?;
                match turn % 2 {
                    0 => chain(self.firsts[at], |handle| entries.wheel_next(handle)).nth(steps),
                    _ => chain(self.lasts[at], |handle| entries.wheel_before(handle)).nth(steps),
                }
            })
        })
    }

    /// Returns the index of a non-empty slot; `number` is the number of such slots before it.
    fn occupied_at(&self, mut number: usize) -> Option<usize> {
        for (level, &occupied) in self.occupied.iter().enumerate() {
            let count = occupied.count_ones() as usize;
            if number < count {
                let rest = (0..number).fold(occupied, |rest, _| rest & (rest - 1));
                return Some(level * SLOTS + rest.trailing_zeros() as usize);
            }
            number -= count;
        }
        None
    }

    /// Returns when `due` will next have something to do, in milliseconds.
    pub(super) fn next_time(&self) -> Option<u64> {
        self.next_slot().map(|(_, _, tick)| tick * TICK_MS)
    }

    /// Returns the level and the number of the non-empty slot that begins first, and its first tick, or the current one
    /// if it has begun.
    fn next_slot(&self) -> Option<(usize, usize, u64)> {
        let mut next: Option<(usize, usize, u64)> = None;
        // Of slots that begin together, the coarsest must be emptied first: it may hold the entry that is due first.
        for level in (0..LEVELS).rev() {
            if let Some((slot, start)) = self.first_slot(level)
                && next.is_none_or(|(_, _, first)| start < first)
            {
                next = Some((level, slot, start));
            }
        }
        next
    }

    /// Returns the next non-empty slot of a level, and its first tick, or the current one if it has begun.
    fn first_slot(&self, level: usize) -> Option<(usize, u64)> {
        let shift = DIGIT_BITS * level as u32;
        let here = self.now >> shift;
        let ahead = self.occupied[level].rotate_right((here % SLOTS as u64) as u32);
        if ahead == 0 {
            return None;
        }
        let number = here + u64::from(ahead.trailing_zeros());
        Some((number as usize % SLOTS, (number << shift).max(self.now)))
    }

    /// Checks the links, and returns all entries.
    #[cfg(any(test, fuzzing))]
    pub(super) fn check(&self, entries: &Entries) -> std::collections::HashSet<u32> {
        let mut found = std::collections::HashSet::new();
        for (at, &first) in self.firsts.iter().enumerate() {
            let occupied = self.occupied[at / SLOTS] >> (at % SLOTS) & 1 == 1;
            assert_eq!(occupied, first != marker(at), "occupied slots");
            let (mut handle, mut before) = (first, marker(at));
            while handle != marker(at) {
                assert_eq!(entries.wheel_before(handle), before, "links of a slot");
                assert!(found.insert(handle), "an entry is in one slot");
                (before, handle) = (handle, entries.wheel_next(handle));
            }
            assert_eq!(self.lasts[at], before, "the last of a slot");
        }
        assert_eq!(found.len(), self.len);
        found
    }

    fn schedule(&mut self, entries: &mut Entries, handle: u32) {
        let tick = entries.expires_at(handle).div_ceil(TICK_MS).clamp(self.now, TICK_MAX);
        let level = level(self.now, tick);
        let slot = (tick >> (DIGIT_BITS as usize * level)) as usize % SLOTS;
        let at = level * SLOTS + slot;
        self.link(entries, self.lasts[at], handle);
        self.link(entries, handle, marker(at));
        self.occupied[level] |= 1 << slot;
    }

    fn unlink(&mut self, entries: &mut Entries, handle: u32) {
        let (before, next) = (entries.wheel_before(handle), entries.wheel_next(handle));
        self.link(entries, before, next);
        if before == next {
            // Only the marker is left.
            let at = (before - RESERVED) as usize;
            self.occupied[at / SLOTS] &= !(1 << (at % SLOTS));
        }
    }

    /// Makes two entries or markers neighbours.
    #[inline]
    fn link(&mut self, entries: &mut Entries, before: u32, next: u32) {
        match before.checked_sub(RESERVED) {
            Some(at) => self.firsts[at as usize] = next,
            None => entries.set_wheel_next(before, next),
        }
        match next.checked_sub(RESERVED) {
            Some(at) => self.lasts[at as usize] = before,
            None => entries.set_wheel_before(next, before),
        }
    }
}

/// Returns the handle that stands for a slot in the links of its entries.
fn marker(at: usize) -> u32 {
    RESERVED + at as u32
}

/// Returns an entry and those that follow it in its slot, in the direction of `link`.
fn chain(first: u32, link: impl Fn(u32) -> u32) -> impl Iterator<Item = u32> {
    std::iter::successors(Some(first), move |&handle| {
        Some(link(handle)).filter(|&to| to < RESERVED)
    })
}

/// Returns the finest level on which the slot of `tick` is less than 64 slots ahead of that of `now`.
fn level(now: u64, tick: u64) -> usize {
    // The distance in ticks gives this level or the one below, as it counts from `now`, not from the start of its slot.
    let level = ((tick - now) | 1).ilog2() / DIGIT_BITS;
    let shift = DIGIT_BITS * level;
    let is_near = (tick >> shift) - (now >> shift) < SLOTS as u64;
    level as usize + usize::from(!is_near)
}

#[cfg(test)]
mod tests;
