//! The part of a node's report about its keys: access statistics, and the results of a sample.

use crate::logging::is_unprintable;
use crate::report::{
    Ages, BigKey, Curve, CurvePoint, Form, HotKey, KEYS_MAX, Latency, PrefixReport, PrefixSavings,
    Prefixes, Report, TypeReport, ratio,
};
use crate::state::Server;
use crate::store::usage::{CURVE_TIMES, OTHER, PrefixUse};
use crate::store::{self, Policy, Store};
use std::collections::HashMap;
use std::fmt::Write;

/// Maximum number of bytes shown of a key.
const KEY_BYTES_MAX: usize = 128;
/// A full cache holds this share of what it could if all were compressed, and nothing kept in reserve.
const COMPRESSED_SHARE: f64 = 0.95;

impl Report {
    /// Adds the statistics of a node's keys.
    pub(super) fn add_keys(
        &mut self,
        server: &Server,
        form: &Form,
        store: &Store,
        ages: &store::Ages,
    ) {
        self.ages = Ages::new(ages.buckets().collect(), ages.sum);
        if form.wants(&["curve", "disk"]) {
            self.curve = curve(store);
        }
        let (hot, uses) = store.usage.hot_keys();
        self.cache.recent_uses = uses;
        let hot = hot.into_iter().take(KEYS_MAX).map(|hot| HotKey {
            key: shown(&hot.key),
            uses: hot.uses,
            share: hot.share,
            ..HotKey::default()
        });
        self.hot_keys = hot.collect();
        if !form.wants(&["prefixes", "types", "big-keys", "compression"]) {
            return;
        }
        let key_sample = store.sample_keys(server.now_us() / 1000);
        self.compression.add_prefixes(key_sample.savings.into_iter().map(|(prefix, bytes)| {
            PrefixSavings { prefix: shown(&prefix), saved_bytes: bytes.round() as u64 }
        }));
        if form.wants(&["compression"]) {
            let used = store.budget.used() as u64;
            let least = (used + self.compression.saved_bytes) as f64 / store.density();
            self.compression.possible_bytes = used.saturating_sub(least as u64);
        }
        let big = key_sample.biggest.iter().take(KEYS_MAX).map(|big| BigKey {
            key: shown(&big.key),
            db: big.db,
            bytes: big.size.bytes,
            r#type: big.size.kind.name().to_owned(),
            elements: big.size.elements,
            ..BigKey::default()
        });
        self.big_keys = big.collect();
        let types = key_sample.types.into_iter().map(|(kind, share)| TypeReport {
            r#type: kind.name().to_owned(),
            keys: share.keys.round() as u64,
            bytes: share.bytes.round() as u64,
        });
        self.types = types.collect();
        self.types.sort_by_key(|report| std::cmp::Reverse(report.bytes));

        let mut prefixes: HashMap<Vec<u8>, PrefixReport> = HashMap::new();
        let sizes = key_sample.prefixes.into_iter().chain([(OTHER.to_vec(), key_sample.other)]);
        for (prefix, (keys, bytes)) in sizes.filter(|(_, (keys, _))| *keys > 0.0) {
            let report = prefixes.entry(prefix).or_default();
            (report.keys, report.bytes) = (keys.round() as u64, bytes.round() as u64);
        }
        for (prefix, PrefixUse { hits, misses, writes, evicted }) in store.usage.prefixes() {
            let report = prefixes.entry(prefix).or_default();
            (report.hits, report.misses) = (hits, misses);
            (report.writes, report.evicted) = (writes, evicted);
        }
        for (prefix, histogram) in server.stats.prefixes() {
            prefixes.entry(prefix).or_default().latency = Latency::new(histogram, 0);
        }
        let sampled = u64::from(store.usage.sampled());
        let list = prefixes
            .into_iter()
            .map(|(prefix, report)| PrefixReport { prefix: shown(&prefix), ..report })
            .collect();
        self.prefixes = Prefixes { sampled, exact: key_sample.exact, list };
        self.prefixes.bound();
    }
}

fn curve(store: &Store) -> Curve {
    let (limit, used) = (store.budget.limit(), store.budget.used() as u64);
    let memory = if limit > 0 { limit } else { used };
    let saved = store.compression.saved() + store.tier.saved_when_full(&store.budget);
    let as_now = store.budget.policy().order() == Policy::AllkeysLru;
    // The curve counts keys at their full size, so it needs what a full memory holds of that.
    let mut curve = store.usage.curve(memory.max(used + saved), as_now);
    let is_full = limit > 0 && used >= limit - limit / 16;
    if !is_full && !curve.points.is_empty() {
        let held = (memory as f64 * store.density() * COMPRESSED_SHARE) as u64;
        curve = store.usage.curve(held.max(memory).max(used + saved), as_now);
    }
    let points = curve.points.into_iter().zip(CURVE_TIMES).map(|((_, hits), times)| {
        let bytes = (memory as f64 * times) as u64;
        CurvePoint { times, bytes, hits, hit_ratio: ratio(hits, curve.reads) }
    });
    Curve { reads: curve.reads, tracked: curve.tracked as u64, points: points.collect() }
}

/// Returns a key as text, with other bytes escaped as `\xff`.
pub(crate) fn shown(key: &[u8]) -> String {
    let mut out = String::new();
    let escape = |out: &mut String, bytes: &[u8]| {
        for byte in bytes {
            // Writing to a string cannot fail.
            let written = write!(out, "\\x{byte:02x}");
            debug_assert!(written.is_ok());
        }
    };
    for chunk in key[..key.len().min(KEY_BYTES_MAX)].utf8_chunks() {
        for c in chunk.valid().chars() {
            match c {
                '\\' => out.push_str("\\\\"),
                c if is_unprintable(c) => escape(&mut out, c.encode_utf8(&mut [0; 4]).as_bytes()),
                c => out.push(c),
            }
        }
        escape(&mut out, chunk.invalid());
    }
    if key.len() > KEY_BYTES_MAX {
        out.push('…');
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::PREFIXES_MAX;

    #[test]
    fn keys_are_shown_as_text() {
        assert_eq!(shown("gr\u{fc}n:\u{2713}\\".as_bytes()), "gr\u{fc}n:\u{2713}\\\\");
        assert_eq!(shown(b"a\xff\n\0b"), "a\\xff\\x0a\\x00b");
        assert_eq!(shown(&[b'x'; 129]), format!("{}…", "x".repeat(128)));
    }

    #[test]
    fn many_prefixes_are_bounded_and_nothing_is_lost() {
        let list = (0..1000u64).map(|number| PrefixReport {
            prefix: number.to_string(),
            keys: 1,
            bytes: number,
            hits: 1000 - number,
            ..PrefixReport::default()
        });
        let mut prefixes = Prefixes { list: list.collect(), ..Prefixes::default() };
        prefixes.bound();
        assert_eq!(prefixes.list.len(), 2 * PREFIXES_MAX + 1);
        let has = |name: &str| prefixes.list.iter().any(|report| report.prefix == name);
        assert!(has("0") && has("999") && has("(other)") && !has("500"));
        for _ in 0..2 {
            let sum = |of: fn(&PrefixReport) -> u64| prefixes.list.iter().map(of).sum::<u64>();
            let sums = (sum(|p| p.keys), sum(|p| p.bytes), sum(|p| p.hits));
            assert_eq!(sums, (1000, 499_500, 500_500));
            prefixes.bound();
        }
    }

    #[test]
    fn ages_have_percentiles() {
        let ages = Ages::new(vec![(1, 10), (7, 40), (100, 45), (200, 5)], 9);
        assert_eq!((ages.count, ages.p10_s, ages.p50_s, ages.p90_s), (100, 1, 7, 100));
        assert_eq!(Ages::new(Vec::new(), 0), Ages::default());
    }
}
