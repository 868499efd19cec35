//! `larder cluster voters`: shows and changes the coordinators that decide on the slot table.

use super::members::announced;
use super::overview::{ask, description, no_status, short, wide_terminal};
use crate::client::Options;
use crate::client::connection::Connection;
use crate::client::paint::{self, Line, Style};
use crate::client::table::{Kind, Table};
use crate::cluster::{GroupStatus, ORDER_MS, Overview, VoterStatus};
use crate::logging::print_line;
use anyhow::{Result, bail};
use std::io::{self, Write};
use std::process::ExitCode;
use std::time::{Duration, Instant};

/// Interval between queries of the voters.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// Timeout of a change.
const LONGEST: Duration = Duration::from_millis(ORDER_MS);

/// A change of the voters.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    /// Make coordinators voters.
    Add,
    /// Remove a voter.
    Remove,
    /// Make a voter the leader.
    Promote,
}

impl Action {
    fn word(self) -> &'static str {
        match self {
            Action::Add => "ADD",
            Action::Remove => "REMOVE",
            Action::Promote => "PROMOTE",
        }
    }

    fn is_done(self, group: &GroupStatus, names: &str) -> bool {
        let is_meant = |voter: &VoterStatus, name| voter.member.is_meant(&voter.address, name);
        let mut found = names
            .split(',')
            .map(|name| group.voters.iter().find(|voter| voter.is_voter && is_meant(voter, name)));
        match self {
            Action::Add => found.all(|voter| voter.is_some()),
            Action::Remove => found.all(|voter| voter.is_none()),
            Action::Promote => found.all(|voter| voter.is_some_and(|voter| voter.is_leader)),
        }
    }
}

/// Shows the voters.
///
/// # Errors
///
/// The server cannot be reached, refuses the login or is no coordinator of a cluster.
pub(crate) fn list(options: &Options) -> Result<ExitCode> {
    crate::client::exit_code(Connection::open(options).and_then(|mut connection| {
        let overview = description(&mut connection)?;
        let terminal = wide_terminal();
        let page = paint::text(lines(&overview, terminal.width)?, terminal);
        io::stdout().write_all(page.as_bytes())?;
        Ok(true)
    }))
}

/// Changes the voters and waits for the result. `names` can be two coordinators, separated by a comma.
///
/// # Errors
///
/// The server cannot be reached, refuses, or the change is not made in time.
pub(crate) fn order(options: &Options, action: Action, names: &str) -> Result<ExitCode> {
    crate::client::exit_code(Connection::open(options).and_then(|mut connection| {
        let before = description(&mut connection).ok();
        let names = names.split(',').map(str::trim).map(|name| match &before {
            Some(before) => announced(before, name),
            None => Ok(name.to_owned()),
        });
        let names = &*names.collect::<Result<Vec<_>>>()?.join(",");
        let request = ["LARDER", "VOTERS", action.word(), names];
        let status = before.and_then(|overview| overview.status);
        let mut term = status.and_then(|status| status.group).map_or(0, |group| group.term);
        ask(&mut connection, &request)?;
        let began = Instant::now();
        loop {
            let status = description(&mut connection)?.status;
            // A new leader is listed only with its first heartbeat. Until then, other commands would be refused.
            let is_led =
                status.iter().flat_map(|status| &status.members).any(|member| member.is_leader);
            let group = status.and_then(|status| status.group).unwrap_or_default();
            if is_led && group.term > 0 && action.is_done(&group, names) {
                print_line(&done(&group));
                return Ok(true);
            }
            // A new leader does not know what the last one was asked.
            if is_led && group.term != term && ask(&mut connection, &request).is_ok() {
                term = group.term;
            }
            if began.elapsed() >= LONGEST {
                let hint = || "`larder cluster voters` shows the state of each voter".to_owned();
                let hint = group.rescue().unwrap_or_else(hint);
                bail!("the change has not been made yet; {}", paint::harmless(&hint));
            }
            std::thread::sleep(CHECK_INTERVAL);
        }
    }))
}

/// Returns the message after a change: a summary of the voters, and the server's advice, if any.
fn done(group: &GroupStatus) -> String {
    let summary = summary(group);
    let mut text =
        if summary.is_empty() { "Done.".to_owned() } else { format!("Done: {summary}.") };
    if !group.advice.is_empty() {
        text.push_str(&format!("\n{}", paint::sentence(&paint::harmless(&group.advice))));
    }
    text
}

/// Summarizes the group in a line.
pub(crate) fn summary(group: &GroupStatus) -> String {
    let leader = group.voters.iter().find(|voter| voter.is_leader);
    let count = group.voters.iter().filter(|voter| voter.is_voter).count();
    match leader {
        Some(leader) if group.term > 0 => format!(
            "{count} voter{}, led by {} in term {}",
            if count == 1 { "" } else { "s" },
            paint::harmless(&leader.address),
            group.term
        ),
        _ => String::new(),
    }
}

fn lines(overview: &Overview, width: usize) -> Result<Vec<Line>> {
    let Some(status) = &overview.status else { bail!(no_status(overview, "the voters")) };
    let Some(group) = status.group.as_ref().filter(|group| group.term > 0) else {
        let text = format!(
            "One coordinator decides on the slot table: {}. With three that have a data directory, they decide together.",
            paint::harmless(&overview.service.leader)
        );
        return Ok(paint::wrap(Style::Plain, &text, width));
    };
    let summary = Some(summary(group)).filter(|summary| !summary.is_empty());
    let summary = format!("  {}", summary.as_deref().unwrap_or("no leader"));
    let mut lines = vec![Line::of(Style::Strong, "Voters").add(Style::Plain, &summary)];
    if !group.advice.is_empty() {
        let advice = paint::sentence(&paint::harmless(&group.advice));
        lines.extend(paint::wrap(Style::Bad, &advice, width));
    }
    lines.push(Line::default());
    let mut table = Table::new(&[
        ("member", Kind::Name(8)),
        ("address", Kind::Name(14)),
        ("role", Kind::Name(8)),
        ("state", Kind::Name(5)),
        ("lag", Kind::Number),
    ]);
    for voter in &group.voters {
        let role = match (voter.is_leader, voter.is_voter) {
            (true, _) => "leader",
            (false, true) => "voter",
            (false, false) => "non-voter",
        };
        let (state, style) = match (voter.is_up, voter.is_failing) {
            (true, _) => ("up", Style::Plain),
            (false, true) => ("failing", Style::Bad),
            (false, false) => ("down", Style::Bad),
        };
        let lag = voter.lag.map_or_else(|| "unknown".to_owned(), |lag| lag.to_string());
        let address = paint::harmless(&voter.address);
        table.add(style, [short(voter.member), address, role.to_owned(), state.to_owned(), lag]);
    }
    lines.extend(table.lines(width));
    Ok(lines)
}
