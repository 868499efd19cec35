//! Pauses of the leader, and a disk that fails.

use super::super::super::rules::{RETRY_MAX_MS, RETRY_MIN_MS, RETURN_MS};
use super::*;
use crate::cluster::protocol::message::Copied;

/// When a leader that was frozen at [`BEGIN`] continues.
const THAWED: u64 = BEGIN + 9000;

impl Tester {
    /// Ticks up to a time, with a heartbeat of these nodes every 500 ms.
    fn pass(&mut self, times: Range<u64>, nodes: Range<u8>) {
        for now in times.step_by(50) {
            if now % 500 == 0 {
                self.confirm_all(now, nodes.clone());
            }
            self.write(now);
        }
    }

    fn members(&mut self) -> usize {
        self.table().members.len()
    }

    /// Returns how many of the nodes 1 and 2 count as lost at the last call.
    fn lost(&self) -> usize {
        (1..3).filter(|&node| self.leader.is_lost(id(node), self.leader.pause.last_ms())).count()
    }
}

#[test]
fn after_a_pause_nobody_is_lost_until_it_stays_silent() {
    let mut tester = Tester::with_two();
    assert!(tester.write(THAWED).contains(&Action::Paused(9000)));
    tester.pass(THAWED..THAWED + RETURN_MS + SILENT_MS, 0..0);
    assert_eq!(tester.lost(), 0);
    tester.write(THAWED + RETURN_MS + SILENT_MS);
    assert_eq!(tester.lost(), 2);
}

#[test]
fn silence_counts_only_from_when_a_server_is_no_longer_alone() {
    let mut tester = Tester::with_two();
    tester.leader.set_alone(true);
    tester.pass(BEGIN..THAWED, 0..0);
    assert_eq!((tester.lost(), tester.leader.down.len()), (0, 0));
    tester.leader.set_alone(false);
    tester.pass(THAWED..THAWED + SILENT_MS - 50, 0..0);
    assert_eq!(tester.lost(), 0);
    tester.write(THAWED + SILENT_MS);
    assert_eq!(tester.lost(), 2);
}

#[test]
fn after_a_pause_a_connection_that_is_closed_proves_nothing() {
    // Both nodes closed connections that were not answered. That is the first event after the pause.
    let mut tester = Tester::with_two();
    for node in 1..3 {
        tester.leader.closed(THAWED, id(node));
    }
    tester.pass(THAWED..THAWED + RETURN_MS + SILENT_MS - 100, 0..0);
    assert_eq!(tester.lost(), 0);
    // They reconnect at the last moment.
    tester.beat_all(THAWED + RETURN_MS + SILENT_MS - 50, 1..3);
    tester.pass(THAWED + RETURN_MS + SILENT_MS..THAWED + 20_000, 1..3);
    assert_eq!(tester.table().shares().into_values().collect::<Vec<_>>(), [8192, 8192]);
}

#[test]
fn without_the_rule_pause_healthy_nodes_are_lost() {
    for (pause, lost) in [(true, 0), (false, 2)] {
        let mut tester = Tester::with_two();
        tester.leader.rules.pause = pause;
        (1..3).for_each(|node| drop(tester.leader.closed(THAWED, id(node))));
        assert_eq!(tester.lost(), lost);
    }
}

#[test]
fn what_lay_in_the_sockets_is_no_proof_of_life() {
    // Old heartbeats arrive first, then the end of their connection.
    let mut tester = Tester::with_two();
    assert!(tester.beat(THAWED, 1).is_some(), "leases are granted at once");
    tester.beat(THAWED, 2);
    for node in 1..3 {
        tester.leader.closed(THAWED + 1, id(node));
    }
    tester.pass(THAWED + 2..THAWED + RETURN_MS + 1000, 0..0);
    assert_eq!(tester.lost(), 0, "their leases have ended, but they may yet be back");
    tester.pass(THAWED + RETURN_MS + 1000..THAWED + RETURN_MS + SILENT_MS + 50, 0..0);
    assert_eq!(tester.lost(), 2);
}

#[test]
fn after_a_pause_nothing_moves_before_all_members_were_heard() {
    // A third node was about to join, and ended while the leader was paused.
    let mut tester = Tester::with_two();
    tester.beat(BEGIN + 10, 3);
    tester.write(THAWED);
    tester.leader.closed(THAWED, id(3));
    tester.beat(THAWED + 10, 1);
    tester.pass(THAWED + 50..THAWED + RETURN_MS, 1..2);
    assert_eq!((tester.members(), tester.leader.releasing()), (2, 0));
    // A fourth one joins after both members have been heard, and a second without further changes.
    tester.beat_all(THAWED + RETURN_MS, 1..3);
    tester.beat(THAWED + RETURN_MS, 4);
    for now in (THAWED + RETURN_MS..=THAWED + RETURN_MS + DEBOUNCE_MS).step_by(50) {
        tester.confirm_all(now, 1..3);
        tester.confirm_all(now, 4..5);
        tester.write(now);
    }
    assert_eq!((tester.members(), tester.leader.releasing()), (3, THIRD.into()));
}

#[test]
fn after_a_start_slots_stay_until_their_primary_was_heard() {
    let mut tester = Tester::new(with_one_primary());
    tester.pass(0..BEGIN + SILENT_MS, 2..3);
    assert_eq!((tester.members(), tester.leader.releasing()), (2, 0), "it may copy keys");
    // It copies none, so there is nothing to wait for.
    let epoch = tester.table().epoch;
    tester.beat_with(BEGIN + SILENT_MS - 1, 1, |heartbeat| heartbeat.epoch = epoch);
    tester.write(BEGIN + SILENT_MS);
    assert_eq!(tester.leader.releasing(), 8192);
}

#[test]
fn after_a_pause_slots_stay_until_their_primary_was_heard() {
    let mut tester = Tester::new(with_one_primary());
    for now in (0..BEGIN + 2000).step_by(50) {
        let epoch = tester.table().epoch;
        tester.beat_with(now, 1, |heartbeat| {
            let copied = Copied { steps: now, ..Copied::default() };
            (heartbeat.epoch, heartbeat.copied) = (epoch, Some(Box::new(copied)));
        });
        tester.confirm_all(now, 2..3);
        tester.write(now);
    }
    assert_eq!((tester.members(), tester.leader.releasing()), (2, 0), "nothing is copied");
    tester.pass(THAWED..THAWED + RETURN_MS + SILENT_MS, 2..3);
    assert_eq!((tester.members(), tester.leader.releasing()), (2, 0));
}

#[test]
fn a_short_pause_only_stops_the_clock() {
    let mut tester = Tester::with_two();
    tester.leader.closed(BEGIN + 1, id(2));
    tester.beat(BEGIN + 900, 1);
    // The node that ended before is replaced when its lease has ended; the other one keeps its slots.
    tester.pass(BEGIN + LEASE_MS + MARGIN_MS..BEGIN + 3000, 0..0);
    assert_eq!(tester.table().shares(), [(0, 16384)].into());
}

#[test]
fn a_table_that_cannot_be_written_is_tried_again_with_longer_pauses() {
    let mut tester = Tester::with_two();
    let mut attempts = Vec::new();
    let begin = BEGIN + LEASE_MS + MARGIN_MS;
    tester.pass(BEGIN + 50..begin, 1..2);
    for now in (begin..begin + 20_000).step_by(50) {
        tester.beat(now, 1);
        tester.leader.tick(now);
        if tester.leader.decider().next_to_write().is_some() {
            tester.leader.decider().written(false);
            attempts.push(now);
        }
    }
    let pauses: Vec<u64> = attempts.windows(2).map(|pair| pair[1] - pair[0]).collect();
    assert!(pauses[0] >= RETRY_MIN_MS && pauses.is_sorted(), "{pauses:?}");
    assert!(pauses.last().is_some_and(|&last| last <= RETRY_MAX_MS + 100), "{pauses:?}");
    assert!((8..20).contains(&attempts.len()), "{attempts:?}");
    // After a success, the next table is tried at once.
    tester.pass(begin + 20_000..begin + 23_000, 1..2);
    assert_eq!(tester.table().shares(), [(0, 16384)].into());
}

#[test]
fn the_first_table_waits_for_all_that_are_expected() {
    let mut tester = Tester::new(Table::default());
    tester.leader.expect(3);
    tester.pass(BEGIN..BEGIN + 10_000, 1..3);
    assert_eq!(tester.members(), 0);
    tester.pass(BEGIN + 10_000..BEGIN + 10_500, 1..4);
    assert_eq!(tester.members(), 3, "and no longer");
    let status = tester.leader.status(BEGIN + 10_500, id(9));
    assert_eq!((status.planned, status.joining, status.unowned), (0, 0, 0));
}

#[test]
fn the_status_counts_what_is_yet_to_move() {
    let mut tester = Tester::with_two();
    let epoch = tester.table().epoch;
    let planned = |tester: &Tester, now| tester.leader.status(now, id(9)).planned;
    assert_eq!(planned(&tester, BEGIN), 0);
    // A node offers three times the memory. The plan shows that at once; the slots follow later.
    tester.beat_with(BEGIN + 10, 2, |heartbeat| {
        (heartbeat.capacity, heartbeat.epoch) = (3 << 30, epoch);
    });
    assert_eq!(planned(&tester, BEGIN + 10), 4096);
    tester.beat_with(BEGIN + 20, 1, |heartbeat| {
        (heartbeat.leaving, heartbeat.epoch) = (true, epoch);
    });
    assert_eq!(planned(&tester, BEGIN + 20), 8192);
    // A node that is about to join counts, too.
    tester.beat_with(BEGIN + 30, 3, |heartbeat| heartbeat.capacity = 1 << 30);
    let status = tester.leader.status(BEGIN + 30, id(9));
    let shares = status.members.iter().filter_map(|member| Some((member.id, member.share?)));
    assert_eq!(Vec::from_iter(shares), [(id(1), 0), (id(2), 12288), (id(3), 4096)]);
    assert_eq!(status.planned, 8192);
}

/// Previously, the first heartbeats after the pause decided, and the keys were lost.
#[test]
fn after_a_short_pause_slots_stay_until_all_heartbeats_were_read() {
    let (mut tester, joined) = Tester::with_a_third();
    // During the pause, the others had copied all keys to the third node, and then it ended.
    let thawed = joined + 800;
    for (now, is_ready) in [(thawed, true), (thawed + 1, false), (thawed + STEP_MS, false)] {
        assert_eq!([1, 2].map(|node| tester.copy(now, node, is_ready)), [0, 0], "{now}");
    }
    assert!(tester.copy(thawed + 2 * STEP_MS, 1, true) > 0);
}

#[test]
fn a_stable_cluster_needs_fewer_ticks_but_silence_is_noticed_in_time() {
    let (mut tester, heard) = (Tester::with_two(), BEGIN.next_multiple_of(1000) + 5000);
    tester.pass(BEGIN..heard + 1, 1..3);
    let next = |after| tester.leader.next_tick_ms(heard + after) - heard;
    assert_eq!([0, 150, SILENT_MS - 100].map(next), [200, 200, SILENT_MS - 50]);
    tester.beat(heard, 3);
    assert_eq!(tester.leader.next_tick_ms(heard), heard + TICK_MS, "a node wants to join");
}
