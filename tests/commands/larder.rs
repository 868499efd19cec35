//! Cases of LARDER, which does not exist in Redis. `statistics` checks the statistics against known traffic.

use super::{Cx, Role, Value, bulk, cases};
use crate::util::introduce;

cases!(run_private: stats, stats_settings, epoch, links, imports, parts_of_transactions, parcels, copies_of_keys;
    node: keys_that_are_awaited, of_members; coordinator: of_members);

fn stats(cx: &mut Cx) {
    cx.ok("SET user:1 value");
    let all = cx.get("LARDER STATS");
    let names: Vec<String> = all.pairs().iter().map(|(name, _)| name.text()).collect();
    let want = "server traffic cache commands latency errors prefixes types ages curve hot-keys big-keys nodes leases compression indexes exempt disk";
    let of_member = want.replace("server", "server cluster").replace("nodes", "nodes transactions");
    let want = if cx.role == Role::Server { of_member.as_str() } else { want };
    cx.check(names.join(" ") == want, "LARDER STATS", names);
    let role = if cx.role == Role::Node { "node" } else { "coordinator" };
    let server = all.field("server").and_then(|server| server.field("role"));
    cx.check(server == Some(bulk(role)), "the role", server);
    let cache = cx.get("larder stats CACHE");
    cx.check(cache.pairs().len() == 1, "one section", &cache);
    let keys = cache.field("cache").and_then(|cache| cache.field("keys"));
    cx.check(keys == Some(Value::Int(1)), "keys", keys);
    let text = cx.get("LARDER STATS TEXT cache traffic").text();
    let titles: Vec<&str> = text.lines().filter(|line| line.starts_with('#')).collect();
    cx.check(titles == ["# Traffic", "# Cache"], "LARDER STATS TEXT", &text);
    cx.check(text.contains("\r\nkeys:1\r\n"), "LARDER STATS TEXT", &text);
    let json = cx.get("LARDER STATS JSON cache").text();
    cx.check(json.starts_with("{\"cache\":{\"keys\":1,"), "LARDER STATS JSON", json);
    cx.error(
        "LARDER STATS JSON nosuch",
        "ERR unknown section 'nosuch' (there are: server, cluster, traffic, cache, commands, latency, errors, prefixes, types, ages, \
         curve, hot-keys, big-keys, nodes, transactions, standbys, leases, compression, indexes, exempt, disk)",
    );
    cx.int("DEL user:1", 1);
}

fn parcels(cx: &mut Cx) {
    cx.nil("LARDER FETCH a 1000 VALUE");
    cx.int("RPUSH a x y", 2);
    for (what, want) in
        [("9 RIGHT", bulk("y")), ("9 STRING", Value::Null), ("1 VALUE", Value::Null)]
    {
        let got = cx.get(&format!("LARDER FETCH a {what}"));
        cx.check(got.items()[0].text() == "list" && got.items()[2] == want, what, &got);
    }
    let fetched = cx.get("LARDER FETCH a 1000 VALUE");
    let Value::Bulk(parcel) = &fetched.items()[2] else { panic!("no parcel") };
    let parcel: String = parcel.iter().map(|byte| format!("\\x{byte:02x}")).collect();
    cx.ok(&format!("LARDER PUT b \"{parcel}\""));
    cx.errors("ERR Bad data format", &["LARDER PUT b x", &format!("LARDER PUT b \"{parcel}9\"")]);
    cx.error("LARDER FETCH a 9 FIELD", "ERR syntax error");
    cx.int("LLEN b", 2);
    cx.int("LARDER COMPUTE a LLEN a", 2);
    cx.int("ZADD z 1 x 2 y", 2);
    let both = cx.get("LARDER COMPUTE z ZRANGESTORE b z 0 0");
    cx.check(
        both.items()[0].int() == 1 && both.items()[1].items()[0].text() == "zset",
        "COMPUTE",
        &both,
    );
    cx.errors("ERR syntax error", &["LARDER COMPUTE a LLEN b", "LARDER COMPUTE a DEL a"]);
    cx.int("LLEN b", 2);
    cx.int("DEL a b z", 3);
}

/// `cluster::atomic` tests it between members.
fn parts_of_transactions(cx: &mut Cx) {
    cx.errors(
        "ERR LARDER TXN is for coordinators that joined the cluster of this node",
        &["LARDER TXN 1 OPEN", "LARDER TXN 1 COMMIT 100"],
    );
    cx.arity("larder|txn", &["LARDER TXN", "LARDER TXN 1"]);
}

/// `import` tests these commands with real sources.
fn imports(cx: &mut Cx) {
    let over = "NOIMPORT this import is not under way at the node";
    cx.errors(
        over,
        &["LARDER APPLY k t 1000 SET k v", "LARDER PIECE k 0 x MORE", "LARDER INTAKE t END"],
    );
    cx.error("LARDER INTAKE t BEGIN", "ERR syntax error");
    assert!(!cx.get("LARDER INTAKE t BEGIN 60000 1000").items().is_empty());
    cx.ok("LARDER APPLY k t 1000 SET k v PXAT 2000");
    cx.int("PTTL k", 1000);
    cx.error("LARDER APPLY k other 1000 DEL k", over);
    cx.errors(
        "LOADING an import is under way: writes are refused until it ends",
        &["DEL k", "LARDER PIECE k 0 x MORE"],
    );
    cx.errors(
        "ERR an import cannot apply this command",
        &[
            "LARDER APPLY k t 1000 DEL other",
            "LARDER APPLY k t 1000 EVAL return 1 k",
            "LARDER APPLY k t 1000 PING k",
        ],
    );
    let missing = "ERR earlier pieces are missing; the slot may have moved";
    cx.error("LARDER APPLY k t 1000 LARDER PIECE k 1 x MORE", missing);
    cx.error("LARDER APPLY k t 1000 LARDER PIECE k 0 x LAST 0 0", "ERR Bad data format");
    assert!(!cx.get("LARDER INTAKE t END").items().is_empty());
    crate::util::wait_for("the overdue key is removed", || cx.get("DBSIZE") == Value::Int(0));
}

/// The commands with which coordinators wait for keys on behalf of their clients.
fn keys_that_are_awaited(cx: &mut Cx) {
    let ready = |number: u32| Value::Simple(format!("READY {number}"));
    let mut conn = cx.connect();
    assert!(introduce(&mut conn, "test", &cx.server.addr, None));
    for number in 1..=3 {
        let got = conn.cmd(&format!("LARDER AWAIT {number} 0 list queue"));
        cx.check(got == Value::Simple("OK".into()), "LARDER AWAIT", got);
    }
    cx.ok("SET queue string");
    cx.int("DEL queue", 1);
    // One client is notified for each element, in order of arrival.
    cx.int("RPUSH queue a", 1);
    let got = conn.read();
    cx.check(got == ready(1), "the first is told", got);
    // It gives up the element, so the next one is notified.
    conn.send("LARDER FORGO 1 queue");
    let got = [conn.read(), conn.read()];
    cx.check(got.contains(&ready(2)), "the next is told", got);
    cx.int("RPUSH queue b", 2);
    let got = conn.read();
    cx.check(got == ready(3), "the last is told", got);
    // If there is an element already, the client is notified at once.
    conn.send("LARDER AWAIT 4 0 list queue");
    let got = [conn.read(), conn.read()];
    cx.check(got.contains(&ready(4)), "at once", got);
    cx.int("DEL queue", 1);
    // If nobody takes an element, other clients are notified.
    for number in 5..=7 {
        conn.cmd(&format!("LARDER AWAIT {number} 0 list queue"));
    }
    cx.int("RPUSH queue a", 1);
    let got = [conn.read(), conn.read(), conn.read()];
    cx.check(got == [5, 6, 7].map(ready), "others are told after a while", got);
    cx.int("DEL queue", 1);
}

fn stats_settings(cx: &mut Cx) {
    cx.ok("CONFIG SET stats-sample-every 1 stats-separator ->");
    for number in 0..100 {
        cx.ok(&format!("SET a->{number} value"));
        cx.ok(&format!("SET b:{number} value"));
    }
    let text = cx.get("LARDER STATS TEXT prefixes").text();
    for line in ["prefix=a,keys=100,", "prefix=(none),keys=100,"] {
        cx.check(text.contains(line), line, &text);
    }
    cx.check(text.contains("writes=100,"), "all are counted", &text);
    cx.ok("CONFIG SET stats-sample-every 0 stats-curve no");
    cx.ok("CONFIG RESETSTAT");
    cx.ok("SET a->1 value");
    cx.bulk("GET a->1", "value");
    let text = cx.get("LARDER STATS TEXT prefixes curve hot-keys").text();
    cx.check(text.contains("sampled:0\r\n") && text.contains("reads:0.000\r\n"), "off", &text);
    cx.check(text.contains("keys=100,") && !text.contains("writes=1,"), "off", &text);
    for wrong in ["\"\"", "12345678"] {
        cx.error(
            &format!("CONFIG SET stats-separator {wrong}"),
            "ERR CONFIG SET failed (possibly related to argument 'stats-separator') - argument must be a text of 1 to 7 \
             bytes",
        );
    }
    cx.expect(
        "CONFIG GET stats-separator",
        Value::Map(vec![(bulk("stats-separator"), bulk("->"))]),
    );
    cx.ok("CONFIG SET stats-sample-every 256 stats-curve yes stats-separator :");
    cx.ok("FLUSHALL");
}

/// These servers are not members of a cluster.
fn epoch(cx: &mut Cx) {
    cx.errors(
        "ERR LARDER EPOCH is for coordinators that joined the cluster of this node",
        &["LARDER EPOCH 1", "LARDER EPOCH x"],
    );
    cx.int("LARDER PROTECTED 1", 0);
    cx.error("LARDER PROTECTED -1", "ERR value is not an integer or out of range");
    cx.arity("larder|protected", &["LARDER PROTECTED"]);
    cx.ok("LARDER FITS maxmemory-policy noeviction");
    cx.error("LARDER FITS maxmemory-policy noeviction maxmemory", "ERR syntax error");
    cx.arity("larder|fits", &["LARDER FITS maxmemory"]);
    cx.error(
        "LARDER INVALIDATE 1",
        "ERR LARDER INVALIDATE is for the coordinators of this cluster",
    );
    cx.arity("larder|invalidate", &["LARDER INVALIDATE"]);
    cx.arity("larder|epoch", &["LARDER EPOCH"]);
    cx.error(
        "AUTH larder-coordinator x",
        "WRONGPASS invalid username-password pair or user is disabled.",
    );
}

/// `cluster::moving` tests the effects of these commands.
fn copies_of_keys(cx: &mut Cx) {
    cx.errors(
        "ERR this is for nodes of the same cluster",
        &[
            "LARDER FLUSHED",
            "LARDER COPIED",
            "LARDER IMPORT 0 1",
            "LARDER IMPORTED 7 0 1",
            "LARDER JOURNAL 1 0 x",
            "LARDER KEYS 0 x",
            "LARDER LOST 1",
            "LARDER STREAM 1 1 0",
            "LARDER RENEW 0",
        ],
    );
    cx.arity("larder|flushed", &["LARDER FLUSHED 0"]);
    cx.arity("larder|copied", &["LARDER COPIED 0"]);
    cx.arity("larder|import", &["LARDER IMPORT 0"]);
    cx.arity("larder|imported", &["LARDER IMPORTED 7 0"]);
    cx.arity("larder|keys", &["LARDER KEYS 0"]);
    cx.arity("larder|lost", &["LARDER LOST"]);
    cx.arity("larder|renew", &["LARDER RENEW"]);
    // `cluster::scanning` tests this one.
    cx.error(
        "LARDER SCAN 0",
        "ERR LARDER SCAN is for coordinators that joined the cluster of this node",
    );
    cx.arity("larder|scan", &["LARDER SCAN"]);
}

/// `failure::abandoned_requests` tests the effects of these commands.
fn links(cx: &mut Cx) {
    let integer = "ERR value is not an integer or out of range";
    match cx.role {
        Role::Node => {
            let stranger = "ERR this is for coordinators that have introduced themselves by LARDER CHALLENGE and LARDER PROVE";
            cx.errors(
                stranger,
                &[
                    "LARDER ALIVE name 0 1000",
                    "LARDER LINK name link 1",
                    "LARDER UNLINK name link",
                    "LARDER CLOSED name",
                    "LARDER TABLE 00",
                    "LARDER SLOTS 0 1",
                    "LARDER AWAIT 1 0 list a",
                    "LARDER AUDIENCE CHANNEL a 1",
                    "LARDER BACKLOG 7",
                    "LARDER MOMENT 7",
                    "LARDER LIST 7 *",
                ],
            );
            let addr = cx.server.addr.clone();
            let introduced = crate::util::introduce(&mut cx.conn, "name", &addr, None);
            cx.check(introduced, "the introduction", introduced);
            let reading = cx.get("LARDER ALIVE name 0 1000");
            cx.check(matches!(reading, Value::Int(1..)), "a clock reading", reading);
            cx.error("LARDER ALIVE name x 1000", integer);
            cx.error("LARDER ALIVE name 0 -1", integer);
            cx.error("LARDER LINK name link x", integer);
            cx.error("LARDER SLOTS 0 99999", integer);
            cx.ok("LARDER SLOTS 0 16383");
            cx.ok("SET earlier 1");
            cx.get("LARDER MOMENT 7");
            cx.ok("RENAME earlier later");
            let names = cx.get("LARDER LIST 7 *");
            cx.check(names.items() == [bulk("earlier")], "the keys of the moment", &names);
            let lost = "TRYAGAIN this node no longer has the keys of that moment: take another one";
            cx.error("LARDER LIST 7 *", lost);
            cx.error("LARDER MOMENT x", integer);
            let no_lease = "TRYAGAIN this coordinator has no lease: LARDER ALIVE comes first";
            cx.error("LARDER LINK name link 1", no_lease);
        }
        Role::Server | Role::Coordinator => {
            let wrong = "ERR this server is a coordinator, not a node";
            cx.errors(wrong, &["LARDER ALIVE name 0 1000", "LARDER LINK name link 1"]);
        }
    }
    let nonce = "0123456789abcdef".repeat(4);
    let challenge = format!("LARDER CHALLENGE 1 coordinator node {nonce}");
    match cx.role {
        Role::Node => {
            let answer = cx.get(&challenge);
            let version = answer.items().first();
            cx.check(version == Some(&Value::Int(1)), "the version", version);
            let wrong = "WRONGPASS invalid username-password pair or user is disabled.";
            cx.error(&format!("LARDER PROVE {nonce}"), wrong);
            cx.error("LARDER PROVE x", "ERR LARDER PROVE without LARDER CHALLENGE");
            let version = "ERR not a challenge: '0' is not a handshake version";
            cx.error("LARDER CHALLENGE 0 coordinator node 00", version);
            let newer = cx.get(&format!("LARDER CHALLENGE 1-9 coordinator node {nonce}"));
            let version = newer.items().first();
            cx.check(version == Some(&Value::Int(1)), "the highest common version", version);
            let far = "ERR the coordinator speaks link protocol 3 to 4, this server 1: upgrade one step at a time";
            cx.error(&format!("LARDER CHALLENGE 3-4 coordinator node {nonce}"), far);
        }
        Role::Server | Role::Coordinator => {
            cx.error(&challenge, "ERR this server is a coordinator, not a node")
        }
    }
    cx.arity("larder|challenge", &["LARDER CHALLENGE", "LARDER CHALLENGE 1"]);
    cx.arity("larder|prove", &["LARDER PROVE"]);
    cx.arity("larder|alive", &["LARDER ALIVE", "LARDER ALIVE name 0"]);
    cx.arity("larder|closed", &["LARDER CLOSED", "LARDER CLOSED name more"]);
    cx.arity("larder|unlink", &["LARDER UNLINK", "LARDER UNLINK name"]);
    cx.arity("larder|link", &["LARDER LINK", "LARDER LINK name link"]);
}

/// `cluster` tests these commands on members of a cluster.
fn of_members(cx: &mut Cx) {
    let no_member = "ERR this server is not a cluster member";
    cx.error("LARDER CLUSTER", no_member);
    cx.error("LARDER LEAVE 00", no_member);
    cx.error("LARDER FAILOVER 00", no_member);
    cx.error("LARDER REBALANCE", no_member);
    cx.error("LARDER STOP STATUS", no_member);
    cx.error("LARDER SETTINGS", no_member);
    cx.error("LARDER UNSET maxmemory", no_member);
    cx.error("LARDER UPGRADE", no_member);
    cx.error("LARDER VOTERS ADD 00", no_member);
}
