//! Replies that are too large for a coordinator, or that would contain the same value again and again.

use crate::util::{EVENTUALLY, Server, Value, keys, ok};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

const SMALL: [&str; 2] = ["--maxmemory-clients", "20mb"];

/// Previously, the limit held for the reply of each node, so the client was disconnected.
#[test]
fn a_reply_from_several_nodes_is_bounded_as_a_whole() {
    let nodes = [(); 2].map(|()| Server::node(&[]));
    let coordinator = Server::coordinator(&[&nodes[0], &nodes[1]], &SMALL);
    let (found, mut conn) = (keys(&coordinator, &nodes), coordinator.conn());
    let value = vec![b'x'; 4_000_000];
    for key in &found {
        assert_eq!(conn.args(&[b"SET", key.as_bytes(), &value]), ok());
    }
    // 12 MB from each node.
    let mget = format!("MGET{}", format!(" {}", found.join(" ")).repeat(3));
    for _ in 0..3 {
        let refused = conn.cmd(&mget).text();
        let text = "ERR the reply is larger than maxmemory-clients;";
        assert!(refused.starts_with(text), "{refused:.200}");
    }
    let both = Value::Array(vec![Value::Bulk(value); 2]);
    assert!(conn.cmd(&format!("MGET {}", found.join(" "))) == both);
}

/// Each stream is read by itself.
#[test]
fn entries_from_several_nodes_are_bounded_as_a_whole() {
    let nodes = [(); 2].map(|()| Server::node(&[]));
    let coordinator = Server::coordinator(&[&nodes[0], &nodes[1]], &SMALL);
    let (found, mut conn) = (keys(&coordinator, &nodes), coordinator.conn());
    let value = vec![b'x'; 1_000_000];
    for (key, id) in found.iter().flat_map(|key| (1..=7).map(move |id| (key, format!("{id}-0")))) {
        let added = conn.args(&[b"XADD", key.as_bytes(), id.as_bytes(), b"f", &value]);
        assert_eq!(added.text(), id);
    }
    // 21 MB from each node.
    let streams = format!(" {}", found.join(" ")).repeat(3);
    for command in ["XREAD", "XREAD BLOCK 0"] {
        let refused = conn.cmd(&format!("{command} STREAMS{streams}{}", " 0".repeat(6))).text();
        let text = "ERR the reply is larger than maxmemory-clients;";
        assert!(refused.starts_with(text), "{command}: {refused:.200}");
    }
}

/// Previously, the coordinator closed the connection to the node after it had dropped 1 GB of the reply.
#[test]
fn a_reply_of_any_length_can_be_dropped() {
    let node = Server::node(&["--maxmemory-clients", "0"]);
    let coordinator = Server::coordinator(&[&node], &[&["--workers", "1"], &SMALL[..]].concat());
    let (mut conn, mut other) = (coordinator.conn(), coordinator.conn());
    assert_eq!(conn.cmd("SETRANGE v 59999999 x"), Value::Int(60_000_000));
    assert_eq!(conn.cmd("SET small 1"), ok());
    assert_eq!(conn.cmd("MULTI"), ok());
    let mget = format!("MGET{}", " v".repeat(10));
    (0..2).for_each(|_| assert_eq!(conn.cmd(&mget).text(), "QUEUED"));
    conn.send("EXEC");
    let refused = loop {
        other.send("GET small");
        assert_eq!(other.try_read(EVENTUALLY), Some(Value::Bulk(b"1".to_vec())));
        if let Some(reply) = conn.try_read(Duration::from_millis(1)) {
            break reply.text();
        }
    };
    assert!(refused.contains("larger than maxmemory-clients"), "{refused:.200}");
}

/// Previously, EXEC returned as much as a client asked for.
#[test]
fn a_transaction_does_not_return_a_large_value_any_number_of_times() {
    let node = Server::node(&["--maxmemory-clients", "0"]);
    assert_eq!(node.conn().cmd("SETRANGE v 99999999 x"), Value::Int(100_000_000));
    let mut stream = TcpStream::connect(&node.addr).unwrap();
    stream.set_read_timeout(Some(EVENTUALLY)).unwrap();
    // A write is not executed either, so nothing is lost that the client has not got.
    let request = format!("MULTI\r\n{}GETDEL v\r\nEXEC\r\n", "GETEX v\r\n".repeat(11));
    stream.write_all(request.as_bytes()).unwrap();
    let (mut buffer, mut tail, mut bytes) = (vec![0; 1 << 20], Vec::new(), 0);
    let end = b" take more than 1 GB\r\n";
    while !tail.ends_with(end) {
        let read = stream.read(&mut buffer).expect("the last element is an error");
        assert!(read > 0, "the node closed the connection");
        bytes += read;
        tail.extend_from_slice(&buffer[..read]);
        tail.drain(..tail.len().saturating_sub(end.len()));
    }
    assert!((1_100_000_000..1_101_000_000).contains(&bytes), "{bytes}");
    assert_eq!(node.conn().cmd("STRLEN v"), Value::Int(100_000_000));
}
