//! The level of `atomicity` in force, and the statistics of transactions.

use super::exec;
use crate::cluster::harness::{Cluster, cluster_status};
use crate::cluster::metadata::{done, parameter, refused, served};
use crate::util::{Server, larder, wait_for};
use serde_json::{Value as Json, json};

#[test]
fn the_file_of_any_coordinator_sets_the_level_of_all_members() {
    let cluster = Cluster::start(1);
    let (authority, node) = (&cluster.authority().server, &cluster.nodes[0].server);
    let file = cluster.home.path("larder.conf");
    std::fs::write(&file, "atomicity TRANSACTIONS\r\ncolocate b:\r\ncolocate a:\r\n").unwrap();
    let mut other = cluster.home.coordinator(&[&cluster.authority().control], &["--config", &file]);
    wait_for("the node has the rules", || parameter(node, "colocate") == "a: b:");
    assert_eq!([authority, node].map(|one| parameter(one, "atomicity")), ["transactions"; 2]);
    assert!(cluster_status(&authority.addr).1.contains("atomicity: transactions"));
    refused(node, &["CONFIG SET atomicity node"], "at a coordinator");

    done(authority, &["CONFIG SET atomicity node"]);
    other.server.kill();
    other.restart();
    wait_for("the safer value of the file", || parameter(node, "atomicity") == "transactions");
    assert_eq!(served(authority, &["LARDER UNSET atomicity"]).int(), 1);
    assert_eq!(parameter(&other.server, "atomicity"), "strict");
}

#[test]
fn a_fixed_list_promises_nothing() {
    let up = Server::up(&["--fixed", "--atomicity", "node"]);
    refused(&up, &["CONFIG SET atomicity transactions"], "needs a cluster");
    refused(&up, &["CONFIG SET colocate q:"], "needs a cluster");
    assert_eq!(parameter(&up, "atomicity"), "node");
}

#[test]
fn stats_name_the_rule_that_ends_transactions_across_nodes() {
    let metrics = format!("127.0.0.1:{}", crate::util::free_ports(4));
    let up = Server::up(&["--colocate", "other:", "--metrics", &metrics]);
    let mut conn = up.conn();
    let commands: Vec<_> = (0..12).map(|number| format!("INCR jobs:mail:{number}")).collect();
    let mut work =
        || (0..25).for_each(|_| assert_eq!(exec(&mut conn, &commands.join(";")).items().len(), 12));
    let section = |login: &str| {
        let text = served(&up, &[login, "LARDER STATS JSON transactions"]).text();
        serde_json::from_str::<Json>(&text).unwrap()["transactions"].take()
    };
    done(&up, &["CONFIG RESETSTAT"]);
    work();
    let all = section("PING");
    assert_eq!(all["worth_a_rule"], json!([{"prefix": "jobs:mail:", "transactions": 25}]));
    assert_eq!(all["parts"].as_array().unwrap().len(), 3);
    assert!(served(&up, &["INFO"]).text().contains("transactions_committed:25\r"));
    let page = crate::util::http::get(&metrics, "/metrics");
    assert_eq!(page.sample("larder_transactions_total{outcome=\"committed\"}"), Some(25.0));
    let text = String::from_utf8(larder(&["stats", &up.addr]).output().unwrap().stdout).unwrap();
    assert!(text.contains("config set colocate 'other: jobs:mail:'\n"), "{text}");
    done(&up, &["ACL SETUSER app on >secret ~app:* +@all"]);
    assert_eq!(section("AUTH app secret")["worth_a_rule"], json!([]));

    done(&up, &["FLUSHALL", "CONFIG SET colocate jobs:mail:", "CONFIG RESETSTAT"]);
    work();
    assert_eq!(section("PING")["committed"], 0);
}
