//! INFO, SLOWLOG and CLIENT LIST show what has happened, on a node and through a coordinator, as in Redis.

use crate::util::{Conn, Server, Value, wait_for};
use std::collections::BTreeMap;

/// Starts a coordinator over two nodes that refuse writes when they are full.
fn cluster() -> (Server, Vec<Server>) {
    let nodes: Vec<Server> =
        (0..2).map(|_| Server::node(&["--maxmemory-policy", "noeviction"])).collect();
    (Server::coordinator(&nodes.iter().collect::<Vec<_>>(), &[]), nodes)
}

/// Returns the counters of INFO: calls, rejected calls and failed calls of each command, and error replies by code.
fn counts(conn: &mut Conn) -> BTreeMap<String, Vec<u64>> {
    let text = conn.cmd("INFO commandstats").text() + &conn.cmd("INFO errorstats").text();
    let figures = |values: &str| {
        let named = values.trim().split(',').filter_map(|pair| pair.split_once('='));
        let counts = named.filter(|(name, _)| !name.starts_with("usec"));
        counts.map(|(_, value)| value.parse().unwrap()).collect()
    };
    let lines = text.lines().filter_map(|line| line.split_once(':'));
    lines.map(|(name, values)| (name.to_owned(), figures(values))).collect()
}

/// Returns the counters of INFO after these requests.
fn counted(server: &Server, lines: &[&str]) -> BTreeMap<String, Vec<u64>> {
    let mut conn = server.conn();
    conn.cmd("CONFIG SET maxmemory 0");
    conn.cmd("FLUSHALL");
    conn.cmd("CONFIG RESETSTAT");
    for line in lines {
        conn.cmd(line);
    }
    let counts = counts(&mut conn);
    conn.cmd("CONFIG SET maxmemory 0");
    counts.into_iter().filter(|(name, _)| !name.starts_with("cmdstat_config|resetstat")).collect()
}

/// Requests that fail in different ways, with those that prepare them.
const FAILING: &[&[&str]] = &[
    &["GET", "GET a b", "SET a", "config get", "CONFIG", "CLIENT KILL"],
    &["NOSUCH", "CONFIG NOSUCH", "client nosuch x"],
    &["SET a x", "INCR a", "SET a 1 EX 0", "PING a b", "SELECT 99", "GETRANGE a x y"],
    &["EXEC", "DISCARD", "MULTI", "MULTI", "DISCARD"],
    &["MULTI", "GET", "SET a 1", "EXEC"],
    &["MULTI", "NOSUCH", "EXEC"],
    &["MULTI", "SHUTDOWN", "EXEC"],
    &["MULTI", "EXEC x", "EXEC"],
    &["SET a x", "MULTI", "INCR a", "GET a", "PING", "SELECT 99", "EXEC"],
    &["CONFIG SET maxmemory 1", "SET a 1", "GET a", "APPEND a b", "DEL a"],
    &["SET a 1", "CONFIG SET maxmemory 1", "INCR a", "SETRANGE b 3 x"],
];

#[test]
fn failing_requests_are_counted_as_redis_counts_them() {
    let redis = Server::redis(&[]);
    let node = Server::node(&["--maxmemory-policy", "noeviction"]);
    let (coordinator, _nodes) = cluster();
    for lines in FAILING {
        let want = counted(&redis, lines);
        assert_eq!(counted(&node, lines), want, "a node, {lines:?}");
        assert_eq!(counted(&coordinator, lines), want, "a coordinator, {lines:?}");
    }
    // The command is refused while it is queued, and the transaction with it.
    let lines = ["SET a 1", "CONFIG SET maxmemory 1", "MULTI", "SET a 1", "EXEC"];
    assert_eq!(counted(&node, &lines), counted(&redis, &lines));
}

#[test]
fn an_exec_that_is_refused_for_want_of_memory_counts_as_rejected() {
    let count = |server: &Server| {
        let (mut conn, mut other) = (server.conn(), server.conn());
        other.cmd("CONFIG RESETSTAT");
        for line in ["MULTI", "SET a 1", "SET b 1"] {
            conn.cmd(line);
        }
        other.cmd("CONFIG SET maxmemory 1");
        let refused = conn.cmd("EXEC");
        assert!(matches!(&refused, Value::Error(text) if text.contains("because of: OOM")));
        counts(&mut other)
    };
    let want = count(&Server::redis(&[]));
    assert_eq!(count(&Server::node(&["--maxmemory-policy", "noeviction"])), want);
    let (coordinator, _nodes) = cluster();
    assert_eq!(count(&coordinator), want);
}

#[test]
fn a_coordinator_counts_what_ran_inside_multi() {
    let (coordinator, _nodes) = cluster();
    let lines = ["MULTI", "SET a x", "MGET a b c", "INCR a", "PING", "SET b 1", "EXEC"];
    let counts = counted(&coordinator, &lines);
    for (name, want) in [
        ("cmdstat_set", vec![2, 0, 0]),
        ("cmdstat_mget", vec![1, 0, 0]),
        ("cmdstat_incr", vec![1, 0, 1]),
        ("cmdstat_ping", vec![1, 0, 0]),
        ("cmdstat_exec", vec![1, 0, 0]),
        ("errorstat_ERR", vec![1]),
    ] {
        assert_eq!(counts.get(name), Some(&want), "{name}");
    }
    let mut conn = coordinator.conn();
    let latencies = conn.cmd("INFO latencystats").text();
    for command in ["set", "mget", "incr", "ping", "exec"] {
        assert!(latencies.contains(&format!("latency_percentiles_usec_{command}:")), "{command}");
    }
    // Commands are counted individually, as on a node.
    conn.cmd("CONFIG RESETSTAT");
    let total = |conn: &mut Conn| {
        let text = conn.cmd("INFO stats").text();
        let line = text.lines().find(|line| line.starts_with("total_commands_processed:"));
        line.unwrap().split(':').nth(1).unwrap().parse::<u64>().unwrap()
    };
    let before = total(&mut conn);
    for line in ["MULTI", "SET a 1", "SET b 1", "EXEC"] {
        conn.cmd(line);
    }
    assert_eq!(total(&mut conn) - before, 5, "INFO, MULTI, two times SET, EXEC");
}

#[test]
fn client_list_shows_what_buffers_hold() {
    let (coordinator, _nodes) = cluster();
    for server in [Server::node(&[]), coordinator] {
        let (mut watcher, mut conn) = (server.conn(), server.conn());
        let id = conn.cmd("CLIENT ID").int();
        let field = |line: &str, name: &str| {
            let word = line.split_whitespace().find(|word| word.starts_with(&format!("{name}=")));
            word.and_then(|word| word.split_once('=')).unwrap().1.parse::<i64>().unwrap()
        };
        let mut shows = |what: &str, fields: &[(&str, i64)]| {
            wait_for(what, || {
                let line = watcher.cmd(&format!("CLIENT LIST ID {id}")).text();
                fields.iter().all(|&(name, least)| {
                    let value = field(&line, name);
                    if least == 0 { value == 0 } else { value >= least }
                })
            });
        };
        let idle = [("qbuf", 0), ("obl", 0), ("oll", 0), ("omem", 0), ("multi-mem", 0), ("fd", 1)];
        shows("a client that has sent little is idle", &idle);
        conn.cmd(&format!("SET a {}", "x".repeat(100_000)));
        conn.cmd("GET a");
        shows("a client that has taken its reply is idle", &idle);
        conn.cmd("MULTI");
        conn.cmd(&format!("SET a {}", "x".repeat(5000)));
        shows("the queue", &[("multi-mem", 5000), ("tot-mem", 5000), ("multi", 1), ("obl", 0)]);
        conn.cmd("EXEC");
        shows("the queue is gone", &idle);
        conn.send_raw(b"*2\r\n$3\r\nGET\r\n$100\r\npart");
        shows(
            "a request of which the end is missing",
            &[("qbuf", 20), ("tot-mem", 20), ("obl", 0)],
        );
    }
}

/// `recorded.rs` has the replies of Redis to its options.
#[test]
fn increx_lets_no_more_through_than_its_bound() {
    let server = crate::util::Server::up(&[]);
    let admitted = || {
        let mut conn = server.conn();
        (0..100)
            .map(|_| conn.cmd("INCREX hits UBOUND 250 EX 600 ENX").items()[1].int())
            .sum::<i64>()
    };
    let total: i64 = std::thread::scope(|scope| {
        [(); 4].map(|()| scope.spawn(admitted)).into_iter().map(|it| it.join().unwrap()).sum()
    });
    assert_eq!(total, 250);
    assert!((1..=600).contains(&server.conn().cmd("TTL hits").int()));
}
