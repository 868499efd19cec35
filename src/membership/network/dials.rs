//! Opens a few connections at a time, and one to each target. A handshake costs as much as many heartbeats. If a large
//! cluster began all of them at once, they would time out together and begin again, and it would never form.

use libp2p::swarm::ConnectionId;
use libp2p::swarm::dial_opts::{DialOpts, PeerCondition};
use libp2p::{Multiaddr, PeerId};
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

const AT_ONCE: usize = 4;
/// After this long, an attempt holds up no others. Its packets may be dropped.
const PATIENCE: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Target {
    Address(SocketAddr),
    /// A coordinator that a lookup or a referral names.
    Peer(PeerId),
}

pub(super) struct Dial {
    pub(super) target: Target,
    pub(super) options: DialOpts,
}

impl Dial {
    pub(super) fn of_peer(peer: PeerId, addresses: Vec<Multiaddr>) -> Self {
        let options = DialOpts::peer_id(peer).condition(PeerCondition::DisconnectedAndNotDialing);
        Dial {
            target: Target::Peer(peer),
            options: options.addresses(addresses).extend_addresses_through_behaviour().build(),
        }
    }
}

struct Attempt {
    target: Target,
    id: ConnectionId,
    began: Instant,
}

#[derive(Default)]
pub(super) struct Dials {
    queue: VecDeque<Dial>,
    attempts: Vec<Attempt>,
}

impl Dials {
    /// Queues a dial. With `is_eager`, a slow attempt is joined by another, which finds a healed network sooner.
    pub(super) fn add(&mut self, dial: Dial, is_eager: bool) {
        let is_under_way = |it: &Attempt| {
            it.target == dial.target && !(is_eager && it.began.elapsed() >= PATIENCE / 2)
        };
        if !self.attempts.iter().any(is_under_way)
            && self.queue.iter().all(|it| it.target != dial.target)
        {
            self.queue.push_back(dial);
        }
    }

    /// Returns the next dial that may begin. [`Dials::end`] must follow.
    pub(super) fn begin(&mut self) -> Option<Dial> {
        let has_room =
            || self.attempts.iter().filter(|it| it.began.elapsed() < PATIENCE).count() < AT_ONCE;
        let dial = self.queue.pop_front_if(|_| has_room())?;
        self.attempts.push(Attempt {
            target: dial.target,
            id: dial.options.connection_id(),
            began: Instant::now(),
        });
        Some(dial)
    }

    pub(super) fn end(&mut self, id: ConnectionId) {
        self.attempts.retain(|it| it.id != id);
    }
}
