//! Strings, transactions and queues at once, from three machines, during [`faults`]. No fault excuses a lost write.
//!
//! `LARDER_HISTORY_SECONDS=600 LARDER_HISTORY_SEED=7 tests/run cluster::standbys::histories` runs all kinds of faults,
//! or those that `LARDER_HISTORY_FAULTS=KillOwner,DeafenLeader` names.

use super::faults::{self, Fault, Harm, Victim};
use super::machines::Machines;
use crate::cluster::atomic::workload::{ALL, Workload};
use crate::cluster::harness::Cluster;
use crate::cluster::history::{self, Loss, Time, now};
use crate::cluster::load::{KEYS, List, Load, Target, seed_and_seconds};
use crate::cluster::partition::enter;
use crate::cluster::queue_history::Death;
use crate::cluster::queues::{self, QUEUES};
use crate::util::{Server, wait_for};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// The faults of a run without a duration.
const FEW: [Fault; 3] = [
    (Harm::Restart, Victim::Owner),
    (Harm::Isolate, Victim::Leader),
    (Harm::Freeze, Victim::Mover),
];
/// How often a fault is tried, if the machine adds one of its own.
const ATTEMPTS: usize = 5;

fn list(server: &Server) -> List {
    Arc::new(Mutex::new(vec![server.addr.clone()]))
}

/// Waits until the clients have read most keys again.
fn advance(strings: &Load, transactions: &Workload) {
    let before = strings.replies(&[0]);
    transactions.advance(5);
    wait_for("strings are served", || strings.replies(&[0]) > before + KEYS);
}

/// Calls a function with each fault of a run, and its length.
fn for_each_fault(seed: u64, seconds: u64, mut call: impl FnMut(Fault, Option<Duration>)) {
    if seconds == 0 {
        return FEW.into_iter().for_each(|fault| call(fault, None));
    }
    let (mut all, mut random) = (faults::all(), fastrand::Rng::with_seed(seed));
    if let Ok(names) = std::env::var("LARDER_HISTORY_FAULTS") {
        all.retain(|(harm, to)| names.split(',').any(|name| name == format!("{harm:?}{to:?}")));
        assert_eq!(all.len(), names.split(',').count(), "{names} are not in {:?}", faults::all());
    }
    random.shuffle(&mut all);
    let end = Instant::now() + Duration::from_secs(seconds);
    for fault in all.into_iter().cycle().take_while(|_| Instant::now() < end) {
        call(fault, random.bool().then(|| Duration::from_millis(random.u64(100..3000))));
    }
}

#[test]
#[ignore = "needs network namespaces: tests/run"]
fn no_write_is_lost() {
    // The thread ends on one of the machines.
    std::thread::spawn(run).join().unwrap();
}

fn run() {
    let (seed, seconds) = seed_and_seconds(0);
    let machines = Machines::start();
    machines.wait_protected();
    let mut random = fastrand::Rng::with_seed(!seed);
    check(machines, seed, |machines, advance| {
        let mut excused = Vec::new();
        for_each_fault(seed, seconds, |fault, length| {
            for _ in 0..ATTEMPTS {
                let began = now();
                advance();
                let Some(why) = faults::inflict(machines, fault, length, &mut random) else {
                    return;
                };
                println!("excused, and repeated: {why}");
                excused.push(Loss { keys: (0..KEYS).collect(), began, ended: now() });
            }
            panic!("{fault:?} never comes alone");
        });
        excused
    });
}

/// Runs all clients, and checks what they have seen. `harm` gets a way to let them advance, and returns what is excused.
pub fn check(
    mut machines: Machines,
    seed: u64,
    harm: impl FnOnce(&mut Machines, &dyn Fn()) -> Vec<Loss>,
) {
    let (began, origin) = (Instant::now(), now());
    let doors = [0, 1, 2].map(|at: usize| machines.sides[at].door());
    let lists = [0, 1, 2].map(|at: usize| list(&machines.all[at].server));
    let places = (0..3).map(|at: usize| (lists[at].clone(), Some(doors[at].clone())));
    let transactions = Workload::start(places.collect(), ALL, seed);
    let targets =
        [lists.clone().map(Target::Coordinators), machines.nodes.clone().map(Target::Nodes)];
    let strings = Load::start_with(&targets.concat(), seed, move |at| enter(&doors[at % 3]));
    let addresses: Vec<String> =
        machines.all[..3].iter().map(|it| it.server.addr.clone()).collect();

    let mut excused = Vec::new();
    let queued = queues::record(&addresses, began, seed, || {
        excused = harm(&mut machines, &|| advance(&strings, &transactions));
        advance(&strings, &transactions);
        let death =
            |began: Time, ended: Time| Death { queues: (0..QUEUES).collect(), began, ended };
        excused.iter().map(|loss| death(loss.began - origin, loss.ended - origin)).collect()
    });

    let events = strings.stop().events;
    let delivered = queued.pops.iter().filter(|pop| pop.given.is_some()).count();
    println!("{} requests for strings, {delivered} elements delivered", events.len());

    let reads = history::check(&events, &excused).into_iter().take(10);
    let anomaly = transactions.finish(lists[0].clone()).anomaly(&excused);
    let mut wrong: Vec<String> = reads.chain(anomaly).map(|(_, what)| what).collect();
    wrong.extend(queued.check().into_iter().take(10));
    assert!(wrong.is_empty(), "LARDER_HISTORY_SEED={seed}:\n{}", wrong.join("\n"));
}

#[test]
fn the_checks_fail_without_standbys() {
    let mut cluster = Cluster::start(1);
    let door = list(&cluster.authority().server);
    let strings = Load::start(&[Target::Coordinators(door.clone())], 1);
    let transactions = Workload::start(vec![(door.clone(), None)], ALL, 1);
    (0..5).for_each(|_| advance(&strings, &transactions));
    cluster.nodes[0].server.kill();
    cluster.nodes[0].restart();
    (0..2).for_each(|_| advance(&strings, &transactions));
    let wrong = history::check(&strings.stop().events, &[]);
    assert!(wrong.iter().any(|(_, what)| what.starts_with("lost")), "{wrong:?}");
    assert!(transactions.finish(door).anomaly(&[]).is_some());
}

/// Random faults seldom let a read meet a write that the standby never gets.
#[test]
fn no_read_is_taken_back() {
    let mut cluster = super::switchover::patient(1);
    assert_eq!(cluster.conn().cmd("CONFIG SET standby-timeout 20000").text(), "OK");
    assert_eq!(cluster.conn().cmd("INCR count").int(), 1);
    cluster.nodes[1].server.freeze();
    // At most four rounds are in flight, so the last write does not leave the owner.
    let write = "INCR count";
    let seen = [write, write, write, write, write, "GET count"].map(|line| {
        let mut conn = cluster.nodes[0].server.conn();
        conn.send(line);
        conn.try_read(Duration::from_millis(100))
            .filter(|_| line == "GET count")?
            .text()
            .parse::<u64>()
            .ok()
    });
    cluster.nodes[0].server.kill();
    cluster.nodes[1].server.thaw();
    let mut kept = None;
    wait_for("the takeover", || {
        kept = cluster.conn().cmd("GET count").text().parse().ok();
        kept.is_some()
    });
    assert!(seen[5] <= kept, "{seen:?}, then {kept:?}");
}
