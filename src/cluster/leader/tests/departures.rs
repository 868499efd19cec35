//! What the leader does when nodes want to leave.

use super::*;
use crate::cluster::rules::LAST_NODE_MS;

#[test]
fn a_node_that_wants_to_go_may_when_all_coordinators_know() {
    let mut tester = Tester::with_two();
    let mut now = BEGIN;
    let mut has_left = false;
    // The coordinator stays one table behind as long as tables change.
    let (mut known, mut knows) = (0, 0);
    while !has_left {
        now += STEP_MS;
        assert!(now < BEGIN + 3000, "it may not go");
        let epoch = tester.table().epoch;
        let coordinator = |heartbeat: &mut Heartbeat| {
            (heartbeat.role, heartbeat.epoch) = (Role::Coordinator, known)
        };
        tester.beat_with(now, 9, coordinator);
        knows = known;
        known = epoch;
        tester.beat_with(now, 1, |heartbeat| heartbeat.epoch = epoch);
        let leaving =
            |heartbeat: &mut Heartbeat| (heartbeat.leaving, heartbeat.epoch) = (true, epoch);
        has_left = tester.beat_with(now, 2, leaving).is_some_and(|grant| grant.left);
        tester.write(now);
    }
    assert_eq!(tester.table().shares(), [(0, 16384)].into());
    assert_eq!(knows, tester.table().epoch);
}

#[test]
fn the_last_node_goes_soon_unless_another_one_is_about_to_join() {
    let mut tester = Tester::new(with_one_primary());
    let leaves = |tester: &mut Tester, now, copied: Option<Copied>| {
        let epoch = tester.table().epoch;
        let grant = tester.beat_with(now, 1, |heartbeat| {
            (heartbeat.leaving, heartbeat.epoch) = (true, epoch);
            heartbeat.copied = copied.clone().map(Box::new);
        });
        tester.write(now);
        grant.unwrap().left
    };
    let copying = |steps| Some(Copied { steps, ..Copied::default() });
    let mut now = BEGIN + LAST_NODE_MS;
    assert!(!leaves(&mut tester, BEGIN, copying(0)), "another one may have just been started");
    assert!(!leaves(&mut tester, now - 1, copying(0)));
    assert!(leaves(&mut tester, now, copying(0)));
    // Another node joins first, and gets the keys.
    while tester.table().members.len() == 1 {
        now += STEP_MS;
        tester.beat(now, 2);
        assert!(!leaves(&mut tester, now, copying(now)));
    }
    assert!(now < BEGIN + LAST_NODE_MS + 2 * DEBOUNCE_MS);
    assert!(!leaves(&mut tester, now + STEP_MS, copying(0)));
    assert_eq!((tester.table().shares()[&0], tester.leader.releasing()), (16384, 0));
    // Then the slots follow.
    while !leaves(&mut tester, now + STEP_MS, None) {
        now += STEP_MS;
        assert!(now < BEGIN + 10_000, "it may not go");
        let epoch = tester.table().epoch;
        tester.beat_with(now, 2, |heartbeat| heartbeat.epoch = epoch);
    }
    assert_eq!(tester.table().shares(), [(1, 16384)].into());
}

/// Previously, the next move did not wait for members that finish copying at about the same time.
#[test]
fn what_was_copied_for_a_member_that_leaves_again_does_not_count() {
    let (mut tester, joined) = Tester::with_a_third();
    assert_eq!(tester.copy(joined + 10, 1, true), 0);
    assert_eq!(tester.leader.copied_ms, Some(joined + 10));
    tester.beat_with(joined + 20, 3, |heartbeat| heartbeat.leaving = true);
    assert_eq!((tester.leader.copied_ms, tester.leader.releasing()), (None, 0));
}

/// Previously, all slots went to the other member, which had to evict keys, and half of its slots moved again.
#[test]
fn a_node_that_is_about_to_join_gets_the_slots_of_one_that_leaves() {
    let mut tester = Tester::with_two();
    tester.beat(BEGIN + 10, 3);
    let epoch = tester.table().epoch;
    tester.beat_with(BEGIN + 20, 2, |heartbeat| {
        (heartbeat.leaving, heartbeat.epoch) = (true, epoch);
        heartbeat.copied = Some(Box::default());
    });
    tester.write(BEGIN + 20);
    let table = tester.table().clone();
    let moves = tester.leader.moves.of(&table, id(2));
    assert!(!moves.is_empty() && moves.iter().all(|planned| planned.to == id(3)), "{moves:?}");
}

/// Previously, a node that died while it was leaving was logged as if it had handed its slots over.
#[test]
fn the_table_names_a_node_as_lost_unless_it_has_left_in_good_order() {
    // Returns the losses once the node has ended. Until then, it asks to leave.
    let losses = |mut tester: Tester, node: u8, end: u64| {
        let has_other = tester.table().members.len() > 1;
        for now in (BEGIN..BEGIN + 6000).step_by(STEP_MS as usize) {
            let epoch = tester.table().epoch;
            if now <= end {
                tester.beat_with(now, node, |it| (it.leaving, it.epoch) = (true, epoch));
            }
            // The last member stays in the table until another node can take its slots.
            if has_other || now > end {
                tester.beat_with(now, 3 - node, |heartbeat| heartbeat.epoch = epoch);
            }
            tester.write(now);
        }
        assert_eq!(tester.table().number(id(node)), None);
        let table = Table::default().updated(&tester.table().update_since(0)).unwrap();
        table.losses.iter().map(|loss| loss.id).collect::<Vec<_>>()
    };
    assert_eq!(losses(Tester::with_two(), 2, BEGIN + 2000), []);
    assert_eq!(losses(Tester::new(with_one_primary()), 1, BEGIN + 2000), []);
    assert_eq!(losses(Tester::with_two(), 2, BEGIN), [id(2)]);
}

/// Previously, their slots were taken at once, and went to nobody.
#[test]
fn the_last_two_nodes_wait_for_one_that_is_heard_a_moment_later() {
    let mut tester = Tester::with_two();
    let epoch = tester.table().epoch;
    // After the pause that the leader has noticed at the start.
    for now in [BEGIN + 2 * STEP_MS, BEGIN + 3 * STEP_MS] {
        for node in 1..3 {
            tester.beat_with(now, node, |heartbeat| {
                (heartbeat.leaving, heartbeat.epoch) = (true, epoch);
                heartbeat.copied = Some(Box::default());
            });
        }
        tester.write(now);
    }
    tester.beat(BEGIN + 4 * STEP_MS, 3);
    tester.write(BEGIN + 4 * STEP_MS);
    assert_eq!((tester.table().epoch, tester.leader.releasing()), (epoch, 0));
}

#[test]
fn a_batch_keeps_its_next_primary_and_avoids_nodes_that_come_and_go() {
    let mut tester = Tester::with_two();
    let drain = |tester: &mut Tester, now, under_way: Vec<crate::cluster::Move>| {
        let epoch = tester.table().epoch;
        tester.leader.set_transfers(id(2), Transfers { under_way, ..Transfers::default() });
        tester.beat_with(now, 2, |heartbeat| {
            (heartbeat.leaving, heartbeat.epoch) = (true, epoch);
            heartbeat.copied = Some(Box::default());
        });
        tester.write(now);
        [9000, 10_000, 11_000].map(|slot| tester.leader.moves.next_primary(slot).unwrap().0[0])
    };
    let batch = |first, to| vec![crate::cluster::Move { slots: first..first + 100, to: id(to) }];
    assert_eq!(drain(&mut tester, BEGIN + 10, Vec::new()), [1, 1, 1]);
    drain(&mut tester, BEGIN + 20, batch(9000, 1));
    tester.beat(BEGIN + 30, 3);
    assert_eq!(drain(&mut tester, BEGIN + 30, batch(9000, 1)), [1, 3, 3]);
    drain(&mut tester, BEGIN + 40, batch(10_000, 3));
    tester.beat_with(BEGIN + 50, 3, |heartbeat| heartbeat.leaving = true);
    tester.beat(BEGIN + 50, 4);
    assert_eq!(drain(&mut tester, BEGIN + 60, Vec::new()), [1, 1, 4]);
}
