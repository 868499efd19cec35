//! The messages between members and the leader, except for the one that announces news. Messages may be lost,
//! duplicated, delayed or reordered.

use crate::cluster::table::{Epoch, Member, NodeId, Update};
use crate::cluster::voters::Voter;
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// The role of a process in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Role {
    /// Stores keys.
    Node,
    /// Routes requests to nodes.
    Coordinator,
}

/// Sent by every member to every coordinator each [`crate::cluster::HEARTBEAT_MS`], and at once when something has changed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Heartbeat {
    /// The sender.
    pub(crate) id: NodeId,
    /// The sender's incarnation, which increases with every start of the process.
    #[serde(rename = "boot")]
    pub(crate) incarnation: u64,
    /// The number of the heartbeat within its incarnation, to recognise delayed ones.
    pub(crate) beat: u64,
    /// Node or coordinator.
    pub(crate) role: Role,
    /// Where it listens for RESP, as `host:port`.
    pub(crate) address: String,
    /// Bytes of memory that the node offers; 0 for coordinators.
    pub(crate) capacity: u64,
    /// When it was sent, by the sender's clock. The answer repeats it.
    pub(crate) sent_ms: u64,
    /// The table that the sender uses. A node has given up all slots that this table takes from it: no requests for
    /// them are in flight.
    pub(crate) epoch: Epoch,
    /// The newest table that the sender has heard of.
    pub(crate) seen: Epoch,
    /// The node is still removing keys of lost slots, and should not get new ones yet.
    pub(crate) sweeping: bool,
    /// The sender wants to leave, after others have got its slots.
    pub(crate) leaving: bool,
    /// The remaining time of a node's lease, by its own clock; 0 for coordinators. For display only.
    #[serde(default)]
    pub(crate) lease_ms: u64,
    /// A node's progress with [`Grant::moves`]. `None` if it does not copy keys: its slots start empty at their next
    /// primaries.
    #[serde(default)]
    pub(crate) copied: Option<Box<Copied>>,
    /// The log of a coordinator that can be a voter.
    #[serde(default)]
    pub(crate) voter: Option<Voter>,
}

impl Heartbeat {
    /// Returns whether to handle it instead of those of the last known process with this id. `member` is the entry in
    /// the table. `is_over`: that process has ended, as far as known, or was never heard.
    ///
    /// A restart at the same address replaces it at once. Any other process has to wait until it has ended. Its
    /// incarnation may be lower, because a file was lost or a clock was wrong; it may have moved to another address; or
    /// its data directory is a copy, and both are running. Then the one in the table is the member.
    pub(crate) fn replaces(
        &self,
        (incarnation, address): (u64, &str),
        member: Option<&Member>,
        is_over: bool,
    ) -> bool {
        let is_restart = self.incarnation >= incarnation && self.address == address;
        let is_member =
            self.address != address && member.is_some_and(|member| member.address == self.address);
        is_over || is_restart || is_member
    }
}

/// A node's progress in copying keys to the next primaries of its slots.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Copied {
    /// Slots whose next primary has all keys, except for the latest changes.
    pub(crate) slots: Vec<Move>,
    /// Increases while copying makes progress.
    pub(crate) steps: u64,
    /// The percentage of the keys that are copied. `None` if there is nothing to copy. For display only.
    #[serde(default)]
    pub(crate) percent: Option<u8>,
    /// Why slots cannot move: copying their keys fails repeatedly. For display only.
    #[serde(default)]
    pub(crate) failure: Option<String>,
    /// How many slots have moved without their keys since the node was started. It is shown, nothing is decided by it.
    #[serde(default)]
    pub(crate) lost: u32,
}

impl Copied {
    /// Returns the number of slots that are ready to move.
    pub(crate) fn count(&self) -> usize {
        self.slots.iter().map(|done| done.slots.len()).sum()
    }
}

/// Slots that a node will lose.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Move {
    /// The slots.
    pub(crate) slots: Range<u16>,
    /// Their next primary.
    pub(crate) to: NodeId,
}

/// The leader's answer to a heartbeat.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Grant {
    /// The incarnation that sent the heartbeat.
    #[serde(rename = "boot")]
    pub(crate) incarnation: u64,
    /// When the heartbeat was sent.
    pub(crate) sent_ms: u64,
    /// How long after that time the node may serve its slots; 0 for coordinators.
    pub(crate) lease_ms: u64,
    /// The current table.
    pub(crate) epoch: Epoch,
    /// The changes since the table of the heartbeat, if there are any.
    pub(crate) update: Option<Update>,
    /// Members that have slots but are unavailable.
    pub(crate) down: Vec<NodeId>,
    /// The member, which asked to leave, may do so.
    pub(crate) left: bool,
    /// Slots that the node will lose soon. It should copy their keys to the next primaries.
    #[serde(default)]
    pub(crate) moves: Vec<Move>,
}
