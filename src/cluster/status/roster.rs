//! Shows lost nodes as down for a while, although they have no slots any more and the leader may have forgotten
//! them. For display only.

use super::{MemberState, MemberStatus, Status};
use crate::cluster::protocol::message::Role;
use crate::cluster::slots::NODES_MAX;
use crate::cluster::table::{NodeId, Table};
use std::collections::{BTreeMap, BTreeSet};

/// The nodes that a leader has known.
#[derive(Default)]
pub(crate) struct Roster {
    /// The last known status of each node, and when it was last heard, by the leader's clock.
    nodes: BTreeMap<NodeId, (MemberStatus, u64)>,
    /// Members that are down, and whose address another one has had since. That one may be gone by now.
    replaced: BTreeSet<NodeId>,
}

impl Roster {
    /// Completes the status: adds recently lost nodes, and removes those that have left in order, were replaced at
    /// their address, or have been down for longer than `forget_ms`. Members of the table stay.
    pub(crate) fn fill_in(
        &mut self,
        now_ms: u64,
        table: &Table,
        forget_ms: u64,
        status: &mut Status,
    ) {
        for member in status.members.iter().filter(|member| member.role == Role::Node) {
            let heard_ms = member.heard_ms.map(|heard_ms| now_ms.saturating_sub(heard_ms));
            // For a node that has not been heard since this leader started: when it was first missed.
            let known_ms = self.nodes.get(&member.id).map(|&(_, heard_ms)| heard_ms);
            let heard_ms = heard_ms.or(known_ms).unwrap_or(now_ms);
            self.nodes.insert(member.id, (member.clone(), heard_ms));
        }
        let is_shown = |id: NodeId| status.members.iter().any(|member| member.id == id);
        let lost: Vec<MemberStatus> = self
            .nodes
            .values()
            .filter(|(node, _)| !is_shown(node.id))
            .map(|(node, heard_ms)| MemberStatus {
                state: MemberState::Down,
                slots: 0,
                share: None,
                heard_ms: Some(now_ms.saturating_sub(*heard_ms)),
                lease_ms: 0,
                is_connected: false,
                ..node.clone()
            })
            .collect();
        status.members.extend(lost);
        let down = status.members.iter().filter(|member| member.state == MemberState::Down);
        let replaced = down.filter(|one| {
            self.replaced.contains(&one.id) || self.is_replaced(one, &status.members)
        });
        self.replaced = replaced.map(|member| member.id).collect();
        // Nobody takes the slots of the last node, so it stays in the table when it leaves.
        let is_last = |member: &MemberStatus| member.is_leaving && table.members.len() == 1;
        status.members.retain(|member| {
            (table.number(member.id).is_some() && !is_last(member))
                || member.state != MemberState::Down
                || !self.is_over(now_ms, forget_ms, member)
        });
        let is_shown = |id: &NodeId| status.members.iter().any(|member| member.id == *id);
        self.nodes.retain(|id, _| is_shown(id));
        while self.nodes.len() > NODES_MAX {
            let oldest = self.nodes.iter().min_by_key(|(_, (_, heard_ms))| *heard_ms);
            let Some((&id, _)) = oldest else { break };
            self.nodes.remove(&id);
        }
    }

    /// Does not show these members any longer, if they are down.
    pub(crate) fn dismiss(&mut self, ids: impl Iterator<Item = NodeId>) {
        self.replaced.extend(ids);
    }

    /// Returns whether a later member has the address of one that is down.
    fn is_replaced(&self, member: &MemberStatus, all: &[MemberStatus]) -> bool {
        let heard_ms = |member: &MemberStatus| member.heard_ms.unwrap_or(u64::MAX);
        all.iter().any(|other| {
            let is_same_address = (other.role, &other.address) == (member.role, &member.address);
            let is_later = other.state != MemberState::Down
                || !self.replaced.contains(&other.id)
                    && (heard_ms(other), other.id) < (heard_ms(member), member.id);
            other.id != member.id && is_same_address && is_later
        })
    }

    /// Returns whether a member that is down need not be shown any longer.
    fn is_over(&self, now_ms: u64, forget_ms: u64, member: &MemberStatus) -> bool {
        let is_old = self
            .nodes
            .get(&member.id)
            .is_some_and(|(_, heard_ms)| now_ms.saturating_sub(*heard_ms) >= forget_ms);
        member.is_leaving || self.replaced.contains(&member.id) || is_old
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::table::Member;

    const FORGET_MS: u64 = 900_000;

    fn id(number: u8) -> NodeId {
        NodeId([number; 20])
    }

    fn node(number: u8, address: &str, state: MemberState, heard_ms: u64) -> MemberStatus {
        MemberStatus {
            id: id(number),
            role: Role::Node,
            address: address.to_owned(),
            is_leader: false,
            state,
            epoch: 3,
            capacity: 1 << 20,
            slots: 10,
            heard_ms: Some(heard_ms),
            lease_ms: 1000,
            is_connected: state != MemberState::Down,
            is_leaving: false,
            copied_percent: None,
            copy_failure: None,
            lost_slots: 0,
            cannot_vote: false,
            share: None,
            closed_port: None,
        }
    }

    fn table(numbers: &[u8]) -> Table {
        let mut table = Table::default();
        for &number in numbers {
            table.admit(Member { id: id(number), address: "h:1".to_owned(), capacity: 1 });
        }
        table
    }

    /// Returns the displayed members: the number of each, its state, and the time since it was heard.
    fn shown(
        roster: &mut Roster,
        now_ms: u64,
        table: &Table,
        members: &[MemberStatus],
    ) -> Vec<(u8, MemberState, u64)> {
        let mut status = Status { members: members.to_vec(), ..Status::default() };
        roster.fill_in(now_ms, table, FORGET_MS, &mut status);
        let row = |member: &MemberStatus| (member.id.0[0], member.state, member.heard_ms.unwrap());
        status.members.iter().map(row).collect()
    }

    #[test]
    fn a_lost_node_is_down_for_a_while() {
        use MemberState::{Down, Up};
        let (mut roster, one) = (Roster::default(), node(1, "h:1", Up, 0));
        let two = |state, heard_ms| node(2, "h:2", state, heard_ms);
        let both = table(&[1, 2]);
        assert_eq!(shown(&mut roster, 1000, &both, &[one.clone(), two(Up, 0)]).len(), 2);
        let members = [one.clone(), two(Down, 500)];
        assert_eq!(shown(&mut roster, 1500, &both, &members)[1], (2, Down, 500));
        // The leader has forgotten node 2.
        let (left, one) = (table(&[1]), [one]);
        assert_eq!(shown(&mut roster, 61_000, &left, &one), [(1, Up, 0), (2, Down, 60_000)]);
        let last_ms = 1000 + FORGET_MS;
        assert_eq!(shown(&mut roster, last_ms - 1, &left, &one).len(), 2);
        assert_eq!(shown(&mut roster, last_ms, &left, &one), [(1, Up, 0)]);
        assert_eq!(shown(&mut roster, last_ms - 1, &left, &one), [(1, Up, 0)], "it is forgotten");
    }

    #[test]
    fn it_may_come_back_or_be_replaced() {
        use MemberState::{Down, Joining, Up};
        let mut roster = Roster::default();
        let none = table(&[]);
        shown(&mut roster, 0, &none, &[node(1, "h:1", Up, 0)]);
        assert_eq!(shown(&mut roster, 5000, &none, &[]), [(1, Down, 5000)]);
        assert_eq!(shown(&mut roster, 6000, &none, &[node(1, "h:1", Up, 0)]), [(1, Up, 0)]);
        // A node at another address does not affect it; one at its own address replaces it.
        let other = node(2, "h:2", Joining, 0);
        assert_eq!(
            shown(&mut roster, 7000, &none, std::slice::from_ref(&other)),
            [(2, Joining, 0), (1, Down, 1000)]
        );
        let same = node(3, "h:1", Joining, 0);
        assert_eq!(
            shown(&mut roster, 8000, &none, &[other.clone(), same]),
            [(2, Joining, 0), (3, Joining, 0)]
        );
        // When the replacement is lost too, the address still has one row.
        assert_eq!(shown(&mut roster, 9000, &none, &[other]), [(2, Joining, 0), (3, Down, 1000)]);
    }

    #[test]
    fn replaced_nodes_that_both_went_have_one_row() {
        use MemberState::Down;
        let (old, new) = (node(1, "h:1", Down, 3000), node(2, "h:1", Down, 2000));
        let none = table(&[]);
        let rows = shown(&mut Roster::default(), 5000, &none, &[old.clone(), new.clone()]);
        assert_eq!(rows, [(2, Down, 2000)]);
        // A node with slots is a member, and shown.
        assert_eq!(shown(&mut Roster::default(), 5000, &table(&[1]), &[old, new]).len(), 2);
    }

    #[test]
    fn who_leaves_in_order_is_gone() {
        let mut roster = Roster::default();
        let leaving = MemberStatus { is_leaving: true, ..node(1, "h:1", MemberState::Leaving, 0) };
        assert_eq!(shown(&mut roster, 0, &table(&[1]), &[leaving]).len(), 1);
        assert_eq!(shown(&mut roster, 100, &table(&[]), &[]), []);
        // The last node still has its slots, because nobody takes them.
        let last = MemberStatus { is_leaving: true, ..node(1, "h:1", MemberState::Down, 500) };
        assert_eq!(shown(&mut roster, 0, &table(&[1]), std::slice::from_ref(&last)), []);
        let crashed = MemberStatus { is_leaving: false, ..last };
        assert_eq!(shown(&mut roster, 0, &table(&[1]), &[crashed]).len(), 1);
    }

    #[test]
    fn only_so_many_are_kept() {
        let mut roster = Roster::default();
        for number in 0..NODES_MAX as u64 + 50 {
            let mut lost = node(1, &format!("h:{number}"), MemberState::Down, 0);
            lost.id.0[..8].copy_from_slice(&number.to_be_bytes());
            shown(&mut roster, number, &table(&[]), &[lost]);
        }
        assert_eq!(roster.nodes.len(), NODES_MAX);
    }
}
