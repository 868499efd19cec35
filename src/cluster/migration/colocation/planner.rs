//! Chooses the rules of `colocate-auto`, at the leader. It has no I/O and no clock.

use super::Survey;
use crate::report::AutomaticRule;
use crate::slot::{RULES_MAX, Rules, overlap};
use crate::store::Bulk;
use std::collections::BTreeMap;

/// A prefix gets a rule when its transactions have crossed nodes for this long.
const STEADY_MS: u64 = 2000;
/// The most that it may have then. The keys move in a pause, so a larger node does not raise this.
pub(crate) const SMALL: Bulk = Bulk { keys: 100_000, bytes: 64 << 20 };
/// All automatic prefixes of a node may take its `maxmemory` divided by this.
const MEMORY_PART: u64 = 20;
/// A rule is removed at this multiple of these limits.
pub(crate) const GROWTH: u64 = 2;
/// How long a prefix that was too large stays without a rule. That doubles each time.
const BARRED_MS: u64 = 600_000;
/// How long nothing is tried after a change has failed for another reason. That doubles, too.
const REST_MS: u64 = 1000;
const DOUBLINGS_MAX: u32 = 7;
/// The same for a removal whose attempts cost nothing, as clients may wait for it.
const REMOVAL_DOUBLINGS_MAX: u32 = 2;
/// Maximum number of barred prefixes that are remembered.
const BARRED_MAX: usize = 1024;

/// What the planner goes by.
pub(crate) struct Situation<'a> {
    /// `colocate-auto` is on, and requests can cross nodes.
    pub(crate) is_on: bool,
    /// The value of `colocate`.
    pub(crate) manual: &'a str,
    pub(crate) automatic: &'a [AutomaticRule],
    /// Those of all members that are heard.
    pub(crate) surveys: &'a [&'a Survey],
    pub(crate) unix_s: u64,
}

/// Automatic rules that are to replace those in force.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Plan {
    pub(crate) rules: Vec<AutomaticRule>,
    pub(crate) reason: Reason,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Reason {
    /// The transactions of this prefix cross nodes.
    Crossing(String),
    Grown(String),
    Idle(String),
    AwareClients,
    Off,
}

/// How a change has failed.
#[derive(Clone, Copy)]
pub(crate) enum Setback {
    /// Before any request was held back.
    Early,
    /// In the pause.
    Late,
    TooLarge,
}

/// A wait that doubles whenever it begins again.
#[derive(Default)]
struct Backoff {
    until_ms: u64,
    doublings: u32,
}

impl Backoff {
    fn begin(&mut self, now_ms: u64, first_ms: u64, doublings_max: u32) {
        self.until_ms = now_ms + (first_ms << self.doublings.min(doublings_max));
        self.doublings += 1;
    }
}

#[derive(Default)]
pub(crate) struct Planner {
    /// Since when the transactions of each prefix cross nodes.
    crossing: BTreeMap<String, u64>,
    barred: BTreeMap<String, Backoff>,
    additions: Backoff,
    removals: Backoff,
}

/// Returns whether a node may keep the keys of a prefix beside those of `others`, at a multiple of the limits.
fn fits(keys: Bulk, others: u64, node: &Survey, times: u64) -> bool {
    let bytes = keys.bytes.saturating_add(others);
    keys.keys <= times * SMALL.keys
        && keys.bytes <= times * SMALL.bytes
        && (node.bytes_max == 0 || bytes <= node.bytes_max / MEMORY_PART * times)
}

fn gathered_except(node: &Survey, prefix: &str) -> u64 {
    let others = node.gathered.iter().filter(|(other, _)| !overlap(other, prefix));
    others.fold(0, |sum, (_, bulk)| sum.saturating_add(bulk.bytes))
}

/// Returns whether the keys of a prefix are few enough to be gathered at a node.
pub(crate) fn is_small(prefix: &str, keys: Bulk, node: &Survey) -> bool {
    fits(keys, gathered_except(node, prefix), node, 1)
}

impl Planner {
    /// Returns the next change, if one is due.
    pub(crate) fn plan(&mut self, now_ms: u64, situation: &Situation<'_>) -> Option<Plan> {
        let Situation { is_on, automatic, surveys, .. } = *situation;
        let mut rates = BTreeMap::<&str, u64>::new();
        for (prefix, rate) in surveys.iter().flat_map(|survey| &survey.crossing) {
            let sum = rates.entry(prefix).or_default();
            *sum = sum.saturating_add(*rate);
        }
        let since = |prefix: &str| self.crossing.get(prefix).copied().unwrap_or(now_ms);
        self.crossing = rates.keys().map(|&prefix| (prefix.to_owned(), since(prefix))).collect();
        let is_seen = surveys.iter().any(|survey| survey.has_aware_clients);
        let removal = match () {
            () if automatic.is_empty() => None,
            () if !is_on => Some(Plan { rules: Vec::new(), reason: Reason::Off }),
            () if is_seen => Some(Plan { rules: Vec::new(), reason: Reason::AwareClients }),
            () => Self::removal(situation),
        };
        match removal {
            Some(plan) => (now_ms >= self.removals.until_ms).then_some(plan),
            None if !is_on || is_seen || now_ms < self.additions.until_ms => None,
            None => self.addition(now_ms, situation, rates),
        }
    }

    fn removal(&Situation { automatic, surveys, .. }: &Situation<'_>) -> Option<Plan> {
        let has_rule = |prefix: &String| automatic.iter().any(|rule| rule.prefix == *prefix);
        let grown = surveys.iter().flat_map(|&node| {
            let all = node.gathered.iter().filter(|(prefix, _)| has_rule(prefix));
            all.filter(|&(prefix, &keys)| !fits(keys, gathered_except(node, prefix), node, GROWTH))
        });
        let (prefix, reason) = match grown.max_by_key(|(_, keys)| keys.bytes) {
            Some((prefix, _)) => (prefix, Reason::Grown(prefix.clone())),
            None => {
                let mut idle = surveys.first()?.idle.iter().filter(|prefix| has_rule(prefix));
                let prefix = idle.find(|it| surveys.iter().all(|one| one.idle.contains(it)))?;
                (prefix, Reason::Idle(prefix.clone()))
            }
        };
        let rules = automatic.iter().filter(|rule| rule.prefix != *prefix).cloned().collect();
        Some(Plan { rules, reason })
    }

    fn addition(
        &self,
        now_ms: u64,
        &Situation { manual, automatic, unix_s, .. }: &Situation<'_>,
        mut rates: BTreeMap<&str, u64>,
    ) -> Option<Plan> {
        rates.retain(|&prefix, _| {
            // A prefix has all keys of a longer one.
            let mut barred = self.barred.iter().filter(|(_, wait)| now_ms < wait.until_ms);
            self.crossing.get(prefix).is_some_and(|since| now_ms >= since + STEADY_MS)
                && !barred.any(|(other, _)| other.starts_with(prefix))
                && !manual.split_whitespace().any(|other| overlap(prefix, other))
                && !automatic.iter().any(|rule| prefix.starts_with(&rule.prefix))
                && Rules::normalize(prefix).is_ok_and(|normal| normal == prefix)
        });
        let (prefix, crossed_per_s) = rates.into_iter().max_by_key(|&(_, rate)| rate)?;
        // It replaces longer ones.
        let mut rules = automatic.to_vec();
        rules.retain(|rule| !rule.prefix.starts_with(prefix));
        rules.push(AutomaticRule {
            prefix: prefix.to_owned(),
            crossed_per_s,
            since_unix_s: unix_s,
        });
        (rules.len() <= RULES_MAX).then(|| Plan { rules, reason: Reason::Crossing(prefix.into()) })
    }

    /// Records that a change was made.
    pub(crate) fn made(&mut self, now_ms: u64, reason: &Reason) {
        (self.additions, self.removals) = Default::default();
        if let Reason::Grown(prefix) = reason {
            self.bar(now_ms, prefix);
        }
    }

    /// Records that it was not.
    pub(crate) fn failed(&mut self, now_ms: u64, reason: &Reason, setback: Setback) {
        match (reason, setback) {
            (Reason::Crossing(prefix), Setback::TooLarge) => self.bar(now_ms, prefix),
            (Reason::Crossing(_), _) => self.additions.begin(now_ms, REST_MS, DOUBLINGS_MAX),
            (_, Setback::Early) => self.removals.begin(now_ms, REST_MS / 4, REMOVAL_DOUBLINGS_MAX),
            _ => self.removals.begin(now_ms, REST_MS, DOUBLINGS_MAX),
        }
    }

    fn bar(&mut self, now_ms: u64, prefix: &str) {
        if self.barred.len() >= BARRED_MAX {
            let first = self.barred.iter().min_by_key(|(_, wait)| wait.until_ms);
            self.barred.remove(&first.map(|(prefix, _)| prefix.clone()).unwrap_or_default());
        }
        self.barred.entry(prefix.to_owned()).or_default().begin(now_ms, BARRED_MS, DOUBLINGS_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A planner whose changes succeed at once.
    #[derive(Default)]
    struct World {
        planner: Planner,
        rules: Vec<AutomaticRule>,
        manual: &'static str,
        now_ms: u64,
    }

    #[test]
    fn a_removal_that_keeps_failing_in_the_pause_becomes_rare() {
        let rule = AutomaticRule { prefix: "q:".into(), crossed_per_s: 1, since_unix_s: 1 };
        let (automatic, surveys) = (&[rule], &[]);
        let situation = Situation { is_on: false, manual: "", automatic, surveys, unix_s: 1 };
        let attempts = |setback| {
            let mut planner = Planner::default();
            let mut attempt = |now_ms| {
                planner
                    .plan(now_ms, &situation)
                    .map(|it| planner.failed(now_ms, &it.reason, setback))
            };
            (0..600).filter_map(|second| attempt(second * 1000)).count()
        };
        assert_eq!([attempts(Setback::Early), attempts(Setback::Late)], [600, 11]);
    }

    impl World {
        /// Lets time pass. Returns the reasons of the changes.
        fn run(&mut self, seconds: u64, surveys: &[&Survey]) -> Vec<Reason> {
            let mut reasons = Vec::new();
            for _ in 0..2 * seconds {
                self.now_ms += 500;
                let (manual, automatic) = (self.manual, &self.rules[..]);
                let situation = Situation { is_on: true, manual, automatic, surveys, unix_s: 1 };
                if let Some(Plan { rules, reason }) = self.planner.plan(self.now_ms, &situation) {
                    self.planner.made(self.now_ms, &reason);
                    self.rules = rules;
                    reasons.push(reason);
                }
            }
            reasons
        }

        fn prefixes(&self) -> Vec<&str> {
            self.rules.iter().map(|rule| rule.prefix.as_str()).collect()
        }
    }

    fn crossing(prefixes: &[&str]) -> Survey {
        Survey {
            crossing: prefixes.iter().map(|&it| (it.into(), 50)).collect(),
            ..Survey::default()
        }
    }

    fn gathered(all: &[(&str, u64)]) -> Survey {
        let gathered =
            all.iter().map(|&(it, bytes)| (it.into(), Bulk { keys: 1, bytes })).collect();
        Survey { gathered, bytes_max: 1000, ..Survey::default() }
    }

    #[test]
    fn only_steady_prefixes_get_rules_and_shorter_ones_replace_longer_ones() {
        let mut world = World { manual: "m:1:", ..World::default() };
        for _ in 0..5 {
            assert_eq!([world.run(1, &[&crossing(&["a:"])]), world.run(1, &[])], [[], []]);
        }
        world.run(9, &[&crossing(&["q:a:", "m:", "m:1:2:", "{x}:"]), &crossing(&["q:b:"])]);
        assert_eq!(world.prefixes(), ["q:b:", "q:a:"]);
        assert_eq!(world.run(9, &[&crossing(&["q:", "q:a:"])]), [Reason::Crossing("q:".into())]);
        assert_eq!(world.prefixes(), ["q:"]);
    }

    #[test]
    fn a_prefix_that_grows_and_shrinks_does_not_flap() {
        let (mut world, mut changes) = (World::default(), 0);
        for _ in 0..1440 {
            changes += world.run(30, &[&crossing(&["q:"]), &gathered(&[("q:", 10)])]).len();
            changes += world.run(30, &[&crossing(&["q:"]), &gathered(&[("q:", 101)])]).len();
            assert!(world.rules.is_empty());
        }
        assert_eq!(changes, 16, "in a day");
    }

    #[test]
    fn the_prefixes_of_a_node_share_its_limit() {
        let (mut world, keys) = (World::default(), |bytes| Bulk { keys: 1, bytes });
        let node = gathered(&[("a:", 30)]);
        assert!(is_small("b:", keys(20), &node) && !is_small("b:", keys(21), &node));
        assert!(!is_small("b:", Bulk { keys: SMALL.keys + 1, bytes: 1 }, &Survey::default()));
        world.run(9, &[&crossing(&["a:", "b:"])]);
        assert_eq!(world.run(9, &[&gathered(&[("a:", 40), ("b:", 60)])]), []);
        let reasons = world.run(1, &[&gathered(&[("a:", 40), ("b:", 61)])]);
        assert_eq!(reasons[0], Reason::Grown("b:".into()));
    }

    #[test]
    fn rules_go_when_all_are_idle_or_a_client_could_see_them() {
        let mut world = World::default();
        world.run(9, &[&crossing(&["a:", "b:"])]);
        let idle = Survey { idle: vec!["a:".into()], ..Survey::default() };
        assert_eq!(world.run(9, &[&idle, &Survey::default()]), []);
        assert_eq!(world.run(9, &[&idle, &idle]), [Reason::Idle("a:".into())]);
        let aware = Survey { has_aware_clients: true, ..Survey::default() };
        assert_eq!(world.run(9, &[&crossing(&["a:"]), &aware]), [Reason::AwareClients]);
        assert!(world.rules.is_empty());
    }
}
