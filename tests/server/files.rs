//! Files that are missing, cut, damaged or put back.

use super::*;
use std::path::Path;

const LOG: &str = "--appendonly yes";

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    Missing,
    Cut,
    Damaged,
    Older,
}

const FAULTS: [Fault; 4] = [Fault::Missing, Fault::Cut, Fault::Damaged, Fault::Older];

impl Fault {
    /// Changes a file, but not its hard links.
    fn apply(self, file: &Path, older: &Path) {
        let mut bytes = fs::read(file).unwrap_or_else(|_| b"{}".into());
        let middle = bytes.len() / 2;
        fs::remove_file(file).ok();
        match self {
            Fault::Missing => return,
            Fault::Cut => bytes.truncate(middle.min(40)),
            Fault::Damaged => bytes[middle] = if bytes[middle] == 0 { 1 } else { 0 },
            Fault::Older => return drop(fs::copy(older, file)),
        }
        fs::write(file, bytes).unwrap();
    }
}

/// Copies a directory over another one, as unpacking an archive does.
fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap().flatten() {
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy(&entry.path(), &target);
        } else {
            fs::remove_file(&target).ok();
            // A running server may have renamed the file.
            fs::copy(entry.path(), target).ok();
        }
    }
}

fn keys(server: &Server) -> i64 {
    server.conn().cmd("DBSIZE").int()
}

fn save(server: &Server, count: usize) {
    store(&mut server.conn(), count);
    assert_eq!(server.conn().cmd("SAVE"), ok());
}

/// Returns the number of keys that a lone server starts with, or its last words.
fn try_start(site: &Site, flags: &str) -> Result<i64, String> {
    let line = format!("server --bind @1 --port {PORT} {flags}");
    let Starting(mut server, lines, addr) = site.launch(&line, site.addr(1));
    let is_ready = || lines.try_iter().any(|line| line.starts_with("Ready"));
    wait_for("the start", || is_ready() || !server.alive());
    if server.alive() {
        return Ok(Conn::tcp(&addr).cmd("DBSIZE").int());
    }
    assert_eq!(server.wait_exit().code(), Some(1));
    Err(server.last_words())
}

#[test]
fn a_lone_server_uses_each_file_or_names_it() {
    const STOPS: i64 = -1;
    // The keys after each fault. The first run saves 100 and stops with 200; the second has 300 and 400.
    let with_snapshots = [
        ("node-1/final.snapshot", [400, STOPS, STOPS, 200]),
        ("node-1/latest.snapshot", [400, 400, 400, 100]),
        ("dump.rdb.snapshot", [400, STOPS, 400, 200]),
        ("cluster.key", [400, STOPS, STOPS, 400]),
        ("member/table.json", [400, STOPS, STOPS, 400]),
        ("member/metadata.json", [400, STOPS, STOPS, 400]),
        ("member/boot.json", [400; 4]),
        ("member/identity", [400; 4]),
        ("member/group/voter.json", [400; 4]),
        ("member/node-1/identity", [STOPS, STOPS, STOPS, 400]),
        ("member/node-1/metadata.json", [400; 4]),
        ("member/node-1/cluster.json", [400; 4]),
    ];
    let with_log = [
        ("node-1/append.log", [400, STOPS, STOPS, 200]),
        ("member/table.json", [400, STOPS, STOPS, 400]),
    ];
    for (flags, table) in [("--save 3600 1000", &with_snapshots[..]), (LOG, &with_log[..])] {
        let (site, flags) = (Site::new(), format!("--dir data {flags}"));
        for (count, name) in [(100, "older"), (300, "newer")] {
            let server = site.alone(&flags);
            save(&server, count);
            store(&mut server.conn(), count + 100);
            stop(server);
            copy(&site.path("data"), &site.path(name));
        }
        for (name, outcomes) in table {
            for (fault, &expected) in FAULTS.into_iter().zip(outcomes) {
                println!("{flags}: {name} {fault:?}");
                fs::remove_dir_all(site.path("data")).unwrap();
                copy(&site.path("newer"), &site.path("data"));
                fault.apply(&site.path("data").join(name), &site.path("older").join(name));
                match try_start(&site, &flags) {
                    Ok(keys) => assert_eq!(keys, expected),
                    Err(log) => assert!(expected == STOPS && log.contains(name), "{log}"),
                }
            }
        }
    }
}

#[test]
fn a_lone_server_stops_at_its_only_snapshot_if_that_is_cut_or_in_doubt() {
    let site = Site::new();
    let [last, latest] =
        ["final", "latest"].map(|it| site.path(&format!("data/node-1/{it}.snapshot")));
    stop(site.alone("--dir data"));
    let old = fs::read(&last).unwrap();
    save(&site.alone("--dir data"), 100);
    fs::write(&last, old).unwrap();
    assert!(try_start(&site, "--dir data").unwrap_err().contains("is older than"));
    fs::remove_file(last).unwrap();
    Fault::Cut.apply(&latest, &latest);
    assert!(try_start(&site, "--dir data").unwrap_err().contains("latest.snapshot"));
}

#[test]
fn an_archive_that_is_unpacked_over_the_directory_wins() {
    for flags in ["", LOG, "--replicas 1"] {
        let (site, flags) = (Site::new(), format!("--dir data {flags}"));
        let server = site.alone(&flags);
        save(&server, 500);
        copy(&site.path("data"), &site.path("archive"));
        assert_eq!(["FLUSHALL", "SET later 1"].map(|line| server.conn().cmd(line)), [ok(), ok()]);
        stop(server);
        copy(&site.path("archive"), &site.path("data"));
        let server = site.alone(&flags);
        assert_eq!(keys(&server), 500, "{flags}");
        server.wait_logged(&["put back"]);
        store(&mut server.conn(), 600);
        stop(server);
        assert_eq!(keys(&site.alone(&flags)), 600, "{flags}");
        assert!(site.path("data/node-1/unloaded.snapshot").exists());
    }
}

#[test]
fn a_log_that_is_cut_back_undoes_a_flush() {
    for flags in ["", "--save 3600 1 --recovery exact", "--replicas 1"] {
        let (site, flags) = (Site::new(), format!("--dir data {LOG} --appendfsync always {flags}"));
        let server = site.alone(&flags);
        store(&mut server.conn(), 500);
        let log =
            fs::File::options().write(true).open(site.path("data/node-1/append.log")).unwrap();
        let length = log.metadata().unwrap().len();
        assert_eq!(["FLUSHALL", "SAVE"].map(|line| server.conn().cmd(line)), [ok(), ok()]);
        stop(server);
        log.set_len(length + 5).unwrap();
        // Each of these servers is killed.
        for _ in 0..2 {
            assert_eq!(try_start(&site, &flags), Ok(500), "{flags}");
        }
    }
}

#[test]
fn a_backup_job_copies_the_file_that_config_get_names_and_puts_it_back() {
    const DUMP: &[u8] = b"REDIS0009\xfe\x00\x00\x01k\x01v\xff\0\0\0\0\0\0\0\0";
    for flags in ["", LOG] {
        let site = Site::new();
        let start = |directory| site.alone(&format!("--dir {directory} {flags}"));
        let named = |server: &Server| {
            PathBuf::from_iter(["dir", "dbfilename"].map(|name| setting(&mut server.conn(), name)))
        };
        fs::write(site.path("dump.rdb"), DUMP).unwrap();
        let server = start(".");
        save(&server, 1000);
        let backup = fs::read(named(&server)).unwrap();
        assert_eq!(server.conn().cmd("DEL k key:1").int(), 2);
        assert_eq!(fs::read(site.path("dump.rdb.redis")).unwrap(), DUMP);
        stop(server);
        fs::create_dir(site.path("new")).unwrap();
        fs::write(site.path("new/dump.rdb.snapshot"), &backup).unwrap();
        // A load that fails is repeated.
        assert!(try_start(&site, &format!("--dir new {flags} --maxmemory 1")).is_err());
        for (directory, before) in [(".", 999), ("other", 0), ("new", 1001)] {
            let server = start(directory);
            assert_eq!(keys(&server), before, "{directory} {flags}");
            let file = named(&server);
            stop(server);
            fs::write(file, &backup).unwrap();
            assert_eq!(keys(&start(directory)), 1001, "{directory} {flags}");
        }
    }
}

/// Restarts a machine of three with each fault in each group of files.
fn rejoin(flags: &str, groups: &[&str]) {
    let site = Site::new();
    let mut servers = site.three(flags);
    save(&servers[1], 100);
    copy(&site.path("1"), &site.path("older"));
    for names in groups {
        for fault in FAULTS {
            println!("{names} {fault:?}");
            save(&servers[1], 500);
            assert!(servers[0].terminate().success(), "{}", servers[0].stderr());
            // Only owners save. If the nodes have swapped their roles, the older snapshot replaces no newer one.
            let is_in_both =
                |name| ["1", "older"].iter().all(|it| site.path(it).join(name).exists());
            let is_noticed = match fault {
                Fault::Missing => false,
                Fault::Cut | Fault::Damaged => true,
                Fault::Older => names.split(' ').take(2).any(is_in_both),
            };
            for name in names.split(' ') {
                fault.apply(&site.path("1").join(name), &site.path("older").join(name));
            }
            servers[0] = site.machine(1, flags).ready();
            site.wait_even(&[1, 2, 3]);
            assert_stored(&mut servers[0].conn(), 500);
            if names.starts_with("node-1") && is_noticed {
                servers[0].wait_logged(&["set aside"]);
            }
        }
    }
    let older = fs::read(site.path("older/node-1/append.log")).ok();
    let mut kept = fs::read_dir(site.path("1/node-1")).unwrap().flatten();
    assert!(older.is_none() || kept.any(|it| fs::read(it.path()).ok() == older));
}

#[test]
fn a_cluster_does_without_the_logs_and_the_raft_log_of_a_machine() {
    rejoin(LOG, &["node-1/append.log standby-1/append.log member/group/log member/boot.json"]);
}

#[test]
fn a_cluster_does_without_the_other_files_of_a_machine() {
    let groups = [
        "node-1/latest.snapshot standby-1/latest.snapshot member/table.json member/metadata.json member/group/snapshot.json",
        "member/identity member/node-1/identity member/group/voter.json member/cluster.json member/logins.json",
    ];
    rejoin("", &groups);
}

#[test]
fn the_slots_of_a_cluster_wait_if_their_only_copy_is_damaged() {
    let site = Site::new();
    let start = |number: usize| {
        let own = format!("--bind @{number} --port {PORT} --dir {number}");
        site.launch(
            &format!("server {own} --join @1,@2,@3 --cluster-key-file key --replicas 0 {LOG}"),
            site.addr(number),
        )
    };
    let [first, _second, third] = [1, 2, 3].map(start).map(Starting::ready);
    site.run(&format!("cluster rebalance {} --nodes 3", first.addr)).ok();
    let mut conn = first.conn();
    store(&mut conn, 500);
    assert_eq!(conn.cmd("WAITAOF 1 0 0").items()[0].int(), 1);
    drop(third);
    let log = site.path("3/node-1/append.log");
    let whole = fs::read(&log).unwrap();
    Fault::Cut.apply(&log, &log);
    for _ in 0..2 {
        let mut third = start(3).0;
        third.wait_logged(&["damaged.log is damaged"]);
        site.wait_status(3, |status| status["warnings"].to_string().contains("slots_wait"));
        third.signal("TERM");
        third.wait_exit();
    }
    fs::remove_file(site.path("3/node-1/damaged.log")).unwrap();
    fs::write(log, whole).unwrap();
    assert_stored(&mut start(3).ready().conn(), 500);
}

#[test]
fn a_server_of_a_cluster_keeps_the_file_of_a_newer_release() {
    let site = Site::new();
    let [mut first, _second, _third] = site.three(LOG);
    first.kill();
    let (log, versions) = (site.path("1/node-1/append.log"), [99, 0, 1, 0]);
    let sum = twox_hash::XxHash3_64::oneshot_with_seed(8 << 8, &versions).to_le_bytes();
    let mut newer = fs::read(&log).unwrap();
    newer[17..29].copy_from_slice(&[&versions[..], &sum].concat());
    fs::write(&log, &newer).unwrap();
    let mut first = site.machine(1, LOG).0;
    assert_eq!(first.wait_exit().code(), Some(1));
    assert!(first.last_words().contains("newer release"));
    assert!(fs::read(log).unwrap() == newer);
}

#[test]
fn a_bad_copy_over_the_named_snapshot_harms_no_other_file() {
    let site = Site::new();
    let server = site.alone("--dir data");
    store(&mut server.conn(), 100);
    stop(server);
    fs::write(site.path("data/dump.rdb.snapshot"), "damaged").unwrap();
    assert!(try_start(&site, "--dir data").is_err());
    fs::remove_file(site.path("data/dump.rdb.snapshot")).unwrap();
    assert_stored(&mut site.alone("--dir data").conn(), 100);
}
