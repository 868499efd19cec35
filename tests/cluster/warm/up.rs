//! Warm restarts of `larder up`.

use super::{KEYS, check, check_counter, cluster_command, count, fill, set_all, write_on};
use crate::util::{Server, larder, ok, wait_for};
use std::fs;
use tempfile::{TempDir, tempdir};

fn start(dir: &TempDir, nodes: &str) -> Server {
    Server::up(&["--snapshot-dir", dir.path().to_str().unwrap(), "--nodes", nodes])
}

#[track_caller]
fn ended(mut up: Server) {
    assert!(up.wait_exit().success(), "{}", up.stderr());
}

#[track_caller]
fn shut_down(up: Server, request: &str) {
    let mut conn = up.conn();
    conn.send(request);
    ended(up);
}

#[track_caller]
fn refused(dir: &TempDir, nodes: &str, words: &str) {
    let mut command = larder(&["up", "--port", "0", "--nodes", nodes, "--snapshot-dir"]);
    let (mut up, _lines) = Server::launch(command.arg(dir.path()));
    assert!(!up.wait_exit().success());
    wait_for(words, || up.stderr().contains(words));
}

#[test]
fn every_orderly_stop_keeps_everything() {
    let dir = tempdir().unwrap();
    let mut up = start(&dir, "2");
    fill(&mut up.conn());
    for (how, nodes) in [("INT", "2"), ("TERM", "2"), ("SHUTDOWN", "2"), ("stop", "3")] {
        let (writer, mut conn) = (write_on(up.conn()), up.conn());
        match how {
            "SHUTDOWN" => conn.send(how),
            "stop" => drop(cluster_command(&[how, &up.addr])),
            _ => up.signal(how),
        }
        ended(up);
        refused(&dir, "1", "start with --nodes 2");
        up = start(&dir, nodes);
        check(&mut up.conn());
        check_counter(&mut up.conn(), writer.join().unwrap());
    }
}

#[test]
fn a_snapshot_loads_once_and_only_in_its_cluster() {
    let dir = tempdir().unwrap();
    let file = dir.path().join("node-1/final.snapshot");
    let mut up = start(&dir, "1");
    for how in ["SHUTDOWN NOSAVE", "SHUTDOWN", "lose the table"] {
        assert_eq!(up.conn().cmd("CONFIG SET recovery exact"), ok());
        set_all(&mut up.conn(), "old");
        shut_down(up, "SHUTDOWN");
        let copy = fs::read(&file).unwrap();
        if how.starts_with("SHUTDOWN") {
            let up = start(&dir, "1");
            assert_eq!(count(&mut up.conn(), "old"), KEYS);
            assert_eq!(up.conn().cmd("FLUSHALL"), ok());
            shut_down(up, how);
            fs::write(&file, copy).unwrap();
        } else {
            fs::remove_file(dir.path().join("member/table.json")).unwrap();
        }
        up = start(&dir, "1");
        wait_for("it says why", || up.stderr().contains("Its file is not loaded"));
        assert_eq!(count(&mut up.conn(), "old"), 0, "{how}");
    }
}

#[test]
fn a_failed_save_or_load_can_be_repeated() {
    let dir = tempdir().unwrap();
    let (node, away) = (dir.path().join("node-2"), dir.path().join("away"));
    let up = start(&dir, "2");
    fill(&mut up.conn());
    fs::rename(&node, &away).unwrap();
    up.signal("TERM");
    wait_for("it goes on", || up.stderr().contains("this node goes on"));
    fs::rename(&away, &node).unwrap();
    shut_down(up, "SHUTDOWN");
    let file = node.join("final.snapshot");
    let whole = fs::read(&file).unwrap();
    let mut damaged = whole.clone();
    damaged[whole.len() / 2] ^= 1;
    fs::write(&file, damaged).unwrap();
    refused(&dir, "2", "node-2/final.snapshot");
    fs::write(&file, whole).unwrap();
    let mut up = start(&dir, "2");
    check(&mut up.conn());
    fs::rename(&node, &away).unwrap();
    let mut conn = up.conn();
    conn.send("SHUTDOWN FORCE");
    assert_eq!(up.wait_exit().code(), Some(1));
}
