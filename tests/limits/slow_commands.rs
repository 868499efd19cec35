//! A slow command must not delay other clients of the same node.

use crate::util::{Server, Value, backend, wait_for};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(1);

fn coordinator_over(addr: &str) -> Server {
    let timeout = TIMEOUT.as_millis().to_string();
    Server::spawn(&["coordinator", "127.0.0.1:0", addr, "--backend-timeout-ms", &timeout])
}

/// Simulates a redis-server, except that it continues to serve while it iterates over its keys.
fn redis_like(walks: Arc<AtomicBool>) -> String {
    backend(move |words| match words[0] {
        "LARDER" => "-ERR unknown command 'LARDER'\r\n".to_owned(),
        "KEYS" => {
            while walks.load(SeqCst) {
                std::thread::sleep(Duration::from_millis(1));
            }
            "*1\r\n$1\r\nk\r\n".to_owned()
        }
        "GET" => "$5\r\nvalue\r\n".to_owned(),
        _ => "+OK\r\n".to_owned(),
    })
}

#[test]
fn a_node_lives_as_long_as_it_answers_however_long_a_command_takes() {
    let walks = Arc::new(AtomicBool::new(true));
    let coordinator = coordinator_over(&redis_like(walks.clone()));
    let (mut slow, mut other, mut third) =
        (coordinator.conn(), coordinator.conn(), coordinator.conn3());
    assert_eq!(other.cmd("GET k").text(), "value");
    slow.send("KEYS *");
    let began = Instant::now();
    while began.elapsed() < 3 * TIMEOUT {
        assert_eq!(other.cmd("GET k").text(), "value");
        assert_eq!(third.cmd("GET k").text(), "value");
        std::thread::sleep(Duration::from_millis(10));
    }
    assert!(other.cmd("INFO nodes").text().contains("state=up"));
    walks.store(false, SeqCst);
    assert_eq!(slow.read(), Value::Array(vec![Value::Bulk(b"k".to_vec())]));
}

#[test]
fn requests_of_a_client_do_not_overtake_its_slow_ones() {
    let walks = Arc::new(AtomicBool::new(true));
    let coordinator = coordinator_over(&redis_like(walks.clone()));
    let mut conn = coordinator.conn();
    conn.cmd("GET k");
    for line in ["KEYS *", "SET k v", "PING", "MULTI", "KEYS *", "DISCARD", "KEYS *", "GET k"] {
        conn.send(line);
    }
    assert_eq!(conn.try_read(Duration::from_millis(300)), None);
    walks.store(false, SeqCst);
    let keys = Value::Array(vec![Value::Bulk(b"k".to_vec())]);
    let simple = |text: &str| Value::Simple(text.into());
    let (ok, queued) = (simple("OK"), simple("QUEUED"));
    let want = [
        keys.clone(),
        ok.clone(),
        simple("PONG"),
        ok.clone(),
        queued,
        ok,
        keys,
        Value::Bulk(b"value".to_vec()),
    ];
    for reply in want {
        assert_eq!(conn.read(), reply);
    }
}

/// Redis 8.10 knows an option that Larder does not, and would block the link.
#[test]
fn a_blocking_request_with_an_unknown_option_is_not_forwarded() {
    let node = backend(|words| match words[0] {
        "LARDER" => "-ERR unknown command 'LARDER'\r\n".to_owned(),
        "XREADGROUP" => loop {
            std::thread::park();
        },
        _ => "+OK\r\n".to_owned(),
    });
    let coordinator = coordinator_over(&node);
    let (mut conn, mut other) = (coordinator.conn(), coordinator.conn());
    let reply = conn.cmd("XREADGROUP GROUP g c MAXCOUNT 1000 BLOCK 0 STREAMS stream >");
    assert_eq!(reply, Value::Error("ERR syntax error".into()));
    assert_eq!(other.cmd("SET k v"), Value::Simple("OK".into()));
}

/// Real nodes accept all commands on either link. A frozen node must be noticed even if only a slow command waits for
/// it.
#[test]
fn a_frozen_node_is_noticed_by_those_who_wait_for_a_slow_command() {
    let node = Server::node(&["--workers", "2"]);
    let options = ["--workers", "1", "--backend-timeout-ms", "1000"];
    let coordinator = Server::coordinator(&[&node], &options);
    let (mut slow, mut fast) = (coordinator.conn(), coordinator.conn());
    assert_eq!(fast.cmd("SET k v"), Value::Simple("OK".into()));
    assert_eq!(slow.cmd("KEYS *").items().len(), 1);
    assert_eq!(slow.cmd("BITCOUNT k"), Value::Int(5));
    node.freeze();
    slow.send("BITCOUNT k");
    fast.send("GET k");
    for conn in [&mut slow, &mut fast] {
        let reply = conn.read().text();
        assert!(reply.contains("did not answer within 1000 ms"), "{reply}");
    }

    node.thaw();
    wait_for("the node is back", || {
        slow.cmd("BITCOUNT k") == Value::Int(5) && fast.cmd("GET k").text() == "v"
    });
}
