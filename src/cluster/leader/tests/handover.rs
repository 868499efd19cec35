//! Slots between two primaries. Their next primary must not get them before it has their keys.

use super::*;

/// Previously, the next primaries got the slots at once, and their keys were lost.
#[test]
fn after_a_start_slots_wait_until_their_keys_are_handed_over() {
    let last = Tester::with_two().table().clone();
    let (mut table, before) = (last.clone(), last.epoch);
    table.epoch += 1;
    table.take(0..100, Some(1));
    table.note_givers(&last);
    let epoch = table.epoch;
    // The last leader ended before it could tell the primary.
    let mut tester = Tester::new(table);
    let beat_both = |tester: &mut Tester, now, epoch| {
        for node in 1..3 {
            tester.beat_with(now, node, |heartbeat| heartbeat.epoch = epoch);
        }
        tester.write(now);
    };
    for now in (0..BEGIN + 3000).step_by(100) {
        beat_both(&mut tester, now, before);
        assert_eq!((tester.table().epoch, tester.leader.releasing()), (epoch, 100), "{now}");
    }
    beat_both(&mut tester, BEGIN + 3000, epoch);
    assert_eq!(tester.table().slots.get(0).primary, Some(1));
}

/// Returns a leader that has just taken slots from nodes 1 and 2 for a third one, and the time.
fn releasing() -> (Tester, u64) {
    let (mut tester, joined) = Tester::with_a_third();
    tester.copy(joined + 100, 1, true);
    assert_eq!(tester.copy(joined + 100, 2, true), usize::from(THIRD));
    (tester, joined + 100)
}

/// Previously, the slots of the node that was heard last went to the next primary without their keys.
#[test]
fn after_a_pause_slots_wait_until_their_keys_are_handed_over() {
    let (mut tester, taken) = releasing();
    let (thawed, epoch) = (taken + 9000, tester.table().epoch);
    for node in [3, 1, 2] {
        tester.beat_with(thawed, node, |heartbeat| heartbeat.epoch = epoch - 1);
    }
    tester.write(thawed);
    assert_eq!((tester.table().epoch, tester.leader.releasing()), (epoch, THIRD.into()));
    for node in [1, 2] {
        tester.beat_with(thawed + 10, node, |heartbeat| heartbeat.epoch = epoch);
    }
    tester.write(thawed + 10);
    assert_eq!(tester.table().shares()[&2], THIRD);
}

#[test]
fn a_restarted_node_has_no_keys_to_hand_over() {
    let (mut tester, taken) = releasing();
    let (end, epoch) = (taken + LEASE_MS + MARGIN_MS, tester.table().epoch);
    for now in (taken + 100..=end).step_by(100) {
        // The new process confirms a table only with a lease.
        let grant = tester.beat_with(now, 1, |heartbeat| heartbeat.incarnation = 2);
        if let Some(grant) = grant.filter(|it| it.lease_ms > 0) {
            tester.beat_with(now, 1, |it| (it.incarnation, it.epoch) = (2, grant.epoch));
        }
        tester.beat_with(now, 2, |heartbeat| heartbeat.epoch = epoch);
        tester.beat(now, 3);
        tester.write(now);
        assert_eq!(tester.table().shares()[&2] == THIRD, now >= end, "{now}");
    }
}

/// Previously, other nodes got the slots, without their keys.
#[test]
fn a_next_primary_that_leaves_gets_the_slots_first() {
    let (mut tester, taken) = releasing();
    let (mut now, mut has_left) = (taken + 10, false);
    let leaving = |heartbeat: &mut Heartbeat, epoch| {
        (heartbeat.leaving, heartbeat.epoch) = (true, epoch);
    };
    tester.beat_with(now, 3, |heartbeat| leaving(heartbeat, 0));
    tester.write(now);
    for round in 0..30 {
        now += STEP_MS;
        let epoch = tester.table().epoch;
        for node in [1, 2] {
            tester.beat_with(now, node, |heartbeat| heartbeat.epoch = epoch);
        }
        tester.write(now);
        if round == 0 {
            assert_eq!(tester.table().shares()[&2], THIRD);
        }
        let grant = tester.beat_with(now, 3, |heartbeat| leaving(heartbeat, epoch));
        has_left |= grant.is_some_and(|grant| grant.left);
    }
    assert!(has_left);
    assert_eq!(tester.table().shares(), [(0, 8192), (1, 8192)].into());
}

/// A primary that leaves reports slots as ready if it cannot reach their next primary.
#[test]
fn no_slots_are_taken_for_a_node_that_is_down_or_has_just_restarted() {
    let (mut tester, joined) = Tester::with_a_third();
    tester.beat(joined, 3);
    tester.leader.closed(joined, id(3));
    for after in (100..=1300).step_by(100) {
        let now = joined + after;
        if after >= 300 {
            let epoch = tester.table().epoch;
            tester.beat_with(now, 3, |it| (it.incarnation, it.epoch) = (2, epoch));
            let state = tester.leader.status(now, id(9)).members[2].state;
            assert_eq!(state, crate::cluster::MemberState::NoLease, "the last process has it");
        }
        let taken = [1, 2].map(|node| tester.copy(now, node, true));
        assert_eq!(taken != [0, 0], after == 1300, "{after}");
    }
}
