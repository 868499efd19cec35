//! Libraries of functions: one that was loaded through any coordinator is known to all of them, and to nodes that join
//! later.

use super::harness::Cluster;
use crate::util::{Conn, Server, Value, wait_for};

const CODE: &str =
    "#!lua name=mylib\nredis.register_function('twice', function(_, args) return args[1] * 2 end)";
const MISSING: &str = "ERR Function not found";

fn load(conn: &mut Conn) {
    assert_eq!(conn.args(&[b"FUNCTION", b"LOAD", CODE.as_bytes()]).text(), "mylib");
}

fn lists(conn: &mut Conn, names: &[&str]) -> bool {
    let list = conn.cmd("FUNCTION LIST");
    let found = list.items().iter().filter_map(|library| library.field("library_name"));
    found.map(|name| name.text()).collect::<Vec<_>>() == names
}

/// Calls the function with many keys, so that all nodes run it. Returns the replies.
fn call(conn: &mut Conn) -> Vec<Value> {
    (0..60).map(|key| conn.cmd(&format!("FCALL twice 1 key:{key} 21"))).collect()
}

fn works(conn: &mut Conn) -> bool {
    call(conn).iter().all(|reply| *reply == Value::Int(42))
}

#[test]
fn coordinators_and_later_nodes_know_what_one_has_loaded() {
    let mut cluster = Cluster::start_with(2, 1);
    let (mut one, mut other) = (cluster.conn(), cluster.coordinators[1].server.conn());
    load(&mut one);
    assert!(works(&mut one) && works(&mut other));
    wait_for("the other one lists it", || lists(&mut other, &["mylib"]));
    assert_eq!(one.cmd("FUNCTION DUMP"), other.cmd("FUNCTION DUMP"));
    assert_eq!(one.cmd("FUNCTION STATS"), other.cmd("FUNCTION STATS"));
    cluster.add_node();
    cluster.wait_settled(3);
    assert!(works(&mut one) && works(&mut other));

    cluster.coordinators[1].server.kill();
    cluster.coordinators[1].restart();
    cluster.wait_settled(3);
    let mut other = cluster.coordinators[1].server.conn();
    wait_for("it lists it again", || lists(&mut other, &["mylib"]));
    assert_eq!(other.cmd("FUNCTION DELETE mylib").text(), "OK");
    wait_for("nobody lists it", || lists(&mut one, &[]) && lists(&mut other, &[]));
    for conn in [&mut one, &mut other] {
        assert!(call(conn).iter().all(|reply| *reply == Value::Error(MISSING.into())));
    }
}

#[test]
fn a_node_that_was_restarted_learns_them_from_any_coordinator() {
    let mut nodes = [Server::node(&[]), Server::node(&[])];
    let start = |nodes: &[Server; 2]| Server::coordinator(&nodes.each_ref(), &[]);
    let (first, second) = (start(&nodes), start(&nodes));
    load(&mut first.conn());
    let mut conn = second.conn();
    wait_for("the second one knows it", || lists(&mut conn, &["mylib"]));
    drop(first);
    let addr = nodes[0].addr.clone();
    nodes[0].kill();
    nodes[0] = Server::spawn(&["node", &addr]);
    wait_for("the node is back", || {
        let replies = call(&mut conn);
        assert!(!replies.contains(&Value::Error(MISSING.into())), "{replies:?}");
        replies.iter().all(|reply| *reply == Value::Int(42))
    });
    let mut node = nodes[0].conn();
    assert!(lists(&mut node, &["mylib"]));
}
