//! Clients that write all of their requests before they read any reply.

use crate::commands::Cluster;
use crate::limits::resident;
use crate::util::{EVENTUALLY, Server, Value, request, wait_for};
use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

/// Runs a case on a node, and on a coordinator over three nodes.
fn on_both(args: &[&str], case: impl Fn(&Server)) {
    println!("on a node");
    case(&Server::node(args));
    println!("on a coordinator");
    case(&Cluster::start(args).coordinator);
}

fn connect(server: &Server) -> TcpStream {
    let stream = TcpStream::connect(&server.addr).unwrap();
    stream.set_read_timeout(Some(EVENTUALLY)).unwrap();
    stream.set_write_timeout(Some(EVENTUALLY)).unwrap();
    stream
}

/// Reads exactly `reply`, this number of times.
fn expect(stream: &mut TcpStream, reply: &[u8], times: usize) {
    let together = (1 << 20) / reply.len() + 1;
    let expected = reply.repeat(together);
    let mut got = vec![0; expected.len()];
    for first in (0..times).step_by(together) {
        let length = (times - first).min(together) * reply.len();
        stream.read_exact(&mut got[..length]).unwrap();
        assert!(got[..length] == expected[..length], "the replies from {first} on");
    }
}

fn bulk(value: &[u8]) -> Vec<u8> {
    [format!("${}\r\n", value.len()).as_bytes(), value, b"\r\n"].concat()
}

#[test]
fn all_requests_may_be_written_before_the_first_reply_is_read() {
    on_both(&[], |server| {
        let (small, large) = (vec![b's'; 1000], vec![b'l'; 10_000]);
        assert_eq!(server.conn().args(&[b"SET", b"k", &small]), Value::Simple("OK".into()));
        let mut stream = connect(server);
        stream.write_all(&request(&[b"GET", b"k"]).repeat(300_000)).unwrap();
        expect(&mut stream, &bulk(&small), 300_000);

        assert_eq!(server.conn().args(&[b"SET", b"k", &large]), Value::Simple("OK".into()));
        let set = request(&[b"SET", b"k", &large, b"GET"]);
        stream.write_all(&set.repeat(2000)).unwrap();
        expect(&mut stream, &bulk(&large), 2000);
        // The connection works normally afterwards.
        stream.write_all(&request(&[b"GET", b"k"])).unwrap();
        expect(&mut stream, &bulk(&large), 1);
    });
}

/// Includes everything that can delay requests: missing replies, commands that wait for these, a low limit of requests
/// in flight, and an argument that arrives in parts.
#[test]
fn requests_of_every_kind_may_be_written_before_the_first_reply_is_read() {
    on_both(&["--requirepass", "x"], |server| {
        let mut conn = server.conn();
        assert_eq!(conn.cmd("AUTH x"), Value::Simple("OK".into()));
        if conn.cmd("INFO larder").text().contains("larder_role:coordinator") {
            assert_eq!(conn.cmd("CONFIG SET pipeline-max 3"), Value::Simple("OK".into()));
        }
        let value = vec![b'v'; 200_000];
        let requests = [
            request(&[b"SET", b"k", &value]),
            b"*1\r\n$5\r\nRESET\r\n*2\r\n$4\r\nAUTH\r\n$1\r\nx\r\n".to_vec(),
            request(&[b"MGET", b"k", b"k"]),
            b"PING\r\n".to_vec(),
            request(&[b"MULTI"]),
            request(&[b"GET", b"k"]),
            request(&[b"EXEC"]),
        ];
        let replies = [
            b"+OK\r\n+RESET\r\n+OK\r\n*2\r\n".to_vec(),
            bulk(&value).repeat(2),
            b"+PONG\r\n+OK\r\n+QUEUED\r\n*1\r\n".to_vec(),
            bulk(&value),
        ];
        let mut stream = connect(server);
        stream.write_all(&request(&[b"AUTH", b"x"])).unwrap();
        stream.write_all(&requests.concat().repeat(300)).unwrap();
        expect(&mut stream, b"+OK\r\n", 1);
        expect(&mut stream, &replies.concat(), 300);
    });
}

#[test]
fn a_connection_that_is_to_close_delivers_what_it_owes_first() {
    on_both(&[], |server| {
        let value = vec![b'v'; 100_000];
        assert_eq!(server.conn().args(&[b"SET", b"k", &value]), Value::Simple("OK".into()));
        for (end, reply) in [
            (&b"QUIT\r\n"[..], &b"+OK\r\n"[..]),
            (b"*1\r\n!", b"-ERR Protocol error: expected '$', got '!'\r\n"),
        ] {
            let mut stream = connect(server);
            stream.write_all(&request(&[b"GET", b"k"]).repeat(200)).unwrap();
            stream.write_all(end).unwrap();
            stream.write_all(&request(&[b"GET", b"nosuch"]).repeat(1_000_000)).unwrap();
            expect(&mut stream, &bulk(&value), 200);
            expect(&mut stream, reply, 1);
            let mut rest = Vec::new();
            match stream.read_to_end(&mut rest) {
                Ok(0) => {}
                Err(error) if error.kind() == ErrorKind::ConnectionReset => {}
                other => panic!("{other:?} and {} bytes", rest.len()),
            }
        }
    });
}

/// The client writes far more than the server reads ahead. It reads continuously, but slowly.
#[test]
fn a_slow_reader_is_slowed_down_and_not_closed() {
    on_both(&[], |server| {
        let value = vec![b'v'; 10_000];
        assert_eq!(server.conn().args(&[b"SET", b"k", &value]), Value::Simple("OK".into()));
        let before = resident(server);
        let mut stream = connect(server);
        let mut writer = stream.try_clone().unwrap();
        let sets = request(&[b"SET", b"k", &value, b"GET"]).repeat(100);
        let writing = std::thread::spawn(move || {
            (0..300).for_each(|_| writer.write_all(&sets).unwrap());
        });
        for _ in 0..1000 {
            expect(&mut stream, &bulk(&value), 30);
            std::thread::sleep(Duration::from_millis(2));
        }
        writing.join().unwrap();
        let grown = resident(server).saturating_sub(before);
        assert!(grown < 100 << 20, "{grown} bytes more");
    });
}

/// Writes requests without reading replies, until the server closes the connection. Returns the number of bytes
/// written.
fn write_until_closed(server: &Server, request: &[u8], most: usize) -> usize {
    let mut stream = connect(server);
    // The server may work through megabytes of short requests before it reads again.
    stream.set_write_timeout(Some(2 * EVENTUALLY)).unwrap();
    let (chunk, mut written) = (request.repeat((1 << 20) / request.len() + 1), 0);
    loop {
        match stream.write(&chunk) {
            Ok(count) => written += count,
            Err(error) => match error.kind() {
                ErrorKind::ConnectionReset | ErrorKind::BrokenPipe => return written,
                _ => panic!("{error} after {written} bytes"),
            },
        }
        assert!(written < most, "{written} bytes were taken");
    }
}

#[test]
fn whoever_sends_too_much_without_reading_is_closed_and_the_log_says_so() {
    on_both(&[], |server| {
        let value = vec![b'v'; 100_000];
        let set = request(&[b"SET", b"k", &value, b"GET"]);
        let before = resident(server);
        let written = write_until_closed(server, &set, 320 << 20);
        assert!(written > 256 << 20, "closed after {written} bytes");
        let warning = "client sends requests but does not read the replies: connection closed";
        wait_for("a warning", || server.stderr().contains(warning));
        let log = server.stderr();
        let line = log.lines().find(|line| line.contains(warning)).unwrap();
        assert!(line.contains("WARN") && line.contains("limit=268435456"), "{line}");
        assert!(line.contains("client=\"127.0.0.1:") && line.contains("bytes=268"), "{line}");
        wait_for("its memory back", || resident(server) < before + (64 << 20));
        assert_eq!(server.conn().cmd("PING"), Value::Simple("PONG".into()));
    });
}

#[test]
fn little_is_read_ahead_before_a_client_has_authenticated() {
    on_both(&["--requirepass", "x"], |server| {
        let before = resident(server);
        let written = write_until_closed(server, b"PING\r\n", 64 << 20);
        let grown = resident(server).saturating_sub(before);
        assert!(grown < 16 << 20, "{grown} bytes for {written}");
        wait_for("a warning", || server.stderr().contains(" limit=1048576"));
    });
}
