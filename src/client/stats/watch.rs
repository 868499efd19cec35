//! `larder stats --watch`: queries the server repeatedly, and redraws a page on the terminal or writes lines.

use std::io::{self, IsTerminal, Write};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Error, Result};

use super::super::connection::Connection;
use super::super::outcome::remark;
use super::super::paint::{self, Terminal};
use super::live::{self, Live};
use super::screen::{Screen, UserInput};
use super::source::{Answer, Source};
use super::{By, Selection, json, view};

/// Lines between two headings.
const LINES: usize = 20;
/// Maximum delay of a key's effect.
const PATIENCE: Duration = Duration::from_millis(50);

/// A result, and when it arrived.
type Sample = (Instant, Result<Answer>);

/// Watches until the user leaves or the count is reached. Returns whether the last request succeeded.
pub(super) fn run(connection: Connection, view: &Selection, interval: Duration) -> Result<bool> {
    let mut source = Source::new(connection);
    // An initial error is reported as without `--watch`.
    let first = source.ask()?;
    let (sender, samples) = sync_channel(1);
    let count = view.count.unwrap_or(u64::MAX);
    let began = Instant::now();
    // On its own thread, so that keys work even if the server does not reply.
    thread::spawn(move || ask_on(source, interval, &sender));
    if view.json {
        return as_json(&first, samples, count);
    }
    let live = Live::new(first.report, began, interval);
    if io::stdout().is_terminal() && !paint::is_dumb() {
        on_screen(live, &samples, view.by, count)
    } else {
        in_lines(live, samples, view.by, count)
    }
}

/// Sends samples until the receiver is gone.
fn ask_on(mut source: Source, interval: Duration, sender: &SyncSender<Sample>) {
    let mut next = Instant::now() + interval;
    loop {
        thread::sleep(next.saturating_duration_since(Instant::now()));
        let answer = source.ask();
        let now = Instant::now();
        if sender.send((now, answer)).is_err() {
            return;
        }
        // Samples missed while the server did not reply are skipped.
        next = (next + interval).max(now);
    }
}

fn on_screen(
    mut live: Live,
    samples: &Receiver<Sample>,
    by: Option<By>,
    mut count: u64,
) -> Result<bool> {
    let mut screen = Screen::open()?;
    let mut good = true;
    let mut stale = true;
    while count > 0 {
        if std::mem::take(&mut stale) {
            let terminal = Terminal::of_stdout();
            screen.draw(live.page(by, terminal.width), terminal)?;
        }
        match samples.try_recv() {
            Ok((when, answer)) => {
                good = answer.is_ok();
                live.take(when, answer.map(|answer| answer.report));
                (stale, count) = (true, count - 1);
            }
            Err(_) => match screen.input(PATIENCE)? {
                UserInput::Nothing => {}
                UserInput::Redraw => stale = true,
                UserInput::Leave => return Ok(true),
            },
        }
    }
    drop(screen);
    // With a count, leave the last page on the terminal.
    let terminal = Terminal::of_stdout();
    io::stdout().write_all(paint::text(live.page(by, terminal.width), terminal).as_bytes())?;
    Ok(good)
}

/// Writes a line per sample, like vmstat, or a table by prefix or command.
fn in_lines(mut live: Live, samples: Receiver<Sample>, by: Option<By>, count: u64) -> Result<bool> {
    let mut good = true;
    let mut lines = 0;
    let mut had_problem = false;
    for (when, answer) in samples.into_iter().take(count as usize) {
        good = answer.is_ok();
        // Report a problem once when it begins, since the lines have no space for it.
        let cluster = answer.as_ref().ok().and_then(|answer| answer.report.cluster.as_ref());
        let problem = cluster.map_or("", |cluster| &cluster.problem);
        if !std::mem::replace(&mut had_problem, !problem.is_empty()) && had_problem {
            remark(&format!("larder: {problem}"));
        }
        live.take(when, answer.map(|answer| answer.report));
        let mut out = io::stdout().lock();
        match (live.last(), by) {
            (Err(why), _) => remark(&format!("larder: {why}")),
            (Ok(last), Some(_)) => {
                let terminal = Terminal::of_stdout();
                let lines = view::whole(&last.report, by, terminal.width);
                writeln!(out, "{}", paint::text(lines, terminal))?;
            }
            (Ok(last), None) => {
                if lines % LINES == 0 {
                    writeln!(out, "{}", live::heading())?;
                }
                lines += 1;
                writeln!(out, "{}", live::line(last))?;
            }
        }
        out.flush()?;
    }
    Ok(good)
}

/// Writes a JSON report per line.
fn as_json(first: &Answer, samples: Receiver<Sample>, count: u64) -> Result<bool> {
    let mut good = true;
    let mut write = |answer: Result<&Answer, &Error>| {
        good = answer.is_ok();
        match answer {
            Ok(answer) => writeln!(io::stdout(), "{}", json::flat(&answer.json)),
            Err(why) => {
                remark(&format!("larder: {why:#}"));
                Ok(())
            }
        }
    };
    write(Ok(first))?;
    for (_, answer) in samples.into_iter().take(count as usize - 1) {
        write(answer.as_ref())?;
    }
    Ok(good)
}
