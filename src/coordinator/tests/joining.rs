//! Nodes that want to join a cluster: the coordinator reports whether it can connect to them.

use super::bench::{Bench, id};
use super::fake::wait_for;

/// The worker sees only the latest nodes, so it may miss that one has joined and was lost.
#[test]
fn a_node_that_is_lost_right_after_it_has_joined_is_tried_again() {
    let bench = Bench::with_members(1, 1);
    let (ports, node) = (&bench.cluster.ports, (id(0), bench.fakes[0].addr.clone()));
    let set = |changes: &[Vec<_>]| {
        ports.send_modify(|ports| {
            let ports = ports.get_or_insert_default();
            changes.iter().for_each(|nodes| _ = ports.set_nodes(nodes.clone()));
        });
    };
    let is_known = || ports.borrow().as_ref().is_some_and(|ports| ports.is_known(node.0, &node.1));
    set(&[vec![node.clone()]]);
    wait_for("it can be reached", is_known);
    set(&[Vec::new(), vec![node.clone()]]);
    wait_for("it can be reached again", is_known);
}
