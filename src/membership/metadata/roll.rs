//! Which metadata each process has, according to its heartbeats. Every coordinator keeps this, as it may be the next
//! leader.

use crate::cluster::metadata::Stamp;
use crate::cluster::migration::colocation::{Survey, Vote};
use crate::cluster::{FORGET_MS, Heartbeat, LEASE_MS, MARGIN_MS, NodeId, Role, Table};
use crate::config::ExemptUse;
use crate::feature::LEVEL;
use crate::membership::wire::Holding;
use std::collections::{BTreeMap, BTreeSet};

/// A grant has certainly expired this long after its heartbeat has arrived.
pub(crate) const EXPIRED_MS: u64 = LEASE_MS + MARGIN_MS;

struct Process {
    address: String,
    role: Role,
    holding: Holding,
    heard_ms: u64,
    is_leaving: bool,
    is_connected: bool,
}

/// Whether metadata holds on all members.
pub(crate) enum Spread {
    Pending,
    Complete,
    /// The member at this address has not confirmed it, and may serve without a grant.
    Unconfirmed(String),
}

/// The processes that were heard lately, by id and incarnation.
#[derive(Default)]
pub(crate) struct Roll(BTreeMap<(NodeId, u64), Process>);

impl Roll {
    /// Records a heartbeat. Returns whether the sender is new, or has other metadata than before.
    pub(crate) fn heard(&mut self, now_ms: u64, heartbeat: &Heartbeat, holding: Holding) -> bool {
        let Heartbeat { id, role, leaving: is_leaving, .. } = *heartbeat;
        let (address, held) = (heartbeat.address.clone(), (holding.supports, holding.stamp));
        let process =
            Process { address, role, holding, heard_ms: now_ms, is_leaving, is_connected: true };
        let last = self.0.insert((id, heartbeat.incarnation), process);
        last.is_none_or(|last| (last.holding.supports, last.holding.stamp) != held)
    }

    pub(crate) fn closed(&mut self, id: NodeId) {
        self.0.range_mut((id, 0)..=(id, u64::MAX)).for_each(|(_, one)| one.is_connected = false);
    }

    /// Forgets processes that have long been silent, or whose address another one has taken.
    pub(crate) fn forget(&mut self, now_ms: u64) {
        let is_recent = |one: &Process| one.is_recent(now_ms);
        let taken: BTreeSet<String> =
            self.0.values().filter(|one| is_recent(one)).map(|one| one.address.clone()).collect();
        self.0.retain(|_, one| {
            is_recent(one)
                || now_ms < one.heard_ms + FORGET_MS
                    && (one.is_connected || !taken.contains(&one.address))
        });
    }

    /// Returns how far metadata has got that all grants carry since `since_ms`. With `is_strict`, a process whose
    /// connection is closed counts as running.
    pub(crate) fn spread(
        &self,
        now_ms: u64,
        stamp: Stamp,
        since_ms: u64,
        is_strict: bool,
    ) -> Spread {
        let mut spread = Spread::Complete;
        for one in self.0.values() {
            let is_refused = one.holding.supports < stamp.level;
            if one.holding.stamp == stamp || is_refused || !(one.is_connected || is_strict) {
                continue;
            }
            // A node that has just started may wait that long for its first grant.
            if now_ms < one.heard_ms.min(since_ms + EXPIRED_MS) + EXPIRED_MS {
                spread = Spread::Pending;
            } else if is_strict && !one.holding.stamp.is_leased && one.may_serve() {
                return Spread::Unconfirmed(one.address.clone());
            }
        }
        spread
    }

    /// Returns the addresses of all that may serve or have keys, with their votes on the proposal in some metadata.
    pub(crate) fn votes(
        &self,
        now_ms: u64,
        stamp: Stamp,
        table: &Table,
    ) -> Vec<(String, Option<Vote>)> {
        let (mut votes, mut asked) = (Vec::new(), BTreeSet::new());
        for (&(id, _), one) in &self.0 {
            let has_keys = one.role == Role::Node && table.member(id).is_some();
            // A node outside the table gets no slots without the newest metadata.
            let is_idle = one.role == Role::Node && !has_keys && one.holding.stamp != stamp;
            let has_lapsed =
                !one.is_recent(now_ms) && (one.holding.stamp.is_leased || one.role == Role::Node);
            if one.may_serve() && !is_idle && !has_lapsed && one.holding.supports >= stamp.level {
                let is_current = one.holding.stamp == stamp && one.is_recent(now_ms);
                votes.push((one.address.clone(), one.holding.vote.filter(|_| is_current)));
                asked.insert(id);
            }
        }
        let absent = table.members.values().filter(|node| !asked.contains(&node.id));
        votes.extend(absent.map(|node| (node.address.clone(), None)));
        votes
    }

    /// Returns what the members that are heard say for the rules of `colocate`.
    pub(crate) fn surveys(&self, now_ms: u64) -> impl Iterator<Item = &Survey> {
        let heard = self.0.values().filter(move |one| one.is_connected && one.is_recent(now_ms));
        heard.map(|one| &one.holding.survey)
    }

    pub(crate) fn survey_of(&self, id: NodeId) -> Option<&Survey> {
        let processes = self.0.range((id, 0)..=(id, u64::MAX)).map(|(_, one)| one);
        processes.max_by_key(|one| one.heard_ms).map(|one| &one.holding.survey)
    }

    /// Returns the addresses of processes that do not support a feature level, and may be running.
    pub(crate) fn below(&self, level: u16) -> impl Iterator<Item = &str> {
        let below =
            self.0.iter().filter(move |(_, one)| one.holding.supports < level && one.may_serve());
        below.map(|(_, one)| one.address.as_str())
    }

    /// Returns whether a member is connected, and supports this release's feature level.
    pub(crate) fn is_upgraded(&self, id: NodeId) -> bool {
        self.0
            .range((id, 0)..=(id, u64::MAX))
            .any(|(_, one)| one.is_connected && one.holding.supports >= LEVEL)
    }

    /// Returns whether all processes run with the stored value of a setting.
    pub(crate) fn follows(&self, name: &str) -> bool {
        let lacks_name = |own: &[String]| own.iter().all(|it| it != name);
        self.0.values().all(|one| one.holding.own_settings.as_deref().is_some_and(lacks_name))
    }

    /// Returns the memory of the exempt keys of each connected node that has any.
    pub(crate) fn exempt_uses(&self) -> impl Iterator<Item = ExemptUse> {
        self.0.values().filter(|one| one.is_connected).filter_map(|Process { holding, .. }| {
            Some(ExemptUse { bytes: holding.exempt_bytes?, limit: holding.survey.bytes_max })
        })
    }

    /// Returns the address of a node that has no directory for snapshots.
    pub(crate) fn node_without_snapshots(&self) -> Option<&str> {
        self.find_node(|holding| !holding.can_save)
    }

    /// Returns the address of a node that has no directory for cold values.
    pub(crate) fn node_without_disk(&self) -> Option<&str> {
        self.find_node(|holding| !holding.can_save && !holding.has_disk_dir)
    }

    pub(crate) fn has_several_nodes(&self) -> bool {
        self.connected_nodes().nth(1).is_some()
    }

    fn find_node(&self, matches: impl Fn(&Holding) -> bool) -> Option<&str> {
        self.connected_nodes().find(|one| matches(&one.holding)).map(|one| one.address.as_str())
    }

    fn connected_nodes(&self) -> impl Iterator<Item = &Process> {
        self.0.values().filter(|one| one.role == Role::Node && one.is_connected)
    }
}

impl Process {
    /// Returns whether its last grant may still hold.
    fn is_recent(&self, now_ms: u64) -> bool {
        now_ms < self.heard_ms + EXPIRED_MS
    }

    /// Returns whether it may be running, and reach keys. A node loses them with its connection.
    fn may_serve(&self) -> bool {
        self.is_connected || self.role == Role::Coordinator && !self.is_leaving
    }
}
