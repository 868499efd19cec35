//! Decides when a failed transfer is retried, and when its failure counts as persistent.

use crate::migration::transfer::Progress;

/// After this many failed transfers to a node, the failure counts as persistent.
const FAILURES_MAX: u32 = 10;
/// The same after fewer failures, if the first one was this long ago. Two may be independent: copying can take minutes.
const FAILURES_MIN: u32 = 3;
const FAILING_MS: u64 = 5000;
/// Pause before a failed transfer is retried. It doubles with each persistent failure.
pub(super) const RETRY_MS: u64 = 200;
/// Maximum pause before a failed transfer is retried.
pub(super) const RETRY_MAX_MS: u64 = 60_000;
/// After failures for this long, further attempts are no progress.
const HOPELESS_MS: u64 = 20_000;
/// Maximum length of the reason shown to operators, in characters.
const REASON_MAX: usize = 200;

/// The failed transfers to a node.
#[derive(Clone, Default)]
pub(super) struct Failures {
    count: u32,
    /// When the first transfer failed.
    since_ms: u64,
    /// When the last one did.
    last_ms: u64,
    /// Why the last transfer failed. Set if the failure is persistent.
    pub(super) reason: Option<String>,
    /// When the next transfer starts.
    pub(super) retry_ms: Option<u64>,
    pause_ms: u64,
    /// The last transfer could not connect. The node may be restarting.
    pub(super) is_unreachable: bool,
}

impl Failures {
    /// Returns whether the failure is persistent and recent, so that other nodes should get the slots.
    pub(super) fn is_current(&self, now_ms: u64) -> bool {
        self.reason.is_some() && now_ms < self.last_ms + FAILING_MS
    }

    /// Returns whether the next attempt will presumably fail, too, however far it gets.
    pub(super) fn is_hopeless(&self) -> bool {
        self.reason.is_some() && self.last_ms >= self.since_ms + HOPELESS_MS
    }

    /// Records a failed transfer.
    pub(super) fn add(&mut self, now_ms: u64, progress: &Progress) {
        if self.count == 0 {
            (self.since_ms, self.pause_ms) = (now_ms, RETRY_MS);
        }
        self.count += 1;
        self.last_ms = now_ms;
        self.is_unreachable = !progress.has_connected;
        let is_old = now_ms >= self.since_ms + FAILING_MS;
        if self.count >= FAILURES_MAX || self.count >= FAILURES_MIN && is_old {
            self.pause_ms = (2 * self.pause_ms).min(RETRY_MAX_MS);
            self.reason = Some(progress.failure.chars().take(REASON_MAX).collect());
        }
        self.retry_ms = Some(now_ms + self.pause_ms);
    }
}
