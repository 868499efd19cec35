//! Makes a server a member of a cluster, according to its flags or as part of `up`.

use super::layout::{CONTROL_PORT_OFFSET, Layout};
use super::standbys::{NODE_DIR, STANDBY_DIR, has_its_place};
use crate::cluster::machines::Card;
use crate::cluster::{ClusterHandle, ClusterId, Order, Owner, SLOTS, Secret};
use crate::config::{Config, Misuse, Setting, check_address, port_of, split_addresses};
use crate::durable::create_directory;
use crate::logging::detail;
use crate::membership::{ClusterKey, DataDir, Kind, Member, Settings};
use crate::net::{StdStream, reachable};
use crate::node::direct::OwnNodes;
use crate::server::{Role, Running, Server};
use anyhow::{Context, Result, bail};
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc::Receiver;
use tokio::time::{Instant, sleep, timeout_at};

/// Interval at which `up` reports that its nodes do not have their slots yet.
const STILL_WAITING: Duration = Duration::from_secs(5);

/// The part of a server in the process of `up` or `larder server`.
#[derive(Clone)]
pub(super) struct UpMember {
    pub(super) key: ClusterKey,
    /// Whether the key was generated for this cluster, so that no other server has it.
    pub(super) is_new: bool,
    /// The address on which the coordinator listens for the nodes; `None` for the coordinator itself.
    pub(super) join: Option<SocketAddr>,
    /// The number of the node, counted from 1; 0 for the coordinator.
    pub(super) number: u16,
    /// The number of nodes. Those with higher numbers are standbys.
    pub(super) nodes: usize,
    pub(super) servers: Arc<OwnNodes>,
    /// Set in `larder server`, where each node also learns the address of the coordinator, and whether it has a sibling.
    pub(super) layout: Option<Arc<Layout>>,
    pub(super) machine: String,
    pub(super) has_standby: bool,
    /// The cluster that the coordinator has stored.
    pub(super) cluster: Option<ClusterId>,
}

impl UpMember {
    /// Returns the part of the coordinator.
    pub(super) fn new(key: ClusterKey, is_new: bool, nodes: usize) -> Self {
        let (servers, machine) = Default::default();
        UpMember {
            key,
            is_new,
            join: None,
            number: 0,
            nodes,
            servers,
            layout: None,
            machine,
            has_standby: false,
            cluster: None,
        }
    }

    pub(super) fn is_standby(&self) -> bool {
        usize::from(self.number) > self.nodes
    }

    /// Returns the name of the node's subdirectory.
    pub(super) fn directory(&self) -> String {
        match self.is_standby() {
            true => format!("{STANDBY_DIR}{}", usize::from(self.number) - self.nodes),
            false => format!("{NODE_DIR}{}", self.number),
        }
    }
}

/// The membership of a server before it starts.
pub(super) struct Prepared {
    member: Member,
    cluster: Arc<ClusterHandle>,
    orders: Receiver<Order>,
    fingerprint: String,
    /// Whether to print the address for members, because others may join there.
    is_printed: bool,
}

impl Prepared {
    /// Prepares the membership of a server that listens on `addr`. Returns `None` if it is not to join a cluster.
    pub(super) fn of(
        config: &Config,
        role: Role,
        addr: SocketAddr,
        workers: usize,
        is_authority: bool,
        up: Option<&UpMember>,
    ) -> Result<Option<Self>> {
        let key_file = config.text_of(Setting::ClusterKeyFile);
        let layout = up.and_then(|up| up.layout.as_deref());
        let mut join = layout
            .map_or_else(|| split_addresses(&config.text_of(Setting::Join)), |it| it.join.clone());
        let key = match up {
            Some(up) => up.key.clone(),
            None if !key_file.is_empty() => ClusterKey::read(&key_file)?,
            None if !join.is_empty() => bail!(Misuse(
                "--join needs the key of that cluster: --cluster-key-file FILE (`larder cluster keygen` makes one, for all \
                 members)"
                    .to_owned()
            )),
            None => {
                for id in [Setting::ClusterAddr, Setting::ClusterAnnounce, Setting::DataDir] {
                    if !config.text_of(id).is_empty() {
                        let name = crate::config::PARAMS[id as usize].name;
                        bail!(Misuse(format!(
                            "--{name} is for members of a cluster: --cluster-key-file FILE is missing"
                        )));
                    }
                }
                return Ok(None);
            }
        };
        if up.is_some_and(|up| up.is_new && up.join.is_none()) && !join.is_empty() {
            let text = "--join needs the key of that cluster: --cluster-key-file FILE";
            bail!(Misuse(text.to_owned()));
        }
        if up.is_some_and(|up| !up.is_new) && layout.is_none() && addr.ip().is_unspecified() {
            bail!(Misuse(format!(
                "`up` listens on {addr}, which is not an address that other members can reach: give one with --host"
            )));
        }
        let in_up = up.and_then(|up| up.join);
        if let Some(coordinator) = in_up {
            join = vec![coordinator.to_string()];
        }
        for name in &join {
            check_address(name, 1, "127.0.0.1:16379").context("--join")?;
        }
        let data = data_dir(config, up)?;
        // A coordinator that belongs to a group does not decide alone, and the group knows the table.
        let is_in_group = data.as_ref().map(DataDir::is_in_group).transpose()?.unwrap_or(false);
        // No error: the directory of a retired coordinator may serve a node, which leaves the table and the log alone.
        let has_table = |data: &DataDir| matches!(data.read_table(), Ok(Some(_)));
        if role == Role::Node && (is_in_group || data.as_ref().is_some_and(has_table)) {
            tracing::warn!(
                "this node has the data directory and the id of a coordinator, but neither votes nor decides: start \
                 `larder coordinator` instead, or give the node a --data-dir of its own"
            );
        }
        let decides = role == Role::Coordinator
            && !is_in_group
            && (is_authority
                || join.is_empty()
                || matches!(&data, Some(data) if data.read_table()?.is_some()));
        // A coordinator that decides, or belongs to a group, stays in its cluster.
        if let Some(data) = data.as_ref().filter(|_| up.is_none() && !decides && !is_in_group) {
            data.join(&join, role == Role::Node)?;
        }
        let mut is_new_cluster = up.is_some_and(|up| up.is_new);
        if let Some((layout, data)) =
            layout.zip(data.as_ref()).filter(|_| role == Role::Coordinator)
        {
            // Others may have got its key, and have leases.
            let own = [1, 2].map(|number| layout.announced(number, layout.node(number).port()));
            let members = data.read_table()?.unwrap_or_default().members;
            is_new_cluster &= !is_in_group && members.values().all(|it| own.contains(&it.address));
        }
        if decides && data.is_none() && !is_new_cluster {
            if layout.is_some() {
                bail!(Misuse(
                    "a server with --cluster-key-file needs --dir for the slot table, or --join"
                        .to_owned()
                ));
            }
            let joins = if is_authority { "" } else { ", or --join a member of a cluster" };
            bail!(Misuse(format!(
                "this coordinator would be the authority, which needs a directory for the slot table: give --data-dir \
                 DIR{joins}"
            )));
        }
        if is_authority && !join.is_empty() {
            tracing::warn!(
                "with --authority, this coordinator founds a second cluster if it ever starts with an empty --data-dir \
                 while the others are out of reach. Leave the flag out, and give all coordinators the same --join, with \
                 the addresses of all"
            );
        }
        let kind = match role {
            Role::Node => Kind::Node,
            Role::Coordinator if decides => Kind::Authority,
            Role::Coordinator => Kind::Coordinator,
        };
        let number = up.map_or(0, |up| up.number);
        let (control, address) = match layout {
            Some(layout) => (layout.control(number), layout.announced(number, addr.port())),
            None => (control_addr(config, addr, up)?, announced(config, addr, up)?),
        };
        let (secret, fingerprint) = (Secret::of(key.bytes()), key.fingerprint());
        let is_open = layout.is_some() && role == Role::Coordinator && data.is_some();
        let expected_nodes = up.filter(|_| !is_open).map_or(0, |up| up.nodes);
        let settings = Settings { kind, key, join, control, data, is_new_cluster, expected_nodes };
        let member = Member::new(settings)?;
        let workers = (role == Role::Node).then_some(workers);
        let (cluster, orders) = ClusterHandle::new(member.id(), address, secret, workers);
        cluster.is_told_to_found.store(is_authority, std::sync::atomic::Ordering::Relaxed);
        let has_sibling =
            role == Role::Node && layout.is_some() && up.is_some_and(|up| up.has_standby);
        cluster.has_sibling.store(has_sibling, std::sync::atomic::Ordering::Relaxed);
        if let Some(home) = up.and_then(|up| up.cluster) {
            cluster.home.get_or_init(|| home);
        }
        let machine = match up.filter(|_| layout.is_some()) {
            Some(up) if up.number == 0 => cluster.address.clone(),
            up => up.map(|up| up.machine.clone()).unwrap_or_default(),
        };
        cluster.card.get_or_init(|| card(config, machine, (addr, &cluster.address)));
        let is_printed = up.is_none_or(|up| !up.is_new && up.number == 0);
        Ok(Some(Prepared { member, cluster, orders, fingerprint, is_printed }))
    }

    /// Gives the server access to its cluster. Must be called before the server listens.
    pub(super) fn attach(&self, server: &Server) {
        server.cluster.get_or_init(|| self.cluster.clone());
        server.metadata.await_grant();
    }

    /// Starts the membership. Returns the address on which the server listens for other members.
    pub(super) fn begin(self, running: &mut Running) -> Result<SocketAddr> {
        let (id, is_printed) = (self.cluster.id, self.is_printed);
        let (control, thread) =
            self.member.start(running.server.clone(), self.cluster, self.orders)?;
        running.adopt(thread);
        if is_printed {
            let fingerprint = &self.fingerprint;
            detail(&format!("member {control}  id {id}, key fingerprint {fingerprint}"));
        }
        Ok(control)
    }
}

/// Describes a member that listens on one address, and announces another.
fn card(config: &Config, machine: String, (addr, announced): (SocketAddr, &str)) -> Card {
    let [plain_port, tls_port] = [config.number_of(Setting::Port) as u16, config.tls_port()]
        .map(|port| port_of(announced).filter(|_| port == addr.port()).unwrap_or(port));
    let (release, sentinel_port) = (env!("RELEASE").to_owned(), super::sentinel::port(config));
    Card { release, machine, plain_port, tls_port, sentinel_port }
}

/// Opens the data directory of a member. In `up`, each node has its own subdirectory.
fn data_dir(config: &Config, up: Option<&UpMember>) -> Result<Option<DataDir>> {
    let (mut path, snapshots) =
        (config.text_of(Setting::DataDir), config.text_of(Setting::SnapshotDir));
    if path.is_empty() && !snapshots.is_empty() {
        // A snapshot loads only for the same id and slot table.
        let created = create_directory(snapshots.as_ref(), 0o700);
        created.with_context(|| format!("--snapshot-dir {snapshots}"))?;
        path = format!("{snapshots}/member");
    }
    match up {
        _ if path.is_empty() => Ok(None),
        Some(up) if up.number > 0 => DataDir::open(&format!("{path}/{}", up.directory())).map(Some),
        _ => DataDir::open(&path).map(Some),
    }
}

fn control_addr(config: &Config, addr: SocketAddr, up: Option<&UpMember>) -> Result<SocketAddr> {
    let given = config.text_of(Setting::ClusterAddr);
    let is_flag_mine = up.is_none_or(|up| up.number == 0);
    if !given.is_empty() && is_flag_mine {
        check_address(&given, 0, "127.0.0.1:16379").context("--cluster-addr")?;
        let found =
            given.to_socket_addrs().with_context(|| format!("--cluster-addr {given}"))?.next();
        return found.with_context(|| format!("--cluster-addr {given}: the name has no address"));
    }
    // In `up`, nobody needs to know the port, unless other members may join.
    let is_known = up.is_none_or(|up| !up.is_new && up.number == 0);
    let port = if is_known { addr.port().checked_add(CONTROL_PORT_OFFSET) } else { Some(0) };
    match port {
        Some(port) => Ok(SocketAddr::new(addr.ip(), port)),
        None => bail!(Misuse(format!(
            "the port for members would be {} + {CONTROL_PORT_OFFSET}: give another one with --cluster-addr HOST:PORT",
            addr.port()
        ))),
    }
}

fn announced(config: &Config, addr: SocketAddr, up: Option<&UpMember>) -> Result<String> {
    let given = config.text_of(Setting::ClusterAnnounce);
    if !given.is_empty() && up.is_none() {
        check_address(&given, 1, "10.0.0.1:5000").context("--cluster-announce")?;
        return Ok(given);
    }
    if up.is_some() {
        return Ok(reachable(&addr));
    }
    if addr.ip().is_unspecified() {
        bail!(Misuse(format!(
            "{addr} is not an address that others can reach: give one with --cluster-announce HOST:PORT"
        )));
    }
    Ok(addr.to_string())
}

/// Waits until all nodes of `up` are owners or in sync, all slots are served, and none is about to move. What clients
/// store from then on is kept.
pub(super) async fn formed(coordinator: &Server, nodes: &[Running]) {
    let Some(cluster) = coordinator.cluster_handle() else { return };
    let mut view = cluster.views.subscribe();
    let mut next = Instant::now() + STILL_WAITING;
    while !has_formed(cluster, nodes) {
        match timeout_at(next, view.changed()).await {
            Ok(Ok(())) => {}
            Ok(Err(_)) => return,
            Err(_) => {
                let table = cluster.cluster_view().table.clone();
                let joined =
                    nodes.iter().filter(|node| has_its_place(&table, &node.server)).count();
                tracing::warn!(
                    joined,
                    nodes = nodes.len(),
                    "the cluster has not formed yet: requests may fail with -CLUSTERDOWN until it has"
                );
                next += STILL_WAITING;
            }
        }
    }
}

/// Waits until the coordinator of `up` has connected to nodes that were not listening yet when it read its table.
pub(super) async fn reconnected(coordinator: &Running) {
    let is_refused = async || {
        let mut stream = StdStream::Unix(coordinator.loopback.connect()?).register()?;
        let mut reply = Vec::new();
        stream.write_all(b"DBSIZE\r\n").await?;
        stream.shutdown().await?;
        stream.read_to_end(&mut reply).await?;
        std::io::Result::Ok(reply.starts_with(b"-CLUSTERDOWN"))
    };
    let has_restarted =
        |cluster: &Arc<ClusterHandle>| cluster.cluster_view().table.has_readmitted();
    if coordinator.server.cluster_handle().is_some_and(has_restarted) {
        let deadline = Instant::now() + STILL_WAITING;
        while Instant::now() < deadline && is_refused().await.unwrap_or(false) {
            sleep(Duration::from_millis(2)).await;
        }
    }
}

fn has_formed(cluster: &ClusterHandle, nodes: &[Running]) -> bool {
    let view = cluster.cluster_view();
    let is_quiet = view.status.as_ref().is_some_and(|status| {
        status.joining == 0 && status.releasing == 0 && status.unowned == 0 && status.planned == 0
    });
    let routes = cluster.routes.borrow().clone();
    let is_served = |slot| matches!(routes.owner(slot), Owner::Node(_));
    is_quiet
        && nodes.iter().all(|node| has_its_place(&view.table, &node.server))
        && (0..SLOTS as u16).all(is_served)
}
