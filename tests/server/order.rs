//! Three servers execute all commands in one order, which is also that of each connection.
//!
//! `LARDER_HISTORY_SECONDS=600 tests/run server::order` runs the histories for that long.

use super::types::info;
use super::{DEFAULT_TIMEOUTS, Site, Starting};
use crate::cluster::atomic::workload::{ALL, UNLOCKED, Way, Workload};
use crate::cluster::atomic::{counter, exec, pipeline};
use crate::cluster::load::{List, seed_and_seconds};
use crate::util::{Conn, Server, Value, ok, wait_for, wait_ok};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

/// So many keys are almost certainly on all machines.
const KEYS: usize = 30;

/// Returns a text for each number up to `count`, which stands for `@`.
fn for_each(count: usize, text: &str) -> String {
    (0..count).map(|at| text.replace('@', &at.to_string())).collect()
}

fn door(site: &Site, number: usize) -> List {
    Arc::new(Mutex::new(vec![site.addr(number)]))
}

/// Starts two clients at each of these machines.
fn start_clients(site: &Site, machines: &[usize], ways: &'static [Way], seed: u64) -> Workload {
    let place = |&at: &usize| (door(site, at), site.sides.get(at - 1).map(|side| side.door()));
    Workload::start(machines.repeat(2).iter().map(place).collect(), ways, seed)
}

#[track_caller]
fn check(site: &Site, load: Workload) {
    site.visit(1);
    if let Some((_, anomaly)) = load.finish(door(site, 1)).anomaly(&[]) {
        panic!("{anomaly}");
    }
}

fn sum(servers: &[Server], name: &str) -> u64 {
    servers.iter().map(|server| counter(&mut server.conn(), name)).sum()
}

/// A lost packet delays one link by 200 ms, while the others go on.
#[test]
#[ignore = "needs network namespaces: tests/run"]
fn while_packets_are_lost() {
    let (seed, seconds) = seed_and_seconds(3);
    let (site, mut random) = (Site::with_network(), fastrand::Rng::with_seed(seed));
    let _servers = site.three("--protected-mode no");
    for ways in [UNLOCKED, ALL] {
        let load = start_clients(&site, &[1, 2, 3], ways, seed);
        let end = Instant::now() + Duration::from_secs(seconds);
        while Instant::now() < end {
            load.advance(2);
            let from = random.usize(1..=3);
            let to = (from + random.usize(..2)) % 3 + 1;
            site.set_dropped(from, to, true);
            site.set_dropped(from, to, false);
        }
        check(&site, load);
    }
}

/// Each primary has a standby in sync when its machine fails, so nothing may be lost.
#[test]
fn while_machines_fail() {
    let (seed, seconds) = seed_and_seconds(0);
    let (site, mut random) = (Site::new(), fastrand::Rng::with_seed(seed));
    let flags = "--appendonly yes";
    let mut servers = site.three(flags);
    let load = start_clients(&site, &[1, 2, 3], UNLOCKED, seed);
    let end = Instant::now() + Duration::from_secs(seconds);
    for round in (0..).take_while(|&round| round < 2 || Instant::now() < end) {
        load.advance(20);
        let number = random.usize(1..=3);
        let failed = &mut servers[number - 1];
        if round % 2 == 1 {
            // What is on its way to a frozen machine stays undecided.
            failed.freeze();
            sleep(Duration::from_millis(random.u64(..500)));
        }
        failed.kill();
        let before = load.commits();
        let is_served = |at: usize| at % 3 + 1 == number || load.commits()[at] > before[at] + 5;
        wait_for("the other machines serve", || (0..before.len()).all(is_served));
        *failed = Starting::ready(site.machine(number, flags));
        site.wait_even(&[1, 2, 3]);
    }
    check(&site, load);
}

#[test]
fn racing_msets_leave_no_mix_and_none_is_read_in_part() {
    let site = Site::new();
    let servers = site.three("");
    let (mget, locked) = (format!("MGET{}", for_each(KEYS, " k@")), "transaction_conflicts");
    scope(|scope| {
        for (number, mut conn) in servers.iter().map(Server::conn).enumerate() {
            let mget = &mget;
            scope.spawn(move || {
                for round in 0..200 {
                    let pairs = for_each(KEYS, &format!(" k@ {number}.{round}"));
                    assert_eq!(conn.cmd(&format!("MSET{pairs}")), ok());
                    let values = conn.cmd(mget);
                    assert!(values.items().iter().all(|it| *it == values.items()[0]), "{values:?}");
                }
            });
        }
    });
    // With locks, nearly each of these would have had a conflict.
    assert!(sum(&servers, locked) < 200, "{}", sum(&servers, locked));
    assert!(sum(&servers, "repeated_reads") > 0);
}

#[test]
fn a_job_never_arrives_before_its_data() {
    let site = Site::new();
    let servers = site.three("");
    let (mut producer, mut consumer, mut reader) =
        (servers[0].conn(), servers[1].conn(), servers[2].conn());
    let count = 3000;
    scope(|scope| {
        scope.spawn(|| {
            for round in 0..count / KEYS {
                let group = format!("SET data@ {round};SET ready@ {round};RPUSH jobs @:{round};");
                pipeline(&mut producer, &for_each(KEYS, &group));
            }
        });
        scope.spawn(|| {
            for _ in 0..count / KEYS {
                let values = pipeline(&mut reader, &for_each(KEYS, "GET ready@;GET data@;"));
                assert!(
                    values.as_chunks().0.iter().all(|[ready, data]| round(ready) <= round(data))
                );
            }
        });
        for _ in 0..count {
            let job = consumer.cmd("BLPOP jobs 0").items()[1].text();
            let (at, written) = job.split_once(':').unwrap();
            assert!(round(&consumer.cmd(&format!("GET data{at}"))) >= written.parse().ok());
        }
    });

    fn round(value: &Value) -> Option<usize> {
        (*value != Value::Null).then(|| value.text().parse().unwrap())
    }
}

#[test]
fn reads_of_several_nodes_need_no_transaction() {
    let site = Site::new();
    let servers = site.three("");
    let mut conn = servers[0].conn();
    pipeline(&mut conn, &for_each(400, "HSET h@ f @;SET s@ @;"));
    let numbers = |values: &[Value]| Vec::from_iter(values.iter().map(Value::text));
    let expected = Vec::from_iter((0..400).map(|at| at.to_string()));
    let reads: [&dyn Fn(&mut Conn); 4] = [
        &|conn| {
            assert_eq!(
                numbers(conn.cmd(&format!("MGET{}", for_each(400, " s@"))).items()),
                expected
            )
        },
        &|conn| assert_eq!(conn.cmd(&format!("EXISTS{}", for_each(400, " s@ x@"))).int(), 400),
        &|conn| assert_eq!(numbers(&pipeline(conn, &for_each(400, "GET s@;"))), expected),
        &|conn| {
            let lines = for_each(400, "HGET h@ f;");
            assert_eq!(numbers(exec(conn, lines.trim_end_matches(';')).items()), expected);
        },
    ];
    for read in reads {
        let counts =
            |conn: &mut Conn| ["transaction_batches", "checked_reads"].map(|it| counter(conn, it));
        // At first, the keys have just changed.
        wait_for("a read without a transaction", || {
            let [batches, checked] = counts(&mut conn);
            read(&mut conn);
            let after = counts(&mut conn);
            after[0] == batches && after[1] > checked
        });
    }
}

/// A read that is repeated must count once, or the hit ratio would be wrong.
#[test]
fn each_read_counts_once() {
    let site = Site::new();
    let servers = site.three("");
    let (mut writer, mut reader) = (servers[0].conn(), servers[1].conn());
    let (writes, reads) = (for_each(KEYS, "SET k@ v;"), for_each(KEYS, "GET k@;"));
    pipeline(&mut writer, &writes);
    let misses = info(&mut reader, "keyspace_misses");
    scope(|scope| {
        scope.spawn(|| (0..200).for_each(|_| drop(pipeline(&mut writer, &writes))));
        (0..200).for_each(|_| drop(pipeline(&mut reader, &reads)));
    });
    assert!(counter(&mut reader, "repeated_reads") > 0);
    // A standby reports its reads a moment later.
    let hits = wait_ok(|| {
        let hits = info(&mut reader, "keyspace_hits");
        (hits >= 200 * KEYS as u64).then_some(hits).ok_or(format!("{hits} hits"))
    });
    sleep(Duration::from_millis(200));
    assert_eq!([hits, info(&mut reader, "keyspace_hits")], [200 * KEYS as u64; 2]);
    assert_eq!(info(&mut reader, "keyspace_misses"), misses);
    let (text, line) =
        (reader.cmd("INFO everything").text(), format!("cmdstat_get:calls={},", 200 * KEYS));
    assert!(text.contains(&line), "no {line} in {text}");
}

/// The batches give up waiting for the slow server, and take locks.
#[test]
fn each_read_counts_once_while_a_server_is_slow() {
    let site = Site::new();
    let servers = site.three("--replicas 0 --workers 1");
    let (leader, is_done) = (site.leader(), AtomicBool::new(false));
    let (door, slow) = (&servers[leader - 1], &servers[leader % 3]);
    let (writes, reads) = (for_each(KEYS, "SET k@ v;"), for_each(KEYS, "GET k@;"));
    let repeat = |lines: &str| {
        let (mut conn, mut rounds) = (door.conn(), 0);
        while !is_done.load(Relaxed) {
            assert!(!pipeline(&mut conn, lines).iter().any(|it| matches!(it, Value::Error(_))));
            rounds += 1;
        }
        rounds
    };
    pipeline(&mut door.conn(), &writes);
    let count = scope(|scope| {
        scope.spawn(|| repeat(&writes));
        let readers = [(); 2].map(|()| scope.spawn(|| repeat(&reads)));
        for _ in 0..5 {
            sleep(Duration::from_millis(300));
            slow.freeze();
            sleep(Duration::from_millis(350));
            slow.thaw();
        }
        is_done.store(true, Relaxed);
        KEYS * readers.map(|it| it.join().unwrap()).iter().sum::<usize>()
    });
    assert_eq!(info(&mut door.conn(), "keyspace_hits"), count as u64);
}

#[test]
fn a_tracking_client_is_told_of_all_keys_of_its_pipelines() {
    let site = Site::new();
    let servers = site.three("");
    let (mut cached, mut writer) = (servers[0].conn3(), servers[1].conn());
    assert_eq!(cached.cmd("CLIENT TRACKING ON NOLOOP"), ok());
    let mget = format!("MGET{};", for_each(KEYS, " k@"));
    for reads in [for_each(KEYS, "GET k@;"), for_each(KEYS, "SET own@ v;GET own@;GET k@;"), mget] {
        let replies = pipeline(&mut cached, &reads);
        assert!(
            !replies.iter().any(|it| matches!(it, Value::Push(_) | Value::Error(_))),
            "{replies:?}"
        );
        pipeline(&mut writer, &for_each(KEYS, "SET k@ v;"));
        let mut stale = Vec::new();
        while stale.len() < KEYS {
            stale.extend(cached.read().items()[1].items().iter().map(Value::text));
        }
        stale.sort_by_key(|key| key[1..].parse::<usize>().unwrap());
        assert_eq!(stale.concat(), for_each(KEYS, "k@"));
    }
}

/// As in Redis, each command of a pipeline is refused on its own, and an MSET whole or not at all.
#[test]
fn a_full_cache_refuses_only_what_needs_room() {
    let site = Site::new();
    let servers = site.three("--maxmemory 30mb --maxmemory-policy noeviction --compression no");
    let (mut conn, value) = (servers[0].conn(), "v".repeat(20_000));
    let is_refused = |reply: &Value| matches!(reply, Value::Error(text) if text.starts_with("OOM"));
    let mut stored = 0;
    for round in 0.. {
        let group = format!("SET k{round}.@ {value};EXISTS k{round}.@;");
        let replies = pipeline(&mut conn, &for_each(KEYS, &group));
        let before = stored;
        for [set, exists] in replies.as_chunks().0 {
            assert!(*set == ok() || is_refused(set), "{set:?}");
            assert_eq!(exists.int(), i64::from(*set == ok()));
            stored += exists.int();
        }
        if stored == before {
            break;
        }
    }
    assert!(is_refused(&conn.cmd(&format!("MSET{}", for_each(KEYS, &format!(" m@ {value}"))))));
    assert_eq!(conn.cmd("DBSIZE").int(), stored);
    assert_eq!(conn.cmd(&format!("DEL{}", for_each(KEYS, " k0.@"))).int(), KEYS as i64);
}

/// The frozen server has batches with the keys of the other machines on their way.
#[test]
fn a_silent_machine_stalls_others_no_longer_than_its_failover() {
    let site = Site::new();
    let servers = site.three(DEFAULT_TIMEOUTS);
    let writes = for_each(KEYS, "INCR k@;");
    let mut conns = servers.each_ref().map(Server::conn);
    let [one, other, frozen] = &mut conns;
    frozen.send_raw(writes.repeat(2000).replace(';', "\r\n").as_bytes());
    frozen.read();
    servers[2].freeze();
    let began = Instant::now();
    scope(|scope| {
        let batch = scope.spawn(|| {
            let replies = pipeline(one, &writes);
            assert!(replies.iter().all(|it| it.int() > 0), "{replies:?}");
            began.elapsed()
        });
        // Some of these keys are on the frozen machine, so this takes as long as its failover.
        (0..KEYS).for_each(|at| assert_eq!(other.cmd(&format!("SET unused{at} 1")), ok()));
        let (failover, stall) = (began.elapsed(), batch.join().unwrap());
        assert!(stall < failover + Duration::from_secs(1), "{stall:?} after {failover:?}");
    });
}

#[test]
fn a_request_that_stays_incomplete_holds_up_no_earlier_one() {
    let site = Site::new();
    let servers = site.three("");
    let mut conn = servers[0].conn();
    conn.send_raw(format!("{}*2\r\n$3\r\nGET\r\n", for_each(KEYS, "SET k@ v\r\n")).as_bytes());
    (0..KEYS).for_each(|_| assert_eq!(conn.read(), ok()));
    conn.send_raw(b"$2\r\nk0\r\n");
    assert_eq!(conn.read().text(), "v");

    conn.send_raw(format!("{}MULTI\r\n", for_each(KEYS, "SET k@ w\r\n")).as_bytes());
    (0..=KEYS).for_each(|_| assert_eq!(conn.read(), ok()));
}
