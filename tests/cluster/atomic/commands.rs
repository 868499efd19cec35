//! Commands with keys on several nodes, compared with a lone node.

use super::{exec, three_nodes};
use crate::util::{Conn, Server, Value};
use larder::command::{Group, KeyRange, entries};
use std::collections::BTreeMap;

const OPTIONS: [&str; 4] = ["--enable-debug-command", "yes", "--backend-timeout-ms", "30000"];
const NAMES: [&str; 3] = ["@a", "@b", "@c"];

/// The commands that make three keys of different nodes, and the cases for them.
#[rustfmt::skip]
const CASES: [([&str; 3], &[&str]); 10] = [
    (["SET @a ohmytext", "SET @b 12;APPEND @b 3", "SET @c mynewtext"], &[
        "LCS @a @c IDX WITHMATCHLEN", "BITOP XOR @a @b @c", "BITOP NOT @a @b @c", "RENAME @b @a", "MGET @a @b",
        "MSET @a 1 @b 2", "MSETNX @a 1 @b 2 @a 3", "MSETNX @a 1 @b", "MSETEX 2 @a 1 @b 2 KEEPTTL XX",
        "MSETEX 3 @a 1 @b 2 @a 3 NX EXAT 9000000000", "MSETEX 2 @a 1 @b 2 NX EX 0", "MSETEX 2 @a 1 @b 2 KEEPTTL",
        "DEL @a @b", "UNLINK @a @b", "EXISTS @a @b @a", "TOUCH @a @b",
    ]),
    (["RPUSH @a 1 2 3", "RPUSH @b 4", "RPUSH @c 5 6"], &[
        "LMOVE @a @b LEFT RIGHT", "LMOVE @a @b UP LEFT", "RPOPLPUSH @b @a", "BLMOVE @a @b RIGHT RIGHT 0.001",
        "BRPOPLPUSH @a @b 0.001", "LMPOP 2 @a @b RIGHT COUNT 2", "BLMPOP 0.001 2 @a @b LEFT", "BLPOP @a @b 0.001",
        "BRPOP @b @a 0.001", "BLPOP @a @b -1", "SORT @a DESC LIMIT 1 2 STORE @b", "SORT @a BY nosort DESC",
    ]),
    (["SADD @a 1 2 10", "SADD @b 2", "SADD @c 2 3 4 10"], &[
        "SMOVE @a @b 1", "SMOVE @b @a 2", "SMOVE @a @b 9", "SINTER @a @b", "SUNION @a @b", "SDIFF @a @b",
        "SINTERCARD 2 @a @c LIMIT 1", "SINTERSTORE @a @b @c", "SUNIONSTORE @a @a @c", "SDIFFSTORE @b @a @c",
        "SORT @a BY nosort STORE @b", "SORT @a BY nosort GET # GET @c*", "SORT_RO @a BY nosort DESC",
    ]),
    (["ZADD @a 1 x 2.5 y", "ZADD @b 3 y", "SADD @c y z"], &[
        "ZUNION 2 @a @c WITHSCORES", "ZINTER 2 @a @b WEIGHTS 2 x", "ZDIFF 2 @a @b", "ZINTERCARD 2 @a @b",
        "ZUNIONSTORE @b 2 @a @c WEIGHTS 2 3", "ZINTERSTORE @a 2 @a @b AGGREGATE MAX", "ZDIFFSTORE @c 2 @a @b",
        "ZRANGESTORE @b @a 2 9 BYSCORE", "ZMPOP 2 @a @b MAX COUNT 5", "BZMPOP 0.001 2 @a @b MIN",
        "BZPOPMIN @a @b 0.001", "BZPOPMAX @b @a 0.001",
    ]),
    (["GEOADD @a 13 38 x 15 37 y", "SET @b 1", "SET @c 1"], &[
        "GEORADIUS @a 15 37 100 km STOREDIST @c STORE @b", "GEORADIUSBYMEMBER @a x 500 km STOREDIST @b",
        "GEOSEARCHSTORE @b @a FROMMEMBER y BYBOX 900 900 km COUNT 1",
    ]),
    (["JSON.SET @a $ [1]", "JSON.SET @b $ [2,3]", "SET @c text"], &[
        "JSON.MGET @a @b @c $[0]", "JSON.MSET @a $ 4 @b $[1] 5 @a $ [6]", "JSON.MSET @a $[0] 4 @b $[0] 5", "COPY @a @b REPLACE",
    ]),
    (["PFADD @a 1 2", "PFADD @b 2 3", "SET @c text"], &["PFCOUNT @a @b", "PFMERGE @a @b", "PFMERGE @b @c"]),
    (["XADD @a 1 f v;XADD @a 2 f w;XGROUP CREATE @a g 0", "XADD @b 3 f v;XGROUP CREATE @b g 0", "XADD @c 4 f v"], &[
        "XREAD COUNT 1 STREAMS @a @b 0 +", "XREAD BLOCK 1 STREAMS @a @b $ $", "XREAD STREAMS @a @b x 0",
        "XREAD STREAMS @a @b 0 0 0", "XREADGROUP GROUP g c COUNT 1 STREAMS @a @b @a > 0 >",
        "XREADGROUP GROUP g c BLOCK 1 STREAMS @a @b > >", "XREADGROUP GROUP g c STREAMS @a @c > >",
        "XREADGROUP GROUP g c STREAMS @a @b > $", "RENAME @a @c",
    ]),
    (["HSET @a f 1 g 2;HEXPIREAT @a 9000000000 FIELDS 1 f", "SADD @b 1 x;SREM @b x", "SET @c 1"], &[
        "RENAME @a @b", "RENAMENX @b @a", "COPY @a @b", "COPY @b @a REPLACE", "COPY @a @b DB 1", "COPY @a @b DB 99",
        "DEBUG DIGEST-VALUE @a @b",
    ]),
    (["RPUSH @a 1 2 3 2", "SET @b1 9;SET @b2 5;SADD @b3 x;SET @b 1", "HSET @c1 f y;HSET @c3 f x;SET @c2 z"], &[
        "SORT @a BY @b* GET @c*->f GET # GET @c*", "SORT @a BY @c*->f ALPHA DESC LIMIT 0 3 GET @b* STORE @b",
        "SORT_RO @a BY @c*->f", "SORT_RO @a LIMIT 1 2 GET @b*", "SORT_RO @a BY @b* STORE @b",
    ]),
];

#[test]
fn every_command_with_several_keys_has_a_case() {
    for entry in entries() {
        let has_several = match entry.spec.keys.ranges {
            [] => false,
            [KeyRange::At { first, last, .. }] => first != last,
            _ => true,
        };
        let name = entry.full_name.replace('|', " ").to_uppercase() + " ";
        let runs_others = matches!(entry.spec.group, Group::Scripting | Group::Transactions)
            || name.starts_with("LARDER");
        let has_case =
            CASES.iter().flat_map(|(_, cases)| *cases).any(|case| case.starts_with(&name));
        assert!(has_case || runs_others || !has_several, "{name}");
    }
}

/// Sends commands, separated by semicolons, at once.
fn pipeline(conn: &mut Conn, commands: &str) -> Vec<Value> {
    conn.send_raw(format!("{commands};").replace(';', "\r\n").as_bytes());
    commands.split(';').map(|_| conn.read()).collect()
}

/// Returns the ways to prepare the keys of a case: all are there, none is, or one is missing or of another type.
fn setups(makers: [&str; 3], case: &str) -> Vec<String> {
    let used: Vec<usize> = (0..3).filter(|&at| case.contains(NAMES[at])).collect();
    let with = |odd: usize, instead: &str| {
        let make = |&at: &usize| match at == odd {
            true => instead.replace('@', NAMES[at]),
            false => format!("{};EXPIREAT {} 800000000{at}", makers[at], NAMES[at]),
        };
        used.iter().map(make).collect::<Vec<_>>().join(";")
    };
    let odd = used.iter().flat_map(|&at| [with(at, "DEL @"), with(at, "HSET @ f v")]);
    odd.chain([with(3, ""), "DEL @a".to_owned()]).collect()
}

/// Returns the commands that show the keys of a case.
fn inspection(case: &str) -> String {
    let mut each = "DEBUG DIGEST-VALUE @;PEXPIRETIME @;OBJECT ENCODING @".to_owned();
    if case.starts_with("XREAD") || case.starts_with("RENAME") {
        each += ";XINFO GROUPS @;HEXPIRETIME @ FIELDS 1 f";
    } else if case.contains(" DB ") {
        each = format!("SELECT 1;{each};SELECT 0;{each}");
    }
    let used = NAMES.iter().filter(|name| case.contains(**name));
    used.map(|name| each.replace('@', name)).collect::<Vec<_>>().join(";")
}

/// Returns the events so far, by channel. `tags` has a key of each node.
fn events(conn: &mut Conn, listener: &mut Conn, tags: &[&str; 3]) -> BTreeMap<String, Vec<String>> {
    let mut events = BTreeMap::<String, Vec<String>>::new();
    for tag in tags {
        conn.cmd(&format!("SET {tag} end"));
        while events.get(&format!("__keyspace@0__:{tag}")).is_none_or(|own| own.len() < 2) {
            let message = listener.read();
            events.entry(message.items()[2].text()).or_default().push(message.items()[3].text());
        }
    }
    events
}

/// Compares replies, keys and events. `run` gets the commands that prepare the keys, and the case.
fn compare(connect: fn(&Server) -> Conn, run: impl Fn(&mut Conn, &str, &str) -> Value) {
    let ((up, keys), lone) = (three_nodes(&OPTIONS, 1), Server::node(&OPTIONS[..2]));
    let tags = keys.each_ref().map(|keys| keys[0].as_str());
    let mut sides = [&up, &lone].map(|server| {
        let (mut conn, mut listener) = (connect(server), server.conn());
        let settings = "CONFIG SET notify-keyspace-events KAn set-max-intset-entries 4 zset-max-listpack-entries 2";
        assert_eq!(conn.cmd(settings).text(), "OK");
        listener.cmd("PSUBSCRIBE __keyspace@*");
        (conn, listener)
    });
    let (mut done, mut faults) = (Vec::new(), Vec::new());
    for (makers, case) in
        CASES.iter().flat_map(|(makers, cases)| cases.iter().map(move |&case| (*makers, case)))
    {
        for setup in setups(makers, case) {
            let named = |text: &str| {
                let name = |text: String, at: usize| {
                    text.replace(NAMES[at], &format!("{{{}}}/{}/", tags[at], done.len()))
                };
                (0..3).fold(text.to_owned(), name)
            };
            let [got, want] = sides.each_mut().map(|(conn, _)| {
                (run(conn, &named(&setup), &named(case)), pipeline(conn, &named(&inspection(case))))
            });
            if got != want {
                faults.push(format!("{setup};{case}\n   got {got:?}\n  want {want:?}"));
            }
            done.push(format!("{setup};{case}"));
        }
    }
    let [got, want] = sides.each_mut().map(|(conn, listener)| events(conn, listener, &tags));
    for channel in want.keys().chain(got.keys()).filter(|&key| got.get(key) != want.get(key)) {
        let case = &done[channel.split('/').nth(1).unwrap().parse::<usize>().unwrap()];
        faults.push(format!(
            "{case}: {channel} got {:?}, want {:?}",
            got.get(channel),
            want.get(channel)
        ));
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[test]
fn alone_they_act_as_on_one_node() {
    compare(Server::conn, |conn, setup, case| {
        pipeline(conn, setup);
        conn.cmd(case)
    });
}

#[test]
fn in_a_transaction_they_see_earlier_writes() {
    compare(Server::conn3, |conn, setup, case| {
        // The second time, it sees its own.
        pipeline(conn, &format!("MULTI;{setup};{case};{case};EXEC")).pop().unwrap()
    });
}

#[test]
fn in_a_script_they_act_as_on_one_node() {
    compare(Server::conn, |conn, setup, case| {
        pipeline(conn, setup);
        conn.cmd(&format!("EVAL \"return redis.pcall(unpack(ARGV))\" 0 {case}"))
    });
}

fn fill(conn: &mut Conn, command: &str, key: &str, count: usize) {
    let numbers: Vec<String> = (0..count).map(|number| number.to_string()).collect();
    let words = [command, key].into_iter().chain(numbers.iter().map(String::as_str));
    assert_eq!(conn.args(&words.map(str::as_bytes).collect::<Vec<_>>()).int(), count as i64);
}

#[test]
fn only_values_that_are_computed_with_count_against_the_limit() {
    let (up, keys) = three_nodes(&[&OPTIONS[..], &["--gather-max", "4kb"]].concat(), 1);
    let ([a, b, c], conn) = (keys.each_ref().map(|keys| &keys[0]), &mut up.conn());
    fill(conn, "RPUSH", a, 100_000);
    assert_eq!(conn.cmd(&format!("COPY {a} {b}")).int(), 1);
    assert_eq!(conn.cmd(&format!("RPOPLPUSH {a} {b}")).text(), "99999");
    assert_eq!(conn.cmd(&format!("LMPOP 2 {c} {a} LEFT")).items()[0].text(), *a);
    assert_eq!(conn.cmd(&format!("MSETNX {c} 1 {a} 1")).int(), 0);
    assert_eq!(conn.cmd(&format!("SORT {a} BY nosort LIMIT 5 2 GET x* STORE {b}")).int(), 2);
    fill(conn, "SADD", c, 50_000);
    let digest = conn.cmd(&format!("DEBUG DIGEST-VALUE {c}"));
    assert_eq!(conn.cmd(&format!("RENAME {c} {a}")).text(), "OK");
    assert_eq!(conn.cmd(&format!("DEBUG DIGEST-VALUE {a}")), digest);
    assert_eq!(conn.cmd(&format!("SMOVE {a} {c} 7")).int(), 1);
    let union = format!("SUNIONSTORE {b} {a} {c}");
    for refused in [conn.cmd(&union), exec(conn, &format!("DEL {b};{union}"))] {
        assert!(refused.text().contains("gather-max (4096 bytes)"), "{refused:?}");
    }
    assert_eq!(conn.cmd(&format!("LLEN {b}")).int(), 2);
    conn.cmd("CONFIG SET gather-max 64mb");
    assert_eq!(conn.cmd(&union).int(), 50_000);
    assert_eq!(conn.cmd(&format!("SCARD {b}")).int(), 50_000);
}

#[test]
fn a_value_that_cannot_move_stays() {
    let (up, keys) = three_nodes(&["--maxmemory", "24mb", "--maxmemory-policy", "noeviction"], 1);
    let ([a, b, _], conn) = (keys.each_ref().map(|keys| &keys[0]), &mut up.conn());
    pipeline(conn, &format!("SETRANGE {a} 2999999 x;SET {b} old"));
    let is_full = |number: u32| {
        conn.cmd(&format!("SETRANGE {{{b}}}{number} 999999 x")) != Value::Int(1_000_000)
    };
    assert!((0..40).any(is_full));
    let rename = format!("RENAME {a} {b}");
    let script = format!("EVAL \"return redis.call(unpack(ARGV))\" 0 {rename}");
    for refused in [conn.cmd(&rename), exec(conn, &rename), conn.cmd(&script)] {
        assert!(refused.text().contains("OOM"), "{refused:?}");
    }
    conn.cmd("CONFIG SET proto-max-bulk-len 1mb");
    assert!(conn.cmd(&rename).text().contains("proto-max-bulk-len (1048576 bytes)"));
    assert_eq!(conn.cmd(&format!("STRLEN {a}")).int(), 3_000_000);
    assert_eq!(conn.cmd(&format!("GET {b}")).text(), "old");
}

#[test]
fn sort_reads_many_keys_of_any_slots() {
    for nodes in ["1", "3"] {
        let up = Server::up(&[&OPTIONS[..], &["--nodes", nodes]].concat());
        let conn = &mut up.conn();
        fill(conn, "SADD", "ids", 1500);
        let weights: String = (0..1500).map(|id| format!(" w{id} -{id}")).collect();
        conn.cmd(&format!("MSET{weights}"));
        let sorted = conn.cmd("SORT ids BY w* LIMIT 1 2 GET w*");
        assert_eq!(sorted.items().iter().map(Value::text).collect::<Vec<_>>(), ["-1498", "-1497"]);
        // The pattern names a key that the transaction has written, in the same slot.
        let sorted = exec(conn, "DEL w1 w2 w3 w4;RPUSH {t} 1;SET {t}1 new;SORT {t} GET {t}*");
        assert_eq!(sorted.items()[3].items()[0].text(), "new");
    }
}
