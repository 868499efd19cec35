//! The stop of a cluster.

use super::*;
use crate::cluster::stop::{Order, Phase, Readiness};

/// What a node does.
#[derive(Clone, Copy, PartialEq)]
enum Node {
    Away,
    Up,
    Saved,
    Failed,
}
use Node::*;

/// A leader, and its time.
struct Scene(Tester, u64);

impl Scene {
    fn saving() -> Self {
        let mut scene = Scene(Tester::with_two(), BEGIN);
        scene.0.leader.begin_stop(BEGIN, Order { number: 1, is_forced: false });
        assert_eq!(scene.run(500, [Up, Up]), Some(Phase::Saving));
        scene
    }

    /// Lets time pass. Returns the phase of the stop.
    fn run(&mut self, ms: u64, nodes: [Node; 2]) -> Option<Phase> {
        let (Scene(tester, now), mut phase) = (self, None);
        for _ in 0..ms / 100 {
            *now += 100;
            for (number, node) in (1..).zip(nodes).filter(|&(_, node)| node != Away) {
                let epoch = tester.table().epoch;
                tester.beat_with(*now, number, |heartbeat| heartbeat.epoch = epoch);
                let (is_saved, failure) = (node == Saved, (node == Failed).then(String::new));
                let answer = Readiness {
                    can_save: true,
                    epoch: 1,
                    is_saved,
                    failure,
                    ..Readiness::default()
                };
                tester.leader.note_readiness(id(number), answer);
            }
            let progress = tester.leader.advance_stop(*now);
            assert!(progress.iter().all(|it| it.is_sealing), "release 0.4.0 would not save");
            phase = progress.map(|it| it.phase);
            tester.write(*now);
        }
        phase
    }
}

#[test]
fn nobody_ends_before_all_have_saved() {
    let mut scene = Scene::saving();
    let epoch = scene.0.table().epoch;
    for (nodes, phase) in [
        ([Saved, Up], Phase::Saving),
        ([Away, Up], Phase::Saving),
        ([Away, Saved], Phase::Closing),
        ([Away, Away], Phase::Stopped),
    ] {
        assert_eq!((scene.run(5000, nodes), scene.0.table().epoch), (Some(phase), epoch));
    }
}

#[test]
fn a_node_that_fails_is_down_or_makes_no_progress_calls_the_stop_off() {
    for (other, ms) in [(Failed, 200), (Away, 2500), (Up, 121_000)] {
        assert_eq!(Scene::saving().run(ms, [Saved, other]), Some(Phase::Failed));
    }
}
