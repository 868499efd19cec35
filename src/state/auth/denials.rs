//! ACL LOG: the requests and logins that were refused lately.

use std::collections::VecDeque;

/// Why something is refused, and the counter for that in INFO.
const REASONS: [(&str, &str); 4] = [
    ("auth", "acl_access_denied_auth"),
    ("command", "acl_access_denied_cmd"),
    ("key", "acl_access_denied_key"),
    ("channel", "acl_access_denied_channel"),
];
/// A refusal joins an equal one among this many entries, if that is at most this old.
const JOINED_ENTRIES: usize = 10;
const JOINED_MS: u64 = 60_000;

/// What was refused.
#[derive(PartialEq)]
pub(crate) struct Refusal {
    pub(crate) reason: &'static str,
    /// `toplevel`, `multi` or `lua`.
    pub(crate) context: &'static str,
    pub(crate) object: Vec<u8>,
    pub(crate) user: Vec<u8>,
}

/// Equal refusals.
pub(crate) struct Entry {
    pub(crate) refusal: Refusal,
    pub(crate) id: u64,
    pub(crate) count: u64,
    /// The latest client, as in CLIENT LIST.
    pub(crate) client: Vec<u8>,
    pub(crate) first_ms: u64,
    pub(crate) last_ms: u64,
}

/// The log of a server.
#[derive(Default)]
pub(crate) struct Denials {
    /// The newest first.
    pub(crate) entries: VecDeque<Entry>,
    created: u64,
    counts: [u64; REASONS.len()],
}

impl Denials {
    /// Adds a refusal, and keeps `most` entries.
    pub(crate) fn note(&mut self, refusal: Refusal, client: Vec<u8>, now: u64, most: usize) {
        for ((reason, _), count) in REASONS.iter().zip(&mut self.counts) {
            *count += u64::from(*reason == refusal.reason);
        }
        let joins = |entry: &Entry| entry.refusal == refusal && now <= entry.last_ms + JOINED_MS;
        let known = self.entries.iter().take(JOINED_ENTRIES).position(joins);
        let entry = match known.and_then(|at| self.entries.remove(at)) {
            Some(known) => Entry { count: known.count + 1, client, last_ms: now, ..known },
            None => {
                Entry { refusal, id: self.created, count: 1, client, first_ms: now, last_ms: now }
            }
        };
        self.created += u64::from(known.is_none());
        self.entries.push_front(entry);
        self.entries.truncate(most);
    }

    /// Returns the counters of INFO.
    pub(crate) fn counts(&self) -> impl Iterator<Item = (&'static str, u64)> + use<> {
        REASONS.map(|(_, name)| name).into_iter().zip(self.counts)
    }

    pub(crate) fn reset_counts(&mut self) {
        self.counts.fill(0);
    }
}
