//! Nodes that compress values when their memory runs short.

use crate::cluster::harness::{Cluster, Home, cluster_command};
use crate::cluster::standbys::{add_standby, wait_in_sync};
use crate::util::{Conn, Server, Value, http, larder, ok, request, wait_for};
use std::ops::Range;
use std::time::Duration;

const MAXMEMORY: u64 = 8 << 20;
const FULL: [&str; 4] = ["--maxmemory", "8mb", "--maxmemory-policy", "noeviction"];
/// At least so many records fit. Without compression, fewer than 30,000 do.
const COMPRESSED_MIN: usize = 45_000;

/// Returns a record of some 300 bytes. Without a dictionary, it hardly shrinks.
fn record(number: usize) -> Vec<u8> {
    let [mut names, mut values] = [0, !number as u64].map(fastrand::Rng::with_seed);
    let field = |_| {
        let name: String = (0..names.usize(8..24)).map(|_| names.lowercase()).collect();
        format!("\"{name}\":{},", values.u32(..1_000_000))
    };
    (0..12).map(field).collect::<String>().into_bytes()
}

fn key(number: usize) -> Vec<u8> {
    format!("user:{number}").into_bytes()
}

/// Sends a request for each number, in pipelines. Returns the replies.
fn each(conn: &mut Conn, numbers: Range<usize>, one: impl Fn(usize) -> Vec<u8>) -> Vec<Value> {
    let mut replies = Vec::new();
    for batch in Vec::from_iter(numbers).chunks(200) {
        conn.send_raw(&batch.iter().flat_map(|&number| one(number)).collect::<Vec<_>>());
        replies.extend(batch.iter().map(|_| conn.read()));
    }
    replies
}

/// Writes records. Returns how many were accepted before the first refusal.
fn write(conn: &mut Conn, numbers: Range<usize>) -> usize {
    let replies = each(conn, numbers, |number| request(&[b"SET", &key(number), &record(number)]));
    replies.iter().take_while(|reply| **reply == ok()).count()
}

/// Writes records until one is refused, also with the trained dictionary. Returns their number.
fn fill(conn: &mut Conn) -> usize {
    let mut count = 0;
    for _ in 0..3 {
        while write(conn, count..count + 1) == 1 {
            count += 1;
            let accepted = write(conn, count..count + 200);
            // Some behind the first refusal may have been accepted.
            each(conn, count + accepted..count + 200, |number| request(&[b"DEL", &key(number)]));
            count += accepted;
        }
        let mut used = 0;
        wait_for("the compressor rests", || {
            std::thread::sleep(Duration::from_millis(300));
            let now = field(conn, "used_memory");
            std::mem::replace(&mut used, now) == now
        });
    }
    assert!(count > COMPRESSED_MIN, "{count}");
    count
}

#[track_caller]
fn check(conn: &mut Conn, count: usize) {
    let replies = each(conn, 0..count, |number| request(&[b"GET", &key(number)]));
    for (number, reply) in replies.into_iter().enumerate() {
        assert_eq!(reply, Value::Bulk(record(number)), "{number} of {count}");
    }
}

/// Checks a node that has got the keys of a full one.
#[track_caller]
fn check_node(node: &Server) {
    let mut conn = node.conn();
    assert_eq!(field(&mut conn, "evicted_keys"), 0);
    // A block of keys, and a dictionary, are counted before room is made for them.
    let peak = field(&mut conn, "used_memory_peak");
    assert!(peak <= MAXMEMORY + MAXMEMORY / 16, "{peak}");
    wait_for("the limit holds", || field(&mut conn, "used_memory") <= MAXMEMORY);
}

fn field(conn: &mut Conn, name: &str) -> u64 {
    let info = conn.cmd("INFO").text();
    let value = info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    value.unwrap_or_else(|| panic!("{name} in {info}")).parse().unwrap()
}

fn said(args: &[&str]) -> String {
    let output = larder(args).output().unwrap();
    let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success(), "{said}");
    said
}

#[test]
fn a_cache_compresses_before_it_evicts_unless_that_is_off() {
    let node = Server::node(&["--maxmemory", "8mb"]);
    let mut conn = node.conn();
    write(&mut conn, 0..15_000);
    assert_eq!(field(&mut conn, "compression_dictionary_bytes"), 0);
    for first in (15_000..36_000).step_by(1000) {
        write(&mut conn, first..first + 1000);
        // On a busy machine, writes may outrun the thread that compresses, and then keys are evicted.
        wait_for("room", || field(&mut conn, "used_memory") <= MAXMEMORY / 16 * 15);
    }
    check(&mut conn, 36_000);
    check_node(&node);

    assert_eq!(conn.cmd("CONFIG SET compression no"), ok());
    write(&mut conn, 36_000..100_000);
    assert!(conn.cmd("DBSIZE").int() < 30_000);
    assert_eq!(field(&mut conn, "compression_values"), 0);
}

#[test]
fn a_lower_limit_is_met_by_compression() {
    let node = Server::node(&["--maxmemory", "64mb"]);
    let mut conn = node.conn();
    write(&mut conn, 0..40_000);
    assert_eq!(conn.cmd("CONFIG SET maxmemory 8mb"), ok());
    wait_for("the limit holds", || field(&mut conn, "used_memory") <= MAXMEMORY);
    check(&mut conn, 40_000);
}

#[test]
fn small_hashes_and_pages_are_compressed_too() {
    let node = Server::node(&FULL);
    let mut conn = node.conn();
    let hash = |number| {
        let (record, key) = (record(number), key(number));
        let words = [&b"HSET"[..], &key].into_iter().chain(record.split(|&it| it == b':').take(12));
        request(&words.collect::<Vec<_>>())
    };
    assert!(each(&mut conn, 0..36_000, hash).iter().all(|reply| *reply == Value::Int(6)));
    let lengths = each(&mut conn, 0..36_000, |number| request(&[b"HLEN", &key(number)]));
    assert!(lengths.iter().all(|reply| *reply == Value::Int(6)));

    assert_eq!(conn.cmd("FLUSHALL"), ok());
    assert_eq!(field(&mut conn, "compression_dictionary_bytes"), 0);
    let page = |number| (number * 300..(number + 1) * 300).flat_map(record).collect::<Vec<_>>();
    for number in 0..200 {
        assert_eq!(conn.args(&[b"SET", &key(number), &page(number)]), ok(), "{number}");
    }
    for number in 0..200 {
        assert!(conn.args(&[b"GET", &key(number)]) == Value::Bulk(page(number)));
    }
    check_node(&node);
}

#[test]
fn flushall_frees_dictionaries_while_the_compressor_is_at_work() {
    let node = Server::node(&["--maxmemory", "4mb"]);
    let mut conn = node.conn();
    for round in 0..6 {
        let mut count = 0;
        // Training begins as soon as there is a dictionary. Each round flushes at a later stage.
        while field(&mut conn, "compression_dictionary_bytes") == 0 {
            count += write(&mut conn, count..count + 200);
            assert!(count < COMPRESSED_MIN);
        }
        write(&mut conn, count..count + 200 * round * round);
        assert_eq!(conn.cmd("FLUSHALL"), ok());
        assert_eq!(field(&mut conn, "compression_dictionary_bytes"), 0, "round {round}");
    }
}

#[test]
fn watches_tracking_and_events_do_not_notice() {
    let node = Server::node(&["--notify-keyspace-events", "KEA"]);
    let (mut conn, mut other) = (node.conn3(), node.conn());
    other.args(&[b"SET", b"key", &record(1), b"PXAT", b"9999999999999"]);
    for line in ["CLIENT TRACKING ON", "GET key", "WATCH key", "PSUBSCRIBE __key*"] {
        conn.cmd(line);
    }
    let state = |conn: &mut Conn| {
        let lines = ["DUMP key", "PEXPIRETIME key", "MEMORY USAGE key", "OBJECT ENCODING key"];
        (lines.map(|line| conn.cmd(line)), field(conn, "rdb_changes_since_last_save"))
    };
    let before = state(&mut other);
    assert_eq!(other.cmd("DEBUG COMPRESS"), ok());
    assert_eq!(field(&mut other, "compression_values"), 1);
    assert_eq!(state(&mut other), before);
    assert_eq!(conn.cmd("MULTI"), ok());
    assert_eq!(conn.cmd("EXEC"), Value::Array(Vec::new()));
}

#[test]
fn a_full_node_restarts_from_its_snapshot_or_log() {
    for appendonly in ["no", "yes"] {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().to_str().unwrap();
        let start = |more: &[&str]| {
            Server::node(
                &[&FULL, &["--snapshot-dir", path, "--appendonly", appendonly], more].concat(),
            )
        };
        let mut node = start(&[]);
        let count = fill(&mut node.conn());
        for more in [&[][..], &["--maxmemory-policy", "allkeys-lru"], &["--compression", "no"]] {
            assert!(node.terminate().success());
            if appendonly == "no" && more.is_empty() {
                let bytes = directory.path().join("final.snapshot").metadata().unwrap().len();
                assert!(bytes < count as u64 * 160, "{bytes} for {count}");
            }
            node = start(more);
            check(&mut node.conn(), count);
            if !more.contains(&"no") {
                check_node(&node);
            }
        }
    }
}

/// Restores a backup of a node into an equal one. Returns that, and the size of the file.
fn restored(source: &Server) -> (Server, u64) {
    let (directory, target) = (tempfile::tempdir().unwrap(), Server::node(&FULL));
    let file = directory.path().join("backup");
    said(&["backup", file.to_str().unwrap(), &source.addr]);
    said(&["restore", file.to_str().unwrap(), &target.addr]);
    (target, file.metadata().unwrap().len())
}

#[test]
fn a_full_node_is_backed_up_and_restored() {
    let source = Server::node(&FULL);
    let count = fill(&mut source.conn());
    for compression in ["yes", "no"] {
        assert_eq!(source.conn().cmd(&format!("CONFIG SET compression {compression}")), ok());
        let (target, bytes) = restored(&source);
        assert!(bytes < count as u64 * 160);
        check(&mut target.conn(), count);
        check_node(&target);
    }
}

#[test]
fn changes_that_end_the_compression_of_a_value_need_room() {
    let hash = |number| {
        request(&[
            b"HSET",
            &key(number),
            b"field",
            &record(number)[..60],
            b"a",
            &record(0)[..60],
            b"b",
            &record(1)[..60],
        ])
    };
    let long = "k".repeat(600);
    for change in
        ["HEXPIRE @ 999 FIELDS 1 a", "HGETEX @ EX 999 FIELDS 1 a", &format!("RENAME @ @{long}")]
    {
        let node = Server::node(&FULL);
        let mut conn = node.conn();
        each(&mut conn, 0..130_000, hash);
        let line =
            |number| format!("{}\r\n", change.replace('@', &format!("user:{number}"))).into_bytes();
        let replies = each(&mut conn, 0..30_000, line);
        let is_refused = |it: &Value| matches!(it, Value::Error(text) if text.starts_with("OOM"));
        assert!(replies.iter().any(is_refused), "{change}");
        // Names and expiry times take memory without compression, too.
        let used = field(&mut conn, "used_memory");
        assert!(used < MAXMEMORY + MAXMEMORY / 4, "{change}: {used}");
    }
}

/// Starts a cluster of one node, fills it, and then sets `compression`.
fn full_cluster(compression: &str) -> (Cluster, usize) {
    let home = Home::new();
    let authority = home.coordinator(&[], &[]);
    let node = home.node(&[&authority.control], &FULL);
    let cluster = Cluster { coordinators: vec![authority], nodes: vec![node], home };
    cluster.wait_settled(1);
    let count = fill(&mut cluster.conn());
    assert_eq!(cluster.conn().cmd(&format!("CONFIG SET compression {compression}")), ok());
    (cluster, count)
}

#[test]
fn a_full_node_fills_its_standby_and_fails_over() {
    for compression in ["yes", "no"] {
        let (mut cluster, count) = full_cluster(compression);
        let standby = add_standby(&mut cluster, &FULL);
        wait_in_sync(&cluster, 1);
        cluster.nodes[0].server.kill();
        let mut conn = cluster.conn();
        wait_for("a takeover", || matches!(conn.cmd("GET user:0"), Value::Bulk(_)));
        check(&mut conn, count);
        check_node(&cluster.nodes[standby].server);
    }
}

#[test]
fn a_full_node_hands_its_slots_to_an_equal_one() {
    for (policy, compression) in
        [("noeviction", "yes"), ("allkeys-lru", "yes"), ("noeviction", "no"), ("allkeys-lru", "no")]
    {
        let (mut cluster, count) = full_cluster(compression);
        let (join, addr) =
            (cluster.authority().control.clone(), &cluster.authority().server.addr.clone());
        let flags = ["--maxmemory", "8mb", "--maxmemory-policy", policy];
        cluster.nodes.push(cluster.home.node(&[&join], &flags));
        cluster.wait_settled(2);
        let mut leave = vec!["leave", &cluster.nodes[0].id, addr];
        // The keys fit so narrowly that the leader may expect evictions.
        leave.extend((policy != "noeviction").then_some("--force"));
        cluster_command(&leave);
        cluster.wait_settled(1);
        check(&mut cluster.conn(), count);
        check_node(&cluster.nodes[1].server);
    }
}

#[test]
fn savings_are_shown_by_prefix() {
    let node = Server::node(&[&FULL[..], &["--metrics", "127.0.0.1:0"]].concat());
    let coordinator = Server::coordinator(&[&node], &[]);
    let mut conn = coordinator.conn();
    fill(&mut conn);
    let saved = field(&mut conn, "compression_saved_bytes");
    assert!(saved > MAXMEMORY, "{saved}");
    let is_near = |bytes: f64| (bytes / saved as f64 - 1.0).abs() < 0.1;

    let report = conn.cmd("LARDER STATS JSON compression").text();
    let report: serde_json::Value = serde_json::from_str(&report).unwrap();
    let first = &report["compression"]["prefixes"][0];
    assert!(
        first["prefix"] == "user" && is_near(first["saved_bytes"].as_f64().unwrap()),
        "{report}"
    );
    let metrics = http::get(&crate::metrics::addrs(&node)[0], "/metrics");
    for name in ["larder_compression_saved_bytes", "larder_prefix_saved_bytes{prefix=\"user\"}"] {
        assert!(is_near(metrics.sample(name).unwrap()), "{name}");
    }
    assert!(said(&["stats", &coordinator.addr]).contains("Compression saves"));
    assert!(said(&["stats", "--by", "prefix", &coordinator.addr]).contains("saved"));
}

#[test]
fn a_restricted_user_sees_no_compressed_size() {
    let node = Server::node(&FULL);
    let coordinator = Server::coordinator(&[&node], &[]);
    let mut admin = node.conn();
    write(&mut admin, 0..36_000);
    for server in [&node, &coordinator] {
        let mut conn = server.conn();
        assert_eq!(conn.cmd("ACL SETUSER spy on nopass ~user:spy +@all"), ok());
        assert_eq!(conn.cmd("AUTH spy x"), ok());
        // The first guess is in the dictionary.
        let [right, wrong] = [record(7), record(7).into_iter().rev().collect()].map(|guess| {
            assert_eq!(conn.args(&[b"SET", b"user:spy", &guess]), ok());
            assert_eq!(admin.cmd("DEBUG COMPRESS"), ok());
            let info = conn.cmd("INFO memory nodes").text();
            let is_size = |line: &&str| {
                ["used_memory", "allocator_", "compression_", "mem_frag"]
                    .iter()
                    .any(|it| line.starts_with(it))
            };
            assert!(
                info.starts_with("# Memory")
                    && (server.addr == node.addr || info.contains("memory=8388608,"))
            );
            let report = conn.cmd("LARDER STATS JSON cache prefixes types compression").text();
            let report: serde_json::Value = serde_json::from_str(&report).unwrap();
            let bytes =
                ["/cache/used_bytes", "/prefixes/list/0/bytes", "/types/0/bytes", "/compression"];
            let alone = conn.cmd("LARDER STATS JSON cache").text();
            let alone: serde_json::Value = serde_json::from_str(&alone).unwrap();
            assert_eq!(alone["cache"]["used_bytes"], report["cache"]["used_bytes"]);
            let stats = conn.cmd("MEMORY STATS");
            (
                info.lines().filter(is_size).map(str::to_owned).collect::<Vec<_>>(),
                bytes.map(|path| report.pointer(path).unwrap().clone()),
                ["total.allocated", "allocator.allocated", "dataset.bytes"]
                    .map(|it| stats.field(it).unwrap()),
                ["MEMORY USAGE user:spy", "MEMORY MALLOC-STATS"].map(|line| conn.cmd(line)),
            )
        });
        assert_eq!(right, wrong);
    }
    assert!(field(&mut coordinator.conn(), "compression_saved_bytes") > 0);
}

/// Reads are uniform over twice as many keys as fit, so the hit ratio is in proportion to the memory.
#[test]
fn the_curve_counts_with_compression() {
    let node = Server::node(&["--maxmemory", "8mb"]);
    let (mut conn, mut random) = (node.conn(), fastrand::Rng::with_seed(1));
    write(&mut conn, 0..120_000);
    assert_eq!(conn.cmd("CONFIG RESETSTAT"), ok());
    for _ in 0..300 {
        let numbers: Vec<_> = (0..200).map(|_| random.usize(..120_000)).collect();
        let replies = each(&mut conn, 0..200, |at| request(&[b"GET", &key(numbers[at])]));
        let missed: Vec<_> = numbers.iter().zip(replies).filter(|it| it.1 == Value::Null).collect();
        each(&mut conn, 0..missed.len(), |at| {
            request(&[b"SET", &key(*missed[at].0), &record(*missed[at].0)])
        });
    }
    let share = conn.cmd("DBSIZE").int() as f64 / 120_000.0;
    let report = conn.cmd("LARDER STATS JSON curve").text();
    let report: serde_json::Value = serde_json::from_str(&report).unwrap();
    let points = report["curve"]["points"].as_array().unwrap();
    assert_eq!(points.len(), 9);
    for point in points {
        let expected = (share * point["times"].as_f64().unwrap()).min(1.0);
        assert!((point["hit_ratio"].as_f64().unwrap() - expected).abs() < 0.1, "{share}: {point}");
    }
}
