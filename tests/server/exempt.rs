//! Keys that `noevict-prefixes` and `noevict-databases` name outlast everything that evicts other keys.

use super::types::{info, run};
use super::*;
use crate::util::{free_addr, http};

const RULES: &str = "--noevict-prefixes job: --noevict-prefixes session: --noevict-databases 1";
const VALUE_BYTES: usize = 2000;

pub(super) fn is_oom(reply: &Value) -> bool {
    matches!(reply, Value::Error(_)) && reply.text().contains("OOM command not allowed")
}

/// Writes keys in a pipeline, with a TTL so that all policies may evict them. Returns how many were not refused.
fn write(conn: &mut Conn, prefix: &str, numbers: std::ops::Range<usize>) -> usize {
    let numbers = Vec::from_iter(numbers);
    let write_some = |numbers: &[usize]| {
        for number in numbers {
            let (key, value) = (format!("{prefix}{number}"), random_bytes(VALUE_BYTES));
            conn.send_raw(&crate::util::request(&[b"SETEX", key.as_bytes(), b"9000", &value]));
        }
        let replies = numbers.iter().map(|_| conn.read());
        replies
            .inspect(|it| assert!(*it == ok() || is_oom(it), "{it:?}"))
            .filter(|it| *it == ok())
            .count()
    };
    numbers.chunks(100).map(write_some).sum()
}

/// Writes so many megabytes to the cache, none of which may be refused.
#[track_caller]
pub(super) fn overwrite(conn: &mut Conn, megabytes: usize) {
    let count = (megabytes << 20) / VALUE_BYTES;
    assert_eq!(write(conn, &format!("cache:{}:", fastrand::u32(..)), 0..count), count);
}

#[track_caller]
fn assert_kept(conn: &mut Conn, prefix: &str, count: usize) {
    let keys = String::from_iter((0..count).map(|number| format!(" {prefix}{number}")));
    assert_eq!(conn.cmd(&format!("EXISTS{keys}")), Value::Int(count as i64), "{prefix}");
}

fn policy(conn: &mut Conn) -> String {
    let text = conn.cmd("INFO memory").text();
    text.lines().find_map(|line| line.strip_prefix("maxmemory_policy:")).unwrap().to_owned()
}

fn stats(conn: &mut Conn) -> Json {
    serde_json::from_str::<Json>(&conn.cmd("LARDER STATS JSON exempt").text()).unwrap()["exempt"]
        .take()
}

#[test]
fn they_stay_under_every_policy() {
    let site = Site::new();
    let server = site.alone(&format!("--maxmemory 2mb {RULES}"));
    let (conn, jobs) = (&mut server.conn(), &mut server.conn());
    run(jobs, "SELECT 1");
    assert_eq!(setting(conn, "noevict-prefixes"), "job: session:");
    assert_eq!([policy(conn), policy(jobs)], ["volatile-strings-lru", "noeviction"]);
    assert!(jobs.cmd("INFO").text().contains("\ncache_policy:volatile-strings-lru"));
    assert_eq!([write(conn, "job:", 0..200), write(jobs, "any", 0..200)], [200, 200]);
    for name in larder::store::Policy::NAMES.iter().filter(|name| **name != "noeviction") {
        run(conn, &format!("CONFIG SET maxmemory-policy {name}"));
        overwrite(conn, 3);
        assert_kept(conn, "job:", 200);
        assert_kept(jobs, "any", 200);
    }
    assert_eq!(stats(conn)["keys"], 400);
    run(conn, "SET session:brief x PX 20");
    wait_for("the TTL", || stats(conn)["keys"] == 400);
}

#[test]
fn keys_become_exempt_and_cease_to_be() {
    let site = Site::new();
    let server = site.alone(&format!("--maxmemory 2mb {RULES}"));
    let (conn, other) = (&mut server.conn(), &mut server.conn());
    run(other, "SELECT 2");
    write(conn, "a", 0..3);
    write(conn, "job:", 1..2);
    write(conn, "late:", 0..50);
    write(other, "b", 0..50);
    for line in
        ["SWAPDB 1 2", "RENAME a0 job:0", "COPY a1 session:0", "MOVE a2 1", "RENAME job:1 plain"]
    {
        run(conn, line);
    }
    run(conn, "CONFIG SET noevict-prefixes 'job: session: late:'");
    overwrite(conn, 6);
    assert_eq!(conn.cmd("EXISTS job:0 session:0").int(), 2);
    assert_eq!(conn.cmd("EXISTS a1 plain").int(), 0);
    assert_kept(conn, "late:", 50);
    run(other, "SELECT 1");
    assert_eq!(other.cmd("DBSIZE").int(), 51);

    run(conn, "CONFIG SET noevict-prefixes '' noevict-databases ''");
    wait_for("the review", || info(conn, "exempt_bytes") == 0);
    overwrite(conn, 6);
    assert_eq!([conn.cmd("EXISTS job:0 late:0").int(), other.cmd("DBSIZE").int()], [0, 0]);
    let refused = conn.cmd("CONFIG SET noevict-prefixes bull:*").text();
    assert!(refused.contains("leave out the *"), "{refused}");
}

fn refuses_growth_at_the_ceiling(conn: &mut Conn, megabytes: usize) {
    let tried = (megabytes << 20) / VALUE_BYTES;
    run(conn, "RPUSH job:{q}:wait a b c");
    let stored = write(conn, "session:{q}", 0..tried);
    assert!(stored < tried * 7 / 8, "{stored} of {tried}");
    let large = "x".repeat(3 * VALUE_BYTES);
    run(conn, &format!("SET plain {large}"));
    for line in [
        format!("RPUSH job:{{q}}:wait {large}"),
        format!("MSET other{{q}} x job:{{q}}:new {large}"),
        format!(
            "EVAL \"return redis.call('hset', KEYS[1], 'f', ARGV[1])\" 1 job:{{q}}:new {large}"
        ),
        format!(
            "EVAL \"redis.call('get', KEYS[2]) return redis.call('set', KEYS[1], ARGV[1])\" 2 job:{{q}}:new plain {large}"
        ),
        "SETRANGE job:{q}:new 100000 x".to_owned(),
        "BF.RESERVE job:{q}:new 0.001 100000".to_owned(),
        "RENAME plain job:{q}:new".to_owned(),
        "COPY plain job:{q}:new".to_owned(),
    ] {
        let reply = conn.cmd(&line);
        assert!(is_oom(&reply), "{line:.60}: {reply:?}");
    }
    conn.send_all(&["MULTI", "DEL plain", &format!("SET job:{{q}}:new {large}"), "EXEC"]);
    let replies = [(); 4].map(|()| conn.read());
    assert!(is_oom(&replies[3]), "{replies:?}");
    assert_eq!(conn.cmd("EXISTS plain job:{q}:new other{q}").int(), 1);

    // What does not grow goes on, and so does the cache.
    assert_eq!(write(conn, "session:{q}", 0..10), 10);
    assert_eq!(conn.cmd("LMOVE job:{q}:wait job:{q}:active LEFT LEFT").text(), "a");
    overwrite(conn, 3 * megabytes);
    assert_kept(conn, "session:{q}", stored);
    assert!(stats(conn)["fullest"].as_f64() > Some(0.99));
    // The leader learns of the keys of other servers with their next heartbeat.
    wait_for("the refusal of a lower limit", || {
        let reply = conn.cmd(&format!("CONFIG SET maxmemory {}kb", megabytes * 900)).text();
        run(conn, &format!("CONFIG SET maxmemory {megabytes}mb"));
        reply.contains("exempt keys that need a maxmemory")
    });
    assert_kept(conn, "session:{q}", stored);
    run(
        conn,
        &format!("DEL{}", String::from_iter((0..20).map(|it| format!(" session:{{q}}{it}")))),
    );
    run(conn, &format!("RPUSH job:{{q}}:wait {large}"));
}

#[test]
fn one_server_refuses_their_growth_at_the_ceiling() {
    let (site, page) = (Site::new(), free_addr());
    let server = site.alone(&format!("--maxmemory 2mb --metrics {page} {RULES}"));
    refuses_growth_at_the_ceiling(&mut server.conn(), 2);
    let text = site.run(&format!("stats {}", server.addr)).out.replace('\n', " ");
    assert!(
        text.contains("keys are exempt from eviction") && text.contains("raise `maxmemory`"),
        "{text}"
    );
    server.wait_logged(&["WARN", "of their ceiling"]);
    let metrics = http::get(&page, "/metrics/server").body;
    let ceiling =
        |line: &str| line.starts_with("larder_exempt_ceiling_bytes") && line.contains(" 1835008");
    assert!(metrics.lines().any(ceiling), "{metrics}");
}

#[test]
fn three_servers_refuse_their_growth_at_the_ceiling() {
    let site = Site::new();
    let servers = site.three(&format!("--maxmemory 2mb {RULES}"));
    refuses_growth_at_the_ceiling(&mut servers[0].conn(), 2);
}

#[test]
fn a_lower_limit_and_a_restart_evict_only_the_cache() {
    for files in ["", "--appendonly yes"] {
        let site = Site::new();
        let server = site.alone(&format!("--dir d --maxmemory 12mb {files}"));
        let conn = &mut server.conn();
        // The rule is stored, not a flag.
        run(conn, "CONFIG SET noevict-prefixes job:");
        assert_eq!(write(conn, "job:", 0..1200), 1200);
        overwrite(conn, 14);
        stop(server);

        let refused =
            site.run(&format!("server --bind @1 --port {PORT} --dir d --maxmemory 2mb {files}"));
        assert!(
            refused.code == Some(1) && refused.err.contains("needs a --maxmemory"),
            "{refused:?}"
        );
        let server = site.alone(&format!("--dir d --maxmemory 6mb {files}"));
        let conn = &mut server.conn();
        assert_kept(conn, "job:", 1200);
        run(conn, "CONFIG SET maxmemory 4mb");
        wait_for("the limit", || info(conn, "used_memory") <= 4 << 20);
        assert_kept(conn, "job:", 1200);
    }
}

#[test]
fn an_index_of_exempt_keys_counts_towards_their_ceiling() {
    let site = Site::new();
    let server = site.alone(&format!("--maxmemory 8mb {RULES}"));
    let conn = &mut server.conn();
    let lines =
        Vec::from_iter((0..30_000).map(|it| format!("HSET job:{it} state s{it} tries {it}")));
    conn.send_all(&lines);
    lines.iter().for_each(|_| assert_eq!(conn.read().int(), 2));
    overwrite(conn, 8);
    run(conn, "FT.CREATE jobs PREFIX 1 job: SCHEMA state TAG tries NUMERIC");
    wait_for("the ceiling", || stats(conn)["fullest"].as_f64() >= Some(1.0));
    wait_for("the pause", || {
        format!("{:?}", conn.cmd("FT.INFO jobs")).contains("waits for memory")
    });
    overwrite(conn, 2);
    assert_kept(conn, "job:", 30_000);
    assert!(info(conn, "used_memory") <= 8 << 20 && conn.cmd("DBSIZE").int() > 30_000);
    run(conn, "FT.DROPINDEX jobs");
    wait_for("room", || conn.cmd("HSET job:new state s") == Value::Int(1));
}

#[test]
fn an_import_fails_if_they_do_not_fit() {
    let site = Site::new();
    let source = Server::lone(&[]);
    assert_eq!(write(&mut source.conn(), "job:", 0..950), 950);
    let target = site.alone(&format!("--maxmemory 2mb {RULES}"));
    let import = format!("import --scan redis://{} {}", source.addr, target.addr);
    let refused = site.run(&import);
    assert!(refused.code == Some(1) && refused.err.contains("raise maxmemory"), "{refused:?}");
    let conn = &mut target.conn();
    run(conn, "FLUSHALL");
    run(conn, "CONFIG SET maxmemory 3mb");
    site.run(&import).ok();
    overwrite(conn, 6);
    assert_kept(conn, "job:", 950);
}

/// Lets a worker wait for a job, and then fills the cache until a second job is evicted.
fn evict_queue(conn: &mut Conn, worker: &mut Conn, queue: &str) {
    worker.send(&format!("BLPOP {queue} 0"));
    wait_for("the worker", || info(conn, "blocked_clients") == 1);
    run(conn, &format!("RPUSH {queue} first second"));
    assert_eq!(worker.read().items()[1].text(), "first");
    wait_for("the eviction", || {
        overwrite(conn, 1);
        conn.cmd(&format!("EXISTS {queue}")).int() == 0
    });
}

#[test]
fn an_evicted_queue_is_reported_with_its_rule() {
    let site = Site::new();
    let server = site.alone("--maxmemory 2mb --maxmemory-policy allkeys-lru");
    let conn = &mut server.conn();
    run(conn, "RPUSH feed:1 nobody waits here");
    overwrite(conn, 3);
    assert_eq!(stats(conn)["evicted_queues"], 0);
    evict_queue(conn, &mut server.conn(), "mail:wait");
    let advice = "the queue `mail:wait` was evicted, and its jobs are lost: add `mail:` to `noevict-prefixes`";
    assert_eq!(stats(conn)["advice"], advice);
    server.wait_logged(&[advice]);
    run(conn, "CONFIG SET noevict-prefixes mail:");
    assert_eq!((&stats(conn)["advice"], &stats(conn)["evicted_queues"]), (&"".into(), &1.into()));

    // A rule for the last queue must not hide that another one still lacks a rule.
    for queue in ["a:wait", "b:wait"] {
        evict_queue(conn, &mut server.conn(), queue);
    }
    run(conn, "CONFIG SET noevict-prefixes 'mail: b:'");
    assert!(stats(conn)["advice"].as_str().unwrap().starts_with("the queue `a:wait` was"));
}

#[test]
fn three_servers_keep_them_through_a_failover_a_leave_and_a_join() {
    let site = Site::new();
    // The flag of one server holds for all.
    let flags = "--maxmemory 6mb";
    let starting = [(3, ""), (1, ""), (2, RULES)]
        .map(|(number, rules)| site.machine(number, &format!("{flags} {rules}")));
    let [mut third, first, _second] = starting.map(Starting::ready);
    site.wait_even(&[1, 2, 3]);
    for (number, other) in (1..=3).flat_map(|number| [(number, 0), (number, 1)]) {
        wait_for("the rules", || {
            info(&mut site.node(number, other), "exempt_ceiling") > 0
                && setting(&mut site.node(number, other), "noevict-prefixes") == "job: session:"
        });
    }
    let (conn, jobs) = (&mut first.conn(), &mut first.conn());
    run(jobs, "SELECT 1");
    wait_for("the second rule", || policy(jobs) == "noeviction");
    assert_eq!(policy(conn), "volatile-strings-lru");
    assert_eq!([write(conn, "job:", 0..3000), write(jobs, "any", 0..3000)], [3000, 3000]);
    let mut assert_all_kept = |count: usize| {
        overwrite(conn, 10);
        assert_kept(conn, "job:", 3000);
        assert_kept(jobs, "any", count);
    };
    assert_all_kept(3000);
    third.kill();
    assert_all_kept(3000);
    let _third = site.machine(3, flags).ready();
    site.wait_even(&[1, 2, 3]);
    assert_all_kept(3000);

    let leave = format!("cluster leave @3 {}", site.addr(1));
    let refused = site.run(&leave);
    assert!(refused.code == Some(1) && refused.err.contains("keys would be lost"), "{refused:?}");
    let other = &mut first.conn();
    run(other, "SELECT 1");
    run(other, &format!("DEL{}", String::from_iter((1000..3000).map(|it| format!(" any{it}")))));
    let refused = site.run(&leave);
    assert!(refused.code == Some(1) && refused.err.contains("would be evicted"), "{refused:?}");
    site.run(&format!("{leave} --force")).ok();
    assert_all_kept(1000);
    let _fourth = site.machine(4, flags).ready();
    assert_all_kept(1000);
    site.wait_even(&[1, 2, 4]);
    assert_all_kept(1000);
}

#[test]
fn three_servers_keep_a_slot_that_fits_nowhere_until_there_is_room() {
    let site = Site::new();
    let servers = site.three(&format!("--maxmemory 4mb --replicas 0 {RULES}"));
    let conn = &mut servers[0].conn();
    // The two others have room for the slot together, but neither has alone.
    assert_eq!([write(conn, "job:{hot}", 0..1500), write(conn, "job:", 0..600)], [1500, 600]);
    let holds_it = |number: &usize| info(&mut site.node(*number, 0), "exempt_bytes") > 3 << 20;
    let holder = (1..=3).find(holds_it).unwrap();
    let (other, third) = (holder % 3 + 1, (holder + 1) % 3 + 1);
    for number in [other, third] {
        run(&mut site.node(number, 0), "CONFIG SET maxmemory 2800kb");
    }
    let conn = &mut servers[other - 1].conn();
    let leave = format!("cluster leave @{holder} {}", site.addr(other));
    let waiting = site.run(&leave);
    assert!(waiting.code == Some(1) && waiting.err.contains("raise maxmemory"), "{waiting:?}");
    assert_kept(conn, "job:{hot}", 1500);
    run(conn, "CONFIG SET maxmemory 6mb");
    let has_it = |&number: &usize| info(&mut site.node(number, 0), "exempt_bytes") > 3 << 20;
    wait_for("the slot", || [other, third].iter().any(has_it));
    assert_kept(conn, "job:{hot}", 1500);
    assert_kept(conn, "job:", 600);
}

#[test]
fn three_servers_obey_a_new_flag_while_they_load_their_files() {
    let site = Site::new();
    let servers = site.three("--maxmemory 8mb --appendonly yes --noevict-prefixes job:");
    let conn = &mut servers[0].conn();
    wait_for("the rule", || !conn.cmd("LARDER SETTINGS").items().is_empty());
    assert_eq!(write(conn, "session:", 0..600), 600);
    overwrite(conn, 15);
    servers.into_iter().for_each(|mut server| server.kill());
    let servers = site.three(&format!("--maxmemory 3mb --appendonly yes {RULES}"));
    let conn = &mut servers[0].conn();
    overwrite(conn, 10);
    assert_kept(conn, "session:", 600);
}

#[test]
fn a_lower_limit_evicts_no_keys_that_a_swap_in_the_log_exempts() {
    let site = Site::new();
    let flags = "--dir d --appendonly yes --noevict-databases 1";
    let mut server = site.alone(&format!("{flags} --maxmemory 8mb --appendfsync always"));
    let conn = &mut server.conn();
    run(conn, "SELECT 2");
    assert_eq!(write(conn, "job", 0..300), 300);
    run(conn, "SELECT 0");
    overwrite(conn, 5);
    run(conn, "SWAPDB 1 2");
    server.kill();
    let refused = site.run(&format!("server --bind @1 --port {PORT} {flags} --maxmemory 2mb"));
    assert!(refused.code == Some(1) && refused.err.contains("needs a --maxmemory"), "{refused:?}");
    let server = site.alone(&format!("{flags} --maxmemory 8mb"));
    let conn = &mut server.conn();
    run(conn, "SELECT 1");
    assert_kept(conn, "job", 300);
}

#[test]
fn three_servers_keep_a_rule_that_the_flag_of_one_lacks() {
    let site = Site::new();
    let [first, _second, third] = site.three(&format!("--maxmemory 4mb {RULES}"));
    let _fourth = site.machine(4, "--maxmemory 4mb --noevict-prefixes late:").ready();
    site.wait_even(&[1, 2, 3, 4]);
    let conn = &mut first.conn();
    wait_for("the sum", || setting(conn, "noevict-prefixes") == "job: late: session:");
    assert_eq!(write(conn, "session:", 0..300), 300);
    overwrite(conn, 20);
    assert_kept(conn, "session:", 300);
    stop(third);
    let _third = site.machine(3, "--maxmemory 4mb --noevict-prefixes job:").ready();
    wait_for("the removal", || setting(conn, "noevict-prefixes") == "job: late:");
    run(conn, "CONFIG SET noevict-prefixes job:");
    wait_for("the shorter rule", || setting(conn, "noevict-prefixes") == "job:");
}
