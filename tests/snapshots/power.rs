//! Power cuts, and disks that are slow, full or failing.
//!
//! `LARDER_HISTORY_SECONDS=180 LARDER_HISTORY_SEED=7 tests/run snapshots::power::` runs longer.

use super::disk::Disk;
use super::*;
use crate::cluster::harness::SmallDisk;
use crate::cluster::load::seed_and_seconds;
use crate::util::EVENTUALLY;
use std::fs;
use std::process::Command;
use std::time::Instant;

const CLIENTS: usize = 3;

impl Disk {
    fn command(&self, policy: &str) -> Command {
        let flags = [
            "--appendonly",
            "yes",
            "--appendfsync",
            policy,
            "--auto-aof-rewrite-min-size",
            "100kb",
        ];
        let mut command =
            larder(&[&["node", &free_addr()], &self.directory.flags(&flags)[..]].concat());
        command.envs(self.environment());
        command
    }
}

/// Sends a request until the node is gone. Returns the last number of each reply, and when it came.
fn repeat(mut conn: Conn, request: &str, replies: usize) -> Vec<(i64, Instant)> {
    let mut seen = Vec::new();
    loop {
        conn.send_raw(request.as_bytes());
        let last = std::iter::from_fn(|| conn.try_read(EVENTUALLY)).nth(replies - 1);
        match last {
            Some(Value::Array(all)) => seen.push((all[0].int(), Instant::now())),
            Some(Value::Int(number)) => seen.push((number, Instant::now())),
            Some(other) => panic!("{other:?}"),
            None => return seen,
        }
    }
}

/// Cuts the power again and again while clients count in transactions, another one reads, and the log is rewritten. Returns
/// the first thing that is wrong. The last `window` of what clients have seen may be lost.
fn history(
    disk: &Disk,
    policy: &str,
    window: Duration,
    rounds: impl Fn(u64) -> bool,
    seed: u64,
) -> Option<String> {
    let (mut random, mut least) = (fastrand::Rng::with_seed(seed), [0; CLIENTS]);
    for round in 0.. {
        let mut node = Server::spawn_command(disk.command(policy));
        let mut conn = node.conn();
        for (client, least) in least.iter().enumerate() {
            let [count, twin] = [format!("INCRBY count:{client} 0"), format!("LLEN list:{client}")]
                .map(|line| conn.cmd(&line).int());
            if count < *least || count != twin {
                return Some(format!("round {round}: {count} and {twin}, after {least} was seen"));
            }
        }
        if !rounds(round) {
            break;
        }
        let filler = "x".repeat(1 << random.u32(4..13));
        let write = |client| {
            let lines =
                format!("INCR count:{client}\r\nSET filler {filler}\r\nRPUSH list:{client} 1");
            (client, format!("MULTI\r\n{lines}\r\nEXEC\r\n"), 5)
        };
        let requests = (0..CLIENTS).map(write).chain([(0, "LLEN list:0\r\n".to_owned(), 1)]);
        let clients: Vec<_> = requests
            .map(|(client, request, replies)| {
                let conn = node.conn();
                std::thread::spawn(move || (client, repeat(conn, &request, replies)))
            })
            .collect();
        std::thread::sleep(window + Duration::from_millis(random.u64(20..300)));
        // Clients must not go on while the disk hangs.
        let hangs = round % 3 == 1;
        if hangs {
            disk.set("slow", true);
            std::thread::sleep(2 * window + Duration::from_millis(50));
        }
        disk.cut(&mut node, &mut random);
        if hangs {
            disk.set("slow", false);
        }
        let seen: Vec<_> = clients.into_iter().map(|client| client.join().unwrap()).collect();
        // Readers go on when nothing is left to confirm, so only writes tell the time.
        let last = seen[..CLIENTS].iter().filter_map(|(_, all)| Some(all.last()?.1)).max();
        least = [0; CLIENTS];
        for (client, all) in seen {
            let due = all.iter().filter(|(_, at)| window.is_zero() || Some(*at + window) <= last);
            least[client] = due.map(|(number, _)| *number).fold(least[client], i64::max);
        }
    }
    None
}

fn run(policy: &str, window: Duration, rounds: u64) {
    let (seed, seconds) = seed_and_seconds(0);
    let end = Instant::now() + Duration::from_secs(seconds);
    let goes_on = |round| round < rounds || Instant::now() < end;
    assert_eq!(history(&Disk::new(), policy, window, goes_on, seed), None);
}

#[test]
fn with_always_nothing_is_lost_that_was_acknowledged_or_read() {
    run("always", Duration::ZERO, 15);
}

#[test]
fn with_everysec_two_seconds_are_lost_at_most() {
    run("everysec", Duration::from_secs(2), 2);
}

#[test]
fn the_check_fails_without_syncs() {
    for switch in ["no-directory", "no-fdatasync"] {
        let disk = Disk::new();
        disk.set(switch, true);
        let wrong = history(&disk, "always", Duration::ZERO, |round| round < 40, 1);
        assert!(wrong.is_some(), "{switch}");
    }
}

#[test]
fn a_failed_sync_is_never_acknowledged_and_a_rewrite_mends_it() {
    for policy in ["always", "everysec"] {
        let disk = Disk::new();
        let mut node = Server::spawn_command(disk.command(policy));
        let (mut conn, mut other) = (node.conn(), node.conn());
        assert_eq!(conn.cmd("SET k old"), ok());
        assert_eq!(conn.cmd("WAITAOF 1 0 0").items()[0].int(), 1);
        disk.set("failing", true);
        conn.send("SET k new");
        assert_eq!(conn.try_read(EVENTUALLY), (policy == "everysec").then(ok));
        await_info(&mut other, "aof_last_write_status", "err");
        let refusal = other.cmd("SET k newer").text();
        assert!(refusal.starts_with("MISCONF") && refusal.contains("Input/output"), "{refusal}");
        let mut reader = node.conn();
        reader.send("GET k");
        assert_eq!(
            reader.try_read(EVENTUALLY).map(|it| it.text()),
            (policy == "everysec").then(|| "new".into())
        );
        if policy == "everysec" {
            assert_eq!(reader.cmd("WAITAOF 1 0 200").items()[0].int(), 0);
        }
        disk.set("failing", false);
        await_info(&mut other, "aof_last_write_status", "ok");
        assert_eq!(other.cmd("APPEND k er").int(), 5);
        assert_eq!(other.cmd("WAITAOF 1 0 0").items()[0].int(), 1);
        disk.cut(&mut node, &mut fastrand::Rng::with_seed(1));
        assert_eq!(Server::spawn_command(disk.command(policy)).conn().cmd("GET k").text(), "newer");
    }
}

#[test]
#[ignore = "needs mounts: tests/run"]
fn a_full_disk_refuses_writes_and_serves_reads() {
    let parent = tempfile::tempdir().unwrap();
    let small = SmallDisk::mount_sized(parent.path().to_str().unwrap(), "64m")
        .expect("mounts are permitted");
    let (directory, filler) = (format!("{}/node", small.path), format!("{}/filler", small.path));
    fs::write(&filler, vec![0; 32 << 20]).unwrap();
    let start = || {
        Server::node(&[
            "--snapshot-dir",
            &directory,
            "--appendonly",
            "yes",
            "--appendfsync",
            "always",
        ])
    };
    let mut node = start();
    let (mut conn, mut value) = (node.conn(), vec![0; 100_000]);
    fastrand::Rng::with_seed(1).fill(&mut value);
    let set = |conn: &mut Conn, number: usize| {
        conn.args(&[b"SET", number.to_string().as_bytes(), &value])
    };
    let stored = (0..1000).take_while(|&number| set(&mut conn, number) == ok()).count();
    assert!(set(&mut conn, stored).text().contains("No space left"), "{stored}");
    assert_eq!((conn.cmd("STRLEN 0").int(), conn.cmd("DBSIZE").int()), (100_000, stored as i64));
    node.kill();
    node = start();
    conn = node.conn();
    assert_eq!(conn.cmd("DBSIZE").int(), stored as i64);
    fs::remove_file(filler).unwrap();
    wait_for("writes are accepted", || set(&mut conn, stored) == ok());
}
