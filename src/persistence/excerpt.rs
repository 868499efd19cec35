//! Finds the part of a node's file that `larder restore` loads.
//!
//! A log has all keys in its first round, and changes in the later ones. Each round ends between two requests, with a mark
//! that has the time. So the file up to any mark is a state that the node had: `--until` ends at the last mark of its time,
//! and `--salvage` at the last one before the damage. What follows damage is never loaded, since it may change values in
//! place whose earlier changes are lost.

use super::format::{Inflater, Reader, Rounds, Seen, Summary, damaged};
use super::inspect::{BUFFER_BYTES, Inspected, Prefix, failed, summary_of};
use crate::journal::{Record, Records};
use anyhow::{Context, Result};
use std::fs::File;
use std::io::{BufReader, Seek};
use std::path::Path;
use std::sync::Arc;
use std::time::UNIX_EPOCH;

/// A part of a file, and what was found on the way.
pub(crate) struct Excerpt {
    /// Loads just that part.
    pub(crate) file: Inspected,
    pub(crate) extent: Extent,
    /// Set for a log, also one that has become a snapshot.
    pub(crate) history: Option<History>,
    /// Set if damage has shortened the part.
    pub(crate) damage: Option<Damage>,
}

/// Which keys an excerpt has.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Extent {
    /// All of one moment.
    Whole,
    /// Only some: the file is damaged before it has listed all.
    Fragment,
    /// None: not even the header can be read.
    Unreadable,
    /// None: the file begins after the time that is wanted.
    TooNew,
}

/// The times of the readable rounds of a log, in Unix milliseconds.
#[derive(Default)]
pub(crate) struct History {
    pub(crate) first_ms: u64,
    pub(crate) last_ms: u64,
    pub(crate) flushes: Vec<Flush>,
    /// The size of an incomplete last round, as after a crash, or if the file was cut.
    pub(crate) unfinished_bytes: u64,
    /// Rounds follow the time that is wanted.
    pub(crate) continues: bool,
}

/// A FLUSHDB, or without a database a FLUSHALL.
pub(crate) struct Flush {
    pub(crate) unix_ms: u64,
    pub(crate) db: Option<u8>,
}

/// Why the rest of a file cannot be read.
pub(crate) struct Damage {
    pub(crate) reason: String,
    pub(crate) lost_bytes: u64,
    /// The end mark of the file, if that is intact.
    pub(crate) end: Option<Summary>,
    /// The time of the last write in the file.
    pub(crate) last_ms: u64,
}

/// Follows the rounds of a log.
#[derive(Default)]
struct Timeline {
    history: Option<History>,
    /// The rounds up to the time that is wanted.
    wanted: Option<Rounds>,
    /// The flushes of the open round.
    flushed: Vec<Option<u8>>,
    inflater: Inflater,
}

impl Timeline {
    fn see(&mut self, seen: Seen<'_>, until_ms: u64) {
        match seen {
            // A flush in the first round cannot be undone.
            Seen::Frame { .. } if self.history.is_none() => {}
            Seen::Frame { kind, content, .. } => {
                for record in Records(self.inflater.block(kind, content).unwrap_or_default()) {
                    if let Ok(Record::Flush(db)) = record {
                        self.flushed.push(db);
                    }
                }
            }
            Seen::Round(rounds) => {
                let unix_ms = rounds.last.unix_ms;
                let history =
                    self.history.get_or_insert(History { first_ms: unix_ms, ..History::default() });
                // Whoever gives the very time of a flush wants to undo it.
                history.continues |=
                    unix_ms > until_ms || unix_ms == until_ms && !self.flushed.is_empty();
                history.flushes.extend(self.flushed.drain(..).map(|db| Flush { unix_ms, db }));
                history.last_ms = unix_ms;
                if !history.continues {
                    self.wanted = Some(rounds.clone());
                }
            }
        }
    }
}

impl Excerpt {
    /// Checks a whole file. `progress` gets the bytes so far, and in all.
    pub(crate) fn of(
        path: &Path,
        until_ms: Option<u64>,
        progress: &mut dyn FnMut(u64, u64),
    ) -> Result<Self> {
        Self::read(path, until_ms.unwrap_or(u64::MAX), progress).with_context(|| failed(path))
    }

    fn read(path: &Path, until_ms: u64, progress: &mut dyn FnMut(u64, u64)) -> Result<Self> {
        let file = Arc::new(File::open(path)?);
        let about = file.metadata()?;
        let modified = about.modified()?.duration_since(UNIX_EPOCH).unwrap_or_default();
        let input = || (&*file).rewind().map(|()| BufReader::with_capacity(BUFFER_BYTES, &*file));
        let (reader, end) = match Reader::open(input()?) {
            Ok((reader, summary)) => (Ok(reader), Some(summary)),
            Err(_) => (Reader::begin(input()?), None),
        };
        let mut summary = end
            .clone()
            .unwrap_or(Summary { unix_ms: modified.as_millis() as u64, ..Summary::default() });
        let (mut timeline, mut valid) = (Timeline::default(), 0);
        let reason = match reader {
            Err(error) => Some(format!("{error:#}")),
            Ok(mut reader) => {
                let scanned = reader.scan(|seen| {
                    if let Seen::Frame { offset, .. } = seen {
                        progress(offset, about.len());
                    }
                    timeline.see(seen, until_ms);
                })?;
                valid = scanned.valid;
                match (&end, scanned.rounds) {
                    (Some(_), _) => (valid < reader.end).then(|| damaged(valid)),
                    (None, Some(rounds)) if path.extension().is_none_or(|it| it != "snapshot") => {
                        let synced = reader
                            .last_mark(valid, rounds.last.log)?
                            .filter(|it| it.synced > valid);
                        summary = Summary {
                            unix_ms: synced.unwrap_or(rounds.last).unix_ms,
                            ..summary_of(&rounds)
                        };
                        if let (None, Some(history)) = (synced, &mut timeline.history) {
                            history.unfinished_bytes = reader.end - rounds.bytes;
                        }
                        synced.map(|_| damaged(valid))
                    }
                    (None, _) => Some(format!("{}, or cut short", damaged(valid))),
                }
            }
        };
        let Timeline { history, wanted, .. } = timeline;
        let continues = history.as_ref().is_some_and(|it| it.continues);
        let last_ms = summary.unix_ms;
        let extent = match wanted {
            Some(rounds) if continues || end.is_none() || reason.is_some() => {
                (summary, valid) = (summary_of(&rounds), rounds.bytes);
                Extent::Whole
            }
            _ if valid == 0 => Extent::Unreadable,
            _ if continues || last_ms > until_ms => Extent::TooNew,
            _ if reason.is_some() => Extent::Fragment,
            _ => Extent::Whole,
        };
        let lost_bytes = about.len().saturating_sub(valid);
        let damage =
            reason.filter(|_| !continues).map(|reason| Damage { reason, lost_bytes, end, last_ms });
        let prefix = Some(Prefix { file, bytes: valid });
        let file = Inspected { path: path.to_owned(), summary, rounds: None, prefix };
        Ok(Excerpt { file, extent, history, damage })
    }
}
