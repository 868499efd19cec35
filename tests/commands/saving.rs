//! Cases of SAVE, BGSAVE, LASTSAVE and BGREWRITEAOF that need no directory. `tests/snapshots/` has the others.

use super::{Cx, SYNTAX, cases};
use std::time::UNIX_EPOCH;

cases!(run_shared: refusals, lastsave);

fn refusals(cx: &mut Cx) {
    cx.arity("save", &["SAVE NOW"]);
    cx.arity("bgrewriteaof", &["BGREWRITEAOF NOW"]);
    cx.errors(SYNTAX, &["BGSAVE NOW", "BGSAVE SCHEDULE SCHEDULE"]);
    cx.ok("MULTI");
    cx.error("SAVE", "ERR Command not allowed inside a transaction");
    cx.ok("DISCARD");
}

fn lastsave(cx: &mut Cx) {
    let now = UNIX_EPOCH.elapsed().unwrap().as_secs() as i64;
    cx.within("LASTSAVE", now - 86_400..=now + 1);
}
