//! Fills a server with values of all types, and compares the contents of two.

use crate::util::{Conn, Server, Value, ok, request};
use std::collections::BTreeMap;

/// Requests in one pipeline.
const BATCH: usize = 100;

/// Executes requests, none of which may fail.
pub fn run_all(conn: &mut Conn, lines: impl Iterator<Item = String>) {
    for lines in lines.collect::<Vec<_>>().chunks(BATCH) {
        lines.iter().for_each(|line| conn.send(line));
        for line in lines {
            let reply = conn.read();
            assert!(!matches!(reply, Value::Error(_)), "{line}: {reply:?}");
        }
    }
}

/// Stores `PREFIX:TYPE` for each type, with the elements `element:1` and so on.
pub fn fill(conn: &mut Conn, prefix: &str, elements: usize) {
    for (kind, command, args) in [
        ("string", "APPEND", "e"),
        ("list", "RPUSH", "e"),
        ("set", "SADD", "e"),
        ("hash", "HSET", "e, n"),
        ("zset", "ZADD", "n, e"),
        ("stream", "XADD", "n .. '-1', 'field', e"),
    ] {
        for first in (1..=elements).step_by(1000) {
            let script = format!(
                "for n = ARGV[1], ARGV[2] do local e = 'element:' .. n redis.call('{command}', KEYS[1], {args}) end"
            );
            let last = elements.min(first + 999);
            assert_eq!(
                conn.cmd(&format!("EVAL \"{script}\" 1 {prefix}:{kind} {first} {last}")),
                Value::Null
            );
        }
    }
    assert_eq!(conn.cmd(&format!("XGROUP CREATE {prefix}:stream group 0")), ok());
    let read = conn.cmd(&format!("XREADGROUP GROUP group me COUNT 2 STREAMS {prefix}:stream >"));
    assert_eq!(read.items().len(), 1);
}

/// Returns the value of a key, in a form that does not depend on the server.
fn value(conn: &mut Conn, key: &[u8], kind: &str) -> Vec<Value> {
    let mut ask = |command: &str, rest: &str| {
        let mut words = vec![command.as_bytes(), key];
        words.extend(rest.split_whitespace().map(str::as_bytes));
        conn.args(&words)
    };
    let mut all = Vec::new();
    match kind {
        "string" => all.push(ask("GET", "")),
        "list" | "zset" => {
            let (command, option) =
                if kind == "list" { ("LRANGE", "") } else { ("ZRANGE", "WITHSCORES") };
            let page = |first| ask(command, &format!("{first} {} {option}", first + 999));
            all.extend((0..).step_by(1000).map(page).take_while(|page| !page.items().is_empty()));
        }
        "set" | "hash" => {
            let (command, width) = if kind == "set" { ("SSCAN", 1) } else { ("HSCAN", 2) };
            let (mut cursor, mut sorted) = (Some("0".to_owned()), BTreeMap::new());
            while let Some(at) = cursor {
                let reply = ask(command, &format!("{at} COUNT 1000"));
                let elements = reply.items()[1].items().chunks(width);
                sorted.extend(elements.map(|element| (element[0].text(), element.to_vec())));
                cursor = Some(reply.items()[0].text()).filter(|next| next != "0");
            }
            all.extend(sorted.into_values().flatten());
        }
        _ => {
            all.push(ask("XPENDING", "group"));
            let mut page = ask("XRANGE", "- + COUNT 1000");
            while let Some(last) = page.items().last() {
                let next = ask("XRANGE", &format!("({} + COUNT 1000", last.items()[0].text()));
                all.push(std::mem::replace(&mut page, next));
            }
        }
    }
    all
}

fn keys(conn: &mut Conn, db: u8) -> Vec<Vec<u8>> {
    assert_eq!(conn.cmd(&format!("SELECT {db}")), ok());
    let bytes =
        |key: &Value| if let Value::Bulk(key) = key { key.clone() } else { panic!("{key:?}") };
    let mut keys: Vec<Vec<u8>> = conn.cmd("KEYS *").items().iter().map(bytes).collect();
    keys.sort();
    keys
}

/// Compares the keys of all databases, with their values and deadlines.
#[track_caller]
pub fn assert_same(one: &Server, other: &Server) {
    let mut conns = [one.conn(), other.conn()];
    for db in 0..16 {
        let [ours, theirs] = conns.each_mut().map(|conn| keys(conn, db));
        assert!(ours == theirs, "database {db} has {} and {} keys", ours.len(), theirs.len());
        for key in &ours {
            let [ours, theirs] = conns.each_mut().map(|conn| {
                conn.send_raw(
                    &[request(&[b"TYPE", key]), request(&[b"PEXPIRETIME", key])].concat(),
                );
                let (kind, deadline) = (conn.read().text(), conn.read());
                (value(conn, key, &kind), kind, deadline)
            });
            assert!(ours == theirs, "{} differs in database {db}", key.escape_ascii());
        }
    }
}
