//! Synchronises the function libraries of this coordinator with those of a node. So all coordinators learn what was
//! loaded through any of them, and so do new nodes. Likewise, all coordinators forget their scripts after a SCRIPT
//! FLUSH through any of them.

use super::handshake::{connect_control, converse, within};
use super::login::Node;
use super::settings::Settings;
use crate::cluster::NodeId;
use crate::command::scripting::libraries;
use crate::config::Setting;
use crate::net::Stream;
use crate::resp::raw::{elements, text};
use crate::script::LibraryList;
use crate::server::{Role, Server};
use anyhow::{Result, anyhow};
use bytes::BytesMut;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::runtime::Handle;

/// Minimum pause between two exchanges with a node. If one side cannot load a library, they stay different.
const PAUSE: Duration = Duration::from_secs(1);
/// The timeout of an exchange, as a multiple of the timeout for connecting.
const PATIENCE: u32 = 10;

/// The change that a request has made to the libraries of this coordinator.
pub(crate) struct Change {
    server: Arc<Server>,
    before: LibraryList,
    after: LibraryList,
}

impl Change {
    /// Runs a request. Returns its result, and the change to the libraries, if there is one.
    pub(crate) fn of<T>(server: &Arc<Server>, run: impl FnOnce() -> T) -> (T, Option<Self>) {
        let before = server.scripts.libraries.all();
        let done = run();
        let after = server.scripts.libraries.all();
        let is_other = !Arc::ptr_eq(&before, &after);
        (done, is_other.then(|| Change { server: server.clone(), before, after }))
    }

    /// Reverts the change, because the nodes have refused it.
    pub(crate) fn take_back(&self) {
        self.server.scripts.libraries.take_back(&self.before, &self.after);
    }
}

/// A node whose libraries are compared with those of this coordinator.
pub(crate) struct Peer {
    pub(crate) id: Option<NodeId>,
    pub(crate) addr: String,
    pub(crate) settings: Arc<Settings>,
    pub(crate) server: Arc<Server>,
    /// The worker that loads libraries, which would take too long between heartbeats.
    pub(crate) worker: Handle,
}

/// Compares libraries over the control link.
pub(crate) struct Comparison {
    peer: Arc<Peer>,
    /// When they were last exchanged.
    exchanged: Option<Instant>,
    /// How often the node, and this server, had flushed their scripts when they were last compared.
    flushes: Option<(u64, u64)>,
    /// The node does not support the comparison.
    is_old: bool,
}

impl Comparison {
    pub(crate) fn new(peer: Peer) -> Self {
        Comparison { peer: Arc::new(peer), exchanged: None, flushes: None, is_old: false }
    }

    /// Returns the argument of LARDER DIGEST: the time of the latest change known here. `None` if the node does not
    /// support it, or if this server is a node itself, which leaves the comparison to the coordinators: two nodes that
    /// forget their scripts whenever the other one has done so would never stop.
    pub(crate) fn request(&self) -> Option<String> {
        let server = &self.peer.server;
        let latest = || server.scripts.libraries.compare(0).1.to_string();
        (server.role == Role::Coordinator && !self.is_old).then(latest)
    }

    /// Handles the reply. If the libraries differ, exchanges them on another connection, because they may be large.
    pub(crate) fn note(&mut self, reply: &[u8]) {
        let numbers = numbers(reply).unwrap_or_default();
        let [digest, latest, others @ ..] = &numbers[..] else {
            self.is_old = true;
            return;
        };
        if let Some(flushes) = others.first() {
            self.note_flushes(*flushes);
        }
        if others.get(1) == Some(&1) {
            self.peer.server.metadata.require_lease();
        }
        let (own, _) = self.peer.server.scripts.libraries.compare(*latest);
        let is_recent = self.exchanged.is_some_and(|last| last.elapsed() < PAUSE);
        if *digest != own && !is_recent {
            self.exchanged = Some(Instant::now());
            self.peer.worker.spawn(exchange(self.peer.clone()));
        }
    }

    /// Forgets all scripts if the node has done so, unless this coordinator has told it to.
    fn note_flushes(&mut self, flushes: u64) {
        let scripts = &self.peer.server.scripts;
        let own = scripts.flushes();
        if self.flushes.is_some_and(|(of_node, of_server)| of_node != flushes && of_server == own) {
            scripts.flush();
        }
        self.flushes = Some((flushes, scripts.flushes()));
    }
}

/// Returns whether a node has the libraries of this server, by its reply to LARDER DIGEST.
pub(crate) fn are_same(server: &Server, reply: &[u8]) -> bool {
    let (own, _) = server.scripts.libraries.compare(0);
    numbers(reply).is_some_and(|numbers| numbers.first() == Some(&own))
}

/// Returns the numbers in a reply.
fn numbers(reply: &[u8]) -> Option<Vec<u64>> {
    let number = |range| std::str::from_utf8(text(&reply[range])?).ok()?.parse().ok();
    elements(reply)?.into_iter().map(number).collect()
}

async fn exchange(peer: Arc<Peer>) {
    let allowed =
        Duration::from_millis(peer.server.config.number_of(Setting::ConnectTimeoutMs)) * PATIENCE;
    let exchanged = within(allowed, try_exchange(&peer)).await;
    if let Err(error) = exchanged.unwrap_or_else(|| Err(anyhow!("it takes too long"))) {
        // The next comparison retries it.
        let (node, error) = (&peer.addr, format!("{error:#}"));
        tracing::debug!(node, error, "the function libraries were not exchanged");
    }
}

async fn try_exchange(peer: &Peer) -> Result<()> {
    let node = Node { addr: &peer.addr, id: peer.id };
    let mut stream = connect_control(node, &peer.settings).await?;
    exchange_on(&mut stream, &peer.server).await
}

/// Exchanges the libraries with a node, on a connection that is logged in.
pub(crate) async fn exchange_on(stream: &mut Stream, server: &Server) -> Result<()> {
    let mut request = BytesMut::new();
    libraries::notices_request(server).args().encode_into(&mut request);
    let reply = converse(stream, &request, 1).await?.swap_remove(0);
    let refused = || anyhow!("it answers: {}", String::from_utf8_lossy(&reply).trim_end());
    let found = elements(&reply).ok_or_else(refused)?;
    let words = found.into_iter().map(|range| text(&reply[range]).unwrap_or_default());
    let notices = libraries::read(words).map_err(|error| anyhow!("{}", error.text()))?;
    libraries::follow(server, notices);
    Ok(())
}
