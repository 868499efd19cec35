//! Rules of `colocate`.

use crate::cluster::harness::{AGREE, Cluster, cluster_status};
use crate::cluster::metadata::{done, is_error, parameter, refused, served};
use crate::util::{Conn, Server, Value, larder, ok, wait_for};

const KEYS: i64 = 40;

fn fill(server: &Server, prefix: &str) {
    let pairs: String = (0..KEYS).map(|number| format!(" {prefix}{number} 1")).collect();
    done(server, &[&format!("MSET{pairs}")]);
}

fn on_all(server: &Server, command: &str, prefix: &str) -> i64 {
    let keys: String = (0..KEYS).map(|number| format!(" {prefix}{number}")).collect();
    served(server, &[&format!("{command}{keys}")]).int()
}

/// Returns how many nodes have keys with a prefix.
fn holders(nodes: &[String], prefix: &str) -> usize {
    let keys = |node: &String| Conn::tcp(node).cmd(&format!("KEYS {prefix}*"));
    nodes.iter().map(keys).filter(|keys| !keys.items().is_empty()).count()
}

fn set_when_unused(server: &Server, rules: &str) {
    let request = format!("CONFIG SET colocate \"{rules}\"");
    wait_for("the rules change", AGREE, || served(server, &[&request]) == ok());
}

#[test]
fn keys_stay_reachable_when_up_restarts_with_other_flags() {
    let dir = tempfile::tempdir().unwrap();
    let start = |flags: &[&str]| {
        Server::up(&[&["--snapshot-dir", dir.path().to_str().unwrap()], flags].concat())
    };
    let mut up = start(&["--colocate", "q:", "--colocate", "größe:"]);
    for prefix in ["q:", "plain:"] {
        fill(&up, prefix);
    }
    assert_eq!(["q:", "plain:"].map(|prefix| holders(&up.nodes, prefix)), [1, 3]);
    let slot = |key: &str| Conn::tcp(&up.nodes[0]).cmd(&format!("CLUSTER KEYSLOT {key}")).int();
    assert_eq!(["q:1", "q:{tag}"].map(slot), [slot("{q:}"); 2]);
    for flags in [&[][..], &["--colocate", "plain:"]] {
        assert!(up.terminate().success());
        up = start(flags);
        assert_eq!(parameter(&up, "colocate"), "größe: q:");
        assert_eq!(["q:", "plain:"].map(|prefix| on_all(&up, "EXISTS", prefix)), [KEYS; 2]);
    }
    wait_for("it warns", AGREE, || up.stderr().contains("--colocate has no effect"));
    assert!(up.terminate().success());
    let up = start(&["--colocate", "q: new:"]);
    assert_eq!(parameter(&up, "colocate"), "new: q:");
    assert_eq!(on_all(&up, "EXISTS", "q:"), KEYS);
}

#[test]
fn rules_change_only_while_their_prefix_is_unused() {
    let mut cluster = Cluster::start_with(2, 1);
    let (authority, follower) = (&cluster.authority().server, &cluster.coordinators[1].server);
    done(authority, &["SELECT 3", "SET q:old 1"]);
    refused(follower, &["CONFIG SET colocate q:"], "there are such keys");
    assert_eq!(served(authority, &["SELECT 3", "DEL q:old"]).int(), 1);
    for request in ["SUBSCRIBE q:news", "WATCH q:1", "PING\r\nBLPOP q:1 0"] {
        let mut client = follower.conn();
        client.send_raw(format!("{request}\r\n").as_bytes());
        client.read();
        refused(authority, &["CONFIG SET colocate q:"], "clients use, watch or wait");
    }
    set_when_unused(follower, "q:");
    fill(follower, "q:");
    let nodes: Vec<_> = cluster.nodes.iter().map(|node| node.server.addr.clone()).collect();
    assert_eq!(holders(&nodes, "q:"), 1);
    let mut subscriber = follower.conn();
    subscriber.cmd("SUBSCRIBE q:news");
    assert_eq!(served(authority, &["PUBLISH q:news hello"]).int(), 1);
    drop(subscriber);
    refused(follower, &["LARDER UNSET colocate"], "there are such keys");
    assert!(cluster_status(&follower.addr).1.contains("colocate: q:"));

    cluster.add_node();
    cluster.wait_settled(3);
    let authority = &cluster.authority().server;
    assert_eq!(on_all(authority, "DEL", "q:"), KEYS);
    set_when_unused(authority, "");
    fill(authority, "q:");
    assert_eq!(holders(&nodes, "q:"), 2);
}

#[test]
fn a_write_during_a_change_is_never_lost() {
    let up = Server::up(&[]);
    let (mut operator, mut writer) = (up.conn(), up.conn());
    for round in 0..8 {
        let (rules, prefix) = (parameter(&up, "colocate"), format!("p{round}:"));
        operator.send(&format!("CONFIG SET colocate \"{rules} {prefix}\""));
        // The writes meet another step of the change in each round.
        for _ in 0..round * round * 10 {
            writer.cmd("INCR other");
        }
        fill(&up, &prefix);
        let nodes = if operator.read() == ok() { 1 } else { 3 };
        assert_eq!((on_all(&up, "EXISTS", &prefix), holders(&up.nodes, &prefix)), (KEYS, nodes));
    }
}

#[test]
fn a_node_that_has_missed_a_change_returns_without_its_old_keys() {
    let cluster = Cluster::start(2);
    let (authority, node) = (&cluster.authority().server, &cluster.nodes[1].server);
    let key = cluster.owned_keys("q:", 1)[1][0].clone();
    done(authority, &["FLUSHALL", &format!("SET {key} old")]);
    node.freeze();
    set_when_unused(authority, "q:");
    node.thaw();
    cluster.wait_settled(2);
    assert!(served(authority, &["KEYS *"]).items().is_empty());
    fill(authority, "q:");
    assert_eq!(on_all(authority, "EXISTS", "q:"), KEYS);
}

#[test]
fn mistakes_are_explained() {
    let up = Server::up(&["--nodes", "1"]);
    let long = "x".repeat(129);
    for (rules, words) in [
        ("q:*", "no pattern"),
        ("{q}", "braces"),
        ("a:,b:", "by spaces"),
        ("a: a:b:", "begins with another"),
        (long.as_str(), "128 bytes"),
    ] {
        refused(&up, &[&format!("CONFIG SET colocate \"{rules}\"")], words);
    }
    let reply: Value = Conn::tcp(&up.nodes[0]).cmd("CONFIG SET colocate q:");
    assert!(is_error(&reply, "at a coordinator"), "{reply:?}");
    let reply = super::exec(&mut up.conn(), "CONFIG SET colocate q:");
    assert!(is_error(&reply.items()[0], "outside MULTI"), "{reply:?}");
    assert_eq!(parameter(&up, "colocate"), "");
    let fixed = larder(&["up", "--port", "0", "--fixed", "--colocate", "q:"]).output().unwrap();
    assert_eq!(fixed.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&fixed.stderr).contains("needs a cluster"));
}
