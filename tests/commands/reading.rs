//! Cases of XREAD and XREADGROUP over several streams. With a coordinator, these are on several nodes.

use super::blocking::{begin, disconnect};
use super::{Cx, Role, SYNTAX, Value, WRONG_TYPE, array, bulk, bulks, cases, oracle, simple};
use crate::util::{EVENTUALLY, request, wait_for};
use std::iter::repeat_n;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::time::{Duration, Instant};

cases!(run_shared: in_order, errors, deliveries, waiting, waiting_in_groups, waiting_consumers, ends_of_waiting,
    nothing_is_lost; lone: woken_by_several, woken_once);

const NAMES: [&str; 6] = ["a", "b", "c", "d", "e", "f"];
const ALL: &str = "STREAMS {p}a {p}b {p}c {p}d {p}e {p}f";

/// Adds an entry to a stream.
fn add(cx: &mut Cx, name: &str, id: &str) {
    cx.bulk(&format!("XADD {{p}}{name} {id} f v"), id);
}

/// Returns the reply with these entries, by stream.
fn found(cx: &Cx, streams: &[(&str, &[&str])]) -> Value {
    let entry = |id: &&str| array([bulk(id), bulks(&["f", "v"])]);
    let pairs = streams
        .iter()
        .map(|(name, ids)| (bulk(&format!("{{p}}{name}")), array(ids.iter().map(entry))));
    let reply = match cx.proto {
        3 => Value::Map(pairs.collect()),
        _ => array(pairs.map(|(key, entries)| array([key, entries]))),
    };
    cx.translate(reply)
}

/// Returns the keys and ids of the entries in a reply.
fn entries(reply: &Value) -> Vec<(String, String)> {
    let streams = match reply {
        Value::Map(pairs) => pairs.clone(),
        Value::Array(items) => items
            .iter()
            .map(|stream| (stream.items()[0].clone(), stream.items()[1].clone()))
            .collect(),
        _ => Vec::new(),
    };
    let of_stream = |(key, entries): &(Value, Value)| {
        let ids = entries.items().iter().map(|entry| entry.items()[0].text());
        ids.map(|id| (key.text(), id)).collect::<Vec<_>>()
    };
    streams.iter().flat_map(of_stream).collect()
}

/// Creates a consumer group for each stream.
fn create_groups(cx: &mut Cx) {
    for name in NAMES {
        cx.ok(&format!("XGROUP CREATE {{p}}{name} g $ MKSTREAM"));
    }
}

/// Expects that no entry is pending.
fn nothing_is_pending(cx: &mut Cx) {
    for name in NAMES {
        let nothing = array([Value::Int(0), Value::Null, Value::Null, Value::NullArray]);
        cx.expect(&format!("XPENDING {{p}}{name} g"), nothing);
    }
}

fn in_order(cx: &mut Cx) {
    for (name, id) in [("c", "1-0"), ("a", "1-0"), ("a", "2-0"), ("e", "5-0")] {
        add(cx, name, id);
    }
    let (one, both): (&[&str], &[&str]) = (&["1-0"], &["1-0", "2-0"]);
    let all = found(cx, &[("a", both), ("c", one), ("e", &["5-0"])]);
    cx.expect(&format!("XREAD {ALL} 0 0 0 0 0 0"), all);
    let some = found(cx, &[("e", &["5-0"]), ("a", &["2-0"])]);
    cx.expect("XREAD COUNT 1 STREAMS {p}e {p}b {p}a 0 0 1", some.clone());
    cx.expect("XREAD BLOCK 0 STREAMS {p}e {p}b {p}a 0 0 1", some);
    let twice = found(cx, &[("a", &["2-0"]), ("c", one), ("a", both)]);
    cx.expect("XREAD STREAMS {p}a {p}c {p}a 1 0 0", twice);
    let last = found(cx, &[("c", one)]);
    cx.expect("XREAD STREAMS {p}a {p}c {p}b $ 0 $", last.clone());
    cx.nil_array("XREAD STREAMS {p}a {p}b {p}e 2 0 $");
    cx.ok("MULTI");
    for line in ["XREAD BLOCK 0 STREAMS {p}b {p}c 0 0", "XREAD BLOCK 0 STREAMS {p}a {p}b $ $"] {
        cx.expect(line, simple("QUEUED"));
    }
    cx.expect("EXEC", array([last, Value::NullArray]));
    if !oracle() {
        // This does not exist in Redis 7.0.
        let last = found(cx, &[("a", &["2-0"]), ("c", one)]);
        cx.expect("XREAD STREAMS {p}a {p}b {p}c + + +", last);
    }
}

fn errors(cx: &mut Cx) {
    add(cx, "a", "1-0");
    cx.ok("SET {p}s x");
    cx.errors(WRONG_TYPE, &["XREAD STREAMS {p}a {p}s 0 0", "XREAD BLOCK 0 STREAMS {p}a {p}s 0 0"]);
    let bad_id = "ERR Invalid stream ID specified as stream command argument";
    cx.errors(bad_id, &["XREAD STREAMS {p}a {p}b 0 x", "XREAD BLOCK 0 STREAMS {p}a {p}b 0 x"]);
    cx.error("XREAD FOO STREAMS {p}a {p}b 0 0", SYNTAX);
    let no_group = "ERR Missing GROUP option for XREADGROUP";
    cx.error("XREADGROUP COUNT 1 STREAMS {p}a {p}b > >", no_group);
    if !oracle() {
        // Redis 7.0 has another text.
        let text = "ERR Unbalanced 'xread' list of streams: for each stream key an ID or '$' must be specified.";
        cx.error("XREAD STREAMS {p}a {p}b {p}c 0 0", text);
    }
}

/// An error must not hide entries that a node has delivered, and an invalid request must not deliver any.
fn deliveries(cx: &mut Cx) {
    for name in ["a", "c"] {
        cx.ok(&format!("XGROUP CREATE {{p}}{name} g $ MKSTREAM"));
    }
    add(cx, "a", "1-0");
    if !oracle() {
        let text = "ERR The $ ID is meaningless in the context of XREADGROUP: you want to read the history of this consumer by specifying a proper ID, or use the > ID to get new messages. The $ ID would just return an empty result set.";
        cx.errors(
            text,
            &[
                "XREADGROUP GROUP g ann STREAMS {p}a {p}c > $",
                "XREADGROUP GROUP g ann BLOCK 0 STREAMS {p}a {p}c > $",
                "XREADGROUP GROUP g ann BLOCK 0 STREAMS {p}c $",
            ],
        );
    }
    let line = "XREADGROUP GROUP g ann STREAMS {p}a {p}b {p}c > > >";
    let delivered = found(cx, &[("a", &["1-0"])]);
    if cx.role == Role::Coordinator {
        cx.expect(line, delivered.clone());
    }
    let none = "NOGROUP No such key '{p}b' or consumer group 'g' in XREADGROUP with GROUP option";
    cx.errors(none, &[line, "XREADGROUP GROUP g ann STREAMS {p}a {p}b 9 9"]);
    cx.ok("XGROUP CREATE {p}b g $ MKSTREAM");
    if cx.role != Role::Coordinator {
        cx.expect(line, delivered);
    }
    cx.nil_array(line);
    let history = found(cx, &[("c", &[]), ("a", &["1-0"])]);
    cx.expect("XREADGROUP GROUP g ann STREAMS {p}c {p}b {p}a 0 > 0", history);
}

fn waiting(cx: &mut Cx) {
    add(cx, "b", "1-0");
    for (name, id) in NAMES.iter().zip(["2-0", "3-0", "4-0", "5-0", "6-0", "7-0"]) {
        let mut conn = begin(cx, &format!("XREAD BLOCK 0 {ALL} $ $ $ $ $ $"));
        add(cx, name, id);
        let (got, want) = (conn.read(), found(cx, &[(name, &[id])]));
        cx.check(got == want, "XREAD BLOCK", got);
    }
    // The last timeout counts. Through a coordinator, the request must not block connections that clients share.
    for streams in ["{p}one $", "{p}one {p}two {p}three $ $ $"] {
        let mut conn = begin(cx, &format!("XREAD BLOCK 1 BLOCK 0 STREAMS {streams}"));
        add(cx, "one", "1-0");
        let (got, want) = (conn.read(), found(cx, &[("one", &["1-0"])]));
        cx.check(got == want, "XREAD BLOCK 1 BLOCK 0", got);
        cx.int("DEL {p}one", 1);
    }
    // Only the last entry of the last stream is new.
    let mut conn = begin(cx, &format!("XREAD COUNT 1 BLOCK 10000 {ALL} 2 3 4 5 6 7"));
    add(cx, "f", "8-0");
    let (got, want) = (conn.read(), found(cx, &[("f", &["8-0"])]));
    cx.check(got == want, "XREAD COUNT 1 BLOCK", got);
    if !oracle() {
        let mut conn = begin(cx, "XREAD COUNT 1 BLOCK 0 STREAMS {p}x {p}y {p}z + + +");
        let both = cx.key("XADD {p}y 1-0 f v\r\nXADD {p}y 2-0 f v\r\n");
        cx.conn.send_raw(both.as_bytes());
        drop([cx.conn.read(), cx.conn.read()]);
        let (got, want) = (conn.read(), found(cx, &[("y", &["1-0"])]));
        cx.check(got == want, "XREAD BLOCK with +", got);
    }
}

fn waiting_in_groups(cx: &mut Cx) {
    create_groups(cx);
    let line = format!("XREADGROUP GROUP g ann COUNT 1 BLOCK 0 {ALL} > > > > > >");
    for name in NAMES {
        let conns = [begin(cx, &line), begin(cx, &line)];
        let ids = ["1-0", "2-0"];
        ids.iter().for_each(|id| add(cx, name, id));
        // Through a coordinator, either client may be the first.
        let mut got = conns.map(|mut conn| entries(&conn.read()));
        got.sort();
        let key = cx.key(&format!("{{p}}{name}"));
        cx.check(got == ids.map(|id| vec![(key.clone(), id.to_owned())]), &line, &got);
        cx.int(&format!("XACK {{p}}{name} g 1-0 2-0"), 2);
    }
    // Nothing is delivered to a client that has disconnected.
    let conns = [(); 3].map(|()| begin(cx, &line));
    disconnect(conns);
    NAMES.iter().for_each(|name| add(cx, name, "3-0"));
    nothing_is_pending(cx);
}

/// A client that continues with `$` for the streams that are not in the reply would miss their entries.
/// A coordinator reads each stream when it is notified of it.
fn woken_by_several(cx: &mut Cx) {
    create_groups(cx);
    let lines = [
        format!("XREAD BLOCK 0 {ALL} $ $ $ $ $ $"),
        format!("XREADGROUP GROUP g ann BLOCK 0 {ALL} > > > > > >"),
    ];
    let conns = lines.each_ref().map(|line| begin(cx, line));
    cx.ok("MULTI");
    for name in ["e", "b"] {
        cx.expect(&format!("XADD {{p}}{name} 1-0 f v"), simple("QUEUED"));
    }
    cx.get("EXEC");
    for (mut conn, line) in conns.into_iter().zip(lines) {
        let reply = conn.read();
        cx.check(reply == found(cx, &[("b", &["1-0"]), ("e", &["1-0"])]), &line, &reply);
    }
}

/// The work must not grow with the square of the number of streams: that would take minutes.
fn woken_once(cx: &mut Cx) {
    const TIMES: usize = 30_000;
    let (mut conn, key) = (cx.connect(), cx.key("{p}a"));
    let id = conn.cmd("CLIENT ID").int();
    let mut words: Vec<&[u8]> = vec![b"XREAD", b"BLOCK", b"0", b"STREAMS"];
    words.extend(repeat_n(key.as_bytes(), TIMES).chain(repeat_n(&b"$"[..], TIMES)));
    conn.send_raw(&request(&words));
    let is_blocked = || cx.get(&format!("CLIENT LIST ID {id}")).text().contains("flags=b");
    wait_for("it waits", is_blocked);
    add(cx, "a", "1-0");
    let count = entries(&conn.read()).len();
    cx.check(count == TIMES, "each stream is read", count);
}

/// A write that brings nothing for a blocked consumer must not create it again.
fn waiting_consumers(cx: &mut Cx) {
    cx.ok("XGROUP CREATE {p}a g $ MKSTREAM");
    let mut conn = begin(cx, "XREADGROUP GROUP g ann BLOCK 0 STREAMS {p}a >");
    cx.int("XGROUP DELCONSUMER {p}a g ann", 0);
    cx.expect("XINFO CONSUMERS {p}a g", array([]));
    add(cx, "a", "1-0");
    let reply = conn.read();
    cx.check(reply == found(cx, &[("a", &["1-0"])]), "it is still served", &reply);
}

fn ends_of_waiting(cx: &mut Cx) {
    create_groups(cx);
    let lines = [
        format!("XREAD BLOCK 50 {ALL} $ $ $ $ $ $"),
        format!("XREADGROUP GROUP g ann BLOCK 50 {ALL} > > > > > >"),
    ];
    for line in &lines {
        let began = Instant::now();
        cx.nil_array(line);
        cx.check(began.elapsed() >= Duration::from_millis(50), line, began.elapsed());
    }
    let nothing = if cx.proto == 2 { Value::NullArray } else { Value::Null };
    let error = Value::Error("UNBLOCKED client unblocked via CLIENT UNBLOCK".into());
    for line in lines.map(|line| line.replace("BLOCK 50", "BLOCK 0")) {
        for (reason, want) in [("TIMEOUT", nothing.clone()), ("ERROR", error.clone())] {
            let mut conn = cx.connect();
            let id = conn.cmd("CLIENT ID").int();
            conn.send(&cx.key(&line));
            let unblock = format!("CLIENT UNBLOCK {id} {reason}");
            while cx.get(&unblock) == Value::Int(0) {}
            let got = conn.read();
            cx.check(got == want, &unblock, got);
        }
    }
    let mut conn = begin(cx, &format!("XREADGROUP GROUP g ann BLOCK 0 {ALL} > > > > > >"));
    cx.int("XGROUP DESTROY {p}d g", 1);
    let got = conn.read().text();
    cx.check(got.starts_with("NOGROUP "), "XGROUP DESTROY", got);
    cx.ok("XGROUP CREATE {p}d g $");
    nothing_is_pending(cx);
}

/// Consumers wait for several streams, which all get an entry at the same time. Each entry reaches one consumer.
fn nothing_is_lost(cx: &mut Cx) {
    const ROUNDS: usize = 50;
    create_groups(cx);
    let (received, began) = (Arc::new(AtomicUsize::new(0)), Instant::now());
    let consumers: Vec<_> = (0..4)
        .map(|number| {
            let (mut conn, received) = (cx.connect(), received.clone());
            let group = format!("XREADGROUP GROUP g consumer{number} BLOCK 20");
            let line = cx.key(&format!("{group} {ALL} > > > > > >"));
            std::thread::spawn(move || {
                let mut all = Vec::new();
                while received.load(SeqCst) < ROUNDS * NAMES.len() && began.elapsed() < EVENTUALLY {
                    let new = entries(&conn.cmd(&line));
                    received.fetch_add(new.len(), SeqCst);
                    all.extend(new);
                }
                all
            })
        })
        .collect();
    let mut want = Vec::new();
    for round in 1..=ROUNDS {
        let keys = NAMES.map(|name| cx.key(&format!("{{p}}{name}")));
        keys.iter().for_each(|key| cx.conn.send(&format!("XADD {key} {round}-0 f v")));
        keys.iter().for_each(|_| drop(cx.conn.read()));
        want.extend(keys.map(|key| (key, format!("{round}-0"))));
        // The consumers wait again before the next round.
        while received.load(SeqCst) < want.len() && began.elapsed() < EVENTUALLY {
            std::thread::sleep(Duration::from_millis(1));
        }
    }
    let mut got: Vec<_> =
        consumers.into_iter().flat_map(|consumer| consumer.join().unwrap()).collect();
    got.sort();
    want.sort();
    let missing: Vec<_> = want.iter().filter(|entry| !got.contains(entry)).collect();
    cx.check(got == want, "each entry reaches one consumer", (got.len(), missing));
}
