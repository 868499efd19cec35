//! Clients that are not logged in, or send incomplete requests, do not delay others. Guessing passwords is slow, and is
//! logged.

use crate::util::{Conn, EVENTUALLY, Server, Value, http, introduce, ok, request, wait_for};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

const WRONGPASS: &str = "WRONGPASS invalid username-password pair or user is disabled.";
/// 5 times the maximum duration of a health check, and of a request during a flood.
const PROMPT: Duration = Duration::from_secs(5);

/// Returns the log lines about failed logins.
fn told(server: &Server) -> Vec<String> {
    let logged = server.stderr();
    let lines =
        logged.lines().filter(|line| line.contains("WARN") && line.contains("wrong password"));
    lines.map(str::to_owned).collect()
}

#[test]
fn guesses_are_answered_ever_later_then_the_connection_is_closed() {
    let node = Server::node(&["--requirepass", "secret"]);
    for guess in [&[&b"AUTH"[..], b"guess"][..], &[b"HELLO", b"3", b"AUTH", b"default", b"guess"]] {
        let mut conn = node.conn();
        let began = Instant::now();
        // All attempts are sent at once, but are checked one after another.
        conn.send_raw(&request(guess).repeat(1000));
        let mut count = 0;
        while let Some(reply) = conn.try_read(EVENTUALLY) {
            assert_eq!(reply, Value::Error(WRONGPASS.into()));
            count += 1;
            if count == 5 {
                // This delays neither other clients nor a user who has mistyped the password.
                let (mut other, asked) = (node.conn(), Instant::now());
                assert_eq!(other.cmd("AUTH secret"), ok());
                assert_eq!(other.cmd("PING"), Value::Simple("PONG".into()));
                assert!(asked.elapsed() < PROMPT);
            }
        }
        assert_eq!(count, 10);
        assert!(conn.closed());
        assert!(began.elapsed() >= Duration::from_secs(3), "{:?}", began.elapsed());
    }
    let lines = told(&node);
    assert!(lines[0].contains("127.0.0.1:"), "{lines:?}");
    assert!(lines.len() < 10, "{lines:?}");
}

#[test]
fn guesses_in_a_transaction_are_counted_too() {
    let node = Server::node(&["--requirepass", "secret"]);
    let mut conn = node.conn();
    assert_eq!(conn.cmd("AUTH secret"), ok());
    assert_eq!(conn.cmd("MULTI"), ok());
    for _ in 0..20 {
        conn.cmd("AUTH guess");
    }
    conn.cmd("AUTH secret");
    let replies = conn.cmd("EXEC");
    let wrong = Value::Error(WRONGPASS.into());
    assert!(replies.items().iter().all(|reply| *reply == wrong), "{replies:?}");
    assert!(conn.closed());
}

#[test]
fn failed_proofs_are_logged() {
    let node = Server::node(&["--requirepass", "secret"]);
    let mut conn = node.conn();
    for _ in 0..3 {
        assert!(!introduce(&mut conn, "guesser", &node.addr, Some("guess")));
    }
    assert!(introduce(&mut conn, "guesser", &node.addr, Some("secret")));
    assert_eq!(conn.cmd("PING"), Value::Simple("PONG".into()));
    wait_for("the log", || !told(&node).is_empty());
}

#[test]
fn a_clients_claim_locks_no_coordinator_out() {
    let node = Server::node(&[]);
    let mut client = node.conn();
    let refused = client.cmd("LARDER TABLE 0123456789abcdef").text();
    assert!(refused.starts_with("ERR this is for coordinators that have introduced"), "{refused}");
    let coordinator = Server::coordinator(&[&node], &[]);
    assert_eq!(coordinator.conn().cmd("SET k v"), ok());
    // If a password is set, a connection cannot identify itself as a coordinator without it.
    let node = Server::node(&["--requirepass", "secret"]);
    let mut client = node.conn();
    assert!(!introduce(&mut client, "client", &node.addr, None));
    assert_eq!(client.cmd("AUTH secret"), ok());
    assert!(client.cmd("LARDER TABLE 00").text().starts_with("ERR this is for coordinators"));
    // A coordinator's claim to the node ends with RESET, and with its connection.
    let node = Server::node(&[]);
    let mut first = node.conn();
    assert!(introduce(&mut first, "first", &node.addr, None));
    assert_eq!(first.cmd("LARDER TABLE 00"), ok());
    let mut second = node.conn();
    assert!(introduce(&mut second, "second", &node.addr, None));
    let refused = second.cmd("LARDER TABLE 11").text();
    assert!(refused.contains("coordinator first") && refused.contains("coordinator second"));
    assert_eq!(first.cmd("RESET").text(), "RESET");
    assert_eq!(second.cmd("LARDER TABLE 11"), ok());
    assert!(first.cmd("LARDER TABLE 00").text().starts_with("ERR this is for coordinators"));
}

#[test]
fn half_sent_http_requests_hold_up_no_check_of_health() {
    let node = Server::node(&["--metrics", "127.0.0.1:0"]);
    let line = node.stdout.iter().find(|line| line.starts_with("metrics ")).unwrap();
    let addr = line.split(['/', ' ']).find(|word| word.contains("127.0.0.1:")).unwrap().to_owned();
    let half = || {
        let mut stream = TcpStream::connect(&addr).unwrap();
        stream.write_all(b"GET /healthz HTTP/1.1\r\nHost: ").unwrap();
        stream
    };
    let mut streams: Vec<TcpStream> = (0..200).map(|_| half()).collect();
    for _ in 0..3 {
        let asked = Instant::now();
        let page = http::get(&addr, "/healthz");
        assert_eq!(page.status, 200);
        assert!(asked.elapsed() < PROMPT, "{:?}", asked.elapsed());
    }
    // Each of these connections ends soon, too.
    for stream in &mut streams {
        stream.set_read_timeout(Some(2 * PROMPT)).unwrap();
        let mut rest = Vec::new();
        match stream.read_to_end(&mut rest) {
            Ok(_) => {}
            Err(error) => assert_eq!(error.kind(), std::io::ErrorKind::ConnectionReset),
        }
    }
}

#[test]
fn a_flood_of_clients_that_are_not_logged_in_keeps_nobody_waiting() {
    let node = Server::node(&["--requirepass", "secret", "--workers", "1"]);
    let stop = Arc::<AtomicBool>::default();
    let flood = request(&[b"PING"]).repeat(4096);
    let mut threads = Vec::new();
    for _ in 0..200 {
        let (addr, stop, flood) = (node.addr.clone(), stop.clone(), flood.clone());
        threads.push(std::thread::spawn(move || {
            let mut stream = TcpStream::connect(addr).unwrap();
            let limit = Some(Duration::from_millis(200));
            stream.set_read_timeout(limit).unwrap();
            stream.set_write_timeout(limit).unwrap();
            let (mut replies, mut sent, mut read) = (vec![0; 65536], 0, 0);
            while !stop.load(Relaxed) {
                // Continue after partial writes.
                sent += stream.write(&flood).unwrap_or(0);
                read += stream.read(&mut replies).unwrap_or(0);
            }
            (sent, read)
        }));
    }
    std::thread::sleep(Duration::from_millis(500));
    let mut longest = Duration::ZERO;
    for _ in 0..5 {
        let asked = Instant::now();
        let mut conn = Conn::tcp(&node.addr);
        assert_eq!(conn.cmd("AUTH secret"), ok());
        assert_eq!(conn.cmd("PING"), Value::Simple("PONG".into()));
        longest = longest.max(asked.elapsed());
    }
    println!("longest wait of a new client: {longest:?}");
    stop.store(true, Relaxed);
    for thread in threads {
        let (sent, read) = thread.join().unwrap();
        assert!(sent > 0 && read > 0, "each is served too");
    }
    assert!(longest < Duration::from_secs(1), "{longest:?}");
}
