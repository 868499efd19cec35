//! Starts and stops servers according to the command line.

mod addresses;
mod alone;
pub(crate) mod file;
mod http;
mod layout;
mod machine;
mod member;
mod memory;
mod reload;
mod sentinel;
mod signals;
mod snapshots;
mod standbys;
mod systemd;
mod tls;
mod uniform;
mod warm;

pub(crate) use addresses::{has_address_flags, is_given};

use crate::cluster::SlotTable;
use crate::config::{Config, Misuse, PARAMS, SavedPassword, Setting, check_address, format_size};
use crate::coordinator::{Controls, Coordinator, NodePassword, PasswordFile, Settings};
use crate::logging::{self, detail, say};
use crate::membership::ClusterKey;
use crate::net::reachable;
use crate::node::Node;
use crate::node::direct::Direct;
use crate::server::{self, Listeners, Role, Running, Server};
use crate::state::AtStop;
use crate::stats::process;
use crate::store::{Policy, Store};
use addresses::address_flag;
use anyhow::{Context, Result, anyhow, bail};
use clap::ArgMatches;
use http::{bind_metrics, serve_metrics};
use member::{Prepared, UpMember};
use signals::Signals;
use std::net::SocketAddr;
use std::process::ExitCode;
use std::sync::{Arc, OnceLock};

/// Each node of `up` admits at least this many connections, whatever the limit of the coordinator.
const UP_NODE_CLIENTS: u64 = 10_000;

/// Starts the servers of a role and runs until they stop.
///
/// # Errors
///
/// A server cannot be started. The message is written for the user.
pub(crate) fn run(
    role: &str,
    matches: &ArgMatches,
    reread: reload::Reread<'_>,
) -> Result<ExitCode> {
    file::announce();
    raise_descriptor_limit();
    let signals = Signals::catch()?;
    let systemd = systemd::Systemd::start()?;
    let (main, others) = match role {
        "server" => start_server(matches)?,
        "up" => start_up(matches)?,
        "node" => (start_node(&addresses::own(matches)?, matches, None, None)?.0, Vec::new()),
        _ => (start_coordinator_alone(matches)?, Vec::new()),
    };
    limit_clients(&main, &others);
    let _pid_file = file::PidFile::write();
    let servers: Vec<_> = [&main].into_iter().chain(&others).map(|it| it.server.clone()).collect();
    let is_well = signals.wait(role, main, others, reread, &systemd);
    Ok(systemd.finish(&servers, is_well))
}

/// Returns an argument; empty if it was not given.
pub(crate) fn text(matches: &ArgMatches, name: &str) -> String {
    matches.get_one::<String>(name).cloned().unwrap_or_default()
}

/// Returns the parameters from the command line and the environment.
fn configure(matches: &ArgMatches) -> Result<Config> {
    let config = Config::default();
    config.set_number_of(Setting::Loglevel, logging::number_of(&text(matches, "log-level")));
    for param in PARAMS.iter().filter(|param| param.is_flag() && !param.is_uniform()) {
        let given = matches.try_get_one::<String>(param.name).ok().flatten();
        if let Some(value) = given {
            config
                .set(param, value)
                .map_err(|reason| anyhow!("--{} {value:?}: {reason}", param.name))?;
        }
    }
    file::configure(&config)?;
    snapshots::check(&config)?;
    standbys::check(&config, addresses::own_nodes(matches).is_some())?;
    config.set_usable_memory(process::usable_memory());
    if matches.try_get_one::<String>("maxmemory-clients").ok().flatten().is_none() {
        config.set_number_of(Setting::MaxmemoryClients, memory::default_for_clients(matches));
    }
    if let Some(path) = matches.get_one::<String>("requirepass-file") {
        config.set_password(saved_password(path)?);
    }
    Ok(config)
}

/// Lowers `maxclients` to what the file descriptors allow. The servers of `up` share them, so each could use all.
fn limit_clients(main: &Running, others: &[Running]) {
    let most = server::descriptors::clients_max();
    for other in others {
        other.server.config.set_clients_max(most);
    }
    if main.server.config.set_clients_max(most) {
        tracing::warn!(
            maxclients = most,
            "lowered maxclients, as the system allows few open descriptors; raise `ulimit -n`"
        );
    }
}

/// Reads `--requirepass-file`, once for all servers of the process: it may be a pipe.
fn saved_password(path: &str) -> Result<&'static SavedPassword> {
    static SAVED: OnceLock<SavedPassword> = OnceLock::new();
    match SAVED.get() {
        Some(saved) => Ok(saved),
        None => SavedPassword::read(path).map(|saved| SAVED.get_or_init(|| saved)),
    }
}

/// Gives a server the users of its ACL file or directives.
fn load_users(server: &Server) -> Result<()> {
    let users = crate::command::configured_users(server).map_err(|reason| anyhow!(reason))?;
    server.install_users(&users).map_err(|error| anyhow!("{}", error.text()))?;
    if server.config.has_password() && server.users.default_user().is_defined() {
        tracing::warn!("requirepass has no effect, as the user default is defined");
    } else if !users.is_empty() && !server.has_password() {
        tracing::warn!(
            "there are users, but clients need not log in: give the user default a password, or turn it off"
        );
    }
    Ok(())
}

fn workers(config: &Config, default: usize) -> usize {
    let workers = match config.number_of(Setting::Workers) as usize {
        0 => default,
        given => given,
    };
    config.set_number_of(Setting::Workers, workers as u64);
    workers
}

fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, std::num::NonZero::get)
}

/// Sets the parameters by which CONFIG GET shows the address and the number of workers.
fn note_address(config: &Config, listeners: &Listeners, workers: usize) -> Result<()> {
    for (id, value) in [
        (Setting::Port, listeners.plain_port().to_string()),
        (Setting::Bind, listeners.hosts()),
        (Setting::IoThreads, workers.to_string()),
    ] {
        config.set(&PARAMS[id as usize], &value).map_err(|reason| anyhow!(reason))?;
    }
    Ok(())
}

/// Starts a node. In `up`, `number` is the number of the node, counted from 1, and `up` is its part in the cluster.
fn start_node(
    addr: &str,
    matches: &ArgMatches,
    number: Option<u16>,
    up: Option<&UpMember>,
) -> Result<(Running, SocketAddr)> {
    let config = configure(matches)?;
    let given = matches.get_one::<String>("maxmemory").is_some();
    let (limit, why) = match memory::default_for_keys(matches) {
        _ if given => (config.number_of(Setting::Maxmemory), String::new()),
        (limit, why) if why.is_empty() => (limit, why),
        (limit, why) => (limit, format!(" ({why})")),
    };
    let layout = up.and_then(|up| up.layout.as_deref());
    config.set_number_of(Setting::Maxmemory, limit);
    let is_standby = up.is_some_and(UpMember::is_standby);
    if let Some(param) = crate::config::find(b"standby").filter(|_| is_standby) {
        config.set(param, "yes").map_err(|reason| anyhow!(reason))?;
    }
    if number.is_some() {
        // In `up`, only the coordinator listens on the Unix socket.
        config.set(Setting::Unixsocket.param(), "").map_err(|reason| anyhow!(reason))?;
        // The coordinator may need more connections to a node than it has clients.
        config.set_number_of(
            Setting::Maxclients,
            config.number_of(Setting::Maxclients).max(UP_NODE_CLIENTS),
        );
    }
    let workers = workers(&config, if number.is_some() && layout.is_none() { 1 } else { cores() });
    let listeners = if layout.is_some() {
        let addr = tls::prepare_inner(&config, matches, addr)?;
        Listeners::bind_for(
            &addr,
            &config,
            "--port or --cluster-addr, which the ports of the nodes follow",
            false,
        )?
    } else {
        tls::prepare(&config, matches, addr, number.unwrap_or(0))?;
        Listeners::bind_by(addr, &config, address_flag(matches))?
    };
    let metrics = bind_metrics(&config, number.unwrap_or(0) * layout.map_or(1, |_| layout::STEP))?;
    let addr = listeners.addr;
    note_address(&config, &listeners, workers)?;
    let policy = Policy::from_index(config.number_of(Setting::MaxmemoryPolicy));
    let policy_name = policy.name();
    let memory = match limit {
        0 => "no memory limit".to_owned(),
        limit => format!("maxmemory {}{why}", format_size(limit)),
    };
    let name = if is_standby { "standby" } else { "node" };
    detail(&format!("{name} {addr}  {memory}, policy {policy_name}, workers {workers}"));
    // The coordinator of `up` has as many workers.
    let guests = if up.is_some() { workers } else { 0 };
    let part = if number.is_some() && up.is_none() {
        None
    } else {
        Prepared::of(&config, Role::Node, addr, workers + guests, false, up)?
    };
    let new = if part.is_some() { Store::by_slot } else { Store::new };
    let store = Arc::new(new(limit, policy));
    let count = addresses::own_nodes(matches).unwrap_or(1);
    // One warning is enough for all nodes of `up`.
    if number.is_none_or(|number| number == 1) {
        memory::warn(
            limit,
            (count * (1 + standbys::replicas(matches))).into(),
            store.budget.used() as u64,
        );
    }
    config.apply_to(&store);
    let server = Server::with_guests(
        Role::Node,
        config,
        Some(store.clone()),
        (workers, guests),
        crate::command::entries(),
    );
    load_users(&server)?;
    if let Some(part) = &part {
        server.config.set_number_of(Setting::ClusterEnabled, 1);
        server.metadata.has_own_maxmemory.store(given, std::sync::atomic::Ordering::Relaxed);
        if !why.is_empty() {
            server.default_maxmemory.get_or_init(|| why);
        }
        part.attach(&server);
    }
    if number.is_none() {
        uniform::read(&server, matches)?;
    }
    tls::announce(&server, addr);
    if layout.is_none() {
        warn_if_open(&server, addr);
    }
    snapshots::open(&server, number, up.map(UpMember::directory))?;
    file::remove_commands();
    let (controls, shared) = (Arc::<Controls>::default(), server.clone());
    let make = move |worker| Node::new(store.clone(), &controls, &shared, worker);
    let mut running = server::start(server, listeners, make)?;
    serve_metrics(metrics, &mut running)?;
    if let Some(part) = part {
        part.begin(&mut running)?;
    }
    tracing::info!(%addr, memory, policy = policy_name, workers, "node started");
    Ok((running, addr))
}

/// The nodes to which a coordinator forwards requests.
enum Backends<'a> {
    /// A fixed list of nodes, and their servers if they run in this process.
    Nodes(Vec<String>, &'a [Running]),
    /// The nodes of the cluster that the coordinator is a member of.
    Cluster(Option<&'a UpMember>),
}

/// Starts a coordinator. Also returns the address on which it listens for other members, if it is a member of a
/// cluster.
fn start_coordinator(
    addr: &str,
    over: Backends<'_>,
    matches: &ArgMatches,
    default_workers: usize,
) -> Result<(Running, Option<SocketAddr>)> {
    if let Backends::Nodes(nodes, _) = &over {
        nodes.iter().try_for_each(|node| check_address(node, 1, "127.0.0.1:5000"))?;
    }
    let config = configure(matches)?;
    if addresses::is_server(matches)
        && crate::config::port_of(&config.text_of(Setting::ClusterAnnounce)).is_none()
    {
        // It names only the host, which a client that has connected knows.
        config.set(Setting::ClusterAnnounce.param(), "").map_err(|reason| anyhow!(reason))?;
    }
    config.set_number_of(Setting::ClusterEnabled, config.number_of(Setting::ClusterMode));
    let workers = workers(&config, default_workers);
    tls::prepare(&config, matches, addr, 0)?;
    let (table, password, in_cluster) = match over {
        Backends::Nodes(nodes, own) => {
            let password = node_password(&nodes, own, matches, &config)?;
            (SlotTable::even(nodes), password, None)
        }
        Backends::Cluster(up) => (Ok(SlotTable::nothing()), None, Some(up)),
    };
    let table = table.map_err(|reason| Misuse(format!("the list of nodes: {reason}")))?;
    if let Some([one, other]) = same_address(table.nodes()) {
        bail!(Misuse(format!(
            "the list of nodes names one server twice: {one} and {other} are the same address"
        )));
    }
    let listeners = Listeners::bind_by(addr, &config, address_flag(matches))?;
    let metrics = bind_metrics(&config, 0)?;
    let addr = listeners.addr;
    if let Some(node) = table.nodes().iter().find(|node| leads_to(node, addr)) {
        bail!(Misuse(format!(
            "the list of nodes names {node}, which is this coordinator itself: name nodes only"
        )));
    }
    note_address(&config, &listeners, workers)?;
    let part = match in_cluster {
        Some(up) => {
            let decides = matches.try_get_one::<bool>("authority").ok().flatten();
            let decides = decides.copied().unwrap_or(false);
            Prepared::of(&config, Role::Coordinator, addr, workers, decides, up)?
        }
        None => None,
    };
    match table.nodes().len() {
        0 => detail(&format!("coordinator {addr}  of a cluster, workers {workers}")),
        1 => say(&format!("coordinator {addr}  over 1 node, workers {workers}")),
        count => say(&format!("coordinator {addr}  over {count} nodes, workers {workers}")),
    }
    let server = Server::new(Role::Coordinator, config, None, workers, crate::command::entries());
    load_users(&server)?;
    if let Some(part) = &part {
        part.attach(&server);
    }
    uniform::read(&server, matches)?;
    if addresses::is_server(matches) {
        machine::hold_clients(&server);
    }
    let table = Arc::new(table);
    let settings = Arc::new(Settings::List {
        password,
        table: table.clone(),
        name: format!("{addr}/{}", &server.run_id[..8]),
    });
    tls::announce(&server, addr);
    warn_if_open(&server, addr);
    let metrics = metrics.map(|metrics| metrics.with_logins(settings.clone()));
    let (controls, shared) = (Arc::<Controls>::default(), server.clone());
    let nodes = table.is_fixed_list().then(|| table.nodes().join(" "));
    let make = move |worker| match shared.cluster_handle() {
        Some(cluster) => Coordinator::of_cluster(cluster, &controls, &shared, worker),
        None => Coordinator::new(table.clone(), &settings, &controls, &shared, worker),
    };
    let mut running = match in_cluster.flatten() {
        Some(up) => {
            let (shared, own) = (server.clone(), up.servers.clone());
            let make = move |worker| Direct::new(make(worker), shared.clone(), own.clone(), worker);
            server::start(server, listeners, make)
        }
        None => server::start(server, listeners, make),
    }?;
    serve_metrics(metrics, &mut running)?;
    sentinel::start(&mut running)?;
    let control = part.map(|part| part.begin(&mut running)).transpose()?;
    tracing::info!(%addr, nodes = nodes.as_deref(), workers, "coordinator started");
    Ok((running, control))
}

/// Returns the password of the nodes in a fixed list. `own` are their servers if they run in this process.
fn node_password(
    addrs: &[String],
    own: &[Running],
    matches: &ArgMatches,
    config: &Config,
) -> Result<Option<NodePassword>> {
    if !own.is_empty() {
        let servers = own.iter().map(|node| node.server.clone());
        return Ok(Some(NodePassword::OfNodes(addrs.iter().cloned().zip(servers).collect())));
    }
    let Some(path) = matches.get_one::<String>("node-password-file") else { return Ok(None) };
    let only_proof = config.number_of(Setting::NodeAuth) != 0;
    Ok(Some(NodePassword::File(PasswordFile::read(path, only_proof)?)))
}

fn start_coordinator_alone(matches: &ArgMatches) -> Result<Running> {
    let nodes = addresses::nodes(matches)?;
    let (kind, unused) = match nodes.is_empty() {
        true => ("a cluster", ["node-password-file", "node-auth"]),
        false => ("a fixed list", ["data-dir", "cluster-addr"]),
    };
    for flag in unused.into_iter().filter(|flag| matches.contains_id(flag)) {
        tracing::warn!("the coordinator of {kind} ignores --{flag} and its variable");
    }
    let over = if nodes.is_empty() { Backends::Cluster(None) } else { Backends::Nodes(nodes, &[]) };
    Ok(start_coordinator(&addresses::own(matches)?, over, matches, cores())?.0)
}

/// Starts the members of `larder server`.
fn start_server(matches: &ArgMatches) -> Result<(Running, Vec<Running>)> {
    logging::hush();
    let (config, standbys) = (configure(matches)?, standbys::replicas(matches));
    warm::check_nodes(&text(matches, "snapshot-dir"), 1, standbys)?;
    let mut up = machine::plan(&config, matches)?;
    let layout = up.layout.clone().context("a server has a layout")?;
    let (mut coordinator, control) = start_coordinator(
        &addresses::own(matches)?,
        Backends::Cluster(Some(&up)),
        matches,
        cores(),
    )?;
    up.join = control.and_then(|addr| reachable(&addr).parse().ok());
    up.machine =
        coordinator.server.cluster_handle().map(|it| it.address.clone()).unwrap_or_default();
    up.has_standby = standbys > 0;
    up.cluster = coordinator.server.cluster_handle().and_then(|it| it.home.get().copied());
    let start = |number| {
        let (addr, up) = (layout.node(number).to_string(), UpMember { number, ..up.clone() });
        Ok(start_node(&addr, matches, Some(number), Some(&up))?.0)
    };
    let nodes = (1..=1 + standbys).map(start).collect::<Result<Vec<_>>>()?;
    // Its file wins at the next start, so CONFIG REWRITE has to write all settings.
    for member in nodes.iter().chain([&coordinator]).filter(|_| layout.join.is_empty()) {
        member.server.metadata.is_transient.store(true, std::sync::atomic::Ordering::Relaxed);
    }
    up.servers.set(nodes.iter().map(|node| node.server.clone()).collect()).ok();
    warm::save_at_shutdown(&coordinator.server, &nodes);
    say(&format!("Larder {}, pid {}", env!("RELEASE"), std::process::id()));
    machine::introduce(&coordinator.server, &nodes, &layout);
    let is_any_port = matches.get_one::<u16>("port") == Some(&0) && config.tls_port() == 0;
    http::offer_page(&mut coordinator, is_any_port);
    Ok((coordinator, nodes))
}

/// Starts nodes and a coordinator in this process.
fn start_up(matches: &ArgMatches) -> Result<(Running, Vec<Running>)> {
    let port: u16 = matches.get_one("port").copied().unwrap_or(6379);
    let count: u16 = matches.get_one("nodes-count").copied().unwrap_or(3);
    let standbys = count * standbys::replicas(matches);
    if standbys > 0 && matches.get_flag("fixed") {
        bail!(Misuse(
            "--replicas needs a cluster: a fixed list has no standbys, so remove --fixed"
                .to_owned()
        ));
    }
    let all = count + standbys;
    if u32::from(port) + u32::from(all) > u32::from(u16::MAX) {
        bail!(Misuse(format!(
            "--port {port}: the {all} nodes need the ports that follow it, and there are not enough"
        )));
    }
    say(&format!(
        "Larder {}, a cluster in one process (pid {})",
        env!("CARGO_PKG_VERSION"),
        std::process::id()
    ));
    let main = addresses::with_port(matches, port)?;
    let start_nodes = |up: Option<&UpMember>| -> Result<(Vec<Running>, Vec<String>)> {
        let (mut nodes, mut addrs) = (Vec::new(), Vec::new());
        for number in 1..=all {
            let port = if port == 0 { 0 } else { port + number };
            let up = up.map(|up| UpMember { number, ..up.clone() });
            let (running, addr) = start_node(
                &addresses::with_port(matches, port)?,
                matches,
                Some(number),
                up.as_ref(),
            )?;
            addrs.push(reachable(&addr));
            nodes.push(running);
        }
        Ok((nodes, addrs))
    };
    let (mut coordinator, nodes) = if matches.get_flag("fixed") {
        let (nodes, addrs) = start_nodes(None)?;
        snapshots::restore_fixed(&nodes, &addrs)?;
        match start_coordinator(&main, Backends::Nodes(addrs, &nodes), matches, 1) {
            Ok((coordinator, _)) => (coordinator, nodes),
            Err(error) => {
                // They have consumed their final snapshots.
                for node in nodes {
                    snapshots::stop(node, AtStop::Default);
                }
                return Err(error);
            }
        }
    } else {
        warm::check_nodes(&text(matches, "snapshot-dir"), count, standbys)?;
        let file = text(matches, "cluster-key-file");
        let key = if file.is_empty() { ClusterKey::generate() } else { ClusterKey::read(&file) }?;
        let mut up = UpMember::new(key, file.is_empty(), count.into());
        let (coordinator, control) =
            start_coordinator(&main, Backends::Cluster(Some(&up)), matches, 1)?;
        up.join = control;
        let (nodes, _) = start_nodes(Some(&up))?;
        up.servers.set(nodes.iter().map(|node| node.server.clone()).collect()).ok();
        warm::save_at_shutdown(&coordinator.server, &nodes);
        (coordinator, nodes)
    };
    let is_any_port = port == 0 && coordinator.server.config.tls_port() == 0;
    http::offer_page(&mut coordinator, is_any_port);
    Ok((coordinator, nodes))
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

/// Raises the limit of open file descriptors as far as the system allows, since each client needs one.
fn raise_descriptor_limit() {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let limit = getrlimit(Resource::Nofile);
    let wanted = Rlimit { current: limit.maximum, maximum: limit.maximum };
    if setrlimit(Resource::Nofile, wanted).is_err() {
        tracing::warn!(limit = limit.current, "cannot raise the limit of open descriptors");
    }
}
