//! A node that leaves or is told to stop hands its slots to others. If it cannot, it saves their keys or loses them.

use super::Driver;
use crate::cluster::{LEASE_MS, NodeAction, SlotSet, now_ms};
use crate::config::Setting;
use crate::membership::departure::{Departure, Time, outcome};
use crate::membership::network::connections::Connections;
use crate::membership::steps::Step;

/// How long a leaving node waits for a new lease: below feature level 2, or if all coordinators end meanwhile, ...
const UNLEASED_MS: u64 = 5000;
/// ... if it has no slots, or they had ended before, though the only one may be restarting, ...
const BRIEF_MS: u64 = 2000;
/// ... and if it can save instead. That suffices for an election.
const SAVING_MS: u64 = 1000;

impl Driver {
    /// Starts to leave the cluster. Stops the server at once if there is nothing to wait for.
    pub(super) fn leave(&mut self) -> Vec<NodeAction> {
        if self.pairing.has_snapshot() && self.seal.is_none() && self.is_ending() {
            self.server.stop();
        }
        if self.seal.is_some() || self.pairing.has_snapshot() || self.stop_if_parked() {
            return Vec::new();
        }
        let now = now_ms();
        // The authority knows whether another node is about to join. If not, it lets the last one go at once.
        let is_alone = self.departure.is_none() && self.network.coordinators().is_empty();
        if is_alone && (self.is_last() || !self.has_slots()) {
            self.stop();
            return Vec::new();
        }
        if self.departure.is_none() {
            let drain_s = self.server.config.number_of(Setting::DrainTimeout);
            let since = self.ending_ms.filter(|_| drain_s > 0).unwrap_or(now);
            let departure = Departure::new(since, drain_s, self.copier.lost().keys.total());
            tracing::info!(
                at_most_s = (drain_s > 0).then_some(drain_s),
                "leaving the cluster: other nodes get its slots and keys first, if there are any"
            );
            self.departure = Some(departure);
            self.copier.leave(now);
        }
        self.lease.leave(now)
    }

    /// Stops the server, as it has no slots or nobody can take them over. It saves them, unless it is to leave for good.
    fn stop(&mut self) {
        self.is_retired |= !self.is_ending();
        if self.can_seal() {
            return self.begin_seal(None);
        }
        let has_asked = self.departure.is_some();
        let (table, own) = (self.lease.cluster_table(), self.cluster.id);
        let outcome = outcome(table, own, has_asked);
        let keys = self.store.lock_none(0, 0).keys_of(&self.remaining_slots());
        let saves = |id| id != own && table.tenure_of(id).is_some_and(|it| it.saves);
        if keys == 0 {
            tracing::info!("{outcome}");
        } else if table.members.values().any(|member| saves(member.id)) {
            tracing::error!(keys, "{outcome}, but those of other nodes are saved");
            self.server.fail();
        } else {
            tracing::warn!(keys, "{outcome}");
        }
        self.server.stop();
    }

    fn is_last(&self) -> bool {
        self.lease.cluster_table().members.values().map(|one| one.id).eq([self.cluster.id])
    }

    /// Returns whether the node owns slots in the last table, or has the keys of some that are between two owners.
    fn has_slots(&self) -> bool {
        self.lease.cluster_table().has_slots(self.cluster.id)
            || self.cluster.imports.has_complete()
            || self.steps.iter().any(|step| matches!(step, Step::HandOver(_)))
    }

    /// Returns whether the node can count on an authority, and how long it waits for one otherwise.
    pub(super) fn patience(&self, now: u64, has_slots: bool) -> (bool, u64) {
        let has_lease = self.lease.fence().holds(now);
        if !self.lease.cluster_table().has_tenures() {
            return (has_lease, if has_slots { UNLEASED_MS } else { BRIEF_MS });
        }
        let patience_ms = match (self.is_ending(), self.is_deserted) {
            (true, true) if self.can_seal() => 0,
            (true, false) if self.can_seal() => SAVING_MS,
            (true, false) if has_slots => {
                self.server.config.number_of(Setting::ClusterNodeTimeout).max(BRIEF_MS)
            }
            (true, true) if has_slots && !self.was_deserted => UNLEASED_MS,
            (false, _) if has_slots => u64::MAX,
            _ => BRIEF_MS,
        };
        (has_lease && !self.is_deserted, patience_ms)
    }

    /// Stops the server when the time has expired in which other nodes could take over the slots.
    pub(super) fn check_departure(&mut self, now: u64, gap: u64) {
        if self.departure.is_none() {
            return;
        }
        let (has_slots, can_seal) = (self.has_slots(), self.is_ending() && self.can_seal());
        let (has_lease, patience_ms) = self.patience(now, has_slots);
        let Some(departure) = &mut self.departure else { return };
        if departure.is_finished() {
            return self.finish_departure(now);
        }
        if gap >= LEASE_MS || self.lease.cluster_table().is_parked() {
            departure.note_pause(gap);
        }
        let suspended = self.lease.cluster_table().suspended_slots(&self.down);
        let progress_ms = self.copier.progress_ms(now, self.lease.cluster_table(), &suspended);
        // A transaction in doubt keeps its slots here, and a suspended handover keeps its next owner in the table, until
        // the other node returns or is given up. A stopping node saves instead of waiting for that, if it can.
        let is_suspended = !suspended.is_empty() && self.copier.is_waiting();
        let is_pinned = now >= progress_ms + BRIEF_MS
            && (is_suspended || !self.server.ledger.pinned(true).is_empty());
        // Nobody waits for this process to end, so it keeps its keys until another node can take them.
        let is_unhurried = patience_ms == u64::MAX && !(has_lease && self.copier.has_moves());
        departure.note_progress(if is_pinned || is_unhurried { now } else { progress_ms });
        // The departure ends by itself when it stalls.
        crate::stats::progress::note("handing the keys to other nodes");
        self.copier.check_room(now, has_lease);
        let time = departure.time_left(now, has_lease, patience_ms);
        if can_seal && (time != Time::Enough || is_pinned || self.copier.is_out_of_room()) {
            if has_lease {
                tracing::warn!(
                    "other nodes cannot take all keys: the rest is saved, and waits for this node"
                );
            }
            return self.finish_departure(now);
        }
        self.copier.set_urgent(time != Time::Enough);
        if time == Time::Over && !self.server.is_stopping() {
            if has_slots && self.server.replication.is_protected() {
                tracing::warn!("stopping with slots: the standby takes over as after a failure");
                return self.server.stop();
            }
            if has_slots {
                tracing::warn!(
                    has_lease,
                    "leaving though the cluster has not taken over all slots: their keys are lost"
                );
                if !self.is_last() {
                    self.copier.abandon(self.remaining_slots());
                }
            }
            self.finish_departure(now);
        }
    }

    /// Returns the slots whose keys only this node has.
    pub(super) fn remaining_slots(&self) -> SlotSet {
        let mut slots = self.last.slots().clone();
        slots.add(&self.cluster.imports.complete_slots());
        for step in &self.steps {
            if let Step::HandOver(taken) = step {
                taken.iter().for_each(|(run, _)| slots.insert(run.clone()));
            }
        }
        slots
    }

    /// Stops the server: at once if no key was lost, otherwise as a failure, once others have heard of it.
    pub(super) fn finish_departure(&mut self, now: u64) {
        let Some(departure) = &mut self.departure else { return self.stop() };
        departure.finish(now);
        let (lost, end_ms) = (self.copier.lost(), departure.end_ms());
        let keys = departure.lost_of(lost.keys.total());
        let saves = self.is_ending() && self.can_seal();
        if self.server.is_stopping() {
            return;
        }
        if keys > 0 && saves {
            tracing::error!(keys, "the node stops, but keys were lost");
            self.server.fail();
            self.begin_seal(None);
        } else if saves || keys == 0 && lost.pending == 0 {
            self.stop();
        } else if now >= end_ms {
            let keys = (lost.pending == 0).then_some(keys);
            tracing::error!(keys, "the node has left, but keys were lost");
            self.server.fail();
        }
    }
}
