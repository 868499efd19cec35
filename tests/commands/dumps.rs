//! Cases of DUMP and RESTORE, also to and from redis-server.

use super::{Cx, NOT_INT, Role, SYNTAX, Value, bulks, cases, oracle, simple};
use crate::util::{Conn, Server};

cases!(run_shared: there_and_back, times, uses, errors, exchange_with_redis_server, fields_that_expire, streams);

/// The payload of `hello` from redis-server 7.0.
const HELLO: &str = "\"\\x00\\x05hello\\n\\x00cr\\xdfve4 \\n\"";

fn there_and_back(cx: &mut Cx) {
    cx.ok("SET {p}a hello");
    cx.bytes("DUMP {p}a", b"\x00\x05hello\n\x00cr\xdfve4 \n");
    cx.nil("DUMP {p}nosuch");
    cx.ok(&format!("RESTORE {{p}}b 0 {HELLO}"));
    cx.bulk("GET {p}b", "hello");
    cx.int("TTL {p}b", -1);
    cx.int("RPUSH {p}l 1 2", 2);
    cx.error(&format!("RESTORE {{p}}l 0 {HELLO}"), "BUSYKEY Target key name already exists.");
    cx.expect("LRANGE {p}l 0 -1", bulks(&["1", "2"]));
    cx.ok(&format!("RESTORE {{p}}l 0 {HELLO} REPLACE"));
    cx.bulk("GET {p}l", "hello");
    if !oracle() {
        cx.bytes("LARDER DUMP {p}a 1000", b"\x00\x05hello\n\x00cr\xdfve4 \n");
        cx.nil("LARDER DUMP {p}nosuch 1");
        cx.error("LARDER DUMP {p}a 1", "TOOLARGE the value takes more memory than that");
        cx.error("LARDER DUMP {p}a x", NOT_INT);
        cx.arity("larder|dump", &["LARDER DUMP {p}a"]);
    }
}

fn times(cx: &mut Cx) {
    cx.ok(&format!("RESTORE {{p}}a 100000 {HELLO}"));
    cx.within("PTTL {p}a", 90_000..=100_000);
    cx.ok(&format!("RESTORE {{p}}a 4102444800123 {HELLO} ABSTTL REPLACE"));
    cx.int("PEXPIRETIME {p}a", 4_102_444_800_123);
    if !oracle() {
        // The greatest TTL means the latest time that fits into a request, as when a node copies the key to another.
        let latest = i64::MAX;
        cx.ok(&format!("RESTORE {{p}}a {latest} {HELLO} REPLACE"));
        cx.int("PEXPIRETIME {p}a", latest);
        cx.ok(&format!("RESTORE {{p}}a {latest} {HELLO} ABSTTL REPLACE"));
        cx.int("PEXPIRETIME {p}a", latest);
    }
    // A time in the past removes the key.
    cx.ok(&format!("RESTORE {{p}}a 1 {HELLO} absttl replace"));
    cx.int("EXISTS {p}a", 0);
}

fn uses(cx: &mut Cx) {
    cx.ok(&format!("RESTORE {{p}}a 0 {HELLO} IDLETIME 1000"));
    cx.within("OBJECT IDLETIME {p}a", 1000..=1010);
    cx.ok(&format!("RESTORE {{p}}b 0 {HELLO} FREQ 100"));
    cx.within("OBJECT IDLETIME {p}b", 0..=10);
    if cx.role == Role::Coordinator {
        return;
    }
    let own = cx.fresh(&["--maxmemory-policy", "allkeys-lfu"]);
    let mut conn = own.server().conn();
    assert_eq!(conn.cmd(&format!("RESTORE a 0 {HELLO} FREQ 100")), simple("OK"));
    let got = conn.cmd("OBJECT FREQ a");
    cx.check(got == Value::Int(100), "OBJECT FREQ a", got);
}

fn errors(cx: &mut Cx) {
    cx.errors(
        "ERR DUMP payload version or checksum are wrong",
        &[
            "RESTORE {p}a 0 x",
            "RESTORE {p}a 0 \"\"",
            "RESTORE {p}a 0 \"\\x00\\x05hello\\n\\x00cr\\xdfve4 x\"",
            "RESTORE {p}a 0 x IDLETIME 1 IDLETIME 2",
        ],
    );
    // The payload is an empty list.
    cx.error(
        "RESTORE {p}a 0 \"\\x01\\x05\\n\\x00\\xa0\\x97\\xdd\\xd2\\x17h\\xf3\\x0f\"",
        "ERR Bad data format",
    );
    cx.errors(
        SYNTAX,
        &[
            "RESTORE {p}a 0 x FOO",
            "RESTORE {p}a 0 x IDLETIME",
            "RESTORE {p}a 0 x IDLETIME 1 FREQ 2",
            "RESTORE {p}a 0 x FREQ 2 IDLETIME 1",
        ],
    );
    cx.errors(
        NOT_INT,
        &["RESTORE {p}a x x", "RESTORE {p}a 0 x IDLETIME x", "RESTORE {p}a 0 x FREQ x"],
    );
    cx.error("RESTORE {p}a -1 x", "ERR Invalid TTL value, must be >= 0");
    cx.error("RESTORE {p}a 0 x IDLETIME -1", "ERR Invalid IDLETIME value, must be >= 0");
    cx.errors(
        "ERR Invalid FREQ value, must be >= 0 and <= 255",
        &["RESTORE {p}a 0 x FREQ -1", "RESTORE {p}a 0 x FREQ 256"],
    );
    cx.int("EXISTS {p}a", 0);
    cx.arity("dump", &["DUMP", "DUMP a b"]);
    cx.arity("restore", &["RESTORE a 0"]);
}

/// Returns requests that create a value of each type and size with the key `k`.
fn values() -> Vec<Vec<Vec<u8>>> {
    let request = |command: &str, elements: Vec<String>| {
        let words = [command.to_owned(), "k".to_owned()].into_iter().chain(elements);
        words.map(String::into_bytes).collect::<Vec<_>>()
    };
    let mut values = vec![
        request("SET", vec!["text".into()]),
        request("SET", vec!["-300".into()]),
        request("SET", vec!["ab".repeat(50_000)]),
        request("RPUSH", vec!["x".repeat(100_000), "y".into()]),
        request("ZADD", ["-inf", "a", "inf", "b", "2.5", "c"].map(String::from).into()),
    ];
    for count in [1, 20, 1000, 5000] {
        let numbers = || 0..count;
        let name = |n: u32| format!("element:{}", n.wrapping_mul(2_654_435_761));
        values.extend([
            request("RPUSH", numbers().map(name).collect()),
            request("RPUSH", numbers().map(|n| (n * n).to_string()).collect()),
            request("SADD", numbers().map(name).collect()),
            request("SADD", numbers().map(|n| (i64::from(n) * -70_000).to_string()).collect()),
            request("HSET", numbers().flat_map(|n| [name(n), n.to_string()]).collect()),
            request("ZADD", numbers().flat_map(|n| [format!("{}.25", n % 77), name(n)]).collect()),
        ]);
    }
    values
}

/// Copies a value from one server to another and back, and compares it on both.
fn exchange(here: &mut Conn, there: &mut Conn, key: &[u8], make: &[Vec<u8>]) -> Result<(), String> {
    let copy = &[key, b"2"].concat()[..];
    for conn in [&mut *here, &mut *there] {
        conn.args(&[b"DEL", key]);
        conn.args(&[b"DEL", copy]);
    }
    let mut words: Vec<&[u8]> = make.iter().map(Vec::as_slice).collect();
    words[1] = key;
    here.args(&words);
    let send = |from: &mut Conn, to: &mut Conn, to_key: &[u8]| {
        let Value::Bulk(payload) = from.args(&[b"DUMP", key]) else { return Err("no DUMP".into()) };
        match to.args(&[b"RESTORE", to_key, b"0", &payload]) {
            Value::Simple(_) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    };
    send(here, there, key)?;
    send(there, here, copy)?;
    let mut digest = |key: &[u8]| here.args(&[b"DEBUG", b"DIGEST-VALUE", key]);
    if digest(key) != digest(copy) {
        return Err("not the same".into());
    }
    let mut encoding = |key: &[u8]| here.args(&[b"OBJECT", b"ENCODING", key]);
    let (before, after) = (encoding(key), encoding(copy));
    if before == after { Ok(()) } else { Err(format!("{before:?} became {after:?}")) }
}

fn exchange_with_redis_server(cx: &mut Cx) {
    let redis = Server::redis(&[]);
    let (mut theirs, mut ours) = (redis.conn(), cx.connect());
    let key = cx.key("{t}k").into_bytes();
    for make in values() {
        let what = format!("{} of {}", String::from_utf8_lossy(&make[0]), make.len() - 2);
        let there = exchange(&mut ours, &mut theirs, &key, &make);
        let here = exchange(&mut theirs, &mut ours, &key, &make);
        for (result, way) in [(there, "there and back"), (here, "here and back")] {
            if let Err(error) = result {
                cx.fail(&format!("{what}, {way}"), error, "the same");
            }
        }
    }
}

/// Streams with groups, one of which has a deleted entry as pending.
fn streams(cx: &mut Cx) {
    let redis = Server::redis(&[]);
    let (mut theirs, mut ours) = (redis.conn(), cx.connect());
    let key = cx.key("{t}s");
    let lines = [
        "XADD KEY 5-5 a 1 b text",
        "XADD KEY 6-1 a 2 b text",
        "XADD KEY 6-2 other -70000 \"\" \"\"",
        "XGROUP CREATE KEY g 0",
        "XGROUP CREATE KEY empty $",
        "XREADGROUP GROUP g one COUNT 2 STREAMS KEY >",
        "XREADGROUP GROUP g two STREAMS KEY >",
        "XGROUP CREATECONSUMER KEY g three",
        "XDEL KEY 6-1",
    ];
    let shows = [
        "XRANGE KEY - +",
        "XREVRANGE KEY + -",
        "XINFO GROUPS KEY",
        "XPENDING KEY g",
        "XPENDING KEY g - + 10",
        "XLEN KEY",
    ];
    for (from, to) in [(true, false), (false, true)] {
        let mut pick = |is_ours: bool, line: &str| {
            let conn = if is_ours { &mut ours } else { &mut theirs };
            conn.cmd(&line.replace("KEY", &key))
        };
        for is_ours in [from, to] {
            pick(is_ours, "DEL KEY");
        }
        for line in lines {
            pick(from, line);
        }
        for number in 0..300 {
            pick(from, &format!("XADD KEY 7-{number} number {number} text {}", "x".repeat(number)));
        }
        let Value::Bulk(payload) = pick(from, "DUMP KEY") else { panic!("no payload") };
        let conn = if to { &mut ours } else { &mut theirs };
        let got = conn.args(&[b"RESTORE", key.as_bytes(), b"0", &payload]);
        cx.check(got == simple("OK"), "RESTORE", got);
        for line in shows {
            let shown = [true, false].map(|is_ours| {
                let conn = if is_ours { &mut ours } else { &mut theirs };
                let text = format!("{:?}", conn.cmd(&line.replace("KEY", &key)));
                // Compare the lengths only roughly: these replies contain the time since the delivery.
                if line.contains("10") || line.contains("INFO") {
                    text.len() / 100
                } else {
                    text.len()
                }
            });
            cx.check(shown[0] == shown[1] || cx.proto == 3, line, shown);
        }
    }
}

fn fields_that_expire(cx: &mut Cx) {
    cx.int("HSET {t}a x 1 y 2", 2);
    cx.expect("HPEXPIREAT {t}a 4102444800123 FIELDS 1 x", super::array([Value::Int(1)]));
    let Value::Bulk(payload) = cx.get("DUMP {t}a") else { panic!("a payload") };
    let copy = cx.key("{t}b").into_bytes();
    let got = cx.conn.args(&[b"RESTORE", &copy, b"0", &payload]);
    cx.check(got == simple("OK"), "RESTORE", got);
    cx.expect(
        "HPEXPIRETIME {t}b FIELDS 2 x y",
        super::array([Value::Int(4_102_444_800_123), Value::Int(-1)]),
    );
}
