//! Stores the records of any source in the target, and reports progress and the result.

use super::Rules;
use super::indexes;
use super::position::Role;
use super::skipped::Skipped;
use super::target::{Stored, Target};
use super::wire::{Wire, field};
use crate::client::Options;
use crate::client::human::{bytes, duration, thousands};
use crate::client::outcome::remark;
use crate::client::progress::Progress;
use crate::dump::rdb::{Key, Record};
use crate::resp::split_words;
use crate::search;
use anyhow::{Context, Result, bail};
use std::time::{Duration, Instant};

const REPORT_EVERY: Duration = Duration::from_millis(500);
/// Clocks that differ by more get a warning.
const SKEW_MS: u64 = 2000;

pub(super) struct Loader {
    pub(super) target: Target,
    pub(super) progress: Progress,
    rules: Rules,
    began: Instant,
    reported: Instant,
    bytes: u64,
    expired: u64,
    libraries: u64,
    /// The indexes have been copied, or the user has been told that they are not.
    has_handled_indexes: bool,
    /// The last line of the output, if it is not the summary.
    pub(super) farewell: Option<String>,
}

impl Loader {
    pub(super) fn connect(target: &Options, rules: Rules) -> Result<Self> {
        Ok(Loader {
            target: Target::connect(target, rules)?,
            progress: Progress::new("imported"),
            rules,
            began: Instant::now(),
            reported: Instant::now(),
            bytes: 0,
            expired: 0,
            libraries: 0,
            has_handled_indexes: false,
            farewell: None,
        })
    }

    /// Warns of what the INFO of a source shows.
    pub(super) fn look_at_source(&self, info: &str) -> Result<()> {
        if field(info, "sentinel_masters").is_some() {
            bail!(
                "the source is a Sentinel: give the master that SENTINEL GET-MASTER-ADDR-BY-NAME names"
            );
        }
        if field(info, "cluster_enabled") == Some("1") {
            remark(
                "The source is one node of a cluster: import each of the other masters with --merge.",
            );
        }
        if Role::of(info) == Role::CutOff {
            remark(
                "The source is a replica that has lost its master, so it may lack the latest writes.",
            );
        }
        let us = field(info, "server_time_usec").and_then(|us| us.parse::<u64>().ok());
        let skew_ms = us.map_or(0, |us| (us / 1000).abs_diff(self.target.now()));
        if skew_ms > SKEW_MS {
            let skew = duration(skew_ms / 1000);
            remark(&format!(
                "The clocks of source and target differ by {skew}, and so will the TTLs."
            ));
        }
        Ok(())
    }

    pub(super) fn copy_indexes(&mut self, source: &mut Wire) -> Result<()> {
        self.has_handled_indexes = true;
        let all = indexes::read(source)?;
        all.iter().try_for_each(|it| indexes::create(&mut self.target, &it.name, &it.arguments))
    }

    /// Creates an index by the line with its FT.CREATE command.
    fn create_index(&mut self, line: &[u8]) -> Result<()> {
        match split_words(line).as_deref() {
            Some([command, name, arguments @ ..]) if command == b"FT.CREATE" => {
                indexes::create(&mut self.target, name, arguments)
            }
            _ => bail!("the definition of a search index is damaged"),
        }
    }

    fn has_expired(&self, record: &Record) -> bool {
        let &Record::Key(Key { expires_at, .. }) = record else { return false };
        expires_at > 0 && expires_at <= self.target.time.min(self.target.now())
    }

    /// Fails if [`Loader::add`] would refuse the record as unsupported.
    pub(super) fn check(&self, record: &Record) -> Result<()> {
        if !self.rules.skips_unsupported && !self.has_expired(record) {
            skip(record, self.target.databases, &mut Skipped::new(false))?;
        }
        Ok(())
    }

    pub(super) fn add(&mut self, record: Record) -> Result<()> {
        if self.has_expired(&record) {
            self.expired += 1;
            return Ok(());
        }
        if skip(&record, self.target.databases, &mut self.target.skipped)? {
            return Ok(());
        }
        match record {
            Record::Key(Key { db, name, expires_at, idle_s, payload: Ok(payload) }) => {
                self.bytes += (name.len() + payload.len()) as u64;
                let value = Stored { payload: &payload, expires_at, idle_s: idle_s.unwrap_or(0) };
                self.target.store((db, &name), value)
            }
            Record::Library(code) => {
                self.libraries += 1;
                let head = code.split(|&byte| byte == b'\n').next().unwrap_or_default();
                let loaded = self.target.call_all(0, &[b"FUNCTION", b"LOAD", b"REPLACE", &code]);
                loaded
                    .with_context(|| format!("cannot load the library \"{}\"", head.escape_ascii()))
            }
            Record::SearchIndex(command) => self.create_index(&command),
            Record::Blessed => {
                remark(crate::dump::rdb::BLESSED);
                Ok(())
            }
            Record::Module(_) if !std::mem::replace(&mut self.has_handled_indexes, true) => {
                remark(search::NOT_IN_FILES);
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Returns whether it is time to show progress again.
    pub(super) fn is_report_due(&mut self) -> bool {
        let is_due = self.reported.elapsed() >= REPORT_EVERY;
        if is_due {
            self.reported = Instant::now();
        }
        is_due
    }

    /// Shows progress now and then. `done` and `total` may have any unit.
    pub(super) fn report(&mut self, done: u64, total: Option<u64>) {
        if self.is_report_due() {
            let text =
                format!("imported: {}, {}", counted(self.target.stored, "key"), bytes(self.bytes));
            self.progress.show_status(total.map(|total| (done, total)), &text);
        }
    }

    /// Describes what has been loaded. The target must have settled.
    pub(super) fn summary(&self) -> String {
        let mut text =
            format!("Imported {} ({})", counted(self.target.stored, "key"), bytes(self.bytes));
        if self.libraries > 0 {
            let noun = if self.libraries == 1 { "library" } else { "libraries" };
            text += &format!(" and {} function {noun}", self.libraries);
        }
        text += &format!(" in {:.1} s", self.began.elapsed().as_secs_f64());
        let left_out =
            [(self.expired, "had expired"), (self.target.skipped.count, "skipped as unsupported")];
        for (count, why) in left_out.into_iter().filter(|&(count, _)| count > 0) {
            text += &format!("; {} {why}", thousands(count));
        }
        text + "."
    }

    pub(super) fn finish(&mut self) -> Result<()> {
        self.target.end()?;
        let line = self.farewell.take().unwrap_or_else(|| self.summary());
        self.progress.print(&line);
        Ok(())
    }
}

/// Skips a record if Larder cannot hold it. Returns whether it has.
fn skip(record: &Record, databases: u64, skipped: &mut Skipped) -> Result<bool> {
    match record {
        Record::Key(Key { db, name, payload: Err(what), .. }) => {
            skipped.add_key(*db, name, what)?
        }
        Record::Key(key) if key.db >= databases => {
            skipped.add_key(key.db, &key.name, &format!("a database above {}", databases - 1))?;
        }
        Record::Module(name) if !search::RDB_MODULES.contains(&name.as_str()) => {
            skipped.add(&format!("module {name}"), "data outside of keys")?
        }
        _ => return Ok(false),
    }
    Ok(true)
}

pub(super) fn counted(count: u64, noun: &str) -> String {
    format!("{} {noun}{}", thousands(count), if count == 1 { "" } else { "s" })
}
