//! Starts the members of a plan: their settings, sockets, stores and workers.

use super::directory::Stored;
use super::http::{bind_metrics, serve_metrics};
use super::membership::Membership;
use super::options::{Options, Preset};
use super::plan::{Member, Plan, Requests};
use super::{banner, file, memory, precedence, sentinel, snapshots, tier, uniform};
use crate::cluster::SlotTable;
use crate::config::{Config, Misuse, NodeAuth, PARAMS, Setting, format_size, port_of, read_secret};
use crate::coordinator::{Controls, Coordinator, NodePassword, PasswordFile, Settings};
use crate::logging::{self, detail, say};
use crate::metrics::Metrics;
use crate::net::{in_process, reachable};
use crate::node::Node;
use crate::node::local::Local;
use crate::server::Workers;
use crate::server::{self, Listeners, Role, Running, Server};
use crate::state::{NODE_CLIENTS_MIN, Process};
use crate::stats::process::usable_memory;
use crate::store::{Policy, Store};
use anyhow::{Error, Result, anyhow, bail};
use std::net::{SocketAddr, TcpListener};
use std::num::NonZero;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};

/// Returns the parameters that the options give to every member.
pub(super) fn configure(options: &Options) -> Result<Config> {
    let config = Config::default();
    let level = logging::number_of(options.flag("log-level").unwrap_or_default());
    config.set_number_of(Setting::Loglevel, level);
    config.set_number_of(Setting::MaxmemoryClients, memory::default_for_clients(options));
    config.set_usable_memory(usable_memory());
    for param in PARAMS.iter().filter(|param| param.is_flag() && !param.is_uniform()) {
        if let Some(value) = options.flag(param.name) {
            config.set(param, value).map_err(|why| anyhow!("--{} {value:?}: {why}", param.name))?;
        }
    }
    file::configure(&config)?;
    if let Some(path) = options.flag("requirepass-file") {
        config.set_password(saved_password(path)?);
    }
    Ok(config)
}

/// A member that has its settings and its sockets, but no workers yet.
struct Bound {
    server: Arc<Server>,
    listeners: Listeners,
    metrics: Option<Metrics>,
}

/// Starts one member after the other.
pub(super) struct Starter<'a> {
    options: &'a Options,
    plan: &'a Plan,
    stored: &'a Stored,
    process: Arc<Process<Server>>,
    started: Vec<Running>,
    /// One for each member that has started, if they belong to a cluster.
    memberships: Vec<Membership>,
    /// The workers that all members share, unless the coordinator has a fixed list.
    workers: Option<Arc<Workers>>,
    /// The nodes of `up --fixed` have loaded their snapshots.
    is_restored: bool,
}

impl<'a> Starter<'a> {
    pub(super) fn new(
        options: &'a Options,
        plan: &'a Plan,
        stored: &'a Stored,
        process: Arc<Process<Server>>,
    ) -> Self {
        Starter {
            options,
            plan,
            stored,
            process,
            started: Vec::new(),
            memberships: Vec::new(),
            workers: None,
            is_restored: false,
        }
    }

    /// Makes a member listen for requests.
    pub(super) fn start(&mut self, member: &Member) -> Result<()> {
        match member.role {
            Role::Node => self.start_node(member),
            Role::Coordinator => self.start_coordinator(member),
        }
    }

    /// Begins the heartbeats. This comes last, so that the coordinator finds its nodes listening.
    pub(super) fn join_cluster(mut self) -> Result<Vec<Running>> {
        self.process
            .coordinator()
            .iter()
            .filter(|_| self.shares_workers())
            .for_each(Server::adopt_nodes);
        let mut coordinator = None;
        for (membership, running) in self.memberships.into_iter().zip(&mut self.started) {
            let control = membership.begin(running, coordinator)?;
            coordinator.get_or_insert(control);
            if self.process.is_server() && self.plan.join.is_empty() {
                // Its file wins at the next start, so CONFIG REWRITE has to write all settings.
                running.server.metadata.is_transient.store(true, Relaxed);
            }
        }
        Ok(self.started)
    }

    pub(super) fn into_restored_nodes(self) -> Vec<Running> {
        if self.is_restored { self.started } else { Vec::new() }
    }

    fn shares_workers(&self) -> bool {
        self.plan.is_cluster && self.plan.preset.has_several_members()
    }

    fn workers_for(&mut self, member: &Arc<Server>) -> Result<Arc<Workers>> {
        let workers = self.workers.take().map_or_else(|| Workers::start(member.workers), Ok)?;
        self.workers = self.shares_workers().then(|| workers.clone());
        if member.role == Role::Coordinator || !self.shares_workers() {
            workers.set_lead(member);
        }
        Ok(workers)
    }

    /// Returns the parameters of one member.
    fn config_of(&self, member: &Member) -> Result<Config> {
        let mut config = configure(self.options)?;
        if self.process.is_server() {
            if let Some(coordinator) = self.process.coordinator() {
                config.share_credentials(&coordinator.config);
            } else if port_of(&config.text_of(Setting::ClusterAnnounce)).is_none() {
                // The flag names only the host, which a client that has connected knows.
                config.set(Setting::ClusterAnnounce.param(), "").map_err(Error::msg)?;
            }
        }
        if member.number > 0 {
            config.set(Setting::Unixsocket.param(), "").map_err(Error::msg)?;
            config.set_number_of(Setting::Standby, member.is_standby.into());
            let clients = config.number_of(Setting::Maxclients).max(NODE_CLIENTS_MIN);
            config.set_number_of(Setting::Maxclients, clients);
        }
        let workers = match config.number_of(Setting::Workers) {
            0 if self.plan.preset == Preset::Up && !self.shares_workers() => 1,
            0 => std::thread::available_parallelism().map_or(1, NonZero::get) as u64,
            given => given,
        };
        config.set_number_of(Setting::Workers, workers);
        config.set_number_of(Setting::IoThreads, workers);
        Ok(config)
    }

    fn listen(&self, member: &Member, config: &Config) -> Result<Listeners> {
        let has_tls = self.plan.has_tls_cluster;
        let for_members = |mut addr: SocketAddr| {
            let tls_port = match addr.port() {
                _ if !has_tls => 0,
                // For TLS, 0 is no port.
                0 => TcpListener::bind(addr)?.local_addr()?.port(),
                port => port,
            };
            config.set_tls(tls_port, has_tls);
            addr.set_port(if has_tls { 0 } else { addr.port() });
            let flags = "--port or --cluster-addr, which the ports of the nodes follow";
            Listeners::bind_for(&addr.to_string(), config, flags, false)
        };
        match member.requests {
            Requests::OfClients { ref addr, tls_port } => {
                config.set_tls(tls_port, has_tls);
                Listeners::bind(addr, config, self.options.address_flag())
            }
            Requests::OfMembers(addr) if in_process::is_private(addr) => Ok(Listeners::none(addr)),
            Requests::OfMembers(addr) if self.plan.has_optional_ports => {
                for_members(addr).or_else(|_| for_members(SocketAddr::new(addr.ip(), 0)))
            }
            Requests::OfMembers(addr) => for_members(addr),
        }
    }

    /// Takes the steps that nodes and coordinators have in common.
    fn bind(
        &mut self,
        member: &Member,
        config: Config,
        store: Option<Arc<Store>>,
    ) -> Result<Bound> {
        let listeners = self.listen(member, &config)?;
        let metrics = bind_metrics(&config, self.plan, member)?;
        config.set_number_of(Setting::Port, listeners.plain_port().into());
        config.set(Setting::Bind.param(), &listeners.hosts()).map_err(Error::msg)?;
        let workers = config.number_of(Setting::Workers) as usize;
        let commands = crate::command::entries();
        let server =
            Server::in_process(self.process.clone(), member.role, config, store, workers, commands);
        server.set_addr(listeners.addr);
        self.process.add(&server);
        load_users(&server, member.number == 0)?;
        let membership =
            Membership::prepare(self.options, self.plan, self.stored, member, &server)?;
        if member.number == 0 && membership.is_some() {
            precedence::read(&server, self.options, self.plan)?;
        }
        self.memberships.extend(membership);
        if member.number == 0 {
            uniform::read(&server, self.options)?;
        }
        if matches!(member.requests, Requests::OfClients { .. }) {
            warn_if_open(&server, listeners.addr);
        }
        Ok(Bound { server, listeners, metrics })
    }

    fn start_node(&mut self, member: &Member) -> Result<()> {
        let config = self.config_of(member)?;
        let has_own_limit = self.options.flag("maxmemory").is_some();
        let (limit, why) = match memory::default_for_keys(self.options) {
            _ if has_own_limit => (config.number_of(Setting::Maxmemory), String::new()),
            (limit, why) if why.is_empty() => (limit, why),
            (limit, why) => (limit, format!(" ({why})")),
        };
        config.set_number_of(Setting::Maxmemory, limit);
        config.set_number_of(Setting::ClusterEnabled, self.plan.is_cluster.into());
        let has_own_policy = self.options.flag("maxmemory-policy").is_some();
        if !has_own_policy {
            let policy = memory::default_policy(self.options, self.plan.is_cluster);
            config.set_number_of(Setting::MaxmemoryPolicy, policy as u64);
        }
        let policy = config.choice_of::<Policy>(Setting::MaxmemoryPolicy);
        let new = if self.plan.is_cluster { Store::by_slot } else { Store::new };
        let store = Arc::new(new(limit, policy));
        // One warning is enough for all nodes of the process.
        if member.number <= 1 {
            let nodes = self.plan.members.iter().filter(|it| it.role == Role::Node).count();
            memory::warn(limit, nodes as u64, store.budget.used() as u64);
        }
        config.apply_to(&store);
        tier::open(&store, &config, member.subdirectory.as_deref())?;
        let Bound { server, listeners, metrics } =
            self.bind(member, config, Some(store.clone()))?;
        let (addr, workers, policy) = (listeners.addr, server.workers, policy.name());
        let memory = match limit {
            0 => "no memory limit".to_owned(),
            limit => format!("maxmemory {}{why}", format_size(limit)),
        };
        let name = if member.is_standby { "standby" } else { "node" };
        detail(&format!("{name} {addr}  {memory}, policy {policy}, workers {workers}"));
        banner::introduce_tls(&server, addr);
        server.metadata.has_own_maxmemory.store(has_own_limit, Relaxed);
        server.metadata.has_default_policy.store(!has_own_policy, Relaxed);
        if self.plan.is_cluster && !why.is_empty() {
            server.default_maxmemory.get_or_init(|| why);
        }
        snapshots::open(&server.node_with(&store), member)?;
        let (controls, shared) = (Arc::<Controls>::default(), server.clone());
        let mut running =
            server::start_on(self.workers_for(&server)?, server, listeners, move |worker, _| {
                Node::new(store.clone(), &controls, &shared, worker)
            })?;
        serve_metrics(metrics, &mut running)?;
        tracing::info!(%addr, memory, policy, workers, "node started");
        self.started.push(running);
        Ok(())
    }

    fn start_coordinator(&mut self, member: &Member) -> Result<()> {
        let config = self.config_of(member)?;
        config.set_number_of(Setting::ClusterEnabled, config.number_of(Setting::ClusterMode));
        let FixedList { table, password } = self.fixed_list(&config)?;
        let Bound { server, listeners, metrics } = self.bind(member, config, None)?;
        let (addr, workers) = (listeners.addr, server.workers);
        if let Some(node) = table.nodes().iter().find(|node| leads_to(node, addr)) {
            bail!(Misuse(format!(
                "the list of nodes names {node}, which is this coordinator itself: name nodes only"
            )));
        }
        match table.nodes().len() {
            0 => detail(&format!("coordinator {addr}  of a cluster, workers {workers}")),
            1 => say(&format!("coordinator {addr}  over 1 node, workers {workers}")),
            count => say(&format!("coordinator {addr}  over {count} nodes, workers {workers}")),
        }
        banner::introduce_tls(&server, addr);
        let name = format!("{addr}/{}", &server.run_id[..8]);
        let settings = Arc::new(Settings::List { password, table: table.clone(), name });
        let metrics = metrics.map(|metrics| metrics.with_logins(settings.clone()));
        let (controls, shared) = (Arc::<Controls>::default(), server.clone());
        let nodes = table.is_fixed_list().then(|| table.nodes().join(" "));
        let make = move |worker| match shared.cluster_handle() {
            Some(cluster) => Coordinator::of_cluster(cluster, &controls, &shared, worker),
            None => Coordinator::new(table.clone(), &settings, &controls, &shared, worker),
        };
        let mut running = if self.shares_workers() {
            server::start_on(
                self.workers_for(&server)?,
                server,
                listeners,
                move |worker, nodes| Local::new(make(worker), nodes.clone(), worker),
            )?
        } else {
            server::start(server, listeners, make)?
        };
        serve_metrics(metrics, &mut running)?;
        sentinel::start(&mut running)?;
        tracing::info!(%addr, nodes = nodes.as_deref(), workers, "coordinator started");
        self.started.insert(0, running);
        Ok(())
    }

    /// Returns the nodes that the coordinator starts with: none in a cluster.
    fn fixed_list(&mut self, config: &Config) -> Result<FixedList> {
        let (kind, unused) = match self.plan.is_cluster {
            true => ("a cluster", ["node-password-file", "node-auth"]),
            false => ("a fixed list", ["data-dir", "cluster-addr"]),
        };
        for flag in unused {
            if self.plan.preset == Preset::Coordinator && self.options.flag(flag).is_some() {
                tracing::warn!("the coordinator of {kind} ignores --{flag} and its variable");
            }
        }
        if self.plan.is_cluster {
            return Ok(FixedList { table: Arc::new(SlotTable::nothing()), password: None });
        }
        let mut addrs = self.plan.listed_nodes.clone();
        let password = if self.options.is_fixed {
            let nodes = self.process.nodes();
            addrs.extend(nodes.iter().filter_map(|node| node.addr()).map(|it| reachable(&it)));
            snapshots::restore_fixed(&self.started, &addrs)?;
            self.is_restored = true;
            Some(NodePassword::OfNodes(addrs.iter().cloned().zip(nodes).collect()))
        } else {
            let only_proof = NodeAuth::Proof == config.choice_of(Setting::NodeAuth);
            let read = |path| PasswordFile::read(path, only_proof).map(NodePassword::File);
            self.options.flag("node-password-file").map(read).transpose()?
        };
        let table =
            SlotTable::even(addrs).map_err(|why| Misuse(format!("the list of nodes: {why}")))?;
        if let Some([one, other]) = same_address(table.nodes()) {
            bail!(Misuse(format!(
                "the list of nodes names one server twice: {one} and {other} are the same address"
            )));
        }
        Ok(FixedList { table: Arc::new(table), password })
    }
}

struct FixedList {
    table: Arc<SlotTable>,
    password: Option<NodePassword>,
}

/// Reads `--requirepass-file`, once for all members of the process: it may be a pipe.
fn saved_password(path: &str) -> Result<&'static str> {
    static SAVED: OnceLock<String> = OnceLock::new();
    match SAVED.get() {
        Some(saved) => Ok(saved),
        None => read_secret(path).map(|saved| SAVED.get_or_init(|| saved).as_str()),
    }
}

/// Gives a member the users of its ACL file or directives.
fn load_users(server: &Server, warns: bool) -> Result<()> {
    let users = crate::command::configured_users(server).map_err(|reason| anyhow!(reason))?;
    server.install_users(&users).map_err(|error| anyhow!("{}", error.text()))?;
    if warns && server.config.has_password() && server.users.default_user().is_defined() {
        tracing::warn!("requirepass has no effect, as the user default is defined");
    } else if warns && !users.is_empty() && !server.has_password() {
        tracing::warn!(
            "there are users, but clients need not log in: give the user default a password, or turn it off"
        );
    }
    Ok(())
}

/// Returns whether `node` is the address of a server on this machine that listens on `own`. Names are not resolved.
fn leads_to(node: &str, own: SocketAddr) -> bool {
    let Some(node) = literal(node) else { return false };
    let is_here = node.ip() == own.ip() || (own.ip().is_unspecified() && node.ip().is_loopback());
    node.port() == own.port() && is_here
}

/// Returns two nodes that are the same address in different spellings. Names are not resolved, because this may take
/// long, and may fail now and succeed later.
fn same_address(nodes: &[impl AsRef<str>]) -> Option<[&str; 2]> {
    let mut known = std::collections::BTreeMap::new();
    for node in nodes.iter().map(AsRef::as_ref) {
        let Some(addr) = literal(node) else { continue };
        let other = *known.entry((addr.ip().to_canonical(), addr.port())).or_insert(node);
        if other != node {
            return Some([other, node]);
        }
    }
    None
}

/// Parses an address if no name server is needed for that.
fn literal(node: &str) -> Option<SocketAddr> {
    node.replacen("localhost:", "127.0.0.1:", 1).parse().ok()
}

fn warn_if_open(server: &Server, addr: SocketAddr) {
    let is_local = |host: &str| host.parse().is_ok_and(|ip: std::net::IpAddr| ip.is_loopback());
    if server.config.text_of(Setting::Bind).split(' ').all(is_local) || server.has_password() {
        return;
    }
    if server.config.is_yes(Setting::ProtectedMode) {
        tracing::warn!(%addr, "no password: only clients at 127.0.0.1, ::1 or a Unix socket are accepted (protected mode)");
    } else {
        tracing::warn!(%addr, "no password and no protected mode: everybody who reaches this port can use it");
    }
}
