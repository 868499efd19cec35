//! The addresses with which a member starts to look for others, and why they lead to none.

use super::connections::Occupant;
use super::preface::Failure;
use crate::cluster::{JoinFailure, NodeId};
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// The result of dialling an address.
#[derive(Clone, PartialEq)]
pub(super) enum Outcome {
    Connected,
    /// Nobody listens there.
    Refused,
    /// Somebody does, but not another member of this cluster.
    Failed(Failure),
    /// Any other error.
    Error(String),
}

impl Outcome {
    /// Returns whether waiting does not help.
    fn is_mistake(&self) -> bool {
        matches!(self, Outcome::Failed(Failure::OtherKey | Failure::ClientPort | Failure::NoMember))
    }
}

/// A `host:port` from `--join`, or that of a coordinator known to the last incarnation.
pub(super) struct Seed {
    pub(super) name: String,
    /// It is from `--join`.
    pub(super) is_given: bool,
    pub(super) is_resolving: bool,
    /// Why the name has no address.
    unresolved: Option<String>,
    addresses: BTreeMap<SocketAddr, Option<Outcome>>,
}

impl Seed {
    pub(super) fn new(name: String, is_given: bool) -> Self {
        let addresses = name.parse().into_iter().map(|address| (address, None)).collect();
        Seed { name, is_given, is_resolving: false, unresolved: None, addresses }
    }

    /// Records the result of resolving its name.
    pub(super) fn resolved(&mut self, found: &Result<Vec<SocketAddr>, String>) {
        (self.is_resolving, self.unresolved) = (false, found.as_ref().err().cloned());
        let mut before = std::mem::take(&mut self.addresses);
        let kept = |address: &SocketAddr| (*address, before.remove(address).flatten());
        self.addresses = found.iter().flatten().map(kept).collect();
    }

    /// Records the result of dialling an address, if it is one of its own.
    pub(super) fn dialled(&mut self, address: SocketAddr, outcome: &Outcome) {
        let Some(last) = self.addresses.get_mut(&address) else { return };
        // A server that rejects this member sometimes resets the connection before its answer is read.
        let is_reset = match outcome {
            Outcome::Error(error) => error.contains("reset") || error.contains("Broken pipe"),
            _ => *outcome == Outcome::Failed(Failure::Closed),
        };
        if !(is_reset && last.as_ref().is_some_and(Outcome::is_mistake)) {
            *last = Some(outcome.clone());
        }
    }

    /// Returns whether this is one of its addresses, and the last attempt there has failed.
    pub(super) fn has_failed_at(&self, address: SocketAddr) -> bool {
        matches!(self.addresses.get(&address), Some(Some(last)) if *last != Outcome::Connected)
    }

    /// Returns who is there. `member` finds the one that is connected at an address.
    pub(super) fn seat(&self, member: impl Fn(&SocketAddr) -> Option<NodeId>) -> Occupant {
        let has =
            |failure| self.addresses.values().flatten().any(|it| *it == Outcome::Failed(failure));
        match self.addresses.keys().find_map(member) {
            Some(id) => Occupant::Member(id),
            None if has(Failure::OtherCluster) => Occupant::Stranger,
            None if has(Failure::Oneself) => Occupant::Own,
            None => Occupant::Empty,
        }
    }

    /// Returns whether it leads only to this member itself.
    pub(super) fn is_own(&self) -> bool {
        let is_own =
            |outcome: &Option<Outcome>| *outcome == Some(Outcome::Failed(Failure::Oneself));
        let mut others = self.addresses.iter().filter(|(_, outcome)| !is_own(outcome));
        self.addresses.values().any(is_own)
            && others
                .all(|(at, outcome)| at.ip().is_loopback() && *outcome == Some(Outcome::Refused))
    }

    /// Returns why it leads to no member. The fingerprint is that of this member's key.
    pub(super) fn failure(&self, fingerprint: &str) -> Option<JoinFailure> {
        let outcomes = || self.addresses.values().flatten();
        if outcomes().any(|outcome| *outcome == Outcome::Connected) {
            return None;
        }
        let outcome = outcomes().max_by_key(|outcome| outcome.is_mistake());
        let reason = match outcome {
            None => self.unresolved.clone()?,
            Some(Outcome::Connected | Outcome::Failed(Failure::Joining)) => return None,
            Some(Outcome::Refused) => "nobody listens there".to_owned(),
            Some(Outcome::Failed(failure)) => failure.explain(fingerprint),
            Some(Outcome::Error(error)) => error.clone(),
        };
        let source = if self.is_given { "--join" } else { "the coordinator at" };
        Some(JoinFailure {
            text: format!("cannot connect to {source} {}: {reason}", self.name),
            is_mistake: outcome.is_some_and(Outcome::is_mistake),
        })
    }
}
