//! An owner that is told to stop lets its standby take over. Only if that fails does it copy its keys to other nodes.

use super::Driver;
use crate::cluster::NodeAction;
use crate::config::Setting;
use crate::membership::departure::{Departure, Time};

/// The attempt of a stopping owner to switch over.
pub(super) struct Switchover {
    stream: u64,
    is_asked: bool,
    /// How much of the stream the standby had acknowledged at the last check.
    acknowledged: u64,
    /// It has the time limits of a departure.
    limits: Departure,
}

impl Driver {
    /// Handles a signal, or SHUTDOWN.
    pub(super) fn end(&mut self, now: u64) -> Vec<NodeAction> {
        self.was_deserted = self.is_deserted;
        let stream = self.lease.cluster_table().stream_from(self.cluster.id);
        let stream = stream.filter(|_| self.departure.is_none() && self.seal.is_none());
        let Some(stream) = stream else { return self.leave() };
        tracing::info!(standby = stream.standby.address, "stopping: the standby takes over first");
        // The other half is for copying.
        let most_s = self.server.config.number_of(Setting::DrainTimeout).div_ceil(2);
        let (stream, limits) = (stream.number, Departure::new(now, most_s, 0));
        self.switchover.get_or_insert(Switchover {
            stream,
            is_asked: false,
            acknowledged: 0,
            limits,
        });
        self.ending_ms.get_or_insert(now);
        Vec::new()
    }

    /// Asks for the switchover once the standby is in sync, and leaves when it is done or has failed.
    pub(super) fn advance_switchover(&mut self, now: u64) {
        if self.switchover.is_none() {
            return;
        }
        let ((has_lease, patience_ms), can_seal) = (self.patience(now, true), self.can_seal());
        let Some(attempt) = &mut self.switchover else { return };
        let stream = self.lease.cluster_table().stream_from(self.cluster.id);
        let is_in_sync = stream.filter(|it| it.number == attempt.stream).map(|it| it.is_in_sync);
        let acknowledged = self.server.replication.status().acknowledged;
        if !attempt.is_asked
            && std::mem::replace(&mut attempt.acknowledged, acknowledged) != acknowledged
        {
            attempt.limits.note_progress(now);
        }
        crate::stats::progress::note("handing the slots to the standby");
        let time = attempt.limits.time_left(now, has_lease, patience_ms);
        let actions = match (is_in_sync, time) {
            (_, Time::Over) if can_seal => return self.begin_seal(None),
            (Some(true), Time::Over) if self.server.replication.is_protected() => {
                // All that was acknowledged is at the standby.
                tracing::warn!(
                    "stopping without a switchover: the standby takes over as after a failure"
                );
                return self.server.stop();
            }
            (Some(true), Time::Enough | Time::Short) if !attempt.is_asked => {
                attempt.is_asked = true;
                self.lease.switch_over(now)
            }
            (Some(true), Time::Enough | Time::Short) if self.lease.is_switching() => return,
            (Some(false), Time::Enough) => return,
            _ => {
                self.switchover = None;
                self.leave()
            }
        };
        self.act(actions);
    }
}
