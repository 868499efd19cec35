//! What the files have when a reply arrives, so that a kill cannot take it back, and what a failed save refuses.

use super::*;
use crate::cluster::disks::slow_program;
use std::sync::atomic::{AtomicI64, Ordering::SeqCst};

/// Starts a lone server or three. The first one has the directory `1`.
fn start(site: &Site, count: usize, flags: &str) -> Vec<Server> {
    match count {
        1 => vec![site.alone(&format!("--dir 1 {flags}"))],
        _ => site.three(flags).into(),
    }
}

/// Kills all servers at one moment.
fn crash(mut servers: Vec<Server>) {
    servers.iter().for_each(Server::freeze);
    servers.iter_mut().for_each(Server::kill);
}

/// Returns a site whose syncs take over a second while it has the file `slow`.
fn with_slow_disks() -> Site {
    let mut site = Site::new();
    site.program = slow_program(&site.path(""));
    site
}

fn has_info(conn: &mut Conn, line: &str) -> bool {
    conn.cmd("INFO persistence").text().lines().any(|it| it == line)
}

/// Sets a key to a new value, and checks in how many logs that is when the reply arrives.
#[track_caller]
fn assert_logged(site: &Site, conn: &mut Conn, number: usize, logs: usize) {
    let value = format!("<value {number}>");
    wait_for("the write", || conn.cmd(&format!("SET {} \"{value}\"", number % 50)) == ok());
    let paths =
        (1..=3).flat_map(|at| ["node", "standby"].map(|it| format!("{at}/{it}-1/append.log")));
    let files = paths.filter_map(|path| fs::read(site.path(&path)).ok());
    let found = files.filter(|file| memchr::memmem::find(file, value.as_bytes()).is_some());
    assert_eq!(found.count(), logs, "{value}");
}

#[test]
fn a_reply_follows_its_write_even_while_syncs_and_a_rewrite_are_slow() {
    for policy in ["everysec", "no"] {
        let site = with_slow_disks();
        let flags = format!("--appendonly yes --appendfsync {policy} --compression no");
        let servers = start(&site, 1, &flags);
        let mut conn = servers[0].conn();
        (0..100).for_each(|number| assert_logged(&site, &mut conn, number, 1));
        fs::write(site.path("slow"), "").unwrap();
        assert!(conn.cmd("BGREWRITEAOF").text().ends_with("started"));
        let mut numbers = 100..;
        wait_for("the rewrite", || {
            assert_logged(&site, &mut conn, numbers.next().unwrap(), 1);
            has_info(&mut conn, "aof_rewrite_in_progress:0")
        });
        assert!(has_info(&mut conn, "aof_last_bgrewrite_status:ok"));
    }
}

#[test]
fn with_appendfsync_no_a_sync_that_hangs_holds_up_no_reply() {
    let site = with_slow_disks();
    let servers = start(&site, 1, "--appendonly yes --appendfsync no --compression no");
    let mut conn = servers[0].conn();
    fs::write(site.path("slow"), "hang").unwrap();
    assert_logged(&site, &mut conn, 0, 1);
    assert_eq!(conn.cmd("WAITAOF 1 0 100").items()[0].int(), 0);
    (1..100).for_each(|number| assert_logged(&site, &mut conn, number, 1));
}

#[test]
fn three_servers_reply_when_the_logs_of_the_primary_and_its_standby_have_the_write() {
    for standbys in [0, 1] {
        let site = Site::new();
        let servers =
            site.three(&format!("--appendonly yes --compression no --replicas {standbys}"));
        let mut conn = servers[0].conn();
        (0..300).for_each(|number| assert_logged(&site, &mut conn, number, 1 + standbys));
    }
}

/// Kills the servers again and again, while clients count and read the counts, and the logs are rewritten.
fn count_through_crashes(count: usize, flags: &str, crashes: usize) {
    let site = Site::new();
    let flags = format!("--appendonly yes --auto-aof-rewrite-min-size 50kb --workers 2 {flags}");
    let seen = [(); 6].map(|()| AtomicI64::new(0));
    for round in 0..=crashes {
        let servers = start(&site, count, &flags);
        for (key, seen) in seen.iter().enumerate() {
            let kept = servers[0].conn().cmd(&format!("INCRBY count:{key} 0")).int();
            assert!(kept >= seen.load(SeqCst), "round {round}: {kept} of {seen:?}");
        }
        if round == crashes {
            return;
        }
        let goals = seen.each_ref().map(|seen| seen.load(SeqCst) + 500);
        std::thread::scope(|scope| {
            for (client, verb) in (0..2 * seen.len()).zip(["INCR", "GET"].into_iter().cycle()) {
                let (mut conn, key) = (servers[client % count].conn(), client / 2);
                let (request, seen) = (format!("{verb} count:{key}\r\n"), &seen[key]);
                scope.spawn(move || {
                    loop {
                        conn.send_raw(request.as_bytes());
                        match conn.try_read(EVENTUALLY) {
                            Some(Value::Int(number)) => seen.fetch_max(number, SeqCst),
                            Some(read @ Value::Bulk(_)) => {
                                seen.fetch_max(read.text().parse().unwrap(), SeqCst)
                            }
                            Some(_) => continue,
                            None => return,
                        };
                    }
                });
            }
            wait_for("progress", || {
                seen.iter().zip(goals).all(|(it, goal)| it.load(SeqCst) > goal)
            });
            crash(servers);
        });
    }
}

#[test]
fn a_kill_loses_nothing_that_was_acknowledged_or_read() {
    count_through_crashes(1, "", 5);
    count_through_crashes(1, "--appendfsync no", 3);
}

#[test]
fn three_servers_lose_nothing_that_was_acknowledged_or_read() {
    count_through_crashes(3, "--replicas 0", 1);
    count_through_crashes(3, "--replicas 1", 1);
}

fn flush_and_crash(count: usize, flags: &str, requests: &[&str]) {
    let site = with_slow_disks();
    let servers = start(&site, count, flags);
    let mut conn = servers[0].conn();
    store(&mut conn, 100);
    assert_eq!(conn.cmd("SAVE"), ok());
    fs::write(site.path("slow"), "").unwrap();
    for request in requests {
        let reply = conn.cmd(request);
        assert!(!matches!(reply, Value::Error(_)), "{request}: {reply:?}");
    }
    crash(servers);
    fs::remove_file(site.path("slow")).unwrap();
    assert_eq!(start(&site, count, flags)[0].conn().cmd("DBSIZE").int(), 0, "{requests:?}");
}

#[test]
fn flushed_keys_do_not_return_from_a_snapshot() {
    flush_and_crash(1, "", &["FLUSHALL"]);
    flush_and_crash(1, "", &["MULTI", "FLUSHALL ASYNC", "EXEC"]);
    flush_and_crash(1, "", &["EVAL \"return redis.call('FLUSHALL')\" 0"]);
}

#[test]
fn three_servers_do_not_bring_flushed_keys_back() {
    flush_and_crash(3, "--replicas 0", &["MULTI", "FLUSHALL", "EXEC"]);
    flush_and_crash(3, "--replicas 1", &["FLUSHALL"]);
}

#[test]
fn shutdown_returns_when_the_keys_are_saved_or_says_that_they_are_not() {
    let site = with_slow_disks();
    let mut servers = start(&site, 1, "");
    store(&mut servers[0].conn(), 100);
    let obstacle = site.path("1/node-1/final.snapshot.tmp");
    fs::create_dir(&obstacle).unwrap();
    assert_eq!(
        servers[0].conn().cmd("SHUTDOWN").text(),
        "ERR Errors trying to SHUTDOWN. Check logs."
    );
    fs::remove_dir(obstacle).unwrap();
    fs::write(site.path("slow"), "").unwrap();
    let mut conn = servers[0].conn();
    conn.send("SHUTDOWN");
    assert_eq!(conn.try_read(EVENTUALLY), None);
    assert!(site.path("1/dump.rdb.snapshot").exists());
    assert!(servers[0].wait_exit().success());
}

/// Makes the saves of the first server's first node fail, until the returned directory is removed.
fn obstruct_saves(site: &Site) -> PathBuf {
    let path = site.path("1/node-1/latest.snapshot.tmp");
    wait_for("no save is running", || fs::create_dir(&path).is_ok());
    path
}

#[track_caller]
fn assert_misconf(reply: &Value) {
    assert!(
        reply.text().contains("MISCONF Redis is configured to save RDB snapshots"),
        "{reply:?}"
    );
}

#[test]
fn a_failed_save_refuses_writes_until_one_succeeds() {
    let site = Site::new();
    let servers = start(&site, 1, "");
    let (mut conn, mut queued) = (servers[0].conn(), servers[0].conn());
    assert_eq!([conn.cmd("SET k v"), queued.cmd("MULTI")], [ok(), ok()]);
    queued.cmd("SET k queued");
    let obstacle = obstruct_saves(&site);
    conn.cmd("BGSAVE");
    wait_for("the failure", || has_info(&mut conn, "rdb_last_bgsave_status:err"));
    for line in [
        "SET k new",
        "DEL k",
        "FLUSHALL",
        "PING",
        "EVAL \"return redis.call('DEL', KEYS[1])\" 1 k",
        "EVAL \"#!lua\\x0areturn 1\" 0",
    ] {
        assert_misconf(&conn.cmd(line));
    }
    assert_misconf(&queued.cmd("EXEC"));
    for line in ["GET k", "EVAL \"return redis.call('GET', KEYS[1])\" 1 k"] {
        assert_eq!(conn.cmd(line).text(), "v");
    }
    for (name, off, on) in [("stop-writes-on-bgsave-error", "no", "yes"), ("save", "", "3600 1")] {
        assert_eq!(conn.cmd(&format!("CONFIG SET {name} \"{off}\"")), ok());
        assert_eq!(conn.cmd("SET k v"), ok());
        assert_eq!(conn.cmd(&format!("CONFIG SET {name} \"{on}\"")), ok());
        assert_misconf(&conn.cmd("SET k new"));
    }
    fs::remove_dir(obstacle).unwrap();
    wait_for("the next attempt", || has_info(&mut conn, "rdb_last_bgsave_status:ok"));
    assert_eq!((conn.cmd("SET k new"), conn.cmd("PING").text()), (ok(), "PONG".into()));
}

#[test]
fn three_servers_refuse_the_slots_that_cannot_be_saved_unless_a_standby_takes_them() {
    for standbys in [0, 1] {
        let site = Site::new();
        let servers = site.three(&format!("--replicas {standbys}"));
        let mut conn = servers[0].conn();
        store(&mut conn, 100);
        let obstacle = obstruct_saves(&site);
        assert!(conn.cmd("SAVE").text().starts_with("ERR cannot save"));
        site.wait_status(2, |status| {
            status["warnings"].to_string().contains("disk_failing")
                && (standbys == 0 || status["machines"][0]["slots"] == 0)
        });
        let refused = |conn: &mut Conn| {
            let replies = (0..100).map(|number| conn.cmd(&format!("SET key:{number} {number}")));
            replies.filter(|reply| *reply != ok()).inspect(assert_misconf).count()
        };
        assert_eq!((1..100).contains(&refused(&mut conn)), standbys == 0);
        assert_eq!(conn.cmd("PING").text(), "PONG");
        assert_stored(&mut conn, 100);
        fs::remove_dir(obstacle).unwrap();
        site.wait_even_with(&[1, 2, 3], standbys);
        assert_eq!(refused(&mut conn), 0);
    }
}
