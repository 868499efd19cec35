//! Decides when a leaving node must stop, even if other nodes have not taken over all of its slots.

/// Unless `drain-timeout` sets a limit, the remaining slots move without their keys after this long without progress. It
/// suffices to find out that a next primary does not reply, and to turn to another one.
const STALL_MS: u64 = 40_000;
/// Time for the remaining slots to move.
const LEAVE_MS: u64 = 5000;

/// The time that a leaving node has left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Time {
    /// Enough to copy keys.
    Enough,
    /// The remaining slots must move without their keys.
    Short,
    /// The node must stop.
    Over,
}

/// The deadline of a leaving node.
#[derive(Clone, Copy)]
pub(super) struct Deadline {
    end_ms: u64,
    /// Progress does not extend the deadline.
    is_limited: bool,
    /// When its lease ended, if it has none.
    unleased_ms: Option<u64>,
}

impl Deadline {
    /// `drain_s` is the time for copying in seconds, or 0 to go on while there is progress.
    pub(super) fn new(now_ms: u64, drain_s: u64) -> Self {
        let is_limited = drain_s > 0;
        let end_ms = now_ms + if is_limited { drain_s * 1000 } else { STALL_MS } + LEAVE_MS;
        Deadline { end_ms, is_limited, unleased_ms: None }
    }

    /// Records when the node last made progress.
    pub(super) fn note_progress(&mut self, at_ms: u64) {
        if !self.is_limited {
            self.end_ms = self.end_ms.max(at_ms + STALL_MS + LEAVE_MS);
        }
    }

    /// Extends the deadline after a pause of the process, in which no slots could move.
    pub(super) fn note_pause(&mut self, ms: u64) {
        self.end_ms += ms;
        self.unleased_ms = None;
    }

    /// Returns the time left. The node may be without a lease for `grace_ms` in a row.
    pub(super) fn time_left(&mut self, now_ms: u64, has_lease: bool, grace_ms: u64) -> Time {
        if has_lease {
            self.unleased_ms = None;
        } else {
            let since = *self.unleased_ms.get_or_insert(now_ms);
            if now_ms >= since.saturating_add(grace_ms) {
                return Time::Over;
            }
        }
        match self.end_ms.saturating_sub(now_ms) {
            0 => Time::Over,
            1..=LEAVE_MS => Time::Short,
            _ => Time::Enough,
        }
    }

    /// Returns the deadline.
    pub(super) fn end_ms(&self) -> u64 {
        self.end_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const UNLEASED_MS: u64 = 5000;

    #[test]
    fn copying_goes_on_when_the_lease_is_back() {
        let mut deadline = Deadline::new(0, 60);
        assert_eq!(deadline.end_ms(), 65_000);
        // The lease lapses twice: the only coordinator is restarted.
        for lapse in [10_000, 20_000] {
            for now in (lapse..lapse + UNLEASED_MS).step_by(500) {
                assert_eq!(deadline.time_left(now, false, UNLEASED_MS), Time::Enough, "{now}");
            }
            assert_eq!(deadline.time_left(lapse + UNLEASED_MS, true, UNLEASED_MS), Time::Enough);
        }
        assert_eq!(deadline.time_left(59_999, true, UNLEASED_MS), Time::Enough);
        assert_eq!(deadline.time_left(60_000, true, UNLEASED_MS), Time::Short);
        deadline.note_pause(2000);
        assert_eq!(deadline.time_left(61_999, true, UNLEASED_MS), Time::Enough);
        assert_eq!(deadline.time_left(67_000, true, UNLEASED_MS), Time::Over);
    }

    #[test]
    fn progress_extends_only_the_default_time() {
        for (drain_s, end_ms) in [(0, 50_000 + STALL_MS), (60, 60_000)] {
            let mut deadline = Deadline::new(0, drain_s);
            deadline.note_progress(50_000);
            assert_eq!(deadline.time_left(end_ms - 1, true, UNLEASED_MS), Time::Enough);
            assert_eq!(deadline.time_left(end_ms, true, UNLEASED_MS), Time::Short);
        }
    }

    #[test]
    fn a_node_without_a_lease_does_not_wait_for_long() {
        for most in [UNLEASED_MS, 2000] {
            let mut deadline = Deadline::new(0, 0);
            assert_eq!(deadline.time_left(100, false, most), Time::Enough);
            assert_eq!(deadline.time_left(99 + most, false, most), Time::Enough);
            assert_eq!(deadline.time_left(100 + most, false, most), Time::Over);
        }
    }
}
