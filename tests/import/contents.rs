//! Fills a source, and compares all that two servers hold.

use super::{has_command, run};
use crate::util::{Conn, Value};
use std::collections::BTreeMap;

/// Writes all types in their small and large encodings, TTLs, several databases and a library.
pub fn fill(conn: &mut Conn) {
    run(
        conn,
        "SET text hello; SET number -70000; SETRANGE zeros 3000 x; SET ttl v PXAT 4102444800123; RPUSH list a 1 b -5 c;
         SADD ints 3 1 2; SADD set a b c; HSET hash a 1 b two; PEXPIREAT hash 4102444800456; PFADD hll a b c;
         ZADD zset 1.5 a -inf b 3 c; GEOADD geo 13.4 52.5 berlin 2.35 48.85 paris; XGROUP CREATE empty g $ MKSTREAM;
         SELECT 3; SET text three; SELECT 15; RPUSH text fifteen; SELECT 0",
    );
    conn.args(&[b"SET", b"\xff\r\n \0", b"\0\xfe"]);
    conn.args(&[b"SET", b"", b""]);
    collections(conn, 600);
    library(conn, "first");
    if has_command(conn, "HPEXPIREAT") {
        run(
            conn,
            "HPEXPIREAT hash 4102444800001 FIELDS 1 a; HPEXPIREAT big:hash 4102444800002 FIELDS 1 m7",
        );
    }
}

/// Writes a collection of each type with so many elements.
pub fn collections(conn: &mut Conn, elements: usize) {
    let script = "for i = 1, ARGV[1] do
        local v = redis.sha1hex(i)
        redis.call('RPUSH', 'big:list', v) redis.call('SADD', 'big:set', v) redis.call('ZADD', 'big:zset', i / 4, v)
        redis.call('HSET', 'big:hash', 'm' .. i, v) redis.call('XADD', 'big:stream', i .. '-1', 'f', v)
    end";
    assert_eq!(
        conn.args(&[b"EVAL", script.as_bytes(), b"0", elements.to_string().as_bytes()]),
        Value::Null
    );
    run(
        conn,
        "XGROUP CREATE big:stream g 0; XREADGROUP GROUP g c COUNT 5 STREAMS big:stream >; XDEL big:stream 2-1",
    );
}

pub fn library(conn: &mut Conn, name: &str) {
    let code =
        format!("#!lua name={name}\nredis.register_function('{name}', function() return 7 end)");
    assert_eq!(conn.args(&[b"FUNCTION", b"LOAD", code.as_bytes()]).text(), name);
}

#[track_caller]
pub fn assert_equal(source: &mut Conn, target: &mut Conn) {
    let has_field_ttls = has_command(source, "HPEXPIRETIME");
    let (wanted, got) = (contents(source, has_field_ttls), contents(target, has_field_ttls));
    assert_eq!(got.keys().collect::<Vec<_>>(), wanted.keys().collect::<Vec<_>>());
    for (name, wanted) in wanted {
        let difference = got[&name].iter().zip(&wanted).find(|(got, wanted)| got != wanted);
        let difference =
            difference.map(|pair| format!("{pair:?}").chars().take(2000).collect::<String>());
        assert_eq!((difference, got[&name].len()), (None, wanted.len()), "{name}");
    }
}

fn contents(conn: &mut Conn, has_field_ttls: bool) -> BTreeMap<String, Vec<Value>> {
    let mut all = BTreeMap::new();
    for db in (0..16).rev() {
        run(conn, &format!("SELECT {db}"));
        for key in conn.cmd("KEYS *").items().iter().map(bytes) {
            all.insert(format!("{db} {}", key.escape_ascii()), value(conn, key, has_field_ttls));
        }
    }
    for library in conn.cmd("FUNCTION LIST WITHCODE").items() {
        all.insert(library.field("library_code").unwrap().text(), Vec::new());
    }
    all
}

fn bytes(value: &Value) -> &[u8] {
    let Value::Bulk(bytes) = value else { panic!("no string: {value:?}") };
    bytes
}

fn value(conn: &mut Conn, key: &[u8], has_field_ttls: bool) -> Vec<Value> {
    let mut ask = |line: &str| {
        conn.args(
            &line
                .split(' ')
                .map(|word| if word == "@" { key } else { word.as_bytes() })
                .collect::<Vec<_>>(),
        )
    };
    let mut found = vec![ask("TYPE @"), ask("PEXPIRETIME @")];
    match found[0].text().as_str() {
        "string" => found.push(ask("GET @")),
        "list" => found.extend_from_slice(ask("LRANGE @ 0 -1").items()),
        "set" => {
            found.extend_from_slice(ask("SMEMBERS @").items());
            found[2..].sort_by(|a, b| bytes(a).cmp(bytes(b)));
        }
        "zset" => {
            for (member, score) in ask("ZRANGE @ 0 -1 WITHSCORES").pairs() {
                found.extend([member, Value::Double(score.text().parse().unwrap())]);
            }
        }
        "hash" => {
            let mut pairs = ask("HGETALL @").pairs();
            pairs.sort_by(|a, b| bytes(&a.0).cmp(bytes(&b.0)));
            if has_field_ttls {
                let names: Vec<_> = pairs.iter().map(|(name, _)| name.text()).collect();
                found.push(ask(&format!(
                    "HPEXPIRETIME @ FIELDS {} {}",
                    names.len(),
                    names.join(" ")
                )));
            }
            found.extend(pairs.into_iter().flat_map(|(name, value)| [name, value]));
        }
        _ => {
            let info = ask("XINFO STREAM @ FULL COUNT 0");
            found.extend(
                ["last-generated-id", "entries-added"].map(|name| info.field(name).unwrap()),
            );
            found.extend_from_slice(info.field("entries").unwrap().items());
            for group in info.field("groups").unwrap().items() {
                found.extend(
                    ["name", "last-delivered-id", "pending"].map(|name| group.field(name).unwrap()),
                );
            }
        }
    }
    found
}
