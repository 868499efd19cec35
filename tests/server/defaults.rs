//! What a server keeps if nobody has told it to: a folder for its keys, a standby, and the dump.rdb of backup jobs.

use super::types::{info, run};
use super::*;

/// A dump of Redis with the key `k`.
const DUMP: &[u8] = b"REDIS0009\xfe\x00\x00\x01k\x01v\xff\0\0\0\0\0\0\0\0";

fn keys(server: &Server) -> i64 {
    server.conn().cmd("DBSIZE").int()
}

fn files(site: &Site) -> Vec<String> {
    let entries = fs::read_dir(site.path("")).unwrap().flatten();
    let mut names = Vec::from_iter(entries.map(|it| it.file_name().into_string().unwrap()));
    names.retain(|name| name != "key");
    names.sort();
    names
}

/// Starts a machine of three with only the flags that it needs.
fn bare(site: &Site, number: usize, flags: &str) -> Starting {
    let own = format!("--bind @{number} --port {PORT} --dir {number} --standby-timeout 2000");
    site.launch(
        &format!("server {own} --join @1,@2,@3 --cluster-key-file key {flags}"),
        site.addr(number),
    )
}

fn three_bare(site: &Site, flags: &str) -> [Server; 3] {
    [1, 2, 3].map(|number| bare(site, number, flags)).map(Starting::ready)
}

#[test]
fn without_flags_the_keys_outlast_a_restart() {
    let site = Site::new();
    fs::write(site.path("dump.rdb"), DUMP).unwrap();
    let start = |port: u16, flags: &str| {
        let line = format!("server --bind @1 --port {port} {flags}");
        site.launch(&line, format!("{}:{port}", site.host(1))).ready()
    };
    let [first, second] = [PORT, PORT + 1].map(|port| start(port, ""));
    assert!(
        first.stdout.join("\n").contains(&format!("larder-{PORT}: snapshots")),
        "{:?}",
        first.stdout
    );
    assert_eq!([keys(&first), keys(&second)], [1, 1]);
    store(&mut first.conn(), 1000);
    assert_eq!(second.conn().cmd("DEL k").int(), 1);
    [first, second].into_iter().for_each(stop);
    assert_eq!(files(&site), ["dump.rdb", "larder-7379", "larder-7380"]);
    assert_eq!(fs::read(site.path("dump.rdb")).unwrap(), DUMP, "Redis can go on with its file");

    let [first, second] = [PORT, PORT + 1].map(|port| start(port, ""));
    assert_eq!([keys(&first), keys(&second)], [1001, 0]);
    assert_no_warning(&first);
    for line in ["SAVE", "DEL key:1"] {
        run(&mut first.conn(), line);
    }
    stop(first);
    assert_eq!(keys(&start(PORT, "--appendonly yes")), 1000, "a deleted key must not return");
    stop(second);
    // The dump.rdb is that of the first server now.
    let taken = fs::read(site.path("dump.rdb")).unwrap();
    for port in [PORT + 1, PORT + 2] {
        let other = start(port, "");
        assert_eq!((keys(&other), other.conn().cmd("SAVE")), (0, ok()));
    }
    assert!(fs::read(site.path("dump.rdb")).unwrap() == taken);
}

#[test]
fn an_empty_save_leaves_the_disk_alone() {
    let site = Site::new();
    let server = site.alone(r#"--save """#);
    store(&mut server.conn(), 10);
    assert!(server.stdout.join("\n").contains("a stop loses them"), "{:?}", server.stdout);
    stop(server);
    assert_eq!(files(&site), [""; 0]);

    // The file of a SAVE, which is also what release 0.4.0 has written without flags.
    let server = site.alone(r#"--save """#);
    store(&mut server.conn(), 10);
    run(&mut server.conn(), "SAVE");
    stop(server);
    let server = site.alone("");
    assert_eq!(server.conn().cmd("DEL key:1").int(), 1);
    stop(server);
    assert_eq!(keys(&site.alone("")), 9);
}

#[test]
fn files_in_the_working_directory_stay_in_use() {
    let site = Site::new();
    let server = site.alone("--dir . --appendonly yes");
    store(&mut server.conn(), 10);
    stop(server);
    assert_eq!(keys(&site.alone("--appendonly yes")), 10);
    assert!(!site.path(&format!("larder-{PORT}")).exists());
}

fn turn_log_on(conn: &mut Conn) {
    run(conn, "CONFIG SET appendonly yes");
    wait_for(
        "the append-only file",
        || matches!(conn.cmd("WAITAOF 1 0 100"), Value::Array(counts) if counts[0] == Value::Int(1)),
    );
}

#[test]
fn a_lone_server_without_snapshots_can_turn_its_log_on() {
    const FLAGS: &str = r#"--dir d --save """#;
    let site = Site::new();
    let server = site.alone(FLAGS);
    store(&mut server.conn(), 100);
    assert_eq!(fs::read_dir(site.path("d")).unwrap().count(), 0);
    run(&mut server.conn(), "SAVE");
    turn_log_on(&mut server.conn());
    run(&mut server.conn(), "SET later 1");
    drop(server);
    assert_eq!(keys(&site.alone(FLAGS)), 101);
}

#[test]
fn three_servers_without_snapshots_save_on_request() {
    const FLAGS: &str = r#"--save """#;
    for has_log in [false, true] {
        let site = Site::new();
        let servers = site.three(FLAGS);
        let conn = &mut servers[0].conn();
        store(conn, 1000);
        assert!(!site.path("1/node-1").exists());
        if has_log {
            turn_log_on(conn)
        } else {
            drop(run(conn, "SAVE"))
        }
        servers.iter().for_each(Server::freeze);
        drop(servers);
        let servers = [1, 2, 3].map(|number| site.machine(number, FLAGS)).map(Starting::ready);
        site.wait_even(&[1, 2, 3]);
        assert_stored(&mut servers[0].conn(), 1000);
    }
}

#[test]
fn a_job_that_copies_dump_rdb_gets_the_current_keys() {
    for flags in ["", "--dir .", "--dir . --appendonly yes"] {
        let site = Site::new();
        fs::write(site.path("dump.rdb"), DUMP).unwrap();
        let server = site.alone(flags);
        let job = |count, name: &str| {
            let conn = &mut server.conn();
            store(conn, count);
            run(conn, "BGSAVE");
            wait_for("the save", || info(conn, "rdb_bgsave_in_progress") == 0);
            fs::copy(site.path("dump.rdb"), site.path(name)).unwrap();
        };
        job(10, "monday");
        job(20, "tuesday");
        assert_eq!(fs::read(site.path("dump.rdb.redis")).unwrap(), DUMP);
        store(&mut server.conn(), 30);
        assert_no_warning(&server);
        stop(server);

        fs::copy(site.path("tuesday"), site.path("dump.rdb")).unwrap();
        stop(site.alone(flags));
        assert_eq!(keys(&site.alone(flags)), 21, "{flags}");
        fs::create_dir(site.path("new")).unwrap();
        fs::copy(site.path("monday"), site.path("new/dump.rdb")).unwrap();
        assert_eq!(keys(&site.alone("--dir new")), 11, "{flags}");
        if !flags.is_empty() {
            fs::rename(site.path("monday"), site.path("dump.rdb")).unwrap();
            assert_eq!(keys(&site.alone(flags)), 11, "{flags}");
        }
    }
}

#[test]
fn other_commands_load_their_last_save_after_a_crash() {
    for line in ["up --port 0 --snapshot-dir d", "node 127.0.0.1:0 --snapshot-dir d"] {
        let site = Site::new();
        let server = Server::spawn_command(site.command(line));
        store(&mut server.conn(), 1000);
        run(&mut server.conn(), "SAVE");
        drop(server);
        assert_stored(&mut Server::spawn_command(site.command(line)).conn(), 1000);
    }
}

#[test]
fn three_servers_have_standbys_and_tear_no_transaction() {
    let site = Site::new();
    let mut servers = three_bare(&site, "");
    site.wait_even(&[1, 2, 3]);
    let conn = &mut servers[0].conn();
    for number in 0..300 {
        for line in ["MULTI", "INCR from:#", "INCR to:#", "EXEC"] {
            run(conn, &line.replace('#', &number.to_string()));
        }
    }
    servers[2].kill();
    servers[2] = bare(&site, 3, "").ready();
    site.wait_even(&[1, 2, 3]);
    assert_eq!(keys(&servers[2]), 600);
}

#[test]
fn three_servers_keep_what_they_have_and_a_lone_one_gains_a_standby() {
    let site = Site::new();
    for flags in ["--replicas 0", ""] {
        let mut servers = three_bare(&site, flags);
        // Such a directory stays when an operator turns standbys off.
        fs::create_dir_all(site.path("1/member/standby-1")).unwrap();
        site.wait_even_with(&[1, 2, 3], 0);
        site.run(&format!("cluster stop {}", site.addr(1))).ok();
        servers.iter_mut().for_each(|it| assert!(it.wait_exit().success()));
    }

    let site = Site::new();
    let alone = site.alone("--dir 1");
    store(&mut alone.conn(), 1000);
    stop(alone);
    fs::copy(site.path("1/cluster.key"), site.path("key")).unwrap();
    let servers = three_bare(&site, "");
    site.wait_even(&[1, 2, 3]);
    assert_stored(&mut servers[1].conn(), 1000);
}

#[test]
fn a_limit_that_does_not_fit_twice_is_refused() {
    let site = Site::new();
    let limit = larder::stats::process::usable_memory() / 3 * 2;
    let flags =
        format!("--bind @1 --port {PORT} --dir 1 --cluster-key-file key --maxmemory {limit}");
    let output = site.run(&format!("server {flags} --join @1,@2,@3"));
    assert!(output.code == Some(2) && output.err.contains("or --replicas 0"), "{output:?}");
    stop(site.launch(&format!("server {flags} --replicas 0"), site.addr(1)).ready());
}

#[test]
fn directives_that_make_redis_safer_are_obeyed_or_refused() {
    let site = Site::new();
    for (flags, words) in [
        ("--hide-user-data-from-log yes", "restrict who reads the log"),
        ("--bind-source-addr 127.0.0.1", "set a route"),
        ("--socket-mark-id 7", "no mark"),
        ("--propagation-error-behavior panic", "remove the line"),
        ("--aof-disable-auto-gc yes", "larder backup"),
        ("--slowlog-entry-max-argc 2", "deny SLOWLOG GET"),
        ("--replica-priority 0 --join @1,@2", "replicas 0"),
        ("--tls-replication yes --join @1,@2 --cluster-key-file key", "--tls-port"),
    ] {
        let output = site.run(&format!("server --bind @1 --port {PORT} {flags}"));
        assert!(output.code != Some(0) && output.err.contains(words), "{flags}: {output:?}");
    }
    let server = site.alone("--appendonly yes");
    for line in ["CONFIG SET hide-user-data-from-log yes", "CONFIG SET tls-replication yes"] {
        assert!(matches!(server.conn().cmd(line), Value::Error(_)), "{line}");
    }
    store(&mut server.conn(), 10);
    drop(server);
    let log = site.path(&format!("larder-{PORT}/node-1/append.log"));
    fs::write(&log, [fs::read(&log).unwrap(), b"\x01cut".to_vec()].concat()).unwrap();
    let output = site
        .run(&format!("server --bind @1 --port {PORT} --appendonly yes --aof-load-truncated no"));
    assert!(output.code == Some(1) && output.err.contains("aof-load-truncated yes"), "{output:?}");
    assert_eq!(keys(&site.alone("--appendonly yes")), 10);
}
