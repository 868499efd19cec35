//! Spares a large cluster most of its heartbeats.
//!
//! The voters need regular heartbeats, since any of them may have to lead. The coordinator of any other server is an
//! *observer*: it learns from the leader who is up. It needs the heartbeats of its own nodes and of the voters, to tell
//! whether it can serve during an election. From other members it needs only news, above all that a node is ready for
//! the slots that it has got. An observer says so in its answers.

use crate::cluster::failover::pairs::Disk;
use crate::cluster::{Epoch, HEARTBEAT_MS, Heartbeat, Profile};
use std::time::{Duration, Instant};

/// A cluster counts as large for a member that knows this many other coordinators.
pub(super) const COORDINATORS_MIN: usize = 5;
/// Interval between heartbeats to an observer. They keep the connection open.
pub(super) const SELDOM: Duration = Duration::from_secs(12);
/// The least time between regular heartbeats.
const REGULAR_GAP: Duration = Duration::from_millis(HEARTBEAT_MS * 3 / 5);
/// A heartbeat to an observer is repeated after this time if it may be lost. So is the first one on a connection: the
/// receiver ignores it while the previous process of its sender may still run.
const REPEAT: Duration = Duration::from_secs(3);

/// What an observer must learn at once.
#[derive(Clone, Copy, PartialEq)]
pub(super) struct Summary {
    epoch: Epoch,
    is_leaving: bool,
    is_ending: bool,
    is_loading: bool,
    disk: Option<Disk>,
}

impl Summary {
    /// `awaited` is the epoch that coordinators wait for before they send requests to this node.
    pub(super) fn of(heartbeat: &Heartbeat, profile: Option<&Profile>, awaited: Epoch) -> Self {
        let report = profile.map(|it| &it.pairing);
        Summary {
            epoch: heartbeat.epoch.min(awaited),
            is_leaving: heartbeat.leaving,
            is_ending: report.is_some_and(|it| it.is_ending),
            is_loading: report.is_some_and(|it| it.provenance.is_some()),
            disk: report.map(|it| it.disk),
        }
    }
}

/// What a coordinator needs, by its last message.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Need {
    /// It leads, or has asked for a heartbeat.
    All,
    /// It may have to lead. It can do without the extra heartbeats by which members fetch each new table.
    Regular,
    /// It is an observer, or has not answered yet. An overloaded one must not get more heartbeats for that.
    News,
}

/// The heartbeats to one coordinator.
pub(super) struct Pace {
    pub(super) need: Need,
    told: Option<Summary>,
    sent: Instant,
    next: Instant,
}

impl Pace {
    pub(super) fn new() -> Self {
        Pace { need: Need::News, told: None, sent: Instant::now(), next: Instant::now() + REPEAT }
    }

    /// Records that the last heartbeat may be lost.
    pub(super) fn repeat(&mut self) {
        self.next = self.next.min(self.sent + REPEAT);
    }

    /// Returns whether to send a heartbeat. `is_voter` says whether this member is one.
    pub(super) fn is_due(&mut self, summary: Summary, is_voter: bool) -> bool {
        let (now, is_news) = (Instant::now(), self.told.replace(summary) != Some(summary));
        let is_due = is_news
            || match self.need {
                Need::All => true,
                Need::News if !is_voter => now >= self.next,
                _ => now >= self.sent + REGULAR_GAP,
            };
        if is_due {
            self.sent = now;
        }
        if is_due && now >= self.next {
            self.next = now + SELDOM.mul_f64(1.0 - fastrand::f64() / 4.0);
        }
        is_due
    }
}
