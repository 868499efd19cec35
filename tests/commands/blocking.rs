//! Cases of blocking commands.

use super::{Cx, Role, SYNTAX, Value, WRONG_TYPE, array, bulk, bulks, cases, oracle, simple};
use crate::util::{Conn, EVENTUALLY, wait_for};
use std::time::{Duration, Instant};

cases!(run_shared: there_already, are_counted, many_keys, served_in_order, keep_their_turn, count_no_misses, served_apart, timeouts, moves, moves_in_order, first_of_several, several_nodes, nothing_is_lost, sorted_sets, unblocked, clients_that_leave,
    streams, groups_of_streams, within_a_transaction, errors, waiting_is_no_latency);

/// Sends a blocking request on its own connection, and waits until the server reports the client as blocked.
pub fn begin(cx: &mut Cx, line: &str) -> Conn {
    begin_in(cx, 0, line)
}

/// Does the same in any database.
fn begin_in(cx: &mut Cx, db: u8, line: &str) -> Conn {
    let mut conn = cx.connect();
    conn.cmd(&format!("SELECT {db}"));
    let id = conn.cmd("CLIENT ID").int();
    conn.send(&cx.key(line));
    // A coordinator blocks its clients in another way, but shows the same flag.
    wait_for(&format!("{line} waits"), || {
        cx.get(&format!("CLIENT LIST ID {id}")).text().contains("flags=b")
    });
    conn
}

/// Closes the connections of blocked clients, and waits until the server has noticed it.
pub fn disconnect<const N: usize>(conns: [Conn; N]) {
    conns.iter().for_each(Conn::finish);
    for mut conn in conns {
        assert!(conn.closed(), "the server closes its side too");
    }
}

/// INFO counts blocked clients.
fn are_counted(cx: &mut Cx) {
    let own = cx.fresh(&[]);
    let (mut waits, mut other) = (own.server().conn(), own.server().conn());
    waits.send("BLPOP a 0");
    let mut shows = |count| {
        wait_for("INFO counts who waits", || {
            other.cmd("INFO clients").text().contains(&format!("blocked_clients:{count}\r"))
        });
    };
    shows(1);
    drop(waits);
    shows(0);
}

/// The server keeps a place in the queue of each key, which counts towards the client.
fn many_keys(cx: &mut Cx) {
    let keys: String = (0..1000).map(|number| format!(" {{p}}{number}")).collect();
    let mut waits = begin(cx, &format!("BLPOP{keys} 0"));
    let memory = |line: &str| {
        let field = line.split(' ').find_map(|field| field.strip_prefix("tot-mem="));
        field.and_then(|number| number.parse::<u64>().ok()).unwrap_or(0)
    };
    wait_for("its memory is counted", || {
        let list = cx.get("CLIENT LIST").text();
        list.lines().any(|line| line.contains(" cmd=blpop ") && memory(line) > 300_000)
    });
    cx.int("RPUSH {p}999 a", 1);
    let got = waits.read();
    cx.check(got == bulks(&[&cx.key("{p}999"), "a"]), "the last key", got);
}

fn there_already(cx: &mut Cx) {
    let (a, b) = (cx.key("{t}a"), cx.key("{t}b"));
    cx.int("RPUSH {t}b 1 2 3 4 5", 5);
    cx.expect("BLPOP {t}a {t}b 0", bulks(&[&b, "1"]));
    cx.expect("BRPOP {t}a {t}b 0", bulks(&[&b, "5"]));
    cx.bulk("BLMOVE {t}b {t}a LEFT RIGHT 0", "2");
    cx.bulk("BRPOPLPUSH {t}b {t}a 0", "4");
    cx.expect("BLMPOP 0 2 {t}a {t}b LEFT COUNT 2", array([bulk(&a), bulks(&["4", "2"])]));
    cx.int("ZADD {t}z 1 a 2 b 3 c", 3);
    cx.expect("BZPOPMIN {t}z 0", array([bulk(&cx.key("{t}z")), bulk("a"), Value::Double(1.0)]));
    cx.expect("BZPOPMAX {t}z 0", array([bulk(&cx.key("{t}z")), bulk("c"), Value::Double(3.0)]));
    let pair = array([bulk("b"), Value::Double(2.0)]);
    cx.expect("BZMPOP 0 1 {t}z MIN", array([bulk(&cx.key("{t}z")), array([pair])]));
}

fn served_in_order(cx: &mut Cx) {
    let key = cx.key("{t}a");
    let mut conns: Vec<Conn> = (0..3).map(|_| begin(cx, "BLPOP {t}a 0")).collect();
    cx.int("RPUSH {t}a 1 2", 2);
    for (conn, want) in conns.iter_mut().zip(["1", "2"]) {
        let got = conn.read();
        cx.check(got == bulks(&[&key, want]), "BLPOP", got);
    }
    // An element that a blocked client takes is not there for the next command.
    cx.expect("LRANGE {t}a 0 -1", array([]));
    cx.int("LPUSH {t}a 3", 1);
    let got = conns[2].read();
    cx.check(got == bulks(&[&key, "3"]), "BLPOP", got);
    cx.int("EXISTS {t}a", 0);
}

/// A client stays the first if an element is gone again before it can be served, also if it is notified of one key while
/// it tries another. These are races, so there are many rounds.
fn keep_their_turn(cx: &mut Cx) {
    // A coordinator shows its clients as blocked before their nodes know.
    let pause = || std::thread::sleep(Duration::from_millis(150));
    // On a server that is otherwise idle, both clients have the same worker.
    let own = cx.fresh(&[]);
    let mut conn = own.server().conn();
    for round in 0..12 {
        let [a, b] = ["a", "b"].map(|name| format!("{{t}}{name}{round}"));
        let mut waiting = [own.server().conn(), own.server().conn()];
        for one in &mut waiting {
            let listing = format!("CLIENT LIST ID {}", one.cmd("CLIENT ID").int());
            one.send(&format!("BLPOP {a} {b} 0"));
            wait_for("it waits", || conn.cmd(&listing).text().contains("flags=b"));
            pause();
        }
        // Through a coordinator, the pop is usually faster than the blocked client.
        let mut steals = |key| {
            conn.send_raw(format!("RPUSH {key} 1\r\nLPOP {key}\r\n").as_bytes());
            [conn.read(), conn.read()][1] == bulk("1")
        };
        if steals(&a) && steals(&b) {
            pause();
            conn.cmd(&format!("RPUSH {b} 2"));
            let got = waiting[0].try_read(EVENTUALLY);
            cx.check(got == Some(bulks(&[&b, "2"])), "BLPOP", got);
        } else if cx.role != Role::Coordinator {
            // A node serves its blocked client before the next request.
            let got = waiting[0].read();
            cx.check(got == bulks(&[&a, "1"]), "BLPOP", got);
        }
    }
}

/// Pops do not change the hit ratio.
fn count_no_misses(cx: &mut Cx) {
    let own = cx.fresh(&[]);
    let mut conn = own.server().conn();
    conn.cmd("BLPOP a 0.01");
    let info = conn.cmd("INFO stats").text();
    cx.check(info.contains("keyspace_misses:0\r"), "BLPOP", info);
}

/// Clients that wait for the same key in other databases, or for other types, get nothing and do not delay others.
fn served_apart(cx: &mut Cx) {
    let key = cx.key("{t}a");
    let mut sorted = begin(cx, "BZPOPMIN {t}a 0");
    let mut elsewhere = begin_in(cx, 3, "BLPOP {t}a 0");
    let mut lists: Vec<Conn> = (0..3).map(|_| begin(cx, "BRPOP {t}a 0")).collect();
    let mut elsewhere_too = begin_in(cx, 3, "BZPOPMAX {t}a 0");
    if cx.role != Role::Coordinator {
        cx.int("LPUSH {t}a 1 2", 2);
        cx.int("LPUSH {t}a 3", 1);
    }
    for (conn, want) in lists.iter_mut().zip(["1", "2", "3"]) {
        if cx.role == Role::Coordinator {
            // A coordinator's client pops when it is notified, which may be after the next push.
            cx.int(&format!("LPUSH {{t}}a {want}"), 1);
        }
        let got = conn.read();
        cx.check(got == bulks(&[&key, want]), "BRPOP", got);
    }
    // The key can only get another type after the last element was popped.
    let popped = |cx: &mut Cx, conn: &mut Conn, want| {
        let got = conn.read();
        cx.check(got.items()[1] == bulk(want), "BZPOP", got);
    };
    cx.int("ZADD {t}a 1 y", 1);
    popped(cx, &mut sorted, "y");
    let mut other = cx.connect();
    other.cmd("SELECT 3");
    other.cmd(&cx.key("ZADD {t}a 1 x"));
    popped(cx, &mut elsewhere_too, "x");
    other.cmd(&cx.key("RPUSH {t}a 4"));
    let got = elsewhere.read();
    cx.check(got == bulks(&[&key, "4"]), "BLPOP in another database", got);
    cx.int("EXISTS {t}a", 0);
}

/// Timeouts are exact to a few milliseconds. While it is idle, redis-server checks them ten times a second.
fn timeouts(cx: &mut Cx) {
    const TIMEOUT: Duration = Duration::from_millis(50);
    let late = TIMEOUT + Duration::from_millis(if oracle() { 100 } else { 20 });
    for line in [
        "BLPOP {t}a 0.05",
        "BRPOP {t}a {t}b 0.05",
        "BRPOP {p}a {p}b {p}c {p}d 0.05",
        "BLMPOP 0.05 1 {t}a LEFT",
        "BZPOPMIN {t}a 0.05",
        "BZMPOP 0.05 1 {t}a MAX",
        "BLMOVE {t}a {t}b LEFT LEFT 0.05",
        "BRPOPLPUSH {t}a {t}b 0.05",
        "XREAD BLOCK 50 STREAMS {t}a 0",
    ] {
        // On a busy machine, any single reply may be late.
        wait_for(&format!("{line} ends in time"), || {
            let begin = Instant::now();
            cx.nil_array(line);
            let took = begin.elapsed();
            cx.check(took >= TIMEOUT, line, took);
            took < late
        });
    }
}

/// As in Redis, statistics contain the time of execution, but not that for which a client was blocked.
fn waiting_is_no_latency(cx: &mut Cx) {
    const BLOCKED: Duration = Duration::from_millis(400);
    if cx.proto == 3 {
        // It makes no difference here.
        return;
    }
    let own = cx.fresh(&[]);
    let (mut waits, mut other) = (own.server().conn(), own.server().conn());
    waits.send("BLPOP a 0");
    wait_for("the client is blocked", || {
        other.cmd("INFO clients").text().contains("blocked_clients:1\r")
    });
    std::thread::sleep(BLOCKED);
    other.cmd("RPUSH a x");
    waits.read();
    waits.cmd("BRPOP a 0.4");
    // It takes a while to look at as many streams.
    let (streams, ids) = ("s ".repeat(1000), "0 ".repeat(1000));
    waits.cmd(&format!("XREAD BLOCK 400 STREAMS {streams}{}", ids.trim_end()));
    let stats = other.cmd("INFO commandstats").text();
    for name in ["blpop", "brpop", "xread"] {
        let line = stats.lines().find_map(|line| line.strip_prefix(&format!("cmdstat_{name}:")));
        let usec = line.and_then(|line| line.strip_prefix("calls=1,usec=")?.split(',').next());
        let usec: Option<u128> = usec.and_then(|usec| usec.parse().ok());
        let least = if name == "xread" { 1 } else { 0 };
        let right = usec.is_some_and(|usec| (least..BLOCKED.as_micros()).contains(&usec));
        cx.check(right, name, line);
    }
}

fn moves(cx: &mut Cx) {
    let mut waits = begin(cx, "BLMOVE {t}a {t}b LEFT RIGHT 0");
    let mut next = begin(cx, "BLPOP {t}b 0");
    cx.int("RPUSH {t}a x", 1);
    let got = waits.read();
    cx.check(got == bulk("x"), "BLMOVE", got);
    let got = next.read();
    cx.check(got == bulks(&[&cx.key("{t}b"), "x"]), "BLPOP behind BLMOVE", got);
    cx.int("EXISTS {t}a {t}b", 0);
    // The element cannot be moved to this key. The client gets an error, and the next one is served.
    cx.ok("SET {t}s string");
    let mut fails = begin(cx, "BRPOPLPUSH {t}a {t}s 0");
    let mut next = begin(cx, "BRPOPLPUSH {t}a {t}b 0");
    cx.int("RPUSH {t}a x", 1);
    let got = [fails.read(), next.read()];
    cx.check(got == [Value::Error(WRONG_TYPE.into()), bulk("x")], "BRPOPLPUSH to a string", got);
}

fn first_of_several(cx: &mut Cx) {
    let mut conn = begin(cx, "BLMPOP 0 3 {t}a {t}b {t}c RIGHT COUNT 2");
    cx.ok("SET {t}a string");
    cx.int("RPUSH {t}c 1 2 3", 3);
    let got = conn.read();
    cx.check(got == array([bulk(&cx.key("{t}c")), bulks(&["3", "2"])]), "BLMPOP", got);
    // RENAME also creates a key, and so does COPY.
    let mut conn = begin(cx, "BRPOP {t}d 0");
    cx.ok("RENAME {t}c {t}d");
    let got = conn.read();
    cx.check(got == bulks(&[&cx.key("{t}d"), "1"]), "BRPOP of a key that is renamed", got);
}

/// Behind a client that needs another key as well, the next client is served after it, on whichever node that key is.
fn moves_in_order(cx: &mut Cx) {
    for number in 0..20 {
        let mut first = begin(cx, &format!("BLMOVE {{t}}a {{t}}first{number} LEFT LEFT 0"));
        let mut next = begin(cx, &format!("BLMOVE {{t}}a {{t}}next{number} LEFT LEFT 0"));
        let mut last = begin(cx, "BLPOP {t}a 0");
        cx.int("RPUSH {t}a 1", 1);
        let got = first.read();
        cx.check(got == bulk("1"), "the first BLMOVE", got);
        cx.get("RPUSH {t}a 2 3");
        let (got, key) = ([next.read(), last.read()], cx.key("{t}a"));
        let is_in_order = got == [bulk("2"), bulks(&[&key, "3"])];
        // If two clients of a coordinator are notified at the same time, either may be the first.
        let is_turned = got == [bulk("3"), bulks(&[&key, "2"])] && cx.role == Role::Coordinator;
        cx.check(is_in_order || is_turned, "who waits behind it", got);
    }
}

/// With a coordinator, the keys are on several nodes.
fn several_nodes(cx: &mut Cx) {
    let keys = "{p}a {p}b {p}c {p}d";
    cx.int("RPUSH {p}d 1", 1);
    cx.int("RPUSH {p}b 2 3", 2);
    cx.expect(&format!("BLPOP {keys} 0"), bulks(&[&cx.key("{p}b"), "2"]));
    cx.expect(&format!("BRPOP {keys} 0"), bulks(&[&cx.key("{p}b"), "3"]));
    cx.expect(&format!("BLMPOP 0 4 {keys} LEFT"), array([bulk(&cx.key("{p}d")), bulks(&["1"])]));
    for key in ["{p}c", "{p}a"] {
        let mut conn = begin(cx, &format!("BRPOP {keys} 0"));
        cx.int(&format!("RPUSH {key} x"), 1);
        let got = conn.read();
        cx.check(got == bulks(&[&cx.key(key), "x"]), "BRPOP", got);
    }
    cx.int("EXISTS {p}a {p}b {p}c {p}d", 0);
}

/// Many clients wait and many elements are added: each element is popped once.
fn nothing_is_lost(cx: &mut Cx) {
    let (key, other) = (cx.key("{p}queue"), cx.key("{p}other"));
    let waiting: Vec<_> = (0..8)
        .map(|_| {
            let (mut conn, line) = (cx.connect(), format!("BLPOP {other} {key} 10"));
            std::thread::spawn(move || {
                let mut popped = Vec::new();
                loop {
                    let element = conn.cmd(&line).items()[1].text();
                    if element == "end" {
                        return popped;
                    }
                    popped.push(element.parse::<u32>().unwrap());
                }
            })
        })
        .collect();
    for number in (0..400).step_by(2) {
        cx.get(&format!("RPUSH {{p}}queue {number} {}", number + 1));
    }
    for _ in &waiting {
        cx.get("RPUSH {p}queue end");
    }
    let mut popped: Vec<u32> =
        waiting.into_iter().flat_map(|thread| thread.join().unwrap()).collect();
    popped.sort_unstable();
    cx.check(popped.iter().copied().eq(0..400), "each element is popped once", popped.len());
}

fn sorted_sets(cx: &mut Cx) {
    let mut conn = begin(cx, "BZPOPMIN {t}a {t}b 0");
    cx.int("ZADD {t}b 2 b 1 a", 2);
    let got = conn.read().items()[1].text();
    cx.check(got == "a", "BZPOPMIN", got.clone());
    cx.int("ZCARD {t}b", 1);
}

fn unblocked(cx: &mut Cx) {
    let mut conn = cx.connect();
    let id = conn.cmd("CLIENT ID").int();
    cx.int(&format!("CLIENT UNBLOCK {id}"), 0);
    let nothing = if cx.proto == 2 { Value::NullArray } else { Value::Null };
    for (reason, want) in [
        ("", nothing.clone()),
        (" TIMEOUT", nothing),
        (" ERROR", Value::Error("UNBLOCKED client unblocked via CLIENT UNBLOCK".into())),
    ] {
        conn.send(&cx.key("BLPOP {t}a 0"));
        let line = format!("CLIENT UNBLOCK {id}{reason}");
        while cx.get(&line) == Value::Int(0) {}
        let got = conn.read();
        cx.check(got == want, &line, got);
    }
    cx.error("CLIENT UNBLOCK 1 FOO", "ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR");
}

/// No element is taken for a client that has disconnected.
fn clients_that_leave(cx: &mut Cx) {
    for _ in 0..10 {
        let conn = begin(cx, "BLPOP {t}a 0");
        disconnect([conn]);
        cx.int("RPUSH {t}a x", 1);
        cx.bulk("LPOP {t}a", "x");
    }
    cx.ok("XGROUP CREATE {t}s g $ MKSTREAM");
    let conns = [(); 3].map(|()| begin(cx, "XREADGROUP GROUP g gone BLOCK 0 STREAMS {t}s >"));
    disconnect(conns);
    cx.bulk("XADD {t}s 1-1 a 1", "1-1");
    let pending = array([Value::Int(0), Value::Null, Value::Null, Value::NullArray]);
    cx.expect("XPENDING {t}s g", pending);
}

fn within_a_transaction(cx: &mut Cx) {
    cx.ok("MULTI");
    for line in ["BLPOP {t}a 0", "BLMOVE {t}a {t}b LEFT LEFT 0", "RPUSH {t}a 1 2", "BLPOP {t}a 0"] {
        cx.expect(line, simple("QUEUED"));
    }
    let popped = bulks(&[&cx.key("{t}a"), "1"]);
    cx.expect("EXEC", array([Value::NullArray, Value::Null, Value::Int(2), popped]));
}

fn errors(cx: &mut Cx) {
    cx.errors(
        "ERR timeout is not a float or out of range",
        &["BLPOP {t}a x", "BLPOP {p}a {p}b x", "BLMPOP x 1 {t}a LEFT", "BZMPOP x 2 {p}a {p}b MIN"],
    );
    cx.error("BLPOP {t}a -1", "ERR timeout is negative");
    cx.error("BLMPOP 0 0 {t}a LEFT", "ERR numkeys should be greater than 0");
    cx.error("BLMOVE {t}a {t}b UP LEFT 0", SYNTAX);
    cx.ok("SET {t}s x");
    cx.errors(WRONG_TYPE, &["BLPOP {t}s 0", "BZPOPMIN {t}s 0", "BLMOVE {t}s {t}a LEFT LEFT 0"]);
}

fn streams(cx: &mut Cx) {
    let key = cx.key("{t}s");
    cx.nil_array("XREAD BLOCK 10 STREAMS {t}s $");
    cx.bulk("XADD {t}s 1-1 a 1", "1-1");
    cx.nil_array("XREAD BLOCK 10 STREAMS {t}s $");
    cx.nil_array("XREAD STREAMS {t}s 1-1");
    let entry = |id, field| array([bulk(id), bulks(&[field, "1"])]);
    let read = |cx: &Cx, id, field| {
        let entries = array([entry(id, field)]);
        match cx.proto {
            3 => Value::Map(vec![(bulk(&key), entries)]),
            _ => array([array([bulk(&key), entries])]),
        }
    };
    // All readers get the entry, not only the first.
    let mut conns = [
        begin(cx, "XREAD BLOCK 0 STREAMS {t}s {t}other $ $"),
        begin(cx, "XREAD COUNT 1 BLOCK 10000 STREAMS {t}s 1-1"),
    ];
    cx.bulk("XADD {t}s 2-1 b 1", "2-1");
    for conn in &mut conns {
        let (got, want) = (conn.read(), read(cx, "2-1", "b"));
        cx.check(got == want, "XREAD BLOCK", got);
    }
    let mut conn = begin(cx, "XREAD BLOCK 0 STREAMS {t}s $");
    cx.int("DEL {t}s", 1);
    cx.bulk("XADD {t}s 3-1 c 1", "3-1");
    let (got, want) = (conn.read(), read(cx, "3-1", "c"));
    cx.check(got == want, "XREAD BLOCK behind DEL", got);
    cx.error("XREAD BLOCK -1 STREAMS {t}s $", "ERR timeout is negative");
    cx.error("XREAD BLOCK x STREAMS {t}s $", "ERR timeout is not an integer or out of range");
}

fn groups_of_streams(cx: &mut Cx) {
    cx.ok("XGROUP CREATE {t}s g $ MKSTREAM");
    let mut conns = [
        begin(cx, "XREADGROUP GROUP g one BLOCK 0 STREAMS {t}s >"),
        begin(cx, "XREADGROUP GROUP g two BLOCK 0 STREAMS {t}s >"),
    ];
    // Each entry is delivered to one of the consumers.
    for (id, conn) in ["1-1", "2-1"].into_iter().zip(&mut conns) {
        cx.bulk(&format!("XADD {{t}}s {id} a 1"), id);
        let got = format!("{:?}", conn.read());
        cx.check(got.contains(id), "XREADGROUP BLOCK", got);
    }
    // Consumers of other groups get the same entry. A consumer that waits behind a disconnected one gets the next
    // entry.
    cx.ok("XGROUP CREATE {t}s h $");
    let [left, mut first, mut other, mut second, mut reader] = [
        "XREADGROUP GROUP g left BLOCK 0 STREAMS {t}s >",
        "XREADGROUP GROUP g one COUNT 1 BLOCK 0 STREAMS {t}s >",
        "XREADGROUP GROUP h one COUNT 1 BLOCK 0 STREAMS {t}s >",
        "XREADGROUP GROUP g two COUNT 1 BLOCK 0 STREAMS {t}s >",
        "XREAD COUNT 1 BLOCK 0 STREAMS {t}s $",
    ]
    .map(|line| begin(cx, line));
    disconnect([left]);
    cx.bulk("XADD {t}s 3-1 a 1", "3-1");
    // Two workers of a coordinator may read in either order.
    wait_for("3-1", || cx.get("XPENDING {t}s g").items()[0].int() == 3);
    cx.bulk("XADD {t}s 4-1 a 1", "4-1");
    for (conn, id) in
        [(&mut first, "3-1"), (&mut other, "3-1"), (&mut second, "4-1"), (&mut reader, "3-1")]
    {
        let got = format!("{:?}", conn.read());
        cx.check(got.contains(id) && got.matches("-1").count() == 1, "XREADGROUP BLOCK", got);
    }
    let mut conns = [(); 2].map(|()| begin(cx, "XREADGROUP GROUP g one BLOCK 0 STREAMS {t}s >"));
    cx.int("XGROUP DESTROY {t}s g", 1);
    let gone = |key: &str| {
        let reason = "or consumer group 'g' in XREADGROUP with GROUP option";
        Value::Error(format!("NOGROUP No such key '{key}' {reason}"))
    };
    for conn in &mut conns {
        let got = conn.read();
        cx.check(got == gone(&cx.key("{t}s")), "XGROUP DESTROY", got);
    }
    let wrong_type = Value::Error(WRONG_TYPE.to_owned());
    for (line, want) in [
        ("DEL {t}s", gone(&cx.key("{t}s"))),
        ("RENAME {t}s {t}other", gone(&cx.key("{t}s"))),
        ("PEXPIRE {t}s 20", gone(&cx.key("{t}s"))),
        ("SET {t}s x", wrong_type),
    ] {
        cx.get("XGROUP CREATE {t}s g $ MKSTREAM");
        let mut conn = begin(cx, "XREADGROUP GROUP g one BLOCK 0 STREAMS {t}s >");
        cx.get(line);
        let got = conn.read();
        cx.check(got == want, line, got);
    }
    let own = cx.fresh(&[]);
    for flush in ["FLUSHALL", "FLUSHDB", "SWAPDB 0 1"] {
        let (mut waits, mut other) = (own.server().conn(), own.server().conn());
        waits.cmd("XGROUP CREATE s g $ MKSTREAM");
        waits.send("XREADGROUP GROUP g one BLOCK 0 STREAMS s >");
        wait_for("it waits", || other.cmd("CLIENT LIST").text().contains("flags=b"));
        other.cmd(flush);
        let got = waits.read();
        cx.check(got == gone("s"), flush, got);
    }
}
