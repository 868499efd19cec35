//! The default policy evicts only keys with a TTL and plain strings.

use super::exempt::{is_oom, overwrite};
use super::types::{info, run};
use super::*;

/// Each command leaves a key that no application could compute again.
const LASTING: [&str; 15] = [
    "RPUSH # a b",
    "HSET # f v",
    "SADD # m",
    "ZADD # 1 m",
    "XADD # * f v",
    "JSON.SET # $ {}",
    "BF.ADD # m",
    "INCR #",
    "INCRBYFLOAT # 0.5",
    "SETBIT # 9 1",
    "SETBIT # 90000 1",
    "PFADD # m",
    "APPEND # text",
    "INCR #:source; COPY #:source #",
    "SET # 5; DECR #; EXPIRE # 9000; PERSIST #",
];
const CACHED: [&str; 6] = [
    "SET # 5",
    "INCR #; SET # 7",
    "HSET # f v; SET # text",
    "SETBIT # 90000 1; EXPIRE # 9000",
    "RPUSH # a; EXPIRE # 9000",
    "SET # text EX 9000; PERSIST #",
];
/// So many keys are written by each command, so that all nodes get some.
const EACH: usize = 8;

fn names(prefix: &str, count: usize) -> Vec<String> {
    (0..count * EACH).map(|number| format!("{prefix}:{number}")).collect()
}

fn write(conn: &mut Conn, prefix: &str, lines: &[&str]) {
    for (name, line) in names(prefix, lines.len()).iter().zip(lines.iter().cycle()) {
        line.split("; ").for_each(|line| drop(run(conn, &line.replace('#', name))));
    }
}

/// Overwrites the cache, and checks that exactly the lasting keys with this prefix are left.
#[track_caller]
fn assert_only_lasting(conn: &mut Conn, prefix: &str, megabytes: usize) {
    write(conn, "cached", &CACHED);
    // The order of eviction across shards is exact only to a second.
    std::thread::sleep(Duration::from_millis(1100));
    overwrite(conn, megabytes);
    for (name, line) in names(prefix, LASTING.len()).iter().zip(LASTING.iter().cycle()) {
        assert_eq!(conn.cmd(&format!("EXISTS {name}")).int(), 1, "{name} of {line} is evicted");
    }
    for (name, line) in names("cached", CACHED.len()).iter().zip(CACHED.iter().cycle()) {
        assert_eq!(conn.cmd(&format!("EXISTS {name}")).int(), 0, "{name} of {line} is kept");
    }
}

#[test]
fn they_outlast_a_cache_a_restart_and_a_restore() {
    for flags in ["--maxmemory 2mb", "--maxmemory 2mb --appendonly yes"] {
        let site = Site::new();
        let server = site.alone(flags);
        assert!(server.conn().cmd("INFO memory").text().contains("\nmaxmemory_policy:volatile-"));
        write(&mut server.conn(), "kept", &LASTING);
        assert_only_lasting(&mut server.conn(), "kept", 10);
        run(&mut server.conn(), "BGSAVE");
        site.run(&format!("backup all.backup {}", server.addr)).ok();
        stop(server);
        let server = site.alone(flags);
        assert_only_lasting(&mut server.conn(), "kept", 6);
        stop(server);

        let server = site.alone("--dir other --maxmemory 3mb");
        site.run(&format!("restore all.backup {}", server.addr)).ok();
        assert_only_lasting(&mut server.conn(), "kept", 9);
    }
}

#[test]
fn three_servers_keep_them_through_renames_a_failover_and_a_join() {
    let site = Site::new();
    let [first, _second, third] = site.three("--maxmemory 2mb");
    let conn = &mut first.conn();
    write(conn, "old", &LASTING);
    for name in names("old", LASTING.len()) {
        run(conn, &format!("RENAME {name} {}", name.replace("old", "kept")));
    }
    assert_only_lasting(conn, "kept", 18);
    drop(third);
    wait_for("the failover", || matches!(conn.cmd("DBSIZE"), Value::Int(_)));
    assert_only_lasting(conn, "kept", 18);
    let _others = [3, 4].map(|number| site.machine(number, "--maxmemory 2mb").ready());
    site.wait_even(&[1, 2, 3, 4]);
    assert_only_lasting(conn, "kept", 24);
}

/// A standby gets the same records as the log, and may have evicted the key before.
#[test]
fn a_key_that_becomes_exempt_is_recorded_whole() {
    let site = Site::new();
    let server = site.alone("--dir d --appendonly yes --compression no");
    let conn = &mut server.conn();
    for (name, before, change) in [
        ("list", "RPUSH # <#>; EXPIRE # 9000", "PERSIST #"),
        ("text", "SET # <#>", "APPEND # more"),
    ] {
        let (value, line) = (format!("<{name}>"), |line: &str| line.replace('#', name));
        let copies = || {
            let log = fs::read(site.path("d/node-1/append.log")).unwrap();
            memchr::memmem::find_iter(&log, &value).count()
        };
        before.split("; ").for_each(|it| drop(run(conn, &line(it))));
        for expected in [2, 2] {
            run(conn, &line(change));
            assert_eq!(copies(), expected, "{name}");
        }
    }
}

#[test]
fn only_plain_strings_go_to_disk() {
    let site = Site::on_disk();
    let server = site.alone("--maxmemory 4mb --maxdisk 64mb");
    let conn = &mut server.conn();
    let value = random_bytes(900);
    for name in ["job", "session"] {
        assert_eq!(conn.args(&[b"HSET", name.as_bytes(), b"f", &value]).int(), 1);
    }
    run(conn, "EXPIRE session 9000");
    overwrite(conn, 12);
    run(conn, "PERSIST session");
    assert!(info(conn, "exempt_bytes") > 1800);
    run(conn, "CONFIG SET maxdisk 0");
    overwrite(conn, 12);
    for name in ["job", "session"] {
        assert_eq!(conn.cmd(&format!("HGET {name} f")), Value::Bulk(value.clone()));
    }
}

#[test]
fn at_their_ceiling_the_cache_and_keys_that_get_a_ttl_go_on() {
    let site = Site::new();
    let server = site.alone("--maxmemory 4mb --compression no");
    let conn = &mut server.conn();
    let push = format!("RPUSH jobs {}", "x".repeat(1000));
    let jobs = (0..5000).take_while(|_| !is_oom(&conn.cmd(&push))).count();
    assert!((3000..3700).contains(&jobs), "{jobs}");
    let in_multi = ["MULTI", "HSET job:1 f v", &push, "EXEC"].map(|line| conn.cmd(line));
    assert!(is_oom(&in_multi[3]) && conn.cmd("EXISTS job:1").int() == 0, "{in_multi:?}");
    for number in 0..3000 {
        for line in
            ["INCR rate:#", "EXPIRE rate:# 60", "HSET s:# a 1", "HSET s:# b 2", "EXPIRE s:# 60"]
        {
            run(conn, &line.replace('#', &number.to_string()));
        }
    }
    // Small keys that get no TTL have a bound too, which leaves room for the cache.
    let ids =
        (0..20_000).take_while(|number| !is_oom(&conn.cmd(&format!("INCR id:{number}")))).count();
    assert!((1000..20_000).contains(&ids), "{ids}");
    overwrite(conn, 8);
    assert_eq!(conn.cmd("LLEN jobs").int(), jobs as i64);
    assert_eq!(conn.cmd("DEL jobs").int(), 1);
    run(conn, &push);
}

#[test]
fn the_entries_of_an_index_count_towards_the_ceiling() {
    let site = Site::new();
    let server = site.alone("--maxmemory 4mb");
    let conn = &mut server.conn();
    run(conn, "FT.CREATE i PREFIX 1 doc: SCHEMA t TAG n NUMERIC");
    let add = |number| conn.cmd(&format!("HSET doc:{number} t tag{number} n {number}"));
    let stored = (0..100_000).map(add).take_while(|reply| !is_oom(reply)).count() as i64;
    assert!((2000..100_000).contains(&stored), "{stored}");
    overwrite(conn, 8);
    assert_eq!(run(conn, "FT.SEARCH i * LIMIT 0 0").items()[0].int(), stored);
}

#[test]
fn a_directory_of_an_earlier_release_keeps_its_policy() {
    let site = Site::new();
    stop(site.alone("--dir d"));
    for path in ["d/member/metadata.json", "d/member/node-1/metadata.json"].map(|it| site.path(it))
    {
        let text = fs::read_to_string(&path).unwrap();
        let earlier =
            text.replace(",\"has_safe_defaults\":true", "").replace("\"level\":5", "\"level\":4");
        assert_ne!(text, earlier);
        fs::write(path, earlier).unwrap();
    }
    let policy = |server: &Server| setting(&mut server.conn(), "maxmemory-policy");
    let change = "CONFIG SET maxmemory-policy volatile-strings-lru";
    let server = site.alone("--dir d --maxmemory-policy volatile-ttl");
    assert_eq!(policy(&server), "volatile-ttl");
    stop(server);
    let server = site.alone("--dir d");
    assert!(server.stdout.join("\n").contains("allkeys-lru"), "{:?}", server.stdout);
    assert!(server.conn().cmd(change).text().contains("larder cluster upgrade"));
    site.run(&format!("cluster upgrade {}", server.addr)).ok();
    assert_eq!(policy(&server), "allkeys-lru");
    run(&mut server.conn(), change);
    stop(server);
    assert_eq!(policy(&site.alone("--dir d")), "volatile-strings-lru");
}

#[test]
fn redis_server_evicts_nothing() {
    let mut site = Site::new();
    site.environment.push(("LARDER_AS_REDIS_SERVER", "yes".to_owned()));
    assert_eq!(setting(&mut site.alone("--dir image").conn(), "maxmemory-policy"), "noeviction");
    site.environment.clear();
    for name in ["redis-server", "valkey-server"] {
        std::os::unix::fs::symlink(crate::util::program(), site.path(name)).unwrap();
        site.program = site.path(name).display().to_string();
        for (flags, policy) in
            [("", "noeviction"), ("--maxmemory-policy allkeys-lfu", "allkeys-lfu")]
        {
            let server =
                site.launch(&format!("--bind @1 --port {PORT} {flags}"), site.addr(1)).ready();
            assert_eq!(setting(&mut server.conn(), "maxmemory-policy"), policy);
        }
    }
}
