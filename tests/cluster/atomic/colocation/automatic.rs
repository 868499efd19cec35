//! `colocate-auto`. A request for keys at a node would end its rules, so these tests ask only coordinators.

use super::*;
use crate::util::{free_ports, http};
use serde_json::Value as Json;

fn section(server: &Server) -> Json {
    let text = served(server, &["LARDER STATS JSON transactions"]).text();
    serde_json::from_str::<Json>(&text).unwrap()["transactions"].take()
}

pub fn automatic(server: &Server) -> Vec<String> {
    let rules = section(server)["automatic"].take();
    let prefix = |rule: &Json| rule["prefix"].as_str().unwrap().to_owned();
    let mut prefixes: Vec<_> = rules.as_array().unwrap().iter().map(prefix).collect();
    prefixes.sort();
    prefixes
}

/// Counts up some keys of each prefix in a transaction. Returns the count.
fn work(conn: &mut Conn, prefixes: &[&str]) -> i64 {
    let once = |prefix: &&str| {
        let commands: Vec<_> =
            (0..12).map(|at| format!("INCR {}", prefix.replace('#', &at.to_string()))).collect();
        let replies = super::super::exec(conn, &commands.join(";"));
        assert!(replies.items().iter().all(|reply| *reply == replies.items()[0]), "{replies:?}");
        replies.items()[0].int()
    };
    prefixes.iter().map(once).min().unwrap()
}

/// Works until there are these automatic rules.
#[track_caller]
fn work_until(server: &Server, keys: &[&str], rules: &[&str]) {
    let mut conn = server.conn();
    let first = work(&mut conn, keys);
    let mut rounds = 0;
    wait_for(&format!("the rules {rules:?}"), || {
        for _ in 0..10 {
            rounds += 1;
            assert_eq!(work(&mut conn, keys), first + rounds);
        }
        automatic(server) == rules
    });
}

#[test]
fn queues_get_their_own_rules_which_are_shown_and_kept() {
    let (dir, metrics) = (tempfile::tempdir().unwrap(), format!("127.0.0.1:{}", free_ports(4)));
    let start =
        || Server::up(&["--snapshot-dir", dir.path().to_str().unwrap(), "--metrics", &metrics]);
    let (mut up, queues, rules) = (start(), ["bull:a:#", "bull:b:#"], ["bull:a:", "bull:b:"]);
    done(&up, &["SET bull:a:{tag} 1"]);
    work_until(&up, &[queues[0], queues[1], "tagged:{#}"], &rules);
    let text = String::from_utf8(larder(&["stats", &up.addr]).output().unwrap().stdout).unwrap();
    assert!(text.contains("colocate-auto keeps bull:a: on one node, as"), "{text}");
    wait_for("the page has them", || {
        http::get(&metrics, "/page/live.json").body.contains("crossed_per_s")
    });
    assert_eq!([parameter(&up, "colocate"), parameter(&up, "colocate-auto")], ["", "yes"]);
    let count = work(&mut up.conn(), &queues);
    assert!(up.terminate().success());
    up = start();
    assert_eq!(served(&up, &["EXISTS bull:a:{tag} bull:a:0"]).int(), 2);
    assert_eq!(work(&mut up.conn(), &queues), count + 1);
    assert_eq!(
        (automatic(&up), &section(&up)["committed"]),
        (rules.map(String::from).into(), &0.into())
    );
    done(&up, &["ACL SETUSER app on >secret ~app:* +@all"]);
    assert!(
        !served(&up, &["AUTH app secret", "LARDER STATS JSON transactions"])
            .text()
            .contains("bull")
    );

    set_rules(&up, "bull:a");
    assert_eq!(automatic(&up), ["bull:b:"]);
    done(&up, &["CONFIG SET colocate-auto no"]);
    work_until(&up, &queues, &[]);
    assert!(up.stderr().contains("replaces an automatic rule"));
    let status = larder(&["cluster", "status", &up.addr]).output().unwrap().stdout;
    assert!(String::from_utf8(status).unwrap().contains("colocate-auto: no"));
    assert_eq!(served(&up, &["GET bull:a:{tag}"]).text(), "1");
}

/// Workers like those of Sidekiq wait for several queues, but each pop changes only one node.
#[test]
fn pops_from_queues_on_several_nodes_get_a_rule() {
    let up = Server::up(&[]);
    let keys = |prefix: &str| Vec::from_iter((0..12).map(|at| format!("{prefix}{at}"))).join(" ");
    let (mut producer, mut worker, mut job) = (up.conn(), up.conn(), 0);
    wait_for("the rules", || {
        for _ in 0..10 {
            job += 1;
            // The list gets its job after the request, and the sorted set before.
            worker.send(&format!("BRPOP {} 0", keys("list:")));
            assert_eq!(producer.cmd(&format!("LPUSH list:{} {job}", job % 12)).int(), 1);
            assert_eq!(worker.read().items()[1].text(), job.to_string());
            assert_eq!(producer.cmd(&format!("ZADD sorted:{} 1 {job}", job % 12)).int(), 1);
            let popped = worker.cmd(&format!("BZPOPMIN {} 0", keys("sorted:")));
            assert_eq!(popped.items()[1].text(), job.to_string());
        }
        automatic(&up) == ["list:", "sorted:"]
    });
    assert_eq!(served(&up, &["DBSIZE"]).int(), 0);
}

#[test]
fn a_large_prefix_is_not_gathered_and_one_that_grows_is_spread() {
    let cluster = Cluster::start(3);
    let (authority, mut conn) = (&cluster.authority().server, cluster.conn());
    let mut grow = |prefix: &str, mb: usize| {
        for number in 0..10 * mb {
            assert_eq!(conn.cmd(&format!("SETRANGE {prefix}big{number} 100000 x")).int(), 100_001);
        }
    };
    // Each node has 100 MB.
    grow("cache:", 6);
    work_until(authority, &["cache:#", "q:#"], &["q:"]);
    wait_for("the authority gives up", || {
        (0..10).for_each(|_| _ = work(&mut cluster.conn(), &["cache:#"]));
        authority.stderr().contains("leaves a prefix alone")
    });
    grow("q:", 11);
    work_until(authority, &["cache:#", "q:#"], &[]);
    assert!(authority.stderr().contains("as it has grown"));
    assert_eq!(served(authority, &["DBSIZE"]).int(), 60 + 110 + 24);
    assert_eq!(["cache:", "q:"].map(|prefix| holders(&addresses(&cluster), prefix)), [3, 3]);
}

#[test]
fn a_cluster_aware_client_finds_each_key_where_it_expects_it() {
    for first in ["GET", "SCAN"] {
        let up = Server::up(&[]);
        work_until(&up, &["q:#"], &["q:"]);
        let count = work(&mut up.conn(), &["q:#"]).to_string();
        let mut direct = Conn::tcp(&up.nodes[0]);
        let runs = direct.cmd("CLUSTER SLOTS");
        let node_of = |key: &str| {
            let slot = i64::from(larder::slot::slot_of(key.as_bytes()));
            assert_eq!(direct.cmd(&format!("CLUSTER KEYSLOT {key}")).int(), slot);
            let mut runs = runs.items().iter().map(Value::items);
            let node =
                runs.find(|run| (run[0].int()..=run[1].int()).contains(&slot)).unwrap()[2].items();
            (key.to_owned(), Conn::tcp(&format!("{}:{}", node[0].text(), node[1].int())))
        };
        let keys: Vec<_> = (0..12).map(|at| format!("q:{at}")).collect();
        let places: Vec<_> = keys.iter().map(String::as_str).map(node_of).collect();
        assert_eq!(automatic(&up), ["q:"]);
        for (key, mut node) in places {
            if first == "SCAN" {
                assert_eq!(
                    node.cmd(&format!("SCAN 0 COUNT 1000000 MATCH {key}")).items()[1].items().len(),
                    1
                );
            }
            assert_eq!(node.cmd(&format!("GET {key}")).text(), count);
        }
        // Another prefix would get its rule in this time.
        let (mut conn, began) = (up.conn(), std::time::Instant::now());
        while began.elapsed().as_secs() < 5 && first == "GET" {
            work(&mut conn, &["q:#", "other:#"]);
        }
        assert!(automatic(&up).is_empty());
    }
}

#[test]
fn a_silent_node_does_not_keep_a_direct_client_from_its_keys() {
    let cluster = Cluster::start(3);
    let authority = &cluster.authority().server;
    done(authority, &["CONFIG SET cluster-node-timeout 600000"]);
    work_until(authority, &["q:#"], &["q:"]);
    let count = work(&mut cluster.conn(), &["q:#"]).to_string();
    let has_them = |node: &&Server| node.conn().cmd("INFO keyspace").text().contains("keys=12,");
    let (owner, others): (Vec<_>, Vec<_>) =
        cluster.nodes.iter().map(|node| &node.server).partition(has_them);
    others[0].freeze();
    assert_eq!(owner[0].conn().cmd("GET q:0").text(), count);
    others[0].thaw();
}
