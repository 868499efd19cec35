//! Cases of streams.

use super::{Cx, NOT_INT, SYNTAX, Value, WRONG_TYPE, array, bulk, bulks, cases};
use crate::util::Value::{Int, Null, NullArray};
use std::time::Duration;

cases!(run_shared: entries, ids, deletion, trimming, last_id, reading, last_entry, groups, delivery, idle_consumers,
    pending, claims, description, other_types);

const BAD_ID: &str = "ERR Invalid stream ID specified as stream command argument";

fn entry(id: &str, fields: &[&str]) -> Value {
    array([bulk(id), bulks(fields)])
}

/// Adds the entries 1-0 to `last`-0, each with its number in a field.
fn fill(cx: &mut Cx, last: u64) {
    for at in 1..=last {
        cx.bulk(&format!("XADD {{p}}s {at}-0 n {at}"), &format!("{at}-0"));
    }
}

/// Returns the value of a field. In RESP2, this is the element after its name.
fn field(reply: &Value, name: &str) -> Value {
    reply.field(name).unwrap_or_else(|| panic!("{name} in {reply:?}"))
}

fn entries(cx: &mut Cx) {
    fill(cx, 3);
    cx.bulk("XADD {p}s 3-1 n 4 more \"\"", "3-1");
    cx.int("XLEN {p}s", 4);
    cx.int("XLEN {p}none", 0);
    let [one, two, three] = [1, 2, 3].map(|at| entry(&format!("{at}-0"), &["n", &at.to_string()]));
    let four = entry("3-1", &["n", "4", "more", ""]);
    cx.expect("XRANGE {p}s - +", array([one.clone(), two.clone(), three.clone(), four.clone()]));
    cx.expect("XREVRANGE {p}s + - COUNT 2", array([four, three.clone()]));
    cx.expect("XRANGE {p}s (1 3-0", array([two.clone(), three]));
    cx.expect("XRANGE {p}s (1-0 (3-0", array([two]));
    cx.expect("XRANGE {p}s - + COUNT 1", array([one]));
    cx.nil_array("XRANGE {p}s - + COUNT 0");
    cx.expect("XRANGE {p}none - + COUNT 0", array([]));
    cx.nil("XADD {p}none NOMKSTREAM * a b");
    cx.int("EXISTS {p}none", 0);
    cx.errors(BAD_ID, &["XRANGE {p}s x +", "XRANGE {p}s (- +", "XREVRANGE {p}s + 1-x"]);
    cx.error("XRANGE {p}s - (0-0", "ERR invalid end ID for the interval");
    cx.errors(SYNTAX, &["XRANGE {p}s - + COUNT", "XRANGE {p}s - + FOO 1"]);
    cx.error("XRANGE {p}s - + COUNT x", NOT_INT);
    cx.arity("xadd", &["XADD {p}s * a", "XADD {p}s * a b c", "XADD {p}s MAXLEN 5 NOMKSTREAM"]);
    cx.arity("xlen", &["XLEN"]);
}

fn ids(cx: &mut Cx) {
    cx.bulk("XADD {p}s 0-* a b", "0-1");
    cx.bulk("XADD {p}s 5-5 a b", "5-5");
    cx.bulk("XADD {p}s 5-* a b", "5-6");
    cx.bulk("XADD {p}s 7 a b", "7-0");
    let low = "ERR The ID specified in XADD is equal or smaller than the target stream top item";
    cx.errors(low, &["XADD {p}s 7-0 a b", "XADD {p}s 6-* a b"]);
    cx.error("XADD {p}s 0-0 a b", "ERR The ID specified in XADD must be greater than 0-0");
    cx.errors(BAD_ID, &["XADD {p}s - a b", "XADD {p}s 1-2-3 a b", "XADD {p}s FOO 1 a b"]);
    cx.bulk(
        "XADD {p}s 18446744073709551615-18446744073709551615 a b",
        "18446744073709551615-18446744073709551615",
    );
    let full = "ERR The stream has exhausted the last possible ID, unable to add more items";
    cx.error("XADD {p}s * a b", full);
}

fn deletion(cx: &mut Cx) {
    fill(cx, 3);
    cx.int("XDEL {p}s 2 2-0 9-9", 1);
    cx.int("XLEN {p}s", 2);
    cx.error("XDEL {p}s 1-0 x", BAD_ID);
    cx.int("XDEL {p}none x", 0);
    cx.int("XDEL {p}s 1 3", 2);
    // The empty stream still exists, and keeps its last id.
    cx.int("EXISTS {p}s", 1);
    cx.bulk("XADD {p}s 3-* a b", "3-1");
}

fn trimming(cx: &mut Cx) {
    fill(cx, 10);
    cx.int("XTRIM {p}s MAXLEN 8", 2);
    cx.int("XTRIM {p}s MAXLEN ~ 5", 0);
    cx.int("XTRIM {p}s MINID = 5", 2);
    cx.bulk("XADD {p}s MAXLEN 2 11-0 n 11", "11-0");
    cx.int("XLEN {p}s", 2);
    cx.int("XTRIM {p}none MAXLEN 8", 0);
    cx.int("XTRIM {p}s MAXLEN 0", 2);
    cx.int("EXISTS {p}s", 1);
    cx.error("XTRIM {p}s MAXLEN -1", "ERR The MAXLEN argument must be >= 0.");
    cx.error(
        "XTRIM {p}s MAXLEN 1 LIMIT 5",
        "ERR syntax error, LIMIT cannot be used without the special ~ option",
    );
    cx.error(
        "XTRIM {p}s LIMIT 0",
        "ERR syntax error, XTRIM must be called with a trimming strategy",
    );
    cx.error(
        "XTRIM {p}s MAXLEN 1 MINID 5",
        "ERR syntax error, MAXLEN and MINID options at the same time are not compatible",
    );
}

fn last_id(cx: &mut Cx) {
    cx.error("XSETID {p}s 5", "ERR no such key");
    fill(cx, 3);
    cx.ok("XSETID {p}s 9-1 ENTRIESADDED 100 MAXDELETEDID 4-0");
    let info = cx.get("XINFO STREAM {p}s");
    for (name, want) in [
        ("last-generated-id", bulk("9-1")),
        ("entries-added", Int(100)),
        ("max-deleted-entry-id", bulk("4-0")),
    ] {
        cx.check(field(&info, name) == want, name, &info);
    }
    cx.error(
        "XSETID {p}s 3-5",
        "ERR The ID specified in XSETID is smaller than current max_deleted_entry_id",
    );
    cx.ok("XSETID {p}s 9 MAXDELETEDID 1-0");
    cx.error(
        "XSETID {p}s 2",
        "ERR The ID specified in XSETID is smaller than the target stream top item",
    );
    cx.error(
        "XSETID {p}s 9 ENTRIESADDED 1",
        "ERR The entries_added specified in XSETID is smaller than the target stream length",
    );
}

/// Returns the reply of XREAD and XREADGROUP for a single stream.
fn of_stream(cx: &Cx, entries: Value) -> Value {
    let key = bulk("{p}s");
    if cx.proto == 3 { Value::Map(vec![(key, entries)]) } else { array([array([key, entries])]) }
}

fn reading(cx: &mut Cx) {
    fill(cx, 3);
    let last = of_stream(cx, array([entry("3-0", &["n", "3"])]));
    cx.expect("XREAD STREAMS {p}s 2", last.clone());
    cx.expect("XREAD COUNT 1 STREAMS {p}s {p}s 3-0 2-0", last);
    for nothing in ["XREAD STREAMS {p}s $", "XREAD STREAMS {p}s 3-0", "XREAD STREAMS {p}none 0"] {
        cx.nil_array(nothing);
    }
    cx.errors(SYNTAX, &["XREAD COUNT 1 BLOCK 1", "XREAD FOO STREAMS {p}s 0"]);
    for (line, name, id) in [
        ("XREAD STREAMS {p}s {p}s 0", "xread", '$'),
        ("XREADGROUP GROUP g c STREAMS {p}s {p}s 0", "xreadgroup", '>'),
    ] {
        let text = "list of streams: for each stream key an ID or";
        cx.error(line, &format!("ERR Unbalanced '{name}' {text} '{id}' must be specified."));
    }
}

/// This does not exist in Redis 7.0.
fn last_entry(cx: &mut Cx) {
    cx.nil_array("XREAD STREAMS {p}s +");
    let mut conn = super::blocking::begin(cx, "XREAD BLOCK 0 STREAMS {p}s +");
    fill(cx, 1);
    let got = format!("{:?}", conn.read());
    cx.check(got.contains("1-0"), "XREAD BLOCK STREAMS s +", got);
    cx.bulk("XADD {p}s 2-0 n 2", "2-0");
    let [first, second] = [("1-0", "1"), ("2-0", "2")]
        .map(|(id, number)| of_stream(cx, array([entry(id, &["n", number])])));
    cx.expect("XREAD COUNT 5 STREAMS {p}s +", second);
    cx.int("XDEL {p}s 2-0", 1);
    cx.expect("XREAD STREAMS {p}s +", first);
    cx.ok("XGROUP CREATE {p}s g 0");
    let text = "ERR The + ID is meaningless in the context of XREADGROUP: you want to read the history of this consumer by specifying a proper ID, or use the > ID to get new messages. The + ID would just return an empty result set.";
    cx.error("XREADGROUP GROUP g ann STREAMS {p}s +", text);
}

fn groups(cx: &mut Cx) {
    let no_key = "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the MKSTREAM option to create an empty stream automatically.";
    cx.errors(no_key, &["XGROUP CREATE {p}s g $", "XGROUP DESTROY {p}s g"]);
    cx.ok("XGROUP CREATE {p}s g $ MKSTREAM");
    cx.error("XGROUP CREATE {p}s g 0", "BUSYGROUP Consumer Group name already exists");
    cx.int("XGROUP CREATECONSUMER {p}s g ann", 1);
    cx.int("XGROUP CREATECONSUMER {p}s g ann", 0);
    cx.int("XGROUP DELCONSUMER {p}s g ann", 0);
    cx.ok("XGROUP SETID {p}s g 0 ENTRIESREAD 0");
    cx.int("XGROUP DESTROY {p}s g", 1);
    cx.int("XGROUP DESTROY {p}s g", 0);
    let none = "NOGROUP No such consumer group 'g' for key name '{p}s'";
    cx.errors(none, &["XGROUP SETID {p}s g 0", "XGROUP DELCONSUMER {p}s g ann"]);
}

fn delivery(cx: &mut Cx) {
    fill(cx, 3);
    cx.ok("XGROUP CREATE {p}s g 0");
    let first = of_stream(cx, array([entry("1-0", &["n", "1"])]));
    cx.expect("XREADGROUP GROUP g ann COUNT 1 STREAMS {p}s >", first.clone());
    cx.expect("XREADGROUP GROUP g ann STREAMS {p}s 0", first);
    let rest = array([entry("2-0", &["n", "2"]), entry("3-0", &["n", "3"])]);
    let rest = of_stream(cx, rest);
    cx.expect("XREADGROUP GROUP g bob NOACK STREAMS {p}s >", rest);
    cx.nil_array("XREADGROUP GROUP g bob STREAMS {p}s >");
    let nothing = of_stream(cx, array([]));
    cx.expect("XREADGROUP GROUP g bob STREAMS {p}s 0", nothing);
    // Each mention of a stream reads the entries after those of the previous one.
    cx.ok("XGROUP CREATE {p}s again 0");
    let mentions = [" {p}s"; 5].concat() + &" >".repeat(5);
    let reply = cx.get(&format!("XREADGROUP GROUP again ann COUNT 1 STREAMS{mentions}"));
    let parts = if let Value::Map(parts) = &reply { parts.len() } else { reply.items().len() };
    cx.check(parts == 3, "XREADGROUP with a repeated key", reply);
    cx.int("XGROUP DESTROY {p}s again", 1);
    // New entries between two readings of the history, which does not get them.
    cx.ok("XGROUP CREATE {p}s again 0");
    cx.get("XREADGROUP GROUP again ann COUNT 1 STREAMS {p}s >");
    let parts =
        ["1", "2", "1"].map(|n| (bulk("{p}s"), array([entry(&format!("{n}-0"), &["n", n])])));
    let want = match cx.proto {
        3 => Value::Map(parts.into()),
        _ => array(parts.map(|(key, entries)| array([key, entries]))),
    };
    cx.expect("XREADGROUP GROUP again ann COUNT 1 NOACK STREAMS {p}s {p}s {p}s 0 > 0", want);
    cx.int("XGROUP DESTROY {p}s again", 1);
    cx.int("XDEL {p}s 1-0", 1);
    let gone = of_stream(cx, array([array([bulk("1-0"), NullArray])]));
    cx.expect("XREADGROUP GROUP g ann STREAMS {p}s 0", gone);
    cx.int("XACK {p}s g 1-0 2-0", 1);
    cx.int("XACK {p}s none 1-0", 0);
    let none = "NOGROUP No such key '{p}s' or consumer group 'x' in XREADGROUP with GROUP option";
    cx.error("XREADGROUP GROUP x ann STREAMS {p}s >", none);
    // The name of the group is not parsed as an option.
    cx.ok("XGROUP CREATE {p}s streams $");
    cx.nil_array("XREADGROUP GROUP streams ann STREAMS {p}s >");
}

/// Since Redis 7.2, a request updates the idle time of a consumer even if no entry is returned.
fn idle_consumers(cx: &mut Cx) {
    cx.ok("XGROUP CREATE {p}s g $ MKSTREAM");
    let asks = [
        "XREADGROUP GROUP g ann STREAMS {p}s >",
        "XCLAIM {p}s g ann 0 1-0",
        "XAUTOCLAIM {p}s g ann 0 0",
    ];
    for ask in asks {
        cx.get(ask);
        std::thread::sleep(Duration::from_millis(150));
        let asked = std::time::Instant::now();
        cx.get(ask);
        let consumers = cx.get("XINFO CONSUMERS {p}s g");
        let seen =
            consumers.items().first().map(|ann| ["idle", "inactive"].map(|it| field(ann, it)));
        let since = 0..asked.elapsed().as_millis() as i64 + 100;
        cx.check(
            matches!(seen, Some([Int(idle), Int(-1)]) if since.contains(&idle)),
            ask,
            &consumers,
        );
        cx.int("XGROUP DELCONSUMER {p}s g ann", 0);
    }
    cx.nil_array("XREADGROUP GROUP g bob BLOCK 200 STREAMS {p}s >");
    let consumers = cx.get("XINFO CONSUMERS {p}s g");
    let name = consumers.items().first().map(|consumer| field(consumer, "name"));
    cx.check(name == Some(bulk("bob")), "XREADGROUP BLOCK", consumers);
}

fn pending(cx: &mut Cx) {
    fill(cx, 3);
    cx.ok("XGROUP CREATE {p}s g 0");
    cx.expect("XPENDING {p}s g", array([Int(0), Null, Null, NullArray]));
    cx.get("XREADGROUP GROUP g bob COUNT 1 STREAMS {p}s >");
    cx.get("XREADGROUP GROUP g ann STREAMS {p}s >");
    let consumers = array([bulks(&["ann", "2"]), bulks(&["bob", "1"])]);
    cx.expect("XPENDING {p}s g", array([Int(3), bulk("1-0"), bulk("3-0"), consumers]));
    cx.expect("XPENDING {p}s g IDLE 100000 - + 10", array([]));
    let Value::Array(of_ann) = cx.get("XPENDING {p}s g - (3-0 10 ann") else { panic!() };
    cx.check(of_ann.len() == 1, "XPENDING of ann", &of_ann);
    cx.errors(SYNTAX, &["XPENDING {p}s g -", "XPENDING {p}s g IDLE 1 - +"]);
}

fn claims(cx: &mut Cx) {
    fill(cx, 3);
    cx.ok("XGROUP CREATE {p}s g 0");
    cx.get("XREADGROUP GROUP g bob STREAMS {p}s >");
    cx.expect("XCLAIM {p}s g ann 0 1-0 JUSTID", bulks(&["1-0"]));
    cx.expect("XCLAIM {p}s g ann 100000 2-0", array([]));
    cx.expect("XCLAIM {p}s g ann 0 2-0 IDLE 5 RETRYCOUNT 7", array([entry("2-0", &["n", "2"])]));
    cx.int("XDEL {p}s 2-0", 1);
    let claimed = array([bulk("3-0"), bulks(&["1-0"]), bulks(&["2-0"])]);
    cx.expect("XAUTOCLAIM {p}s g bob 0 - COUNT 2 JUSTID", claimed);
    let rest = array([bulk("0-0"), array([entry("3-0", &["n", "3"])]), array([])]);
    cx.expect("XAUTOCLAIM {p}s g bob 0 3-0", rest);
    cx.error("XCLAIM {p}s g ann 0 1-0 FOO", "ERR Unrecognized XCLAIM option 'FOO'");
    cx.error("XAUTOCLAIM {p}s g ann 0 - COUNT 0", "ERR COUNT must be > 0");
}

fn description(cx: &mut Cx) {
    for line in ["XGROUP HELP", "XINFO HELP"] {
        let help = cx.get(line);
        cx.check(help.items().len() > 3, line, help);
    }
    fill(cx, 3);
    cx.ok("XGROUP CREATE {p}s g 0");
    cx.get("XREADGROUP GROUP g ann COUNT 1 STREAMS {p}s >");
    let info = cx.get("XINFO STREAM {p}s");
    cx.check(field(&info, "first-entry") == entry("1-0", &["n", "1"]), "first-entry", &info);
    cx.check(field(&info, "groups") == Int(1), "groups", &info);
    let full = cx.get("XINFO STREAM {p}s FULL COUNT 1");
    let entries = array([entry("1-0", &["n", "1"])]);
    cx.check(field(&full, "entries") == entries, "entries", &full);
    let Value::Array(groups) = cx.get("XINFO GROUPS {p}s") else { panic!() };
    for (name, want) in [("entries-read", 1), ("lag", 2), ("pending", 1), ("consumers", 1)] {
        cx.check(field(&groups[0], name) == Int(want), name, &groups);
    }
    cx.int("XGROUP CREATECONSUMER {p}s g bob", 1);
    let Value::Array(consumers) = cx.get("XINFO CONSUMERS {p}s g") else { panic!() };
    cx.check(field(&consumers[0], "name") == bulk("ann"), "name", &consumers);
    cx.get("XREADGROUP GROUP g bob COUNT 1 NOACK STREAMS {p}s >");
    let Value::Array(consumers) = cx.get("XINFO CONSUMERS {p}s g") else { panic!() };
    // The time since an entry last became pending for the consumer, or -1 if none ever did.
    let inactive = [0, 1].map(|at| field(&consumers[at], "inactive"));
    cx.check(
        matches!(inactive, [Int(0..), Int(-1)]) && field(&consumers[1], "idle") != Int(-1),
        "inactive",
        &consumers,
    );
    // A consumer that only reads its pending entries again is inactive.
    std::thread::sleep(std::time::Duration::from_millis(100));
    cx.get("XREADGROUP GROUP g ann STREAMS {p}s 0");
    let Value::Array(consumers) = cx.get("XINFO CONSUMERS {p}s g") else { panic!() };
    cx.check(matches!(field(&consumers[0], "inactive"), Int(90..)), "inactive", &consumers);
    cx.errors("ERR no such key", &["XINFO STREAM {p}none", "XINFO GROUPS {p}none"]);
    cx.bulk("OBJECT ENCODING {p}s", "stream");
}

fn other_types(cx: &mut Cx) {
    cx.ok("SET {p}a x");
    cx.errors(
        WRONG_TYPE,
        &[
            "XADD {p}a * a b",
            "XLEN {p}a",
            "XDEL {p}a 1",
            "XTRIM {p}a MAXLEN 1",
            "XRANGE {p}a - +",
            "XREAD STREAMS {p}a 0",
            "XGROUP CREATE {p}a g 0",
            "XACK {p}a g 1",
            "XPENDING {p}a g",
            "XINFO STREAM {p}a",
            "XSETID {p}a 1",
        ],
    );
}
