//! A member's view of its cluster, for users and programs.

pub(crate) mod delays;
pub(super) mod leavers;
pub(crate) mod machines;
pub(super) mod outages;
pub(super) mod protection;
pub(super) mod roster;
pub(super) mod service;
pub(crate) mod tolerance;
pub(super) mod warnings;

use super::ports;
use super::protocol::message::Role;
use super::protocol::versions::{Incompatible, Versions};
use super::rules::SILENT_MS;
use super::table::{ClusterId, Epoch, Member, NodeId, Table};
use super::voters::GroupStatus;
use crate::report::{ClusterReport, Standbys};
use serde::{Deserialize, Serialize};
use warnings::Warning;

/// The state of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum MemberState {
    /// It sends heartbeats and, if it is a node, holds a lease.
    Up,
    /// A node that is not in the table yet.
    Joining,
    /// It has asked to leave.
    Leaving,
    /// A node that sends heartbeats, but holds no lease: it serves nothing.
    NoLease,
    /// Its connection is closed, or it sends no heartbeats.
    Down,
    /// The leader has restarted, and has not heard the member since.
    NotHeard,
}

/// A member as seen by the leader.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct MemberStatus {
    /// Its identifier.
    pub(crate) id: NodeId,
    /// Node or coordinator.
    pub(crate) role: Role,
    /// Where it listens for RESP.
    pub(crate) address: String,
    /// Whether it is the leader.
    #[serde(rename = "is_authority")]
    pub(crate) is_leader: bool,
    /// Its state.
    pub(crate) state: MemberState,
    /// The epoch of the table that it uses.
    pub(crate) epoch: Epoch,
    /// The memory that it offers, in bytes.
    pub(crate) capacity: u64,
    /// The number of slots that it owns.
    pub(crate) slots: u16,
    /// Milliseconds since its last heartbeat. `None` if there was none since the leader started.
    pub(crate) heard_ms: Option<u64>,
    /// Milliseconds until its lease has certainly expired; 0 if it has none.
    pub(crate) lease_ms: u64,
    /// Whether its connection is open.
    pub(crate) is_connected: bool,
    /// Whether it has asked to leave.
    pub(crate) is_leaving: bool,
    /// The percentage copied of the keys that will move to other nodes. `None` if none will.
    #[serde(default)]
    pub(crate) copied_percent: Option<u8>,
    /// Why slots that should move cannot: copying their keys fails.
    #[serde(default)]
    pub(crate) copy_failure: Option<String>,
    /// The number of slots that it has lost without their keys since it started.
    #[serde(default)]
    pub(crate) lost_slots: u32,
    /// The number of slots that a node will own after all moves. `None` for coordinators.
    #[serde(default)]
    pub(crate) share: Option<u16>,
    /// Why a node cannot join: the last error when the leader tried to connect to its port for clients.
    #[serde(default)]
    pub(crate) closed_port: Option<String>,
    /// Whether it is a coordinator without a data directory that it can use.
    #[serde(default)]
    pub(crate) cannot_vote: bool,
}

impl MemberStatus {
    /// Explains why it gets no slots, if the leader cannot connect to it.
    pub(crate) fn join_problem(&self) -> Option<String> {
        let reason = self.closed_port.as_ref().filter(|_| self.state == MemberState::Joining)?;
        Some(format!(
            "the node at {} gets no slots, because the leader cannot connect to it. {}",
            self.address,
            ports::advice(reason)
        ))
    }

    /// Returns whether it is a node that cannot be reached.
    pub(crate) fn is_down_node(&self) -> bool {
        self.role == Role::Node && self.state == MemberState::Down
    }
}

/// The cluster as seen by the leader.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Status {
    /// The age of this status in milliseconds.
    pub(crate) age_ms: u64,
    /// The current table.
    pub(crate) epoch: Epoch,
    /// All known members, and recently lost nodes.
    pub(crate) members: Vec<MemberStatus>,
    /// The number of slots that were taken from their primaries, which have not given them up yet.
    pub(crate) releasing: u16,
    /// The number of slots without a primary.
    pub(crate) unowned: u16,
    /// The number of slots that still have to be taken from their primaries for all members to have their share.
    #[serde(default)]
    pub(crate) planned: u16,
    /// The number of nodes that are about to join. Those to which the leader cannot connect do not count.
    pub(crate) joining: u16,
    /// Milliseconds until the leader grants leases: after a start, it waits for older ones to expire.
    pub(crate) starts_in_ms: u64,
    /// Why the leader has stopped deciding, if it has.
    pub(crate) refused: Option<String>,
    /// Why the leader cannot write the slot table, if it cannot: until it can, nothing moves. With voters, why the
    /// coordinator that shows this status cannot use its log: the others still decide.
    #[serde(default)]
    pub(crate) unwritable: Option<String>,
    /// The Raft group of the coordinators that decide.
    #[serde(default)]
    pub(crate) group: Option<GroupStatus>,
}

impl Status {
    /// Returns what to do if too few voters are up to decide. They may have been lost a moment ago.
    pub(crate) fn rescue(&self) -> Option<String> {
        self.group.as_ref()?.rescue()
    }

    /// Returns what is wrong with the cluster although requests may be served, a sentence each.
    pub(crate) fn flaws(&self) -> Vec<String> {
        let shut_out = self.members.iter().filter_map(MemberStatus::join_problem);
        self.rescue().into_iter().chain(self.write_problem()).chain(shut_out).collect()
    }

    /// Returns the percentage copied of the keys in slots that have to move, which is that of the slowest node. `None`
    /// if none has to, or no node has begun.
    pub(crate) fn copied_percent(&self) -> Option<u8> {
        let percents = self.members.iter().filter_map(|member| member.copied_percent);
        percents.min().filter(|_| self.planned > 0)
    }

    /// Returns why nobody can decide on a new table, so that no slot moves.
    pub(crate) fn obstacle(&self) -> Option<String> {
        let unwritable = self.unwritable.clone().filter(|_| !self.has_voters());
        self.rescue().or_else(|| self.refused.clone()).or(unwritable)
    }

    /// Returns what it means that a directory cannot be written, if so.
    pub(crate) fn write_problem(&self) -> Option<String> {
        let error = self.unwritable.as_ref()?;
        let what = if self.has_voters() {
            "this coordinator cannot use its data directory, so it does not vote"
        } else {
            "the leader cannot change the slot table until it can write it"
        };
        Some(format!("{what}: {error}"))
    }

    /// Returns whether coordinators decide together. Then `unwritable` is about the directory of the one that shows
    /// this status, and the others can decide without it.
    fn has_voters(&self) -> bool {
        self.group.as_ref().is_some_and(|group| !group.voters.is_empty())
    }

    /// Returns this status as it is `by_ms` later, as far as it still holds. The member `own` shows it.
    #[must_use]
    pub(crate) fn aged(&self, by_ms: u64, own: NodeId) -> Status {
        let mut status = self.clone();
        status.age_ms += by_ms;
        status.starts_in_ms = status.starts_in_ms.saturating_sub(by_ms);
        for member in &mut status.members {
            let since_ms = if member.id == own { 0 } else { by_ms };
            member.heard_ms = member.heard_ms.map(|heard_ms| heard_ms + since_ms);
            member.lease_ms = member.lease_ms.saturating_sub(by_ms);
            // The state must agree with the times beside it.
            member.state = match member.state {
                state @ (MemberState::Down | MemberState::NotHeard) => state,
                _ if member.heard_ms.is_none_or(|heard_ms| heard_ms >= SILENT_MS) => {
                    MemberState::Down
                }
                MemberState::Up if member.role == Role::Node && member.lease_ms == 0 => {
                    MemberState::NoLease
                }
                state => state,
            };
        }
        status
    }
}

/// A member's view of the cluster.
#[derive(Clone, Debug, Default)]
pub(crate) struct View {
    /// The newest table that this member knows.
    pub(crate) table: Table,
    /// Its members that are unavailable, as far as this member knows.
    pub(crate) down: Vec<NodeId>,
    /// The last status from the leader, updated by this member. `None` on nodes.
    pub(crate) status: Option<Status>,
    /// The time of this view, by [`now_ms`](super::now_ms).
    pub(crate) at_ms: u64,
}

impl View {
    /// Returns the addresses of the nodes that are down, and for how many milliseconds each has been silent. A node is
    /// omitted if another one that is up has its address.
    pub(crate) fn down_nodes(&self, now_ms: u64) -> Vec<(&str, Option<u64>)> {
        let age_ms = now_ms.saturating_sub(self.at_ms);
        self.status.as_ref().map_or(Vec::new(), |status| status.down_nodes(age_ms))
    }
}

impl Status {
    /// See [`View::down_nodes`].
    pub(crate) fn down_nodes(&self, age_ms: u64) -> Vec<(&str, Option<u64>)> {
        let members = || self.members.iter();
        let is_replaced = |address: &str| {
            let mut nodes = members().filter(|member| member.role == Role::Node);
            nodes.any(|member| member.address == address && member.state != MemberState::Down)
        };
        members()
            .filter(|member| member.is_down_node() && !is_replaced(&member.address))
            .map(|member| (&*member.address, member.heard_ms.map(|heard_ms| heard_ms + age_ms)))
            .collect()
    }
}

/// A server's description of its cluster: the reply to `LARDER CLUSTER`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Overview {
    /// Its own identifier.
    pub(crate) id: NodeId,
    /// Whether it is a coordinator.
    pub(crate) is_coordinator: bool,
    /// Whether it serves, and when it last heard the leader.
    pub(crate) service: ClusterReport,
    /// The id of the cluster, if it has one.
    #[serde(default)]
    pub(crate) cluster: Option<ClusterId>,
    /// The newest table that it knows.
    pub(crate) epoch: Epoch,
    /// The nodes of that table, and the number of slots that each owns.
    pub(crate) nodes: Vec<(Member, u16)>,
    /// Those of them that are unavailable, as far as it knows.
    pub(crate) down: Vec<NodeId>,
    /// Whether this node holds a lease. `None` on coordinators.
    pub(crate) has_lease: Option<bool>,
    /// The last status from the leader. `None` on nodes.
    pub(crate) status: Option<Status>,
    /// The versions of the member protocol that this server supports.
    #[serde(default)]
    pub(crate) member_protocol: Option<Versions>,
    /// The version that it uses with each connected member.
    #[serde(default)]
    pub(crate) protocols: Vec<(NodeId, u16)>,
    /// Members that have no version in common with it.
    #[serde(default)]
    pub(crate) incompatible: Vec<Incompatible>,
    /// The addresses of members of other clusters that have the same key, and were refused.
    #[serde(default)]
    pub(crate) strangers: Vec<String>,
    #[serde(default)]
    pub(crate) warnings: Vec<Warning>,
    #[serde(default)]
    pub(crate) feature_level: u16,
    /// The settings in force.
    #[serde(default)]
    pub(crate) atomicity: String,
    #[serde(default)]
    pub(crate) colocate: String,
    #[serde(default)]
    pub(crate) colocate_auto: String,
    /// How many keys the running nodes have lost in moves, as far as their releases count that.
    #[serde(default)]
    pub(crate) lost_keys: Vec<(NodeId, u64)>,
    /// Whether the server is a node that is leaving.
    #[serde(default)]
    pub(crate) is_draining: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) standbys: Option<Standbys>,
    #[serde(default)]
    pub(crate) machines: Vec<Machine>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) may_fail: Option<Tolerance>,
}

/// How many machines, or zones, may fail right now without an outage or a loss, whichever they are.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Tolerance {
    pub(crate) machines: u16,
    /// `None` if no node has a zone.
    pub(crate) zones: Option<u16>,
    /// Why one of these is 0.
    pub(crate) reason: String,
}

/// What to do about two clusters with the same key. Neither knows which of them matters.
pub(crate) const MERGE_ADVICE: &str = "To have only one, leave the cluster that has your keys running, and start the members \
     of the other again with --join to it, an empty --data-dir and no --authority; a `larder server` with an empty --dir";

impl Overview {
    /// Returns why this server does not talk to some members, a sentence each.
    pub(crate) fn refused_members(&self) -> impl Iterator<Item = String> {
        let strangers = self.strangers.iter().map(|address| {
            format!(
                "The member at {address} belongs to another cluster, which has the same key. {MERGE_ADVICE}"
            )
        });
        self.incompatible.iter().map(|member| format!("The member at {member}")).chain(strangers)
    }
}

/// The members of one `larder server`, or the others on one host.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Machine {
    /// The address of its coordinator, or the host.
    pub(crate) address: String,
    pub(crate) is_server: bool,
    /// `up`, `degraded` or `down`.
    pub(crate) state: String,
    /// Those of its members, separated by commas.
    pub(crate) release: String,
    /// Empty if it has none.
    pub(crate) zone: String,
    pub(crate) coordinators: u16,
    #[serde(rename = "owners")]
    pub(crate) primaries: u16,
    pub(crate) standbys: u16,
    pub(crate) slots: u16,
    /// The addresses of its nodes, the primaries first.
    pub(crate) nodes: Vec<String>,
}
