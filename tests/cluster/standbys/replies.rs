//! What clients are told about standbys.

use super::{add_standby, start, wait_in_sync};
use crate::cluster::harness::Cluster;
use crate::tools::{cli, interpreter, run};
use crate::util::{Conn, Value, ok, wait_for};
use redis::Commands;
use redis::cluster::ClusterClient;
use redis::cluster_read_routing::RandomReplicaStrategy;
use std::process::Command;

#[track_caller]
fn assert_has(conn: &mut Conn, request: &str, part: &str) {
    let text = conn.cmd(request).text();
    assert!(text.contains(part), "no {part} in {text}");
}

/// Checks how a pair describes itself. Returns the id of its shard.
fn check_pair(cluster: &Cluster, owner: usize, standby: usize) -> Value {
    let [owner, standby] = [owner, standby].map(|node| &cluster.nodes[node].server);
    let [mut master, mut replica] = [owner.conn(), standby.conn()];
    wait_for("both know their roles", || {
        master
            .cmd("INFO replication")
            .text()
            .contains(&format!("port={},state=online", standby.port))
            && replica.cmd("INFO replication").text().contains("master_link_status:up")
    });
    assert_eq!(
        master.cmd("ROLE").items()[2].items()[0].items()[1].text(),
        standby.port.to_string()
    );
    let role = replica.cmd("ROLE");
    assert_eq!(
        [0, 1, 3].map(|at| role.items()[at].text()),
        ["slave", owner.host.as_str(), "connected"]
    );
    assert_eq!(role.items()[2].int(), i64::from(owner.port));
    let ids = [&mut master, &mut replica].map(|conn| conn.cmd("CLUSTER MYID").text());
    for (at, conn) in [&mut master, &mut replica].into_iter().enumerate() {
        let role = ["master", "replica"][at];
        assert_eq!(conn.cmd("HELLO").field("role").unwrap().text(), role);
        let nodes = conn.cmd("CLUSTER SHARDS").items()[0].field("nodes").unwrap();
        let fields =
            ["id", "role", "health"].map(|name| nodes.items()[at].field(name).unwrap().text());
        assert_eq!(fields, [ids[at].as_str(), role, "online"]);
        assert_eq!(conn.cmd("CLUSTER SLOTS").items()[0].items()[2 + at].items()[2].text(), ids[at]);
        assert_has(conn, "CLUSTER NODES", &format!("slave {} 0 0", ids[0]));
        assert_has(conn, "CLUSTER INFO", "cluster_known_nodes:2\r\ncluster_size:1\r");
        assert!(
            conn.cmd(&format!("CLUSTER REPLICAS {}", ids[0])).items()[0]
                .text()
                .starts_with(&ids[1])
        );
        assert_has(conn, &format!("CLUSTER REPLICAS {}", ids[1]), "not a master");
    }
    let moved = Value::Error(format!("MOVED 12182 {}", owner.addr));
    assert_eq!(master.cmd("SET foo bar"), ok());
    assert_eq!(master.cmd("WAIT 1 0").int(), 1);
    assert_eq!([replica.cmd("GET foo"), replica.cmd("READONLY")], [moved.clone(), ok()]);
    assert_eq!(replica.cmd("GET foo").text(), "bar");
    assert_eq!(replica.cmd("SET foo other"), moved);
    assert_eq!([replica.cmd("READWRITE"), replica.cmd("GET foo")], [ok(), moved]);
    assert_has(&mut replica, "WAIT 1 0", "cannot be used with replica");
    assert_eq!(cli(standby, &["-c", "get", "foo"]).trim(), "bar");
    assert!(cli(standby, &["--cluster", "check", &standby.addr]).contains("1 additional replica"));
    let shard = master.cmd("CLUSTER MYSHARDID");
    assert_eq!(replica.cmd("CLUSTER MYSHARDID"), shard);
    shard
}

#[test]
fn roles_and_clients_follow_a_takeover() {
    let mut cluster = start(1);
    let shard = check_pair(&cluster, 0, 1);
    let owner = &cluster.nodes[0].server;
    let client = ClusterClient::builder([format!("redis://{}", owner.addr)]);
    let client = client.read_routing_strategy(RandomReplicaStrategy).build().unwrap();
    let mut client = client.get_connection().unwrap();
    assert_eq!(client.get::<_, String>("foo").unwrap(), "bar");
    let mut conn = cluster.conn();
    assert_eq!(conn.cmd("SET kept 1"), ok());

    let mut python = Command::new(interpreter());
    python.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/python/takeover.py"));
    run(python.arg(&owner.addr).arg(owner.pid().to_string()), b"").ok();
    assert_eq!(client.get::<_, String>("foo").unwrap(), "bar");
    assert_eq!(conn.cmd("WAIT 1 50").int(), 0);

    cluster.nodes[0].restart();
    assert_eq!(conn.cmd("WAIT 1 0").int(), 1, "a takeover loses nothing");
    // The blocking client of redis-rs asks for the slots again only after MOVED.
    wait_for("redis-rs follows", || client.set::<_, _, ()>("foo", "new").is_ok());
    assert_eq!(client.get::<_, String>("foo").unwrap(), "new");
    assert_eq!(check_pair(&cluster, 1, 0), shard);
    let master = conn.cmd("SENTINEL GET-MASTER-ADDR-BY-NAME mymaster");
    assert_eq!(master.items()[1].text(), cluster.authority().server.port.to_string());
}

#[test]
fn wait_counts_no_standby_that_lacks_the_writes() {
    let mut cluster = Cluster::start(2);
    let keys = cluster.owned_keys("key", 1);
    let standby = add_standby(&mut cluster, &[]);
    let owner = wait_in_sync(&cluster, 1)[0].0;
    let (mut conn, set) = (cluster.conn(), format!("SET {} new", keys[1 - owner][0]));
    assert_eq!([conn.cmd(&set), conn.cmd("WAIT 1 50")], [ok(), Value::Int(0)]);

    cluster.nodes[1 - owner].server.kill();
    wait_for("all slots have a standby", || cluster.conn().cmd("WAIT 0 0").int() == 1);
    for _ in 0..2 {
        assert_eq!(conn.cmd("WAIT 1 0").int(), 0, "the write is lost");
    }
    conn.send_raw(format!("{set}\r\nWAIT 1 0\r\nWAIT 2 500\r\nWAITAOF 0 1 10\r\n").as_bytes());
    assert_eq!([conn.read(), conn.read(), conn.read()], [ok(), Value::Int(1), Value::Int(1)]);
    assert_eq!(conn.read().items(), [Value::Int(0), Value::Int(0)]);

    let direct = cluster.nodes[owner].server.conn();
    let mut both = [direct, conn];
    cluster.nodes[standby].server.freeze();
    for conn in &mut both {
        conn.send_raw(format!("{set}\r\nWAIT 1 100\r\n").as_bytes());
    }
    for conn in &mut both {
        assert_eq!([conn.read(), conn.read()], [ok(), Value::Int(0)]);
    }
    cluster.nodes[standby].server.thaw();
    for conn in &mut both {
        assert_eq!(conn.cmd("WAIT 1 0").int(), 1);
    }
}
