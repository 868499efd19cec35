//! Clean shutdown by signals and SHUTDOWN, for every role, idle and under load.

use crate::commands::Cluster;
use crate::util::{Conn, EVENTUALLY, Server, Value, request, wait_for};
use std::time::{Duration, Instant};

#[test]
fn signals() {
    for signal in ["TERM", "INT"] {
        let mut cluster = Cluster::start(&[]);
        let mut idle = cluster.coordinator.conn();
        assert_eq!(idle.cmd("SET k v"), Value::Simple("OK".into()));
        cluster.coordinator.signal(signal);
        assert_eq!(cluster.coordinator.wait_exit().code(), Some(0), "{signal}");
        assert!(idle.closed());
        for node in &mut cluster.nodes {
            assert!(node.alive());
            node.signal(signal);
            assert_eq!(node.wait_exit().code(), Some(0), "{signal}");
        }
        let mut up = Server::up(&[]);
        up.signal(signal);
        assert_eq!(up.wait_exit().code(), Some(0), "{signal}");
    }
}

#[test]
fn an_interrupt_ends_a_stop_that_waits_for_a_client() {
    let mut server = Server::node(&[]);
    let mut conn = server.conn();
    assert_eq!(conn.cmd("SETRANGE large 30000000 x"), Value::Int(30_000_001));
    conn.send("GET large");
    let is_executed = || server.conn().cmd("INFO commandstats").text().contains("cmdstat_get:");
    wait_for("the reply is being sent", is_executed);
    server.signal("TERM");
    wait_for("it begins to stop", || server.stderr().contains("SIGTERM: stopping"));
    // Signals right after the first one do not count.
    wait_for("it ends", || {
        server.signal("INT");
        !server.alive()
    });
    assert_eq!(server.wait_exit().code(), Some(1));
}

#[test]
fn a_hangup_is_ignored() {
    for mut server in [Server::node(&[]), Server::up(&[])] {
        let mut conn = server.conn();
        server.signal("HUP");
        assert_eq!(conn.cmd("SET k v"), Value::Simple("OK".into()));
        assert_eq!(server.terminate().code(), Some(0));
    }
}

#[test]
fn shutdown_stops_its_own_role() {
    let mut cluster = Cluster::start(&[]);
    let mut conn = cluster.coordinator.conn();
    conn.send("SHUTDOWN");
    assert!(conn.closed(), "SHUTDOWN answers nothing when it works");
    assert_eq!(cluster.coordinator.wait_exit().code(), Some(0));
    for node in &mut cluster.nodes {
        assert!(node.alive(), "the nodes go on");
        let mut conn = node.conn();
        conn.send("SHUTDOWN NOSAVE");
        assert!(conn.closed());
        assert_eq!(node.wait_exit().code(), Some(0));
    }
}

#[test]
fn shutdown_of_up() {
    let mut up = Server::up(&["--fixed"]);
    let mut conn = up.conn();
    for number in 0..100 {
        assert_eq!(conn.cmd(&format!("SET key:{number} x")), Value::Simple("OK".into()));
    }
    // A node can be stopped alone.
    let mut node = Conn::tcp(&up.nodes[1]);
    let keys: Vec<String> = node.cmd("KEYS *").items().iter().map(Value::text).collect();
    assert!(!keys.is_empty());
    node.send("SHUTDOWN");
    assert!(node.closed());
    wait_for("CLUSTERDOWN for the keys of the node that stopped", || {
        conn.cmd(&format!("GET {}", keys[0])).text().starts_with("CLUSTERDOWN")
    });
    assert!(std::net::TcpStream::connect(&up.nodes[1]).is_err(), "nobody listens there any more");
    let working = (0..100).filter(|number| {
        let reply = conn.cmd(&format!("GET key:{number}"));
        assert!(reply.text() == "x" || reply.text().starts_with("CLUSTERDOWN"), "{reply:?}");
        reply.text() == "x"
    });
    assert_eq!(working.count(), 100 - keys.len());
    assert!(up.alive());

    // The coordinator stops all servers of the process.
    conn.send("SHUTDOWN");
    assert!(conn.closed());
    assert_eq!(up.wait_exit().code(), Some(0));
    assert!(std::net::TcpStream::connect(&up.nodes[0]).is_err());
}

#[test]
fn shutdown_of_a_node_of_up_moves_its_slots() {
    let mut up = Server::up(&[]);
    let mut conn = up.conn();
    for number in 0..100 {
        assert_eq!(conn.cmd(&format!("SET key:{number} x")), Value::Simple("OK".into()));
    }
    let mut node = Conn::tcp(&up.nodes[1]);
    assert!(!node.cmd("KEYS *").items().is_empty());
    node.send("SHUTDOWN");
    assert!(node.closed());
    // Every key is available throughout.
    wait_for("the slots of the node at others, and the node gone", || {
        for number in 0..100 {
            assert_eq!(conn.cmd(&format!("GET key:{number}")).text(), "x");
        }
        std::net::TcpStream::connect(&up.nodes[1]).is_err()
    });
    assert!(up.alive());
}

/// Opens connections, each of which has sent a batch of INCRs of its own counter.
fn loaded(addr: &str, batch: usize) -> Vec<Conn> {
    (0..8)
        .map(|number| {
            let mut conn = Conn::tcp(addr);
            let key = format!("counter:{number}");
            conn.send_raw(&request(&[b"INCR", key.as_bytes()]).repeat(batch));
            conn
        })
        .collect()
}

/// Reads replies until the connection is closed. They must be complete and count up from 1. Returns their number.
fn replies(conn: &mut Conn) -> usize {
    let (bytes, closed) = conn.drain_raw(EVENTUALLY);
    assert!(closed, "the connection is closed");
    let (mut at, mut count) = (0, 0);
    while at < bytes.len() {
        let reply = Value::parse(&bytes[at..]);
        let (reply, length) = reply.expect("the connection is closed between replies");
        count += 1;
        assert_eq!(reply, Value::Int(count));
        at += length;
    }
    count as usize
}

#[test]
fn a_node_under_load_answers_what_it_took() {
    for _ in 0..3 {
        let mut node = Server::node(&[]);
        let mut conns = loaded(&node.addr, 3000);
        // The first reply has arrived, so requests are being served.
        assert_eq!(conns[0].read(), Value::Int(1));
        let mut counted = node.conn();
        assert_eq!(counted.cmd("PING"), Value::Simple("PONG".into()));
        assert_eq!(node.terminate().code(), Some(0));
        conns.remove(0);
        for mut conn in conns {
            assert!(replies(&mut conn) <= 3000);
        }
    }
}

#[test]
fn a_coordinator_under_load_loses_no_reply() {
    for _ in 0..3 {
        let mut cluster = Cluster::start(&[]);
        let mut conns = loaded(&cluster.coordinator.addr, 3000);
        wait_for("the load's beginning", || {
            cluster.nodes.iter().any(|node| node.conn().cmd("DBSIZE").int() > 0)
        });
        assert_eq!(cluster.coordinator.terminate().code(), Some(0));
        for (number, conn) in conns.iter_mut().enumerate() {
            let answered = replies(conn);
            // Every command that a node has executed was answered. The nodes still know the counters.
            let key = format!("counter:{number}");
            let executed: Vec<usize> = cluster
                .nodes
                .iter()
                .filter_map(|node| match node.conn().cmd(&format!("GET {key}")) {
                    Value::Null => None,
                    value => value.text().parse().ok(),
                })
                .collect();
            assert_eq!(executed.first().copied().unwrap_or(0), answered, "{key}");
        }
    }
}

#[test]
fn a_batch_that_was_taken_is_answered_whole() {
    for server in [Server::node(&[]), Server::up(&[])] {
        let mut server = server;
        let mut conn = server.conn();
        let value = vec![b'x'; 100_000];
        assert_eq!(conn.args(&[b"SET", b"big", &value]), Value::Simple("OK".into()));
        // This exceeds the buffers of the socket, and the client does not read yet.
        conn.send_raw(&request(&[b"GET", b"big"]).repeat(200));
        wait_for("the batch is taken", || {
            !server.conn().cmd("INFO stats").text().contains("keyspace_hits:0\r")
        });
        server.signal("TERM");
        let (bytes, closed) = conn.drain_raw(EVENTUALLY);
        assert!(closed);
        let (mut at, mut count) = (0, 0);
        while at < bytes.len() {
            let reply = Value::parse(&bytes[at..]);
            let (reply, length) = reply.expect("the connection is closed between replies");
            assert_eq!(reply, Value::Bulk(value.clone()));
            (at, count) = (at + length, count + 1);
        }
        assert!(count >= 1, "{count} of 200");
        assert_eq!(server.wait_exit().code(), Some(0));
    }
}

/// A monitor that does not read must not use up the time that is left for other replies.
#[test]
fn a_monitor_does_not_hold_up_the_end() {
    for server in [Server::node(&[]), Server::up(&[])] {
        let mut server = server;
        let (mut conn, mut reader, mut lazy) = (server.conn(), server.conn(), server.conn());
        for monitor in [&mut reader, &mut lazy] {
            assert_eq!(monitor.cmd("MONITOR"), Value::Simple("OK".into()));
        }
        // This exceeds the buffers of its socket.
        let message = vec![b'x'; 1 << 20];
        for _ in 0..20 {
            assert_eq!(conn.args(&[b"ECHO", &message]).text().len(), message.len());
            assert!(reader.read().text().ends_with("xxx\""));
        }
        let began = Instant::now();
        server.signal("TERM");
        assert_eq!(server.wait_exit().code(), Some(0));
        assert!(began.elapsed() < Duration::from_secs(3), "{:?}", began.elapsed());
        assert!(reader.closed());
        drop(lazy);
    }
}
