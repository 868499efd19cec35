//! Cases of sets.

use super::{Cx, NOT_INT, SYNTAX, Value, WRONG_TYPE, array, bulks, cases, oracle};

cases!(run_shared: members, moves, random_members, scans, algebra, stored_algebra, cardinality, encodings, large_sets, pipelines_on_a_large_set);

fn members(cx: &mut Cx) {
    cx.int("SADD {p}a 1 2 3 2", 3);
    cx.int("SADD {p}a 3 4", 1);
    cx.int("SCARD {p}a", 4);
    cx.unordered("SMEMBERS {p}a", &["1", "2", "3", "4"]);
    cx.int("SISMEMBER {p}a 1", 1);
    cx.int("SISMEMBER {p}a 9", 0);
    cx.int("SISMEMBER {p}nosuch 9", 0);
    cx.expect("SMISMEMBER {p}a 1 9 2", array([Value::Int(1), Value::Int(0), Value::Int(1)]));
    cx.expect("SMISMEMBER {p}nosuch 1", array([Value::Int(0)]));
    cx.int("SREM {p}a 1 9 2", 2);
    cx.int("SREM {p}a 3 4", 2);
    cx.int("EXISTS {p}a", 0);
    cx.int("SREM {p}a 1", 0);
    cx.int("SCARD {p}a", 0);
    cx.unordered("SMEMBERS {p}a", &[]);
    cx.ok("SET {p}s x");
    cx.errors(
        WRONG_TYPE,
        &[
            "SADD {p}s 1",
            "SREM {p}s 1",
            "SCARD {p}s",
            "SMEMBERS {p}s",
            "SISMEMBER {p}s 1",
            "SPOP {p}s",
        ],
    );
    cx.arity("sadd", &["SADD", "SADD {p}a"]);
}

fn moves(cx: &mut Cx) {
    cx.int("SADD {t}a 1 2", 2);
    cx.int("SMOVE {t}a {t}b 1", 1);
    cx.int("SMOVE {t}a {t}b 1", 0);
    cx.int("SMOVE {t}nosuch {t}b 1", 0);
    cx.int("SMOVE {t}a {t}a 2", 1);
    cx.int("SMOVE {t}a {t}b 2", 1);
    cx.int("EXISTS {t}a", 0);
    cx.unordered("SMEMBERS {t}b", &["1", "2"]);
    cx.ok("SET {t}s x");
    cx.errors(WRONG_TYPE, &["SMOVE {t}b {t}s 1", "SMOVE {t}s {t}b 1"]);
    cx.int("SCARD {t}b", 2);
}

fn random_members(cx: &mut Cx) {
    cx.int("SADD {p}a 1 2 3", 3);
    cx.unordered("SRANDMEMBER {p}a 9", &["1", "2", "3"]);
    cx.expect("SRANDMEMBER {p}a 0", array([]));
    for count in [2, -5] {
        let reply = cx.get(&format!("SRANDMEMBER {{p}}a {count}"));
        let found = reply.items();
        let mut names: Vec<String> = found.iter().map(Value::text).collect();
        let known = names.iter().all(|name| ["1", "2", "3"].contains(&name.as_str()));
        names.sort();
        names.dedup();
        let differ = count < 0 || names.len() == 2;
        cx.check(found.len() as i32 == i32::abs(count) && known && differ, "SRANDMEMBER", reply);
    }
    if !oracle() {
        // The reply would have more than 3 GB.
        cx.int(&format!("SADD {{p}}long {}", "x".repeat(200)), 1);
        cx.error("SRANDMEMBER {p}long -16777216", "ERR value is out of range");
    }
    let one = cx.get("SRANDMEMBER {p}a");
    cx.check(["1", "2", "3"].contains(&one.text().as_str()), "SRANDMEMBER", one);
    cx.nil("SRANDMEMBER {p}nosuch");
    cx.expect("SRANDMEMBER {p}nosuch 3", array([]));
    cx.error("SRANDMEMBER {p}a x", NOT_INT);
    cx.errors(SYNTAX, &["SRANDMEMBER {p}a 1 2", "SPOP {p}a 1 2"]);
    let popped = cx.get("SPOP {p}a").text();
    cx.int(&format!("SISMEMBER {{p}}a {popped}"), 0);
    let count = cx.get("SPOP {p}a 1").items().len();
    cx.check(count == 1, "SPOP of one", count);
    cx.int("SCARD {p}a", 1);
    let count = cx.get("SPOP {p}a 9").items().len();
    cx.check(count == 1, "SPOP of all", count);
    cx.int("EXISTS {p}a", 0);
    cx.nil("SPOP {p}a");
    cx.unordered("SPOP {p}a 3", &[]);
    cx.errors("ERR value is out of range, must be positive", &["SPOP {p}a -1", "SPOP {p}a x"]);
}

fn scans(cx: &mut Cx) {
    cx.int("SADD {p}a one two three", 3);
    let scan = |cx: &mut Cx, line: &str| {
        let reply = cx.get(line);
        let mut found: Vec<String> = reply.items()[1].items().iter().map(Value::text).collect();
        found.sort();
        (reply.items()[0].text(), found.join(" "))
    };
    let all = scan(cx, "SSCAN {p}a 0");
    cx.check(all == ("0".into(), "one three two".into()), "SSCAN", all.clone());
    let some = scan(cx, "SSCAN {p}a 0 MATCH t* COUNT 100");
    cx.check(some == ("0".into(), "three two".into()), "SSCAN MATCH", some.clone());
    let none = scan(cx, "SSCAN {p}nosuch 0");
    cx.check(none == ("0".into(), String::new()), "SSCAN of nothing", none.clone());
    cx.error("SSCAN {p}a x", "ERR invalid cursor");
    cx.errors(SYNTAX, &["SSCAN {p}a 0 FOO 1", "SSCAN {p}a 0 COUNT 0", "SSCAN {p}a 0 MATCH"]);
    cx.error("SSCAN {p}a 0 COUNT x", NOT_INT);
}

/// With a coordinator, the keys are on several nodes.
fn algebra(cx: &mut Cx) {
    cx.int("SADD {p}a 1 2 3 4", 4);
    cx.int("SADD {p}b 2 3 5", 3);
    cx.int("SADD {p}c 3 6", 2);
    cx.unordered("SINTER {p}a {p}b", &["2", "3"]);
    cx.unordered("SINTER {p}a {p}b {p}c", &["3"]);
    cx.unordered("SINTER {p}a {p}nosuch", &[]);
    cx.unordered("SUNION {p}a {p}b {p}c {p}nosuch", &["1", "2", "3", "4", "5", "6"]);
    cx.unordered("SDIFF {p}a {p}b {p}c", &["1", "4"]);
    cx.unordered("SDIFF {p}nosuch {p}a", &[]);
    cx.unordered("SDIFF {p}a", &["1", "2", "3", "4"]);
    // Many small sets are removed from a copy of the first one.
    cx.int("SADD {p}d 1", 1);
    cx.int("SADD {p}e 4", 1);
    cx.unordered("SDIFF {p}a {p}d {p}nosuch {p}d {p}e {p}d {p}d {p}e", &["2", "3"]);
    cx.unordered("SDIFF {p}a {p}d {p}d {p}d {p}b {p}d {p}d {p}e {p}e {p}e", &[]);
    // Repeated keys.
    let (a, b) = ([" {p}a"; 20].concat(), [" {p}b"; 20].concat());
    cx.unordered(&format!("SINTER{a}{b}"), &["2", "3"]);
    cx.unordered(&format!("SINTER{a}{b} {{p}}nosuch"), &[]);
    cx.unordered(&format!("SUNION{b} {{p}}c"), &["2", "3", "5", "6"]);
    cx.unordered(&format!("SDIFF {{p}}a{b}"), &["1", "4"]);
    cx.unordered(&format!("SDIFF {{p}}a{b} {{p}}a"), &[]);
    cx.int(&format!("SINTERCARD 40{a}{b}"), 2);
    cx.ok("SET {p}s x");
    cx.errors(WRONG_TYPE, &["SINTER {p}a {p}s", "SUNION {p}a {p}s {p}b", "SDIFF {p}s {p}a {p}b"]);
    cx.arity("sinter", &["SINTER"]);
}

fn stored_algebra(cx: &mut Cx) {
    cx.int("SADD {t}a 1 2 3 4", 4);
    cx.int("SADD {t}b 2 3 5", 3);
    cx.ok("SET {t}d x EX 100");
    cx.int("SINTERSTORE {t}d {t}a {t}b", 2);
    cx.unordered("SMEMBERS {t}d", &["2", "3"]);
    cx.int("TTL {t}d", -1);
    cx.int("SUNIONSTORE {t}d {t}d {t}b", 3);
    cx.int("SDIFFSTORE {t}a {t}a {t}b", 2);
    cx.unordered("SMEMBERS {t}a", &["1", "4"]);
    cx.int("SINTERSTORE {t}d {t}a {t}b", 0);
    cx.int("EXISTS {t}d", 0);
}

fn cardinality(cx: &mut Cx) {
    cx.int("SADD {p}a 1 2 3 4", 4);
    cx.int("SADD {p}b 2 3 4 5", 4);
    cx.int("SINTERCARD 2 {p}a {p}b", 3);
    cx.int("SINTERCARD 2 {p}a {p}b LIMIT 2", 2);
    cx.int("SINTERCARD 2 {p}a {p}b LIMIT 0", 3);
    cx.int("SINTERCARD 2 {p}a {p}b LIMIT 2 LIMIT 1", 1);
    cx.errors(SYNTAX, &["SINTERCARD 1 {p}a LIMIT", "SINTERCARD 1 {p}a LIMIT 2 LIMIT"]);
    cx.int("SINTERCARD 1 {p}nosuch", 0);
    cx.errors("ERR numkeys should be greater than 0", &["SINTERCARD 0 {p}a", "SINTERCARD x {p}a"]);
    cx.error("SINTERCARD 5 {p}a", "ERR Number of keys can't be greater than number of args");
    cx.error("SINTERCARD 1 {p}a LIMIT -1", "ERR LIMIT can't be negative");
    cx.error("SINTERCARD 1 {p}a FOO", SYNTAX);
}

fn encodings(cx: &mut Cx) {
    cx.int("SADD {p}a 1 2 3", 3);
    cx.bulk("OBJECT ENCODING {p}a", "intset");
    cx.int("SADD {p}a x", 1);
    cx.bulk("OBJECT ENCODING {p}a", "hashtable");
    cx.int("SREM {p}a x", 1);
    cx.bulk("OBJECT ENCODING {p}a", "hashtable");
    let many: Vec<String> = (0..513).map(|number| number.to_string()).collect();
    cx.int(&format!("SADD {{p}}b {}", many[..512].join(" ")), 512);
    cx.bulk("OBJECT ENCODING {p}b", "intset");
    cx.int("SADD {p}b 512", 1);
    cx.bulk("OBJECT ENCODING {p}b", "hashtable");
}

fn large_sets(cx: &mut Cx) {
    let members: Vec<String> = (0..3000).map(|number| format!("member:{number:06}")).collect();
    for chunk in members.chunks(500) {
        cx.int(&format!("SADD {{t}}a {}", chunk.join(" ")), 500);
    }
    let (mut cursor, mut seen) = ("0".to_owned(), Vec::new());
    loop {
        let reply = cx.get(&format!("SSCAN {{t}}a {cursor} COUNT 100"));
        seen.extend(reply.items()[1].items().iter().map(Value::text));
        cursor = reply.items()[0].text();
        if cursor == "0" {
            break;
        }
    }
    seen.sort();
    seen.dedup();
    cx.check(seen == members, "SSCAN of a large set", seen.len());
    cx.int("COPY {t}a {t}b", 1);
    cx.int(&format!("SREM {{t}}a {}", members[..2999].join(" ")), 2999);
    cx.expect("SRANDMEMBER {t}a 5", bulks(&["member:002999"]));
    cx.int("SDIFFSTORE {t}c {t}b {t}a", 2999);
    let count = cx.get("SPOP {t}c 2998").items().len();
    cx.check(count == 2998, "SPOP of many", count);
    cx.int("SCARD {t}c", 1);
}

/// A node prefetches for requests on one key if it has some megabytes, also for those that name no member.
fn pipelines_on_a_large_set(cx: &mut Cx) {
    let member = |number: usize| format!("{number:0>500}");
    for first in (0..12_000).step_by(100) {
        let members: Vec<String> = (first..first + 100).map(member).collect();
        cx.int(&format!("SADD {{p}}a {}", members.join(" ")), 100);
    }
    let asked = |number| format!("SISMEMBER {{p}}a {}\r\n", member(number));
    let requests = (11_990..12_010).map(asked).collect::<String>() + &"SCARD {p}a\r\n".repeat(40);
    cx.conn.send_raw(cx.key(&requests).as_bytes());
    let got: Vec<i64> = (0..60).map(|_| cx.conn.read().int()).collect();
    cx.check(got == [&[1; 10][..], &[0; 10], &[12_000; 40]].concat(), "SISMEMBER", got);
    cx.int("DEL {p}a", 1);
}
