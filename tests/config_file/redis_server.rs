//! What scripts and charts that were written for redis-server ask of `larder server`.

use super::*;
use crate::tools::run;
use crate::util::request;
use rustix::process::{Pid, Signal, getsid, kill_process};

#[test]
fn the_version_is_that_of_info() {
    let home = Home::new("");
    let line = home.output(&["server", "--version"]);
    let version = line.strip_prefix("Redis server v=").unwrap().split(' ').next().unwrap();
    has(&home.server(&[]).conn().cmd("INFO server").text(), &format!("redis_version:{version}\r"));
    for flag in ["-v", "--version"] {
        assert_eq!(run(&mut home.redis_server(&[flag]), b"").ok(), line);
    }
}

#[test]
fn the_version_can_be_set() {
    let home = Home::new("redis-version 8.2.1");
    let server = home.server(&[FILE]);
    let conn = &mut server.conn();
    has(&conn.cmd("INFO server").text(), "redis_version:8.2.1\r");
    assert_eq!(conn.cmd("CONFIG SET redis-version 8.8.0"), ok());
    assert_eq!(conn.cmd("HELLO 2").field("version").unwrap().text(), "8.8.0");
    has(&conn.cmd("CONFIG SET redis-version 8").text(), "expected three numbers");

    let link = home.path("valkey-server");
    symlink(env!("CARGO_BIN_EXE_larder"), &link).unwrap();
    let valkey = |args: &[&str]| larder_of(link.to_str().unwrap(), args);
    has(&run(&mut valkey(&["-v"]), b"").ok(), "v=7.4.0 ");
    has(&run(&mut valkey(&["--redis-version", "8.0.0", "-v"]), b"").ok(), "v=8.0.0 ");
    has(&run(valkey(&["--version"]).env("LARDER_REDIS_VERSION", "9.1.0"), b"").ok(), "v=9.1.0 ");
}

/// Kills the process of a pidfile, unless the process has removed the file.
struct Daemon(PathBuf);

impl Daemon {
    fn pid(&self) -> Option<Pid> {
        Pid::from_raw(fs::read_to_string(&self.0).ok()?.trim().parse().ok()?)
    }
}

impl Drop for Daemon {
    fn drop(&mut self) {
        if let Some(pid) = self.pid() {
            kill_process(pid, Signal::KILL).ok();
        }
    }
}

#[test]
fn a_daemon_reads_standard_input_and_serves_when_the_command_returns() {
    let (home, host) = (Home::new("timeout 100\nhz 11\npidfile pid\nlogfile log"), own_host());
    let input = format!("bind {host}\nport {PORT}\ndaemonize YES\ntimeout 200\nmaxclients 50");
    let start =
        || run(&mut home.redis_server(&[FILE, "--maxclients", "60", "-"]), input.as_bytes());
    let daemon = Daemon(home.path("pid"));
    start().ok();
    let mut conn = Conn::tcp(&format!("{host}:{PORT}"));
    assert_eq!(conn.cmd("SET k v"), ok());
    assert_eq!(getsid(daemon.pid()).ok(), daemon.pid());
    kill_process(daemon.pid().unwrap(), Signal::HUP).unwrap();
    wait_for("the reload", || home.read("log").contains("configuration reloaded"));
    let values = ["hz", "timeout", "maxclients", "daemonize"].map(|name| get(&mut conn, name));
    assert_eq!(values, ["11", "200", "60", "yes"]);
    let second = start();
    assert_eq!(second.code, Some(1));
    has(&second.err, "another process uses it");
    conn.send("SHUTDOWN");
    wait_for("the stop", || daemon.pid().is_none());
}

#[test]
fn larder_the_image_and_a_supervised_server_stay_in_the_foreground() {
    let home = Home::new("daemonize yes\npidfile pid\ndir .\nsave \"\"");
    let _daemon = Daemon(home.path("pid"));
    let _systemd = std::os::unix::net::UnixDatagram::bind(home.path("notify")).unwrap();
    let mut supervised = home.redis_server(&[FILE, "--supervised", "systemd"]);
    supervised.env("NOTIFY_SOCKET", home.path("notify"));
    home.write("image/redis-server", include_str!("../../deploy/entrypoint"));
    symlink(env!("CARGO_BIN_EXE_larder"), home.path("image/larder")).unwrap();
    let mut image = larder_of("sh", &["image/redis-server", FILE]);
    image.current_dir(&home.0).env("PATH", format!("image:{}", std::env::var("PATH").unwrap()));
    for command in [home.command(&["server", FILE]), image, supervised] {
        let server = serve(command);
        assert_eq!(home.read("pid").trim(), server.pid().to_string());
        stop(server);
    }
}

#[test]
fn a_mistake_on_standard_input_has_its_line_and_a_dash_may_be_a_value() {
    let home = Home::new("");
    for args in [&["server", "-"][..], &["node", "-", "--port", "0"], &["config", "check", "-"]] {
        let output = run(&mut home.command(args), b"\r\nhz x");
        assert_eq!(output.code, Some(1));
        has(&output.err, "standard input:2: hz");
    }
    assert_eq!(home.server(&["--requirepass", "-"]).conn().cmd("AUTH -"), ok());
}

#[test]
fn without_snapshots_a_restart_loads_what_save_has_written() {
    for (text, file) in [
        ("save \"\"", "dump.rdb.snapshot"),
        ("save \"\"\ndir data\ndbfilename own.rdb\nreplicas 1", "data/own.rdb.snapshot"),
    ] {
        let home = Home::new(text);
        let server = home.server(&[FILE]);
        let mut conn = server.conn();
        let library = b"#!lua name=l\nredis.register_function('f', function() return 7 end)";
        assert_eq!(conn.args(&[b"FUNCTION", b"LOAD", library]).text(), "l");
        assert!(!home.path(file).exists());
        for line in ["SET n 1 EX 1000", "SAVE", "SET n 100"] {
            assert_eq!(conn.cmd(line), ok(), "{line}");
        }
        stop(server);

        let server = home.server(&[FILE]);
        has(&server.stdout.join("\n"), &format!("{file}: the last SAVE"));
        let mut conn = server.conn();
        assert_eq!(
            ["INCR n", "FCALL f 0", "PERSIST n"].map(|line| conn.cmd(line).int()),
            [2, 7, 1]
        );
        has(&conn.cmd("BGSAVE").text(), "started");
        wait_for("the save", || conn.cmd("INFO persistence").text().contains("rdb_saves:1"));
        drop(server);

        let saved = fs::read(home.path(file)).unwrap();
        home.write(file, &saved[..saved.len() - 1]);
        has(&home.failure(&["server", FILE, "--port", "0"]), "move it away");
        home.write(file, saved);
        // A log takes the keys over, and then wins over the file.
        for expected in [3, 4] {
            let server = home.server(&[FILE, "--appendonly", "yes"]);
            assert_eq!(server.conn().cmd("PERSIST n").int(), 0);
            assert_eq!(
                ["INCR n", "FCALL f 0"].map(|line| server.conn().cmd(line).int()),
                [expected, 7]
            );
            stop(server);
        }
    }
    let home = Home::new("snapshot-dir \"\"");
    has(&home.server(&[FILE]).conn().cmd("SAVE").text(), "keeps nothing on disk");
}

#[test]
fn only_the_last_append_only_file_may_be_truncated() {
    let home = Home::new("appendonly yes\nrename-command INCR bump");
    let bump = request(&[b"bump", b"n"]);
    let cut = [&bump[..], &request(&[b"MULTI"]), &bump, &bump[..9]].concat();
    home.write("appendonlydir/appendonly.aof.manifest", "file a seq 1 type i\nfile b seq 2 type i");
    home.write("appendonlydir/a", &cut);
    home.write("appendonlydir/b", &cut);
    has(&home.failure(&["server", FILE, "--port", "0"]), "redis-check-aof --fix");
    home.write("appendonlydir/a", bump);
    let server = home.server(&[FILE]);
    assert_eq!(server.conn().cmd("GET n").text(), "2");
    has(&stop(server), "aof-load-truncated");
    assert_eq!(fs::read(home.path("appendonlydir/b")).unwrap(), cut);
}

#[test]
fn the_master_of_bitnamis_chart_starts() {
    let home = Home::new("appendonly yes\nsave \"\"\nlocale-collate C");
    home.write(
        "master.conf",
        "dir data\nrename-command FLUSHDB \"\"\nrename-command FLUSHALL \"\"",
    );
    let args = "--requirepass secret --masterauth secret --include main.conf --include master.conf";
    for count in [1, 2] {
        let server = home.server(&args.split(' ').collect::<Vec<_>>());
        let mut conn = server.conn();
        assert_eq!(conn.cmd("AUTH secret"), ok());
        has(&conn.cmd("FLUSHALL").text(), "unknown command");
        assert_eq!(conn.cmd("INCR starts").int(), count);
        assert!(!stop(server).contains("secret"));
    }
}

#[test]
fn the_master_of_redis_ha_starts() {
    let home = Home::new(
        "dir \"data\"\nmaxmemory 0\nmaxmemory-policy volatile-lru\nmin-replicas-max-lag 5\nmin-replicas-to-write 1\n\
         rdbchecksum yes\nrdbcompression yes\nrepl-diskless-sync yes\nsave 900 1\nrequirepass secret\nmasterauth secret\n\
         slave-announce-port 6379\nslave-announce-ip 127.0.0.1",
    );
    let server = home.server(&[FILE]);
    let mut conn = server.conn();
    assert_eq!(["AUTH secret", "SLAVEOF NO ONE"].map(|line| conn.cmd(line)), [ok(), ok()]);
    has(&conn.cmd(&format!("REPLICAOF {} {PORT}", server.host)).text(), "larder import --follow");
    has(&conn.cmd("INFO replication").text(), "role:master");
    has(&conn.cmd("SET k v").text(), "NOREPLICAS");
}

#[test]
fn the_redis_of_gitlab_starts() {
    let home = Home::new(include_str!("gitlab.conf"));
    let (mut server, lines) = Server::launch(&mut home.redis_server(&[FILE]));
    server.wait_ready(&lines, "unix:0");
    let mut conn = Conn::unix(&home.path("data/redis.socket"));
    assert_eq!(["MSET a 1 b 2", "SAVE"].map(|line| conn.cmd(line)), [ok(), ok()]);
    has(&conn.cmd("KEYS *").text(), "unknown command");
    stop(server);
}
