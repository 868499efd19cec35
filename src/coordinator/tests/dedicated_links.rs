//! Clients that watch keys or wait for streams, while slots move and nodes leave.

use super::bench::{Bench, PATIENCE};
use super::fake::{Fake, Link, wait_for};
use crate::cluster::slot_of;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};

const SOON: Duration = Duration::from_millis(30);

/// Returns the connection on which a node has received a request.
fn link_with(fake: &Fake, request: &str) -> Arc<Link> {
    let has = |link: &Arc<Link>| link.log().iter().any(|line| line == request);
    wait_for(request, || fake.links().iter().any(has));
    fake.links().into_iter().find(has).unwrap()
}

#[test]
fn a_transaction_in_stages_finds_its_nodes_in_the_next_table() {
    let mut bench = Bench::with_members(3, 1);
    bench.give("b", Some(1));
    bench.give("c", Some(2));
    bench.settle();
    let mut client = bench.client();
    for line in ["WATCH b", "MULTI", "SET b 1", "SET c 1"] {
        assert!(client.ask(line).starts_with('+'), "{line}");
    }
    bench.fakes[1].holds.store(true, SeqCst);
    let link = link_with(&bench.fakes[1], "WATCH b");
    client.send(&["EXEC"]);
    wait_for("the first stage", || link.log().last().is_some_and(|line| line == "SELECT 0"));
    // This shifts the indexes of the remaining nodes.
    bench.table.members.remove(&0);
    let slot = slot_of(b"b");
    bench.publish(&[(0..16384, Some(2)), (slot..slot + 1, Some(1))]);
    bench.fakes[2].all_links_at(bench.epoch());
    bench.fakes[1].holds.store(false, SeqCst);
    assert_eq!(client.reply(), "*2 +OK +OK");
    bench.fakes[2].received("SET c 1");
}

#[test]
fn connections_with_watched_keys_announce_each_table() {
    let mut bench = Bench::with_members(2, 1);
    let mut client = bench.client();
    assert_eq!(client.ask("WATCH k"), "+OK");
    bench.give("other", Some(1));
    // This waits for all connections, as a node does before it gives slots up.
    bench.settle();
    client.send(&["MULTI", "SET k 1", "EXEC"]);
    assert_eq!([client.reply(), client.reply(), client.reply()], ["+OK", "+QUEUED", "*-1"]);
}

#[test]
fn the_next_client_gets_the_connection() {
    let bench = Bench::with_members(1, 1);
    let is_shared = |link: &Arc<Link>| {
        let log = link.log();
        log.iter().filter(|line| *line == "WATCH k").count() > 1
    };
    wait_for("a connection is used again", || {
        let mut client = bench.client();
        assert_eq!([client.ask("WATCH k"), client.ask("UNWATCH")], ["+OK", "+OK"]);
        bench.fakes[0].links().iter().any(is_shared)
    });
    let link = bench.fakes[0].links().into_iter().find(is_shared).unwrap();
    let log = link.log();
    let of_clients = log.iter().filter(|line| line.ends_with("WATCH") || line.ends_with("WATCH k"));
    let of_clients: Vec<&str> = of_clients.map(String::as_str).take(3).collect();
    assert_eq!(of_clients, ["WATCH k", "UNWATCH", "WATCH k"]);
}

#[test]
fn a_failed_transaction_unwatches() {
    let mut bench = Bench::with_members(2, 1);
    bench.give("c", Some(1));
    let mut client = bench.client();
    assert_eq!(client.ask("WATCH k"), "+OK");
    bench.publish_with(&[super::bench::id(1)]);
    client.send(&["MULTI", "SET c 1"]);
    assert_eq!([client.reply(), client.reply()], ["+OK", "+QUEUED"]);
    assert_eq!(client.ask("EXEC"), "-CLUSTERDOWN Hash slot not served");
    bench.publish(&[]);
    bench.settle();
    client.send(&["MULTI", "SET k 1", "EXEC"]);
    assert_eq!([client.reply(), client.reply(), client.reply()], ["+OK", "+QUEUED", "*1 +OK"]);
}

#[test]
fn watched_keys_count_as_changed_when_the_connection_has_broken() {
    let bench = Bench::with_members(1, 1);
    let mut client = bench.client();
    assert_eq!(client.ask("WATCH k"), "+OK");
    let link = link_with(&bench.fakes[0], "WATCH k");
    link.cut();
    wait_for("the end", || link.is_closed());
    std::thread::sleep(SOON);
    client.send(&["MULTI", "SET k 1", "EXEC"]);
    assert_eq!([client.reply(), client.reply(), client.reply()], ["+OK", "+QUEUED", "*-1"]);
}

/// Otherwise, a transaction that has failed could still arrive, and overwrite later writes.
#[test]
fn a_broken_connection_is_closed_at_the_node_by_a_new_one() {
    let bench = Bench::with_members(1, 1);
    let (mut client, fake) = (bench.client(), &bench.fakes[0]);
    for line in ["WATCH k", "MULTI", "KEYS *"] {
        assert!(client.ask(line).starts_with('+'), "{line}");
    }
    let link = link_with(fake, "WATCH k");
    let name = |link: &Link| {
        let opening = link.log().into_iter().find(|line| line.starts_with("LARDER LINK"))?;
        opening.split(' ').nth(3).map(str::to_owned)
    };
    fake.holds_keys.store(true, SeqCst);
    fake.holds_openings.store(true, SeqCst);
    client.send(&["EXEC"]);
    link.position_of("KEYS *");
    link.cut();
    let is_next = |other: &Arc<Link>| !Arc::ptr_eq(other, &link) && name(other) == name(&link);
    wait_for("a new connection with this name", || fake.links().iter().any(is_next));
    fake.holds_openings.store(false, SeqCst);
    fake.holds_keys.store(false, SeqCst);
    assert!(client.reply().contains("may or may not have run"));
}

#[test]
fn a_broken_connection_is_closed_through_the_control_link_if_no_new_one_can_be_opened() {
    for lines in [&["KEYS *"][..], &["WATCH k", "MULTI", "KEYS *", "EXEC"]] {
        // The interval of the heartbeats on the control link follows this timeout.
        let bench = Bench::with_timeout(1, 1, Duration::from_secs(20));
        let (mut client, fake) = (bench.client(), &bench.fakes[0]);
        let (last, before) = lines.split_last().unwrap();
        for line in before {
            assert!(client.ask(line).starts_with('+'), "{line}");
        }
        fake.holds_keys.store(true, SeqCst);
        client.send(&[last]);
        fake.received("KEYS *");
        fake.refuses.store(true, SeqCst);
        let link = link_with(fake, "KEYS *");
        link.cut();
        let opening = link.log().into_iter().find(|line| line.starts_with("LARDER LINK")).unwrap();
        let (names, _generation) = opening.rsplit_once(' ').unwrap();
        fake.received(&names.replace("LINK", "UNLINK"));
        assert_eq!(client.reply_within(SOON), None, "{last} may still be running");
        fake.holds_keys.store(false, SeqCst);
        assert!(client.reply().contains("may or may not have run"));
    }
}

#[test]
fn a_connection_for_subscriptions_that_is_stuck_is_opened_again() {
    let bench = Bench::with_timeout(1, 1, PATIENCE);
    let mut client = bench.client();
    assert_eq!(client.ask("SET k 1"), "+OK");
    bench.fakes[0].ignores_next.store(true, SeqCst);
    assert!(client.ask("SUBSCRIBE k").contains("subscribe"));
}

#[test]
fn watch_and_subscribe_wait_for_the_primary_of_a_slot() {
    for line in ["WATCH k", "SUBSCRIBE k", "SSUBSCRIBE k"] {
        let mut bench = Bench::with_members(2, 1);
        bench.give("k", None);
        bench.settle();
        let mut client = bench.client();
        client.send(&[line]);
        assert_eq!(client.reply_within(SOON), None, "{line}");
        bench.give("k", Some(1));
        let reply = client.reply();
        assert!(reply == "+OK" || reply.contains("subscribe $1 k :1"), "{line}: {reply}");
    }
}

#[test]
fn a_read_that_cannot_be_notified_is_tried_again() {
    let bench = Bench::with_members(1, 1);
    let (mut client, fake) = (bench.client(), &bench.fakes[0]);
    fake.refuses.store(true, SeqCst);
    client.send(&["XREADGROUP GROUP g c BLOCK 0 STREAMS k >"]);
    wait_for("three attempts", || {
        let sent = fake.links().into_iter().flat_map(|link| link.log());
        sent.filter(|line| line == "XREADGROUP GROUP g c STREAMS k >").count() >= 3
    });
    assert_eq!(client.reply_within(SOON), None);
}

/// The node would keep entries for it.
#[test]
fn a_consumer_that_has_left_is_not_notified() {
    let bench = Bench::with_members(1, 1);
    let mut client = bench.client();
    client.send(&["XREADGROUP GROUP g c BLOCK 0 STREAMS k >"]);
    bench.fakes[0].received("LARDER AWAIT 1 0 group k g");
    drop(client);
    bench.fakes[0].received("LARDER FORGO 1 k");
}

#[test]
fn a_blocked_read_of_a_stream_times_out_without_a_primary_of_its_slot() {
    let mut bench = Bench::with_timeout(1, 1, PATIENCE);
    bench.give("k", None);
    bench.settle();
    let (mut client, began) = (bench.client(), Instant::now());
    assert_eq!(client.ask("XREADGROUP GROUP g c BLOCK 50 STREAMS k >"), "*-1");
    assert!(began.elapsed() >= Duration::from_millis(50));
    client.send(&["XREADGROUP GROUP block c BLOCK 0 STREAMS k >"]);
    bench.give("k", Some(0));
    bench.fakes[0].received("LARDER AWAIT 1 0 group k block");
}
