//! A cluster that grows and shrinks under load: no request fails, no write is lost, and each read returns the last
//! written value.

use super::gate::{Cut, Gate};
use super::harness::{Cluster, cluster_command, is_settled, overview};
use super::history;
use super::load::{Done, Load, Stop, Target};
use crate::util::{Conn, Value, free_addr, ok, request, wait_for};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// How long a node may serve without contact to the authority.
const LEASE: Duration = Duration::from_millis(1500);

fn assert_perfect(done: &Done) {
    assert!(done.replies > 1000, "{} replies", done.replies);
    assert!(done.errors.is_empty(), "errors among {} replies: {:#?}", done.replies, done.errors);
    let wrong = history::check(&done.events, &[]);
    assert!(wrong.is_empty(), "{} wrong: {:#?}", wrong.len(), &wrong[..wrong.len().min(20)]);
}

#[test]
fn no_request_fails_while_nodes_come_and_go() {
    let mut cluster = Cluster::start_with(2, 1).patient();
    let addresses = cluster.coordinators.iter().map(|one| one.server.addr.clone());
    let targets: Vec<Target> = addresses.map(Target::Coordinator).cycle().take(4).collect();
    let load = Load::start(&targets, 5);

    // A node joins and gets its share, but not before all members know of it.
    let began = Instant::now();
    cluster.add_node();
    cluster.wait_settled(3);
    println!("joined after {:?}", began.elapsed());
    cluster.add_node();
    cluster.wait_settled(4);

    // One node leaves because of a signal. For the other one, the command is given the start of its id.
    let mut first = cluster.nodes.remove(0);
    first.server.signal("TERM");
    assert!(first.server.wait_exit().success(), "{}", first.server.stderr());
    assert!(first.server.stderr().contains("the cluster has taken over all slots"));
    cluster.wait_settled(3);
    let mut second = cluster.nodes.remove(1);
    let addr = cluster.coordinators[1].server.addr.clone();
    cluster_command(&["leave", &second.id[..12], &addr]);
    assert!(second.server.wait_exit().success(), "{}", second.server.stderr());
    cluster.wait_settled(2);

    let done = load.stop();
    println!("{} replies", done.replies);
    assert_perfect(&done);
}

/// Stores keys of all types in two databases. Some of them expire.
fn store_all_types(conn: &mut Conn) -> Vec<(u8, String)> {
    let mut stored = Vec::new();
    for db in [0, 3] {
        conn.cmd(&format!("SELECT {db}"));
        for number in 0..60 {
            for line in [
                "SET string:N value-N",
                "SET number:N N PX 10000000",
                "RPUSH list:N a b N",
                "HSET hash:N field N other x",
                "SADD set:N 1 2 N",
                "SADD words:N a b N",
                "ZADD zset:N 1 a 2.5 N",
                "XADD stream:N 1-1 field N",
            ] {
                let line = line.replace('N', &number.to_string());
                let reply = conn.cmd(&line);
                assert!(!matches!(reply, Value::Error(_)), "{line}: {reply:?}");
                stored.push((db, line.split(' ').nth(1).unwrap().to_owned()));
            }
            conn.cmd(&format!("XGROUP CREATE stream:{number} group 0"));
            conn.cmd(&format!("XREADGROUP GROUP group one STREAMS stream:{number} >"));
            conn.cmd(&format!("XGROUP CREATECONSUMER stream:{number} group idle"));
            conn.cmd(&format!("EXPIRE hash:{number} 5000"));
        }
    }
    stored
}

/// Returns the value and the expiry time of each key.
fn contents(conn: &mut Conn, keys: &[(u8, String)]) -> Vec<(Value, Value)> {
    let mut read = |(db, key): &(u8, String)| {
        conn.cmd(&format!("SELECT {db}"));
        (conn.cmd(&format!("DUMP {key}")), conn.cmd(&format!("PEXPIRETIME {key}")))
    };
    keys.iter().map(&mut read).collect()
}

#[test]
fn no_key_is_lost_when_nodes_join_and_leave() {
    let mut cluster = Cluster::start(2);
    let mut conn = cluster.conn();
    let keys = store_all_types(&mut conn);
    let before = contents(&mut conn, &keys);
    let mut check = |what: &str| {
        let after = contents(&mut conn, &keys);
        let pairs = before.iter().zip(&after).zip(&keys);
        let other: Vec<_> = pairs.filter(|((was, is), _)| was != is).collect();
        assert!(other.is_empty(), "{what}: {} differ, as {:?}", other.len(), other[0]);
    };
    // With this policy most of the keys are not in any eviction list. Even so, their idle times are copied.
    let join = cluster.authority().control.clone();
    let node = cluster.home.node(&[&join], &["--maxmemory-policy", "volatile-lru"]);
    cluster.nodes.push(node);
    cluster.wait_settled(3);
    check("a node has joined");
    for left in [2, 1] {
        let mut node = cluster.nodes.remove(0);
        node.server.signal("TERM");
        assert!(node.server.wait_exit().success(), "{}", node.server.stderr());
        cluster.wait_settled(left);
        check("a node has left");
    }
    conn.cmd("SELECT 0");
    assert_eq!(conn.cmd("DBSIZE"), Value::Int(keys.len() as i64 / 2));
    // DUMP does not show whether a consumer has ever been active.
    let consumers = conn.cmd("XINFO CONSUMERS stream:0 group");
    let is_active = consumers.items().iter().map(|one| one.field("inactive").unwrap().int() >= 0);
    assert!(is_active.eq([false, true]), "{consumers:?}");
}

#[test]
fn who_waits_for_streams_follows_them() {
    let mut cluster = Cluster::start(2);
    let mut conn = cluster.conn();
    let names: Vec<String> = (0..40).map(|number| format!("queue:{number}")).collect();
    for name in &names {
        assert_eq!(conn.cmd(&format!("XGROUP CREATE {name} g $ MKSTREAM")).text(), "OK");
    }
    let (streams, count) = (names.join(" "), names.len());
    let mut readers = [
        format!("XREAD BLOCK 0 STREAMS {streams}{}", " $".repeat(count)),
        format!("XREADGROUP GROUP g c BLOCK 0 STREAMS {streams}{}", " >".repeat(count)),
    ]
    .map(|line| {
        let mut reader = cluster.conn();
        reader.send(&line);
        reader
    });
    wait_for("both wait", || {
        conn.cmd("CLIENT LIST").text().matches("flags=b").count() == readers.len()
    });
    cluster.add_node();
    cluster.wait_settled(3);
    let mut new = cluster.nodes[2].server.conn();
    let moved = names.iter().find(|name| new.cmd(&format!("XLEN {name}")) == Value::Int(0));
    let moved = moved.expect("a third of the streams has moved");
    conn.cmd(&format!("XADD {moved} 1-1 f v"));
    for reader in &mut readers {
        let got = format!("{:?}", reader.read());
        assert!(got.contains(moved.as_str()) && got.contains("1-1"), "{got}");
    }
}

#[test]
fn nothing_comes_back_after_a_flush_while_slots_move() {
    let mut cluster = Cluster::start(2).patient();
    let mut conn = cluster.conn();
    let names: Vec<String> = (0..200).map(|number| format!("key:{number}")).collect();
    let pairs: Vec<String> = names.iter().map(|name| format!("{name} x")).collect();
    let (fill, read) = (format!("MSET {}", pairs.join(" ")), format!("MGET {}", names.join(" ")));
    cluster.add_node();
    let end = Instant::now() + Duration::from_secs(4);
    let mut rounds = 0;
    while Instant::now() < end || rounds <= 10 {
        for flush in ["FLUSHALL", "FLUSHDB"] {
            assert_eq!(conn.cmd(&fill).text(), "OK");
            assert_eq!(conn.cmd(flush).text(), "OK");
            let left = conn.cmd(&read);
            let left = left.items().iter().filter(|value| **value != Value::Null).count();
            assert_eq!(left, 0, "keys after {flush}, round {rounds}");
            rounds += 1;
        }
    }
    cluster.wait_settled(3);
}

#[test]
fn flushes_of_one_database_cost_the_others_nothing() {
    let mut cluster = Cluster::start(2);
    let mut conn = cluster.conn();
    let keys = store_all_types(&mut conn);
    let before = contents(&mut conn, &keys);
    let stop = Stop::default();
    let (mut other, stopped) = (cluster.conn(), stop.flag());
    let flushes = std::thread::spawn(move || {
        other.cmd("SELECT 5");
        while !stopped.load(Ordering::Relaxed) {
            // These commands may be refused while slots move.
            for line in ["MSET a 1 b 1 c 1 d 1 e 1 f 1 g 1 h 1", "FLUSHDB", "SWAPDB 6 7"] {
                other.cmd(line);
            }
            std::thread::sleep(Duration::from_millis(100));
        }
    });
    cluster.add_node();
    cluster.wait_settled(3);
    let mut node = cluster.nodes.remove(0);
    node.server.signal("TERM");
    assert!(node.server.wait_exit().success(), "{}", node.server.stderr());
    drop(stop);
    flushes.join().unwrap();
    cluster.wait_settled(2);
    let after = contents(&mut conn, &keys);
    let lost = before.iter().zip(&after).filter(|(was, is)| was != is).count();
    assert_eq!(lost, 0, "of {} keys\n{}", keys.len(), node.server.stderr());
}

#[test]
fn swapped_databases_move_even_if_one_was_empty() {
    let mut cluster = Cluster::start(1);
    cluster.owned_keys("key", 500);
    let mut conn = cluster.conn();
    cluster.add_node();
    wait_for("the new node is a member", || {
        overview(&mut conn)["nodes"].as_array().unwrap().len() == 2
    });
    // While their keys are copied.
    assert_eq!(conn.cmd("SWAPDB 0 1").text(), "OK");
    cluster.wait_settled(2);
    for (db, keys) in [(0, 0), (1, 50_000)] {
        conn.cmd(&format!("SELECT {db}"));
        // The last owner removes its keys of lost slots in the background.
        wait_for("one database has all keys", || conn.cmd("DBSIZE") == Value::Int(keys));
    }
}

#[test]
fn no_key_is_lost_when_the_next_owner_is_busy() {
    let mut cluster = Cluster::start(1);
    cluster.owned_keys("key", 20);
    cluster.add_node();
    let mut conn = cluster.conn();
    // The node is frozen half of the time, each time for longer than clients notice.
    wait_for("the slots have moved", || {
        cluster.nodes[1].server.freeze();
        std::thread::sleep(Duration::from_millis(700));
        cluster.nodes[1].server.thaw();
        std::thread::sleep(Duration::from_millis(300));
        is_settled(&overview(&mut conn), 2)
    });
    cluster.wait_settled(2);
    assert_eq!(conn.cmd("DBSIZE"), Value::Int(2000));
}

#[test]
fn no_key_is_lost_when_the_connection_breaks_at_the_last_request() {
    for is_forwarded in [false, true] {
        let cluster = Cluster::start(1);
        cluster.owned_keys("key", 20);
        let (join, announced) = (cluster.authority().control.clone(), free_addr());
        let node = cluster.home.node(&[&join], &["--cluster-announce", &announced]);
        let cut = Cut { word: "IMPORTED", is_forwarded };
        let _gate = Gate::open_with(&announced, &node.server.addr, Some(cut));
        cluster.wait_settled(2);
        cluster.nodes[0].wait_logged(&["WARN", "cannot hand slots over", &announced]);
        assert_eq!(cluster.conn().cmd("DBSIZE"), Value::Int(2000), "{is_forwarded}");
    }
}

#[test]
fn a_node_that_runs_a_long_script_keeps_its_slots() {
    let mut cluster = Cluster::start(2);
    let keys = cluster.owned_keys("key", 100);
    let mut conn = cluster.conn();
    assert_eq!(conn.cmd("CONFIG SET busy-reply-threshold 50").text(), "OK");
    let mut runs = cluster.conn();
    runs.send_raw(&request(&[b"EVAL", b"while true do end", b"1", keys[0][0].as_bytes()]));
    wait_for("the script runs", || {
        conn.cmd(&format!("GET {}", keys[0][0])).text().starts_with("BUSY")
    });
    // Some of its slots are to move to another node.
    cluster.add_node();
    std::thread::sleep(3 * LEASE);
    assert_eq!(conn.cmd("SCRIPT KILL").text(), "OK");
    let reply = runs.read();
    assert!(reply.text().contains("Script killed by user"), "{reply:?}");
    cluster.wait_settled(3);
    let stay = keys[0].iter().filter(|key| conn.cmd(&format!("GET {key}")) != Value::Null).count();
    assert!(stay >= 50, "{stay} of 100 keys stay");
}

#[test]
fn the_last_node_just_goes() {
    let mut cluster = Cluster::start(1);
    let mut node = cluster.nodes.remove(0);
    let began = Instant::now();
    assert!(node.server.terminate().success());
    // There is no other node to wait for.
    assert!(began.elapsed() < Duration::from_secs(5), "{:?}", began.elapsed());
    let mut conn = cluster.conn();
    assert!(conn.cmd("GET k").text().starts_with("CLUSTERDOWN"));
    cluster.add_node();
    let down = || conn.cmd("GET k") != Value::Null;
    let mut down = down;
    crate::util::wait_for("another one has all slots", || !down());
}

#[test]
fn the_last_node_waits_for_one_that_has_just_started() {
    let mut cluster = Cluster::start(1);
    cluster.owned_keys("key", 20);
    let mut conn = cluster.conn();
    cluster.add_node();
    wait_for("the authority knows the new node", || {
        let overview = overview(&mut conn);
        overview["status"]["joining"] == 1 || overview["nodes"].as_array().unwrap().len() == 2
    });
    let mut node = cluster.nodes.remove(0);
    node.server.signal("TERM");
    assert!(node.server.wait_exit().success(), "{}", node.server.stderr());
    cluster.wait_settled(1);
    assert_eq!(conn.cmd("DBSIZE"), Value::Int(2000), "{}", node.server.stderr());
}

#[test]
fn leaving_wants_a_name_that_is_clear() {
    let cluster = Cluster::start(2);
    let mut conn = cluster.conn();
    assert!(conn.cmd("LARDER LEAVE nosuch").text().contains("no node of the cluster"));
    assert!(conn.cmd("LARDER LEAVE \"\"").text().contains("no node of the cluster"));
    let (one, other) = (&cluster.nodes[0], &cluster.nodes[1]);
    let refused = one.server.conn().cmd(&format!("LARDER LEAVE {}", other.id)).text();
    assert!(refused.contains("ask a coordinator"), "{refused}");
    // The node may leave on its own request.
    assert_eq!(one.server.conn().cmd(&format!("LARDER LEAVE {}", one.id)).text(), "OK");
    cluster.wait_settled(1);
}

#[test]
fn watched_keys_count_as_changed_when_slots_move() {
    let mut cluster = Cluster::start(1);
    let mut conns = [cluster.conn(), cluster.nodes[0].server.conn()];
    conns.iter_mut().for_each(|conn| assert_eq!(conn.cmd("WATCH key"), ok()));
    cluster.add_node();
    cluster.wait_settled(2);
    for conn in &mut conns {
        assert_eq!(conn.cmd("MULTI"), ok());
        conn.cmd("PING");
        conn.send("EXEC");
        assert_eq!(conn.read_raw(), b"*-1\r\n");
    }
}

#[test]
fn a_move_touches_the_watched_keys_of_its_slots() {
    let mut cluster = Cluster::start(1);
    let watch = |number| {
        let mut conn = cluster.conn();
        assert_eq!(
            [conn.cmd(&format!("SET key:{number} old")), conn.cmd(&format!("WATCH key:{number}"))],
            [ok(), ok()]
        );
        conn
    };
    let conns: Vec<Conn> = (0..20).map(watch).collect();
    cluster.add_node();
    cluster.wait_settled(2);
    let moved = cluster.nodes[1].server.conn().cmd("KEYS *");
    assert!(!moved.items().is_empty());
    for (number, mut conn) in conns.into_iter().enumerate() {
        let key = format!("key:{number}");
        if moved.items().iter().any(|moved| moved.text() == key) {
            conn.cmd("MULTI");
            conn.cmd(&format!("SET {key} new"));
            assert_eq!(conn.cmd("EXEC"), Value::NullArray, "{key}");
            assert_eq!(conn.cmd(&format!("GET {key}")).text(), "old");
        }
    }
}
