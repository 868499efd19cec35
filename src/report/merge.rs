//! Merges the reports of nodes into a coordinator's own. A peer may send any number, so the additions saturate.

use super::{Ages, BigKey, Cache, Curve, HotKey, Latency, NodeReport, Prefixes, Report};
use super::{KEYS_MAX, PREFIXES_MAX, PrefixSavings, Savings, TypeReport, ratio};
use crate::store::usage::OTHER;
use std::collections::BTreeMap;

/// A node's reply to a coordinator.
pub(crate) struct NodeStatistics {
    /// Its address.
    pub(crate) addr: String,
    /// Whether it replies.
    pub(crate) up: bool,
    /// For how many seconds it has not been heard, if it is down; 0 if unknown.
    pub(crate) down_s: u64,
    /// Why it does not reply, if it is down; empty if unknown.
    pub(crate) problem: String,
    /// Its report, if it is a Larder node.
    pub(crate) report: Option<Report>,
}

impl Report {
    /// Returns the report of a cluster: the coordinator's own, with the data of its nodes. Connections, commands and
    /// latencies remain those of the coordinator, as its clients see them.
    pub(crate) fn of_cluster(mut own: Report, nodes: Vec<NodeStatistics>) -> Self {
        for NodeStatistics { addr, up, down_s, problem, report } in nodes {
            let Some(report) = report else {
                let node = NodeReport { addr, up, ..NodeReport::default() };
                own.nodes.push(match up {
                    true => NodeReport { state: "up".to_owned(), ..node },
                    false => NodeReport { state: "down".to_owned(), down_s, problem, ..node },
                });
                continue;
            };
            let has_lease = report.cluster.as_ref().is_none_or(|cluster| cluster.serving);
            own.cache.add(&report.cache);
            own.leases.add(&report.leases);
            own.compression.add(report.compression);
            own.exempt.add(report.exempt);
            own.disk.add(report.disk);
            report.indexes.into_iter().for_each(|index| index.add_to(&mut own.indexes));
            if let Some((sum, its)) = own.transactions.as_mut().zip(report.transactions.as_ref()) {
                sum.add_node(&addr, its);
            }
            own.prefixes.merge(report.prefixes);
            report.types.into_iter().for_each(|report| own.add_type(report));
            own.ages.add(&report.ages);
            own.curve.add(&report.curve);
            let named = |key: HotKey| HotKey { node: addr.clone(), ..key };
            own.hot_keys.extend(report.hot_keys.into_iter().map(named));
            let named = |key: BigKey| BigKey { node: addr.clone(), ..key };
            own.big_keys.extend(report.big_keys.into_iter().map(named));
            own.nodes.push(NodeReport {
                addr,
                up: up && has_lease,
                state: if has_lease { "up" } else { "no lease" }.to_owned(),
                down_s: 0,
                problem: String::new(),
                cache: report.cache,
                commands_per_s: report.traffic.commands_per_s,
                latency: report.latency,
                uptime_s: report.server.uptime_s,
            });
        }
        // 0 stands for no limit.
        if own.nodes.iter().any(|node| node.has_figures() && node.cache.max_bytes == 0) {
            own.cache.max_bytes = 0;
        }
        own.prefixes.bound();
        own.hot_keys.sort_by_key(|key| std::cmp::Reverse(key.uses));
        own.hot_keys.truncate(KEYS_MAX);
        for key in &mut own.hot_keys {
            key.share = ratio(key.uses as f64, own.cache.recent_uses as f64);
        }
        own.big_keys.sort_by_key(|key| std::cmp::Reverse(key.bytes));
        own.big_keys.truncate(KEYS_MAX);
        own.types.sort_by_key(|report| std::cmp::Reverse(report.bytes));
        own.suggest_maxdisk();
        if own.compression.is_secret {
            own.conceal();
        }
        own
    }

    fn add_type(&mut self, other: TypeReport) {
        let Some(known) = self.types.iter_mut().find(|known| known.r#type == other.r#type) else {
            return self.types.push(other);
        };
        known.keys = known.keys.saturating_add(other.keys);
        known.bytes = known.bytes.saturating_add(other.bytes);
    }
}

impl Prefixes {
    /// Merges the prefixes of another node.
    fn merge(&mut self, other: Prefixes) {
        let first = self.list.is_empty() && self.sampled == 0;
        self.exact = other.exact && (self.exact || first);
        // Nodes may have different settings; report the coarsest sampling.
        self.sampled = self.sampled.max(other.sampled);
        other.list.into_iter().for_each(|report| self.add(report));
    }
}

impl Ages {
    fn add(&mut self, other: &Ages) {
        let mut buckets: BTreeMap<u64, u64> = self.buckets.iter().copied().collect();
        for (age, count) in &other.buckets {
            let sum = buckets.entry(*age).or_default();
            *sum = sum.saturating_add(*count);
        }
        let sum_s = self.sum_s.saturating_add(other.sum_s);
        *self = Ages::new(buckets.into_iter().collect(), sum_s);
    }
}

impl Curve {
    /// Adds the curve of another node, point by point for equal multiples of the memory. A node that has sampled few
    /// reads has no points; its reads would count as misses.
    fn add(&mut self, other: &Curve) {
        if other.points.is_empty() {
            return;
        }
        self.reads += other.reads;
        self.tracked = self.tracked.saturating_add(other.tracked);
        for point in &other.points {
            match self.points.iter_mut().find(|known| known.times == point.times) {
                Some(known) => {
                    known.bytes = known.bytes.saturating_add(point.bytes);
                    known.hits += point.hits;
                }
                None => self.points.push(point.clone()),
            }
        }
        for point in &mut self.points {
            point.hit_ratio = ratio(point.hits, self.reads);
        }
    }
}

impl Cache {
    fn add(&mut self, other: &Cache) {
        let policy = match self.policy.as_str() {
            "" => other.policy.clone(),
            same if same == other.policy => other.policy.clone(),
            _ => "mixed".to_owned(),
        };
        *self = Cache {
            keys: self.keys.saturating_add(other.keys),
            expires: self.expires.saturating_add(other.expires),
            used_bytes: self.used_bytes.saturating_add(other.used_bytes),
            max_bytes: self.max_bytes.saturating_add(other.max_bytes),
            policy,
            hits: self.hits.saturating_add(other.hits),
            misses: self.misses.saturating_add(other.misses),
            evicted: self.evicted.saturating_add(other.evicted),
            expired: self.expired.saturating_add(other.expired),
            lost_in_moves: self.lost_in_moves.saturating_add(other.lost_in_moves),
            recent_uses: self.recent_uses.saturating_add(other.recent_uses),
        };
    }
}

impl Latency {
    /// Merges another one: adds the histograms exactly, and recomputes the percentiles.
    pub(crate) fn add(&mut self, other: &Latency) {
        self.histogram.add(&other.histogram);
        self.sum_us += other.sum_us;
        self.work_out();
    }
}

impl Report {
    /// Removes what depends on the sizes of compressed values, for a user who may not read all keys. By writing guesses
    /// and watching them shrink, such a user could find out what a dictionary has.
    pub(crate) fn conceal(&mut self) {
        if std::mem::take(&mut self.compression).values == 0 {
            return;
        }
        let caches = self.nodes.iter_mut().map(|node| &mut node.cache);
        caches.chain([&mut self.cache]).for_each(|cache| cache.used_bytes = cache.max_bytes);
        (self.server.resident_bytes, self.curve) = (0, Curve::default());
        (self.exempt.bytes, self.exempt.fullest) = (0, 0.0);
        self.disk.conceal();
        self.types.iter_mut().for_each(|it| it.bytes = 0);
        self.types.sort_by(|one, other| one.r#type.cmp(&other.r#type));
        self.prefixes.list.iter_mut().for_each(|it| it.bytes = 0);
        self.prefixes.bound();
    }
}

impl Savings {
    /// Adds those of a node.
    fn add(&mut self, other: Savings) {
        self.values = self.values.saturating_add(other.values);
        self.saved_bytes = self.saved_bytes.saturating_add(other.saved_bytes);
        self.dictionaries = self.dictionaries.saturating_add(other.dictionaries);
        self.dictionary_bytes = self.dictionary_bytes.saturating_add(other.dictionary_bytes);
        self.possible_bytes = self.possible_bytes.saturating_add(other.possible_bytes);
        self.add_prefixes(other.prefixes);
    }

    /// Adds prefixes, sorts them, and merges those beyond the limit.
    pub(crate) fn add_prefixes(&mut self, new: impl IntoIterator<Item = PrefixSavings>) {
        new.into_iter().for_each(|it| self.add_prefix(it));
        let order = |it: &PrefixSavings| (u64::MAX - it.saved_bytes, it.prefix.clone());
        self.prefixes.sort_by_cached_key(order);
        for rest in self.prefixes.split_off(self.prefixes.len().min(PREFIXES_MAX)) {
            self.add_prefix(PrefixSavings {
                prefix: String::from_utf8_lossy(OTHER).into(),
                ..rest
            });
        }
    }

    fn add_prefix(&mut self, new: PrefixSavings) {
        match self.prefixes.iter_mut().find(|known| known.prefix == new.prefix) {
            Some(known) => known.saved_bytes = known.saved_bytes.saturating_add(new.saved_bytes),
            None => self.prefixes.push(new),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(text: &str) -> NodeStatistics {
        let report = Some(serde_json::from_str(text).unwrap());
        NodeStatistics { addr: String::new(), up: true, down_s: 0, problem: String::new(), report }
    }

    #[test]
    fn there_is_no_limit_if_one_node_has_none() {
        let with = |limit| {
            node(&format!(r#"{{"cache": {{"policy": "noeviction", "max_bytes": {limit}}}}}"#))
        };
        let limit = |nodes| Report::of_cluster(Report::default(), nodes).cache.max_bytes;
        assert_eq!(limit(vec![with(10), with(0), with(20)]), 0);
        assert_eq!(limit(vec![with(10), NodeStatistics { report: None, ..with(0) }, with(20)]), 30);
    }

    #[test]
    fn a_node_without_a_curve_does_not_change_that_of_the_others() {
        let nodes = vec![
            node(r#"{"curve": {"reads": 50.0, "tracked": 1}}"#),
            node(r#"{"curve": {"reads": 100.0, "points": [{"times": 2.0, "hits": 80.0}]}}"#),
            node(r#"{"curve": {"reads": 50.0, "tracked": 1}}"#),
        ];
        let curve = Report::of_cluster(Report::default(), nodes).curve;
        assert_eq!((curve.reads, curve.points[0].hit_ratio), (100.0, 0.8));
    }

    #[test]
    fn absurd_peers_overflow_nothing() {
        let most = u64::MAX;
        let text = format!(
            r#"{{"cache": {{"keys": {most}, "expires": {most}, "used_bytes": {most}, "max_bytes": {most},
                 "hits": {most}, "misses": {most}, "evicted": {most}, "expired": {most}, "recent_uses": {most}}},
                "latency": {{"histogram": [[3, {most}], [3, {most}], [559, {most}]]}},
                "prefixes": {{"list": [{{"prefix": "a", "keys": {most}, "bytes": {most}, "hits": {most},
                    "misses": {most}, "writes": {most}, "evicted": {most},
                    "latency": {{"histogram": [[3, {most}], [9, {most}]]}}}}]}},
                "types": [{{"type": "list", "keys": {most}, "bytes": {most}}}],
                "ages": {{"sum_s": {most}, "buckets": [[1, {most}], [7, {most}]]}},
                "curve": {{"tracked": {most}, "points": [{{"times": 1.0, "bytes": {most}}}]}}}}"#
        );
        let node = || Some(serde_json::from_str::<Report>(&text).unwrap());
        let answer = |addr: &str| NodeStatistics {
            addr: addr.to_owned(),
            up: true,
            down_s: 0,
            problem: String::new(),
            report: node(),
        };
        let nodes = vec![answer("a:1"), answer("b:1")];
        let sum = Report::of_cluster(Report::default(), nodes);
        assert_eq!((sum.cache.keys, sum.cache.recent_uses, sum.ages.sum_s), (most, most, most));
        assert_eq!((sum.ages.count, sum.ages.p10_s, sum.curve.points[0].bytes), (most, 1, most));
        assert_eq!((sum.types.len(), sum.types[0].keys, sum.types[0].bytes), (1, most, most));
        let prefix = &sum.prefixes.list[0];
        assert_eq!(
            (prefix.keys, prefix.hits, prefix.latency.histogram.count()),
            (most, most, most)
        );
        let histogram = &sum.nodes[0].latency.histogram;
        assert_eq!(histogram.since(histogram).count(), 0);
        assert_eq!(histogram.since(&Default::default()).count(), most);
    }
}
