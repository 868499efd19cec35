//! If a backend refuses a SELECT, the commands after it fail.

use crate::util::{Conn, Server, Value, backend, ok, request, wait_for};
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::Duration;

const OUT_OF_RANGE: &str = "ERR DB index is out of range";

fn out_of_range() -> Value {
    Value::Error(OUT_OF_RANGE.into())
}

fn coordinator_over(backend: &Server) -> Server {
    Server::coordinator(&[backend], &["--workers", "1"])
}

#[test]
fn a_database_that_the_backend_lacks_flushes_no_other() {
    let redis = Server::redis(&["--databases", "1"]);
    let coordinator = coordinator_over(&redis);
    let mut conn = coordinator.conn();
    assert_eq!(conn.cmd("SET here 0"), ok());
    assert_eq!(conn.cmd("SELECT 5"), ok());
    for line in ["FLUSHDB", "SET there 5", "MGET here there", "GET here", "DBSIZE", "SCAN 0"] {
        assert_eq!(conn.cmd(line), out_of_range(), "{line}");
    }
    assert!(conn.cmd("INFO").text().contains("state=up"));
    assert!(conn.cmd("CONFIG GET maxmemory").field("maxmemory").is_some());
    assert_eq!(conn.cmd("SELECT 0"), ok());
    assert_eq!(conn.cmd("GET here").text(), "0");
    assert_eq!(redis.conn().cmd("DBSIZE"), Value::Int(1));
}

#[test]
fn as_many_databases_as_the_backend_has_are_served() {
    let redis = Server::redis(&["--databases", "3"]);
    let coordinator = coordinator_over(&redis);
    for mut conn in [coordinator.conn(), coordinator.conn3()] {
        for db in 0..5 {
            conn.cmd(&format!("SELECT {db}"));
            let expected = if db < 3 { ok() } else { out_of_range() };
            assert_eq!(conn.cmd(&format!("SET key {db}")), expected);
        }
    }
    let mut direct = redis.conn();
    for db in 0..3 {
        assert_eq!(direct.cmd(&format!("SELECT {db}")), ok());
        assert_eq!(direct.cmd("GET key").text(), db.to_string());
    }
}

#[test]
fn requests_sent_before_the_first_connection_are_judged_too() {
    // The pipeline begins while the coordinator is still connecting. Each attempt has a new coordinator.
    let redis = Server::redis(&["--databases", "1"]);
    redis.conn().cmd("SET here 0");
    for _ in 0..5 {
        let coordinator = coordinator_over(&redis);
        let mut conn = Conn::tcp(&coordinator.addr);
        let lines: [&[&[u8]]; 5] = [
            &[b"GET", b"here"],
            &[b"SELECT", b"1"],
            &[b"FLUSHDB"],
            &[b"SELECT", b"0"],
            &[b"GET", b"here"],
        ];
        let batch: Vec<u8> = lines.iter().flat_map(|words| request(words)).collect();
        conn.send_raw(&batch);
        assert_eq!(conn.read().text(), "0");
        assert_eq!(conn.read(), ok());
        assert_eq!(conn.read(), out_of_range());
        assert_eq!(conn.read(), ok());
        assert_eq!(conn.read().text(), "0");
    }
}

#[test]
fn a_transaction_changes_nothing_in_a_wrong_database() {
    let redis = Server::redis(&["--databases", "1"]);
    let coordinator = coordinator_over(&redis);
    let mut conn = coordinator.conn();
    assert_eq!(conn.cmd("SET here 0"), ok());
    for line in ["MULTI", "GET here", "SELECT 5", "SET here 5", "FLUSHDB", "EXEC"] {
        let reply = conn.cmd(line);
        if line == "EXEC" {
            let Value::Array(replies) = reply else { panic!("{reply:?}") };
            assert_eq!(replies[0].text(), "0");
            assert_eq!(replies[1..], [ok(), out_of_range(), out_of_range()]);
        }
    }
    assert_eq!(redis.conn().cmd("GET here").text(), "0");
}

/// A backend that denies access to a database that is in use, as an ACL may do.
#[test]
fn a_select_that_is_refused_later_fails_what_followed() {
    let refuses = Arc::new(AtomicBool::new(false));
    let shared = refuses.clone();
    let addr = backend(move |words| match words[0] {
        "LARDER" => "-ERR unknown command\r\n".to_owned(),
        "SELECT" if shared.load(SeqCst) => "-NOPERM no permissions\r\n".to_owned(),
        _ => "+OK\r\n".to_owned(),
    });
    let coordinator = Server::spawn(&["coordinator", "127.0.0.1:0", &addr, "--workers", "1"]);
    let mut conn = coordinator.conn();
    conn.cmd("SELECT 5");
    assert_eq!(conn.cmd("SET k v"), ok());
    conn.cmd("SELECT 6");
    refuses.store(true, SeqCst);
    let reply = conn.cmd("SET k v");
    let Value::Error(text) = reply else { panic!("{reply:?}") };
    assert!(text.contains("NOPERM") && text.contains("may or may not have run"), "{text}");
    // The coordinator knows now that the database is denied.
    wait_for("the next connection", || {
        conn.cmd("SET k v") == Value::Error("NOPERM no permissions".into())
    });
}

/// Previously, the request of the other client ended up in database 0: its link relied on a SELECT that was never sent.
#[test]
fn a_refused_transaction_takes_no_database_from_others() {
    let is_open = Arc::new(AtomicBool::new(false));
    let (opens, selected) = (is_open.clone(), Mutex::new(String::new()));
    let written = Arc::new(Mutex::new(Vec::new()));
    let sets = written.clone();
    let addr = backend(move |words| {
        match words {
            ["LARDER", ..] => return "-ERR unknown command\r\n".to_owned(),
            // Keeps requests waiting for the link. The next step of the handshake counts the databases.
            ["CLIENT", "SETNAME", "larder-coordinator"] => {
                while !opens.load(SeqCst) {
                    std::thread::sleep(Duration::from_millis(1));
                }
            }
            ["SELECT", db @ ("0" | "1")] => *selected.lock().unwrap() = (*db).to_owned(),
            ["SELECT", _] => return format!("-{OUT_OF_RANGE}\r\n"),
            ["SET", ..] => sets.lock().unwrap().push(selected.lock().unwrap().clone()),
            _ => {}
        }
        "+OK\r\n".to_owned()
    });
    let options = ["--workers", "1", "--connect-timeout-ms", "10000"];
    let coordinator =
        Server::spawn(&[&["coordinator", "127.0.0.1:0", &addr], &options[..]].concat());
    let (mut one, mut other) = (coordinator.conn(), coordinator.conn());
    for line in ["SELECT 1", "MULTI", "GET k", "SELECT 5", "GET k", "SELECT 1", "GET k"] {
        one.cmd(line);
    }
    one.send("EXEC");
    assert_eq!(one.try_read(Duration::from_millis(50)), None);
    other.cmd("SELECT 1");
    other.send("SET k v");
    assert_eq!(other.try_read(Duration::from_millis(50)), None);
    is_open.store(true, SeqCst);
    assert_eq!(other.read(), ok());
    assert_eq!(*written.lock().unwrap(), ["1"]);
}
