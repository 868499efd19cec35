//! Decides which coordinators are voters of the Raft group: a pure function of the members and of what operators asked for.
//!
//! A group needs a majority. So it has one, three or five voters: two would stop with the loss of either, and exist
//! only while one hands over to the other. The leader calls [`next_change`] repeatedly and makes one change at a time.

use super::table::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The number of voters, as soon as there are enough coordinators.
pub(crate) const VOTERS: usize = 3;
/// The most voters that operators can ask for.
pub(crate) const VOTERS_MAX: usize = 5;
/// A leader tries for this long to carry out the order of an operator.
pub(crate) const ORDER_MS: u64 = 15_000;

/// The id of a coordinator's log. A coordinator that lost its log, or has an outdated copy, starts a new log with a new id: it
/// could not keep the promises that it made with the old one.
pub(crate) type VoterId = u64;

/// The progress of a voter's log. It never goes back, so a voter that reports less than before has an outdated copy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Mark {
    /// The last vote: term and candidate.
    pub(crate) vote: (u64, VoterId),
    /// The last entry: term, leader, and index + 1.
    pub(crate) entry: (u64, VoterId, u64),
}

impl Mark {
    /// Whether `known` is ahead of this.
    pub(crate) fn is_behind(&self, known: &Mark) -> bool {
        self.vote < known.vote || self.entry < known.entry
    }

    /// Keeps the greater of each.
    pub(crate) fn note(&mut self, other: &Mark) {
        self.vote = self.vote.max(other.vote);
        self.entry = self.entry.max(other.entry);
    }
}

/// What a coordinator with a data directory reports about its log.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Voter {
    /// The id of the log.
    pub(crate) id: VoterId,
    /// The group that it belongs to; 0 for none.
    pub(crate) group: u64,
    /// Its progress.
    pub(crate) mark: Mark,
    /// An operator has removed it from the voters since it was started. It reports that itself, so that every leader
    /// knows.
    #[serde(default)]
    pub(crate) is_removed: bool,
}

/// A member of the Raft group: a voter, or a learner that is to become one.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct RaftMember {
    /// The id of its log.
    pub(crate) id: VoterId,
    /// The coordinator.
    pub(crate) member: NodeId,
    /// Where it listens for RESP.
    pub(crate) address: String,
    /// Whether it votes.
    pub(crate) is_voter: bool,
    /// How many entries it is behind the leader, if known.
    pub(crate) lag: Option<u64>,
}

/// A coordinator that can be a voter, as the leader sees it.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Candidate {
    /// The id of its log.
    pub(crate) id: VoterId,
    /// Its name.
    pub(crate) member: NodeId,
    /// Where it listens for RESP.
    pub(crate) address: String,
    /// Whether its heartbeats arrive, and have for a moment.
    pub(crate) is_up: bool,
    /// It is shutting down.
    pub(crate) is_leaving: bool,
    /// It reports that an operator has removed it from the voters.
    pub(crate) is_removed: bool,
}

/// A request of an operator to the leader.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct VoterOrder {
    /// Make these coordinators voters: one replaces a voter that is down, two make five voters of three.
    pub(crate) added: Vec<NodeId>,
    /// Remove this voter.
    pub(crate) removed: Option<NodeId>,
    /// Make this voter the leader.
    pub(crate) promoted: Option<NodeId>,
}

/// What operators asked for and is not done yet.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct PendingOrders {
    /// Coordinators to make voters.
    pub(crate) added: Vec<NodeId>,
    /// Voters to remove.
    pub(crate) removed: BTreeSet<NodeId>,
    /// When they are given up. Much later, they would meet another situation than the one that the operator saw.
    pub(crate) until_ms: u64,
}

impl PendingOrders {
    /// Records an order.
    pub(crate) fn note(&mut self, now_ms: u64, order: &VoterOrder) {
        if !order.added.is_empty() {
            self.removed.retain(|id| !order.added.contains(id));
            self.added.clone_from(&order.added);
        }
        if let Some(removed) = order.removed {
            self.added.retain(|&id| id != removed);
            self.removed.insert(removed);
        }
        self.until_ms = now_ms + ORDER_MS;
    }

    /// Forgets what is done. A removed voter that is up is remembered until it reports that it was removed, since it would
    /// become one again at once. One that was down may be needed when it is back.
    pub(crate) fn forget_done(&mut self, raft_members: &[RaftMember], candidates: &[Candidate]) {
        let votes = |id: NodeId| {
            raft_members.iter().any(|raft_member| raft_member.is_voter && raft_member.member == id)
        };
        let is_unaware = |id: NodeId| {
            candidates.iter().any(|one| one.is_up && !one.is_removed && one.member == id)
        };
        // Its last report may be older than the order.
        let reports_removal =
            |id: NodeId| candidates.iter().any(|one| one.is_removed && one.member == id);
        self.added.retain(|&id| !votes(id) || reports_removal(id));
        if !self.added.iter().all(|&id| candidates.iter().any(|one| one.member == id)) {
            // It cannot be done. Much later, it would replace a voter that is down only for a moment.
            self.added.clear();
        }
        self.removed.retain(|&id| votes(id) || is_unaware(id));
    }

    /// Returns whether an operator does not want this coordinator to vote.
    fn excludes(&self, candidate: &Candidate) -> bool {
        let is_added = self.added.contains(&candidate.member);
        candidate.is_removed && !is_added || self.removed.contains(&candidate.member)
    }

    /// Returns the coordinators that are up, and that an operator does not want to vote.
    pub(crate) fn excluded<'a>(&self, candidates: &'a [Candidate]) -> Vec<&'a Candidate> {
        candidates.iter().filter(|one| one.is_up && self.excludes(one)).collect()
    }

    /// Returns what to do if there are too few voters only because an operator has removed some that are up.
    pub(crate) fn advice(&self, voters: usize, candidates: &[Candidate]) -> Option<String> {
        let excluded = self.excluded(candidates);
        let usable = candidates.iter().filter(|one| one.is_up).count() - excluded.len();
        let needed = excluded.get(..VOTERS.saturating_sub(usable.max(voters)))?;
        let addresses: Vec<&str> = needed.iter().map(|one| one.address.as_str()).collect();
        let who = match addresses[..] {
            [one] => format!("the one at {one} was"),
            [one, other] => format!("those at {one} and {other} were"),
            _ => return None,
        };
        Some(format!(
            "one coordinator decides, and without it nothing is served: {who} removed from the voters; \
             `larder cluster voters add {} {}` has three of them decide again",
            addresses.join(","),
            addresses[0]
        ))
    }
}

/// A change of the group's membership.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Change {
    /// Add a learner, which is to become a voter.
    Learn(VoterId),
    /// Remove a learner.
    Forget(VoterId),
    /// Make these the voters.
    Vote(BTreeSet<VoterId>),
    /// Make this voter the leader, so that it can remove the current one.
    Promote(VoterId),
}

/// A learner that is at most this far behind can become a voter.
const LAG_MAX: u64 = 8;

/// Returns the next change, if one is needed. `own` is the leader. If neither an operator nor a coordinator needs a change,
/// `better` may name other voters.
pub(crate) fn next_change(
    own: VoterId,
    raft_members: &[RaftMember],
    candidates: &[Candidate],
    pending: &PendingOrders,
    better: impl FnOnce() -> Option<BTreeSet<VoterId>>,
) -> Option<Change> {
    let voters: Vec<&RaftMember> =
        raft_members.iter().filter(|raft_member| raft_member.is_voter).collect();
    let is_up = |id: VoterId| id == own || candidates.iter().any(|one| one.id == id && one.is_up);
    if 2 * voters.iter().filter(|voter| is_up(voter.id)).count() <= voters.len() {
        // The change would stay in the log, and take effect when the voters are back.
        return None;
    }
    let next = next_voters(own, &voters, candidates, pending);
    let now: BTreeSet<VoterId> = voters.iter().map(|raft_member| raft_member.id).collect();
    let is_calm = next == now && pending.added.is_empty() && pending.removed.is_empty();
    let next = is_calm.then(better).flatten().unwrap_or(next);
    let learners = raft_members.iter().filter(|raft_member| !raft_member.is_voter);
    if next == now {
        let unwanted = learners.map(|raft_member| raft_member.id).next();
        return unwanted.map(Change::Forget);
    }
    for id in next.difference(&now) {
        let Some(raft_member) = raft_members.iter().find(|raft_member| raft_member.id == *id)
        else {
            return Some(Change::Learn(*id));
        };
        if raft_member.lag.is_none_or(|lag| lag > LAG_MAX) {
            return None;
        }
    }
    if next.contains(&own) {
        return Some(Change::Vote(next));
    }
    // A leader never removes itself. If only its own log had that entry, the others could need its vote, which it
    // refuses to shorter logs, while openraft does not let it stand for election.
    let is_ready = |one: &&RaftMember| {
        next.contains(&one.id) && is_up(one.id) && one.lag.is_some_and(|lag| lag <= LAG_MAX)
    };
    let mut ready: Vec<&RaftMember> = raft_members.iter().filter(is_ready).collect();
    ready.sort_by_key(|one| (!one.is_voter, one.lag));
    let successor = ready.first()?;
    Some(match successor.is_voter {
        true => Change::Promote(successor.id),
        false => {
            Change::Vote(ready.iter().take(VOTERS - 1).map(|one| one.id).chain([own]).collect())
        }
    })
}

/// Lets only as many stopping voters count as leaving as there are coordinators to take their votes. The others stay
/// voters, as after a crash. Otherwise servers that stop one after another would leave a single voter, without whose
/// disk the cluster could not start again.
pub(crate) fn keep_votes(raft_members: &[RaftMember], candidates: &mut [Candidate]) {
    let voters = || raft_members.iter().filter(|it| it.is_voter);
    if voters().count() < VOTERS {
        // A single voter passes its vote on by way of two voters.
        return;
    }
    // A coordinator that has lost its log takes its own former vote.
    let is_spare = |one: &&Candidate| {
        one.is_up
            && !one.is_leaving
            && !one.is_removed
            && voters().all(|it| it.member != one.member && it.address != one.address)
    };
    let spares = candidates.iter().filter(is_spare).count();
    let stopping = candidates
        .iter_mut()
        .filter(|one| one.is_leaving && !one.is_removed && voters().any(|it| it.id == one.id));
    stopping.skip(spares).for_each(|one| one.is_leaving = false);
}

/// Returns the voters that the group should have.
fn next_voters(
    own: VoterId,
    voters: &[&RaftMember],
    candidates: &[Candidate],
    pending: &PendingOrders,
) -> BTreeSet<VoterId> {
    let stays = |raft_member: &RaftMember| {
        let candidate = candidates.iter().find(|candidate| candidate.id == raft_member.id);
        let is_up = candidate.is_some_and(|candidate| candidate.is_up && !candidate.is_leaving);
        let leads =
            raft_member.id == own && candidate.is_none_or(|candidate| !candidate.is_leaving);
        leads || is_up
    };
    let has_left = |raft_member: &RaftMember| {
        candidates.iter().any(|candidate| candidate.id == raft_member.id && candidate.is_leaving)
    };
    // The member has a new log, or another member has its address.
    let is_replaced = |raft_member: &RaftMember| {
        let is_other = |other: &Candidate| {
            other.id != raft_member.id
                && (other.member == raft_member.member || other.address == raft_member.address)
        };
        !stays(raft_member) && candidates.iter().any(|other| other.is_up && is_other(other))
    };
    // The order may have gone to an earlier leader. Then only the voter itself reports it.
    let excluded = pending.excluded(candidates);
    let is_removed = |raft_member: &RaftMember| {
        pending.removed.contains(&raft_member.member)
            || excluded.iter().any(|one| one.id == raft_member.id)
    };
    // A voter that crashed may come back: it is replaced at once only if an operator names another coordinator.
    let is_new = |id: &&NodeId| voters.iter().all(|raft_member| raft_member.member != **id);
    let mut vacancies = pending.added.iter().filter(is_new).count();
    let mut gives_way = |raft_member: &RaftMember| {
        let is_gone = !stays(raft_member) && vacancies > 0;
        vacancies -= usize::from(is_gone);
        is_gone
    };
    let mut next: Vec<VoterId> = Vec::new();
    for raft_member in voters {
        if !(is_removed(raft_member)
            || has_left(raft_member)
            || is_replaced(raft_member)
            || gives_way(raft_member))
        {
            next.push(raft_member.id);
        }
    }
    let wanted = (voters.len().max(VOTERS) + vacancies).min(VOTERS_MAX) | 1;
    let is_spare = |candidate: &&Candidate| {
        let is_voter = voters.iter().any(|raft_member| raft_member.id == candidate.id);
        candidate.is_up && !candidate.is_leaving && !is_voter && !pending.excludes(candidate)
    };
    let mut spares: Vec<&Candidate> = candidates.iter().filter(is_spare).collect();
    spares.sort_by_key(|spare| (!pending.added.contains(&spare.member), spare.id));
    let kept = next.len();
    next.extend(spares.iter().map(|spare| spare.id).take(wanted.saturating_sub(kept)));
    if next.len().is_multiple_of(2) && next.len() > kept {
        next.pop();
    }
    let is_down =
        |id: VoterId| voters.iter().any(|raft_member| raft_member.id == id && !stays(raft_member));
    let is_asked = voters.iter().any(|raft_member| is_removed(raft_member));
    if is_asked && next.len() > VOTERS && next.len().is_multiple_of(2) {
        // Four voters are no safer than three. One that is down goes first.
        let last = next.iter().rposition(|&id| id != own && is_down(id));
        let last = last.or_else(|| next.iter().rposition(|&id| id != own));
        last.map(|at| next.remove(at));
    }
    let now = || match voters.len() {
        // They are left over from an interrupted handover.
        2 => BTreeSet::from([own]),
        _ => voters.iter().map(|raft_member| raft_member.id).collect(),
    };
    let has_majority = 2 * next.iter().filter(|&&id| is_down(id)).count() < next.len();
    if has_majority
        && !next.len().is_multiple_of(2)
        && (next.len() >= voters.len() || next.len() >= VOTERS)
    {
        return next.into_iter().collect();
    }
    // There are too few coordinators. The voters stay as they are while a majority of them is up.
    let staying: Vec<VoterId> = voters
        .iter()
        .filter(|raft_member| stays(raft_member) && !is_removed(raft_member))
        .map(|raft_member| raft_member.id)
        .collect();
    if 2 * staying.len() > voters.len() && !is_asked {
        return now();
    }
    let last = if staying.contains(&own) { Some(own) } else { staying.first().copied() };
    last.or(spares.first().map(|spare| spare.id)).map_or_else(now, |last| [last].into())
}

/// A voter or learner, for operators.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct VoterStatus {
    /// Its name.
    pub(crate) member: NodeId,
    /// Where it listens for RESP.
    pub(crate) address: String,
    /// Whether it leads the group.
    pub(crate) is_leader: bool,
    /// Whether it is a voter, not a learner.
    pub(crate) is_voter: bool,
    /// Whether its heartbeats arrive, and it can use its log.
    pub(crate) is_up: bool,
    /// It runs, but cannot use its log, for instance because the disk is full.
    #[serde(default)]
    pub(crate) is_failing: bool,
    /// How many entries it is behind the leader, if known.
    pub(crate) lag: Option<u64>,
}

/// The Raft group, for operators.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct GroupStatus {
    /// The leader's term; 0 while one coordinator decides alone.
    pub(crate) term: u64,
    /// Its voters and learners.
    pub(crate) voters: Vec<VoterStatus>,
    /// The coordinators that are up, but become voters only if an operator adds them again.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) removed: Vec<NodeId>,
    /// What the operator should do, if anything.
    pub(crate) advice: String,
}

/// Returns what to do about a minority of voters that is down, if there is one.
pub(crate) fn outage(voters: &[VoterStatus]) -> Option<String> {
    let mut down = voters.iter().filter(|voter| voter.is_voter && !voter.is_up);
    let (first, second) = (down.next()?, down.next());
    let address = &first.address;
    Some(match second {
        _ if first.is_failing => {
            format!(
                "the voter at {address} runs, but cannot use its data directory: check its disk"
            )
        }
        Some(second) => format!(
            "the voters at {address} and {} are down, and no other may fail: start them again, or replace them with \
             `larder cluster voters remove`",
            second.address
        ),
        None => format!(
            "the voter at {address} is down: start it again, or replace it with `larder cluster voters remove`"
        ),
    })
}

impl GroupStatus {
    /// Returns what to do if too few voters are up to decide.
    pub(crate) fn rescue(&self) -> Option<String> {
        let voters = self.voters.iter().filter(|one| one.is_voter);
        let (up, missing): (Vec<&VoterStatus>, Vec<&VoterStatus>) =
            voters.partition(|one| one.is_up);
        let count = up.len() + missing.len();
        if 2 * missing.len() < count.max(1) {
            return None;
        }
        let addresses = |is_failing: bool| -> Vec<&str> {
            let meant = missing.iter().filter(|one| one.is_failing == is_failing);
            meant.map(|one| one.address.as_str()).collect()
        };
        let start = match addresses(false)[..] {
            [] => None,
            [one] => Some(format!("start the coordinator at {one} again, with its directory")),
            ref all => Some(format!(
                "start the coordinators at {} again, with their directories",
                all.join(" and ")
            )),
        };
        let mend = addresses(true).into_iter().map(|one| {
            format!(
                "check the disk at {one}: the coordinator runs, but cannot use its data directory"
            )
        });
        let advice: Vec<String> = start.into_iter().chain(mend).collect();
        // A voter that fails again and again may still confirm leases in between.
        Some(format!(
            "only {} of {count} voters are up, so nobody decides, and nothing is served once leases have ended: {}",
            up.len(),
            advice.join("; ")
        ))
    }
}

#[cfg(test)]
mod tests;
