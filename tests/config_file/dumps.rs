//! `dir`, `save`, and the files that Redis has left.

use super::*;

/// Returns a directory in which Redis has saved, and the dump.
fn after_redis(text: &str) -> (Home, Vec<u8>) {
    let home = Home::new(text);
    let redis = Server::redis(&["--dir", home.0.path().to_str().unwrap()]);
    let mut conn = redis.conn();
    for line in [
        "SET k old PXAT 9000000000123",
        r##"FUNCTION LOAD "#!lua name=lib\x0aredis.register_function('f', function() return 42 end)""##,
        "SELECT 9",
        "DEBUG POPULATE 300 key 10000",
        "RPUSH list a b",
        "SAVE",
    ] {
        assert!(!matches!(conn.cmd(line), Value::Error(_)), "{line}");
    }
    let dump = fs::read(home.path("dump.rdb")).unwrap();
    (home, dump)
}

fn check_loaded(node: &Server) {
    let mut conn = node.conn();
    assert_eq!(conn.cmd("PEXPIRETIME k").int(), 9_000_000_000_123);
    assert_eq!(conn.cmd("SELECT 9"), ok());
    assert_eq!(["FCALL f 0", "LLEN list", "DBSIZE"].map(|line| conn.cmd(line).int()), [42, 2, 301]);
}

#[test]
fn a_dump_survives_crashes_and_never_replaces_newer_data() {
    let (home, dump) = after_redis("dir .");
    // Each of these nodes is killed.
    check_loaded(&home.node());
    check_loaded(&home.node());
    let node = home.node();
    assert_eq!(node.conn().cmd("SET k new"), ok());
    stop(node);
    // As after a crash between the snapshot and the mark.
    fs::remove_file(home.path("rdb.seen")).unwrap();
    let node = home.node();
    assert_eq!(node.conn().cmd("GET k").text(), "new");
    assert_eq!([node.conn().cmd("FLUSHALL"), node.conn().cmd("FUNCTION FLUSH")], [ok(), ok()]);
    stop(node);
    assert_eq!(home.node().conn().cmd("DBSIZE").int(), 0);
    assert_eq!(fs::read(home.path("dump.rdb")).unwrap(), dump);
}

#[test]
fn a_server_logs_what_it_loads() {
    let (home, _) = after_redis("");
    let server = Server::lone(&["--dir", home.0.path().to_str().unwrap()]);
    wait_for("the log has the number of keys", || {
        server
            .stderr()
            .lines()
            .any(|line| line.contains("dump loaded") && line.contains("keys=302"))
    });
}

#[test]
fn append_only_files_are_loaded_once_and_win_over_an_older_dump() {
    for (text, is_single) in [("appendonly yes", false), ("dir .", false), ("appendonly yes", true)]
    {
        let (home, dump) = after_redis(text);
        let redis = Server::redis(&["--dir", home.0.path().to_str().unwrap()]);
        let mut conn = redis.conn();
        let preamble =
            format!("CONFIG SET aof-use-rdb-preamble {}", if is_single { "no" } else { "yes" });
        assert_eq!([conn.cmd(&preamble), conn.cmd("CONFIG SET appendonly yes")], [ok(), ok()]);
        wait_for("the rewrite", || {
            conn.cmd("INFO persistence").text().contains("aof_rewrite_in_progress:0")
        });
        assert_eq!(conn.cmd("SET later 1"), ok());
        drop(redis);
        let files = || {
            let all = fs::read_dir(home.path("appendonlydir")).unwrap();
            let mut paths: Vec<PathBuf> = all.map(|entry| entry.unwrap().path()).collect();
            paths.sort();
            paths.iter().map(|path| fs::read(path).unwrap()).collect::<Vec<_>>()
        };
        let before = files();
        if is_single {
            home.write("appendonly.aof", before[..2].concat());
            fs::rename(home.path("appendonlydir"), home.path("away")).unwrap();
        }
        let node = home.node();
        check_loaded(&node);
        assert_eq!(node.conn().cmd("INCR later").int(), 2, "{text}");
        stop(node);
        assert_eq!(home.node().conn().cmd("GET later").text(), "2");
        assert!(
            (is_single || files() == before) && fs::read(home.path("dump.rdb")).unwrap() == dump
        );
    }
}

#[test]
fn a_damaged_append_only_file_stops_the_start() {
    let home = Home::new("appendonly yes\naof-load-truncated NO");
    home.write("appendonly.aof", "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n*3\r\n$3\r\nSE");
    has(&home.failure(&["node", FILE, "--port", "0"]), "redis-check-aof --fix");
    home.write("appendonly.aof", "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n");
    assert_eq!(home.node().conn().cmd("GET k").text(), "v");
}

#[test]
fn a_dump_loads_whole_or_the_node_does_not_start() {
    let (home, dump) = after_redis("dir .\ndbfilename other.rdb");
    stop(home.node());
    let fail = |limit: &str| {
        home.failure(&["node", FILE, "--port", "0", "--maxmemory", limit, "--compression", "no"])
    };
    home.write("other.rdb", &dump[..dump.len() - 3]);
    has(&fail("0"), "truncated");
    home.write("other.rdb", &dump);
    has(&fail("2mb"), "maxmemory 2mb is full");
    fs::create_dir(home.path("rdb.seen.tmp")).unwrap();
    has(&fail("0"), "rdb.seen");
    fs::remove_dir(home.path("rdb.seen.tmp")).unwrap();
    check_loaded(&home.node());
}

#[test]
fn without_rules_only_a_directory_with_data_gets_snapshots() {
    let text = "dir .\nsave \"\"";
    let empty = Home::new(text);
    stop(empty.node());
    assert_eq!(fs::read_dir(&empty.0).unwrap().count(), 1);
    let (home, _) = after_redis(text);
    has(&home.output(&["config", "check", FILE, "--role", "up"]), "dump.rdb is not loaded");
    stop(home.node());
    fs::remove_file(home.path("dump.rdb")).unwrap();
    check_loaded(&home.node());
}
