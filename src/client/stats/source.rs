//! Requests the report of a server, or INFO if it does not know LARDER STATS.

use anyhow::{Context, Result, bail};
use serde::Deserialize;
use serde_json::Value;

use super::super::connection::Connection;
use super::super::reply::{self, Reply};
use super::info;
use crate::report::Report;
use crate::resp::{Cause, ErrorCode};

/// The statistics of a server.
pub(super) struct Answer {
    /// The original JSON.
    pub(super) json: Value,
    /// The report, with the address used to connect, as the server may listen on `0.0.0.0`.
    pub(super) report: Report,
}

/// A server that is queried repeatedly.
pub(super) struct Source {
    connection: Connection,
    /// Whether the server does not know LARDER STATS. Then it is not requested again, as this would increase the
    /// server's error counter.
    foreign: bool,
}

impl Source {
    pub(super) fn new(connection: Connection) -> Source {
        Source { connection, foreign: false }
    }

    pub(super) fn ask(&mut self) -> Result<Answer> {
        let answer = if self.foreign { None } else { report(&mut self.connection)? };
        self.foreign = answer.is_none();
        answer.map_or_else(|| made_of_info(&mut self.connection), Ok)
    }
}

/// Requests a single report.
pub(super) fn ask(connection: &mut Connection) -> Result<Answer> {
    report(connection)?.map_or_else(|| made_of_info(connection), Ok)
}

/// Requests the report. Returns `None` if the server does not know LARDER STATS.
fn report(connection: &mut Connection) -> Result<Option<Answer>> {
    let reply = connection.ask(&["LARDER", "STATS", "JSON"])?;
    if is_unknown(&reply) {
        return Ok(None);
    }
    let addr = connection.addr();
    let body = text(addr, &reply)?;
    let not_understood =
        || format!("{addr} gives statistics that this version of larder does not understand");
    let json: Value = serde_json::from_str(&body).with_context(not_understood)?;
    let mut report = Report::deserialize(&json).with_context(not_understood)?;
    report.server.addr = addr.to_owned();
    Ok(Some(Answer { json, report }))
}

fn made_of_info(connection: &mut Connection) -> Result<Answer> {
    let reply = connection.ask(&["INFO", "everything"])?;
    let addr = connection.addr();
    let report = info::report(addr, &text(addr, &reply)?);
    Ok(Answer { json: serde_json::to_value(&report)?, report })
}

/// Returns whether the error means that the server does not know the command.
fn is_unknown(reply: &Reply) -> bool {
    let Reply::Error(text) = reply else { return false };
    matches!(ErrorCode::of(text), ErrorCode::Err(Cause::UnknownCommand | Cause::UnknownSubcommand))
}

fn text(addr: &str, reply: &Reply) -> Result<String> {
    let Some(text) = reply.text() else { bail!("{addr} gives no statistics") };
    let text = String::from_utf8_lossy(text).into_owned();
    if !reply.is_error() {
        return Ok(text);
    }
    bail!("{addr} gives no statistics: {}", reply::with_advice(&text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_gives_no_report_is_asked_for_info() {
        let is_unknown = |text: &'static str| is_unknown(&Reply::Error(text.into()));
        assert!(is_unknown("ERR unknown command 'LARDER', with args beginning with: 'STATS' "));
        assert!(is_unknown("ERR unknown subcommand 'STATS'. Try LARDER HELP."));
        assert!(!is_unknown("NOAUTH Authentication required."));
        assert!(!super::is_unknown(&Reply::Bulk("ERR unknown command".into())));
    }
}
