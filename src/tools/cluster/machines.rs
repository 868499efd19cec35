//! The machines in `larder cluster status`, and `larder cluster leave` for a whole `larder server`.

use super::losses::Losses;
use super::overview::{Refusal, ask, description, node_reports};
use super::rebalance::failure;
use super::voters;
use crate::client::Options;
use crate::client::connection::Connection;
use crate::client::human::thousands;
use crate::client::paint::{Line, Style, harmless};
use crate::client::progress::Progress;
use crate::client::table::{Kind, Table};
use crate::cluster::status::Tolerance;
use crate::cluster::{Machine, Overview};
use crate::logging::print_line;
use crate::resp::ErrorCode;
use anyhow::{Result, bail, ensure};
use std::cmp::Reverse;
use std::process::ExitCode;
use std::time::{Duration, Instant};

const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// How long a server may take to end after its nodes, and the cluster to make any progress without one.
const PATIENCE: Duration = Duration::from_secs(60);

/// Returns a row for each machine.
pub(crate) fn lines(machines: &[Machine], width: usize) -> Vec<Line> {
    let mut table = Table::new(&[
        ("machine", Kind::Name(14)),
        ("state", Kind::Name(8)),
        ("release", Kind::Name(16)),
        ("coordinators", Kind::Number),
        ("primaries", Kind::Number),
        ("standbys", Kind::Number),
        ("slots", Kind::Number),
    ]);
    for it in machines {
        let name = if it.zone.is_empty() {
            it.address.clone()
        } else {
            format!("{} ({})", it.address, it.zone)
        };
        let [address, state, release] = [&name, &it.state, &it.release].map(|it| harmless(it));
        let [coordinators, primaries, standbys, slots] =
            [it.coordinators, it.primaries, it.standbys, it.slots].map(|it| thousands(it.into()));
        let style = if it.state == "up" { Style::Plain } else { Style::Bad };
        table.add(style, [address, state, release, coordinators, primaries, standbys, slots]);
    }
    table.lines(width)
}

/// Returns the sentence about the failures that the cluster would outlast.
pub(crate) fn tolerance(Tolerance { machines, zones, reason }: &Tolerance) -> String {
    let counted = |count: u16, noun| format!("{count} {noun}{}", if count == 1 { "" } else { "s" });
    let zones = zones.map(|count| format!(", {}", counted(count, "zone"))).unwrap_or_default();
    let reason = if reason.is_empty() { String::new() } else { format!(" ({})", harmless(reason)) };
    format!("May fail now: {}{zones}{reason}", counted(*machines, "machine"))
}

/// Returns the server that a user means, by the address of its coordinator or by its host.
pub(crate) fn find<'a>(machines: &'a [Machine], name: &str) -> Option<&'a Machine> {
    let is_meant = |it: &&Machine| {
        it.address == name || it.address.rsplit_once(':').is_some_and(|(host, _)| host == name)
    };
    match machines.iter().filter(|it| it.is_server).filter(is_meant).collect::<Vec<_>>()[..] {
        [machine] => Some(machine),
        _ => None,
    }
}

/// Removes a server. `leave_node` removes one of its nodes, and returns whether all keys are kept. So does this.
pub(crate) fn leave(
    options: &Options,
    (machine, before): (&Machine, &Overview),
    force: bool,
    leave_node: impl Fn(&Options, &str) -> Result<bool>,
) -> Result<bool> {
    let is_other =
        |it: &&Machine| it.address != machine.address && it.is_server && it.state == "up";
    let is_asked = before
        .status
        .iter()
        .flat_map(|status| &status.members)
        .any(|member| member.id == before.id && member.address == machine.address);
    // Its own coordinator ends with its last node.
    let options = &match before.machines.iter().find(is_other).filter(|_| is_asked) {
        Some(other) => Options { addr: other.address.clone(), ..options.clone() },
        None => options.clone(),
    };
    let is_down = machine.state == "down";
    // Of a server that is down, only primaries have to be given up.
    let count = if is_down { machine.primaries.into() } else { machine.nodes.len() };
    let mut is_whole = true;
    for node in machine.nodes.iter().take(count) {
        print_line(&format!("The node at {}:", harmless(node)));
        is_whole &= leave_node(options, node)?;
    }
    if let Some(mut connection) = Connection::open(options).ok().filter(|_| !is_down) {
        let began = Instant::now();
        let is_up = |it: &Machine| it.address == machine.address && it.state != "down";
        while description(&mut connection).is_ok_and(|now| now.machines.iter().any(is_up)) {
            ensure!(
                began.elapsed() < PATIENCE,
                "its nodes have left, but the server still runs: stop it"
            );
            std::thread::sleep(CHECK_INTERVAL);
        }
    }
    if before.machines.iter().any(|it| is_other(&it)) {
        is_whole &= shrink(options, machine, force)?;
        remove_voter(options, machine)?;
    }
    print_line(if is_whole {
        "Done: the machine has left the cluster."
    } else {
        "The machine has left the cluster."
    });
    Ok(is_whole)
}

/// Takes a server that is down out of the voters, if it is one.
fn remove_voter(options: &Options, machine: &Machine) -> Result<()> {
    let is_voter = || -> Result<bool> {
        let status = description(&mut Connection::open(options)?)?.status;
        let mut all = status.iter().flat_map(|it| &it.group).flat_map(|it| &it.voters);
        Ok(all.any(|voter| voter.is_voter && voter.address == machine.address))
    };
    if is_voter()? {
        match voters::order(options, voters::Action::Remove, &machine.address) {
            Ok(code) => ensure!(code == ExitCode::SUCCESS, "the machine is still a voter"),
            // The order is refused if the leader has replaced this voter by itself since the check.
            Err(_) if matches!(is_voter(), Ok(false)) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Returns whether the slot table has more primaries than these machines should hold: one for each server that is left.
///
/// The number of primaries comes from the table, since the status may lack a server for a moment, as during an election.
/// If that server's primaries were not counted, the leave would end early, and some slots would never get a standby.
fn has_surplus(primaries: usize, machines: &[Machine]) -> bool {
    let due = |machine: &Machine| match machine.is_server {
        true => usize::from(machine.state != "down" || machine.primaries > 0),
        false => machine.primaries.into(),
    };
    primaries > machines.iter().map(due).sum()
}

/// Returns advice if a server is down that holds a surplus primary, since only a primary that is up can become a standby.
fn server_to_start(machines: &[Machine]) -> Option<String> {
    let server =
        machines.iter().find(|it| it.is_server && it.state == "down" && it.primaries > 1)?;
    Some(format!(
        "the server at {} has two primaries, and is down. Start that server or remove it, and then repeat this command",
        harmless(&server.address)
    ))
}

/// Has the cluster forget a server that is down, and waits until it has one primary less, if it has one too many. Returns
/// whether all keys are kept. `force` accepts that the remaining primaries evict keys.
fn shrink(options: &Options, machine: &Machine, force: bool) -> Result<bool> {
    let (mut connection, mut progress) =
        (Connection::open(options)?, Progress::new("of a primary's keys copied"));
    let nodes = node_reports(&mut connection);
    let (mut best, mut since) = (None, Instant::now());
    // A primary that goes before the leader has accepted the request goes for another reason, and does not count.
    let mut primaries_when_accepted = None;
    loop {
        let overview = description(&mut connection)?;
        let is_surplus = has_surplus(overview.nodes.len(), &overview.machines);
        let planned = overview.status.as_ref().map_or(0, |it| it.planned + it.unowned);
        let is_draining = planned > 0 || overview.nodes.iter().any(|(_, slots)| *slots == 0);
        let listed = overview.machines.iter().find(|it| it.address == machine.address);
        let is_shown = listed.is_some_and(|it| !it.nodes.is_empty());
        let has_shrunk =
            primaries_when_accepted.is_some_and(|primaries| overview.nodes.len() < primaries);
        if !is_shown && (has_shrunk || !is_surplus && !is_draining) {
            let losses = Losses::since(&nodes, &node_reports(&mut connection));
            losses.print();
            return Ok(losses.keys == 0);
        }
        if listed.is_some() && (is_shown || is_surplus && !is_draining) {
            let mut reply = ask(&mut connection, &["LARDER", "LEAVE", &machine.address]);
            // FORCE comes second, since earlier releases refuse it here, and evict without it.
            if force && reply.is_err() {
                reply = ask(&mut connection, &["LARDER", "LEAVE", &machine.address, "FORCE"]);
            }
            match reply {
                Ok(_) => _ = primaries_when_accepted.get_or_insert(overview.nodes.len()),
                // The machine may just have been forgotten, or a leader is being elected.
                Err(error)
                    if primaries_when_accepted.is_some()
                        || error
                            .downcast_ref()
                            .is_some_and(|it: &Refusal| it.code == ErrorCode::TryAgain)
                            && since.elapsed() < PATIENCE => {}
                Err(error) => return Err(error),
            }
        }
        let reached = overview.service.copied_percent.map(|percent| (Reverse(planned), percent));
        if reached > best {
            (best, since) = (reached, Instant::now());
            reached.into_iter().for_each(|(_, percent)| progress.show(percent));
        } else if since.elapsed() >= PATIENCE {
            let members = overview.status.iter().flat_map(|status| &status.members);
            let why =
                members.filter_map(failure).next().or_else(|| server_to_start(&overview.machines));
            bail!(
                "a primary has not become a standby yet: {}",
                why.as_deref().unwrap_or("`larder cluster status` shows why")
            );
        }
        std::thread::sleep(CHECK_INTERVAL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn server(state: &str, primaries: u16) -> Machine {
        Machine { is_server: true, state: state.to_owned(), primaries, ..Machine::default() }
    }

    #[test]
    fn a_surplus_primary_is_seen_in_any_status() {
        let (up, gone) = (|primaries| server("up", primaries), || server("down", 0));
        for machines in [
            vec![up(2), up(1), up(1), gone()],
            vec![up(2), up(2), up(0), gone()],
            vec![server("degraded", 2), up(1), up(1)],
            vec![server("down", 2), up(1), up(1)],
            vec![],
        ] {
            assert!(has_surplus(4, &machines), "{machines:?}");
        }
        for machines in [
            vec![up(2), up(1), up(1), up(0), gone()],
            vec![up(1), up(1), up(1), server("down", 1)],
            vec![up(1), up(1), Machine { is_server: false, ..up(2) }],
        ] {
            assert!(!has_surplus(4, &machines), "{machines:?}");
        }
    }

    #[test]
    fn a_server_that_is_down_with_the_surplus_primary_is_named() {
        let down = Machine { address: "e:1".to_owned(), ..server("down", 2) };
        let machines = [server("up", 2), server("down", 1), down];
        assert!(server_to_start(&machines).unwrap().starts_with("the server at e:1 "));
        assert_eq!(server_to_start(&machines[..2]), None);
    }
}
