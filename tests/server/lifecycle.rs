//! What clients of a lone server see while it starts, pauses and stops.

use super::*;
use crate::cluster::harness::SmallDisk;
use crate::util::http;
use rustix::process::{Pid, Signal, kill_process};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Instant;

#[test]
fn a_server_that_does_not_serve_yet_says_so_in_every_way() {
    let site = Site::new();
    let first = site.machine(1, "--metrics @1:9000");
    let [sentinel, metrics] = [SENTINEL_PORT, 9000].map(|port| format!("{}:{port}", site.host(1)));
    wait_for("the ports", || Conn::try_tcp(&sentinel).is_some());
    let mut conn = Conn::tcp(&site.addr(1));
    let mut says_loading = || {
        let lines = ["PING", "GET key", "MGET a b", "CONFIG GET maxmemory", "PUBLISH a b"];
        let mut answers =
            lines.map(|line| format!("{:?}", conn.cmd(line)).contains("LOADING")).to_vec();
        answers.extend([
            conn.cmd("INFO persistence").text().contains("\nloading:1"),
            http::get(&metrics, "/healthz").status == 503,
            Conn::tcp(&sentinel).cmd("INFO").text().contains("status=sdown"),
        ]);
        answers
    };
    assert_eq!(says_loading(), [true; 8]);
    let _all = [first, site.machine(2, ""), site.machine(3, "")].map(Starting::ready);
    assert_eq!(says_loading(), [false; 8]);
}

/// Repeats a request, also on new connections, until `is_over`. Returns the errors other than LOADING.
fn errors_of(addr: &str, request: &str, is_over: &AtomicBool) -> Vec<String> {
    let (began, mut errors) = (Instant::now(), Vec::new());
    let goes_on = || !is_over.load(SeqCst) && began.elapsed() < EVENTUALLY;
    while goes_on() {
        std::thread::sleep(Duration::from_millis(1));
        let Ok(mut socket) = TcpStream::connect(addr) else { continue };
        let mut lines = BufReader::new(socket.try_clone().unwrap()).lines();
        while goes_on() && socket.write_all(format!("{request}\r\n").as_bytes()).is_ok() {
            let Some(Ok(line)) = lines.next() else { break };
            if line.starts_with('-') && !line.starts_with("-LOADING") {
                errors.push(format!("{request}: {line}"));
            }
        }
    }
    errors.dedup();
    errors
}

#[test]
fn a_restart_gives_clients_no_error_that_redis_would_not() {
    for flags in ["--dir data", "--dir data --appendonly yes", ""] {
        let (site, is_over) = (Site::new(), AtomicBool::new(false));
        let requests =
            ["INCR count", "EXISTS a b", "BRPOP queue 1", "PUBLISH a b", "EVAL return 0"];
        std::thread::scope(|scope| {
            let clients =
                requests.map(|request| scope.spawn(|| errors_of(&site.addr(1), request, &is_over)));
            for _ in 0..3 {
                let server = site.alone(flags);
                let mut conn = server.conn();
                store(&mut conn, 5000);
                wait_for("a blocked client", || {
                    conn.cmd("INFO clients").text().contains("blocked_clients:1")
                });
                stop(server);
            }
            is_over.store(true, SeqCst);
            assert_eq!(clients.map(|client| client.join().unwrap()).concat(), [""; 0], "{flags}");
        });
    }
}

#[test]
fn a_pause_fails_no_request() {
    pause_under_requests(Duration::from_secs(4));
}

/// Members close connections that have been unused for 20 s.
#[test]
fn a_long_pause_fails_no_request() {
    pause_under_requests(Duration::from_secs(22));
}

fn pause_under_requests(pause: Duration) {
    let site = Site::new();
    let server = site.alone("--dir data");
    let [mut conn, mut blocked, mut watching, mut subscriber] = [(); 4].map(|()| server.conn());
    // With users, the coordinator needs a lease, too.
    assert_eq!(["ACL SETUSER app", "MSET a 1 b 2"].map(|line| conn.cmd(line)), [ok(), ok()]);
    assert_eq!(["WATCH a", "MULTI"].map(|line| watching.cmd(line)), [ok(), ok()]);
    subscriber.cmd("SUBSCRIBE news");
    blocked.send("BLPOP queue 0");
    server.freeze();
    conn.send_all(&["INCR b", "EXISTS a b", "RPUSH queue job", "PUBLISH news awake"]);
    std::thread::sleep(pause);
    server.thaw();
    assert_eq!([(); 4].map(|()| conn.read().int()), [3, 2, 1, 1]);
    assert_eq!(blocked.read().items()[1].text(), "job");
    assert_eq!(subscriber.read().items()[2].text(), "awake");
    assert_eq!(["INCR a", "EXEC"].map(|line| watching.cmd(line))[1].items(), [Value::Int(2)]);
    assert_no_warning(&server);
}

/// As under a CPU limit of a container: the server runs too briefly to renew its lease in time.
#[test]
fn a_shortage_of_cpu_time_fails_no_request() {
    let site = Site::new();
    let server = site.alone("--dir data");
    assert_eq!(server.conn().cmd("ACL SETUSER app"), ok());
    let (pid, is_over) = (Pid::from_raw(server.pid() as i32).unwrap(), AtomicBool::new(false));
    std::thread::scope(|scope| {
        let clients = ["INCR a", "DBSIZE", "EXISTS a b"].map(|line| {
            let (mut conn, is_over) = (server.conn(), &is_over);
            scope.spawn(move || {
                while !is_over.load(SeqCst) {
                    conn.cmd(line).int();
                }
            })
        });
        for _ in 0..30 {
            kill_process(pid, Signal::STOP).unwrap();
            std::thread::sleep(Duration::from_millis(300));
            kill_process(pid, Signal::CONT).unwrap();
            std::thread::sleep(Duration::from_micros(50));
        }
        is_over.store(true, SeqCst);
        assert!(clients.into_iter().all(|client| client.join().is_ok()), "{}", server.stderr());
    });
}

#[test]
fn pauses_count_again_once_another_process_has_joined() {
    let site = Site::new();
    let server = site.alone("--dir data");
    let line = format!(
        "server --bind @2 --port {PORT} --dir other --join @1 --cluster-key-file data/cluster.key"
    );
    let _other = site.launch(&line, site.addr(2)).ready();
    server.freeze();
    std::thread::sleep(Duration::from_secs(2));
    server.thaw();
    wait_for("the pause is noticed", || server.stderr().contains("did not run for a while"));
}

#[test]
fn servers_whose_ports_overlap_start_in_any_order() {
    let site = Site::new();
    for (round, ports) in (1..).zip([[7000, 8000, 9000], [9000, 8000, 7000]]) {
        let servers = ports.map(|port| {
            let line = format!("server --bind @1 --port {port} --dir {port}");
            site.launch(&line, format!("{}:{port}", site.host(1))).ready()
        });
        for server in servers {
            assert_eq!(
                ["INCR starts", "DBSIZE"].map(|line| server.conn().cmd(line).int()),
                [round, 1]
            );
            stop(server);
        }
    }
}

#[test]
#[ignore = "needs mounts"]
fn a_start_on_a_full_disk_serves_reads_and_loses_nothing() {
    for log in ["no", "yes"] {
        let site = Site::new();
        let disk = SmallDisk::mount_sized(site.path("").to_str().unwrap(), "40m").unwrap();
        // Only an exact file is loaded, so none of the starts may make the last one outdated.
        let flags = format!("--dir {}/data --appendonly {log} --recovery exact", disk.path);
        let server = site.alone(&format!("{flags} --user app on >secret allcommands"));
        store(&mut server.conn(), 1000);
        stop(server);
        let filler = format!("{}/filler", disk.path);
        assert!(fs::write(&filler, vec![0; 40 << 20]).is_err());
        let start = || {
            let server = site.alone(&flags);
            let mut conn = server.conn();
            assert_stored(&mut conn, 1000);
            assert!(conn.cmd("INFO persistence").text().contains("rdb_last_bgsave_status:err"));
            for line in ["SET a 1", "DEL key:1", "FLUSHALL", "ACL SETUSER default off"] {
                assert!(conn.cmd(line).text().starts_with("MISCONF"), "{line}");
            }
            assert!(conn.cmd("SAVE").text().contains("No space left"));
            assert!(conn.cmd("AUTH app secret").text().starts_with("WRONGPASS"));
            server
        };
        drop(start());
        stop(start());
        let server = start();
        fs::remove_file(filler).unwrap();
        wait_for("writes are accepted", || server.conn().cmd("SET a 1") == ok());
        stop(server);
        // What fills the disk may be the remains of the server's own save.
        assert!(
            fs::write(format!("{}/data/node-1/latest.snapshot.tmp", disk.path), vec![0; 40 << 20])
                .is_err()
        );
        let server = site.alone(&flags);
        assert_eq!(server.conn().cmd("DBSIZE").int(), 1001);
        wait_for("writes are accepted", || server.conn().cmd("SET a 2") == ok());
    }
}
