//! Large values, and refused transactions. In these cases, a connection hung, a healthy node was considered dead, or a
//! link used the wrong database.

use crate::failure::Cluster;
use crate::util::{EVENTUALLY, Server, Value, backend, request, wait_for};
use socket2::{Domain, Socket, Type};
use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::time::{Duration, Instant};

#[test]
fn replies_larger_than_the_bound_arrive_though_nothing_more_is_sent() {
    let cluster = Cluster::start(&[]);
    let node = Server::node(&[]);
    for server in [&cluster.coordinator, &node] {
        let mut conn = server.conn();
        let value = vec![b'x'; 5_000_000];
        assert_eq!(conn.args(&[b"SET", b"v", &value]), Value::Simple("OK".into()));
        let get = request(&[b"GET", b"v"]);
        conn.send_raw(&get.repeat(4));
        // Wait until the first reply has filled every buffer on its way.
        assert!(conn.try_read(EVENTUALLY).is_some());
        std::thread::sleep(Duration::from_millis(300));
        for _ in 0..3 {
            let reply = conn.try_read(EVENTUALLY).expect("a reply");
            assert!(reply == Value::Bulk(value.clone()));
        }
    }
}

#[test]
fn a_value_that_takes_longer_than_the_timeout_delays_nobody_and_does_not_bring_its_node_down() {
    let node = Server::node(&[]);
    let way = slow_way_to(&node.addr);
    let options = ["--backend-timeout-ms", "1000"];
    let coordinator =
        Server::spawn(&[&["coordinator", "127.0.0.1:0", &way], &options[..]].concat());
    let (mut conn, mut other) = (coordinator.conn(), coordinator.conn());
    assert_eq!(other.cmd("SET small 1"), Value::Simple("OK".into()));
    let value = vec![b'x'; 30_000_000];
    let began = Instant::now();
    conn.send_raw(&request(&[b"SET", b"v", &value]));
    let mut meanwhile = 0;
    let reply = loop {
        assert_eq!(other.cmd("GET small"), Value::Bulk(b"1".to_vec()));
        if let Some(reply) = conn.try_read(Duration::from_millis(10)) {
            break reply;
        }
        meanwhile += 1;
    };
    assert_eq!(reply, Value::Simple("OK".into()));
    assert!(meanwhile > 10, "other clients do not wait for it: {meanwhile}");
    assert!(began.elapsed() > Duration::from_millis(1500), "{:?} for 30 MB", began.elapsed());
    assert_eq!(conn.cmd("STRLEN v"), Value::Int(30_000_000));
}

/// Starts a relay to an address, which transfers at most 12 MB per second. Returns the address of the relay.
fn slow_way_to(addr: &str) -> String {
    let listener = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    // A large buffer of the system would hide the delay.
    listener.set_recv_buffer_size(64 << 10).unwrap();
    listener.bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into()).unwrap();
    listener.listen(16).unwrap();
    let listener = TcpListener::from(listener);
    let (way, addr) = (listener.local_addr().unwrap().to_string(), addr.to_owned());
    std::thread::spawn(move || {
        for near in listener.incoming().map_while(Result::ok) {
            let Ok(far) = TcpStream::connect(&addr) else { return };
            for (from, to, rate) in [(&near, &far, 12e6), (&far, &near, f64::INFINITY)] {
                let (from, to) = (from.try_clone().unwrap(), to.try_clone().unwrap());
                std::thread::spawn(move || pass_on(from, to, rate));
            }
        }
    });
    way
}

/// Forwards data at a limited rate, in bytes per second, until either side closes the connection.
fn pass_on(mut from: TcpStream, mut to: TcpStream, rate: f64) {
    let (mut buf, mut passed, began) = (vec![0; 64 << 10], 0, Instant::now());
    while let Ok(count @ 1..) = from.read(&mut buf) {
        passed += count;
        let due = began + Duration::from_secs_f64(passed as f64 / rate);
        std::thread::sleep(due.saturating_duration_since(Instant::now()));
        if to.write_all(&buf[..count]).is_err() {
            break;
        }
    }
    for side in [from, to] {
        // The connection may have ended already.
        side.shutdown(Shutdown::Both).ok();
    }
}

#[test]
fn large_values_of_several_nodes_arrive_unchanged() {
    let cluster = Cluster::start(&[]);
    let mut conn = cluster.coordinator.conn();
    // Of each kind, some keys are on each node. Values of less than 4 KB are copied.
    let value = |number: usize| vec![b'a' + number as u8; [700_000, 5000, 10][number % 3] + number];
    let keys: Vec<String> = (0..24).map(|number| format!("key:{number}")).collect();
    let values: Vec<Vec<u8>> = (0..keys.len()).map(value).collect();
    let (mut mset, mut mget) = (vec![&b"MSET"[..]], vec![&b"MGET"[..]]);
    for (key, value) in keys.iter().zip(&values) {
        mset.extend([key.as_bytes(), value]);
        mget.push(key.as_bytes());
    }
    let ok = Value::Simple("OK".into());
    let all = Value::Array(values.iter().cloned().map(Value::Bulk).collect());
    assert_eq!(conn.args(&mset), ok);
    assert!(conn.args(&mget) == all);
    assert_eq!(conn.cmd("FLUSHALL"), ok);
    // With PING, the coordinator executes a part of the transaction itself.
    for last in ["GET none", "PING"] {
        assert_eq!(conn.cmd("MULTI"), ok);
        for request in [&mset[..], &mget, &[b"SET", b"key:0", &values[0]], &[b"GET", b"key:0"]] {
            assert_eq!(conn.args(request), Value::Simple("QUEUED".into()));
        }
        conn.cmd(last);
        let reply = conn.cmd("EXEC");
        let first = Value::Bulk(values[0].clone());
        assert!(reply.items()[..4] == [ok.clone(), all.clone(), ok.clone(), first], "{last}");
        assert_eq!(reply.items().len(), 5);
    }
}

/// An MGET may name a large value any number of times. To a node, that takes no memory.
#[test]
fn a_reply_that_a_coordinator_cannot_hold_is_an_error() {
    let node = Server::node(&[]);
    let coordinator = Server::coordinator(&[&node], &["--maxmemory-clients", "20mb"]);
    let mut conn = coordinator.conn();
    let value = vec![b'x'; 4_000_000];
    assert_eq!(conn.args(&[b"SET", b"v", &value]), Value::Simple("OK".into()));
    let refused = |reply: Value| {
        let text = reply.text();
        assert!(text.starts_with("ERR the reply is larger than maxmemory-clients;"), "{text:.200}");
    };
    refused(conn.args(&[&[&b"MGET"[..]], &[&b"v"[..]; 20][..]].concat()));
    conn.cmd("MULTI");
    (0..10).for_each(|_| drop(conn.cmd("GET v")));
    refused(conn.cmd("EXEC"));
    // With a watched key, EXEC uses a connection of its own.
    conn.cmd("WATCH v");
    conn.cmd("MULTI");
    (0..10).for_each(|_| drop(conn.cmd("GET v")));
    let text = conn.cmd("EXEC").text();
    assert!(text.contains(" sent a reply larger than maxmemory-clients;"), "{text:.200}");
    // The link to the node goes on with the next request.
    let reply = conn.cmd("MGET v none v");
    assert!(
        reply == Value::Array(vec![Value::Bulk(value.clone()), Value::Null, Value::Bulk(value)])
    );
}

/// Previously, these requests took any amount of memory while a long script kept the node from reading them.
#[test]
fn requests_of_closed_clients_are_bounded() {
    // Continues to serve other connections.
    let node = backend(|words| match words[0] {
        "LARDER" => "-ERR unknown command 'LARDER'\r\n".to_owned(),
        "SET" => loop {
            std::thread::park();
        },
        _ => "+OK\r\n".to_owned(),
    });
    let options = ["--workers", "1", "--maxmemory-clients", "20mb"];
    let coordinator =
        Server::spawn(&[&["coordinator", "127.0.0.1:0", &node], &options[..]].concat());
    let mut other = coordinator.conn();
    let value = vec![b'x'; 4_000_000];
    // The node and the buffers of the system take up to 40 MB of these 80.
    let refusal = (0..20).find_map(|_| {
        let mut conn = coordinator.conn();
        let id = conn.cmd("CLIENT ID").int();
        conn.send_raw(&request(&[b"SET", b"k", &value]));
        wait_for("the request is sent on", || {
            let clients = other.cmd("CLIENT LIST").text();
            let line = clients.lines().find(|line| line.starts_with(&format!("id={id} ")));
            line.is_some_and(|line| line.contains(" cmd=set "))
        });
        let reply = conn.try_read(Duration::from_millis(20));
        assert_eq!(other.cmd(&format!("CLIENT KILL ID {id}")), Value::Int(1));
        reply
    });
    let text = refusal.expect("all requests are kept").text();
    assert!(text.contains("exceed maxmemory-clients; nothing was executed"), "{text}");
}

#[test]
fn a_node_refuses_to_send_a_large_value_any_number_of_times() {
    let node = Server::node(&[]);
    let coordinator = Server::coordinator(&[&node], &[]);
    let value = vec![b'x'; 4_000_000];
    let mget = [&[&b"MGET"[..]], &[&b"v"[..]; 300][..]].concat();
    for server in [&node, &coordinator] {
        let mut conn = server.conn();
        assert_eq!(conn.args(&[b"SET", b"v", &value]), Value::Simple("OK".into()));
        assert_eq!(conn.args(&mget), Value::Error("ERR the reply would be too large".into()));
        assert!(conn.args(&mget[..3]) == Value::Array(vec![Value::Bulk(value.clone()); 2]));
    }
}

#[test]
fn a_refused_transaction_leaves_the_database_of_the_link_alone() {
    let node = Server::node(&["--maxmemory", "2mb", "--maxmemory-policy", "noeviction"]);
    let coordinator = Server::coordinator(&[&node], &["--workers", "1"]);
    let (mut one, mut two) = (coordinator.conn(), coordinator.conn());
    let ok = || Value::Simple("OK".into());
    assert_eq!(one.cmd("SET here 0"), ok());
    while one.args(&[b"APPEND", b"fill", &[b'x'; 50_000]]) != Value::Error(OOM.into()) {}
    for line in ["MULTI", "GET here", "SELECT 5", "SET there 5"] {
        one.cmd(line);
    }
    assert!(matches!(one.cmd("EXEC"), Value::Error(text) if text.starts_with("EXECABORT")));
    assert_eq!(two.cmd("SELECT 5"), ok());
    assert_eq!(two.cmd("GET here"), Value::Null);
    assert_eq!(two.cmd("FLUSHDB"), ok());
    assert_eq!(two.cmd("SELECT 0"), ok());
    assert_eq!(two.cmd("GET here"), Value::Bulk(b"0".to_vec()));
}

const OOM: &str = "OOM command not allowed when used memory > 'maxmemory'.";
