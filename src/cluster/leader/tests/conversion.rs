//! The start with a table that was stored below feature level 2.

use super::*;
use crate::cluster::UNKNOWN_INCARNATION;
use crate::cluster::failover::tenures::{Provenance, Source};

const STOPPED: Epoch = 9;

/// Returns the table of two nodes that were stopped with their keys.
fn stopped() -> Table {
    let mut table = Table { epoch: STOPPED, ..Table::default() };
    for (node, slots) in [(1, 0..8192), (2, 8192..16384)] {
        let member = Member { id: id(node), address: format!("h:{node}"), capacity: 1 << 30 };
        let number = table.admit(member);
        table.take(slots, Some(number + 32768));
    }
    table
}

/// Returns whether a table lets node 1 load the final snapshot that it has saved under the table of this epoch.
fn loads(table: &Table, epoch: Epoch) -> bool {
    let snapshot = Provenance {
        cluster: None,
        node: id(1),
        basis: epoch,
        incarnations: vec![UNKNOWN_INCARNATION],
        is_copy: false,
        source: Source::Final,
        lineage: (0, 0),
        position: (epoch, 0),
        gap: None,
    };
    snapshot.is_exact(table, id(1))
}

#[test]
fn no_member_sees_the_table_before_it_is_converted() {
    let mut tester = Tester::new(stopped());
    let coordinator = |heartbeat: &mut Heartbeat| heartbeat.role = Role::Coordinator;
    assert_eq!(tester.beat_with(BEGIN, 9, coordinator), None);
    assert!(tester.leader.decider().next_to_write().is_some());
    tester.leader.decider().written(false);
    assert_eq!(tester.beat_with(BEGIN + 1, 9, coordinator), None);
    tester.write(BEGIN + RETRY_MAX_MS / 10);
    let grant = tester.beat_with(BEGIN + RETRY_MAX_MS / 10, 9, coordinator).unwrap();
    let table = Table::default().updated(&grant.update.unwrap()).unwrap();
    assert_eq!(table.shares(), [(0, 8192), (1, 8192)].into());
    assert!(table.slots.iter().all(|(_, slot)| slot.after == STOPPED), "the tickets would be void");
}

#[test]
fn only_the_last_snapshot_loads_and_only_until_its_slots_are_served() {
    let mut tester = Tester::new(stopped());
    tester.write(BEGIN);
    let converted = tester.table().clone();
    // The leader has crashed, and converts nothing again.
    let mut tester = Tester::new(converted.clone());
    tester.write(BEGIN);
    assert_eq!(tester.table(), &converted);
    assert!(loads(&converted, STOPPED) && !loads(&converted, STOPPED - 2));
    // The node returns without its snapshot.
    tester.beat(BEGIN, 1);
    tester.write(BEGIN);
    assert!(!loads(tester.table(), STOPPED));
}

#[test]
fn slots_wait_for_a_node_that_has_saved_them() {
    let mut tester = Tester::new(stopped());
    tester.leader.set_timeouts(0, 10_000);
    for now in (0..BEGIN + 11_000).step_by(100) {
        let epoch = tester.table().epoch;
        tester.beat_with(now, 1, |heartbeat| heartbeat.epoch = epoch);
        tester.write(now);
        assert!(tester.table().has_slots(id(2)) || !(BEGIN..BEGIN + 9000).contains(&now), "{now}");
    }
    assert_eq!(tester.table().shares(), [(0, 16384)].into());
}
