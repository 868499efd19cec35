//! A coordinator's counts of transactions across nodes, and the prefixes that all keys of one have in common.

use crate::logging::is_unprintable;
use crate::slot::{PREFIX_BYTES_MAX, Rules, tag};
use parking_lot::Mutex;
use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Number of prefixes that are counted, and of separators in each.
const COUNTED_MAX: usize = 256;
const DEPTH_MAX: usize = 3;
/// A prefix is worth a rule with this many transactions, if they are a tenth of all.
const WORTH_MIN: u64 = 20;
/// It is worth an automatic one with this many in each second.
const PER_SECOND_MIN: u64 = 10;
/// Maximum number of longer prefixes that are chosen in place of one, and of those that a heartbeat names.
const CHOSEN_MAX: usize = 16;
/// The number of awaited keys that are reported, and how many bytes of their names count.
const AWAITED_MAX: usize = 5;
const NAME_BYTES_MAX: usize = 256;

/// What the keys of a transaction begin with.
#[derive(Default)]
pub(crate) struct CommonPrefix {
    bytes: Option<Vec<u8>>,
    /// It is one of the keys, as is the namespace that a script may get for its only key.
    is_key: bool,
    has_tag: bool,
}

impl CommonPrefix {
    pub(crate) fn add(&mut self, key: &[u8]) {
        let bytes =
            self.bytes.get_or_insert_with(|| key[..key.len().min(PREFIX_BYTES_MAX)].to_vec());
        let common = bytes.iter().zip(key).take_while(|(one, other)| one == other).count();
        self.is_key = common == key.len() || self.is_key && common == bytes.len();
        self.has_tag |= tag(key).is_some();
        bytes.truncate(common);
    }

    /// Returns the prefixes of rules that would have covered all keys.
    fn candidates(&self, separator: &str) -> Vec<&str> {
        let bytes = self.bytes.as_deref().unwrap_or_default();
        let text = bytes.utf8_chunks().next().map_or("", |chunk| chunk.valid());
        let is_unfit = |c: char| c.is_whitespace() || is_unprintable(c);
        let text = text.split(is_unfit).next().unwrap_or("");
        let cut = |(at, _)| &text[..at + separator.len()];
        let mut all: Vec<_> = text.match_indices(separator).take(DEPTH_MAX).map(cut).collect();
        if self.is_key && text.len() == bytes.len() && all.is_empty() && !text.is_empty() {
            all.push(text);
        }
        all
    }
}

/// Transactions by prefix, or by key.
#[derive(Clone, Default)]
struct Counts<Name = String>(BTreeMap<Name, u64>);

impl<Name: Ord> Counts<Name> {
    fn add<Borrowed: Ord + ToOwned<Owned = Name> + ?Sized>(&mut self, names: &[&Borrowed])
    where
        Name: Borrow<Borrowed>,
    {
        for &name in names {
            match self.0.get_mut(name) {
                Some(count) => *count += 1,
                None => _ = self.0.insert(name.to_owned(), 1),
            }
        }
        // As in the summary of Misra and Gries, frequent names outlast rare ones.
        while self.0.len() > COUNTED_MAX {
            self.0.values_mut().for_each(|count| *count -= 1);
            self.0.retain(|_, count| *count > 0);
        }
    }
}

impl Counts {
    /// Returns the prefixes that cover the transactions of all acceptable ones, the busiest first.
    fn cover(&self, is_acceptable: impl Fn(&str, u64) -> bool) -> Vec<(String, u64)> {
        let all = self.0.iter().filter(|&(prefix, &count)| is_acceptable(prefix, count));
        let mut chosen =
            longest(&all.map(|(prefix, &count)| (prefix.clone(), count)).collect::<Vec<_>>());
        chosen.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
        chosen
    }
}

/// Chooses among sorted prefixes. Longer ones that cover nearly as much put fewer keys on one node.
fn longest(mut sorted: &[(String, u64)]) -> Vec<(String, u64)> {
    let mut chosen = Vec::new();
    while let Some((root @ (prefix, all), rest)) = sorted.split_first() {
        let (below, others) = rest.split_at(rest.partition_point(|it| it.0.starts_with(prefix)));
        let longer = longest(below);
        if longer.len() <= CHOSEN_MAX && longer.iter().map(|it| it.1).sum::<u64>() >= all - all / 20
        {
            chosen.extend(longer);
        } else {
            chosen.push(root.clone());
        }
        sorted = others;
    }
    chosen
}

#[derive(Default)]
struct ByPrefix {
    all: Counts,
    /// Those that an automatic rule could avoid: in the current second, and in the one before.
    recent: [Counts; 2],
    second: u64,
}

impl ByPrefix {
    fn advance(&mut self, now_ms: u64) {
        for _ in (self.second..now_ms / 1000).take(2) {
            self.recent[1] = std::mem::take(&mut self.recent[0]);
        }
        self.second = self.second.max(now_ms / 1000);
    }
}

#[derive(Default)]
pub(crate) struct TransactionStats {
    pub(crate) committed: AtomicU64,
    pub(crate) failed: AtomicU64,
    pub(crate) conflicts: AtomicU64,
    /// How often attempts have waited for the replies of their nodes.
    pub(crate) round_trips: AtomicU64,
    /// The batches that were committed, their members, and the most members of one.
    pub(crate) batches: AtomicU64,
    pub(crate) batched: AtomicU64,
    pub(crate) largest_batch: AtomicU64,
    /// How often a connection had to stop executing its requests until replies had arrived.
    pub(crate) pipeline_waits: AtomicU64,
    /// The requests that a batch of reads has answered without locks, and those whose keys had just changed.
    pub(crate) checked_reads: AtomicU64,
    pub(crate) repeated_reads: AtomicU64,
    by_prefix: Mutex<ByPrefix>,
    /// How often transactions have waited for each key.
    awaited: Mutex<Counts<Vec<u8>>>,
}

impl TransactionStats {
    /// Counts a transaction on this many nodes.
    pub(crate) fn note_commit(
        &self,
        common: &CommonPrefix,
        nodes: usize,
        separator: &str,
        now_ms: u64,
    ) {
        self.committed.fetch_add(1, Relaxed);
        let prefixes = common.candidates(separator);
        if nodes < 2 || prefixes.is_empty() {
            return;
        }
        let mut by_prefix = self.by_prefix.lock();
        by_prefix.advance(now_ms);
        by_prefix.all.add(&prefixes);
        if !common.has_tag {
            by_prefix.recent[0].add(&prefixes);
        }
    }

    pub(crate) fn note_batch(&self, members: usize) {
        self.batches.fetch_add(1, Relaxed);
        self.batched.fetch_add(members as u64, Relaxed);
        self.largest_batch.fetch_max(members as u64, Relaxed);
    }

    /// Counts a transaction that has waited for another one with this key.
    pub(crate) fn note_wait(&self, key: &[u8]) {
        self.awaited.lock().add(&[&key[..key.len().min(NAME_BYTES_MAX)]]);
    }

    /// Returns the keys for which transactions have waited most often, each with a lower bound of that number.
    pub(crate) fn awaited(&self) -> Vec<(Vec<u8>, u64)> {
        let mut all = Vec::from_iter(self.awaited.lock().0.clone());
        all.retain(|(_, count)| *count > 1);
        all.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
        all.truncate(AWAITED_MAX);
        all
    }

    /// Returns the prefixes that are worth adding to these rules, with their transactions, the busiest first.
    pub(crate) fn worth_a_rule(&self, rules: &str) -> Vec<(String, u64)> {
        let least = WORTH_MIN.max(self.committed.load(Relaxed) / 10);
        let counts = self.by_prefix.lock().all.clone();
        counts.cover(|prefix, count| {
            count >= least
                && rules.split(' ').all(|rule| rule != prefix)
                && Rules::normalize(&format!("{rules} {prefix}")).is_ok()
        })
    }

    /// Returns those that are worth an automatic rule, with their transactions in the last second.
    pub(crate) fn crossing(&self, now_ms: u64) -> Vec<(String, u64)> {
        let mut by_prefix = self.by_prefix.lock();
        by_prefix.advance(now_ms);
        let mut chosen = by_prefix.recent[1].cover(|_, count| count >= PER_SECOND_MIN);
        chosen.truncate(CHOSEN_MAX);
        chosen
    }

    pub(crate) fn reset(&self) {
        for counter in [
            &self.committed,
            &self.failed,
            &self.conflicts,
            &self.batches,
            &self.batched,
            &self.largest_batch,
            &self.pipeline_waits,
            &self.checked_reads,
            &self.repeated_reads,
        ] {
            counter.store(0, Relaxed);
        }
        self.by_prefix.lock().all = Counts::default();
        *self.awaited.lock() = Counts::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns what is worth an automatic rule after a second with transactions on these keys, each that often.
    fn crossing(transactions: &[(&str, usize)]) -> Vec<String> {
        let stats = TransactionStats::default();
        for &(keys, count) in transactions {
            for number in 0..count {
                let (keys, mut common) =
                    (keys.replace('#', &number.to_string()), CommonPrefix::default());
                keys.split(' ').for_each(|key| common.add(key.as_bytes()));
                stats.note_commit(&common, 2, ":", 500);
            }
        }
        let chosen = stats.crossing(1500).into_iter().map(|(prefix, _)| prefix).collect();
        assert_eq!(stats.crossing(2000), []);
        chosen
    }

    #[test]
    fn the_longest_prefixes_that_cover_the_transactions_are_chosen() {
        let (one, other) = (("bull:a:wait bull:a:#", 90), ("bull:b:wait bull:b:#", 60));
        assert_eq!(crossing(&[one, other, ("bull:c:1 bull:c:2", 3)]), ["bull:a:", "bull:b:"]);
        assert_eq!(crossing(&[one, other, ("bull:a:1 bull:b:1", 30)]), ["bull:"]);
        assert_eq!(crossing(&[("user:#:a user:#:b", 900)]), ["user:"]);
        assert_eq!(crossing(&[("dramatiq dramatiq:default dramatiq:acks", 20)]), ["dramatiq"]);
        assert!(crossing(&[("q:a q:b", 9), ("t:{a} t:{b}", 90), ("one other", 90)]).is_empty());
    }
}
