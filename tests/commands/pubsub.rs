//! Cases of publish and subscribe.

use super::{Cx, Role, SYNTAX, Value, array, bulk, cases, oracle, simple};
use crate::util::{Conn, EVENTUALLY, introduce, request, wait_for};
use std::time::Instant;

cases!(run_private: messages, pipelines, muted_and_queued_pipelines, own_messages, patterns, shard_channels,
    several_channels, listings, only_subscribers, transactions, blocked_clients, clients_that_leave, slow_subscribers,
    errors; node: own_messages_follow_their_replies);

/// Expects the next message of a subscriber.
fn told(cx: &mut Cx, conn: &mut Conn, what: &str, rest: &[Value]) {
    let parts = std::iter::once(bulk(what)).chain(rest.iter().cloned()).collect();
    let want = if cx.proto == 3 { Value::Push(parts) } else { Value::Array(parts) };
    let got = conn.read();
    if got != want {
        cx.fail(what, got, want);
    }
}

/// Subscribes on a new connection.
fn subscribe(cx: &mut Cx, command: &str, names: &[&str]) -> Conn {
    let mut conn = cx.connect();
    conn.send(&format!("{command} {}", names.join(" ")));
    for (name, count) in names.iter().zip(1..) {
        told(cx, &mut conn, command, &[bulk(name), Value::Int(count)]);
    }
    conn
}

fn messages(cx: &mut Cx) {
    cx.int("PUBLISH news hello", 0);
    let mut one = subscribe(cx, "subscribe", &["news"]);
    let mut other = subscribe(cx, "subscribe", &["news", "sports"]);
    cx.int("PUBLISH news hello", 2);
    for conn in [&mut one, &mut other] {
        told(cx, conn, "message", &[bulk("news"), bulk("hello")]);
    }
    cx.int("PUBLISH sports \"a b\"", 1);
    told(cx, &mut other, "message", &[bulk("sports"), bulk("a b")]);
    other.send("UNSUBSCRIBE");
    told(cx, &mut other, "unsubscribe", &[bulk("news"), Value::Int(1)]);
    told(cx, &mut other, "unsubscribe", &[bulk("sports"), Value::Int(0)]);
    other.send("UNSUBSCRIBE");
    told(cx, &mut other, "unsubscribe", &[Value::Null, Value::Int(0)]);
    for number in 0..500 {
        cx.int(&format!("PUBLISH news {number}"), 1);
    }
    for number in 0..500 {
        told(cx, &mut one, "message", &[bulk("news"), bulk(&number.to_string())]);
    }
    one.send("UNSUBSCRIBE news");
    told(cx, &mut one, "unsubscribe", &[bulk("news"), Value::Int(0)]);
    // A connection without subscriptions accepts all commands again.
    let got = one.cmd("PING");
    cx.check(got == simple("PONG"), "PING", got);
}

/// Encodes requests whose arguments have no spaces.
fn pipeline(lines: &[&str]) -> Vec<u8> {
    let encode = |line: &&str| request(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>());
    lines.iter().flat_map(encode).collect()
}

/// A node delivers successive messages for one channel together, which nobody may notice.
fn pipelines(cx: &mut Cx) {
    let mut subscribers = [
        ("PUBLISH", "news", "message", subscribe(cx, "subscribe", &["news"])),
        ("SPUBLISH", "news", "smessage", subscribe(cx, "ssubscribe", &["news"])),
        ("PUBLISH", "notes", "pmessage", subscribe(cx, "psubscribe", &["not*"])),
    ];
    cx.ok("CONFIG RESETSTAT");
    let mut random = fastrand::Rng::with_seed(21);
    let (mut bytes, mut sent, mut to, mut calls) = (Vec::new(), Vec::new(), 0, 0);
    for number in 0..600 {
        if random.u8(..6) == 0 {
            to = random.usize(..=subscribers.len());
        }
        let (command, channel) = subscribers.get(to).map_or(("PUBLISH", "none"), |to| (to.0, to.1));
        // Long and inline requests are executed on their own.
        let text = number.to_string().repeat(if random.u8(..30) == 0 { 600 } else { 1 });
        let line = format!("{command} {channel} {text}");
        let is_inline = random.u8(..30) == 0;
        bytes.extend(if is_inline { (line + "\r\n").into_bytes() } else { pipeline(&[&line]) });
        calls += usize::from(command == "PUBLISH");
        sent.push((to, text));
    }
    cx.conn.send_raw(&bytes);
    for (to, text) in sent {
        assert_eq!(cx.conn.read(), Value::Int((to < subscribers.len()).into()), "{text}");
        if let Some((_, channel, what, conn)) = subscribers.get_mut(to) {
            let parts = [bulk("not*"), bulk(channel), bulk(&text)];
            told(cx, conn, what, &parts[usize::from(*what != "pmessage")..]);
        }
    }
    let stats = cx.get("INFO commandstats").text();
    cx.check(stats.contains(&format!("cmdstat_publish:calls={calls},")), "INFO", stats);
}

fn muted_and_queued_pipelines(cx: &mut Cx) {
    let mut subscriber = subscribe(cx, "subscribe", &["news"]);
    let messages = ["PUBLISH news a", "PUBLISH news b", "PUBLISH news c"];
    let (ok, queued, one) = (|| simple("OK"), || simple("QUEUED"), || Value::Int(1));
    for (before, after, replies) in [
        ("CLIENT REPLY OFF", "CLIENT REPLY ON", vec![ok()]),
        ("CLIENT REPLY SKIP", "PING", vec![one(), one(), simple("PONG")]),
        ("MULTI", "EXEC", vec![ok(), queued(), queued(), queued(), Value::Array(vec![one(); 3])]),
    ] {
        cx.conn.send_raw(&pipeline(&[&[before][..], &messages, &[after]].concat()));
        replies.into_iter().for_each(|reply| assert_eq!(cx.conn.read(), reply, "{before}"));
        for text in ["a", "b", "c"] {
            told(cx, &mut subscriber, "message", &[bulk("news"), bulk(text)]);
        }
    }
    // A monitor sees each of them.
    let mut monitor = cx.connect();
    assert_eq!(monitor.cmd("MONITOR"), ok());
    cx.conn.send_raw(&pipeline(&messages));
    for text in ["a", "b", "c"] {
        assert_eq!(cx.conn.read(), one());
        let line = monitor.read().text();
        cx.check(line.ends_with(&format!("\"news\" \"{text}\"")), "MONITOR", line);
    }
}

/// A client that publishes to itself gets the message before the end of its subscription.
/// Redis 7.0 sends the message before the reply to PUBLISH.
fn own_messages(cx: &mut Cx) {
    if cx.proto == 2 {
        return;
    }
    let mut conns = Vec::new();
    // The second time, another client of the same coordinator stays subscribed.
    for count in 1..=2 {
        let mut conn = subscribe(cx, "subscribe", &["news"]);
        conn.send_raw(b"PUBLISH news x\r\nUNSUBSCRIBE news\r\nPING\r\n");
        let got = conn.read();
        cx.check(got == Value::Int(count), "PUBLISH", got);
        told(cx, &mut conn, "message", &[bulk("news"), bulk("x")]);
        told(cx, &mut conn, "unsubscribe", &[bulk("news"), Value::Int(0)]);
        let got = conn.read();
        cx.check(got == simple("PONG"), "PING", got);
        conns.push(subscribe(cx, "subscribe", &["news"]));
    }
    // Through a coordinator, the message and the reply to EXEC come on different connections, in either order.
    for _ in 0..200 {
        let mut conn = subscribe(cx, "subscribe", &["news"]);
        conn.send_raw(b"MULTI\r\nPUBLISH news x\r\nUNSUBSCRIBE news\r\nEXEC\r\n");
        let got: Vec<Value> = (0..5).map(|_| conn.read()).collect();
        let is_message =
            |value: &&Value| matches!(value, Value::Push(parts) if parts[0] == bulk("message"));
        cx.check(got.iter().filter(is_message).count() == 1, "EXEC", got);
    }
}

/// Previously they were sent after the whole pipeline: in RESP3 after HELLO 2, and not at all after QUIT.
fn own_messages_follow_their_replies(cx: &mut Cx) {
    if cx.proto == 2 {
        return;
    }
    for (last, channel) in [("HELLO 2", "one"), ("QUIT", "other")] {
        let mut conn = cx.connect();
        let (subscribe, publish) = (format!("SUBSCRIBE {channel}"), format!("PUBLISH {channel} x"));
        conn.send_raw(&pipeline(&[&subscribe, &publish, &publish, &publish, last]));
        told(cx, &mut conn, "subscribe", &[bulk(channel), Value::Int(1)]);
        for _ in 0..3 {
            assert_eq!(conn.read(), Value::Int(1), "{last}");
            told(cx, &mut conn, "message", &[bulk(channel), bulk("x")]);
        }
    }
}

fn patterns(cx: &mut Cx) {
    let mut conn = subscribe(cx, "psubscribe", &["n?ws", "*"]);
    conn.send("SUBSCRIBE news");
    told(cx, &mut conn, "subscribe", &[bulk("news"), Value::Int(3)]);
    cx.int("PUBLISH news x", 3);
    let mut got: Vec<String> = (0..3).map(|_| format!("{:?}", conn.read())).collect();
    got.sort();
    cx.check(got.iter().filter(|message| message.contains("pmessage")).count() == 2, "news", &got);
    cx.int("PUBLISH other x", 1);
    told(cx, &mut conn, "pmessage", &[bulk("*"), bulk("other"), bulk("x")]);
    conn.send("PUNSUBSCRIBE * nosuch");
    told(cx, &mut conn, "punsubscribe", &[bulk("*"), Value::Int(2)]);
    told(cx, &mut conn, "punsubscribe", &[bulk("nosuch"), Value::Int(2)]);
    cx.int("PUBLISH other x", 0);
    drop(conn);
    wait_for("the subscriber has gone", || cx.get("PUBLISH news x") == Value::Int(0));
}

/// Shard channels are independent of normal channels.
fn shard_channels(cx: &mut Cx) {
    let mut conn = subscribe(cx, "ssubscribe", &["news"]);
    cx.int("PUBLISH news x", 0);
    cx.int("SPUBLISH news y", 1);
    told(cx, &mut conn, "smessage", &[bulk("news"), bulk("y")]);
    conn.send("SUNSUBSCRIBE");
    told(cx, &mut conn, "sunsubscribe", &[bulk("news"), Value::Int(0)]);
    cx.int("SPUBLISH news y", 0);
}

/// With a coordinator, the channels are on several nodes.
fn several_channels(cx: &mut Cx) {
    let names: Vec<String> = (0..30).map(|number| format!("channel-{number}")).collect();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let mut conn = subscribe(cx, "subscribe", &names);
    for name in &names {
        cx.int(&format!("PUBLISH {name} x"), 1);
        told(cx, &mut conn, "message", &[bulk(name), bulk("x")]);
    }
}

fn listings(cx: &mut Cx) {
    let subscribers =
        [subscribe(cx, "subscribe", &["news", "sports"]), subscribe(cx, "subscribe", &["news"])];
    let _patterns =
        [subscribe(cx, "psubscribe", &["a*", "b*"]), subscribe(cx, "psubscribe", &["a*"])];
    let _shard = subscribe(cx, "ssubscribe", &["shard"]);
    cx.unordered("PUBSUB CHANNELS", &["news", "sports"]);
    cx.unordered("PUBSUB CHANNELS s*", &["sports"]);
    cx.unordered("PUBSUB SHARDCHANNELS", &["shard"]);
    let counts = array([bulk("news"), Value::Int(2), bulk("nosuch"), Value::Int(0)]);
    cx.expect("PUBSUB NUMSUB news nosuch", counts);
    cx.expect("PUBSUB SHARDNUMSUB shard", array([bulk("shard"), Value::Int(1)]));
    cx.expect("PUBSUB NUMSUB", array([]));
    cx.int("PUBSUB NUMPAT", 2);
    let line = cx.get("CLIENT LIST").text();
    cx.check(line.contains(" sub=2 psub=0 ssub=0 "), "CLIENT LIST", &line);
    cx.check(line.contains("flags=P"), "CLIENT LIST", &line);
    drop(subscribers);
    wait_for("the subscriptions end", || cx.get("PUBSUB CHANNELS") == array([]));
    for name in ["CHANNELS", "SHARDCHANNELS"] {
        let text = "ERR unknown subcommand or wrong number of arguments for";
        let want = format!("{text} '{name}'. Try PUBSUB HELP.");
        cx.error(&format!("PUBSUB {name} a b"), &want);
    }
    let help = cx.get("PUBSUB HELP");
    cx.check(!help.items().is_empty(), "PUBSUB HELP", help);
}

/// In RESP2, messages cannot be distinguished from replies, so few commands are allowed.
fn only_subscribers(cx: &mut Cx) {
    let mut conn = subscribe(cx, "subscribe", &["news"]);
    let got = [conn.cmd("PING"), conn.cmd("PING x"), conn.cmd("GET a")];
    let refusal = "ERR Can't execute 'get': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this \
                   context";
    let pong = |text| array([bulk("pong"), bulk(text)]);
    let want = match cx.proto {
        3 => [simple("PONG"), bulk("x"), Value::Null],
        _ => [pong(""), pong("x"), Value::Error(refusal.to_owned())],
    };
    cx.check(got == want, "while subscribed", got);
    let got = conn.cmd("RESET");
    cx.check(got == simple("RESET"), "RESET", got);
    cx.int("PUBLISH news x", 0);
    let got = conn.cmd("GET a");
    cx.check(got == Value::Null, "GET after RESET", got);
}

fn transactions(cx: &mut Cx) {
    let mut conn = subscribe(cx, "subscribe", &["news"]);
    cx.ok("MULTI");
    cx.expect("PUBLISH news x", simple("QUEUED"));
    cx.expect("SET a 1", simple("QUEUED"));
    cx.expect("EXEC", array([Value::Int(1), simple("OK")]));
    told(cx, &mut conn, "message", &[bulk("news"), bulk("x")]);
    cx.ok("MULTI");
    cx.expect("SSUBSCRIBE shard", simple("QUEUED"));
    let refusal = "ERR SSUBSCRIBE isn't allowed for a DENY BLOCKING client";
    cx.expect("EXEC", array([Value::Error(refusal.to_owned())]));
    cx.int("SPUBLISH shard x", 0);
}

/// In RESP3, a blocked client still receives messages and invalidations.
fn blocked_clients(cx: &mut Cx) {
    if cx.proto == 2 {
        return;
    }
    super::tracking::await_keys(&mut cx.conn);
    for wait in ["BLPOP {t}q 0", "XREAD BLOCK 0 STREAMS {t}s 0"] {
        let mut conn = subscribe(cx, "subscribe", &["news"]);
        let id = conn.cmd("CLIENT ID").int();
        for line in ["CLIENT TRACKING ON", "GET {t}k"] {
            conn.cmd(&cx.key(line));
        }
        conn.send(&cx.key(wait));
        crate::util::wait_for("it waits", || {
            cx.get(&format!("CLIENT LIST ID {id}")).text().contains("flags=Pbt")
        });
        for number in 0..3 {
            cx.int(&format!("PUBLISH news {number}"), 1);
            told(cx, &mut conn, "message", &[bulk("news"), bulk(&number.to_string())]);
        }
        cx.ok("SET {t}k 1");
        let key = bulk(&cx.key("{t}k"));
        told(cx, &mut conn, "invalidate", &[array([key])]);
        cx.int("RPUSH {t}q a", 1);
        cx.bulk("XADD {t}s 1-1 a 1", "1-1");
        let mut got = conn.read();
        while matches!(got, Value::Push(_)) {
            // A node may invalidate the stream first, since it remembers that the client has read it.
            got = conn.read();
        }
        cx.check(format!("{got:?}").contains("\"a\""), wait, got);
        cx.get("DEL {t}q {t}s {t}k");
    }
}

fn clients_that_leave(cx: &mut Cx) {
    for _ in 0..20 {
        drop(subscribe(cx, "subscribe", &["news"]));
    }
    let mut conn = subscribe(cx, "subscribe", &["news"]);
    let mut count = 0;
    wait_for("only the last subscriber counts", || {
        count += 1;
        cx.get("PUBLISH news x") == Value::Int(1)
    });
    for _ in 0..count {
        told(cx, &mut conn, "message", &[bulk("news"), bulk("x")]);
    }
}

/// A subscriber that does not read is disconnected, and no other client is delayed.
fn slow_subscribers(cx: &mut Cx) {
    let limit = "CONFIG SET client-output-buffer-limit \"pubsub 1mb 0 0\"";
    cx.ok(limit);
    let slow = subscribe(cx, "subscribe", &["news"]);
    let mut quick = subscribe(cx, "subscribe", &["news"]);
    let message = "x".repeat(100_000);
    let deadline = Instant::now() + EVENTUALLY;
    while cx.get(&format!("PUBLISH news {message}")) != Value::Int(1) {
        told(cx, &mut quick, "message", &[bulk("news"), bulk(&message)]);
        assert!(Instant::now() < deadline, "a subscriber that does not read stays");
    }
    drop(slow);
}

fn errors(cx: &mut Cx) {
    for name in ["subscribe", "psubscribe", "ssubscribe", "publish", "spublish", "pubsub"] {
        cx.arity(name, &[name]);
    }
    cx.arity("publish", &["PUBLISH a", "PUBLISH a b c"]);
    cx.arity("pubsub|numpat", &["PUBSUB NUMPAT x"]);
    if cx.role == Role::Node && !oracle() {
        assert!(introduce(&mut cx.conn, "test", &cx.server.addr, None));
        cx.error("LARDER AUDIENCE nothing a 1", SYNTAX);
        cx.ok("LARDER AUDIENCE CHANNEL a 1");
        cx.error("LARDER BACKLOG 7 0 0", SYNTAX);
    }
}
