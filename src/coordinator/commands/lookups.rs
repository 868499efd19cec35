//! Looks up scripts that this coordinator does not know. A client may have loaded them through another coordinator, or
//! through this one before it was restarted.
//!
//! The nodes are asked first. A script that was only sent by EVAL may have been known to a single node, which has been
//! restarted since, so the other coordinators of the cluster are asked next. Coordinators with a fixed list of nodes do
//! not know each other.
//!
//! Connections whose requests name the script wait meanwhile. Then they execute the request whatever the result is: the
//! node refuses it if nobody knows the script.

use super::peers::peers;
use crate::command::learn_script;
use crate::config::Setting;
use crate::coordinator::Coordinator;
use crate::coordinator::backend::handshake::{Member, connect_member, exchange};
use crate::coordinator::plan::Part;
use crate::coordinator::plan::gather::Sink;
use crate::coordinator::router::{LinkChoice, Router};
use crate::resp::raw::{elements, int, text};
use crate::resp::{ArgsBuf, Proto};
use crate::script::{Digest, parse_digest};
use crate::server::{Call, timeout};
use crate::stats::Timestamp;
use crate::task::spawn_local;
use std::rc::Rc;
use std::slice;
use std::time::Duration;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;

/// Maximum number of scripts that a worker looks up at a time. Requests for others are executed at once.
const LOOKUPS_MAX: usize = 1_000;

impl Coordinator {
    /// Looks up the scripts with these digests that are not known here. Returns whether the request must wait for them;
    /// the connection then retries it.
    pub(super) fn learn<'a>(
        &self,
        call: &mut Call<'_>,
        digests: impl Iterator<Item = &'a [u8]>,
    ) -> bool {
        // Looking up comes before all other waiting.
        if call.wait.has_begun() {
            return false;
        }
        let lookup = |name| {
            let digest = parse_digest(name).filter(|it| !call.server.scripts.contains(it))?;
            self.look_up(name, digest)
        };
        let awaited = Vec::from_iter(digests.filter_map(lookup));
        let waits = !awaited.is_empty();
        if waits {
            call.await_first(async {
                for mut lookup in awaited {
                    lookup.changed().await.ok();
                }
                Ok(())
            });
        }
        waits
    }

    /// Starts to look up a script, unless this is already being done. `None` if there are too many lookups, or nobody
    /// to ask.
    fn look_up(&self, name: &[u8], digest: Digest) -> Option<watch::Receiver<()>> {
        // The own links of a client with tracking would open further connections that get invalidation messages.
        let router = self.router.shared();
        let mut lookups = router.lookups.under_way.borrow_mut();
        if let Some(lookup) = lookups.get(&digest) {
            return Some(lookup.subscribe());
        }
        if lookups.len() >= LOOKUPS_MAX || !has_others(&router) {
            return None;
        }
        let (sender, lookup) = watch::channel(());
        lookups.insert(digest, sender);
        let request = ArgsBuf::build(&[b"LARDER", b"SCRIPT", name]);
        let flushes = router.server().scripts.flushes();
        spawn_local(Search { router: router.clone(), request, flushes }.run(digest));
        Some(lookup)
    }
}

/// Returns whether there may be a server that can be asked. A redis-server does not return the texts of its scripts.
fn has_others(router: &Router) -> bool {
    let routes = router.routes();
    let mut nodes = 0..routes.table().nodes().len();
    router.server().cluster_handle().is_some() || nodes.any(|node| routes.is_larder(node))
}

/// Asks others for a script.
struct Search {
    router: Rc<Router>,
    request: ArgsBuf,
    /// This server's count of script flushes when it began.
    flushes: u64,
}

impl Search {
    async fn run(self, digest: Digest) {
        let server = self.router.server();
        let patience = Duration::from_millis(server.config.number_of(Setting::BackendTimeoutMs));
        // A node may be busy with a script, but requests for the others must not wait for it.
        let is_found = timeout(patience / 2, self.ask_nodes()).await;
        // Other coordinators notice a flush a moment later (`coordinator/backend/libraries.rs`).
        if is_found != Ok(true) && !server.scripts.were_flushed_within(patience) {
            timeout(patience / 2, self.ask_coordinators(patience / 2)).await.ok();
        }
        self.router.lookups.under_way.borrow_mut().remove(&digest);
    }

    /// Asks all nodes that are up. Returns whether the search is over.
    async fn ask_nodes(&self) -> bool {
        if self.router.routes().table().is_awaited() {
            // No nodes are known yet.
            self.router.table_changed().await;
        }
        let (proto, started) = (Proto::Resp2, Timestamp::now());
        let choice = LinkChoice::internal(proto, started);
        let mut asked = JoinSet::new();
        let count = self.router.routes().table().nodes().len();
        for node in 0..count {
            let is_asked = self.router.routes().is_up(node) && self.router.routes().is_larder(node);
            if is_asked {
                let (sender, answer) = oneshot::channel();
                let part = Part::whole(node, 0, self.request.args());
                self.router.scatter(Sink::Task(Some(sender)), choice, vec![part]);
                asked.spawn_local(answer);
            }
        }
        while let Some(answer) = asked.join_next().await {
            if let Ok(Ok(Ok(reply))) = answer
                && self.learn(&reply)
            {
                return true;
            }
        }
        false
    }

    /// Asks the other coordinators of the cluster, one after another. All together get `patience`.
    async fn ask_coordinators(&self, patience: Duration) {
        let Some(cluster) = self.router.server().cluster_handle() else { return };
        let request: Vec<&[u8]> = self.request.args().from(0).collect();
        let mut connections = self.router.lookups.coordinators.lock().await;
        let peers = peers(cluster).unwrap_or_default();
        connections.retain(|id, _| peers.iter().any(|peer| peer.id == *id));
        for peer in &peers {
            let asking = async {
                if let Some(mut stream) = connections.remove(&peer.id)
                    && let Ok(mut replies) = exchange(&mut stream, slice::from_ref(&request)).await
                {
                    return Some((stream, replies.pop()?));
                }
                // There is no connection yet, or the other coordinator has closed it.
                let (secret, own) = (&cluster.secret, cluster.id);
                let member = Member { addr: &peer.addr, id: peer.id, secret, own };
                let mut stream = connect_member(member).await.ok()?;
                let name: Vec<&[u8]> = vec![b"CLIENT", b"SETNAME", b"larder-scripts"];
                let mut replies = exchange(&mut stream, &[name, request.clone()]).await.ok()?;
                Some((stream, replies.pop()?))
            };
            let answer = timeout(patience / peers.len() as u32, asking).await;
            if let Ok(Some((stream, reply))) = answer {
                connections.insert(peer.id, stream);
                if self.learn(&reply) {
                    return;
                }
            }
        }
    }

    /// Adds the script in a reply, if there is one. Returns whether the search is over.
    fn learn(&self, reply: &[u8]) -> bool {
        let server = self.router.server();
        if server.scripts.flushes() != self.flushes {
            return true;
        }
        let found = elements(reply).unwrap_or_default();
        let [script, is_loaded] = &found[..] else { return false };
        let is_loaded = int(&reply[is_loaded.clone()]) == Some(1);
        text(&reply[script.clone()]).is_some_and(|text| learn_script(server, text, is_loaded))
    }
}
