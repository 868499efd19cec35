//! Commands find a member by any name that leads to its address.

use crate::cluster::group::wait_voters;
use crate::cluster::harness::{Cluster, cluster_command};

#[test]
fn a_node_leaves_as_localhost() {
    let mut cluster = Cluster::start(2);
    let name = format!("localhost:{}", cluster.nodes[0].server.port);
    let said = cluster_command(&["leave", &name, &cluster.authority().server.addr]);
    assert!(said.contains("the node has left"), "{said}");
    assert!(cluster.nodes[0].server.wait_exit().success());
}

#[test]
fn a_voter_is_promoted_as_localhost() {
    let cluster = Cluster::start_with(1, 2);
    let next = &cluster.coordinators[(wait_voters(&cluster, 3, None) + 1) % 3].server;
    let said =
        cluster_command(&["voters", "promote", &format!("localhost:{}", next.port), &next.addr]);
    assert!(said.contains(&format!("led by {}", next.addr)), "{said}");
}
