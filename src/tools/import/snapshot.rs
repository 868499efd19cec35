//! A snapshot of Larder as the source. It is a journal, whose keys are only known at its end, so it is first loaded into
//! a store of the importer.

use super::loader::Loader;
use super::scratch::Scratch;
use crate::persistence::{self, Inspected, Note};
use crate::slot::{Rules, SlotSet};
use crate::store::Policy;
use anyhow::{Error, Result};
use std::path::Path;

pub(super) fn load(path: &Path, loader: &mut Loader) -> Result<()> {
    let file = persistence::inspect(path)?;
    // The file of a member may also have outdated keys of other slots.
    let note = Note::read(&file.summary.note);
    let slots = note.as_ref().map_or_else(SlotSet::all, Note::slots);
    let rules = newest_rules(note.iter())?;
    read(file, loader)?.send_some(loader, true, &mut |key| slots.has(rules.slot_of(key)))
}

/// Returns the last rules of `colocate` that some files of a cluster know. As in a recovery, they decide for all of them.
pub(super) fn newest_rules<'a>(notes: impl Iterator<Item = &'a Note>) -> Result<Rules> {
    let all = notes.map(Note::rules).collect::<Result<Vec<_>, _>>().map_err(Error::msg)?;
    Ok(all.into_iter().max_by_key(|rules| rules.number).unwrap_or_default())
}

/// Loads a file.
pub(super) fn read(file: Inspected, loader: &mut Loader) -> Result<Scratch> {
    let scratch = Scratch::default();
    // With the node's limit, flushed keys are freed and values compressed. Otherwise they could take many times its memory.
    scratch.store.budget.configure(file.summary.maxmemory, Policy::NoEviction);
    scratch.store.compression.configure(true);
    if loader.target.is_changed() {
        loader.target.settle()?;
    }
    persistence::load(&scratch.server.node_with(&scratch.store), file, &mut |done, total| {
        if loader.is_report_due() {
            loader.progress.show_status(Some((done, total)), "read");
            // A failure shows at the next request.
            drop(loader.target.keep_open());
        }
    })?;
    Ok(scratch)
}
