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

/// The reply exceeds 1 GB with the eleventh command.
#[test]
fn a_transaction_runs_whole_but_does_not_return_a_large_value_any_number_of_times() {
    let node = Server::node(&["--maxmemory-clients", "0"]);
    assert_eq!(node.conn().cmd("SETRANGE v 99999999 x"), Value::Int(100_000_000));
    let mut stream = TcpStream::connect(&node.addr).unwrap();
    stream.set_read_timeout(Some(EVENTUALLY)).unwrap();
    let last =
        "GET v\r\nGETDEL v\r\nINCR count\r\nEVAL \"return redis.call('incr', 'count')\" 0\r\n";
    let request = format!("MULTI\r\n{}{last}EXEC\r\nQUIT\r\n", "GETEX v\r\n".repeat(11));
    stream.write_all(request.as_bytes()).unwrap();
    let skipped = std::io::copy(&mut Read::take(&stream, 1_100_000_000), &mut std::io::sink());
    assert_eq!(skipped.unwrap(), 1_100_000_000);
    let rest = std::io::read_to_string(stream.take(1000)).unwrap();
    let dropped = "-ERR the replies of this transaction are larger than maxmemory-clients or 1 GB; its writes were executed\r\n";
    assert!(rest.ends_with(&format!("x\r\n{dropped}{dropped}:1\r\n:2\r\n+OK\r\n")), "{rest:?}");
    assert_eq!(node.conn().cmd("EXISTS v"), Value::Int(0));
}
