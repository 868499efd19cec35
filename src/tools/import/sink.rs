//! Where the keys go that were gathered in a scratch store.

use super::loader::Loader;
use super::skipped::name_key;
use crate::config::file::FILE;
use crate::dump::rdb::Record;
use crate::persistence::Take;
use crate::store::Store;
use anyhow::{Result, bail};

pub(super) trait Sink {
    fn add(&mut self, record: Record) -> Result<()>;

    /// Leaves out a key that Larder cannot hold, or fails.
    fn skip(&mut self, db: u64, key: &[u8], why: &str) -> Result<()>;

    /// Returns whether the last append-only file may end within a command or transaction.
    fn accepts_truncated(&self) -> bool {
        false
    }

    /// Returns the store that gets the keys, if it is in this process.
    fn store(&self) -> Option<&Store> {
        None
    }

    /// Shows how many bytes of the source are read.
    fn show_read(&mut self, done: u64, total: Option<u64>) -> Result<()>;

    /// Shows how many keys are added.
    fn show_added(&mut self, done: u64, total: u64);
}

impl Sink for Loader {
    fn add(&mut self, record: Record) -> Result<()> {
        Loader::add(self, record)
    }

    fn skip(&mut self, db: u64, key: &[u8], why: &str) -> Result<()> {
        self.target.skipped.add_key(db, key, why)
    }

    fn show_read(&mut self, done: u64, total: Option<u64>) -> Result<()> {
        if self.is_report_due() {
            self.progress.show_status(total.map(|total| (done, total.max(done))), "read");
        }
        Ok(())
    }

    fn show_added(&mut self, done: u64, total: u64) {
        self.report(done, Some(total.max(done)));
    }
}

/// A node that is starting. Reading counts as the first half of the work.
pub(super) struct Node<'a> {
    pub(super) store: &'a Store,
    pub(super) take: Take<'a>,
    pub(super) percent: u64,
}

impl Sink for Node<'_> {
    fn add(&mut self, record: Record) -> Result<()> {
        (self.take)(record, self.percent)
    }

    fn skip(&mut self, db: u64, key: &[u8], why: &str) -> Result<()> {
        bail!("{} has what Larder cannot hold: {why}", name_key(db, key))
    }

    fn accepts_truncated(&self) -> bool {
        FILE.get().is_none_or(|file| file.at_start.value("aof-load-truncated") != "no")
    }

    fn store(&self) -> Option<&Store> {
        Some(self.store)
    }

    fn show_read(&mut self, done: u64, total: Option<u64>) -> Result<()> {
        self.percent = done * 50 / total.unwrap_or(0).max(done).max(1);
        // This record changes nothing.
        self.add(Record::Selected(0))
    }

    fn show_added(&mut self, done: u64, total: u64) {
        self.percent = 50 + done * 50 / total.max(done);
    }
}
