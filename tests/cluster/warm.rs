//! `larder cluster stop`, and the start after it.

mod signals;
mod suspended;
mod up;

use super::group::wait_voters;
use super::harness::{Cluster, Home, Member, cluster_command, cluster_status};
use crate::util::{Conn, EVENTUALLY, Value, larder, ok, wait_for};
use std::fs;
use std::thread::JoinHandle;

const KEYS: usize = 600;
const LIBRARY: &[u8] = b"#!lua name=lib\nredis.register_function('seven', function() return 7 end)";
const DEADLINE: i64 = 4_000_000_000_123;

pub fn start(nodes: usize, followers: usize) -> Cluster {
    let home = Home::new();
    let authority = home.coordinator(&[], &[]);
    let join = authority.control.clone();
    let mut coordinators = vec![authority];
    coordinators.extend((0..followers).map(|_| home.coordinator(&[&join], &[])));
    let mut cluster = Cluster { coordinators, nodes: Vec::new(), home };
    (0..nodes).for_each(|_| add_node(&mut cluster));
    cluster.wait_settled(nodes);
    fill(&mut cluster.conn());
    cluster
}

fn add_node(cluster: &mut Cluster) {
    add_with(cluster, &[]);
}

pub fn add_with(cluster: &mut Cluster, flags: &[&str]) {
    let directory = file(cluster, cluster.nodes.len(), "");
    let join: Vec<&str> = cluster.coordinators.iter().map(|one| one.control.as_str()).collect();
    let node = cluster.home.node(&join, &[&["--snapshot-dir", &directory], flags].concat());
    cluster.nodes.push(node);
}

fn file(cluster: &Cluster, node: usize, name: &str) -> String {
    cluster.home.path(&format!("snapshots-{node}/{name}"))
}

fn set_all(conn: &mut Conn, value: &str) {
    let pairs: String = (0..KEYS).map(|number| format!(" key:{number} {value}")).collect();
    assert_eq!(conn.cmd(&format!("MSET{pairs}")), ok());
}

/// Returns how many of these keys have a value.
fn count(conn: &mut Conn, value: &str) -> usize {
    let keys: String = (0..KEYS).map(|number| format!(" key:{number}")).collect();
    let wanted = conn.cmd(&format!("ECHO {value}"));
    conn.cmd(&format!("MGET{keys}")).items().iter().filter(|&found| *found == wanted).count()
}

fn fill(conn: &mut Conn) {
    set_all(conn, "old");
    assert_eq!(conn.cmd(&format!("SET expiring v PXAT {DEADLINE}")), ok());
    let script = "for i = 1, 5000 do redis.call('zadd', KEYS[1], i, i) end \
                  return redis.call('restore', KEYS[2], 0, redis.call('dump', KEYS[1]), 'idletime', 5000)";
    assert_eq!(conn.cmd(&format!("EVAL \"{script}\" 2 big {{big}}idle")), ok());
    assert_eq!(conn.args(&[b"FUNCTION", b"LOAD", LIBRARY]).text(), "lib");
}

#[track_caller]
pub fn check(conn: &mut Conn) {
    assert_eq!(count(conn, "old"), KEYS);
    assert_eq!(conn.cmd("PEXPIRETIME expiring").int(), DEADLINE);
    assert_eq!(conn.cmd("ZCARD big").int(), 5000);
    assert!((4990..5300).contains(&conn.cmd("OBJECT IDLETIME {big}idle").int()));
    assert_eq!(conn.cmd("FCALL seven 1 big").int(), 7);
    wait_for("the coordinator lists it", || conn.cmd("FUNCTION LIST").items().len() == 1);
}

/// Increments a counter until that fails. Returns the last value that was acknowledged.
fn write_on(mut conn: Conn) -> JoinHandle<i64> {
    let mut last = conn.cmd("INCR counter").int();
    std::thread::spawn(move || {
        loop {
            conn.send("INCR counter");
            match conn.try_read(EVENTUALLY) {
                Some(Value::Int(value)) => last = value,
                Some(Value::Error(error)) if error.starts_with("TRYAGAIN") => {}
                _ => return last,
            }
        }
    })
}

#[track_caller]
fn check_counter(conn: &mut Conn, acknowledged: i64) {
    let found = conn.cmd("INCRBY counter 0").int();
    assert!((acknowledged..=acknowledged + 1).contains(&found), "{found} {acknowledged}");
}

#[track_caller]
pub fn wait_ended(cluster: &mut Cluster) {
    for member in cluster.nodes.iter_mut().chain(&mut cluster.coordinators) {
        assert!(member.server.wait_exit().success(), "{}", member.server.stderr());
    }
}

/// Stops the cluster through its last coordinator.
#[track_caller]
pub fn stop(cluster: &mut Cluster) -> String {
    let said = cluster_command(&["stop", &cluster.coordinators.last().unwrap().server.addr]);
    wait_ended(cluster);
    said
}

#[track_caller]
pub fn stop_fails(cluster: &Cluster, flags: &[&str], words: &[&str]) {
    let mut command = larder(&["cluster", "stop", &cluster.authority().server.addr]);
    let output = command.args(flags).output().unwrap();
    let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(1), "{said}");
    assert!(words.iter().all(|word| said.contains(word)), "{said}");
}

pub fn restart(cluster: &mut Cluster) {
    restart_with(cluster, cluster.nodes.len());
}

pub fn restart_with(cluster: &mut Cluster, owners: usize) {
    cluster.coordinators.iter_mut().chain(&mut cluster.nodes).for_each(Member::restart);
    cluster.wait_settled(owners);
}

#[test]
fn three_voters_stop_under_writes_and_two_start_with_a_new_key() {
    let mut cluster = start(2, 2);
    let leader = wait_voters(&cluster, 3, None);
    let writer = write_on(cluster.conn());
    let said = stop(&mut cluster);
    assert!(said.contains("Keys saved: 604, on 2 of 2 nodes.\nDone"), "{said}");
    fs::remove_file(cluster.home.key()).unwrap();
    cluster_command(&["keygen", &cluster.home.key()]);
    cluster.coordinators.remove(leader);
    cluster.nodes.iter_mut().chain(&mut cluster.coordinators).for_each(Member::restart);
    cluster.wait_settled(2);
    check(&mut cluster.conn());
    check_counter(&mut cluster.conn(), writer.join().unwrap());
}

#[test]
fn a_stop_during_a_move_loses_nothing() {
    let mut cluster = start(1, 0);
    let writer = write_on(cluster.conn());
    add_node(&mut cluster);
    // The copy cannot end meanwhile.
    assert_eq!(cluster.nodes[1].server.conn().cmd("CLIENT PAUSE 3000 WRITE"), ok());
    wait_for("it joins", || cluster.authority().overview()["nodes"][1].is_array());
    stop(&mut cluster);
    restart(&mut cluster);
    check(&mut cluster.conn());
    check_counter(&mut cluster.conn(), writer.join().unwrap());
}

#[test]
fn a_late_node_is_awaited_and_then_brings_no_old_value() {
    let mut cluster = start(2, 0);
    let kept = cluster.nodes[0].server.conn().cmd("KEYS key:*").items().to_vec();
    stop(&mut cluster);
    cluster.coordinators[0].restart();
    assert_ne!(cluster.conn().cmd("FUNCTION FLUSH"), ok());
    cluster.nodes[0].restart();
    let (late, mut conn) = (cluster.nodes[1].server.addr.clone(), cluster.conn());
    wait_for("the status names the node", || {
        let (code, said) = cluster_status(&cluster.authority().server.addr);
        code == Some(3) && said.replace('\n', " ").contains(&format!("{late}, which may return"))
    });
    let request = format!("GET {}", kept[0].text());
    wait_for("the other one serves", || conn.cmd(&request).text() == "old");
    assert_ne!(conn.cmd("FLUSHALL"), ok());
    assert_eq!(conn.cmd("CONFIG SET resume-timeout 0"), ok());
    cluster.wait_settled(1);
    assert_eq!(count(&mut conn, "old"), kept.len());
    assert_eq!(conn.cmd("FCALL seven 1 big").int(), 7);
    cluster.nodes[1].restart();
    cluster.nodes[1].wait_logged(&["not loaded", "has served its slots since"]);
    cluster.wait_settled(2);
    assert_eq!(count(&mut conn, "old"), kept.len());
    assert_eq!(saved(&cluster, "unloaded.snapshot"), KEYS - kept.len());
}

#[test]
fn a_library_that_is_deleted_while_a_node_is_away_does_not_return() {
    let mut cluster = start(2, 0);
    stop(&mut cluster);
    cluster.coordinators[0].restart();
    cluster.nodes[0].restart();
    let mut conn = cluster.conn();
    wait_for("it is deleted", || conn.cmd("FUNCTION DELETE lib") == ok());
    cluster.nodes[1].restart();
    cluster.wait_settled(2);
    for mut conn in cluster.nodes.iter().map(|node| node.server.conn()).chain([conn]) {
        wait_for("nobody has it", || conn.cmd("FUNCTION LIST").items().is_empty());
    }
}

#[test]
fn the_cluster_goes_on_unless_all_can_save_or_it_is_forced() {
    let mut cluster = start(2, 0);
    let blocked = file(&cluster, 1, "");
    let away = cluster.home.path("away");
    fs::rename(&blocked, &away).unwrap();
    stop_fails(&cluster, &[], &["not stopped", &cluster.nodes[1].server.addr, "cannot save"]);
    cluster.wait_settled(2);
    check(&mut cluster.conn());
    fs::rename(&away, &blocked).unwrap();
    cluster.add_node();
    cluster.wait_settled(3);
    let lost = cluster.nodes[2].server.conn().cmd("KEYS key:*").items().len();
    stop_fails(&cluster, &[], &["not stopped", "has no --snapshot-dir", "--force"]);
    set_all(&mut cluster.conn(), "new");
    stop_fails(&cluster, &["--force"], &["has stopped, but", "2 of 3 nodes", "are lost"]);
    wait_ended(&mut cluster);
    restart(&mut cluster);
    assert_eq!(count(&mut cluster.conn(), "new"), KEYS - lost);
}

/// Returns how many of the keys the nodes' files of a name have together.
fn saved(cluster: &Cluster, name: &str) -> usize {
    let target = crate::util::Server::node(&[]);
    for path in (0..cluster.nodes.len()).map(|node| file(cluster, node, name)) {
        if fs::exists(&path).unwrap() {
            let output = larder(&["import", &path, &target.addr, "--merge"]).output().unwrap();
            assert!(output.status.success(), "{output:?}");
        }
    }
    count(&mut target.conn(), "old")
}

#[test]
fn a_save_that_succeeds_during_a_join_has_all_keys() {
    let mut cluster = start(2, 0);
    add_node(&mut cluster);
    let mut conn = cluster.conn();
    wait_for("a save after the join", || {
        let has_keys = cluster.nodes[2].server.conn().cmd("DBSIZE") != Value::Int(0);
        let is_saved = conn.cmd("SAVE") == ok();
        assert!(!is_saved || saved(&cluster, "latest.snapshot") == KEYS);
        is_saved && has_keys
    });
}
