//! One index at one node: keeps its table in step with the store.
//!
//! The store reports changes while it has their shard locked, so a report only marks the key. Whoever updates the table
//! takes the marks, and then reads each key as it is by now. A change after that read leaves a new mark.

use super::DB;
use super::allowance::TIMED_OUT;
use super::backlog::Backlog;
use super::positions::Positions;
use super::record::{Record, outdated_at};
use super::schema::Schema;
use super::source::Source;
use super::table::{Entry, Table};
use crate::collections::Cursor;
use crate::resp::Error;
use crate::slot::SlotSet;
use crate::store::{Change, ChangedKey, DbSet, Feed, Recorder, Store};
use parking_lot::{Mutex, MutexGuard};
use std::collections::HashMap;
use std::sync::Arc;
use std::thread::Thread;
use std::time::{Duration, Instant};

const ONLY_DB: DbSet = 1 << DB;
/// One huge key counts for no more bytes in the backlog, or it would stop the writers of all other keys.
const MARK_BYTES_MAX: usize = 64 << 10;
/// So many holes may wait for new keys. Closing them all at once must not take long.
const HOLES_MAX: usize = 256;
/// For so long at a time is an index built, before other indexes and queries get their turn.
const SLICE: Duration = Duration::from_millis(10);
/// The cold values of so many marks are read at a time.
const READ_AHEAD: usize = 32;

/// Building waits for eviction while memory exceeds the limit by this part of it.
const EXCESS_PART: u64 = 50;

#[derive(Default)]
struct Marks {
    /// With the bytes that each counts for in the backlog.
    keys: HashMap<Arc<[u8]>, usize>,
    /// All keys from before these marks are gone.
    is_flushed: bool,
    /// Other keys have taken their place.
    is_swapped: bool,
}

/// The index as the store knows it.
struct Marker {
    store: Arc<Store>,
    schema: Arc<Schema>,
    marks: Mutex<Marks>,
    backlog: Backlog,
    positions: Arc<Mutex<Positions>>,
    indexer: Thread,
}

impl Marker {
    fn clear(&self, is_swapped: bool) {
        // This comes first. Otherwise the indexer could clear the table in between, and nothing would be charged again.
        self.positions.lock().release_all(&self.store.budget);
        let mut marks = self.marks.lock();
        marks.is_flushed = true;
        marks.is_swapped |= is_swapped;
        self.indexer.unpark();
    }
}

impl Recorder for Marker {
    fn key(&self, key: ChangedKey<'_>, change: Change<'_>, _: &mut Vec<u8>) -> Duration {
        if key.db != DB || !self.schema.covers(key.name) {
            return Duration::ZERO;
        }
        let name = Arc::from(key.name);
        let value_bytes = match change {
            Change::Found(view) | Change::Written(view) | Change::Edited { view, .. }
                if self.schema.key_type.is(view.value.kind()) =>
            {
                view.charged
            }
            Change::Removed => self.positions.lock().release(&name, &self.store.budget),
            // A value of another type may have replaced an indexed one.
            _ => 0,
        };
        let mut marks = self.marks.lock();
        if marks.keys.is_empty() {
            self.indexer.unpark();
        }
        let bytes = (value_bytes + key.name.len() + 64).min(MARK_BYTES_MAX);
        marks.keys.entry(name).or_insert_with(|| {
            self.backlog.add(bytes);
            bytes
        });
        self.backlog.pause()
    }

    /// A marked key is ahead of the walk if the walk has begun again, or if the key has got another slot.
    fn reads_ahead(&self) -> bool {
        true
    }

    fn flush(&self, db: Option<u8>) {
        if db.is_none_or(|db| db == DB) {
            self.clear(false);
        }
    }

    fn swap(&self, a: u8, b: u8) {
        if (a == DB) != (b == DB) {
            self.clear(true);
        }
    }
}

/// The state of an index after its last update.
#[derive(Clone, Copy, Default)]
pub(crate) struct Status {
    pub(crate) keys: u64,
    pub(crate) failures: u64,
    pub(crate) bytes: u64,
    /// The share of the store's keys that building has visited. It is 1 only for a complete index.
    pub(crate) built: f64,
    pub(crate) lacks_memory: bool,
}

/// A key that has to be read again.
struct Mark {
    key: Arc<[u8]>,
    /// What it counts for in the backlog.
    bytes: usize,
}

#[derive(Default)]
struct Writer {
    /// Connected at the first update, since connecting waits for the shards.
    feed: Option<Feed>,
    table: Table,
    /// Marks that have been taken, and are not indexed yet.
    taken: Vec<Mark>,
    /// The keys that building has visited, and those that the store had when it began.
    visited: u64,
    expected: u64,
}

impl Writer {
    fn is_building(&self) -> bool {
        self.feed.as_ref().is_none_or(Feed::is_filling)
    }
}

/// Dropping an index waits for the shards, so workers and the membership must not be its last owner.
pub(crate) struct Index {
    store: Arc<Store>,
    marker: Arc<Marker>,
    writer: Mutex<Writer>,
    status: Mutex<Status>,
}

impl Index {
    /// Creates an empty index, which wakes the thread `indexer` when it has work.
    pub(super) fn new(store: Arc<Store>, schema: Arc<Schema>, indexer: Thread) -> Self {
        let writer = Writer::default();
        let (marks, positions) = (Mutex::default(), writer.table.positions.clone());
        let backlog = Backlog::default();
        let marker =
            Arc::new(Marker { store: store.clone(), schema, marks, backlog, positions, indexer });
        Index { store, marker, writer: Mutex::new(writer), status: Mutex::default() }
    }

    /// Stops charging for the index, which is no longer defined.
    pub(super) fn release(&self) {
        self.marker.positions.lock().release_all(&self.store.budget);
    }

    /// Moves some entries to new allocations. Returns whether there is more to do.
    pub(crate) fn defragment(&self, cursor: &mut Cursor) -> bool {
        let mut writer = self.writer.lock();
        let has_more = cursor.step(&mut writer.table);
        MutexGuard::unlock_fair(writer);
        has_more
    }

    pub(super) fn schema(&self) -> &Schema {
        &self.marker.schema
    }

    pub(super) fn status(&self) -> Status {
        *self.status.lock()
    }

    /// Passes a copy of a key's value and the time at which the key expires. No shard is locked meanwhile.
    pub(super) fn read<T>(
        &self,
        key: &[u8],
        now: u64,
        read: impl FnOnce(Source<'_>, u64) -> T,
    ) -> Option<T> {
        let stored = self.store.copy_if(DB, key, now, |kind| self.schema().key_type.is(kind))?;
        let mut opened = Default::default();
        let source = Source::of(stored.open(&mut opened)?, now)?;
        Some(read(source, stored.expires_at().unwrap_or(u64::MAX)))
    }

    /// Works for a short time. Returns whether there is more to do at once.
    pub(super) fn work(&self, now: u64) -> bool {
        let (mut writer, end) = (self.writer.lock(), Instant::now() + SLICE);
        if writer.taken.is_empty() {
            self.take_marks(&mut writer, now);
        }
        let is_reviewing = self.marker.positions.lock().review(&self.store.budget);
        let is_done = self.update(&mut writer, now, end);
        let has_more = is_reviewing || !is_done || writer.is_building() && !self.lacks_memory();
        MutexGuard::unlock_fair(writer);
        has_more || !self.marker.marks.lock().keys.is_empty()
    }

    /// Indexes all changes so far, and passes the table, which is locked meanwhile. The status tells whether the index
    /// is still being built.
    pub(super) fn with_table<T>(
        &self,
        now: u64,
        deadline: Instant,
        read: impl FnOnce(&Table, Status) -> T,
    ) -> Result<T, Error> {
        let mut writer = self.writer.try_lock_until(deadline).ok_or(TIMED_OUT)?;
        self.take_marks(&mut writer, now);
        if !self.update(&mut writer, now, deadline) {
            self.marker.indexer.unpark();
            return Err(TIMED_OUT);
        }
        let result = read(&writer.table, self.status());
        MutexGuard::unlock_fair(writer);
        Ok(result)
    }

    fn lacks_memory(&self) -> bool {
        // Only writes evict keys to restore the reserve of compression, so building must not wait for that.
        let budget = &self.store.budget;
        budget.overrun() > budget.limit() / EXCESS_PART
            // Further entries of exempt keys would displace the whole cache.
            || budget.exceeds_ceiling(0) && self.marker.positions.lock().has_exempt_keys()
    }

    fn take_marks(&self, writer: &mut Writer, now: u64) {
        let is_new = writer.feed.is_none();
        let connect = || Feed::new(self.store.clone(), SlotSet::all(), self.marker.clone());
        let feed = writer.feed.get_or_insert_with(connect);
        feed.settle(now);
        let marks = std::mem::take(&mut *self.marker.marks.lock());
        if marks.is_flushed {
            writer.table.clear();
        }
        if is_new || marks.is_swapped {
            feed.refill(ONLY_DB);
            writer.visited = 0;
            writer.expected = self.store.lock_none(DB, now).databases()[usize::from(DB)].keys;
        }
        let keys = marks.keys.into_iter().chain(writer.table.outdated(now).map(|key| (key, 0)));
        writer.taken.extend(keys.map(|(key, bytes)| Mark { key, bytes }));
    }

    /// Indexes the taken marks, and builds for a slice. Returns false if marks are left at the deadline.
    fn update(&self, writer: &mut Writer, now: u64, deadline: Instant) -> bool {
        let slice_end = Instant::now() + SLICE;
        let (mut reads, mut reads_reach) = (Vec::new(), 0);
        while let Some(began) = Some(Instant::now()).filter(|it| *it < deadline) {
            if self.store.tier.is_in_use() && reads_reach == 0 {
                let (next, mut keyspace) =
                    (writer.taken.iter().rev().take(READ_AHEAD), self.store.lock_none(DB, now));
                reads_reach = next.len();
                reads.splice(
                    ..,
                    next.filter_map(|mark| keyspace.read_ahead(DB, &mark.key)).collect::<Vec<_>>(),
                );
            }
            reads_reach = reads_reach.saturating_sub(1);
            if let Some(Mark { key, bytes }) = writer.taken.pop() {
                self.index(&mut writer.table, key, now);
                self.charge(writer);
                self.marker.backlog.finish(bytes, began.elapsed());
            } else if let Some(feed) = writer.feed.as_mut().filter(|it| it.is_filling())
                && began < slice_end
                && !self.lacks_memory()
            {
                writer.visited += feed.step(now).0;
                self.take_marks(writer, now);
            } else {
                writer.taken = Vec::new();
                break;
            }
        }
        writer.table.close_holes(self.schema());
        self.charge(writer);
        let share = (writer.visited as f64 / writer.expected.max(1) as f64).min(0.99);
        *self.status.lock() = Status {
            keys: (writer.table.len() - writer.table.failures) as u64,
            failures: writer.table.failures as u64,
            bytes: writer.table.bytes() as u64,
            built: if writer.is_building() { share } else { 1.0 },
            lacks_memory: writer.is_building() && self.lacks_memory(),
        };
        writer.taken.is_empty()
    }

    fn index(&self, table: &mut Table, key: Arc<[u8]>, now: u64) {
        let schema = self.schema();
        let entry = self.read(&key, now, |source, expires_at| Entry {
            key: key.clone(),
            expires_at,
            outdated_at: outdated_at(schema, source).unwrap_or(u64::MAX),
            record: Record::read(schema, source, true),
        });
        match entry {
            Some(entry) => table.insert(schema, entry),
            None => table.remove(schema, &key),
        }
        if table.holes() > HOLES_MAX {
            table.close_holes(schema);
        }
    }

    fn charge(&self, writer: &Writer) {
        self.marker.positions.lock().charge(writer.table.bytes(), &self.store.budget);
    }
}

impl Drop for Index {
    fn drop(&mut self) {
        self.release();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::extensions::json::Document;
    use crate::store::{AnyObject, Policy};

    #[test]
    fn a_key_ahead_of_the_walk_leaves_the_index() {
        let store = Arc::new(Store::new(0, Policy::NoEviction));
        let schema =
            Schema::parse(&["ON", "JSON", "SCHEMA", "$.g", "TAG"].map(str::to_owned)).unwrap();
        let index = Index::new(store.clone(), Arc::new(schema), std::thread::current());
        while index.work(1) {}
        store.lock_all(DB, 1).swap(0, 1);
        let document = AnyObject::Extension(Box::new(Document::new(b"{}")));
        store.lock_all(DB, 1).put_any(b"key", document, 0).unwrap();
        // Without memory, the walk waits.
        store.budget.configure(1, Policy::NoEviction);
        while index.work(1) {}
        assert_eq!((index.status().keys, index.status().built), (1, 0.0));
        store.budget.configure(0, Policy::NoEviction);
        store.lock_all(DB, 1).remove(b"key");
        while index.work(1) {}
        assert_eq!((index.status().keys, index.status().bytes, index.status().built), (0, 0, 1.0));
    }
}
