//! Keys that another node copies to this one.

use super::{ALL, Conn, DOWN, NO_LEASE, Peer, table};
use crate::cluster::SlotSet;

/// Reports that the slot of `bar` is complete.
const END: &str = "LARDER IMPORTED 7 5061 5061";

/// Starts a node with other slots, whose lease ends at this time. Returns it with a connection that copies the slot of
/// `bar`.
fn importing(until_ms: u64) -> (Peer, Conn) {
    let member = Peer::start(1, 1, &[]);
    member.tell(&table(&[(&member, ALL)]));
    member.serve(0..10, until_ms);
    let mut copier = member.link();
    let import = "LARDER IMPORT 5061 5061";
    assert!(copier.cmd(import).starts_with("-TRYAGAIN"));
    member.cluster.imports.admit(&SlotSet::default());
    member.cluster.imports.open();
    copier.expect(&[(import, "+OK")]);
    (member, copier)
}

#[test]
fn copies_of_a_flushed_database_begin_anew() {
    let (member, mut copier) = importing(u64::MAX);
    copier.expect(&[("SELECT 3", "+OK"), ("SET bar 1", "+OK"), ("LARDER FLUSHED", ":0")]);
    member.conn().expect(&[("FLUSHALL", "+OK")]);
    copier.expect(&[
        ("LARDER FLUSHED", ":8"),
        (END, "-OUTDATED 8 0"),
        ("SET bar 1", "+OK"),
        ("SELECT 4", "+OK"),
        ("SET bar 1", "+OK"),
        ("LARDER RENEW 3", "+OK"),
        ("EXISTS bar", ":1"),
        ("SELECT 3", "+OK"),
        ("EXISTS bar", ":0"),
        ("LARDER RENEW 4", "+OK"),
        ("LARDER FLUSHED", ":0"),
        (END, "+OK"),
    ]);
}

#[test]
fn copies_need_no_lease() {
    let (member, mut copier) = importing(0);
    copier.expect(&[("SET bar 1", "+OK"), ("DEL bar", ":1"), ("SET bar 2", "+OK"), (END, "+OK")]);
    copier.expect(&[("SET bar 3", NO_LEASE)]);
    member.conn().expect(&[("GET bar", DOWN)]);
    member.serve(ALL, u64::MAX);
    member.conn().expect(&[("STRLEN bar", ":1"), ("DECR bar", ":1")]);
}
