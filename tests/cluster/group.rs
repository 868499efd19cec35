//! A group of three coordinators that vote: any one of them may be killed, frozen, restarted or lose its directory.

use super::harness::{Cluster, Member, cluster_command, cluster_status};
use super::load::Stop;
use crate::tools::failed;
use crate::util::{Conn, EVENTUALLY, Server, Value, backend, wait_for};
use serde_json::Value as Json;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// Maximum time without service of slots when the leader fails, or the voters change.
const GAP: Duration = Duration::from_secs(3);

/// Returns the voters that this coordinator knows: the address of each, and whether it is the leader.
fn voters(coordinator: &Member) -> Vec<(String, bool)> {
    voters_in(&coordinator.overview())
}

/// Returns the same for a reply to `LARDER CLUSTER`.
pub fn voters_in(overview: &Json) -> Vec<(String, bool)> {
    let voters = overview["status"]["group"]["voters"].as_array().cloned().unwrap_or_default();
    let is_voter = |voter: &&Json| voter["is_voter"] == true && voter["is_up"] == true;
    let voter =
        |voter: &Json| (voter["address"].as_str().unwrap().to_owned(), voter["is_leader"] == true);
    voters.iter().filter(is_voter).map(voter).collect()
}

/// Returns whether a coordinator knows this number of voters, all of which are up.
pub fn knows_voters(coordinator: &Member, count: usize) -> bool {
    voters(coordinator).len() == count
}

/// Waits until all coordinators but `except` agree on this number of voters. Returns which one leads.
#[track_caller]
pub fn wait_voters(cluster: &Cluster, count: usize, except: Option<usize>) -> usize {
    let others = || {
        let all = cluster.coordinators.iter().enumerate();
        all.filter(move |(number, _)| Some(*number) != except).map(|(_, one)| one)
    };
    let mut shown = Vec::new();
    wait_for("all coordinators know the voters", || {
        let known: Vec<_> = others().map(voters).collect();
        if std::mem::replace(&mut shown, known.clone()) != known {
            println!("the voters according to each coordinator: {known:?}");
        }
        // A status may be half a second old, and name a leader that has stopped since.
        let runs = |addr: &str| cluster.coordinators.iter().any(|one| one.server.addr == addr);
        let leaders = known[0].iter().filter(|(addr, leads)| *leads && runs(addr)).count();
        known[0].len() == count && leaders == 1 && known.iter().all(|other| *other == known[0])
    });
    let voters = others().next().map(voters).unwrap();
    let (leader, _) = voters.into_iter().find(|(_, leads)| *leads).unwrap();
    cluster.coordinators.iter().position(|one| one.server.addr == leader).unwrap()
}

/// Starts three coordinators that vote, and nodes with keys.
fn start(nodes: usize) -> (Cluster, Vec<String>, usize) {
    let cluster = Cluster::start_with(nodes, 2);
    let leader = wait_voters(&cluster, 3, None);
    let keys = cluster.owned_keys("key", 20).concat();
    (cluster, keys, leader)
}

/// Reads keys through a coordinator continuously, and records the longest time without service. No key may be missing.
/// Once it is stopped, it goes on until all keys are served.
struct Watch(JoinHandle<Duration>, Stop);

impl Watch {
    fn start(addr: &str, keys: &[String]) -> Watch {
        let (addr, keys) = (addr.to_owned(), keys.to_vec());
        let stop = Stop::default();
        let flag = stop.flag();
        let thread = std::thread::spawn(move || {
            let (mut conn, mut longest, mut last) =
                (Conn::tcp(&addr), Duration::ZERO, Instant::now());
            loop {
                let (is_last, mut is_served) = (flag.load(Ordering::Relaxed), true);
                for key in &keys {
                    match conn.cmd(&format!("GET {key}")) {
                        Value::Error(_) => is_served = false,
                        reply => assert_eq!(reply.text(), *key, "a key is lost"),
                    }
                }
                if is_served {
                    longest = longest.max(last.elapsed());
                    last = Instant::now();
                    if is_last {
                        return longest;
                    }
                }
                assert!(last.elapsed() < EVENTUALLY, "the keys are not served again");
                std::thread::sleep(Duration::from_millis(1));
            }
        });
        Watch(thread, stop)
    }

    fn stop(self) -> Duration {
        drop(self.1);
        self.0.join().unwrap()
    }
}

#[test]
fn three_coordinators_decide_together_and_two_do_not() {
    let mut cluster = Cluster::start_with(1, 1);
    let addr = cluster.authority().server.addr.clone();
    wait_for("people are told that a third one is missing", || {
        cluster_status(&addr).1.contains("third coordinator")
    });
    let keys = cluster.owned_keys("key", 20).concat();
    let watch = Watch::start(&addr, &keys);
    let join = cluster.authority().control.clone();
    let third = cluster.home.coordinator(&[&join], &[]);
    cluster.coordinators.push(third);
    wait_voters(&cluster, 3, None);
    watch.stop();
    let table = Path::new(&cluster.authority().data).join("table.json");
    assert!(std::fs::read_to_string(table).unwrap().contains("superseded"));
    let page = cluster_status(&addr).1;
    assert!(page.contains("3 voters, led by"), "{page}");
    let page = cluster_command(&["voters", &addr]);
    assert!(page.contains("leader") && page.matches("voter").count() >= 3, "{page}");
    // A node that joins gets its share of the slots, by a decision of the group.
    cluster.add_node();
    cluster.wait_settled(2);
    // A fourth coordinator does not become a voter.
    cluster.coordinators.push(cluster.home.coordinator(&[&join], &[]));
    cluster.wait_settled(2);
    wait_voters(&cluster, 3, None);
}

#[test]
fn voters_that_are_shut_down_are_replaced_until_one_is_left() {
    let (mut cluster, keys, leader) = start(2);
    let join = cluster.authority().control.clone();
    let fourth = cluster.home.coordinator(&[&join], &[]);
    fourth.wait_settled(2);
    let addr = fourth.server.addr.clone();
    let watch = Watch::start(&addr, &keys);
    cluster.coordinators.push(fourth);
    assert!(cluster.coordinators.remove(leader).server.terminate().success());
    wait_for("the fourth one votes", || {
        let knows = |one: &Member| voters(one).iter().any(|(voter, _)| *voter == addr);
        cluster.coordinators.iter().all(knows)
    });
    wait_voters(&cluster, 3, None);
    for voters in [2, 1] {
        assert!(cluster.coordinators.remove(0).server.terminate().success());
        wait_voters(&cluster, voters, None);
    }
    cluster.wait_settled(2);
    watch.stop();
}

#[test]
fn killing_the_leader_costs_no_key() {
    let (mut cluster, keys, leader) = start(3);
    let other = (leader + 1) % 3;
    let watch = Watch::start(&cluster.coordinators[other].server.addr, &keys);
    cluster.coordinators[leader].server.kill();
    let next = wait_for_leader(&cluster, leader);
    // The last leases of the old leader end meanwhile.
    std::thread::sleep(Duration::from_secs(2));
    watch.stop();
    assert_ne!(next, leader);
    let mut conn = cluster.coordinators[next].server.conn();
    for key in &keys {
        assert_eq!(conn.cmd(&format!("GET {key}")).text(), *key);
    }
    // The new leader moves slots.
    let join = cluster.coordinators[next].control.clone();
    cluster.nodes.push(cluster.home.node(&[&join], &[]));
    cluster.coordinators[next].wait_settled(4);
    cluster.coordinators[leader].restart();
    cluster.wait_settled(4);
}

/// Waits until a coordinator other than `last` is the leader, and returns it.
#[track_caller]
fn wait_for_leader(cluster: &Cluster, last: usize) -> usize {
    let mut found = None;
    let old = cluster.coordinators[last].server.addr.clone();
    let others = || cluster.coordinators.iter().enumerate().filter(|(number, _)| *number != last);
    wait_for("another one leads", || {
        found = others().find_map(|(number, one)| {
            let leads =
                |(addr, leads): &(String, bool)| *leads && *addr == one.server.addr && *addr != old;
            voters(one).iter().any(leads).then_some(number)
        });
        found.is_some()
    });
    found.unwrap()
}

#[test]
fn freezing_the_leader_costs_no_key() {
    let (cluster, keys, leader) = start(3);
    let other = (leader + 1) % 3;
    let watch = Watch::start(&cluster.coordinators[other].server.addr, &keys);
    cluster.coordinators[leader].server.freeze();
    wait_for_leader(&cluster, leader);
    std::thread::sleep(Duration::from_secs(4));
    cluster.coordinators[leader].server.thaw();
    cluster.wait_settled(3);
    watch.stop();
    let mut conn = cluster.coordinators[leader].server.conn();
    for key in &keys {
        assert_eq!(conn.cmd(&format!("GET {key}")).text(), *key);
    }
}

#[test]
fn a_leader_that_fails_interrupts_service_only_briefly() {
    let (mut cluster, keys, _) = start(1);
    for is_killed in [true, false] {
        let at = wait_voters(&cluster, 3, None);
        let watch = Watch::start(&cluster.coordinators[(at + 1) % 3].server.addr, &keys);
        let leader = &mut cluster.coordinators[at];
        if is_killed {
            leader.server.kill()
        } else {
            leader.server.freeze()
        }
        // The last leases of the old leader would hide an outage for 1.5 s.
        std::thread::sleep(GAP + Duration::from_secs(2));
        if is_killed {
            leader.restart()
        } else {
            leader.server.thaw()
        }
        cluster.wait_settled(1);
        let gap = watch.stop();
        assert!(gap < GAP, "not served for {gap:?}, killed: {is_killed}");
    }
}

#[test]
fn changes_of_voters_interrupt_service_only_briefly() {
    let mut cluster = Cluster::start_with(1, 1);
    let keys = cluster.owned_keys("key", 20).concat();
    let watch = Watch::start(&cluster.coordinators[1].server.addr, &keys);
    let third = cluster.home.coordinator(&[&cluster.authority().control], &[]);
    let addr = third.server.addr.clone();
    cluster.coordinators.push(third);
    wait_voters(&cluster, 3, None);
    cluster_command(&["voters", "promote", &addr, &addr]);
    wait_voters(&cluster, 3, None);
    assert!(cluster.coordinators[2].server.terminate().success());
    cluster.coordinators[2].restart();
    wait_voters(&cluster, 3, None);
    cluster.coordinators[0].server.kill();
    cluster.coordinators[0].restart_without_data();
    wait_voters(&cluster, 3, None);
    for at in [2, 0] {
        assert!(cluster.coordinators.remove(at).server.terminate().success());
        wait_voters(&cluster, cluster.coordinators.len(), None);
    }
    let gap = watch.stop();
    assert!(gap < GAP, "not served for {gap:?}");
}

#[test]
fn all_are_restarted_in_turn() {
    let (mut cluster, keys, _) = start(2);
    for number in 0..3 {
        let other = (number + 1) % 3;
        let watch = Watch::start(&cluster.coordinators[other].server.addr, &keys);
        assert!(cluster.coordinators[number].server.terminate().success());
        cluster.coordinators[number].restart();
        wait_voters(&cluster, 3, None);
        watch.stop();
    }
    cluster.wait_settled(2);
}

#[test]
fn one_that_lost_its_directory_is_another_voter() {
    let (mut cluster, keys, _) = start(2);
    // The first coordinator was started without --join. Even so, it finds the others, and decides nothing on its own.
    for lost in [0, 2] {
        let other = (lost + 1) % 3;
        let watch = Watch::start(&cluster.coordinators[other].server.addr, &keys);
        cluster.coordinators[lost].server.kill();
        let before = cluster.coordinators[lost].id.clone();
        cluster.coordinators[lost].restart_without_data();
        assert_ne!(cluster.coordinators[lost].id, before);
        wait_voters(&cluster, 3, None);
        watch.stop();
    }
    cluster.wait_settled(2);
}

fn copy(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap().map(Result::unwrap) {
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy(&entry.path(), &target);
        } else {
            std::fs::copy(entry.path(), target).unwrap();
        }
    }
}

#[test]
fn one_with_an_older_directory_is_another_voter() {
    let (mut cluster, keys, leader) = start(2);
    let old = (leader + 1) % 3;
    let data = cluster.coordinators[old].data.clone();
    let backup = cluster.home.path("backup");
    copy(Path::new(&data), Path::new(&backup));
    cluster.add_node();
    cluster.wait_settled(3);
    cluster.coordinators[old].server.kill();
    std::fs::remove_dir_all(&data).unwrap();
    copy(Path::new(&backup), Path::new(&data));
    cluster.coordinators[old].restart();
    cluster.coordinators[old].wait_logged(&["ERROR", "older copy"]);
    wait_voters(&cluster, 3, None);
    let mut conn = cluster.coordinators[old].server.conn();
    wait_for("it serves", || keys.iter().all(|key| !failed(&conn.cmd(&format!("GET {key}")))));
}

#[test]
fn people_can_choose_the_leader_and_replace_a_voter() {
    let (mut cluster, keys, leader) = start(1);
    let next = (leader + 1) % 3;
    let addr = cluster.coordinators[next].server.addr.clone();
    let watch = Watch::start(&addr, &keys);
    cluster_command(&["voters", "promote", &addr, &addr]);
    let members = cluster.coordinators[next].overview()["status"]["members"].to_string();
    assert!(members.contains(r#""is_authority":true"#), "done before it decides: {members}");
    assert_eq!(wait_voters(&cluster, 3, None), next);
    watch.stop();
    // One coordinator is lost permanently. An operator replaces it with a new one.
    let gone = (leader + 2) % 3;
    cluster.coordinators[gone].server.kill();
    let gone_addr = cluster.coordinators[gone].server.addr.clone();
    let join = cluster.coordinators[next].control.clone();
    cluster.coordinators.push(cluster.home.coordinator(&[&join], &[]));
    wait_for("people are told what to do", || {
        cluster_status(&addr).1.contains(&format!("{gone_addr} is down"))
    });
    cluster_command(&["voters", "remove", &gone_addr, &addr]);
    assert_eq!(wait_voters(&cluster, 3, Some(gone)), next);
}

/// Previously, such requests were accepted, and took effect when a voter was down.
#[test]
fn voters_that_cannot_be_added_are_refused() {
    let (cluster, _, leader) = start(1);
    let (leader, key) = (&cluster.coordinators[leader], cluster.home.key());
    let fourth = cluster.home.coordinator(&[&leader.control], &[]);
    let listen = ["coordinator", "127.0.0.1:0", "--cluster-addr", "127.0.0.1:0"];
    let join = ["--cluster-key-file", &key, "--join", &leader.control];
    let without_data = Server::spawn(&[listen, join].concat());
    let (fourth, fifth) = (&fourth.server.addr, &without_data.addr);
    wait_for("both are members", || {
        let members = leader.overview()["status"]["members"].to_string();
        members.contains(fourth) && members.contains(fifth)
    });
    for (other, reason) in [(fourth, "name two coordinators"), (fifth, "has no --data-dir")] {
        let refused = leader.server.conn().cmd(&format!("LARDER VOTERS ADD {fourth},{other}"));
        assert!(refused.text().contains(reason), "{refused:?}");
    }
}

#[test]
fn a_removed_voter_stays_away_until_it_is_added_again() {
    let (mut cluster, _, leader) = start(1);
    let removed = cluster.coordinators[(leader + 1) % 3].server.addr.clone();
    let addr = cluster.coordinators[(leader + 2) % 3].server.addr.clone();
    cluster_command(&["voters", "remove", &removed, &addr]);
    assert_eq!(wait_voters(&cluster, 1, None), leader);
    // The next leader has not been asked to remove anyone.
    assert!(cluster.coordinators[leader].server.terminate().success());
    cluster.coordinators[leader].restart();
    wait_voters(&cluster, 1, None);
    wait_for("people are told how to have three again", || {
        let overview = cluster.coordinators[(leader + 2) % 3].overview();
        let advice = overview["status"]["group"]["advice"].as_str().unwrap_or_default();
        advice.contains(&format!("voters add {removed}"))
    });
    assert!(cluster.coordinators.iter().all(|one| knows_voters(one, 1)));
    cluster_command(&["voters", "add", &removed, &addr]);
    wait_voters(&cluster, 3, None);
}

/// Previously, it removed itself again when it led the next time.
#[test]
fn a_removed_leader_can_be_added_and_lead_again() {
    let (cluster, _, leader) = start(1);
    let removed = cluster.coordinators[leader].server.addr.clone();
    let addr = cluster.coordinators[(leader + 1) % 3].server.addr.clone();
    cluster_command(&["voters", "remove", &removed, &addr]);
    wait_voters(&cluster, 1, None);
    cluster_command(&["voters", "add", &removed, &addr]);
    wait_voters(&cluster, 3, None);
    cluster_command(&["voters", "promote", &removed, &addr]);
    for _ in 0..2 {
        assert_eq!(wait_voters(&cluster, 3, None), leader);
        std::thread::sleep(Duration::from_millis(500));
    }
}

#[test]
fn a_frozen_follower_does_not_depose_the_leader() {
    let (cluster, _, leader) = start(1);
    let term = || cluster.coordinators[leader].overview()["status"]["group"]["term"].clone();
    let before = term();
    let frozen = &cluster.coordinators[(leader + 1) % 3].server;
    frozen.freeze();
    std::thread::sleep(Duration::from_secs(3));
    frozen.thaw();
    // This is longer than an election takes.
    std::thread::sleep(Duration::from_millis(1500));
    assert_eq!((wait_voters(&cluster, 3, None), term()), (leader, before));
}

#[test]
fn one_with_the_directory_of_another_group_never_votes_and_says_so() {
    let (mut cluster, _, leader) = start(1);
    let stranger = &mut cluster.coordinators[(leader + 1) % 3];
    stranger.server.kill();
    let passport = Path::new(&stranger.data).join("group/voter.json");
    let mut voter: Json = serde_json::from_slice(&std::fs::read(&passport).unwrap()).unwrap();
    voter["group"] = Json::from(voter["group"].as_u64().unwrap() ^ 1);
    std::fs::write(&passport, voter.to_string()).unwrap();
    stranger.restart();
    stranger.wait_logged(&["ERROR", "another group of coordinators"]);
    let addr = stranger.server.addr.clone();
    // It still serves its own clients.
    assert_eq!(stranger.server.conn().cmd("SET k v"), Value::Simple("OK".into()));
    let leader = cluster.coordinators[leader].server.addr.clone();
    let page = cluster_status(&leader).1;
    assert!(page.contains(&format!("The coordinator at {addr} never votes")), "{page}");
}

/// Names in Kubernetes are often longer than half a line.
#[test]
fn addresses_of_voters_are_whole_in_a_pipe() {
    let long = format!("larder-coordinator-0.{}.svc.cluster.local:6379", "x".repeat(40));
    let id = "ab".repeat(20);
    let voter = serde_json::json!({
        "member": id, "address": long, "is_leader": true, "is_voter": true, "is_up": true, "lag": 0,
    });
    let status = serde_json::json!({
        "age_ms": 0, "epoch": 7, "members": [], "releasing": 0, "unowned": 0, "joining": 0, "starts_in_ms": 0,
        "refused": null, "group": {"term": 1, "voters": [voter], "advice": ""},
    });
    let overview = serde_json::json!({
        "id": id, "is_coordinator": true, "service": {}, "epoch": 7, "nodes": [], "down": [], "has_lease": null,
        "status": status,
    });
    let reply = format!("${}\r\n{overview}\r\n", overview.to_string().len());
    let addr = backend(move |_| reply.clone());
    let page = cluster_command(&["voters", &addr]);
    let row: Vec<&str> = page.lines().last().unwrap().split_whitespace().collect();
    assert_eq!(row, ["abababab", long.as_str(), "leader", "up", "0"], "{page}");
}

#[test]
fn no_key_is_lost_while_the_whole_group_is_away() {
    let mut cluster = Cluster::start_with(2, 2);
    let keys = cluster.owned_keys("key", 20);
    cluster.coordinators.iter_mut().for_each(|coordinator| coordinator.server.kill());
    let mut direct = cluster.nodes[0].server.conn();
    wait_for("the lease ends", || direct.cmd(&format!("GET {}", keys[0][0])).text() != keys[0][0]);
    cluster.coordinators.iter_mut().for_each(Member::restart);
    cluster.wait_settled(2);
    assert_eq!(cluster.conn().cmd("DBSIZE"), Value::Int(2000));
}
