//! Eviction policies, each on a real server.

use super::memory::{OOM, field};
use super::resident;
use crate::commands::Cluster;
use crate::util::{Conn, NOISE, Server, Value, noise, request, wait_for};
use larder::store::Policy;
use std::time::{Duration, Instant};

const LIMIT: u64 = 8 << 20;

fn node(policy: &str) -> Server {
    Server::node(&["--maxmemory", "8mb", "--maxmemory-policy", policy])
}

/// Sends requests in batches, and returns their replies.
fn pipeline(conn: &mut Conn, requests: impl Iterator<Item = Vec<u8>>) -> Vec<Value> {
    let (mut replies, mut requests) = (Vec::new(), requests.peekable());
    while requests.peek().is_some() {
        let batch: Vec<Vec<u8>> = requests.by_ref().take(200).collect();
        conn.send_raw(&batch.concat());
        replies.extend(batch.iter().map(|_| conn.read()));
    }
    replies
}

/// Sets keys with this prefix, each with a value of one kilobyte. `more` are further arguments.
fn set(conn: &mut Conn, prefix: &str, count: usize, more: &[&[u8]]) {
    let requests = (0..count).map(|number| {
        let key = format!("{prefix}:{number}");
        request(&[&[b"SET", key.as_bytes(), &NOISE], more].concat())
    });
    let replies = pipeline(conn, requests);
    let refused = replies.iter().find(|&reply| *reply != Value::Simple("OK".into()));
    assert_eq!(refused, None);
}

/// Returns how many keys with this prefix exist. This does not count as access.
fn count(conn: &mut Conn, prefix: &str, of: usize) -> usize {
    let requests =
        (0..of).map(|number| request(&[b"EXISTS", format!("{prefix}:{number}").as_bytes()]));
    pipeline(conn, requests).iter().filter(|&reply| *reply == Value::Int(1)).count()
}

fn read(conn: &mut Conn, prefix: &str, count: usize) {
    let requests =
        (0..count).map(|number| request(&[b"GET", format!("{prefix}:{number}").as_bytes()]));
    pipeline(conn, requests);
}

#[test]
fn volatile_policies_evict_only_keys_that_expire() {
    for policy in
        ["volatile-lru", "volatile-lfu", "volatile-lrm", "volatile-random", "volatile-ttl"]
    {
        let node = node(policy);
        let mut conn = node.conn();
        set(&mut conn, "lasting", 2000, &[]);
        set(&mut conn, "brief", 20_000, &[b"EX", b"1000"]);
        assert!(field(&mut conn, "evicted_keys") > 10_000, "{policy}");
        assert_eq!(count(&mut conn, "lasting", 2000), 2000, "{policy}");
        // When no key with an expiry time is left, writes are refused and no other keys are evicted.
        let full = (0..10_000).find(|number| {
            let key = format!("more:{number}");
            conn.args(&[b"SET", key.as_bytes(), &NOISE]) == Value::Error(OOM.into())
        });
        let full = full.unwrap_or_else(|| panic!("{policy}: no end"));
        assert_eq!(count(&mut conn, "lasting", 2000), 2000, "{policy}");
        assert_eq!(count(&mut conn, "more", full), full, "{policy}");
        assert_eq!(count(&mut conn, "brief", 20_000), 0, "{policy}");
        assert!(field(&mut conn, "used_memory") <= LIMIT, "{policy}");
    }
}

#[test]
fn the_next_to_expire_goes_first() {
    let node = node("volatile-ttl");
    let mut conn = node.conn();
    set(&mut conn, "later", 3000, &[b"EX", b"90000"]);
    set(&mut conn, "soon", 3000, &[b"EX", b"900"]);
    set(&mut conn, "middle", 2500, &[b"EX", b"9000"]);
    assert_eq!(count(&mut conn, "later", 3000), 3000);
    assert_eq!(count(&mut conn, "middle", 2500), 2500);
    let left = count(&mut conn, "soon", 3000);
    assert!((1000..2800).contains(&left), "{left}");
}

/// Previously, only the newest of the keys that expire within the same half hour or so were compared.
#[test]
fn of_keys_with_similar_ttls_the_next_to_expire_goes_first() {
    let node = node("volatile-ttl");
    let mut conn = node.conn();
    set(&mut conn, "old", 10_000, &[b"EX", b"200000"]);
    std::thread::sleep(Duration::from_millis(5));
    set(&mut conn, "new", 4000, &[b"EX", b"200000"]);
    assert_eq!(count(&mut conn, "new", 4000), 4000);
    conn.cmd("FLUSHALL");
    set(&mut conn, "later", 3000, &[b"EX", b"200100"]);
    set(&mut conn, "sooner", 10_000, &[b"EX", b"200000"]);
    let left = count(&mut conn, "later", 3000);
    assert!(left > 2800, "{left}");
}

/// Previously, the shard of the list lost its few keys, and then the list itself.
#[test]
fn a_growing_key_outlasts_a_few_large_ones() {
    for policy in ["allkeys-lru", "allkeys-lfu"] {
        let node = node(policy);
        let mut conn = node.conn();
        (0..60).for_each(|number| {
            drop(conn.args(&[b"SET", format!("idle:{number}").as_bytes(), &noise(120_000)]))
        });
        std::thread::sleep(Duration::from_millis(1100));
        let lens = (0..3000).map(|_| conn.args(&[b"RPUSH", b"list", &NOISE]).int());
        assert!(lens.eq(1..=3000), "{policy}");
        assert!(count(&mut conn, "idle", 60) < 45, "{policy}");
    }
}

/// Previously, the shard with the oldest key was emptied, whatever the policy.
#[test]
fn the_policy_chooses_among_a_few_large_values() {
    for policy in ["allkeys-lfu", "volatile-ttl"] {
        let node = node(policy);
        let (mut conn, value) = (node.conn(), noise(250_000));
        for key in (0..8).map(|number| format!("hot:{number}")) {
            conn.args(&[b"SET", key.as_bytes(), &value, b"EX", b"100000"]);
            pipeline(&mut conn, (0..1000).map(|_| request(&[b"STRLEN", key.as_bytes()])));
        }
        std::thread::sleep(Duration::from_millis(1100));
        for key in (0..96).map(|number| format!("cold:{number}")) {
            conn.args(&[b"SET", key.as_bytes(), &value, b"EX", b"1000"]);
        }
        // Keys are sampled, so one may be unlucky.
        assert!(count(&mut conn, "hot", 8) >= 6, "{policy}");
    }
}

/// Previously, a change of a collection counted as an overwrite, which is no use.
#[test]
fn s3fifo_keeps_collections_that_are_only_changed() {
    let node = node("allkeys-s3fifo");
    let mut conn = node.conn();
    for round in 1..=200 {
        assert_eq!(conn.cmd("HINCRBY hash field 1"), Value::Int(round));
        assert_eq!(conn.cmd("RPUSH list x"), Value::Int(round));
        set(&mut conn, &format!("once:{round}"), 100, &[]);
    }
}

/// Previously, keys that had a slot of the wheel for themselves were drawn as often as all others together.
#[test]
fn volatile_lfu_keeps_hot_keys_if_few_keys_expire() {
    let node = node("volatile-lfu");
    let mut conn = node.conn();
    pipeline(
        &mut conn,
        (0..100_000).map(|number| request(&[b"SET", format!("{number}").as_bytes(), b""])),
    );
    let limit = field(&mut conn, "used_memory") + 6_500_000;
    conn.cmd(&format!("CONFIG SET maxmemory {limit}"));
    let value = "x".repeat(10_000);
    for number in 0..80 {
        conn.cmd(&format!("SET hot:{number} {value} EX {}", 6000 + 3000 * number));
    }
    for number in 0..3000 {
        if number % 100 == 0 {
            read(&mut conn, "hot", 80);
        }
        conn.cmd(&format!("SET cold:{number} {value} EX 4000"));
    }
    let left = count(&mut conn, "hot", 80);
    assert!(left > 70, "{left}");
}

#[test]
fn uses_are_counted_as_in_redis() {
    let node = node("allkeys-lfu");
    let mut conn = node.conn();
    for (line, key, uses) in [
        ("CONFIG SET lfu-log-factor 0 lfu-decay-time 0", "", 0),
        ("SET lock a", "lock", 5),
        ("SET lock b NX", "lock", 6),
        ("SETNX lock b", "lock", 7),
        ("RENAME lock other", "other", 8),
        ("XADD stream * f v", "stream", 5),
        ("CLIENT NO-TOUCH ON", "", 0),
        ("XREAD STREAMS stream 0", "stream", 5),
    ] {
        conn.cmd(line);
        assert!(
            key.is_empty() || conn.cmd(&format!("OBJECT FREQ {key}")) == Value::Int(uses),
            "{line}"
        );
    }
}

#[test]
fn every_policy_holds_the_limit() {
    for policy in ["allkeys-lru", "allkeys-lfu", "allkeys-lrm", "allkeys-random", "allkeys-s3fifo"]
    {
        let node = node(policy);
        let mut conn = node.conn();
        set(&mut conn, "key", 30_000, &[]);
        let (used, keys) = (field(&mut conn, "used_memory"), conn.cmd("DBSIZE").int());
        assert!(used <= LIMIT && used > LIMIT * 9 / 10, "{policy}: {used}");
        assert!(keys > 7000, "{policy}: {keys} keys");
        let info = conn.cmd("INFO memory").text();
        assert!(info.contains(&format!("maxmemory_policy:{policy}\r\n")), "{info}");
    }
}

/// RESTORE and slot migration set the time of the last access. With some policies, keys without an expiry time are in
/// no list.
#[test]
fn every_policy_takes_keys_that_were_used_elsewhere() {
    for policy in Policy::NAMES {
        let node = node(policy);
        let mut conn = node.conn();
        conn.cmd("SET key value");
        let Value::Bulk(payload) = conn.cmd("DUMP key") else { panic!("no payload") };
        for ttl in ["0", "100000"] {
            for used in [["IDLETIME", "0"], ["IDLETIME", "1000"], ["FREQ", "0"], ["FREQ", "200"]] {
                let name = format!("{ttl}:{}:{}", used[0], used[1]);
                let [what, how] = used.map(str::as_bytes);
                let (name, ttl) = (name.as_bytes(), ttl.as_bytes());
                let got = conn.args(&[b"RESTORE", name, ttl, &payload, what, how]);
                assert_eq!(got, Value::Simple("OK".into()), "{policy} {ttl:?} {used:?}");
            }
        }
        assert_eq!(conn.cmd("DBSIZE"), Value::Int(9), "{policy}");
    }
}

/// Accesses keys, then adds many others that are never accessed again. Returns how many of the former remain.
fn hot_after_a_scan(policy: &str) -> usize {
    let node = node(policy);
    let mut conn = node.conn();
    set(&mut conn, "hot", 2000, &[]);
    for _ in 0..20 {
        read(&mut conn, "hot", 2000);
    }
    set(&mut conn, "scanned", 30_000, &[]);
    count(&mut conn, "hot", 2000)
}

#[test]
fn a_scan_flushes_lru_but_not_the_others() {
    assert_eq!(hot_after_a_scan("allkeys-lru"), 0);
    let kept = hot_after_a_scan("allkeys-s3fifo");
    assert!(kept > 1950, "S3-FIFO kept {kept}");
    let kept = hot_after_a_scan("allkeys-lfu");
    assert!(kept > 1500, "LFU kept {kept}");
}

#[test]
fn reading_counts_for_lru_and_not_for_lrm() {
    for (policy, kept) in [("allkeys-lru", 1000), ("allkeys-lrm", 0)] {
        let node = node(policy);
        let mut conn = node.conn();
        set(&mut conn, "read", 1000, &[]);
        for round in 0..10 {
            set(&mut conn, &format!("written{round}"), 2000, &[]);
            read(&mut conn, "read", 1000);
        }
        assert_eq!(count(&mut conn, "read", 1000), kept, "{policy}");
    }
}

#[test]
fn uses_are_told_where_they_are_counted() {
    let node = node("allkeys-lru");
    let cluster = Cluster::start(&[]);
    for server in [&node, &cluster.coordinator] {
        let mut conn = server.conn();
        conn.cmd("SET key value");
        assert!(matches!(conn.cmd("OBJECT FREQ key"), Value::Error(_)));
        let ok = Value::Simple("OK".into());
        assert_eq!(conn.cmd("CONFIG SET maxmemory-policy allkeys-lfu lfu-log-factor 0"), ok);
        assert_eq!(conn.cmd("OBJECT FREQ key"), Value::Int(5));
        for _ in 0..10 {
            conn.cmd("GET key");
        }
        assert_eq!(conn.cmd("OBJECT FREQ key"), Value::Int(15));
        assert_eq!(conn.cmd("OBJECT FREQ nosuch"), Value::Null);
        let idle = conn.cmd("OBJECT IDLETIME key").text();
        assert!(idle.starts_with("ERR An LFU maxmemory policy is selected"), "{idle}");
    }
}

#[test]
fn the_policy_changes_at_run_time() {
    let node = node("allkeys-lru");
    let mut conn = node.conn();
    set(&mut conn, "lasting", 3000, &[]);
    set(&mut conn, "brief", 3000, &[b"EX", b"1000"]);
    for policy in [
        "volatile-lru",
        "allkeys-s3fifo",
        "volatile-ttl",
        "allkeys-lru",
        "volatile-lrm",
        "allkeys-random",
        "allkeys-lfu",
        "noeviction",
        "allkeys-lrm",
        "volatile-random",
        "volatile-lfu",
        "allkeys-lru",
    ] {
        let change = conn.cmd(&format!("CONFIG SET maxmemory-policy {policy}"));
        assert_eq!(change, Value::Simple("OK".into()));
        for number in 0..500 {
            let key = format!("{policy}:{number}");
            let reply = conn.args(&[b"SET", key.as_bytes(), &NOISE, b"EX", b"1000"]);
            let refused = policy == "noeviction" && reply == Value::Error(OOM.into());
            assert!(refused || reply == Value::Simple("OK".into()), "{policy}: {reply:?}");
        }
        assert!(field(&mut conn, "used_memory") <= LIMIT, "{policy}");
    }
    // The order is known again: the keys that were used last remain.
    read(&mut conn, "lasting", 100);
    let used = count(&mut conn, "lasting", 100);
    set(&mut conn, "new", 3000, &[]);
    assert_eq!(count(&mut conn, "lasting", 100), used);
}

/// Values whose size changes over time leave gaps, which must be compacted.
#[test]
fn resident_memory_follows_the_limit() {
    let limit = 32 << 20;
    let node = Server::node(&["--maxmemory", "32mb", "--workers", "1"]);
    let (mut conn, start) = (node.conn(), resident(&node));
    let mut most = 0;
    for (phase, size) in [60, 200, 900, 1800, 150, 1500, 40, 20_000, 500].into_iter().enumerate() {
        let value = noise(size);
        for batch in 0..(80 << 20) / (size + 200) / 400 {
            let requests = (0..400).map(|number| {
                let key = format!("{phase}:{}", batch * 400 + number);
                request(&[b"SET", key.as_bytes(), &value[..size - number % (size / 3)]])
            });
            pipeline(&mut conn, requests);
            most = most.max(resident(&node).saturating_sub(start));
        }
        let used = field(&mut conn, "used_memory");
        assert!(used <= limit, "{used} bytes used");
    }
    // This is twice the documented limit, since the system gets free memory back late while other tests run. The
    // benchmark checks the documented limit.
    assert!(most <= limit + limit / 10 + (32 << 20), "{most} bytes resident for {limit}");
    let info = conn.cmd("INFO memory").text();
    assert!(info.contains("allocator_frag_ratio:1."), "{info}");
}

#[test]
fn expired_keys_free_their_memory_soon() {
    let node = Server::node(&[]);
    let mut conn = node.conn();
    let mut expire = |round: u64| {
        let requests = (0..20_000).map(|number| {
            let (key, ttl) = (format!("brief:{number}"), (1000 + number % 500).to_string());
            request(&[b"SET", key.as_bytes(), b"x", b"PX", ttl.as_bytes()])
        });
        pipeline(&mut conn, requests);
        let set = Instant::now();
        assert_eq!(field(&mut conn, "evicted_keys"), 0);
        wait_for("expiry", || conn.cmd("DBSIZE") == Value::Int(0));
        assert_eq!(field(&mut conn, "expired_keys"), round * 20_000);
        // The last key expires after 1.5 s.
        set.elapsed().saturating_sub(Duration::from_millis(1500))
    };
    // A quarter of a second is five times the goal. A busy machine may sometimes need longer.
    let is_soon = (1..=5).any(|round| expire(round) < Duration::from_millis(250));
    assert!(is_soon, "late each time");
}

/// Previously, the string was charged for twice its length, and everything was evicted.
#[test]
fn a_short_append_to_a_large_string_evicts_nothing() {
    let server = Server::node(&["--maxmemory", "64mb", "--maxmemory-policy", "allkeys-lru"]);
    let (mut conn, length) = (server.conn(), 36 << 20);
    assert_eq!(conn.cmd("SET other 1").text(), "OK");
    assert_eq!(conn.args(&[b"SET", b"long", &vec![b'x'; length]]).text(), "OK");
    assert_eq!(conn.args(&[b"APPEND", b"long", &NOISE]), Value::Int((length + 1000) as i64));
    // Evictions would follow soon.
    std::thread::sleep(Duration::from_millis(200));
    assert_eq!(conn.cmd("EXISTS other long"), Value::Int(2));
}
