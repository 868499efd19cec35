//! What a node reports about exempt keys and evicted queues.

use super::keys::shown;
use crate::config::Setting;
use crate::report::Exempt;
use crate::state::Server;
use crate::store::{EvictedQueues, Store};

/// The advice about an evicted queue is shown for so long.
const ADVICE_MS: u64 = 3_600_000;

impl Exempt {
    /// Returns the section of a node. This locks one shard after another.
    pub(super) fn of(server: &Server, store: &Store) -> Self {
        let (now, budget) = (server.now_us() / 1000, &store.budget);
        let (bytes, ceiling_bytes) = (budget.exempt(), budget.ceiling());
        let evicted = store.usage.queues.evicted();
        let is_exempt = budget.exemptions().is_some_and(|it| it.covers(evicted.db, &evicted.name));
        let is_current = evicted.count > 0 && now < evicted.at_ms + ADVICE_MS && !is_exempt;
        Exempt {
            prefixes: server.config.text_of(Setting::NoevictPrefixes),
            databases: server.config.text_of(Setting::NoevictDatabases),
            keys: store.lock_none(0, now).exempt_keys(),
            bytes,
            ceiling_bytes,
            fullest: if ceiling_bytes == 0 { 0.0 } else { bytes as f64 / ceiling_bytes as f64 },
            evicted_queues: evicted.count,
            advice: if is_current { advice(&evicted) } else { String::new() },
        }
    }
}

/// Returns which rule would have kept the last evicted queue.
pub(crate) fn advice(evicted: &EvictedQueues) -> String {
    let name = shown(&evicted.name);
    // A library's other keys have the same prefix. Sidekiq's have none in common, although its queues have one.
    let prefix = name.split_inclusive(':').next().filter(|it| it.ends_with(':') && *it != "queue:");
    let rule = match (evicted.db, prefix) {
        (0, Some(prefix)) => format!("add `{prefix}` to `noevict-prefixes`"),
        (0, None) => {
            "give the jobs a database of their own, and add it to `noevict-databases`".to_owned()
        }
        (db, _) => format!("add `{db}` to `noevict-databases`"),
    };
    format!("the queue `{name}` was evicted, and its jobs are lost: {rule}")
}
