//! Subscriptions through a coordinator: while a node is busy with a script, and in scripts. Keys of other nodes in
//! scripts. Clients that track keys.

use crate::util::busy::{begin, check_killed};
use crate::util::{Conn, EVENTUALLY, Server, Value, keys, ok};
use std::time::Duration;

const NOT_YET: Duration = Duration::from_millis(60);

/// Subscribes while the first node is busy.
fn check_busy(nodes: [Server; 2]) {
    let coordinator = Server::coordinator(&[&nodes[0], &nodes[1]], &["--workers", "1"]);
    let tags = keys(&coordinator, &nodes);
    // The second time, the coordinator has a connection to the node already.
    for round in 0..2 {
        let channels: Vec<String> = tags.iter().map(|tag| format!("{{{tag}}}{round}")).collect();
        let runs = begin(nodes[0].conn(), &mut nodes[0].conn());
        let [mut late, mut queued, mut quick] = [(); 3].map(|()| coordinator.conn());
        assert_eq!(queued.cmd("MULTI"), ok());
        assert_eq!(queued.cmd(&format!("SUBSCRIBE {}", channels[0])).text(), "QUEUED");
        queued.send("EXEC");
        late.send(&format!("SUBSCRIBE {}", channels[0]));
        // Nobody else has to wait.
        assert_eq!(quick.cmd(&format!("SUBSCRIBE {}", channels[1])).items().len(), 3);
        assert_eq!(quick.cmd("UNSUBSCRIBE").items().len(), 3);
        let is_waiting = |conn: &mut Conn| conn.try_read(NOT_YET).is_none();
        assert!(is_waiting(&mut late) && is_waiting(&mut queued), "nobody has subscribed yet");
        assert_eq!(nodes[0].conn().cmd("SCRIPT KILL"), ok());
        check_killed(runs);
        assert_eq!(late.read().items()[0].text(), "subscribe");
        assert!(matches!(queued.read(), Value::Array(_)));
        let sent = coordinator.conn().cmd(&format!("PUBLISH {} news", channels[0]));
        assert!(sent.int() > 0, "{sent:?}");
        for conn in [&mut late, &mut queued] {
            assert_eq!(conn.read().items()[2].text(), "news");
        }
    }
}

#[test]
fn subscribers_wait_for_a_busy_node() {
    // With one worker, the script blocks all connections.
    let args = ["--workers", "1", "--busy-reply-threshold", "50"];
    check_busy([(); 2].map(|()| Server::node(&args)));
}

#[test]
fn subscribers_wait_for_a_busy_redis_server() {
    check_busy([(); 2].map(|()| Server::redis(&["--busy-reply-threshold", "50"])));
}

#[test]
fn scripts_publish_to_shard_channels_of_their_node() {
    let nodes = [(); 2].map(|()| Server::node(&[]));
    let coordinator = Server::coordinator(&[&nodes[0], &nodes[1]], &[]);
    let (found, mut conn) = (keys(&coordinator, &nodes), coordinator.conn());
    let mut publish = |channel: &str| {
        let script = b"return redis.call('spublish', ARGV[1], 'news')";
        conn.args(&[b"EVAL", script, b"1", found[0].as_bytes(), channel.as_bytes()])
    };
    assert_eq!(publish(&found[0]), Value::Int(0));
    let refused = publish(&found[1]).text();
    assert!(refused.contains("non local key"), "{refused}");
}

/// Previously, nodes knew their slots only after a script outside of a transaction. A script in a transaction could write
/// keys of other nodes, where nobody found them.
#[test]
fn scripts_in_transactions_use_keys_of_their_node_only() {
    let nodes = [(); 2].map(|()| Server::node(&[]));
    let coordinator = Server::coordinator(&[&nodes[0], &nodes[1]], &[]);
    let (found, mut conn) = (keys(&coordinator, &nodes), coordinator.conn());
    // Watched keys need a connection of their own.
    for first in ["PING", &format!("WATCH {}", found[0])] {
        conn.cmd(first);
        conn.cmd("MULTI");
        let script = b"return redis.call('set', ARGV[1], 1)";
        conn.args(&[b"EVAL", script, b"1", found[0].as_bytes(), found[1].as_bytes()]);
        let reply = conn.cmd("EXEC").items()[0].text();
        assert!(reply.contains("non local key"), "{first}: {reply}");
    }
}

/// Previously, redis-servers were sent a command of Larder.
#[test]
fn a_client_that_tracks_keys_gets_unions_over_redis_servers() {
    let nodes = [(); 2].map(|()| Server::redis(&[]));
    let coordinator = Server::coordinator(&[&nodes[0], &nodes[1]], &[]);
    let (found, mut conn) = (keys(&coordinator, &nodes), coordinator.conn3());
    assert_eq!(conn.cmd("CLIENT TRACKING ON"), ok());
    for key in &found {
        assert_eq!(conn.cmd(&format!("SADD {key} {key}")), Value::Int(1));
    }
    let union = conn.cmd(&format!("SUNION {}", found.join(" ")));
    assert_eq!(union.items().len(), 2, "{union:?}");
}

/// Previously, a transaction with WATCH counted only as a read if it had a read-only command, and was not opted out at
/// its end.
#[test]
fn every_read_of_a_transaction_is_invalidated() {
    let node = Server::node(&[]);
    let coordinator = Server::coordinator(&[&node], &[]);
    for (mode, queue) in [
        ("", &["EVAL return(redis.call('get',KEYS[1])) 1 key"][..]),
        (" OPTOUT", &["GET key", "CLIENT CACHING NO"]),
    ] {
        let (mut conn, on) = (coordinator.conn3(), format!("CLIENT TRACKING ON{mode}"));
        for line in [&on, "WATCH key", "MULTI"].iter().chain(queue) {
            conn.args(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>());
        }
        assert!(matches!(conn.cmd("EXEC"), Value::Array(_)));
        assert_eq!(node.conn().cmd("SET key new"), ok());
        let got = format!("{:?}", conn.try_read(EVENTUALLY));
        assert!(got.contains("invalidate"), "{queue:?}: {got}");
    }
}

/// Previously, it used the shared links unless its reads would have been tracked, and so counted as another client's.
#[test]
fn noloop_applies_to_a_transaction_that_only_writes() {
    let node = Server::node(&[]);
    let coordinator = Server::coordinator(&[&node], &[]);
    let mut conn = coordinator.conn3();
    for line in
        ["CLIENT TRACKING ON OPTIN NOLOOP", "CLIENT CACHING YES", "GET key", "MULTI", "SET key 1"]
    {
        assert!(!matches!(conn.cmd(line), Value::Error(_)), "{line}");
    }
    assert_eq!(conn.cmd("EXEC"), Value::Array(vec![ok()]));
    // An invalidation would come before this reply.
    assert_eq!(conn.cmd("PING").text(), "PONG");
}

/// Previously, messages still arrived while the coordinator told the node, and were taken for the next replies.
#[test]
fn no_message_follows_a_transaction_that_has_unsubscribed() {
    let node = Server::node(&[]);
    let coordinator = Server::coordinator(&[&node], &["--workers", "1"]);
    let (mut stays, mut conn, mut publisher) =
        (coordinator.conn(), coordinator.conn(), node.conn());
    stays.cmd("SUBSCRIBE news");
    for _ in 0..50 {
        for line in ["MULTI", "SUBSCRIBE news", "UNSUBSCRIBE news"] {
            conn.cmd(line);
        }
        publisher.send_raw("PUBLISH news x\r\n".repeat(500).as_bytes());
        assert_eq!(conn.cmd("EXEC").items().len(), 2);
        assert_eq!(conn.cmd("STRLEN nothing"), Value::Int(0));
        (0..500).for_each(|_| drop([publisher.read(), stays.read()]));
    }
}

/// Previously, the subscriber was closed with the node that has the slot of the channel, and could not subscribe again.
#[test]
fn redirected_invalidations_need_no_particular_node() {
    for lost in 0..2 {
        let mut nodes = [(); 2].map(|()| Server::node(&[]));
        let coordinator = Server::coordinator(&nodes.each_ref(), &[]);
        let keys = keys(&coordinator, &nodes);
        let track = || {
            let (mut subscriber, mut conn) = (coordinator.conn(), coordinator.conn());
            let id = subscriber.cmd("CLIENT ID").int();
            assert_eq!(subscriber.cmd("SUBSCRIBE __redis__:invalidate").items().len(), 3);
            assert_eq!(conn.cmd(&format!("CLIENT TRACKING ON REDIRECT {id}")), ok());
            (subscriber, conn)
        };
        let early = track();
        nodes[lost].kill();
        assert!(matches!(coordinator.conn().cmd(&format!("GET {}", keys[lost])), Value::Error(_)));
        let key = &keys[1 - lost];
        for (mut subscriber, mut conn) in [early, track()] {
            conn.cmd(&format!("GET {key}"));
            assert_eq!(conn.cmd(&format!("SET {key} new")), ok());
            // The whole cache may have been invalidated before.
            while !matches!(&subscriber.read().items()[2], Value::Array(_)) {}
        }
    }
}
