//! A request costs what its work costs. These tests count bytes and requests, and leave times to the benchmarks.

use super::types::{info, run};
use super::*;
use crate::cluster::atomic::{exec, pipeline};

const MEMBERS: usize = 12_000;
const LOGGED: &str = "--appendonly yes --appendfsync always --colocate-auto no";

fn run_all(conn: &mut Conn, lines: &str) {
    lines.split(';').for_each(|line| drop(run(conn, line)));
}

/// Adds [`MEMBERS`] elements.
fn fill(conn: &mut Conn, start: &str, element: impl Fn(usize) -> String) {
    for first in (0..MEMBERS).step_by(2000) {
        let elements = Vec::from_iter((first..first + 2000).map(&element));
        run(conn, &format!("{start} {}", elements.join(" ")));
    }
}

/// The tags `a`, `b` and `c` are on three nodes.
fn fill_sets(conn: &mut Conn) {
    fill(conn, "SADD {a}set", |at| format!("m{at}"));
    fill(conn, "SADD {b}set", |at| format!("m{}", 2 * at));
    fill(conn, "SADD {c}apart", |at| format!("m{}", MEMBERS - 3 + at));
    fill(conn, "SADD {c}same", |at| format!("m{}", at + 2));
    fill(conn, "ZADD {a}zset", |at| format!("{} m{at}", at as f64 / 10.0));
    fill(conn, "ZADD {b}zset", |at| format!("1e16 m{}", 2 * at));
    fill(conn, "GEOADD {a}geo", |at| format!("{} {} m{at}", at % 100, at / 200));
    fill(conn, "RPUSH {b}list", |at| at.to_string());
    run_all(
        conn,
        "ZADD {b}zset -inf m4 1 more;ZADD {a}zset inf m4 -0 zero;SADD {c}few m2 m3 m4 m6 none",
    );
    run(conn, "ZADD {c}zfew -1e16 m2 0.3 m3 inf m4 0.1 m6 7 none");
}

/// Returns the reply to a command, and what it has stored. The members of a set are sorted.
fn outcome(conn: &mut Conn, line: &str) -> Vec<Value> {
    let read =
        if line.starts_with('S') { "SMEMBERS {c}out" } else { "ZRANGE {c}out 0 -1 WITHSCORES" };
    let sorted = |reply: Value| match reply {
        Value::Array(mut all) if line.starts_with('S') => {
            all.sort_by_key(Value::text);
            Value::Array(all)
        }
        other => other,
    };
    let replies = pipeline(conn, &format!("{line};{read};OBJECT ENCODING {{c}}out;DEL {{c}}out"));
    replies.into_iter().map(sorted).collect()
}

#[test]
fn large_keys_stay_at_their_nodes() {
    let (site, lone) = (Site::new(), Server::lone(&[]));
    let servers = site.three("--colocate-auto no --gather-max 16kb --replicas 0");
    let (mut conn, mut expected) = (servers[0].conn(), lone.conn());
    [&mut conn, &mut expected].into_iter().for_each(fill_sets);
    let small = "SINTER {c}few {a}set;SINTER {a}set {b}set {c}few {a}set;SINTER {a}set {c}apart;SINTER {a}set {b}none;\
        SINTER {a}set {b}list;SINTER {b}none {a}zset;SINTER {a}set {b}zset;SINTERSTORE {c}out {b}set {c}few;\
        SINTERCARD 2 {a}set {b}set LIMIT 10;SINTERCARD 2 {a}set {c}apart LIMIT 1 LIMIT 10;SINTERCARD 2 {a}set {c}apart LIMIT 0;\
        SINTERCARD 2 {a}set {b}set LIMIT -1;SINTERCARD 2 {a}set {b}set LIMIT 5000;ZINTERCARD 2 {a}zset {c}same;\
        SDIFF {c}few {a}set;SDIFF {c}few {b}set {b}none {c}apart;SDIFF {a}set {c}same;SDIFF {a}set {c}same {c}few;\
        SDIFF {b}none {a}set;SDIFF {b}none {a}zset;SDIFF {a}set {b}set {a}set;SDIFFSTORE {c}out {c}few {b}set;\
        ZINTER 2 {a}zset {c}zfew WITHSCORES;ZINTER 3 {b}zset {a}zset {c}zfew WITHSCORES;\
        ZINTER 4 {b}zset {a}set {c}zfew {a}zset WEIGHTS 1 2 3 4 AGGREGATE MIN WEIGHTS 0 0.1 0 3 WITHSCORES;\
        ZINTER 3 {a}zset {c}few {a}zset WEIGHTS 1 5 0.3 WITHSCORES;ZINTER 2 {a}zset {c}apart AGGREGATE COUNT WITHSCORES;\
        ZINTER 2 {a}zset {b}list WEIGHTS x;ZINTER 2 {a}zset {b}zset WEIGHTS 1;ZINTERCARD 2 {a}zset {b}set LIMIT 10;\
        ZINTERSTORE {c}out 3 {b}zset {a}zset {c}zfew WEIGHTS 1 0.5 1;ZINTERSTORE {c}out 2 {a}zset {b}none;\
        ZDIFF 2 {c}zfew {b}zset WITHSCORES;ZDIFF 2 {c}few {b}zset WITHSCORES;ZDIFFSTORE {c}out 2 {a}zset {c}same;ZDIFF 2 {a}zset {c}same WITHSCORES;\
        ZRANGESTORE {c}out {a}zset 5 200;ZRANGESTORE {c}out {a}zset +inf 3 BYSCORE REV LIMIT 0 4;\
        ZRANGESTORE {c}out {a}zset 9 1;ZRANGESTORE {c}out {a}zset x 1;ZRANGESTORE {c}out {b}list 0 1;\
        GEOSEARCHSTORE {c}out {a}geo FROMMEMBER m505 BYRADIUS 200 km STOREDIST;GEORADIUS {a}geo 5 5 200 km STORE {c}out;\
        GEOSEARCHSTORE {c}out {a}geo FROMMEMBER none BYRADIUS 200 km";
    for line in small.split(';') {
        assert_eq!(outcome(&mut conn, line), outcome(&mut expected, line), "{line}");
    }
    let large = "SINTER {a}set {b}set;SINTERSTORE {c}out {a}set {b}set {c}same;SDIFF {a}set {b}set {c}few;\
        ZINTERSTORE {c}out 2 {a}zset {b}zset;ZDIFF 2 {a}zset {b}set WITHSCORES;ZRANGESTORE {c}out {a}zset 0 -1";
    for line in large.split(';') {
        assert!(conn.cmd(line).text().contains("gather-max"), "{line}");
    }
    run(&mut conn, "CONFIG SET gather-max 64mb");
    for line in large.split(';') {
        assert!(outcome(&mut conn, line) == outcome(&mut expected, line), "{line}");
    }

    // Later commands of a transaction see the earlier writes, and each key counts as one hit.
    let both = "SREM {a}set m2;ZADD {a}zset -1 new;SINTERCARD 2 {c}few {a}set;ZRANGESTORE {c}out {a}zset 0 0;ZRANGE {c}out 0 -1";
    let script = "EVAL \"redis.call('SADD', KEYS[1], 'none') return #redis.call('SINTER', KEYS[1], KEYS[2])\" 2 {a}set {c}few";
    let [ours, theirs] = [&mut conn, &mut expected].map(|conn| {
        let before = info(conn, "keyspace_hits");
        run_all(conn, "SINTERCARD 2 {a}set {b}set LIMIT 999;ZRANGESTORE {c}out {a}zset 0 1;SDIFF {a}set {c}same");
        (info(conn, "keyspace_hits") - before, exec(conn, both), conn.cmd(script))
    });
    assert_eq!(ours, theirs);
}

/// Returns the size of the files with a name in a directory, at any depth.
fn size_of_all(path: &std::path::Path, name: &str) -> u64 {
    let size = |entry: fs::DirEntry| match entry.metadata() {
        Ok(file) if entry.file_name() == name => file.len(),
        _ => size_of_all(&entry.path(), name),
    };
    path.read_dir().into_iter().flatten().flatten().map(size).sum()
}

/// Moves and copies large values, and checks that the logs of primaries and standbys hardly grow.
fn carry_values(site: &Site, conn: &mut Conn, standbys: usize) {
    let random = || fastrand::u64(..);
    fill(conn, "ZADD {a}zset", |at| format!("{at} {}", random()));
    fill(conn, "RPUSH {a}list", |_| random().to_string());
    fill(conn, "HSET {a}hash", |at| format!("f{at} {}", random()));
    conn.args(&[b"SET", b"{a}text", &random_bytes(200_000)]);
    let size = |conn: &mut Conn| {
        run(conn, &format!("WAITAOF 1 {standbys} 20000"));
        size_of_all(site.directory.path(), "append.log")
    };
    let before = size(conn);
    run_all(
        conn,
        "RENAME {a}zset {a}next;ZADD {a}next -1 first;COPY {a}list {a}copy;LPOP {a}list;RPOP {a}copy 2",
    );
    run_all(
        conn,
        "MOVE {a}hash 2;COPY {a}text {a}text DB 3;SET {a}old 1 EX 1000;RENAME {a}text {a}old",
    );
    // At the next start, the source of this RENAME has expired, while its value has not.
    exec(
        conn,
        "PEXPIRE {a}copy 500;RENAME {a}copy {a}kept;COPY {a}kept {a}gone;PEXPIREAT {a}kept 4000000000000;RENAMENX {a}next {a}last",
    );
    let grown = size(conn) - before;
    assert!(before > 400_000 && grown < 30_000, "{before} and {grown} bytes");
    wait_for("the expiry", || conn.cmd("EXISTS {a}gone").int() == 0);
}

/// Returns the keys and values that [`carry_values`] leaves.
fn carried(conn: &mut Conn) -> Vec<Value> {
    let reads = "DBSIZE;ZRANGE {a}last 0 -1 WITHSCORES;LRANGE {a}list 0 -1;LRANGE {a}kept 0 -1;GET {a}old;TTL {a}old;EXPIRETIME {a}kept;\
        SELECT 2;DBSIZE;HLEN {a}hash;HGET {a}hash f7;SELECT 3;DBSIZE;GET {a}text;SELECT 0";
    let all = pipeline(conn, reads);
    assert_eq!(
        [&all[0], &all[5], &all[6], &all[9]].map(Value::int),
        [4, -1, 4_000_000_000, MEMBERS as i64]
    );
    all
}

#[test]
fn a_renamed_value_is_not_written_to_the_log_again() {
    let (site, flags) = (Site::new(), format!("--dir data {LOGGED}"));
    let mut server = site.alone(&flags);
    carry_values(&site, &mut server.conn(), 0);
    let before = carried(&mut server.conn());
    server.kill();
    assert!(carried(&mut site.alone(&flags).conn()) == before);
}

#[test]
fn a_renamed_value_is_not_sent_to_the_standby_again() {
    let site = Site::new();
    let mut servers = site.three(LOGGED);
    carry_values(&site, &mut servers[0].conn(), 1);
    let before = carried(&mut servers[0].conn());
    let has_keys = |at: &usize| matches!(site.node(at + 1, 0).cmd("DBSIZE"), Value::Int(1..));
    let primary = (0..3).find(has_keys).unwrap();
    servers[primary].kill();
    let mut conn = servers[(primary + 1) % 3].conn();
    wait_for("the takeover", || matches!(conn.cmd("DBSIZE"), Value::Int(_)));
    assert!(carried(&mut conn) == before);
}

/// Returns the metadata files of a directory, at any depth.
fn metadata_files(path: &std::path::Path) -> Vec<Vec<u8>> {
    let read = |entry: fs::DirEntry| match entry.file_name() == "metadata.json" {
        true => Vec::from_iter(fs::read(entry.path())),
        false => metadata_files(&entry.path()),
    };
    path.read_dir().into_iter().flatten().flatten().flat_map(read).collect()
}

/// Waits until all copies of the metadata have a text, and returns them.
fn stored(site: &Site, text: &str) -> Vec<Vec<u8>> {
    wait_ok(|| {
        let all = metadata_files(site.directory.path());
        let have = all.iter().all(|it| String::from_utf8_lossy(it).contains(text));
        have.then_some(all).ok_or(format!("a copy lacks {text}"))
    })
}

fn change_users_and_settings(site: &Site, conn: &mut Conn) {
    wait_for("the users", || conn.cmd("ACL SETUSER u1 ~first") == ok());
    let before = stored(site, "~first");
    let changes = "ACL SETUSER u7 ~second;ACL DELUSER u8;CONFIG SET slowlog-max-len 77777";
    run_all(conn, changes);
    let after = stored(site, "77777");
    for (before, after) in before.iter().zip(&after) {
        assert!(
            before.len() > 1 << 20
                && after.starts_with(before)
                && after.len() < before.len() + 9000
        );
    }
    run_all(conn, changes);
    assert_eq!(conn.cmd("ACL DELUSER u8").int(), 0);
    assert_eq!(conn.cmd("LARDER UNSET maxmemory-policy").int(), 0);
    assert!(stored(site, "77777") == after);

    // The same value once more replaces that of a single node.
    let mut node = site.node(1, 0);
    run(&mut node, "CONFIG SET slowlog-max-len 5");
    wait_for("the stored value", || {
        run(conn, "CONFIG SET slowlog-max-len 77777");
        node.cmd("CONFIG GET slowlog-max-len").items()[1].text() == "77777"
    });
}

fn assert_users(server: &Server) {
    let mut conn = server.conn();
    wait_for(
        "the users",
        || matches!(conn.cmd("ACL USERS"), Value::Array(all) if all.len() == 10_000),
    );
    assert!(conn.cmd("AUTH u8 secret8").text().starts_with("WRONGPASS"));
    run_all(&mut conn, "AUTH u9999 secret9999;AUTH u7 secret7;GET second;GET team7:a");
}

fn site_with_users() -> Site {
    let site = Site::new();
    let line = |at| {
        format!("user u{at} on >secret{at} ~team{at}:* &team{at}:* +@read +@write -@dangerous\n")
    };
    fs::write(site.path("users.acl"), String::from_iter((0..10_000).map(line))).unwrap();
    site
}

#[test]
fn a_lone_server_stores_only_the_changes_of_ten_thousand_users() {
    let (site, flags) = (site_with_users(), "--dir data --aclfile users.acl");
    let mut server = site.alone(flags);
    change_users_and_settings(&site, &mut server.conn());
    run(&mut server.conn(), "ACL SAVE");
    server.kill();
    let server = site.alone(flags);
    assert_users(&server);
    assert_eq!(server.conn().cmd("CONFIG GET slowlog-max-len").items()[1].text(), "77777");
}

#[test]
fn three_servers_store_only_the_changes_of_ten_thousand_users() {
    let (site, flags) = (site_with_users(), "--aclfile users.acl");
    let mut servers = site.three(flags);
    change_users_and_settings(&site, &mut servers[1].conn());
    servers[2].kill();
    servers[2] = site.machine(3, flags).ready();
    servers.iter().for_each(assert_users);
}

#[test]
fn a_lone_server_answers_about_itself_without_a_link() {
    let site = Site::new();
    let server = site.alone("");
    let (mut conn, mut node) = (server.conn(), site.node(1, 0));
    run_all(&mut conn, "SET key value;GET key;CONFIG RESETSTAT;GET key");
    let lines = "INFO;CONFIG GET *;SLOWLOG GET;SLOWLOG LEN;LATENCY LATEST;MEMORY STATS;MEMORY DOCTOR;LASTSAVE;PUBSUB CHANNELS;\
        FUNCTION STATS;SCRIPT LOAD return;SCRIPT EXISTS none";
    run_all(&mut conn, lines);
    let at_node = node.cmd("INFO commandstats").text();
    for name in [
        "info",
        "config|get",
        "slowlog",
        "latency",
        "memory",
        "lastsave",
        "pubsub",
        "function",
        "script",
    ] {
        assert!(!at_node.contains(&format!("cmdstat_{name}")), "{at_node}");
    }
    // In a transaction, the coordinator asks the node over a link, and merges the replies.
    let names = |reply: &Value| {
        Vec::from_iter(reply.text().lines().map(|it| it.split(':').next().unwrap().to_owned()))
    };
    assert_eq!(names(&conn.cmd("INFO")), names(&exec(&mut conn, "INFO").items()[0]));
    let line = conn.cmd("INFO nodes").text();
    assert!(
        line.contains(",state=up,keys=1,memory=") && line.contains(",hits=1,misses=0,"),
        "{line}"
    );
    let sorted = |reply: &Value| {
        let pairs = reply.items().chunks(2).map(|pair| [pair[0].text(), pair[1].text()]);
        std::collections::BTreeSet::from_iter(pairs)
    };
    assert_eq!(
        sorted(&conn.cmd("CONFIG GET *")),
        sorted(&exec(&mut conn, "CONFIG GET *").items()[0])
    );
}

#[test]
fn a_single_section_of_info_has_the_sums_of_three_servers() {
    let site = Site::new();
    let servers = site.three("--colocate-auto no --replicas 0");
    let conn = &mut servers[0].conn();
    run_all(conn, "SET {a} 1;SET {b} 1;SET {c} 1;GET {a};GET {b};GET {c}");
    for (section, line) in [
        ("keyspace", "db0:keys=3,"),
        ("stats", "keyspace_hits:3\r"),
        ("persistence", "rdb_changes_since_last_save:3\r"),
    ] {
        let text = conn.cmd(&format!("INFO {section}")).text();
        assert!(text.contains(line), "{text}");
    }
}
