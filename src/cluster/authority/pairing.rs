//! Determines which nodes are standbys, and when their streams begin.

use super::super::message::Heartbeat;
use super::super::pairs::Stream;
use super::super::rules::{DEBOUNCE_MAX_MS, HEARTBEAT_MS, RETURN_MS};
use super::super::table::{Epoch, Member, NodeId, Table};
use super::matching::{Market, Site};
use super::{Authority, Peer, TableAuthority};

/// The longest pause before a standby is filled again. It doubles with each stream that fails before it is in sync.
const REFILL_MAX_MS: u64 = 16_000;
/// After this many such failures, other standbys are preferred.
const FAILURES_MAX: u32 = 2;
/// In a cluster without members, former owners wait this long for those that had taken over.
const ORPHANED_MS: u64 = 2 * DEBOUNCE_MAX_MS;

/// The search for standbys.
#[derive(Default)]
pub(super) struct Pairing {
    is_allowed: bool,
    /// No pair is broken up before this time: an owner may have failed together with another one's standby.
    calm_ms: u64,
    /// The last search, and its result.
    market: Market,
    matched: Vec<Option<usize>>,
}

impl<T: TableAuthority> Authority<T> {
    /// Sets whether the cluster's feature level allows standbys.
    pub(crate) fn allow_standbys(&mut self, is_allowed: bool) {
        self.pairing.is_allowed = is_allowed;
    }

    pub(super) fn is_standby(&self, peer: &Peer) -> bool {
        let Heartbeat { id, ref address, .. } = peer.heartbeat;
        peer.is_node()
            && self.decider.table().is_standby(id, address, peer.has_standby_flag() == Some(true))
    }

    /// Returns a node's entry for the table. A takeover moves no slots, even if the standby has more memory.
    pub(super) fn entry(&self, peer: &Peer) -> Member {
        let (table, mut entry) = (self.decider.table(), peer.member());
        if table.pair_of(entry.id).is_some_and(|pair| pair.offered == Some(entry.capacity)) {
            entry.capacity = table.member(entry.id).map_or(entry.capacity, |it| it.capacity);
        }
        entry
    }

    /// Delays the next stream to the standby of one that is revoked.
    pub(super) fn note_revoked(&mut self, now_ms: u64, stream: &Stream) {
        self.pairing.calm_ms = now_ms + RETURN_MS;
        let peer = self.peers.get_mut(&stream.standby.id);
        if let Some(peer) = peer.filter(|it| it.heartbeat.incarnation == stream.standby_incarnation)
        {
            peer.failed_fills = if stream.is_in_sync { 0 } else { peer.failed_fills + 1 };
            peer.fill_from_ms =
                now_ms + (HEARTBEAT_MS << peer.failed_fills.min(16)).min(REFILL_MAX_MS);
        }
    }

    /// Returns the next table, if owners should get standbys, or better ones.
    pub(super) fn paired(&mut self, now_ms: u64) -> Option<Table> {
        let is_wanted = self.pairing.is_allowed && !self.is_stopping();
        if !is_wanted || !self.peers.values().any(|peer| self.is_standby(peer)) {
            return None;
        }
        // A node that is about to join may be the better owner.
        if self.waiting_nodes(now_ms).any(|peer| now_ms < peer.changed_ms + DEBOUNCE_MAX_MS) {
            return None;
        }
        if self.decider.table().members.is_empty() {
            return self.without_roles(now_ms);
        }
        let (market, owners, standbys) = self.market(now_ms);
        if market != self.pairing.market {
            (self.pairing.matched, self.pairing.market) = (market.matched(), market);
        }
        let Pairing { market: Market { current, .. }, matched, calm_ms, .. } = &self.pairing;
        let table = self.decider.table();
        let standby = |at: usize| self.peers.get(&standbys[matched[at]?]);
        let is_ready = |&at: &usize| {
            standby(at).is_none_or(|peer| {
                let is_open = current.contains(&matched[at]) || self.can_connect(peer);
                is_open && peer.heard_ms >= peer.fill_from_ms && peer.heartbeat.epoch > 0
            })
        };
        let mut changed: Vec<usize> =
            (0..owners.len()).filter(|&at| current[at] != matched[at]).collect();
        if now_ms < *calm_ms || !self.down.is_empty() || !changed.iter().all(is_ready) {
            changed.retain(|at| {
                current[*at].is_none() && !current.contains(&matched[*at]) && is_ready(at)
            });
        }
        if changed.is_empty() {
            return None;
        }
        let mut next = Table { epoch: self.decider.next_epoch(), ..table.clone() };
        for at in changed {
            let owner = self.peers.get(&owners[at])?;
            let stream = standby(at).map(|standby| new_stream(next.epoch, owner, standby));
            next.set_stream(table.number(owners[at])?, stream);
        }
        Some(next)
    }

    /// Returns the nodes whose pairs may change now, and the ids of the owners and the standbys among them.
    fn market(&self, now_ms: u64) -> (Market, Vec<NodeId>, Vec<NodeId>) {
        let table = self.decider.table();
        let able =
            |id| self.up(id, now_ms).filter(|it| it.report.is_some() && !it.heartbeat.leaving);
        let (mut market, mut owners, mut standbys) = (Market::default(), Vec::new(), Vec::new());
        for (&number, member) in &table.members {
            let Some(owner) = able(member.id).filter(|it| self.is_in_charge(it)) else { continue };
            if let Some(stream) = table.stream(number) {
                let standby = able(stream.standby.id).filter(|_| !owner.yields(stream));
                let Some(standby) = standby else { continue };
                let site = site(standby);
                market.current.push(Some(standbys.len()));
                market
                    .standbys
                    .push(Site { is_failing: site.is_failing && !stream.is_in_sync, ..site });
                standbys.push(stream.standby.id);
            } else {
                market.current.push(None);
            }
            market.owners.push(Site { capacity: member.capacity, ..site(owner) });
            owners.push(member.id);
        }
        for peer in self.peers.keys().filter_map(|&id| able(id)) {
            let Heartbeat { id, ref address, .. } = peer.heartbeat;
            let is_taken = || table.members.values().any(|member| member.address == *address);
            let is_idle = table.stream_to(id).is_none() && self.is_standby(peer);
            if is_idle && self.closed_port(peer).is_none() && !is_taken() {
                market.standbys.push(site(peer));
                standbys.push(id);
            }
        }
        (market, owners, standbys)
    }

    /// Returns a table in which flags decide again, if only former owners are left.
    fn without_roles(&self, now_ms: u64) -> Option<Table> {
        let mut up = self.peers.keys().filter_map(|&id| self.up(id, now_ms));
        let is_former =
            |peer: &Peer| self.is_standby(peer) && peer.has_standby_flag() == Some(false);
        up.any(|peer| is_former(peer) && now_ms >= peer.changed_ms + ORPHANED_MS).then(|| {
            let mut next =
                Table { epoch: self.decider.next_epoch(), ..self.decider.table().clone() };
            next.slots.annex = None;
            next
        })
    }
}

fn site(peer: &Peer) -> Site {
    Site {
        host: peer.member().host_and_port().0.to_ascii_lowercase(),
        zone: peer.report.as_ref().map(|report| report.zone.clone()).unwrap_or_default(),
        capacity: peer.heartbeat.capacity,
        is_failing: peer.failed_fills >= FAILURES_MAX,
    }
}

pub(super) fn new_stream(epoch: Epoch, owner: &Peer, standby: &Peer) -> Stream {
    Stream {
        number: epoch,
        standby: standby.member(),
        is_in_sync: false,
        is_switching: false,
        owner_incarnation: owner.heartbeat.incarnation,
        standby_incarnation: standby.heartbeat.incarnation,
    }
}
