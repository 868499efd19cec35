//! Decides which addresses to dial, and when: the members named by `--join`, and coordinators whose connection was lost.
//! Kademlia finds the unknown ones.
//!
//! The search is quick while no leader is heard or a voter is missing. It goes on slowly after that, because a member
//! that was started without `--join` may know nobody, and can only be found.

use super::address::socket_addr;
use super::seeds::{Outcome, Seed};
use crate::cluster::JoinFailure;
use crate::membership::settings::Kind;
use crate::net::names;
use libp2p::{Multiaddr, PeerId};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};
use tokio::sync::mpsc;

/// Minimum and maximum pause between attempts. It doubles, with jitter. The maximum is shorter than the time that a
/// leader gives members to return after a start or a pause (`RETURN_MS`).
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// How often a member that misses nobody looks for more.
const RECHECK_AFTER: Duration = Duration::from_secs(5);
/// A coordinator that has been lost for this long is no longer dialled by a member that misses nobody.
const FORGOTTEN: Duration = Duration::from_secs(600);
/// Maximum interval at which a coordinator dials a lost one, apart from the pause between attempts. The lost one may be
/// needed for a majority. If it restarts without its directory, it must be found before it founds another cluster
/// (`RETURN_MS`).
const VOTER_PAUSE_MAX: Duration = Duration::from_millis(500);
/// Capacity of the queue of resolved names.
const RESOLVED_MAX: usize = 16;

/// The index of a seed, and its addresses.
type Resolved = (usize, Result<Vec<SocketAddr>, String>);

struct Coordinator {
    addresses: Vec<SocketAddr>,
    /// When its connection was lost.
    lost: Option<Instant>,
    /// When it was last dialled after that.
    dialled: Option<Instant>,
}

impl Coordinator {
    /// Returns whether to dial it again, at intervals of `most` or less.
    fn is_due(&self, most: Duration) -> bool {
        match (self.lost, self.dialled) {
            (Some(lost), Some(dialled)) => dialled.elapsed() >= (lost.elapsed() / 4).min(most),
            _ => true,
        }
    }
}

/// The state of the search, which never ends but slows down.
pub(crate) struct Discovery {
    seeds: Vec<Seed>,
    /// When they were last dialled.
    seeded: Option<Instant>,
    /// No leader is heard, or a voter is missing.
    is_missing: bool,
    results: (mpsc::Sender<Resolved>, mpsc::Receiver<Resolved>),
    coordinators: BTreeMap<PeerId, Coordinator>,
    /// Addresses of this member itself.
    own: BTreeSet<SocketAddr>,
    pause: Duration,
    next: Instant,
    is_coordinator: bool,
}

impl Discovery {
    /// Starts with the named members and the coordinators known to the last incarnation.
    pub(crate) fn new(named: Vec<String>, mut known: Vec<String>, kind: Kind) -> Self {
        known.retain(|address| !named.contains(address));
        let known = known.into_iter().map(|address| Seed::new(address, false));
        Discovery {
            seeds: named.into_iter().map(|name| Seed::new(name, true)).chain(known).collect(),
            seeded: None,
            is_missing: true,
            results: mpsc::channel(RESOLVED_MAX),
            coordinators: BTreeMap::new(),
            own: BTreeSet::new(),
            pause: PAUSE_MIN,
            next: Instant::now(),
            is_coordinator: kind.coordinates(),
        }
    }

    /// Records whether the leader or a voter is missing.
    pub(crate) fn set_missing(&mut self, is_missing: bool) {
        if is_missing && !self.is_missing {
            self.next = self.next.min(Instant::now() + PAUSE_MAX.mul_f64(0.5 + fastrand::f64()));
        }
        self.is_missing = is_missing;
    }

    /// Returns whether the leader or a voter is missing.
    pub(crate) fn is_missing(&self) -> bool {
        self.is_missing
    }

    /// Returns the time until [`Discovery::due`] must be called.
    pub(crate) fn pause(&self) -> Duration {
        self.next.saturating_duration_since(Instant::now())
    }

    /// Returns the addresses to dial now. `has_coordinator` says whether any coordinator is connected. Addresses of
    /// names come from [`Discovery::resolved`].
    pub(crate) fn due(&mut self, has_coordinator: bool) -> Vec<SocketAddr> {
        let mut addresses = Vec::new();
        let is_complete = has_coordinator && !self.is_missing;
        if !is_complete || self.seeded.is_none_or(|at| at.elapsed() >= RECHECK_AFTER / 2) {
            self.seeded = Some(Instant::now());
            for index in 0..self.seeds.len() {
                let seed = &self.seeds[index];
                match seed.name.parse() {
                    _ if is_complete && !seed.is_given => {}
                    Ok(address) => addresses.push(address),
                    Err(_) => self.resolve(index),
                }
            }
        }
        self.coordinators.retain(|_, known| {
            !is_complete || known.lost.is_none_or(|since| since.elapsed() < FORGOTTEN)
        });
        let lost = self.coordinators.values_mut().filter(|known| known.lost.is_some());
        let mut lost: Vec<&mut Coordinator> = lost.collect();
        let has_lost = !lost.is_empty();
        // While nobody is missing, dial a coordinator less often the longer it has been lost.
        let most = if self.is_coordinator { VOTER_PAUSE_MAX } else { FORGOTTEN };
        lost.retain(|known| !is_complete || known.is_due(most));
        let now = Some(Instant::now());
        lost.iter_mut().for_each(|known| known.dialled = now);
        let lost: Vec<SocketAddr> =
            lost.into_iter().flat_map(|known| known.addresses.clone()).collect();
        // The first coordinator may have no other member to look for.
        let has_all =
            is_complete || (self.is_coordinator && self.seeds.is_empty() && !has_coordinator);
        let is_settled = has_all && !has_lost;
        self.pause = if is_settled {
            RECHECK_AFTER
        } else if has_coordinator && !has_lost {
            // The leader may only be overloaded, and a burst of lookups would add to that.
            PAUSE_MAX
        } else {
            (2 * self.pause).min(PAUSE_MAX)
        };
        self.next = Instant::now() + self.pause.mul_f64(0.5 + fastrand::f64());
        addresses.extend(lost);
        addresses.retain(|address| !self.own.contains(address));
        addresses
    }

    /// Resolves a name in the background, because that may take long.
    fn resolve(&mut self, index: usize) {
        let seed = &mut self.seeds[index];
        if std::mem::replace(&mut seed.is_resolving, true) {
            return;
        }
        let (name, results) = (seed.name.clone(), self.results.0.clone());
        crate::task::spawn(async move {
            let found = names::resolve(&name).await.map_err(|error| error.to_string());
            // The receiver may be gone.
            drop(results.send((index, found)).await);
        });
    }

    /// Waits for a name to be resolved. Returns its addresses. `own` is the address on which this member listens.
    pub(crate) async fn resolved(&mut self, own: IpAddr) -> Vec<SocketAddr> {
        match self.results.1.recv().await {
            Some((index, mut found)) => {
                // Debian maps the machine's own name to 127.0.1.1, where a member on another address does not listen.
                if let Ok(addresses) = &mut found
                    && !(own.is_loopback() || own.is_unspecified())
                    && let Some(port) =
                        addresses.iter().find(|it| it.ip().is_loopback()).map(SocketAddr::port)
                {
                    addresses.push(SocketAddr::new(own, port));
                }
                self.seeds[index].resolved(&found);
                found.unwrap_or_default()
            }
            None => std::future::pending().await,
        }
    }

    /// Records the result of dialling an address.
    pub(super) fn dialled(&mut self, address: SocketAddr, outcome: &Outcome) {
        self.seeds.iter_mut().for_each(|seed| seed.dialled(address, outcome));
    }

    /// Returns why seeds lead to no member. The fingerprint is that of this member's key.
    pub(crate) fn failures(&self, fingerprint: &str) -> Vec<JoinFailure> {
        // All members may be started with the same list of addresses.
        let seeds = self.seeds.iter().filter(|seed| !seed.is_own() || self.seeds.len() == 1);
        let needed = seeds.filter(|seed| seed.is_given || self.is_missing);
        needed.filter_map(|seed| seed.failure(fingerprint)).collect()
    }

    pub(super) fn seeds(&self) -> &[Seed] {
        &self.seeds
    }

    /// Returns whether an address is only that of a seed, and has failed before, while nobody is missing.
    pub(crate) fn is_spare(&self, address: SocketAddr) -> bool {
        !self.is_missing
            && self.seeds.iter().any(|seed| seed.has_failed_at(address))
            && !self.coordinators.values().any(|known| known.addresses.contains(&address))
    }

    /// Records an address of this member itself.
    pub(crate) fn is_own(&mut self, address: SocketAddr) {
        self.own.insert(address);
    }

    /// Records a connected member, which has said what it is.
    pub(crate) fn found(&mut self, peer: PeerId, kind: Kind, addresses: &[Multiaddr]) {
        if kind.coordinates() {
            let addresses = addresses.iter().filter_map(socket_addr).collect();
            self.coordinators.insert(peer, Coordinator { addresses, lost: None, dialled: None });
        } else if self.coordinators.values().all(|known| known.lost.is_some()) {
            // It may know a coordinator.
            self.retry_soon();
        }
    }

    /// Records a lost connection.
    pub(crate) fn lost(&mut self, peer: &PeerId) {
        if let Some(known) = self.coordinators.get_mut(peer) {
            (known.lost, known.dialled) = (Some(Instant::now()), None);
            self.retry_soon();
        }
    }

    /// Forgets the coordinators that `is_meant` selects, because they belong to another cluster.
    pub(crate) fn forget(&mut self, is_meant: impl Fn(&PeerId, &[SocketAddr]) -> bool) {
        self.coordinators.retain(|peer, known| !is_meant(peer, &known.addresses));
    }

    fn retry_soon(&mut self) {
        self.pause = PAUSE_MIN;
        self.next = self.next.min(Instant::now() + PAUSE_MIN.mul_f64(fastrand::f64()));
    }

    /// Returns the addresses of a member, if that is a coordinator.
    pub(super) fn addresses_of(&self, peer: &PeerId) -> Option<&[SocketAddr]> {
        Some(&self.coordinators.get(peer)?.addresses)
    }

    /// Returns how many coordinators are connected, or were lately.
    pub(super) fn coordinator_count(&self) -> usize {
        self.coordinators.len()
    }

    /// Returns the addresses of all known coordinators.
    pub(crate) fn coordinators(&self) -> Vec<String> {
        let addresses = self.coordinators.values().flat_map(|known| &known.addresses);
        addresses.map(SocketAddr::to_string).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_coordinator_looks_for_lost_ones_more_often() {
        let ago = |seconds| Instant::now().checked_sub(Duration::from_secs(seconds));
        let lost =
            |dialled| Coordinator { addresses: vec![], lost: ago(60), dialled: ago(dialled) };
        let is_due = |dialled, most| lost(dialled).is_due(most);
        assert!(is_due(1, VOTER_PAUSE_MAX) && !is_due(0, VOTER_PAUSE_MAX));
        assert!(is_due(16, FORGOTTEN) && !is_due(14, FORGOTTEN));
    }
}
