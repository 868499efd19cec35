//! A server reads at the standbys of its own machine. `fresh_reads.rs` shows that no such read is stale.

use super::types::{info, run};
use super::*;
use crate::cluster::atomic::{exec, pipeline};
use std::time::Instant;

const KEYS: usize = 3000;

/// Returns how many reads a server has had, how many have stayed on its machine, and how many standbys have answered.
pub(super) fn places(conn: &mut Conn) -> [u64; 3] {
    places_in(&conn.cmd("INFO larder").text())
}

/// Does the same for a reply to `INFO larder`.
pub(super) fn places_in(info: &str) -> [u64; 3] {
    ["read_commands:", "local_reads:", "standby_reads:"]
        .map(|name| info.lines().find_map(|line| line.strip_prefix(name)).unwrap().parse().unwrap())
}

/// Returns by how much [`places`] grow during some work.
fn places_of(conn: &mut Conn, work: impl FnOnce(&mut Conn)) -> [u64; 3] {
    let before = places(conn);
    work(conn);
    let after = places(conn);
    [0, 1, 2].map(|at| after[at] - before[at])
}

/// Reads until all standbys of a server have read leases.
fn wait_for_leases(conn: &mut Conn, standbys: u64) {
    wait_for("read leases", || {
        let read =
            |conn: &mut Conn| (0..60).for_each(|at| drop(conn.cmd(&format!("TYPE none:{at}"))));
        places_of(conn, read)[2] > 14 * standbys && places_of(conn, read)[1] >= 30 * standbys
    });
}

fn some_keys(count: usize) -> Vec<usize> {
    Vec::from_iter((0..count).map(|_| fastrand::usize(..KEYS)))
}

fn names(keys: &[usize]) -> String {
    keys.iter().map(|key| format!(" key:{key}")).collect()
}

#[track_caller]
fn assert_values(values: &[Value], keys: &[usize]) {
    let expected = keys.iter().map(|key| Value::Bulk(key.to_string().into()));
    assert_eq!(values, Vec::from_iter(expected));
}

/// Reads some keys in one way.
fn read(conn: &mut Conn, way: &str) {
    let keys = some_keys(if way == "GET" || way == "script" { 1 } else { 10 });
    let gets = String::from_iter(keys.iter().map(|key| format!("GET key:{key};")));
    let values = match way {
        "GET" | "pipeline" => pipeline(conn, &gets),
        "MGET" => conn.cmd(&format!("MGET{}", names(&keys))).items().to_vec(),
        "MULTI" => exec(conn, gets.trim_end_matches(';')).items().to_vec(),
        _ => {
            let script = "local r = {} for i, key in ipairs(KEYS) do r[i] = redis.call('GET', key) end return r";
            conn.cmd(&format!("EVAL_RO \"{script}\" {}{}", keys.len(), names(&keys)))
                .items()
                .to_vec()
        }
    };
    assert_values(&values, &keys);
}

#[test]
fn most_reads_stay_on_their_machine() {
    let all = ["GET", "script", "MGET", "MULTI", "pipeline", "script of ten keys"];
    for (standbys, ways, percent) in [(1, &all[..2], 60), (2, &all[..], 90)] {
        let site = Site::new();
        // A colocation rule would put all keys on one node.
        let flags = format!("--replicas {standbys} --colocate-auto no");
        let mut conns = site.three(&flags).map(|it| (it.conn(), it));
        store(&mut conns[0].0, KEYS);
        for (at, way) in (0..3).flat_map(|at| ways.iter().map(move |way| (at, way))) {
            let mut writer = conns[(at + 1) % 3].1.conn();
            let conn = &mut conns[at].0;
            // On a busy machine, a lease may come too late.
            wait_ok(|| {
                let [reads, local, _] = places_of(conn, |conn| {
                    for count in 0..1000 {
                        read(conn, way);
                        if count % 100 == 0 {
                            let key = fastrand::usize(..KEYS);
                            assert_eq!(writer.cmd(&format!("SET key:{key} {key}")), ok());
                        }
                    }
                });
                let is_enough = reads >= 1000 && local <= reads && local * 100 >= reads * percent;
                is_enough
                    .then_some(())
                    .ok_or(format!("{way}, {standbys} standbys: {local} of {reads}"))
            });
        }
    }
}

#[test]
fn standbys_answer_as_a_lone_server_does() {
    let (site, lone) = (Site::new(), Server::lone(&[]));
    let servers = site.three("--replicas 2 --colocate-auto no");
    let writes = "SET s@ text EX 100000;HSET h@ f 1 g 2;RPUSH l@ a b c;SADD set@ 1 2;ZADD z@ 1 a 2 b;XADD x@ 1-1 f v;\
        GEOADD g@ 13 38 here;BF.ADD b@ a;JSON.SET j@ $ [1,2];SETBIT bits@ 7 1;\
        PFADD p@ a @;SET t@ next;SADD other@ 2 @;ZADD y@ 5 b 6 c;XADD w@ 2-@ f w";
    let reads = "GET s@;GET none@;GET h@;STRLEN s@;GETRANGE s@ 1 2;EXISTS s@;TYPE l@;TTL h@;HGET h@ f;HMGET h@ f x;\
        HLEN h@;HGETALL h@;LRANGE l@ 0 -1;LPOS l@ b;SISMEMBER set@ 2;SCARD set@;ZRANGE z@ 0 -1 WITHSCORES;ZSCORE z@ b;\
        XRANGE x@ - +;XLEN x@;GEOPOS g@ here;BF.EXISTS b@ a;JSON.GET j@ $[1];BITCOUNT bits@;\
        XREAD COUNT 5 STREAMS x@ 0;XREAD STREAMS x@ $;SORT_RO l@ ALPHA DESC LIMIT 0 2;SORT_RO l@;\
        SINTER set@ other@;SINTERCARD 2 set@ none@;SDIFF set@ s@;ZUNION 2 z@ y@ WITHSCORES;ZINTER 3 z@ y@ z@;\
        LCS s@ t@;XREAD STREAMS x@ w@ none@ 0 0 0;MGET s@ t@ h@";
    let library = "#!lua name=lib\nredis.register_function{function_name = 'run', flags = {'no-writes'}, \
        callback = function(keys, words) redis.call('EXISTS', keys[1]) return redis.pcall(unpack(words)) end}";
    let script = "redis.call('EXISTS', KEYS[1]) return redis.pcall(unpack(ARGV))";

    let lines = |text: &str| {
        Vec::from_iter(
            (0..4).flat_map(|at| text.split(';').map(move |it| it.replace('@', &at.to_string()))),
        )
    };
    for protocol in [Server::conn, Server::conn3] {
        let (mut conn, mut expected) = (protocol(&servers[0]), protocol(&lone));
        for conn in [&mut conn, &mut expected] {
            assert_eq!(conn.cmd("FLUSHALL"), ok());
            assert_eq!(conn.cmd("SELECT 3"), ok());
            lines(writes).iter().for_each(|line| drop(run(conn, line)));
        }
        for conn in [&mut conn, &mut expected] {
            conn.args(&[b"FUNCTION", b"LOAD", b"REPLACE", library.as_bytes()]);
        }
        let ways = |line: &String| {
            [
                line.clone(),
                format!("MULTI;{line};EXEC"),
                format!("EVAL_RO \"{script}\" 2 a b {line}"),
                format!("FCALL_RO run 2 b c {line}"),
            ]
        };
        let counts = lines("PFCOUNT p@ p0 {a}none {b}none");
        for requests in lines(reads).iter().flat_map(ways).chain(counts) {
            wait_for(&format!("{requests} stays on the machine"), || {
                let compare = |conn: &mut Conn| {
                    let replies = [conn, &mut expected].map(|it| pipeline(it, &requests));
                    assert_eq!(replies[0], replies[1], "{requests}");
                };
                places_of(&mut conn, compare)[..2] == [1, 1]
            });
        }
    }
}

#[test]
fn scripts_and_functions_with_the_flag_no_writes_run_at_standbys() {
    let site = Site::new();
    let servers = site.three("--replicas 2");
    let mut conn = servers[0].conn();
    let library = "#!lua name=lib\nredis.register_function{function_name = 'get', flags = {'no-writes'}, \
        callback = function(keys) return redis.call('GET', keys[1]) end}";
    conn.args(&[b"FUNCTION", b"LOAD", library.as_bytes()]);
    assert_eq!(conn.cmd("MSET a a b b c c"), ok());
    let script = "#!lua flags=no-writes\nreturn redis.call('GET', KEYS[1])";
    for (command, code) in [("FCALL", "get"), ("EVAL", script)] {
        // The three keys are on three nodes.
        let read = |conn: &mut Conn| {
            for key in ["a", "b", "c"] {
                assert_eq!(conn.args(&[command, code, "1", key].map(str::as_bytes)).text(), key);
            }
        };
        wait_for(command, || places_of(&mut conn, read)[2] == 2);
    }
}

#[test]
fn a_client_reads_its_own_writes_in_a_pipeline() {
    let site = Site::new();
    let servers = site.three("--replicas 2");
    let mut conn = servers[0].conn();
    wait_for_leases(&mut conn, 2);
    for round in 0..100 {
        let group = |key| format!("GET {key};INCR {key};GET {key};MGET {key} other;");
        for group in [group(round % 7), (0..7).map(|key| group(100 + key)).collect()] {
            for [before, count, after, both] in pipeline(&mut conn, &group).as_chunks().0 {
                let text = |count: i64| {
                    if count == 0 { Value::Null } else { Value::Bulk(count.to_string().into()) }
                };
                assert_eq!(
                    [before, after, &both.items()[0]],
                    [-1, 0, 0].map(|it| text(count.int() + it)).each_ref()
                );
            }
        }
    }
}

#[test]
fn statistics_count_each_read_once() {
    let site = Site::new();
    let servers = site.three("--replicas 2 --stats-sample-every 1");
    let mut conns = servers.each_ref().map(Server::conn);
    store(&mut conns[0], KEYS);
    conns.iter_mut().for_each(|conn| wait_for_leases(conn, 2));
    let stats = |number| {
        serde_json::from_str::<Json>(&site.run(&format!("stats {} --json", site.addr(number))).out)
            .unwrap()
    };
    let counts = || {
        let all = stats(1);
        ["hits", "misses"].map(|name| all["cache"][name].as_u64().unwrap())
    };
    let mut assert_counts = |what: &str, [hits, misses]: [u64; 2], work: &dyn Fn(&mut Conn)| {
        // On a busy machine, a standby may report earlier reads late, or lose its lease in the middle of a script.
        wait_ok(|| {
            std::thread::sleep(Duration::from_millis(300));
            let before = counts();
            conns.iter_mut().for_each(work);
            let expected = [before[0] + 3 * hits, before[1] + 3 * misses];
            let mut now = before;
            wait_for(what, || {
                now = counts();
                now[0] >= expected[0] && now[1] >= expected[1]
            });
            (now == expected).then_some(()).ok_or(format!("{what}: {now:?}, not {expected:?}"))
        });
    };
    let miss = |conn: &mut Conn, at| assert_eq!(conn.cmd(&format!("GET none:{at}")), Value::Null);
    assert_counts("misses", [0, 200], &|conn| (0..200).for_each(|at| miss(conn, at)));
    for way in ["GET", "script", "MGET", "MULTI", "pipeline", "script of ten keys"] {
        let keys = if way == "GET" || way == "script" { 1 } else { 10 };
        assert_counts(way, [20 * keys, 0], &|conn| (0..20).for_each(|_| read(conn, way)));
    }
    // A quarter of all reads so far are to be of one key.
    let times = (counts().iter().sum::<u64>() + KEYS as u64) / 9;
    let read_hot =
        |conn: &mut Conn| (0..times).for_each(|_| assert_values(&[conn.cmd("GET key:7")], &[7]));
    assert_counts("one key", [times, 0], &read_hot);
    let all = stats(2);
    let hottest = &all["hot-keys"][0];
    assert!(
        hottest["key"] == "key:7" && (0.15..0.75).contains(&hottest["share"].as_f64().unwrap()),
        "{hottest}"
    );
    let [reads, local, at_standbys] = places(&mut conns[1]);
    assert_eq!(all["traffic"]["local_reads"], local);
    assert!(at_standbys > reads / 4 && local > reads / 2, "{reads} {local} {at_standbys}");
    let text = site.run(&format!("stats {}", site.addr(2))).out;
    assert!(text.contains("stayed on this machine"), "{text}");
}

#[test]
fn a_key_that_is_only_read_at_a_standby_is_not_evicted() {
    for policy in ["allkeys-lru", "allkeys-lfu"] {
        let site = Site::new();
        let flags =
            format!("--replicas 2 --maxmemory 6mb --compression no --maxmemory-policy {policy}");
        let servers = site.three(&flags);
        let (mut conn, value) = (servers[0].conn(), "v".repeat(1000));
        let write = |conn: &mut Conn, prefix: &str| {
            pipeline(
                conn,
                &String::from_iter((0..300).map(|at| format!("SET {prefix}:{at} {value};"))),
            )
        };
        write(&mut conn, "hot");
        let (began, mut round) = (Instant::now(), 0);
        // Times of last use are whole seconds.
        while round < 150 || began.elapsed() < Duration::from_secs(4) {
            round += 1;
            write(&mut conn, &format!("cold:{round}"));
            let lost = (0..300).filter(|at| conn.cmd(&format!("GET hot:{at}")) == Value::Null);
            assert_eq!(lost.count(), 0, "{policy}, round {round}");
        }
        let [reads, _, at_standbys] = places(&mut conn);
        assert!(
            at_standbys > reads / 2 && info(&mut conn, "evicted_keys") > 20_000,
            "{at_standbys} of {reads}"
        );
    }
}

#[test]
fn a_standby_in_the_own_zone_is_preferred_to_a_primary_in_another() {
    let site = Site::new();
    let start = |number: usize| site.machine(number, &format!("--zone z{}", number.div_ceil(3)));
    let servers = [1, 2, 3, 4, 5, 6].map(start).map(Starting::ready);
    site.wait_even(&[1, 2, 3, 4, 5, 6]);
    let mut conn = servers[0].conn();
    store(&mut conn, KEYS);
    let at_other_zone = || {
        (4..=6)
            .flat_map(|it| [(it, 0), (it, 1)])
            .map(|(number, other)| {
                let info = site.node(number, other).cmd("INFO commandstats").text();
                let calls = info
                    .split_once("cmdstat_get:calls=")
                    .and_then(|(_, rest)| rest.split(',').next());
                calls.map_or(0, |calls| calls.parse::<u64>().unwrap())
            })
            .sum::<u64>()
    };
    wait_ok(|| {
        let before = at_other_zone();
        let [reads, _, at_standbys] =
            places_of(&mut conn, |conn| (0..1000).for_each(|_| read(conn, "GET")));
        // The primaries of half of the keys are in the other zone.
        let crossed = at_other_zone() - before;
        (crossed < 20 && at_standbys > 430)
            .then_some(())
            .ok_or(format!("{crossed} and {at_standbys} of {reads}"))
    });
}

#[test]
fn a_key_ends_at_its_deadline_everywhere() {
    let site = Site::new();
    let servers = site.three("--replicas 2");
    let mut conns = servers.each_ref().map(Server::conn);
    conns.iter_mut().for_each(|conn| wait_for_leases(conn, 2));
    pipeline(
        &mut conns[0],
        &String::from_iter(
            (0..9).map(|at| format!("SET k{at} v PX 2000;HSETEX h{at} PX 2000 FIELDS 1 f v;")),
        ),
    );
    let (given, mut gone) = (Instant::now(), std::collections::BTreeSet::new());
    while gone.len() < 18 {
        for (conn, at) in (0..3).flat_map(|conn| (0..9).map(move |at| (conn, at))) {
            for line in [format!("GET k{at}"), format!("HGET h{at} f")] {
                let is_late = given.elapsed() > Duration::from_millis(2001);
                match conns[conn].cmd(&line) {
                    Value::Null => drop(gone.insert(line)),
                    _ => assert!(!is_late && !gone.contains(&line), "{line} is back"),
                }
            }
        }
    }
}

/// Only a primary decides on expiry, sends invalidations, and has one order for HKEYS and HVALS.
#[test]
fn some_reads_stay_at_the_primary() {
    let site = Site::new();
    let servers = site.three("--replicas 2");
    let (mut writer, mut conn) = (servers[1].conn(), servers[0].conn3());
    let for_each =
        |text: &str| Vec::from_iter((0..30).map(|at| text.replace('@', &at.to_string())));
    for (before, write, read, after) in [
        ("PING", "SET soon@ v PX 900", "GET soon@", "PING"),
        ("PING", "HSETEX soon:h@ PX 900 FIELDS 1 f v", "HGET soon:h@ f", "PING"),
        ("PING", "HSET h@ f v", "HVALS h@", "PING"),
        ("PING", "RPUSH l@ 1", "SORT_RO l@ BY nosort", "PING"),
        ("PING", "XADD x@ * f v", "XREAD BLOCK 1 STREAMS x@ 0", "PING"),
        ("WATCH other", "SET k@ v", "GET k@", "UNWATCH"),
        ("WATCH other", "SET k@ v", "LCS k@ a", "UNWATCH"),
        ("CLIENT TRACKING ON", "SET other@ v", "SINTER set:@ set", "PING"),
        ("CLIENT TRACKING ON", "SET k@ v", "GET k@", "PING"),
    ] {
        wait_for_leases(&mut servers[0].conn(), 2);
        run(&mut conn, before);
        let (began, at_standbys) = (Instant::now(), places(&mut conn)[2]);
        for_each(write).iter().for_each(|line| drop(run(&mut writer, line)));
        for_each(read).iter().for_each(|line| drop(run(&mut conn, line)));
        // A standby may answer for a key that has been removed.
        let may_be_gone = write.contains("PX") && began.elapsed() > Duration::from_millis(900);
        assert!(places(&mut conn)[2] == at_standbys || may_be_gone, "{before}, {read}");
        run(&mut conn, after);
    }
    for_each("DEL k@").iter().for_each(|line| drop(run(&mut writer, line)));
    let mut invalidated = 0;
    while invalidated < 30 {
        invalidated += conn.read().items()[1].items().len();
    }
}
