//! The members whose heartbeats a coordinator receives. It needs them when it becomes the leader.

use crate::cluster::failover::pairs::Report;
use crate::cluster::{
    Candidate, FORGET_MS, Heartbeat, NodeId, PEERS_MAX, RaftMember, Role, SILENT_MS, STALL_MS,
    Status, Table, VoterId,
};
use std::collections::BTreeMap;

/// A coordinator can become a voter after its heartbeats have arrived for this time.
const SETTLED_MS: u64 = 1000;

/// A gap of this length between two calls of [`Sightings::catch_up`] means that this process was paused. Normal gaps
/// are several times shorter.
const PAUSE_MS: u64 = 2 * STALL_MS;

/// A member, and its last heartbeat.
struct Sighting {
    heartbeat: Heartbeat,
    heard_ms: u64,
    /// Since when its heartbeats have arrived without a gap.
    since_ms: u64,
    is_connected: bool,
    /// It was heard until its connection closed.
    is_sudden: bool,
    /// What a node has said about its end.
    is_ending: bool,
    leaves_file: bool,
}

impl Sighting {
    fn is_up(&self, now_ms: u64) -> bool {
        self.is_connected && now_ms < self.heard_ms + SILENT_MS
    }
}

/// The members and their last heartbeats.
#[derive(Default)]
pub(super) struct Sightings {
    members: BTreeMap<NodeId, Sighting>,
    /// When this process last ran.
    last_ms: u64,
}

impl Sightings {
    /// Detects a pause of this process, and does not hold that time against other members.
    pub(super) fn catch_up(&mut self, now_ms: u64) {
        let gap_ms = now_ms.saturating_sub(std::mem::replace(&mut self.last_ms, now_ms));
        if gap_ms >= PAUSE_MS {
            self.members.values_mut().for_each(|sighting| sighting.heard_ms += gap_ms);
        }
    }

    pub(super) fn record_heartbeat(&mut self, now_ms: u64, heartbeat: &Heartbeat) {
        self.catch_up(now_ms);
        let is_new = !self.members.contains_key(&heartbeat.id);
        if is_new && self.members.len() >= PEERS_MAX {
            self.members.retain(|_, sighting| now_ms < sighting.heard_ms + FORGET_MS);
            if self.members.len() >= PEERS_MAX {
                return;
            }
        }
        let last = self.members.get(&heartbeat.id).filter(|last| last.is_up(now_ms));
        let since_ms = last.map_or(now_ms, |last| last.since_ms);
        let heartbeat = heartbeat.clone();
        let sighting = Sighting {
            heard_ms: now_ms,
            since_ms,
            is_connected: true,
            heartbeat,
            is_sudden: false,
            is_ending: false,
            leaves_file: false,
        };
        self.members.insert(sighting.heartbeat.id, sighting);
    }

    /// Forgets the members that are down and that the leader has dropped. As a leader, this coordinator would show
    /// them again.
    pub(super) fn follow(&mut self, now_ms: u64, status: &Status, table: &Table) {
        if status.age_ms >= SILENT_MS {
            return;
        }
        let is_known = |id| {
            let mut voters = status.group.iter().flat_map(|group| &group.voters);
            status.members.iter().any(|member| member.id == id)
                || voters.any(|voter| voter.member == id)
                || table.number(id).is_some()
                || table.stream_to(id).is_some()
        };
        self.members.retain(|&id, sighting| sighting.is_up(now_ms) || is_known(id));
    }

    /// Records what came with the last heartbeat.
    pub(super) fn record_report(&mut self, id: NodeId, report: &Report) {
        if let Some(sighting) = self.members.get_mut(&id) {
            (sighting.is_ending, sighting.leaves_file) = (report.is_ending, report.leaves_file());
        }
    }

    pub(super) fn closed(&mut self, now_ms: u64, id: NodeId) {
        let has_run = now_ms < self.last_ms + PAUSE_MS;
        if let Some(sighting) = self.members.get_mut(&id).filter(|it| it.is_connected) {
            (sighting.is_sudden, sighting.is_connected) =
                (has_run && sighting.is_up(now_ms), false);
        }
    }

    /// Returns for each member whether it would leave a final snapshot, and whether its connection closed suddenly.
    pub(super) fn last_words(&self) -> impl Iterator<Item = (NodeId, bool, bool)> + '_ {
        self.members.iter().map(|(&id, sighting)| (id, sighting.leaves_file, sighting.is_sudden))
    }

    /// Returns whether a node that was told to stop is still running.
    pub(super) fn has_ending_node(&self, now_ms: u64) -> bool {
        self.members.values().any(|sighting| sighting.is_ending && sighting.is_up(now_ms))
    }

    /// Returns the last heartbeats and the times of their arrival.
    pub(super) fn heartbeats(&self) -> impl Iterator<Item = (Heartbeat, u64)> + '_ {
        self.members.values().map(|sighting| (sighting.heartbeat.clone(), sighting.heard_ms))
    }

    /// Returns the members whose connection is closed.
    pub(super) fn gone(&self) -> Vec<NodeId> {
        let gone = self.members.iter().filter(|(_, sighting)| !sighting.is_connected);
        gone.map(|(&id, _)| id).collect()
    }

    /// Returns whether the heartbeats of a member arrive.
    pub(super) fn is_up(&self, now_ms: u64, id: NodeId) -> bool {
        self.members.get(&id).is_some_and(|sighting| sighting.is_up(now_ms))
    }

    /// Returns whether a voter runs, but cannot use its log.
    pub(super) fn is_failing(&self, now_ms: u64, id: NodeId) -> bool {
        self.members.get(&id).is_some_and(|sighting| {
            let Heartbeat { leaving, ref voter, .. } = sighting.heartbeat;
            sighting.is_up(now_ms) && voter.is_none() && !leaving
        })
    }

    /// Replaces the addresses of voters in the log, which are those at which they joined, with the last ones known.
    pub(super) fn locate(&self, mut raft_members: Vec<RaftMember>) -> Vec<RaftMember> {
        for raft_member in &mut raft_members {
            if let Some(sighting) = self.members.get(&raft_member.member) {
                raft_member.address.clone_from(&sighting.heartbeat.address);
            }
        }
        raft_members
    }

    /// Returns the address of a coordinator with the log of another group: it can never be a voter of this one.
    pub(super) fn stranger(&self, now_ms: u64, group: u64) -> Option<&str> {
        let is_stranger = |one: &&Sighting| {
            let voter = one.heartbeat.voter.as_ref();
            one.is_up(now_ms) && voter.is_some_and(|voter| ![0, group].contains(&voter.group))
        };
        Some(&self.members.values().find(is_stranger)?.heartbeat.address)
    }

    /// Returns the coordinators that can be voters of this group.
    pub(super) fn candidates(&self, now_ms: u64, group: u64, voters: &[VoterId]) -> Vec<Candidate> {
        let candidate = |sighting: &Sighting| {
            let Heartbeat { id: member, ref address, leaving, ref voter, .. } = sighting.heartbeat;
            let voter = voter.as_ref().filter(|voter| [0, group].contains(&voter.group))?;
            let is_known = voters.contains(&voter.id) || now_ms >= sighting.since_ms + SETTLED_MS;
            Some(Candidate {
                id: voter.id,
                member,
                address: address.clone(),
                is_up: sighting.is_up(now_ms) && is_known,
                is_leaving: leaving,
                is_removed: voter.is_removed,
            })
        };
        let coordinators =
            self.members.values().filter(|one| one.heartbeat.role == Role::Coordinator);
        coordinators.filter_map(candidate).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::{Follower, Identity};

    #[test]
    fn a_pause_of_ones_own_does_not_count() {
        let id = NodeId([1; 20]);
        let identity = Identity { id, incarnation: 1, address: "h:1".to_owned() };
        let heartbeat = Follower::new(identity, 0).tick(0).unwrap();
        let mut sightings = Sightings::default();
        sightings.record_heartbeat(10_000, &heartbeat);
        sightings.catch_up(10_500);
        sightings.catch_up(70_500);
        assert!(sightings.is_up(70_500, id));
        // The member is silent from now on.
        (0..10).for_each(|n| sightings.catch_up(70_500 + n * 200));
        assert!(!sightings.is_up(70_500 + SILENT_MS, id));
    }
}
