//! Rules of `colocate`.

pub mod automatic;
mod failures;
mod load;

use crate::cluster::harness::{Cluster, cluster_status};
use crate::cluster::metadata::{done, is_error, parameter, refused, served};
use crate::cluster::standbys::contents::{WRITES, contents};
use crate::cluster::standbys::{self, wait_in_sync};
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

#[track_caller]
pub fn set_rules(server: &Server, rules: &str) {
    done(server, &[&format!("CONFIG SET colocate \"{rules}\"")]);
}

fn addresses(cluster: &Cluster) -> Vec<String> {
    cluster.nodes.iter().map(|node| node.server.addr.clone()).collect()
}

/// Stores strings with a prefix, each with its number.
fn store(conn: &mut Conn, prefix: &str, count: usize) {
    for first in (0..count).step_by(500) {
        let pairs: String =
            (first..count.min(first + 500)).map(|at| format!(" {prefix}{at} {at}")).collect();
        assert_eq!(conn.cmd(&format!("MSET{pairs}")), ok());
    }
}

#[track_caller]
fn assert_stored(server: &Server, prefix: &str, count: usize) {
    for first in (0..count).step_by(500) {
        let numbers = first..count.min(first + 500);
        let keys: String = numbers.clone().map(|at| format!(" {prefix}{at}")).collect();
        let values = served(server, &[&format!("MGET{keys}")]);
        for (value, at) in values.items().iter().zip(numbers) {
            assert_eq!(*value, Value::Bulk(at.to_string().into()), "{prefix}{at}");
        }
    }
}

#[test]
fn keys_move_when_up_restarts_with_other_flags() {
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
    for (flags, rules, spread) in [
        (&[][..], "größe: q:", [1, 3]),
        (&["--colocate", "plain:"], "plain:", [3, 1]),
        (&[], "plain:", [3, 1]),
    ] {
        assert!(up.terminate().success());
        up = start(flags);
        wait_for(rules, || parameter(&up, "colocate") == rules);
        assert_eq!(["q:", "plain:"].map(|prefix| on_all(&up, "EXISTS", prefix)), [KEYS; 2]);
        assert_eq!(["q:", "plain:"].map(|prefix| holders(&up.nodes, prefix)), spread);
    }
}

#[test]
fn keys_of_all_kinds_move_and_standbys_follow() {
    let mut cluster = standbys::start(2);
    let (mut conn, mut random) = (cluster.conn(), fastrand::Rng::with_seed(1));
    let elements: String = (0..100_000).map(|number| format!(" {number}")).collect();
    conn.args(&format!("RPUSH huge{elements}").split(' ').map(str::as_bytes).collect::<Vec<_>>());
    for rules in ["h l s t x z", "h1 l p x", "", "g hu lo"] {
        for write in WRITES.split(';').cycle().take(300) {
            let digit = |letter| if letter == '#' { random.digit(4) } else { letter };
            conn.cmd(&write.chars().map(digit).collect::<String>());
        }
        let (before, count) = (contents(&mut conn), conn.cmd("DBSIZE"));
        set_rules(&cluster.authority().server, rules);
        assert!(contents(&mut conn) == before, "{rules}");
        assert_eq!(conn.cmd("DBSIZE"), count);
    }
    assert!(cluster_status(&cluster.authority().server.addr).1.contains("colocate: g hu lo"));
    let before = contents(&mut conn);
    for (owner, _) in wait_in_sync(&cluster, 2) {
        cluster.nodes[owner].server.kill();
    }
    served(&cluster.authority().server, &["KEYS *"]);
    assert!(contents(&mut conn) == before);
}

#[test]
fn a_moved_key_leaves_nothing_behind() {
    let up = Server::up(&[]);
    let mut conn = up.conn();
    for rules in ["q:", "", "q:1", "q:"] {
        fill(&up, "q:");
        set_rules(&up, rules);
        assert_eq!(on_all(&up, "DEL", "q:"), KEYS);
        set_rules(&up, "q:2");
        assert_eq!((on_all(&up, "EXISTS", "q:"), conn.cmd("DBSIZE").int()), (0, 0));
    }
    // The entries of a flushed database stay in the index for a while.
    store(&mut conn, "q:", 20_000);
    done(&up, &["SELECT 1", "SET q:kept 1", "SELECT 0", "FLUSHDB ASYNC", "SWAPDB 0 1"]);
    set_rules(&up, "q:");
    assert_eq!(conn.cmd("KEYS *").items(), [Value::Bulk("q:kept".into())]);
}

#[test]
fn a_walk_of_the_journal_misses_no_key_that_is_rehashed() {
    let up = Server::up(&["--nodes", "1", "--enable-debug-command", "yes"]);
    let mut conn = up.conn();
    for rules in ["a: b: c: d:", "a: e: f:", ""] {
        ["a:", "b:", "c:", "d:", "e:", "f:"]
            .iter()
            .for_each(|prefix| store(&mut conn, prefix, 2000));
        assert_eq!(conn.cmd("DEBUG MIRROR 300"), ok());
        set_rules(&up, rules);
        ["a:", "b:", "c:", "e:"]
            .iter()
            .for_each(|prefix| assert_eq!(on_all(&up, "DEL", prefix), KEYS));
        assert_eq!(conn.cmd("DEBUG MIRROR 0"), ok(), "{rules}");
    }
}

#[test]
fn a_scan_misses_no_key() {
    let up = Server::up(&[]);
    let (mut conn, mut found) = (up.conn(), std::collections::BTreeSet::new());
    store(&mut conn, "q:", 3000);
    let (mut cursor, mut changes) = ("0".to_owned(), vec!["", "q:", "q:1 q:2"]);
    for call in 1.. {
        let reply = conn.cmd(&format!("SCAN {cursor} COUNT 100"));
        found.extend(reply.items()[1].items().iter().map(Value::text));
        cursor = reply.items()[0].text();
        assert!(cursor.parse::<u64>().unwrap() < 1 << 53 && call < 1000);
        if cursor == "0" {
            break;
        }
        if call % 15 == 0 {
            changes.pop().inspect(|rules| set_rules(&up, rules));
        }
    }
    assert_eq!((found.len(), changes.len()), (3000, 0));
}

#[test]
fn watches_break_and_caches_are_invalidated_but_waits_go_on() {
    let cluster = Cluster::start_with(3, 1);
    let (authority, follower) = (&cluster.authority().server, &cluster.coordinators[1].server);
    for rules in ["q:", ""] {
        let [mut watcher, mut cache, mut subscriber] = [(); 3].map(|()| follower.conn3());
        assert_eq!([watcher.cmd("WATCH q:w"), cache.cmd("CLIENT TRACKING ON")], [ok(), ok()]);
        cache.cmd("GET q:c");
        let block = |number| {
            subscriber.cmd(&format!("SUBSCRIBE q:{number}"));
            let mut conn = follower.conn();
            conn.send(&format!("BLPOP q:{number} 0"));
            conn
        };
        let blocked: Vec<_> = (0..8).map(block).collect();
        wait_for("all wait", || {
            served(follower, &["INFO clients"]).text().contains("blocked_clients:8")
        });
        set_rules(authority, rules);
        assert_eq!(super::exec(&mut watcher, "SET q:w 1"), Value::Null);
        assert_eq!(cache.read().items()[0].text(), "invalidate");
        for (number, mut conn) in blocked.into_iter().enumerate() {
            assert_eq!(served(authority, &[&format!("PUBLISH q:{number} hello")]).int(), 1);
            assert_eq!(subscriber.read().items()[1].text(), format!("q:{number}"));
            served(authority, &[&format!("RPUSH q:{number} job")]);
            assert_eq!(conn.read().items()[1].text(), "job");
        }
        fill(follower, "q:");
        assert_eq!(holders(&addresses(&cluster), "q:"), if rules.is_empty() { 3 } else { 1 });
        assert_eq!(on_all(authority, "DEL", "q:"), KEYS);
    }
}

#[test]
fn keys_that_do_not_fit_or_are_being_exported_stay() {
    let cluster = Cluster::start(3);
    let (authority, mut conn) = (&cluster.authority().server, cluster.conn());
    done(authority, &["CONFIG SET maxmemory 16mb"]);
    cluster.wait_settled(3);
    // An export would compress other values, and end before its client reads.
    let value: Vec<u8> = std::iter::repeat_with(|| fastrand::u8(..)).take(50_000).collect();
    for number in 0..600 {
        assert_eq!(conn.args(&[b"SET", format!("q:{number}").as_bytes(), &value]), ok());
    }
    for policy in ["noeviction", "allkeys-lru"] {
        done(authority, &[&format!("CONFIG SET maxmemory-policy {policy}")]);
        refused(authority, &["CONFIG SET colocate q:"], "do not fit on the node at");
    }
    let mut export = cluster.conn();
    export.send("LARDER EXPORT");
    wait_for("the export runs", || conn.cmd("CLIENT LIST").text().contains("cmd=larder|export"));
    let reply = conn.cmd("CONFIG SET colocate q:1");
    assert!(is_error(&reply, "TRYAGAIN") && is_error(&reply, "an export"), "{reply:?}");
    export.abort();
    set_rules(authority, "q:1");
    assert_eq!(conn.cmd("DBSIZE").int(), 600);
}

#[test]
fn only_a_full_cache_evicts_for_a_rule() {
    let up = Server::up(&["--maxmemory", "16mb", "--maxmemory-policy", "allkeys-lru"]);
    let mut conn = up.conn();
    let mut put = |prefix: &str, count: usize| {
        (0..count).for_each(|at| _ = conn.cmd(&format!("SETRANGE {prefix}{at} 9999 x")));
    };
    // The prefix alone would fit on a node, but not beside the others.
    put("q:", 1200);
    put("other:", 1500);
    refused(&up, &["CONFIG SET colocate q:"], "do not fit on the node at");
    assert_eq!(served(&up, &["DBSIZE"]).int(), 2700);
    put("more:", 8000);
    put("hot:", 500);
    set_rules(&up, "hot:");
    assert_eq!(served(&up, &["KEYS hot:*"]).items().len(), 500);
}

#[test]
fn a_node_that_has_missed_a_change_returns_without_its_old_keys() {
    let cluster = Cluster::start(2);
    let (authority, node) = (&cluster.authority().server, &cluster.nodes[1].server);
    let key = cluster.owned_keys("q:", 1)[1][0].clone();
    done(authority, &["FLUSHALL", &format!("SET {key} old")]);
    node.freeze();
    set_rules(authority, "q:");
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
