//! `larder purge`: runs `LARDER PURGE` step by step, so that it can show the progress, and Ctrl-C stops it.

use crate::client::Options;
use crate::client::connection::Connection;
use crate::client::human::thousands;
use crate::client::outcome::exit_code;
use crate::client::paint::harmless;
use crate::client::progress::Progress;
use crate::client::reply::{Reply, with_advice};
use crate::inspect::keys::shown;
use crate::logging::{print_line, warn};
use crate::resp::ErrorCode;
use anyhow::{Context, Result, bail, ensure};
use std::process::ExitCode;
use std::time::{Duration, Instant};

/// How long the server may be silent: longer than it waits for a node, so that it can name that.
const SILENCE_MAX: Duration = Duration::from_secs(60);
const PROGRESS_PERIOD: Duration = Duration::from_millis(500);
/// How many keys a dry run names.
const EXAMPLES_MAX: usize = 5;

/// The reply to a step.
struct Step {
    cursor: Vec<u8>,
    count: u64,
    percent: Option<u64>,
    examples: Vec<String>,
    denied: u64,
}

/// Deletes the keys that match a pattern, or only counts them.
pub(crate) fn run(options: &Options, pattern: &[u8], is_dry: bool) -> Result<ExitCode> {
    exit_code(purge(options, pattern, is_dry).map(|()| true))
}

fn purge(options: &Options, pattern: &[u8], is_dry: bool) -> Result<()> {
    let mut connection = Connection::open(options)?;
    connection.allow_silence(SILENCE_MAX)?;
    let started = Instant::now();
    let (mut progress, mut told) = (Progress::new("searched"), started);
    let (mut cursor, mut count, mut examples) = (b"0".to_vec(), 0u64, Vec::new());
    let mut denied = 0u64;
    loop {
        let step = match ask(&mut connection, pattern, &cursor, is_dry) {
            Err(error) if count > 0 && !is_dry => {
                bail!("deleted {}, then a step failed: {error:#}", keys(count))
            }
            step => step?,
        };
        (cursor, count) = (step.cursor, count.saturating_add(step.count));
        denied = denied.saturating_add(step.denied);
        examples.extend(step.examples);
        examples.truncate(EXAMPLES_MAX);
        if cursor == b"0" {
            break;
        }
        if told.elapsed() >= PROGRESS_PERIOD {
            let share = step.percent.map(|percent| (percent, 100));
            let searched = if share.is_some() { "searched, " } else { "" };
            let verb = if is_dry { "found" } else { "deleted" };
            progress.show_status(share, &format!("{searched}{} {verb}", keys(count)));
            told = Instant::now();
        }
    }
    let matched = format!("{} of database {}", keys(count), options.db);
    if is_dry {
        let more = if examples.is_empty() { "" } else { ", such as:" };
        progress.print(&format!("Would delete {matched}{more}"));
        examples.iter().for_each(|key| print_line(&format!("  \"{key}\"")));
    } else {
        progress.print(&format!("Deleted {matched} in {:.1} s", started.elapsed().as_secs_f64()));
    }
    if denied > 0 {
        warn(&format!("the pattern also matches {} that this user may not delete", keys(denied)));
    }
    Ok(())
}

fn keys(count: u64) -> String {
    format!("{} {}", thousands(count), if count == 1 { "key" } else { "keys" })
}

fn ask(connection: &mut Connection, pattern: &[u8], cursor: &[u8], is_dry: bool) -> Result<Step> {
    let addr = connection.addr().to_owned();
    let closed = format!("{addr} closed the connection before the purge was complete");
    // After a restart of the server, the cursor would skip keys.
    ensure!(connection.still_open(), "{closed}");
    let words: [&[u8]; 5] = [b"LARDER", b"PURGE", pattern, b"CURSOR", cursor];
    let words = words.into_iter().chain(is_dry.then_some(&b"DRYRUN"[..]));
    connection.send(&words.map(<[u8]>::to_vec).collect::<Vec<_>>())?;
    match connection.receive()?.context(closed)? {
        Reply::Error(text) if ErrorCode::of(&text).is_unknown() => {
            bail!("{addr} does not know LARDER PURGE: upgrade it if it is Larder")
        }
        Reply::Error(text) => {
            let text = with_advice(&String::from_utf8_lossy(&text));
            bail!("{addr}: {}", text.trim_start_matches("ERR "))
        }
        reply => parse(&reply).with_context(|| format!("{addr} has sent an unexpected reply")),
    }
}

fn parse(reply: &Reply) -> Option<Step> {
    let Reply::Array(items) = reply else { return None };
    let [cursor, count, percent, Reply::Array(names), denied, ..] = &items[..] else { return None };
    let number = |reply: &Reply| match reply {
        Reply::Integer(number) => u64::try_from(*number).ok(),
        _ => None,
    };
    let names = names.iter().filter_map(Reply::text);
    Some(Step {
        cursor: cursor.text()?.to_vec(),
        count: number(count)?,
        percent: number(percent),
        examples: names.map(|name| harmless(&shown(name))).collect(),
        denied: number(denied)?,
    })
}
