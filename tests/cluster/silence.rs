//! Slots wait for an owner that is silent.

use super::group::wait_voters;
use super::harness::{Cluster, Member, cluster_status};
use super::screens::{Screens, page, wait_code};
use super::standbys::{self, wait_in_sync};
use crate::util::{Value, larder, ok, wait_for};
use std::time::{Duration, Instant};

const KEYS: usize = 2000;
/// Twice as long as a lease.
const PAUSE: Duration = Duration::from_secs(3);

fn pause<'a>(members: impl IntoIterator<Item = &'a Member> + Clone) {
    members.clone().into_iter().for_each(|member| member.server.freeze());
    std::thread::sleep(PAUSE);
    members.into_iter().for_each(|member| member.server.thaw());
}

#[track_caller]
fn assert_kept(cluster: &Cluster, owners: usize) {
    cluster.wait_settled(owners);
    cluster.assert_small_keys(KEYS);
}

#[test]
fn any_owners_may_pause() {
    let cluster = Cluster::start(3);
    cluster.store_small_keys(KEYS);
    for paused in [1, 3] {
        pause(&cluster.nodes[..paused]);
        assert_kept(&cluster, 3);
    }
}

#[test]
fn an_owner_may_pause_with_its_standby_and_so_may_all() {
    let cluster = standbys::start(2);
    cluster.store_small_keys(KEYS);
    let (owner, standby) = wait_in_sync(&cluster, 2)[0];
    pause([&cluster.nodes[owner], &cluster.nodes[standby]]);
    assert_kept(&cluster, 2);
    wait_in_sync(&cluster, 2);
    pause(&cluster.nodes);
    assert_kept(&cluster, 2);
}

#[test]
fn the_two_machines_without_the_leader_may_pause() {
    let cluster = Cluster::start_with(3, 2);
    let leader = wait_voters(&cluster, 3, None);
    cluster.store_small_keys(KEYS);
    let others = (0..3).filter(|&machine| machine != leader);
    pause(others.flat_map(|at| [&cluster.coordinators[at], &cluster.nodes[at]]));
    assert_kept(&cluster, 3);
}

#[test]
fn only_the_slots_of_a_silent_owner_wait_and_only_for_the_timeout() {
    let cluster = Cluster::start(2);
    cluster.wait_for_silent_nodes(6000);
    let (keys, mut conn) = (cluster.owned_keys("key", 1), cluster.conn());
    let [silent, other] = [0, 1].map(|node| format!("GET {}", keys[node][0]));
    let began = Instant::now();
    cluster.nodes[0].server.freeze();
    wait_for("the slots start empty", || {
        assert_eq!(conn.cmd(&other).text(), keys[1][0]);
        conn.cmd(&silent) == Value::Null
    });
    // Its last heartbeat may have been half a second old.
    assert!(began.elapsed() >= Duration::from_millis(5000), "{:?}", began.elapsed());
    cluster.nodes[0].server.thaw();
    cluster.wait_settled(2);
    assert_eq!(conn.cmd(&silent), Value::Null);
}

#[test]
fn slots_wait_without_limit_if_nobody_could_take_them() {
    let cluster = Cluster::start(2);
    cluster.wait_for_silent_nodes(2000);
    cluster.store_small_keys(KEYS);
    cluster.nodes.iter().for_each(|node| node.server.freeze());
    std::thread::sleep(2 * PAUSE);
    let said = wait_code(cluster.authority(), 3).replace('\n', " ");
    assert!(said.contains("wait without limit"), "{said}");
    cluster.wait_for_silent_nodes(15_000);
    cluster.nodes.iter().for_each(|node| node.server.thaw());
    assert_kept(&cluster, 2);
}

#[test]
fn all_screens_name_the_silent_owner_and_force_ends_the_wait() {
    let screens = Screens::start(2, &[]);
    let (silent, follower) = (&screens.nodes[0].server, &screens.follower);
    assert_eq!(follower.server.conn().cmd("CONFIG SET cluster-node-timeout 900000"), ok());
    silent.freeze();
    let wait = format!("8192 slots wait for the node at {}, which is silent. In 8", silent.addr);
    for coordinator in screens.coordinators() {
        wait_for("the status says so", || {
            let (code, said) = cluster_status(&coordinator.server.addr);
            code == Some(3) && said.replace('\n', " ").contains(&wait)
        });
        wait_for("the page", || page(coordinator, "/page/live.json").body.contains(&wait));
    }
    let leave = |flags: &[&str]| {
        let mut command = larder(&["cluster", "leave", &silent.addr, &follower.server.addr]);
        let output = command.args(flags).output().unwrap();
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };
    assert!(leave(&[]).contains("--force"));
    assert!(leave(&["--force"]).contains("The keys of its 8,192 slots are lost"));
    follower.wait_settled(1);
}
