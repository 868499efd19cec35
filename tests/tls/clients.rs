//! Clients of the TLS port and of HTTPS, and Larder's own commands.

use super::{CLIENT, Site, await_log, check_has, large};
use crate::util::{
    Conn, EVENTUALLY, Server, Value, busy, free_addr, free_port, ok, request, wait_for,
};
use std::io::Read;
use std::net::TcpStream;
use std::process::Command;

#[test]
fn the_tools_of_redis_work_on_both_ports() {
    let site = Site::new();
    let port = free_port();
    let mut node = site.start(&format!("node {} --tls-port {port}", free_addr()));
    site.ok(&format!("redis-benchmark -p {port} --tls {CLIENT} -c 20 -n 3200 -P 16 incr n"));
    let count = node.conn().cmd("GET n").text();
    assert!(count.parse::<u32>().unwrap() >= 3200);
    assert_eq!(site.ok(&format!("redis-cli -p {port} --tls {CLIENT} get n")).trim(), count);
    assert!(!node.stderr().contains("TLS"), "{}", node.stderr());
    check_has(&Conn::tcp(&format!("127.0.0.1:{port}")).cmd("PING").text(), "expects TLS");
    assert!(node.terminate().success());
}

#[test]
fn a_client_that_reads_late_and_sends_no_close_notify_gets_all_replies() {
    let site = Site::new();
    let node = site.serve("node");
    let (mut conn, mut other) = (site.conn(&node.addr), site.conn(&node.addr));
    assert_eq!(conn.cmd("CONFIG GET port").items()[1].text(), "0");
    let value = large(12 << 20);
    assert_eq!(conn.args(&[b"SET", b"k", &value]), ok());
    conn.send_raw(b"GET k\r\nGET k\r\n");
    conn.finish();
    wait_for("the socket is full", || other.cmd("CLIENT LIST").text().contains("cmd=get"));
    let value = Value::Bulk(value);
    assert!(conn.read() == value && conn.read() == value);
    assert!(conn.closed());
}

#[test]
fn connections_move_between_workers() {
    let site = Site::new();
    let node = site.serve("node --workers 3");
    let (mut conn, mut mover) = (site.conn(&node.addr), site.conn(&node.addr));
    for round in 1..30 {
        let value = large(round * 5000);
        let requests = request(&[b"ECHO", &value]).repeat(3);
        for part in requests.chunks(requests.len() / 2 + 1) {
            conn.send_raw(part);
            assert_eq!(mover.cmd("DEBUG MOVE-CLIENTS"), ok());
        }
        (0..3).for_each(|_| assert_eq!(conn.read(), Value::Bulk(value.clone())));
    }
    assert!(!mover.cmd("INFO larder").text().contains("connections_moved:0"));
}

#[test]
fn old_and_new_clients_are_answered_during_a_long_script() {
    let site = Site::new();
    let node = site.serve("node --workers 1 --busy-reply-threshold 20");
    let [runs, mut old, mut waits, mut new] = [(); 4].map(|()| site.conn(&node.addr));
    assert_eq!(old.cmd("GET k"), waits.cmd("GET k"));
    let runs = busy::begin(runs, &mut old);
    // This is decrypted during the script, but only executed after it.
    waits.send("MULTI");
    assert!(busy::is_busy(&old.args(&[b"SET", b"k", &large(200_000)])));
    assert!(busy::is_busy(&new.cmd("GET k")));
    assert_eq!(new.cmd("SCRIPT KILL"), ok());
    busy::check_killed(runs);
    assert_eq!(waits.read(), ok());
    assert_eq!([old.cmd("GET k"), new.cmd("GET k")], [Value::Null, Value::Null]);
}

#[test]
fn unfinished_handshakes_are_bounded_in_number_and_time() {
    let site = Site::new();
    let mut command = Command::new("sh");
    let line = format!(
        "ulimit -n 512; exec \"$0\" node --port 0 --tls-port {} --workers 1 --tls-cert-file server.crt \
         --tls-key-file server.key --tls-auth-clients no",
        free_port()
    );
    command.args(["-c", &line, env!("CARGO_BIN_EXE_larder")]).current_dir(&site.0);
    let node = Server::spawn_command(command);
    let silent: Vec<_> = (0..60).map(|_| TcpStream::connect(&node.addr).unwrap()).collect();
    await_log(&node, "too many handshakes");
    assert!(site.admits(&node, CLIENT));
    for mut socket in silent {
        socket.set_read_timeout(Some(EVENTUALLY)).unwrap();
        assert_eq!(socket.read(&mut [0]).unwrap(), 0);
    }
}

#[test]
fn metrics_are_served_by_https() {
    let site = Site::new();
    for mode in ["yes", "mutual"] {
        let addr = free_addr();
        let _node = site.start(&format!("node --port 0 --metrics {addr} --tls-metrics {mode}"));
        let get = |how: &str| site.run(&format!("curl -sS --noproxy * {how}://{addr}/metrics")).out;
        check_has(&get(&format!("{CLIENT} https")), "larder_");
        assert_eq!(get("--cacert ca.crt https").contains("larder_"), mode == "yes");
        check_has(&get("http"), "expects TLS");
    }
}

#[test]
fn the_page_of_up_is_no_way_around_certificates() {
    let site = Site::new();
    let start = |flags: &str| {
        let port = crate::util::free_ports(2);
        site.start(&format!("up --nodes 1 --port 0 --tls-port {port} --tls-cluster yes {flags}"))
    };
    check_has(&start("").stdout.join("\n"), "No live page: clients need TLS");
    let up = start("--tls-metrics mutual");
    let url = up.stdout.iter().find_map(|line| line.strip_prefix("Live page: ")).unwrap();
    let get = |how: &str| site.run(&format!("curl -sS --noproxy * {how} {url}page/live.json")).out;
    check_has(&get(&format!("{CLIENT} -H Host:cache.test")), "hot-keys");
    assert_eq!(get("--cacert ca.crt"), "");
}

#[test]
fn the_own_client_verifies_the_server() {
    let site = Site::new();
    site.self_sign("other");
    site.issue("old", -2);
    let (node, expired) = (site.serve("node"), site.redis("old"));
    let ping = |flags: &str| format!("larder client {flags} rediss://{} ping", node.addr);
    check_has(&site.ok(&ping(CLIENT)), "PONG");
    site.ok(&format!("larder stats -p {} --tls {CLIENT}", node.port));
    site.ok(&ping(&format!("{CLIENT} --sni cache --any-name")));
    site.ok(&ping("--insecure --cert client.crt --key client.key"));
    site.fails(&ping(&format!("{CLIENT} --sni cache")), "does not match the name cache");
    site.fails(
        &ping("--cacert other.crt --any-name"),
        "not signed by a trusted CA; give its CA with --cacert",
    );
    site.fails(&ping(""), "trusted CA");
    site.fails(
        &ping("--cacert ca.crt"),
        "requires a client certificate; give one with --cert FILE and --key",
    );
    site.fails(&format!("larder client {CLIENT} {} ping", node.addr), "needs --tls");
    site.fails(&format!("larder client {CLIENT} rediss://{} ping", expired.addr), "has expired");
}

#[test]
fn imports_are_encrypted_on_either_side() {
    let site = Site::new();
    let (source, secure, plain) = (site.redis("server"), site.serve("node"), Server::node(&[]));
    let value = large(1 << 20);
    assert_eq!(site.conn(&source.addr).args(&[b"SET", b"k", &value]), ok());
    let import = format!("larder import rediss://{}", source.addr);
    site.ok(&format!("{import} rediss://{} {CLIENT}", secure.addr));
    site.ok(&format!("{import} {} --scan {}", plain.addr, CLIENT.replace("--", "--source-")));
    for mut conn in [site.conn(&secure.addr), plain.conn()] {
        assert_eq!(conn.cmd("GET k"), Value::Bulk(value.clone()));
    }
}
