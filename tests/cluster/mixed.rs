//! The latest release and this one in a cluster of separate roles. `.ci/long upgrade` builds that release.

use super::group::wait_voters;
use super::harness::{Cluster, Home, cluster_command};
use super::load::Stop;
use super::standbys::{add_standby, pairs, wait_in_sync};
use crate::util::{Conn, Value, wait_for};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Timeout of an application for a reply.
const PATIENCE: Duration = Duration::from_secs(3);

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
#[ignore = "needs the latest release: .ci/long upgrade"]
fn the_latest_release_is_replaced_under_load() {
    for standbys in [0, 3] {
        let mut home = Home::new();
        let latest = std::env::var("LARDER_TEST_LATEST").expect("the path of that release");
        let this = std::mem::replace(&mut home.program, latest);
        replace_all(home, &this, standbys);
    }
}

/// Restarts the members of a cluster with another program, and then raises its feature level.
fn replace_all(home: Home, program: &str, standbys: usize) {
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
}
