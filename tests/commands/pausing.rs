//! No key expires or is evicted during CLIENT PAUSE.

use crate::util::{Conn, Server, Value, ok, wait_for};
use std::time::Duration;

/// Enough for several ticks of an idle node.
const TICKS: Duration = Duration::from_millis(300);

/// Executes commands, and pauses writes in the same transaction.
fn pause_after(conn: &mut Conn, lines: &[&str]) {
    assert_eq!(conn.cmd("MULTI"), ok());
    for line in lines.iter().chain(&["CLIENT PAUSE 600000 WRITE"]) {
        assert_eq!(conn.cmd(line).text(), "QUEUED", "{line}");
    }
    assert_eq!(conn.cmd("EXEC").items().last(), Some(&ok()));
}

fn counter(conn: &mut Conn, name: &str) -> u64 {
    let info = conn.cmd("INFO stats").text();
    let value = info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    value.unwrap().trim().parse().unwrap()
}

#[test]
fn expired_keys_are_hidden_but_stay_during_a_pause() {
    let node = Server::node(&[]);
    let mut conn = node.conn();
    pause_after(&mut conn, &["SADD set a", "PEXPIRE set 10", "SET text a PX 10"]);
    wait_for("the key is hidden", || conn.cmd("GET text") == Value::Null);
    assert_eq!(conn.cmd("EXISTS text set"), Value::Int(0));
    assert_eq!(conn.cmd("TTL text"), Value::Int(-2));
    for line in ["SMEMBERS set", "SUNION set other", "KEYS *"] {
        assert!(conn.cmd(line).items().is_empty(), "{line}");
    }
    std::thread::sleep(TICKS);
    assert_eq!(counter(&mut conn, "expired_keys"), 0);
    assert_eq!(conn.cmd("CLIENT UNPAUSE"), ok());
    wait_for("the keys are removed", || counter(&mut conn, "expired_keys") == 2);
}

/// The requests of coordinators are not paused.
#[test]
fn a_write_replaces_an_expired_key_during_a_pause() {
    let node = Server::node(&[]);
    let coordinator = Server::coordinator(&[&node], &[]);
    let (mut admin, mut conn) = (node.conn(), coordinator.conn());
    assert_eq!(conn.cmd("GET key"), Value::Null);
    pause_after(&mut admin, &["SET key 5 PX 10"]);
    wait_for("the key is hidden", || conn.cmd("GET key") == Value::Null);
    assert_eq!(counter(&mut admin, "expired_keys"), 0);
    assert_eq!(conn.cmd("INCR key"), Value::Int(1));
    assert_eq!([conn.cmd("TTL key"), admin.cmd("DBSIZE")], [Value::Int(-1), Value::Int(1)]);
    assert_eq!(counter(&mut admin, "expired_keys"), 1);
}

#[test]
fn no_key_is_evicted_during_a_pause() {
    let node = Server::node(&["--maxmemory-policy", "allkeys-lru"]);
    let mut conn = node.conn();
    for number in 0..20 {
        assert_eq!(conn.cmd(&format!("SETRANGE key{number} 1000000 x")), Value::Int(1_000_001));
    }
    assert_eq!(conn.cmd("CLIENT PAUSE 600000 WRITE"), ok());
    assert_eq!(conn.cmd("CONFIG SET maxmemory 10mb"), ok());
    // Transactions evict before they begin.
    for line in ["MULTI", "STRLEN key0", "EXEC"] {
        conn.cmd(line);
    }
    std::thread::sleep(TICKS);
    assert_eq!(counter(&mut conn, "evicted_keys"), 0);
    assert_eq!(conn.cmd("CLIENT UNPAUSE"), ok());
    wait_for("keys are evicted", || counter(&mut conn, "evicted_keys") > 0);
}
