//! Decides what `larder server` does with snapshots and logs that are not as it has left them, before its nodes start.
//!
//! A lone server has no other copy, and its operator expects what Redis does. So it stops at a damaged file, and starts
//! with a file that was put back (`put_back.rs`).
//!
//! In a cluster, other machines may have served the keys since, so a file that was put back gets no precedence. A
//! damaged file is *quarantined* under another name, and the machine starts. Its node stays out of the cluster while
//! the slot table counts on that file (`membership/member_file.rs`).

use super::directory::{self, FINAL, LATEST, LOG};
use super::format::NewerFormat;
use super::inspect::{Inspected, inspect, verify};
use super::note::Note;
use super::{kept, named, put_back, watermark};
use crate::cluster::{NodeId, Table};
use crate::config::file::named_snapshot;
use crate::slot::SlotSet;
use anyhow::{Error, Result, anyhow, bail, ensure};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

const QUARANTINED_LOG: &str = "damaged.log";
const QUARANTINED_SNAPSHOT: &str = "damaged.snapshot";

/// What the data directories of a lone server say.
pub(crate) struct Lone {
    pub(crate) table: Table,
    pub(crate) nodes: Vec<NodeId>,
}

impl Lone {
    /// Returns whether a file was written under this slot table or an earlier one. A node loads no other file.
    fn knows(&self, note: &Note) -> bool {
        let it = &note.provenance;
        it.cluster == self.table.cluster
            && self.nodes.contains(&it.node)
            && it.basis <= self.table.epoch
    }
}

/// A file that can be read.
struct Candidate {
    file: Inspected,
    note: Option<Note>,
    watermark: Option<u64>,
}

impl Candidate {
    fn read(path: &Path) -> Result<Self> {
        let file = inspect(path)?;
        Ok(Candidate {
            note: Note::read(&file.summary.note),
            watermark: watermark::get(path),
            file,
        })
    }

    fn unix_ms(&self) -> u64 {
        self.file.summary.unix_ms
    }

    fn is_put_back(&self) -> bool {
        Some(self.unix_ms()) < self.watermark
    }
}

/// Checks the directories of a server's `nodes`, which lie in `root`.
pub(crate) fn triage(root: &Path, nodes: &[PathBuf], lone: Option<&Lone>) -> Result<()> {
    let _locks = nodes.iter().map(|node| directory::lock(node)).collect::<Result<Vec<_>>>()?;
    if let Some(file) = put_back::pending(root) {
        ensure!(
            lone.is_some(),
            "{} was put back, but only a lone server loads it: start without --join, or move it away",
            file.display()
        );
        return put_back::begin_again(nodes);
    }
    let mut paths = nodes.iter().flat_map(|node| [FINAL, LOG, LATEST].map(|name| node.join(name)));
    let lacks_file = paths.any(|path| !path.exists() && watermark::get(&path).is_some());
    let mut files = Vec::new();
    for node in nodes {
        files.extend(read_node(node, lone.is_some())?);
    }
    let Some(lone) = lone else {
        if let Some(file) = named::withdraw() {
            tracing::warn!(file = %file.display(), "a member of a cluster does not load this file: `larder restore` does");
        }
        return Ok(());
    };
    named::adopt_dump(nodes.is_empty())?;
    let named = named_snapshot().filter(|path| path.exists());
    let named = named.map(Candidate::read).transpose().map_err(refusal)?;
    let substitute = named
        .as_ref()
        .filter(|it| lacks_file && files.iter().all(|own| own.unix_ms() < it.unix_ms()));
    let Some(chosen) = choose(&files, named.as_ref(), lone).or(substitute) else {
        return check_final(&files);
    };
    let slots = chosen.note.as_ref().map(Note::slots).unwrap_or_default();
    ensure!(
        slots.is_empty() || slots == SlotSet::all(),
        "{} has only a part of the keys of a cluster, but this server is alone: give it --join, or move the file away \
         and load the files of all nodes with `larder restore`",
        chosen.file.path.display()
    );
    verify(&chosen.file).map_err(refusal)?;
    put_back::begin(root, nodes, &chosen.file.path)
}

fn refusal(error: Error) -> Error {
    anyhow!("{error:#}. The file is kept: move it away to start without it")
}

/// Returns the files of a node that a lone server may choose from, and deals with all others.
fn read_node(directory: &Path, is_lone: bool) -> Result<Vec<Candidate>> {
    let (mut files, mut has_file) = (Vec::new(), false);
    for name in [FINAL, LOG, LATEST] {
        let path = directory.join(name);
        if !directory::has(directory, name)? {
            if watermark::get(&path).is_some() {
                tracing::warn!(file = %path.display(), "this file is missing: writes that only it had are lost");
                watermark::clear(&path);
            }
            continue;
        }
        let is_spare = name == LATEST && has_file;
        // Damage that only the load finds ends the process, which is right only for a lone server.
        let check = |it: Candidate| if is_lone { Ok(it) } else { verify(&it.file).map(|()| it) };
        match Candidate::read(&path).and_then(check) {
            Ok(it) => {
                has_file = true;
                if is_lone && it.note.as_ref().is_some_and(|note| !note.provenance.is_copy) {
                    files.push(it);
                } else if it.is_put_back() {
                    // It keeps its name, since it may be the best copy that is left.
                    let kept = kept::pin(directory, name).ok().flatten().unwrap_or(path);
                    tracing::warn!(
                        file = %kept.display(),
                        "{name} was put back or shortened, and is set aside: newer copies of its keys win. \
                         `larder restore` loads it"
                    );
                }
            }
            Err(error)
                if is_forbidden(&error) || error.is::<NewerFormat>() || is_lone && !is_spare =>
            {
                return Err(refusal(error));
            }
            Err(error) if is_spare => {
                let kept = kept::pin_aside(directory, name)?.unwrap_or(path);
                tracing::warn!(file = %kept.display(), "{error:#}. It is set aside, as the node has a newer file");
            }
            Err(error) => {
                let to = if name == LOG { QUARANTINED_LOG } else { QUARANTINED_SNAPSHOT };
                kept::pin_aside(directory, to)?;
                directory::rename(directory, name, to)?;
                tracing::warn!("{error:#}. It is renamed to {to}");
            }
        }
    }
    Ok(files)
}

fn is_forbidden(error: &Error) -> bool {
    error.downcast_ref::<io::Error>().is_some_and(|it| it.kind() == ErrorKind::PermissionDenied)
}

/// Returns the file that a lone server must start with, although its node would not load it: the newest that was put
/// back, or else the newest that is from elsewhere or has lost its slot table.
fn choose<'a>(
    files: &'a [Candidate],
    named: Option<&'a Candidate>,
    lone: &Lone,
) -> Option<&'a Candidate> {
    let is_foreign = |it: &&Candidate| {
        it.note.as_ref().is_none_or(|note| !lone.knows(note) && !note.slots().is_empty())
    };
    let is_new = |it: &&Candidate| match it.watermark == Some(it.unix_ms()) {
        true => is_foreign(it) && files.is_empty(),
        false => is_foreign(it) || files.iter().all(|own| own.unix_ms() < it.unix_ms()),
    };
    let put_back = files.iter().chain(named).filter(|it| it.is_put_back());
    let foreign = files.iter().filter(is_foreign).chain(named.filter(is_new));
    put_back.max_by_key(|it| it.unix_ms()).or_else(|| foreign.max_by_key(|it| it.unix_ms()))
}

/// Refuses a final snapshot beside the file of a later run. It was either put back, or left by a crash just after
/// that run began.
fn check_final(files: &[Candidate]) -> Result<()> {
    let run = |it: &Candidate| it.note.as_ref().map(|note| note.provenance.basis);
    for old in files.iter().filter(|it| it.file.path.ends_with(FINAL) && it.watermark.is_none()) {
        let mut beside = files.iter().filter(|it| it.file.path.parent() == old.file.path.parent());
        if let Some(new) = beside.find(|it| run(it) > run(old)) {
            bail!(
                "{} is older than {}: move away the one that the server must not start with",
                old.file.path.display(),
                new.file.path.display()
            );
        }
    }
    Ok(())
}

/// Returns a quarantined file of a node.
pub(crate) fn quarantined(directory: &Path) -> Option<PathBuf> {
    [QUARANTINED_LOG, QUARANTINED_SNAPSHOT]
        .map(|name| directory.join(name))
        .into_iter()
        .find(|it| it.exists())
}

/// Sets the quarantined files of a node aside, as the cluster has gone on without them.
pub(crate) fn end_quarantine(directory: &Path) {
    for name in [QUARANTINED_LOG, QUARANTINED_SNAPSHOT] {
        match kept::pin_aside(directory, name) {
            Ok(None) => {}
            Ok(Some(file)) => {
                tracing::warn!(file = %file.display(), "the cluster has gone on without the damaged file, which is set aside");
            }
            Err(error) => tracing::warn!("{error:#}"),
        }
    }
}
