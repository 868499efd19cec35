//! Transactions stay strictly serializable while members crash, freeze, are cut off, join and leave. Duration and seed are
//! set as in `faults`: `LARDER_HISTORY_SECONDS=600 LARDER_HISTORY_SEED=7 tests/run cluster::atomic::histories`.
//! With an even seed, three coordinators vote; with an odd one, one of two decides.

use super::colocation::automatic::automatic;
use super::counter;
use super::workload::{ALL, Record, UNLOCKED, Way, Workload};
use crate::cluster::cuts::{ALONE, Cuts, GROUP};
use crate::cluster::faults::{Faults, VOTERS};
use crate::cluster::harness::Cluster;
use crate::cluster::load::{List, seed_and_seconds};
use crate::cluster::losses::Losses;
use crate::cluster::partition::networks;
use crate::cluster::standbys;
use crate::util::{ok, wait_for};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

const CLIENTS: usize = 6;

fn list(addresses: Vec<String>) -> List {
    Arc::new(Mutex::new(addresses))
}

#[track_caller]
fn check(record: &Record, losses: &Losses) {
    if let Some((at, anomaly)) = record.anomaly(&losses.all()) {
        losses.print_logs(at);
        panic!("{anomaly}");
    }
}

#[test]
fn the_lower_levels_have_anomalies() {
    let cluster = Cluster::start_with(3, 1);
    let doors = list(cluster.coordinators.iter().map(|one| one.server.addr.clone()).collect());
    let kinds: [(&str, &'static [Way], &str); 4] = [
        ("node", &[Way::Plain, Way::Exec], "cycle"),
        ("node", &[Way::WatchedTransfer, Way::Audit], "a total"),
        ("transactions", &[Way::PlainPipeline, Way::ReadPipeline], "cycle"),
        ("transactions", &[Way::Mset, Way::Mget], "a total"),
    ];
    for (level, ways, expected) in kinds {
        assert_eq!(cluster.conn().cmd(&format!("CONFIG SET atomicity {level}")), ok());
        wait_for(expected, || {
            let load = Workload::start(vec![(doors.clone(), None); CLIENTS], ways, 1);
            load.advance(50);
            load.finish(doors.clone()).anomaly(&[]).is_some_and(|it| it.1.starts_with(expected))
        });
    }
}

/// Most transactions commit in batches, while the batches of two coordinators compete.
#[test]
fn with_many_clients_on_few_keys() {
    let (seed, seconds) = seed_and_seconds(1);
    let cluster = Cluster::start_with(3, 1);
    let doors = list(cluster.coordinators.iter().map(|one| one.server.addr.clone()).collect());
    let load = Workload::start(vec![(doors.clone(), None); 4 * CLIENTS], ALL, seed);
    let end = Instant::now() + Duration::from_secs(seconds);
    while Instant::now() < end {
        load.advance(5);
    }
    check(&load.finish(doors), &Losses::default());
    let count = |name| counter(&mut cluster.conn(), name);
    assert!(count("transaction_batched_requests") > 2 * count("transaction_batches"));
}

/// No node fails, so every transaction that a crash interrupts is checked on all its keys.
fn move_slots_and_crash_a_coordinator(ways: &'static [Way]) {
    let (seed, seconds) = seed_and_seconds(1);
    let (mut cluster, mut losses) = (Cluster::start_with(2, 1), Losses::default());
    let doors = [0, 1].map(|at| list(vec![cluster.coordinators[at].server.addr.clone()]));
    let places = (0..CLIENTS).map(|at| (doors[at % 2].clone(), None));
    let load = Workload::start(places.collect(), ways, seed);
    let crash = |cluster: &mut Cluster| {
        load.advance(10);
        cluster.coordinators[1].server.kill();
        cluster.coordinators[1].restart();
    };
    let end = Instant::now() + Duration::from_secs(seconds);
    while Instant::now() < end {
        crash(&mut cluster);
        cluster.add_node();
        crash(&mut cluster);
        cluster.authority().wait_settled(3);
        let mut leaver = cluster.nodes.remove(0).server;
        leaver.signal("TERM");
        crash(&mut cluster);
        leaver.wait_exit();
        losses.read_log(&leaver.addr, &leaver.last_words());
    }
    let record = load.finish(doors[0].clone());
    for member in cluster.nodes.iter().chain(&cluster.coordinators) {
        losses.read_log(&member.server.addr, &member.server.stderr());
    }
    check(&record, &losses);
}

#[test]
fn while_slots_move_and_a_coordinator_crashes() {
    move_slots_and_crash_a_coordinator(ALL);
}

#[test]
fn without_locks_while_slots_move_and_a_coordinator_crashes() {
    move_slots_and_crash_a_coordinator(UNLOCKED);
}

/// Each owner has a standby in sync when it is killed, so nothing may be lost.
#[test]
fn while_rules_come_and_go() {
    let (seed, seconds) = seed_and_seconds(1);
    let (mut cluster, mut random) = (standbys::start(2), fastrand::Rng::with_seed(seed));
    let follower = cluster.home.coordinator(&[&cluster.authority().control], &[]);
    cluster.coordinators.push(follower);
    let doors = [0, 1].map(|at| list(vec![cluster.coordinators[at].server.addr.clone()]));
    let load = Workload::start_with_prefix(
        (0..CLIENTS).map(|at| (doors[at % 2].clone(), None)).collect(),
        seed,
    );
    let (authority, end) =
        (&cluster.coordinators[0].server, Instant::now() + Duration::from_secs(seconds));
    wait_for("an automatic rule", || !automatic(authority).is_empty());
    let rules =
        ["", "tx:", "tx:list:", "tx:account: tx:purse:", "tx:list:1 tx:account:10 tx:purse:15"];
    for round in (1..).take_while(|&round| round <= 20 || Instant::now() < end) {
        load.advance(3);
        let (owner, _) = standbys::wait_in_sync(&cluster, 2)[random.usize(..2)];
        let mut operator = cluster.conn();
        let (rules, auto) = (rules[round % rules.len()], ["no", "yes"][random.usize(..2)]);
        operator.send(&format!("CONFIG SET colocate \"{rules}\" colocate-auto {auto}"));
        if round % 7 == 0 {
            std::thread::sleep(Duration::from_millis(random.u64(..60)));
            let victim = if round % 3 == 0 {
                &mut cluster.coordinators[1]
            } else {
                &mut cluster.nodes[owner]
            };
            victim.server.kill();
            victim.restart();
        }
        let reply = operator.read();
        assert!(reply == ok() || reply.text().starts_with("TRYAGAIN"), "{reply:?}");
    }
    check(&load.finish(doors[0].clone()), &Losses::default());
}

#[test]
fn while_members_crash_and_freeze() {
    let (seed, seconds) = seed_and_seconds(4);
    let mut faults = Faults::new(seed, [VOTERS, 2][seed as usize % 2]);
    let load = Workload::start(vec![(faults.doors.clone(), None); CLIENTS], ALL, seed);
    load.advance(10);
    // A fault should interrupt transactions, and few run while any node is down.
    faults.inflict(seconds, || {
        let before = load.commits();
        std::thread::sleep(Duration::from_millis(50));
        load.commits().iter().zip(before).filter(|(now, before)| *now > before).count()
            > CLIENTS / 2
    });
    faults.wait_settled();
    check(&load.finish(faults.doors.clone()), faults.losses());
}

#[test]
#[ignore = "needs network namespaces: tests/run"]
fn while_the_network_is_cut() {
    let (seed, seconds) = seed_and_seconds(1);
    let mut cuts = Cuts::new(networks().into(), [GROUP, ALONE][seed as usize % 2], seed);
    cuts.wait_settled();
    let doors = [0, 1].map(|side| list(cuts.addresses(side, "coordinator")));
    let places = (0..CLIENTS).map(|at| (doors[at % 2].clone(), Some(cuts.doors[at % 2].clone())));
    let load = Workload::start(places.collect(), ALL, seed);
    load.advance(10);
    // Nearly every transaction needs a far node, so none need commit before a partition ends.
    cuts.inflict(seconds, None);
    let record = cuts.at(0, || load.finish(doors[0].clone()));
    check(&record, cuts.losses());
}
