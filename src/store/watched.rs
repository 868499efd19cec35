//! Keys that clients watch (WATCH), and whether one has been changed since, by any client or by the server.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Weak};

/// All entries of ended watches are removed when there are this many keys, or twice as many as the last time left.
const PRUNE_MIN: usize = 64;

/// A client's watch on some keys. It ends when it is dropped.
#[derive(Default, Debug)]
pub(crate) struct Watch(AtomicBool);

impl Watch {
    /// Returns whether one of the keys was changed.
    pub(crate) fn is_touched(&self) -> bool {
        self.0.load(Relaxed)
    }

    pub(crate) fn touch(&self) {
        self.0.store(true, Relaxed);
    }
}

/// The watched keys of a shard.
#[derive(Default)]
pub(super) struct Watched {
    /// By name, with the tags of their databases.
    keys: BTreeMap<Vec<u8>, Vec<(u8, Weak<Watch>)>>,
    prune_at: usize,
    /// Where [`Watched::prune`] continues.
    next: Vec<u8>,
}

impl Watched {
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Watches a key.
    pub(super) fn add(&mut self, tag: u8, key: &[u8], watch: &Arc<Watch>) {
        if self.keys.len() >= self.prune_at {
            self.next.clear();
            self.prune(usize::MAX);
            self.prune_at = PRUNE_MIN.max(2 * self.keys.len());
        }
        let watches = self.keys.entry(key.to_vec()).or_default();
        if watches.len() == watches.capacity() {
            // Clients may watch the same key again and again.
            watches.retain(has_not_ended);
            watches.reserve(watches.len() + 1);
        }
        watches.push((tag, Arc::downgrade(watch)));
    }

    /// Forgets watches that have ended, on the next `most` keys.
    pub(super) fn prune(&mut self, most: usize) {
        let (from, mut ended) = (std::mem::take(&mut self.next), Vec::new());
        let mut keys = self.keys.range_mut(from..);
        for (key, watches) in keys.by_ref().take(most) {
            watches.retain(has_not_ended);
            if watches.is_empty() {
                ended.push(key.clone());
            }
        }
        self.next = keys.next().map(|(key, _)| key.clone()).unwrap_or_default();
        for key in ended {
            self.keys.remove(&key);
        }
    }

    /// Marks the watches on a changed key as touched, and removes them.
    pub(super) fn touch(&mut self, tag: u8, key: &[u8]) {
        let Some(watches) = self.keys.get_mut(key) else { return };
        watches.retain(|(of, watch)| {
            if *of == tag
                && let Some(watch) = watch.upgrade()
            {
                watch.touch();
            }
            *of != tag
        });
        if watches.is_empty() {
            self.keys.remove(key);
        }
    }

    /// Returns the watches on a key.
    pub(super) fn of(&self, tag: u8, key: &[u8]) -> impl Iterator<Item = Weak<Watch>> {
        let watches = self.keys.get(key).into_iter().flatten();
        watches.filter(move |(of, _)| *of == tag).map(|(_, watch)| watch.clone())
    }

    /// Updates the tags of databases; `new` maps old to new ones.
    pub(super) fn retag(&mut self, new: impl Fn(u8) -> u8) {
        self.keys.values_mut().flatten().for_each(|(tag, _)| *tag = new(*tag));
    }

    /// Returns the watched keys, with the tags of their databases.
    pub(super) fn all(&self) -> Vec<(u8, Vec<u8>)> {
        let each = |(key, watches): (&Vec<u8>, &Vec<(u8, _)>)| {
            watches.iter().map(|(tag, _)| (*tag, key.clone())).collect::<Vec<_>>()
        };
        self.keys.iter().flat_map(each).collect()
    }
}

fn has_not_ended((_, watch): &(u8, Weak<Watch>)) -> bool {
    watch.strong_count() > 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_watches_a_key_is_told() {
        let mut watched = Watched::default();
        let [one, other, over] = [(); 3].map(|()| Arc::<Watch>::default());
        watched.add(0, b"a", &one);
        watched.add(1, b"a", &other);
        watched.add(0, b"b", &over);
        drop(over);
        watched.touch(0, b"b");
        watched.touch(0, b"a");
        assert!(one.is_touched() && !other.is_touched());
        assert_eq!(watched.all(), [(1, b"a".to_vec())]);
        drop(other);
        watched.prune(9);
        assert!(watched.is_empty());
    }

    #[test]
    fn watches_that_have_ended_do_not_pile_up() {
        let mut watched = Watched::default();
        for number in 0u32..10_000 {
            watched.add(0, &number.to_be_bytes(), &Arc::default());
        }
        assert!(watched.keys.len() <= PRUNE_MIN);
        let lives = Arc::default();
        watched.add(0, b"key", &lives);
        (0..10_000).for_each(|_| watched.add(0, b"key", &Arc::default()));
        assert!(watched.keys[&b"key"[..]].len() <= 8);
    }

    #[test]
    fn a_few_keys_are_looked_at_at_a_time() {
        let (mut watched, watch) = (Watched::default(), Arc::default());
        (0..50u8).for_each(|key| watched.add(0, &[key], &watch));
        let lives = Arc::default();
        watched.add(0, &[5], &lives);
        drop(watch);
        let mut left = || {
            watched.prune(20);
            watched.keys.len()
        };
        assert_eq!([left(), left(), left(), left()], [31, 11, 1, 1]);
        drop(lives);
        assert_eq!(left(), 0);
    }
}
