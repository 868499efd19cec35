//! Members die at each step of a change.

use super::*;
use crate::cluster::harness::{Home, Member, wait_settled};
use crate::util::EVENTUALLY;

const COUNT: usize = 6000;
/// What the authority has stored at each step.
const STEPS: [&str; 4] = ["\"Search\"", "\"Drain\"", "\"Copy\"", "\"rule_changes\":CHANGES"];

/// Starts an authority, another coordinator and nodes with directories. Those beyond `owners` are standbys.
fn start(owners: usize, all: usize, flags: &[&str]) -> Cluster {
    let home = Home::new();
    let authority = home.coordinator(&[], &[]);
    let follower = home.coordinator(&[&authority.control], &[]);
    let node = |at| {
        let directory = home.path(&format!("files-{at}"));
        let role: &[&str] = if at < owners { &[] } else { &["--standby"] };
        home.node(&[&authority.control], &[&["--snapshot-dir", &directory], flags, role].concat())
    };
    let nodes = (0..all).map(node).collect();
    let cluster = Cluster { coordinators: vec![authority, follower], nodes, home };
    cluster.wait_settled_with_standbys(owners, all - owners);
    store(&mut cluster.conn(), "q:", COUNT);
    cluster
}

/// Asks for the opposite of the stored rule, and returns as soon as the authority has stored a step, or a later one.
fn change_up_to(cluster: &Cluster, step: usize) -> Conn {
    let path = format!("{}/metadata.json", cluster.authority().data);
    let read = || std::fs::read_to_string(&path).unwrap();
    let changes =
        serde_json::from_str::<serde_json::Value>(&read()).unwrap()["rule_changes"].as_u64();
    let changes = changes.unwrap() + 1;
    let request = format!("CONFIG SET colocate \"{}\"", if changes % 2 == 1 { "q:" } else { "" });
    let steps = STEPS.map(|step| step.replace("CHANGES", &changes.to_string()));
    let (mut operator, began) = (cluster.coordinators[1].server.conn(), std::time::Instant::now());
    operator.send(&request);
    while !steps[step..].iter().any(|step| read().contains(step)) {
        assert!(began.elapsed() < EVENTUALLY, "{}", standbys::logs(cluster));
        if operator.try_read(std::time::Duration::from_micros(200)).is_some_and(|it| it != ok()) {
            operator.send(&request);
        }
    }
    operator
}

#[track_caller]
fn check(cluster: &Cluster, what: &str) {
    let authority = &cluster.authority().server;
    assert_stored(authority, "q:", COUNT);
    assert_eq!(served(authority, &["KEYS *"]).items().len(), COUNT, "{what}");
}

#[test]
fn standbys_take_over_with_all_keys() {
    let mut cluster = start(2, 4, &["--standby-timeout", "5000"]);
    for (step, name) in STEPS.iter().enumerate() {
        for pair in 0..2 {
            let (owner, _) = wait_in_sync(&cluster, 2)[pair];
            let _operator = change_up_to(&cluster, step);
            cluster.nodes[owner].server.kill();
            check(&cluster, name);
            cluster.nodes[owner].restart();
        }
    }
}

#[test]
fn the_authority_returns_with_the_old_or_the_new_rules() {
    let mut cluster = start(3, 3, &[]);
    for (step, name) in STEPS.iter().enumerate() {
        let _operator = change_up_to(&cluster, step);
        cluster.coordinators[0].server.kill();
        cluster.coordinators[0].restart();
        check(&cluster, name);
    }
}

#[test]
fn logs_have_all_keys_when_everything_is_killed() {
    let mut cluster = start(3, 3, &["--appendonly", "yes", "--appendfsync", "always"]);
    for (step, name) in STEPS.iter().enumerate() {
        let _operator = change_up_to(&cluster, step);
        cluster.coordinators.iter_mut().chain(&mut cluster.nodes).for_each(|it| it.server.kill());
        let node = Server::node(&[]);
        let directories = [0, 1, 2].map(|at| cluster.home.path(&format!("files-{at}")));
        let restored = larder(&["restore"]).args(directories).arg(&node.addr).output().unwrap();
        assert!(restored.status.success(), "{restored:?}");
        assert_stored(&node, "q:", COUNT);
        cluster.coordinators.iter_mut().chain(&mut cluster.nodes).for_each(Member::restart);
        wait_settled(&cluster.authority().server, 3);
        check(&cluster, name);
    }
}

/// The authority is frozen, so nodes may stop before they hear its decision.
#[test]
fn final_snapshots_have_the_copies() {
    let mut cluster = start(3, 3, &[]);
    for (step, name) in STEPS.iter().enumerate().skip(2) {
        let _operator = change_up_to(&cluster, step);
        cluster.authority().server.freeze();
        cluster.nodes.iter().for_each(|node| node.server.signal("TERM"));
        cluster.nodes.iter_mut().for_each(|node| assert!(node.server.wait_exit().success()));
        cluster.authority().server.thaw();
        cluster.nodes.iter_mut().for_each(Member::restart);
        cluster.wait_settled(3);
        check(&cluster, name);
    }
}

#[test]
fn a_node_without_a_standby_costs_only_its_own_keys() {
    let mut cluster = start(3, 3, &[]);
    let count = |node: &Member| node.server.conn().cmd("DBSIZE").int();
    let kept = count(&cluster.nodes[0]) + count(&cluster.nodes[1]);
    cluster.nodes[2].server.freeze();
    let mut operator = change_up_to(&cluster, 0);
    cluster.nodes[2].server.kill();
    operator.read();
    cluster.wait_settled(2);
    set_rules(&cluster.authority().server, "q:");
    assert_eq!(cluster.conn().cmd("DBSIZE").int(), kept);
}
