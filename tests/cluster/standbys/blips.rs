//! Any members pause, are cut off or stop for a few seconds, also while slots move. Nothing excuses a lost write.
//!
//! `LARDER_HISTORY_SECONDS=600 LARDER_HISTORY_SEED=7 tests/run cluster::standbys::blips` runs longer.

use super::histories::check;
use super::machines::Machines;
use crate::cluster::history::now;
use crate::cluster::load::seed_and_seconds;
use crate::cluster::partition::HOSTS;
use crate::util::{Conn, ok, wait_for};
use std::thread::sleep;
use std::time::{Duration, Instant};

#[derive(Clone, Copy, Debug)]
enum Blip {
    Pause,
    /// The packets that some machines send are lost.
    Cut,
    /// SIGTERM, and a start when all have ended.
    Stop,
}

/// Returns some numbers below `count`, often all of them, in random order.
fn some(count: usize, random: &mut fastrand::Rng) -> Vec<usize> {
    let mut all: Vec<usize> = (0..count).collect();
    random.shuffle(&mut all);
    all.truncate(random.usize(1..=count + count / 3));
    all
}

fn inflict(machines: &mut Machines, blip: Blip, spared: usize, random: &mut fastrand::Rng) {
    let count = if matches!(blip, Blip::Cut) { HOSTS.len() } else { machines.all.len() - spared };
    let (mut victims, length) = (some(count, random), Duration::from_millis(random.u64(300..4500)));
    println!("{} {blip:?} {victims:?} for {length:?}", now() / 1000);
    let spread_ms = 1 << random.u32(0..10);
    for &at in &victims {
        sleep(Duration::from_millis(random.u64(..spread_ms)));
        match blip {
            Blip::Pause => machines.all[at].server.freeze(),
            Blip::Cut => machines.drop_packets(at, "to 10.77.0.0/24".to_owned()),
            Blip::Stop => machines.all[at].server.signal("TERM"),
        }
    }
    sleep(length);
    random.shuffle(&mut victims);
    match blip {
        Blip::Pause => victims.iter().for_each(|&at| machines.all[at].server.thaw()),
        Blip::Cut => machines.heal(),
        Blip::Stop => {
            for &at in &victims {
                assert!(machines.all[at].server.wait_exit().success(), "member {at}");
            }
            victims.into_iter().for_each(|at| machines.restart(at, true));
        }
    }
}

/// Lets a fourth owner join or leave during every other blip.
fn run(standbys: usize) {
    let (seed, seconds) = seed_and_seconds(0);
    let mut random = fastrand::Rng::with_seed(!seed ^ standbys as u64);
    let machines = Machines::start_with(standbys, true);
    let members = machines.all.len();
    machines.wait_settled(3);
    check(machines, seed, |machines, advance| {
        let end = Instant::now() + Duration::from_secs(seconds);
        let blips = [Blip::Stop, Blip::Pause, Blip::Cut].into_iter().cycle().enumerate();
        for (_, blip) in blips.take_while(|&(round, _)| round < 3 || Instant::now() < end) {
            advance();
            let (moves, has_fourth) = (random.bool(), machines.all.len() > members);
            let leaves = moves && has_fourth && begin_to_leave(machines);
            if moves && !has_fourth {
                machines.add(&[]);
                sleep(Duration::from_millis(random.u64(800..1400)));
            }
            inflict(machines, blip, usize::from(leaves), &mut random);
            if leaves {
                assert!(machines.all[members].server.wait_exit().success());
                machines.remove(members);
            }
            machines.wait_settled(machines.all.len() - HOSTS.len() - standbys);
        }
        Vec::new()
    });
}

/// Asks the last node to leave, unless a takeover has made it a standby.
fn begin_to_leave(machines: &Machines) -> bool {
    let address = &machines.all.last().unwrap().server.addr;
    let is_owner = Conn::tcp(address).cmd("ROLE").items()[0].text() == "master";
    if is_owner {
        let (mut conn, request) = (machines.conn(0), format!("LARDER LEAVE {address}"));
        wait_for("it is asked to leave", || conn.cmd(&request) == ok());
        wait_for("it knows", || {
            machines.all.last().unwrap().server.stderr().contains("leaving the cluster")
        });
    }
    is_owner
}

#[test]
#[ignore = "needs network namespaces: tests/run"]
fn no_key_is_thrown_away() {
    for standbys in [0, 3] {
        // The thread ends on one of the machines.
        std::thread::spawn(move || run(standbys)).join().unwrap();
    }
}
