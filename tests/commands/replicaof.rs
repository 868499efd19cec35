//! Cases of REPLICAOF and SLAVEOF.

use super::{Cx, cases};

cases!(run_shared: a_master_stays_one);

fn a_master_stays_one(cx: &mut Cx) {
    cx.ok("REPLICAOF NO ONE");
    cx.ok("SLAVEOF no one");
    cx.arity("replicaof", &["REPLICAOF NO", "REPLICAOF NO ONE ELSE"]);
}
