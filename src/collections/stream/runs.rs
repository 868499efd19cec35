//! A sorted map whose items are stored in runs of up to 4 KB.
//!
//! The parts of streams are added in order and removed from the front. That leaves full runs here, whereas nodes of the
//! standard library's B-tree would stay half empty. The memory is known exactly: every change updates `heap`.

use crate::collections::pack::allocated;
use crate::collections::relocate::{Cursor, Relocate};
use crate::collections::shared::Shared;
use std::collections::VecDeque;

/// Maximum size of a run in bytes.
const RUN: usize = 4096;

/// A map from small keys to values, sorted by key. Clones share their runs.
pub(super) struct Runs<K, V> {
    runs: VecDeque<Run<K, V>>,
    len: usize,
}

#[derive(Clone)]
struct Run<K, V> {
    /// The key of the first item, copied here so that a search touches only one run.
    first: K,
    /// In order, and never empty.
    items: Shared<(K, V)>,
}

impl<K: Copy + Ord, V: Clone> Run<K, V> {
    /// Returns the index of `key`, or where to insert it.
    fn index(&self, key: K) -> usize {
        self.items.partition_point(|item| item.0 < key)
    }

    fn heap_bytes(&self) -> usize {
        self.items.heap_bytes()
    }

    /// Changes the items, and updates `heap`.
    fn change<T>(&mut self, heap: &mut usize, change: impl FnOnce(&mut Vec<(K, V)>) -> T) -> T {
        let result = self.items.edit(heap, change);
        if let Some(item) = self.items.first() {
            self.first = item.0;
        }
        result
    }
}

impl<K: Clone, V: Clone> Clone for Runs<K, V> {
    fn clone(&self) -> Self {
        // The capacity has been counted.
        let mut runs = VecDeque::with_capacity(self.runs.capacity());
        runs.extend(self.runs.iter().cloned());
        Runs { runs, len: self.len }
    }
}

impl<K, V> Default for Runs<K, V> {
    fn default() -> Self {
        Runs { runs: VecDeque::new(), len: 0 }
    }
}

impl<K: Copy + Ord, V: Clone> Runs<K, V> {
    /// Maximum number of items in a run.
    const MAX: usize = RUN / size_of::<(K, V)>();

    /// Returns the number of items.
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns the number of bytes allocated on the heap, without those of the values. Iterates over the runs.
    pub(super) fn heap_bytes(&self) -> usize {
        self.directory_bytes() + self.runs.iter().map(Run::heap_bytes).sum::<usize>()
    }

    fn directory_bytes(&self) -> usize {
        allocated(self.runs.capacity() * size_of::<Run<K, V>>())
    }

    /// Returns the run that has `key`, or would have it.
    fn run_of(&self, key: K) -> usize {
        // Usually the last one, to which items are added.
        match self.runs.back() {
            Some(last) if last.first <= key => self.runs.len() - 1,
            _ => self.runs.partition_point(|run| run.first <= key).saturating_sub(1),
        }
    }

    pub(super) fn get(&self, key: K) -> Option<&V> {
        let run = self.runs.get(self.run_of(key))?;
        run.items.get(run.index(key)).filter(|item| item.0 == key).map(|item| &item.1)
    }

    pub(super) fn get_mut(&mut self, key: K) -> Option<&mut V> {
        self.floor_mut(key).filter(|item| item.0 == key).map(|item| item.1)
    }

    /// Returns the last item that is not after `key`.
    pub(super) fn floor_mut(&mut self, key: K) -> Option<(K, &mut V)> {
        let at = self.run_of(key);
        let run = self.runs.get_mut(at)?;
        let after = run.items.partition_point(|item| item.0 <= key);
        run.items.make_mut().get_mut(after.checked_sub(1)?).map(|item| (item.0, &mut item.1))
    }

    pub(super) fn first_mut(&mut self) -> Option<(K, &mut V)> {
        self.runs.front_mut()?.items.make_mut().first_mut().map(|item| (item.0, &mut item.1))
    }

    pub(super) fn last(&self) -> Option<&(K, V)> {
        self.runs.back()?.items.last()
    }

    pub(super) fn last_mut(&mut self) -> Option<&mut V> {
        self.runs.back_mut()?.items.make_mut().last_mut().map(|item| &mut item.1)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &(K, V)> + Clone {
        self.runs.iter().flat_map(|run| run.items.iter())
    }

    /// Returns the items in order, beginning with the last one that is not after `key`.
    pub(super) fn since(&self, key: K) -> impl Iterator<Item = &(K, V)> + Clone {
        let (at, first, after) = self.around(key);
        let later = self.runs.range((at + 1).min(self.runs.len())..);
        first[after.saturating_sub(1)..].iter().chain(later.flat_map(|run| run.items.iter()))
    }

    /// Returns the items that are not after `key`, the last one first.
    pub(super) fn back_from(&self, key: K) -> impl Iterator<Item = &(K, V)> + Clone {
        let (at, first, after) = self.around(key);
        let earlier = self.runs.range(..at).rev().flat_map(|run| run.items.iter().rev());
        first[..after].iter().rev().chain(earlier)
    }

    /// Returns the run of `key`, its items, and how many of them are not after `key`.
    fn around(&self, key: K) -> (usize, &[(K, V)], usize) {
        let at = self.run_of(key);
        let items = self.runs.get(at).map_or(&[][..], |run| &run.items);
        (at, items, items.partition_point(|item| item.0 <= key))
    }

    /// Inserts an item with a new key.
    pub(super) fn insert(&mut self, key: K, value: V, heap: &mut usize) {
        let mut at = self.run_of(key);
        if self.runs.get(at).is_none_or(|run| run.items.len() >= Self::MAX) {
            self.add_run(at, key, heap);
            at = self.run_of(key);
        }
        let Some(run) = self.runs.get_mut(at) else { return };
        let index = run.index(key);
        run.change(heap, |items| {
            if items.len() == items.capacity() {
                items.reserve_exact(items.len().clamp(1, Self::MAX - items.len()));
            }
            items.insert(index, (key, value));
        });
        self.len += 1;
    }

    /// Adds a run for `key`, after the full one that it belongs to, if any.
    fn add_run(&mut self, at: usize, key: K, heap: &mut usize) {
        let mut added = Run { first: key, items: Shared::default() };
        // Keys that are added in order leave full runs, others half-full ones.
        if let Some(run) = self.runs.get_mut(at).filter(|run| run.index(key) < Self::MAX) {
            let half = run.change(heap, |items| items.split_off(Self::MAX / 2));
            added.change(heap, |items| *items = half);
        }
        self.arrange(heap, |runs| {
            if runs.len() == runs.capacity() {
                runs.reserve_exact(runs.len().max(1));
            }
            runs.insert((at + 1).min(runs.len()), added);
        });
    }

    /// Removes an item.
    pub(super) fn remove(&mut self, key: K, heap: &mut usize) -> Option<V> {
        let at = self.run_of(key);
        let run = self.runs.get_mut(at)?;
        let index = run.index(key);
        run.items.get(index).filter(|item| item.0 == key)?;
        let (_, value) = run.change(heap, |items| {
            let removed = items.remove(index);
            if items.len() <= items.capacity() / 4 {
                items.shrink_to(items.capacity() / 2);
            }
            removed
        });
        self.len -= 1;
        if run.items.len() <= Self::MAX / 4 {
            self.join(at, heap);
        }
        Some(value)
    }

    /// Removes a run that has become empty, or merges it with a neighbour if both are sparse.
    fn join(&mut self, at: usize, heap: &mut usize) {
        let len = |at: usize| self.runs.get(at).map_or(Self::MAX, |run| run.items.len());
        let (into, from) = match at {
            _ if len(at) == 0 => (at, at),
            _ if len(at) + len(at + 1) <= Self::MAX / 2 => (at, at + 1),
            1.. if len(at) + len(at - 1) <= Self::MAX / 2 => (at - 1, at),
            _ => return,
        };
        let removed = self.arrange(heap, |runs| {
            let removed = runs.remove(from);
            if runs.len() <= runs.capacity() / 4 {
                runs.shrink_to(runs.len() * 2);
            }
            removed
        });
        let Some(mut removed) = removed else { return };
        let items = removed.change(heap, std::mem::take);
        if let Some(run) = self.runs.get_mut(into).filter(|_| !items.is_empty()) {
            run.change(heap, |all| {
                all.reserve_exact(items.len());
                all.extend(items);
            });
        }
    }

    /// Changes the list of runs, and updates `heap`.
    fn arrange<T>(
        &mut self,
        heap: &mut usize,
        change: impl FnOnce(&mut VecDeque<Run<K, V>>) -> T,
    ) -> T {
        let before = self.directory_bytes();
        let result = change(&mut self.runs);
        *heap = *heap + self.directory_bytes() - before;
        result
    }

    /// Removes the first items. They are returned; the memory of their runs no longer counts.
    pub(super) fn cut_front(&mut self, count: usize, heap: &mut usize) -> Self {
        let mut cut = Runs::default();
        while cut.len < count
            && let Some(run) = self.runs.front_mut()
        {
            let left = count - cut.len;
            if left < run.items.len() {
                let first = run.first;
                let items = run.change(heap, |items| {
                    let cut: Vec<_> = items.drain(..left).collect();
                    if items.len() <= items.capacity() / 4 {
                        items.shrink_to(items.capacity() / 2);
                    }
                    cut
                });
                cut.len = count;
                cut.runs.push_back(Run { first, items: items.into() });
            } else if let Some(run) = self.runs.pop_front() {
                *heap -= run.heap_bytes();
                cut.len += run.items.len();
                cut.runs.push_back(run);
            }
        }
        self.len -= cut.len;
        self.arrange(heap, |runs| {
            if runs.len() <= runs.capacity() / 4 {
                runs.shrink_to(runs.len() * 2);
            }
        });
        cut
    }

    /// Removes the last run.
    pub(super) fn pop_run(&mut self, heap: &mut usize) -> Option<Shared<(K, V)>> {
        let items = self.runs.pop_back()?.items;
        *heap -= items.heap_bytes();
        self.len -= items.len();
        if self.runs.is_empty() {
            self.arrange(heap, |runs| *runs = VecDeque::new());
        }
        Some(items)
    }

    /// Removes the last run if a clone has it too.
    pub(super) fn pop_shared_run(&mut self, heap: &mut usize) -> Option<Shared<(K, V)>> {
        if self.runs.back()?.items.is_shared() { self.pop_run(heap) } else { None }
    }

    /// Frees at most `budget` runs from the end. Returns whether there are more. Only for values that own no memory.
    pub(super) fn free_slice(&mut self, budget: &mut usize, heap: &mut usize) -> bool {
        while *budget > 0 && self.pop_run(heap).is_some() {
            *budget -= 1;
        }
        !self.is_empty()
    }
}

impl<K: Clone, V: Clone + Relocate> Relocate for Runs<K, V> {
    fn relocate(&mut self, cursor: &mut Cursor) {
        cursor.each(self.runs.len(), &mut |cursor, at| {
            let items = self.runs[at].items.move_buffer(cursor);
            cursor.each(items.len(), &mut |cursor, at| items[at].1.relocate(cursor));
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::BTreeMap;

    proptest! {
        #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

        /// Behaves like a map of the standard library, and counts every byte.
        #[test]
        fn is_a_sorted_map(steps in prop::collection::vec((0..5u8, 0..2000u64), 1..3000)) {
            let (mut runs, mut model, mut heap) = (Runs::default(), BTreeMap::new(), 0);
            let mut next = 2000;
            let mut other = (runs.clone(), model.clone(), heap);
            for (step, key) in steps {
                // A clone and its original take turns.
                match key % 100 {
                    0 => other = (runs.clone(), model.clone(), heap),
                    1 => (runs, model, heap) = std::mem::replace(&mut other, (runs, model, heap)),
                    _ => {}
                }
                match step {
                    0 => {
                        runs.insert(next, next, &mut heap);
                        model.insert(next, next);
                        next += 1;
                    }
                    1 if !model.contains_key(&key) => {
                        runs.insert(key, key, &mut heap);
                        model.insert(key, key);
                    }
                    2 => {
                        let key = key * next / 2000;
                        prop_assert_eq!(runs.remove(key, &mut heap), model.remove(&key));
                    }
                    3 if key < 100 => {
                        let count = key as usize;
                        let cut = runs.cut_front(count, &mut heap);
                        prop_assert_eq!(cut.len(), count.min(model.len()));
                        let expected: Vec<_> =
                            (0..count).map_while(|_| model.pop_first().map(|item| item.0)).collect();
                        prop_assert!(cut.iter().map(|item| item.0).eq(expected));
                    }
                    _ => {
                        let first = model.range(..=key).next_back().or(model.iter().next());
                        let expected = first.map_or(0, |item| *item.0);
                        let since = runs.since(key).map(|item| item.0);
                        prop_assert!(since.eq(model.range(expected..).map(|item| *item.0)));
                        let back = runs.back_from(key).map(|item| item.0);
                        prop_assert!(back.eq(model.range(..=key).rev().map(|item| *item.0)));
                        prop_assert_eq!(runs.get(key), model.get(&key));
                        prop_assert_eq!(runs.get_mut(key).copied(), model.get(&key).copied());
                    }
                }
                prop_assert_eq!(runs.len(), model.len());
                prop_assert_eq!(heap, runs.heap_bytes());
            }
            prop_assert!(runs.iter().map(|item| item.0).eq(model.keys().copied()));
            while runs.pop_run(&mut heap).is_some() {}
            prop_assert_eq!(heap, 0);
        }
    }

    #[test]
    fn items_that_come_in_order_fill_their_runs() {
        let (mut runs, mut heap) = (Runs::default(), 0);
        for key in 0..100_000u64 {
            runs.insert(key, key, &mut heap);
        }
        assert!(heap <= 100_000 * 16 * 103 / 100, "{heap}");
        for key in 0..99_999 {
            runs.remove(key, &mut heap);
        }
        assert!(heap < 200, "{heap}");
    }
}
