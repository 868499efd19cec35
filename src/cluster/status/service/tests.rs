//! What a member reports in each situation, in virtual time.

use super::*;
use crate::cluster::LEASE_MS;

const LEADER: NodeId = NodeId([1; 20]);
const NODE: NodeId = NodeId([2; 20]);
/// 13:40:05.
const UNIX_S: u64 = 1_764_423_605;

fn heartbeat(id: NodeId, lease_ms: u64) -> Heartbeat {
    Heartbeat {
        id,
        incarnation: 1,
        beat: 1,
        role: Role::Node,
        address: "h:2".to_owned(),
        capacity: 1,
        sent_ms: 0,
        epoch: 1,
        seen: 1,
        sweeping: false,
        leaving: false,
        lease_ms,
        copied: None,
        voter: None,
    }
}

fn situation(primaries: &[(NodeId, bool)]) -> Situation {
    let has_nodes = !primaries.is_empty();
    let primaries = primaries.to_vec();
    Situation { primaries, has_nodes, refuses: false, starts_ms: 0, unreachable: Vec::new() }
}

/// A coordinator with one node.
struct Coordinator {
    monitor: Monitor,
    primaries: Vec<(NodeId, bool)>,
    changes: Vec<Change>,
}

impl Coordinator {
    fn new() -> Self {
        let primaries = vec![(NODE, false)];
        Coordinator { monitor: Monitor::new(0), primaries, changes: Vec::new() }
    }

    /// Lets time pass. The leader and the node are heard meanwhile, or not.
    fn run(&mut self, from_ms: u64, to_ms: u64, has_leader: bool, lease_ms: Option<u64>) {
        for now_ms in (from_ms..to_ms).step_by(100) {
            if has_leader && now_ms.is_multiple_of(500) {
                self.monitor.granted(now_ms, LEADER, "h:1");
            }
            if let Some(lease_ms) = lease_ms.filter(|_| now_ms.is_multiple_of(500)) {
                self.monitor.sighted(now_ms, &heartbeat(NODE, lease_ms));
            }
            self.look(now_ms);
        }
    }

    fn look(&mut self, now_ms: u64) {
        let change = self.monitor.check(now_ms, || situation(&self.primaries));
        self.changes.extend(change);
    }

    fn report(&self, now_ms: u64) -> ClusterReport {
        self.monitor.service().report(now_ms, UNIX_S)
    }
}

#[test]
fn a_coordinator_without_its_leader() {
    let mut coordinator = Coordinator::new();
    coordinator.run(0, 10_000, true, Some(1000));
    let report = coordinator.report(10_000);
    assert!(report.serving && report.leader_heard && report.problem.is_empty(), "{report:?}");
    // The node's last lease ends while the leader is unavailable.
    coordinator.run(10_000, 10_500, false, Some(500));
    coordinator.run(10_500, 20_000, false, Some(0));
    let report = coordinator.report(20_500);
    assert!(!report.serving && !report.leader_heard, "{report:?}");
    let want = "the leader at h:1 has not been heard for 11 s: nothing has been served since 13:39:56 UTC (9 s ago)";
    assert_eq!(report.problem, want);
    assert_eq!((report.leader.as_str(), report.leader_silent_s), ("h:1", Some(11)));
    assert_eq!(coordinator.changes, [Change::Stopped], "once");
    coordinator.run(20_000, 25_000, true, Some(1000));
    assert!(coordinator.report(25_000).problem.is_empty());
    assert!(matches!(coordinator.changes[..], [Change::Stopped, Change::Resumed(7000..10_000)]));
}

#[test]
fn a_coordinator_that_alone_does_not_hear_the_leader() {
    let mut coordinator = Coordinator::new();
    coordinator.run(0, 5000, true, Some(1000));
    coordinator.run(5000, 20_000, false, Some(1000));
    let report = coordinator.report(20_000);
    assert!(report.serving && !report.leader_heard, "{report:?}");
    assert!(report.problem.starts_with("the leader at h:1 has not been heard for 15 s: no slot"));
    assert_eq!(coordinator.changes, []);
}

#[test]
fn a_pause_of_ones_own_is_nobodys_silence() {
    let mut coordinator = Coordinator::new();
    coordinator.run(0, 5000, true, Some(1000));
    coordinator.look(25_000);
    assert!(coordinator.report(25_000).serving, "{:?}", coordinator.report(25_000));
    assert_eq!(coordinator.changes, []);
}

#[test]
fn a_coordinator_that_starts() {
    let mut coordinator = Coordinator::new();
    coordinator.run(0, 4000, false, None);
    let report = coordinator.report(4000);
    let want = "no leader has been heard since this member started 4 s ago: nothing is served. If coordinators are down, \
                start them, also the one that was stopped last";
    assert_eq!((report.serving, report.problem.as_str()), (false, want));
    assert_eq!(coordinator.changes, [], "it may still find it");
    coordinator.run(4000, 9000, false, None);
    assert_eq!(coordinator.changes, [Change::Stopped]);
}

#[test]
fn without_nodes_nothing_is_served() {
    let mut coordinator = Coordinator::new();
    coordinator.primaries.clear();
    coordinator.run(0, 9000, true, None);
    assert_eq!(coordinator.report(9000).problem, "the cluster has no node: nothing is served");
    assert_eq!(coordinator.changes, [], "it is new");
    coordinator.primaries = vec![(NODE, false)];
    coordinator.run(9000, 10_000, true, Some(1000));
    assert!(coordinator.report(10_000).serving);
    coordinator.primaries = vec![(NODE, true)];
    coordinator.run(10_000, 11_000, true, None);
    let report = coordinator.report(11_000);
    assert!(
        report.problem.starts_with("no node of the cluster is up: nothing has been served since ")
    );
    assert!(report.leader_heard);
    assert_eq!(coordinator.changes, [Change::Stopped]);
}

#[test]
fn a_node_that_is_up_but_unreachable() {
    let mut monitor = Monitor::new(0);
    let mut look = |now_ms: u64, is_unreachable: bool| {
        monitor.granted(now_ms, LEADER, "h:1");
        let (address, reason) = ("h:2".to_owned(), Arc::from("refused"));
        let node = is_unreachable.then_some(Unreachable { id: NODE, address, reason });
        let unreachable = node.into_iter().collect();
        let change =
            monitor.check(now_ms, || Situation { unreachable, ..situation(&[(NODE, false)]) });
        (change, monitor.service().report(now_ms, UNIX_S))
    };
    // Links may need a moment to connect, more than once.
    for now_ms in (0..4000).step_by(100) {
        let (change, report) = look(now_ms, now_ms != 1900);
        assert!(change.is_none() && report.serves_all() && report.problem.is_empty(), "{now_ms}");
    }
    let (change, report) = look(4000, true);
    assert_eq!(change, Some(Change::Unreachable));
    assert!(report.serving && !report.serves_all(), "{report:?}");
    assert_eq!(report.unreachable, ["h:2"]);
    assert!(report.problem.starts_with("the node at h:2 is up, but "), "{report:?}");
    assert!(report.problem.ends_with("refused"), "{report:?}");
    assert_eq!(look(4100, true).0, None, "it is logged once");
    let (change, report) = look(4200, false);
    assert_eq!(change, Some(Change::Reachable("h:2".to_owned())));
    assert!(report.serves_all() && report.problem.is_empty(), "{report:?}");
    assert_eq!(look(4300, false).0, None, "it is logged once");
}

#[test]
fn a_leader_that_grants_nothing() {
    let mut monitor = Monitor::new(0);
    monitor.granted(0, LEADER, "h:1");
    monitor.check(100, || Situation { starts_ms: 1700, ..situation(&[(NODE, false)]) });
    let problem = |monitor: &Monitor, now_ms| monitor.service().report(now_ms, UNIX_S).problem;
    let want = "the leader at h:1 has just started, and grants leases in 2 s: nothing is served";
    assert_eq!(problem(&monitor, 100), want);
    for now_ms in (200..4000).step_by(100) {
        monitor.answered(now_ms, LEADER);
        monitor.check(now_ms, || situation(&[(NODE, false)]));
    }
    assert!(problem(&monitor, 4000).starts_with("the leader at h:1 responds, but grants no lease"));
    monitor.check(4100, || Situation { refuses: true, ..situation(&[(NODE, false)]) });
    assert!(problem(&monitor, 4100).starts_with("this leader refuses to decide: nothing has"));
}

/// Nodes may reconnect to a restarted leader before their last leases have ended. The coordinator has then served.
#[test]
fn a_leader_that_refuses_while_leases_last() {
    let mut monitor = Monitor::new(0);
    monitor.granted(0, LEADER, "h:1");
    monitor.sighted(100, &heartbeat(NODE, 900));
    let refuses = || Situation { refuses: true, ..situation(&[(NODE, false)]) };
    monitor.check(100, refuses);
    let report = monitor.service().report(100, UNIX_S);
    assert!(report.serving, "{report:?}");
    let want = "this leader refuses to decide: nodes serve only until their leases end";
    assert_eq!(report.problem, want);
    monitor.check(1100, refuses);
    let report = monitor.service().report(2100, UNIX_S);
    assert!(!report.serving, "{report:?}");
    let want =
        "this leader refuses to decide: nothing has been served since 13:40:04 UTC (1 s ago)";
    assert_eq!(report.problem, want);
}

#[test]
fn a_node_serves_while_it_has_a_lease() {
    let mut monitor = Monitor::new(0);
    assert_eq!(monitor.check_as_node(100, 0), None);
    monitor.granted(500, LEADER, "h:1");
    assert_eq!(monitor.check_as_node(500, 500 + LEASE_MS), None);
    assert!(monitor.service().report(500, UNIX_S).serving);
    assert_eq!(monitor.check_as_node(1000, 2000), None);
    assert_eq!(monitor.check_as_node(1500, 2000), None);
    // The report is correct even without another check.
    let mut service = monitor.service().clone();
    service.note_lease(5000, 2000);
    let want = "the leader at h:1 has not been heard for 4 s: nothing has been served since 13:40:02 UTC (3 s ago)";
    assert_eq!(service.report(5000, UNIX_S).problem, want);
    assert_eq!(monitor.check_as_node(2000, 2000), Some(Change::Stopped));
    assert_eq!(monitor.check_as_node(2500, 2000), None);
    monitor.answered(2600, LEADER);
    assert_eq!(monitor.check_as_node(2600, 2000), None);
    let report = monitor.service().report(2600, UNIX_S);
    assert!(report.problem.starts_with("the leader at h:1 responds, but grants no lease: "));
    assert_eq!(monitor.check_as_node(3000, 4500), Some(Change::Resumed(1000)));
}

#[test]
fn a_lease_that_ends_before_the_silence_is_long_is_not_refused() {
    let mut monitor = Monitor::new(0);
    // The reply took 600 ms. The lease counts from the request, so it ends that much before the silence is long enough.
    monitor.granted(1000, LEADER, "h:1");
    assert_eq!(monitor.check_as_node(1000, 1900), None);
    assert_eq!(monitor.check_as_node(1950, 1900), Some(Change::Stopped));
    let report = monitor.service().report(1950, UNIX_S);
    assert!(report.problem.starts_with("the leader at h:1 has not been heard for "), "{report:?}");
    assert!(!report.leader_heard);
}

#[test]
fn an_answer_right_after_the_last_grant_is_no_refusal() {
    for is_node in [false, true] {
        let mut monitor = Monitor::new(0);
        monitor.granted(0, LEADER, "h:1");
        monitor.answered(200, LEADER);
        let check = |now_ms| match is_node {
            true => monitor.check_as_node(now_ms, LEASE_MS),
            false => monitor.check(now_ms, || situation(&[(NODE, false)])),
        };
        assert_eq!((200..2000).step_by(100).find_map(check), Some(Change::Stopped));
        let problem = monitor.service().report(LEASE_MS, UNIX_S).problem;
        assert!(problem.starts_with("the leader at h:1 has not been heard for "), "{problem}");
    }
}

#[test]
fn an_old_picture_is_amended_by_what_was_heard_since() {
    use crate::cluster::MemberStatus;
    let mut monitor = Monitor::new(0);
    let (gone, own) = (NodeId([3; 20]), NodeId([9; 20]));
    let member = |id: NodeId, role| MemberStatus {
        id,
        role,
        address: "h:1".to_owned(),
        is_leader: id == LEADER,
        state: MemberState::Up,
        epoch: 1,
        capacity: 1,
        slots: 1,
        heard_ms: Some(9000),
        lease_ms: 100,
        is_connected: true,
        is_leaving: false,
        copied_percent: None,
        copy_failure: None,
        lost_slots: 0,
        cannot_vote: false,
        share: None,
        closed_port: None,
    };
    let members = vec![
        member(LEADER, Role::Coordinator),
        member(NODE, Role::Node),
        member(gone, Role::Node),
        member(own, Role::Coordinator),
    ];
    let mut status = Status { members, ..Status::default() };
    for id in [NODE, gone] {
        monitor.sighted(8000, &heartbeat(id, 0));
    }
    monitor.closed(gone);
    let states = |status: &Status| -> Vec<_> {
        status
            .members
            .iter()
            .map(|member| (member.state, member.heard_ms, member.lease_ms))
            .collect()
    };
    let mut amended = status.clone();
    monitor.amend(8300, own, &mut amended);
    let want = [
        (MemberState::Down, Some(9000), 0),
        (MemberState::NoLease, Some(300), 0),
        (MemberState::Down, Some(300), 0),
        (MemberState::Up, Some(0), 0),
    ];
    assert_eq!(states(&amended)[..3], want[..3]);
    assert_eq!((states(&amended)[3].0, states(&amended)[3].1), (want[3].0, want[3].1));
    monitor.sighted(8400, &heartbeat(NODE, 700));
    monitor.amend(8500, own, &mut status);
    assert_eq!(states(&status)[1], (MemberState::Up, Some(100), 600));
    // When the status is shown later, each row's state must agree with the times beside it.
    assert_eq!(states(&status.aged(599, own))[1], (MemberState::Up, Some(699), 1));
    assert_eq!(states(&status.aged(600, own))[1], (MemberState::NoLease, Some(700), 0));
    assert_eq!(states(&status.aged(1400, own))[1], (MemberState::Down, Some(1500), 0));
}
