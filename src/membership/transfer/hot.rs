//! Limits how often large values are sent again if they change while they are copied to another node.

use crate::cluster::{SlotSet, slot_of};
use std::collections::HashMap;
use std::time::{Duration, Instant};

/// Minimum size of a large value, in bytes.
pub(crate) const LARGE: usize = 1 << 20;
/// After sending a value, the node waits this many times as long before it sends the value again: encoding locks the
/// shard.
const SHARE: u32 = 5;

/// A database and the name of a key.
pub(crate) type Key = (u8, Vec<u8>);

struct Value {
    /// It has changed since it was sent.
    is_changed: bool,
    /// When it may be sent again.
    due: Instant,
    /// How long it took to send.
    took: Duration,
}

/// Large values that have been sent recently.
#[derive(Default)]
pub(crate) struct HotValues(HashMap<Key, Value>);

impl HotValues {
    /// Records that a value was sent.
    pub(crate) fn note(&mut self, key: Key, took: Duration, now: Instant) {
        self.0.insert(key, Value { is_changed: false, due: now + took * SHARE, took });
    }

    /// Records that a value was encoded, but is too large to be sent. Others need not wait for it.
    pub(crate) fn note_too_long(&mut self, key: Key, took: Duration, now: Instant) {
        let (due, took) = (now + took * SHARE, Duration::ZERO);
        self.0.insert(key, Value { is_changed: false, due, took });
    }

    /// Handles a change of a value. Returns whether to send it later, which is never the case for the last changes.
    pub(crate) fn puts_off(&mut self, key: &Key, now: Instant, is_last: bool) -> bool {
        let Some(value) = self.0.get_mut(key) else { return false };
        value.is_changed = !is_last && now < value.due;
        value.is_changed
    }

    /// Returns the postponed values that are due. For the last changes of some slots, returns all values of these
    /// slots.
    pub(crate) fn take_due(&mut self, now: Instant, last: Option<&SlotSet>) -> Vec<Key> {
        let is_due = |(key, value): &(&Key, &mut Value)| {
            value.is_changed && last.map_or(now >= value.due, |slots| slots.has(slot_of(&key.1)))
        };
        let due = self.0.iter_mut().filter(is_due);
        due.map(|(key, value)| {
            value.is_changed = false;
            key.clone()
        })
        .collect()
    }

    /// Returns how long it takes to send the values that keep changing, and forgets the others.
    pub(crate) fn lag(&mut self, now: Instant) -> Duration {
        self.0.retain(|_, value| value.is_changed || now < value.due);
        self.0.values().map(|value| value.took).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_that_always_changes_is_sent_once_in_a_while() {
        let (mut hot, key, took) =
            (HotValues::default(), (0, b"a".to_vec()), Duration::from_millis(100));
        let begin = Instant::now();
        let (mut sent, mut now) = (0, begin);
        while now < begin + Duration::from_secs(10) {
            let changed = (!hot.puts_off(&key, now, false)).then(|| key.clone());
            for key in changed.into_iter().chain(hot.take_due(now, None)) {
                now += took;
                hot.note(key, took, now);
                sent += 1;
            }
            assert_eq!(hot.lag(now), took);
            now += Duration::from_millis(5);
        }
        assert!((15..=18).contains(&sent), "{sent} times");
        // The last change is never forgotten.
        assert!(hot.puts_off(&key, now - took, false));
        let slots = |name: &[u8]| {
            let mut slots = SlotSet::default();
            slots.insert(slot_of(name)..slot_of(name) + 1);
            slots
        };
        assert_eq!(hot.take_due(now, Some(&slots(b"b"))), []);
        assert_eq!(hot.take_due(now, Some(&slots(b"a"))), [key]);
        assert_eq!(hot.lag(now + Duration::from_secs(1)), Duration::ZERO, "it changes no more");
    }
}
