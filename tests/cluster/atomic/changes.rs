//! Planned changes of a cluster while clients contend for a few accounts.

use super::super::harness::Cluster;
use super::super::warm;
use super::exec;
use crate::util::{Conn, EVENTUALLY, Server, Value, wait_for};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use std::thread::{JoinHandle, spawn};

const ACCOUNTS: usize = 8;

/// A client that transfers until its connection ends.
struct Client {
    commits: Arc<AtomicI64>,
    /// Returns the errors.
    thread: JoinHandle<Vec<String>>,
}

fn transfer(mut conn: Conn, seed: u64, commits: &AtomicI64) -> Vec<String> {
    let (mut random, mut errors) = (fastrand::Rng::with_seed(seed), Vec::new());
    loop {
        let [from, to] = [0; 2].map(|_| random.usize(..ACCOUNTS));
        let lines = format!(
            "MULTI\r\nDECR account:{from}\r\nINCR account:{to}\r\nINCR transfers\r\nEXEC\r\n"
        );
        conn.send_raw(lines.as_bytes());
        match std::iter::from_fn(|| conn.try_read(EVENTUALLY)).nth(4) {
            Some(Value::Array(_)) => _ = commits.fetch_add(1, Relaxed),
            Some(other) => errors.push(format!("{other:?}")),
            None => return errors,
        }
    }
}

fn start(coordinator: &Server) -> Vec<Client> {
    let client = |seed| {
        let (conn, commits) = (coordinator.conn(), Arc::new(AtomicI64::new(0)));
        Client { commits: commits.clone(), thread: spawn(move || transfer(conn, seed, &commits)) }
    };
    (0..8).map(client).collect()
}

fn wait_for_commits(clients: &[Client]) {
    for Client { commits, .. } in clients {
        let before = commits.load(Relaxed);
        wait_for("each client commits", || commits.load(Relaxed) > before + 2);
    }
}

/// Checks that exactly the acknowledged transfers have taken effect.
#[track_caller]
fn check(cluster: &Cluster, clients: Vec<Client>) {
    let (mut acknowledged, mut errors) = (0, std::collections::BTreeSet::new());
    for Client { commits, thread } in clients {
        errors.extend(thread.join().unwrap());
        acknowledged += commits.load(Relaxed);
    }
    let reads: String = (0..ACCOUNTS).map(|number| format!(";INCRBY account:{number} 0")).collect();
    let reply = exec(&mut cluster.conn(), &format!("INCRBY transfers 0{reads}"));
    let (transfers, balances) = reply.items().split_first().unwrap();
    assert_eq!(balances.iter().map(Value::int).sum::<i64>(), 0, "{errors:?}");
    assert_eq!(transfers.int(), acknowledged, "{errors:?}");
}

#[test]
fn nodes_join_and_leave_and_a_coordinator_is_shut_down() {
    let mut cluster = Cluster::start_with(2, 1);
    let clients = start(&cluster.coordinators[1].server);
    wait_for_commits(&clients);
    cluster.add_node();
    cluster.wait_settled(3);
    wait_for_commits(&clients);
    cluster.nodes[0].server.signal("TERM");
    assert!(cluster.nodes[0].server.wait_exit().success(), "{}", cluster.nodes[0].server.stderr());
    wait_for_commits(&clients);
    cluster.coordinators[1].server.signal("TERM");
    assert!(
        cluster.coordinators[1].server.wait_exit().success(),
        "{}",
        cluster.coordinators[1].server.stderr()
    );
    check(&cluster, clients);
}

#[test]
fn a_warm_restart_keeps_the_total() {
    let mut cluster = warm::start(3, 0);
    let clients = start(&cluster.authority().server);
    wait_for_commits(&clients);
    warm::stop(&mut cluster);
    warm::restart(&mut cluster);
    check(&cluster, clients);
}
