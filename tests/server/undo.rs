//! `larder restore --until` and `--salvage`.

use super::*;

const ALWAYS: &str = "--appendonly yes --appendfsync always";
const LOG: &str = "data/node-1/append.log";
const NAMED: &str = "data/dump.rdb.snapshot";

/// Runs `larder restore`, and checks its exit code and output.
#[track_caller]
fn restore(site: &Site, line: &str, code: i32, texts: &[&str]) -> String {
    let output = site.run(&format!("restore {line}"));
    let said = output.out + &output.err;
    assert!(output.code == Some(code) && texts.iter().all(|it| said.contains(it)), "{said}");
    said
}

/// Flushes all keys. Returns the flag that `--check` suggests for some directories.
fn flush(site: &Site, server: &Server, directories: &str) -> String {
    assert_eq!(server.conn().cmd("FLUSHALL"), ok());
    let said =
        restore(site, &format!("--check {directories}"), 0, &["reaches from", "FLUSHALL at"]);
    format!("--until {}", said.split('"').nth(1).unwrap().replacen(' ', "T", 1).replace(' ', ""))
}

/// Changes the byte at a percentage of a file.
fn damage(site: &Site, name: &str, percent: usize) {
    let mut bytes = fs::read(site.path(name)).unwrap();
    let at = bytes.len() * percent / 100;
    bytes[at] ^= 1;
    fs::write(site.path(name), bytes).unwrap();
}

/// Restores into an empty server, and returns that.
#[track_caller]
fn restored(site: &Site, line: &str, code: i32, texts: &[&str]) -> Server {
    let target = Server::lone(&[]);
    restore(site, &format!("{line} {}", target.addr), code, texts);
    target
}

#[test]
fn a_flush_is_undone_while_the_server_runs_or_after_it_has_stopped() {
    for role in ["server", "node"] {
        let site = Site::new();
        fs::create_dir(site.path("data")).unwrap();
        let line = format!("{role} --bind @1 --port {PORT} --dir data {ALWAYS}");
        let start = || site.launch(&line, site.addr(1)).ready();
        let server = start();
        store(&mut server.conn(), 500);
        let until = flush(&site, &server, "data") + " data";
        assert_eq!(["SET later 1", "SAVE"].map(|it| server.conn().cmd(it)), [ok(), ok()]);
        restore(&site, &format!("{until} --merge {}", server.addr), 0, &["No transaction is torn"]);
        assert_stored(&mut server.conn(), 500);
        stop(server);
        assert_eq!(restored(&site, &until, 0, &[]).conn().cmd("DBSIZE").int(), 500);
        let server = start();
        assert_stored(&mut restored(&site, &until, 0, &[]).conn(), 500);

        // After a rewrite, a snapshot does not pass for the state of a later time.
        let mut conn = server.conn();
        assert_eq!(["SAVE", "SET unsaved 1"].map(|it| conn.cmd(it)), [ok(), ok()]);
        let second = flush(&site, &server, "data") + " data";
        conn.cmd("BGREWRITEAOF");
        wait_for("the rewrite", || conn.cmd("INFO").text().contains("aof_rewrites:1"));
        restored(&site, &until, 1, &["no file reaches back", "Nothing was restored"]);
        restored(&site, &second, 1, &["too new", "--force"]);
        restored(&site, &format!("--force {second}"), 0, &["501 keys"]);
    }
}

#[test]
fn times_are_taken_as_people_type_them() {
    let site = Site::new();
    let run = |time| {
        let mut command = site.command("restore --check . --until");
        run_within(command.arg(time).env("TZ", "CET-1CEST,M3.5.0,M10.5.0/3"), b"", EVENTUALLY)
    };
    for time in [
        "2024-03-01 14:05",
        "2024-03-01 13:05:00.000 UTC",
        "2024-03-01T13:05:00Z",
        "2024-03-01T08:05:00-05:00",
        "2024-03-01 15:05 +0200",
        "1709298300",
        "@1709298300.0",
        "1709298300000",
    ] {
        assert!(run(time).out.contains("2024-03-01 13:05:00 UTC"), "{time}: {:?}", run(time));
    }
    for time in ["0:00", "00:00:00 utc", "10m", "5 minutes ago", "1 hour 30 min ago"] {
        assert!(run(time).out.contains("Reading up to"), "{time}: {:?}", run(time));
    }
    for time in ["", "1405", "inf", "25:00", "0:00 PM", "2999-01-01 00:00", "2024-10-27 02:30"] {
        assert_eq!(run(time).code, Some(2), "{time}");
    }
}

#[test]
fn a_damaged_log_gives_an_earlier_state() {
    let site = Site::new();
    let server = site.alone(&format!("--dir data {ALWAYS}"));
    let mut conn = server.conn();
    store(&mut conn, 10);
    let until = flush(&site, &server, "data");
    (0..100).for_each(|number| _ = conn.cmd(&format!("MSET a {number} b {number}")));
    stop(server);
    damage(&site, LOG, 60);
    restored(&site, "data", 1, &["damaged", "--salvage", "Nothing was restored"]);
    let target =
        restored(&site, "--salvage data", 1, &["missing", "the writes from", "No transaction"]);
    let [a, b] = ["INCR a", "INCR b"].map(|line| target.conn().cmd(line).int());
    assert!(a == b && (10..90).contains(&a), "{a} {b}");
    // Later damage does not matter.
    assert_stored(&mut restored(&site, &format!("{until} data"), 0, &[]).conn(), 10);
}

#[test]
fn a_damaged_snapshot_or_backup_gives_some_keys() {
    const FINAL: &str = "data/node-1/final.snapshot";
    let site = Site::new();
    let server = site.alone("--dir data");
    store(&mut server.conn(), 20_000);
    site.run(&format!("backup backup {}", server.addr)).ok();
    stop(server);
    fs::remove_file(site.path(NAMED)).unwrap();
    restored(&site, "--until 1m backup", 2, &["only one moment"]);
    restored(&site, "--salvage backup", 0, &["20,000 keys"]);
    for (name, source) in [(FINAL, "data"), ("backup", "backup")] {
        let whole = fs::read(site.path(name)).unwrap();
        let check = || {
            restored(&site, source, 1, &["--salvage", "Nothing was restored"]);
            let target =
                restored(&site, &format!("--salvage {source}"), 1, &["missing", "may be torn"]);
            let keys = target.conn().cmd("DBSIZE").int();
            assert!((5000..20_000).contains(&keys), "{name}: {keys}");
        };
        damage(&site, name, 70);
        check();
        fs::write(site.path(name), &whole[..whole.len() * 7 / 10]).unwrap();
        check();
    }
}

#[test]
fn the_named_snapshot_stands_in_for_a_damaged_one_unless_it_was_put_back() {
    for name in ["final", "latest"] {
        let site = Site::new();
        let server = site.alone("--dir data");
        assert_eq!(server.conn().cmd("SAVE"), ok());
        let older = fs::read(site.path(NAMED)).unwrap();
        store(&mut server.conn(), 5000);
        assert_eq!(server.conn().cmd("SAVE"), ok());
        if name == "final" {
            stop(server)
        } else {
            drop(server)
        }
        let file = format!("data/node-1/{name}.snapshot");
        let whole = fs::read(site.path(&file)).unwrap();
        damage(&site, &file, 50);
        assert_stored(&mut restored(&site, "data", 0, &[NAMED, "No transaction"]).conn(), 5000);
        // Without its end, the file does not tell whether the named snapshot is as new.
        fs::write(site.path(&file), &whole[..whole.len() / 2]).unwrap();
        assert_stored(&mut restored(&site, "--salvage data", 1, &[NAMED]).conn(), 5000);
        fs::write(site.path(NAMED), older).unwrap();
        assert!(!restore(&site, "--check --salvage data", 1, &["missing"]).contains(NAMED));
    }
}

#[test]
fn a_directory_brings_its_indexes_back() {
    let site = Site::new();
    let server = site.alone("--dir data");
    let mut conn = server.conn();
    assert_eq!(conn.cmd("FT.CREATE shop PREFIX 1 item: SCHEMA name TEXT"), ok());
    assert_eq!(conn.cmd("HSET item:1 name tea").int(), 1);
    assert_eq!(conn.cmd("ACL SETUSER app"), ok());
    stop(server);
    let target = restored(&site, "data", 0, &["index \"shop\"", "its own users"]);
    assert_eq!(target.conn().cmd("FT.SEARCH shop tea NOCONTENT").items()[1].text(), "item:1");
    let check_only_keys = |line: &str, texts: &[&str]| {
        let target = restored(&site, line, 0, texts);
        assert!(target.conn().cmd("FT._LIST").items().is_empty());
        assert_eq!(target.conn().cmd("HGET item:1 name").text(), "tea");
    };
    check_only_keys("--keys-only data", &[]);
    fs::write(site.path("data/member/metadata.json"), "{").unwrap();
    check_only_keys("data", &["metadata.json", "FT.CREATE"]);
}

#[test]
fn three_servers_go_back_to_any_moment_and_stand_in_for_damaged_logs() {
    let site = Site::new();
    let servers = site.three(ALWAYS);
    let mut conn = servers[0].conn();
    store(&mut conn, 500);
    assert_eq!(conn.cmd("FT.CREATE shop SCHEMA name TEXT"), ok());
    restored(&site, "--force 2", 0, &["index \"shop\""]);
    let now_ms = || std::time::UNIX_EPOCH.elapsed().unwrap().as_millis();
    let began = now_ms();
    for _ in 0..30 {
        conn.send_all(&["MULTI", "INCR a", "INCR b", "INCR c", "EXEC"]);
        (0..5).for_each(|_| _ = conn.read());
    }
    let took = now_ms() - began;
    for step in 1..20 {
        let line = format!("--until {} 1 2 3", began + took * step / 20);
        let counts = restored(&site, &line, 0, &["clocks"]).conn().cmd("MGET a b c");
        assert!(counts.items().iter().all(|it| *it == counts.items()[0]), "{counts:?}");
    }
    let until = flush(&site, &servers[1], "1 2 3") + " 1 2 3";
    restore(&site, &format!("{until} {}", site.addr(3)), 0, &["503 keys"]);
    assert_stored(&mut conn, 500);
    site.run(&format!("cluster stop {}", site.addr(1))).ok();
    servers.into_iter().for_each(|mut it| assert!(it.wait_exit().success()));
    restored(&site, &until, 0, &["503 keys"]);

    for percent in [50, 0] {
        damage(&site, "1/node-1/append.log", percent);
        restored(&site, "1 2 3", 1, &["Nothing was restored"]);
        let target = restored(&site, "--salvage 1 2 3", 1, &["were in sync", "503 keys"]);
        assert_eq!(target.conn().cmd("GET a").text(), "30");
    }
    for number in 1..=3 {
        damage(&site, &format!("{number}/standby-1/append.log"), 50);
    }
    restored(&site, "--salvage 1 2 3", 1, &["different moments"]);
}

#[test]
fn three_servers_that_stop_in_turn_keep_their_history() {
    let site = Site::new();
    let servers = site.three(ALWAYS);
    store(&mut servers[0].conn(), 500);
    let until = flush(&site, &servers[0], "1 2 3");
    servers.into_iter().for_each(stop);
    assert_stored(&mut restored(&site, &format!("{until} 1 2 3"), 0, &[]).conn(), 500);
}
