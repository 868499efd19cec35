//! Compares the wheel with a map of times, and tests which entries it offers for eviction.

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
        for index in 0..900 {
            let handle = wheel.soonest(&entries, 64).unwrap();
            let units = (entries.expires_at(handle) - now) / unit;
            assert_eq!(units, [64, 640, 6400][index / 300], "level {level}, {index}");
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
        let first = wheel.check(&entries).into_iter().map(|h| entries.expires_at(h)).min().unwrap();
        assert!(at - first <= width(now, first), "{} after {}", at - first, first - now);
        wheel.remove(&mut entries, handle);
        if wheel.len < 1500 {
            break;
        }
    }
}
