//! Makes a member part of its cluster: gives it an identity and an address, and decides whether it is the leader.

use super::directory::{Stored, open_data, read_key};
use super::layout::CONTROL_PORT_OFFSET;
use super::options::{Options, Preset};
use super::plan::{self, Announced, Control, Plan, Requests};
use crate::cluster::status::machines::Card;
use crate::cluster::{ClusterHandle, Order, Secret};
use crate::config::{Misuse, Setting, port_of};
use crate::logging::detail;
use crate::membership::{self, DataDir, Kind, Member, Settings};
use crate::net::reachable;
use crate::server::{Role, Running, Server};
use anyhow::{Context, Result, bail};
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use tokio::sync::mpsc::Receiver;

/// A membership that has not begun.
pub(super) struct Membership {
    member: Member,
    cluster: Arc<ClusterHandle>,
    orders: Receiver<Order>,
    /// The fingerprint of the key, if other processes may join through this member.
    fingerprint: Option<String>,
}

impl Membership {
    /// Gives a member its handle of the cluster, before its workers start. Returns `None` outside a cluster.
    pub(super) fn prepare(
        options: &Options,
        plan: &Plan,
        stored: &Stored,
        planned: &plan::Member,
        server: &Server,
    ) -> Result<Option<Self>> {
        let Some(key) = stored.key.clone() else { return Ok(None) };
        let addr = server.addr().context("the member does not listen")?;
        let address = announced(plan, planned, addr)?;
        let data =
            plan.data_dir.as_ref().map(|it| open_data(plan, &planned.within(it))).transpose()?;
        let kind = kind(options, plan, planned.role, data.as_ref())?;
        if kind == Kind::OnlyVoter && data.is_none() && !stored.is_private {
            let joins = if options.is_authority { "" } else { ", or --join a member of a cluster" };
            bail!(Misuse(format!(
                "this coordinator would be the leader, which needs a directory for the slot table: give --data-dir \
                 DIR{joins}"
            )));
        }
        let secret = Secret::of(key.bytes());
        let is_joined = planned.number == 0 && !stored.is_private;
        let fingerprint = is_joined.then(|| key.fingerprint());
        // The first table of servers waits a moment for the nodes of other machines, however many they are.
        let is_open = is_joined && plan.preset == Preset::Server;
        let member = Member::new(Settings {
            kind,
            key,
            join: plan.join.clone(),
            control: control_addr(&planned.control, addr)?,
            data,
            is_new_cluster: stored.is_private,
            expected_nodes: if is_open { 0 } else { options.nodes.into() },
        })?;
        let fences = (planned.role == Role::Node).then_some(server.workers);
        let (cluster, orders) = ClusterHandle::new(member.id(), address, secret, fences);
        cluster.is_told_to_found.store(options.is_authority, Relaxed);
        server.cluster.get_or_init(|| cluster.clone());
        cluster.card.get_or_init(|| card(server, &cluster.address));
        server.metadata.await_grant();
        Ok(Some(Membership { member, cluster, orders, fingerprint }))
    }

    /// Starts the membership, and returns its address for heartbeats. A node joins through the `coordinator` of its
    /// process, if that has one.
    pub(super) fn begin(
        mut self,
        running: &mut Running,
        coordinator: Option<SocketAddr>,
    ) -> Result<SocketAddr> {
        if let Some(addr) = coordinator {
            self.member.join_through(reachable(&addr));
        }
        let id = self.cluster.id;
        let (control, thread) =
            self.member.start(running.server.clone(), self.cluster, self.orders)?;
        running.adopt(thread);
        if let Some(fingerprint) = self.fingerprint {
            detail(&format!("member {control}  id {id}, key fingerprint {fingerprint}"));
        }
        Ok(control)
    }
}

/// Refuses a cluster that is running below the lowest feature level, before the process changes any file.
pub(super) fn check_level(plan: &Plan) -> Result<()> {
    let main = plan.members.iter().find(|member| member.number == 0);
    let (Some(main), Some(directory)) = (main, &plan.data_dir) else { return Ok(()) };
    let control = match (&main.control, &main.requests) {
        (Control::At(control), _) => Some(*control),
        (control, Requests::OfClients { addr, tls_port }) => {
            let addr = addr.to_socket_addrs().ok().and_then(|mut found| found.next());
            addr.and_then(|addr| {
                let port = if addr.port() == 0 { *tls_port } else { addr.port() };
                let control = if port == 0 { &Control::Anywhere } else { control };
                control_addr(control, SocketAddr::new(addr.ip(), port)).ok()
            })
        }
        (_, Requests::OfMembers(_)) => None,
    };
    // The start of the member reports an address that cannot be used.
    let Some(control) = control else { return Ok(()) };
    let kind = if main.role == Role::Node { Kind::Node } else { Kind::Coordinator };
    membership::check_level(directory.as_ref(), (kind, control), plan.join.clone(), || {
        read_key(plan)
    })
}

/// Returns what a member is to the others, according to its flags and its data directory.
fn kind(options: &Options, plan: &Plan, role: Role, data: Option<&DataDir>) -> Result<Kind> {
    // A voter does not decide alone: its Raft group knows the table.
    let is_voter = data.map(DataDir::is_in_group).transpose()?.unwrap_or(false);
    let has_table = || data.map_or(Ok(false), |data| data.read_table().map(|it| it.is_some()));
    // No error: the directory of a retired coordinator may serve a node, which leaves the table and the log alone.
    if role == Role::Node && (is_voter || has_table().unwrap_or(false)) {
        tracing::warn!(
            "this node has the data directory and the id of a coordinator, but neither votes nor decides: start \
             `larder coordinator` instead, or give the node a --data-dir of its own"
        );
    }
    if options.is_authority && !plan.join.is_empty() {
        tracing::warn!(
            "with --authority, this coordinator founds a second cluster if it ever starts with an empty --data-dir \
             while the others are out of reach. Leave the flag out, and give all coordinators the same --join, with \
             the addresses of all"
        );
    }
    if role == Role::Coordinator
        && !is_voter
        && (options.is_authority || plan.join.is_empty() || has_table()?)
    {
        return Ok(Kind::OnlyVoter);
    }
    // Another `--join` moves a member to another cluster, unless it is a voter or shares its process.
    if let Some(data) = data.filter(|_| !is_voter && !plan.preset.has_several_members()) {
        data.join(&plan.join, role == Role::Node)?;
    }
    Ok(if role == Role::Node { Kind::Node } else { Kind::Coordinator })
}

/// Describes a member that announces this address.
fn card(server: &Server, announced: &str) -> Card {
    let config = &server.config;
    let outside = |port| port_of(announced).filter(|_| port == server.port()).unwrap_or(port);
    let coordinator = server.process.coordinator().filter(|_| server.process.is_server());
    let machine = coordinator.and_then(|it| Some(it.cluster_handle()?.address.clone()));
    Card {
        release: env!("RELEASE").to_owned(),
        machine: machine.unwrap_or_default(),
        zone: config.text_of(Setting::Zone),
        plain_port: outside(config.number_of(Setting::Port) as u16),
        tls_port: outside(config.tls_port()),
        sentinel_port: super::sentinel::port(config),
    }
}

fn control_addr(control: &Control, addr: SocketAddr) -> Result<SocketAddr> {
    match (control, addr.port().checked_add(CONTROL_PORT_OFFSET)) {
        (Control::At(control), _) => Ok(*control),
        (Control::Anywhere, _) => Ok(SocketAddr::new(addr.ip(), 0)),
        (Control::Following, Some(port)) => Ok(SocketAddr::new(addr.ip(), port)),
        (Control::Following, None) => bail!(Misuse(format!(
            "the port for members would be {} + {CONTROL_PORT_OFFSET}: give another one with --cluster-addr HOST:PORT",
            addr.port()
        ))),
    }
}

fn announced(plan: &Plan, member: &plan::Member, addr: SocketAddr) -> Result<String> {
    match &member.announced {
        Announced::Address(address) => Ok(address.clone()),
        Announced::Host(host) => Ok(format!("{host}:{}", addr.port())),
        Announced::Own if plan.key_file.is_none() || !addr.ip().is_unspecified() => {
            Ok(reachable(&addr))
        }
        Announced::Own if plan.preset == Preset::Up => bail!(Misuse(format!(
            "`up` listens on {addr}, which is not an address that other members can reach: give one with --host"
        ))),
        Announced::Own => bail!(Misuse(format!(
            "{addr} is not an address that others can reach: give one with --cluster-announce HOST:PORT"
        ))),
    }
}
