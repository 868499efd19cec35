//! The flags for parameters that all members must agree on. They take effect through the metadata of the cluster.

use super::options::Options;
use crate::cluster::metadata::Edit;
use crate::config::{Misuse, PARAMS, Trait, find};
use crate::resp::ErrorCode;
use crate::server::{Role, Server};
use anyhow::{Result, bail};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Other members may be starting, too.
const ATTEMPTS_MAX: u32 = 5;

/// Reads the flags for a server that does not listen yet.
pub(super) fn read(server: &Server, options: &Options) -> Result<()> {
    for param in PARAMS.iter().filter(|param| param.is_uniform() || param.has(Trait::Exempts)) {
        let name = param.name;
        let Some(given) = options.flag(name) else { continue };
        let value = param.normalize(given);
        let value = value.map_err(|reason| Misuse(format!("--{name}: {reason}")))?;
        let is_for_cluster = server.role != Role::Node && server.cluster_handle().is_some();
        if param.has(Trait::Exempts) && !is_for_cluster {
            continue;
        }
        if server.role == Role::Node {
            tracing::warn!("a node ignores --{name}: in a cluster, give it to a coordinator");
        } else if server.cluster_handle().is_some() {
            server.metadata.flags.lock().push((name.to_owned(), value));
        } else if value != server.value_in_force(param) {
            bail!(Misuse(format!(
                "--{name} {value} needs a cluster: in a fixed list, only hash tags keep keys together"
            )));
        }
    }
    Ok(())
}

/// Asks an existing cluster to adopt the flags, once it can.
pub(super) async fn submit(server: Arc<Server>) {
    let Some(cluster) = server.cluster_handle() else { return };
    let (metadata, mut flags) = (&server.metadata, server.metadata.flags.lock().clone());
    let exempts = |name: &str| find(name.as_bytes()).is_some_and(|it| it.has(Trait::Exempts));
    // The rules for exempt keys do not wait for a node that is down, since such keys would be evicted meanwhile.
    flags.sort_by_key(|(name, _)| !exempts(name));
    for (name, value) in flags {
        while !metadata.was_granted() || !exempts(&name) && !cluster.view().down.is_empty() {
            sleep(CHECK_INTERVAL).await;
        }
        let is_included = |stored: &str| {
            find(name.as_bytes())
                .is_some_and(|it| it.with_flag(stored, &value).is_ok_and(|new| new == stored))
        };
        if metadata.current().settings.get(&name).is_some_and(|stored| is_included(&stored.value)) {
            continue;
        }
        for attempt in 1..=ATTEMPTS_MAX {
            let edit = Edit::Flag(name.clone(), value.clone());
            let Ok(Err(error)) = metadata.submit(edit).await else { break };
            if attempt == ATTEMPTS_MAX || matches!(ErrorCode::of(&error), ErrorCode::Err(_)) {
                tracing::warn!(error, "--{name} has no effect: the cluster keeps its value");
                break;
            }
        }
    }
}
