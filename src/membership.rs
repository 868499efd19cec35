//! Cluster membership: a thread per server that finds the other members, exchanges heartbeats, and runs the state
//! machines of [`crate::cluster`]. The only module that uses libp2p.
//!
//! ```text
//!    node                                              coordinators; one of them is the leader
//!    membership/node        Heartbeat ------------->   membership/coordinator
//!      |  ^                 <------- Grant, News         |  ^
//!      v  |                                              v  |
//!    cluster::ClusterHandle                                    cluster::ClusterHandle
//!      |  fences           RESP: LARDER EPOCH, requests  |  routes
//!      v                   <---------------------------  v
//!    workers                                           workers
//! ```
//!
//! Each end of a connection first proves that it has the key that all members share (`membership/network/preface.rs`). Then the
//! connection is encrypted twice: with that key, and by Noise, which also identifies the other end. Clusters that have
//! the same key by mistake do not mix: each has an id, which its members say at the beginning of a connection and in
//! every message, and they refuse those of other clusters (`membership/network/affiliation.rs`). A member listens for others on
//! one port, and joins through the address of any of them. Kademlia (`membership/network.rs`) tells it which members
//! are coordinators. It keeps connections to them, which carry the heartbeats. A closed connection is noticed at once,
//! silence after 1.5 s.
//!
//! A node gives slots up in four steps. It waits until the links of all coordinators have announced the new table (or
//! for [`node::LINKS_MS`]), so that no more requests for them arrive; publishes the new fence, after which none is in flight;
//! informs the leader; and removes their keys. So moves cause no refused requests.

mod coordinator;
mod disk;
mod duplicate;
mod enrolment;
mod key;
mod level_check;
mod member_file;
mod metadata;
mod narration;
mod network;
mod node;
mod prefetch;
mod raft;
mod service;
mod settings;
#[cfg(test)]
mod simulation;
mod steps;
mod tasks;
mod wire;

pub use disk::DataDir;
pub(crate) use disk::stored_metadata;
pub use key::ClusterKey;
pub(crate) use level_check::check_level;
pub(crate) use settings::{Kind, Settings};

use crate::cluster::{ClusterHandle, Identity, NodeId, Order, Table};
use crate::server::Server;
use anyhow::{Context, Result, anyhow};
use libp2p::identity::Keypair;
use network::Network;
use network::connections::Connections;
use raft::{Group, VoterAddress};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::mpsc::sync_channel;
use std::thread::JoinHandle;
use tokio::runtime::{Builder, LocalOptions};
use tokio::sync::mpsc::Receiver;

/// A member that has not started to participate.
pub(crate) struct Member {
    settings: Settings,
    pair: Keypair,
    incarnation: u64,
}

impl Member {
    /// Determines the member's identity.
    ///
    /// # Errors
    /// The data directory cannot be used.
    pub(crate) fn new(settings: Settings) -> Result<Self> {
        let (pair, incarnation) = match &settings.data {
            Some(data) => (data.identity()?, data.next_incarnation()?),
            None => (Keypair::generate_ed25519(), disk::incarnation_now()),
        };
        Ok(Member { settings, pair, incarnation })
    }

    /// Returns its identifier.
    pub(crate) fn id(&self) -> NodeId {
        wire::node_id(&self.pair.public().to_peer_id())
    }

    /// Makes it join through this member only.
    pub(crate) fn join_through(&mut self, member: String) {
        self.settings.join = vec![member];
    }

    /// Returns the table that it decided on in an earlier incarnation, or the empty one.
    ///
    /// # Errors
    /// The table cannot be read.
    fn table(&self) -> Result<Table> {
        match &self.settings.data {
            Some(data) => Ok(data.read_table()?.unwrap_or_default()),
            None => Ok(Table::default()),
        }
    }

    /// Participates until the server stops. Returns the address for other members.
    ///
    /// # Errors
    /// The member cannot listen there.
    pub(crate) fn start(
        self,
        server: Arc<Server>,
        handle: Arc<ClusterHandle>,
        orders: Receiver<Order>,
    ) -> Result<(SocketAddr, JoinHandle<()>)> {
        let table = self.table()?;
        let replica = metadata::replica::Replica::open(server.clone(), &self.settings, &table)?;
        let known = self.settings.data.as_ref().map(DataDir::coordinators).transpose()?;
        let endpoint = VoterAddress { member: handle.id, address: handle.address.clone() };
        let is_only_voter = self.settings.kind == Kind::OnlyVoter;
        let group = self.settings.data.as_ref().filter(|_| self.settings.kind.coordinates());
        let group = group.map(|data| Group::new(data, endpoint, is_only_voter)).transpose()?;
        let cluster = table.cluster.or_else(|| group.as_ref().and_then(Group::cluster));
        let belonging = self.settings.data.as_ref().map(DataDir::belonging).transpose()?;
        // A node of `up` goes where its coordinator does.
        let is_bound = !(is_only_voter
            || self.settings.kind == Kind::Node && self.settings.expected_nodes > 0);
        let remembered = belonging.and_then(|it| it.cluster).filter(|_| is_bound);
        let remembered = server
            .process
            .home
            .get()
            .copied()
            .filter(|_| server.process.is_server())
            .or(remembered);
        cluster.into_iter().for_each(|cluster| _ = server.process.home.set(cluster));
        let file = server.node_handle().map(member_file::MemberFile::open).transpose()?;
        let (started, wait) = sync_channel(1);
        let thread = std::thread::Builder::new().name("membership".to_owned()).spawn(move || {
            let options = LocalOptions::default();
            let runtime = Builder::new_current_thread().enable_all().build_local(options);
            let runtime = match runtime.context("cannot start the membership's runtime") {
                Ok(runtime) => runtime,
                Err(error) => return drop(started.send(Err(error))),
            };
            runtime.spawn_local(prefetch::run(handle.views.subscribe()));
            // Waking the future of `block_on` would take a system call each time.
            let participation = runtime.spawn_local(async move {
                let Member { mut settings, pair, incarnation } = self;
                if server.process.has_optional_ports
                    && network::check_free(settings.control).is_err()
                {
                    settings.control.set_port(0);
                }
                // Former coordinators cannot have a key that has just been generated.
                let known = known.filter(|_| !settings.is_new_cluster).unwrap_or_default();
                let addresses = table.members.values().map(|member| member.address.parse());
                let hosts = addresses.flatten().map(|addr: SocketAddr| addr.ip()).collect();
                let listening = async {
                    let mut network = Network::start(&settings, pair, known, hosts)?;
                    network.introduce(handle.card.get().cloned());
                    remembered.into_iter().for_each(|cluster| network.remember(cluster));
                    network.belong(cluster);
                    let addr = network.listening().await?;
                    Ok((network, addr))
                };
                let network = match listening.await {
                    Ok((network, addr)) => {
                        drop(started.send(Ok(addr)));
                        network
                    }
                    Err(error) => return drop(started.send(Err(error))),
                };
                let identity =
                    Identity { id: handle.id, incarnation, address: handle.address.clone() };
                match settings.kind {
                    Kind::Node => {
                        if let Some(driver) = node::Driver::new(
                            network,
                            identity,
                            server,
                            handle,
                            orders,
                            settings.data,
                            file,
                            replica,
                        ) {
                            driver.run().await;
                        }
                    }
                    _ => {
                        let driver = coordinator::Driver::new(
                            network, identity, server, handle, orders, settings, table, group,
                            replica,
                        );
                        driver.run().await;
                    }
                }
            });
            if let Err(error) = runtime.block_on(participation) {
                std::panic::resume_unwind(error.into_panic());
            }
            // Do not wait for background work, such as keys that are being removed.
            runtime.shutdown_background();
        });
        let thread = thread.context("cannot start the membership's thread")?;
        let addr = wait.recv().map_err(|_| anyhow!("the membership's thread ended at once"))??;
        Ok((addr, thread))
    }
}
