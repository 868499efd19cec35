//! A transaction without enough memory to run completely is refused completely. EXECABORT means that no command was
//! executed.

use crate::util::{Conn, Server, Value, keys, noise};

const OOM: &str = "OOM command not allowed when used memory > 'maxmemory'.";
const ABORTED: &str = "EXECABORT Transaction discarded because of previous errors.";
const LIMIT: &str = "4mb";

fn error(text: &str) -> Value {
    Value::Error(text.to_owned())
}

fn because_of_oom() -> Value {
    error(&format!("EXECABORT Transaction discarded because of: {OOM}"))
}

fn node() -> Server {
    Server::node(&["--maxmemory", LIMIT, "--maxmemory-policy", "noeviction"])
}

/// Sets keys of 4 KB until there is no room for another one.
fn fill(conn: &mut Conn) {
    let value = noise(4096);
    for number in 0..4096 {
        if matches!(
            conn.args(&[b"SET", format!("fill:{number}").as_bytes(), &value]),
            Value::Error(_)
        ) {
            return;
        }
    }
    panic!("{LIMIT} are never full");
}

fn queue(conn: &mut Conn, lines: &[&str]) {
    assert_eq!(conn.cmd("MULTI"), Value::Simple("OK".to_owned()));
    for line in lines {
        assert_eq!(conn.cmd(line), Value::Simple("QUEUED".to_owned()), "{line}");
    }
}

#[test]
fn a_full_node_refuses_a_transaction_while_it_is_queued() {
    let node = node();
    let mut conn = node.conn();
    conn.cmd("SET a 1");
    fill(&mut conn);
    queue(&mut conn, &["DEL a"]);
    assert_eq!(conn.cmd(&format!("SET b {}", "x".repeat(1 << 20))), error(OOM));
    assert_eq!(conn.cmd("EXEC"), error(ABORTED));
    assert_eq!(conn.cmd("EXISTS a b"), Value::Int(1));
}

#[test]
fn a_node_that_is_full_by_the_time_of_exec_refuses_the_whole_transaction() {
    let node = node();
    let (mut conn, mut other) = (node.conn(), node.conn());
    conn.cmd("SET a 1");
    queue(&mut conn, &["DEL a", &format!("SET b {}", "x".repeat(1 << 20))]);
    fill(&mut other);
    assert_eq!(conn.cmd("EXEC"), because_of_oom());
    assert_eq!(conn.cmd("EXISTS a b"), Value::Int(1));
    assert_eq!(conn.cmd("EXEC"), error("ERR EXEC without MULTI"));
    // Commands that need no memory are still executed.
    queue(&mut conn, &["DEL a", "GET b"]);
    assert_eq!(conn.cmd("EXEC"), Value::Array(vec![Value::Int(1), Value::Null]));
}

#[test]
fn writes_that_do_not_fit_together_are_refused_together() {
    let node = node();
    let mut conn = node.conn();
    let value = "x".repeat(1 << 20);
    let lines: Vec<String> = (0..6).map(|number| format!("SET {number} {value}")).collect();
    queue(&mut conn, &lines.iter().map(String::as_str).collect::<Vec<_>>());
    assert_eq!(conn.cmd("EXEC"), because_of_oom());
    assert_eq!(conn.cmd("DBSIZE"), Value::Int(0));
    // If keys can be evicted, the total size does not matter, but each value must fit.
    conn.cmd("CONFIG SET maxmemory-policy allkeys-lru");
    queue(&mut conn, &lines.iter().map(String::as_str).collect::<Vec<_>>());
    assert_eq!(conn.cmd("EXEC"), Value::Array(vec![Value::Simple("OK".to_owned()); 6]));
    queue(&mut conn, &["SET small 1", &format!("SET large {}", "x".repeat(5 << 20))]);
    assert_eq!(conn.cmd("EXEC"), because_of_oom());
    assert_eq!(conn.cmd("EXISTS small"), Value::Int(0));
}

#[test]
fn what_a_string_grows_by_counts_as_well() {
    let node = node();
    let mut conn = node.conn();
    conn.cmd("SET a 1");
    for line in ["SETRANGE b 8000000 x", "SETBIT b 64000000 1"] {
        queue(&mut conn, &["DEL a", line]);
        assert_eq!(conn.cmd("EXEC"), because_of_oom(), "{line}");
        assert_eq!(conn.cmd("EXISTS a b"), Value::Int(1), "{line}");
    }
    conn.cmd(&format!("SET c {}", "x".repeat(2500 << 10)));
    queue(&mut conn, &["DEL a", "COPY c b"]);
    assert_eq!(conn.cmd("EXEC"), because_of_oom());
    assert_eq!(conn.cmd("EXISTS a b"), Value::Int(1));
}

/// Previously, the second COPY failed for lack of memory, after the others had been executed.
#[test]
fn what_a_transaction_copies_from_its_own_keys_does_not_stop_it() {
    let node = node();
    let mut conn = node.conn();
    queue(&mut conn, &[&format!("SET a {}", "x".repeat(1500 << 10)), "COPY a b", "COPY a c"]);
    let want = vec![Value::Simple("OK".to_owned()), Value::Int(1), Value::Int(1)];
    assert_eq!(conn.cmd("EXEC"), Value::Array(want));
    // Later writes are refused until there is room again.
    assert_eq!(conn.cmd("SET d 1"), error(OOM));
    assert_eq!(conn.cmd("DEL a b"), Value::Int(2));
    assert_eq!(conn.cmd("SET d 1"), Value::Simple("OK".to_owned()));
}

/// Compares each reply with that of redis-server.
#[test]
fn a_lowered_limit_refuses_as_redis_does() {
    for server in [Server::node(&["--maxmemory-policy", "noeviction"]), Server::redis(&[])] {
        let (mut conn, mut other) = (server.conn(), server.conn());
        conn.cmd("SET a 1");
        queue(&mut conn, &["DEL a", "SET b 1"]);
        other.cmd("CONFIG SET maxmemory 1");
        assert_eq!(conn.cmd("EXEC"), because_of_oom());
        assert_eq!(conn.cmd("EXISTS a b"), Value::Int(1));
        conn.cmd("MULTI");
        assert_eq!(conn.cmd("SET b 1"), error(OOM));
        assert_eq!(conn.cmd("EXEC"), error(ABORTED));
        // A transaction that was admitted is executed completely.
        other.cmd("CONFIG SET maxmemory 0");
        other.cmd(&format!("SET c {}", "x".repeat(1 << 20)));
        queue(&mut conn, &["DEL a", "CONFIG SET maxmemory 1mb", "SET b 1", "GET b"]);
        let ok = || Value::Simple("OK".to_owned());
        let want = vec![Value::Int(1), ok(), ok(), Value::Bulk(b"1".to_vec())];
        assert_eq!(conn.cmd("EXEC"), Value::Array(want));
    }
}

/// Starts two nodes and a coordinator. Also returns a key of each node.
fn cluster() -> (Vec<Server>, Server, Vec<String>) {
    let nodes: Vec<Server> = (0..2).map(|_| node()).collect();
    let coordinator = Server::coordinator(&nodes.iter().collect::<Vec<_>>(), &[]);
    let keys = keys(&coordinator, &nodes);
    (nodes, coordinator, keys)
}

#[test]
fn a_coordinator_passes_on_why_a_transaction_was_refused() {
    let (nodes, coordinator, keys) = cluster();
    let mut conn = coordinator.conn();
    let exec = |conn: &mut Conn, lines: &[String]| {
        queue(conn, &lines.iter().map(String::as_str).collect::<Vec<_>>());
        conn.cmd("EXEC")
    };
    let (one, two) = (&keys[0], &keys[1]);
    // A full node refuses a command while it is queued, or at EXEC.
    fill(&mut nodes[0].conn());
    let large = "x".repeat(1 << 20);
    let refused = exec(&mut conn, &[format!("DEL {one}"), format!("SET {one} {large}")]);
    assert_eq!(refused, because_of_oom());
    nodes[0].conn().cmd("FLUSHALL");
    let (half, lines) = ("x".repeat(1 << 20), |value: &str| {
        (0..6).map(|n| format!("SET {{{one}}}{n} {value}")).collect::<Vec<_>>()
    });
    assert_eq!(exec(&mut conn, &lines(&half)), because_of_oom());
    assert_eq!(nodes[0].conn().cmd("DBSIZE"), Value::Int(0));
    // If all nodes involved refuse the transaction, nothing was executed.
    nodes.iter().for_each(|node| fill(&mut node.conn()));
    let both = [format!("SET {one} {large}"), format!("SET {two} {large}")];
    assert_eq!(exec(&mut conn, &both), because_of_oom());
    assert_eq!(conn.cmd(&format!("EXISTS {one} {two}")), Value::Int(0));
}

#[test]
fn execabort_of_a_coordinator_means_that_nothing_ran() {
    let (nodes, coordinator, keys) = cluster();
    let (one, two) = (&keys[0], &keys[1]);
    fill(&mut nodes[1].conn());
    let large = "x".repeat(1 << 20);
    let mut conn = coordinator.conn();
    let lines = [
        format!("SET {one} 1"),
        format!("SET {two} {large}"),
        format!("MSET {one} 2 {two} {large}"),
        format!("GET {one}"),
    ];
    let lines: Vec<&str> = lines.iter().map(String::as_str).collect();
    queue(&mut conn, &lines);
    // The coordinator does not know yet that the node is full, so both nodes get their parts.
    let told = format!(
        "ERR EXEC may be applied in part: commands 1, 3-4 ran on node {}; commands 2-3 did not run on node {} ({})",
        nodes[0].addr,
        nodes[1].addr,
        OOM.trim_end_matches('.')
    );
    assert_eq!(conn.cmd("EXEC"), error(&told));
    assert_eq!(conn.cmd(&format!("GET {one}")), Value::Bulk(b"2".to_vec()));
    // From now on the full node is asked first, so the other one executes nothing.
    conn.cmd(&format!("DEL {one}"));
    for _ in 0..3 {
        queue(&mut conn, &lines);
        assert_eq!(conn.cmd("EXEC"), because_of_oom());
        assert_eq!(conn.cmd(&format!("EXISTS {one}")), Value::Int(0));
    }
    // When there is room again, all commands are executed in order.
    nodes[1].conn().cmd("FLUSHALL");
    queue(&mut conn, &lines);
    conn.send("EXEC");
    conn.send(&format!("GET {one}"));
    conn.send(&format!("STRLEN {two}"));
    let ok = || Value::Simple("OK".to_owned());
    let want = vec![ok(), ok(), ok(), Value::Bulk(b"2".to_vec())];
    assert_eq!(conn.read(), Value::Array(want));
    assert_eq!((conn.read(), conn.read()), (Value::Bulk(b"2".to_vec()), Value::Int(1 << 20)));
}

/// A node that is a redis-server refuses commands with a different message.
#[test]
fn a_redis_server_as_a_node_is_understood() {
    let redis = Server::redis(&["--maxmemory-policy", "noeviction"]);
    let larder = node();
    let coordinator = Server::coordinator(&[&redis, &larder], &[]);
    let nodes = [redis, larder];
    let keys = keys(&coordinator, &nodes);
    nodes[0].conn().cmd("CONFIG SET maxmemory 1");
    let mut conn = coordinator.conn();
    queue(&mut conn, &[&format!("GET {}", keys[0]), &format!("SET {} 1", keys[0])]);
    assert_eq!(conn.cmd("EXEC"), because_of_oom());
    queue(&mut conn, &[&format!("SET {} 1", keys[0]), &format!("SET {} 1", keys[1])]);
    assert_eq!(conn.cmd("EXEC"), because_of_oom());
    assert_eq!(conn.cmd(&format!("EXISTS {}", keys[1])), Value::Int(0));
}
