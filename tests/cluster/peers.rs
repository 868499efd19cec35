//! CLIENT LIST, CLIENT KILL and MONITOR with `CLUSTER`, for the clients of all coordinators, through any of them.

use super::harness::{Cluster, Member};
use crate::tools::redis_cli;
use crate::util::{Conn, Server, Value, wait_for};
use std::io::{BufRead, BufReader};
use std::process::Stdio;
use std::time::Duration;

const PASSWORD: &str = "secret";

/// Starts a cluster of a node and two coordinators. The second one has a password that the first one does not know.
fn start() -> (Cluster, Member) {
    let cluster = Cluster::start(1);
    let join = cluster.authority().control.clone();
    let follower = cluster.home.coordinator(&[&join], &["--requirepass", PASSWORD]);
    let (mut conn, mut there) = (cluster.conn(), there(&follower, "first"));
    wait_for("it serves", || there.cmd("GET key") == Value::Null);
    wait_for("the authority knows it", || {
        list(&mut conn, "CLIENT LIST CLUSTER").iter().any(|line| is_of(line, &follower.server))
    });
    (cluster, follower)
}

/// Connects a client to the coordinator with the password.
fn there(follower: &Member, name: &str) -> Conn {
    let mut conn = follower.server.conn();
    assert_eq!(conn.cmd(&format!("AUTH {PASSWORD}")).text(), "OK");
    assert_eq!(conn.cmd(&format!("CLIENT SETNAME {name}")).text(), "OK");
    conn
}

fn list(conn: &mut Conn, line: &str) -> Vec<String> {
    let reply = conn.cmd(line);
    assert!(!matches!(reply, Value::Error(_)), "{line}: {reply:?}");
    reply.text().lines().map(str::to_owned).collect()
}

fn is_of(line: &str, coordinator: &Server) -> bool {
    line.ends_with(&format!(" coordinator={}", coordinator.addr))
}

/// Returns the value of `name=` in a line of CLIENT LIST.
fn field<'a>(line: &'a str, name: &str) -> &'a str {
    let found = line.split(' ').find_map(|field| field.strip_prefix(name)?.strip_prefix('='));
    found.unwrap_or_else(|| panic!("no {name} in {line}"))
}

#[test]
fn lists_and_closes_clients_of_all_coordinators() {
    let (cluster, follower) = start();
    let authority = &cluster.authority().server;
    let mut conn = cluster.conn();
    assert_eq!(conn.cmd("CLIENT SETNAME asks").text(), "OK");
    let (mut one, mut two) = (there(&follower, "one"), there(&follower, "two"));

    let lines = list(&mut conn, "CLIENT LIST CLUSTER");
    let of = |name: &str| lines.iter().find(|line| field(line, "name") == name).unwrap();
    assert!(is_of(of("asks"), authority) && is_of(of("one"), &follower.server), "{lines:#?}");
    // The connection between the coordinators is not listed as a client.
    assert!(!lines.iter().any(|line| line.contains("user=larder-coordinator")), "{lines:#?}");
    let own = list(&mut conn, "CLIENT LIST");
    assert!(own.iter().all(|line| !line.contains(" coordinator=")), "{own:#?}");
    assert!(own.iter().any(|line| field(line, "name") == "one"), "{own:#?}");
    // The same through the other coordinator, and with RESP3.
    two.cmd("HELLO 3");
    assert_eq!(list(&mut two, "client list cluster type normal").len(), lines.len());

    wait_for("the channel is served", || matches!(one.cmd("SUBSCRIBE news"), Value::Array(_)));
    let listeners = list(&mut conn, "CLIENT LIST CLUSTER TYPE pubsub");
    assert!(listeners.len() == 1 && field(&listeners[0], "name") == "one", "{listeners:#?}");
    for (line, error) in [
        ("CLIENT LIST CLUSTER TYPE nosuch", "ERR Unknown client type 'nosuch'"),
        ("CLIENT LIST CLUSTER x", "ERR syntax error"),
        ("CLIENT KILL CLUSTER", "ERR syntax error"),
        ("CLIENT KILL CLUSTER 127.0.0.1:1", "ERR syntax error"),
        ("CLIENT KILL CLUSTER ADDR", "ERR syntax error"),
        ("CLIENT KILL CLUSTER TYPE nosuch", "ERR Unknown client type 'nosuch'"),
        ("MONITOR CLUSTER x", "ERR wrong number of arguments for 'monitor' command"),
    ] {
        assert_eq!(conn.cmd(line), Value::Error(error.to_owned()), "{line}");
    }

    let addr = field(&listeners[0], "addr");
    assert_eq!(conn.cmd(&format!("CLIENT KILL CLUSTER ADDR {addr}")), Value::Int(1));
    assert!(one.closed());
    assert_eq!(conn.cmd(&format!("CLIENT KILL CLUSTER ADDR {addr}")), Value::Int(0));
    let mut here = cluster.conn();
    assert_eq!(here.cmd("PING").text(), "PONG");
    let killed = conn.cmd("CLIENT KILL CLUSTER TYPE normal").int();
    assert!(killed >= 2 && here.closed() && two.closed(), "{killed}");
    assert_eq!(conn.cmd("PING").text(), "PONG");
}

#[test]
fn only_coordinators_that_know_each_other_can_be_asked() {
    let cluster = Cluster::start(1);
    let node = Server::node(&[]);
    let fixed = Server::coordinator(&[&node], &[]);
    for mut conn in [cluster.nodes[0].server.conn(), fixed.conn()] {
        for line in ["CLIENT LIST CLUSTER", "CLIENT KILL CLUSTER TYPE normal", "MONITOR CLUSTER"] {
            let reply = conn.cmd(line).text();
            assert!(reply.starts_with("ERR CLUSTER is for coordinators"), "{line}: {reply}");
        }
    }
    let mut conn = cluster.conn();
    assert_eq!(list(&mut conn, "CLIENT LIST CLUSTER").len(), 1);
    conn.cmd("MULTI");
    conn.cmd("CLIENT LIST CLUSTER");
    let reply = conn.cmd("EXEC").items()[0].text();
    assert!(reply.contains("outside of MULTI"), "{reply}");
}

#[test]
fn a_coordinator_that_does_not_answer_is_named() {
    let (cluster, follower) = start();
    let mut conn = cluster.conn();
    follower.server.freeze();
    let refused = conn.cmd("CLIENT LIST CLUSTER").text();
    assert!(
        refused.starts_with(&format!("ERR the coordinator at {} cannot be", follower.server.addr)),
        "{refused}"
    );
    // After the coordinator is considered down, its clients are no longer listed.
    wait_for("the others are listed", || {
        !matches!(conn.cmd("CLIENT LIST CLUSTER"), Value::Error(_))
    });
    follower.server.thaw();
}

/// Sends a command repeatedly until the monitor shows it.
#[track_caller]
fn wait_shown(monitor: &mut Conn, client: &mut Conn, word: &str) {
    wait_for(word, || {
        client.cmd(&format!("ECHO {word}"));
        let mut lines = std::iter::from_fn(|| monitor.try_read(Duration::from_millis(50)));
        lines.any(|line| line.text().ends_with(&format!("\"ECHO\" \"{word}\"")))
    });
}

#[test]
fn monitors_clients_of_all_coordinators() {
    let (cluster, mut follower) = start();
    let (mut here, mut client) = (cluster.conn(), there(&follower, "client"));
    let addr = client.cmd("CLIENT INFO").text();
    let addr = field(&addr, "addr").to_owned();
    let mut monitor = cluster.conn();
    assert_eq!(monitor.cmd("MONITOR CLUSTER").text(), "OK");
    assert!(monitor.cmd("MONITOR CLUSTER").text().contains("RESET"));
    // From then on, commands are shown in the format of MONITOR.
    assert_eq!(client.cmd("ECHO there").text(), "there");
    let line = monitor.read().text();
    assert!(line.ends_with(&format!(" [0 {addr}] \"ECHO\" \"there\"")), "{line}");
    assert_eq!(here.cmd("ECHO here").text(), "here");
    let line = monitor.read().text();
    assert!(line.ends_with("] \"ECHO\" \"here\""), "{line}");

    // redis-cli continues to read, as after MONITOR.
    let mut cli = redis_cli(&cluster.authority().server, &["monitor", "cluster"]);
    let mut cli = cli.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(cli.stdout.take().unwrap()).lines().map(Result::unwrap);
    assert_eq!(lines.next().unwrap(), "OK");
    client.cmd("ECHO cli");
    assert!(lines.any(|line| line.ends_with("\"ECHO\" \"cli\"")));
    cli.kill().unwrap();
    cli.wait().unwrap();

    // Coordinators that join later are included, and one that returns.
    let join = cluster.authority().control.clone();
    let late = cluster.home.coordinator(&[&join], &[]);
    wait_shown(&mut monitor, &mut late.server.conn(), "late");
    follower.server.kill();
    follower.restart();
    let mut client = there(&follower, "client");
    wait_shown(&mut monitor, &mut client, "back");

    monitor.send("RESET");
    while monitor.read().text() != "RESET" {}
    client.cmd("ECHO unseen");
    here.cmd("ECHO unseen");
    assert_eq!(monitor.cmd("PING").text(), "PONG");
    wait_for("the others are not asked any more", || {
        client.cmd("INFO clients").text().contains("cluster_connections:0")
    });
}
