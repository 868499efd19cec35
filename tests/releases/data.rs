//! The directories and files of the releases open whole. Each recorded cluster has loopback addresses of its own.

use super::recorded;
use crate::cluster::harness::{AGREE, overview, wait_settled};
use crate::tools::run;
use crate::util::{Server, larder, ok, wait_for};
use serde_json::{Value as Json, json};
use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::time::Instant;
use tempfile::TempDir;

fn copy_of(cluster: &str) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    let copied = Command::new("cp").arg("-rT").arg(recorded(cluster)).arg(dir.path()).status();
    assert!(copied.unwrap().success());
    dir
}

fn read(path: &Path) -> Json {
    serde_json::from_slice(&std::fs::read(path).unwrap()).unwrap()
}

fn member(dir: &TempDir, line: &str) -> Command {
    let mut command = larder(&line.split(' ').collect::<Vec<_>>());
    command.current_dir(dir);
    command
}

fn voters(overview: &Json) -> BTreeSet<&str> {
    let all = overview["status"]["group"]["voters"].as_array().into_iter().flatten();
    let voting = all.filter(|voter| voter["is_voter"] == true && voter["is_up"] == true);
    voting.map(|voter| voter["member"].as_str().unwrap()).collect()
}

/// Starts a recorded cluster, then again from what this build has written.
fn goes_on(cluster: &str) {
    let dir = copy_of(cluster);
    let record = read(&dir.path().join("cluster.json"));
    let before = &record["overview"];
    for _ in 0..2 {
        let lines = record["members"].as_array().unwrap().iter();
        let start = |line: &Json| Server::spawn_command(member(&dir, line.as_str().unwrap()));
        let members: Vec<Server> = lines.map(start).collect();
        let mut conn = members[0].conn();
        wait_for("the same coordinators vote", AGREE, || {
            voters(&overview(&mut conn)).is_superset(&voters(before))
        });
        wait_for("the cluster serves", AGREE, || conn.cmd("SET a 1") == ok());
        wait_settled(&members[0], 1);
        let after = overview(&mut conn);
        for field in ["id", "cluster", "nodes"] {
            assert_eq!(after[field], before[field], "{field}");
        }
        // A new table would begin at a random epoch.
        let epoch = |overview: &Json| overview["epoch"].as_i64().unwrap();
        assert!((0..50).contains(&(epoch(&after) - epoch(before))), "{after}");
    }
    assert_eq!(read(&dir.path().join("node-8/boot.json"))["format"], 3);
    // A voter that gives up its log moves it aside.
    let aside = Command::new("find").arg(dir.path()).args(["-name", "group.old-*"]).output();
    assert_eq!(aside.unwrap().stdout, b"");
}

#[test]
fn a_node_and_a_single_voter_of_d6fd660() {
    goes_on("d6fd660/single");
}

#[test]
fn a_node_and_a_single_voter_of_2e322a75() {
    goes_on("2e322a75/single");
}

#[test]
fn a_group_of_three_of_2e322a75() {
    goes_on("2e322a75/group");
}

#[test]
fn a_node_and_a_single_voter_of_6f48ed63() {
    goes_on("6f48ed63/single");
}

#[test]
fn a_group_of_three_of_6f48ed63() {
    goes_on("6f48ed63/group");
}

/// Starts servers from their recorded files, then again from what this build has written. They must reply as before.
fn replies_the_same(servers: &str) {
    let dir = copy_of(servers);
    let record = read(&dir.path().join("stored.json"));
    let texts = |list: &Json| -> Vec<String> { serde_json::from_value(list.clone()).unwrap() };
    for _ in 0..2 {
        let start = |line: &String| Server::spawn_command(member(&dir, line));
        let mut servers = Vec::from_iter(texts(&record["members"]).iter().map(start));
        let ask = |words: &[String]| {
            let mut command = Command::new("redis-cli");
            command.args(["-h", &servers[0].host, "-p", &servers[0].port.to_string()]);
            run(command.args(words), b"").out
        };
        let replies = record["replies"].as_array().unwrap();
        assert!(replies.len() > 20);
        for pair in replies {
            let (words, expected, began) = (texts(&pair[0]), &pair[1], Instant::now());
            let mut reply = ask(&words);
            // A cluster needs a moment to serve, and to list its functions.
            while reply != *expected && began.elapsed() < AGREE {
                reply = ask(&words);
            }
            assert_eq!(reply, *expected, "{words:?}");
        }
        ask(&texts(&record["stop"]));
        for server in &mut servers {
            assert!(server.wait_exit(AGREE).success(), "{}", server.stderr());
        }
    }
}

#[test]
fn a_node_with_a_snapshot_and_rewritten_files_of_6f48ed63() {
    replies_the_same("6f48ed63/node");
}

#[test]
fn a_node_with_users_in_its_rewritten_file_of_6f48ed63() {
    replies_the_same("6f48ed63/users");
}

#[test]
fn up_with_its_directory_of_6f48ed63() {
    replies_the_same("6f48ed63/up");
}

#[test]
fn a_parked_cluster_with_users_settings_and_standbys_of_6f48ed63() {
    replies_the_same("6f48ed63/parked");
}

#[test]
fn a_bare_start_counter_goes_on_even_if_it_is_ahead_of_the_clock() {
    let dir = copy_of("d6fd660/single/node-8");
    std::fs::write(dir.path().join("boot.json"), "9000000000000").unwrap();
    let data = larder::membership::DataDir::open(dir.path().to_str().unwrap()).unwrap();
    assert_eq!(data.next_incarnation().unwrap(), 9_000_000_000_001);
}

#[test]
fn a_newer_format_is_refused_as_newer_and_kept() {
    let line = "coordinator 127.0.0.1:0 --cluster-addr 127.0.0.1:0 --cluster-key-file new-key --data-dir coordinator-1";
    let newer = json!({"format": 4, "laid": "out otherwise"});
    for name in
        ["boot.json", "table.json", "coordinators.json", "group/voter.json", "group/snapshot.json"]
    {
        let dir = copy_of("2e322a75/group");
        // With the recorded key, it could reach the cluster of another test.
        assert!(member(&dir, "cluster keygen new-key").output().unwrap().status.success());
        let file = dir.path().join("coordinator-1").join(name);
        std::fs::write(&file, newer.to_string()).unwrap();
        let (mut server, _) = Server::launch(&mut member(&dir, line));
        assert_eq!(server.wait_exit(AGREE).code(), Some(1), "{name}");
        let said = server.last_words();
        assert!(said.contains(&format!("{name} was written by a newer release")), "{said}");
        assert!(!said.contains("damaged"), "{said}");
        assert_eq!(read(&file), newer);
    }
}
