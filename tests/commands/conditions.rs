//! Conditional writes and deletions, together with WATCH, scripts and slots. `recorded.rs` has their options.

use super::{Cx, Role, Value, array, bulks, cases, simple};

cases!(run_shared: only_changes_touch_watchers, in_scripts, in_several_slots);

fn only_changes_touch_watchers(cx: &mut Cx) {
    cx.ok("SET {t}k v");
    cx.ok("XGROUP CREATE {t}s g 0 MKSTREAM");
    cx.bulk("XADD {t}s 1 f v", "1-0");
    cx.get("XREADGROUP GROUP g c STREAMS {t}s >");
    let mut other = cx.connect();
    for (line, changes) in [
        ("DIGEST {t}k", false),
        ("SET {t}k w IFNE v", false),
        ("DELEX {t}k IFEQ w", false),
        ("DELIFEQ {t}k w", false),
        ("MSETEX 1 {t}k w NX", false),
        ("XDELEX {t}s ACKED IDS 1 1", false),
        ("XTRIM {t}s MAXLEN 0 ACKED", false),
        ("SET {t}k w IFEQ v", true),
        ("DELEX {t}k IFEQ w", true),
        ("MSETEX 1 {t}k w NX", true),
        ("DELIFEQ {t}k w", true),
        ("XACKDEL {t}s g ACKED IDS 1 1", true),
    ] {
        cx.ok("WATCH {t}k {t}s");
        let reply = other.cmd(&cx.key(line));
        cx.check(!matches!(reply, Value::Error(_)), line, reply);
        cx.ok("MULTI");
        cx.expect("EXISTS {t}k", simple("QUEUED"));
        let reply = cx.get("EXEC");
        cx.check(matches!(reply, Value::Array(_)) != changes, line, reply);
    }
}

fn in_scripts(cx: &mut Cx) {
    let script = "return {redis.call('MSETEX', 2, KEYS[1], 'v', KEYS[2], 'w', 'EX', 1000), \
                  redis.call('DELEX', KEYS[1], 'IFDEQ', redis.call('DIGEST', KEYS[1]))}";
    cx.expect(&format!("EVAL \"{script}\" 2 {{t}}a {{t}}b"), array([1, 1].map(Value::Int)));
    cx.nil("GET {t}a");
    cx.within("TTL {t}b", 800..=1000);
}

fn in_several_slots(cx: &mut Cx) {
    cx.int("MSETEX 2 {foo}{p} 1 {bar}{p} 2 EX 1000", 1);
    let line = "MSETEX 2 {foo}{p} 3 {bar}{p} 4 XX";
    let values = if cx.role == Role::Coordinator {
        cx.error(line, "CROSSSLOT Keys in request don't hash to the same slot");
        ["1", "2"]
    } else {
        cx.int(line, 1);
        ["3", "4"]
    };
    cx.expect("MGET {foo}{p} {bar}{p}", bulks(&values));
}
