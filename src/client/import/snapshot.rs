//! A snapshot of Larder as the source. It is a journal, whose keys are only known at its end, so it is first loaded into
//! a store of the importer.

use super::loader::Loader;
use super::scratch::Scratch;
use crate::snapshot;
use anyhow::Result;
use std::path::Path;

pub(super) fn load(path: &Path, loader: &mut Loader) -> Result<()> {
    let scratch = Scratch::default();
    snapshot::load(&scratch.server, path, &mut |done, total| {
        if loader.is_report_due() {
            loader.progress.show_status(Some((done, total)), "read");
        }
    })?;
    scratch.send(loader, true)
}
