//! Exceptions from the plan by shares, so that a node that leaves keeps its progress and finds room for its keys. The
//! shares are restored by later moves.

use super::super::table::{NodeId, Table};
use super::Peer;
use super::moves::Moves;
use crate::cluster::migration::transfers::slots_of;
use crate::cluster::protocol::message::Move;
use crate::slot::SlotSet;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Plans the moves for a table, considering what the primaries report about their transfers, and who is `absent`.
pub(super) fn replan(
    last: &Moves,
    table: &Table,
    (leaving, absent): (&[NodeId], &[NodeId]),
    peers: &BTreeMap<NodeId, Peer>,
) -> Moves {
    let members = table.members.values().filter_map(|member| peers.get(&member.id));
    let (leavers, staying): (Vec<&Peer>, Vec<&Peer>) =
        members.partition(|peer| leaving.contains(&peer.heartbeat.id));
    let mut last = last.clone();
    last.unwanted = slots_of(staying.iter().flat_map(|peer| &peer.transfers.refused));
    let mut aborted = SlotSet::default();
    let mut owned = SlotSet::default();
    for number in leaving.iter().filter_map(|&id| table.number(id)) {
        table.owned_by(number).for_each(|(run, _)| owned.insert(run));
    }
    for begun in leavers.iter().flat_map(|peer| &peer.transfers.under_way) {
        // The report may be older than the plan. A new leader has no plan.
        let slots = last.not_planned_elsewhere(&slots_of([begun]).and(&owned), begun.to);
        if staying.iter().any(|peer| peer.heartbeat.id == begun.to) {
            last.pin(&slots, begun.to);
        } else {
            aborted.add(&slots);
        }
    }
    let mut moves = last.of_table(table, leaving);
    for from in leavers {
        if !aborted.is_empty() {
            avoid_newcomers(&mut moves, table, from, &staying, &aborted);
        }
        let failing = [&from.transfers.failing, absent].concat();
        if !from.transfers.refused.is_empty() || !failing.is_empty() {
            avoid_obstacles(&mut moves, table, from, (&staying, &failing));
        }
    }
    moves
}

/// Slots that were copied in vain, as their next primary has left, do not go to another node that has joined during the
/// drain. If nodes come and go faster than a batch is copied, none would ever arrive.
fn avoid_newcomers(
    moves: &mut Moves,
    table: &Table,
    from: &Peer,
    staying: &[&Peer],
    aborted: &SlotSet,
) {
    let Some(eldest) = staying.iter().min_by_key(|peer| peer.changed_ms) else { return };
    for planned in moves.of(table, from.heartbeat.id) {
        let to = staying.iter().find(|peer| peer.heartbeat.id == planned.to);
        let to = to.filter(|peer| peer.changed_ms < from.leaving_ms).unwrap_or(eldest);
        moves.pin(&slots_of([&planned]).and(aborted), to.heartbeat.id);
    }
}

/// Finds other next primaries for slots that do not fit into the planned ones, or cannot be copied there. A slot that fits
/// nowhere goes to the largest node, which can evict the most.
fn avoid_obstacles(
    moves: &mut Moves,
    table: &Table,
    from: &Peer,
    (staying, failing): (&[&Peer], &[NodeId]),
) {
    let transfers = &from.transfers;
    let (mut blocked, mut refused) = (SlotSet::default(), SlotSet::default());
    let planned = moves.of(table, from.heartbeat.id);
    for id in staying.iter().map(|peer| peer.heartbeat.id) {
        let slots = slots_of(planned.iter().filter(|Move { to, .. }| *to == id));
        refused.add(&slots.and(&transfers.refused_by(id)));
        if failing.contains(&id) {
            blocked.add(&slots);
        }
    }
    blocked.add(&refused);
    let mut able: Vec<_> = staying.iter().map(|peer| &peer.heartbeat).collect();
    able.sort_by_key(|node| Reverse(node.capacity));
    let failing: Vec<_> = able.extract_if(.., |node| failing.contains(&node.id)).collect();
    for node in &able {
        let slots = blocked.without(&transfers.refused_by(node.id));
        moves.pin(&slots, node.id);
        blocked = blocked.without(&slots);
    }
    refused = refused.and(&blocked);
    // A failure may pass.
    for node in failing {
        let slots = refused.without(&transfers.refused_by(node.id));
        moves.pin(&slots, node.id);
        refused = refused.without(&slots);
    }
    if let Some(largest) = able.first() {
        moves.pin(&refused, largest.id);
    }
}
