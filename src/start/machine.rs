//! `larder server`: a coordinator with one node, and a second one as a standby. It is `up` with other defaults.

use super::layout::Layout;
use super::member::{self, UpMember};
use super::standbys::{NODE_DIR, STANDBY_DIR};
use super::{addresses, alone, file, memory, sentinel, standbys, warm};
use crate::cluster::{Owner, SLOTS};
use crate::config::{Config, Misuse, Setting, format_size};
use crate::durable::{Draft, create_directory};
use crate::logging::{self, say};
use crate::membership::ClusterKey;
use crate::server::{Running, Server};
use crate::snapshot;
use crate::store::Policy;
use anyhow::{Context, Result, bail};
use clap::ArgMatches;
use std::io::Write;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::sleep;

const KEY_FILE: &str = "cluster.key";
const CHECK_INTERVAL: Duration = Duration::from_millis(10);
/// After this long, a server says what it waits for.
const PATIENCE: Duration = Duration::from_secs(5);
const REMINDER: Duration = Duration::from_secs(30);
const FOUNDING: &str = "a new cluster begins when all machines of --join run, each with the same key and the same list, which \
                        names itself too. So far, ";

/// Returns the part of the coordinator.
pub(super) fn plan(config: &Config, matches: &ArgMatches) -> Result<UpMember> {
    let layout = Layout::new(config, matches)?;
    let (given, directory) =
        (config.text_of(Setting::ClusterKeyFile), config.text_of(Setting::SnapshotDir));
    let stored = format!("{directory}/{KEY_FILE}");
    let key = if !given.is_empty() {
        ClusterKey::read(&given)?
    } else if !directory.is_empty() && Path::new(&stored).exists() {
        ClusterKey::read(&stored)?
    } else if !layout.join.is_empty() {
        bail!(Misuse(
            "--join needs a key that all machines share: make one with `larder cluster keygen FILE`, copy it to each, and \
             give --cluster-key-file FILE"
                .to_owned()
        ));
    } else {
        let key = ClusterKey::generate()?;
        if !directory.is_empty() {
            store(&key, &directory).with_context(|| format!("cannot write {stored}"))?;
        }
        key
    };
    if !layout.join.is_empty()
        && directory.is_empty()
        && config.text_of(Setting::DataDir).is_empty()
    {
        bail!(Misuse(
            "--join needs --dir, where the machine remembers its cluster. With `--save \"\"`, no key is written there".to_owned()
        ));
    }
    check_room(matches, &directory)?;
    alone::prepare(config, &layout)?;
    let is_new = given.is_empty() && layout.join.is_empty();
    Ok(UpMember { layout: Some(Arc::new(layout)), ..UpMember::new(key, is_new, 1) })
}

fn store(key: &ClusterKey, directory: &str) -> Result<()> {
    create_directory(directory.as_ref(), 0o700)?;
    let path = Path::new(directory).join(KEY_FILE);
    let mut draft = Draft::create(path.with_added_extension("new"), path)?;
    draft.file.write_all(key.to_text().as_bytes())?;
    Ok(draft.commit()?)
}

/// Refuses a first start with a standby if the default limit, which that halves, would evict the keys.
fn check_room(matches: &ArgMatches, directory: &str) -> Result<()> {
    let [node, standby] =
        [NODE_DIR, STANDBY_DIR].map(|name| Path::new(directory).join(format!("{name}1")));
    if standbys::replicas(matches) == 0
        || matches.get_one::<String>("maxmemory").is_some()
        || standby.exists()
        || !node.exists()
    {
        return Ok(());
    }
    let limit = memory::default_for_keys(matches).0;
    if let Some(found) = snapshot::find(&node)?.filter(|it| it.file.summary.used_memory > limit) {
        bail!(Misuse(format!(
            "the keys take {}, but beside a standby the default --maxmemory is {}: give that flag",
            format_size(found.file.summary.used_memory),
            format_size(limit)
        )));
    }
    Ok(())
}

/// Prints where to connect, and what is kept.
pub(super) fn introduce(coordinator: &Server, nodes: &[Running], layout: &Layout) {
    let (config, node) = (&coordinator.config, &nodes[0].server);
    let sentinel = Some(sentinel::port(config)).filter(|&port| port != 0);
    let also =
        sentinel.map(|port| format!(", or find it by Sentinel on port {port}")).unwrap_or_default();
    say(&format!("Connect with: {}{also}", addresses::client_command(coordinator)));
    if !layout.ip.is_loopback() || !layout.join.is_empty() {
        let ports = layout.ports(nodes.len() as u16).into_iter().chain([coordinator.port()]);
        let mut ports: Vec<_> = ports.collect();
        ports.sort_unstable();
        let ports: Vec<_> = ports.iter().map(u16::to_string).collect();
        say(&format!("Ports to open for the other machines: {}", ports.join(", ")));
    }
    let limit = match node.config.number_of(Setting::Maxmemory) {
        0 => "no limit".to_owned(),
        bytes if node.metadata.current().settings.contains_key("maxmemory") => format_size(bytes),
        bytes => format_size(bytes) + node.default_maxmemory.get().map_or("", String::as_str),
    };
    let policy = Policy::from_index(node.config.number_of(Setting::MaxmemoryPolicy)).name();
    let standby = if nodes.len() > 1 { "; a standby takes as much again" } else { "" };
    say(&format!("Memory for keys: {limit}, {policy}{standby}"));
    let (directory, rules) =
        (config.text_of(Setting::SnapshotDir), node.config.text_of(Setting::Save));
    say(&match directory.as_str() {
        "" => "On disk: no keys, so a stop loses them. --dir keeps them".to_owned(),
        _ if node.config.number_of(Setting::Appendonly) != 0 => {
            format!("On disk, in {directory}: a log of all changes")
        }
        _ if rules.is_empty() => format!("On disk, in {directory}: a snapshot at each stop"),
        _ => format!("On disk, in {directory}: snapshots at each stop, and by --save \"{rules}\""),
    });
}

/// Waits until the coordinator serves all slots, with the keys of the Redis that it replaces.
pub(super) async fn serving(coordinator: &Running, nodes: &[Running]) {
    let (server, began) = (&coordinator.server, Instant::now());
    let Some(cluster) = server.cluster_handle() else { return };
    let mut due = PATIENCE;
    loop {
        let (report, routes) = (cluster.service_report(), cluster.routes.borrow().clone());
        let is_routed = (0..SLOTS as u16).all(|slot| matches!(routes.owner(slot), Owner::Node(_)));
        if report.serving && is_routed && cluster.waits.lock().is_empty() {
            break;
        }
        let why = cluster.waits.lock().first().cloned().unwrap_or(report.problem);
        if began.elapsed() >= due && !why.is_empty() {
            let is_new = cluster.cluster_view().table.epoch == 0 && cluster.home.get().is_none();
            say(&format!("Not serving yet: {}{why}", if is_new { FOUNDING } else { "" }));
            due = began.elapsed() + REMINDER;
        }
        sleep(CHECK_INTERVAL).await;
    }
    member::reconnected(coordinator).await;
    if let Some(node) = nodes.iter().find(|node| has_all_slots(&node.server)) {
        let node = node.server.clone();
        let loaded = tokio::task::spawn_blocking(move || file::load_dump(&node)).await;
        if let Err(error) = loaded.map_err(anyhow::Error::from).flatten() {
            tracing::error!("{error:#}");
            server.fail();
            return std::future::pending().await;
        }
    }
    warm::functions_known(server, nodes).await;
    if is_dump_due(&nodes[0].server) {
        tracing::warn!(
            "the files of Redis are not loaded, as other machines have joined: `larder import` does that"
        );
    }
    if file::dump().is_some() {
        server.end_pause();
    }
}

fn has_all_slots(node: &Server) -> bool {
    node.member()
        .is_some_and(|own| own.cluster_view().table.members.values().map(|it| it.id).eq([own.id]))
}

fn is_dump_due(node: &Server) -> bool {
    node.saves
        .directory()
        .zip(file::dump())
        .is_some_and(|(directory, files)| snapshot::is_due(directory, files))
}

/// Makes clients wait, if the server is about to load the files of Redis.
pub(super) fn hold_clients(coordinator: &Server) {
    let directory =
        Path::new(&coordinator.config.text_of(Setting::SnapshotDir)).join(format!("{NODE_DIR}1"));
    if file::dump().is_some_and(|files| snapshot::is_due(&directory, files)) {
        coordinator.begin_pause(u64::MAX, true, 0);
    }
}

/// Waits until all nodes have left, or one has failed. The coordinator ends with them.
pub(super) async fn nodes_ended(nodes: &[Running]) {
    let has_ended = |node: &Running| node.server.member().is_some_and(|it| it.has_ended());
    let has_broken = |node: &Running| {
        node.server.has_failed()
            && node.server.member().is_some_and(|it| {
                !it.is_draining() && !it.is_ending.load(std::sync::atomic::Ordering::Relaxed)
            })
    };
    while !nodes.iter().all(has_ended) && !nodes.iter().any(has_broken) {
        sleep(10 * CHECK_INTERVAL).await;
    }
    logging::unhush();
}
