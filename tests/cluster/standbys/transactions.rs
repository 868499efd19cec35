//! A standby takes over at each step of a commit, whose coordinator is the test.

use super::{add_standby, standby_of, wait_in_sync};
use crate::cluster::atomic::recovery::{Coordinator, PATIENT_MS, check, key_sets};
use crate::cluster::harness::Cluster;
use crate::util::{Value, ok, wait_for};

fn protect(cluster: &mut Cluster) {
    (0..2).for_each(|_| _ = add_standby(cluster, &[]));
    wait_in_sync(cluster, 2);
}

/// Leaves transactions at each step, from before the standbys and after, and lets nodes fail with their coordinator.
fn interrupt(fail: impl FnOnce(&mut Cluster)) -> Cluster {
    let steps: [(usize, &[usize]); 5] = [(1, &[]), (2, &[]), (2, &[0]), (2, &[1]), (2, &[0, 1])];
    let mut cluster = Cluster::start(2);
    let (sets, mut coordinator) =
        (key_sets::<10>(&cluster), Coordinator::new(&cluster, PATIENT_MS));
    let all = sets.iter().zip(steps.into_iter().cycle());
    for (at, (keys, (prepared, committed))) in all.clone().enumerate() {
        if at == steps.len() {
            protect(&mut cluster);
        }
        coordinator.write(keys, prepared, committed);
    }
    wait_in_sync(&cluster, 2);
    fail(&mut cluster);
    drop(coordinator);
    all.for_each(|(keys, (_, committed))| check(&cluster, keys, !committed.is_empty()));
    cluster
}

#[test]
fn a_restarted_owner_does_not_answer_for_its_standby() {
    interrupt(|cluster| {
        cluster.nodes[0].server.kill();
        cluster.nodes[0].restart();
    });
}

#[test]
fn all_parties_are_replaced_at_once() {
    let cluster = interrupt(|cluster| {
        cluster.nodes[0].server.freeze();
        cluster.nodes[1].server.kill();
    });
    // Its prepared parts do not keep it from becoming a standby.
    cluster.nodes[0].server.thaw();
    assert_eq!(wait_in_sync(&cluster, 1)[0].1, 0);
}

#[test]
fn a_part_keeps_the_values_that_it_has_read() {
    let mut cluster = Cluster::start(2);
    let [expiring, evicted, other] = key_sets(&cluster);
    let (mut conn, mut coordinator) = (cluster.conn(), Coordinator::new(&cluster, PATIENT_MS));
    assert_eq!(conn.cmd("CONFIG SET maxmemory 16mb maxmemory-policy volatile-ttl"), ok());
    protect(&mut cluster);
    // Returns whether the key has not expired before.
    let mut persist = |keys: &[String], ttl_ms: u64| {
        assert_eq!(cluster.conn().cmd(&format!("SET {0} {0} PX {ttl_ms}", keys[0])), ok());
        let id = coordinator.write(keys, 0, &[]);
        let reply =
            coordinator.say(0, id, &[b"RUN", b"\0\x02\0", b"", b"PERSIST", keys[0].as_bytes()]);
        (0..2).for_each(|node| assert_eq!(coordinator.prepare(node, id), ok()));
        coordinator.commit(1, id);
        reply.items() == [Value::Int(1)]
    };
    assert!(persist(&evicted, 600_000));
    let (mut owner, mut count) = (cluster.nodes[0].server.conn(), 0);
    wait_for("the key is evicted", || {
        count += 1;
        owner.cmd(&format!("SET {{{}}}{count} x EX 9000", other[0]));
        owner.cmd(&format!("SETRANGE {{{}}}{count} 500000 x", other[0]));
        owner.cmd(&format!("KEYS {}", evicted[0])).items().is_empty()
    });
    let fillers: String = (1..=count).map(|at| format!(" {{{}}}{at}", other[0])).collect();
    conn.cmd(&format!("DEL{fillers}"));
    // A takeover takes longer.
    let is_in_time = persist(&expiring, 800);
    standby_of(&cluster, 0);
    let was_refilled = cluster.nodes[0].server.stderr().contains("the standby is dropped");
    cluster.nodes[0].server.freeze();
    check(&cluster, &other, false);
    check(&cluster, &expiring[usize::from(!is_in_time)..], true);
    // A standby that was filled after the eviction cannot know the value.
    check(&cluster, &evicted[usize::from(was_refilled)..], true);
}

#[test]
fn a_standby_knows_which_blocked_requests_were_served() {
    let mut cluster = Cluster::start(1);
    let mut coordinator = Coordinator::new(&cluster, PATIENT_MS);
    for id in [1, 2] {
        assert_eq!(coordinator.say(0, id, &[b"BLOCK", b"\0\x02\0", b"BLPOP", b"q", b"0"]), ok());
    }
    add_standby(&mut cluster, &[]);
    standby_of(&cluster, 0);
    assert_eq!(cluster.conn().cmd("RPUSH q v").int(), 1);
    standby_of(&cluster, 0);
    cluster.nodes.remove(0).server.kill();
    wait_for("the takeover", || cluster.conn().cmd("LLEN q") == Value::Int(0));
    let mut coordinator = Coordinator::new(&cluster, PATIENT_MS);
    let outcomes = [1, 2].map(|id| coordinator.say(0, id, &[b"CANCEL"]).text());
    assert_eq!(outcomes, ["*2\r\n$1\r\nq\r\n$1\r\nv\r\n", ""]);
}
