//! Slots move while requests for their last primary cannot be sent yet.

use super::bench::Bench;
use super::fake::wait_for;
use crate::coordinator::link::unsent::WAIT_MAX;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Instant;

/// Takes a slot from the first node. That must not be announced to it until the timeout, as it would give the slot up.
fn assert_table_waits(bench: &mut Bench) {
    let (link, began) = (bench.fakes[0].link(0), Instant::now());
    bench.give("a", None);
    link.position_of(&format!("LARDER EPOCH {}", bench.epoch()));
    assert!(began.elapsed() >= WAIT_MAX);
}

#[test]
fn a_table_waits_for_a_new_connection() {
    for lines in [&["WATCH a"][..], &["HELLO 3", "GET a"], &["CLIENT TRACKING ON", "GET a"]] {
        let mut bench = Bench::with_timeout(1, 1, 100 * WAIT_MAX);
        bench.fakes[0].holds_openings.store(true, SeqCst);
        let mut client = bench.client();
        client.send(lines);
        wait_for("another connection", || bench.fakes[0].links().len() == 2);
        assert_table_waits(&mut bench);
    }
}

#[test]
fn a_table_waits_for_the_later_stages_of_a_transaction() {
    let mut bench = Bench::with_timeout(2, 1, 100 * WAIT_MAX);
    bench.give("b", Some(1));
    bench.settle();
    let mut client = bench.client();
    for line in ["WATCH b", "MULTI", "SET b 1", "SET a 1"] {
        assert!(client.ask(line).starts_with('+'), "{line}");
    }
    bench.fakes[1].holds.store(true, SeqCst);
    client.send(&["EXEC"]);
    let dedicated = bench.fakes[1].link(1);
    wait_for("the first stage", || dedicated.log().last().is_some_and(|line| line == "SELECT 0"));
    assert_table_waits(&mut bench);
}

/// Previously, the links of a client with tracking ended with it, and so did the requests that waited for them.
#[test]
fn a_write_that_waits_for_its_slot_outlives_its_client() {
    for tracking in ["OFF", "ON"] {
        let mut bench = Bench::with_timeout(2, 1, 100 * WAIT_MAX);
        let (mut client, mut other) = (bench.client(), bench.client());
        let id = client.ask("CLIENT ID").replace(':', "");
        assert_eq!(client.ask(&format!("CLIENT TRACKING {tracking}")), "+OK");
        bench.give("k", None);
        bench.settle();
        client.send(&["SET k 1"]);
        let listed = format!("CLIENT LIST ID {id}");
        wait_for("the write waits", || other.ask(&listed).contains("cmd=set"));
        client.reset();
        wait_for("the client is gone", || !other.ask(&listed).contains("cmd="));
        bench.give("k", Some(1));
        bench.fakes[1].received("SET k 1");
    }
}
