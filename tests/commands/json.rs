//! Cases of JSON documents. `recorded.rs` has further replies, from Redis.

use super::{Cx, Value, WRONG_TYPE, cases};

cases!(run_shared: values_survive, paths, changes, several_keys, bad_input_changes_nothing, limits, large_documents);

/// Expects an error that has this text.
pub(super) fn refused(cx: &mut Cx, line: &str, text: &str) {
    let reply = cx.get(line);
    let holds = matches!(&reply, Value::Error(error) if error.contains(text));
    cx.check(holds, &format!("{line:.200} ({text})"), format!("{:.200}", format!("{reply:?}")));
}

fn values_survive(cx: &mut Cx) {
    let numbers =
        "[18446744073709551615,-9223372036854775808,1.0,1e308,0.30000000000000004,500.25]";
    cx.ok(&format!(
        r#"JSON.SET {{p}}d $ '{{ "z": 1, "y": {numbers}, "\u0078": "\u00e9\/\n", "z": 2 }}'"#
    ));
    cx.bulk("JSON.GET {p}d", &format!(r#"{{"z":2,"y":{numbers},"x":"é/\n"}}"#));
    cx.int("JSON.DEL {p}d $.z", 1);
    cx.get("JSON.NUMINCRBY {p}d .y[0] -1");
    cx.bulk("JSON.GET {p}d x y[0]", r#"{"x":"é/\n","y[0]":18446744073709551614}"#);
    cx.expect(
        "JSON.OBJKEYS {p}d",
        Value::Array(vec![Value::Bulk("y".into()), Value::Bulk("x".into())]),
    );
    cx.int("EXPIRE {p}d 100", 1);
    // A file as Windows saves it.
    cx.ok(r#"JSON.SET {p}d $ "\xef\xbb\xbf[\r\n\t1\r\n]\r\n""#);
    cx.bulk("JSON.GET {p}d INDENT - NEWLINE /", "[/-1/]");
    cx.within("TTL {p}d", 90..=100);
    cx.int("JSON.DEBUG MEMORY {p}d", 3);
    let help = cx.get("JSON.DEBUG HELP");
    cx.check(help.items().len() > 2, "help", &help);
    for (format, rounded) in [("FP16", "0.1235"), ("bf16", "0.1235"), ("FP32", "0.12345679")] {
        cx.ok(&format!("JSON.SET {{p}}d $ [[0.123456789,2],0.123456789] FPHA {format}"));
        cx.bulk("JSON.GET {p}d", &format!("[[{rounded},2.0],0.123456789]"));
    }
}

fn paths(cx: &mut Cx) {
    cx.ok(r#"JSON.SET {p}d $ '{"größe":2,"like":"^b","all":[{"n":"Ära","v":1},{"n":"bar","v":2.0},{"v":[3]}]}'"#);
    for (path, matches) in [
        ("$..v", "[1,2.0,[3]]"),
        ("$.all[?(@.v == $.größe)].n", r#"["bar"]"#),
        (r#"$.all[?(@.n =~ "(?i)^ä\\w+$")].v"#, "[1]"),
        ("$.all[?(@.n =~ $.like || @.v[0] > 1e0)].v", "[2.0,[3]]"),
        ("$.all[::2].v", "[1,[3]]"),
        ("$.nothing", "[]"),
    ] {
        cx.bulk(&format!("JSON.GET {{p}}d '{path}'"), matches);
    }
    cx.error("JSON.GET {p}d .nothing", "ERR Path does not exist");
    cx.int("JSON.STRLEN {p}d all[0].n", 4);
    cx.int("JSON.ARRLEN {p}d all", 3);
    cx.int("JSON.OBJLEN {p}d", 3);
    cx.int(r#"JSON.ARRINDEX {p}d all '{"v":2.0,"n":"bar"}'"#, 1);
    cx.bulk("JSON.RESP {p}d like", "^b");
    let name = Value::Bulk("object".into());
    cx.expect("JSON.TYPE {p}d", if cx.proto == 3 { Value::Array(vec![name]) } else { name });
}

fn changes(cx: &mut Cx) {
    cx.ok(r#"JSON.SET {p}d $ '{"list":[],"on":true,"s":"a","n":3,"o":{"x":1,"y":2}}'"#);
    cx.int("JSON.ARRAPPEND {p}d list 1 2 5", 3);
    cx.int("JSON.ARRINSERT {p}d list -1 3 4", 5);
    cx.bulk("JSON.ARRPOP {p}d list 0", "1");
    cx.int("JSON.ARRTRIM {p}d list 1 -2", 2);
    cx.bulk("JSON.TOGGLE {p}d on", "false");
    cx.int(r#"JSON.STRAPPEND {p}d s '"\"b"'"#, 3);
    cx.get("JSON.NUMMULTBY {p}d n 2");
    cx.get("JSON.NUMPOWBY {p}d n 2");
    cx.ok(r#"JSON.MERGE {p}d $ '{"o":{"x":null,"z":{"gone":null}}}'"#);
    cx.bulk("JSON.GET {p}d", r#"{"list":[3,4],"on":false,"s":"a\"b","n":36,"o":{"y":2,"z":{}}}"#);
    cx.int("JSON.CLEAR {p}d $..*", 3);
    cx.bulk("JSON.GET {p}d", r#"{"list":[],"on":false,"s":"a\"b","n":0,"o":{}}"#);
    cx.int("JSON.FORGET {p}d $.*", 5);
    cx.int("EXISTS {p}d", 0);
}

fn several_keys(cx: &mut Cx) {
    cx.ok("JSON.MSET {t}a $ {} {t}b $ [1] {t}a $.x {} {t}a $.x.y 1");
    cx.ok("SET {t}text 1");
    cx.error("JSON.MSET {t}a $ 0 {t}text $ 0", WRONG_TYPE);
    refused(cx, "JSON.MSET {t}a $ 0 {t}b $[1] 0", "out of range");
    cx.ok("LARDER CHECK-JSON {t}a $ 0");
    cx.arity("json.mset", &["JSON.MSET {t}a $ 0 {t}b $"]);
    cx.bulk("JSON.GET {t}a", r#"{"x":{"y":1}}"#);
    (0..9).for_each(|it| cx.ok(&format!("JSON.SET {{p}}{it} $ [{it}]")));
    let keys: String = (0..9).map(|it| format!("{{p}}{it} ")).collect();
    let found = (0..9).map(|it| Value::Bulk(it.to_string().into())).chain([Value::Null]);
    cx.expect(&format!("JSON.MGET {keys} {{t}}text [0]"), Value::Array(found.collect()));
    refused(cx, &format!("JSON.MGET {keys} $["), "position 3");
}

fn bad_input_changes_nothing(cx: &mut Cx) {
    const DOCUMENT: &str = "[1,1e308,[0,0],[]]";
    cx.ok(&format!("JSON.SET {{p}}d $ {DOCUMENT}"));
    for (line, text) in [
        (r#"JSON.SET {p}d $ "[1,\n 2,]""#, "trailing comma at line 2 column 4"),
        (r#"JSON.SET {p}d $ "\"caf\xe9\"""#, "byte 5 is not UTF-8"),
        ("JSON.SET {p}d $ 1e999", "out of range at line 1"),
        ("JSON.SET {p}d $ [1e9] FPHA FP16", "out of range"),
        ("JSON.SET {p}d $[0 1", "position 4, expected ']'"),
        ("JSON.SET {p}d $.*.x 1", "single names"),
        ("JSON.SET {p}missing $.x 1", "at the root"),
        ("JSON.DEL {p}d $[?(@=1)]", "position 6"),
        (r#"JSON.DEL {p}d '$[?(@=~"(")]'"#, "position 8, expected a valid regular expression"),
        ("JSON.DEL {p}d $[0] $[1]", "syntax"),
        ("JSON.GET {p}d $ $[", "position 3"),
        ("JSON.NUMMULTBY {p}d $[*] 10", "overflow"),
        ("JSON.NUMINCRBY {p}d $[0] true", "JSON number"),
        ("JSON.ARRINSERT {p}d $[*] 1 9", "out of range"),
        ("JSON.ARRAPPEND {p}d $ 1 nope", "invalid JSON"),
        ("JSON.ARRPOP {p}d $ first", "not an integer"),
    ] {
        refused(cx, line, text);
        cx.bulk("JSON.GET {p}d", DOCUMENT);
    }
}

fn limits(cx: &mut Cx) {
    let nested = |depth| "[".repeat(depth) + &"]".repeat(depth);
    cx.ok(&format!("JSON.SET {{p}}deep $ {}", nested(127)));
    cx.ok(&format!("JSON.SET {{p}}wide $ [[{}0]]", "0,".repeat(9999)));
    let mut random = fastrand::Rng::with_seed(1);
    let letters = String::from_iter((0..100_000).map(|_| random.char('a'..='b')));
    cx.ok(&format!("JSON.SET {{p}}long $ '[\"{letters}\"]'"));
    cx.bulk(r#"JSON.GET {p}long '$[?@=~"a[ab]{4}[cd]"]'"#, "[]");
    for (line, text) in [
        (r#"JSON.GET {p}long '$[?@=~"a[ab]{4000}[cd]"]'"#.to_owned(), "too many times"),
        (format!("JSON.SET {{p}}deep $ {}", nested(100_000)), "127 deep"),
        (format!("JSON.SET {{p}}deep $[0] {}", nested(127)), "127 deep"),
        (format!("JSON.ARRAPPEND {{p}}deep ${} []", "[0]".repeat(126)), "127 deep"),
        (format!("JSON.GET {{p}}deep ${}.x", "..*".repeat(9)), "too many times"),
        (format!("JSON.GET {{p}}deep $[?{}", "(".repeat(9999)), "16 levels"),
        (format!("JSON.GET {{p}}deep ${}", ".a".repeat(40_000)), "65536 bytes"),
        (r#"JSON.GET {p}deep '$[?@=~"(a{999}){999}"]'"#.to_owned(), "4 MiB"),
        (format!("JSON.GET {{p}}deep INDENT {}", "-".repeat(100_000)), "too large"),
        (format!("JSON.TYPE {{p}}wide $[{}0][*]", "0,".repeat(100)), "1000000 values"),
        (format!("JSON.SET {{p}}wide $[0][*] '\"{}\"'", "x".repeat(100_000)), "64 MiB"),
    ] {
        refused(cx, &line, text);
    }
    cx.bulk("JSON.GET {p}deep", &nested(127));
    cx.bulk("JSON.GET {p}wide [0][0]", "0");
}

fn large_documents(cx: &mut Cx) {
    let member = |it: u32| (format!("user{it}"), serde_json::json!({"id": it, "tags": []}));
    let mut model: serde_json::Value = (0..20_000).map(member).collect();
    cx.ok(&format!("JSON.SET {{t}}d $ '{model}'"));
    let bytes = model.to_string().len() as i64;
    cx.within("MEMORY USAGE {t}d", bytes..=bytes * 5 / 4);
    cx.int("COPY {t}d {t}copy", 1);
    cx.int("JSON.DEL {t}d $[?(@.id>=100&&@.id<15000)]", 14_900);
    cx.int("JSON.ARRAPPEND {t}d user17000.tags 7", 1);
    cx.ok("JSON.SET {t}d $.user100 null NX");
    cx.bulk("JSON.GET {t}copy", &model.to_string());
    let change = |it: u32| (format!("user{it}"), serde_json::json!((it % 2 == 1).then_some(it)));
    let patch: serde_json::Value = (10_000..200_000).map(change).collect();
    for _ in 0..2 {
        cx.ok(&format!("JSON.MERGE {{t}}copy $ '{patch}'"));
        cx.int("JSON.OBJLEN {t}copy", 105_000);
    }
    model
        .as_object_mut()
        .unwrap()
        .retain(|_, it| !(100..15_000).contains(&it["id"].as_u64().unwrap()));
    (model["user17000"]["tags"], model["user100"]) = (vec![7].into(), ().into());
    cx.bulk("JSON.GET {t}d", &model.to_string());
}
