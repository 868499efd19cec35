//! Disks that fill up, and how much a server keeps on them.

use super::*;
use crate::cluster::harness::SmallDisk;
use crate::util::noise;
use std::io::Write;

/// Takes all room that is left on a disk.
fn fill(disk: &SmallDisk) {
    let path = format!("{}/filler", disk.path);
    let mut filler = fs::File::options().append(true).create(true).open(path).unwrap();
    while filler.write_all(&[1; 4096]).is_ok() {}
}

#[test]
#[ignore = "needs mounts"]
fn a_full_disk_allows_a_stop_and_turning_the_log_off() {
    const FLAGS: &str = "--appendonly yes --compression no";
    for count in [1, 3] {
        let site = Site::new();
        let disk = SmallDisk::mount_sized(site.path("").to_str().unwrap(), "250m").unwrap();
        for name in ["1", "2", "3"] {
            let directory = format!("{}/{name}", disk.path);
            fs::create_dir(&directory).unwrap();
            std::os::unix::fs::symlink(directory, site.path(name)).unwrap();
        }
        let start = || match count {
            1 => vec![site.alone(&format!("--dir 1 {FLAGS}"))],
            _ => site.three(FLAGS).into(),
        };
        let write_until_refused = |server: &Server| {
            let (mut conn, value) = (server.conn(), noise(500_000));
            wait_for("-MISCONF", || {
                fill(&disk);
                conn.args(&[b"SET", b"large", &value]).text().starts_with("MISCONF")
            });
        };
        let servers = start();
        store(&mut servers[0].conn(), 500);
        write_until_refused(&servers[0]);
        if count == 1 {
            wait_for("the next check of the slot table", || {
                fill(&disk);
                servers[0].stderr().contains("the slot table cannot be written")
            });
        }
        servers.iter().for_each(|server| server.signal("TERM"));
        for mut server in servers {
            assert!(server.wait_exit().success(), "{}", server.stderr());
        }

        fs::remove_file(format!("{}/filler", disk.path)).unwrap();
        let servers = start();
        write_until_refused(&servers[0]);
        let mut conn = servers[0].conn();
        // These changes use up the last block of the Raft log.
        for length in 1..20 {
            assert_eq!(conn.cmd(&format!("CONFIG SET slowlog-max-len {length}")), ok());
        }
        fill(&disk);
        assert_eq!(conn.cmd("CONFIG SET appendonly no"), ok());
        wait_for("writes are accepted", || conn.cmd("SET large 1") == ok());
        assert_stored(&mut conn, 500);
    }
}

#[test]
fn logs_are_the_only_files_of_keys_that_restarts_leave() {
    const FLAGS: &str = "--appendonly yes";
    let site = Site::new();
    let mut servers = site.three(FLAGS);
    store(&mut servers[0].conn(), 500);
    for (number, server) in (1..).zip(&mut servers) {
        assert!(server.terminate().success(), "{}", server.stderr());
        *server = site.machine(number, FLAGS).ready();
        site.wait_even(&[1, 2, 3]);
    }
    for node in (1..=3).flat_map(|it| [format!("{it}/node-1"), format!("{it}/standby-1")]) {
        wait_for(&format!("{node} has only its log"), || {
            let paths = fs::read_dir(site.path(&node)).unwrap().map(|it| it.unwrap().path());
            let has_keys =
                |path: &PathBuf| path.extension().is_some_and(|it| it == "log" || it == "snapshot");
            paths.filter(has_keys).count() == 1
        });
    }
    assert_stored(&mut servers[0].conn(), 500);
}

#[test]
fn rules_apply_beside_a_log_only_if_they_were_given() {
    for change in ["appendonly no", r#"save "3600 1 300 100 60 10000""#] {
        let site = Site::new();
        let server = site.alone("--dir data --appendonly yes");
        let mut conn = server.conn();
        let has_saved = || !server.conn().cmd("INFO persistence").text().contains("rdb_saves:0");
        // With rules, FLUSHALL causes a snapshot.
        assert_eq!(conn.cmd("FLUSHALL"), ok());
        std::thread::sleep(Duration::from_millis(600));
        assert!(!has_saved());
        assert_eq!(setting(&mut conn, "recovery"), "latest");
        assert_eq!(conn.cmd(&format!("CONFIG SET {change}")), ok());
        assert_eq!(conn.cmd("FLUSHALL"), ok());
        wait_for("a snapshot", has_saved);
    }
}

#[test]
fn a_volume_may_lack_links_and_locks() {
    const FLAGS: &str = "--appendonly yes --standby-timeout 250 --repl-backlog-size 1mb";
    let mut site = Site::new();
    let library = crate::util::preload_library("server/volume.c");
    site.environment = vec![("LD_PRELOAD", library.display().to_string())];
    let addresses = [1, 2, 3].map(|number| site.addr(number));
    let wait_in_sync = || wait_ok(|| Settled::machines(3).with_standbys(3).check(&addresses));
    let start = || [1, 2, 3].map(|number| site.machine(number, FLAGS)).map(Starting::ready);
    let mut servers = start();
    wait_in_sync();
    store(&mut servers[0].conn(), 1000);
    // The standby of this machine is dropped, and misses more than a backlog.
    servers[2].freeze();
    for number in 0..30 {
        let (key, value) = (format!("large:{number}"), random_bytes(500_000));
        wait_for("the write", || servers[0].conn().args(&[b"SET", key.as_bytes(), &value]) == ok());
    }
    servers[2].thaw();
    wait_in_sync();
    assert_eq!(servers[0].conn().cmd("SAVE"), ok());
    site.run(&format!("cluster stop {}", site.addr(1))).ok();
    servers.iter_mut().for_each(|server| assert!(server.wait_exit().success()));
    let servers = start();
    wait_in_sync();
    assert_stored(&mut servers[1].conn(), 1000);
}
