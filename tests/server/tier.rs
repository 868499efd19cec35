//! With `maxdisk`, a server keeps many times the keys that fit into its memory.

mod faults;
mod mixture;
mod promises;
mod room;

use super::types::{info, run};
use super::*;
use crate::util::{free_addr, http, request};
use std::ops::Range;
use std::path::Path;

const VALUE_BYTES: usize = 4096;
const FLAGS: &str = "--maxmemory 4mb --maxdisk 200mb";
/// The default policy keeps collections, documents and changed strings in memory.
const ALL_KEYS: &str = "--maxmemory-policy allkeys-lru";
const LIMIT: u64 = 4 << 20;
/// Ten times the keys that fit into that memory.
const KEYS: usize = 10_000;

/// Returns the value of a key in one of its versions. It does not compress.
fn value(number: usize, version: u64) -> Vec<u8> {
    let mut bytes = vec![0; VALUE_BYTES];
    fastrand::Rng::with_seed(number as u64 ^ version << 32).fill(&mut bytes);
    bytes
}

/// Sends a request for each number, in pipelines, and returns the replies.
fn pipe(conn: &mut Conn, numbers: Range<usize>, encode: impl Fn(usize) -> Vec<u8>) -> Vec<Value> {
    let mut replies = Vec::new();
    for some in Vec::from_iter(numbers).chunks(100) {
        conn.send_raw(&Vec::from_iter(some.iter().flat_map(|&number| encode(number))));
        replies.extend(some.iter().map(|_| conn.read()));
    }
    replies
}

#[track_caller]
fn write(conn: &mut Conn, prefix: &str, numbers: Range<usize>, version: u64) {
    let set = |it| request(&[b"SET", format!("{prefix}{it}").as_bytes(), &value(it, version)]);
    assert_eq!(pipe(conn, numbers, set).iter().find(|reply| **reply != ok()), None);
}

/// Returns how many of the keys exist. Each of those must have this version.
#[track_caller]
fn found(conn: &mut Conn, prefix: &str, numbers: Range<usize>, version: u64) -> usize {
    let get = |it| request(&[b"GET", format!("{prefix}{it}").as_bytes()]);
    let mut count = 0;
    for (number, reply) in numbers.clone().zip(pipe(conn, numbers, get)) {
        let is_right = reply == Value::Bulk(value(number, version));
        assert!(is_right || reply == Value::Null, "{prefix}{number}: {:.80}", reply.text());
        count += usize::from(is_right);
    }
    count
}

/// Returns the replies to the commands of a transaction.
#[track_caller]
fn transaction(conn: &mut Conn, lines: impl Iterator<Item = String>) -> Vec<Value> {
    queue(conn, lines);
    run(conn, "EXEC").items().to_vec()
}

fn queue(conn: &mut Conn, lines: impl Iterator<Item = String>) {
    let lines = Vec::from_iter(lines);
    run(conn, "MULTI");
    pipe(conn, 0..lines.len(), |at| format!("{}\r\n", lines[at]).into_bytes());
}

fn stats(conn: &mut Conn) -> Json {
    serde_json::from_str::<Json>(&conn.cmd("LARDER STATS JSON disk").text()).unwrap()["disk"].take()
}

fn figure(conn: &mut Conn, name: &str) -> u64 {
    stats(conn)[name].as_u64().expect(name)
}

fn reads(conn: &mut Conn) -> u64 {
    let buckets = stats(conn)["latency"]["histogram"].take();
    buckets.as_array().unwrap().iter().map(|bucket| bucket[1].as_u64().unwrap()).sum()
}

/// Returns the files of the tier below a directory.
fn segments(path: &Path) -> Vec<PathBuf> {
    let inner =
        fs::read_dir(path).into_iter().flatten().flatten().flat_map(|it| segments(&it.path()));
    inner.chain(path.extension().filter(|it| *it == "cold").map(|_| path.to_owned())).collect()
}

fn file_bytes(path: &Path) -> u64 {
    segments(path).iter().map(|it| it.metadata().map_or(0, |about| about.len())).sum()
}

#[test]
fn a_server_holds_twenty_times_its_memory_and_says_so() {
    let (site, page) = (Site::on_disk(), free_addr());
    let server = site.alone(&format!("--dir d {FLAGS} --metrics {page}"));
    let (conn, keys) = (&mut server.conn(), 2 * KEYS);
    write(conn, "key:", 0..keys, 0);
    assert_eq!(found(conn, "key:", 0..keys, 0), keys);
    assert!(info(conn, "used_memory") <= LIMIT && info(conn, "evicted_keys") == 0);
    let disk = stats(conn);
    assert!(
        disk["values"].as_u64() > Some(keys as u64 - 1000)
            && disk["hits"].as_u64() > Some(KEYS as u64),
        "{disk}"
    );
    assert!(
        disk["blocking_reads"] == 0 && disk["problem"] == "" && disk["suggested_bytes"] == 0,
        "{disk}"
    );
    assert!(server.stdout.iter().any(|line| line.starts_with("Disk for cold values: 200mb in")));
    assert_eq!(info(conn, "disk_file_bytes"), file_bytes(&site.path("d")));

    // A value that is in demand returns to memory.
    wait_for("hits from memory", || {
        let before = reads(conn);
        found(conn, "key:", 0..50, 0) == 50 && reads(conn) == before
    });

    let text = site.run(&format!("stats {}", server.addr)).out.replace('\n', " ");
    assert!(text.contains("values are on disk") && text.contains("came from memory"), "{text}");
    let metrics = http::get(&page, "/metrics/server").body;
    for name in ["hits_total", "files_bytes", "written_bytes_total", "read_duration_seconds_count"]
    {
        let line = metrics.lines().find(|line| line.starts_with(&format!("larder_disk_{name}")));
        assert!(line.is_some_and(|line| !line.ends_with(" 0")), "{name}: {line:?}");
    }
    assert_no_warning(&server);
    run(conn, "FLUSHALL");
    wait_for("the files are deleted", || file_bytes(&site.path("d")) == 0);
}

#[test]
fn only_commands_that_need_a_value_read_it() {
    let site = Site::on_disk();
    let server =
        site.alone(&format!("--disk-dir other --maxdisk 64mb --disk-at-once yes {ALL_KEYS}"));
    let conn = &mut server.conn();
    let without = [
        "EXISTS k0",
        "TYPE k0",
        "TTL k0",
        "EXPIRE k0 100",
        "PERSIST k0",
        "STRLEN k0",
        "TOUCH k0",
        "OBJECT IDLETIME k0",
        "MEMORY USAGE k0",
        "SET k0 x NX",
        "SETNX k0 x",
        "SCAN 0 TYPE string",
        "KEYS *",
        "RANDOMKEY",
        "DEL k1",
        "UNLINK k2",
        "SET k3 x",
        "SETEX k4 100 x",
        "MSET k5 x k6 x",
        "SET k7 x XX KEEPTTL",
        "EVAL \"return redis.call('exists', KEYS[1]) + redis.call('del', KEYS[2])\" 2 k0 k8",
    ];
    write(conn, "k", 0..9, 0);
    without.iter().for_each(|line| drop(run(conn, line)));
    write(conn, "k", 0..9, 0);
    transaction(conn, without.into_iter().map(str::to_owned));
    assert_eq!(reads(conn), 0);
    assert!(!segments(&site.path("other")).is_empty());

    let with = [
        ("SET string abc", "GET string"),
        ("HSET hash f abc", "HGET hash f"),
        ("RPUSH list abc", "LINDEX list 0"),
        ("SADD set abc", "SRANDMEMBER set"),
        ("ZADD sorted 1 abc", "ZRANDMEMBER sorted"),
        ("JSON.SET document $ '{\"f\":\"abc\"}'", "JSON.GET document .f"),
    ];
    for (count, (create, read)) in (1..).zip(with) {
        run(conn, create);
        assert_eq!(run(conn, read).text().trim_matches('"'), "abc");
        wait_for(read, || reads(conn) == count);
    }
    assert_eq!(figure(conn, "blocking_reads"), 0);
    // From its second run on, a script finds those of its keys read that it has needed before. Each run gets new keys, since
    // a shard keeps the value that it has read last for a moment.
    let script = "EVAL \"redis.call('touch', KEYS[1]) return redis.call('get', KEYS[2])\" 2";
    for count in 1..=3 {
        let before = reads(conn);
        run(conn, &format!("MSET touched{count} abc read{count} abc"));
        assert_eq!(run(conn, &format!("{script} touched{count} read{count}")).text(), "abc");
        wait_for(script, || reads(conn) > before);
        assert!(figure(conn, "blocking_reads") <= 1 && reads(conn) == before + 1);
    }
    // A key that a script has not declared is read all the same.
    assert_eq!(run(conn, "EVAL \"return redis.call('get', 'string')\" 0").text(), "abc");
}

#[test]
fn waiting_clients_hold_a_bounded_number_of_values() {
    let site = Site::on_disk();
    let server = site.alone("--dir d --maxmemory 16mb --maxdisk 400mb --disk-at-once yes");
    let (conn, large) = (&mut server.conn(), &mut vec![0; 1 << 20]);
    fastrand::fill(large);
    pipe(conn, 0..120, |it| request(&[b"SET", format!("k{it}").as_bytes(), large]));
    wait_for("the disk", || info(conn, "disk_values") == 120);
    let mut clients = Vec::from_iter((0..30).map(|_| server.conn()));
    for (number, client) in (0..).zip(&mut clients) {
        let mut lines =
            Vec::from_iter((0..4).map(|it| format!("GETRANGE k{} 0 0", 4 * number + it)));
        lines.insert(1, "BLPOP queue 0".to_owned());
        client.send_all(&lines);
        assert_eq!(client.read(), Value::Bulk(large[..1].to_vec()));
    }
    // Each client has read one value, and all of them together 16 MB more.
    assert!(reads(conn) <= 30 + 16, "{}", reads(conn));
    for _ in &clients {
        run(conn, "RPUSH queue job");
    }
    for client in &mut clients {
        assert_eq!(client.read().items()[1].text(), "job");
        (0..3).for_each(|_| assert_eq!(client.read(), Value::Bulk(large[..1].to_vec())));
    }
}

#[test]
fn files_level_off_under_overwrites_deletions_and_expiries() {
    const MAXDISK: u64 = 24 << 20;
    let site = Site::on_disk();
    let server = site.alone("--dir d --maxmemory 4mb --maxdisk 24mb");
    let (conn, random) = (&mut server.conn(), &mut fastrand::Rng::with_seed(1));
    let mut versions = vec![0; 6000];
    for round in 1..=600 {
        let changes =
            Vec::from_iter((0..100).map(|_| (random.usize(..versions.len()), random.u8(..10))));
        pipe(conn, 0..changes.len(), |at| {
            let (number, kind) = changes[at];
            let key = format!("key:{number}");
            match kind {
                0 => request(&[b"DEL", key.as_bytes()]),
                1 => request(&[b"PSETEX", key.as_bytes(), b"700", &value(number, round)]),
                _ => request(&[b"SET", key.as_bytes(), &value(number, round)]),
            }
        });
        changes.iter().for_each(|&(number, _)| versions[number] = round);
        assert!(file_bytes(&site.path("d")) <= MAXDISK, "in round {round}");
    }
    let kept = (0..).zip(versions).map(|(at, version)| found(conn, "key:", at..at + 1, version));
    assert!(kept.sum::<usize>() > 4000);
    let disk = stats(conn);
    let [spilled, written] =
        ["spilled_bytes", "written_bytes"].map(|it| disk[it].as_u64().unwrap());
    assert!(
        spilled > 5 * MAXDISK && written < spilled * 5 / 2 && disk["unreadable"] == 0,
        "{disk}"
    );
}

#[test]
fn the_oldest_keys_are_evicted_when_disk_or_memory_is_full() {
    let site = Site::on_disk();
    let server = site.alone("--dir d --maxmemory 4mb --maxdisk 16mb");
    let conn = &mut server.conn();
    write(conn, "key:", 0..KEYS, 0);
    assert_eq!(found(conn, "key:", 0..KEYS / 2, 0), 0);
    assert_eq!(found(conn, "key:", KEYS - 2500..KEYS, 0), 2500);

    // Values that are too small for the disk fill the memory, and are evicted in their turn.
    let set = |it: usize| format!("SET small:{it} {it}\r\n").into_bytes();
    assert!(pipe(conn, 0..150_000, set).iter().all(|reply| *reply == ok()));
    assert!(info(conn, "used_memory") <= LIMIT && info(conn, "disk_values") < 100);
    assert_eq!(conn.cmd("EXISTS small:0 small:120000 small:149999").int(), 2);
    assert_no_warning(&server);
}

#[test]
fn the_drive_gets_no_more_than_its_daily_budget() {
    let site = Site::on_disk();
    let server = site.alone(&format!("--dir d {FLAGS} --disk-writes-per-day 10mb"));
    let conn = &mut server.conn();
    write(conn, "key:", 0..KEYS, 0);
    let disk = stats(conn);
    assert!(disk["written_bytes"].as_u64() < Some(12 << 20), "{disk}");
    assert!(disk["problem"].as_str().unwrap().contains("raise disk-writes-per-day"), "{disk}");
    assert!(info(conn, "used_memory") <= LIMIT && info(conn, "evicted_keys") > 6000);
    run(conn, "CONFIG SET disk-writes-per-day 1gb");
    write(conn, "key:", 0..KEYS, 1);
    assert!(found(conn, "key:", 0..KEYS, 1) > KEYS - 500);
}

#[test]
fn maxdisk_changes_at_run_time() {
    let site = Site::on_disk();
    let server = site.alone("--dir d --maxmemory 4mb");
    let conn = &mut server.conn();
    for _ in 0..8 {
        write(conn, "key:", 0..3000, 0);
        found(conn, "key:", 0..3000, 0);
    }
    assert!(
        !site.path("d/cold").exists() && figure(conn, "suggested_bytes") > 8 << 20,
        "{}",
        stats(conn)
    );

    run(conn, "CONFIG SET maxdisk 100mb");
    write(conn, "key:", 0..KEYS, 0);
    assert_eq!(conn.cmd("DBSIZE").int(), KEYS as i64);
    run(conn, "CONFIG SET maxdisk 20mb");
    wait_for("the files shrink", || file_bytes(&site.path("d")) <= 20 << 20);
    assert_eq!(found(conn, "key:", KEYS - 3000..KEYS, 0), 3000);

    // Without the disk, the values return as far as there is room.
    run(conn, "CONFIG SET maxmemory 40mb");
    let keys = conn.cmd("DBSIZE").int() as usize;
    run(conn, "CONFIG SET maxdisk 0");
    wait_for("the files are deleted", || file_bytes(&site.path("d")) == 0);
    assert_eq!(found(conn, "key:", 0..KEYS, 0), keys);
}

#[test]
fn values_that_must_not_be_evicted_are_in_memory() {
    let site = Site::on_disk();
    let flags = "--dir d --maxmemory 8mb --maxdisk 64mb --disk-at-once yes --noevict-prefixes job:";
    let server = site.alone(flags);
    let conn = &mut server.conn();
    ["job:", "late:", "key:"].iter().for_each(|prefix| write(conn, prefix, 0..100, 0));
    wait_for("the disk", || info(conn, "disk_values") == 200);
    run(conn, "RENAME key:0 job:100");
    assert_eq!(info(conn, "disk_values"), 199);
    run(conn, "CONFIG SET noevict-prefixes 'job: late:'");
    wait_for("the new rule", || info(conn, "disk_values") == 99);
    run(conn, "EXPIRE key:1 1000");
    run(conn, "EXPIRE key:2 1000");
    run(conn, "CONFIG SET maxmemory-policy volatile-lru");
    wait_for("the new policy", || info(conn, "disk_values") == 2);
    run(conn, "PERSIST key:1");
    assert_eq!(info(conn, "disk_values"), 1);
    run(conn, "CONFIG SET maxmemory-policy noeviction");
    wait_for("the last value", || info(conn, "disk_values") == 0);
    assert!(stats(conn)["problem"].as_str().unwrap().contains("has no effect"));
    assert_eq!(
        ["job:", "late:", "key:"].map(|prefix| found(conn, prefix, 0..100, 0)),
        [100, 100, 99]
    );
}

#[test]
fn mistakes_are_explained() {
    let site = Site::on_disk();
    let start = |flags: &str| site.run(&format!("server --bind @2 --port {PORT} {flags}"));
    fs::write(site.path("file"), "").unwrap();
    let server = site.alone(r#"--save "" --disk-dir taken --maxdisk 1gb"#);
    for (flags, advice) in [
        (r#"--maxdisk 1gb --save """#, "--dir or --disk-dir"),
        ("--dir d --maxdisk 100", "16mb"),
        ("--disk-dir file --maxdisk 1gb", "cannot keep cold values in"),
        ("--disk-dir taken --maxdisk 1gb", "its own --disk-dir"),
    ] {
        let refused = start(flags);
        assert!(refused.code != Some(0) && refused.err.contains(advice), "{flags}: {refused:?}");
    }
    drop(server);
    let memory = tempfile::tempdir_in("/dev/shm").unwrap();
    let in_memory = format!("--dir d --disk-dir {}", memory.path().display());
    let refused = start(&format!("{in_memory} --maxdisk 1gb"));
    assert!(refused.code == Some(2) && refused.err.contains("is in memory"), "{refused:?}");
    let refused = site.alone(&in_memory).conn().cmd("CONFIG SET maxdisk 1gb").text();
    assert!(refused.contains("give a --disk-dir on a disk"), "{refused}");
    let refused = site.alone(r#"--save """#).conn().cmd("CONFIG SET maxdisk 1gb").text();
    assert!(refused.contains("without --dir or --disk-dir"), "{refused}");
}
