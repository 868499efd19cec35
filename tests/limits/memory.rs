//! Memory limits: eviction of the least recently used keys, refused writes, and expiry.

use super::resident;
use crate::commands::Cluster;
use crate::tools::failed;
use crate::util::{Conn, Server, Value, noise, request, wait_for};

pub(super) const OOM: &str = "OOM command not allowed when used memory > 'maxmemory'.";

/// Returns a numeric field of INFO.
pub(super) fn field(conn: &mut Conn, name: &str) -> u64 {
    let info = conn.cmd("INFO").text();
    let line = info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    line.unwrap_or_else(|| panic!("no {name} in {info}")).parse().unwrap()
}

/// Stores `count` keys of 1,000 bytes, and repeatedly reads `hot:0` to `hot:99`.
fn fill(conn: &mut Conn, count: usize, mut each_batch: impl FnMut(&mut Conn)) {
    let value = noise(1000);
    for number in 0..100 {
        let key = format!("hot:{number}");
        assert_eq!(conn.cmd(&format!("SET {key} {key}")), Value::Simple("OK".into()));
    }
    for first in (0..count).step_by(500) {
        let mut batch = Vec::new();
        for number in first..first + 500 {
            batch.extend(request(&[b"SET", format!("cold:{number}").as_bytes(), &value]));
        }
        for number in 0..100 {
            batch.extend(request(&[b"GET", format!("hot:{number}").as_bytes()]));
        }
        conn.send_raw(&batch);
        for _ in 0..500 {
            assert_eq!(conn.read(), Value::Simple("OK".into()));
        }
        for number in 0..100 {
            let key = format!("hot:{number}");
            assert_eq!(conn.read(), Value::Bulk(key.into_bytes()), "read a moment ago");
        }
        each_batch(conn);
    }
}

#[test]
fn a_node_stays_under_its_limit_and_keeps_what_is_used() {
    let limit = 16 << 20;
    let node = Server::node(&["--maxmemory", "16mb"]);
    let mut conn = node.conn();
    fill(&mut conn, 60_000, |conn| {
        let used = field(conn, "used_memory");
        assert!(used <= limit, "{used} of {limit} bytes");
    });
    let (evicted, keys) = (field(&mut conn, "evicted_keys"), conn.cmd("DBSIZE").int() as u64);
    assert_eq!(evicted + keys, 60_100, "{evicted} evicted, {keys} there");
    // Most of the memory contains values, including the newest ones.
    assert!(keys * 1000 > limit * 7 / 10, "{keys} keys in {limit} bytes");
    let newest = conn.cmd("EXISTS cold:59999 cold:59998 cold:59000 cold:55000");
    assert_eq!(newest, Value::Int(4));
    assert_eq!(conn.cmd("EXISTS cold:0 cold:1 cold:40000"), Value::Int(0));
    assert!(resident(&node) < 150 << 20, "{} bytes resident", resident(&node));
}

#[test]
fn a_cluster_stays_under_the_limits_of_its_nodes() {
    let nodes: Vec<Server> = (0..3).map(|_| Server::node(&["--maxmemory", "8mb"])).collect();
    let coordinator = Server::coordinator(&nodes.iter().collect::<Vec<_>>(), &[]);
    let mut conn = coordinator.conn();
    fill(&mut conn, 60_000, |_| {});
    assert!(field(&mut conn, "evicted_keys") > 30_000);
    assert_eq!(field(&mut conn, "maxmemory"), 3 * (8 << 20));
    for node in &nodes {
        let used = field(&mut node.conn(), "used_memory");
        assert!(used <= 8 << 20, "{used}");
    }
}

#[test]
fn a_limit_that_shrinks() {
    let node = Server::node(&["--maxmemory", "64mb"]);
    let mut conn = node.conn();
    fill(&mut conn, 20_000, |_| {});
    assert_eq!(field(&mut conn, "evicted_keys"), 0);
    assert_eq!(conn.cmd("CONFIG SET maxmemory 8mb"), Value::Simple("OK".into()));
    wait_for("memory below the new limit", || field(&mut conn, "used_memory") <= 8 << 20);
    assert_eq!(conn.cmd("EXISTS cold:19999 hot:1"), Value::Int(2));
}

#[test]
fn without_eviction_writes_are_refused() {
    let node = Server::node(&["--maxmemory", "8mb", "--maxmemory-policy", "noeviction"]);
    let mut conn = node.conn();
    let value = noise(10_000);
    let full = (0..2000).find(|number| {
        let key = format!("key:{number}");
        conn.args(&[b"SET", key.as_bytes(), &value]) == Value::Error(OOM.into())
    });
    let full = full.expect("OOM before 20 MB");
    assert!(full > 500, "full after {full} keys of 10 kB");
    for line in ["SET other x", "APPEND key:0 x", "INCR counter", "MSET a 1 b 2"] {
        let refused = conn.cmd(line);
        let large = conn.args(&[b"SET", b"large", &value]);
        assert_eq!(large, Value::Error(OOM.into()));
        // Small values may still fit, because memory is counted exactly.
        assert!(!failed(&refused) || refused == Value::Error(OOM.into()), "{line}: {refused:?}");
    }
    assert_eq!(conn.cmd("STRLEN key:0").int() / 10_000, 1);
    assert_eq!(conn.cmd("GET nosuch"), Value::Null);
    assert_eq!(field(&mut conn, "evicted_keys"), 0);
    for number in 1..20 {
        assert_eq!(conn.cmd(&format!("DEL key:{number}")), Value::Int(1));
    }
    assert_eq!(conn.args(&[b"SET", b"after", &value]), Value::Simple("OK".into()));
    // Through a coordinator, the error is the same.
    let coordinator = Server::coordinator(&[&node], &[]);
    let mut conn = coordinator.conn();
    let refused = (0..2000).any(|number| {
        let key = format!("more:{number}");
        conn.args(&[b"SET", key.as_bytes(), &value]) == Value::Error(OOM.into())
    });
    assert!(refused);
}

/// A flush of one database among several leaves its entries to be removed later, but does not count them any more.
#[test]
fn without_eviction_writes_use_the_memory_of_flushed_keys() {
    let node = Server::node(&["--maxmemory", "8mb", "--maxmemory-policy", "noeviction"]);
    let mut conn = node.conn();
    for number in 0..200 {
        assert_eq!(conn.cmd(&format!("SET key:{number} x")), Value::Simple("OK".into()));
    }
    let value = noise(1000);
    let set = |key: &str| request(&[b"SET", key.as_bytes(), &value]);
    for lines in [["", "", ""], ["MULTI", "", "EXEC"]] {
        assert_eq!(conn.cmd("SELECT 1"), Value::Simple("OK".into()));
        let is_full = (0..20).any(|batch| {
            let keys = (0..1000).map(|number| set(&format!("{batch}:{number}")));
            conn.send_raw(&keys.collect::<Vec<_>>().concat());
            (0..1000).filter(|_| failed(&conn.read())).count() > 0
        });
        assert!(is_full);
        // In one packet, so that nothing is removed in between.
        let mut batch = request(&[b"FLUSHDB", b"ASYNC"]);
        for line in lines {
            batch.extend(if line.is_empty() { set("after") } else { request(&[line.as_bytes()]) });
        }
        conn.send_raw(&batch);
        for _ in 0..4 {
            let reply = conn.read();
            assert!(!failed(&reply), "{lines:?}: {reply:?}");
        }
        assert_eq!(conn.cmd("DBSIZE"), Value::Int(1));
    }
    assert_eq!(conn.cmd("SELECT 0"), Value::Simple("OK".into()));
    assert_eq!(conn.cmd("DBSIZE"), Value::Int(200));
    assert_eq!(field(&mut conn, "evicted_keys"), 0);
}

#[test]
fn a_value_larger_than_the_limit_evicts_nothing() {
    let node = Server::node(&["--maxmemory", "8mb"]);
    let mut conn = node.conn();
    for number in 0..100 {
        assert_eq!(conn.cmd(&format!("SET key:{number} x")), Value::Simple("OK".into()));
    }
    let large = vec![b'x'; 9 << 20];
    assert_eq!(conn.args(&[b"SET", b"large", &large]), Value::Error(OOM.into()));
    assert_eq!(conn.args(&[b"SET", b"key:1", &large]), Value::Error(OOM.into()));
    assert_eq!(conn.cmd("SETRANGE key:2 9437184 x"), Value::Error(OOM.into()));
    assert_eq!(conn.cmd("DBSIZE"), Value::Int(100));
    assert_eq!(field(&mut conn, "evicted_keys"), 0);
    assert_eq!(conn.cmd("GET key:1").text(), "x");
    assert_eq!(conn.cmd("SET key:100 x"), Value::Simple("OK".into()));
}

/// Previously, all keys were evicted before the command was refused, the string itself among them.
#[test]
fn a_string_that_cannot_grow_evicts_nothing() {
    let node = Server::node(&["--maxmemory", "8mb"]);
    let mut conn = node.conn();
    assert_eq!(conn.cmd("SET key x"), Value::Simple("OK".into()));
    assert_eq!(conn.cmd("SETRANGE half 4999999 x"), Value::Int(5_000_000));
    for line in
        ["SETRANGE half 8999999 x", "SETBIT half 71999999 1", "BITFIELD half SET u8 71999992 1"]
    {
        assert_eq!(conn.cmd(line), Value::Error(OOM.into()), "{line}");
        assert!(!failed(&conn.cmd("MULTI")) && !failed(&conn.cmd(line)));
        assert!(failed(&conn.cmd("EXEC")), "{line}");
        assert_eq!(conn.cmd("EXISTS key half"), Value::Int(2), "{line}");
    }
    assert_eq!(conn.cmd("STRLEN half"), Value::Int(5_000_000));
}

/// Previously, EXEC made room for strings that are too long, so it evicted most keys or refused the transaction.
#[test]
fn a_string_that_would_be_too_long_needs_no_room_in_a_transaction() {
    let node = Server::node(&["--maxmemory", "8mb"]);
    let (mut conn, value) = (node.conn(), noise(48 << 10));
    assert!(!failed(&conn.cmd("CONFIG SET proto-max-bulk-len 1mb")));
    for number in 0..140 {
        assert!(!failed(&conn.args(&[b"SET", format!("key:{number}").as_bytes(), &value])));
    }
    for policy in ["allkeys-lru", "volatile-lru", "noeviction"] {
        assert!(!failed(&conn.cmd(&format!("CONFIG SET maxmemory-policy {policy}"))));
        for too_long in
            ["SETBIT new 56000000 1", "SETRANGE new 7000000 x", "BITFIELD new SET u8 56000000 1"]
        {
            for line in ["MULTI", "INCR other", too_long] {
                assert!(!failed(&conn.cmd(line)), "{line}");
            }
            let reply = conn.cmd("EXEC");
            let Value::Array(replies) = &reply else { panic!("{policy}, {too_long}: {reply:?}") };
            assert!(!failed(&replies[0]) && failed(&replies[1]), "{too_long}: {replies:?}");
        }
    }
    assert_eq!(conn.cmd("DBSIZE"), Value::Int(141));
    assert_eq!(field(&mut conn, "evicted_keys"), 0);
}

/// Previously, only the size of the request itself was taken into account.
#[test]
fn an_offset_makes_room_as_bytes_do() {
    let node = Server::node(&["--maxmemory", "8mb"]);
    let mut conn = node.conn();
    fill(&mut conn, 10_000, |_| {});
    for (number, line) in
        ["SETRANGE a 5000000 x", "SETBIT b 39999999 1", "SETRANGE a 6000000 y"].iter().enumerate()
    {
        // Send both at once, so that nothing can be evicted in between.
        conn.send_raw(&[request(&words(line)), request(&[b"INFO", b"memory"])].concat());
        assert!(!failed(&conn.read()), "{line}");
        let info = conn.read().text();
        let used = info.lines().find_map(|line| line.strip_prefix("used_memory:")).unwrap();
        assert!(used.parse::<u64>().unwrap() <= 8 << 20, "{used} after {number} {line}");
    }
    assert_eq!(conn.cmd("STRLEN a"), Value::Int(6_000_001));
}

/// Previously, large values that a script had deleted or replaced stayed in memory until it ended.
#[test]
fn a_long_script_frees_large_values() {
    let node = Server::node(&[]);
    let script = "redis.call('SET','k',string.rep('x',9e6)) redis.call('DEL','k')
        for _=1,10000 do
            for _=1,1000 do redis.call('GET','k') end
            if redis.call('INFO','memory'):find('lazyfreed_objects:1') then return 'freed' end
        end";
    assert_eq!(node.conn().args(&[b"EVAL", script.as_bytes(), b"0"]), Value::Bulk("freed".into()));
}

fn words(line: &str) -> Vec<&[u8]> {
    line.split(' ').map(str::as_bytes).collect()
}

#[test]
fn keys_expire_without_being_read() {
    let node = Server::node(&[]);
    let cluster = Cluster::start(&[]);
    for server in [&node, &cluster.coordinator] {
        let mut conn = server.conn();
        let mut batch = Vec::new();
        for number in 0..2000 {
            let key = format!("brief:{number}");
            batch.extend(request(&[b"SET", key.as_bytes(), b"x", b"PX", b"300"]));
        }
        batch.extend(request(&[b"SET", b"lasting", b"x", b"EX", b"1000"]));
        conn.send_raw(&batch);
        for _ in 0..2001 {
            assert_eq!(conn.read(), Value::Simple("OK".into()));
        }
        let used = field(&mut conn, "used_memory");
        wait_for("expiry", || conn.cmd("DBSIZE") == Value::Int(1));
        wait_for("expiry to be counted", || field(&mut conn, "expired_keys") == 2000);
        assert_eq!(field(&mut conn, "evicted_keys"), 0);
        assert!(field(&mut conn, "used_memory") < used);
        assert_eq!(conn.cmd("GET lasting").text(), "x");
    }
}

/// Returns a command with a thousand keys.
fn with_keys(command: &str, batch: usize) -> Vec<u8> {
    let keys: Vec<String> = (0..1000).map(|number| format!("{batch}:{number}")).collect();
    let words = std::iter::once(command).chain(keys.iter().map(String::as_str));
    request(&words.map(str::as_bytes).collect::<Vec<_>>())
}

/// Previously, the node kept 60 bytes for each key that had had a field with an expiry time.
#[test]
fn hashes_with_expiring_fields_leave_no_memory_in_use() {
    let node = Server::node(&[]);
    let mut conn = node.conn();
    let before = field(&mut conn, "allocator_allocated");
    for batch in 0..32 {
        let mut requests = Vec::new();
        for number in 0..1000 {
            let key = format!("{batch}:{number}");
            requests.extend(request(&[b"HSET", key.as_bytes(), b"f", b"v"]));
            let expire: [&[u8]; 6] = [b"HEXPIRE", key.as_bytes(), b"1000", b"FIELDS", b"1", b"f"];
            requests.extend(request(&expire));
        }
        conn.send_raw(&requests);
        for _ in 0..2000 {
            let reply = conn.read();
            assert!(!failed(&reply), "{reply:?}");
        }
    }
    for batch in 0..32 {
        conn.send_raw(&with_keys("DEL", batch));
        assert_eq!(conn.read(), Value::Int(1000));
    }
    wait_for("the memory of 32,000 hashes", || {
        field(&mut conn, "allocator_allocated") < before + (3 << 19)
    });
}

/// Previously, the node kept 50 bytes for each missing key that a client had tracked, as long as others tracked keys.
#[test]
fn tracked_keys_leave_no_memory_in_use() {
    let node = Server::node(&[]);
    let mut conn = node.conn();
    let id = conn.cmd("CLIENT ID").int();
    let track = || {
        let mut reader = node.conn();
        let tracks = reader.cmd(&format!("CLIENT TRACKING ON REDIRECT {id}"));
        assert_eq!(tracks, Value::Simple("OK".into()));
        reader
    };
    let (_other, mut reader) = (track(), track());
    // The figures of the allocator are refreshed every 100 ms.
    std::thread::sleep(std::time::Duration::from_millis(150));
    let before = field(&mut conn, "allocator_allocated");
    for batch in 0..64 {
        reader.send_raw(&with_keys("MGET", batch));
        reader.read();
    }
    assert_eq!(field(&mut conn, "tracking_total_keys"), 64_000);
    drop(reader);
    wait_for("the memory of 64,000 tracked keys", || {
        field(&mut conn, "tracking_total_keys") == 0
            && field(&mut conn, "allocator_allocated") < before + (3 << 19)
    });
}

/// Previously, their names could take several times the limit, so that all keys were evicted.
#[test]
fn tracked_keys_that_do_not_exist_leave_room_for_others() {
    let node = Server::node(&["--maxmemory", "16mb"]);
    let (mut conn, mut reader) = (node.conn(), node.conn3());
    reader.cmd("CLIENT TRACKING ON");
    let (mut misses, mut invalidations) = (0, 0);
    for number in 1..=6000 {
        reader.send(&format!("GET {number:04000}"));
        while misses < number {
            match reader.read() {
                Value::Push(_) => invalidations += 1,
                _ => misses += 1,
            }
        }
    }
    wait_for("names are dropped", || field(&mut conn, "used_memory") < 8 << 20);
    assert!(invalidations > 0 || matches!(reader.read(), Value::Push(_)));
}
