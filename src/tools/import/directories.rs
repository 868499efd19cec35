//! The directories of nodes as the source: each slot comes from its newest copy. A file is first loaded into a store of
//! the importer.

use super::loader::Loader;
use super::snapshot::{newest_rules, read};
use crate::client::outcome::remark;
use crate::cluster::failover::tenures::Source;
use crate::command::lookup;
use crate::journal::frame;
use crate::persistence::{self, Inspected, Note};
use crate::slot::{SLOTS, SlotSet};
use crate::state::durability::replication::Kind;
use crate::state::transactions::ledger::{Undecided, undecided};
use anyhow::{Context, Result, bail, ensure};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// A file, and the slots that come from it.
pub(super) struct Copy {
    pub(super) file: Inspected,
    /// `None` unless it is from a cluster with tenures. Then it has any keys, and says nothing of slots.
    note: Option<Note>,
    pub(super) slots: SlotSet,
}

/// Returns a directory, and those one level below it, as `up` has them.
fn directories(path: &Path) -> Result<Vec<PathBuf>> {
    let entries = path.read_dir().with_context(|| format!("cannot read {}", path.display()))?;
    let all = entries.flatten().map(|entry| entry.path()).chain([path.to_owned()]);
    let mut all: Vec<_> = all.filter(|it| it.is_dir()).collect();
    all.sort();
    Ok(all)
}

pub(super) fn has_set_aside(paths: &[PathBuf]) -> bool {
    let mut all = paths.iter().flat_map(|path| directories(path).unwrap_or_default());
    all.any(|directory| !persistence::files(&directory, true).is_empty())
}

/// Returns the files among some paths, and in directories. Of those of a node outside a cluster, it returns the one that
/// the node would load.
fn files(paths: &[PathBuf], are_set_aside: bool) -> Result<Vec<Copy>> {
    let mut copies = Vec::new();
    let inspect = |path: &Path| {
        let file = persistence::inspect(path)?;
        anyhow::Ok(Copy { note: Note::read(&file.summary.note), file, slots: SlotSet::default() })
    };
    for path in paths {
        if !path.is_dir() {
            copies.push(inspect(path)?);
            continue;
        }
        let before = copies.len();
        for directory in directories(path)? {
            for (at, path) in persistence::files(&directory, are_set_aside).iter().enumerate() {
                copies.extend(Some(inspect(path)?).filter(|copy| at == 0 || copy.note.is_some()));
            }
        }
        let name = path.display();
        match copies.len() > before {
            true => {}
            false if are_set_aside => remark(&format!("{name} has no file that was set aside.")),
            false => bail!(
                "{name} has neither a snapshot nor a log: for files that a node has set aside, add --unloaded"
            ),
        }
    }
    ensure!(!copies.is_empty(), "there is no file to restore");
    Ok(copies)
}

/// Returns all files, the oldest first, with the slots of which each has the newest copy.
pub(super) fn choose(paths: &[PathBuf], are_set_aside: bool) -> Result<Vec<Copy>> {
    let mut copies = files(paths, are_set_aside)?;
    copies.sort_by_key(|copy| copy.file.summary.unix_ms);
    let noted =
        || copies.iter().filter_map(|copy| Some((copy.file.path.display(), copy.note.as_ref()?)));
    let Some((first, of_first)) = noted().next() else {
        copies.iter_mut().for_each(|copy| copy.slots = SlotSet::all());
        return Ok(copies);
    };
    if let Some((other, _)) =
        noted().find(|(_, it)| it.provenance.cluster != of_first.provenance.cluster)
    {
        bail!("{first} and {other} are from different clusters: name the files of one");
    }
    let mut newest = vec![None; SLOTS];
    for (at, note) in copies.iter().enumerate().filter_map(|(at, it)| Some((at, it.note.as_ref()?)))
    {
        for (run, epoch) in note.epochs().iter().filter(|&(_, epoch)| epoch > 0) {
            let rank = Some((
                epoch,
                note.provenance.position,
                note.provenance.source == Source::Final,
                at,
            ));
            run.for_each(|slot| newest[usize::from(slot)] = newest[usize::from(slot)].max(rank));
        }
    }
    for (slot, rank) in (0..).zip(newest) {
        rank.into_iter().for_each(|(.., at)| copies[at].slots.insert(slot..slot + 1));
    }
    Ok(copies)
}

/// Returns the number of slots without any copy.
pub(super) fn missing(copies: &[Copy]) -> usize {
    SLOTS.saturating_sub(copies.iter().map(|copy| copy.slots.len()).sum())
}

/// Returns the transactions across nodes that a file's node had not forgotten.
fn transactions(copy: &Copy) -> Result<Vec<Undecided>> {
    let notes = frame::notes(copy.note.as_ref().map_or(&[], |note| &note.frames))?;
    let notes = notes.into_iter().filter(|&(kind, _)| kind == Kind::Ledger as u8).map(|it| it.1);
    let parts = undecided(notes, |args| Some(lookup(args).ok()?.id));
    parts.with_context(|| format!("{} is damaged", copy.file.path.display()))
}

pub(super) fn load(copies: Vec<Copy>, loader: &mut Loader) -> Result<()> {
    let rules = newest_rules(copies.iter().filter_map(|copy| copy.note.as_ref()))?;
    let mut committed = BTreeSet::new();
    for copy in copies.iter().filter(|copy| !copy.slots.is_empty()) {
        committed.extend(transactions(copy)?.iter().filter(|it| it.is_committed).map(|it| it.id));
    }
    let mut copies = copies.into_iter().filter(|copy| !copy.slots.is_empty()).peekable();
    let mut seen = SlotSet::default();
    while let Some(copy) = copies.next() {
        let (parts, path) = (transactions(&copy)?, copy.file.path.clone());
        let (unix_ms, mut scratch) = (copy.file.summary.unix_ms, read(copy.file, loader)?);
        // Another node has applied its part of these.
        for part in parts.into_iter().filter(|part| committed.contains(&part.id)) {
            scratch.now = part.now.unwrap_or(unix_ms);
            for (db, request) in part.steps {
                scratch.execute(db, crate::resp::Proto::Resp2, request.args());
            }
        }
        if copies.peek().is_some() {
            // Libraries belong to the whole cluster, so the newest file has them.
            scratch.server.scripts.libraries.flush();
        }
        let (mut own, mut overlaps) = (SlotSet::default(), false);
        scratch.send_some(loader, true, &mut |key| {
            let slot = rules.slot_of(key);
            own.insert(slot..slot + 1);
            overlaps |= copy.note.is_none() && seen.has(slot);
            copy.slots.has(slot) && !overlaps
        })?;
        ensure!(
            !overlaps,
            "{} has slots of another file, and does not say which copy is newer: choose the files, or use `larder import`",
            path.display()
        );
        seen.add(&own);
    }
    Ok(())
}
