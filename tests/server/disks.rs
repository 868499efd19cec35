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
            wait_for("-MISCONF", LIMIT, || {
                fill(&disk);
                conn.args(&[b"SET", b"large", &value]).text().starts_with("MISCONF")
            });
        };
        let servers = start();
        store(&mut servers[0].conn(), 500);
        write_until_refused(&servers[0]);
        servers.iter().for_each(|server| server.signal("TERM"));
        for mut server in servers {
            assert!(server.wait_exit(LIMIT).success(), "{}", server.stderr());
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
        wait_for("writes are accepted", LIMIT, || conn.cmd("SET large 1") == ok());
        assert_stored(&mut conn, 500);
    }
}
