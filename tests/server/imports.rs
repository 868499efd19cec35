//! A restore or an import outlasts a failover of its target.

use super::types::run;
use super::*;
use crate::util::request;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

const KEYS: usize = 150_000;
const LARGE: usize = 40;

/// Starts a server with small keys and some that are sent in pieces.
fn source(site: &Site) -> Server {
    let server = site.alone(r#"--save "" --maxmemory 1gb"#);
    let conn = &mut server.conn();
    for first in (0..KEYS).step_by(1000) {
        let pairs =
            String::from_iter((first..first + 1000).map(|it| format!(" key:{it} value:{it}")));
        run(conn, &format!("MSET{pairs}"));
    }
    for number in 0..LARGE {
        conn.send_raw(&request(&[
            b"SET",
            format!("large:{number}").as_bytes(),
            &random_bytes(500_000),
        ]));
        conn.read();
    }
    server
}

/// Sends commands that cannot be repeated safely, for as long as `during` runs.
fn count_during<T>(source: &Server, during: impl FnOnce() -> T) -> T {
    let (conn, is_over) = (&mut source.conn(), AtomicBool::new(false));
    std::thread::scope(|scope| {
        scope.spawn(|| {
            while !is_over.load(Relaxed) {
                let lines =
                    Vec::from_iter((0..20).map(|_| format!("INCR counter:{}", fastrand::u8(..))));
                conn.send_all(&lines);
                lines.iter().for_each(|_| drop(conn.read()));
                std::thread::sleep(Duration::from_millis(1));
            }
        });
        let done = std::panic::catch_unwind(std::panic::AssertUnwindSafe(during));
        is_over.store(true, Relaxed);
        done.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Starts a tool, and returns once the first machine has a part of the keys.
fn begin(site: &Site, line: &str, conn: &mut Conn) -> Child {
    let mut command = site.command(&format!("{line} {}", site.addr(1)));
    let tool = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let began = std::time::Instant::now();
    while conn.cmd("DBSIZE").int() < 5000 {
        assert!(began.elapsed() < EVENTUALLY, "{:?}", tool.wait_with_output());
    }
    tool
}

/// Lets a machine stand still until its standby has taken over, or kills it.
fn fail(site: &Site, servers: &mut [Server; 3], (number, is_killed): (usize, bool)) {
    if is_killed {
        servers[number - 1].kill();
    } else {
        servers[number - 1].freeze();
    }
    let primaries = |status: &Json| status["nodes"].to_string();
    site.wait_status(3, |status| !primaries(status).contains(&format!("{}:", site.host(number))));
    if !is_killed {
        servers[number - 1].signal("CONT");
    }
}

/// Returns the values of all keys.
fn contents(conn: &mut Conn) -> Vec<Value> {
    let names = |prefix: &'static str, count| (0..count).map(move |it| format!(" {prefix}:{it}"));
    let all = Vec::from_iter(
        names("key", KEYS).chain(names("large", LARGE)).chain(names("counter", 256)),
    );
    let mut get = |some: &[String]| run(conn, &format!("MGET{}", some.concat())).items().to_vec();
    all.chunks(1000).flat_map(&mut get).collect()
}

#[track_caller]
fn assert_succeeds(tool: Child) {
    let output = tool.wait_with_output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn three_servers_finish_a_restore_whichever_of_them_fails() {
    let other = Site::new();
    let source = source(&other);
    let file = other.path("all.backup").display().to_string();
    count_during(&source, || other.run(&format!("backup {file} {}", source.addr)).ok());
    run(&mut source.conn(), "FLUSHALL");
    other.run(&format!("restore {file} {}", source.addr)).ok();
    let expected = contents(&mut source.conn());
    // The tool is connected to the first machine.
    for failure in [(2, false), (1, false), (2, true), (1, true)] {
        let site = Site::new();
        let mut servers = site.three("");
        let conn = &mut servers[2].conn();
        let tool = begin(&site, &format!("restore {file}"), conn);
        fail(&site, &mut servers, failure);
        assert_succeeds(tool);
        assert!(contents(conn) == expected, "{failure:?}");
        assert_eq!(conn.cmd("SET after 1"), ok(), "{failure:?}");
    }
}

#[test]
fn three_servers_finish_an_import_although_the_connected_one_dies() {
    let (other, site) = (Site::new(), Site::new());
    let (source, mut servers) = (source(&other), site.three(""));
    let conn = &mut servers[2].conn();
    let tool = begin(&site, &format!("import --scan redis://{}", source.addr), conn);
    fail(&site, &mut servers, (1, true));
    assert_succeeds(tool);
    assert!(contents(conn) == contents(&mut source.conn()));
}

#[test]
fn three_servers_follow_queues_across_slots_through_a_failover() {
    let site = Site::new();
    let (source, mut servers) =
        (Server::redis(&["--repl-diskless-sync-delay", "0"]), site.three(""));
    let (from, conn) = (&mut source.conn(), &mut servers[2].conn());
    store(from, 6000);
    let tool = begin(&site, &format!("import --follow redis://{}", source.addr), conn);
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let began = std::time::Instant::now();
            for job in (0..).take_while(|_| !is_over.load(Relaxed) && began.elapsed() < EVENTUALLY)
            {
                run(from, &format!("LPUSH queue:{} {job}", job % 10));
                run(from, &format!("RPOPLPUSH queue:{0} work:{0}", job % 10));
                std::thread::sleep(Duration::from_millis(1));
            }
        });
        wait_for("the first jobs", || conn.cmd("LLEN work:9").int() > 10);
        fail(&site, &mut servers, (2, true));
        is_over.store(true, Relaxed);
    });
    assert!(
        Command::new("kill").args(["-INT", &tool.id().to_string()]).status().unwrap().success()
    );
    assert_succeeds(tool);
    for line in
        (0..10).flat_map(|it| ["queue", "work"].map(|name| format!("LRANGE {name}:{it} 0 -1")))
    {
        assert!(run(conn, &line) == run(from, &line), "{line}");
    }
}

#[test]
fn three_servers_refuse_other_writers_after_a_failover_and_report_lost_keys() {
    for (flags, is_whole) in [("", true), ("--replicas 0 --cluster-node-timeout 2000", false)] {
        let (other, site) = (Site::new(), Site::new());
        let (source, mut servers) = (source(&other), site.three(flags));
        other.run(&format!("export {} all.rdb", source.addr)).ok();
        let rdb = fs::read(other.path("all.rdb")).unwrap();
        let mut command = site.command(&format!("import - {}", site.addr(1)));
        let mut tool = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let (mut input, conn) = (tool.stdin.take().unwrap(), &mut servers[2].conn());
        std::io::Write::write_all(&mut input, &rdb[..rdb.len() / 2]).unwrap();
        wait_for("the first keys", || conn.cmd("DBSIZE").int() > 5000);
        if is_whole {
            fail(&site, &mut servers, (2, true));
            (0..30).for_each(|it| {
                assert!(conn.cmd(&format!("SET other:{it} 1")).text().starts_with("LOADING"))
            });
        } else {
            servers[1].kill();
            servers[1] = site.machine(2, flags).ready();
        }
        // The tool may have given up already.
        std::io::Write::write_all(&mut input, &rdb[rdb.len() / 2..]).ok();
        drop(input);
        let output = tool.wait_with_output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.success() == is_whole && is_whole != error.contains("is incomplete"),
            "{error}"
        );
        assert!(!is_whole || contents(conn) == contents(&mut source.conn()));
    }
}
