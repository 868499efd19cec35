//! Connections that move between workers, while clients use them in all ways.

use crate::util::{Conn, Server, Value, request, wait_for};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

const FLAGS: [&str; 4] = ["--workers", "4", "--maxmemory", "256mb"];
/// How often all connections are moved, a few milliseconds apart.
const ROUNDS: usize = 400;

fn info(conn: &mut Conn, field: &str) -> u64 {
    let info = conn.cmd("INFO larder").text();
    let line = info.lines().find_map(|line| line.strip_prefix(&format!("{field}:")));
    line.unwrap_or_else(|| panic!("no {field} in {info}")).parse().unwrap()
}

/// Sends pipelines of requests whose replies show the order of execution.
fn pipelines(addr: &str, name: &str, goes_on: &dyn Fn() -> bool) {
    let mut conn = Conn::tcp(addr);
    let mut count = 0;
    while goes_on() {
        let mut requests = Vec::new();
        for number in count..count + 100 {
            requests.extend(request(&[b"INCR", name.as_bytes()]));
            requests.extend(request(&[b"ECHO", format!("{name}-{number}").as_bytes()]));
        }
        // Send them in two parts, the first of which ends within a request.
        let (one, other) = requests.split_at(requests.len() / 2 + 1);
        conn.send_raw(one);
        conn.send_raw(other);
        for number in count..count + 100 {
            assert_eq!(conn.read(), Value::Int(number + 1));
            assert_eq!(conn.read(), Value::Bulk(format!("{name}-{number}").into()));
        }
        count += 100;
    }
    assert!(count > 0);
}

/// Sends and reads values that have their own read buffers, and are sent in several parts.
fn large_values(addr: &str, name: &str, goes_on: &dyn Fn() -> bool) {
    let mut conn = Conn::tcp(addr);
    for letter in (b'a'..=b'z').cycle() {
        let value = String::from_utf8(vec![letter; 700_000]).unwrap();
        assert_eq!(
            conn.args(&[b"SET", name.as_bytes(), value.as_bytes()]),
            Value::Simple("OK".to_owned())
        );
        assert_eq!(conn.cmd(&format!("GET {name}")).text(), value);
        if !goes_on() {
            break;
        }
    }
}

/// The queued commands of a transaction, the database and the protocol must move with the connection.
fn transactions(addr: &str, name: &str, goes_on: &dyn Fn() -> bool) {
    let mut conn = Conn::tcp(addr);
    conn.cmd("HELLO 3");
    conn.cmd("SELECT 5");
    for count in 1.. {
        assert_eq!(conn.cmd("MULTI"), Value::Simple("OK".to_owned()));
        for _ in 0..3 {
            assert_eq!(conn.cmd(&format!("INCR {name}")), Value::Simple("QUEUED".to_owned()));
        }
        let want = (3 * count - 2..=3 * count).map(Value::Int).collect();
        assert_eq!(conn.cmd("EXEC"), Value::Array(want));
        let info = conn.cmd("CLIENT INFO").text();
        assert!(info.contains(" db=5 ") && info.contains(" resp=3"), "{info}");
        if !goes_on() {
            break;
        }
    }
}

/// A monitor must see all commands of a client, in order.
fn monitored(addr: &str, name: &str, goes_on: &dyn Fn() -> bool) {
    let (mut monitor, mut conn) = (Conn::tcp(addr), Conn::tcp(addr));
    assert_eq!(monitor.cmd("MONITOR"), Value::Simple("OK".to_owned()));
    for number in 0.. {
        let key = format!("{name}-{number}");
        assert_eq!(conn.cmd(&format!("GET {key}")), Value::Null);
        while !monitor.read().text().ends_with(&format!("\"GET\" \"{key}\"")) {}
        if !goes_on() {
            break;
        }
    }
}

/// Runs scripts that change two keys and declare one of them, alternately. No other client may see only one of the
/// changes.
fn scripts(addr: &str, name: &str, goes_on: &dyn Fn() -> bool) {
    const MOVE: &[u8] = b"redis.call('decr',KEYS[1]) redis.call('incr',ARGV[1]) \
        return redis.call('get',KEYS[1])+redis.call('get',ARGV[1])";
    let (mut conn, keys) = (Conn::tcp(addr), [b"{s}one", b"{s}two"]);
    while goes_on() {
        for [one, other] in [keys, [keys[1], keys[0]]] {
            assert_eq!(conn.args(&[b"EVAL", MOVE, b"1", one, other]), Value::Int(0), "{name}");
            let both = conn.args(&[b"MGET", one, other]);
            let sum: i64 =
                both.items().iter().map(|value| value.text().parse::<i64>().unwrap()).sum();
            assert_eq!(sum, 0, "{name}");
        }
    }
}

const USERS: [(User, &str); 7] = [
    (pipelines, "p1"),
    (pipelines, "p2"),
    (pipelines, "p3"),
    (large_values, "large"),
    (transactions, "{t}n"),
    (scripts, "s1"),
    (scripts, "s2"),
];

/// A client that uses a server until it is told to stop.
type User = fn(&str, &str, &dyn Fn() -> bool);

/// Runs these clients while their connections move.
fn use_while_moving(addr: &str, users: &[(User, &str)]) {
    let over = AtomicBool::new(false);
    let goes_on = &|| !over.load(Relaxed);
    let mut mover = Conn::tcp(addr);
    let idle = Conn::tcp(addr);
    std::thread::scope(|scope| {
        for &(user, name) in users {
            scope.spawn(move || user(addr, name, goes_on));
        }
        for _ in 0..ROUNDS {
            assert_eq!(mover.cmd("DEBUG MOVE-CLIENTS"), Value::Simple("OK".to_owned()));
            std::thread::sleep(Duration::from_millis(3));
        }
        over.store(true, Relaxed);
    });
    let moved = info(&mut mover, "connections_moved");
    assert!(moved > ROUNDS as u64, "{moved}");
    drop(idle);
    // No connection may be counted twice, or remain counted after its end.
    wait_for("the others are gone", || mover.cmd("CLIENT LIST").text().lines().count() == 1);
}

#[test]
fn no_reply_of_a_node_is_lost_or_out_of_order_while_connections_move() {
    use_while_moving(&Server::node(&FLAGS).addr, &USERS);
}

#[test]
fn no_reply_of_a_coordinator_is_lost_or_out_of_order_while_connections_move() {
    let nodes = [Server::node(&FLAGS), Server::node(&FLAGS)];
    let coordinator = Server::coordinator(&[&nodes[0], &nodes[1]], &["--workers", "4"]);
    use_while_moving(&coordinator.addr, &USERS);
}

#[test]
fn a_monitor_misses_nothing_while_connections_move() {
    use_while_moving(&Server::node(&FLAGS).addr, &[(monitored, "seen")]);
}

#[test]
fn a_server_stops_at_once_while_connections_move() {
    let mut server = Server::node(&FLAGS);
    let mut conns: Vec<Conn> = (0..50).map(|_| Conn::tcp(&server.addr)).collect();
    for conn in &mut conns {
        assert_eq!(conn.cmd("PING"), Value::Simple("PONG".to_owned()));
    }
    for _ in 0..20 {
        conns[0].cmd("DEBUG MOVE-CLIENTS");
    }
    assert!(server.terminate().success());
}

/// Not only new clients must be told, but also one that is already waiting for a key in another worker.
#[test]
fn everybody_is_told_of_a_script_that_takes_long() {
    const BUSY: &str =
        "BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE.";
    let server = Server::node(&["--workers", "2", "--busy-reply-threshold", "300"]);
    let mut script = Conn::tcp(&server.addr);
    // From now on, new connections are distributed over both workers.
    assert_eq!(script.cmd("DEBUG MOVE-CLIENTS"), Value::Simple("OK".to_owned()));
    let mut others: Vec<Conn> = (0..6).map(|_| Conn::tcp(&server.addr)).collect();
    for conn in &mut others {
        assert_eq!(conn.cmd("GET a"), Value::Null);
    }
    script.send_raw(&request(&[b"EVAL", b"while true do end", b"0"]));
    std::thread::scope(|scope| {
        for conn in &mut others {
            // Until the script has begun, the reply is a normal one.
            let is_busy = || conn.cmd("GET a") == Value::Error(BUSY.to_owned());
            scope.spawn(|| wait_for("it is told", is_busy));
        }
    });
    assert_eq!(others[0].cmd("SCRIPT KILL"), Value::Simple("OK".to_owned()));
    assert!(script.read().text().starts_with("ERR Script killed by user"));
    for conn in &mut others {
        assert_eq!(conn.cmd("GET a"), Value::Null);
    }
}

#[test]
fn a_server_begins_with_one_worker() {
    let server = Server::node(&["--workers", "3"]);
    let mut conn = Conn::tcp(&server.addr);
    assert_eq!((info(&mut conn, "workers"), info(&mut conn, "workers_in_use")), (3, 1));
}

#[test]
fn connections_gather_on_no_fewer_workers_than_the_minimum() {
    let servers = ["1", "3"].map(|least| Server::node(&["--workers", "4", "--workers-min", least]));
    let [mut free, mut bound] = servers.each_ref().map(|server| Conn::tcp(&server.addr));
    assert_eq!(info(&mut bound, "workers_in_use"), 3);
    for conn in [&mut bound, &mut free] {
        conn.cmd("DEBUG MOVE-CLIENTS");
    }
    // The server without a minimum shows how long it takes to drop workers.
    for workers in [3, 2, 1] {
        wait_for("a worker is dropped", || info(&mut free, "workers_in_use") <= workers);
    }
    assert_eq!(info(&mut bound, "workers_in_use"), 3);
}

#[test]
fn polls_are_not_delayed_for_a_client_that_waits_for_each_reply() {
    let server = Server::node(&["--workers", "1", "--poll-interval-us", "1000"]);
    let mut conn = server.conn();
    for count in 1..=20_000 {
        assert_eq!(conn.cmd("INCR alone"), Value::Int(count));
    }
    assert_eq!(info(&mut conn, "delayed_polls"), 0);
}

/// A connection is asked to move while its client is blocked on a key. It must still notice if the client disconnects,
/// and otherwise move later.
#[test]
fn who_waits_for_a_key_may_leave_or_move() {
    let server = Server::node(&["--workers", "2"]);
    let mut conn = server.conn();
    let wait = |conn: &mut Conn| {
        let mut waits = server.conn();
        waits.send("BLPOP queue 0");
        blocked(conn, 1);
        assert_eq!(conn.cmd("DEBUG MOVE-CLIENTS"), Value::Simple("OK".to_owned()));
        waits
    };
    drop(wait(&mut conn));
    blocked(&mut conn, 0);
    assert_eq!(conn.cmd("LPUSH queue a"), Value::Int(1));
    assert_eq!(conn.cmd("LPOP queue").text(), "a");

    let mut waits = wait(&mut conn);
    conn.cmd("PING");
    std::thread::sleep(Duration::from_millis(100));
    let moved = info(&mut conn, "connections_moved");
    for element in ["b", "c"] {
        assert_eq!(conn.cmd(&format!("LPUSH queue {element}")), Value::Int(1));
        assert_eq!(waits.read().items()[1].text(), element);
        // The client only sends blocking requests, so its connection moves between two of them.
        waits.send("BLPOP queue 0");
        wait_for("it moves", || info(&mut conn, "connections_moved") > moved);
        blocked(&mut conn, 1);
    }
}

/// Waits until this number of clients is blocked.
fn blocked(conn: &mut Conn, count: usize) {
    let line = format!("blocked_clients:{count}\r\n");
    wait_for(&line, || conn.cmd("INFO clients").text().contains(&line));
}

/// Previously, the server waited for clients that were held by the pause.
#[test]
fn a_server_stops_at_once_during_a_pause() {
    let mut server = Server::node(&[]);
    let (mut conn, mut held) = (server.conn(), server.conn());
    assert_eq!(conn.cmd("CLIENT PAUSE 600000 WRITE"), Value::Simple("OK".to_owned()));
    held.send("SET a 1");
    blocked(&mut conn, 1);
    let began = std::time::Instant::now();
    assert!(server.terminate().success());
    assert!(began.elapsed() < Duration::from_secs(4), "{:?}", began.elapsed());
}

/// Previously, these requests were never answered.
#[test]
fn requests_behind_a_blocking_command_are_answered_after_it() {
    let server = Server::node(&[]);
    let (mut conn, mut held) = (server.conn(), server.conn());
    held.send("BLPOP k 0");
    blocked(&mut conn, 1);
    held.send("PING");
    std::thread::sleep(Duration::from_millis(50));
    conn.cmd("RPUSH k x");
    assert_eq!(held.read().items().len(), 2);
    assert_eq!(held.read(), Value::Simple("PONG".to_owned()));
    assert_eq!(held.cmd("PING"), Value::Simple("PONG".to_owned()));
}

/// Previously, a subscriber on another worker could read a key that the script had not written yet.
#[test]
fn a_subscriber_sees_all_of_the_script_whose_message_it_gets() {
    for (events, channel, first) in
        [("", "news", "'publish', 'news', 1"), ("E$", "__keyevent@0__:incrby", "'incr', KEYS[1]")]
    {
        let server = Server::node(&["--workers", "2", "--notify-keyspace-events", events]);
        let mut writer = server.conn();
        // From now on, new connections are distributed over both workers.
        writer.cmd("DEBUG MOVE-CLIENTS");
        let script =
            format!("redis.call({first}) for _ = 1, 1e6 do end redis.call('set', KEYS[2], 'new')");
        let keys = || (0..10).map(|round| format!("key:{round}"));
        std::thread::scope(|scope| {
            for _ in 0..2 {
                let (mut subscriber, mut readers) = (server.conn(), [server.conn(), server.conn()]);
                subscriber.cmd(&format!("SUBSCRIBE {channel}"));
                scope.spawn(move || {
                    for (round, key) in keys().enumerate() {
                        subscriber.read();
                        assert_eq!(
                            readers[round % 2].args(&[b"GET", key.as_bytes()]),
                            Value::Bulk("new".into())
                        );
                    }
                });
            }
            for key in keys() {
                writer.args(&[b"EVAL", script.as_bytes(), b"2", b"first", key.as_bytes()]);
            }
        });
    }
}
