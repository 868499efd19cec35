//! `larder backup` and `larder restore`.

use super::transfers::{Transfers, audit, await_progress};
use super::*;
use crate::cluster::harness::Cluster;
use std::io::{Read, Write};
use std::process::Stdio;

/// A directory, and the path of a backup in it.
fn place() -> (tempfile::TempDir, String) {
    let directory = tempfile::tempdir().unwrap();
    let path = format!("{}/my cache.backup", directory.path().display());
    (directory, path)
}

fn run(conn: &mut Conn, lines: &[&str]) {
    for line in lines {
        let reply = conn.cmd(line);
        assert!(!matches!(reply, Value::Error(_)), "{line}: {reply:?}");
    }
}

/// Stores more than the buffers of sockets and pipes hold.
fn fill_with_ballast(conn: &mut Conn) {
    for number in 0..600 {
        assert_eq!(
            conn.args(&[
                b"SET",
                format!("ballast:{number}").as_bytes(),
                &crate::server::random_bytes(100_000)
            ]),
            ok()
        );
    }
}

/// Runs a backup into a pipe, which is not read during a call. Returns the file, the exit code and the messages.
fn interrupted(addr: &str, meanwhile: impl FnOnce()) -> (Vec<u8>, Option<i32>, String) {
    let mut backup = larder(&["backup", "-", addr])
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut file = vec![0; 25 << 20];
    backup.stdout.as_mut().unwrap().read_exact(&mut file).unwrap();
    meanwhile();
    let output = backup.wait_with_output().unwrap();
    (
        [file, output.stdout].concat(),
        output.status.code(),
        String::from_utf8(output.stderr).unwrap(),
    )
}

/// Restores from a pipe. Returns whether that has succeeded, and the errors.
fn restore_piped(file: &[u8], flags: &[&str]) -> (bool, String) {
    let mut command = larder(&[&["restore", "-"], flags].concat());
    let mut restore =
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    // It may give up before the end.
    restore.stdin.take().unwrap().write_all(file).ok();
    let output = restore.wait_with_output().unwrap();
    (output.status.success(), String::from_utf8(output.stderr).unwrap())
}

const SETUP: &[&str] = &[
    "ACL SETUSER app on >secret ~app:* +@read (~other:* +set)",
    "CONFIG SET maxmemory-policy noeviction",
];

#[track_caller]
fn check_setup(server: &Server) {
    let mut conn = server.conn();
    assert_eq!(conn.cmd("CONFIG GET maxmemory-policy").items()[1].text(), "noeviction");
    run(&mut conn, &["AUTH app secret", "GET app:1", "SET other:1 v"]);
    has(&conn.cmd("GET text").text(), &["NOPERM"]);
}

#[test]
fn keys_functions_users_and_settings_go_between_nodes_and_clusters_of_any_size() {
    let (_directory, file) = place();
    let mut source = Server::up(&["--nodes", "2", "--maxmemory", "100mb"]);
    run(&mut source.conn(), &[SETUP, &["CONFIG SET colocate jobs:"]].concat());
    write_sample(&mut source.conn());
    let targets = [&["up", "--nodes", "3"][..], &["node"], &["up", "--fixed"], &["node"]];
    for (at, target) in targets.into_iter().enumerate() {
        has(&said(&["backup", &file, &source.addr], 0), &["Backed up", "libraries 1, users 1"]);
        has(
            &said(&["restore", "--check", &file], 0),
            &["whole", " UTC", "lib", "app", "maxmemory-policy noeviction"],
        );
        source = if target[0] == "up" { Server::up(&target[1..]) } else { Server::node(&[]) };
        let restored = said(&["restore", &file, &source.addr], 0);
        has(&restored, &["Restored 9 keys, 1 user"]);
        assert_eq!(restored.contains("colocate is not restored"), at == 1, "{restored}");
        assert_ne!(source.conn().cmd("CONFIG GET maxmemory").items()[1].text(), "104857600");
        has(&said(&["restore", &file, &source.addr], 1), &["is not empty"]);
        check_sample(&mut source.conn());
        check_setup(&source);
        run(&mut source.conn(), &["DEL other:1"]);
    }
}

#[test]
fn a_backup_during_transfers_is_of_one_moment() {
    let (_directory, file) = place();
    let cluster = Cluster::start(3);
    let (server, target) = (&cluster.authority().server, Server::node(&[]));
    cluster.store_small_keys(20_000);
    let transfers = Transfers::begin(server);
    for _ in 0..12 {
        await_progress(&mut server.conn());
        said(&["backup", &file, &server.addr], 0);
        run(&mut target.conn(), &["FLUSHALL"]);
        said(&["restore", &file, &target.addr], 0);
        // Each client counts both in turns, on whichever nodes.
        for [done, plain] in audit(&mut target.conn()).unwrap() {
            assert!((0..=1).contains(&(done - plain)), "{done} {plain}");
        }
    }
    transfers.end();
    has(
        &said(&["backup", &file, &cluster.nodes[0].server.addr], 1),
        &["give the address of a coordinator"],
    );
}

#[test]
fn what_changes_after_the_walk_has_passed_it_is_restored() {
    let (source, target) = (Server::up(&["--nodes", "2"]), Server::up(&[]));
    let mut conn = source.conn();
    fill_with_ballast(&mut conn);
    let each = |conn: &mut Conn, lines: &[&str]| -> Vec<Value> {
        let lines =
            (0..40).flat_map(|at| lines.iter().map(move |line| line.replace('#', &at.to_string())));
        lines.map(|line| conn.cmd(&line)).collect()
    };
    let fill =
        "EVAL \"for i = 1, 2000 do redis.call('zadd', KEYS[1], i, 'member' .. i) end\" 1 zset:#";
    each(
        &mut conn,
        &[
            fill,
            "RPUSH list:# a b",
            "SET gone:# v",
            "SET kept:# v PX 3000",
            "XADD stream:# * f v",
            "XGROUP CREATE stream:# g 0",
            "HSET hash:# f v g w",
        ],
    );
    run(&mut conn, &["SETRANGE huge 20000000 end"]);
    let (file, code, errors) = interrupted(&source.addr, || {
        each(
            &mut conn,
            &[
                "PERSIST kept:#",
                "ZPOPMIN zset:#",
                "PEXPIRE zset:# 900000",
                "ZADD zset:# 0 new",
                "LMOVE list:# other:# LEFT LEFT",
                "DEL gone:#",
            ],
        );
        each(
            &mut conn,
            &[
                "XADD stream:# * f w",
                "XREADGROUP GROUP g reader COUNT 1 STREAMS stream:# >",
                "HPEXPIRE hash:# 900000 FIELDS 1 f",
            ],
        );
        run(&mut conn, &["APPEND huge more", "SELECT 5", "FLUSHDB", "SELECT 0"]);
        std::thread::sleep(Duration::from_secs(3));
    });
    assert_eq!(code, Some(0), "{errors}");
    assert_eq!(restore_piped(&file, &[&target.addr]), (true, String::new()));
    let reads = [
        "PEXPIRETIME kept:#",
        "ZRANGE zset:# 0 3",
        "PEXPIRETIME zset:#",
        "LRANGE list:# 0 -1",
        "LRANGE other:# 0 -1",
        "XRANGE stream:# - +",
        "XPENDING stream:# g",
        "HPEXPIRETIME hash:# FIELDS 2 f g",
        "DBSIZE",
        "GETRANGE huge -8 -1",
    ];
    assert_eq!(each(&mut target.conn(), &reads), each(&mut conn, &reads));
}

#[test]
fn a_backup_fails_if_a_node_dies_slots_move_or_keys_are_flushed() {
    for event in ["flushed", "moved", "cannot back up the node"] {
        let mut cluster = Cluster::start(2);
        fill_with_ballast(&mut cluster.conn());
        let (file, code, errors) =
            interrupted(&cluster.authority().server.addr.clone(), || match event {
                "flushed" => run(&mut cluster.conn(), &["FLUSHALL"]),
                "moved" => {
                    cluster.add_node();
                    cluster.wait_settled(3);
                }
                _ => cluster.nodes[1].server.kill(),
            });
        assert_eq!(code, Some(1));
        has(&errors, &[event, "incomplete"]);
        has(&restore_piped(&file, &["--check"]).1, &["cut short"]);
    }
}

#[test]
fn a_backup_to_a_file_starts_again_after_a_takeover() {
    let (_directory, file) = place();
    let mut cluster = crate::cluster::standbys::start(1);
    cluster.store_small_keys(1000);
    cluster.nodes[0].server.kill();
    has(
        &said(&["backup", &file, &cluster.authority().server.addr], 0),
        &["Starting again", "keys 1,000"],
    );
}

#[test]
fn a_damaged_backup_changes_nothing() {
    let (_directory, file) = place();
    let (source, target) = (Server::node(&[]), Server::node(&[]));
    run(&mut source.conn(), SETUP);
    fill(&mut source.conn(), 5000);
    said(&["backup", &file, &source.addr], 0);
    let good = std::fs::read(&file).unwrap();
    has(&said(&["backup", &file, &free_addr()], 1), &["was not written"]);
    has(&said(&["import", &file, &target.addr], 1), &["larder restore"]);
    has(&said(&["backup", &source.addr, &file], 2), &["the file comes first"]);
    assert!(std::fs::read(&file).unwrap() == good);
    let mut flipped = good.clone();
    flipped[good.len() / 2] ^= 1;
    for (content, why) in [
        (&good[..good.len() - 1], "cut short"),
        (&flipped, "damaged"),
        (b"", "empty"),
        (b"\x1f\x8b", "compressed"),
    ] {
        std::fs::write(&file, content).unwrap();
        has(&said(&["restore", &file, &target.addr], 1), &[why, "Nothing was restored"]);
        has(&said(&["restore", "--check", &file], 1), &[why]);
    }
    assert_eq!(
        (target.conn().cmd("DBSIZE").int(), target.conn().cmd("ACL USERS").items().len()),
        (0, 1)
    );
    has(&restore_piped(&good[..good.len() - 1], &[&target.addr]).1, &["cut short", "incomplete"]);
}

#[test]
fn a_restore_does_not_lock_its_user_out_unasked() {
    let (_directory, file) = place();
    let source = Server::node(&[]);
    run(
        &mut source.conn(),
        &[
            "SET k v",
            "ACL SETUSER reader on >r +@all -acl ~*",
            "ACL SETUSER default resetpass >old",
        ],
    );
    has(
        &said(&["backup", &file, &source.addr, "--user", "reader", "--password", "r"], 1),
        &["ACL LIST"],
    );
    said(&["backup", &file, &source.addr, "--password", "old"], 0);
    let target = Server::up(&["--requirepass", "new"]);
    let restore = |flags: &[&str], code| {
        said(&[&["restore", &file, &target.addr, "--password", "new"], flags].concat(), code)
    };
    has(&restore(&[], 1), &["the user default could not log in", "--keys-only", "Nothing was"]);
    has(&restore(&["--keys-only"], 0), &["1 key, 0 users"]);
    has(&restore(&["--merge", "--force"], 0), &["could not log in", "2 users"]);
    run(&mut target.conn(), &["AUTH old", "AUTH reader r"]);
}

#[test]
fn a_restore_neither_opens_the_target_unasked_nor_needs_its_standbys() {
    let (_directory, file) = place();
    let source = Server::up(&["--nodes", "1"]);
    let setup =
        ["SET k v", "ACL SETUSER default nopass -keys", "CONFIG SET min-replicas-to-write 1"];
    run(&mut source.conn(), &setup);
    said(&["backup", &file, &source.addr], 0);
    let target = Server::node(&["--requirepass", "new"]);
    has(&said(&["restore", &file, &target.addr, "--password", "new"], 1), &["need no password"]);
    has(&said(&["restore", &file, &Server::up(&[]).addr], 0), &["1 key, 1 user"]);
}

#[test]
fn stored_backups_are_restored() {
    restore_stored(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/releases/format-1.backup"));
    restore_stored(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/releases/format-2.backup"));
}

fn restore_stored(stored: &str) {
    // Records it once. A new format gets a new file.
    if std::env::var_os("LARDER_RECORD").is_some() && !PathBuf::from(stored).exists() {
        let source = Server::up(&[]);
        run(&mut source.conn(), SETUP);
        write_sample(&mut source.conn());
        said(&["backup", stored, &source.addr], 0);
    }
    let node = Server::node(&[]);
    said(&["restore", stored, &node.addr], 0);
    check_sample(&mut node.conn());
    check_setup(&node);
}
