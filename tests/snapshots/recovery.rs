//! Which copy a cluster goes on with after a crash, and which files it keeps.

use super::transfers::{Transfers, audit, await_progress};
use super::*;
use crate::cluster::harness::{Cluster, Home, Member, cluster_command, cluster_status};
use crate::cluster::standbys::wait_in_sync;
use crate::util::http;
use crate::util::noise;

const LOGS: &[&str] = &["--appendonly", "yes"];

/// Starts an owner, and its standby if there are two directories.
fn start(directories: &[Directory], flags: &[&str]) -> Cluster {
    let home = Home::new();
    let authority = home.coordinator(&[], &[]);
    let node = |(at, directory): (usize, &Directory)| {
        let flags = [flags, if at > 0 { &["--standby"] } else { &[] }].concat();
        home.node(&[&authority.control], &directory.flags(&flags))
    };
    let nodes = directories.iter().enumerate().map(node).collect();
    let cluster = Cluster { coordinators: vec![authority], nodes, home };
    cluster.wait_settled_with_standbys(1, directories.len() - 1);
    cluster
}

fn kill_all(cluster: &mut Cluster) {
    cluster.coordinators.iter_mut().chain(&mut cluster.nodes).for_each(|it| it.server.kill());
}

fn crash_and_restart(cluster: &mut Cluster) {
    kill_all(cluster);
    cluster.coordinators.iter_mut().chain(&mut cluster.nodes).for_each(Member::restart);
    cluster.wait_settled(1);
}

#[track_caller]
fn set(cluster: &Cluster, setting: &str) {
    assert_eq!(cluster.conn().cmd(&format!("CONFIG SET {setting}")), ok());
}

#[track_caller]
fn await_status(cluster: &Cluster, words: &str) {
    wait_for(words, || {
        let said = cluster_status(&cluster.authority().server.addr).1;
        said.split_whitespace().collect::<Vec<_>>().join(" ").contains(words)
    });
}

fn kept(directory: &Directory) -> usize {
    let names = std::fs::read_dir(&directory.path).unwrap().map(|it| it.unwrap().file_name());
    names.filter(|name| name.to_str().unwrap().starts_with("unloaded")).count()
}

#[test]
fn up_comes_back_from_its_logs_after_a_kill_and_after_a_stop() {
    let directory = Directory::new();
    let start = |nodes| {
        Server::up(&directory.flags(&["--appendonly", "yes", "--replicas", "1", "--nodes", nodes]))
    };
    let mut up = start("2");
    write_sample(&mut up.conn());
    assert_eq!(up.conn().cmd("WAITAOF 1 1 0").items(), [Value::Int(1), Value::Int(1)]);
    up.kill();
    has(
        &log_of(&directory.flags(&["up", "--port", "0", "--nodes", "1", "--replicas", "1"]), 2),
        &["would"],
    );
    up = start("2");
    check_sample(&mut up.conn());
    assert_eq!(up.conn().cmd("SET last 1"), ok());
    has(&stop(up), &["the append-only file has all keys"]);
    assert!(!directory.file("node-1").join(FINAL).exists());
    up = start("3");
    assert_eq!(up.conn().cmd("GET last").text(), "1");
    assert!(!up.stderr().contains("may lack"), "{}", up.stderr());
    check_sample(&mut up.conn());
}

#[test]
fn config_set_turns_the_logs_of_a_cluster_on_and_off() {
    let directories = [(); 2].map(|()| Directory::new());
    let mut cluster = start(&directories, &[]);
    cluster.store_small_keys(2000);
    let (transfers, mut conn) = (Transfers::begin(&cluster.authority().server), cluster.conn());
    has(&conn.cmd("WAITAOF 1 0 0").text(), &["appendonly is disabled"]);
    set(&cluster, "appendonly yes appendfsync always");
    let both = Value::Array(vec![Value::Int(1), Value::Int(1)]);
    wait_for("both have a log", || conn.cmd("WAITAOF 0 1 100") == both);
    has(&conn.cmd("BGREWRITEAOF").text(), &["started"]);
    await_info(&mut conn, "aof_rewrites", "2");
    await_progress(&mut conn);
    kill_all(&mut cluster);
    let seen = transfers.end();
    crash_and_restart(&mut cluster);
    let found = audit(&mut cluster.conn()).unwrap();
    assert!(found.iter().flatten().zip(seen.iter().flatten()).all(|(found, seen)| found >= seen));
    cluster.assert_small_keys(2000);
    wait_in_sync(&cluster, 1);
    wait_for("the standby's old log is superseded", || directories.iter().all(|it| kept(it) == 0));
    set(&cluster, "appendonly no recovery exact");
    wait_for("no log is left", || directories.iter().all(|it| !it.file(LOG).exists()));
    wait_for("the table knows", || matches!(cluster.conn().cmd("WAITAOF 1 0 1"), Value::Error(_)));
    assert_eq!(cluster.conn().cmd("DEL small:0").int(), 1);
    crash_and_restart(&mut cluster);
    assert_eq!(cluster.conn().cmd("DBSIZE").int(), 0);
}

#[test]
fn a_log_needs_a_directory_at_each_node() {
    let cluster = Cluster::start(2);
    let refusal = cluster.conn().cmd("CONFIG SET appendonly yes").text();
    has(&refusal, &["--snapshot-dir"]);
    assert!(cluster.nodes.iter().any(|node| refusal.contains(&node.server.addr)), "{refusal}");
    assert_eq!(cluster.conn().cmd("CONFIG SET appendonly no"), ok());
    assert!(cluster.conn().cmd("LARDER SETTINGS").items().is_empty());
}

#[test]
fn exact_takes_a_log_only_while_all_replies_wait_for_it() {
    let directory = [Directory::new()];
    let mut cluster = start(&directory, LOGS);
    set(&cluster, "recovery exact appendfsync always");
    cluster.store_small_keys(100);
    assert_eq!(cluster.conn().cmd("SAVE"), ok());
    crash_and_restart(&mut cluster);
    cluster.assert_small_keys(100);
    set(&cluster, "appendfsync no");
    assert_eq!(cluster.conn().cmd("SET small:0 new"), ok());
    crash_and_restart(&mut cluster);
    assert_eq!(cluster.conn().cmd("DBSIZE").int(), 0);
    cluster.nodes[0].wait_logged(&[
        "WARN",
        "starts empty",
        "`recovery`",
        "larder restore --unloaded",
    ]);
}

#[test]
fn latest_takes_the_newest_snapshot_whoever_has_it() {
    let directories = [(); 2].map(|()| Directory::new());
    let mut cluster = start(&directories, &[]);
    set(&cluster, "recovery latest");
    cluster.store_small_keys(1000);
    assert_eq!(cluster.conn().cmd("SAVE"), ok());
    assert_eq!(cluster.conn().cmd("DEL small:999").int(), 1);
    assert_eq!(cluster.nodes[1].server.conn().cmd("SAVE"), ok());
    kill_all(&mut cluster);
    cluster.coordinators[0].restart();
    cluster.nodes[0].restart();
    await_status(&cluster, "they go on with another copy");
    cluster.nodes[1].restart();
    cluster.wait_settled(1);
    assert_eq!(cluster.conn().cmd("DBSIZE").int(), 999);
    cluster.nodes[1].wait_logged(&["WARN", "may lack the last writes", "age_s"]);
    // Before anything is saved again.
    crash_and_restart(&mut cluster);
    cluster.assert_small_keys(999);
    assert_eq!(cluster.conn().cmd("DBSIZE").int(), 999);
}

#[test]
fn a_log_is_awaited_until_the_operator_chooses_the_standby_that_was_dropped() {
    for is_restarted in [false, true] {
        let (directories, metrics) = ([(); 2].map(|()| Directory::new()), free_addr());
        let mut cluster = start(&directories[..1], LOGS);
        let flags =
            directories[1].flags(&["--appendonly", "yes", "--standby", "--metrics", &metrics]);
        cluster.nodes.push(cluster.home.node(&[&cluster.authority().control], &flags));
        wait_in_sync(&cluster, 1);
        set(&cluster, "resume-timeout 0 cluster-node-timeout 0");
        cluster.store_small_keys(1000);
        assert_eq!(cluster.conn().cmd("WAITAOF 1 1 0").items()[1].int(), 1);
        cluster.nodes[1].server.freeze();
        assert_eq!(cluster.conn().cmd("SET only-at-the-owner 1"), ok());
        assert_eq!(cluster.conn().cmd("WAITAOF 1 0 0").items()[0].int(), 1);
        cluster.nodes[0].server.kill();
        if is_restarted {
            cluster.nodes[1].server.kill();
            cluster.nodes[1].restart();
        } else {
            cluster.nodes[1].server.thaw();
        }
        await_status(
            &cluster,
            "may return with its files. They wait without limit. To go on now with the copy at",
        );
        has(
            &said(
                &[
                    "cluster",
                    "leave",
                    &cluster.nodes[0].server.addr,
                    &cluster.authority().server.addr,
                    "--force",
                ],
                1,
            ),
            &["go on with the copy"],
        );
        cluster.wait_settled(1);
        cluster.assert_small_keys(1000);
        assert!(
            http::get(&metrics, "/metrics").sample("larder_recovered_copy_age_seconds").is_some()
        );
        // Its log has a write that no other file has, unless the thawed standby has found that in its socket.
        let has_arrived = cluster.conn().cmd("EXISTS only-at-the-owner").int() == 1;
        assert!(!(has_arrived && is_restarted));
        cluster.nodes[0].restart();
        wait_in_sync(&cluster, 1);
        std::thread::sleep(Duration::from_millis(600));
        assert!(kept(&directories[0]) == 1 || has_arrived);
    }
}

#[test]
fn status_names_the_standby_for_which_an_owner_with_a_log_waits() {
    let directories = [(); 2].map(|()| Directory::new());
    let mut cluster = start(&directories, LOGS);
    set(&cluster, "cluster-node-timeout 600000");
    cluster.store_small_keys(100);
    assert_eq!(cluster.conn().cmd("WAITAOF 1 1 0").items()[1].int(), 1);
    kill_all(&mut cluster);
    cluster.coordinators[0].restart();
    cluster.nodes[0].restart();
    let [standby, coordinator] = [&cluster.nodes[1], cluster.authority()].map(|it| &it.server.addr);
    await_status(&cluster, &format!("larder cluster leave {standby} "));
    has(&said(&["cluster", "leave", standby, coordinator, "--force"], 1), &["its own copy"]);
    cluster.wait_settled(1);
    cluster.assert_small_keys(100);
}

#[test]
fn a_log_that_was_loaded_in_part_is_never_superseded() {
    let directory = Directory::new();
    let start = |limit| {
        Server::up(&directory.flags(&["--appendonly", "yes", "--nodes", "1", "--maxmemory", limit]))
    };
    let up = start("100mb");
    for number in 0..300 {
        assert_eq!(
            up.conn().args(&[b"SET", format!("{number}").as_bytes(), &noise(100_000)]),
            ok()
        );
    }
    stop(up);
    for _ in 0..2 {
        let up = start("10mb");
        std::thread::sleep(Duration::from_millis(600));
        stop(up);
    }
    let node = Server::node(&[]);
    said(&["restore", "--unloaded", &directory.path, &node.addr], 0);
    assert_eq!(node.conn().cmd("DBSIZE").int(), 300);
}

#[test]
fn empty_starts_replace_no_file_and_name_the_command_that_loads_it() {
    let directory = Directory::new();
    let start = || Server::up(&directory.flags(&["--nodes", "2", "--recovery", "exact"]));
    for count in [3000, 100, 100, 100, 100] {
        let mut up = start();
        fill(&mut up.conn(), count);
        assert_eq!(up.conn().cmd("DBSIZE").int(), count as i64);
        assert_eq!(up.conn().cmd("SAVE"), ok());
        up.kill();
    }
    let up = start();
    has(&up.stderr(), &[&format!("larder restore --unloaded {}", directory.path)]);
    has(&said(&["restore", &directory.path, &up.addr], 1), &["--unloaded", "Nothing was restored"]);
    has(&said(&["restore", "--unloaded", &directory.path, &up.addr], 0), &["much larger"]);
    assert_eq!(up.conn().cmd("DBSIZE").int(), 100);
    let largest = |node: &str| {
        let files = std::fs::read_dir(directory.file(node)).unwrap().map(|it| it.unwrap().path());
        let files: Vec<_> = files.filter(|it| it.to_str().unwrap().contains("unloaded")).collect();
        assert_eq!(files.len(), 3);
        let largest = files.into_iter().max_by_key(|it| it.metadata().unwrap().len());
        largest.unwrap().to_str().unwrap().to_owned()
    };
    let (node, [first, second]) = (Server::node(&[]), ["node-1", "node-2"].map(largest));
    has(&said(&["restore", &first, &node.addr], 1), &["8192 of 16384 slots have no copy"]);
    said(&["restore", &first, &second, &node.addr], 0);
    assert_eq!(node.conn().cmd("DBSIZE").int(), 3000);
}

#[test]
fn restore_takes_each_slot_from_its_newest_copy() {
    let directories = [(); 2].map(|()| Directory::new());
    let mut cluster = start(&directories, &[]);
    set(&cluster, "colocate small:1");
    cluster.store_small_keys(1000);
    assert_eq!(cluster.conn().cmd("SAVE"), ok());
    cluster_command(&["failover", &cluster.nodes[0].server.addr, &cluster.authority().server.addr]);
    assert_eq!(cluster.conn().cmd("DEL small:1 small:2").int(), 2);
    assert_eq!(cluster.conn().cmd("SET small:3 new"), ok());
    assert_eq!(cluster.conn().cmd("SAVE"), ok());
    kill_all(&mut cluster);
    for [first, second] in
        [[0, 1], [1, 0]].map(|order| order.map(|at| directories[at].path.as_str()))
    {
        has(&said(&["restore", "--check", first, second], 0), &["not used", "whole"]);
        let node = Server::node(&[]);
        said(&["restore", first, second, &node.addr], 0);
        assert_eq!(
            (node.conn().cmd("DBSIZE").int(), node.conn().cmd("GET small:3").text()),
            (998, "new".into())
        );
    }
}

#[test]
fn restore_from_logs_tears_no_transaction() {
    for _ in 0..4 {
        let directory = Directory::new();
        let mut up = Server::up(&directory.flags(LOGS));
        let transfers = Transfers::begin(&up);
        await_progress(&mut up.conn());
        up.kill();
        transfers.end();
        let node = Server::node(&[]);
        said(&["restore", &directory.path, &node.addr], 0);
        assert!(audit(&mut node.conn()).unwrap()[1][0] > 0);
    }
}

#[test]
fn the_stored_log_of_a_member_is_restored() {
    let stored = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/releases/format-2-member.log");
    // Records it once. A new format gets a new file.
    if std::env::var_os("LARDER_RECORD").is_some() && !PathBuf::from(stored).exists() {
        let directory = [Directory::new()];
        let cluster = start(&directory, &["--appendonly", "yes", "--appendfsync", "always"]);
        write_sample(&mut cluster.conn());
        std::fs::write(stored, directory[0].read(LOG)).unwrap();
    }
    let node = Server::node(&[]);
    said(&["restore", stored, &node.addr], 0);
    check_sample(&mut node.conn());
}
