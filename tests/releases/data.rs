//! The directories and files of the releases open whole. Each recorded cluster has loopback addresses of its own.

use super::recorded;
use crate::cluster::harness::{overview, wait_settled};
use crate::tools::run;
use crate::util::{Conn, EVENTUALLY, Server, free_port, larder, larder_of, ok, wait_for};
use serde_json::{Value as Json, json};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use tempfile::TempDir;

fn copy_of(cluster: &str) -> TempDir {
    // Some have a `maxdisk`.
    let dir = crate::util::directory_on_disk();
    let copied = Command::new("cp").arg("-rT").arg(recorded(cluster)).arg(dir.path()).status();
    assert!(copied.unwrap().success());
    dir
}

/// Keeps other tests from the addresses of a recorded cluster, until the result is dropped.
fn reserve(cluster: &str) -> File {
    let file = File::open(recorded(cluster)).unwrap();
    file.lock().unwrap();
    file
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
    let (_reserved, dir) = (reserve(cluster), copy_of(cluster));
    let record = read(&dir.path().join("cluster.json"));
    let before = &record["overview"];
    for starts in 1..=2 {
        let lines = record["members"].as_array().unwrap().iter();
        let start = |line: &Json| Server::spawn_command(member(&dir, line.as_str().unwrap()));
        let members: Vec<Server> = lines.map(start).collect();
        let mut conn = members[0].conn();
        wait_for("the same coordinators vote", || {
            voters(&overview(&mut conn)).is_superset(&voters(before))
        });
        wait_settled(&members[0], 1);
        assert_eq!(conn.cmd("SET a 1"), ok());
        let after = overview(&mut conn);
        for field in ["id", "cluster", "nodes"] {
            assert_eq!(after[field], before[field], "{field}");
        }
        assert_eq!(after["feature_level"], 4);
        // A new table would begin at a random epoch. The only voter skips up to 2^20 epochs at each start.
        let skipped = if voters(before).len() > 1 { 0 } else { starts << 20 };
        let epoch = |overview: &Json| overview["epoch"].as_i64().unwrap();
        assert!((1..skipped + 50).contains(&(epoch(&after) - epoch(before))), "{after}");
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

fn texts(list: &Json) -> Vec<String> {
    serde_json::from_value(list.clone()).unwrap()
}

/// Starts processes. Returns them with the address of the first.
fn start_all(dir: &TempDir, lines: &[String]) -> (Vec<Server>, String) {
    let words = Vec::from_iter(lines[0].split(' '));
    if let ["server", "--bind", host, "--port", port, ..] = words[..] {
        // No server is ready before all have started.
        let servers = lines.iter().map(|line| Server::launch(&mut member(dir, line)).0);
        return (servers.collect(), format!("{host}:{port}"));
    }
    let servers = Vec::from_iter(lines.iter().map(|line| Server::spawn_command(member(dir, line))));
    let addr = servers[0].addr.clone();
    (servers, addr)
}

fn ask(addr: &str, words: &[String]) -> String {
    run(Command::new("redis-cli").args(["-u", &format!("redis://{addr}")]).args(words), b"").out
}

fn assert_replies(addr: &str, record: &Json) {
    let replies = record["replies"].as_array().unwrap();
    assert!(replies.len() > 20);
    for pair in replies {
        let (words, expected, began) = (texts(&pair[0]), &pair[1], Instant::now());
        let mut reply = ask(addr, &words);
        // A cluster needs a moment to serve, and to list its functions.
        while reply != *expected && began.elapsed() < EVENTUALLY {
            reply = ask(addr, &words);
        }
        assert_eq!(reply, *expected, "{words:?}");
    }
}

/// Starts servers from their recorded files, then again from what this build has written. They must reply as before.
fn replies_the_same(servers: &str) {
    let _reserved = reserve(servers);
    copy_replies_the_same(&copy_of(servers));
}

fn copy_replies_the_same(dir: &TempDir) {
    let record = read(&dir.path().join("stored.json"));
    let stop = texts(&record["stop"]);
    for _ in 0..2 {
        let (mut servers, addr) = start_all(dir, &texts(&record["members"]));
        assert_replies(&addr, &record);
        if stop.last().unwrap() == "KILL" {
            servers.iter_mut().for_each(Server::kill);
            continue;
        }
        ask(&addr, &stop);
        for server in &mut servers {
            assert!(server.wait_exit().success(), "{}", server.stderr());
        }
    }
}

#[test]
fn a_server_with_a_snapshot_of_e5724694() {
    replies_the_same("e5724694/server-stopped");
}

#[test]
fn a_killed_server_with_a_log_of_e5724694() {
    replies_the_same("e5724694/server-killed");
}

#[test]
fn three_servers_with_snapshots_of_e5724694() {
    replies_the_same("e5724694/three-stopped");
}

#[test]
fn three_killed_servers_with_logs_of_e5724694() {
    replies_the_same("e5724694/three-killed");
}

#[test]
fn a_server_with_a_snapshot_of_00f9b40f() {
    replies_the_same("00f9b40f/server-stopped");
}

#[test]
fn a_killed_server_with_a_compressed_log_of_00f9b40f() {
    replies_the_same("00f9b40f/server-killed");
}

#[test]
fn three_servers_with_snapshots_of_00f9b40f() {
    replies_the_same("00f9b40f/three-stopped");
}

#[test]
fn three_killed_servers_with_compressed_logs_of_00f9b40f() {
    replies_the_same("00f9b40f/three-killed");
}

#[test]
fn a_server_of_00f9b40f_starts_with_flags_that_need_level_4() {
    let dir = copy_of("00f9b40f/server-stopped");
    let record = read(&dir.path().join("stored.json"));
    // The recorded address belongs to another test.
    let line = format!(
        "server --bind 127.0.0.1 --port {} --dir 1 --requirepass secret --noevict-prefixes bull: --maxdisk 64mb",
        free_port()
    );
    let (_server, addr) = start_all(&dir, &[line]);
    assert_replies(&addr, &record);
    let send = |line: &str| {
        ask(&addr, &Vec::from_iter(format!("-a secret {line}").split(' ').map(str::to_owned)))
    };
    assert!(!send("INFO memory").contains("exempt_bytes:0\r"));
    wait_for("the stored rule", || send("LARDER SETTINGS").contains("bull:"));
    assert_eq!(send("CONFIG SET maxdisk 1gb"), "OK\n");
}

#[test]
fn the_servers_of_4e9ffba0() {
    for servers in ["server-stopped", "server-killed", "three-stopped", "three-killed"] {
        replies_the_same(&format!("4e9ffba0/{servers}"));
    }
}

#[test]
fn clients_of_other_servers_are_reached_once_the_feature_level_rises() {
    let cluster = "4e9ffba0/three-stopped";
    let (_reserved, dir) = (reserve(cluster), copy_of(cluster));
    let lines = texts(&read(&dir.path().join("stored.json"))["members"]);
    let (_servers, addr) = start_all(&dir, &lines);
    let [mut admin, mut monitor, mut there] = [0, 0, 1].map(|server| {
        let words = Vec::from_iter(lines[server].split(' '));
        let addr = format!("{}:{}", words[2], words[4]);
        let dbsize = ["-a", "secret", "DBSIZE"].map(str::to_owned);
        wait_for("the keys", || ask(&addr, &dbsize).trim().parse::<u32>().is_ok());
        let mut conn = Conn::tcp(&addr);
        assert_eq!(conn.cmd("AUTH secret"), ok());
        conn
    });
    let id = there.cmd("CLIENT ID").int();
    let has_id = |conn: &mut Conn, line| conn.cmd(line).text().contains(&format!("id={id} "));
    wait_for("CLUSTER lists the client", || has_id(&mut admin, "CLIENT LIST CLUSTER"));
    assert!(!has_id(&mut admin, "CLIENT LIST"));
    assert_eq!(admin.cmd(&format!("CLIENT KILL ID {id}")).int(), 0);
    assert!(admin.cmd(&format!("CLIENT KILL CLUSTER ID {id}")).text().contains("feature level"));
    assert_eq!(monitor.cmd("MONITOR"), ok());

    let upgrade = format!("cluster upgrade {addr} -a secret");
    wait_for("the upgrade", || run(&mut member(&dir, &upgrade), b"").code == Some(0));
    wait_for("the monitor shows the client", || {
        there.cmd("ECHO there");
        let mut lines = std::iter::from_fn(|| monitor.try_read(Duration::from_millis(50)));
        lines.any(|line| line.text().ends_with("\"there\""))
    });
    assert_eq!(admin.cmd(&format!("CLIENT KILL ID {id}")).int(), 1);
}

#[test]
fn a_server_of_4e9ffba0_that_is_full_of_hashes_stays_a_cache() {
    for (name, has_disk) in [("server-full", false), ("server-on-disk", true)] {
        let dir = copy_of(&format!("4e9ffba0/{name}"));
        let record = read(&dir.path().join("stored.json"));
        let (_server, addr) = start_all(&dir, &texts(&record["members"]));
        wait_for("all keys", || ask(&addr, &["DBSIZE".to_owned()]) == record["keys"]);
        let (conn, text) = (&mut Conn::tcp(&addr), "x".repeat(60));
        let fields = String::from_iter((0..12).map(|field| format!(" {field} {text}")));
        let idle = [600, 1599].map(|it| conn.cmd(&format!("OBJECT IDLETIME user:{it}")).int());
        assert!(idle[0] > idle[1] + 5, "{name}: {idle:?}");
        assert_eq!(conn.cmd("HGET user:1599 11").text(), text);
        for number in 0..1600 {
            assert_eq!(conn.cmd(&format!("HSET new:{number}{fields}")).int(), 12, "{name}");
        }
        assert_eq!(conn.cmd("EXISTS user:0 user:1000").int(), 2 * i64::from(has_disk), "{name}");
    }
}

#[test]
fn the_backups_of_4e9ffba0() {
    backups_are_restored("4e9ffba0");
}

#[test]
fn the_backups_of_e5724694() {
    backups_are_restored("e5724694");
}

#[test]
fn the_backups_of_00f9b40f() {
    backups_are_restored("00f9b40f");
}

fn backups_are_restored(release: &str) {
    for source in ["server-killed", "three-killed"] {
        let (dir, port) = (copy_of(&format!("{release}/{source}")), free_port());
        let line = format!("server --bind 127.0.0.1 --port {port} --requirepass secret");
        let (_server, addr) = start_all(&dir, &[line]);
        let ping = ["-a", "secret", "PING"].map(str::to_owned);
        wait_for("the server", || ask(&addr, &ping) == "PONG\n");
        run(&mut member(&dir, &format!("restore cache.backup {addr} -a secret")), b"").ok();
        assert_replies(&addr, &read(&dir.path().join("stored.json")));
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

/// The conversion has two steps, which replace one file each.
#[test]
fn a_crash_between_the_steps_of_the_conversion_loses_no_key() {
    const UP: &str = "6f48ed63/up";
    let (_reserved, converted) = (reserve(UP), copy_of(UP));
    let member_file = |dir: &TempDir, name| dir.path().join("snapshots/member").join(name);
    // A coordinator without nodes takes both steps, and admits no process.
    run(&mut member(&converted, "cluster keygen key"), b"").ok();
    let line = "coordinator 127.0.0.1:0 --cluster-key-file key --data-dir snapshots/member";
    let (mut coordinator, _) = Server::launch(&mut member(&converted, line));
    wait_for("the conversion", || {
        read(&member_file(&converted, "metadata.json"))["stamp"]["level"] == 4
            && read(&member_file(&converted, "table.json"))["standbys"]["tenures"].is_object()
    });
    coordinator.kill();
    for written in [&["metadata.json"][..], &["table.json"], &["metadata.json", "table.json"]] {
        let dir = copy_of(UP);
        for name in written {
            std::fs::copy(member_file(&converted, name), member_file(&dir, name)).unwrap();
        }
        copy_replies_the_same(&dir);
    }
}

#[test]
fn a_kill_of_all_members_after_the_conversion_loses_no_key() {
    const PARKED: &str = "6f48ed63/parked";
    let (_reserved, dir) = (reserve(PARKED), copy_of(PARKED));
    let lines = texts(&read(&dir.path().join("stored.json"))["members"]);
    let coordinators = lines.iter().filter(|line| line.starts_with("coordinator"));
    let mut members =
        Vec::from_iter(coordinators.map(|line| Server::launch(&mut member(&dir, line)).0));
    wait_for("the conversion", || {
        let level = |name: &str| read(&dir.path().join(name))["stamp"]["level"].clone();
        level("coordinator-3/metadata.json") == 4
            && members.iter().any(|it| it.stderr().contains("converted the slot table"))
    });
    members.iter_mut().for_each(Server::kill);
    copy_replies_the_same(&dir);
}

/// Returns the content of all files in a directory.
fn contents(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = BTreeMap::new();
    for path in directory.read_dir().unwrap().map(|entry| entry.unwrap().path()) {
        match path.is_dir() {
            true => files.extend(contents(&path)),
            false => drop(files.insert(path.clone(), std::fs::read(path).unwrap())),
        }
    }
    files
}

/// Starts a process, which must refuse its cluster.
fn assert_refuses(dir: &TempDir, line: &str) {
    let (mut process, _) = Server::launch(&mut member(dir, line));
    assert_eq!(process.wait_exit().code(), Some(1), "{line}");
    assert!(process.last_words().contains("`larder cluster upgrade`"), "{}", process.stderr());
}

/// Starts a process of the latest release.
fn launch_latest(dir: &TempDir, line: &str) -> Server {
    let latest = std::env::var("LARDER_TEST_LATEST").expect("the path of that release");
    Server::launch(larder_of(&latest, &Vec::from_iter(line.split(' '))).current_dir(dir)).0
}

#[test]
#[ignore = "needs the latest release: .ci/long upgrade"]
fn the_latest_release_is_refused_below_level_4_until_the_level_is_raised() {
    const SERVERS: &str = "00f9b40f/three-stopped";
    let (_reserved, dir) = (reserve(SERVERS), copy_of(SERVERS));
    let record = read(&dir.path().join("stored.json"));
    let lines = texts(&record["members"]);
    let flag = |server: usize, name: &str| {
        lines[server].split(' ').skip_while(|word| *word != name).nth(1).unwrap()
    };
    let addr = format!("{}:{}", flag(0, "--bind"), flag(0, "--port"));
    let mut servers = Vec::from_iter(lines.iter().map(|line| launch_latest(&dir, line)));
    let rebalance = || {
        run(&mut member(&dir, &format!("cluster rebalance {addr} --nodes 3 -a secret")), b"").ok()
    };
    assert_replies(&addr, &record);
    rebalance();

    assert!(servers[2].terminate().success(), "{}", servers[2].stderr());
    let own = dir.path().join(flag(2, "--dir"));
    let before = contents(&own);
    assert_refuses(&dir, &lines[2]);
    assert!(contents(&own) == before, "a file has changed");
    assert_refuses(&dir, &lines[2].replace(&format!("--dir {}", flag(2, "--dir")), "--dir new"));

    servers[2] = launch_latest(&dir, &lines[2]);
    rebalance();
    let upgrade = ["-a", "secret", "LARDER", "UPGRADE"].map(str::to_owned);
    wait_for("the level is raised", || ask(&addr, &upgrade) == "OK\n");
    assert!(servers[2].terminate().success(), "{}", servers[2].stderr());
    servers[2] = Server::launch(&mut member(&dir, &lines[2])).0;
    rebalance();
    assert_replies(&format!("{}:{}", flag(2, "--bind"), flag(2, "--port")), &record);
}

#[test]
#[ignore = "needs the latest release: .ci/long upgrade"]
fn the_latest_release_is_refused_below_level_4_by_its_only_voter_and_by_a_node() {
    const SINGLE: &str = "6f48ed63/single";
    let _reserved = reserve(SINGLE);
    for (restarted, name) in ["coordinator-1", "node-8"].into_iter().enumerate() {
        let dir = copy_of(SINGLE);
        let lines = texts(&read(&dir.path().join("cluster.json"))["members"]);
        let mut members = Vec::from_iter(lines.iter().map(|line| launch_latest(&dir, line)));
        let (addr, set) =
            (lines[0].split(' ').nth(1).unwrap(), ["SET", "a", "1"].map(str::to_owned));
        wait_for("the cluster serves", || ask(addr, &set) == "OK\n");
        members[restarted].kill();
        let before = contents(&dir.path().join(name));
        assert_refuses(&dir, &lines[restarted]);
        assert!(contents(&dir.path().join(name)) == before, "a file of {name} has changed");
    }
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
        assert_eq!(server.wait_exit().code(), Some(1), "{name}");
        let said = server.last_words();
        assert!(said.contains(&format!("{name} was written by a newer release")), "{said}");
        assert!(!said.contains("damaged"), "{said}");
        assert_eq!(read(&file), newer);
    }
}
