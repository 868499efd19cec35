//! Calculates the next table: a pure function of the current one and the state of its members.

use super::super::SLOTS;
use super::super::table::{Epoch, Member, NodeId, Slot, Table};
use super::moves::{Moves, shares_wanted};
use crate::cluster::table::placement::{give, take};
use std::ops::Range;

/// Slots that were taken from a live member. They get no new primary until that member has given them up.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Release {
    pub(super) slots: Range<u16>,
    pub(super) from: NodeId,
    /// The epoch of the table that took them.
    pub(super) epoch: Epoch,
}

/// The input for the next table.
pub(super) struct Situation<'a> {
    /// The current table.
    pub(super) table: &'a Table,
    /// The epoch of the next table.
    pub(super) epoch: Epoch,
    /// Members that are lost, and whose leases have certainly expired.
    pub(super) lost: &'a [NodeId],
    /// Members that want to leave.
    pub(super) leaving: &'a [NodeId],
    /// Members that keep their slots, but do not serve them now.
    pub(super) absent: &'a [NodeId],
    /// New members, and members whose entries have changed.
    pub(super) joining: Vec<Member>,
    /// Slots that have not been given up yet.
    pub(super) releases: &'a [Release],
    /// The number of slots that may be taken from live members.
    pub(super) step: u16,
    /// The planned next primaries.
    pub(super) moves: &'a Moves,
    /// Whether a member can lose a slot, because its next primary has the keys.
    pub(super) is_copied: &'a dyn Fn(u16, NodeId) -> bool,
}

/// The next table.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) table: Table,
    /// The slots that it takes from live members.
    pub(super) releases: Vec<Release>,
    /// Whether it gives anybody slots that nobody had. Then it takes none: between two steps there is a time in which all slots
    /// have primaries, for requests that concern many of them.
    pub(super) gives: bool,
}

/// Returns the next table, if it differs from the current one.
///
/// Slots of lost members get their next primary in one step. Slots of live members need two tables: in the first, nobody
/// owns them; the second assigns them to their next primary after the last one has given them up.
pub(super) fn plan(situation: Situation<'_>) -> Option<Plan> {
    let Situation {
        table,
        epoch,
        lost,
        leaving,
        absent,
        joining,
        releases,
        step,
        moves,
        is_copied,
    } = situation;
    let mut next = Table { epoch, ..table.clone() };
    for number in lost.iter().filter_map(|&id| table.number(id)) {
        table.owned_by(number).for_each(|(run, _)| next.set_primary(run, None));
        next.dismiss(number);
    }
    for &id in leaving {
        let Some(number) = next.number(id) else { continue };
        // Slots on their way to it count, too: it already has their keys, and nobody else does.
        let mut slots = table.slots.iter().map(|(_, slot)| slot);
        let has_slots = slots.any(|slot| [slot.primary, slot.next].contains(&Some(number)));
        // A handover that a takeover interrupts may end with the slots given back to it.
        let is_awaited = table.givers().iter().any(|&(_, giver)| giver == number);
        if !has_slots && !is_awaited {
            next.dismiss(number);
        }
    }
    for member in joining {
        match next.number(member.id) {
            Some(number) => drop(next.members.insert(number, member)),
            None => drop(next.admit(member)),
        }
    }
    let quotas = shares_wanted(&next, leaving);
    let mut gives = false;
    for (run, to) in moves.give(&free(&next, releases), &next) {
        // An absent member gets only the slots whose keys it has.
        let is_absent = next.members.get(&to).is_some_and(|member| absent.contains(&member.id));
        let its = table.slots.within(run).filter(|(_, slot)| !is_absent || slot.next == Some(to));
        for (run, _) in its {
            next.set_primary(run, Some(to));
            gives = true;
        }
    }
    let of_present = shares_wanted(&next, &[leaving, absent].concat());
    let wanted = if of_present.is_empty() { &quotas } else { &of_present };
    for (run, to) in give(&free(&next, releases), &next.shares(), wanted) {
        next.set_primary(run, Some(to));
        gives = true;
    }
    let step = if gives { 0 } else { step };
    let mut taken: Vec<Release> = Vec::new();
    let mut left = step;
    // Do not take slots back that this very table assigns.
    let before = next.slots.clone();
    let may_go = |slot: u16, from| before.get(slot).since < epoch && is_copied(slot, from);
    let most = if step == 0 { 0 } else { SLOTS as u16 };
    for (slots, from) in take(&next, &quotas, most, &moves.unwanted) {
        let Some(from) = next.members.get(&from).map(|member| member.id) else { continue };
        // From the end, so that runs stay long.
        for slot in slots.rev().filter(|&slot| may_go(slot, from)).take(left.into()) {
            left -= 1;
            let to = moves.next_primary(slot).and_then(|id| next.number(id));
            next.take(slot..slot + 1, to);
            match taken.last_mut() {
                Some(last) if last.from == from && last.slots.start == slot + 1 => {
                    last.slots.start = slot
                }
                _ => taken.push(Release { slots: slot..slot + 1, from, epoch }),
            }
        }
    }
    let is_new = (&next.members, &next.slots, &next.failover_state)
        != (&table.members, &table.slots, &table.failover_state);
    is_new.then_some(Plan { table: next, releases: taken, gives })
}

/// Returns the slots without a primary that nobody has to give up first.
pub(super) fn free(table: &Table, releases: &[Release]) -> Vec<Range<u16>> {
    let mut free = table.slots.clone();
    for release in releases {
        // Any primary will do to exclude the slots.
        free.set(release.slots.clone(), Slot { primary: Some(0), since: 0, after: 0, next: None });
    }
    free.iter().filter(|(_, slot)| slot.primary.is_none()).map(|(run, _)| run).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::LazyLock;

    static NOWHERE: LazyLock<Moves> = LazyLock::new(Moves::default);

    fn id(number: u8) -> NodeId {
        NodeId([number; 20])
    }

    fn member(number: u8) -> Member {
        Member { id: id(number), address: "h:1".to_owned(), capacity: 1 }
    }

    fn quiet<'a>(table: &'a Table) -> Situation<'a> {
        let epoch = table.epoch + 1;
        Situation {
            table,
            epoch,
            lost: &[],
            absent: &[],
            leaving: &[],
            joining: vec![],
            releases: &[],
            step: 1024,
            moves: &NOWHERE,
            is_copied: &|_, _| true,
        }
    }

    /// Two members with all slots.
    fn two() -> Table {
        let table = Table::default();
        plan(Situation { joining: vec![member(0), member(1)], ..quiet(&table) }).unwrap().table
    }

    #[test]
    fn nothing_changes_without_a_reason() {
        let table = two();
        assert_eq!(table.shares().into_values().collect::<Vec<_>>(), [8192, 8192]);
        assert!(plan(quiet(&table)).is_none());
        assert!(plan(quiet(&Table::default())).is_none());
    }

    #[test]
    fn a_join_takes_slots_in_steps_and_gives_them_once_they_are_given_up() {
        let first = plan(Situation { joining: vec![member(2)], ..quiet(&two()) }).unwrap();
        assert_eq!(first.releases.iter().map(|release| release.slots.len()).sum::<usize>(), 1024);
        assert!(first.table.owned_by(2).next().is_none());
        let waiting = Situation { releases: &first.releases, step: 0, ..quiet(&first.table) };
        assert!(plan(waiting).is_none());
        let second = plan(quiet(&first.table)).unwrap();
        assert_eq!(second.table.shares()[&2], 1024);
        assert!(second.releases.is_empty());
        assert!(second.table.owned_by(2).all(|(_, slot)| slot.since == second.table.epoch));
    }

    #[test]
    fn a_lost_members_slots_have_new_primaries_at_once() {
        let plan = plan(Situation { lost: &[id(1)], step: 0, ..quiet(&two()) }).unwrap();
        assert_eq!(plan.table.shares(), [(0, 16384)].into());
        assert!(plan.releases.is_empty());
    }

    #[test]
    fn a_leaving_member_goes_when_others_have_its_slots() {
        let mut table = two();
        for _ in 0..8 {
            let mut taken = plan(Situation { leaving: &[id(1)], ..quiet(&table) }).unwrap();
            taken.table.note_givers(&table);
            assert!(taken.table.number(id(1)).is_some());
            let waiting = Situation {
                leaving: &[id(1)],
                releases: &taken.releases,
                step: 0,
                ..quiet(&taken.table)
            };
            assert!(plan(waiting).is_none());
            table = plan(Situation { leaving: &[id(1)], step: 0, ..quiet(&taken.table) })
                .unwrap()
                .table;
            table.note_givers(&taken.table);
        }
        table = plan(Situation { leaving: &[id(1)], ..quiet(&table) }).unwrap().table;
        assert_eq!(table.shares(), [(0, 16384)].into());
        // The last member can leave too.
        let taken = plan(Situation { leaving: &[id(0)], step: 16384, ..quiet(&table) }).unwrap();
        let last = plan(Situation { leaving: &[id(0)], ..quiet(&taken.table) }).unwrap().table;
        assert!(last.members.is_empty());
    }
}
