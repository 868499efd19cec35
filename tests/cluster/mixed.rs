//! Two consecutive releases in one cluster. `tests/mixed` builds the other one.

use super::group::wait_voters;
use super::harness::{Cluster, Home, Member, cluster_command};
use super::load::Stop;
use super::standbys::{add_standby, pairs, wait_in_sync};
use crate::util::{Conn, Value, wait_for};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Timeout of an application for a reply.
const PATIENCE: Duration = Duration::from_secs(3);

/// Returns the path of the next release's program.
fn next() -> String {
    std::env::var("LARDER_TEST_NEXT").expect("`tests/mixed` builds the next release, and runs this")
}

/// Returns the protocol version that a member uses with each of the others.
fn protocols(member: &Member) -> BTreeMap<String, u64> {
    let overview = member.overview();
    let spoken = overview["protocols"].as_array().unwrap().iter();
    spoken.map(|of| (of[0].as_str().unwrap().to_owned(), of[1].as_u64().unwrap())).collect()
}

#[track_caller]
fn wait_spoken(member: &Member, with: &Member, version: u64) {
    wait_for("the highest common version is spoken", || {
        protocols(member).get(&with.id) == Some(&version)
    });
}

/// Stores keys through one coordinator, and reads them through another one.
#[track_caller]
fn exchange(prefix: &str, by: &Member, other: &Member) {
    let keys: Vec<String> = (0..200).map(|number| format!("{prefix}:{number}")).collect();
    let pairs: Vec<String> = keys.iter().map(|key| format!("{key} {key}")).collect();
    let set = by.server.conn().cmd(&format!("MSET {}", pairs.join(" ")));
    assert_eq!(set, Value::Simple("OK".into()));
    let found = other.server.conn().cmd(&format!("MGET {}", keys.join(" ")));
    let found: Vec<String> = found.items().iter().map(Value::text).collect();
    assert_eq!(found, keys);
}

#[test]
#[ignore = "needs a second build: tests/mixed"]
fn neighbouring_releases_work_in_one_cluster() {
    // An authority and a node of this release, and a coordinator and a node of the next one.
    let this = env!("CARGO_BIN_EXE_larder").to_owned();
    let mut cluster = Cluster::start(1);
    cluster.home.program = next();
    cluster.add_node();
    let join = cluster.authority().control.clone();
    let newer = cluster.home.coordinator(&[&join], &["--log-level", "debug"]);
    cluster.coordinators.push(newer);
    cluster.wait_settled(2);
    let [older, newer] = &cluster.coordinators[..] else { panic!("two coordinators") };
    exchange("a", older, newer);
    exchange("b", newer, older);
    // Each pair uses the highest version that both support, between members and on links.
    let [old_node, new_node] = &cluster.nodes[..] else { panic!("two nodes") };
    for (one, other, version) in [
        (older, newer, 1),
        (newer, older, 1),
        (older, new_node, 1),
        (newer, old_node, 1),
        (newer, new_node, 2),
        (new_node, newer, 2),
    ] {
        wait_spoken(one, other, version);
    }
    for (node, version) in [(old_node, "protocol=1"), (new_node, "protocol=2")] {
        newer.wait_logged(&["logged in", &node.id, version]);
    }

    // Slots move to a node of this release, and away from one of the next release.
    cluster.home.program.clone_from(&this);
    cluster.add_node();
    cluster.wait_settled(3);
    exchange("c", &cluster.coordinators[1], &cluster.coordinators[0]);
    let mut leaving = cluster.nodes.remove(1);
    leaving.server.terminate();
    cluster.wait_settled(2);
    exchange("d", &cluster.coordinators[0], &cluster.coordinators[1]);

    // The authority is restarted, first with this release and then with the next one. No key is lost.
    for program in [this, next()] {
        let is_next = program == next();
        cluster.coordinators[0].server.kill();
        cluster.coordinators[0].program = program;
        cluster.coordinators[0].restart();
        cluster.wait_settled(2);
        let [authority, newer] = &cluster.coordinators[..] else { panic!("two coordinators") };
        wait_spoken(authority, newer, if is_next { 2 } else { 1 });
        wait_spoken(authority, &cluster.nodes[0], 1);
        let kept = newer.server.conn().cmd("EXISTS d:0 d:1 d:2 d:3 d:4 d:5 d:6 d:7");
        assert_eq!(kept, Value::Int(8));
        exchange("e", authority, newer);
    }

    // The nodes are restarted with the next release, one at a time, which completes the upgrade.
    for at in 0..2 {
        cluster.nodes[at].server.terminate();
        cluster.nodes[at].program = next();
        cluster.nodes[at].restart();
        cluster.wait_settled(2);
        wait_spoken(cluster.authority(), &cluster.nodes[at], 2);
    }
    exchange("f", &cluster.coordinators[0], &cluster.coordinators[1]);
    for member in cluster.coordinators.iter().chain(&cluster.nodes) {
        let log = member.server.stderr();
        assert!(!log.contains("member protocol") && !log.contains("another cluster key"), "{log}");
    }
}

/// The authority has the next release, and nodes of this one join it.
#[test]
#[ignore = "needs a second build: tests/mixed"]
fn an_authority_of_the_next_release_serves_members_of_this_one() {
    let this = env!("CARGO_BIN_EXE_larder").to_owned();
    let mut home = Home::new();
    home.program = next();
    let authority = home.coordinator(&[], &[]);
    home.program = this;
    let mut cluster = Cluster { coordinators: vec![authority], nodes: Vec::new(), home };
    cluster.add_node();
    cluster.add_node();
    let join = cluster.authority().control.clone();
    let older = cluster.home.coordinator(&[&join], &[]);
    cluster.coordinators.push(older);
    cluster.wait_settled(2);
    let [newer, older] = &cluster.coordinators[..] else { panic!("two coordinators") };
    exchange("a", older, newer);
    wait_spoken(newer, older, 1);
    let pair = cluster_command(&["leave", &cluster.nodes[1].id, &older.server.addr]);
    assert!(pair.contains("Done"), "{pair}");
    cluster.nodes[1].server.wait_exit();
    cluster.wait_settled(1);
    exchange("b", &cluster.coordinators[0], &cluster.coordinators[1]);
}

/// An application with its own keys. If its connection ends, it connects to another coordinator, and repeats the
/// requests without a reply.
struct Application {
    number: usize,
    coordinators: Vec<String>,
    at: usize,
    conn: Option<Conn>,
    /// Incorrect replies: errors, values other than the last written one, and timeouts.
    errors: Vec<String>,
    longest: Duration,
}

impl Application {
    /// Writes and reads until it is stopped. Returns the number of requests.
    fn run(&mut self, stop: &AtomicBool) -> usize {
        let mut random = fastrand::Rng::with_seed(self.number as u64);
        let mut written = BTreeMap::new();
        let mut requests = 0;
        while !stop.load(Ordering::Relaxed) {
            let key = format!("application:{}:{}", self.number, random.u8(..100));
            let reply = if random.u8(..20) == 0 {
                let keys = [key.clone(), format!("{key}0:{}", self.number)];
                written.insert(key.clone(), requests.to_string());
                let script = "for _, key in ipairs(KEYS) do redis.call('set', key, ARGV[1]) end";
                let line = format!("EVAL \"{script}\" 2 {} {requests}", keys.join(" "));
                (self.ask(&line), Value::Null)
            } else if random.u8(..10) < 4 {
                written.insert(key.clone(), requests.to_string());
                (self.ask(&format!("SET {key} {requests}")), Value::Simple("OK".into()))
            } else {
                let last = written
                    .get(&key)
                    .map_or(Value::Null, |last| Value::Bulk(last.as_bytes().into()));
                (self.ask(&format!("GET {key}")), last)
            };
            if reply.0.as_ref() != Some(&reply.1) {
                self.errors.push(format!("{key}: {:?} instead of {:?}", reply.0, reply.1));
            }
            requests += 1;
        }
        requests
    }

    fn ask(&mut self, line: &str) -> Option<Value> {
        let began = Instant::now();
        while began.elapsed() < PATIENCE {
            if self.conn.is_none() {
                self.at += 1;
                self.conn = Conn::try_tcp(&self.coordinators[self.at % self.coordinators.len()]);
            }
            let Some(conn) = &mut self.conn else { continue };
            conn.send(line);
            if let Some(reply) = conn.try_read(PATIENCE) {
                self.longest = self.longest.max(began.elapsed());
                return Some(reply);
            }
            self.conn = None;
        }
        None
    }
}

#[test]
#[ignore = "needs a second build: tests/mixed"]
fn a_node_that_cannot_save_is_stopped_only_by_force() {
    let mut cluster = super::warm::start_at_level_1(1);
    cluster.home.program = std::env::var("LARDER_TEST_PREVIOUS").unwrap_or_else(|_| next());
    cluster.add_node();
    cluster.wait_settled(2);
    let older = format!("the node at {}", cluster.nodes[1].server.addr);
    super::warm::stop_fails(&cluster, &[], &["not stopped", &older]);
    cluster.wait_settled(2);
    super::warm::stop_fails(&cluster, &["--force"], &["has stopped, but", &older]);
    cluster.nodes[1].server.wait_exit();
}

#[test]
#[ignore = "needs a second build: tests/mixed"]
fn all_members_are_replaced_under_load() {
    let cluster = replace_all(Home::new(), &next(), 0);
    for node in &cluster.nodes {
        wait_spoken(cluster.authority(), node, 2);
    }
}

#[test]
#[ignore = "needs the previous release: tests/mixed"]
fn the_previous_release_is_replaced_under_load() {
    for standbys in [0, 3] {
        let mut home = Home::new();
        let previous = std::env::var("LARDER_TEST_PREVIOUS").expect("the path of that release");
        let this = std::mem::replace(&mut home.program, previous);
        replace_all(home, &this, standbys);
    }
}

/// Restarts the members of a cluster with another program, and then raises its feature level.
fn replace_all(home: Home, program: &str, standbys: usize) -> Cluster {
    let mut cluster = Cluster::start_in(home, 3, 2);
    (0..standbys).for_each(|_| _ = add_standby(&mut cluster, &[]));
    cluster.wait_settled_with_standbys(3, standbys);
    cluster.store_small_keys(100_000);
    let addresses = cluster.coordinators.iter().map(|one| one.server.addr.clone());
    let coordinators: Vec<String> = addresses.collect();
    let stop = Stop::default();
    let applications = (0..4).map(|number| {
        let (coordinators, stop) = (coordinators.clone(), stop.flag());
        std::thread::spawn(move || {
            let (conn, errors, longest) = (None, Vec::new(), Duration::ZERO);
            let at = number;
            let mut one = Application { number, coordinators, at, conn, errors, longest };
            (one.run(&stop), one.errors, one.longest)
        })
    });
    let applications = Vec::from_iter(applications);

    // Upgrade in the order and with the commands that `docs/reference/roles.md` recommends.
    for number in 0..3 {
        assert!(cluster.coordinators[number].server.terminate().success());
        program.clone_into(&mut cluster.coordinators[number].program);
        cluster.coordinators[number].restart();
        wait_voters(&cluster, 3, None);
    }
    cluster.wait_settled(3);
    for (number, coordinator) in (0..3 + standbys).zip(coordinators.iter().cycle()) {
        cluster.nodes[number].server.signal("TERM");
        assert!(cluster.nodes[number].server.wait_exit().success());
        program.clone_into(&mut cluster.nodes[number].program);
        cluster.nodes[number].restart();
        cluster_command(&["rebalance", coordinator, "--nodes", "3"]);
        wait_for("it has its part again", || {
            standbys == 0 || pairs(&cluster).iter().any(|it| it.0 == number || it.1 == number)
        });
        wait_in_sync(&cluster, standbys);
    }
    cluster_command(&["upgrade", &coordinators[0]]);
    assert_eq!(cluster.authority().overview()["feature_level"], 5);

    drop(stop);
    for application in applications {
        let (requests, errors, longest) = application.join().unwrap();
        println!("{requests} requests, the longest took {longest:?}");
        assert!(requests > 1000, "{requests} requests");
        let some = &errors[..errors.len().min(10)];
        let logs = cluster.coordinators.iter().map(|one| one.server.stderr());
        assert!(
            errors.is_empty(),
            "{} errors of {requests} requests: {some:#?}\n{}",
            errors.len(),
            logs.collect::<String>()
        );
    }
    // The standbys have all keys, too.
    for (owner, _) in wait_in_sync(&cluster, standbys) {
        cluster.nodes[owner].server.kill();
    }
    cluster.wait_settled(3);
    cluster.assert_small_keys(100_000);
    cluster
}
