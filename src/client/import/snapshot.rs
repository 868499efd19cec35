//! A snapshot of Larder as the source. It is a journal, whose keys are only known at its end, so it is first loaded into
//! a store of the importer.

use super::loader::Loader;
use super::scratch::Scratch;
use crate::slot::{Prefixes, Rules, SlotSet, slot_of};
use crate::snapshot::{self, Inspected, Note};
use anyhow::{Error, Result};
use std::path::Path;

pub(super) fn load(path: &Path, loader: &mut Loader) -> Result<()> {
    let file = snapshot::inspect(path)?;
    // The file of a member may also have outdated keys of other slots.
    let slots = Note::read(&file.summary.note).map_or_else(SlotSet::all, |note| note.slots());
    read(file, loader)?.send_some(loader, true, &mut |key| slots.has(slot_of(key)))
}

/// Loads a file. Afterwards, keys have the slots that they had in its cluster.
pub(super) fn read(file: Inspected, loader: &mut Loader) -> Result<Scratch> {
    if let Some(note) = Note::read(&file.summary.note) {
        Rules::install(Prefixes::parse(note.rules()).map_err(Error::msg)?, None);
    }
    let scratch = Scratch::default();
    if loader.target.is_changed() {
        loader.target.settle()?;
    }
    snapshot::load(&scratch.server, file, &mut |done, total| {
        if loader.is_report_due() {
            loader.progress.show_status(Some((done, total)), "read");
            // A failure shows at the next request.
            drop(loader.target.keep_open());
        }
    })?;
    Ok(scratch)
}
