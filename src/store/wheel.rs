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

/// Maximum number of entries of a slot among which [`Wheel::sample`] chooses.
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
        self.place(entries, handle);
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
            self.place(entries, handle);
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
        let looked_at = firsts.flat_map(|first| from(entries, first).take(most));
        looked_at.min_by_key(|&handle| entries.expires_at(handle))
    }

    /// Returns the number of entries.
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Returns `most` random entries, or none if there are none. They may repeat, and those that share their slot with
    /// few others are more likely. `random` returns a number below a bound.
    pub(super) fn sample(
        &self,
        entries: &Entries,
        most: usize,
        mut random: impl FnMut(usize) -> usize,
    ) -> impl Iterator<Item = u32> {
        let slots: usize = self.occupied.iter().map(|slots| slots.count_ones() as usize).sum();
        (0..if slots == 0 { 0 } else { most }).filter_map(move |_| {
            let first = self.first_of(random(slots))?;
            from(entries, first).take(1 + random(SAMPLE_STEPS)).last()
        })
    }

    /// Returns the first entry of a non-empty slot; `number` is the number of such slots before it.
    fn first_of(&self, mut number: usize) -> Option<u32> {
        for (level, &occupied) in self.occupied.iter().enumerate() {
            let count = occupied.count_ones() as usize;
            if number < count {
                let rest = (0..number).fold(occupied, |rest, _| rest & (rest - 1));
                return Some(self.firsts[level * SLOTS + rest.trailing_zeros() as usize]);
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

    fn place(&mut self, entries: &mut Entries, handle: u32) {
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

/// Returns an entry and those that follow it in its slot.
fn from(entries: &Entries, first: u32) -> impl Iterator<Item = u32> {
    let next = |&handle: &u32| Some(entries.wheel_next(handle)).filter(|&next| next < RESERVED);
    std::iter::successors(Some(first), next)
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
mod tests {
    use super::super::content::{Content, Input};
    use super::super::hash::KeyHasher;
    use super::super::pool::Pool;
    use super::super::value::Str;
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    fn entry(entries: &mut Entries, number: u32, expires_at: u64) -> u32 {
        let (key, value) = (number.to_be_bytes(), Input::of(Str::Slice(&[])));
        let content = Content { tag: 0, key: &key, value, expires_at };
        entries.create(content, 0)
    }

    proptest! {
        /// Entries with near and far expiry times, some removed again: each is found within a tick of its time and
        /// never early, however the clock advances and however little is done at once.
        #[test]
        fn what_is_due_is_met_in_time(
            ttls in prop::collection::vec(
                prop_oneof![1u64..100, 1u64..10_000, 1u64..10_000_000, 1u64..20_000_000_000, any::<u64>()], 1..150),
            removed in prop::collection::vec(any::<bool>(), 150),
            times in prop::collection::vec(prop_oneof![1u64..20, 1u64..2000, 1u64..3_000_000, 1u64..u64::from(u32::MAX)], 1..60),
            work in 1usize..10,
        ) {
            let mut now = 1_763_000_000_123u64;
            let mut entries = Entries::new(Pool::new(), KeyHasher::new(false));
            let (mut wheel, mut model) = (Wheel::new(), BTreeMap::new());
            for (number, ttl) in ttls.into_iter().enumerate() {
                let at = now.saturating_add(ttl);
                let handle = entry(&mut entries, number as u32, at);
                wheel.insert(&mut entries, handle, now);
                model.insert(handle, at);
                if removed[number] {
                    wheel.remove(&mut entries, handle);
                    model.remove(&handle);
                }
                if number % 3 == 0 {
                    now += 1;
                }
            }
            for step in times {
                now += step;
                loop {
                    let mut steps = work;
                    match wheel.due(&mut entries, now, &mut steps) {
                        Some(handle) => {
                            wheel.remove(&mut entries, handle);
                            let at = model.remove(&handle);
                            prop_assert!(at.is_some_and(|at| at <= now), "{at:?} at {now}");
                        }
                        None if steps == 0 => {}
                        None => break,
                    }
                }
                let late = model.values().find(|&&at| at.div_ceil(TICK_MS) <= now / TICK_MS);
                prop_assert_eq!(late, None);
                prop_assert_eq!(wheel.check(&entries).len(), model.len());
                let soonest = model.values().min().copied();
                prop_assert!(wheel.next_time().is_none_or(|at| soonest.is_some_and(|s| at <= s.next_multiple_of(8))));
            }
        }
    }

    proptest! {
        /// However far the clock is set back, and however often, an entry is found in time: within the half second that
        /// a turn of the finest level takes if it was added before the wheel has followed.
        #[test]
        fn what_is_due_is_met_after_the_clock_was_set_back(
            steps in prop::collection::vec(
                (prop_oneof![1u64..100, 1u64..10_000, 1u64..10_000_000, 1u64..20_000_000_000],
                 prop_oneof![4 => Just(0u64), 1 => 2000u64..20_000, 1 => 2000u64..100_000_000, 1 => 2000u64..10_000_000_000],
                 prop_oneof![1u64..20, 1u64..2000, 1u64..3_000_000, 1u64..u64::from(u32::MAX)],
                 any::<bool>()), 1..100),
            work in 1usize..10,
        ) {
            let mut now = 1_763_000_000_123u64;
            let mut entries = Entries::new(Pool::new(), KeyHasher::new(false));
            let (mut wheel, mut model) = (Wheel::new(), BTreeMap::new());
            for (number, (ttl, back, step, early)) in steps.into_iter().enumerate() {
                now -= back;
                if !early {
                    wheel.follow_back(now);
                }
                let handle = entry(&mut entries, number as u32, now + ttl);
                wheel.insert(&mut entries, handle, now);
                model.insert(handle, now + ttl);
                wheel.follow_back(now);
                now += step;
                loop {
                    let mut steps = work;
                    match wheel.due(&mut entries, now, &mut steps) {
                        Some(handle) => {
                            wheel.remove(&mut entries, handle);
                            let at = model.remove(&handle);
                            prop_assert!(at.is_some_and(|at| at <= now), "{at:?} at {now}");
                        }
                        None if steps == 0 => {}
                        None => break,
                    }
                }
                let late = |at: u64| at.div_ceil(TICK_MS) + SLOTS as u64 <= now / TICK_MS;
                prop_assert_eq!(model.values().find(|&&at| late(at)), None);
                prop_assert_eq!(wheel.check(&entries).len(), model.len());
            }
        }
    }

    #[test]
    fn each_of_a_few_entries_may_be_drawn() {
        let mut entries = Entries::new(Pool::new(), KeyHasher::new(false));
        let (mut wheel, mut random) = (Wheel::new(), fastrand::Rng::with_seed(1));
        let mut draw = |wheel: &Wheel, entries: &Entries| {
            let drawn = wheel.sample(entries, 1000, |bound| random.usize(..bound));
            drawn.collect::<std::collections::HashSet<_>>()
        };
        assert!(draw(&wheel, &entries).is_empty());
        for number in 0..20u32 {
            // Half of them share a slot.
            let expires_at = 1000 << number.saturating_sub(10);
            let handle = entry(&mut entries, number, expires_at);
            wheel.insert(&mut entries, handle, 0);
        }
        assert_eq!(draw(&wheel, &entries), wheel.check(&entries));
        let firsts: Vec<_> = (0..11).map_while(|number| wheel.first_of(number)).collect();
        let slots = wheel.firsts.iter().copied().filter(|&first| first < RESERVED);
        assert_eq!(firsts, slots.collect::<Vec<_>>());
    }

    /// Returns the width of the slot that an entry is put into, in milliseconds.
    fn width(now: u64, expires_at: u64) -> u64 {
        let now = now / TICK_MS;
        TICK_MS << (DIGIT_BITS as usize * level(now, expires_at.div_ceil(TICK_MS).max(now)))
    }

    /// Returns the time `before` milliseconds before the next but one multiple of `slot`.
    fn before_a_boundary(slot: u64, before: u64) -> u64 {
        1_763_000_000_000u64.next_multiple_of(slot) + slot - before
    }

    proptest! {
        /// Wherever a boundary of a level lies between, the entry found expires later than the first by no more than
        /// the width of the slot that the first was put into, however few entries of a slot are examined.
        #[test]
        fn the_soonest_is_found_across_the_boundaries_of_every_level(
            level in 1u32..7,
            before in prop_oneof![0u64..20, 0u64..5000, 0u64..2_000_000],
            ttls in prop::collection::vec(
                (0u64..5, prop_oneof![1u64..600, 1u64..40_000, 1u64..3_000_000, 1u64..900_000_000]), 1..120),
            most in 1usize..65,
            pauses in prop::collection::vec(prop_oneof![1u64..100, 1u64..60_000, 1u64..5_000_000], 0..6),
        ) {
            let mut now = before_a_boundary(TICK_MS << (DIGIT_BITS * level), before);
            let mut entries = Entries::new(Pool::new(), KeyHasher::new(false));
            let (mut wheel, mut model) = (Wheel::new(), BTreeMap::new());
            let mut pauses = pauses.into_iter();
            for (number, (turn, ttl)) in ttls.into_iter().enumerate() {
                let handle = entry(&mut entries, number as u32, now + ttl);
                wheel.insert(&mut entries, handle, now);
                model.insert((now + ttl, handle), width(now, now + ttl));
                if turn == 0 {
                    now += pauses.next().unwrap_or(0);
                    while let Some(due) = wheel.due(&mut entries, now, &mut { usize::MAX }) {
                        wheel.remove(&mut entries, due);
                        model.remove(&(entries.expires_at(due), due));
                    }
                }
                if turn == 1 && let Some(handle) = wheel.soonest(&entries, most) {
                    wheel.remove(&mut entries, handle);
                    model.remove(&(entries.expires_at(handle), handle));
                }
                wheel.check(&entries);
                let found = wheel.soonest(&entries, most).map(|h| entries.expires_at(h));
                let first = model.first_key_value().map(|(&(at, _), &width)| (at, width));
                prop_assert_eq!(found.is_some(), first.is_some());
                if let (Some(found), Some((first, width))) = (found, first) {
                    prop_assert!(found - first <= width, "{found} for {first} at {now}, {width} wide");
                }
            }
        }
    }

    #[test]
    fn those_that_expire_first_go_first_before_a_boundary() {
        for level in 3..7 {
            let mut entries = Entries::new(Pool::new(), KeyHasher::new(false));
            // Placed by the digits of their times, all of them would share one slot of this level.
            let (mut wheel, slot) = (Wheel::new(), TICK_MS << (DIGIT_BITS * level));
            let (unit, now) = (slot >> 14, before_a_boundary(slot, slot >> 14));
            for (number, units) in [(0u32, 6400), (1, 64), (2, 640)] {
                for more in 0..300 {
                    let handle = entry(&mut entries, number * 1000 + more, now + units * unit);
                    wheel.insert(&mut entries, handle, now);
                }
            }
            for place in 0..900 {
                let handle = wheel.soonest(&entries, 64).unwrap();
                let units = (entries.expires_at(handle) - now) / unit;
                assert_eq!(units, [64, 640, 6400][place / 300], "level {level}, {place}");
                wheel.remove(&mut entries, handle);
            }
        }
    }

    #[test]
    fn the_soonest_is_known_to_within_a_slot() {
        let mut entries = Entries::new(Pool::new(), KeyHasher::new(false));
        let (mut wheel, now) = (Wheel::new(), 1_763_000_000_000);
        for number in 0..2000u32 {
            let ttl = 1000 + u64::from(number.wrapping_mul(0x9E37_79B1)) % 5_000_000;
            let handle = entry(&mut entries, number, now + ttl);
            wheel.insert(&mut entries, handle, now);
        }
        while let Some(handle) = wheel.soonest(&entries, 64) {
            let at = entries.expires_at(handle);
            let first =
                wheel.check(&entries).into_iter().map(|h| entries.expires_at(h)).min().unwrap();
            assert!(at - first <= width(now, first), "{} after {}", at - first, first - now);
            wheel.remove(&mut entries, handle);
            if wheel.len < 1500 {
                break;
            }
        }
    }
}
