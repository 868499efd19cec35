//! The coordinator of `up` executes requests at its nodes without links. Only the speed may differ.

use super::atomic::{exec, three_nodes};
use crate::util::{Conn, Server, Value, larder, request, wait_for};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// Returns the number that follows a text in INFO.
fn number(conn: &mut Conn, before: &str) -> usize {
    let info = conn.cmd("INFO everything").text();
    let rest = info.split_once(before).unwrap_or_else(|| panic!("no {before} in {info}")).1;
    rest.split([',', '\r']).next().unwrap().parse().unwrap()
}

/// Runs `work` while each of `others` is repeated on a connection of its own. They get their number and the round.
fn beside(
    up: &Server,
    others: usize,
    other: impl Fn(&mut Conn, usize, i64) + Sync,
    work: impl FnOnce() + Send,
) {
    let (is_over, other) = (&AtomicBool::new(false), &other);
    std::thread::scope(|scope| {
        for number in 0..others {
            let mut conn = up.conn();
            scope.spawn(move || {
                (0..)
                    .take_while(|_| !is_over.load(Relaxed))
                    .for_each(|round| other(&mut conn, number, round));
            });
        }
        let done = scope.spawn(work).join();
        is_over.store(true, Relaxed);
        done.unwrap();
    });
}

#[test]
fn requests_skip_the_links_and_count_at_their_node() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().to_str().unwrap();
    skip_the_links(&[]);
    skip_the_links(&["--replicas", "1", "--min-replicas-to-write", "1"]);
    skip_the_links(&["--snapshot-dir", path, "--appendonly", "yes", "--appendfsync", "always"]);
}

fn skip_the_links(flags: &[&str]) {
    let up = Server::up(&[&["--nodes", "1"], flags].concat());
    wait_for("it takes writes", || up.conn().cmd("DEL k") == Value::Int(0));
    let (mut conn, mut node) = (up.conn(), Conn::tcp(&up.nodes[0]));
    let (value, mut sent) = (vec![b'v'; 100_000], 0);
    wait_for("most values reach the node without a socket", || {
        (0..20).for_each(|_| assert_eq!(conn.args(&[b"SET", b"k", &value]).text(), "OK"));
        sent += 20;
        number(&mut node, "total_net_input_bytes:") < sent * value.len() / 2
    });
    assert_eq!(node.cmd("GET k").text().as_bytes(), value);
    assert!(conn.cmd("LPUSH k 1").text().starts_with("WRONGTYPE"));
    for server in [&mut conn, &mut node] {
        assert_eq!(number(server, "cmdstat_set:calls="), sent);
        assert_eq!(number(server, "errorstat_WRONGTYPE:count="), 1);
    }
    assert_eq!(node.cmd("MONITOR").text(), "OK");
    conn.cmd("GET seen");
    while !node.read().text().contains("seen") {}
}

#[test]
fn held_replies_share_their_values() {
    let up = Server::up(&["--nodes", "1", "--replicas", "1", "--min-replicas-to-write", "1"]);
    let (mut conn, value) = (up.conn(), vec![b'v'; 10 << 20]);
    wait_for("it takes writes", || conn.args(&[b"SET", b"large", &value]).text() == "OK");
    let mut reader = up.conn();
    (0..50).for_each(|_| drop(reader.cmd("GET small")));
    let before = number(&mut conn, "used_memory_rss:");
    reader.send_raw(format!("SET small 1\r\n{}", "GET large\r\n".repeat(40)).as_bytes());
    assert_eq!(reader.read().text(), "OK");
    assert!(number(&mut conn, "used_memory_rss:") < before + (200 << 20));
    (0..40).for_each(|_| assert!(reader.read() == Value::Bulk(value.clone())));
}

#[test]
fn a_watch_outlasts_the_need_for_further_nodes() {
    let (up, keys) = three_nodes(&[], 1);
    let (a, b, mut conn, mut other) = (&keys[0][0], &keys[1][0], up.conn(), up.conn());
    for second in ["PING".to_owned(), format!("WATCH {b}")] {
        for changed_after in [None, Some(0), Some(1)] {
            for (step, line) in [&format!("WATCH {a}"), &second].into_iter().enumerate() {
                conn.cmd(line);
                if changed_after == Some(step) {
                    other.cmd(&format!("INCR {a}"));
                }
            }
            let reply = exec(&mut conn, &format!("INCR {b}"));
            assert_eq!(
                matches!(reply, Value::Array(_)),
                changed_after.is_none(),
                "{second}: {reply:?}"
            );
        }
    }
}

#[test]
fn a_request_never_overtakes_one_on_a_link() {
    let up = Server::up(&[]);
    let mut conn = up.conn();
    for round in 0..300 {
        conn.send_raw(
            format!("SET a 0\r\nMSET a {round} b 0\r\nINCR a\r\nDEL a\r\nINCR a\r\n").as_bytes(),
        );
        let replies = [(); 5].map(|()| conn.read());
        assert_eq!(replies[2..], [round + 1, 1, 1].map(Value::Int));
    }
}

#[test]
fn transactions_across_nodes_stay_isolated() {
    let (up, keys) = three_nodes(&["--workers", "2", "--workers-min", "2"], 1);
    let (a, b, mut conn) = (&keys[0][0], &keys[1][0], up.conn());
    let read = |conn: &mut Conn, number: usize, _| {
        let [first, second] =
            [number, 1 - number].map(|at| conn.cmd(&format!("INCRBY {} 0", keys[at][0])).int());
        assert!(first <= second && first % 2 == 0, "{first}, then {second}");
    };
    beside(&up, 2, read, move || {
        for round in 1..=300 {
            let replies = exec(&mut conn, &format!("INCR {a};INCR {b};INCR {a};INCR {b}"));
            assert_eq!(replies.items()[3].int(), 2 * round);
        }
    });
}

#[test]
fn no_write_is_lost_while_a_node_leaves() {
    const KEYS: i64 = 50;
    let up = Server::up(&[]);
    let count = |conn: &mut Conn, number: usize, round: i64| {
        assert_eq!(
            conn.cmd(&format!("INCR k{number}:{}", round % KEYS)),
            Value::Int(round / KEYS + 1)
        );
    };
    let (mut leave, mut conn) = (larder(&["cluster", "leave", &up.nodes[1], &up.addr]), up.conn());
    beside(&up, 2, count, move || {
        wait_for("all keys", || conn.cmd("DBSIZE").int() == 2 * KEYS);
        let left = leave.output().unwrap();
        assert!(left.status.success(), "{left:?}");
        let mut rounds = || conn.cmd("INCRBY k0:0 0").int();
        let before = rounds();
        wait_for("further writes", || rounds() > before + 2);
    });
}

#[test]
fn a_long_script_at_a_node_is_killed_at_the_coordinator() {
    let (up, keys) = three_nodes(&["--busy-reply-threshold", "100"], 1);
    let (mut runs, mut conn) = (Conn::tcp(&up.nodes[0]), up.conn());
    runs.send_raw(&request(&[b"EVAL", b"while true do end", b"1", keys[0][0].as_bytes()]));
    let get = format!("GET {}", keys[0][0]);
    wait_for("BUSY", || matches!(conn.cmd(&get), Value::Error(text) if text.starts_with("BUSY")));

    assert_eq!(conn.cmd("SCRIPT KILL").text(), "OK");
}

/// Requests and replies of these sizes get buffers of their own, also on links.
#[test]
fn large_and_small_values_mix_in_a_pipeline() {
    for flags in [&[][..], &["--fixed"]] {
        let (up, mut random) = (Server::up(flags), fastrand::Rng::with_seed(1));
        let sizes = [0, 55, 1000, 32_758, 33_770, 65_536, 100_000, 600_000];
        let value = |_| vec![random.u8(b'a'..=b'z'); sizes[random.usize(..8)] + random.usize(..3)];
        let values: Vec<Vec<u8>> = (0..200).map(value).collect();
        let mut conn = up.conn();
        for some in values.chunks(5) {
            let key = |at: usize| format!("{{k}}{}", "y".repeat(20 * at)).into_bytes();
            let sets =
                some.iter().enumerate().map(|(at, value)| request(&[b"SET", &key(at), value]));
            let gets = (0..5).map(|at| request(&[b"GET", &key(at)]));
            conn.send_raw(&sets.chain(gets).collect::<Vec<_>>().concat());
            (0..5).for_each(|_| assert_eq!(conn.read().text(), "OK"));
            assert!(some.iter().all(|value| conn.read().text().as_bytes() == value));
        }
    }
}
