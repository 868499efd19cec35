//! An authority that cannot write its slot table reports this once, and recovers automatically.

use crate::cluster::harness::{Cluster, Home, Member, cluster_command, is_settled, overview};
use crate::util::{Server, Value, http, larder, wait_for};
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

/// Within this time there are several attempts to write the table. Without a pause between them there would be 60.
const WHILE: Duration = Duration::from_secs(3);

/// Returns the lines of a log with all these words.
fn lines<'a>(log: &'a str, words: &[&str]) -> Vec<&'a str> {
    log.lines().filter(|line| words.iter().all(|word| line.contains(word))).collect()
}

fn metrics_addr(server: &Server) -> String {
    let line = server.stdout.iter().find(|line| line.starts_with("metrics http://"));
    let line = line.unwrap_or_else(|| panic!("no metrics: {:?}", server.stdout));
    line["metrics http://".len()..].split('/').next().unwrap().to_owned()
}

/// Starts a cluster of two nodes, whose coordinator serves metrics.
fn cluster() -> Cluster {
    let home = Home::new();
    let authority = home.coordinator(&[], &["--metrics", "127.0.0.1:0"]);
    let nodes: Vec<Member> = (0..2).map(|_| home.node(&[&authority.control], &[])).collect();
    let cluster = Cluster { coordinators: vec![authority], nodes, home };
    cluster.wait_settled(2);
    cluster
}

/// Checks that all screens report that the table cannot be written.
#[track_caller]
fn assert_told(authority: &Server, error: &str) {
    let mut conn = authority.conn();
    wait_for("the status says why", || {
        overview(&mut conn)["status"]["unwritable"]
            .as_str()
            .is_some_and(|text| text.contains(error))
    });
    let page = Command::new(env!("CARGO_BIN_EXE_larder"))
        .args(["cluster", "status", &authority.addr])
        .output()
        .unwrap();
    let page = String::from_utf8(page.stdout).unwrap().replace('\n', " ");
    assert!(page.contains("cannot change the slot table") && page.contains(error), "{page}");
    let metrics = metrics_addr(authority);
    let health = http::get(&metrics, "/healthz");
    assert!(health.body.contains(error), "{health:?}");
    let page = http::get(&metrics, "/metrics");
    assert_eq!(page.sample("larder_cluster_table_writable"), Some(0.0), "{}", page.body);
}

/// Checks that all screens report the recovery.
#[track_caller]
fn assert_over(authority: &Server) {
    let mut conn = authority.conn();
    wait_for("the status says nothing of it", || {
        overview(&mut conn)["status"]["unwritable"].is_null()
    });
    let metrics = metrics_addr(authority);
    assert_eq!(http::get(&metrics, "/healthz").body, "ok\n");
    let page = http::get(&metrics, "/metrics");
    assert_eq!(page.sample("larder_cluster_table_writable"), Some(1.0));
    assert!(page.sample("larder_cluster_slots_to_move").is_some(), "{}", page.body);
    let log = authority.stderr();
    assert_eq!(lines(&log, &["ERROR"]).len(), 1, "{log}");
    assert_eq!(lines(&log, &["INFO", "can be written again"]).len(), 1, "{log}");
}

#[test]
fn a_table_that_cannot_be_written_is_tried_again_without_noise() {
    let mut cluster = cluster();
    // A directory is in the place of the file.
    let in_the_way = PathBuf::from(&cluster.authority().data).join("table.new");
    std::fs::create_dir(&in_the_way).unwrap();
    cluster.nodes[1].server.kill();
    cluster.authority().wait_logged(&["ERROR", "the slot table cannot be written", "table.json"]);
    std::thread::sleep(WHILE);
    let authority = cluster.authority();
    let log = authority.server.stderr();
    assert_eq!(lines(&log, &["ERROR"]).len(), 1, "{log}");
    assert_told(&authority.server, "table.json");
    // The remaining node still serves, according to the last table.
    let keys = cluster.nodes[0].server.conn().cmd("DBSIZE");
    assert!(matches!(keys, Value::Int(_)), "{keys:?}");
    let mut conn = cluster.conn();
    let served = (0..40).filter(|n| conn.cmd(&format!("SET key:{n} v")).text() == "OK").count();
    assert!((1..40).contains(&served), "{served} of 40");

    std::fs::remove_dir(&in_the_way).unwrap();
    cluster.wait_settled(1);
    assert_over(&cluster.authority().server);
    assert!(!in_the_way.exists());
}

#[test]
fn a_directory_that_is_gone_is_reported_before_a_slot_has_to_move() {
    let cluster = cluster();
    let authority = cluster.authority();
    let away = format!("{}.away", authority.data);
    std::fs::rename(&authority.data, &away).unwrap();
    assert_told(&authority.server, "table.json");
    let mut leave = larder(&["cluster", "leave", &cluster.nodes[0].id, &authority.server.addr]);
    let left = leave.output().unwrap();
    let said = String::from_utf8(left.stderr).unwrap();
    assert!(left.status.code() == Some(1) && said.contains("no slot can move now"), "{said}");

    std::fs::rename(&away, &authority.data).unwrap();
    assert_over(&authority.server);
    assert!(is_settled(&overview(&mut cluster.conn()), 2), "the node has stayed");
}

#[test]
#[ignore = "needs mounts: tests/run"]
fn a_full_disk_is_waited_for() {
    let mut home = Home::new();
    assert!(home.use_small_disks(), "mounts are not permitted");
    let member = home.coordinator(&[], &["--metrics", "127.0.0.1:0"]);
    let filler = member.fill_disk();
    let node = home.node(&[&member.control], &[]);
    let authority = &member.server;
    wait_for("it says that the disk is full", || {
        !lines(&authority.stderr(), &["ERROR", "No space left on device"]).is_empty()
    });
    std::thread::sleep(WHILE);
    assert_told(authority, "No space left on device");
    assert!(!filler.with_file_name("table.new").exists(), "nothing is left over");
    let reply = authority.conn().cmd("SET key v");
    assert!(reply.text().starts_with("CLUSTERDOWN"), "{reply:?}");

    std::fs::remove_file(&filler).unwrap();
    crate::cluster::harness::wait_settled(authority, 1);
    assert_over(authority);
    assert_eq!(authority.conn().cmd("SET key v"), Value::Simple("OK".into()));
    drop(node);
}

#[test]
fn a_file_of_the_data_directory_without_its_end_is_refused() {
    let mut cluster = Cluster::start(1);
    cluster.coordinators[0].server.kill();
    let data = cluster.authority().data.clone();
    let (control, key) = (cluster.authority().control.clone(), cluster.home.key());
    let known = format!("[\"{}\"]", cluster.nodes[0].control);
    std::fs::write(PathBuf::from(&data).join("coordinators.json"), known).unwrap();
    for name in ["identity", "boot.json", "table.json", "coordinators.json"] {
        let path = PathBuf::from(&data).join(name);
        let whole = std::fs::read(&path).unwrap();
        for length in [0, whole.len() / 2, whole.len() - 1] {
            std::fs::write(&path, &whole[..length]).unwrap();
            let mut args = vec!["coordinator", "127.0.0.1:0", "--cluster-addr", &control];
            args.extend(["--cluster-key-file", &key, "--data-dir", &data]);
            let output = crate::tools::run(&mut larder(&args), b"");
            assert_eq!(output.code, Some(1), "{name}, {length} bytes: {output:?}");
            for word in [name, "is damaged"] {
                assert!(output.err.contains(word), "{name}, {length} bytes: {output:?}");
            }
        }
        std::fs::write(&path, &whole).unwrap();
    }
    cluster.coordinators[0].restart();
    cluster.wait_settled(1);
    let page = cluster_command(&["status", &cluster.authority().server.addr]);
    assert!(!page.contains("damaged"), "{page}");
}
