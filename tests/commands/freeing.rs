//! Commands that free memory run when it is full.

use super::{Cx, Value, array, bulks, cases, simple};
use crate::util::Server;

cases!(run_private: above_the_limit);

fn is_oom(reply: &Value) -> bool {
    matches!(reply, Value::Error(text) if text.contains("OOM"))
}

fn above_the_limit(cx: &mut Cx) {
    cx.ok("CONFIG SET maxmemory 0 maxmemory-policy noeviction");
    cx.int("HSET {t}h a 1 b 2 c 3 d 4 e 5 f 6 g 7", 7);
    cx.ok("MSET {t}k v {t}l v");
    cx.ok("CONFIG SET maxmemory 1");
    assert!(is_oom(&cx.get("HSET {t}h x 1")));
    let deleted = || array([Value::Int(2)]);
    cx.expect("HEXPIRE {t}h 0 FIELDS 1 a", deleted());
    cx.expect("HPEXPIREAT {t}h 1 FIELDS 1 b", deleted());
    cx.expect("HGETEX {t}h EX 0 FIELDS 1 c", bulks(&["3"]));
    cx.expect("HGETEX {t}h EX 1000 FIELDS 1 d", bulks(&["4"]));
    cx.expect(
        "EVAL \"return redis.call('HPEXPIRE', KEYS[1], 0, 'FIELDS', 1, 'e')\" 1 {t}h",
        deleted(),
    );
    cx.int("DELEX {t}l IFEQ v", 1);
    cx.ok("MULTI");
    for line in ["DEL {t}k", "HEXPIREAT {t}h 1 FIELDS 1 f", "HLEN {t}h"] {
        cx.expect(line, simple("QUEUED"));
    }
    cx.expect("EXEC", array([Value::Int(1), deleted(), Value::Int(2)]));
}

#[test]
fn xadd_trims_a_stream_that_fills_the_node() {
    let node = Server::node(&["--maxmemory", "2mb", "--maxmemory-policy", "allkeys-lru"]);
    let (mut conn, value) = (node.conn(), "x".repeat(32_000));
    let add = |options: &str| format!("XADD s {options} * f {value}");
    let script = format!("EVAL \"return redis.call(unpack(ARGV))\" 0 {}", add("MAXLEN 10"));
    for lines in [
        vec![add("MAXLEN 10")],
        vec![add("MAXLEN ~ 10")],
        vec![add("ACKED MAXLEN 10")],
        vec![script],
        vec!["MULTI".to_owned(), add("MAXLEN 9"), add(""), "EXEC".to_owned()],
    ] {
        assert!((0..100).any(|_| is_oom(&conn.cmd(&add("")))));
        // These would free nothing.
        conn.cmd("XGROUP CREATE s unread 0");
        assert!(is_oom(&conn.cmd(&add("ACKED MAXLEN 10"))));
        conn.cmd("XGROUP DESTROY s unread");
        assert!(is_oom(&conn.cmd(&add("MAXLEN 1000"))));
        for line in &lines {
            let reply = conn.cmd(line);
            assert!(!matches!(reply, Value::Error(_)), "{line:.30}: {reply:?}");
        }
        assert_eq!(conn.cmd("XLEN s"), Value::Int(10), "{:.30}", lines[0]);
    }
}
