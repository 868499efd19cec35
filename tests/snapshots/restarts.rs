//! What a node outside a cluster loads at its start.

use super::*;
use std::os::unix::fs::PermissionsExt;

#[test]
fn every_orderly_stop_keeps_keys_deadlines_and_functions() {
    let directory = Directory::new();
    let mut node = directory.node(&[]);
    write_sample(&mut node.conn());
    for way in ["TERM", "INT", "SHUTDOWN", "SHUTDOWN SAVE", "SHUTDOWN NOW"] {
        let mut conn = node.conn();
        assert_eq!(conn.cmd(&format!("SET way \"{way}\"")), ok());
        if way.starts_with("SHUTDOWN") {
            conn.send(way)
        } else {
            node.signal(way)
        }
        assert!(node.wait_exit().success(), "{}", node.last_words());
        node = directory.node(&[]);
        let conn = &mut node.conn();
        assert_eq!(info(conn, "rdb_changes_since_last_save"), "0");
        assert_eq!(info(conn, "rdb_last_load_keys_loaded"), "10");
        assert_eq!(conn.cmd("GET way").text(), way);
        check_sample(conn);
    }
    let mode = |name| directory.file(name).metadata().unwrap().permissions().mode() & 0o777;
    assert_eq!((mode(""), mode(LATEST)), (0o700, 0o600));
}

#[test]
fn recency_is_kept_and_time_goes_on() {
    let directory = Directory::new();
    let node = directory.node(&[]);
    let mut conn = node.conn();
    conn.cmd("SET brief v PX 300");
    conn.cmd("SET new v");
    let Value::Bulk(payload) = conn.cmd("DUMP new") else { panic!("no payload") };
    assert_eq!(conn.args(&[b"RESTORE", b"old", b"0", &payload, b"IDLETIME", b"5000"]), ok());
    stop(node);
    let node = directory.node(&[]);
    let mut conn = node.conn();
    assert!((4990..5200).contains(&conn.cmd("OBJECT IDLETIME old").int()));
    assert!(conn.cmd("OBJECT IDLETIME new").int() < 200);
    wait_for("the key expires", || conn.cmd("DBSIZE").int() == 2);
}

const EXACT: &[&str] = &["--recovery", "exact"];

#[test]
fn with_exact_recovery_an_overwritten_value_does_not_come_back() {
    for way in ["KILL", "TERM", "SHUTDOWN NOSAVE"] {
        let directory = Directory::new();
        let node = directory.node(EXACT);
        node.conn().cmd("SET k old");
        stop(node);
        let saved = directory.read(FINAL);
        let mut node = directory.node(&["--shutdown-on-sigterm", "nosave"]);
        let mut conn = node.conn();
        assert_eq!(conn.cmd("GETSET k new").text(), "old");
        if way.starts_with("SHUTDOWN") {
            conn.send(way)
        } else {
            node.signal(way)
        }
        node.wait_exit();
        let node = directory.node(EXACT);
        assert_eq!(node.conn().cmd("GET k"), Value::Null, "{way}");
        assert_eq!(node.conn().cmd("SAVE"), ok());
        assert!(stop(node).contains("unloaded.snapshot"));
        assert_eq!(directory.read("unloaded.snapshot"), saved);
    }
}

#[test]
fn with_rules_the_latest_snapshot_loads_after_a_crash() {
    let directory = Directory::new();
    let mut node = directory.node(&["--save", "3600 1 1 2"]);
    let conn = &mut node.conn();
    conn.cmd("MSET a 1 b 2");
    await_info(conn, "rdb_saves", "1");
    conn.cmd("SET a unsaved");
    assert_eq!(info(conn, "rdb_changes_since_last_save"), "1");
    node.kill();
    let mut node = directory.node(&["--save", "3600 1"]);
    let conn = &mut node.conn();
    assert_eq!(conn.cmd("GET a").text(), "1");
    conn.cmd("FLUSHALL");
    await_info(conn, "rdb_saves", "1");
    node.kill();
    assert_eq!(directory.node(&["--save", "3600 1"]).conn().cmd("DBSIZE").int(), 0);
}

#[test]
fn up_with_a_fixed_list_restarts_on_any_ports() {
    let directory = Directory::new();
    let up = Server::up(&directory.flags(&["--fixed"]));
    write_sample(&mut up.conn());
    stop(up);
    let log = log_of(&directory.flags(&["up", "--fixed", "--port", "0", "--nodes", "2"]), 1);
    assert!(log.contains("another number of --nodes"), "{log}");
    // Its coordinator fails after the nodes have loaded.
    let socket = format!("{}/missing/socket", directory.path);
    log_of(&directory.flags(&["up", "--fixed", "--port", "0", "--unixsocket", &socket]), 1);
    check_sample(&mut Server::up(&directory.flags(&["--fixed"])).conn());
}

#[test]
fn stored_snapshots_load() {
    load_stored(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/releases/format-1.snapshot"));
    load_stored(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/releases/format-2.snapshot"));
}

fn load_stored(stored: &str) {
    let directory = Directory::new();
    // Records it once. A new format gets a new file.
    if std::env::var_os("LARDER_RECORD").is_some() && !PathBuf::from(stored).exists() {
        let node = directory.node(&[]);
        write_sample(&mut node.conn());
        stop(node);
        std::fs::write(stored, directory.read(FINAL)).unwrap();
    }
    std::fs::create_dir_all(&directory.path).unwrap();
    std::fs::copy(stored, directory.file(FINAL)).unwrap();
    check_sample(&mut directory.node(&[]).conn());
}

#[test]
fn an_empty_snapshot_does_not_replace_one_that_was_not_loaded() {
    let directory = Directory::new();
    let mut node = directory.node(EXACT);
    fill(&mut node.conn(), 100);
    assert_eq!(node.conn().cmd("SAVE"), ok());
    node.kill();
    let saved = directory.read(LATEST);
    stop(directory.node(EXACT));
    directory.node(EXACT).kill();
    stop(directory.node(EXACT));
    assert!(directory.read("unloaded.snapshot") == saved);
}

#[test]
fn the_directory_of_another_command_is_refused() {
    let directory = Directory::new();
    stop(Server::up(&directory.flags(&["--fixed"])));
    assert!(directory.refusal(&[]).contains("was saved by `larder up --fixed`"));
    let log = log_of(&directory.flags(&["up", "--port", "0"]), 1);
    assert!(log.contains("was saved by `larder up --fixed`"), "{log}");
}
