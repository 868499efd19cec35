//! The choice of voters, case by case.

use super::*;

fn member(number: u8) -> NodeId {
    NodeId([number; 20])
}

fn raft_member(number: u8) -> RaftMember {
    RaftMember {
        id: number.into(),
        member: member(number),
        address: format!("h:{number}"),
        is_voter: true,
        lag: Some(0),
    }
}

fn candidate(number: u8) -> Candidate {
    Candidate {
        id: number.into(),
        member: member(number),
        address: format!("h:{number}"),
        is_up: true,
        is_leaving: false,
        is_removed: false,
    }
}

fn down(number: u8) -> Candidate {
    Candidate { is_up: false, ..candidate(number) }
}

fn left(number: u8) -> Candidate {
    Candidate { is_leaving: true, ..candidate(number) }
}

fn vote<const N: usize>(ids: [VoterId; N]) -> Option<Change> {
    Some(Change::Vote(ids.into()))
}

/// Returns the wish to remove these voters.
fn without(numbers: &[u8]) -> PendingOrders {
    let removed = numbers.iter().map(|&number| member(number)).collect();
    PendingOrders { removed, ..PendingOrders::default() }
}

/// The next change if nothing speaks for other voters.
fn next_change(
    own: VoterId,
    raft_members: &[RaftMember],
    candidates: &[Candidate],
    pending: &PendingOrders,
) -> Option<Change> {
    super::next_change(own, raft_members, candidates, pending, || None)
}

/// The next change that leader 1 makes to voters with these numbers.
fn next(voters: &[u8], candidates: &[Candidate]) -> Option<Change> {
    let raft_members: Vec<RaftMember> = voters.iter().map(|&number| raft_member(number)).collect();
    next_change(1, &raft_members, candidates, &PendingOrders::default())
}

#[test]
fn three_are_a_group_and_two_are_not() {
    assert_eq!(next(&[1], &[candidate(1)]), None);
    assert_eq!(next(&[1], &[candidate(1), candidate(2)]), None);
    assert_eq!(next(&[1, 2], &[candidate(1), candidate(2)]), vote([1]));
    let three = [1, 2, 3].map(candidate);
    assert_eq!(next(&[1], &three), Some(Change::Learn(2)));
    let learner = |number, lag| RaftMember { is_voter: false, lag, ..raft_member(number) };
    let change = |raft_members: &[RaftMember]| {
        next_change(1, raft_members, &three, &PendingOrders::default())
    };
    assert_eq!(
        change(&[raft_member(1), learner(2, None)]),
        None,
        "nobody knows whether it is there"
    );
    assert_eq!(change(&[raft_member(1), learner(2, Some(1))]), Some(Change::Learn(3)));
    assert_eq!(change(&[raft_member(1), learner(2, Some(1)), learner(3, Some(90))]), None);
    assert_eq!(
        change(&[raft_member(1), learner(2, Some(1)), learner(3, Some(0))]),
        vote([1, 2, 3])
    );
    // A fourth coordinator stays outside the group.
    assert_eq!(next(&[1, 2, 3], &[1, 2, 3, 4].map(candidate)), None);
    let raft_members = [raft_member(1), raft_member(2), raft_member(3), learner(4, Some(0))];
    assert_eq!(
        next_change(1, &raft_members, &[1, 2, 3, 4].map(candidate), &PendingOrders::default()),
        Some(Change::Forget(4))
    );
}

#[test]
fn who_left_in_order_is_replaced() {
    let (one, two, three, four) = (candidate(1), candidate(2), left(3), candidate(4));
    assert_eq!(next(&[1, 2, 3], &[one.clone(), two, three, four]), Some(Change::Learn(4)));
    // Without a replacement, the other two continue, and the third one can return.
    assert_eq!(next(&[1, 2, 3], &[one.clone(), candidate(2), left(3)]), None);
    // When the second one wants to leave, too, the remaining one continues alone.
    assert_eq!(next(&[1, 2, 3], &[one.clone(), left(2), left(3)]), vote([1]));
    assert_eq!(next(&[1, 2, 3], &[one, left(2), down(3)]), vote([1]));
    // The leader itself can leave.
    assert_eq!(next(&[1, 2, 3], &[left(1), candidate(2), candidate(3)]), None);
    assert_eq!(next(&[1, 2, 3], &[left(1), candidate(2), down(3)]), Some(Change::Promote(2)));
    assert_eq!(next(&[1], &[left(1), candidate(2)]), Some(Change::Learn(2)));
}

#[test]
fn who_is_gone_is_replaced_when_that_is_sure_or_wanted() {
    let here = [candidate(1), candidate(2), down(3), candidate(4)];
    assert_eq!(next(&[1, 2, 3], &here), None, "it may come back");
    let raft_members = [1, 2, 3].map(raft_member);
    assert_eq!(next_change(1, &raft_members, &here, &without(&[3])), Some(Change::Learn(4)));
    let pending = PendingOrders { added: vec![member(4)], ..PendingOrders::default() };
    assert_eq!(next_change(1, &raft_members, &here, &pending), Some(Change::Learn(4)));
    // The member has returned with another log, or another one has its address.
    let lost = Candidate { id: 9, ..candidate(3) };
    assert_eq!(next(&[1, 2, 3], &[candidate(1), candidate(2), lost]), Some(Change::Learn(9)));
    let other = Candidate { address: "h:3".to_owned(), ..candidate(7) };
    assert_eq!(next(&[1, 2, 3], &[candidate(1), candidate(2), other]), Some(Change::Learn(7)));
}

#[test]
fn people_can_have_one_or_five() {
    let all = [1, 2, 3, 4, 5].map(candidate);
    let (three, pending) = ([1, 2, 3].map(raft_member), |added: &[u8]| PendingOrders {
        added: added.iter().map(|&number| member(number)).collect(),
        ..PendingOrders::default()
    });
    assert_eq!(next_change(1, &three, &all, &pending(&[4, 5])), Some(Change::Learn(4)));
    let learners = [4, 5].map(|number| RaftMember { is_voter: false, ..raft_member(number) });
    let raft_members = [&three[..], &learners[..]].concat();
    assert_eq!(next_change(1, &raft_members, &all, &pending(&[4, 5])), vote([1, 2, 3, 4, 5]));
    // Two voters would remain, so one decides alone.
    assert_eq!(next_change(1, &three, &all[..3], &without(&[3])), vote([1]));
}

#[test]
fn three_of_five_remain_when_one_is_removed() {
    let (five, all) = ([1, 2, 3, 4, 5].map(raft_member), [1, 2, 3, 4, 5].map(candidate));
    assert_eq!(next_change(1, &five, &all, &without(&[2])), vote([1, 3, 4]));
    assert_eq!(next_change(5, &five, &all, &without(&[2])), vote([1, 3, 5]), "the leader stays");
    let here = [candidate(1), candidate(2), down(3), candidate(4), candidate(5)];
    assert_eq!(next_change(1, &five, &here, &without(&[2])), vote([1, 4, 5]));
    assert_eq!(next_change(1, &five, &all, &without(&[2, 3])), vote([1, 4, 5]));
    // Another coordinator takes the place.
    let six = [1, 2, 3, 4, 5, 6].map(candidate);
    assert_eq!(next_change(1, &five, &six, &without(&[2])), Some(Change::Learn(6)));
}

#[test]
fn a_voter_that_was_removed_while_it_was_down_may_come_back() {
    let here = [candidate(1), candidate(2), down(3)];
    let mut pending = without(&[3]);
    assert_eq!(next_change(1, &[1, 2, 3].map(raft_member), &here, &pending), vote([1]));
    pending.forget_done(&[1, 2, 3].map(raft_member), &here);
    assert_eq!(pending, without(&[3]), "it is not done yet");
    pending.forget_done(&[raft_member(1)], &here);
    let back = [1, 2, 3].map(candidate);
    assert_eq!(next_change(1, &[raft_member(1)], &back, &pending), Some(Change::Learn(2)));
}

#[test]
fn a_wish_that_cannot_be_granted_is_forgotten() {
    let (raft_members, here) = ([1, 2, 3].map(raft_member), [1, 2, 3, 4].map(candidate));
    for (added, left) in [(vec![member(4)], 1), (vec![member(4), member(5)], 0)] {
        let mut pending = PendingOrders { added, ..PendingOrders::default() };
        pending.forget_done(&raft_members, &here);
        assert_eq!(pending.added.len(), left);
    }
}

#[test]
fn a_voter_that_was_removed_while_it_was_up_stays_away() {
    let unaware = [1, 2, 3].map(candidate);
    let aware = [candidate(1), candidate(2), Candidate { is_removed: true, ..candidate(3) }];
    let mut pending = without(&[3]);
    for here in [&unaware, &aware] {
        pending.forget_done(&[raft_member(1)], here);
        assert_eq!(next_change(1, &[raft_member(1)], here, &pending), None);
        assert!(pending.advice(1, here).unwrap().contains("voters add h:3 h:3`"));
        assert_eq!(pending.advice(3, here), None);
    }
    // Another leader, which knows of no wish, does not make it a voter either.
    assert_eq!(pending, PendingOrders::default());
    let added = PendingOrders { added: vec![member(3)], ..PendingOrders::default() };
    assert_eq!(next_change(1, &[raft_member(1)], &aware, &added), Some(Change::Learn(2)));
    assert_eq!(added.advice(1, &aware), None);
}

#[test]
fn the_next_leader_finishes_a_removal() {
    let aware = [candidate(1), candidate(2), Candidate { is_removed: true, ..candidate(3) }];
    assert_eq!(next(&[1, 2, 3], &aware), vote([1]));
    // It was added again, and has not reported that yet.
    let mut added = PendingOrders { added: vec![member(3)], ..PendingOrders::default() };
    let raft_members = [1, 2, 3].map(raft_member);
    added.forget_done(&raft_members, &aware);
    assert_eq!(next_change(1, &raft_members, &aware, &added), None);
}

#[test]
fn the_advice_names_as_many_coordinators_as_are_missing() {
    let advice = without(&[2, 3, 4]).advice(1, &[1, 2, 3, 4].map(candidate)).unwrap();
    assert!(advice.contains("voters add h:2,h:3 h:2`"), "{advice}");
}

#[test]
fn an_older_copy_tells_less() {
    let known = Mark { vote: (3, 1), entry: (3, 1, 70) };
    let mark = |vote, entry| Mark { vote, entry };
    assert!(!known.is_behind(&known));
    assert!(mark((2, 1), (3, 1, 70)).is_behind(&known));
    assert!(mark((3, 1), (3, 1, 69)).is_behind(&known));
    // A later leader may have removed entries that were not committed.
    assert!(!mark((4, 2), (4, 2, 60)).is_behind(&known));
    let mut both = known;
    both.note(&mark((4, 1), (1, 1, 1)));
    assert_eq!(both, mark((4, 1), (3, 1, 70)));
}

#[test]
fn without_a_majority_people_are_told_whom_to_start() {
    let status = |number: u8, is_up| VoterStatus {
        member: member(number),
        address: format!("h:{number}"),
        is_leader: false,
        is_voter: number < 4,
        is_up,
        is_failing: false,
        lag: None,
    };
    let rescue = |up: &[bool]| {
        let voters = (1..).zip(up).map(|(number, &is_up)| status(number, is_up)).collect();
        GroupStatus { voters, ..GroupStatus::default() }.rescue()
    };
    assert_eq!([&[][..], &[true], &[true, true, false, false]].map(rescue), [None, None, None]);
    let advice = rescue(&[true, false, false, true]).unwrap();
    assert!(advice.starts_with("only 1 of 3 voters") && advice.contains("h:2 and h:3"), "{advice}");
    // One that runs need not be started, but its disk is full.
    let full = VoterStatus { is_failing: true, ..status(3, false) };
    let voters = vec![status(1, true), status(2, false), full];
    let advice = GroupStatus { voters, ..GroupStatus::default() }.rescue().unwrap();
    assert!(advice.contains("start the coordinator at h:2 again"), "{advice}");
    assert!(advice.contains("check the disk at h:3"), "{advice}");
}

#[test]
fn servers_that_stop_give_their_votes_only_to_spares() {
    let change = |voters: &[u8], mut candidates: Vec<Candidate>| {
        let raft_members: Vec<_> = voters.iter().copied().map(raft_member).collect();
        keep_votes(&raft_members, &mut candidates);
        next(voters, &candidates)
    };
    let stopping = || vec![candidate(1), left(2), left(3)];
    assert_eq!(next(&[1, 2, 3], &stopping()), vote([1]));
    assert_eq!(change(&[1, 2, 3], stopping()), None);
    assert_eq!(
        change(&[1, 2, 3], [stopping(), vec![candidate(4)]].concat()),
        Some(Change::Learn(4))
    );
    assert_eq!(
        change(&[1, 2, 3, 4, 5], [stopping(), vec![candidate(4), candidate(5)]].concat()),
        None
    );
    assert_eq!(change(&[1, 2], vec![left(1), candidate(2)]), Some(Change::Promote(2)));
    let removed = Candidate { is_removed: true, ..left(3) };
    assert_eq!(change(&[1, 2, 3], vec![candidate(1), down(2), removed]), vote([1]));
}
