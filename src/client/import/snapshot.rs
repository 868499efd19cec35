//! A snapshot of Larder as the source. It is a journal, whose keys are only known at its end, so it is first loaded into
//! a store of the importer.

use super::loader::Loader;
use super::scratch::Scratch;
use crate::dump::encode;
use crate::dump::rdb::{Key, Record};
use crate::snapshot;
use crate::store::{DATABASES, ScanCursor, Visited, Visitor};
use anyhow::Result;
use std::path::Path;

/// The keys of a bucket.
struct Keys {
    db: u8,
    found: Vec<Key>,
}

impl Visitor for Keys {
    fn visit(&mut self, visited: Visited<'_>) {
        let view = visited.view();
        self.found.push(Key {
            db: self.db.into(),
            name: visited.key.to_vec(),
            expires_at: view.expires_at.unwrap_or(0),
            idle_s: Some(view.idle_s),
            payload: Ok(encode(view.value)),
        });
    }

    fn continues(&mut self, _: usize) -> bool {
        self.found.is_empty()
    }
}

pub(super) fn load(path: &Path, loader: &mut Loader) -> Result<()> {
    let Scratch { store, server, .. } = Scratch::default();
    let summary = snapshot::load(&server, path, &mut |done, total| {
        if loader.is_report_due() {
            loader.progress.show_status(Some((done, total)), "read");
        }
    })?;
    for library in server.scripts.libraries.all().iter() {
        loader.add(Record::Library(library.code.to_vec()))?;
    }
    let (now, mut done) = (server.now_us() / 1000, 0);
    let sizes = store.lock_none(0, now).db_stats();
    for db in (0..DATABASES as u8).filter(|&db| sizes[usize::from(db)].keys > 0) {
        let (mut cursor, mut keys) = (ScanCursor::default(), Keys { db, found: Vec::new() });
        while !cursor.is_end() {
            store.lock_none(db, now).visit(&mut cursor, &mut keys);
            for key in keys.found.drain(..) {
                done += 1;
                loader.report(done, Some(summary.keys.max(done)));
                loader.add(Record::Key(key))?;
            }
        }
    }
    Ok(())
}
