//! The planned next primaries of slots. The current primaries learn them in advance, and copy the keys.

use super::super::SLOTS;
use super::super::rules::COPY_STALL_MS;
use super::super::table::{NodeId, Table};
use super::Peer;
use crate::cluster::protocol::message::{Copied, Move};
use crate::cluster::table::placement::{Shares, give, quotas, take};
use crate::cluster::table::runs::SlotRuns;
use crate::slot::SlotSet;
use std::ops::Range;

/// The next primaries of slots.
#[derive(Clone)]
pub(super) struct Moves {
    to: SlotRuns<Option<NodeId>>,
    /// The next primaries that slots of leaving members keep, whatever the shares.
    pinned: SlotRuns<Option<NodeId>>,
    /// Slots of staying members for which a next primary had no room. Others move in their place.
    pub(super) unwanted: SlotSet,
    /// When the plan last changed.
    pub(super) since_ms: u64,
    /// No member stays.
    has_nobody: bool,
}

impl Default for Moves {
    fn default() -> Self {
        Moves {
            to: SlotRuns::new(None),
            pinned: SlotRuns::new(None),
            unwanted: SlotSet::default(),
            since_ms: 0,
            has_nobody: false,
        }
    }
}

/// Returns how many slots each member should have. Those that want to leave should have none.
pub(super) fn shares_wanted(table: &Table, leaving: &[NodeId]) -> Shares {
    let staying = table.members.iter().filter(|(_, member)| !leaving.contains(&member.id));
    let capacities = staying.map(|(&number, member)| (number, member.capacity)).collect();
    quotas(&capacities, &table.shares())
}

/// Returns how many slots a member lacks.
fn lack(number: u16, shares: &Shares, quotas: &Shares) -> u16 {
    let [share, quota] = [shares, quotas].map(|of| of.get(&number).copied().unwrap_or(0));
    quota.saturating_sub(share)
}

impl Moves {
    /// Returns the moves that the table contains: slots between two primaries. A leader starts with these.
    pub(super) fn begun(table: &Table) -> Self {
        let mut moves = Moves::default();
        for (run, slot) in table.slots.iter() {
            let next = slot.next.and_then(|number| table.members.get(&number));
            moves.to.set(run, next.map(|member| member.id));
        }
        moves
    }

    /// Records where a member has copied keys of slots that it still owns. Its report may be very old.
    pub(super) fn note(&mut self, table: &Table, from: NodeId, copied: &Copied) {
        let Some(number) = table.number(from) else { return };
        for Move { slots, to } in copied.slots.iter().filter(|done| done.slots.end <= SLOTS as u16)
        {
            let owned =
                table.slots.within(slots.clone()).filter(|(_, slot)| slot.primary == Some(number));
            owned.for_each(|(run, _)| self.to.set(run, Some(*to)));
        }
    }

    /// Sets the next primary of slots of a leaving member for as long as that next primary stays.
    pub(super) fn pin(&mut self, slots: &SlotSet, to: NodeId) {
        for run in slots.runs() {
            self.to.set(run.clone(), Some(to));
            self.pinned.set(run, Some(to));
        }
    }

    /// Replaces a next primary by the standby that has taken over from it.
    pub(super) fn redirect(&mut self, from: NodeId, heir: NodeId) {
        for runs in [&mut self.to, &mut self.pinned] {
            let planned: Vec<_> = runs.iter().filter(|&(_, to)| to == Some(from)).collect();
            planned.into_iter().for_each(|(run, _)| runs.set(run, Some(heir)));
        }
    }

    /// Returns those of some slots that have this next primary, or none.
    pub(super) fn not_planned_elsewhere(&self, slots: &SlotSet, to: NodeId) -> SlotSet {
        let mut rest = slots.clone();
        let planned = slots.runs().into_iter().flat_map(|run| self.to.within(run));
        planned
            .filter(|(_, id)| id.is_some_and(|id| id != to))
            .for_each(|(run, _)| rest.remove(run));
        rest
    }

    /// Returns whether no slot is to move.
    pub(super) fn is_empty(&self) -> bool {
        self.to == SlotRuns::new(None)
    }

    /// Returns the next primary of a slot.
    pub(super) fn next_primary(&self, slot: u16) -> Option<NodeId> {
        self.to.get(slot)
    }

    /// Plans the moves for a table. Slots keep their planned next primary if possible, as it may have their keys already.
    /// A slot that its primary has already lost always goes there, even if that member has enough slots or wants to leave:
    /// nobody else has the keys.
    pub(super) fn of_table(&self, table: &Table, leaving: &[NodeId]) -> Self {
        let (quotas, mut shares) = (shares_wanted(table, leaving), table.shares());
        let has_nobody = quotas.is_empty();
        let mut moves = Moves {
            unwanted: self.unwanted.clone(),
            since_ms: self.since_ms,
            has_nobody,
            ..Moves::default()
        };
        let of_leavers = leaving.iter().filter_map(|&id| table.number(id));
        for (run, _) in of_leavers.flat_map(|number| table.owned_by(number)) {
            for (run, to) in self.pinned.within(run) {
                let number = to.and_then(|id| table.number(id));
                if let Some(number) = number.filter(|number| quotas.contains_key(number)) {
                    *shares.entry(number).or_default() += run.len() as u16;
                    moves.pinned.set(run, to);
                }
            }
        }
        moves.to = moves.pinned.clone();
        let mut open = Vec::new();
        let unowned = table.slots.iter().filter(|(_, slot)| slot.primary.is_none());
        let unowned = unowned.map(|(run, slot)| (run, slot.next));
        let surplus = take(table, &quotas, SLOTS as u16, &self.unwanted).into_iter();
        let surplus = surplus.flat_map(|(run, _)| moves.pinned.within(run));
        let surplus = surplus.filter(|(_, to)| to.is_none()).map(|(run, _)| (run, None));
        for (run, next) in unowned.chain(surplus) {
            for (run, to) in self.to.within(run) {
                let mut kept = 0;
                if let Some(number) = to.and_then(|id| table.number(id)) {
                    let most = if next == Some(number) {
                        u16::MAX
                    } else {
                        lack(number, &shares, &quotas)
                    };
                    kept = most.min(run.len() as u16);
                    *shares.entry(number).or_default() += kept;
                }
                let rest = run.start + kept..run.end;
                moves.to.set(run.start..rest.start, to);
                open.extend((!rest.is_empty()).then_some(rest));
            }
        }
        for (run, number) in give(&open, &shares, &quotas) {
            moves.to.set(run, table.members.get(&number).map(|member| member.id));
        }
        moves
    }

    /// Returns the members whose slots have other next primaries than before.
    pub(super) fn changed(&self, before: &Moves, table: &Table) -> Vec<NodeId> {
        if self.to == before.to {
            return Vec::new();
        }
        let differs =
            |run: &Range<u16>| run.clone().any(|slot| self.to.get(slot) != before.to.get(slot));
        let owned = table.slots.iter().filter(|(run, _)| differs(run));
        let primaries = owned.filter_map(|(_, slot)| Some(table.members.get(&slot.primary?)?.id));
        primaries.collect()
    }

    /// Returns the slots that a member will lose.
    pub(super) fn of(&self, table: &Table, id: NodeId) -> Vec<Move> {
        let Some(number) = table.number(id) else { return Vec::new() };
        let owned = table.owned_by(number);
        let moves = owned.flat_map(|(run, _)| self.to.within(run));
        moves.filter_map(|(slots, to)| Some(Move { slots, to: to? })).collect()
    }

    /// Returns the planned primaries of unowned slots, as far as these are still members.
    pub(super) fn give(&self, free: &[Range<u16>], table: &Table) -> Vec<(Range<u16>, u16)> {
        let runs = free.iter().flat_map(|run| self.to.within(run.clone()));
        runs.filter_map(|(run, to)| Some((run, table.number(to?)?))).collect()
    }

    /// Returns whether a member still has to copy keys of slots that it will lose.
    pub(super) fn is_copying(
        &self,
        table: &Table,
        is_copied: impl Fn(u16, NodeId) -> bool,
    ) -> bool {
        table.slots.iter().any(|(run, slot)| {
            let from = slot.primary.and_then(|number| table.members.get(&number));
            from.is_some_and(|from| {
                let mut moving = self.to.within(run).filter(|(_, to)| to.is_some());
                moving.any(|(mut slots, _)| slots.any(|slot| !is_copied(slot, from.id)))
            })
        })
    }

    /// Returns whether a slot can be taken from its primary, because the keys are copied or will not be.
    pub(super) fn is_copied(&self, slot: u16, from: &Peer, now_ms: u64) -> bool {
        if !from.was_heard() {
            // After a start of the leader, the primary still has to report what it has copied.
            return false;
        }
        let Some(copied) = &from.heartbeat.copied else { return true };
        // The primary does not know the next primary yet.
        let Some(to) = self.to.get(slot) else { return self.has_nobody };
        let is_stalled = now_ms >= from.copied_ms.max(self.since_ms) + COPY_STALL_MS;
        is_stalled || copied.slots.iter().any(|done| done.to == to && done.slots.contains(&slot))
    }
}

#[cfg(test)]
mod tests {
    use super::super::super::table::Member;
    use super::*;

    /// Otherwise a next primary would need memory for the copies of both plans.
    #[test]
    fn a_join_during_a_drain_redirects_slots_only_to_the_new_node() {
        let id = |number| NodeId([number; 20]);
        let member =
            |number, capacity| Member { id: id(number), address: "h:1".to_owned(), capacity };
        let mut table = Table::default();
        for (number, run) in (0..).zip([0..5462, 5462..10923, 10923..16384]) {
            let primary = table.admit(member(number, 10));
            table.set_primary(run, Some(primary));
        }
        let before = Moves::default().of_table(&table, &[id(0)]);
        table.admit(member(3, 3));
        let after = before.of_table(&table, &[id(0)]);
        for slot in 0..5462 {
            assert!(
                [before.next_primary(slot), Some(id(3))].contains(&after.next_primary(slot)),
                "{slot}"
            );
        }
    }
}
