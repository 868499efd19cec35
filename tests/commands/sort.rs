//! Cases of SORT and SORT_RO.

use super::{Cx, NOT_INT, Role, SYNTAX, Value, WRONG_TYPE, array, bulk, bulks, cases, oracle};

cases!(run_shared: by_themselves, limits, pages, by_other_keys, stored, errors, keys_of_other_slots);

fn by_themselves(cx: &mut Cx) {
    cx.int("RPUSH {p}l 3 1 2 10", 4);
    cx.expect("SORT {p}l", bulks(&["1", "2", "3", "10"]));
    cx.expect("SORT_RO {p}l desc", bulks(&["10", "3", "2", "1"]));
    cx.expect("SORT {p}l DESC ASC ALPHA", bulks(&["1", "10", "2", "3"]));
    cx.expect("SORT {p}nosuch", bulks(&[]));
    cx.int("SADD {p}s b a c", 3);
    cx.expect("SORT {p}s ALPHA DESC", bulks(&["c", "b", "a"]));
    cx.int("ZADD {p}z 3 1 2 2 1 3", 3);
    cx.expect("SORT {p}z", bulks(&["1", "2", "3"]));
    cx.expect("SORT {p}z BY nosort", bulks(&["3", "2", "1"]));
    cx.expect("SORT {p}l BY nosort DESC", bulks(&["10", "2", "1", "3"]));
    cx.int("RPUSH {p}f 1e3 0x10 \" 5\" -inf 2.5 \"\"", 6);
    cx.expect("SORT {p}f", bulks(&["-inf", "", "2.5", " 5", "0x10", "1e3"]));
}

fn limits(cx: &mut Cx) {
    cx.int("RPUSH {p}l 3 1 2 10", 4);
    cx.int("ZADD {p}z 3 1 2 2 1 3", 3);
    cx.expect("SORT {p}l LIMIT 1 2", bulks(&["2", "3"]));
    cx.expect("SORT {p}l LIMIT -5 2", bulks(&["1", "2"]));
    cx.expect("SORT {p}l LIMIT 2 -1", bulks(&["3", "10"]));
    cx.expect("SORT {p}l LIMIT 0 0", bulks(&[]));
    cx.expect("SORT {p}l LIMIT 9 1", bulks(&[]));
    cx.expect("SORT {p}l BY nosort LIMIT 1 2", bulks(&["1", "2"]));
    cx.expect("SORT {p}l BY nosort LIMIT 1 2 DESC", bulks(&["2", "1"]));
    cx.expect("SORT {p}z BY nosort LIMIT 1 1", bulks(&["2"]));
    cx.expect("SORT {p}z BY nosort LIMIT 0 2 DESC", bulks(&["1", "2"]));
}

/// Each page is a part of the sorted whole.
fn pages(cx: &mut Cx) {
    let number = |at: usize| at * 7919 % 301;
    let all: Vec<String> = (0..200).map(|at| format!(" {}", number(at))).collect();
    cx.int(&format!("RPUSH {{t}}l{}", all.concat()), 200);
    let weights: Vec<String> =
        (0..301).map(|number| format!(" {{t}}w_{number} {}", number / 4)).collect();
    cx.ok(&format!("MSET{}", weights.concat()));
    let mut orders = vec!["", "DESC", "ALPHA", "ALPHA DESC", "BY {t}w_*", "BY {t}w_* DESC"];
    if !oracle() {
        // In Redis the order of elements with equal weights differs between pages.
        orders.extend(["BY {t}w_* ALPHA", "BY {t}w_* ALPHA DESC"]);
    }
    for order in orders {
        let whole = cx.get(&format!("SORT {{t}}l {order}"));
        for (start, count) in [(0, 10), (55, 1), (100, 60), (190, 10), (195, 10), (0, 200)] {
            let page = whole.items()[start..200.min(start + count)].iter().cloned();
            cx.expect(&format!("SORT {{t}}l {order} LIMIT {start} {count}"), array(page));
        }
    }
}

fn by_other_keys(cx: &mut Cx) {
    cx.int("RPUSH {t}l 3 1 2 10", 4);
    cx.ok("MSET {t}w_1 5 {t}w_2 \"\" {t}w_3 \" 7\" {t}w_10 7");
    cx.int("HSET {t}h_1 f one n 1", 2);
    cx.int("HSET {t}h_2 f two n 30", 2);
    cx.expect("SORT {t}l BY {t}w_*", bulks(&["2", "1", "10", "3"]));
    cx.expect("SORT {t}l BY {t}h_*->n", bulks(&["10", "3", "1", "2"]));
    cx.expect("SORT {t}l BY {t}h_*->f ALPHA DESC", bulks(&["2", "1", "3", "10"]));
    cx.expect("SORT {t}l BY {t}h_*->f ALPHA LIMIT 2 2 GET #", bulks(&["1", "2"]));
    let nil = || Value::Null;
    cx.expect(
        "SORT {t}l LIMIT 0 3 GET # GET {t}h_*->f GET {t}w_* GET const GET {t}h_*",
        array([
            bulk("1"),
            bulk("one"),
            bulk("5"),
            nil(),
            nil(),
            bulk("2"),
            bulk("two"),
            bulk(""),
            nil(),
            nil(),
            bulk("3"),
            nil(),
            bulk(" 7"),
            nil(),
            nil(),
        ]),
    );
}

fn stored(cx: &mut Cx) {
    cx.int("RPUSH {t}l 3 1 2 10", 4);
    cx.ok("SET {t}target x EX 100");
    cx.int("SORT {t}l STORE {t}target", 4);
    cx.expect("LRANGE {t}target 0 -1", bulks(&["1", "2", "3", "10"]));
    cx.int("TTL {t}target", -1);
    cx.int("HSET {t}h_2 f two", 1);
    cx.int("SORT {t}l GET {t}h_*->f GET # STORE {t}l", 8);
    cx.expect("LRANGE {t}l 0 -1", bulks(&["", "1", "two", "2", "", "3", "", "10"]));
    cx.int("SADD {t}s c a b", 3);
    cx.int("SORT {t}s BY nosort STORE {t}target", 3);
    cx.expect("LRANGE {t}target 0 -1", bulks(&["a", "b", "c"]));
    cx.int("SORT {t}nosuch STORE {t}target", 0);
    cx.int("EXISTS {t}target", 0);
}

fn errors(cx: &mut Cx) {
    cx.int("RPUSH {t}l 3 x", 2);
    cx.ok("SET {t}string 1");
    cx.int("HSET {t}hash f 1", 1);
    cx.errors(
        "ERR One or more scores can't be converted into double",
        &["SORT {t}l", "SORT {t}l STORE {t}other"],
    );
    cx.errors(WRONG_TYPE, &["SORT {t}string", "SORT {t}hash", "SORT_RO {t}hash ALPHA"]);
    cx.errors(
        SYNTAX,
        &[
            "SORT {t}l LIMIT 1",
            "SORT {t}l foo",
            "SORT {t}l BY",
            "SORT {t}l GET",
            "SORT {t}l STORE",
            "SORT_RO {t}l STORE {t}x",
        ],
    );
    cx.errors(NOT_INT, &["SORT {t}l LIMIT x 1", "SORT {t}l LIMIT 1 x"]);
    cx.int("RPUSH {t}wide 1e400 1", 2);
    cx.error("SORT {t}wide", "ERR One or more scores can't be converted into double");
    cx.arity("sort", &["SORT"]);
    cx.arity("sort_ro", &["SORT_RO"]);
}

/// A coordinator only sorts by keys whose hash tag puts them in the slot of the list.
fn keys_of_other_slots(cx: &mut Cx) {
    cx.int("RPUSH {t}l 1", 1);
    if cx.role != Role::Coordinator || oracle() {
        cx.expect("SORT {t}l BY w_* GET # GET {p}*", array([bulk("1"), Value::Null]));
        return;
    }
    let rest = "option of SORT denied in Cluster mode when keys formed by the pattern may be in different slots.";
    for pattern in ["w_*", "*{t}", "{}{t}*", "{x*}", "{other}*"] {
        cx.error(&format!("SORT {{t}}l BY {pattern}"), &format!("ERR BY {rest}"));
        cx.error(&format!("SORT_RO {{t}}l GET # GET {pattern}"), &format!("ERR GET {rest}"));
    }
    cx.expect("SORT {t}l BY nosort GET #", bulks(&["1"]));
}
