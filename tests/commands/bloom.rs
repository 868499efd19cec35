//! Cases of Bloom filters. `recorded.rs` has further replies, from Redis.

use super::json::refused;
use super::{Cx, Value, cases};

cases!(run_shared: items, chunks, limits);

fn answers(all: &[bool]) -> Value {
    Value::Array(all.iter().map(|&it| Value::Bool(it)).collect())
}

fn items(cx: &mut Cx) {
    cx.expect("BF.ADD {p}f a", Value::Bool(true));
    cx.expect("BF.MADD {p}f a b", answers(&[false, true]));
    cx.expect("BF.INSERT {p}f NOCREATE ITEMS c", answers(&[true]));
    cx.expect("BF.EXISTS {p}f b", Value::Bool(true));
    cx.expect("BF.MEXISTS {p}f c d", answers(&[true, false]));
    cx.int("BF.CARD {p}f", 3);
    let layer = "bytes:144 bits:1152 hashes:8 hashwidth:64 capacity:100 size:3 ratio:0.005";
    cx.unordered("BF.DEBUG {p}f", &["size:3", layer]);
    cx.error("BF.RESERVE {p}f 0.1 10", "ERR item exists");
    cx.ok("BF.RESERVE {p}million 0.01 1000000");
    let size = cx.get("BF.INFO {p}million").field("Size").map(|it| it.int());
    cx.check(size == Some(1_378_568), "the size in Redis", size);
    cx.within("MEMORY USAGE {p}million", 1_378_568..=1_390_000);
}

fn chunks(cx: &mut Cx) {
    let items: String = (0..500).map(|it| format!(" {it}")).collect();
    cx.get(&format!("BF.INSERT {{p}}f CAPACITY 300 EXPANSION 400 ITEMS{items}"));
    let (mut iterator, copy) = (0, cx.key("{p}copy"));
    while let [Value::Int(next @ 1..), Value::Bulk(chunk)] =
        cx.get(&format!("BF.SCANDUMP {{p}}f {iterator}")).items()
    {
        iterator = *next;
        cx.conn.args(&[b"BF.LOADCHUNK", copy.as_bytes(), next.to_string().as_bytes(), chunk]);
    }
    refused(cx, &format!("BF.LOADCHUNK {{p}}copy {} xx", iterator + 1), "bad data");
    refused(cx, "BF.LOADCHUNK {p}other 1 no-header", "bad data");
    cx.expect(&format!("BF.MEXISTS {{p}}copy{items}"), answers(&[true; 500]));
    let payload = cx.get("DUMP {p}f");
    cx.expect("DUMP {p}copy", payload);
}

fn limits(cx: &mut Cx) {
    for (line, text) in [
        ("BF.RESERVE {p}f 1 100", "between 0 and 1"),
        ("BF.RESERVE {p}f 0.01 1073741825", "from 1 to 1073741824"),
        ("BF.RESERVE {p}f 0.01 10 EXPANSION 32769", "from 0 to 32768"),
        ("BF.RESERVE {p}f 0.01 10 NOSCALING", "syntax"),
        ("BF.RESERVE {p}f 1e-9 1000000000", "2 GiB"),
        ("BF.INSERT {p}f ERROR 5e-324 ITEMS a", "2 GiB"),
    ] {
        refused(cx, line, text);
    }
    cx.int("EXISTS {p}f", 0);
    // A filter that cannot fit evicts nothing, whichever way it is asked for.
    let small = cx.fresh(&[]);
    let mut conn = small.server().conn();
    conn.cmd("CONFIG SET maxmemory 30mb");
    let script = "EVAL \"redis.call('SET','{f}',1) redis.call('BF.RESERVE','f',0.01,1e8)\" 1 f";
    for lines in [
        &[script][..],
        &["BF.RESERVE f 0.01 100000000"],
        &["MULTI", "BF.INSERT f CAPACITY 100000000 ITEMS a", "EXEC"],
    ] {
        let replies: Vec<_> = lines.iter().map(|line| conn.cmd(line)).collect();
        cx.check(
            format!("{replies:?}").contains("OOM") && conn.cmd("DBSIZE").int() == 1,
            lines[0],
            replies,
        );
    }
}
