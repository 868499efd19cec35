//! A node's share of an RDB file: its keys as they were at one [`Moment`]. Values are frozen while their shard is
//! locked, and encoded afterwards.

use super::feed::{Key, Sink};
use super::share::{Node, Order, Share, TRY_AGAIN};
use crate::dump::Frozen;
use crate::dump::rdb_writer::{self, Dialect, PART_BYTES, Record};
use crate::journal::{self, Overflow};
use crate::stats::clock::stepped_ms;
use crate::store::{DATABASES_MAX, Former, Moment, Preserver};
use anyhow::{Context, Result, bail};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

/// The size of the keys for one order.
const ORDER_BYTES: usize = 1 << 20;
/// A large value shares its memory with the store, so it counts as at most this many bytes, as in the journal.
const VALUE_BYTES_MAX: usize = 1 << 20;

/// What there is to export, just before the moment.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Census {
    pub(super) keys: u64,
    pub(super) expiring_hashes: u64,
}

/// A key that is not encoded yet.
struct Item {
    db: u8,
    bytes: usize,
    record: Record<Frozen>,
}

impl Item {
    fn of(Former { db, name, view, now }: Former<'_>) -> Self {
        let bytes = size_of::<Item>() + name.len() + view.charged.min(VALUE_BYTES_MAX);
        Item { db, bytes, record: Record::of(name, view, now) }
    }
}

#[derive(Default)]
struct Items {
    items: VecDeque<Item>,
    bytes: usize,
}

impl Items {
    fn push(&mut self, item: Item) {
        self.bytes += item.bytes;
        self.items.push_back(item);
    }

    /// Returns whether they are too few for a part of the file.
    fn are_few(&self) -> bool {
        self.bytes < PART_BYTES
    }
}

/// The former values of keys that have changed ahead of the walk, or why some are missing.
struct Preserved(Mutex<Result<Items, String>>);

impl Preserved {
    /// Takes the oldest ones, for about one part of the file.
    fn take(&self) -> Result<Items> {
        let mut batch = Items::default();
        match &mut *self.0.lock() {
            Ok(all) => {
                while batch.are_few()
                    && let Some(item) = all.items.pop_front()
                {
                    all.bytes -= item.bytes;
                    batch.push(item);
                }
            }
            Err(why) => bail!("{TRY_AGAIN}{why}"),
        }
        Ok(batch)
    }
}

impl Preserver for Preserved {
    fn preserve(&self, key: Former<'_>) -> Duration {
        let (item, mut state) = (Item::of(key), self.0.lock());
        match &mut *state {
            Ok(all) if all.bytes < journal::BYTES_MAX => {
                all.push(item);
                return journal::pause_for(all.bytes, 0);
            }
            Ok(_) => *state = Err(Overflow.to_string()),
            Err(_) => {}
        }
        Duration::ZERO
    }

    fn lose_keys(&self) {
        *self.0.lock() = Err("a database was flushed meanwhile".to_owned());
    }
}

/// The keys of this node.
pub(super) struct OwnKeys<'a> {
    share: Share<'a>,
    dialect: Dialect,
    preserved: Arc<Preserved>,
    moment: Option<Moment>,
}

impl<'a> OwnKeys<'a> {
    pub(super) fn open(share: Share<'a>, dialect: Dialect) -> Box<dyn Node + 'a> {
        let preserved = Arc::new(Preserved(Mutex::new(Ok(Items::default()))));
        Box::new(OwnKeys { share, dialect, preserved, moment: None })
    }

    /// Writes the next keys, first those that wait in memory. Returns whether there may be more.
    fn write(&mut self, sink: &mut dyn Sink) -> Result<bool> {
        let moment = self.moment.as_mut().context("the slots must be locked first")?;
        // Other nodes may have selected another database since the last order.
        let mut writer = Writer { dialect: self.dialect, sink, db: None, buffer: Vec::new() };
        let mut written = 0;
        while written < ORDER_BYTES {
            let mut batch = self.preserved.take()?;
            if batch.items.is_empty() && moment.is_walked() {
                return Ok(false);
            }
            while batch.are_few() && !moment.is_walked() {
                moment.step(|key| {
                    batch.push(Item::of(key));
                    batch.are_few()
                });
                writer.sink.tick()?;
            }
            written += batch.bytes;
            writer.write(batch.items.into())?;
        }
        Ok(true)
    }
}

impl Node for OwnKeys<'_> {
    fn execute(&mut self, order: Order, sink: &mut dyn Sink) -> Result<u16> {
        let Share { server, node, ref slots, .. } = self.share;
        match order {
            Order::Begin => {
                let keyspace = node.store.lock_none(0, server.now_us() / 1000);
                let hashes = (0..DATABASES_MAX as u8).map(|db| keyspace.expiring_hashes(db));
                let census = Census { keys: self.share.keys(), expiring_hashes: hashes.sum() };
                sink.portion(&serde_json::to_vec(&census)?)?;
                Ok(slots.len() as u16)
            }
            Order::Lock => {
                self.moment = None;
                self.moment = Some(self.share.lock(|| {
                    let extent = (slots.clone(), server.now_us() / 1000);
                    Moment::take(node.store.clone(), extent, self.preserved.clone())
                })?);
                Ok(0)
            }
            Order::Release => self.share.release().map(|()| 0),
            Order::Next => self.write(sink).map(u16::from),
        }
    }
}

/// Encodes keys.
struct Writer<'a> {
    dialect: Dialect,
    sink: &'a mut dyn Sink,
    /// The database that the file has selected.
    db: Option<u8>,
    buffer: Vec<u8>,
}

impl Writer<'_> {
    fn write(&mut self, mut items: Vec<Item>) -> Result<()> {
        items.sort_by_key(|item| item.db);
        Frozen::read_ahead(items.iter_mut().map(|item| item.record.value_mut()));
        for Item { db, record, .. } in items {
            let Some(record) = record.open(stepped_ms()).filter(|it| !it.is_vacant()) else {
                continue;
            };
            if self.db.replace(db) != Some(db) {
                self.sink.portion(&rdb_writer::database(db))?;
            }
            let mut written = Ok(());
            let needs_stream_format = record.write(self.dialect, &mut self.buffer, |part| {
                if written.is_ok() {
                    written = self.sink.portion(part);
                }
            });
            written?;
            self.sink.end(&Key {
                db,
                name: &record.key,
                has_ttl: record.expires_at.is_some(),
                needs_module: record.needs_module(),
                needs_stream_format,
                fields_with_ttl: record.fields_with_ttl(),
            })?;
        }
        self.sink.tick()
    }
}
