//! The session of another member: a coordinator with its links, or a node that copies keys.

use super::Session;
use crate::cluster::Challenge;
use crate::journal::Receiver;
use crate::state::{LeaseGate, Server};
use std::ops::RangeInclusive;
use std::sync::Arc;

/// Who is at the other end of a connection.
#[derive(Default)]
enum Peer {
    /// An application or a tool.
    #[default]
    Client,
    /// A member of this server's cluster, which has proved that it knows the key.
    Member,
    /// A member that copies keys of slots that are moving to this node ([`crate::cluster::Imports`]).
    Copier(Option<Box<Receiver>>),
    Listed(Box<Listed>),
}

/// A coordinator with a fixed list of nodes, and the slots that it assigns to this node.
struct Listed {
    name: Box<str>,
    slots: Option<RangeInclusive<u16>>,
}

impl Peer {
    fn listed(name: &str) -> Self {
        Peer::Listed(Box::new(Listed { name: name.into(), slots: None }))
    }
}

#[derive(Default)]
pub(super) struct Member {
    peer: Peer,
    /// The challenge of a coordinator that has not sent its proof yet.
    challenge: Option<Box<Challenge>>,
    /// For a coordinator's link: the gate for each batch.
    pub(super) gate: Option<Arc<LeaseGate>>,
}

impl Member {
    /// Makes the peer a client. The gate stays, or RESET would lift the lease of a link.
    pub(super) fn log_out(&mut self) {
        (self.peer, self.challenge) = (Peer::Client, None);
    }
}

impl Session {
    /// Returns whether the client is a coordinator.
    pub(crate) fn is_coordinator(&self) -> bool {
        !matches!(self.member.peer, Peer::Client) || self.is_link()
    }

    /// Returns whether it may be a coordinator's control link, on which heartbeats arrive.
    #[inline]
    pub(crate) fn is_control(&self) -> bool {
        self.is_coordinator() && !self.is_link()
    }

    /// Returns whether this is a coordinator's link.
    pub(crate) fn is_link(&self) -> bool {
        self.member.gate.is_some()
    }

    /// Returns whether the client has proved to be a coordinator of this node's cluster.
    pub(crate) fn is_internal(&self) -> bool {
        matches!(self.member.peer, Peer::Member | Peer::Copier(_))
    }

    /// Returns whether a node that executes its request does so for a client of the local coordinator.
    #[inline(always)]
    pub(crate) fn is_local(&self) -> bool {
        self.is_local
    }

    /// Returns whether a coordinator has chosen the node for its request, so that the limits of Redis Cluster do not apply.
    #[inline(always)]
    pub(crate) fn is_routed(&self) -> bool {
        self.is_local || self.is_internal()
    }

    /// Returns whether it copies keys of slots that are moving to this node.
    pub(crate) fn is_import(&self) -> bool {
        matches!(self.member.peer, Peer::Copier(_))
    }

    /// Records that a member copies keys on this connection.
    pub(crate) fn begin_import(&mut self) {
        self.member.peer = Peer::Copier(None);
    }

    /// Returns the place for the receiver of its journal, if a member copies keys on this connection.
    pub(crate) fn receiver(&mut self) -> Option<&mut Option<Box<Receiver>>> {
        if let Peer::Copier(receiver) = &mut self.member.peer { Some(receiver) } else { None }
    }

    /// Returns whether the sender has applied its own limits to its requests.
    pub(crate) fn is_prechecked(&self) -> bool {
        self.is_link() || self.is_import()
    }

    /// Returns the slots that a coordinator with a fixed list assigns to this node. Scripts may only use their keys.
    pub(crate) fn slots(&self) -> Option<&RangeInclusive<u16>> {
        let Peer::Listed(listed) = &self.member.peer else { return None };
        listed.slots.as_ref()
    }

    /// Sets these slots, if the client is such a coordinator.
    pub(crate) fn assign_slots(&mut self, assigned: RangeInclusive<u16>) {
        if let Peer::Listed(listed) = &mut self.member.peer {
            listed.slots = Some(assigned);
        }
    }

    /// Logs in a coordinator of the cluster, after its proof.
    pub(crate) fn log_in_internal(&mut self, server: &Server) {
        self.member.peer = Peer::Member;
        self.set_user(server, &server.users.system);
        self.client.note_coordinator();
    }

    /// Stores a coordinator's challenge until its proof arrives.
    pub(crate) fn challenge(&mut self, challenge: Challenge) {
        self.member.challenge = Some(Box::new(challenge));
    }

    /// Takes the challenge for a proof. Each can be used only once.
    pub(crate) fn take_challenge(&mut self) -> Option<Challenge> {
        self.member.challenge.take().map(|challenge| *challenge)
    }

    /// Marks the client as a coordinator with a fixed list of nodes.
    pub(crate) fn introduce(&mut self, coordinator: &str) {
        self.member.peer = Peer::listed(coordinator);
        self.client.note_coordinator();
    }

    /// Makes this a substitute for the session of a coordinator whose connection is blocked.
    pub(crate) fn stand_in(&mut self, is_internal: bool) {
        self.member.peer = if is_internal { Peer::Member } else { Peer::listed("") };
    }

    /// Returns the name of the coordinator, if the client has identified itself as one with a fixed list of nodes.
    pub(crate) fn coordinator(&self) -> Option<&str> {
        let Peer::Listed(listed) = &self.member.peer else { return None };
        Some(&listed.name)
    }

    /// Called when a coordinator sends no more requests: this node need not wait for its announcements any more.
    pub(crate) fn forget_routes(&self, server: &Server) {
        if let Some(cluster) = server.cluster_handle() {
            cluster.forget(self.client.id);
        }
    }

    /// Makes this a coordinator's link.
    pub(crate) fn open_link(&mut self, gate: Arc<LeaseGate>) {
        self.member.gate = Some(gate);
    }

    /// Starts a batch. Returns false if the coordinator may have given up its requests.
    #[inline]
    pub(crate) fn enter(&mut self) -> bool {
        let Some(gate) = &self.member.gate else { return true };
        // While a script blocked this link, another thread may have executed SELECT in its place.
        (self.db, self.is_quiet) = self.client.mode();
        gate.enter()
    }

    /// Returns whether the rest of a long batch may still be executed.
    pub(crate) fn may_continue(&self) -> bool {
        self.member.gate.as_ref().is_none_or(|gate| gate.is_valid())
    }

    /// Returns the gate for commands that continue after their batch.
    pub(crate) fn gate(&self) -> Option<Arc<LeaseGate>> {
        self.member.gate.clone()
    }

    /// Closes the connection without executing the remaining requests, as the coordinator may have given them up.
    #[cold]
    pub(crate) fn close_unread(&self) {
        let client = self.client.addr.as_str();
        tracing::debug!(
            client,
            "the coordinator's lease has expired: closed its link without reading further requests"
        );
        self.client.kill();
    }

    /// Ends a batch.
    #[inline]
    pub(crate) fn leave(&self) {
        if let Some(gate) = &self.member.gate {
            gate.leave();
        }
    }
}
