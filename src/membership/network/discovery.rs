//! Decides which addresses to dial, and when: the members named by `--join` while there is no coordinator, and always
//! coordinators whose connection was lost. Kademlia finds the unknown ones.

use super::address::socket_addr;
use crate::membership::settings::Kind;
use libp2p::{Multiaddr, PeerId};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use tokio::net::lookup_host;
use tokio::sync::mpsc;
use tokio::time::timeout;

/// Minimum and maximum pause between attempts. It doubles, with jitter. The maximum is shorter than the time that an
/// authority gives members to return after a start or a pause (`RETURN_MS`).
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// How often a member with a coordinator looks for more.
const RECHECK_AFTER: Duration = Duration::from_secs(5);
/// A coordinator that has been lost for this long, while others were connected, is no longer dialled.
const FORGOTTEN: Duration = Duration::from_secs(600);
/// Maximum interval at which a coordinator dials a lost one, apart from the pause between attempts. The lost one may be
/// needed for a majority. If it restarts without its directory, it must be found before it founds another cluster
/// (`RETURN_MS`).
const VOTER_PAUSE_MAX: Duration = Duration::from_millis(500);
/// Timeout for resolving a name.
const RESOLVE: Duration = Duration::from_secs(5);
/// Capacity of the queue of resolved names.
const RESOLVED_MAX: usize = 16;

/// A name and its addresses.
type Resolved = (String, Vec<SocketAddr>);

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
    /// Addresses from the command line and from the last incarnation, and those being resolved.
    named: Vec<String>,
    resolving: Vec<String>,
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
    pub(crate) fn new(mut named: Vec<String>, known: Vec<String>, kind: Kind) -> Self {
        named.extend(known);
        Discovery {
            named,
            resolving: Vec::new(),
            results: mpsc::channel(RESOLVED_MAX),
            coordinators: BTreeMap::new(),
            own: BTreeSet::new(),
            pause: PAUSE_MIN,
            next: Instant::now(),
            is_coordinator: kind.coordinates(),
        }
    }

    /// Returns the time until [`Discovery::due`] must be called.
    pub(crate) fn pause(&self) -> Duration {
        self.next.saturating_duration_since(Instant::now())
    }

    /// Returns the addresses to dial now. `has_coordinator` says whether any coordinator is connected. Addresses of
    /// names come from [`Discovery::resolved`].
    pub(crate) fn due(&mut self, has_coordinator: bool) -> Vec<SocketAddr> {
        let mut addresses = Vec::new();
        if !has_coordinator {
            for name in self.named.clone() {
                match name.parse() {
                    Ok(address) => addresses.push(address),
                    Err(_) => self.resolve(name),
                }
            }
        }
        self.coordinators.retain(|_, known| {
            !has_coordinator || known.lost.is_none_or(|since| since.elapsed() < FORGOTTEN)
        });
        let lost = self.coordinators.values_mut().filter(|known| known.lost.is_some());
        let mut lost: Vec<&mut Coordinator> = lost.collect();
        let has_lost = !lost.is_empty();
        // While others are connected, dial a coordinator less often the longer it has been lost.
        let most = if self.is_coordinator { VOTER_PAUSE_MAX } else { FORGOTTEN };
        lost.retain(|known| !has_coordinator || known.is_due(most));
        let now = Some(Instant::now());
        lost.iter_mut().for_each(|known| known.dialled = now);
        let lost: Vec<SocketAddr> =
            lost.into_iter().flat_map(|known| known.addresses.clone()).collect();
        // The first coordinator may have no other member to look for.
        let has_all = has_coordinator || (self.is_coordinator && self.named.is_empty());
        let is_settled = has_all && !has_lost;
        self.pause = if is_settled { RECHECK_AFTER } else { (2 * self.pause).min(PAUSE_MAX) };
        self.next = Instant::now() + self.pause.mul_f64(0.5 + fastrand::f64());
        addresses.extend(lost);
        addresses.retain(|address| !self.own.contains(address));
        addresses
    }

    /// Resolves a name in the background, because that may take long.
    fn resolve(&mut self, name: String) {
        if self.resolving.contains(&name) {
            return;
        }
        self.resolving.push(name.clone());
        let results = self.results.0.clone();
        tokio::spawn(async move {
            let found = match timeout(RESOLVE, lookup_host(&name)).await {
                Ok(Ok(found)) => found.collect(),
                Ok(Err(error)) => {
                    tracing::warn!(name, %error, "cannot resolve an address");
                    Vec::new()
                }
                Err(_) => {
                    tracing::warn!(name, "a name was not resolved in time");
                    Vec::new()
                }
            };
            // The receiver may be gone.
            drop(results.send((name, found)).await);
        });
    }

    /// Waits for a name to be resolved. Returns its addresses.
    pub(crate) async fn resolved(&mut self) -> Vec<SocketAddr> {
        match self.results.1.recv().await {
            Some((name, found)) => {
                self.resolving.retain(|other| *other != name);
                found
            }
            None => std::future::pending().await,
        }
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
