//! Nodes with standbys.

mod backlog;
mod blips;
pub mod contents;
mod counters;
mod faults;
mod flags;
mod histories;
mod holding;
mod machines;
mod monitoring;
mod moves;
mod operating;
mod replies;
mod returns;
mod switchover;
mod transactions;
mod waiting;

use super::harness::{Cluster, overview};
use crate::util::{Conn, wait_ok};

/// Starts nodes, then as many standbys, and waits until these are in sync.
pub fn start(nodes: usize) -> Cluster {
    let mut cluster = Cluster::start(nodes);
    for _ in 0..nodes {
        add_standby(&mut cluster, &[]);
    }
    cluster.wait_settled_with_standbys(nodes, nodes);
    cluster
}

/// Starts a standby. Returns its index in `cluster.nodes`.
pub fn add_standby(cluster: &mut Cluster, extra: &[&str]) -> usize {
    let join = cluster.authority().control.clone();
    cluster.nodes.push(cluster.home.node(&[&join], &[&["--standby"], extra].concat()));
    cluster.nodes.len() - 1
}

/// Returns the addresses of each owner and its standby, if a member knows that to be in sync.
pub fn in_sync(conn: &mut Conn) -> Vec<(String, String)> {
    let overview = overview(conn);
    let pairs = overview["standbys"]["pairs"].as_array().into_iter().flatten();
    let pairs = pairs.filter(|pair| {
        pair["state"] != "none" && pair["state"] != "filling" && pair["state"] != "down"
    });
    pairs
        .map(|pair| ["owner", "standby"].map(|at| pair[at].as_str().unwrap().to_owned()).into())
        .collect()
}

/// Returns the same from the authority, as indexes in `cluster.nodes`.
pub fn pairs(cluster: &Cluster) -> Vec<(usize, usize)> {
    let index = |addr: &String| cluster.nodes.iter().rposition(|node| node.server.addr == *addr);
    let pairs = in_sync(&mut cluster.conn());
    pairs.iter().filter_map(|(owner, standby)| index(owner).zip(index(standby))).collect()
}

/// Waits until this many pairs are in sync, and both their processes know it.
#[track_caller]
pub fn wait_in_sync(cluster: &Cluster, count: usize) -> Vec<(usize, usize)> {
    wait_pairs(cluster, |pairs| {
        let is_done = pairs.len() == count && pairs.iter().all(|&pair| is_known(cluster, pair));
        is_done.then_some(pairs)
    })
}

/// Waits until a node has a standby in sync, and returns that.
#[track_caller]
pub fn standby_of(cluster: &Cluster, owner: usize) -> usize {
    wait_pairs(cluster, |pairs| {
        pairs.into_iter().find(|&pair| pair.0 == owner && is_known(cluster, pair))
    })
    .1
}

/// The authority may not have noticed yet that a process has ended or restarted.
fn is_known(cluster: &Cluster, (owner, standby): (usize, usize)) -> bool {
    let pair = [owner, standby].map(|node| cluster.nodes[node].server.addr.clone());
    let knows = |mut conn: Conn| in_sync(&mut conn).contains(&pair.clone().into());
    pair.iter().all(|addr| Conn::try_tcp(addr).is_some_and(knows))
}

#[track_caller]
fn wait_pairs<T>(cluster: &Cluster, find: impl Fn(Vec<(usize, usize)>) -> Option<T>) -> T {
    wait_ok(|| {
        let pairs = pairs(cluster);
        find(pairs.clone()).ok_or_else(|| format!("in sync: {pairs:?}\n{}", logs(cluster)))
    })
}

/// Returns the logs of all members.
pub fn logs(cluster: &Cluster) -> String {
    let servers = cluster.coordinators.iter().chain(&cluster.nodes).map(|member| &member.server);
    servers.map(|server| format!("--- {}\n{}", server.addr, server.stderr())).collect()
}
