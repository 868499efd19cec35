//! Connections between servers. These have no plain port, so whatever works is encrypted.

use super::{CLIENT, Site, await_log, check_has, large};
use crate::tools::{interpreter, run};
use crate::util::{Conn, Server, Value, busy, free_addr, free_port, free_ports, ok, wait_for};
use std::process::Command;

/// Repeats a request while the cluster refuses it.
fn served(conn: &mut Conn, args: &[&[u8]]) -> Value {
    let mut reply = Value::Null;
    wait_for("the request is served", || {
        reply = conn.args(args);
        !matches!(reply, Value::Error(_))
    });
    reply
}

#[test]
fn up_serves_plain_and_cluster_aware_clients() {
    let site = Site::new();
    let port = free_ports(3);
    let up = site.start(&format!("up --nodes 2 --port 0 --tls-port {port}"));
    assert_eq!(up.nodes, [1, 2].map(|number| format!("127.0.0.1:{}", port + number)));
    let mut python = Command::new(interpreter());
    python.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/python/tls.py")).current_dir(&site.0);
    assert_eq!(run(python.args([&up.addr, &up.nodes[0]]), b"").ok(), "2 nodes\n");
    // One of the nodes redirects.
    for number in [1, 2] {
        let cli = format!("redis-cli -c -p {} --tls {CLIENT}", port + number);
        assert_eq!(site.ok(&format!("{cli} incr n")), format!("{number}\n"));
        check_has(&site.ok(&format!("{cli} cluster shards")), &format!("tls-port\n{}", port + 1));
    }

    let (mut conn, mut other) = (site.conn(&up.addr), site.conn(&up.addr));
    conn.cmd("HELLO 3");
    for line in ["WATCH n", "MULTI", "INCR n"] {
        conn.cmd(line);
    }
    assert_eq!(conn.cmd("EXEC").items(), [Value::Int(3)]);
    conn.send("BLPOP jobs 0");
    other.cmd("RPUSH jobs one");
    assert_eq!(conn.read().items()[1].text(), "one");
    assert_eq!(conn.cmd("CLIENT TRACKING ON"), ok());
    conn.cmd("GET n");
    other.cmd("DEL n");
    assert_eq!(conn.read().items()[0].text(), "invalidate");
    let mut subscriber = site.conn(&up.nodes[0]);
    subscriber.cmd("SUBSCRIBE news");
    site.conn(&up.nodes[1]).cmd("PUBLISH news hello");
    assert_eq!(subscriber.read().items()[2].text(), "hello");
}

#[test]
fn keys_move_between_members() {
    let site = Site::new();
    site.ok("larder cluster keygen larder.key");
    let flags =
        "--cluster-key-file larder.key --tls-cluster yes --tls-verify-names yes --cluster-addr";
    let seed = free_addr();
    let first = site.serve(&format!("coordinator --data-dir data {flags} {seed}"));
    let join = |role: &str| site.serve(&format!("{role} --join {seed} {flags} {}", free_addr()));
    let (old, second) = (join("node --maxmemory 64mb"), join("coordinator"));
    let mut conn = site.conn(&first.addr);
    for key in 0..22 {
        assert_eq!(served(&mut conn, &[b"SET", &[key], &large(1 << key)]), ok());
    }
    let _new = join("node --maxmemory 64mb");
    let target = format!("rediss://{} {CLIENT}", first.addr);
    site.ok(&format!("larder cluster rebalance {target} --nodes 2"));
    site.ok(&format!("larder cluster leave {} {target}", old.addr));
    let mut conn = site.conn(&second.addr);
    for key in 0..22 {
        assert_eq!(served(&mut conn, &[b"GET", &[key]]), Value::Bulk(large(1 << key)));
    }
}

#[test]
fn a_busy_or_full_node_is_not_down_and_a_restarted_one_comes_back() {
    let site = Site::new();
    let mut node = site.serve("node --workers 1 --busy-reply-threshold 20 --maxclients 1");
    let mut only = site.conn(&node.addr);
    assert_eq!(only.cmd("PING").text(), "PONG");
    check_has(&site.conn(&node.addr).cmd("PING").text(), "max number of clients");
    let front = site
        .serve(&format!("coordinator {} --tls-cluster yes --backend-timeout-ms 2000", node.addr));
    let mut conn = site.conn(&front.addr);
    assert_eq!(served(&mut conn, &[b"SET", b"k", b"v"]), ok());
    assert_eq!(only.cmd("CONFIG SET maxclients 100"), ok());
    // Another thread answers the heartbeats meanwhile.
    only.send("DEBUG SLEEP 3");
    while only.try_read(std::time::Duration::from_millis(20)).is_none() {
        assert_eq!(conn.cmd("GET k").text(), "v");
    }
    let runs = busy::begin(only, &mut conn);
    assert_eq!(conn.cmd("SCRIPT KILL"), ok());
    busy::check_killed(runs);

    node.kill();
    assert!(matches!(conn.cmd("GET k"), Value::Error(_)));
    let _node = site.start(&format!("node --port 0 --tls-port {}", node.port));
    assert_eq!(served(&mut conn, &[b"GET", b"k"]), Value::Null);
}

#[test]
fn redis_servers_are_nodes_if_their_certificates_are_trusted() {
    let site = Site::new();
    site.self_sign("own");
    let redis = site.redis("own");
    let line = format!("coordinator {} {} --tls-cluster yes", free_addr(), redis.addr);
    await_log(&site.start(&line), "not signed by a trusted CA");
    let front = site.start(&format!("{line} --tls-ca-cert-file own.crt --tls-verify-names yes"));
    await_log(&front, "does not match the name 127.0.0.1");
    let (mut conn, value) = (front.conn(), large(12 << 20));
    assert_eq!(conn.cmd("CONFIG SET tls-verify-names no"), ok());
    served(&mut conn, &[b"GET", b"k"]);
    assert_eq!(conn.args(&[b"SET", b"k", &value]), ok());
    assert_eq!(conn.cmd("GET k"), Value::Bulk(value));
}

#[test]
fn exports_are_encrypted_from_the_nodes_on() {
    let site = Site::new();
    let up = site.start(&format!("up --fixed --nodes 2 --port 0 --tls-port {}", free_ports(3)));
    let value = large(6 << 20);
    assert_eq!(served(&mut site.conn(&up.addr), &[b"SET", b"k", &value]), ok());
    site.ok(&format!("larder export {CLIENT} rediss://{} dump.rdb", up.addr));
    let redis = site.redis("server");
    assert_eq!(served(&mut site.conn(&redis.addr), &[b"GET", b"k"]), Value::Bulk(value));
}

#[test]
fn tls_replication_encrypts_the_ports_of_nodes_beside_a_plain_port() {
    let site = Site::new();
    site.ok("larder cluster keygen key");
    let [high, low] = free_port().to_be_bytes();
    let host = format!("127.{high}.{low}.1");
    let files = "--tls-cert-file server.crt --tls-key-file server.key --tls-ca-cert-file ca.crt";
    let flags = format!(
        "--bind {host} --port 7379 --tls-port 7380 --cluster-key-file key --tls-replication yes"
    );
    let (mut server, lines) =
        Server::launch(&mut site.command(&format!("larder server {flags} {files}")));
    server.wait_ready(&lines, &format!("{host}:7379"));
    assert_eq!(server.conn().cmd("CONFIG GET tls-cluster").items()[1].text(), "yes");
    for port in [18380, 19380] {
        let mut plain = Conn::tcp(&format!("{host}:{port}"));
        plain.send("PING");
        assert!(!plain.drain_raw(std::time::Duration::from_secs(1)).0.starts_with(b"+PONG"));
    }
}
