//! Stops and warm restarts.

use super::*;
use crate::cluster::Claim;
use crate::cluster::stop::{Order, Phase, Readiness};

const TIMEOUT_MS: u64 = 10_000;

/// What a node does.
#[derive(Clone, Copy, PartialEq)]
enum Node {
    Away,
    Loading,
    Up,
    Saved,
    Failed,
}
use Node::*;

struct Scene {
    tester: Tester,
    now: u64,
    phase: Option<Phase>,
}

impl Scene {
    fn parked() -> Self {
        let mut scene = Scene { tester: Tester::with_two(), now: BEGIN, phase: None };
        scene.stop();
        assert!(scene.run(500, [Up, Up]));
        scene
    }

    fn stop(&mut self) {
        self.tester.leader.begin_stop(self.now, Order { number: 1, is_forced: false });
    }

    /// Restarts the leader, with its file.
    fn restart(&mut self) {
        let file = serde_json::to_string(self.tester.table()).unwrap();
        (self.tester, self.now) = (Tester::new(serde_json::from_str(&file).unwrap()), 0);
        self.tester.leader.set_timeouts(0, TIMEOUT_MS);
    }

    /// Lets time pass. Returns whether the slots are parked then.
    fn run(&mut self, ms: u64, nodes: [Node; 2]) -> bool {
        for _ in 0..ms / 100 {
            self.now += 100;
            for (number, node) in (1..).zip(nodes).filter(|&(_, node)| node != Away) {
                let epoch = if node == Loading { 0 } else { self.tester.table().epoch };
                self.tester.beat_with(self.now, number, |heartbeat| heartbeat.epoch = epoch);
                let (is_saved, failure) = (node == Saved, (node == Failed).then(String::new));
                let answer =
                    Readiness { can_save: true, epoch, is_saved, failure, ..Readiness::default() };
                self.tester.leader.note_readiness(id(number), answer);
            }
            self.phase = self.tester.leader.advance_stop(self.now).map(|it| it.phase);
            self.tester.write(self.now);
        }
        self.tester.table().is_parked()
    }
}

#[test]
fn nobody_ends_before_all_have_saved() {
    let mut scene = Scene::parked();
    for (nodes, phase) in [
        ([Saved, Up], Phase::Saving),
        ([Away, Up], Phase::Saving),
        ([Away, Saved], Phase::Closing),
        ([Away, Away], Phase::Stopped),
    ] {
        assert!(scene.run(5000, nodes));
        assert_eq!(scene.phase, Some(phase));
    }
}

#[test]
fn a_failure_gives_the_slots_back_with_a_ticket() {
    for (other, ms) in [(Failed, 200), (Away, 2500), (Up, 121_000)] {
        let mut scene = Scene::parked();
        let parked = scene.tester.table().clone();
        assert!(!scene.run(ms, [Saved, other]));
        assert_eq!(scene.phase, Some(Phase::Failed));
        let (table, slot) = (scene.tester.table(), parked.parked_slots(id(1)).runs()[0].start);
        assert_eq!(
            (table.primary(slot).unwrap().id, table.slots.get(slot).after),
            (id(1), parked.epoch)
        );
    }
}

#[test]
fn the_time_for_a_missing_node_counts_while_all_others_are_ready() {
    let mut scene = Scene::parked();
    scene.restart();
    assert!(scene.run(3 * TIMEOUT_MS, [Away, Away]));
    assert!(scene.run(3 * TIMEOUT_MS, [Loading, Away]));
    assert!(scene.run(TIMEOUT_MS - 500, [Up, Away]));
    assert!(!scene.run(1000, [Up, Away]));
    assert_eq!(scene.tester.table().losses[0].id, id(2));
    assert_eq!(scene.tester.table().shares().into_values().collect::<Vec<_>>(), [16384]);
}

#[test]
fn a_handover_ends_before_the_slots_are_parked() {
    let (mut tester, joined) = Tester::with_a_third();
    let now = joined + 100;
    tester.copy(now, 1, true);
    assert_eq!(tester.copy(now, 2, true), usize::from(THIRD));
    tester.leader.begin_stop(now + 20, Order { number: 1, is_forced: false });
    for node in 1..4 {
        tester
            .leader
            .note_readiness(id(node), Readiness { can_save: true, ..Readiness::default() });
    }
    tester.leader.advance_stop(now + 20);
    // The primaries give the slots up, then the new one confirms them.
    for now in [now + 30, now + 40] {
        tester.write(now);
        assert!(!tester.table().is_parked());
        let epoch = tester.table().epoch;
        (1..4).for_each(|node| drop(tester.beat_with(now, node, |it| it.epoch = epoch)));
    }
    tester.write(now + 50);
    assert_eq!(tester.table().parked_slots(id(3)).len(), usize::from(THIRD));
}

/// The rule *parked*, with a copy of every snapshot. Without the epoch in the claim, outdated ones would load.
#[test]
fn no_snapshot_is_valid_once_its_slots_have_had_a_primary() {
    let (mut loaded, mut refused) = (0, 0);
    for seed in 0..20 {
        let (mut random, mut scene) = (fastrand::Rng::with_seed(seed), Scene::parked());
        let mut files: Vec<(Claim, bool)> = Vec::new();
        for _ in 0..30 {
            match random.u8(..4) {
                0 => scene.restart(),
                1 | 2 => scene.stop(),
                _ => {}
            }
            let nodes = [(); 2].map(|()| [Away, Loading, Up, Up, Saved, Failed][random.usize(..6)]);
            for _ in 0..random.u8(1..40) {
                scene.run(100, nodes);
                let table = scene.tester.table();
                let is_served = table.primaries().next().is_some();
                files.iter_mut().for_each(|(_, is_outdated)| *is_outdated |= is_served);
                let Some(valid) = Claim::of(table, id(1)) else { continue };
                for &(claim, is_outdated) in &files {
                    assert!(claim != valid || !is_outdated, "seed {seed}");
                    loaded += usize::from(claim == valid);
                    refused += usize::from(is_outdated);
                }
                files.push((valid, false));
                files.dedup();
            }
        }
    }
    assert!(loaded > 100 && refused > 100, "{loaded} {refused}");
}
