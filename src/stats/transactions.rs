//! A coordinator's counts of transactions across nodes, and the prefixes that all keys of one have in common.

use crate::logging::is_unprintable;
use crate::slot::{PREFIX_BYTES_MAX, Prefixes};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// After this many transactions, only one in `SAMPLE_EVERY` is sampled.
const EXACT_MAX: u64 = 1000;
const SAMPLE_EVERY: u64 = 16;
/// Number of prefixes that are counted, and of separators in each.
const COUNTED_MAX: usize = 256;
const DEPTH_MAX: usize = 3;
/// A prefix is worth a rule with this many transactions, if they are a tenth of all.
const WORTH_MIN: u64 = 20;

/// What the keys of a transaction begin with.
pub(crate) struct CommonPrefix {
    /// The number of transactions that it stands for; 0 if it is not sampled.
    weight: u64,
    bytes: Option<Vec<u8>>,
}

impl CommonPrefix {
    pub(crate) fn add<'a>(&mut self, keys: impl Iterator<Item = &'a [u8]>) {
        if self.weight == 0 {
            return;
        }
        for key in keys {
            let first = || key[..key.len().min(PREFIX_BYTES_MAX)].to_vec();
            let bytes = self.bytes.get_or_insert_with(first);
            let common = bytes.iter().zip(key).take_while(|(one, other)| one == other).count();
            bytes.truncate(common);
        }
    }
}

#[derive(Default)]
pub(crate) struct TransactionStats {
    pub(crate) committed: AtomicU64,
    pub(crate) failed: AtomicU64,
    pub(crate) conflicts: AtomicU64,
    by_prefix: Mutex<BTreeMap<String, u64>>,
}

impl TransactionStats {
    pub(crate) fn sample(&self) -> CommonPrefix {
        let weight = match self.committed.load(Relaxed) {
            ..EXACT_MAX => 1,
            _ if fastrand::u64(..SAMPLE_EVERY) == 0 => SAMPLE_EVERY,
            _ => 0,
        };
        CommonPrefix { weight, bytes: None }
    }

    pub(crate) fn note_commit(&self, common: &CommonPrefix, separator: impl FnOnce() -> String) {
        self.committed.fetch_add(1, Relaxed);
        let Some(chunk) = common.bytes.as_ref().and_then(|it| it.utf8_chunks().next()) else {
            return;
        };
        let is_unfit = |c: char| c.is_whitespace() || is_unprintable(c);
        let (text, separator) = (chunk.valid().split(is_unfit).next().unwrap_or(""), separator());
        let mut counts = self.by_prefix.lock();
        for (at, _) in text.match_indices(separator.as_str()).take(DEPTH_MAX) {
            *counts.entry(text[..at + separator.len()].to_owned()).or_default() += common.weight;
        }
        // As in the summary of Misra and Gries, frequent prefixes outlast rare ones.
        while counts.len() > COUNTED_MAX {
            counts.values_mut().for_each(|count| *count = count.saturating_sub(common.weight));
            counts.retain(|_, count| *count > 0);
        }
    }

    /// Returns the prefixes that are worth adding to these rules, with their transactions, the busiest first.
    pub(crate) fn worth_a_rule(&self, rules: &str) -> Vec<(String, u64)> {
        let least = WORTH_MIN.max(self.committed.load(Relaxed) / 10);
        let mut counts = self.by_prefix.lock().clone();
        counts.retain(|prefix, count| {
            *count >= least
                && rules.split(' ').all(|rule| rule != prefix.as_str())
                && Prefixes::parse(&format!("{rules} {prefix}")).is_ok()
        });
        let (mut found, mut root) = (Vec::new(), None::<(&String, u64)>);
        for (prefix, &count) in &counts {
            match root.filter(|(root, _)| prefix.starts_with(root.as_str())) {
                // A longer prefix that covers nearly as much puts fewer keys on one node.
                Some((_, all)) if count >= all - all / 20 => found.truncate(found.len() - 1),
                Some(_) => continue,
                None => root = Some((prefix, count)),
            }
            found.push((prefix.clone(), count));
        }
        found.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
        found
    }

    pub(crate) fn reset(&self) {
        for counter in [&self.committed, &self.failed, &self.conflicts] {
            counter.store(0, Relaxed);
        }
        self.by_prefix.lock().clear();
    }
}
