//! Which process has the keys of a member, and which final snapshot may take its place. The rules are in [`super`].
//!
//! Tables have tenures from feature level 2 on.

pub(crate) use super::annex::Tenure;
use super::table::{ClusterId, Epoch, NodeId, Slot, Table};
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// Says whose state a final snapshot has.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Provenance {
    pub(super) cluster: Option<ClusterId>,
    pub(super) node: NodeId,
    /// The epoch that began the owner's tenure, or the standby's stream.
    pub(super) basis: Epoch,
    /// The process that wrote the keys, and those that have loaded them since and served nothing.
    pub(super) incarnations: Vec<u64>,
    /// It is the copy of a standby.
    pub(crate) is_copy: bool,
}

impl Provenance {
    /// Returns whether it has every write that was acknowledged or read, for the node that brings it.
    pub(crate) fn is_exact(&self, table: &Table, node: NodeId) -> bool {
        let is_owner = table.tenure_of(node).is_some_and(|tenure| {
            self.incarnations.contains(&tenure.incarnation)
                && [tenure.since, tenure.heir_of].contains(&self.basis)
        });
        let is_standby = table.stream_to(node).is_some_and(|(_, stream)| {
            stream.is_in_sync
                && stream.number == self.basis
                && self.incarnations.contains(&stream.standby_incarnation)
        });
        (self.cluster, self.node) == (table.cluster, node) && (is_owner || is_standby)
    }

    /// Explains why it is not exact.
    pub(crate) fn why_void(&self, table: &Table, node: NodeId) -> &'static str {
        why_void((self.cluster, self.node), table, node)
    }
}

/// Explains why a node may not load the final snapshot that a `writer` in some cluster has left.
pub(super) fn why_void(
    (cluster, writer): (Option<ClusterId>, NodeId),
    table: &Table,
    node: NodeId,
) -> &'static str {
    if cluster != table.cluster {
        "it is from another cluster, or the coordinators have lost their --data-dir"
    } else if writer != node {
        "it is from another node, or this one has a new id since --data-dir or --join has changed"
    } else {
        "the cluster has served its slots since it was saved"
    }
}

impl Table {
    pub(crate) fn has_tenures(&self) -> bool {
        self.slots.annex.as_ref().is_some_and(|annex| !annex.tenures.is_empty())
    }

    /// Returns whether slots go back to their owner if their handover fails.
    pub(crate) fn gives_back(&self) -> bool {
        self.has_tenures() || self.has_pairs()
    }

    /// Returns whether a process was admitted after its member had got slots.
    pub(crate) fn has_readmitted(&self) -> bool {
        let tenure = |slot: Slot| self.tenure_at(slot.owner?);
        self.slots.iter().any(|(_, slot)| tenure(slot).is_some_and(|it| it.since > slot.since))
    }

    pub(crate) fn tenure_of(&self, id: NodeId) -> Option<Tenure> {
        self.tenure_at(self.number(id)?)
    }

    pub(super) fn tenure_at(&self, number: u16) -> Option<Tenure> {
        self.slots.annex.as_ref()?.tenures.get(&number).copied()
    }

    /// Admits a process as a member, in this table's epoch.
    pub(super) fn begin_tenure(
        &mut self,
        number: u16,
        incarnation: u64,
        heir_of: Epoch,
        saves: bool,
    ) {
        let tenure = Tenure { incarnation, since: self.epoch, heir_of, saves };
        self.annex_mut().tenures.insert(number, tenure);
    }

    /// Returns the slots between two owners, with the number of the member that had them.
    pub(super) fn givers(&self) -> &[(Range<u16>, u16)] {
        self.slots.annex.as_ref().map_or(&[], |annex| &annex.givers)
    }

    /// Records these for the table that follows `last`.
    pub(super) fn note_givers(&mut self, last: &Table) {
        let mut givers = Vec::new();
        for (run, _) in self.slots.iter().filter(|(_, slot)| slot.owner.is_none()) {
            let taken = last.slots.within(run.clone());
            givers.extend(taken.filter_map(|(slots, was)| Some((slots, was.owner?))));
            let earlier = last.givers().iter();
            givers.extend(
                earlier.map(|(its, by)| (its.start.max(run.start)..its.end.min(run.end), *by)),
            );
        }
        givers.retain(|(slots, by)| !slots.is_empty() && self.members.contains_key(by));
        self.annex_mut().givers = givers;
    }
}
