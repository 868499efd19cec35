//! The records of one shard that wait for a reader.

use super::record::{self, Edit, Key, Metadata, Record};
use crate::collections::Kind;
use crate::dump::{Frozen, append_shifted};
use crate::stats::clock::{shifted, unix_at};
use crate::store::{Change, DbSet, LazyValue, Outline, ValueRef};
use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// A block ends once it has this many bytes. By so much, the records of one shard can overtake those of another.
const BLOCK_BYTES: usize = 8 << 10;
/// A value that takes more memory is cloned, which shares this memory, and encoded by the reader. So is a cold one.
const ENCODED_BYTES_MAX: usize = 4 << 10;
/// Instead of a longer command, the value is recorded: unlike a command, it is split into parts.
const COMMAND_BYTES_MAX: usize = 32 << 20;
/// A clone counts as at most this many bytes of changes.
const CLONE_BYTES_MAX: usize = 1 << 20;

/// What waits in a queue.
pub(super) enum Item {
    /// Records.
    Block(Vec<u8>),
    /// A record that announces a value, and the value.
    Clone(Vec<u8>, Frozen),
}

impl Item {
    pub(super) fn of(record: &Record<'_>) -> Self {
        let mut block = Vec::new();
        record.append(&mut block);
        Item::Block(block)
    }

    pub(super) fn value_mut(&mut self) -> Option<&mut Frozen> {
        if let Item::Clone(_, value) = self { Some(value) } else { None }
    }
}

/// An item, and its place among those of all shards.
pub(super) struct Ordered {
    pub(super) place: u64,
    pub(super) item: Item,
}

/// Orders the items of all shards by their beginning. So the evictions that have made room for a large value reach a
/// receiver before that value.
#[derive(Default)]
pub(super) struct Sequence(AtomicU64);

impl Sequence {
    /// Returns a place behind all blocks that have begun, and ahead of all others.
    pub(super) fn advance(&self) -> u64 {
        self.0.fetch_add(2, Relaxed) + 1
    }
}

/// Amounts of records, in bytes.
#[derive(Clone, Copy, Default)]
pub(super) struct Sizes<T> {
    pub(super) encoded: T,
    /// The clones take that much memory once the store has changed its own values.
    pub(super) cloned: T,
    /// The changes, without what the walk has found.
    pub(super) changed: T,
}

/// A clone among the items.
struct Cloned {
    at: usize,
    /// The database that it was recorded in, before any swap.
    db: u8,
    size: usize,
}

#[derive(Default)]
pub(super) struct Buffer {
    pub(super) items: Vec<Ordered>,
    /// The block that follows the items, and its place. Small rounds reuse its memory.
    pub(super) block: Vec<u8>,
    place: u64,
    /// By database and name.
    clones: HashMap<(u8, Vec<u8>), Cloned>,
    pub(super) sizes: Sizes<usize>,
    /// The databases with records in any round so far.
    pub(super) used: DbSet,
    /// What is added to deadlines.
    pub(super) shift_ms: i64,
}

fn size_of_value(view: &Outline<'_>) -> usize {
    view.value.string_len().unwrap_or(view.charged)
}

fn encode_value(out: &mut Vec<u8>, key: Key<'_>, view: &Outline<'_>, shift_ms: i64) {
    let metadata = Metadata::of(view, shift_ms);
    match view.value.open(&mut Default::default()) {
        None => Record::Removal(key).append(out),
        Some(ValueRef::Str(string)) => Record::String(key, metadata, &string).append(out),
        Some(value) => {
            Record::Value(key, metadata, size_of_value(view) as u64).append(out);
            record::portion(out, |out| {
                append_shifted(out, value, shift_ms);
                false
            });
        }
    }
}

impl Buffer {
    /// Records a change. `shared` is its record if another reader has encoded that; otherwise it may become so.
    pub(super) fn add(
        &mut self,
        key: Key<'_>,
        change: Change<'_>,
        shared: &mut Vec<u8>,
        sequence: &Sequence,
    ) {
        self.used |= 1 << key.db;
        self.begin_record(sequence);
        let shift_ms = self.shift_ms;
        let bytes = match change {
            Change::Removed => {
                self.supersede(key);
                self.write(Some(shared), |out| Record::Removal(key).append(out))
            }
            Change::Edited { view, now, words, is_replayed }
                if words.iter().map(|word| word.len()).sum::<usize>() <= COMMAND_BYTES_MAX =>
            {
                let edit = || Edit {
                    deadline: view.expires_at.map(|at| shifted(at, shift_ms)),
                    now: match view.value.kind() == Kind::Stream {
                        // A replayed command for a stream runs at a Unix time.
                        true if is_replayed => now,
                        true => unix_at(now),
                        false => shifted(now, shift_ms),
                    },
                    words: words.into(),
                };
                self.write(Some(shared), |out| Record::Edit(key, edit()).append(out))
            }
            Change::Found(view) | Change::Written(view) | Change::Edited { view, .. } => {
                self.supersede(key);
                let shared = (!matches!(change, Change::Found(_))).then_some(shared);
                match size_of_value(view) {
                    ..=ENCODED_BYTES_MAX if !matches!(view.value, LazyValue::Cold(_)) => {
                        self.write(shared, |out| encode_value(out, key, view, shift_ms))
                    }
                    _ => self.add_clone(key, view, sequence.advance()),
                }
            }
        };
        if !matches!(change, Change::Found(_)) {
            self.sizes.changed += bytes;
        }
        self.end_record(sequence);
    }

    /// Records a use of a key, which does not count as a change.
    pub(super) fn add_use(&mut self, key: Key<'_>, frequency: Option<u8>, sequence: &Sequence) {
        self.begin_record(sequence);
        self.write(None, |out| Record::Use { key, frequency }.append(out));
        self.end_record(sequence);
    }

    #[inline(always)]
    fn begin_record(&mut self, sequence: &Sequence) {
        if self.block.is_empty() {
            self.place = sequence.0.load(Relaxed);
        }
    }

    #[inline(always)]
    fn end_record(&mut self, sequence: &Sequence) {
        if self.block.len() >= BLOCK_BYTES {
            self.end_block();
            sequence.advance();
        }
    }

    /// Appends a record to the block, and returns its size.
    fn write(&mut self, shared: Option<&mut Vec<u8>>, encode: impl FnOnce(&mut Vec<u8>)) -> usize {
        let start = self.block.len();
        let shared = shared.filter(|_| self.shift_ms == 0);
        match shared {
            Some(shared) if !shared.is_empty() => self.block.extend_from_slice(shared),
            _ => {
                encode(&mut self.block);
                // To encode a longer record is little more than to copy it.
                if let Some(shared) = shared.filter(|_| self.block.len() - start <= BLOCK_BYTES) {
                    shared.extend_from_slice(&self.block[start..]);
                }
            }
        }
        self.sizes.encoded += self.block.len() - start;
        self.block.len() - start
    }

    /// Returns as how many bytes of changes the clone counts.
    fn add_clone(&mut self, key: Key<'_>, view: &Outline<'_>, place: u64) -> usize {
        self.end_block();
        let (mut head, size) = (Vec::new(), size_of_value(view));
        Record::Value(key, Metadata::of(view, self.shift_ms), size as u64).append(&mut head);
        let overhead = 2 * (head.len() + size_of::<Ordered>());
        self.sizes.encoded += overhead;
        self.sizes.cloned += size;
        self.clones
            .insert((key.db, key.name.to_vec()), Cloned { at: self.items.len(), db: key.db, size });
        self.items.push(Ordered { place, item: Item::Clone(head, Frozen::of(view.value)) });
        overhead + size.min(CLONE_BYTES_MAX)
    }

    /// Makes the block an item.
    pub(super) fn end_block(&mut self) {
        if !self.block.is_empty() {
            let is_reused = self.block.capacity() <= 4 * BLOCK_BYTES;
            let block =
                if is_reused { self.block.clone() } else { std::mem::take(&mut self.block) };
            self.block.clear();
            self.items.push(Ordered { place: self.place, item: Item::Block(block) });
        }
    }

    /// Replaces the clone of a key's old value by a removal, so that clones keep no memory that the store has given up.
    pub(super) fn supersede(&mut self, key: Key<'_>) {
        if !self.clones.is_empty()
            && let Some(Cloned { at, db, size }) = self.clones.remove(&(key.db, key.name.to_vec()))
        {
            self.sizes.cloned -= size;
            self.items[at].item = Item::of(&Record::Removal(Key { db, ..key }));
        }
    }

    /// Keeps the clone of a key's value whatever becomes of the key, since a later record needs that value.
    pub(super) fn keep_clone(&mut self, key: Key<'_>) {
        if !self.clones.is_empty() {
            self.clones.remove(&(key.db, key.name.to_vec()));
        }
    }

    /// Supersedes the clones of all keys of a database, or of all.
    pub(super) fn flush(&mut self, db: Option<u8>) {
        let flushed = self.clones.keys().filter(|(of, _)| db.is_none_or(|db| db == *of));
        for (db, name) in flushed.cloned().collect::<Vec<_>>() {
            self.supersede(Key { db, name: &name });
        }
    }

    pub(super) fn swap(&mut self, a: u8, b: u8) {
        let swapped: Vec<_> = self.clones.extract_if(|(db, _), _| [a, b].contains(db)).collect();
        self.clones.extend(swapped.into_iter().map(|((db, name), it)| ((a + b - db, name), it)));
        let both = 1 << a | 1 << b;
        self.used |= if self.used & both != 0 { both } else { 0 };
    }

    /// Begins the next round, and returns the items of this one.
    pub(super) fn restart(&mut self) -> Vec<Ordered> {
        self.block.clear();
        self.sizes = Sizes::default();
        if !self.items.is_empty() {
            self.clones = HashMap::new();
        }
        std::mem::take(&mut self.items)
    }
}
