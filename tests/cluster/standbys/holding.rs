//! Output that waits for a standby, and `min-replicas-to-write`.

use super::contents::owner_with;
use super::{add_standby, standby_of, start};
use crate::cluster::atomic::exec;
use crate::cluster::harness::Cluster;
use crate::util::{Conn, Server, Value, ok, wait_for};
use std::time::Duration;

const NO_REPLICAS: &str = "NOREPLICAS Not enough good replicas to write.";

/// Returns all that arrives until the connection is closed.
fn last_words(conn: &mut Conn) -> String {
    let mut all = Vec::new();
    wait_for("the connection is closed", || {
        let (bytes, is_closed) = conn.drain_raw(Duration::from_millis(20));
        all.extend(bytes);
        is_closed
    });
    String::from_utf8_lossy(&all).into_owned()
}

#[test]
fn nobody_sees_a_write_that_the_standby_lacks() {
    let cluster = start(1);
    let owner = &cluster.nodes[0].server;
    let [mut writer, mut blocked, mut subscriber, mut operator] = [(); 4].map(|()| owner.conn());
    let mut tracker = owner.conn3();
    assert_eq!(tracker.cmd("CLIENT TRACKING ON BCAST"), ok());
    assert_eq!(operator.cmd("CONFIG SET notify-keyspace-events KEA"), ok());
    subscriber.cmd("SUBSCRIBE __keyevent@0__:set news");
    subscriber.read();
    blocked.send("BLPOP {secret}:jobs 0");
    let mut shows = |text: &str| operator.cmd("INFO").text().contains(text);
    wait_for("it is blocked", || shows("blocked_clients:1"));
    standby_of(&cluster, 0);
    // Without the authority, nobody revokes the stream.
    cluster.authority().server.freeze();
    cluster.nodes[1].server.freeze();
    writer.send_raw(b"RPUSH {secret}:jobs secret\r\nSET secret secret\r\nPUBLISH news secret\r\n");
    wait_for("they are executed", || shows("db0:keys=1"));
    let readers = ["GET secret", "KEYS *", "RANDOMKEY", "SCAN 0", "LARDER EXPORT"].map(|request| {
        let mut conn = owner.conn();
        conn.send(request);
        conn
    });
    assert_eq!(owner.conn().cmd("PING").text(), "PONG");
    assert_eq!(last_words(&mut writer), "");
    for mut conn in readers.into_iter().chain([blocked, subscriber, tracker]) {
        let (bytes, _) = conn.drain_raw(Duration::from_millis(10));
        assert!(!String::from_utf8_lossy(&bytes).contains("secret"), "{}", bytes.escape_ascii());
    }
    assert_eq!(operator.cmd("PING").text(), "PONG");
}

#[test]
fn a_pipeline_keeps_its_order_while_it_moves_and_the_standby_fails() {
    let mut cluster = owner_with(&["--workers", "2", "--enable-debug-command", "yes"]);
    add_standby(&mut cluster, &[]);
    standby_of(&cluster, 0);
    let (owner, standby) = (&cluster.nodes[0].server, &cluster.nodes[1].server);
    let (mut conn, value) = (owner.conn(), "v".repeat(30_000));
    assert_eq!(conn.cmd(&format!("SET large {value}")), ok());
    for round in 0..12 {
        match round {
            3 | 9 => standby.freeze(),
            6 => {
                standby.thaw();
                standby_of(&cluster, 0);
            }
            _ => {}
        }
        conn.send_raw("INCR n\r\nGET large\r\nPING\r\n".repeat(100).as_bytes());
        assert_eq!(owner.conn().cmd("DEBUG MOVE-CLIENTS"), ok());
        for number in 1..=100 {
            assert_eq!(conn.read().int(), 100 * round + number);
            assert!(conn.read().text() == value && conn.read().text() == "PONG");
        }
    }
}

#[test]
fn writes_need_the_standbys_that_are_asked_for() {
    let lone = Server::node(&[]);
    let cluster = Cluster::start(2);
    let keys = cluster.owned_keys("k", 1);
    let (a, b) = (&keys[0][0], &keys[1][0]);
    for mut conn in [lone.conn(), cluster.conn()] {
        assert_eq!(conn.cmd(&format!("MSET {a} 1 {b} 2")), ok());
        assert_eq!(conn.cmd("CONFIG SET min-slaves-to-write 1"), ok());
        let mut eval =
            |text: &str| conn.args(&[b"EVAL", text.as_bytes(), b"1", a.as_bytes(), b.as_bytes()]);
        assert_eq!(eval("return redis.call('GET', ARGV[1])").text(), "2");
        let scripts =
            ["redis.call('DEL', KEYS[1])", "redis.call('DEL', ARGV[1])", "#!lua\nreturn 1"];
        let mut replies = scripts.map(eval).to_vec();
        let requests = [
            format!("DEL {a} {b}"),
            format!("RENAME {a} {b}"),
            "FLUSHALL".into(),
            "BLPOP q 0".into(),
        ];
        replies.extend(requests.map(|request| conn.cmd(&request)));
        assert!(replies.iter().all(|reply| reply.text().starts_with(NO_REPLICAS)), "{replies:?}");
        assert_eq!(exec(&mut conn, &format!("GET {a};GET {b}")).items()[1].text(), "2");
    }
    for other in [a, b] {
        let reply = exec(&mut cluster.conn(), &format!("DEL {a};DEL {other}"));
        assert!(reply.text().contains(NO_REPLICAS), "{reply:?}");
    }
    assert_eq!(cluster.conn().cmd(&format!("EXISTS {a} {b}")), Value::Int(2));
}

#[test]
fn a_revocation_acknowledges_no_write_that_needs_the_standby() {
    let cluster = start(1);
    let (owner, standby) = (&cluster.nodes[0].server, &cluster.nodes[1].server);
    assert_eq!(cluster.conn().cmd("CONFIG SET min-replicas-to-write 1"), ok());
    let write = || wait_for("a write", || cluster.conn().cmd("SET k 1") == ok());
    write();
    standby.freeze();
    let mut writer = owner.conn();
    writer.send_raw(b"INCR n\r\nQUIT\r\n");
    assert_eq!(owner.conn().cmd("GET k").text(), "1");
    let replies = last_words(&mut writer);
    assert!(replies.is_empty() || replies.contains(NO_REPLICAS), "{replies}");
    assert_eq!(owner.conn().cmd("SET k 2").text(), NO_REPLICAS);
    standby.thaw();
    write();
}

#[test]
fn a_long_script_can_be_killed_while_replies_are_held() {
    let cluster = start(1);
    let (mut runs, mut operator) = (cluster.nodes[0].server.conn(), cluster.conn());
    assert_eq!(operator.cmd("CONFIG SET busy-reply-threshold 100"), ok());
    cluster.nodes[1].server.freeze();
    let mut writer = cluster.conn();
    writer.send("SET k 1");
    wait_for("it is executed", || runs.cmd("INFO keyspace").text().contains("db0"));
    runs.send_raw(b"EVAL \"while true do end\" 0\r\n");
    cluster.nodes[1].server.thaw();
    wait_for("the script is killed", || operator.cmd("SCRIPT KILL") == ok());
    assert!(runs.read().text().contains("killed"));
    wait_for("a read", || operator.cmd("GET k").text() == "1");
}
