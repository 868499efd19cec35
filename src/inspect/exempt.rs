//! What a node reports about exempt keys and evicted queues.

use super::keys::shown;
use crate::config::Setting;
use crate::report::Exempt;
use crate::state::Server;
use crate::store::{EvictedQueue, Store};
use std::collections::BTreeSet;

/// The advice about an evicted queue is shown for so long.
const ADVICE_MS: u64 = 3_600_000;

impl Exempt {
    /// Returns the section of a node. This locks one shard after another.
    pub(super) fn of(server: &Server, store: &Store) -> Self {
        let (now, budget) = (server.now_us() / 1000, &store.budget);
        let (bytes, ceiling_bytes) = (budget.exempt(), budget.ceiling());
        Exempt {
            prefixes: server.config.text_of(Setting::NoevictPrefixes),
            databases: server.config.text_of(Setting::NoevictDatabases),
            keys: store.lock_none(0, now).exempt_keys(),
            bytes,
            ceiling_bytes,
            fullest: share_of_ceiling(store),
            evicted_queues: store.usage.queues.evicted_count(),
            advice: advice(store, now),
        }
    }
}

pub(crate) fn share_of_ceiling(store: &Store) -> f64 {
    match store.budget.ceiling() {
        0 => 0.0,
        ceiling => store.budget.exempt() as f64 / ceiling as f64,
    }
}

/// Returns which rules would have kept the queues that were evicted lately, and still lack one. Empty if there is none.
pub(crate) fn advice(store: &Store, now: u64) -> String {
    let (mut queues, rules) = (store.usage.queues.evicted().latest, store.budget.exemptions());
    let is_exempt =
        |queue: &EvictedQueue| rules.as_ref().is_some_and(|it| it.names(queue.db, &queue.name));
    queues.retain(|queue| now < queue.at_ms + ADVICE_MS && !is_exempt(queue));
    let remedies: BTreeSet<String> = queues.iter().map(remedy).collect();
    let remedies = Vec::from_iter(remedies).join("; ");
    let names = Vec::from_iter(queues.iter().map(|it| format!("`{}`", shown(&it.name)))).join(", ");
    match queues.len() {
        0 => String::new(),
        1 => format!("the queue {names} was evicted, and its jobs are lost: {remedies}"),
        _ => format!("the queues {names} were evicted, and their jobs are lost: {remedies}"),
    }
}

fn remedy(queue: &EvictedQueue) -> String {
    let name = shown(&queue.name);
    // A library's other keys have the same prefix. Sidekiq's have none in common, although its queues have one.
    let prefix = name.split_inclusive(':').next().filter(|it| it.ends_with(':') && *it != "queue:");
    match (queue.db, prefix) {
        (0, Some(prefix)) => format!("add `{prefix}` to `noevict-prefixes`"),
        (0, None) => {
            "give the jobs a database of their own, and add it to `noevict-databases`".to_owned()
        }
        (db, _) => format!("add `{db}` to `noevict-databases`"),
    }
}
