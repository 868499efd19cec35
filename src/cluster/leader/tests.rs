//! The leader's answers to single messages. `cluster/simulation.rs` tests the interplay.

use super::super::NODES_MAX;
use super::super::ports::{Port, Ports};
use super::super::rules::{DEBOUNCE_MAX_MS, DEBOUNCE_MS, LEASE_MS, MARGIN_MS, STEP_SLOTS};
use super::super::status::MemberStatus;
use super::super::table::{Member, NodeId, Table};
use super::*;
use crate::cluster::protocol::message::{Copied, Grant, Heartbeat, Role};
use std::ops::Range;

mod conversion;
mod departures;
mod handover;
mod pauses;
mod standbys;
mod stops;
mod succession;

/// The share of a node that joins two others.
const THIRD: u16 = 5461;
/// When the leader begins to grant leases. It starts at 0.
const BEGIN: u64 = LEASE_MS + MARGIN_MS;

fn id(number: u8) -> NodeId {
    NodeId([number; 20])
}

/// A table in which node 1 owns all slots.
fn with_one_primary() -> Table {
    let mut table = Table { epoch: 5, ..Table::default() };
    let number = table.admit(Member { id: id(1), address: "h:1".to_owned(), capacity: 1 << 30 });
    table.set_primary(0..16384, Some(number));
    table.begin_tenure(number, (1, false, false), 0);
    table
}

/// A leader with a disk that works, and takes no time.
struct Tester {
    leader: Leader<FileController>,
    beats: u64,
}

impl Tester {
    fn new(table: Table) -> Self {
        let mut leader = Leader::new(FileController::with_table(table, 0), STEP_SLOTS, 0);
        // Slots wait for a silent node only until its lease has ended.
        leader.set_timeouts(0, 0);
        Tester { leader, beats: 0 }
    }

    /// Creates one with members 1 and 2 that have leases, at [`BEGIN`].
    fn with_two() -> Self {
        let mut tester = Tester::new(Table::default());
        for time in [BEGIN - 1100, BEGIN] {
            tester.beat_all(time, 1..3);
        }
        tester.write(BEGIN);
        tester.confirm_all(BEGIN, 1..3);
        assert_eq!(tester.table().shares().into_values().collect::<Vec<_>>(), [8192, 8192]);
        tester
    }

    fn table(&mut self) -> &Table {
        self.leader.decider().table()
    }

    /// Performs all pending writes.
    fn write(&mut self, now_ms: u64) -> Vec<Action> {
        let mut actions = self.leader.tick(now_ms);
        while self.leader.decider().next_to_write().is_some() {
            self.leader.decider().written(true);
            actions.extend(self.leader.tick(now_ms));
        }
        actions
    }

    fn heartbeat(&mut self, node: u8, sent_ms: u64) -> Heartbeat {
        self.beats += 1;
        Heartbeat {
            id: id(node),
            incarnation: 1,
            beat: self.beats,
            role: Role::Node,
            address: "h:1".to_owned(),
            capacity: 1 << 30,
            sent_ms,
            epoch: 0,
            seen: 0,
            sweeping: false,
            leaving: false,
            lease_ms: 0,
            copied: None,
            voter: None,
        }
    }

    fn beat_with(
        &mut self,
        now_ms: u64,
        node: u8,
        change: impl Fn(&mut Heartbeat),
    ) -> Option<Grant> {
        let mut heartbeat = self.heartbeat(node, now_ms);
        change(&mut heartbeat);
        granted(self.leader.heard(now_ms, heartbeat, Default::default()))
    }

    fn beat(&mut self, now_ms: u64, node: u8) -> Option<Grant> {
        self.beat_with(now_ms, node, |_| ())
    }

    fn beat_all(&mut self, now_ms: u64, nodes: Range<u8>) {
        nodes.for_each(|node| drop(self.beat(now_ms, node)));
    }

    /// Sends heartbeats of nodes that have the current table.
    fn confirm_all(&mut self, now_ms: u64, nodes: Range<u8>) {
        let epoch = self.table().epoch;
        nodes.for_each(|node| drop(self.beat_with(now_ms, node, |it| it.epoch = epoch)));
    }

    /// Creates one with a third member, for which the others have copied nothing yet, and returns the time.
    fn with_a_third() -> (Self, u64) {
        let mut tester = Tester::with_two();
        tester.beat(BEGIN + 10, 3);
        let joined = BEGIN + 10 + DEBOUNCE_MS;
        for now in [BEGIN + 20, joined] {
            assert_eq!([1, 2].map(|node| tester.copy(now, node, false)), [0, 0]);
        }
        assert_eq!(tester.table().members.len(), 3);
        tester.confirm_all(joined, 3..4);
        (tester, joined)
    }

    /// Sends a heartbeat of a node that has copied all slots that it is to lose, or none. Returns the number of slots
    /// that were taken from their primaries.
    fn copy(&mut self, now: u64, node: u8, is_ready: bool) -> usize {
        let (table, id) = (self.table().clone(), id(node));
        let slots = if is_ready { self.leader.moves.of(&table, id) } else { Vec::new() };
        self.beat_with(now, node, |heartbeat| {
            heartbeat.epoch = table.epoch;
            let copied = Copied { slots: slots.clone(), steps: now, ..Copied::default() };
            heartbeat.copied = Some(Box::new(copied));
        });
        self.write(now);
        self.leader.releasing()
    }
}

fn granted(actions: Vec<Action>) -> Option<Grant> {
    actions.into_iter().find_map(|action| match action {
        Action::Grant(_, grant) => Some(grant),
        _ => None,
    })
}

#[test]
fn a_start_waits_for_the_leases_of_the_last_life() {
    let mut tester = Tester::new(Table::default());
    assert_eq!(tester.beat(BEGIN - 1, 1), None);
    let news = tester.leader.tick(BEGIN);
    assert_eq!(news, [Action::News(id(1), 0)]);
    let grant = tester.beat(BEGIN + 10, 1).unwrap();
    assert_eq!((grant.sent_ms, grant.lease_ms, grant.incarnation), (BEGIN + 10, LEASE_MS, 1));
    // Coordinators get their answer at once, without a lease.
    let coordinator = |heartbeat: &mut Heartbeat| heartbeat.role = Role::Coordinator;
    assert_eq!(Tester::new(Table::default()).beat_with(1, 3, coordinator).unwrap().lease_ms, 0);
}

#[test]
fn joins_wait_for_others() {
    let mut tester = Tester::with_two();
    let joins: Vec<u64> = (0..8).map(|n| BEGIN + 10 + n * 400).collect();
    for (node, &time) in (3..).zip(&joins) {
        tester.beat_all(time, 1..node + 1);
        tester.write(time);
        let count = tester.table().members.len();
        assert_eq!(count > 2, time >= joins[0] + DEBOUNCE_MAX_MS, "{count} members at {time}");
    }
    let mut tester = Tester::with_two();
    tester.beat(BEGIN + 10, 3);
    tester.write(BEGIN + 9 + DEBOUNCE_MS);
    assert_eq!(tester.table().members.len(), 2);
    tester.write(BEGIN + 10 + DEBOUNCE_MS);
    assert_eq!(tester.table().members.len(), 3);
}

#[test]
fn a_slot_moves_when_it_was_given_up() {
    let mut tester = Tester::with_two();
    let now = BEGIN + 10 + DEBOUNCE_MS;
    (BEGIN + 10..=now).step_by(200).for_each(|now| tester.confirm_all(now, 1..4));
    let actions = tester.write(now);
    assert!(actions.iter().any(|action| matches!(action, Action::News(..))));
    assert_eq!(tester.leader.releasing(), usize::from(THIRD));
    let epoch = tester.table().epoch;
    // Only heartbeats with the table's epoch count.
    tester.beat_with(now + 100, 1, |heartbeat| heartbeat.epoch = epoch - 1);
    tester.beat_with(now + 100, 2, |heartbeat| heartbeat.epoch = epoch - 1);
    tester.write(now + 100);
    assert_eq!((tester.leader.releasing(), tester.table().shares()[&2]), (THIRD.into(), 0));
    (1..3).for_each(|node| {
        drop(tester.beat_with(now + 200, node, |heartbeat| heartbeat.epoch = epoch))
    });
    tester.write(now + 200);
    assert_eq!(tester.table().shares()[&2], THIRD);
}

#[test]
fn members_that_copy_keys_at_the_same_time_lose_their_slots_together() {
    // Node 2 is ready 40 ms after node 1, or not at all.
    for is_second_ready in [true, false] {
        let (mut tester, joined) = Tester::with_a_third();
        let ready = joined + 100;
        assert_eq!(tester.copy(ready, 1, true), 0);
        let together = tester.copy(ready + 40, 2, is_second_ready);
        assert_eq!(together, if is_second_ready { THIRD.into() } else { 0 });
        tester.write(ready + STEP_MS - 1);
        assert_eq!(tester.leader.releasing(), together);
        tester.write(ready + STEP_MS);
        assert!(tester.leader.releasing() >= usize::from(THIRD / 2));
    }
}

#[test]
fn a_lost_nodes_slots_move_when_its_lease_has_surely_ended() {
    let mut tester = Tester::with_two();
    let sent = |tester: &mut Tester, now| drop(tester.beat(now, 1));
    tester.leader.closed(BEGIN + 1, id(2));
    // Coordinators are informed at once.
    let grant =
        tester.beat_with(BEGIN + 2, 9, |heartbeat| heartbeat.role = Role::Coordinator).unwrap();
    assert_eq!(grant.down, [id(2)]);
    (1..=17).for_each(|n| sent(&mut tester, BEGIN + n * 99));
    tester.write(BEGIN + LEASE_MS + MARGIN_MS - 1);
    assert_eq!(tester.table().members.len(), 2);
    tester.write(BEGIN + LEASE_MS + MARGIN_MS);
    assert_eq!(tester.table().shares(), [(0, 16384)].into());
    // The node returns as a new one.
    let grant = tester.beat(BEGIN + LEASE_MS + MARGIN_MS + 1, 2).unwrap();
    assert_eq!((grant.lease_ms, grant.update.unwrap().epoch()), (LEASE_MS, tester.table().epoch));
}

#[test]
fn who_loses_slots_gets_no_lease_while_that_is_decided() {
    let mut tester = Tester::with_two();
    let end = BEGIN + LEASE_MS + MARGIN_MS;
    (1..=17).for_each(|n| drop(tester.beat(BEGIN + n * 99, 1)));
    tester.leader.tick(end);
    assert_eq!(tester.leader.decider().next_to_write().unwrap().members.len(), 1);
    assert_eq!(tester.beat(end + 1, 2), None);
    assert!(tester.beat(end + 1, 1).is_some());
    tester.leader.decider().written(false);
    tester.leader.tick(end + 2);
    assert_eq!(tester.beat(end + 3, 2).unwrap().epoch, tester.table().epoch, "it is here again");
}

#[test]
fn a_new_life_gets_a_lease_when_that_of_the_last_one_has_ended() {
    let mut tester = Tester::with_two();
    let reborn = |heartbeat: &mut Heartbeat| heartbeat.incarnation = 2;
    assert_eq!(tester.beat_with(BEGIN + 100, 1, reborn).unwrap().lease_ms, 0);
    tester.write(BEGIN + 100);
    assert_eq!(tester.beat(BEGIN + 200, 1), None, "the last life is over");
    assert_eq!(tester.beat_with(BEGIN + LEASE_MS + MARGIN_MS - 1, 1, reborn), None);
    assert_eq!(
        tester.beat_with(BEGIN + LEASE_MS + MARGIN_MS, 1, reborn).unwrap().lease_ms,
        LEASE_MS
    );
}

#[test]
fn a_copy_of_a_node_gets_no_lease_while_the_node_has_one() {
    let mut tester = Tester::with_two();
    let copy = |heartbeat: &mut Heartbeat| {
        (heartbeat.incarnation, heartbeat.address) = (2, "h:2".to_owned());
    };
    let mut now = BEGIN;
    for _ in 0..8 {
        now += 500;
        assert_eq!(tester.beat_with(now, 1, copy), None);
        let mut heartbeat = tester.heartbeat(1, now);
        copy(&mut heartbeat);
        assert_eq!(tester.leader.id_holder(now, &heartbeat).as_deref(), Some("h:1"));
        assert!(tester.beat(now, 1).is_some(), "the node keeps its lease");
        tester.beat(now, 2);
        tester.write(now);
    }
    assert_eq!(tester.leader.peers()[&id(1)].heartbeat.address, "h:1");
    // The node has moved there if it is silent at its old address.
    for time in (now..now + LEASE_MS + MARGIN_MS).step_by(50) {
        tester.beat(time, 2);
        tester.write(time);
    }
    assert_eq!(tester.beat_with(now + LEASE_MS + MARGIN_MS - 1, 1, copy), None);
    assert!(tester.beat_with(now + LEASE_MS + MARGIN_MS, 1, copy).is_some());
}

#[test]
fn a_started_leader_knows_a_member_by_its_address_in_the_table() {
    let mut tester = Tester::new(with_one_primary());
    let copy = |heartbeat: &mut Heartbeat| {
        (heartbeat.incarnation, heartbeat.address) = (2, "h:2".to_owned());
    };
    let heard = |tester: &Tester| tester.leader.peers()[&id(1)].heartbeat.address.clone();
    // It may also be the member, which has moved.
    tester.beat_with(BEGIN - 1000, 1, copy);
    assert_eq!(heard(&tester), "h:2");
    tester.beat(BEGIN - 900, 1);
    tester.beat_with(BEGIN - 800, 1, copy);
    assert_eq!(heard(&tester), "h:1");
    assert_eq!(tester.beat_with(BEGIN, 1, copy), None);
    assert!(tester.beat(BEGIN, 1).is_some());
}

#[test]
fn what_comes_late_or_twice_is_not_heard() {
    let mut tester = Tester::with_two();
    let old = tester.heartbeat(1, BEGIN);
    let new = tester.heartbeat(1, BEGIN + 500);
    assert!(granted(tester.leader.heard(BEGIN + 500, new.clone(), Default::default())).is_some());
    assert_eq!(granted(tester.leader.heard(BEGIN + 510, old, Default::default())), None);
    assert_eq!(granted(tester.leader.heard(BEGIN + 520, new, Default::default())), None);
}

#[test]
fn refuses_to_go_on_with_an_old_file() {
    let mut tester = Tester::with_two();
    let epoch = tester.table().epoch;
    let file = tester.table().clone();
    // Members continue with the next tables, but the file does not.
    let mut tester = Tester::new(file);
    assert_eq!(tester.beat_with(10, 1, |heartbeat| heartbeat.epoch = epoch), None);
    let newer = Heartbeat { seen: epoch + 1, ..tester.heartbeat(2, 20) };
    assert_eq!(
        tester.leader.heard(20, newer, Default::default()),
        [Action::Refuse(id(2), epoch + 1)]
    );
    assert_eq!(tester.leader.refused(), Some((id(2), epoch + 1)));
    assert_eq!(tester.beat(BEGIN + 10, 1), None);
    assert_eq!(tester.write(BEGIN + 20), []);
}

#[test]
fn a_table_stays_valid_when_another_leader_appears() {
    assert!(!Tester::new(Table::default()).leader.has_valid_table(), "it has decided nothing");
    let mut tester = Tester::with_two();
    let (file, foreign) = (tester.table().clone(), tester.table().epoch + 1000);
    assert!(tester.leader.has_valid_table());
    // A node of the other leader joins.
    tester.beat_with(BEGIN + 10, 3, |heartbeat| heartbeat.epoch = foreign);
    assert!(tester.leader.refused().is_some() && tester.leader.has_valid_table());
    // A leader that hears this before it has granted anything may have an old file.
    let mut tester = Tester::new(file);
    assert!(tester.leader.has_valid_table());
    tester.beat_with(10, 1, |heartbeat| heartbeat.epoch = foreign);
    assert!(tester.leader.refused().is_some() && !tester.leader.has_valid_table());
}

#[test]
fn a_node_that_restarts_at_another_address_keeps_its_slots() {
    let mut tester = Tester::with_two();
    tester.leader.closed(BEGIN + 1, id(1));
    for now in (BEGIN + 100..BEGIN + 2500).step_by(100) {
        let grant = tester.beat_with(now, 1, |heartbeat| {
            (heartbeat.incarnation, heartbeat.address) = (2, "h:9".to_owned());
        });
        assert_eq!(
            grant.is_some_and(|it| it.lease_ms > 0),
            now >= BEGIN + LEASE_MS + MARGIN_MS,
            "{now}"
        );
        tester.beat(now, 2);
        tester.write(now);
    }
    assert_eq!(tester.table().shares(), [(0, 8192), (1, 8192)].into());
    assert_eq!(tester.table().member(id(1)).unwrap().address, "h:9");
}

#[test]
fn a_member_of_a_full_table_can_move_to_another_address() {
    let mut table = with_one_primary();
    for number in 1..NODES_MAX as u64 {
        let mut id = NodeId::default();
        id.0[..8].copy_from_slice(&number.to_be_bytes());
        let number = table.admit(Member { id, address: "h:1".to_owned(), capacity: 1 });
        table.begin_tenure(number, (1, false, false), 0);
    }
    let mut tester = Tester::new(table);
    for now in (0..BEGIN + 400).step_by(400) {
        tester.beat_with(now, 1, |heartbeat| heartbeat.address = "h:9".to_owned());
        tester.write(now);
    }
    assert_eq!(tester.table().member(id(1)).unwrap().address, "h:9");
}

#[test]
fn a_node_joins_once_its_port_for_clients_is_open() {
    let (mut tester, joined) = (Tester::with_two(), BEGIN + 10 + DEBOUNCE_MS);
    let mut ports = Ports::default();
    tester.beat(BEGIN + 10, 3);
    let newcomers = tester.leader.newcomers(BEGIN + 10);
    assert_eq!(newcomers, [(id(3), "h:1".to_owned())]);
    ports.set_nodes(newcomers);
    // Returns the number of members, and how many nodes are about to join.
    let mut look = |now_ms: u64, port: Port| {
        ports.note(id(3), "h:1", port);
        tester.leader.set_ports(now_ms, Some(ports.clone()));
        tester.beat_all(now_ms, 1..4);
        tester.write(now_ms);
        let status = tester.leader.status(now_ms, id(9));
        let problems = status.members.iter().filter_map(MemberStatus::join_problem).count();
        assert_eq!(problems, usize::from(status.joining == 0 && tester.table().members.len() == 2));
        (tester.table().members.len(), status.joining)
    };
    assert_eq!(look(joined, Port::Untried), (2, 1));
    assert_eq!(look(joined, Port::Closed("refused".into())), (2, 0), "nobody waits for it");
    assert_eq!(look(joined, Port::Open), (2, 1), "other ports may open, too");
    assert_eq!(look(joined + DEBOUNCE_MS, Port::Open), (3, 0));
}

/// Confirms the leadership if that is needed. Returns the members that get a grant.
fn confirm(leader: &mut Leader<GroupController>, now_ms: u64) -> Option<Vec<NodeId>> {
    let number = leader.decider().take_confirmation()?;
    leader.decider().confirmed(number, true);
    let grants = leader.tick(now_ms).into_iter().filter_map(|action| match action {
        Action::Grant(id, _) => Some(id),
        _ => None,
    });
    Some(grants.collect())
}

#[test]
fn a_group_confirms_its_leader_once_for_several_heartbeats() {
    let (mut tester, group) = (Tester::new(Table::default()), with_one_primary());
    let mut leader = Leader::new(GroupController::with_table(group, 0), STEP_SLOTS, 0);
    let mut beat = |leader: &mut Leader<_>, now_ms, node, epoch| {
        let role = if node == 1 { Role::Node } else { Role::Coordinator };
        let heartbeat = Heartbeat { epoch, role, ..tester.heartbeat(node, now_ms) };
        leader.heard(now_ms, heartbeat, Default::default());
    };
    for now in (0..=BEGIN).step_by(TICK_MS as usize) {
        leader.tick(now);
        (1..4).for_each(|node| beat(&mut leader, now, node, 5));
        while confirm(&mut leader, now).is_some() {}
    }
    leader.tick(BEGIN + TICK_MS);
    assert!(confirm(&mut leader, BEGIN + TICK_MS).is_some(), "the last ones wait for a tick");
    let now = BEGIN + 2 * TICK_MS;
    beat(&mut leader, now, 1, 5);
    assert_eq!(confirm(&mut leader, now), Some(vec![id(1)]));
    (2..4).for_each(|node| beat(&mut leader, now + 1, node, 5));
    assert_eq!(confirm(&mut leader, now + 1), None, "it has just been confirmed");
    leader.tick(now + TICK_MS);
    assert_eq!(confirm(&mut leader, now + TICK_MS), Some(vec![id(2), id(3)]));
    beat(&mut leader, now + TICK_MS + 1, 2, 4);
    assert_eq!(confirm(&mut leader, now + TICK_MS + 1), Some(vec![id(2)]), "it lacks a table");
}
