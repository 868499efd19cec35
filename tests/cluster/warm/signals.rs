//! Members get SIGTERM in any order, and start in any order.

use super::{Cluster, KEYS, Member, add_with, check, check_counter, count, file, set_all};
use super::{start, write_on};
use crate::cluster::harness::{Home, wait_settled};
use crate::cluster::standbys::{self, logs};
use crate::util::{Server, free_addr, ok, wait_for};
use std::time::{Duration, Instant};

/// Far less than a handover to a node that has ended would take.
const PROMPT: Duration = Duration::from_secs(10);

/// Returns the members with these places: the coordinators come first.
fn members<'a>(cluster: &'a mut Cluster, places: &[usize]) -> Vec<&'a mut Member> {
    let mut all: Vec<_> =
        cluster.coordinators.iter_mut().chain(&mut cluster.nodes).map(Some).collect();
    places.iter().map(|&place| all[place].take().unwrap()).collect()
}

/// Stops each group together, and the next one when it has ended. Then starts all in random order.
#[track_caller]
fn reboot(cluster: &mut Cluster, groups: &[&[usize]], random: &mut fastrand::Rng) {
    println!("{groups:?}");
    for group in groups {
        let mut stopped = members(cluster, group);
        stopped.iter().for_each(|member| member.server.signal("TERM"));
        let is_well =
            stopped.iter_mut().all(|member| member.server.wait_exit_within(PROMPT).success());
        assert!(is_well, "{}", logs(cluster));
    }
    let mut all = groups.concat();
    random.shuffle(&mut all);
    members(cluster, &all).into_iter().for_each(Member::restart);
}

/// Reboots a cluster under writes in several ways.
fn reboot_in_any_order(mut cluster: Cluster, pairs: usize) {
    let mut random = fastrand::Rng::with_seed(63);
    let (voters, count) =
        (cluster.coordinators.len(), cluster.coordinators.len() + cluster.nodes.len());
    let all: Vec<usize> = (0..count).collect();
    let (coordinators, nodes) = all.split_at(voters);
    let mut singly: Vec<&[usize]> = all.chunks(1).collect();
    random.shuffle(&mut singly);
    for groups in [&[nodes, coordinators][..], &[&all], &[coordinators, nodes], &singly] {
        let writer = write_on(cluster.conn());
        reboot(&mut cluster, groups, &mut random);
        cluster.wait_settled(2);
        check(&mut cluster.conn());
        check_counter(&mut cluster.conn(), writer.join().unwrap());
        cluster.wait_settled_with_standbys(2, pairs);
    }
}

#[test]
fn one_coordinator_and_two_nodes() {
    reboot_in_any_order(start(2, 0), 0);
}

#[test]
fn three_voters_and_two_pairs() {
    let mut cluster = start(2, 2);
    (0..2).for_each(|_| add_with(&mut cluster, &["--standby"]));
    cluster.wait_settled_with_standbys(2, 2);
    reboot_in_any_order(cluster, 2);
}

#[test]
fn the_snapshot_of_a_standby_stands_in_for_a_lost_one() {
    let mut cluster = start(1, 0);
    add_with(&mut cluster, &["--standby"]);
    cluster.wait_settled_with_standbys(1, 1);
    cluster.coordinators[0].server.kill();
    cluster.nodes[0].server.kill();
    assert!(cluster.nodes[1].server.terminate().success());
    super::restart_with(&mut cluster, 1);
    check(&mut cluster.conn());
}

#[test]
fn a_standby_that_stops_keeps_its_copy_for_an_owner_that_has_just_failed() {
    for stops_all in [false, true] {
        let mut cluster = start(1, 0);
        add_with(&mut cluster, &["--standby"]);
        cluster.wait_settled_with_standbys(1, 1);
        cluster.nodes[0].server.freeze();
        cluster.nodes[1].server.signal("TERM");
        if stops_all {
            assert!(cluster.coordinators[0].server.terminate().success());
            cluster.coordinators[0].restart();
        }
        assert!(cluster.nodes[1].server.wait_exit().success());
        cluster.nodes[0].server.kill();
        cluster.nodes[1].restart();
        cluster.wait_settled(1);
        check(&mut cluster.conn());
    }
}

#[test]
fn a_node_without_a_directory_fails_if_the_others_save() {
    let mut cluster = start(1, 0);
    cluster.add_node();
    cluster.wait_settled(2);
    // Otherwise, one might hand all its keys to the other.
    cluster.coordinators[0].server.freeze();
    cluster.nodes.iter().for_each(|node| node.server.signal("TERM"));
    cluster.nodes[1].wait_logged(&["leaving the cluster"]);
    cluster.coordinators[0].server.thaw();
    let codes = [0, 1].map(|node| cluster.nodes[node].server.wait_exit().code());
    assert_eq!(codes, [Some(0), Some(1)], "{}", logs(&cluster));
}

#[test]
fn a_copy_of_a_snapshot_that_was_loaded_brings_nothing_back() {
    let mut cluster = start(1, 0);
    assert_eq!(cluster.conn().cmd("CONFIG SET recovery exact"), ok());
    let path = file(&cluster, 0, "final.snapshot");
    assert!(cluster.nodes[0].server.terminate().success());
    let copy = std::fs::read(&path).unwrap();
    cluster.nodes[0].restart();
    cluster.wait_settled(1);
    set_all(&mut cluster.conn(), "new");
    cluster.nodes[0].server.kill();
    std::fs::write(&path, copy).unwrap();
    cluster.nodes[0].restart();
    cluster.nodes[0].wait_logged(&["not loaded", "has served its slots since"]);
    cluster.authority().wait_logged(&["WARN", "restarted without its keys", "slots=16384"]);
    cluster.wait_settled(1);
    assert_eq!(count(&mut cluster.conn(), "old"), 0);
}

#[test]
fn a_node_that_cannot_save_goes_on_and_then_says_what_is_lost() {
    let mut cluster = start(1, 0);
    std::fs::rename(file(&cluster, 0, ""), cluster.home.path("away")).unwrap();
    cluster.nodes[0].server.signal("TERM");
    cluster.nodes[0].wait_logged(&["ERROR", "the node goes on"]);
    cluster.wait_settled(1);
    check(&mut cluster.conn());
    let node = &mut cluster.nodes[0].server;
    wait_for("it ends", || {
        node.signal("TERM");
        !node.alive()
    });
    assert_eq!(node.wait_exit().code(), Some(1));
    assert!(node.last_words().contains("there is no final snapshot"), "{}", node.stderr());
}

#[test]
fn without_directories_a_stop_of_all_is_prompt_and_the_logs_tell_the_loss() {
    for order in ["nodes first", "together", "coordinator first"] {
        let mut cluster = standbys::start(2);
        cluster.store_small_keys(1000);
        if order == "coordinator first" {
            assert!(cluster.coordinators[0].server.terminate().success());
        }
        let began = Instant::now();
        cluster.nodes.iter().for_each(|node| node.server.signal("TERM"));
        if order == "together" {
            cluster.coordinators[0].server.signal("TERM");
        }
        cluster.nodes.iter_mut().for_each(|node| _ = node.server.wait_exit_within(PROMPT));
        assert!(began.elapsed() < PROMPT, "{order}\n{}", logs(&cluster));
        let tells = |node: &&Member| {
            ["keys are gone", "keys were lost"]
                .iter()
                .any(|it| node.server.last_words().contains(it))
        };
        assert!(cluster.nodes.iter().filter(tells).count() > 0, "{order}\n{}", logs(&cluster));
    }
}

#[test]
fn up_that_others_have_joined_stops_like_any_member() {
    let (home, control) = (Home::new(), free_addr());
    let (key, dir, port) = (home.key(), home.path("up"), crate::util::free_ports(8).to_string());
    let start_up = || {
        let mut args = vec!["up", "--port", &port, "--nodes", "1", "--cluster-addr", &control];
        args.extend(["--cluster-key-file", &key, "--snapshot-dir", &dir, "--maxmemory", "100mb"]);
        Server::spawn(&args)
    };
    let mut up = start_up();
    let mut node = home.node(&[&control], &["--snapshot-dir", &home.path("node")]);
    for is_together in [false, true] {
        wait_settled(&up, 2);
        set_all(&mut up.conn(), "old");
        if is_together {
            node.server.signal("TERM");
        }
        assert!(up.terminate().success(), "{}", up.stderr());
        if is_together {
            assert!(node.server.wait_exit().success(), "{}", node.server.stderr());
            node.restart();
        }
        assert!(node.server.alive() && up.last_words().contains("wait for its return"));
        up = start_up();
        wait_settled(&up, 2);
        assert_eq!(count(&mut up.conn(), "old"), KEYS);
        assert_eq!(up.conn().cmd("FLUSHALL"), ok());
    }
}
