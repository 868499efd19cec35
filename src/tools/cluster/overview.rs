//! Queries and formats that the commands of `larder cluster` share.

use crate::client::connection::Connection;
use crate::client::paint::{self, Terminal};
use crate::client::reply;
use crate::cluster::{NodeId, Overview};
use crate::report::{NodeReport, Report};
use crate::resp::ErrorCode;
use anyhow::{Context, Result, bail};
use std::io::{self, IsTerminal};

/// Wide enough for all columns.
const WHOLE_WIDTH: usize = 200;

/// Returns the queried server's view of its cluster.
pub(crate) fn description(connection: &mut Connection) -> Result<Overview> {
    let body = ask(connection, &["LARDER", "CLUSTER"])?;
    serde_json::from_str(&body).context("this version of larder does not understand its reply")
}

/// Sends a request that returns text.
pub(crate) fn ask(connection: &mut Connection, args: &[&str]) -> Result<String> {
    let reply = connection.ask(args)?;
    let text = String::from_utf8_lossy(reply.text().unwrap_or_default()).into_owned();
    if reply.is_error() {
        let message =
            format!("{}: {}", connection.addr(), paint::harmless(&reply::with_advice(&text)));
        bail!(Refusal { code: ErrorCode::of(&text), message });
    }
    Ok(text)
}

/// The error of [`ask`] for an error reply.
#[derive(Debug)]
pub(super) struct Refusal {
    pub(super) code: ErrorCode,
    message: String,
}

impl std::fmt::Display for Refusal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.message)
    }
}

/// Explains why a server has no status from the leader. `what` is what it does not know therefore.
pub(crate) fn no_status(overview: &Overview, what: &str) -> String {
    let problem = paint::harmless(&overview.service.problem);
    match overview.is_coordinator {
        false => format!("a node does not know {what}: ask a coordinator"),
        true if problem.is_empty() => format!("this coordinator does not know {what} yet"),
        true => format!("this coordinator does not know {what} yet: {problem}"),
    }
}

/// Returns the properties of standard output. For a file or pipe, lines are not limited to the width of a screen.
pub(crate) fn wide_terminal() -> Terminal {
    let mut terminal = Terminal::of_stdout();
    if !io::stdout().is_terminal() {
        terminal.width = WHOLE_WIDTH;
    }
    terminal
}

/// Returns the statistics of each node, or nothing.
pub(crate) fn node_reports(connection: &mut Connection) -> Vec<NodeReport> {
    let text = ask(connection, &["LARDER", "STATS", "JSON"]).ok();
    let report: Option<Report> = text.and_then(|text| serde_json::from_str(&text).ok());
    report.map(|report| report.nodes).unwrap_or_default()
}

/// Returns an id prefix, long enough for `larder cluster leave`.
pub(crate) fn short(id: NodeId) -> String {
    id.to_string()[..8].to_owned()
}
