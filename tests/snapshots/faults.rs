//! Damaged files, failing disks, kills, and too little memory.

use super::*;
use crate::util::http;
use rustix::process::{Pid, Resource, Rlimit, prlimit};

/// Returns a directory with a final snapshot of this many keys.
fn saved(keys: usize) -> Directory {
    let directory = Directory::new();
    let node = directory.node(&[]);
    fill_with_noise(&mut node.conn(), keys);
    stop(node);
    directory
}

#[test]
fn a_damaged_or_newer_file_is_named_and_kept() {
    let directory = saved(2000);
    let good = directory.read(FINAL);
    let with = |at: usize, bytes: &[u8]| [&good[..at], bytes, &good[at + bytes.len()..]].concat();
    let versions = [99, 0, 1, 0];
    let sum = twox_hash::XxHash3_64::oneshot_with_seed(8 << 8, &versions).to_le_bytes();
    for (content, reason) in [
        (Vec::new(), "damaged"),
        (good[..good.len() / 2].to_vec(), "cut short"),
        (with(good.len() - 1000, b"other"), "damaged in the frame"),
        (with(30, &[0x7f; 8]), "damaged in the frame at byte 29"),
        (with(17, &[&versions[..], &sum].concat()), "newer release"),
        (b"REDIS0011".to_vec(), "larder import"),
    ] {
        std::fs::write(directory.file(FINAL), &content).unwrap();
        let log = directory.refusal(&[]);
        assert!(log.contains(reason) && log.contains(FINAL), "{reason}: {log}");
        assert!(directory.read(FINAL) == content);
    }
}

#[test]
fn a_directory_has_one_process() {
    let directory = Directory::new();
    let _first = directory.node(&[]);
    let log = directory.refusal(&[]);
    assert!(log.contains("another process uses it"), "{log}");
}

#[test]
fn a_full_disk_leaves_the_previous_file_and_shows() {
    let (directory, metrics) = (Directory::new(), free_addr());
    let mut node = directory.node(&["--metrics", &metrics]);
    let limit = Rlimit { current: Some(50_000), maximum: Some(50_000) };
    prlimit(Pid::from_raw(node.pid() as i32), Resource::Fsize, limit).unwrap();
    let coordinator = Server::coordinator(&[&node], &[]);
    let conn = &mut coordinator.conn();
    assert_eq!(conn.cmd("SAVE"), ok());
    let previous = directory.read(LATEST);
    fill_with_noise(conn, 2000);
    assert!(conn.cmd("SAVE").text().starts_with("ERR cannot save "));
    assert_eq!(info(conn, "rdb_last_bgsave_status"), "err");
    assert_eq!(info(conn, "rdb_changes_since_last_save"), "2000");
    let page = http::get(&metrics, "/metrics");
    for name in ["saves_total", "failures_total", "failing"] {
        assert_eq!(page.sample(&format!("larder_snapshot_{name}")), Some(1.0), "{name}");
    }
    node.signal("TERM");
    assert_eq!(node.wait_exit().code(), Some(1));
    assert!(node.last_words().contains("there is no final snapshot"));
    assert_eq!(directory.read(LATEST), previous);
    assert_eq!(directory.file("").read_dir().unwrap().count(), 2, "only that and the lock");
}

/// Starts a save that cannot end, since a script that has written never does.
fn begin_endless_save(directory: &Directory) -> (Server, Conn) {
    let node = directory.node(&["--busy-reply-threshold", "10"]);
    let mut conn = node.conn();
    for line in ["MULTI", "BGSAVE", "EVAL \"redis.call('DEL', 'key:0') while true do end\" 0"] {
        conn.cmd(line);
    }
    conn.send("EXEC");
    wait_for("the save begins", || directory.file("latest.snapshot.tmp").exists());
    wait_for("the script runs", || node.conn().cmd("DBSIZE") != Value::Int(100));
    (node, conn)
}

#[test]
fn a_kill_or_an_interrupted_script_leaves_the_previous_file() {
    for signal in ["KILL", "TERM"] {
        let directory = saved(100);
        let (mut node, _conn) = begin_endless_save(&directory);
        node.signal(signal);
        assert!(!node.wait_exit().success(), "{}", node.last_words());
        assert_eq!(directory.node(&["--save", "3600 1"]).conn().cmd("DBSIZE").int(), 100);
        assert!(!directory.file("latest.snapshot.tmp").exists());
    }
}

#[test]
fn keys_that_do_not_fit_are_not_lost_silently() {
    let directory = saved(30_000);
    let whole = directory.read(FINAL);
    let log = directory.refusal(&["--maxmemory", "2mb", "--maxmemory-policy", "noeviction"]);
    assert!(log.contains("needs a --maxmemory of about"), "{log}");
    let log = stop(directory.node(&["--maxmemory", "2mb"]));
    assert!(log.contains("keys of the snapshot were evicted"), "{log}");
    stop(directory.node(&[]));
    assert!(directory.read("unloaded.snapshot") == whole);
}

#[test]
fn a_full_node_restarts_with_the_same_limit() {
    let directory = Directory::new();
    let flags = ["--maxmemory", "2mb", "--maxmemory-policy", "noeviction"];
    let node = directory.node(&flags);
    let mut conn = node.conn();
    let keys = (0..).take_while(|n| conn.cmd(&format!("SET {n} {n:01000}")) == ok()).count();
    stop(node);
    let node = directory.node(&flags);
    assert_eq!(node.conn().cmd("DBSIZE").int(), keys as i64);
    assert!(node.conn().cmd("SETRANGE more 1000000 x").text().starts_with("OOM"));
}
