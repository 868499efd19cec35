//! Cases of CLIENT CACHING, which selects the reads that CLIENT TRACKING follows, and of PING with tracking.

use super::tracking::{told, told_nothing, tracking};
use super::{Cx, Value, cases, simple};

cases!(run_private: opt_in, opt_out, next_requests, ping_follows_invalidations, invalidations_follow_exec);

fn opt_in(cx: &mut Cx) {
    let mut conn = tracking(cx, "OPTIN");
    conn.cmd(&cx.key("GET {t}a"));
    cx.get("SET {t}a 1");
    told_nothing(cx, &mut conn, "OPTIN");
    let got = conn.cmd("CLIENT CACHING YES");
    cx.check(got == simple("OK"), "CLIENT CACHING YES", got);
    conn.cmd(&cx.key("GET {t}a"));
    conn.cmd(&cx.key("GET {t}b"));
    cx.get("MSET {t}b 1 {t}a 1");
    told(cx, &mut conn, "CLIENT CACHING YES", &["{t}a"]);
    // CLIENT CACHING applies to a transaction as a whole.
    for line in ["CLIENT CACHING YES", "MULTI", "GET {t}a", "GET {t}b", "EXEC", "GET {t}c"] {
        conn.cmd(&cx.key(line));
    }
    cx.get("MSET {t}c 1 {t}b 1 {t}a 1");
    told(cx, &mut conn, "MULTI", &["{t}b"]);
    told(cx, &mut conn, "MULTI", &["{t}a"]);
}

fn opt_out(cx: &mut Cx) {
    let mut conn = tracking(cx, "OPTOUT");
    conn.cmd(&cx.key("GET {t}a"));
    conn.cmd("CLIENT CACHING NO");
    conn.cmd(&cx.key("GET {t}b"));
    cx.get("MSET {t}b 1 {t}a 1");
    told(cx, &mut conn, "OPTOUT", &["{t}a"]);
    told_nothing(cx, &mut conn, "CLIENT CACHING NO");
}

/// CLIENT CACHING applies to the next request, of whatever kind, but not to further CLIENT commands.
fn next_requests(cx: &mut Cx) {
    let mut conn = tracking(cx, "OPTOUT");
    for next in ["PING", "SELECT 0", "NOTHING", "GET", "KEYS {t}b", "CLIENT NOTHING"] {
        for line in ["CLIENT CACHING NO", next, "GET {t}a"] {
            conn.cmd(&cx.key(line));
        }
        cx.get("SET {t}a 1");
        told(cx, &mut conn, next, &["{t}a"]);
    }
    for line in ["CLIENT CACHING NO", "CLIENT ID", "GET {t}a"] {
        conn.cmd(&cx.key(line));
    }
    cx.get("SET {t}a 1");
    told_nothing(cx, &mut conn, "CLIENT ID");
}

/// Clients use PING to find out that their cache is up to date.
fn ping_follows_invalidations(cx: &mut Cx) {
    for options in ["", "BCAST"] {
        let mut conn = tracking(cx, options);
        for _ in 0..500 {
            conn.cmd(&cx.key("GET {t}a"));
            cx.get("INCR {t}a");
            let got = [conn.cmd("PING"), conn.read()];
            if !matches!(got[0], Value::Push(_)) || got[1] != simple("PONG") {
                return cx.fail("PING", got, "an invalidation, then PONG");
            }
        }
    }
}

/// A coordinator executes SELECT itself, after the nodes have replied. If the old value came last, it would stay cached.
fn invalidations_follow_exec(cx: &mut Cx) {
    let mut conn = tracking(cx, "");
    for line in ["MULTI", "SELECT 0", "GET {t}a", "SET {t}a new"] {
        conn.cmd(&cx.key(line));
    }
    let got = conn.cmd("EXEC");
    cx.check(matches!(got, Value::Array(_)), "EXEC", got);
    told(cx, &mut conn, "EXEC", &["{t}a"]);
}
