//! Members fail at each step of a commit. The test is the coordinator, so it can stop between any two steps.

use super::super::harness::{Cluster, Member};
use super::super::{standbys, warm};
use crate::util::{Conn, EVENTUALLY, Value, ok, prove, wait_for};
use larder::cluster::Secret;
use larder::membership::ClusterKey;
use larder::slot::slot_of;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

pub const PATIENT_MS: u64 = 600_000;

/// A coordinator with a link to each node. Dropping it is its death.
pub struct Coordinator {
    pub links: Vec<Conn>,
    pub parties: Vec<u8>,
    pub epoch: String,
}

pub fn unique() -> u64 {
    static NEXT: AtomicU64 = AtomicU64::new(1);
    NEXT.fetch_add(1, Relaxed)
}

impl Coordinator {
    /// It never renews its lease.
    pub fn new(cluster: &Cluster, lease_ms: u64) -> Self {
        let secret = Secret::of(ClusterKey::read(&cluster.home.key()).unwrap().bytes());
        let (name, mut parties) = (format!("{:040}", unique()), Vec::new());
        let open = |node: &Member| {
            let mut link = node.server.conn();
            assert!(prove(&mut link, &name, &node.id, &secret));
            let heard = link.cmd(&format!("LARDER ALIVE {name} 0 {lease_ms}")).int();
            link.cmd(&format!("LARDER ALIVE {name} {heard} {lease_ms}"));
            link.cmd(&format!("LARDER LINK {name} transactions 1"));
            let reply = link.cmd("LARDER TXN 0 OPEN");
            let Value::Bulk(party) = &reply else { panic!("{reply:?}") };
            parties.extend_from_slice(party);
            link
        };
        let links = cluster.nodes.iter().map(open).collect();
        let epoch = cluster.authority().overview()["epoch"].to_string();
        Coordinator { links, parties, epoch }
    }

    pub fn say(&mut self, node: usize, id: u64, words: &[&[u8]]) -> Value {
        let id = id.to_string();
        let head: [&[u8]; 3] = [b"LARDER", b"TXN", id.as_bytes()];
        self.links[node].args(&[&head[..], words].concat())
    }

    fn begin(&mut self, node: usize, id: u64, slots: &[u8], command: &str) {
        let epoch = self.epoch.clone();
        assert_eq!(self.say(node, id, &[b"BEGIN", epoch.as_bytes(), slots]), ok());
        let mut words: Vec<&[u8]> = vec![b"QUEUE", b"\0\x02\0", b""];
        words.extend(command.split(' ').map(str::as_bytes));
        assert_eq!(self.say(node, id, &words), ok());
    }

    pub fn prepare(&mut self, node: usize, id: u64) -> Value {
        let (epoch, parties) = (self.epoch.clone(), self.parties.clone());
        self.say(node, id, &[b"PREPARE", epoch.as_bytes(), &parties, b"1"])
    }

    pub fn commit(&mut self, node: usize, id: u64) -> Value {
        self.say(node, id, &[b"COMMIT", b"1000"])
    }

    /// Appends `!` to a key of each node, but stops when this many have prepared and these have committed.
    pub fn write(&mut self, keys: &[String], prepared: usize, committed: &[usize]) -> u64 {
        let id = unique();
        for (node, key) in keys.iter().enumerate() {
            self.begin(
                node,
                id,
                &slot_of(key.as_bytes()).to_le_bytes(),
                &format!("APPEND {key} !"),
            );
        }
        (0..prepared).for_each(|node| assert_eq!(self.prepare(node, id), ok()));
        committed.iter().for_each(|&node| assert_eq!(self.commit(node, id).items().len(), 1));
        id
    }
}

/// Returns sets with a key of each node, all in different slots.
pub fn key_sets<const N: usize>(cluster: &Cluster) -> [Vec<String>; N] {
    let owned = cluster.owned_keys("t", N);
    std::array::from_fn(|at| owned.iter().map(|keys| keys[at].clone()).collect())
}

/// Waits until keys are unlocked, and checks whether the transaction has changed them, once.
#[track_caller]
pub fn check(cluster: &Cluster, keys: &[String], is_committed: bool) {
    let (mut conn, mut value) = (cluster.conn(), ok());
    for key in keys {
        wait_for("the key is unlocked", || {
            value = conn.cmd(&format!("GET {key}"));
            !matches!(value, Value::Error(_))
        });
        assert_eq!(value.text(), format!("{key}{}", if is_committed { "!" } else { "" }));
    }
}

pub fn is_error(reply: &Value, code: &str) -> bool {
    matches!(reply, Value::Error(text) if text.starts_with(code))
}

#[test]
fn a_coordinator_dies_or_freezes_at_each_step() {
    let cluster = Cluster::start(3);
    let steps: [(usize, &[usize]); 7] =
        [(0, &[]), (1, &[]), (2, &[]), (3, &[]), (3, &[1]), (3, &[0, 2]), (3, &[0, 1, 2])];
    for is_frozen in [false, true] {
        let sets = key_sets::<7>(&cluster);
        let mut frozen = Vec::new();
        for (keys, (prepared, committed)) in sets.iter().zip(steps) {
            let mut coordinator =
                Coordinator::new(&cluster, if is_frozen { 2000 } else { PATIENT_MS });
            coordinator.write(keys, prepared, committed);
            frozen.extend(is_frozen.then_some(coordinator));
        }
        for (keys, (_, committed)) in sets.iter().zip(steps) {
            check(&cluster, keys, !committed.is_empty());
        }
    }
    // It loses one link, and comes too late on the others.
    let [prepared, unprepared] = key_sets(&cluster);
    let mut coordinator = Coordinator::new(&cluster, PATIENT_MS);
    let ids = [coordinator.write(&prepared, 3, &[]), coordinator.write(&unprepared, 1, &[])];
    coordinator.links[0].finish();
    check(&cluster, &[prepared[0].clone(), unprepared[0].clone()], false);
    assert!(is_error(&coordinator.commit(1, ids[0]), "ABORTED"));
    assert!(is_error(&coordinator.prepare(1, ids[1]), "ABORTED"));
    check(&cluster, &[prepared, unprepared].concat(), false);
}

/// The last node fails together with the coordinator. Returns its keys.
fn lose_a_party(cluster: &mut Cluster, fail: impl FnOnce(&mut Member)) -> Vec<String> {
    let steps: [(usize, &[usize]); 5] = [(2, &[]), (3, &[]), (3, &[2]), (3, &[0]), (3, &[0, 2])];
    let sets = key_sets::<5>(cluster);
    let mut coordinator = Coordinator::new(cluster, PATIENT_MS);
    for (keys, (prepared, committed)) in sets.iter().zip(steps) {
        coordinator.write(keys, prepared, committed);
    }
    fail(&mut cluster.nodes[2]);
    drop(coordinator);
    for (keys, (_, committed)) in sets.iter().zip(steps) {
        check(cluster, &keys[..2], committed.contains(&0));
    }
    sets.iter().map(|keys| keys[2].clone()).collect()
}

#[test]
fn a_node_restarts_or_dies_at_each_step() {
    let mut cluster = Cluster::start(3);
    lose_a_party(&mut cluster, |node| {
        node.server.kill();
        node.restart();
    });
    cluster.wait_settled(3);
    lose_a_party(&mut cluster, |node| node.server.kill());
}

#[test]
fn a_frozen_node_returns_without_its_parts() {
    let mut cluster = Cluster::start(3);
    cluster.wait_for_silent_nodes(0);
    let keys = lose_a_party(&mut cluster, |node| node.server.freeze());
    cluster.nodes[2].server.thaw();
    cluster.wait_settled(3);
    assert_eq!(cluster.conn().cmd(&format!("EXISTS {}", keys.join(" "))).int(), 0);
}

/// Leaves a transaction over two nodes at each step. Returns their keys, and whether any node has committed them.
fn leave_in_doubt(cluster: &Cluster) -> (Coordinator, Vec<(Vec<String>, bool)>) {
    let steps: [(usize, &[usize]); 4] = [(1, &[]), (2, &[]), (2, &[0]), (2, &[1])];
    let mut coordinator = Coordinator::new(cluster, PATIENT_MS);
    let begin = |(keys, (prepared, committed)): (Vec<String>, (usize, &[usize]))| {
        coordinator.write(&keys, prepared, committed);
        (keys, !committed.is_empty())
    };
    let sets = key_sets::<4>(cluster).into_iter().zip(steps).map(begin).collect();
    (coordinator, sets)
}

#[test]
fn a_transaction_that_waits_ends_with_its_killed_client() {
    let cluster = Cluster::start(2);
    let [command, queue] = key_sets(&cluster);
    let mut holder = Coordinator::new(&cluster, PATIENT_MS);
    let ids = [&command, &queue].map(|keys| holder.write(keys, 0, &[]));
    let [mut one, mut other] = [(); 2].map(|()| cluster.conn());
    one.send(&format!("RENAME {}", command.join(" ")));
    other.send_all(&["MULTI", &format!("DEL {}", queue.join(" ")), "EXEC"]);
    assert_eq!(one.try_read(Duration::from_millis(300)), None);
    assert!(cluster.conn().cmd("CLIENT KILL TYPE normal").int() >= 2);
    for (id, node) in ids.into_iter().flat_map(|id| [(id, 0), (id, 1)]) {
        assert_eq!(holder.say(node, id, &[b"END"]), ok());
    }
    std::thread::sleep(Duration::from_millis(500));
    check(&cluster, &[command, queue].concat(), false);
}

#[test]
fn a_transaction_that_waits_ends_with_the_lease_and_reads_nothing() {
    let cluster = Cluster::start(1);
    // Otherwise this threshold would end the wait too.
    assert_eq!(cluster.conn().cmd("CONFIG SET busy-reply-threshold 0"), ok());
    let [keys] = key_sets(&cluster);
    let [mut holder, mut waiter] = [(); 2].map(|()| Coordinator::new(&cluster, PATIENT_MS));
    let (holding, waiting) = (holder.write(&keys, 1, &[]), unique());
    let (epoch, slot) = (waiter.epoch.clone(), slot_of(keys[0].as_bytes()).to_le_bytes());
    assert_eq!(waiter.say(0, waiting, &[b"AWAIT", epoch.as_bytes(), &slot]).text(), "WAIT");
    // A blocking pop across nodes asks this about each of its keys.
    let count: [&[u8]; 4] = [b"COUNT", b"\0", b"list", keys[0].as_bytes()];
    let mut reply = waiter.say(0, unique(), &count);
    assert!(is_error(&reply, "ABORTED"), "without a lock: {reply:?}");

    cluster.authority().server.freeze();
    let push = waiter.links[0].try_read(EVENTUALLY).expect("the wait ends");
    assert_eq!(push.items(), [Value::Int(waiting as i64)]);
    cluster.authority().server.thaw();
    wait_for("the node has a lease", || {
        reply = waiter.say(0, waiting, &count);
        !is_error(&reply, "CLUSTERDOWN")
    });
    assert!(is_error(&reply, "ABORTED"), "{reply:?}");
    assert_eq!(holder.commit(0, holding).items().len(), 1);
    check(&cluster, &keys, true);
}

#[test]
fn a_silent_party_is_awaited() {
    let cluster = Cluster::start(2);
    let (coordinator, sets) = leave_in_doubt(&cluster);
    let free = cluster.owned_keys("free", 1).remove(0);
    cluster.nodes[1].server.freeze();
    drop(coordinator);
    std::thread::sleep(Duration::from_secs(3));
    check(&cluster, &free, false);
    cluster.nodes[1].server.thaw();
    sets.iter().for_each(|(keys, is_committed)| check(&cluster, keys, *is_committed));
}

#[test]
fn a_node_that_stops_saves_the_slots_that_a_stopped_party_locks() {
    let mut cluster = warm::start(2, 0);
    let (coordinator, sets) = leave_in_doubt(&cluster);
    cluster.nodes[1].server.freeze();
    drop(coordinator);
    warm::add_with(&mut cluster, &[]);
    assert_eq!(cluster.conn().cmd("CONFIG SET cluster-node-timeout 600000"), ok());
    assert!(cluster.nodes[0].server.terminate().success(), "{}", cluster.nodes[0].server.stderr());
    cluster.nodes[1].server.thaw();
    cluster.nodes[0].restart();
    sets.iter().for_each(|(keys, is_committed)| check(&cluster, keys, *is_committed));
    cluster.wait_settled(3);
    warm::check(&mut cluster.conn());
}

#[test]
fn a_switchover_does_not_wait_for_a_silent_party() {
    let mut cluster = Cluster::start(2);
    cluster.wait_for_silent_nodes(600_000);
    let free = cluster.owned_keys("free", 1);
    let (coordinator, sets) = leave_in_doubt(&cluster);
    standbys::add_standby(&mut cluster, &[]);
    let (owner, _) = standbys::wait_in_sync(&cluster, 1)[0];
    cluster.nodes[1 - owner].server.freeze();
    drop(coordinator);
    let [node, door] = [&cluster.nodes[owner], cluster.authority()].map(|it| &it.server.addr);
    crate::util::larder(&["cluster", "failover", node, door]).output().unwrap();
    check(&cluster, &free[owner], false);
    cluster.nodes[1 - owner].server.thaw();
    sets.iter().for_each(|(keys, is_committed)| check(&cluster, keys, *is_committed));
}

#[test]
fn final_snapshots_have_the_transactions_in_doubt() {
    for is_ordered in [true, false] {
        let mut cluster = warm::start(2, 0);
        let (coordinator, sets) = leave_in_doubt(&cluster);
        if is_ordered {
            warm::stop(&mut cluster);
        } else {
            cluster
                .nodes
                .iter()
                .chain(&cluster.coordinators)
                .for_each(|it| it.server.signal("TERM"));
            warm::wait_ended(&mut cluster);
        }
        drop(coordinator);
        cluster.coordinators.iter_mut().chain(&mut cluster.nodes).for_each(Member::restart);
        sets.iter().for_each(|(keys, is_committed)| check(&cluster, keys, *is_committed));
    }
}

#[test]
fn a_party_that_dies_during_a_forced_stop_costs_the_others_no_key() {
    let mut cluster = warm::start(2, 0);
    let (coordinator, sets) = leave_in_doubt(&cluster);
    let held = cluster.nodes[0].server.conn().cmd("DBSIZE");
    cluster.nodes[1].server.kill();
    warm::stop_fails(&cluster, &["--force"], &["has stopped, but", "are lost"]);
    for member in [&mut cluster.nodes[0], &mut cluster.coordinators[0]] {
        assert!(member.server.wait_exit().success(), "{}", member.server.stderr());
    }
    drop(coordinator);
    cluster.coordinators.iter_mut().chain(&mut cluster.nodes).for_each(Member::restart);
    for (at, (keys, _)) in sets.iter().enumerate() {
        check(&cluster, &keys[..1], at == 2);
    }
    cluster.wait_settled(2);
    assert_eq!(cluster.conn().cmd("DBSIZE"), held);
}

#[test]
fn keys_stay_locked_until_an_authority_answers() {
    let cluster = Cluster::start(2);
    let [committed, aborted] = key_sets(&cluster);
    let mut coordinator = Coordinator::new(&cluster, PATIENT_MS);
    coordinator.write(&committed, 2, &[0]);
    coordinator.write(&aborted, 2, &[]);
    cluster.authority().server.freeze();
    drop(coordinator);
    let reply = cluster.nodes[1].server.conn().cmd(&format!("GET {}", committed[1]));
    // The node's own lease may end first.
    assert!(is_error(&reply, "TRYAGAIN") || is_error(&reply, "CLUSTERDOWN"), "{reply:?}");
    cluster.authority().server.thaw();
    check(&cluster, &committed, true);
    check(&cluster, &aborted, false);
}

/// Waits until a node refuses locks, because a table takes its slots.
fn wait_taken(coordinator: &mut Coordinator, node: usize, key: &str) {
    let (epoch, slot) = (coordinator.epoch.clone(), slot_of(key.as_bytes()).to_le_bytes());
    wait_for("the slot is taken", || {
        let id = unique();
        let reply = coordinator.say(node, id, &[b"BEGIN", epoch.as_bytes(), &slot]);
        coordinator.say(node, id, &[b"END"]);
        is_error(&reply, "ABORTED") || is_error(&reply, "CLUSTERDOWN")
    });
}

#[test]
fn a_leaving_node_waits_for_the_outcome() {
    let mut cluster = Cluster::start(2);
    let [here, there, aborted, open] = key_sets(&cluster);
    let mut coordinator = Coordinator::new(&cluster, PATIENT_MS);
    coordinator.write(&here, 2, &[1]);
    coordinator.write(&there, 2, &[0]);
    coordinator.write(&aborted, 2, &[]);
    let id = coordinator.write(&open, 1, &[]);
    cluster.nodes[1].server.signal("TERM");
    wait_taken(&mut coordinator, 1, &open[1]);
    assert!(is_error(&coordinator.prepare(1, id), "ABORTED"));
    // Longer than a lease, after which the slots of a silent node would be taken.
    std::thread::sleep(Duration::from_secs(2));
    assert!(cluster.nodes[1].server.alive());
    drop(coordinator);
    assert!(cluster.nodes[1].server.wait_exit().success(), "{}", cluster.nodes[1].server.stderr());
    check(&cluster, &[here, there].concat(), true);
    check(&cluster, &[aborted, open].concat(), false);
}

#[test]
fn a_prepared_flush_outlasts_a_stop() {
    let mut cluster = warm::start(2, 0);
    let (mut coordinator, id) = (Coordinator::new(&cluster, PATIENT_MS), unique());
    for node in 0..2 {
        coordinator.begin(node, id, b"*", "FLUSHALL");
        assert_eq!(coordinator.prepare(node, id), ok());
    }
    assert_eq!(coordinator.commit(0, id).items(), [ok()]);
    warm::stop(&mut cluster);
    drop(coordinator);
    warm::restart(&mut cluster);
    assert_eq!(cluster.conn().cmd("DBSIZE").int(), 0);
}

#[test]
fn no_commit_brings_back_what_a_direct_flush_removes() {
    let cluster = Cluster::start(1);
    let [keys] = key_sets(&cluster);
    let mut coordinator = Coordinator::new(&cluster, PATIENT_MS);
    let id = coordinator.write(&keys, 0, &[]);
    let read = coordinator.say(0, id, &[b"RUN", b"\0\x02\0", b"", b"EXISTS", keys[0].as_bytes()]);
    assert_eq!(read.items(), [Value::Int(1)]);
    let mut direct = cluster.nodes[0].server.conn();
    direct.send("FLUSHDB");
    assert_eq!(direct.try_read(Duration::from_millis(100)), None);
    assert_eq!(coordinator.prepare(0, id), ok());
    assert_eq!(coordinator.commit(0, id).items().len(), 1);
    assert_eq!(direct.read(), ok());
    assert_eq!(direct.cmd("DBSIZE").int(), 0);
}
