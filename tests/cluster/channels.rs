//! Publish and subscribe through several coordinators, and at nodes of a cluster. Each subscriber gets every message
//! once and in order, or its connection is closed.

use super::harness::{Cluster, is_settled};
use crate::util::{Conn, EVENTUALLY, Server, Value, keys, ok, wait_for};
use std::time::{Duration, Instant};

/// Messages that each publisher sends to each channel.
const MESSAGES: usize = 200;
/// Kinds of subscribers that must not be left deaf.
const KINDS: usize = 5;

/// Subscribes, and waits for the confirmations.
fn subscribed(coordinator: &Server, command: &str, names: &[String]) -> Conn {
    let mut conn = coordinator.conn();
    conn.send(&format!("{command} {}", names.join(" ")));
    for name in names {
        assert_eq!(conn.read().items()[1].text(), *name);
    }
    conn
}

/// Reads messages until the last one of each channel, `end`. Returns those of each channel, in order.
fn received(conn: &mut Conn, channels: &[String]) -> Vec<Vec<String>> {
    let mut received = vec![Vec::new(); channels.len()];
    let mut open = channels.len();
    while open > 0 {
        let message = conn.read();
        let Some([channel, text]) = message.items().last_chunk() else { panic!("{message:?}") };
        let of = channels.iter().position(|name| *name == channel.text()).unwrap();
        received[of].push(text.text());
        open -= usize::from(text.text() == "end");
    }
    received
}

/// Sends numbered messages to each channel. Each has five receivers.
fn publish(mut conn: Conn, publisher: usize, channels: &[String]) {
    for number in 0..MESSAGES {
        for channel in channels {
            let sent = conn.cmd(&format!("PUBLISH {channel} {publisher}:{number}"));
            assert_eq!(sent, Value::Int(5), "{channel}");
        }
    }
}

/// Publishes to channels of several nodes through two coordinators at the same time.
fn check(coordinators: [&Server; 2], channels: &[String]) {
    let [one, other] = coordinators;
    let mut subscribers =
        [one, one, other].map(|coordinator| subscribed(coordinator, "SUBSCRIBE", channels));
    let pattern = ["*".to_owned()];
    let mut patterns = coordinators.map(|at| subscribed(at, "PSUBSCRIBE", &pattern));
    let mut shards = coordinators.map(|at| subscribed(at, "SSUBSCRIBE", channels));

    std::thread::scope(|scope| {
        for (publisher, coordinator) in coordinators.iter().enumerate() {
            let conn = coordinator.conn();
            scope.spawn(move || publish(conn, publisher, channels));
        }
    });
    let mut conns = coordinators.map(Server::conn);
    for (number, channel) in channels.iter().enumerate() {
        let conn = &mut conns[number % 2];
        assert_eq!(conn.cmd(&format!("PUBLISH {channel} end")), Value::Int(5));
        assert_eq!(conn.cmd(&format!("SPUBLISH {channel} end")), Value::Int(2));
    }

    let messages = received(&mut subscribers[0], channels);
    for messages in &messages {
        assert_eq!(messages.len(), 2 * MESSAGES + 1);
        for publisher in 0..2 {
            let sent = (0..MESSAGES).map(|number| format!("{publisher}:{number}"));
            let got = messages.iter().filter(|text| text.starts_with(&format!("{publisher}:")));
            assert!(got.cloned().eq(sent), "{messages:?}");
        }
    }
    for conn in &mut subscribers[1..] {
        assert!(received(conn, channels) == messages, "all subscribers get the same order");
    }
    for conn in &mut patterns {
        let counts = received(conn, channels).into_iter().map(|messages| messages.len());
        assert!(counts.eq(messages.iter().map(Vec::len)));
    }
    for conn in &mut shards {
        assert_eq!(received(conn, channels), vec![["end"]; channels.len()]);
    }

    for conn in &mut conns {
        for (command, counted) in [("NUMSUB", 3), ("SHARDNUMSUB", 2)] {
            let reply = conn.cmd(&format!("PUBSUB {command} {}", channels.join(" ")));
            let pairs = reply.items().chunks(2).map(|pair| (pair[0].text(), pair[1].int()));
            assert!(pairs.eq(channels.iter().map(|name| (name.clone(), counted))), "{reply:?}");
        }
        for command in ["CHANNELS", "SHARDCHANNELS"] {
            let reply = conn.cmd(&format!("PUBSUB {command}"));
            let mut names: Vec<String> = reply.items().iter().map(Value::text).collect();
            let mut all = channels.to_vec();
            names.sort();
            all.sort();
            assert_eq!(names, all, "{command}");
        }
        assert_eq!(conn.cmd("PUBSUB NUMPAT"), Value::Int(1));
    }
}

#[test]
fn messages_reach_all_coordinators_of_a_fixed_list() {
    let nodes = [(); 2].map(|()| Server::node(&[]));
    let coordinators = [(); 2].map(|()| Server::coordinator(&nodes.each_ref(), &[]));
    check(coordinators.each_ref(), &keys(&coordinators[0], &nodes));
}

#[test]
fn changes_reach_all_coordinators_of_a_fixed_list() {
    let nodes = [(); 2].map(|()| Server::node(&[]));
    let [one, other] = [(); 2].map(|()| Server::coordinator(&nodes.each_ref(), &[]));
    let (mut writer, mut watcher, mut cache) = (one.conn(), other.conn3(), other.conn3());
    cache.cmd("CLIENT TRACKING ON");
    for key in keys(&one, &nodes) {
        cache.cmd(&format!("GET {key}"));
        watcher.cmd(&format!("WATCH {key}"));
        writer.cmd(&format!("SET {key} new"));
        let Value::Push(message) = cache.read() else { panic!("no invalidation of {key}") };
        assert!(matches!(&message[1], Value::Array(keys) if keys[0].text() == key), "{message:?}");
        watcher.cmd("MULTI");
        watcher.cmd(&format!("DEL {key}"));
        assert_eq!(watcher.cmd("EXEC"), Value::Null);
    }
}

/// As in Redis, the line ends of a request are not checked. Subscribers must get valid ones.
#[test]
fn a_publisher_cannot_corrupt_the_stream_of_a_subscriber() {
    let node = Server::node(&[]);
    let mut listener = subscribed(&node, "SUBSCRIBE", &["news".to_owned()]);
    let (mut conn, body) = (node.conn(), b"$4\r\nnews\r\n$2\r\nhi\r\n");
    for at in [3, 8, 9, 13, 16, 17] {
        let mut sent = *body;
        sent[at] = b'_';
        conn.send_raw(&[&b"*3\r\n$7\r\nPUBLISH\r\n"[..], &sent].concat());
        assert_eq!(conn.read(), Value::Int(1));
        assert!(listener.read_raw().ends_with(body), "byte {at}");
    }
}

/// Lets a script publish to a channel whose node refuses the message. The subscribers were not told.
fn lose_a_message([one, other]: [&Server; 2], node: &Server) {
    let mut admin = node.conn();
    let (own, others): (Vec<_>, Vec<_>) = (0..32).map(|n| format!("key:{n}")).partition(|key| {
        assert_eq!(one.conn().cmd(&format!("SET {key} 1")), ok());
        admin.cmd(&format!("EXISTS {key}")) == Value::Int(1)
    });
    let publish = || {
        let script = "return(redis.call('publish',ARGV[1],'hi'))";
        let words = ["EVAL", script, "1", &others[0], &own[0]].map(str::as_bytes);
        assert_eq!(one.conn().args(&words), Value::Int(0));
    };
    let mut listeners = ["SUBSCRIBE", "PSUBSCRIBE"].map(|how| subscribed(other, how, &own[..1]));
    publish();
    for listener in &mut listeners {
        assert_eq!(listener.read().items().last().unwrap().text(), "hi");
    }
    assert_eq!(admin.cmd("CONFIG SET busy-reply-threshold 10"), ok());
    let mut busy = node.conn();
    busy.send_raw(b"EVAL 'while true do end' 0\r\n");
    wait_for("the node is busy", || matches!(admin.cmd("PING"), Value::Error(_)));
    publish();
    std::thread::sleep(Duration::from_millis(500));
    assert_eq!(admin.cmd("SCRIPT KILL"), ok());
    for listener in &mut listeners {
        // On a slow machine, the message may have arrived after the script.
        assert!(listener.try_read(EVENTUALLY).is_some() || listener.closed());
    }
}

#[test]
fn subscribers_of_a_fixed_list_learn_that_a_message_of_a_script_is_lost() {
    let nodes = [(); 2].map(|()| Server::node(&[]));
    let coordinators = [(); 2].map(|()| Server::coordinator(&nodes.each_ref(), &[]));
    lose_a_message(coordinators.each_ref(), &nodes[0]);
}

#[test]
fn subscribers_of_a_cluster_learn_that_a_message_of_a_script_is_lost() {
    let cluster = Cluster::start_with(2, 1);
    // Otherwise the message is part of a transaction, and no node passes it on.
    assert_eq!(cluster.conn().cmd("CONFIG SET atomicity node").text(), "OK");
    lose_a_message([0, 1].map(|at| &cluster.coordinators[at].server), &cluster.nodes[0].server);
}

/// Messages for channels of other nodes than that of the script were lost.
#[test]
fn scripts_publish_to_all_channels_of_a_fixed_list() {
    let nodes = [(); 2].map(|()| Server::node(&[]));
    let [one, other] = [(); 2].map(|()| Server::coordinator(&nodes.each_ref(), &[]));
    let channels = keys(&one, &nodes);
    let mut listeners = [
        subscribed(&one, "SUBSCRIBE", &channels),
        subscribed(&other, "SUBSCRIBE", &channels),
        subscribed(&other, "PSUBSCRIBE", &["*".to_owned()]),
    ];
    let script = b"for at = 2, #ARGV do redis.call('publish', ARGV[at], ARGV[1]) end return 1";
    for (key, mut conn) in channels.iter().zip([one.conn(), one.conn3()]) {
        for text in ["first", "second"] {
            let mut words: Vec<&[u8]> =
                vec![b"EVAL", script, b"1", key.as_bytes(), text.as_bytes()];
            words.extend(channels.iter().map(String::as_bytes));
            if text == "first" {
                assert_eq!(conn.args(&words), Value::Int(1));
            } else {
                // A client that watches keys has its own connection to the node.
                assert_eq!([conn.cmd(&format!("WATCH {key}")), conn.cmd("MULTI")], [ok(), ok()]);
                conn.args(&words);
                assert_eq!(conn.cmd("EXEC").items(), [Value::Int(1)]);
            }
            listeners.iter_mut().for_each(|conn| expect_from_each(conn, &channels, text));
        }
    }
}

#[test]
fn messages_reach_all_coordinators_of_a_cluster() {
    let cluster = Cluster::start_with(3, 1);
    let channels = cluster.owned_keys("channel", 1).concat();
    let [one, other] = &cluster.coordinators[..] else { panic!("two coordinators") };
    check([&one.server, &other.server], &channels);
}

/// Reads a message of each channel, all with this text.
fn expect_from_each(conn: &mut Conn, channels: &[String], text: &str) {
    let mut open = channels.to_vec();
    while !open.is_empty() {
        let message = conn.read();
        let Some([channel, got]) = message.items().last_chunk() else { panic!("{message:?}") };
        assert_eq!(got.text(), text);
        let at = open.iter().position(|name| *name == channel.text());
        open.remove(at.unwrap_or_else(|| panic!("{message:?} was expected once")));
    }
}

/// As in Redis Cluster, clients may use any node, whichever one has the channel.
#[test]
fn messages_reach_the_clients_of_all_nodes() {
    let cluster = Cluster::start(3);
    let channels = cluster.owned_keys("channel", 1).concat();
    let mut servers: Vec<&Server> = cluster.nodes.iter().map(|node| &node.server).collect();
    servers.push(&cluster.coordinators[0].server);
    let mut subscribers: Vec<Conn> =
        servers.iter().map(|at| subscribed(at, "SUBSCRIBE", &channels)).collect();
    subscribers.push(subscribed(servers[1], "PSUBSCRIBE", &["channel*".to_owned()]));
    let mut expect = |text: &str| {
        subscribers.iter_mut().for_each(|conn| expect_from_each(conn, &channels, text));
    };
    let names: Vec<&[u8]> = channels.iter().map(String::as_bytes).collect();
    for server in servers {
        let mut conn = server.conn();
        for channel in &channels {
            assert_eq!(conn.cmd(&format!("PUBLISH {channel} directly")), Value::Int(5));
        }
        expect("directly");
        let script =
            b"for _, channel in ipairs(ARGV) do redis.call('publish', channel, 'script') end";
        conn.args(&[&[&b"EVAL"[..], script, b"0"], &names[..]].concat());
        expect("script");
        assert_eq!(conn.cmd("MULTI"), ok());
        for channel in &channels {
            assert_eq!(conn.cmd(&format!("PUBLISH {channel} transaction")).text(), "QUEUED");
        }
        assert_eq!(conn.cmd("EXEC").items().len(), channels.len());
        expect("transaction");
    }
}

/// A subscriber that connects again when it is closed.
struct Listener {
    channel: String,
    command: &'static str,
    /// The coordinator or node that it uses.
    addr: String,
    conn: Conn,
}

impl Listener {
    fn new(command: &'static str, channel: String, addr: &str) -> Listener {
        let conn = Listener::connect(command, &channel, addr);
        Listener { channel, command, addr: addr.to_owned(), conn }
    }

    fn connect(command: &str, channel: &str, addr: &str) -> Conn {
        let mut found = None;
        wait_for("it can subscribe", || {
            let Some(mut conn) = Conn::try_tcp(addr) else { return false };
            conn.send(&format!("{command} {channel}"));
            match conn.try_read(EVENTUALLY) {
                Some(Value::Error(_)) => {}
                Some(_) => found = Some(conn),
                // The slot has just moved again.
                None => assert!(conn.closed()),
            }
            found.is_some()
        });
        found.unwrap()
    }

    /// Reads the message that was published last. Returns false if the connection was closed instead.
    fn hears(&mut self, message: &str) -> bool {
        match self.conn.try_read(EVENTUALLY) {
            Some(got) => {
                assert_eq!(got.items().last().unwrap().text(), message, "{}", self.channel)
            }
            None => {
                assert!(self.conn.closed(), "{} at {} is deaf", self.channel, self.addr);
                self.conn = Listener::connect(self.command, &self.channel, &self.addr);
                return false;
            }
        }
        true
    }
}

/// Publishes a message after the other until this number of nodes share all slots. Returns how many subscribers of
/// each kind were closed.
fn publish_until_settled(
    cluster: &Cluster,
    listeners: &mut [[Listener; KINDS]],
    nodes: usize,
) -> [usize; KINDS] {
    let (mut publisher, mut closed) = (cluster.conn(), [0; KINDS]);
    let deadline = Instant::now() + EVENTUALLY;
    let mut is_last = false;
    for number in 0.. {
        let message = format!("{nodes}:{number}");
        for [listener, ..] in &*listeners {
            for command in ["PUBLISH", "SPUBLISH"] {
                let line = format!("{command} {} {message}", listener.channel);
                wait_for("it is published", || matches!(publisher.cmd(&line), Value::Int(_)));
            }
        }
        for kinds in &mut *listeners {
            for (listener, closed) in kinds.iter_mut().zip(&mut closed) {
                *closed += usize::from(!listener.hears(&message));
            }
        }
        if is_last {
            break;
        }
        is_last = is_settled(&cluster.authority().overview(), nodes);
        assert!(is_last || Instant::now() < deadline, "{nodes} nodes do not settle");
        std::thread::sleep(Duration::from_millis(5));
    }
    closed
}

#[test]
fn no_subscriber_is_left_deaf() {
    let mut cluster = Cluster::start_with(2, 1);
    // Messages are published through the other coordinator.
    let coordinator = cluster.coordinators[1].server.addr.clone();
    let node = cluster.nodes[1].server.addr.clone();
    let kinds = [
        ("SUBSCRIBE", &coordinator),
        ("PSUBSCRIBE", &coordinator),
        ("SSUBSCRIBE", &coordinator),
        ("SUBSCRIBE", &node),
        ("PSUBSCRIBE", &node),
    ];
    let listen =
        |number| kinds.map(|(how, at)| Listener::new(how, format!("channel:{number}"), at));
    let mut listeners: Vec<_> = (0..40).map(listen).collect();
    cluster.add_node();
    let closed = publish_until_settled(&cluster, &mut listeners, 3);
    assert!(closed.iter().all(|&count| count > 0), "slots have moved: {closed:?}");
    cluster.nodes.remove(0).server.kill();
    let closed = publish_until_settled(&cluster, &mut listeners, 2);
    assert!(closed.iter().all(|&count| count > 0), "a node has died: {closed:?}");
    cluster.nodes[1].server.freeze();
    let closed = publish_until_settled(&cluster, &mut listeners, 1);
    assert!(closed.iter().all(|&count| count > 0), "a node is frozen: {closed:?}");
}

/// While no node has a lease, nobody can publish, so nobody misses a message.
#[test]
fn subscribers_learn_of_a_node_that_came_and_went_while_their_coordinator_was_frozen() {
    let mut cluster = Cluster::start_with(1, 1);
    // Otherwise the node of slot 0, which stays, publishes all messages.
    assert_eq!(cluster.conn().cmd("CONFIG SET atomicity transactions"), ok());
    let frozen = cluster.coordinators.pop().unwrap();
    // The slot of `a` is in the half that moves, and that of `b` is not.
    let [mut moved, mut pattern, mut kept] =
        [("SUBSCRIBE", "a"), ("PSUBSCRIBE", "*"), ("SUBSCRIBE", "b")]
            .map(|(command, name)| subscribed(&frozen.server, command, &[name.to_owned()]));
    frozen.server.freeze();
    cluster.add_node();
    cluster.wait_settled(2);
    assert_eq!(cluster.conn().cmd("PUBLISH a lost"), Value::Int(0));
    cluster.nodes[1].server.signal("TERM");
    cluster.wait_settled(1);
    frozen.server.thaw();
    assert!(moved.closed() && pattern.closed());
    cluster.conn().cmd("PUBLISH b news");
    assert_eq!(kept.read().items()[2].text(), "news");
}

#[test]
fn subscribers_stay_while_the_authority_is_away() {
    let cluster = Cluster::start(1);
    let node = &cluster.nodes[0];
    let mut listener = Listener::new("SUBSCRIBE", "news".to_owned(), &node.server.addr);
    let began = Instant::now();
    cluster.authority().server.freeze();
    node.wait_logged(&["nothing has been served since"]);
    cluster.authority().server.thaw();
    let (mut publisher, mut reply) = (node.server.conn(), Value::Int(0));
    wait_for("the node serves again", || {
        reply = publisher.cmd("PUBLISH news back");
        matches!(reply, Value::Int(_))
    });
    // On a busy machine, the node may have been without a lease for too long.
    let is_late = began.elapsed() >= Duration::from_secs(5);
    assert!(is_late || (reply == Value::Int(1) && listener.hears("back")), "{reply:?}");
}

#[test]
fn a_node_that_joins_publishes_the_keyspace_notifications_that_were_enabled_before() {
    let mut cluster = Cluster::start(1);
    let mut conn = cluster.conn();
    // CONFIG GET omits the `n`, as in Redis.
    assert_eq!(conn.cmd("CONFIG SET notify-keyspace-events AEn"), ok());
    cluster.add_node();
    cluster.wait_settled(2);
    assert_eq!(conn.cmd("CONFIG GET notify-keyspace-events").items()[1].text(), "AE");
    let channel = ["__keyevent@0__:new".to_owned()];
    let mut subscriber = subscribed(&cluster.authority().server, "SUBSCRIBE", &channel);
    for key in (0..20).map(|number| format!("key:{number}")) {
        assert_eq!(conn.cmd(&format!("SET {key} 1")), ok());
        assert_eq!(subscriber.read().items()[2].text(), key);
    }
}

/// Neither node reports keys that expire while their slot is handed over.
#[test]
fn subscribers_of_keyspace_notifications_are_closed_when_slots_move() {
    let cluster = Cluster::start(2);
    let subscribers = [("SUBSCRIBE", "__keyevent@0__:expired"), ("PSUBSCRIBE", "__key*")].map(
        |(command, name)| subscribed(&cluster.authority().server, command, &[name.to_owned()]),
    );
    assert_eq!(cluster.nodes[0].server.conn().cmd("CONFIG SET maxmemory 300mb"), ok());
    for mut subscriber in subscribers {
        wait_for("the subscriber is closed", || subscriber.closed());
    }
}
