//! Search on one server and on three. `commands/search.rs` has the syntax, and `commands/recorded.rs` Redis's replies.

mod costs;
mod model;

use super::types::{info, run};
use super::*;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

const CREATE: &str = "FT.CREATE i PREFIX 1 k SCHEMA n NUMERIC g TAG t TEXT";

/// Returns the keys of a search without content.
#[track_caller]
fn found(conn: &mut Conn, query: &str) -> Vec<String> {
    let reply = run(conn, &format!("FT.SEARCH i {query} NOCONTENT LIMIT 0 100000"));
    let keys = Vec::from_iter(reply.items()[1..].iter().map(Value::text));
    assert_eq!(reply.items()[0].int(), keys.len() as i64);
    keys
}

fn count(conn: &mut Conn) -> i64 {
    run(conn, "FT.SEARCH i * LIMIT 0 0 TIMEOUT 0").items()[0].int()
}

fn fill(conn: &mut Conn, numbers: std::ops::Range<usize>) {
    let words = || String::from_iter((0..10).map(|_| format!("{:x},", fastrand::u64(..))));
    for lines in
        Vec::from_iter(numbers.map(|it| format!("HSET k{it} n {it} g g{it} t {}", words())))
            .chunks(500)
    {
        conn.send_all(lines);
        lines.iter().for_each(|_| _ = conn.read().int());
    }
}

fn report(conn: &mut Conn) -> Json {
    serde_json::from_str::<Json>(&run(conn, "LARDER STATS JSON indexes").text()).unwrap()["indexes"]
        [0]
    .take()
}

fn follows_every_kind_of_change(writer: &mut Conn, reader: &mut Conn) {
    run(writer, CREATE);
    // Expired keys and fields then stay in the store.
    run(writer, "DEBUG SET-ACTIVE-EXPIRE 0");
    for (lines, expected) in [
        ("HSET ka n 1; HSET other n 1; HSET kb n 0", "ka"),
        ("HINCRBY kb n 1", "ka kb"),
        ("RENAME ka x; RENAME other kc", "kb kc"),
        ("SET kb 1; COPY kc kd", "kc kd"),
        ("MOVE kc 1", "kd"),
        ("SWAPDB 0 1", "kc"),
        ("SELECT 1; FLUSHDB; SELECT 0; HSET kc n x", ""),
        ("MULTI; HSET ka n 1; HSET kb n 1 g a; HSET kc n 1; EXEC", "ka kb kc"),
        ("PEXPIRE ka 20; HPEXPIRE kb 20 FIELDS 1 n", "kc"),
        ("EVAL \"for i = 1, 3 do redis.call('HSET', 'k' .. i, 'n', 1) end\" 0", "k1 k2 k3 kc"),
        ("DEBUG COMPRESS; HDEL k1 n; UNLINK k2", "k3 kc"),
        ("CONFIG SET colocate k", "k3 kc"),
        ("MULTI; FLUSHALL; HSET kz n 1; EXEC", "kz"),
    ] {
        lines.split("; ").for_each(|line| drop(run(writer, line)));
        if lines.contains("EXPIRE") {
            std::thread::sleep(Duration::from_millis(25));
        }
        // A count reads no key, so only the index answers it.
        let counted = run(reader, "FT.SEARCH i @n==1 LIMIT 0 0").items()[0].int();
        assert_eq!(counted as usize, expected.split_whitespace().count(), "{lines}");
        assert_eq!(found(reader, "@n==1").join(" "), expected, "{lines}");
    }
    run(writer, "FLUSHDB");
    assert_eq!(run(reader, "FT._LIST").items(), []);
}

#[test]
fn one_server_follows_every_kind_of_change() {
    let server = Server::lone(&["--enable-debug-command", "yes"]);
    follows_every_kind_of_change(&mut server.conn(), &mut server.conn());
}

#[test]
fn three_servers_follow_every_kind_of_change() {
    let site = Site::new();
    let servers = site.three("--enable-debug-command yes");
    follows_every_kind_of_change(&mut servers[0].conn(), &mut servers[1].conn());
}

#[test]
fn users_find_only_their_keys() {
    let server = Server::lone(&[]);
    let (admin, user) = (&mut server.conn(), &mut server.conn());
    fill(admin, 0..30);
    _ = [CREATE, "HSET k5 n secret", "ACL SETUSER ann on nopass ~k2? %W~k* +@search"]
        .map(|it| run(admin, it));
    run(user, "AUTH ann x");
    assert_eq!(found(user, "@n<22"), ["k20", "k21"]);
    assert_eq!(count(user), 10);
    assert_eq!(
        run(user, "FT.AGGREGATE i * GROUPBY 0 REDUCE MIN 1 n").items()[1].items()[1].text(),
        "20"
    );
    assert_eq!(run(user, "FT.INFO i").field("hash_indexing_failures").unwrap().int(), 0);
    for line in ["FT.DROPINDEX i", "FT.CREATE j SCHEMA n NUMERIC"] {
        assert!(user.cmd(line).text().starts_with("NOPERM"), "{line}");
    }
    run(admin, "ACL SETUSER ann resetkeys ~k ~k?");
    assert!(user.cmd("FT.DROPINDEX i").text().starts_with("NOPERM"));
    run(admin, "ACL SETUSER ann resetkeys %R~k*");
    assert!(user.cmd("FT.DROPINDEX i DD").text().starts_with("NOPERM"));
    assert_eq!(run(admin, "ACL LOG").items()[0].field("object").unwrap().text(), "k0");
    assert_eq!(count(user), 29);
}

#[test]
fn a_full_cache_levels_off_and_keeps_its_hits() {
    const LIMIT_BYTES: u64 = 8 << 20;
    let site = Site::new();
    let server = site.alone(&format!(
        "--maxmemory {LIMIT_BYTES} --maxmemory-policy allkeys-lru --compression no"
    ));
    let (conn, mut sizes) = (&mut server.conn(), Vec::new());
    let empty = info(conn, "used_memory");
    run(conn, CREATE);
    for round in 0..100 {
        fill(conn, round * 1000..(round + 1) * 1000);
        // Both k0 and k1 match, but only k0 is returned.
        assert_eq!(run(conn, "FT.SEARCH i @n<2 SORTBY n LIMIT 0 1").items()[1].text(), "k0");
        sizes.push(report(conn)["bytes"].as_u64().unwrap());
        wait_for("the limit", || info(conn, "used_memory") <= LIMIT_BYTES);
    }
    assert_eq!(found(conn, "@n<2"), ["k0"]);
    assert!(
        sizes[30..].iter().all(|it| (LIMIT_BYTES / 2..LIMIT_BYTES * 7 / 8).contains(it)),
        "{sizes:?}"
    );
    wait_for("the end of eviction", || count(conn) == run(conn, "DBSIZE").int());
    assert!(site.run(&format!("stats {}", site.addr(1))).out.contains("Index i: "));

    // A second index does not fit, until keys may be evicted for it.
    _ = ["CONFIG SET maxmemory-policy noeviction", &CREATE.replace(" i ", " j ")]
        .map(|it| run(conn, it));
    wait_for("the refusal", || conn.cmd("FT.SEARCH j * TIMEOUT 300").text().starts_with("OOM"));
    assert!(info(conn, "used_memory") < LIMIT_BYTES * 11 / 10);
    assert!(site.run(&format!("stats {}", site.addr(1))).out.contains("waiting for memory"));
    run(conn, "CONFIG SET maxmemory-policy allkeys-lru");
    assert!(run(conn, "FT.SEARCH j * TIMEOUT 0").items()[0].int() > 3000);
    // An index that waits for memory can still delete its keys.
    _ = ["CONFIG SET maxmemory-policy noeviction", &CREATE.replace(" i ", " k ")]
        .map(|it| run(conn, it));
    _ = ["FT.DROPINDEX k DD", "FT.DROPINDEX j", "FT.DROPINDEX i"].map(|it| run(conn, it));
    assert_eq!(run(conn, "DBSIZE").int(), 0);
    wait_for("free memory", || info(conn, "used_memory") < empty + (1 << 20));
}

fn slow_search(timeout_ms: u32) -> String {
    let parts = Vec::from_iter((0..16_000).map(|it| format!("*{it}x*")));
    format!("FT.SEARCH i {} TIMEOUT {timeout_ms}", parts.join("|"))
}

#[test]
fn a_slow_query_does_not_hold_up_a_stop() {
    let mut server = Server::lone(&[]);
    let conn = &mut server.conn();
    fill(conn, 0..20_000);
    run(conn, CREATE);
    assert_eq!(count(conn), 20_000);
    conn.send(&slow_search(60_000));
    assert_eq!(conn.try_read(Duration::from_secs(1)), None);
    server.signal("TERM");
    // The query would end by itself after a minute, the longest timeout.
    assert!(server.wait_exit_within(Duration::from_secs(20)).success());
}

#[test]
fn a_huge_key_and_a_slow_query_hold_up_nobody() {
    let server = Server::lone(&["--workers", "1"]);
    let (conn, slow) = (&mut server.conn(), &mut server.conn());
    fill(conn, 0..20_000);
    conn.args(&[b"HSET", b"khuge", b"t", ("some words ".repeat(1_000_000) + "needle").as_bytes()]);
    run(conn, CREATE);
    assert_eq!(found(conn, "needle TIMEOUT 0"), ["khuge"]);
    run(conn, "CONFIG SET gather-max 1mb");
    assert!(conn.cmd("FT.SEARCH i needle TIMEOUT 0").text().contains("gather-max"));
    slow.send(&slow_search(3000));
    for number in 0..10 {
        std::thread::sleep(Duration::from_millis(20));
        run(conn, &format!("HSET knew g new{number}"));
        assert_eq!(found(conn, &format!("@g:{{new{number}}}")), ["knew"]);
    }
    assert_eq!(slow.try_read(Duration::from_millis(1)), None);
    assert!(slow.read().text().contains("Timeout"));
    let logged = run(conn, "SLOWLOG GET");
    assert!(logged.items().iter().any(
        |it| it.items()[2].int() > 2_900_000 && it.items()[3].items()[0].text() == "FT.SEARCH"
    ));
}

/// A client that alone writes the keys with its tag, and so knows what each of its queries must find.
fn write_and_search(mut writer: Conn, mut reader: Conn, tag: usize, is_done: &AtomicBool) -> usize {
    let (mut random, mut keys) = (fastrand::Rng::with_seed(tag as u64), Vec::new());
    let mut round = 0;
    while round <= 50 || !is_done.load(Relaxed) {
        round += 1;
        let [key, other] = [0, 1].map(|it| format!("k{tag}:{}", 2 * random.u8(..30) + it));
        let set = format!("HSET {key} g {tag} n {round}");
        keys.retain(|it| *it != key);
        match random.u8(..4) {
            0 => _ = run(&mut writer, &format!("DEL {key}")),
            1 => {
                _ = [&set, &format!("RENAME {key} {other}")].map(|line| run(&mut writer, line));
                keys.retain(|it| *it != other);
                keys.push(other);
            }
            _ => {
                run(&mut writer, &set);
                keys.push(key);
            }
        }
        assert_eq!(found(&mut reader, &format!("@g:{{{tag}}} SORTBY n")), keys);
        std::thread::sleep(Duration::from_millis(10));
    }

    keys.len()
}

#[test]
fn three_servers_keep_answering_through_moves_failures_and_backups() {
    const FLAGS: &str = "--appendonly yes";
    let site = Site::new();
    let mut servers = Vec::from(site.three(FLAGS));
    let conn = &mut servers[0].conn();
    fill(conn, 0..5000);
    run(conn, CREATE);
    let is_done = std::sync::Arc::new(AtomicBool::new(false));
    let clients = [0, 1].map(|tag| {
        let (writer, reader, is_done) =
            (servers[tag].conn(), servers[1 - tag].conn(), is_done.clone());
        std::thread::spawn(move || write_and_search(writer, reader, tag, &is_done))
    });
    servers.push(site.machine(4, FLAGS).ready());
    site.wait_even(&[1, 2, 3, 4]);
    let (began, seconds) = (
        std::time::Instant::now(),
        crate::cluster::load::from_environment("LARDER_HISTORY_SECONDS", 0),
    );
    while {
        servers[2].kill();
        assert_eq!(found(conn, "@g:{g1*}").len(), 1111);
        servers[2] = site.machine(3, FLAGS).ready();
        site.wait_even(&[1, 2, 3, 4]);
        servers[3].freeze();
        assert_eq!(found(conn, "@g:{g1*}").len(), 1111);
        servers[3].thaw();
        site.wait_even(&[1, 2, 3, 4]);
        began.elapsed().as_secs() < seconds
    } {}
    is_done.store(true, Relaxed);
    let keys = 5000 + clients.map(|it| it.join().unwrap() as i64).iter().sum::<i64>();
    wait_for("the entries of moved slots to go", || report(conn)["keys"] == keys);

    let addr = site.addr(1);
    site.run(&format!("backup all.backup {addr}")).ok();
    site.run(&format!("cluster stop {addr}")).ok();
    servers.iter_mut().for_each(|it| assert!(it.wait_exit().success()));
    let servers = [1, 2, 3, 4].map(|it| site.machine(it, FLAGS)).map(Starting::ready);
    let conn = &mut servers[3].conn();
    assert_eq!(count(conn), keys);
    site.wait_even(&[1, 2, 3, 4]);
    run(conn, "FLUSHALL");
    site.run(&format!("restore all.backup {addr}")).ok();
    assert_eq!(count(conn), keys);
}

#[test]
fn definitions_survive_a_crash_and_move_with_an_import() {
    let (site, flags) = (Site::new(), "--dir data --appendonly yes --appendfsync always");
    let mut source = site.alone(flags);
    let documents = "FT.CREATE j ON JSON PREFIX 2 a b SCORE 0.5 STOPWORDS 0 SCHEMA $.t AS t TEXT WEIGHT 2 NOSTEM $.g[*] AS \
                     g TAG INDEXMISSING $.v AS v VECTOR HNSW 8 TYPE FLOAT16 DIM 2 DISTANCE_METRIC IP M 9";
    _ = [CREATE, documents, "HSET k n 1"].map(|it| run(&mut source.conn(), it));
    source.kill();
    let (source, target) = (site.alone(flags), Server::lone(&[]));
    site.run(&format!("import --scan redis://{} {}", source.addr, target.addr)).ok();
    let described = |server: &Server| {
        assert_eq!(found(&mut server.conn(), "*"), ["k"]);
        ["FT.SEARCH j *", "FT.INFO i", "FT.INFO j"].map(|it| run(&mut server.conn(), it))
    };
    assert_eq!(described(&source), described(&target));
}
