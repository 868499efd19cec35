//! Publishing and subscribing at the nodes of a cluster, without a coordinator.

use super::{ALL, BETWEEN_FOO, DOWN, Peer, table};
use crate::EVENTUALLY;
use std::time::{Duration, Instant};

#[test]
fn shard_channels_belong_to_the_nodes_of_their_slots() {
    let (one, two) = (Peer::start(1, 2, &[]), Peer::start(2, 2, &[]));
    one.tell(&table(&[(&one, 0..8000), (&two, 8000..16_384)]));
    let mut conn = one.conn();
    conn.expect(&[("SPUBLISH bar x", DOWN), ("SSUBSCRIBE bar", DOWN)]);
    // The slots of other channels may have moved.
    conn.expect(&[("SUBSCRIBE foo", DOWN), ("PSUBSCRIBE f*", DOWN)]);
    one.serve(0..8000, u64::MAX);
    // foo is in slot 12182, bar in 5061.
    let moved = format!("-MOVED 12182 {}", two.cluster.address);
    let cross = "-CROSSSLOT Keys in request don't hash to the same slot";
    conn.expect(&[
        ("SPUBLISH bar foo", ":0"),
        ("SPUBLISH foo bar", &moved),
        ("SSUBSCRIBE foo {foo}b", &moved),
        ("SSUBSCRIBE foo bar", cross),
        ("SUNSUBSCRIBE foo", "*3"),
    ]);
    conn.until(":0");
    conn.expect(&[
        ("PUBSUB SHARDCHANNELS", "*0"),
        ("MULTI", "+OK"),
        ("SPUBLISH bar x", "+QUEUED"),
        ("SPUBLISH foo x", &moved),
        ("EXEC", "-EXECABORT Transaction discarded because of previous errors."),
    ]);

    // While a slot has no primary, the channels may soon be on one node.
    let mut shared = table(&[(&one, 0..8000), (&two, 8000..16_384)]);
    shared.set_primary(12_182..12_183, None);
    one.tell(&shared);
    conn.expect(&[("SSUBSCRIBE bar foo", BETWEEN_FOO)]);

    // Several slots of this node are allowed: a client that reconnects names all its channels at once.
    conn.expect(&[("SSUBSCRIBE bar {bar}b b c", "*3")]);
    for last in 1..=4 {
        conn.until(&format!(":{last}"));
    }
    assert_eq!(one.conn().cmd("SPUBLISH bar x"), ":1");
    assert_eq!(conn.until("x"), "*3 $8 smessage $3 bar $1 x");
}

#[test]
fn every_node_has_its_own_notifications() {
    let one = Peer::start(1, 1, &[]);
    one.tell(&table(&[(&one, ALL)]));
    one.serve(5061..5062, u64::MAX);
    let mut conn = one.conn();
    conn.expect(&[("CONFIG SET notify-keyspace-events KEA", "+OK")]);
    conn.expect(&[("PSUBSCRIBE __key*__:*", "*3")]);
    conn.until(":1");
    for (channel, count) in
        [("__keyspace@0__:foo", 2), ("__keyevent@0__:set", 3), ("__redis__:invalidate", 4)]
    {
        conn.expect(&[(&format!("SUBSCRIBE {channel}"), "*3")]);
        conn.until(&format!(":{count}"));
    }
    assert_eq!(one.conn().cmd("SET bar 1"), "+OK");
    assert!(conn.until("bar").contains("__key"));
}

/// Coordinators may have an older slot table. They subscribe again when they get the next one, but a message would be
/// lost.
#[test]
fn coordinators_subscribe_anywhere_but_publish_at_the_right_node() {
    let one = Peer::start(1, 1, &[]);
    one.tell(&table(&[(&one, ALL)]));
    one.serve(5061..5062, u64::MAX);
    one.link().expect(&[("PUBLISH bar x", ":0"), ("PUBLISH foo x", BETWEEN_FOO)]);
    one.link().expect(&[("SUBSCRIBE foo", "*3")]);
    one.link().expect(&[("PSUBSCRIBE news*", "*3")]);
}

/// The subscriptions of a transaction begin and end without waiting for other nodes.
#[test]
fn clients_subscribe_in_transactions() {
    let (one, two) = (Peer::start(1, 2, &[]), Peer::start(2, 2, &[]));
    let shared = table(&[(&one, 0..8000), (&two, 8000..16_384)]);
    for (node, slots) in [(&one, 0..8000), (&two, 8000..16_384)] {
        node.tell(&shared);
        node.serve(slots, u64::MAX);
    }
    let (mut conn, mut publisher) = (one.conn(), one.conn());
    conn.cmd("HELLO 3");
    conn.until("*0");
    // The other node learns of the change soon.
    let mut publish_until = |count: &str| {
        let begin = Instant::now();
        while publisher.cmd("PUBLISH foo news") != count {
            assert!(begin.elapsed() < EVENTUALLY, "not {count} subscribers");
        }
    };
    conn.expect(&[("MULTI", "+OK"), ("SUBSCRIBE foo", "+QUEUED"), ("EXEC", "*1")]);
    conn.until(":1");
    publish_until(":1");
    assert!(conn.until("news").contains("message"));
    conn.expect(&[("MULTI", "+OK"), ("UNSUBSCRIBE foo", "+QUEUED"), ("EXEC", "*1")]);
    conn.until(":0");
    publish_until(":0");
    conn.expect(&[("PING", "+PONG")]);
}

/// As in Redis Cluster, each node has its own scripts, whether or not it passes on messages.
#[test]
fn nodes_that_pass_on_messages_keep_their_scripts() {
    let (one, two) = (Peer::start(1, 2, &[]), Peer::start(2, 2, &[]));
    let shared = table(&[(&one, 0..8000), (&two, 8000..16_384)]);
    for (node, slots) in [(&one, 0..8000), (&two, 8000..16_384)] {
        node.tell(&shared);
        node.serve(slots, u64::MAX);
    }
    let mut subscriber = one.conn();
    subscriber.expect(&[("SUBSCRIBE foo", "*3")]);
    let mut conn = one.conn();
    conn.expect(&[("SCRIPT LOAD return(1)", "$40")]);
    let sha = conn.line().unwrap();
    // Several heartbeats to the other node.
    let pause = || std::thread::sleep(Duration::from_millis(400));
    pause();
    two.conn().expect(&[("SCRIPT FLUSH", "+OK")]);
    pause();
    conn.expect(&[(&format!("EVALSHA {sha} 0"), ":1")]);
}
