//! The records of an index, in blocks of 64 that queries scan.
//!
//! The blocks have no holes: the last entry takes the place of one that is removed, so memory follows the number of
//! keys. A query shares the blocks as they are at its start, and a change copies a block that is shared.
//!
//! Each entry has a signature: a small Bloom filter of its tags, and of the beginnings of its words. A block stores the
//! signatures bit-sliced, as one `u64` for each bit, so three reads tell which of its 64 entries may have a term.

use super::positions::{POSITION_BYTES, Position, Positions};
use super::record::{Indexed, Record};
use super::schema::{FieldKind, Schema};
use super::text::{self, Beginning};
use super::vector::{Code, QueryVector, Scaling};
use crate::collections::{Cursor, Relocate};
use crate::store::allocated;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use twox_hash::XxHash3_64;

pub(super) const BLOCK_LEN: usize = 64;
/// Tags have bits of their own, as a long text sets all bits of the words.
const TAG_BITS: usize = 128;
const WORD_BITS: usize = 368;
/// Words are known by so many first bytes, so that prefixes and stems can use the signature too.
const WORD_START_BYTES: usize = 4;
/// The reference counts of an `Arc`.
const COUNTS_BYTES: usize = 16;
/// An entry's share of a block without vectors.
const ROW_BYTES: usize = size_of::<usize>() + size_of::<Block>() / BLOCK_LEN;

/// The bits of a signature that a term sets.
#[derive(Clone, Copy)]
pub(crate) struct Bits([u16; 3]);

impl Bits {
    /// Returns `None` if too little of the term is known.
    pub(super) fn of(
        schema: &Schema,
        field: usize,
        Beginning { text, is_whole }: Beginning<'_>,
    ) -> Option<Self> {
        let whole = is_whole.then_some(text);
        let (known, range) = match schema.fields[field].kind {
            FieldKind::Tag { .. } => (whole?, 0..TAG_BITS),
            _ => (text.get(..WORD_START_BYTES).or(whole)?, TAG_BITS..TAG_BITS + WORD_BITS),
        };
        let hash = XxHash3_64::oneshot_with_seed(field as u64, known);
        Some(Bits(
            [0, 20, 40].map(|shift| (range.start + (hash >> shift) as usize % range.len()) as u16),
        ))
    }
}

/// Returns the positions of the bits that are set.
pub(super) fn ones(mut mask: u64) -> impl Iterator<Item = usize> {
    std::iter::from_fn(move || {
        let position = (mask != 0).then(|| mask.trailing_zeros() as usize)?;
        mask &= mask - 1;
        Some(position)
    })
}

/// A key of the index. Times are `u64::MAX` for never.
pub(super) struct Entry {
    pub(super) key: Arc<[u8]>,
    pub(super) expires_at: u64,
    /// When the key must be read again, because a field of its hash expires.
    pub(super) outdated_at: u64,
    /// The record, or why the key cannot be indexed.
    pub(super) record: Result<Record, String>,
}

impl Entry {
    fn bytes(&self) -> usize {
        allocated(COUNTS_BYTES + size_of::<Entry>())
            + allocated(COUNTS_BYTES + self.key.len())
            + self.record.as_ref().map_or_else(|why| allocated(why.len()), Record::heap_bytes)
    }
}

/// The codes of one vector field in a block.
#[derive(Clone)]
struct Column {
    field: usize,
    dimensions: usize,
    /// The entries that have a vector.
    present: u64,
    codes: Vec<i8>,
    scalings: Vec<Scaling>,
}

impl Column {
    fn span(&self, row: usize) -> std::ops::Range<usize> {
        row * self.dimensions..(row + 1) * self.dimensions
    }
}

/// An entry outside of a block, with the codes of its vectors by field.
struct Loose {
    entry: Arc<Entry>,
    signature: Vec<u16>,
    codes: Vec<(usize, Code<i8>)>,
}

#[derive(Clone)]
pub(super) struct Block {
    pub(super) entries: Vec<Arc<Entry>>,
    columns: Vec<Column>,
    slices: [u64; TAG_BITS + WORD_BITS],
}

impl Block {
    /// Returns the mask of all entries. No block of a table is empty.
    pub(super) fn all(&self) -> u64 {
        u64::MAX >> (BLOCK_LEN - self.entries.len())
    }

    pub(super) fn may_have(&self, bits: Bits) -> u64 {
        bits.0.iter().fold(u64::MAX, |mask, &bit| mask & self.slices[usize::from(bit)])
    }

    /// Passes the row, and the lower bound of the distance, of each entry in a mask that has a vector.
    pub(super) fn bound(
        &self,
        field: usize,
        query: &QueryVector,
        mask: u64,
        mut take: impl FnMut(usize, f64),
    ) {
        let Some(column) = self.columns.iter().find(|it| it.field == field) else { return };
        for row in ones(mask & column.present) {
            take(row, query.lower_bound(&column.codes[column.span(row)], column.scalings[row]));
        }
    }

    fn bytes(&self) -> usize {
        let of_column =
            |it: &Column| allocated(it.codes.len()) + allocated(size_of_val(&*it.scalings));
        allocated(COUNTS_BYTES + size_of::<Block>())
            + BLOCK_LEN * size_of::<usize>()
            + self.columns.iter().map(of_column).sum::<usize>()
    }

    /// Replaces the entry of a row, or adds one after the last.
    fn put(&mut self, row: usize, Loose { entry, signature, codes }: Loose) {
        let bit = 1 << row;
        self.slices.iter_mut().for_each(|slice| *slice &= !bit);
        signature.into_iter().for_each(|it| self.slices[usize::from(it)] |= bit);
        self.columns.iter_mut().for_each(|column| column.present &= !bit);
        for (field, Code { elements, scaling }) in codes {
            let position =
                self.columns.iter().position(|it| it.field == field).unwrap_or_else(|| {
                    let (codes, scalings) =
                        (vec![0; BLOCK_LEN * elements.len()], vec![Scaling::default(); BLOCK_LEN]);
                    self.columns.push(Column {
                        field,
                        dimensions: elements.len(),
                        present: 0,
                        codes,
                        scalings,
                    });
                    self.columns.len() - 1
                });
            let column = &mut self.columns[position];
            let span = column.span(row);
            column.codes[span].copy_from_slice(&elements);
            column.scalings[row] = scaling;
            column.present |= bit;
        }
        self.columns.retain(|column| column.present != 0);
        match self.entries.get_mut(row) {
            Some(old) => *old = entry,
            None => self.entries.push(entry),
        }
    }

    /// Removes the last entry. Its bits stay, outside of [`Block::all`].
    fn pop(&mut self) -> Option<Loose> {
        let (entry, row) = (self.entries.pop()?, self.entries.len());
        let signature =
            (0..).zip(&self.slices).filter(|(_, slice)| *slice >> row & 1 == 1).map(|(bit, _)| bit);
        let code = |it: &Column| Code {
            elements: it.codes[it.span(row)].to_vec(),
            scaling: it.scalings[row],
        };
        let codes = self
            .columns
            .iter()
            .filter(|it| it.present >> row & 1 == 1)
            .map(|it| (it.field, code(it)));
        Some(Loose { entry, signature: signature.collect(), codes: codes.collect() })
    }
}

/// The blocks of a table at one moment.
pub(super) type Blocks = Arc<Vec<Arc<Block>>>;

#[derive(Default)]
pub(super) struct Table {
    pub(super) blocks: Blocks,
    pub(super) positions: Arc<Mutex<Positions>>,
    len: usize,
    /// The keys with an [`Entry::outdated_at`], by that time.
    by_outdating: BTreeSet<(u64, Arc<[u8]>)>,
    /// The memory of entries and blocks.
    bytes: usize,
    /// The number of entries without a record.
    pub(super) failures: usize,
}

impl Table {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn bytes(&self) -> usize {
        // The set has elements of 24 bytes, and spare room.
        self.bytes + self.len * POSITION_BYTES + self.by_outdating.len() * 40
    }

    pub(super) fn clear(&mut self) {
        let keys = self.positions.lock().clear();
        drop(keys);
        *self = Table { positions: self.positions.clone(), ..Table::default() };
    }

    pub(super) fn outdated(&self, now: u64) -> impl Iterator<Item = Arc<[u8]>> {
        self.by_outdating.iter().take_while(move |(at, _)| *at <= now).map(|(_, key)| key.clone())
    }

    /// Adds a key, or replaces its entry.
    pub(super) fn insert(&mut self, schema: &Schema, mut entry: Entry) {
        let position = self.forget(&entry.key).unwrap_or(self.len());
        let (mut signature, mut codes) = (Vec::new(), Vec::new());
        for (field, content) in entry.record.iter_mut().flat_map(|it| &mut it.fields).enumerate() {
            let terms = text::split(content.terms()).map(|text| Beginning { text, is_whole: true });
            signature
                .extend(terms.filter_map(|it| Bits::of(schema, field, it)).flat_map(|it| it.0));
            if let Some(vector) = content.vector() {
                codes.push((field, Code::of(vector)));
                *content = Indexed::Vector(Box::default());
            }
        }
        self.bytes += entry.bytes();
        self.failures += usize::from(entry.record.is_err());
        if entry.outdated_at != u64::MAX {
            self.by_outdating.insert((entry.outdated_at, entry.key.clone()));
        }
        let of_code = |code: &Code<i8>| code.elements.len() + size_of::<Scaling>();
        let code_bytes: usize = codes.iter().map(|(_, code)| of_code(code)).sum();
        let bytes = entry.bytes() + POSITION_BYTES + ROW_BYTES + code_bytes;
        self.positions.lock().insert(&entry.key, Position::new(position, bytes));
        self.len += 1;
        self.put(position, Loose { entry: Arc::new(entry), signature, codes });
    }

    pub(super) fn remove(&mut self, key: &Arc<[u8]>) {
        let Some(position) = self.forget(key) else { return };
        let blocks = Arc::make_mut(&mut self.blocks);
        let last = blocks.last_mut().and_then(|block| Arc::make_mut(block).pop());
        if let Some(empty) = blocks.pop_if(|block| block.entries.is_empty()) {
            self.bytes -= empty.bytes();
        }
        if let Some(last) = last.filter(|_| position < self.len()) {
            self.positions.lock().set_position(&last.entry.key, position);
            self.put(position, last);
        }
    }

    /// Removes a key from all but its block, and returns its position.
    fn forget(&mut self, key: &Arc<[u8]>) -> Option<usize> {
        let position = self.positions.lock().remove(key)?.at as usize;
        self.len -= 1;
        let entry = &self.blocks[position / BLOCK_LEN].entries[position % BLOCK_LEN];
        self.bytes -= entry.bytes();
        self.failures -= usize::from(entry.record.is_err());
        self.by_outdating.remove(&(entry.outdated_at, entry.key.clone()));
        Some(position)
    }

    fn put(&mut self, position: usize, loose: Loose) {
        let blocks = Arc::make_mut(&mut self.blocks);
        match blocks.get(position / BLOCK_LEN) {
            Some(block) => self.bytes -= block.bytes(),
            None => blocks.push(Arc::new(Block {
                entries: Vec::new(),
                columns: Vec::new(),
                slices: [0; _],
            })),
        }
        let block = Arc::make_mut(&mut blocks[position / BLOCK_LEN]);
        block.put(position % BLOCK_LEN, loose);
        self.bytes += block.bytes();
    }
}

impl Relocate for Table {
    fn relocate(&mut self, cursor: &mut Cursor) {
        let blocks = Arc::make_mut(&mut self.blocks);
        cursor.each(blocks.len(), &mut |cursor, at| {
            let mut block = Block::clone(&blocks[at]);
            for entry in &mut block.entries {
                let (key, record) = (Arc::<[u8]>::from(&*entry.key), entry.record.clone());
                if let Some(old) = self.by_outdating.take(&(entry.outdated_at, key.clone())) {
                    self.by_outdating.insert((old.0, key.clone()));
                }
                let mut positions = self.positions.lock();
                if let Some(position) = positions.remove(&key) {
                    positions.insert(&key, position);
                }
                drop(positions);
                *entry = Arc::new(Entry { key, record, ..**entry });
                cursor.spend(4 * entry.bytes());
            }
            blocks[at] = Arc::new(block);
        });
    }
}
