//! Coordinators over nodes that are busy with a script, or that are also used by other coordinators.

use crate::util::busy::{begin, check_killed, is_busy};
use crate::util::{Conn, Server, Value, introduce, ok, request, wait_for};

/// The requests of one client must not prevent others on the same link from getting the error.
fn check_clients(coordinator: &Server, conn: &mut Conn) {
    let mut other = coordinator.conn();
    assert_eq!(other.cmd("SELECT 3"), ok());
    for _ in 0..5 {
        let reply = other.cmd("SET k 3");
        assert!(is_busy(&reply), "{reply:?}");
        assert_eq!(other.cmd("MULTI"), ok());
        assert_eq!(other.cmd("SET k 3").text(), "QUEUED");
        let reply = other.cmd("EXEC").text();
        assert!(reply.starts_with("EXECABORT ") && reply.contains("BUSY "), "{reply}");
        let reply = conn.cmd("GET k");
        assert!(is_busy(&reply), "{reply:?}");
    }
    // This needs another link.
    let reply = coordinator.conn3().cmd("GET k");
    assert!(is_busy(&reply), "{reply:?}");
    assert!(conn.cmd("INFO nodes").text().contains(",state=up"));
    let report = conn.cmd("LARDER STATS JSON nodes").text().replace(' ', "");
    assert!(report.contains("\"state\":\"up\""), "{report}");
    assert_eq!(conn.cmd("SCRIPT KILL"), ok());
    wait_for("the end of the script", || !is_busy(&conn.cmd("GET k")));
    assert_eq!(other.cmd("SET k 3"), ok());
    assert_eq!(conn.cmd("GET k").text(), "0");
    assert_eq!(other.cmd("GET k").text(), "3");
}

#[test]
fn links_to_a_busy_node_are_served() {
    let node = Server::node(&["--workers", "1"]);
    let coordinator = Server::coordinator(&[&node], &["--workers", "1"]);
    let mut conn = coordinator.conn();
    assert_eq!(conn.cmd("CONFIG SET busy-reply-threshold 50"), ok());
    assert_eq!(conn.cmd("SET k 0"), ok());
    let runs = begin(coordinator.conn(), &mut conn);
    check_clients(&coordinator, &mut conn);
    check_killed(runs);
}

/// Previously, a request of more than 16 KB waited for the end of the script, and so did all behind it on its link.
#[test]
fn long_requests_get_the_error_too() {
    let node = Server::node(&["--workers", "1", "--busy-reply-threshold", "50"]);
    let coordinator = Server::coordinator(&[&node], &["--workers", "1"]);
    let (mut direct, mut proxied) = (node.conn(), coordinator.conn());
    assert_eq!(proxied.cmd("SET k 0"), ok());
    let runs = begin(node.conn(), &mut direct);
    let mut newcomer = node.conn();
    for bytes in [17_000, 100_000, 900_000] {
        let set = request(&[b"SET", b"k", &vec![b'x'; bytes]]);
        for conn in [&mut direct, &mut proxied, &mut newcomer] {
            conn.send_raw(&[&set[..], &request(&[b"GET", b"k"])].concat());
            assert!(is_busy(&conn.read()) && is_busy(&conn.read()), "{bytes} bytes");
        }
        proxied.send_raw(&[request(&[b"MULTI"]), set, request(&[b"EXEC"])].concat());
        assert_eq!((proxied.read(), proxied.read().text()), (ok(), "QUEUED".to_owned()));
        assert!(proxied.read().text().starts_with("EXECABORT "), "{bytes} bytes");
    }
    assert_eq!(direct.cmd("SCRIPT KILL"), ok());
    check_killed(runs);
    assert_eq!(proxied.cmd("GET k").text(), "0");
}

/// What was read of it during the script must not be lost.
#[test]
fn a_long_request_is_executed_if_the_script_ends_before_it() {
    let node = Server::node(&["--workers", "1", "--busy-reply-threshold", "50"]);
    let [mut other, mut partial, mut complete] = [(); 3].map(|()| node.conn());
    for conn in [&mut partial, &mut complete] {
        assert_eq!(conn.cmd("PING").text(), "PONG");
    }
    let runs = begin(node.conn(), &mut other);
    let value: String = (0..10_000).map(|number| format!("{number:05}")).collect();
    let set = |key: &[u8]| request(&[b"SET", key, value.as_bytes()]);
    let first = set(b"partial");
    partial.send_raw(&first[..40_000]);
    // A transaction waits as a whole.
    complete.send_raw(&[request(&[b"MULTI"]), set(b"complete"), request(&[b"EXEC"])].concat());
    // Each reply takes a check of all clients.
    (0..10).for_each(|_| assert!(is_busy(&other.cmd("GET k"))));
    assert_eq!(other.cmd("SCRIPT KILL"), ok());
    check_killed(runs);
    partial.send_raw(&first[40_000..]);
    assert_eq!(partial.read(), ok());
    assert_eq!((complete.read(), complete.read().text()), (ok(), "QUEUED".to_owned()));
    assert_eq!(complete.read(), Value::Array(vec![ok()]));
    for key in ["partial", "complete"] {
        assert_eq!(other.cmd(&format!("GET {key}")).text(), value);
    }
}

#[test]
fn a_busy_redis_server_is_not_down() {
    let redis = Server::redis(&["--busy-reply-threshold", "50"]);
    let coordinator = Server::coordinator(&[&redis], &["--workers", "1"]);
    let mut conn = coordinator.conn();
    assert_eq!(conn.cmd("SET k 0"), ok());
    let runs = begin(redis.conn(), &mut conn);
    check_clients(&coordinator, &mut conn);
    check_killed(runs);
    for (db, value) in [(0, "0"), (3, "3")] {
        let mut direct = redis.conn();
        assert_eq!(direct.cmd(&format!("SELECT {db}")), ok());
        assert_eq!(direct.cmd("GET k").text(), value);
    }
    let memory = conn.cmd("MEMORY STATS");
    assert!(memory.field("total.allocated").is_some_and(|bytes| bytes.int() > 0), "{memory:?}");
}

/// The worker of the link is blocked, so another thread executes SELECT.
#[test]
fn a_link_is_in_the_database_that_it_selected_during_a_script() {
    let node = Server::node(&["--workers", "1"]);
    let (mut control, mut link, mut client) = (node.conn(), node.conn(), node.conn());
    for conn in [&mut control, &mut link] {
        assert!(introduce(conn, "test", &node.addr, None));
    }
    let heard = control.cmd("LARDER ALIVE test 0 60000").int();
    control.cmd(&format!("LARDER ALIVE test {heard} 60000"));
    assert_eq!(link.cmd("LARDER LINK test link 1"), ok());
    assert_eq!(client.cmd("CONFIG SET busy-reply-threshold 50"), ok());
    let runs = begin(node.conn(), &mut client);
    assert_eq!(link.cmd("SELECT 3"), ok());
    let reply = link.cmd("SET k 3");
    assert!(is_busy(&reply), "{reply:?}");
    assert_eq!(client.cmd("SCRIPT KILL"), ok());
    check_killed(runs);
    assert_eq!(link.cmd("SET k 3"), ok());
    assert_eq!(client.cmd("GET k"), Value::Null);
    assert_eq!(client.cmd("SELECT 3"), ok());
    assert_eq!(client.cmd("GET k").text(), "3");
}

#[test]
fn scripts_can_be_killed_while_another_node_is_down() {
    let (busy, mut other) = (Server::node(&["--workers", "1"]), Server::node(&[]));
    let coordinator = Server::coordinator(&[&busy, &other], &["--workers", "1"]);
    let (mut conn, mut client) = (coordinator.conn(), busy.conn());
    assert_eq!(client.cmd("CONFIG SET busy-reply-threshold 50"), ok());
    other.kill();
    wait_for("the node is down", || conn.cmd("DBSIZE").text().starts_with("CLUSTERDOWN"));
    let text = "NOTBUSY No scripts in execution right now.";
    assert_eq!(conn.cmd("SCRIPT KILL"), Value::Error(text.into()));
    let runs = begin(busy.conn(), &mut client);
    assert_eq!(conn.cmd("SCRIPT KILL"), ok());
    check_killed(runs);
}

/// A redis-server does not know which version of a library is newer.
#[test]
fn a_coordinator_replaces_no_library_of_a_redis_server_by_its_own() {
    let library = |value: u8| {
        format!("#!lua name=a\nredis.register_function('f', function() return {value} end)")
    };
    let redis = Server::redis(&[]);
    let [first, second] = [(); 2].map(|()| Server::coordinator(&[&redis], &["--workers", "1"]));
    let load = |server: &Server, value| {
        let text = library(value);
        let words: [&[u8]; 4] = [b"FUNCTION", b"LOAD", b"REPLACE", text.as_bytes()];
        assert_eq!(server.conn().args(&words).text(), "a");
    };
    load(&first, 1);
    load(&second, 2);
    let mut conn = first.conn();
    for _ in 0..3 {
        assert_eq!(conn.cmd("FCALL f 0"), Value::Int(2));
    }
    // If the library disappears, as after a restart, the coordinator loads its own version.
    let mut direct = redis.conn();
    assert_eq!(direct.cmd("FUNCTION FLUSH"), ok());
    direct.cmd("CLIENT KILL TYPE normal SKIPME yes");
    wait_for("a new link", || conn.cmd("FCALL f 0") == Value::Int(1));
}
