//! Three machines lose their power while clients transfer across nodes, and logs are rewritten.
//!
//! `LARDER_HISTORY_SECONDS=180 LARDER_HISTORY_SEED=7 tests/run snapshots::blackouts::` runs longer.

use super::disk::Disk;
use super::transfers::{Transfers, audit, await_progress};
use super::*;
use crate::cluster::harness::{Cluster, Home, Member};
use crate::cluster::load::seed_and_seconds;
use crate::cluster::standbys::{logs, pairs};
use std::thread::sleep;
use std::time::Instant;

const MACHINES: usize = 3;
const KEYS: usize = 3000;

/// What happens just before a power cut.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Plot {
    Nothing,
    Move,
    Takeover,
    Switchover,
    /// Nothing, but a machine never returns.
    Loss,
}

/// Member `n` is on machine `n % MACHINES`.
fn start(policy: &str, standbys: usize) -> (Cluster, Vec<Disk>) {
    let mut home = Home::new();
    let mut coordinators = vec![home.coordinator(&[], &[])];
    let first = coordinators[0].control.clone();
    coordinators.extend((1..MACHINES).map(|_| home.coordinator(&[&first], &[])));
    let join: Vec<&str> = coordinators.iter().map(|it| it.control.as_str()).collect();
    let disks: Vec<Disk> = (0..MACHINES + standbys).map(|_| Disk::new()).collect();
    let node = |(at, disk): (usize, &Disk)| {
        let line = format!(
            "--appendonly yes --appendfsync {policy} --auto-aof-rewrite-min-size 100kb --zone z{} \
             --standby-timeout 8000",
            at % MACHINES
        );
        let flags: Vec<&str> =
            line.split(' ').chain((at >= MACHINES).then_some("--standby")).collect();
        home.environment = disk.environment();
        home.node(&join, &disk.directory.flags(&flags))
    };
    let nodes = disks.iter().enumerate().map(node).collect();
    let cluster = Cluster { coordinators, nodes, home };
    cluster.wait_settled_with_standbys(MACHINES, standbys);

    cluster.store_small_keys(KEYS);
    let synced = cluster.conn().cmd(&format!("WAITAOF 1 {} 0", standbys.min(1)));
    assert_eq!(synced.items(), [Value::Int(1), Value::Int(standbys.min(1) as i64)]);
    (cluster, disks)
}

fn cut(cluster: &mut Cluster, disks: &[Disk], random: &mut fastrand::Rng) {
    // None may outlive the others for long enough to drop them.
    let members = cluster.coordinators.iter_mut().chain(&mut cluster.nodes);
    members.filter_map(|it| it.server.alive().then_some(it)).for_each(|it| it.server.freeze());
    cluster.coordinators.iter_mut().for_each(|it| it.server.kill());
    cluster.nodes.iter_mut().zip(disks).for_each(|(node, disk)| disk.cut(&mut node.server, random));
}

/// Undoes [`Plot::Move`]. A standby that takes over inherits the lowered share, and keeps it until its own `maxmemory`
/// changes.
fn restore_shares(cluster: &Cluster) {
    let mut conn = cluster.conn();
    // Until then, the coordinator may have no table, or an outdated one.
    wait_for("a key is served", || matches!(conn.cmd("GET small:0"), Value::Bulk(_)));
    let about_usual = format!("CONFIG SET maxmemory {}", (100 << 20) + 1);
    wait_for("the table has the usual maxmemory", || {
        let overview = cluster.authority().overview();
        let owners = overview["nodes"].as_array().unwrap().iter().map(|it| &it[0]);
        let lowered = Vec::from_iter(owners.filter(|it| it["capacity"] == 50 << 20));
        for node in &cluster.nodes {
            if lowered.iter().any(|it| it["address"] == node.server.addr) {
                assert_eq!(node.server.conn().cmd(&about_usual), ok());
            }
        }
        lowered.is_empty()
    });
}

/// Returns the first thing that is wrong.
fn history(
    (mut cluster, disks): (Cluster, Vec<Disk>),
    is_exact: bool,
    plots: impl Iterator<Item = Plot>,
    seed: u64,
) -> Option<String> {
    let (mut random, standbys) = (fastrand::Rng::with_seed(seed), disks.len() - MACHINES);
    for (round, plot) in plots.enumerate() {
        cluster.wait_settled_with_standbys(MACHINES, standbys);
        if plot == Plot::Loss {
            cluster.wait_for_silent_nodes(2000);
        }
        let transfers = Transfers::begin(&cluster.authority().server);
        await_progress(&mut cluster.conn());
        let owner = pairs(&cluster).first().map_or(round % MACHINES, |pair| pair.0);
        let (node, ms) = (&mut cluster.nodes[owner].server, random.u64(..300));
        match plot {
            Plot::Nothing | Plot::Loss => {}
            Plot::Move => {
                assert_eq!(node.conn().cmd("CONFIG SET maxmemory 50mb"), ok());
                sleep(Duration::from_millis(1000));
            }
            Plot::Takeover => {
                node.kill();
                sleep(Duration::from_millis(1500));
            }
            Plot::Switchover => node.conn().send("FAILOVER"),
        }
        sleep(Duration::from_millis(if plot == Plot::Switchover { ms / 8 } else { ms }));
        cut(&mut cluster, &disks, &mut random);
        let seen = transfers.end();
        let before = logs(&cluster);
        if plot == Plot::Loss {
            let lost = random.usize(..MACHINES);
            cluster.coordinators.remove(lost);
            [lost + MACHINES, lost].into_iter().for_each(|at| drop(cluster.nodes.remove(at)));
        }
        let mut members: Vec<_> =
            cluster.coordinators.iter_mut().chain(&mut cluster.nodes).collect();
        random.shuffle(&mut members);
        members.into_iter().for_each(Member::restart);
        restore_shares(&cluster);
        cluster.wait_settled(MACHINES);
        let wrong = match audit(&mut cluster.conn()) {
            // A transaction across nodes is synced under any policy, but a few are on one node.
            Ok(found) => seen
                .iter()
                .flatten()
                .zip(found.iter().flatten())
                .any(|(seen, found)| is_exact && found < seen)
                .then(|| format!("{found:?} after {seen:?}")),
            Err(torn) => Some(torn),
        };
        if let Some(wrong) = wrong {
            return Some(format!(
                "round {round}, {plot:?}: {wrong}\n{before}\n=== after the cut\n{}",
                logs(&cluster)
            ));
        }
        cluster.assert_small_keys(KEYS);
    }
    None
}

fn run(policy: &str, standbys: usize, plots: &[Plot]) {
    let (seed, seconds) = seed_and_seconds(0);
    let end = Instant::now() + Duration::from_secs(seconds);
    let more = plots.iter().cycle().take_while(|_| Instant::now() < end);
    let plots = plots.iter().chain(more).copied().chain((standbys > 0).then_some(Plot::Loss));
    if let Some(wrong) = history(start(policy, standbys), policy == "always", plots, seed) {
        panic!("{wrong}");
    }
}

#[test]
fn with_always_nothing_is_lost() {
    run("always", 0, &[Plot::Nothing, Plot::Move]);
}

#[test]
fn with_always_and_standbys_nothing_is_lost() {
    run("always", MACHINES, &[Plot::Takeover, Plot::Switchover, Plot::Move]);
}

#[test]
fn without_regular_syncs_no_transaction_is_torn_and_no_slot_lost() {
    run("no", 0, &[Plot::Nothing, Plot::Move]);
}

#[test]
fn with_everysec_and_standbys_no_transaction_is_torn_and_no_slot_lost() {
    run("everysec", MACHINES, &[Plot::Takeover, Plot::Switchover, Plot::Move]);
}

#[test]
fn the_history_fails_without_the_syncs_of_one_node() {
    let (cluster, disks) = start("no", 0);
    assert_eq!(cluster.conn().cmd("CONFIG SET auto-aof-rewrite-percentage 0"), ok());
    disks[0].set("no-fdatasync", true);
    let wrong = history((cluster, disks), false, std::iter::repeat_n(Plot::Nothing, 10), 1);
    assert!(wrong.is_some_and(|wrong| wrong.contains("counted")));
}

#[test]
fn a_member_whose_disk_fails_refuses_writes_and_can_hand_its_keys_over() {
    let (mut cluster, disks) = start("everysec", 0);
    let key = cluster.owned_keys("own", 1).swap_remove(0).remove(0);
    disks[0].set("failing", true);
    let mut conn = cluster.conn();
    wait_for("writes are refused", || {
        conn.cmd(&format!("SET {key} v")).text().starts_with("MISCONF")
    });
    assert_eq!(info(&mut conn, "aof_last_write_status"), "err");
    assert_eq!(conn.cmd("WAITAOF 1 0 200").items(), [Value::Int(0), Value::Int(0)]);
    cluster.assert_small_keys(KEYS);
    cluster.nodes[0].server.terminate();
    cluster.wait_settled(2);
    cluster.assert_small_keys(KEYS);
    assert_eq!(conn.cmd(&format!("SET {key} v")), ok());
}
