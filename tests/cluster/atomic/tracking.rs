//! CLIENT TRACKING with transactions across nodes: the invalidations are those of a single node.

use super::{exec, three_nodes};
use crate::cluster::load::Stop;
use crate::util::{Conn, Server, Value, ok};
use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;

/// Sends commands, separated by semicolons. Returns the keys that are invalidated until then; `*` stands for all.
fn invalidated(conn: &mut Conn, commands: &str) -> BTreeSet<String> {
    let mut keys = BTreeSet::new();
    for command in commands.split(';').chain(["PING"]) {
        let mut reply = conn.cmd(command);
        while let Value::Push(message) = &reply {
            match &message[1] {
                Value::Null => _ = keys.insert("*".to_owned()),
                list => keys.extend(list.items().iter().map(Value::text)),
            }
            reply = conn.read();
        }
        assert!(!matches!(reply, Value::Error(_)), "{command}: {reply:?}");
    }
    keys
}

#[test]
fn the_same_keys_are_invalidated_as_on_a_node() {
    let ((up, keys), node) = (three_nodes(&[], 1), Server::node(&[]));
    let named = |text: &str| {
        text.replace("@a", &keys[0][0]).replace("@b", &keys[1][0]).replace("@c", &keys[2][0])
    };
    let modes = [
        ("", "PING"),
        ("NOLOOP", "PING"),
        ("BCAST", "PING"),
        ("BCAST NOLOOP", "PING"),
        ("OPTIN", "PING"),
        ("OPTIN", "CLIENT CACHING YES"),
        ("OPTOUT", "PING"),
        ("OPTOUT", "CLIENT CACHING NO"),
    ];
    let mut count = 0;
    for commands in [
        "MULTI;GET @a;GET @b;EXEC",
        "MULTI;MGET @a @b;INCR @a;INCR @c;GET @c;EXEC",
        "WATCH @a @c;MULTI;GET @a;INCR @b;EXEC",
        "MGET @a @b;MULTI;INCR @a;INCR @c;EXEC",
        "MULTI;LEASEDROP @a 00000000000000000000000000000001;GET @a;INCR @a;SCAN 0 COUNT 1000;EXEC",
        "EVAL \"for i = 1, 12 do redis.call('SET', '@a', string.rep('x', 1e5)) end redis.call('GET', '@a') \
         for i = 1, 30 do redis.call('SET', '{@a}', string.rep('x', 1e5)) end\" 2 @a @b",
        "LCS @a @b",
        "COPY @a @b REPLACE",
        "EVAL \"redis.call('GET', '@a') redis.call('INCR', '@b') return redis.call('GET', '@b')\" 2 @a @b",
        "EVAL \"redis.call('MGET', '@a', '@c') return redis.call('INCR', '@c')\" 1 @a",
    ] {
        for (options, before) in modes {
            let [through, alone] = [&up, &node].map(|server| {
                let (mut cache, mut writer) = (server.conn3(), server.conn());
                let mut write = || assert_eq!(writer.cmd(&named("MSET @a 1 @b 2 @c 3")), ok());
                write();
                let own = invalidated(
                    &mut cache,
                    &named(&format!("CLIENT TRACKING ON {options};{before};{commands}")),
                );
                write();
                (own, invalidated(&mut cache, "PING"))
            });
            assert_eq!(through, alone, "{options}, {before}: {}", named(commands));
            count += through.1.len();
        }
    }
    assert!(count > 50, "{count}");
}

#[test]
fn every_value_is_followed_by_its_invalidation() {
    let ((up, keys), stop) = (three_nodes(&[], 1), Stop::default());
    let (a, b) = (&keys[0][0], &keys[1][0]);
    let (mut writer, flag, write) = (up.conn(), stop.flag(), format!("INCR {a}"));
    let writing = std::thread::spawn(move || {
        while !flag.load(Relaxed) {
            writer.cmd(&write).int();
        }
    });
    let mut cache = up.conn3();
    assert_eq!(cache.cmd("CLIENT TRACKING ON"), ok());
    for round in 0..100 {
        let reply = match round % 2 {
            0 => exec(&mut cache, &format!("GET {a};GET {b}")),
            _ => cache.cmd(&format!("LCS {a} {b}")),
        };
        assert!(matches!(reply, Value::Array(_) | Value::Bulk(_)), "{reply:?}");
        assert!(matches!(cache.read(), Value::Push(told) if told[1].items()[0].text() == *a));
        // A read that was repeated may be followed by a second one.
        up.conn().cmd(&format!("INCR {a}"));
        invalidated(&mut cache, "PING");
    }
    drop(stop);
    writing.join().unwrap();
}

#[test]
fn a_flush_in_a_transaction_is_reported_once() {
    let (up, _) = three_nodes(&[], 1);
    let mut conn = up.conn3();
    invalidated(&mut conn, "CLIENT TRACKING ON;GET a");
    assert_eq!(exec(&mut conn, "FLUSHDB").items(), [ok()]);
    assert!(matches!(conn.read(), Value::Push(message) if message[1] == Value::Null));
    assert_eq!(conn.cmd("ECHO next").text(), "next");
}
