//! The directories of nodes as the source: each slot comes from its newest copy. A file is first loaded into a store of
//! the importer.

use super::loader::Loader;
use super::snapshot::{newest_rules, read};
use crate::client::outcome::remark;
use crate::cluster::failover::tenures::Source;
use crate::cluster::metadata::Metadata;
use crate::command::lookup;
use crate::journal::frame;
use crate::membership::stored_metadata;
use crate::persistence::excerpt::{Excerpt, Extent};
use crate::persistence::{self, Note};
use crate::slot::{SLOTS, SlotSet};
use crate::state::durability::replication::Kind;
use crate::state::transactions::ledger::{Undecided, undecided};
use anyhow::{Context, Result, bail, ensure};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// Finds the part of a file that is to be loaded.
type ReadFile<'a> = &'a mut dyn FnMut(&Path) -> Result<Excerpt>;

/// A file, and the slots that come from it.
pub(super) struct Copy {
    pub(super) excerpt: Excerpt,
    /// `None` unless it is from a cluster at feature level 2 or above. Then it has any keys, and says nothing of slots.
    note: Option<Note>,
    pub(super) slots: SlotSet,
}

impl Copy {
    pub(super) fn is_used(&self) -> bool {
        !self.slots.is_empty()
    }

    /// Returns whether it is a log or a final snapshot. A node goes on writing after any other snapshot.
    pub(super) fn has_last_writes(&self) -> bool {
        self.note
            .as_ref()
            .is_some_and(|note| self.continues() || note.provenance.source != Source::Snapshot)
    }

    /// Returns whether it is a log that has rounds before and after the time of `--until`.
    fn continues(&self) -> bool {
        self.excerpt.extent == Extent::Whole
            && self.excerpt.history.as_ref().is_some_and(|it| it.continues)
    }

    /// Returns whether this file and a damaged one are copies of the same snapshot.
    fn is_duplicate_of(&self, damaged: &Copy) -> bool {
        let end = damaged.excerpt.damage.as_ref().and_then(|damage| damage.end.as_ref());
        self.excerpt.damage.is_none() && end == Some(&self.excerpt.file.summary)
    }

    /// Returns whether this whole copy makes a fragment useless for its slots.
    fn is_better_than(&self, fragment: &Copy) -> bool {
        if self.is_duplicate_of(fragment) {
            return true;
        }
        let is_later = self.unix_ms() > fragment.unix_ms();
        match (&self.note, &fragment.note) {
            (Some(own), Some(other)) => {
                is_later
                    || self.has_last_writes()
                        && own.provenance.position.0 >= other.provenance.position.0
            }
            (Some(_), None) => is_later || self.has_last_writes(),
            (None, _) => is_later && self.path().parent() == fragment.path().parent(),
        }
    }

    /// Returns the slots of which the file may have keys.
    fn held(&self) -> SlotSet {
        self.note.as_ref().map_or_else(SlotSet::all, Note::slots)
    }

    fn unix_ms(&self) -> u64 {
        self.excerpt.file.summary.unix_ms
    }

    fn path(&self) -> &Path {
        &self.excerpt.file.path
    }
}

fn union(sets: impl Iterator<Item = SlotSet>) -> SlotSet {
    let mut all = SlotSet::default();
    sets.for_each(|slots| all.add(&slots));
    all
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

/// Returns the newest metadata that members have stored in these directories. Keys matter more than the metadata, so a
/// file that cannot be read is only reported.
pub(super) fn metadata(paths: &[PathBuf]) -> Metadata {
    let read = |directory: PathBuf| {
        let report = |error: &anyhow::Error| remark(&format!("{error:#}."));
        stored_metadata(&directory).inspect_err(report).ok()?
    };
    let all = paths.iter().flat_map(|path| directories(path).unwrap_or_default());
    all.filter_map(read).max_by_key(|it| it.stamp.version).unwrap_or_default()
}

/// Returns the files among some paths, and in directories. Of those of a node outside a cluster, it returns only one
/// whole copy: that which the node would load.
fn files(paths: &[PathBuf], are_set_aside: bool, read: ReadFile<'_>) -> Result<Vec<Copy>> {
    let mut copies = Vec::new();
    let mut inspect = |path: &Path| {
        let excerpt = read(path)?;
        anyhow::Ok(Copy {
            note: Note::read(&excerpt.file.summary.note),
            excerpt,
            slots: SlotSet::default(),
        })
    };
    for path in paths {
        if !path.is_dir() {
            copies.push(inspect(path)?);
            continue;
        }
        let before = copies.len();
        for directory in directories(path)? {
            let mut has_whole = false;
            for path in persistence::files(&directory, are_set_aside) {
                let copy = inspect(&path)?;
                if !has_whole || copy.note.is_some() || copy.excerpt.damage.is_some() {
                    has_whole |= copy.excerpt.extent == Extent::Whole;
                    copies.push(copy);
                }
            }
        }
        if !are_set_aside && copies[before..].iter().any(|it| it.excerpt.damage.is_some()) {
            // A lone server keeps a second copy of its last snapshot, which may be intact.
            for named in persistence::named_snapshots(path) {
                if copies.iter().all(|it| it.path() != named) {
                    copies.push(inspect(&named)?);
                }
            }
        }
        let name = path.display();
        match copies.len() > before {
            true => {}
            false if are_set_aside => remark(&format!("{name} has no file that was set aside.")),
            false => bail!(
                "{name} has neither a snapshot nor an append-only file: for files that a node has set aside, add --unloaded"
            ),
        }
    }
    ensure!(!copies.is_empty(), "there is no file to restore");
    Ok(copies)
}

/// Returns all files, the oldest first, with the slots of which each has the newest copy.
pub(super) fn choose(
    paths: &[PathBuf],
    are_set_aside: bool,
    read: ReadFile<'_>,
) -> Result<Vec<Copy>> {
    let mut copies = files(paths, are_set_aside, read)?;
    copies.sort_by_key(Copy::unix_ms);
    choose_whole(&mut Vec::from_iter(
        copies.iter_mut().filter(|it| it.excerpt.extent == Extent::Whole),
    ))?;
    // A fragment adds its keys to an older snapshot. It would bring back old values into any better copy.
    for at in 0..copies.len() {
        let fragment = &copies[at];
        if fragment.excerpt.extent == Extent::Fragment {
            let better = copies
                .iter()
                .filter(|it| it.excerpt.extent == Extent::Whole)
                .filter(|it| it.is_better_than(fragment));
            copies[at].slots = fragment.held().without(&union(better.map(|it| it.slots.clone())));
        }
    }
    Ok(copies)
}

fn choose_whole(copies: &mut [&mut Copy]) -> Result<()> {
    let noted =
        || copies.iter().filter_map(|copy| Some((copy.path().display(), copy.note.as_ref()?)));
    let Some((first, of_first)) = noted().next() else {
        copies.iter_mut().for_each(|copy| copy.slots = SlotSet::all());
        return Ok(());
    };
    if let Some((other, _)) =
        noted().find(|(_, it)| it.provenance.cluster != of_first.provenance.cluster)
    {
        bail!("{first} and {other} are from different clusters: name the files of one");
    }
    // A log dates a write a little later than it happens. A snapshot from in between would have the mistake.
    let logged = union(copies.iter().filter(|it| it.continues()).map(|it| it.held()));
    let mut newest = vec![None; SLOTS];
    for (at, note) in copies.iter().enumerate().filter_map(|(at, it)| Some((at, it.note.as_ref()?)))
    {
        for (run, epoch) in note.epochs().iter().filter(|&(_, epoch)| epoch > 0) {
            let rank = Some((
                epoch,
                note.provenance.position,
                note.provenance.source == Source::Final,
                copies[at].excerpt.damage.is_none(),
                at,
            ));
            run.filter(|&slot| copies[at].has_last_writes() || !logged.has(slot))
                .for_each(|slot| newest[usize::from(slot)] = newest[usize::from(slot)].max(rank));
        }
    }
    for (slot, rank) in (0..).zip(newest) {
        rank.into_iter().for_each(|(.., at)| copies[at].slots.insert(slot..slot + 1));
    }
    Ok(())
}

/// Returns the number of slots without any copy.
pub(super) fn missing(copies: &[Copy]) -> usize {
    SLOTS - union(copies.iter().map(|copy| copy.slots.clone())).len()
}

/// Returns the number of slots whose state at the time of `--until` no file has: their files end before it, or begin after it.
pub(super) fn outdated(copies: &[Copy]) -> usize {
    let uncovered = |late: &Copy| {
        let logs = copies
            .iter()
            .filter(|it| it.excerpt.extent == Extent::Whole && it.excerpt.history.is_some());
        let covers = |log: &&Copy| match (&log.note, &late.note) {
            // If a primary's log ends within its term, there were no later writes.
            (Some(Note { provenance: own, .. }), Some(later)) => {
                log.continues()
                    || own.is_log() && !own.is_copy && own.position.0 == later.provenance.position.0
            }
            (Some(_), None) => log.continues(),
            (None, _) => log.path().parent() == late.path().parent(),
        };
        late.held().without(&union(logs.filter(covers).map(Copy::held)))
    };
    union(copies.iter().filter(|it| it.excerpt.extent == Extent::TooNew).map(uncovered)).len()
}

/// Returns an error for the first damaged file that may have the newest copy of a slot.
pub(super) fn check_damage(copies: &[Copy]) -> Result<()> {
    for copy in copies {
        let Some(damage) = &copy.excerpt.damage else { continue };
        // Only the intact end of a snapshot says for sure how new the file is.
        let newer = copies.iter().filter(|it| {
            it.unix_ms() > damage.last_ms || it.continues() || it.is_duplicate_of(copy)
        });
        let newer = union(newer.map(|it| it.slots.clone()));
        let is_superseded =
            damage.end.is_some() && !copy.is_used() && copy.held().without(&newer).is_empty();
        ensure!(is_superseded, "cannot load {}: {}", copy.path().display(), damage.reason);
    }
    Ok(())
}

/// Returns the transactions across nodes that a file's node had not forgotten.
fn transactions(copy: &Copy) -> Result<Vec<Undecided>> {
    let notes = frame::notes(copy.note.as_ref().map_or(&[], |note| &note.frames))?;
    let notes = notes.into_iter().filter(|&(kind, _)| kind == Kind::Ledger as u8).map(|it| it.1);
    let parts = undecided(notes, |args| Some(lookup(args).ok()?.id));
    parts.with_context(|| format!("{} is damaged", copy.path().display()))
}

pub(super) fn load(copies: Vec<Copy>, loader: &mut Loader) -> Result<()> {
    let rules = newest_rules(
        copies
            .iter()
            .filter(|copy| copy.excerpt.extent != Extent::TooNew)
            .filter_map(|copy| copy.note.as_ref()),
    )?;
    let mut committed = BTreeMap::new();
    for copy in copies.iter().filter(|copy| copy.is_used()) {
        let parts = transactions(copy)?.into_iter().filter(|it| it.is_committed);
        committed.extend(parts.map(|it| (it.id, it.number)));
    }
    let newest = copies.iter().rposition(|it| it.is_used() && it.excerpt.extent == Extent::Whole);
    let mut seen = SlotSet::default();
    for (at, copy) in copies.into_iter().enumerate().filter(|(_, copy)| copy.is_used()) {
        let is_whole = copy.excerpt.extent == Extent::Whole;
        let (mut parts, path) = (transactions(&copy)?, copy.path().to_owned());
        let (unix_ms, mut scratch) = (copy.unix_ms(), read(copy.excerpt.file, loader)?);
        // Another node has applied its part of these.
        parts.retain(|part| committed.contains_key(&part.id));
        parts.sort_by_key(|part| (committed[&part.id], part.id));
        for part in parts {
            scratch.now = part.now.unwrap_or(unix_ms);
            for (db, request) in part.steps {
                scratch.execute(db, crate::resp::Proto::Resp2, request.args());
            }
        }
        if Some(at) < newest {
            // Libraries belong to the whole cluster, so the newest file has them.
            scratch.server.scripts.libraries.flush();
        }
        let (mut own, mut overlaps) = (SlotSet::default(), false);
        scratch.send_some(loader, true, &mut |key| {
            let slot = rules.slot_of(key);
            own.insert(slot..slot + 1);
            overlaps |= is_whole && copy.note.is_none() && seen.has(slot);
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
