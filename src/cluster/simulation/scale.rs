//! Counts the leader's work in a large cluster.
//!
//! `LARDER_SIMULATION_MACHINES=300 tests/run --optimized cluster::simulation::scale -- --nocapture`

use super::config::Pairs;
use super::fault::Fault;
use super::safety::from_environment;
use super::world::{Config, World};

const SECOND: u64 = 1_000_000;

#[test]
fn the_messages_of_a_takeover_grow_with_the_machines() {
    let nodes = from_environment("LARDER_SIMULATION_MACHINES").unwrap_or(30) as usize;
    let pairs = Pairs { standbys: nodes, lag_us: 1000, fill_us: 10_000, ..Pairs::NONE };
    let calm = Config { faults: false, stalls: false, ..super::takeovers::config(1) };
    let mut world =
        World::new(Config { nodes, pairs, clients: 0, duration_us: 11 * SECOND, ..calm }, 1);
    world.plan(7 * SECOND, Fault::Kill { host: 2 });
    world.run();
    let count = |from: u64, to: u64| {
        world.heartbeats.iter().filter(|at| (from..to).contains(&(*at / SECOND))).count()
    };
    let idle = count(5, 7) / 2;
    let (more, table) = (count(7, 11).saturating_sub(4 * idle), world.files.last().unwrap());
    let bytes = serde_json::to_vec(table).unwrap().len();
    println!(
        "{nodes} machines: {idle} heartbeats of nodes a second, {more} more for a takeover, a table of {bytes} bytes"
    );
    assert_eq!((table.members.len(), table.number(world.id(2))), (nodes, None));
    assert!(idle <= 5 * nodes && more <= 10 * nodes);
}
