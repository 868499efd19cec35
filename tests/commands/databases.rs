//! Cases of MOVE and SWAPDB.

use super::{Cx, NOT_INT, array, bulks, cases, simple};

cases!(run_private: moving, swapping, waiting_for_a_swap, watching);

fn moving(cx: &mut Cx) {
    cx.ok("FLUSHALL");
    cx.int("RPUSH {p}l 1 2", 2);
    cx.ok("SET {p}s x EX 100");
    cx.int("MOVE {p}l 1", 1);
    cx.int("MOVE {p}s 1", 1);
    cx.int("MOVE {p}s 1", 0);
    cx.int("EXISTS {p}l {p}s", 0);
    cx.ok("SET {p}s y");
    cx.int("MOVE {p}s 1", 0);
    cx.ok("SELECT 1");
    cx.expect("LRANGE {p}l 0 -1", bulks(&["1", "2"]));
    cx.bulk("GET {p}s", "x");
    cx.within("TTL {p}s", 90..=100);
    cx.int("DBSIZE", 2);
    cx.ok("SELECT 0");
    cx.int("DBSIZE", 1);
    cx.error("MOVE {p}s 0", "ERR source and destination objects are the same");
    cx.errors("ERR DB index is out of range", &["MOVE {p}s 16", "MOVE {p}s -1"]);
    cx.error("MOVE {p}s x", NOT_INT);
    cx.arity("move", &["MOVE a", "MOVE a 1 2"]);
}

fn swapping(cx: &mut Cx) {
    cx.ok("FLUSHALL");
    cx.ok("MSET {p}a 0 {p}b 0 {p}c 0");
    cx.ok("SELECT 3");
    cx.ok("SET {p}a 3 EX 100");
    cx.ok("SWAPDB 0 3");
    cx.bulk("GET {p}a", "0");
    cx.int("DBSIZE", 3);
    cx.ok("SELECT 0");
    cx.bulk("GET {p}a", "3");
    cx.within("TTL {p}a", 90..=100);
    cx.int("EXISTS {p}b {p}c", 0);
    cx.ok("SWAPDB 0 0");
    cx.ok("SWAPDB 3 0");
    cx.ok("FLUSHDB");
    cx.ok("SWAPDB 0 3");
    cx.bulk("GET {p}a", "3");
    cx.ok("SELECT 3");
    cx.int("DBSIZE", 0);
    cx.error("SWAPDB x 1", "ERR invalid first DB index");
    cx.errors("ERR invalid second DB index", &["SWAPDB 0 x", "SWAPDB 0 99999999999"]);
    cx.errors("ERR DB index is out of range", &["SWAPDB 0 16", "SWAPDB -1 0"]);
    cx.arity("swapdb", &["SWAPDB 0", "SWAPDB 0 1 2"]);
}

fn waiting_for_a_swap(cx: &mut Cx) {
    let line = cx.key("BLPOP {p}l 10");
    let mut other = cx.connect();
    cx.conn.send(&line);
    assert_eq!(other.cmd("SELECT 2"), simple("OK"));
    assert_eq!(other.cmd(&cx.key("RPUSH {p}l x")), super::Value::Int(1));
    let waits = |conn: &mut crate::util::Conn| conn.cmd("CLIENT LIST").text().contains("cmd=blpop");
    crate::util::wait_for("it waits", || waits(&mut other));
    assert_eq!(other.cmd("SWAPDB 0 2"), simple("OK"));
    let got = cx.conn.read();
    let want = cx.translate(bulks(&["{p}l", "x"]));
    cx.check(got == want, "SWAPDB 0 2", got);
}

/// SWAPDB may replace a watched key, and FLUSHDB does not end the watch.
fn watching(cx: &mut Cx) {
    cx.ok("FLUSHALL");
    let mut other = cx.connect();
    for (lines, executes) in [
        (&["SELECT 2", "SET {p}a 1", "SWAPDB 0 2"][..], false),
        (&["SELECT 0", "SWAPDB 0 2"], false),
        (&["SWAPDB 0 3"], true),
        (&["SWAPDB 0 3", "SET {p}a 1"], false),
        (&["DEL {p}a", "SET {p}b 1", "SELECT 1", "SET {p}b 1"], false),
        (&["SELECT 0", "FLUSHDB"], true),
        (&["SET {p}b 1", "FLUSHDB", "SET {p}a 1"], false),
    ] {
        cx.ok("WATCH {p}a");
        for line in lines {
            other.cmd(&cx.key(line));
        }
        cx.ok("MULTI");
        cx.expect("PING", simple("QUEUED"));
        let got = cx.get("EXEC") == array([simple("PONG")]);
        cx.check(got == executes, &lines.join(", "), got);
    }
}
