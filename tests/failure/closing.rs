//! Clients that close their connection, or their side of it, while requests are in flight.

use crate::util::{Server, Value, keys, ok, wait_for};
use std::time::Duration;

/// Previously, a coordinator closed the connection at once: the element was popped, but not delivered.
#[test]
fn a_client_that_has_closed_its_side_gets_what_it_pops() {
    let node = Server::node(&[]);
    let coordinator = Server::coordinator(&[&node], &[]);
    for server in [&node, &coordinator] {
        let mut other = server.conn();
        for _ in 0..50 {
            assert_eq!(other.cmd("RPUSH list element"), Value::Int(1));
            let mut conn = server.conn();
            conn.send("BLPOP list 0");
            conn.finish();
            assert_eq!(conn.read().items()[1].text(), "element");
        }
    }
}

#[test]
fn replies_before_a_request_that_blocks_are_sent() {
    let nodes = [(); 2].map(|()| Server::node(&[]));
    let coordinator = Server::coordinator(&nodes.each_ref(), &["--backend-timeout-ms", "20000"]);
    let (keys, mut conn) = (keys(&coordinator, &nodes), coordinator.conn());
    let (written, awaited) = (&keys[0], &keys[1]);
    conn.cmd(&format!("DEL {awaited}"));
    nodes[0].freeze();
    conn.send_raw(format!("SET {written} x\r\nBLPOP {awaited} 0\r\nPING\r\n").as_bytes());
    conn.finish();
    assert_eq!(conn.try_read(Duration::from_millis(200)), None);
    nodes[0].thaw();
    assert_eq!(conn.read(), ok());
    assert!(conn.closed());
    assert_eq!(coordinator.conn().cmd(&format!("RPUSH {awaited} x")), Value::Int(1));
}

/// Previously, a coordinator dropped the requests that waited for earlier replies when it could not send these.
#[test]
fn requests_are_executed_although_nobody_reads_their_replies() {
    let node = Server::node(&[]);
    let coordinator = Server::coordinator(&[&node], &[]);
    let mut conn = coordinator.conn();
    // Each of them uses another link than the one before it.
    let turns = "SET first x\r\nEVAL return(1) 0\r\n".repeat(5);
    conn.send_raw(format!("{turns}SET last x\r\n").as_bytes());
    drop(conn);
    wait_for("the last request is executed", || node.conn().cmd("EXISTS last") == Value::Int(1));
}
