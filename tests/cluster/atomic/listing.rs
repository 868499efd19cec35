//! SCAN and RANDOMKEY across nodes.

use super::{exec, three_nodes};
use crate::util::{Conn, Server, Value, ok};
use std::collections::BTreeSet;

fn store(conn: &mut Conn, prefix: &str, count: usize) {
    let pairs: String = (0..count).map(|number| format!(" {prefix}{number} v")).collect();
    assert_eq!(conn.cmd(&format!("MSET{pairs}")), ok());
}

/// Returns the cursor and the number of keys in a reply to SCAN.
fn scanned(reply: &Value) -> (String, usize) {
    (reply.items()[0].text(), reply.items()[1].items().len())
}

#[test]
fn scan_goes_on_until_its_count_is_spent() {
    const SCAN: &str = "SCAN 0 MATCH c:* COUNT 1000000";
    let cluster = Server::up(&[]);
    for server in [&cluster, &Server::up(&["--fixed"]), &Server::node(&[])] {
        let conn = &mut server.conn();
        store(conn, "c:", 100);
        store(conn, &format!("{}:", "long".repeat(1000)), 1000);
        assert_eq!(scanned(&conn.cmd(SCAN)), ("0".to_owned(), 100));
        assert_eq!(scanned(&conn.cmd("SCAN 0 COUNT 2000")), ("0".to_owned(), 1100));
        let (cursor, keys) = scanned(&conn.cmd("SCAN 0 COUNT 500"));
        assert!(cursor != "0" && (500..600).contains(&keys), "{cursor} {keys}");
    }
    let conn = &mut cluster.conn();
    assert_eq!(
        scanned(&exec(conn, &format!("SET c:new v;{SCAN}")).items()[1]),
        ("0".to_owned(), 101)
    );
    let script = "redis.call('SET', 'c:newer', 1)
        local keys = redis.call('SCAN', 0, 'MATCH', 'c:*', 'COUNT', 1000000)[2] return redis.call('DEL', unpack(keys))";
    assert_eq!(conn.cmd(&format!("EVAL \"{script}\" 0")).int(), 102);
    assert_eq!(conn.cmd("SCAN 0 COUNT 0").text(), "ERR syntax error");
}

#[test]
fn randomkey_draws_from_drafts_and_stored_keys() {
    let (up, _) = three_nodes(&[], 1);
    let conn = &mut up.conn();
    let mut draw = |keys, first: &str| -> BTreeSet<String> {
        conn.cmd("FLUSHALL");
        store(conn, "k", keys);
        let script = format!(
            "{first} local all = {{}} for i = 1, 100 do all[i] = redis.call('RANDOMKEY') or '' end return all"
        );
        conn.cmd(&format!("EVAL \"{script}\" 0")).items().iter().map(Value::text).collect()
    };
    let delete = |from| format!("for i = {from}, 599 do redis.call('DEL', 'k' .. i) end");
    assert_eq!(
        Vec::from_iter(draw(2, "redis.call('DEL', 'k0') redis.call('SET', 'new', 1)")),
        ["k1", "new"]
    );
    assert_eq!(Vec::from_iter(draw(600, &delete(1))), ["k0"]);
    assert_eq!(Vec::from_iter(draw(600, &delete(0))), [""]);
    assert_eq!(
        Vec::from_iter(draw(9, "redis.call('FLUSHDB') redis.call('SET', 'new', 1)")),
        ["new"]
    );
}

/// Listing these keys would copy their names, 40 MB.
#[test]
fn randomkey_does_not_list_all_keys() {
    let (up, keys) = three_nodes(&[], 1);
    let conn = &mut up.conn();
    (0..40).for_each(|batch| store(conn, &format!("{batch}:{}", "k".repeat(2000)), 500));
    let time = |conn: &mut Conn, call: &str| {
        let script = format!(
            "for _, key in ipairs(KEYS) do redis.call('SET', key, 1) end for i = 1, 60 do redis.call({call}) end"
        );
        let (line, began) =
            (format!("EVAL \"{script}\" 3 {}", keys.concat().join(" ")), up.cpu_ticks());
        assert_eq!(conn.cmd(&line), Value::Null);
        up.cpu_ticks() - began
    };
    let (drawing, listing) = (time(conn, "'RANDOMKEY'"), time(conn, "'KEYS', '*none'"));
    assert!(3 * drawing < listing, "{drawing} and {listing} ticks");
}

#[test]
fn a_scan_that_goes_on_in_other_transactions_misses_no_written_key() {
    let up = Server::up(&[]);
    let (conn, mut cursor, mut seen) = (&mut up.conn(), "0".to_owned(), BTreeSet::new());
    store(conn, "{one-slot}", 100);
    let keys: String = (0..100).map(|number| format!(" {{one-slot}}{number} w")).collect();
    loop {
        let write = if cursor == "0" { format!("MSET{keys}") } else { "PING".to_owned() };
        let replies = exec(conn, &format!("{write};SCAN {cursor} COUNT 10"));
        let [next, found] = replies.items()[1].items() else { panic!("{replies:?}") };
        seen.extend(found.items().iter().map(Value::text));
        cursor = next.text();
        if cursor == "0" {
            break;
        }
    }
    assert_eq!(seen.len(), 100);
}
