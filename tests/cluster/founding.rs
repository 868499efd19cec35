//! Coordinators with the same `--join` found one cluster, and never a second one.

use super::harness::{Cluster, Home, Member, cluster_status};
use super::metadata::ask;
use super::screens::{METRICS, page, wait_code};
use crate::tools::failed;
use crate::util::{free_addr, wait_for};
use std::time::Duration;

const KEYS: usize = 500;
/// Longer than anything that a coordinator waits for before it decides.
const SILENCE: Duration = Duration::from_secs(5);

/// Returns the addresses of three coordinators, that of the founder first.
fn addresses() -> [String; 3] {
    let mut all = [0; 3].map(|_| free_addr());
    all.sort();
    all
}

/// Starts three machines, the first with these flags.
fn start(flags: &[&str]) -> Cluster {
    let (home, all) = (Home::new(), addresses());
    let join = all.each_ref().map(String::as_str);
    let nodes = (0..3).map(|_| home.node(&join, &[])).collect();
    let flags = [&[flags, &METRICS].concat()[..], &[], &[]];
    let coordinators = (0..3).map(|at| home.coordinator_at(join[at], &join, flags[at])).collect();
    let cluster = Cluster { coordinators, nodes, home };
    cluster.wait_settled(3);
    cluster.store_small_keys(KEYS);
    cluster
}

/// Replaces the disk of the first machine, and starts it while the others are silent. Calls `meanwhile` then.
fn replace_first(cluster: &mut Cluster, meanwhile: impl FnOnce(&Cluster)) {
    assert!(cluster.nodes[0].server.terminate().success());
    cluster.coordinators[0].server.kill();
    let others = |cluster: &Cluster, signal| {
        let all = cluster.coordinators[1..].iter().chain(&cluster.nodes[1..]);
        all.for_each(|member| member.server.signal(signal));
    };
    others(cluster, "STOP");
    cluster.coordinators[0].restart_without_data();
    cluster.nodes[0].restart_without_data();
    meanwhile(cluster);
    others(cluster, "CONT");
}

#[test]
fn nothing_is_founded_before_all_agree() {
    let (home, all) = (Home::new(), addresses());
    let join = all.each_ref().map(String::as_str);
    let node = home.node(&join, &[]);
    let [second, first] = [1, 0].map(|at| home.coordinator_at(join[at], &join, &[]));
    let other_list = home.coordinator_at(join[2], &[join[0], join[2]], &[]);
    let why = format!("waits for the coordinators at {}:", join[2]);
    wait_for("the status says why", || {
        cluster_status(&first.server.addr).1.replace('\n', " ").contains(&why)
    });
    std::thread::sleep(SILENCE);
    assert!([&first, &second, &other_list].iter().all(|one| one.overview()["epoch"] == 0));
    drop(other_list);
    let third = home.coordinator_at(join[2], &[join[2], join[1], join[0]], &[]);
    let cluster = Cluster { coordinators: vec![first, second, third], nodes: vec![node], home };
    cluster.wait_settled(1);
}

#[test]
fn a_founder_with_a_new_disk_waits_for_the_others() {
    let mut cluster = start(&[]);
    replace_first(&mut cluster, |cluster| {
        std::thread::sleep(SILENCE);
        assert!(failed(&cluster.conn().cmd("SET small:1 other")));
        assert_eq!(page(cluster.authority(), "/healthz").status, 503);
    });
    cluster.wait_settled(3);
    cluster.assert_small_keys(KEYS);
}

#[test]
fn nodes_join_a_cluster_that_was_founded_anew() {
    let mut cluster = start(&[]);
    let join = cluster.coordinators.iter().map(|one| one.control.as_str()).collect::<Vec<_>>();
    let retired = cluster.home.coordinator(&join, &[]);
    let remembered = format!("{}/coordinators.json", cluster.nodes[0].data);
    wait_for("a node remembers it", || {
        std::fs::read_to_string(&remembered).is_ok_and(|text| text.contains(&retired.control))
    });
    cluster.nodes.iter_mut().chain(&mut cluster.coordinators).for_each(|one| one.server.kill());
    drop(retired);
    cluster.coordinators.iter_mut().for_each(Member::restart_without_data);
    cluster.nodes.iter_mut().for_each(Member::restart);
    cluster.wait_settled(3);
}

#[test]
fn a_second_cluster_by_authority_stops_serving_on_contact() {
    let mut cluster = start(&["--authority"]);
    cluster.authority().wait_logged(&["WARN", "with --authority"]);
    replace_first(&mut cluster, |cluster| cluster.authority().wait_settled(1));
    for is_restarted in [false, true] {
        let second = cluster.authority();
        second.wait_logged(&["ERROR", "has founded a second cluster", "Leave those running"]);
        wait_for("it serves nothing", || failed(&cluster.conn().cmd("GET small:1")));
        wait_for("nor does its node", || {
            // If the node's lease ends between a request and the reply, the node closes the connection.
            ask(&cluster.nodes[0].server, &["GET small:1"]).is_some_and(|reply| failed(&reply))
        });
        assert_eq!(page(second, "/healthz").status, 503);
        assert!(wait_code(second, 3).contains("second cluster"));
        assert_eq!(cluster.coordinators[0].server.terminate().code(), Some(1));
        if !is_restarted {
            cluster.coordinators[0].restart();
        }
    }
    cluster.coordinators.remove(0);
    cluster.wait_settled(2);
    cluster.assert_small_keys(KEYS);
    for healthy in &cluster.coordinators {
        let said = cluster_status(&healthy.server.addr).1 + &healthy.server.stderr();
        assert!(!said.contains("stop all"), "{said}");
    }
}
