//! The beginning and the end of a node's process: with a final snapshot, or without.

use super::super::fence::Fence;
use super::super::message::Grant;
use super::super::pairs::{Duty, Report};
use super::super::runs::Runs;
use super::super::table::{Epoch, NodeId, Table};
use super::super::tenures::Provenance;
use super::{Action, Identity, Lease};
use std::sync::Arc;

impl Lease {
    /// Records that the process begins with a final snapshot. It takes no table before one has decided on that.
    pub(crate) fn bring(&mut self, provenance: Provenance) {
        self.report.provenance = Some(provenance);
    }

    /// Reports the end of [`Duty::Load`].
    pub(crate) fn loaded(&mut self, now_ms: u64) -> Vec<Action> {
        self.report.is_loaded = self.verdict == Some(Ok(()));
        self.heartbeat_soon(now_ms)
    }

    /// Reports the end of [`Duty::Discard`].
    pub(crate) fn renounce(&mut self, now_ms: u64) -> Vec<Action> {
        (self.report.provenance, self.verdict) = (None, None);
        self.heartbeat_soon(now_ms)
    }

    /// Sets whether the node would write a final snapshot, and whether it was told to stop.
    pub(crate) fn intend(&mut self, now_ms: u64, saves: bool, is_ending: bool) -> Vec<Action> {
        let is_same = (self.report.saves, self.report.is_ending) == (saves, is_ending);
        (self.report.saves, self.report.is_ending) = (saves, is_ending);
        if is_same { Vec::new() } else { self.heartbeat_soon(now_ms) }
    }

    /// Records whose keys the node has as a standby.
    pub(crate) fn set_followed(&mut self, owner: Option<NodeId>) {
        self.report.follows = owner;
    }

    /// Returns what a final snapshot of this process would be. `None` if no table could call it exact.
    pub(crate) fn provenance(&self) -> Option<Provenance> {
        let Identity { id: node, incarnation, .. } = self.identity;
        if let Some(mut brought) = self.report.provenance.clone() {
            // A table may have admitted this process already.
            brought.incarnations.push(incarnation);
            return self.report.is_loaded.then_some(brought);
        }
        let (basis, is_copy) = match self.duty() {
            Duty::Receive { stream, .. } if self.table.has_tenures() => (stream, true),
            _ => (self.basis, false),
        };
        let (cluster, incarnations) = (self.table.cluster, vec![incarnation]);
        (basis > 0).then_some(Provenance { cluster, node, basis, incarnations, is_copy })
    }

    /// Stops serving for good.
    pub(crate) fn seal(&mut self, now_ms: u64) -> Vec<Action> {
        self.report.is_sealed = true;
        self.fence = Arc::new(Fence::none());
        let mut actions = vec![Action::Publish(Arc::clone(&self.fence))];
        actions.extend(self.heartbeat_soon(now_ms));
        actions
    }

    /// Returns the lease with which a process that has sealed goes on, as if another one had loaded its snapshot.
    pub(crate) fn reopened(
        &self,
        now_ms: u64,
        least_incarnation: u64,
        kept: Option<Provenance>,
    ) -> Lease {
        let incarnation = least_incarnation.max(self.identity.incarnation + 1);
        let identity = Identity { incarnation, ..self.identity.clone() };
        let Report { is_standby, ref zone, saves, .. } = self.report;
        let is_loaded = kept.is_some();
        let (zone, provenance) = (zone.clone(), kept);
        Lease {
            report: Report { is_standby, zone, saves, provenance, is_loaded, ..Report::default() },
            verdict: is_loaded.then_some(Ok(())),
            ..Lease::with_rules(identity, self.capacity, now_ms, self.rules)
        }
    }

    /// Returns what the final snapshot calls for, while the process has one and is not admitted.
    pub(super) fn duty_to_snapshot(&self) -> Option<Duty> {
        match self.verdict? {
            Ok(()) => (!self.report.is_loaded).then_some(Duty::Load),
            Err(why) => Some(Duty::Discard(why)),
        }
    }

    /// Returns whether the table of a grant may take effect. Otherwise, it may decide on the final snapshot.
    pub(super) fn may_adopt(&mut self, grant: &Grant) -> bool {
        if self.report.is_sealed {
            return false;
        }
        let Some(brought) = &self.report.provenance else { return true };
        let table = grant.update.as_ref().and_then(|update| Table::default().updated(update).ok());
        let Some(table) = table.filter(|it| it.epoch > 0 && !matches!(self.verdict, Some(Err(_))))
        else {
            return false;
        };
        if self.report.is_loaded && self.is_heir(&table, brought.basis) {
            return true;
        }
        let is_exact = brought.is_exact(&table, self.identity.id) || !self.rules.exact;
        self.verdict =
            Some(if is_exact { Ok(()) } else { Err(brought.why_void(&table, self.identity.id)) });
        self.report.is_loaded &= is_exact;
        false
    }

    /// Returns whether a table has admitted this process with the keys of a tenure or a stream.
    pub(super) fn is_heir(&self, table: &Table, of: Epoch) -> bool {
        let tenure = table.tenure_of(self.identity.id);
        tenure.is_some_and(|it| (it.incarnation, it.heir_of) == (self.identity.incarnation, of))
    }

    /// Notices that a new table has begun or ended the tenure of this process.
    pub(super) fn follow_tenure(&mut self) {
        if let Some(brought) = self.report.provenance.take() {
            (self.promotion, self.verdict) = (Some(brought.basis), None);
            self.report.is_loaded = false;
        }
        let since = self.table.tenure_of(self.identity.id).map_or(0, |tenure| tenure.since);
        let last = std::mem::replace(&mut self.basis, since);
        // Without a tenure so far, it has either no keys, or has had them since before the feature level was raised.
        if ![0, since].contains(&last) && self.rules.lineage {
            (self.held, self.report.kept, self.readmitted) = (Runs::new(0), Vec::new(), since);
        }
    }
}
