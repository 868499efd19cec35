//! Blocked clients of a cluster's coordinators.

use super::{exec, three_nodes};
use crate::cluster::harness::Cluster;
use crate::util::{Conn, Server, Value, wait_for};
use std::time::Duration;

/// Returns a new client that is blocked on a request, and its id.
pub fn block(server: &Server, request: &str) -> (Conn, i64) {
    let (mut conn, mut other) = (server.conn(), server.conn());
    let id = conn.cmd("CLIENT ID").int();
    conn.send(request);
    let list = format!("CLIENT LIST ID {id}");
    wait_for(request, || other.cmd(&list).text().contains("flags=b"));
    (conn, id)
}

/// Returns the strings of a reply, separated by spaces.
pub fn flat(reply: &Value) -> String {
    match reply {
        Value::Array(items) => items.iter().map(flat).collect::<Vec<_>>().join(" "),
        Value::Bulk(_) => reply.text(),
        Value::Error(text) => text.clone(),
        _ => String::new(),
    }
}

fn wait_for_keys(node: &str, count: usize) {
    let (mut conn, line) = (Conn::tcp(node), format!("total_blocking_keys:{count}\r"));
    wait_for(&line, || conn.cmd("INFO clients").text().contains(&line));
}

#[test]
fn the_write_itself_serves_a_client_of_one_node() {
    let (up, [keys, far, _]) = three_nodes(&[], 2);
    let (a, b, far, mut conn) = (&keys[0], &keys[1], &far[0], up.conn());
    conn.cmd(&format!("XGROUP CREATE {a} g $ MKSTREAM"));
    let (push, add) = (format!("LPUSH {a} v"), format!("XADD {a} 1-1 f v"));
    for (request, write, reply) in [
        (format!("XREADGROUP GROUP g c BLOCK 0 STREAMS {a} >"), &add, format!("{a} 1-1 f v")),
        (format!("XREAD BLOCK 0 STREAMS {b} {a} $ $"), &add, format!("{a} 1-1 f v")),
        (format!("BLPOP {b} {a} 0"), &push, format!("{a} v")),
        (format!("BZMPOP 0 2 {b} {a} MIN"), &format!("ZADD {a} 1 v"), format!("{a} v 1")),
        (format!("BLMOVE {a} {b} LEFT LEFT 0"), &push, "v".to_owned()),
    ] {
        let (mut blocked, _) = block(&up, &request);
        conn.send_raw(format!("{write}\r\nDEL {a}\r\n").as_bytes());
        (0..2).for_each(|_| drop(conn.read()));
        assert_eq!(flat(&blocked.read()), reply, "{request}");
    }
    let mut clients: Vec<_> = (0..4).map(|_| block(&up, &format!("BLPOP {a} 0")).0).collect();
    let large = "x".repeat(2 << 20);
    exec(&mut conn, &format!("LPUSH {a} never;DEL {a}"));
    exec(&mut conn, &format!("RPUSH {a} 0 1 2 more;INCR {far}"));
    for (client, element) in clients.iter_mut().zip(["0", "1", "2", "more"]) {
        assert_eq!(client.read().items()[1].text(), element);
    }
    let (mut blocked, _) = block(&up, &format!("BLPOP {a} 0"));
    let script = b"redis.call('LPUSH', KEYS[1], ARGV[1]) redis.call('PEXPIRE', KEYS[1], 1)";
    conn.args(&[b"EVAL", script, b"1", a.as_bytes(), large.as_bytes()]);
    assert!(blocked.read().items()[1].text() == large);
}

#[test]
fn a_wait_that_ends_takes_no_element() {
    let (up, [keys, ..]) = three_nodes(&[], 1);
    let (a, mut conn) = (&keys[0], up.conn());
    assert_eq!(flat(&conn.cmd(&format!("BLPOP {a} 0.01"))), "");
    let (mut blocked, id) = block(&up, &format!("BLPOP {a} 0"));
    assert_eq!(conn.cmd(&format!("CLIENT UNBLOCK {id} ERROR")).int(), 1);
    assert!(flat(&blocked.read()).starts_with("UNBLOCKED"));
    let list = (format!("RPUSH {a} x y z"), format!("LRANGE {a} 0 -1"));
    let zset = (format!("ZADD {a} 1 x 2 y 3 z"), format!("ZRANGE {a} 0 -1"));
    for (request, (write, read)) in [
        (format!("BRPOP {a} 0"), &list),
        (format!("BLMPOP 0 1 {a} LEFT COUNT 2"), &list),
        (format!("BZMPOP 0 1 {a} MAX COUNT 2"), &zset),
    ] {
        let (_blocked, id) = block(&up, &request);
        conn.send_raw(format!("CLIENT KILL ID {id}\r\n{write}\r\n").as_bytes());
        assert_eq!((conn.read().int(), conn.read().int()), (1, 3));
        wait_for(&request, || flat(&conn.cmd(read)) == "x y z");
        conn.cmd(&format!("DEL {a}"));
    }
    let (mut blocked, _) = block(&up, &format!("BLPOP {a} 0"));
    assert_eq!(conn.cmd("ACL SETUSER default nopass -blpop").text(), "OK");
    conn.cmd(&list.0);
    assert!(flat(&blocked.read()).starts_with("NOPERM"));
    assert_eq!(flat(&conn.cmd(&list.1)), "x y z");
}

#[test]
fn keys_may_be_on_several_nodes() {
    let (up, [a, b, c]) = three_nodes(&[], 1);
    let (a, b, c, mut conn) = (&a[0], &b[0], &c[0], up.conn());
    let (mut moving, _) = block(&up, &format!("BRPOPLPUSH {a} {b} 0"));
    wait_for_keys(&up.nodes[0], 1);
    let (mut later, _) = block(&up, &format!("BLPOP {a} 0"));
    let (mut any, _) = block(&up, &format!("BLPOP {c} {b} 0"));
    conn.cmd(&format!("SET {c} other"));
    conn.cmd(&format!("RPUSH {a} v v"));
    assert_eq!(flat(&moving.read()), "v");
    assert_eq!(flat(&later.read()), format!("{a} v"));
    assert_eq!(flat(&any.read()), format!("{b} v"));
    assert!(flat(&conn.cmd(&format!("BLPOP {b} {c} 0"))).starts_with("WRONGTYPE"));

    // A client of one node is always waiting, too.
    let (mut first, _) = block(&up, &format!("BLPOP {a} {b} 0"));
    wait_for("the first client is served", || {
        let (_later, id) = block(&up, &format!("BLPOP {a} 0"));
        conn.cmd(&format!("RPUSH {a} v"));
        conn.cmd(&format!("CLIENT UNBLOCK {id}"));
        first.try_read(Duration::from_millis(100)).is_some()
    });

    conn.cmd("SELECT 1");
    exec(&mut conn, &format!("XADD {a} 1 f v;XADD {b} 1 f v;XGROUP CREATE {a} g 0"));
    let reply = conn.cmd(&format!("XREADGROUP GROUP g c BLOCK 0 STREAMS {a} {b} > >"));
    assert!(flat(&reply).starts_with("NOGROUP"), "{reply:?}");
    assert_eq!(conn.cmd(&format!("XPENDING {a} g")).items()[0].int(), 0);
}

#[test]
fn a_consumer_of_several_nodes_does_not_overtake_others() {
    let (up, [a, b, _]) = three_nodes(&[], 2);
    let (a, beside, b, mut conn) = (&a[0], &a[1], &b[0], up.conn());
    for key in [a, beside, b] {
        conn.cmd(&format!("XGROUP CREATE {key} g $ MKSTREAM"));
    }
    let read = "XREADGROUP GROUP g c BLOCK 0 STREAMS";
    let first = block(&up, &format!("{read} {a} >")).0;
    let second = block(&up, &format!("{read} {a} {beside} {b} > > >")).0;
    wait_for_keys(&up.nodes[0], 2);
    for (mut client, id) in [(first, "1-0"), (second, "2-0")] {
        conn.cmd(&format!("XADD {a} {id} f v"));
        assert_eq!(flat(&client.read()), format!("{a} {id} f v"));
    }
}

#[test]
fn a_locked_target_is_used_only_after_the_transaction() {
    let (up, [keys, far, _]) = three_nodes(&[], 2);
    let (a, b, far, mut conn) = (&keys[0], &keys[1], &far[0], up.conn());
    let script = "local n = redis.call('LLEN', KEYS[1]) for i = 1, 20 do redis.call('INCR', KEYS[2]) end \
                  return redis.call('LLEN', KEYS[1]) - n";
    std::thread::scope(|scope| {
        let (mut mover, mut pusher) = (up.conn(), up.conn());
        let moving = scope.spawn(move || {
            for _ in 0..30 {
                mover.send(&format!("BLMOVE {a} {b} LEFT LEFT 0"));
                let is_blocked = || pusher.cmd("INFO clients").text().contains("blocked_clients:1");
                wait_for("it is blocked", is_blocked);
                pusher.cmd(&format!("RPUSH {a} v"));
                assert_eq!(mover.read().text(), "v");
            }
        });
        while !moving.is_finished() {
            let grown =
                conn.args(&[b"EVAL", script.as_bytes(), b"2", b.as_bytes(), far.as_bytes()]);
            assert_eq!(grown.int(), 0);
        }
    });
    assert_eq!(conn.cmd(&format!("LLEN {b}")).int(), 30);
}

#[test]
fn waits_outlast_broken_connections_and_moves() {
    let mut cluster = Cluster::start(1);
    let on = |number: usize| block(&cluster.authority().server, &format!("BLPOP q{number} 0")).0;
    let mut clients: Vec<_> = (0..12).map(on).collect();
    let mut node = cluster.nodes[0].server.conn();
    let list = node.cmd("CLIENT LIST").text();
    let links = list.lines().filter(|line| line.contains("cmd=larder|txn"));
    let kill = |line: &str| format!("CLIENT KILL ID {}\r\n", &line[3..line.find(' ').unwrap()]);
    let kills: String = links.map(kill).collect();
    // The element is popped, but the connection ends before the reply is sent.
    node.send_raw(format!("RPUSH q0 v\r\n{kills}").as_bytes());
    assert_eq!((node.read().int(), node.read().int()), (1, 1));
    assert_eq!(flat(&clients[0].read()), "q0 v");
    cluster.add_node();
    cluster.wait_settled(2);
    for (number, client) in clients.iter_mut().enumerate().skip(1) {
        assert_eq!(cluster.conn().cmd(&format!("RPUSH q{number} v")).int(), 1);
        assert_eq!(flat(&client.read()), format!("q{number} v"));
    }
}

#[test]
fn a_link_that_has_only_asked_for_notifications_delays_no_move() {
    let mut cluster = Cluster::start(2);
    let keys = cluster.owned_keys("list", 1);
    let mut conn = cluster.conn();
    conn.cmd("FLUSHALL");
    // Keys of two nodes are not delegated.
    let reply = conn.cmd(&format!("BLPOP {} {} 0.3", keys[0][0], keys[1][0]));
    assert!(!matches!(reply, Value::Error(_)), "{reply:?}");
    cluster.add_node();
    cluster.wait_settled(3);
    for node in &cluster.nodes {
        assert!(
            !node.server.stderr().contains("still uses an old table"),
            "{}",
            node.server.stderr()
        );
    }
}
