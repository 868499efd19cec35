//! Other clients while a script or a command takes long, and what scripts have written for blocked clients.

use crate::util::busy::{is_busy, spin};
use crate::util::{Conn, Server, Value, introduce, ok, request, wait_for};
use std::time::{Duration, Instant};

const THRESHOLD: [&str; 2] = ["--busy-reply-threshold", "100"];
const ENDLESS: &str = "while true do end";

fn single(more: &[&str]) -> Server {
    Server::node(&[&["--workers", "1"], &THRESHOLD[..], more].concat())
}

/// Runs a script on a connection of its own, and waits until other clients get the error.
fn begin(server: &Server, script: &str) -> Conn {
    let (mut runs, mut other) = (server.conn(), server.conn());
    assert_eq!(other.cmd("GET k"), Value::Null);
    runs.send_raw(&request(&[b"EVAL", script.as_bytes(), b"1", b"k"]));
    wait_for("the server is busy", || is_busy(&other.cmd("GET k")));
    runs
}

/// Kills the script, and waits until the server is back.
fn end(server: &Server, mut runs: Conn) {
    assert_eq!(server.conn().cmd("SCRIPT KILL"), ok());
    assert!(runs.read().text().contains("Script killed by user"));
}

/// Opens connections, some on each of two workers.
fn connect(server: &Server) -> Vec<Conn> {
    assert_eq!(server.conn().cmd("DEBUG MOVE-CLIENTS"), ok());
    let mut conns: Vec<Conn> = (0..4).map(|_| server.conn()).collect();
    conns.iter_mut().for_each(|conn| assert_eq!(conn.cmd("PING").text(), "PONG"));
    conns
}

/// Previously, the node aborted: it looked for an element in the keys of the script, which were not locked any more.
#[test]
fn keys_of_a_script_are_forgotten_when_nobody_waits() {
    let server = Server::node(&["--workers", "2", "--busy-reply-threshold", "0"]);
    let mut conns = connect(&server);
    let mut waits = server.conn();
    // The client that waits at first gives up before the script ends, if they are on different workers.
    let script = format!("for i=1,20 do redis.call('del',KEYS[1]..i) end {}", spin(400));
    for conn in &mut conns {
        waits.send("BLPOP other 0.1");
        std::thread::sleep(Duration::from_millis(20));
        assert_eq!(conn.args(&[b"EVAL", script.as_bytes(), b"1", b"k"]), Value::Null);
        assert_eq!(waits.read(), Value::NullArray);
    }
    let keys: Vec<String> = (1..=20).map(|number| format!("k{number}")).collect();
    waits.send(&format!("BLPOP {} 0", keys.join(" ")));
    wait_for("it waits", || conns[0].cmd("INFO clients").text().contains("blocked_clients:1"));
    for conn in &mut conns {
        assert_eq!(conn.cmd("SET a 1"), ok());
    }
    assert_eq!(conns[0].cmd("RPUSH k7 x"), Value::Int(1));
    assert_eq!(waits.read().items()[1].text(), "x");
}

/// Previously, the reply to the later request came first.
#[test]
fn who_waits_for_a_script_gets_replies_in_order() {
    let server = Server::node(&[&["--workers", "2"], &THRESHOLD[..]].concat());
    let (mut conns, mut runs) = (connect(&server), server.conn());
    runs.send_raw(&request(&[b"EVAL", ENDLESS.as_bytes(), b"1", b"k"]));
    std::thread::sleep(Duration::from_millis(10));
    // This locks one shard after another, up to the one of the script.
    conns.iter_mut().for_each(|conn| conn.send("DBSIZE"));
    let mut other = server.conn();
    wait_for("the server is busy", || is_busy(&other.cmd("GET k")));
    conns.iter_mut().for_each(|conn| conn.send("NOSUCH"));
    std::thread::sleep(Duration::from_millis(50));
    end(&server, runs);
    for conn in &mut conns {
        let replies = [conn.read(), conn.read()];
        assert!(replies[0] == Value::Int(0) || is_busy(&replies[0]), "{replies:?}");
        assert!(replies[1].text().starts_with("ERR unknown command"), "{replies:?}");
    }
}

/// Previously, some replies were cut off, and a new client was disconnected.
#[test]
fn who_sends_many_requests_during_a_script_gets_all_replies() {
    const COUNT: usize = 10_000;
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("s");
    // The buffer of a Unix socket is small.
    let server = single(&["--unixsocket", path.to_str().unwrap()]);
    let mut older = Conn::unix(&path);
    assert_eq!(older.cmd("GET k"), Value::Null);
    let runs = begin(&server, ENDLESS);
    let mut conns = [older, Conn::unix(&path)];
    conns.iter_mut().for_each(|conn| conn.send_raw(&b"GET k\r\n".repeat(COUNT)));
    conns.iter_mut().for_each(|conn| assert!(is_busy(&conn.read())));
    std::thread::sleep(Duration::from_millis(100));
    end(&server, runs);
    for conn in &mut conns {
        let replies: Vec<Value> = (1..COUNT).map(|_| conn.read()).collect();
        let busy = replies.iter().take_while(|reply| is_busy(reply)).count();
        assert!(replies[busy..].iter().all(|reply| *reply == Value::Null), "{busy}");
        assert_eq!(conn.cmd("ECHO last").text(), "last");
    }
}

/// Previously, requests of new clients were read whatever their length, and kept until the script ended.
#[test]
fn a_long_request_of_a_new_client_waits_for_the_end_of_a_script() {
    let server = single(&[]);
    let (runs, mut conn) = (begin(&server, ENDLESS), server.conn());
    conn.send("GET k");
    assert!(is_busy(&conn.read()));
    conn.send_raw(&request(&[b"SET", b"k", &[b'x'; 2_100_000]]));
    std::thread::sleep(Duration::from_millis(200));
    end(&server, runs);
    assert_eq!(conn.read(), ok());
    assert_eq!(conn.cmd("STRLEN k"), Value::Int(2_100_000));
}

/// Lua runs the handler of this error with hooks disabled, so a slow one kept the node from serving anybody.
#[test]
fn a_killed_script_does_not_run_its_error_handler() {
    let server = single(&[]);
    let script =
        "xpcall(function() while true do end end, function() redis.call('time') end)\nreturn 1";
    end(&server, begin(&server, script));
    let stats = server.conn().cmd("INFO commandstats").text();
    assert!(stats.contains("cmdstat_eval:") && !stats.contains("cmdstat_time:"), "{stats}");
}

/// Previously, a client got no reply if the script started before the worker had received its connection.
#[test]
fn clients_that_connect_just_before_a_script_get_the_error() {
    let server = single(&[]);
    for _ in 0..4 {
        let (mut runs, mut others) = (server.conn(), Vec::new());
        others.resize_with(20, || server.conn());
        runs.send_raw(&request(&[b"EVAL", ENDLESS.as_bytes(), b"0"]));
        for other in &mut others {
            wait_for("the server is busy", || is_busy(&other.cmd("GET k")));
        }
        end(&server, runs);
    }
}

/// Previously, the client got no reply before the end of the script.
#[test]
fn who_has_sent_half_a_request_before_a_script_gets_the_error() {
    let (server, get) = (single(&[]), request(&[b"GET", b"k"]));
    let [mut conn, mut slow, mut other] = [(); 3].map(|()| server.conn());
    for conn in [&mut conn, &mut slow] {
        conn.send_raw(&get[..10]);
    }
    wait_for("both halves are read", || {
        other.cmd("CLIENT LIST").text().matches(" qbuf=10 ").count() == 2
    });
    let runs = begin(&server, ENDLESS);
    slow.send_raw(&get[10..12]);
    for part in [&get[10..], &get] {
        conn.send_raw(part);
        let reply = conn.read();
        assert!(is_busy(&reply), "{reply:?}");
    }
    end(&server, runs);
    slow.send_raw(&get[12..]);
    assert_eq!(slow.read(), Value::Null);
    assert_eq!(conn.cmd("GET k"), Value::Null);
}

#[test]
fn sessions_are_respected_during_a_script() {
    let server = single(&[]);
    let (mut silent, mut third) = (server.conn(), server.conn3());
    let library = "#!lua name=a\nredis.register_function('f', function() while true do end end)";
    assert_eq!(third.args(&[b"FUNCTION", b"LOAD", library.as_bytes()]).text(), "a");
    silent.send("CLIENT REPLY OFF");
    silent.send("SET k 1");
    wait_for("the write", || third.cmd("GET k") == Value::Bulk(b"1".to_vec()));
    let (mut runs, mut other) = (server.conn(), server.conn());
    runs.send("FCALL f 0");
    wait_for("the server is busy", || is_busy(&other.cmd("GET k")));
    silent.send("SET k 2");
    let stats = third.cmd("FUNCTION STATS");
    assert!(matches!(stats, Value::Map(_)), "{stats:?}");
    assert_eq!(other.cmd("FUNCTION KILL"), ok());
    assert!(runs.read().text().contains("Script killed by user"));
    assert_eq!(silent.cmd("CLIENT REPLY ON"), ok());
    assert_eq!(silent.cmd("GET k").text(), "2");
}

/// Previously, the first request failed, and the second one stopped a node that is a member of a cluster for good.
#[test]
fn a_coordinator_may_ask_for_keys_during_a_script() {
    let server = single(&[]);
    let runs = begin(&server, ENDLESS);
    let connect = || {
        let mut conn = server.conn();
        assert!(introduce(&mut conn, "test", &server.addr, None));
        conn
    };
    let (mut waits, mut counts) = (connect(), connect());
    waits.send("LARDER AWAIT 1 0 list q");
    assert_eq!(waits.try_read(Duration::from_millis(50)), None);
    let count = counts.cmd("CLUSTER COUNTKEYSINSLOT 0");
    assert!(is_busy(&count), "{count:?}");
    end(&server, runs);
    assert_eq!(waits.read(), ok());
    assert_eq!(counts.cmd("CLUSTER COUNTKEYSINSLOT 0"), Value::Int(0));
    assert_eq!(server.conn().cmd("RPUSH q x"), Value::Int(1));
    assert_eq!(waits.read().text(), "READY 1");
}

/// Previously, the script was interrupted only after thousands of instructions of its own.
#[test]
fn a_script_of_slow_commands_can_be_killed() {
    let server = single(&[]);
    let (mut conn, long) = (server.conn(), "x".repeat(6_000));
    assert_eq!(conn.args(&[b"MSET", b"{a}1", long.as_bytes(), b"{a}2", long.as_bytes()]), ok());
    let script = "while true do redis.pcall('lcs','{a}1','{a}2','len') end";
    end(&server, begin(&server, script));
}

/// Previously, the coordinator considered the node down, and failed the request.
#[test]
fn a_node_is_not_down_during_a_slow_command() {
    let node = Server::node(&["--workers", "1"]);
    let coordinator = Server::coordinator(&[&node], &["--backend-timeout-ms", "1000"]);
    let (mut conn, mut direct) = (coordinator.conn(), node.conn());
    assert_eq!(conn.cmd("SET k 1"), ok());
    direct.send("DEBUG SLEEP 2.5");
    // Requests that overtake the slow command prove nothing.
    wait_for("a request has waited for longer than the timeout", || {
        let start = Instant::now();
        assert_eq!(conn.cmd("GET k").text(), "1");
        start.elapsed() > Duration::from_millis(1500)
    });
    assert_eq!(direct.read(), ok());
}

/// Previously, the element was popped for the client that had just been killed.
#[test]
fn nothing_is_popped_for_a_killed_client() {
    let server = Server::node(&["--workers", "1"]);
    let (mut waits, mut conn) = (server.conn(), server.conn());
    let id = waits.cmd("CLIENT ID").int();
    waits.send("BLPOP q 0");
    wait_for("it waits", || conn.cmd("INFO clients").text().contains("blocked_clients:1"));
    conn.send_raw(format!("CLIENT KILL ID {id}\r\nRPUSH q x\r\nLPOP q\r\n").as_bytes());
    assert_eq!([conn.read(), conn.read()], [1, 1].map(Value::Int));
    assert_eq!(conn.read(), Value::Bulk(b"x".to_vec()));
    assert!(waits.closed());
}

/// Previously, the client was told of the change after its next command.
#[test]
fn what_a_blocking_command_lets_others_change_is_told_at_once() {
    let server = Server::node(&["--workers", "1"]);
    let (mut waits, mut conn) = (server.conn(), server.conn3());
    assert_eq!(conn.cmd("RPUSH a x"), Value::Int(1));
    waits.send("BLMOVE b c LEFT LEFT 0");
    wait_for("it waits", || conn.cmd("INFO clients").text().contains("blocked_clients:1"));
    assert_eq!(conn.cmd("CLIENT TRACKING ON"), ok());
    assert_eq!(conn.cmd("LRANGE c 0 -1"), Value::Array(Vec::new()));
    conn.send("BLMOVE a b LEFT LEFT 0");
    let replies = [conn.read(), conn.read()];
    assert_eq!(replies[0].text(), "x");
    assert!(matches!(replies[1], Value::Push(_)), "{replies:?}");
    assert_eq!(waits.read().text(), "x");
}
