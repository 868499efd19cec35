//! Decides when a leaving node must stop, even if other nodes have not taken over all of its slots.

use crate::cluster::{ClusterTable, NodeId};

/// Unless `drain-timeout` sets a limit, the remaining slots move without their keys after this long without progress. It
/// suffices to find out that a next owner does not reply, and to turn to another one.
const STALL_MS: u64 = 40_000;
/// How long a node that has lost keys stays, so that coordinators and `larder cluster leave` learn of it.
const TELL_MS: u64 = 1000;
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
pub(super) struct Departure {
    end_ms: u64,
    /// Progress does not extend the deadline.
    is_limited: bool,
    /// The keys that the node had lost before.
    lost_before: u64,
    /// When the node was done with its slots.
    done_ms: Option<u64>,
    /// When its lease ended, if it has none.
    unleased_ms: Option<u64>,
}

impl Departure {
    /// Starts the departure. `drain_s` is the time for copying in seconds, or 0 to go on while there is progress.
    pub(super) fn new(now_ms: u64, drain_s: u64, lost_before: u64) -> Self {
        let is_limited = drain_s > 0;
        let end_ms = now_ms + if is_limited { drain_s * 1000 } else { STALL_MS } + LEAVE_MS;
        Departure { end_ms, is_limited, lost_before, done_ms: None, unleased_ms: None }
    }

    /// Records when the node last made progress.
    pub(super) fn note_progress(&mut self, at_ms: u64) {
        if !self.is_limited {
            self.end_ms = self.end_ms.max(at_ms + STALL_MS + LEAVE_MS);
        }
    }

    /// Records that the node will hand over no more slots.
    pub(super) fn finish(&mut self, now_ms: u64) {
        self.end_ms = *self.done_ms.get_or_insert(now_ms) + TELL_MS;
    }

    pub(super) fn is_finished(&self) -> bool {
        self.done_ms.is_some()
    }

    /// Returns how many of all keys that the node has lost are due to the departure.
    pub(super) fn lost_of(&self, keys: u64) -> u64 {
        keys.saturating_sub(self.lost_before)
    }

    /// Extends the deadline after a pause of the process, in which no slots could move.
    pub(super) fn note_pause(&mut self, ms: u64) {
        self.end_ms += ms;
        self.unleased_ms = None;
    }

    /// Returns the time left. The node may be without a lease for `patience_ms` in a row.
    pub(super) fn time_left(&mut self, now_ms: u64, has_lease: bool, patience_ms: u64) -> Time {
        if has_lease {
            self.unleased_ms = None;
        } else {
            let since = *self.unleased_ms.get_or_insert(now_ms);
            if now_ms >= since.saturating_add(patience_ms) {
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

/// Returns the log line of a node that stops with this table. `has_asked` is set if it has asked the authority to let it
/// leave.
pub(super) fn outcome(table: &ClusterTable, own: NodeId, has_asked: bool) -> &'static str {
    // If all nodes leave at once, the last ones may have given up their slots for others that have gone since.
    let is_last = table.epoch > 0 && table.members.values().all(|member| member.id == own);
    match is_last {
        true => "the last node of the cluster stops: its keys are gone",
        false if table.has_slots(own) && table.has_tenures() => {
            "all nodes stop, and this one saves no snapshot: its keys are gone"
        }
        false if table.has_slots(own) => "stopping: the slots of this node have no keys",
        false if has_asked => "the cluster has taken over all slots",
        false => "stopping: this node has no slots",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const UNLEASED_MS: u64 = 5000;

    #[test]
    fn a_cluster_without_nodes_takes_over_no_slots() {
        let (own, empty) =
            (NodeId::default(), ClusterTable { epoch: 7, ..ClusterTable::default() });
        assert!(outcome(&empty, own, true).contains("its keys are gone"));
        assert!(outcome(&ClusterTable::default(), own, false).contains("has no slots"));
    }

    #[test]
    fn copying_goes_on_when_the_lease_is_back() {
        let mut departure = Departure::new(0, 60, 0);
        assert_eq!(departure.end_ms(), 65_000);
        // The lease lapses twice: the only coordinator is restarted.
        for lapse in [10_000, 20_000] {
            for now in (lapse..lapse + UNLEASED_MS).step_by(500) {
                assert_eq!(departure.time_left(now, false, UNLEASED_MS), Time::Enough, "{now}");
            }
            assert_eq!(departure.time_left(lapse + UNLEASED_MS, true, UNLEASED_MS), Time::Enough);
        }
        assert_eq!(departure.time_left(59_999, true, UNLEASED_MS), Time::Enough);
        assert_eq!(departure.time_left(60_000, true, UNLEASED_MS), Time::Short);
        departure.note_pause(2000);
        assert_eq!(departure.time_left(61_999, true, UNLEASED_MS), Time::Enough);
        assert_eq!(departure.time_left(67_000, true, UNLEASED_MS), Time::Over);
    }

    #[test]
    fn progress_extends_only_the_default_time() {
        for (drain_s, end_ms) in [(0, 50_000 + STALL_MS), (60, 60_000)] {
            let mut departure = Departure::new(0, drain_s, 0);
            departure.note_progress(50_000);
            assert_eq!(departure.time_left(end_ms - 1, true, UNLEASED_MS), Time::Enough);
            assert_eq!(departure.time_left(end_ms, true, UNLEASED_MS), Time::Short);
        }
    }

    #[test]
    fn a_node_without_a_lease_does_not_wait_for_long() {
        for most in [UNLEASED_MS, 2000] {
            let mut departure = Departure::new(0, 0, 0);
            assert_eq!(departure.time_left(100, false, most), Time::Enough);
            assert_eq!(departure.time_left(99 + most, false, most), Time::Enough);
            assert_eq!(departure.time_left(100 + most, false, most), Time::Over);
        }
    }
}
