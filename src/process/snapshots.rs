//! `--snapshot-dir` at the start and at the stop. Nodes outside a cluster load and save here; members do so in
//! their membership.

use super::plan::{Member, NODE_DIR, STANDBY_DIR};
use crate::cluster::SlotTable;
use crate::config::file::opens_directory_on_demand;
use crate::config::{Config, Misuse, Setting};
use crate::persistence;
use crate::server::{Running, Server};
use crate::state::{AtStop, NodeHandle};
use anyhow::{Result, bail};
use std::path::{Path, PathBuf};

/// The directories of `up --fixed` are named by slots, since the order of its nodes depends on their ports.
const SLOTS: &str = "slots-";

fn directory(config: &Config) -> Option<PathBuf> {
    Some(config.text_of(Setting::SnapshotDir)).filter(|path| !path.is_empty()).map(PathBuf::from)
}

/// Refuses a directory with snapshots of another command, whose next start would bring back overwritten values. `own` is
/// how the subdirectories of this one begin, if it has any.
fn check_layout(root: &Path, own: Option<&str>) -> Result<()> {
    let mut places = vec![(root.to_owned(), None, "node")];
    for entry in
        root.read_dir().into_iter().flatten().flatten().filter(|entry| entry.path().is_dir())
    {
        for (prefix, layout, command) in [
            (NODE_DIR, NODE_DIR, "up` or `larder server"),
            (STANDBY_DIR, NODE_DIR, "up --replicas 1"),
            (SLOTS, SLOTS, "up --fixed"),
        ] {
            if entry.file_name().to_string_lossy().starts_with(prefix) {
                places.push((entry.path(), Some(layout), command));
            }
        }
    }
    for (path, prefix, command) in places {
        if prefix != own && persistence::has_any(&path)? {
            bail!(
                "{} was saved by `larder {command}`: start that, or use another directory and `larder import` the files",
                path.display()
            );
        }
    }
    Ok(())
}

/// Prepares a node whose workers have not started.
pub(super) fn open(node: &NodeHandle, member: &Member) -> Result<()> {
    let (server, inner) = (&node.server, member.subdirectory.as_ref());
    let Some(path) = directory(&server.config) else {
        return persistence::open_without_directory(node);
    };
    if opens_directory_on_demand() {
        node.saves.planned_directory.get_or_init(|| path.join(inner.map_or("", String::as_str)));
        return persistence::open_without_directory(node);
    }
    check_layout(&path, inner.map(|_| if server.member().is_some() { NODE_DIR } else { SLOTS }))?;
    match (server.member(), inner) {
        (Some(_), _) => persistence::open(node, &inner.map_or(path.clone(), |it| path.join(it))),
        (None, Some(_)) => {
            // Until `restore_fixed`.
            server.begin_pause(u64::MAX, true, 0);
            Ok(())
        }
        (None, None) => {
            persistence::open(node, &path)?;
            let log = persistence::load_alone(node)?;
            super::file::load_dump(node)?;
            persistence::serve_alone(node, log)
        }
    }
}

/// Loads the snapshots of the nodes of `up --fixed`, all or none.
pub(super) fn restore_fixed(nodes: &[Running], addrs: &[String]) -> Result<()> {
    let Some(root) = nodes.first().and_then(|node| directory(&node.server.config)) else {
        return Ok(());
    };
    let table = SlotTable::even(addrs.to_vec()).map_err(Misuse)?;
    let slots = addrs.iter().filter_map(|addr| table.slots_of(addr));
    let paths: Vec<_> =
        slots.map(|slots| root.join(format!("{SLOTS}{}-{}", slots.start(), slots.end()))).collect();
    for entry in root.read_dir().into_iter().flatten().flatten() {
        let (path, name) = (entry.path(), entry.file_name());
        let is_other = name.to_string_lossy().starts_with(SLOTS) && !paths.contains(&path);
        if is_other && persistence::has_any(&path)? {
            bail!(
                "{} was saved with another number of --nodes: start with that number, or use another --snapshot-dir \
                 and `larder import` the files",
                path.display()
            );
        }
    }
    let nodes: Vec<_> = nodes.iter().filter_map(|node| node.server.node_handle()).collect();
    let mut logs = Vec::new();
    for (node, path) in nodes.iter().zip(&paths) {
        persistence::open(node, path)?;
        logs.push(persistence::load_alone(node)?);
    }
    for (node, log) in nodes.iter().zip(logs) {
        persistence::serve_alone(node, log)?;
        node.server.end_pause();
    }
    Ok(())
}

/// Applies the options that a parameter gives to a signal.
pub(super) fn note_signal(server: &Server, options: Setting) {
    let options = server.config.text_of(options);
    let is_given = |word: &str| options.split(' ').any(|given| given.eq_ignore_ascii_case(word));
    server.set_at_stop(AtStop::of(is_given));
}

/// Stops a server. A node then saves the keys that it still has, unless its log has them, or it or the whole
/// `process` was told not to. Returns whether nothing has failed.
pub(super) fn stop(running: Running, process: AtStop) -> bool {
    let server = running.server.clone();
    if process == AtStop::NoSave {
        server.set_at_stop(process);
    }
    server.stop();
    running.join();
    let Some(node) = server.node_handle() else { return !server.has_failed() };
    let saves = node.saves.directory().is_some() && server.at_stop() != AtStop::NoSave;
    let saves = !persistence::finish_log(&node) && saves;
    let save = || match server.member() {
        Some(_) => persistence::save_stranded(&node),
        None => persistence::save_final(&node).map(drop),
    };
    if saves && let Err(error) = save() {
        tracing::error!("{error:#}; there is no final snapshot");
        return false;
    }
    !server.has_failed()
}
