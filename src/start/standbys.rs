//! `--standby`, `--zone`, and the standbys of `up --replicas`.

use crate::cluster::ClusterTable;
use crate::config::{Config, Misuse, Setting};
use crate::server::Server;
use anyhow::{Result, bail};
use clap::ArgMatches;

/// How the subdirectories of the servers of `up` begin. They keep them when they change roles.
pub(super) const NODE_DIR: &str = "node-";
pub(super) const STANDBY_DIR: &str = "standby-";

/// Refuses flags that would have no effect.
pub(super) fn check(config: &Config, is_up: bool) -> Result<()> {
    let given = [
        ("standby", config.number_of(Setting::Standby) != 0),
        ("zone", !config.text_of(Setting::Zone).is_empty()),
    ];
    match given.iter().find(|(_, is_given)| *is_given) {
        Some(("standby", _)) if is_up => bail!(Misuse(
            "--standby is for `larder node`: `server` and `up` start standbys with --replicas 1"
                .to_owned()
        )),
        Some((name, _)) if !is_up && config.text_of(Setting::Join).is_empty() => {
            bail!(Misuse(format!(
                "--{name} is for nodes of a cluster: add --join HOST:PORT and --cluster-key-file FILE"
            )))
        }
        _ => Ok(()),
    }
}

/// Returns the number of standbys for each node of `up`.
pub(super) fn replicas(matches: &ArgMatches) -> u16 {
    matches.try_get_one("replicas").ok().flatten().copied().unwrap_or(0)
}

/// Returns whether a node is an owner, a standby in sync, or a standby that no owner needs.
pub(super) fn has_its_place(table: &ClusterTable, node: &Server) -> bool {
    let Some(cluster) = node.member() else { return true };
    let id = cluster.id;
    let is_spare = || {
        table.is_standby(id, &cluster.address, node.config.number_of(Setting::Standby) != 0)
            && table.members.values().all(|owner| table.is_protected(owner.id))
    };
    table.number(id).is_some()
        || table.stream_to(id).map_or_else(is_spare, |(_, stream)| stream.is_in_sync)
}
