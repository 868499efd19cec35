//! A request that keeps a coordinator or a node busy for longer than their timeouts fails neither itself nor others.

use crate::util::{EVENTUALLY, Server, Value, ok, request};
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

/// Sends requests while another client counts up. Returns the last of the `lines` lines of their replies.
fn beside_another_client(requests: Vec<u8>, lines: usize) -> String {
    let up = Server::up(&["--backend-timeout-ms", "1000"]);
    let mut stream = TcpStream::connect(&up.addr).unwrap();
    stream.set_read_timeout(Some(EVENTUALLY)).unwrap();
    let huge = std::thread::spawn(move || {
        stream.write_all(&requests).unwrap();
        let replies = BufReader::new(stream).lines().take(lines).map(Result::unwrap);
        replies.inspect(|line| assert!(!line.starts_with('-'), "{line}")).last().unwrap()
    });
    let (mut other, mut count) = (up.conn(), 0);
    while !huge.is_finished() {
        count += 1;
        other.send("INCR {k}other");
        assert_eq!(other.try_read(EVENTUALLY), Some(Value::Int(count)));
    }
    huge.join().unwrap()
}

#[test]
fn a_transaction_of_a_million_commands() {
    const COUNT: usize = 1_000_000;
    let requests = format!("MULTI\r\n{}EXEC\r\n", "INCR k\r\n".repeat(COUNT));
    assert_eq!(beside_another_client(requests.into(), 2 * COUNT + 2), format!(":{COUNT}"));
}

#[test]
fn a_command_with_millions_of_keys() {
    let mut words = [&b"a"[..], b"b", b"k"].repeat(700_000);
    words[0] = b"MGET";
    assert_eq!(beside_another_client(request(&words), words.len()), "$-1");
}

#[test]
fn new_links_wait_for_a_busy_node() {
    let node = Server::node(&["--workers", "1"]);
    let coordinator = Server::coordinator(&[&node], &["--connect-timeout-ms", "1000"]);
    let (mut watcher, mut reader) = (coordinator.conn(), coordinator.conn3());
    assert_eq!(watcher.cmd("SET k v"), ok());
    let mut busy = node.conn3();
    busy.send("DEBUG SLEEP 2.5");
    watcher.send("WATCH k");
    reader.send("GET k");
    assert_eq!((watcher.read(), &*reader.read().text()), (ok(), "v"));
    assert_eq!(busy.read(), ok());
}
