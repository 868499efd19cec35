//! Servers that run out of file descriptors or reach `maxclients`: some clients get an error, and all else goes on.

use crate::cluster::harness::{Cluster, Home, is_settled, overview};
use crate::limits::clients::raise_descriptor_limit;
use crate::metrics::addrs;
use crate::util::{Conn, Server, Value, http, larder_of, ok, wait_for};
use rustix::process::{Pid, Resource, Rlimit, getrlimit, prlimit};
use std::net::TcpStream;

const FULL: &str = "ERR max number of clients reached";
const LIMIT: u64 = 320;

/// Changes the limit of descriptors of a running server.
pub fn limit_descriptors(server: &Server, limit: u64) {
    let limit = Rlimit { current: Some(limit), ..getrlimit(Resource::Nofile) };
    prlimit(Pid::from_raw(server.pid() as i32), Resource::Nofile, limit).unwrap();
}

/// Returns the descriptor that a server gets next.
pub fn next_descriptor(server: &Server) -> u64 {
    let is_free = |fd: &u64| std::fs::read_link(format!("/proc/{}/fd/{fd}", server.pid())).is_err();
    (0..u64::MAX).find(is_free).unwrap()
}

/// Starts `larder up` with few descriptors.
fn up(home: &Home) -> Server {
    let script = format!(
        "ulimit -n {LIMIT} && exec \"$0\" up --port 0 --workers 2 --metrics 127.0.0.1:0 \
         --backend-timeout-ms 8000 --connect-timeout-ms 4000 \
         --cluster-addr 127.0.0.1:0 --cluster-key-file \"$1\" --data-dir \"$2\""
    );
    Server::spawn_command(larder_of(
        "sh",
        &["-c", &script, env!("CARGO_BIN_EXE_larder"), &home.key(), &home.path("data")],
    ))
}

/// Connects clients that send these requests, until one gets an error. Returns the others, and the error.
fn fill(server: &Server, requests: &[&str]) -> (Vec<Conn>, String) {
    raise_descriptor_limit();
    let mut conns = Vec::new();
    for _ in 0..LIMIT {
        let mut conn = server.conn();
        for request in requests {
            if let Value::Error(error) = conn.cmd(request) {
                assert!(error.starts_with(FULL), "{request}: {error}");
                return (conns, error);
            }
        }
        conns.push(conn);
    }
    panic!("nobody is refused");
}

/// Sends requests for which a coordinator opens shared connections.
fn use_new_links(conn: &mut Conn) {
    assert_eq!(conn.args(&[b"EVAL", b"return 1", b"1", b"k"]), Value::Int(1));
    conn.cmd("HELLO 3");
    assert_eq!(conn.cmd("SET k v"), ok());
    assert_eq!(conn.cmd("SUBSCRIBE news").items()[2], Value::Int(1));
}

#[test]
fn connections_of_single_clients_leave_room_for_others() {
    // Requests for one node of the same process need no connection, and neither do batches.
    let tracking = ["HELLO 3", "CLIENT TRACKING ON", "EXISTS a b"];
    for requests in [&["WATCH a b"][..], &tracking] {
        let home = Home::new();
        let up = up(&home);
        assert_eq!(up.conn().cmd("CONFIG SET atomicity transactions").text(), "OK");
        let (served, error) = fill(&up, requests);
        assert!(!served.is_empty() && error.contains("ulimit -n"), "{error}");
        let (mut others, _) = fill(&up, &["GET k"]);
        assert!(others.len() > 10, "{}", others.len());
        assert_eq!(http::get(&addrs(&up)[0], "/healthz").status, 200);
        use_new_links(&mut others[0]);
        drop(served);
        wait_for("there is room again", || {
            others[1].cmd("RESET");
            requests.iter().all(|request| !matches!(others[1].cmd(request), Value::Error(_)))
        });
    }
}

#[test]
fn maxclients_is_limited_to_what_the_descriptors_allow() {
    let home = Home::new();
    let up = up(&home);
    let mut conn = up.conn();
    let most: usize = conn.cmd("CONFIG GET maxclients").items()[1].text().parse().unwrap();
    let refusal = conn.cmd(&format!("CONFIG SET maxclients {}", most + 1)).text();
    assert!(refusal.ends_with(&format!("try with {most}")), "{refusal}");
    assert_eq!(most as u64, LIMIT - 128);
    // Clients get all that the servers do not need for each other, up to their reserve of 96.
    let (_clients, _) = fill(&up, &["PING"]);
    let open = std::fs::read_dir(format!("/proc/{}/fd", up.pid())).unwrap().count() as u64;
    assert!(open.abs_diff(LIMIT - 96) < 30, "{open} descriptors are open");
    wait_for("one warning", || up.stderr().matches("lowered maxclients").count() == 1);
}

#[test]
fn an_authority_without_room_for_clients_admits_a_node() {
    let mut cluster = Cluster::start(1);
    let mut conn = cluster.conn();
    let server = &cluster.authority().server;
    limit_descriptors(server, next_descriptor(server) + LIMIT);
    let _clients = [fill(server, &["WATCH k"]), fill(server, &["PING"])];
    cluster.add_node();
    wait_for("the new slot table is stored and used", || is_settled(&overview(&mut conn), 2));
}

#[test]
fn silent_connections_to_other_ports_leave_room_for_clients() {
    let home = Home::new();
    let up = up(&home);
    let member = up.stdout.iter().find_map(|line| line.strip_prefix("member ")?.split(' ').next());
    let connect = |addr: &str| -> Vec<TcpStream> {
        (0..60).map(|_| TcpStream::connect(addr).unwrap()).collect()
    };
    let silent = [connect(member.unwrap()), connect(&addrs(&up)[0])];
    // Once this is answered, those before it are accepted.
    assert_eq!(http::get(&addrs(&up)[0], "/").status, 200);
    let is_open = |stream: &&TcpStream| {
        stream.set_nonblocking(true).unwrap();
        stream.peek(&mut [0]).is_err()
    };
    assert!(silent[1].iter().filter(is_open).count() < 30);
    wait_for("clients are served", || fill(&up, &["GET k"]).0.len() > 10);
}

#[test]
fn a_full_node_serves_coordinators_and_its_own_subscribers() {
    let cluster = Cluster::start(1);
    let node = &cluster.nodes[0].server;
    let [mut admin, mut subscriber] = [node.conn3(), node.conn3()];
    assert_eq!(admin.cmd("CONFIG SET maxclients 2"), ok());
    assert_eq!(node.conn().cmd("PING").text(), FULL);
    assert_eq!(subscriber.cmd("SUBSCRIBE own").items()[2], Value::Int(1));
    assert_eq!(cluster.conn().cmd("PUBLISH own hello"), Value::Int(1));
    assert_eq!(subscriber.read().items()[2].text(), "hello");
    use_new_links(&mut cluster.conn());
    assert!(!node.stderr().contains("node is down"), "{}", node.stderr());

    let mut conn = cluster.authority().server.conn3();
    assert_eq!(conn.cmd("CLIENT TRACKING ON"), ok());
    for request in ["GET k", "GET k", "WATCH k"] {
        let error = conn.cmd(request).text();
        assert!(error.starts_with(FULL) && error.contains(&node.addr), "{request}: {error}");
    }
    assert_eq!(admin.cmd("CONFIG SET maxclients 100"), ok());
    let replies = ["MULTI", "SET k unwatched", "EXEC", "GET k"].map(|line| conn.cmd(line));
    assert_eq!((&replies[2], &*replies[3].text()), (&Value::Null, "v"));
}

#[test]
fn a_surplus_connection_must_complete_its_login() {
    let node = Server::node(&["--maxclients", "1"]);
    let _only = node.conn3();
    let mut conn = node.conn();
    let first = conn.args(&[b"LARDER", b"CHALLENGE"]).text();
    assert!(first == FULL || conn.read().text() == FULL);
    assert!(conn.closed());
}

#[test]
fn a_subscriber_learns_that_a_redis_server_is_full() {
    let redis = Server::redis(&[]);
    let coordinator = Server::coordinator(&[&redis], &["--workers", "1"]);
    let mut conn = coordinator.conn();
    assert_eq!(conn.cmd("SET k v"), ok());
    assert_eq!(redis.conn().cmd("CONFIG SET maxclients 1"), ok());
    assert_eq!(conn.cmd("SUBSCRIBE news").text(), FULL);
    assert!(conn.closed());
}
