//! Thousands of users.

use super::{done, served};
use crate::cluster::group::wait_voters;
use crate::cluster::harness::Cluster;

/// Returns 400 KB of users, which differ in each round.
fn users(round: usize) -> String {
    let user = |number| {
        format!("user u{number} on >{round} ~app{number}:* +@read +@write +@string -@dangerous\n")
    };
    (0..3000).map(user).collect::<String>() + "user default on nopass ~* &* +@all\n"
}

#[test]
fn a_voter_catches_up_with_large_changes() {
    let mut cluster = Cluster::start_with(1, 2);
    let file = cluster.home.path("users.acl");
    std::fs::write(&file, "").unwrap();
    let loader = cluster.home.node(&[&cluster.authority().control], &["--aclfile", &file]);
    cluster.wait_settled(2);
    cluster.store_small_keys(100);
    done(&loader.server, &["ACL SETUSER first"]);
    let absent = (wait_voters(&cluster, 3, None) + 1) % 3;
    cluster.coordinators[absent].server.kill();
    for round in 0..14 {
        std::fs::write(&file, users(round)).unwrap();
        done(&loader.server, &["ACL LOAD"]);
    }
    cluster.coordinators[absent].restart();
    cluster.wait_settled(2);
    // From now on, no change is stored without it.
    let other = (0..3)
        .find(|&at| at != absent && at != wait_voters(&cluster, 3, None))
        .unwrap_or((absent + 1) % 3);
    cluster.coordinators[other].server.kill();
    let returned = &cluster.coordinators[absent].server;
    done(returned, &["ACL SETUSER last on"]);
    done(returned, &["AUTH u7 13", "SET app7:k v"]);
    assert_eq!(served(returned, &["DBSIZE"]).int(), 101, "a node has lost its lease");
}

#[test]
fn their_rules_are_compiled_at_the_login_and_not_between_heartbeats() {
    let cluster = Cluster::start(1);
    let (file, node) = (cluster.home.path("users.acl"), &cluster.nodes[0].server);
    std::fs::write(&file, "").unwrap();
    let loader = cluster.home.node(&[&cluster.authority().control], &["--aclfile", &file]);
    std::fs::write(&file, users(0)).unwrap();
    let before = node.cpu_ticks();
    done(&loader.server, &["ACL LOAD"]);
    let applying = node.cpu_ticks() - before;
    let mut conn = node.conn();
    (0..3000).for_each(|number| _ = conn.cmd(&format!("AUTH u{number} 0")));
    let logging_in = node.cpu_ticks() - before - applying;
    assert!(2 * applying < logging_in, "{applying} and {logging_in} ticks");
}
