//! The first decisions of a newly elected leader.

use super::super::super::table::Member;
use super::*;
use crate::cluster::protocol::message::{Copied, Move};

/// A table of members 1 and 2, each with half of the slots.
fn table() -> Table {
    Tester::with_two().table().clone()
}

/// A leader that is elected at 10 s, and received these heartbeats half a second before.
fn elected(table: Table, heard: &[(u8, Epoch)]) -> Tester {
    let mut tester = Tester::new(Table::default());
    let heartbeat =
        |&(node, epoch): &(u8, Epoch)| (Heartbeat { epoch, ..tester.heartbeat(node, 9500) }, 9500);
    let heard: Vec<(Heartbeat, u64)> = heard.iter().map(heartbeat).collect();
    let decider = FileController::with_table(table, 0);
    tester.leader = Leader::succeed(decider, STEP_SLOTS, 10_000, heard);
    tester
}

#[test]
fn primaries_have_leases_at_once() {
    let table = table();
    let epoch = table.epoch;
    let mut tester = elected(table, &[(1, epoch)]);
    let news = tester.leader.tick(10_000);
    assert!(
        news.contains(&Action::News(id(1), epoch)) && news.contains(&Action::News(id(2), epoch))
    );
    // It does not matter if the node was heard before: a node with a table has had a lease since it started.
    for node in [1, 2] {
        let grant = tester.beat_with(10_010, node, |heartbeat| heartbeat.epoch = epoch).unwrap();
        assert_eq!(grant.lease_ms, LEASE_MS);
    }
    // Another incarnation of the node may still hold a lease.
    let restarted = |heartbeat: &mut Heartbeat| heartbeat.incarnation = 2;
    assert_eq!(tester.beat_with(10_020, 1, restarted).unwrap().lease_ms, 0);
    tester.write(10_020);
    assert_eq!(tester.beat_with(10_030, 1, restarted), None);
}

#[test]
fn slots_move_when_older_leases_have_ended() {
    let table = table();
    let epoch = table.epoch;
    let mut tester = elected(table, &[(1, epoch), (2, epoch)]);
    // Node 2 is lost.
    for time in (10_000..10_000 + BEGIN).step_by(50) {
        tester.beat_with(time, 1, |heartbeat| heartbeat.epoch = epoch);
        tester.write(time);
        assert_eq!(tester.table().epoch, epoch, "at {time}");
    }
    tester.write(10_000 + BEGIN);
    assert_eq!(tester.table().shares(), [(0, 16384)].into());
}

#[test]
fn slots_between_two_primaries_wait_for_the_last_one() {
    let before = table();
    let mut table = Table { epoch: before.epoch + 1, ..before.clone() };
    table.set_primary(9000..9100, None);
    table.note_givers(&before);
    let epoch = table.epoch;
    let mut tester = elected(table, &[(1, epoch), (2, before.epoch)]);
    assert_eq!(tester.leader.releasing(), 100);
    let beat_all = |tester: &mut Tester, time, second| {
        tester.beat_with(time, 1, |heartbeat| heartbeat.epoch = epoch);
        tester.beat_with(time, 2, |heartbeat| heartbeat.epoch = second);
        tester.write(time);
    };
    for time in (10_000..14_000).step_by(500) {
        beat_all(&mut tester, time, before.epoch);
    }
    assert_eq!(tester.table().epoch, epoch, "node 2 may still serve them");
    beat_all(&mut tester, 14_000, epoch);
    assert!(tester.table().slots.iter().all(|(_, slot)| slot.primary.is_some()));
}

#[test]
fn slots_that_their_primary_has_given_up_do_not_wait() {
    let before = table();
    let mut table = Table { epoch: before.epoch + 1, ..before.clone() };
    table.set_primary(0..100, None);
    table.note_givers(&before);
    let epoch = table.epoch;
    let mut tester = elected(table, &[(1, epoch), (2, epoch)]);
    tester.confirm_all(10_050, 1..2);
    tester.write(10_050);
    assert_eq!(tester.table().epoch, epoch + 1);
    assert!(tester.table().slots.iter().all(|(_, slot)| slot.primary.is_some()));
}

#[test]
fn slots_go_where_their_keys_are() {
    let mut table = table();
    table.epoch += 1;
    for node in [3, 4] {
        let address = format!("h:{node}");
        let number = table.admit(Member { id: id(node), address, capacity: 1 << 30 });
        table.begin_tenure(number, (1, false, false), 0);
    }
    let number = table.number(id(4));
    // Nobody owns the first slots, and node 1 has copied the next ones.
    table.take(0..100, number);
    let epoch = table.epoch;
    let mut tester = Tester::new(Table::default());
    let copied = |slots: Range<u16>| {
        let slots = vec![Move { slots, to: id(3) }];
        Some(Box::new(Copied { slots, steps: 1, ..Copied::default() }))
    };
    let planned = Moves::begun(&table).of_table(&table, &[]).of(&table, id(1));
    let slots = planned[0].slots.clone();
    assert_eq!(planned[0].to, id(4), "without the keys it would be another one");
    let heard = Heartbeat { epoch, copied: copied(slots.clone()), ..tester.heartbeat(1, 9500) };
    let decider = FileController::with_table(table, 0);
    tester.leader = Leader::succeed(decider, STEP_SLOTS, 10_000, [(heard, 9500)]);
    let grant = tester.beat_with(10_010, 1, |heartbeat| heartbeat.epoch = epoch).unwrap();
    assert_eq!(grant.moves, [Move { slots, to: id(3) }]);
    for time in (10_500..10_000 + BEGIN + 500).step_by(500) {
        for node in 1..5 {
            tester.beat_with(time, node, |heartbeat| heartbeat.epoch = epoch);
        }
        tester.write(time);
    }
    let mut runs = tester.table().slots.within(0..100);
    assert!(runs.all(|(_, slot)| slot.primary == number && slot.primary.is_some()));
}

#[test]
fn the_last_heartbeat_of_a_former_primary_does_not_redirect_slots() {
    let mut table = table();
    for node in [3, 4] {
        table.admit(Member { id: id(node), address: format!("h:{node}"), capacity: 1 << 30 });
    }
    table.take(0..100, table.number(id(4)));
    let slots = vec![Move { slots: 0..100, to: id(3) }];
    let copied = Some(Box::new(Copied { slots, ..Copied::default() }));
    let heard = Heartbeat { copied, ..Tester::new(Table::default()).heartbeat(9, 0) };
    let leader =
        Leader::succeed(FileController::with_table(table, 0), STEP_SLOTS, 10_000, [(heard, 0)]);
    assert_eq!(leader.moves.next_primary(0), Some(id(4)));
}
