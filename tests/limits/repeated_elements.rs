//! Collections whose elements repeat, or were selected by a scan, and results that take more memory than their elements.

use crate::util::{Conn, EVENTUALLY, Server, Value, ok};
use std::collections::HashSet;
use std::time::Duration;

/// Returns the numbers below `count`, each between two texts.
fn numbers(count: usize, before: &str, after: &str) -> String {
    (0..count).map(|number| format!("{before}{number}{after}")).collect()
}

/// Sends a request that is too long for a line.
fn long(conn: &mut Conn, line: &str) -> Value {
    conn.args(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>())
}

/// What a scan returns has similar hashes. Previously, most of it was never drawn, so these commands did not end.
#[test]
fn elements_that_a_scan_has_selected_are_drawn() {
    let node = Server::node(&[]);
    let mut conn = node.conn();
    for (add, scan, after, draws) in [
        ("SADD", "SSCAN", "", &["SRANDMEMBER part 300", "SPOP part 900"][..]),
        ("HSET", "HSCAN", " v", &["HRANDFIELD part 300"]),
    ] {
        conn.cmd("FLUSHALL");
        long(&mut conn, &format!("{add} all{}", numbers(50_000, " m", after)));
        let page = conn.cmd(&format!("{scan} all 0 COUNT 1000"));
        let page: Vec<String> = page.items()[1].items().iter().map(Value::text).collect();
        long(&mut conn, &format!("{add} part {}", page.join(" ")));
        for line in draws {
            conn.send(line);
            let drawn = conn.try_read(EVENTUALLY).expect(line);
            let distinct: HashSet<String> = drawn.items().iter().map(Value::text).collect();
            assert!(line.ends_with(&format!(" {}", distinct.len())), "{line}: {}", distinct.len());
        }
    }
}

/// Previously, the weight was copied for each element.
#[test]
#[cfg(target_os = "linux")]
fn a_long_weight_takes_memory_once() {
    let node = Server::node(&[]);
    let mut conn = node.conn();
    conn.cmd("SETRANGE weight:a 499999 x");
    conn.cmd("SETRANGE weight:b 499998 x");
    long(&mut conn, &format!("RPUSH list{} c", " b a".repeat(300)));
    let sorted = conn.cmd("SORT list BY weight:* ALPHA");
    let sorted: String = sorted.items().iter().map(Value::text).collect();
    assert_eq!(sorted, format!("c{}{}", "a".repeat(300), "b".repeat(300)));
    check_peak(&node);
}

/// Previously, each reply kept the whole string, so each write copied it.
#[test]
#[cfg(target_os = "linux")]
fn a_part_of_a_string_does_not_keep_the_rest() {
    let node = Server::node(&[]);
    let mut conn = node.conn();
    conn.cmd("SETRANGE log 9999999 x");
    conn.cmd("MULTI");
    (0..30).for_each(|_| drop([conn.cmd("APPEND log x"), conn.cmd("GETRANGE log -65536 -1")]));
    assert_eq!(conn.cmd("EXEC").items().len(), 60);
    check_peak(&node);
}

/// Checks that a server has never taken 150 MB.
#[cfg(target_os = "linux")]
fn check_peak(server: &Server) {
    assert!(server.peak_mb() < 150, "{} MB", server.peak_mb());
}

/// Previously, HRANDFIELD gave up after a hundred draws.
#[test]
fn a_field_is_drawn_among_many_that_have_expired() {
    let node = Server::node(&["--enable-debug-command", "yes"]);
    let mut conn = node.conn();
    assert_eq!(conn.cmd("DEBUG SET-ACTIVE-EXPIRE 0"), ok());
    long(&mut conn, &format!("HSET hash stays v{}", numbers(50_000, " f", " v")));
    long(&mut conn, &format!("HPEXPIRE hash 1 FIELDS 50000{}", numbers(50_000, " f", "")));
    std::thread::sleep(Duration::from_millis(10));
    assert_eq!(conn.cmd("HRANDFIELD hash").text(), "stays");
    assert_eq!(conn.cmd("HRANDFIELD hash -3").items(), vec![Value::Bulk("stays".into()); 3]);
}

#[test]
fn an_entry_is_not_claimed_any_number_of_times() {
    let node = Server::node(&[]);
    let mut conn = node.conn();
    conn.args(&[b"XADD", b"s", b"1-1", b"f", &vec![b'x'; 1 << 20]]);
    assert_eq!(conn.cmd("XGROUP CREATE s g 0"), ok());
    let claim = |times| format!("XCLAIM s g c 0{} FORCE", " 1-1".repeat(times));
    assert!(conn.cmd(&claim(1100)) == Value::Error("ERR the reply would be too large".into()));
    assert_eq!(conn.cmd("XPENDING s g").items()[0], Value::Int(0));
    assert_eq!(conn.cmd(&claim(2)).items().len(), 2);
}

/// Previously, room was made for the bytes of the members only.
#[test]
fn a_stored_result_does_not_exceed_the_memory_limit() {
    let node = Server::node(&["--maxmemory-policy", "noeviction"]);
    let mut conn = node.conn();
    let used = |conn: &mut Conn| {
        let info = conn.cmd("INFO memory").text();
        let used = info.lines().find_map(|line| line.strip_prefix("used_memory:"));
        used.unwrap().parse::<i64>().unwrap()
    };
    long(&mut conn, &format!("SADD set{}", numbers(100_000, " ", "")));
    long(&mut conn, &format!("ZADD zset{}", numbers(100_000, " 1 ", "")));
    for line in ["SUNIONSTORE to set", "ZUNIONSTORE to 1 set", "ZRANGESTORE to zset 0 -1"] {
        assert_eq!(conn.cmd("CONFIG SET maxmemory 0"), ok());
        assert_eq!(conn.cmd(line), Value::Int(100_000));
        let bytes = conn.cmd("MEMORY USAGE to SAMPLES 0").int();
        conn.cmd("DEL to");
        let limit = used(&mut conn) + bytes * 9 / 10;
        assert_eq!(conn.cmd(&format!("CONFIG SET maxmemory {limit}")), ok());
        let refused = conn.cmd(line);
        assert!(matches!(&refused, Value::Error(text) if text.starts_with("OOM")), "{line}");
    }
}

/// Previously, each entry had the names, so that a stream of some megabytes could be too large to move.
#[test]
fn the_dump_of_a_stream_shares_the_names_of_fields() {
    let node = Server::node(&[]);
    let (mut conn, name) = (node.conn(), "n".repeat(1000));
    (1..=300).for_each(|id| drop(conn.cmd(&format!("XADD s {id}-0 {name} {id}"))));
    let Value::Bulk(payload) = conn.cmd("DUMP s") else { panic!("no payload") };
    assert!(payload.len() < 20_000, "{}", payload.len());
    assert_eq!(conn.args(&[b"RESTORE", b"copy", b"0", &payload]), ok());
    assert!(conn.cmd("XRANGE copy - +") == conn.cmd("XRANGE s - +"));
}
