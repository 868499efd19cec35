//! A request that was given up is never executed after a newer one.

use crate::util::{Conn, Server, Value, introduce, ok, request, wait_for};
use std::time::Duration;

/// Previously, a thawed node executed the requests left in its sockets, in an arbitrary order.
#[test]
fn a_thawed_node_does_not_execute_what_was_given_up() {
    let node = Server::node(&["--workers", "2"]);
    let options = ["--backend-timeout-ms", "1000", "--workers", "2"];
    let coordinators = [(); 2].map(|()| Server::coordinator(&[&node], &options));
    // There are more clients than workers, so that each link has requests in flight.
    let mut conns: Vec<_> =
        coordinators.iter().flat_map(|one| [(); 4].map(|()| one.conn())).collect();
    for round in 0..3 {
        for conn in &mut conns {
            wait_for("the node is up", || conn.cmd("SET key before") == ok());
        }
        node.freeze();
        for (number, conn) in conns.iter_mut().enumerate() {
            conn.send(&format!("SET given-up:{round}:{number} x"));
        }
        let mut late = 0;
        for conn in &mut conns {
            let Value::Error(text) = conn.read() else { panic!("the node is frozen") };
            late += usize::from(text.contains("did not answer within 1000 ms"));
        }
        assert!(late > 0, "some were under way");
        node.thaw();
        for conn in &mut conns {
            wait_for("the node is up", || conn.cmd("SET key after") == ok());
        }
        assert_eq!(node.conn().cmd("KEYS given-up:*"), Value::Array(Vec::new()));
    }
}

#[test]
fn a_pause_that_is_shorter_than_the_timeout_fails_nothing() {
    let node = Server::node(&["--workers", "2"]);
    let coordinator = Server::coordinator(&[&node], &["--backend-timeout-ms", "20000"]);
    let mut conns = [(); 4].map(|()| coordinator.conn());
    for conn in &mut conns {
        assert_eq!(conn.cmd("SET key before"), ok());
    }
    node.freeze();
    for (number, conn) in conns.iter_mut().enumerate() {
        conn.send(&format!("SET key:{number} x"));
    }
    std::thread::sleep(Duration::from_millis(500));
    node.thaw();
    for conn in &mut conns {
        assert_eq!(conn.read(), ok());
    }
    assert_eq!(node.conn().cmd("KEYS key:*").items().len(), 4);
}

/// Tests the part of a node without a coordinator.
#[test]
fn links_are_closed_by_newer_ones_and_with_their_lease() {
    let node = Server::node(&["--workers", "2"]);
    let connect = || {
        let mut conn: Conn = node.conn();
        assert!(introduce(&mut conn, "me", &node.addr, None));
        conn
    };
    let (mut control, mut first) = (connect(), connect());
    let no_lease = "TRYAGAIN this coordinator has no lease: LARDER ALIVE comes first";
    assert_eq!(first.cmd("LARDER LINK me link 1"), Value::Error(no_lease.into()));
    let mut lease = |patience: u64| {
        let heard = control.cmd(&format!("LARDER ALIVE me 0 {patience}")).int();
        assert!(control.cmd(&format!("LARDER ALIVE me {heard} {patience}")).int() >= heard);
    };
    lease(600_000);
    assert_eq!(first.cmd("LARDER LINK me link 1"), ok());
    assert_eq!(first.cmd("SET key 1"), ok());
    let mut second = connect();
    assert_eq!(second.cmd("LARDER LINK me link 2"), ok());
    assert!(first.closed());
    assert_eq!(second.cmd("SET key 2"), ok());
    let older = connect().cmd("LARDER LINK me link 1");
    assert_eq!(older, Value::Error("ERR a newer connection of this link is open".into()));
    // If its lease has expired, a link is closed without reading further requests.
    let mut other = connect();
    let heard = other.cmd("LARDER ALIVE other 0 4000").int();
    assert!(other.cmd(&format!("LARDER ALIVE other {heard} 4000")).int() >= heard);
    let mut link = connect();
    assert_eq!(link.cmd("LARDER LINK other link 1"), ok());
    assert_eq!(link.cmd("SET other 1"), ok());
    std::thread::sleep(Duration::from_millis(4100));
    link.send("SET other 2");
    assert!(link.closed());
    assert_eq!(second.cmd("GET other").text(), "1");
    assert_eq!(control.cmd("LARDER UNLINK me unknown"), ok());
    assert_eq!(second.cmd("SET key 3"), ok());
    assert_eq!(control.cmd("LARDER UNLINK me link"), ok());
    assert!(second.closed());
}

/// Previously, such a link counted as busy forever, and no coordinator got a new lease.
#[test]
fn a_link_that_comes_and_goes_during_a_script_locks_nobody_out() {
    let node = Server::node(&["--busy-reply-threshold", "50"]);
    let mut runs = node.conn();
    runs.send_raw(&request(&[b"EVAL", b"while true do end", b"0"]));
    let mut other = node.conn();
    wait_for(
        "the script runs",
        || matches!(other.cmd("GET key"), Value::Error(text) if text.starts_with("BUSY")),
    );
    let lease = |conn: &mut Conn, name: &str| {
        assert!(introduce(conn, name, &node.addr, None));
        let heard = conn.cmd(&format!("LARDER ALIVE {name} 0 3000")).int();
        conn.cmd(&format!("LARDER ALIVE {name} {heard} 3000"))
    };
    let mut link = node.conn();
    assert!(matches!(lease(&mut link, "gone"), Value::Int(_)));
    assert_eq!(link.cmd("LARDER LINK gone link 1"), ok());
    drop(link);
    // The end of the link is noticed while the script is running.
    std::thread::sleep(Duration::from_millis(500));
    assert_eq!(other.cmd("SCRIPT KILL"), ok());
    assert!(runs.read().text().contains("killed"));
    std::thread::sleep(Duration::from_millis(3100));
    let renewed = lease(&mut node.conn(), "other");
    assert!(matches!(renewed, Value::Int(_)), "{renewed:?}");
}
