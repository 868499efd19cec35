//! Lookups in the DHT are seconds apart, but a member must be connected to each coordinator that may come to
//! lead. So its heartbeats count its coordinators. If the leader, or the coordinator of its own server, has more, the
//! answer names them.

use super::Network;
use super::address::multiaddr;
use super::dials::Dial;
use crate::cluster::NodeId;
use crate::membership::settings::Kind;
use crate::membership::wire::{Referral, node_id};
use libp2p::PeerId;

impl Network {
    /// Returns how many coordinators are connected, counting this member.
    pub(super) fn count_coordinators(&self) -> usize {
        self.contacts
            .values()
            .filter_map(|it| it.kind)
            .chain([self.kind])
            .filter(|kind| kind.coordinates())
            .count()
    }

    /// Returns the connected coordinators, if a member has counted fewer.
    pub(super) fn referrals_for(&self, id: NodeId) -> Vec<Referral> {
        let counted = self.contacts.get(&id).and_then(|it| it.coordinators);
        if counted.is_none_or(|count| count >= self.count_coordinators()) {
            return Vec::new();
        }
        let referral = |peer: PeerId| {
            Some(Referral {
                peer: peer.to_bytes(),
                addresses: self.discovery.addresses_of(&peer)?.to_vec(),
            })
        };
        self.contacts
            .iter()
            .filter(|(other, _)| **other != id)
            .filter_map(|(_, it)| referral(it.peer))
            .collect()
    }

    pub(super) fn follow_referrals(&mut self, referrals: Vec<Referral>) {
        for Referral { peer, addresses } in referrals {
            let Ok(peer) = PeerId::from_bytes(&peer) else { continue };
            let addresses: Vec<_> = addresses.into_iter().map(multiaddr).collect();
            match self.contacts.get_mut(&node_id(&peer)) {
                None => self.dials.add(Dial::of_peer(peer, addresses), false),
                // If an overloaded coordinator does not say what it is, libp2p asks again only after minutes.
                Some(contact) if contact.kind.is_none() => {
                    (contact.kind, contact.heard) =
                        (Some(Kind::Coordinator), std::time::Instant::now());
                    self.discovery.found(peer, Kind::Coordinator, &addresses);
                }
                Some(_) => {}
            }
        }
    }
}
