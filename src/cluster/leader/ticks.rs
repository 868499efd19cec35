//! When the leader has to run. A later tick can only delay a decision, never make it unsafe.

use super::super::rules::{DEBOUNCE_MAX_MS, IDLE_TICK_MS, TICK_MS};
use super::{Controller, Leader, Peer};

impl<T: Controller> Leader<T> {
    /// Returns when [`Leader::tick`] is due. After any other call, that may be earlier.
    pub(crate) fn next_tick_ms(&self, now_ms: u64) -> u64 {
        if self.waiting.is_empty() && self.is_stable(now_ms) {
            // Other periodic work is done at the same multiples.
            (now_ms + 1).next_multiple_of(IDLE_TICK_MS)
        } else {
            now_ms + TICK_MS
        }
    }

    /// Returns whether no change is under way, and none becomes due within [`IDLE_TICK_MS`].
    fn is_stable(&self, now_ms: u64) -> bool {
        let is_stable = |peer: &Peer| {
            !peer.is_down(now_ms + IDLE_TICK_MS)
                && !peer.heartbeat.leaving
                && now_ms > peer.changed_ms + DEBOUNCE_MAX_MS
        };
        self.has_begun
            && self.pause.is_over(now_ms)
            && now_ms >= self.step_ms.max(self.retry_ms)
            && self.is_unchanging()
            && self.peers.values().all(is_stable)
    }

    /// Returns whether no table is being decided, and no slot is moving.
    pub(super) fn is_unchanging(&self) -> bool {
        self.proposal.is_none() && self.releases.is_empty() && self.moves.is_empty()
    }
}
