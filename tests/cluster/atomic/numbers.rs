//! The rules of numbered branches at real nodes. The test is the coordinator, so it can stop between any two steps.

use super::recovery::{Coordinator, PATIENT_MS, check, is_error, key_sets, unique};
use super::{counter, pipeline};
use crate::cluster::harness::Cluster;
use crate::cluster::standbys;
use crate::util::{Conn, Value, ok, request, wait_for};
use std::thread::sleep;
use std::time::Duration;

/// How long a request must stay unanswered to count as waiting.
const QUIET: Duration = Duration::from_millis(150);

impl Coordinator {
    /// Prepares branches with one command each at a node, all at once. Returns the replies.
    fn propose(&mut self, node: usize, branches: &[(u64, &str)]) -> Vec<Value> {
        let encode = |&(id, command): &(u64, &str)| {
            let words = Vec::from_iter(command.split(' ').map(str::as_bytes));
            let (id, packed) = (id.to_string(), [&[0; 4][..], &request(&words)].concat());
            let flags = [0, u8::from(!command.starts_with("GET")), 0];
            let (id, epoch) = (id.as_bytes(), self.epoch.as_bytes());
            request(&[b"LARDER", b"TXN", id, b"PROPOSE", epoch, &self.parties, &flags, &packed])
        };
        let requests = Vec::from_iter(branches.iter().flat_map(encode));
        self.links[node].send_raw(&requests);
        branches.iter().map(|_| self.links[node].read()).collect()
    }

    /// Prepares one command at each node. Returns the id and the number of the batch.
    fn propose_each(&mut self, commands: &[String]) -> (u64, i64) {
        let id = unique();
        let proposals = commands.iter().enumerate();
        let proposals =
            proposals.map(|(node, it)| self.propose(node, &[(id, it)])[0].items()[0].int());
        (id, proposals.max().unwrap())
    }

    fn decide(&mut self, node: usize, (id, number): (u64, i64)) {
        let mut reply = self.say(node, id, &[b"DECIDE", number.to_string().as_bytes(), b"1000"]);
        // The replies of branches that have run are pushed.
        while matches!(reply, Value::Push(_)) {
            reply = self.links[node].read();
        }
        assert_eq!(reply.text(), "WAIT");
    }
}

fn appends(keys: &[String]) -> Vec<String> {
    keys.iter().map(|key| format!("APPEND {key} !")).collect()
}

/// Sends a request that must wait.
#[track_caller]
fn begin(cluster: &Cluster, line: &str) -> Conn {
    let mut conn = cluster.conn();
    conn.send(line);
    assert_eq!(conn.try_read(QUIET), None, "{line}");
    conn
}

#[test]
fn only_requests_for_the_keys_of_a_branch_wait() {
    let cluster = Cluster::start(2);
    let [keys, free] = key_sets(&cluster);
    let mut coordinator = Coordinator::new(&cluster, PATIENT_MS);
    // A link names its clients from its first wait on. That first request could belong to any client.
    let early = unique();
    coordinator.propose(1, &[(early, &appends(&keys)[1])]);
    let mut first = begin(&cluster, &format!("GET {}", keys[1]));
    assert_eq!(coordinator.say(1, early, &[b"END"]), ok());
    assert_eq!(first.read().text(), keys[1]);

    let batch = coordinator.propose_each(&appends(&keys));
    coordinator.decide(0, batch);
    check(&cluster, &keys[..1], true);
    let script = "EVAL \"return redis.call('GET', ARGV[1])\" 1";
    let lines = [
        format!("GET {}", keys[1]),
        format!("MGET {} {}", free[0], keys[1]),
        format!("{script} {} {}", free[1], keys[1]),
    ];
    let mut waiting = Vec::from_iter(lines[..2].iter().map(|line| begin(&cluster, line)));
    check(&cluster, &free[1..], false);
    waiting.push(begin(&cluster, &lines[2]));
    coordinator.decide(1, batch);
    for mut conn in waiting {
        let value = match conn.read() {
            Value::Array(mut values) => values.remove(1),
            value => value,
        };
        assert_eq!(value.text(), format!("{}!", keys[1]));
    }
}

#[test]
fn branches_run_by_number_and_a_late_one_stalls_new_ones() {
    let cluster = Cluster::start(1);
    let mut coordinator = Coordinator::new(&cluster, PATIENT_MS);
    let [first, second] = [unique(), unique()];
    let proposals = coordinator.propose(0, &[(first, "APPEND k a"), (second, "APPEND k b")]);
    let number = proposals[1].items()[0].int();
    coordinator.decide(0, (second, number));
    let mut reader = begin(&cluster, "GET k");
    assert!(is_error(&coordinator.propose(0, &[(unique(), "SET other v")])[0], "ABORTED"));
    coordinator.decide(0, (first, number + 1));
    assert_eq!(reader.read().text(), "ba");
}

#[test]
fn a_branch_marks_the_target_of_a_blocked_client() {
    let cluster = Cluster::start(1);
    let _workers =
        ["a b", "b c"].map(|keys| begin(&cluster, &format!("BLMOVE {keys} LEFT LEFT 0")));
    let mut coordinator = Coordinator::new(&cluster, PATIENT_MS);
    let batch = coordinator.propose_each(&["RPUSH a job".into()]);
    let mut reader = begin(&cluster, "LLEN c");
    coordinator.decide(0, batch);
    assert_eq!(reader.read().int(), 1);
}

#[test]
fn a_read_removes_no_key_that_a_branch_extends_in_time() {
    let cluster = Cluster::start(2);
    let [keys] = key_sets(&cluster);
    let mut conn = cluster.conn();
    let mut coordinator = Coordinator::new(&cluster, PATIENT_MS);
    pipeline(&mut conn, &format!("PEXPIRE {} 1000;PEXPIRE {} 1000", keys[0], keys[1]));
    let batch =
        coordinator.propose_each(&Vec::from_iter(keys.iter().map(|key| format!("PERSIST {key}"))));
    let time = conn.cmd("TIME");
    let [seconds, micros] = [0, 1].map(|at| time.items()[at].text().parse::<u64>().unwrap());
    let ms = (seconds * 1000 + micros / 1000).to_string();
    for node in 0..2 {
        assert_eq!(coordinator.say(node, batch.0, &[b"TIME", ms.as_bytes(), b"0"]), ok());
    }
    coordinator.decide(0, batch);
    sleep(Duration::from_secs(1));
    let mut reader = begin(&cluster, &format!("EXISTS {}", keys.join(" ")));
    coordinator.decide(1, batch);
    assert_eq!(reader.read().int(), 2);
}

#[test]
fn a_read_that_its_coordinator_gives_up_keeps_no_slot() {
    let mut cluster = Cluster::start(1);
    let mut coordinator = Coordinator::new(&cluster, PATIENT_MS);
    let [first, second] = [unique(), unique()];
    // The slot of `a` is in the half that moves.
    let proposals = coordinator.propose(0, &[(first, "GET b"), (second, "GET a")]);
    coordinator.decide(0, (second, proposals[1].items()[0].int()));
    assert_eq!(coordinator.say(0, second, &[b"END"]), ok());
    coordinator.say(0, first, &[b"END"]);
    cluster.add_node();
    cluster.wait_settled(2);
    assert_eq!(cluster.conn().cmd("SET a 1"), ok());
    assert_eq!(cluster.nodes[1].server.conn().cmd("DBSIZE").int(), 1);
}

#[test]
fn a_coordinator_dies_at_each_step() {
    let cluster = Cluster::start(3);
    let steps: [(usize, &[usize]); 4] = [(2, &[]), (3, &[]), (3, &[1]), (3, &[0, 2])];
    for (keys, (prepared, committed)) in key_sets::<4>(&cluster).iter().zip(steps) {
        let mut coordinator = Coordinator::new(&cluster, PATIENT_MS);
        let batch = coordinator.propose_each(&appends(&keys[..prepared]));
        committed.iter().for_each(|&node| coordinator.decide(node, batch));
        drop(coordinator);
        check(&cluster, keys, !committed.is_empty());
    }
    let mut node = cluster.nodes[0].server.conn();
    wait_for("no branch is left", || counter(&mut node, "transaction_parts_locked") == 0);
}

#[test]
fn a_standby_inherits_the_branches_and_learns_their_order() {
    let mut cluster = Cluster::start(2);
    let [keys] = key_sets(&cluster);
    standbys::add_standby(&mut cluster, &[]);
    let (primary, _) = standbys::wait_in_sync(&cluster, 1)[0];
    let standby = cluster.nodes.pop().unwrap();
    let (mut coordinator, ids) = (Coordinator::new(&cluster, PATIENT_MS), [unique(), unique()]);
    for (node, key) in keys.iter().enumerate() {
        let commands = ["a", "b"].map(|letter| format!("APPEND {key} {letter}"));
        coordinator.propose(node, &[(ids[0], &commands[0]), (ids[1], &commands[1])]);
    }
    coordinator.decide(1 - primary, (ids[0], 1001));
    coordinator.decide(1 - primary, (ids[1], 1000));
    cluster.nodes[primary].server.kill();
    drop(coordinator);
    let mut conn = cluster.conn();
    for key in &keys {
        let mut value = ok();
        wait_for("the key is free", || {
            value = conn.cmd(&format!("GET {key}"));
            !matches!(value, Value::Error(_))
        });
        assert_eq!(value.text(), format!("{key}ba"), "{}", standby.server.stderr());
    }
}
