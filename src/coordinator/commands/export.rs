//! Connects to all nodes for an export or a backup (`server/export.rs`). This runs on the export's thread.

use crate::cluster::{NodeId, SLOTS};
use crate::coordinator::backend::dial::dial;
use crate::coordinator::backend::handshake::within;
use crate::coordinator::backend::libraries;
use crate::coordinator::backend::login::{Handshake, Node, log_in};
use crate::coordinator::backend::settings::Settings;
use crate::dump::rdb_writer::Dialect;
use crate::server::Server;
use crate::server::descriptors::Purpose;
use crate::server::export::feed::{Feed, PATIENCE};
use crate::server::export::{Remote, Sources};
use anyhow::{Context, Result, ensure};
use std::ops::Range;
use std::sync::Arc;

/// The nodes of a coordinator.
pub(super) struct Nodes {
    server: Arc<Server>,
    settings: Arc<Settings>,
}

/// A node that has slots: its id in a cluster, its address, and the slots that it is asked for.
type Primary = (Option<NodeId>, String, Range<u16>);

impl Nodes {
    pub(super) fn new(server: Arc<Server>, settings: Arc<Settings>) -> Self {
        Nodes { server, settings }
    }

    /// Returns the nodes that have slots, even if they are down. A member of a cluster knows its slots itself.
    fn primaries(&self) -> Vec<Primary> {
        let all = 0..SLOTS as u16;
        match (&*self.settings, self.server.cluster_handle()) {
            (_, Some(cluster)) => {
                let view = cluster.view();
                let primaries = view.table.primaries();
                primaries.map(|node| (Some(node.id), node.address.clone(), all.clone())).collect()
            }
            (Settings::List { table, .. }, None) => {
                let slots_of = |addr| table.slots_of(addr).map(|it| *it.start()..it.end() + 1);
                let nodes = table.nodes().iter();
                nodes.map(|it| (None, it.clone(), slots_of(it).unwrap_or(all.clone()))).collect()
            }
            (_, None) => Vec::new(),
        }
    }

    fn open(&self, node: Node<'_>, dialect: Option<Dialect>) -> Result<Feed> {
        let connecting = async {
            let mut stream = dial(node.addr, Purpose::Shared).await?;
            let is_larder = log_in(&mut Handshake::new(&mut stream), &self.settings, node).await?;
            ensure!(is_larder, "it does not run Larder: use `redis-cli --rdb` at each node");
            // Another coordinator may have loaded one since the last heartbeat.
            libraries::exchange_on(&mut stream, &self.server).await?;
            anyhow::Ok(stream.unregister()?)
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let socket = runtime.block_on(within(PATIENCE, connecting));
        let socket = socket.with_context(|| format!("it has been silent for {PATIENCE:?}"))??;
        Feed::open(socket, dialect)
    }
}

impl Sources for Nodes {
    fn connect(&self, dialect: Option<Dialect>) -> Result<Vec<Remote>> {
        let mut primaries = self.primaries();
        ensure!(!primaries.is_empty(), "no node has slots yet: see `larder cluster status`");
        primaries.sort_by(|a, b| (a.0, &a.1).cmp(&(b.0, &b.1)));
        let verb = if dialect.is_some() { "export" } else { "back up" };
        let connect = |(id, addr, slots): Primary| {
            let failure = format!("TRYAGAIN cannot {verb} the node {addr}");
            let feed = self.open(Node { addr: &addr, id }, dialect).context(failure.clone())?;
            Ok(Remote { failure, slots, feed })
        };
        primaries.into_iter().map(connect).collect()
    }
}
