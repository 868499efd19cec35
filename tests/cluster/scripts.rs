//! Scripts in a cluster: the keys that they may use, calls by digest through any coordinator, and the end of a node that
//! is busy with one.

use super::harness::Cluster;
use crate::util::{Conn, Server, Value, ok, request, wait_for};

const CROSSSLOT: &str = "CROSSSLOT Keys in request don't hash to the same slot";
const UNKNOWN: &str = "ffffffffffffffffffffffffffffffffffffffff";

fn eval(conn: &mut Conn, script: &str, key: &str, arg: &str) -> Value {
    conn.args(&[b"EVAL", script.as_bytes(), b"1", key.as_bytes(), arg.as_bytes()])
}

fn is_unknown(reply: &Value) -> bool {
    matches!(reply, Value::Error(text) if text.starts_with("NOSCRIPT "))
}

#[test]
fn without_transactions_flags_decide_which_keys_a_script_may_use() {
    let cluster = Cluster::start(2);
    assert_eq!(cluster.conn().cmd("CONFIG SET atomicity node"), ok());
    let keys = cluster.owned_keys("key", 3);
    let (mut node, mut coordinator) = (cluster.nodes[0].server.conn(), cluster.conn());
    let mut slot = |key: &String| node.cmd(&format!("CLUSTER KEYSLOT {key}")).int();
    let (first, foreign) = (&keys[0][0], &keys[1][0]);
    let used = slot(first);
    let second = keys[0].iter().find(|key| slot(key) != used).unwrap();
    let moved = format!("MOVED {} {}", slot(foreign), cluster.nodes[1].server.addr);
    let foreign_key = "ERR Script attempted to access a non local key in a cluster node";
    let other_slot =
        "ERR Script attempted to access keys that do not hash to the same slot script: ";
    let refused = "ERR Can not run script on cluster, 'no-cluster' flag is set.";
    // The script reads a key that is not declared.
    for (header, key, error) in [
        ("", second, ""),
        ("", foreign, foreign_key),
        ("#!lua", first, ""),
        ("#!lua", second, other_slot),
        ("#!lua flags=allow-cross-slot-keys", second, ""),
        ("#!lua flags=allow-cross-slot-keys", foreign, foreign_key),
        ("#!lua flags=no-cluster", first, refused),
    ] {
        let script = format!("{header}\nreturn redis.call('get',ARGV[1])");
        for conn in [&mut node, &mut coordinator] {
            let reply = eval(conn, &script, first, key);
            match &reply {
                Value::Error(text) => {
                    assert!(!error.is_empty() && text.starts_with(error), "{header}: {text}");
                }
                _ => assert!(error.is_empty() && reply.text() == *key, "{header}: {reply:?}"),
            }
        }
    }
    // Whatever the flags, the declared keys must be in one slot, and a node must serve it.
    let script = "#!lua flags=allow-cross-slot-keys\nreturn #KEYS";
    for conn in [&mut node, &mut coordinator] {
        let keys = [first.as_bytes(), second.as_bytes()];
        let reply = conn.args(&[b"EVAL", script.as_bytes(), b"2", keys[0], keys[1]]);
        assert_eq!(reply, Value::Error(CROSSSLOT.to_owned()));
    }
    assert_eq!(eval(&mut node, script, foreign, ""), Value::Error(moved));
    assert_eq!(eval(&mut coordinator, script, foreign, ""), Value::Int(1));
    // Any node runs a script without declared keys.
    let read = b"return redis.call('get',ARGV[1])";
    assert_eq!(node.args(&[b"EVAL", read, b"0", first.as_bytes()]).text(), *first);
    let reply = node.args(&[b"EVAL", read, b"0", foreign.as_bytes()]);
    assert!(matches!(&reply, Value::Error(text) if text.starts_with(foreign_key)), "{reply:?}");
}

#[test]
fn coordinators_find_scripts_that_others_know() {
    let mut cluster = Cluster::start_with(2, 1);
    let keys = cluster.owned_keys("key", 1);
    let (mut one, mut other) = (cluster.conn(), cluster.coordinators[1].server.conn());
    let digests = [1, 2, 3].map(|number| {
        let script = format!("return {number}");
        assert_eq!(eval(&mut one, &script, &keys[0][0], ""), Value::Int(number));
        eval(&mut one, "return redis.sha1hex(ARGV[1])", &keys[0][0], &script).text()
    });
    // Now, only the first coordinator knows them.
    cluster.nodes[0].server.kill();
    cluster.nodes[0].restart();
    cluster.wait_settled(2);
    // A lookup may take half as long, also on a busy machine.
    for conn in [&mut one, &mut other] {
        assert_eq!(conn.cmd("CONFIG SET backend-timeout-ms 10000"), ok());
    }
    let exists = format!("SCRIPT EXISTS {} {UNKNOWN}", digests[0]);
    let known = |first: i64| Value::Array(vec![Value::Int(first), Value::Int(0)]);
    assert_eq!(cluster.nodes[0].server.conn().cmd(&exists), known(0));

    assert_eq!(other.cmd(&exists), known(1));
    for key in keys.iter().flatten() {
        assert_eq!(other.cmd(&format!("EVALSHA {} 1 {key}", digests[1])), Value::Int(2));
        assert!(is_unknown(&other.cmd(&format!("EVALSHA {UNKNOWN} 1 {key}"))));
    }
    assert_eq!(other.cmd("MULTI"), ok());
    other.cmd(&format!("EVALSHA {} 1 {}", digests[2], keys[0][0]));
    assert_eq!(other.cmd("EXEC"), Value::Array(vec![Value::Int(3)]));

    assert_eq!(one.cmd("SCRIPT FLUSH"), ok());
    assert_eq!(one.cmd(&exists), known(0), "not even if the other one still knows it");
    wait_for("the other one has forgotten them", || other.cmd(&exists) == known(0));
    for conn in [&mut one, &mut other] {
        assert!(is_unknown(&conn.cmd(&format!("EVALSHA {} 1 {}", digests[1], keys[0][0]))));
    }
}

/// Returns a number in the reply to INFO.
fn info(conn: &mut Conn, name: &str) -> u64 {
    let text = conn.cmd("INFO").text();
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    value.and_then(|value| value.parse().ok()).unwrap_or_else(|| panic!("no {name} in {text}"))
}

#[test]
fn many_unknown_scripts_cause_few_connections() {
    const COUNT: u64 = 500;
    let cluster = Cluster::start_with(1, 1);
    let (mut one, mut other) = (cluster.conn(), cluster.coordinators[1].server.conn());
    let before = info(&mut one, "total_connections_received");
    let unknown: Vec<String> = (0..COUNT).map(|number| format!("{number:040x}")).collect();
    let none = Value::Array(vec![Value::Int(0); COUNT as usize]);
    assert_eq!(other.cmd(&format!("SCRIPT EXISTS {}", unknown.join(" "))), none);
    for digest in &unknown[..100] {
        assert!(is_unknown(&other.cmd(&format!("EVALSHA {digest} 1 key"))));
    }
    let more = info(&mut one, "total_connections_received") - before;
    assert!(more < 50, "{more} connections to the other coordinator");
}

#[test]
fn lookups_do_not_use_the_links_of_clients_with_tracking() {
    let cluster = Cluster::start(1);
    let (mut client, mut node) =
        (cluster.authority().server.conn3(), cluster.nodes[0].server.conn());
    assert_eq!(client.cmd("CLIENT TRACKING ON BCAST"), ok());
    let mut reply = client.cmd(&format!("EVALSHA {UNKNOWN} 1 key"));
    while matches!(reply, Value::Push(_)) {
        // Slots that have just been assigned invalidate what a client may have read.
        reply = client.read();
    }
    assert!(is_unknown(&reply), "{reply:?}");
    assert_eq!(info(&mut node, "tracking_clients"), 1);
}

#[test]
fn a_node_that_was_restarted_gets_scripts_from_any_coordinator() {
    let mut nodes = [Server::node(&[]), Server::node(&[])];
    let start = |nodes: &[Server; 2]| Server::coordinator(&nodes.each_ref(), &[]);
    let (first, second) = (start(&nodes), start(&nodes));
    let digest = first.conn().args(&[b"SCRIPT", b"LOAD", b"return 42"]).text();
    drop(first);
    let addr = nodes[0].addr.clone();
    nodes[0].kill();
    nodes[0] = Server::spawn(&["node", &addr]);
    let mut conn = second.conn();
    wait_for("the node is back", || {
        let call = |key| conn.cmd(&format!("EVALSHA {digest} 1 key:{key}"));
        let replies: Vec<Value> = (0..60).map(call).collect();
        assert!(!replies.iter().any(is_unknown), "{replies:?}");
        replies.iter().all(|reply| *reply == Value::Int(42))
    });
}

#[test]
fn a_node_that_is_busy_with_a_script_stops_at_once() {
    let mut cluster = Cluster::start(2);
    let keys = cluster.owned_keys("key", 2);
    let server = &cluster.nodes[0].server;
    let (mut node, mut runs, mut conn) = (server.conn(), server.conn(), cluster.conn());
    assert_eq!(node.cmd("CONFIG SET busy-reply-threshold 50"), ok());
    let script = b"redis.call('set',KEYS[1],1) while true do end";
    runs.send_raw(&request(&[b"EVAL", script, b"1", keys[0][0].as_bytes()]));
    let advice = format!("Send SHUTDOWN to the node, {}, not to the coordinator.", server.addr);
    let is_advised = |reply: Value, code: &str| matches!(reply, Value::Error(text) if text.starts_with(code) && text.ends_with(&advice));
    wait_for("clients of the coordinator are told", || {
        is_advised(conn.cmd(&format!("GET {}", keys[0][1])), "BUSY ")
    });
    assert!(is_advised(conn.cmd("SCRIPT KILL"), "UNKILLABLE "));
    let reply = node.cmd("SHUTDOWN");
    assert!(reply.text().starts_with("BUSY "), "only with NOSAVE: {reply:?}");
    node.send("SHUTDOWN NOSAVE");
    // If it tried to hand over its slots first, this would take 15 seconds.
    cluster.nodes[0].server.wait_exit();
}

/// Previously, the coordinator sent the text of the script instead of its digest, which brought it back.
#[test]
fn a_script_stays_flushed_in_its_transaction() {
    let node = Server::node(&[]);
    let coordinator = Server::coordinator(&[&node], &[]);
    let mut conn = coordinator.conn();
    let call = format!("EVALSHA {} 1 k", conn.args(&[b"SCRIPT", b"LOAD", b"return 1"]).text());
    for line in ["MULTI", "SCRIPT FLUSH", &call] {
        conn.cmd(line);
    }
    let replies = conn.cmd("EXEC");
    assert!(replies.items()[1].text().starts_with("NOSCRIPT"), "{replies:?}");
    assert!(conn.cmd(&call).text().starts_with("NOSCRIPT"));
}
