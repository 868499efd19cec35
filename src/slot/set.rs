//! A set of hash slots, as a bitmap.

use super::plain::SLOTS;
use std::ops::Range;

const WORDS: usize = SLOTS / 64;

/// A set of slots, as a bitmap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlotSet([u64; WORDS]);

impl Default for SlotSet {
    fn default() -> Self {
        SlotSet([0; WORDS])
    }
}

impl SlotSet {
    /// Returns the set of all slots.
    pub fn all() -> Self {
        SlotSet([u64::MAX; WORDS])
    }

    /// Returns the set of one slot.
    pub(crate) fn of(slot: u16) -> Self {
        let mut one = SlotSet::default();
        one.insert(slot..slot + 1);
        one
    }

    /// Returns whether it contains a slot.
    pub fn has(&self, slot: u16) -> bool {
        self.0[usize::from(slot / 64)] >> (slot % 64) & 1 == 1
    }

    /// Adds slots.
    pub fn insert(&mut self, slots: Range<u16>) {
        let mut slot = slots.start;
        while slot < slots.end {
            let count = (slots.end - slot).min(64 - slot % 64);
            self.0[usize::from(slot / 64)] |= u64::MAX >> (64 - count) << (slot % 64);
            slot += count;
        }
    }

    /// Removes slots.
    pub(crate) fn remove(&mut self, slots: Range<u16>) {
        for slot in slots {
            self.0[usize::from(slot / 64)] &= !(1 << (slot % 64));
        }
    }

    /// Adds all slots of another set.
    pub fn add(&mut self, other: &SlotSet) {
        self.0.iter_mut().zip(&other.0).for_each(|(mine, theirs)| *mine |= theirs);
    }

    /// Returns the slots of this set that are not in the other one.
    pub fn without(&self, other: &SlotSet) -> SlotSet {
        let mut rest = self.clone();
        rest.0.iter_mut().zip(&other.0).for_each(|(mine, theirs)| *mine &= !theirs);
        rest
    }

    /// Returns the slots that are in both sets.
    pub(crate) fn and(&self, other: &SlotSet) -> SlotSet {
        let mut both = self.clone();
        both.0.iter_mut().zip(&other.0).for_each(|(mine, theirs)| *mine &= theirs);
        both
    }

    /// Returns the slots as runs, in order.
    pub(crate) fn runs(&self) -> Vec<Range<u16>> {
        let mut runs: Vec<Range<u16>> = Vec::new();
        for (first, mut word) in (0..SLOTS as u16).step_by(64).zip(self.0) {
            while word != 0 {
                let low = word.trailing_zeros();
                let high = low + (word >> low).trailing_ones();
                word &= u64::MAX.unbounded_shl(high);
                let run = first + low as u16..first + high as u16;
                match runs.last_mut() {
                    Some(last) if last.end == run.start => last.end = run.end,
                    _ => runs.push(run),
                }
            }
        }
        runs
    }

    /// Returns its runs for the log: `0-99,200-200`.
    pub(crate) fn ranges(&self) -> String {
        let runs = self.runs().into_iter().map(|run| format!("{}-{}", run.start, run.end - 1));
        runs.collect::<Vec<_>>().join(",")
    }

    /// Returns the number of slots.
    pub(crate) fn len(&self) -> usize {
        self.0.iter().map(|word| word.count_ones() as usize).sum()
    }

    /// Returns the first slot from `slot` on that it contains and that has the same remainder by `STEP` as `slot`.
    pub(crate) fn next_by<const STEP: usize>(&self, slot: u16) -> Option<u16> {
        const { assert!(STEP.is_power_of_two() && STEP < 64) };
        let every = (u64::MAX / ((1 << STEP) - 1)) << (usize::from(slot) % STEP);
        let first = usize::from(slot / 64);
        let mut words = self.0.iter().enumerate().skip(first);
        words.find_map(|(at, word)| {
            let before = if at == first { (1 << (slot % 64)) - 1 } else { 0 };
            let found = word & every & !before;
            (found != 0).then(|| at as u16 * 64 + found.trailing_zeros() as u16)
        })
    }

    /// Returns whether it is empty.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.iter().all(|&word| word == 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sets() {
        let mut some = SlotSet::default();
        assert!(some.is_empty());
        some.insert(60..70);
        some.insert(16383..16384);
        assert_eq!(
            (some.len(), some.has(60), some.has(70), some.has(16383)),
            (11, true, false, true)
        );
        let mut more = SlotSet::default();
        more.insert(65..100);
        assert_eq!(some.without(&more).len(), 6);
        assert!(more.without(&SlotSet::all()).is_empty());
        assert_eq!((some.and(&more).len(), some.runs()), (5, vec![60..70, 16383..16384]));
        some.add(&more);
        assert_eq!(some.len(), 41);
    }

    #[test]
    fn slots_are_found_in_steps() {
        let mut some = SlotSet::default();
        some.insert(100..300);
        some.insert(16_383..16_384);
        let next = |slot| some.next_by::<16>(slot);
        assert_eq!([0, 5, 100, 101, 283, 284].map(next), [112, 101, 100, 101, 283, 284].map(Some));
        assert_eq!([285, 15, 16_383].map(next), [Some(285), Some(111), Some(16_383)]);
        assert_eq!([299, 300, 303].map(next), [Some(299), None, Some(16_383)]);
        assert_eq!(SlotSet::default().next_by::<16>(0), None);
    }
}
