//! Freezes on a fixed list of nodes, under load through two coordinators. No read returns a value that was overwritten
//! before the read began, no acknowledged write is lost, and a failed request has no effect later. Only links have
//! leases here, not slots.
//!
//! `LARDER_HISTORY_SECONDS=600 LARDER_HISTORY_SEED=7` works as in `faults`.

use super::load::{Load, Target, from_environment};
use super::losses::Losses;
use crate::util::Server;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// The timeouts of the two coordinators for nodes: one may still wait for a node that the other has given up.
const TIMEOUTS_MS: [u64; 2] = [500, 2000];
/// Few enough that a failed request is often followed by one for the same key, but not so few that a third one hides
/// the effect.
const KEYS: usize = 16;
/// Each client waits for the reply to one request. After an error, it continues with either coordinator.
const CLIENTS: usize = 32;

#[test]
fn no_write_takes_effect_after_it_failed() {
    let seed = from_environment("LARDER_HISTORY_SEED", 1);
    let seconds = from_environment("LARDER_HISTORY_SECONDS", 15);
    println!("LARDER_HISTORY_SEED={seed} LARDER_HISTORY_SECONDS={seconds}");
    let mut random = fastrand::Rng::with_seed(seed);
    let nodes = [(); 2].map(|()| Server::node(&["--workers", "4"]));
    let coordinators = TIMEOUTS_MS.map(|timeout| {
        let options = ["--workers", "2", "--backend-timeout-ms", &timeout.to_string()];
        Server::coordinator(&nodes.each_ref(), &options)
    });
    let addresses: Vec<String> = coordinators.iter().map(|one| one.addr.clone()).collect();
    let targets = Target::Coordinators(Arc::new(Mutex::new(addresses)));
    let load = Load::start_on(KEYS, &vec![targets; CLIENTS], seed, |_| ());
    let (began, length) = (Instant::now(), Duration::from_secs(seconds));
    while began.elapsed() < length {
        // Sometimes a coordinator freezes. Afterwards, it must not send requests that its clients have given up
        // meanwhile.
        let victim = match random.u8(..10) {
            0 => &coordinators[random.usize(..2)],
            _ => &nodes[random.usize(..2)],
        };
        // Use durations around the timeouts, after which either side may have given up.
        let timeout = TIMEOUTS_MS[random.usize(..2)];
        let pause = Duration::from_millis(random.u64(timeout / 2..timeout * 5 / 4));
        println!("{:9.3?} freezes for {pause:?}: {}", began.elapsed(), victim.addr);
        victim.freeze();
        std::thread::sleep(pause);
        victim.thaw();
        std::thread::sleep(Duration::from_millis(random.u64(100..800)));
    }
    std::thread::sleep(Duration::from_millis(500));
    // A frozen node keeps its keys.
    load.stop().check(seed, &Losses::default());
}
