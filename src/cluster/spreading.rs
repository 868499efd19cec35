//! Exchanges voters without an operator, one at a time: a pure function of where the coordinators run.
//!
//! A voter that has been down for long gives way to a spare coordinator. While all voters are up, one gives way if that
//! spreads them better over the zones, or else over the hosts. So no zone has a majority, if there are three or more.

use super::status::machines::Location;
use super::table::NodeId;
use super::voters::{Candidate, RaftMember, VOTERS, VoterId};
use std::collections::{BTreeMap, BTreeSet};

/// How many pairs of voters would fail together. Less is better.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Crowding {
    in_zones: usize,
    on_hosts: usize,
}

impl Crowding {
    fn of(voters: &[&Location]) -> Self {
        let pairs = |name: fn(&Location) -> &str| {
            (0..voters.len())
                .map(|at| voters[..at].iter().filter(|it| name(it) == name(voters[at])).count())
                .sum()
        };
        Crowding { in_zones: pairs(|it| &it.zone), on_hosts: pairs(|it| &it.host) }
    }
}

/// Returns the voters after the next exchange, if one is due. `own` is the leader, and `dead` a voter to replace.
pub(crate) fn better_voters(
    own: VoterId,
    raft_members: &[RaftMember],
    candidates: &[Candidate],
    locations: &BTreeMap<NodeId, Location>,
    dead: Option<VoterId>,
) -> Option<BTreeSet<VoterId>> {
    let voters: Vec<_> = raft_members.iter().filter(|it| it.is_voter).collect();
    let able = || candidates.iter().filter(|it| it.is_up && !it.is_leaving && !it.is_removed);
    let is_up = |voter: &RaftMember| {
        able().any(|it| it.id == voter.id) && locations.contains_key(&voter.member)
    };
    if voters.len() < VOTERS || dead.is_none() && !voters.iter().all(|it| is_up(it)) {
        return None;
    }
    let crowding = |old: Option<VoterId>, new: Option<NodeId>| {
        let members = voters.iter().filter(|it| Some(it.id) != old).map(|it| it.member).chain(new);
        Crowding::of(&members.filter_map(|id| locations.get(&id)).collect::<Vec<_>>())
    };
    let spares = || {
        able().filter(|it| {
            locations.contains_key(&it.member)
                && voters.iter().all(|voter| voter.member != it.member)
        })
    };
    let leaving = voters.iter().map(|it| it.id).filter(|&id| dead.is_none_or(|dead| dead == id));
    // The same choice each time, since it takes several changes. Another leader would cost an election.
    let (old, new) =
        leaving.flat_map(|old| spares().map(move |new| (old, new))).min_by_key(|&(old, new)| {
            (crowding(Some(old), Some(new.member)), old == own, old, new.id)
        })?;
    let is_better = dead.is_some() || crowding(Some(old), Some(new.member)) < crowding(None, None);
    is_better.then(|| voters.iter().map(|it| if it.id == old { new.id } else { it.id }).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each word has the zone and the host of a coordinator. The first is the leader. Returns the voters in the end.
    fn settle(words: &str, count: u64, down: Option<VoterId>, is_dead: bool) -> Vec<VoterId> {
        let member = |id: VoterId| NodeId([id as u8; 20]);
        let location = |word: &str| Location {
            zone: word[..1].into(),
            host: word[1..].into(),
            machine: word.into(),
        };
        let locations: BTreeMap<_, _> =
            (0..).map(member).zip(words.split(' ').map(location)).collect();
        let candidate = |id| Candidate {
            id,
            member: member(id),
            address: String::new(),
            is_up: down != Some(id),
            is_leaving: false,
            is_removed: false,
        };
        let candidates: Vec<_> = (0..locations.len() as u64).map(candidate).collect();
        let mut voters: BTreeSet<_> = (0..count).collect();
        loop {
            let voter = |&id| RaftMember {
                id,
                member: member(id),
                address: String::new(),
                is_voter: true,
                lag: Some(0),
            };
            let members: Vec<_> = voters.iter().map(voter).collect();
            let dead = down.filter(|id| is_dead && voters.contains(id));
            let Some(next) = better_voters(0, &members, &candidates, &locations, dead) else {
                return voters.into_iter().collect();
            };
            assert_eq!((next.len(), next.difference(&voters).count()), (voters.len(), 1));
            voters = next;
        }
    }

    #[test]
    fn voters_spread_over_zones_and_then_over_hosts() {
        assert_eq!(settle("a1 a2 a3 b4 b5 c6", 3, None, false), [0, 3, 5]);
        assert_eq!(settle("a1 a1 a2 a3", 3, None, false), [0, 2, 3]);
        assert_eq!(settle("a1 b2 c3 d4", 3, None, false), [0, 1, 2]);
        assert_eq!(settle("a1 a2 a3 a4 a5 b6 b7 b8 c9", 5, None, false), [0, 4, 5, 6, 8]);
    }

    #[test]
    fn only_a_voter_that_is_down_for_long_is_replaced() {
        assert_eq!(settle("a1 a2 c3 b4", 3, Some(2), false), [0, 1, 2]);
        assert_eq!(settle("a1 b2 c3 a4 c5", 3, Some(2), true), [0, 1, 4]);
        assert_eq!(settle("a1 b2 c3", 3, Some(2), true), [0, 1, 2]);
    }
}
