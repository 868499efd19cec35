//! Cases of hashes, with fields that expire.

use super::{Cx, NOT_FLOAT, NOT_INT, SYNTAX, Value, WRONG_TYPE, array, bulk, bulks, cases, oracle};
use std::time::Duration;

cases!(run_shared: fields, numbers, random_fields, scans, encodings, large_hashes, fields_expire, fields_expire_errors,
    values_with_times, fields_that_nobody_reads_expire, hashes_with_times_are_counted);

fn fields(cx: &mut Cx) {
    cx.int("HSET {p}a one 1 two 2", 2);
    cx.int("HSET {p}a two 22 three 3", 1);
    cx.bulk("HGET {p}a two", "22");
    cx.nil("HGET {p}a nosuch");
    cx.nil("HGET {p}nosuch one");
    cx.expect("HMGET {p}a one nosuch three", array([bulk("1"), Value::Null, bulk("3")]));
    cx.expect("HMGET {p}nosuch one", array([Value::Null]));
    cx.int("HLEN {p}a", 3);
    cx.int("HEXISTS {p}a one", 1);
    cx.int("HEXISTS {p}a nosuch", 0);
    cx.int("HSTRLEN {p}a two", 2);
    cx.int("HSTRLEN {p}a nosuch", 0);
    cx.unordered("HKEYS {p}a", &["one", "three", "two"]);
    cx.unordered("HVALS {p}a", &["1", "22", "3"]);
    cx.ok("HMSET {p}b x y");
    let pair =
        if cx.proto == 2 { bulks(&["x", "y"]) } else { Value::Map(vec![(bulk("x"), bulk("y"))]) };
    cx.expect("HGETALL {p}b", pair);
    cx.int("HSETNX {p}b x z", 0);
    cx.int("HSETNX {p}b z x", 1);
    cx.int("HDEL {p}b x nosuch z", 2);
    cx.int("EXISTS {p}b", 0);
    cx.int("HDEL {p}b x", 0);
    cx.int("HLEN {p}b", 0);
    cx.unordered("HKEYS {p}b", &[]);
    cx.ok("SET {p}s x");
    cx.errors(
        WRONG_TYPE,
        &["HSET {p}s a 1", "HGET {p}s a", "HGETALL {p}s", "HDEL {p}s a", "HLEN {p}s"],
    );
    cx.arity("hset", &["HSET {p}a one", "HSET {p}a one 1 two"]);
    cx.arity("hmset", &["HMSET {p}a one 1 two"]);
}

fn numbers(cx: &mut Cx) {
    cx.int("HINCRBY {p}a n 5", 5);
    cx.int("HINCRBY {p}a n -7", -2);
    cx.int("HSET {p}a text x max 9223372036854775807", 2);
    cx.error("HINCRBY {p}a text 1", "ERR hash value is not an integer");
    cx.error("HINCRBY {p}a max 1", "ERR increment or decrement would overflow");
    cx.error("HINCRBY {p}a n x", NOT_INT);
    cx.bulk("HINCRBYFLOAT {p}a n 3.5", "1.5");
    cx.bulk("HINCRBYFLOAT {p}a new 1e3", "1000");
    cx.error("HINCRBYFLOAT {p}a text 1", "ERR hash value is not a float");
    cx.error("HINCRBYFLOAT {p}a n x", NOT_FLOAT);
    cx.error("HINCRBYFLOAT {p}a n inf", "ERR value is NaN or Infinity");
    cx.bulk("HGET {p}a text", "x");
}

fn random_fields(cx: &mut Cx) {
    cx.int("HSET {p}a one 1 two 2", 2);
    cx.unordered("HRANDFIELD {p}a 9", &["one", "two"]);
    let one = cx.get("HRANDFIELD {p}a").text();
    cx.check(one == "one" || one == "two", "HRANDFIELD", one.clone());
    cx.int(&format!("HDEL {{p}}a {one}"), 1);
    let (field, value) = if one == "one" { ("two", "2") } else { ("one", "1") };
    let pair = bulks(&[field, value]);
    let twice = match cx.proto {
        2 => bulks(&[field, value, field, value]),
        _ => array([pair.clone(), pair]),
    };
    cx.expect("HRANDFIELD {p}a -2 WITHVALUES", twice);
    cx.nil("HRANDFIELD {p}nosuch");
    cx.expect("HRANDFIELD {p}nosuch 2", array([]));
    cx.error("HRANDFIELD {p}a x", NOT_INT);
    cx.error("HRANDFIELD {p}a 1 FOO", SYNTAX);
}

fn scans(cx: &mut Cx) {
    cx.int("HSET {p}a one 1", 1);
    cx.expect("HSCAN {p}a 0", array([bulk("0"), bulks(&["one", "1"])]));
    cx.expect("HSCAN {p}a 0 MATCH x* COUNT 5", array([bulk("0"), array([])]));
    cx.expect("HSCAN {p}nosuch 0", array([bulk("0"), array([])]));
    if !oracle() {
        cx.expect("HSCAN {p}a 0 NOVALUES", array([bulk("0"), bulks(&["one"])]));
    }
}

fn encodings(cx: &mut Cx) {
    cx.int("HSET {p}a f 1", 1);
    cx.bulk("OBJECT ENCODING {p}a", "listpack");
    let long = "x".repeat(65);
    cx.int(&format!("HSET {{p}}a f {long}"), 0);
    cx.bulk("OBJECT ENCODING {p}a", "hashtable");
    cx.int("HSET {p}a f 1", 0);
    cx.bulk("OBJECT ENCODING {p}a", "hashtable");
}

fn large_hashes(cx: &mut Cx) {
    let pairs: Vec<String> = (0..2000).map(|n| format!("field:{n:05} value:{n:05}")).collect();
    for chunk in pairs.chunks(500) {
        cx.int(&format!("HSET {{t}}a {}", chunk.join(" ")), 500);
    }
    cx.int("HLEN {t}a", 2000);
    cx.bulk("HGET {t}a field:01234", "value:01234");
    cx.ok("RENAME {t}a {t}b");
    let (mut cursor, mut seen) = ("0".to_owned(), Vec::new());
    loop {
        let reply = cx.get(&format!("HSCAN {{t}}b {cursor} COUNT 100"));
        let found = reply.items()[1].items();
        seen.extend(found.chunks(2).map(|pair| format!("{} {}", pair[0].text(), pair[1].text())));
        cursor = reply.items()[0].text();
        if cursor == "0" {
            break;
        }
    }
    seen.sort();
    seen.dedup();
    cx.check(seen == pairs, "HSCAN of a large hash", seen.len());
    cx.int("UNLINK {t}b", 1);
}

/// Returns an array of integers: the reply to commands on fields that expire, which the oracle does not have.
fn numbers_of(numbers: &[i64]) -> Value {
    array(numbers.iter().map(|&number| Value::Int(number)))
}

fn fields_expire(cx: &mut Cx) {
    cx.int("HSET {p}a one 1 two 2 three 3", 3);
    cx.expect("HEXPIRE {p}a 100 FIELDS 2 one nosuch", numbers_of(&[1, -2]));
    cx.expect("HTTL {p}a FIELDS 3 one two nosuch", numbers_of(&[100, -1, -2]));
    cx.expect("HEXPIRE {p}a 200 NX FIELDS 2 one two", numbers_of(&[0, 1]));
    cx.expect("HEXPIRE {p}a 50 GT FIELDS 2 one three", numbers_of(&[0, 0]));
    cx.expect("HEXPIRE {p}a 50 LT FIELDS 2 one three", numbers_of(&[1, 1]));
    cx.expect("HEXPIRE {p}a 70 XX FIELDS 1 one", numbers_of(&[1]));
    cx.expect("HPEXPIREAT {p}a 4102444800123 FIELDS 1 one", numbers_of(&[1]));
    cx.expect("HPEXPIRETIME {p}a FIELDS 1 one", numbers_of(&[4_102_444_800_123]));
    cx.expect("HEXPIRETIME {p}a FIELDS 1 one", numbers_of(&[4_102_444_801]));
    cx.expect("HPERSIST {p}a FIELDS 3 one one nosuch", numbers_of(&[1, -1, -2]));
    cx.expect("HEXPIRE {p}a 0 FIELDS 1 two", numbers_of(&[2]));
    cx.int("HLEN {p}a", 2);
    cx.expect("HEXPIREAT {p}a 1 FIELDS 2 one three", numbers_of(&[2, 2]));
    cx.int("EXISTS {p}a", 0);
    cx.expect("HTTL {p}a FIELDS 1 one", numbers_of(&[-2]));
    cx.expect("HPEXPIRE {p}a 10 FIELDS 1 one", numbers_of(&[-2]));
    cx.expect("HPERSIST {p}a FIELDS 1 one", numbers_of(&[-2]));
    // Overwriting a field removes its expiry time, incrementing it does not.
    cx.int("HSET {p}b one 1 two 2", 2);
    cx.expect("HEXPIRE {p}b 100 FIELDS 2 one two", numbers_of(&[1, 1]));
    cx.int("HSET {p}b one 1", 0);
    cx.int("HINCRBY {p}b two 1", 3);
    cx.expect("HPTTL {p}b FIELDS 1 one", numbers_of(&[-1]));
    cx.expect("HTTL {p}b FIELDS 1 two", numbers_of(&[100]));
}

fn hashes_with_times_are_counted(cx: &mut Cx) {
    let own = cx.fresh(&[]);
    let mut conn = own.server().conn();
    for (line, db, count) in [
        ("HSET a one 1 two 2", 0, 0),
        ("HEXPIRE a 100 FIELDS 2 one two", 0, 1),
        ("HSETEX b EX 100 FIELDS 1 one 1", 0, 2),
        ("HSETEX c EX 100 FIELDS 1 one 1", 0, 3),
        ("HPERSIST a FIELDS 1 one", 0, 3),
        ("HPERSIST a FIELDS 1 two", 0, 2),
        ("SET b text", 0, 1),
        ("SWAPDB 0 1", 1, 1),
        ("SWAPDB 0 1", 0, 1),
        ("DEL c", 0, 0),
    ] {
        conn.cmd(line);
        let info = conn.cmd("INFO keyspace").text();
        let found = info.lines().find(|line| line.starts_with(&format!("db{db}:")));
        let is_right = found.is_some_and(|line| line.ends_with(&format!(",subexpiry={count}")));
        cx.check(is_right, line, &info);
    }
}

fn fields_expire_errors(cx: &mut Cx) {
    cx.int("HSET {p}a one 1", 1);
    cx.error("HEXPIRE {p}a -1 FIELDS 1 one", "ERR invalid expire time, must be >= 0");
    cx.error("HEXPIRE {p}a x FIELDS 1 one", NOT_INT);
    let too_late = "ERR invalid expire time in 'hexpire' command";
    cx.error("HEXPIRE {p}a 9223372036854775807 FIELDS 1 one", too_late);
    let missing = "ERR Mandatory argument FIELDS is missing or not at the right position";
    cx.errors(missing, &["HTTL {p}a FOO 1 one", "HPERSIST {p}a FOO 1 one"]);
    let count = "ERR The `numfields` parameter must match the number of arguments";
    cx.error("HTTL {p}a FIELDS 1 one two", count);
    cx.error("HEXPIRE {p}a 10 FOO 1 one", "ERR unknown argument: FOO");
    cx.error(r#"HEXPIRE {p}a 10 "a\x00b" 1 one"#, "ERR unknown argument: a");
    cx.error("HGETEX {p}a PERSIST FIELDS x", "ERR invalid number of fields");
    cx.error("HGETEX {p}a PERSIST FIELDS 1", "ERR wrong number of arguments");
    cx.arity("hgetex", &["HGETEX {p}a EX 10 FIELDS"]);
    cx.error("HEXPIRE {p}a 10 FIELDS 2 one", "ERR wrong number of arguments");
    cx.error("HEXPIRE {p}a 10 FIELDS 0 one", "ERR Parameter `numFields` should be greater than 0");
    cx.error("HTTL {p}a FIELDS 0 one", "ERR Number of fields must be a positive integer");
    cx.ok("SET {p}s x");
    cx.errors(WRONG_TYPE, &["HEXPIRE {p}s 10 FIELDS 1 one", "HTTL {p}s FIELDS 1 one"]);
}

fn values_with_times(cx: &mut Cx) {
    cx.int("HSETEX {p}a EX 100 FIELDS 2 one 1 two 2", 1);
    cx.expect("HTTL {p}a FIELDS 2 one two", numbers_of(&[100, 100]));
    cx.int("HSETEX {p}a FNX FIELDS 1 one 9", 0);
    cx.int("HSETEX {p}a FXX KEEPTTL FIELDS 1 one 9", 1);
    cx.expect("HTTL {p}a FIELDS 1 one", numbers_of(&[100]));
    cx.expect("HGETEX {p}a PERSIST FIELDS 2 one nosuch", array([bulk("9"), Value::Null]));
    cx.expect("HGETEX {p}a EX 50 FIELDS 1 two", bulks(&["2"]));
    cx.expect("HTTL {p}a FIELDS 2 one two", numbers_of(&[-1, 50]));
    cx.expect("HGETDEL {p}a FIELDS 3 one two nosuch", array([bulk("9"), bulk("2"), Value::Null]));
    cx.int("EXISTS {p}a", 0);
    cx.expect("HGETDEL {p}a FIELDS 1 one", array([Value::Null]));
    // HEXPIRE refuses these times, and so does RESTORE.
    cx.int("HSETEX {p}a PXAT 70368744177663 FIELDS 1 one 1", 1);
    for (name, line) in [
        ("hsetex", "HSETEX {p}a PXAT 70368744177664 FIELDS 1 one 1"),
        ("hgetex", "HGETEX {p}a PXAT 70368744177664 FIELDS 1 one"),
        ("hsetex", "HSETEX {p}a EX 9000000000000000 FIELDS 1 one 1"),
        ("hpexpireat", "HPEXPIREAT {p}a 70368744177664 FIELDS 1 one"),
    ] {
        cx.error(line, &format!("ERR invalid expire time in '{name}' command"));
    }
}

fn fields_that_nobody_reads_expire(cx: &mut Cx) {
    cx.int("HSET {p}a one 1 two 2", 2);
    cx.int("HSET {p}b one 1", 1);
    cx.expect("HPEXPIRE {p}a 30 FIELDS 1 one", numbers_of(&[1]));
    // Fields also expire in a key that has its own expiry time.
    cx.ok("MULTI");
    cx.get("HPEXPIRE {p}b 30 FIELDS 1 one");
    cx.get("EXPIRE {p}b 1000");
    cx.expect("EXEC", Value::Array(vec![numbers_of(&[1]), Value::Int(1)]));
    std::thread::sleep(Duration::from_millis(40));
    cx.nil("HGET {p}a one");
    cx.unordered("HKEYS {p}a", &["two"]);
    // The expired fields are removed soon after, and with the last one the key.
    let lines = [("EXISTS {p}b", 0), ("HLEN {p}a", 1)].map(|(line, want)| (cx.key(line), want));
    let mut conn = cx.connect();
    crate::util::wait_for("fields are removed", || {
        lines.iter().all(|(line, want)| conn.cmd(line) == Value::Int(*want))
    });
}
