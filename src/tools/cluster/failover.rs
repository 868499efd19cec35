//! `larder cluster failover`: makes a node and its standby change roles, and waits for that.

use super::machines;
use super::members::announced;
use super::overview::{ask, description};
use crate::client::Options;
use crate::client::connection::Connection;
use crate::client::paint::harmless;
use crate::cluster::NodeId;
use crate::logging::print_line;
use anyhow::{Result, anyhow, bail};
use std::process::ExitCode;
use std::time::{Duration, Instant};

const CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// When to say what it may be waiting for.
const SLOW: Duration = Duration::from_secs(2);
const WAIT_MAX: Duration = Duration::from_secs(60);

/// Lets the standby of a node, given by id or address, take over.
///
/// # Errors
///
/// The server cannot be reached or refuses, or the standby has not taken over.
pub(crate) fn failover(options: &Options, node: &str) -> Result<ExitCode> {
    crate::client::exit_code(Connection::open(options).and_then(|mut connection| {
        let overview = description(&mut connection)?;
        let node = announced(&overview, node)?;
        if let Some(machine) = machines::find(&overview.machines, &node) {
            bail!(
                "{} is a server, and servers keep one primary on each machine. To move its slots for maintenance, stop \
                 it with SIGTERM. To try a switchover, name its node, {}",
                harmless(&machine.address),
                harmless(machine.nodes.first().map_or("once it is up", String::as_str))
            );
        }
        let standby = ask(&mut connection, &["LARDER", "FAILOVER", &node])?;
        let standby = standby.parse().map_err(|reason: &str| anyhow!("unexpected reply: {reason}"))?;
        print_line("The node hands its slots to its standby.");
        let address = watch(&mut connection, standby)?;
        print_line(&format!(
            "Done: {} has taken over. `larder cluster status` shows when the former primary is in sync as its standby.",
            harmless(&address)
        ));
        Ok(true)
    }))
}

/// The first table in which the standby was seen as a primary.
struct Promotion {
    epoch: u64,
    address: String,
}

/// Waits until a standby serves as a primary. Returns its address.
fn watch(connection: &mut Connection, id: NodeId) -> Result<String> {
    let (asked, mut is_told, mut promoted) = (Instant::now(), false, None);
    loop {
        let overview = description(connection)?;
        let mut pairs = overview.standbys.iter().flat_map(|all| &all.pairs);
        if let Some((node, _)) = overview.nodes.iter().find(|(node, _)| node.id == id) {
            let epoch = promoted
                .get_or_insert_with(|| Promotion {
                    epoch: overview.epoch,
                    address: node.address.clone(),
                })
                .epoch;
            // A node does not know which tables others have confirmed.
            let has_confirmed = overview.status.as_ref().is_none_or(|status| {
                status.members.iter().any(|member| member.id == id && member.epoch >= epoch)
            });
            if has_confirmed {
                return Ok(node.address.clone());
            }
        } else if let Some(promotion) =
            promoted.take_if(|_| pairs.clone().any(|pair| pair.standby_id == id.to_string()))
        {
            // Servers keep one primary on each machine, and may switch back between two looks.
            return Ok(promotion.address);
        } else if !pairs.any(|pair| pair.standby_id == id.to_string() && pair.state != "filling") {
            bail!(
                "the standby has failed or left meanwhile; `larder cluster status` shows who has the slots"
            );
        }
        if asked.elapsed() >= WAIT_MAX {
            bail!("the standby has not taken over yet, but still may; see `larder cluster status`");
        }
        if asked.elapsed() >= SLOW && !std::mem::replace(&mut is_told, true) {
            print_line("Still waiting: scripts, transactions and handovers of slots end first.");
        }
        std::thread::sleep(CHECK_INTERVAL);
    }
}
