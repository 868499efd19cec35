//! The records of an index, in blocks of 64 that queries scan.
//!
//! A query shares the blocks as they are at its start, and a change copies a block that is shared. The blocks have no
//! holes then, so memory follows the number of keys: a new entry takes the place of a removed one, or else the last
//! entry does.

use super::positions::{POSITION_BYTES, Position, Positions};
use super::postings::Postings;
use super::record::{Indexed, Record};
use super::schema::Schema;
use super::vector::{Centering, Code, QueryVector, Scaling};
use crate::collections::{Cursor, Relocate};
use crate::store::allocated;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub(super) const BLOCK_LEN: usize = 64;
/// The reference counts of an `Arc`.
const COUNTS_BYTES: usize = 16;
/// An entry's share of a block without vectors.
const ROW_BYTES: usize = size_of::<usize>() + size_of::<Block>() / BLOCK_LEN;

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
    codes: Vec<(usize, Code<i8>)>,
}

#[derive(Clone, Default)]
pub(super) struct Block {
    pub(super) entries: Vec<Arc<Entry>>,
    columns: Vec<Column>,
}

impl Block {
    /// Returns the mask of all entries. No block of a table is empty.
    pub(super) fn all(&self) -> u64 {
        u64::MAX >> (BLOCK_LEN - self.entries.len())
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

    /// Returns what an entry takes of this block.
    fn bytes_of_row(&self, row: usize) -> usize {
        let columns = self.columns.iter().filter(|it| it.present >> row & 1 == 1);
        ROW_BYTES + columns.map(|it| it.dimensions + size_of::<Scaling>()).sum::<usize>()
    }

    fn bytes(&self) -> usize {
        let of_column =
            |it: &Column| allocated(it.codes.len()) + allocated(size_of_val(&*it.scalings));
        allocated(COUNTS_BYTES + size_of::<Block>())
            + BLOCK_LEN * size_of::<usize>()
            + self.columns.iter().map(of_column).sum::<usize>()
    }

    /// Replaces the entry of a row, or adds one after the last.
    fn put(&mut self, row: usize, Loose { entry, codes }: Loose) {
        let bit = 1 << row;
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

    /// Removes the last entry. The codes of its vectors stay, outside of [`Block::all`].
    fn pop(&mut self) -> Option<Loose> {
        let (entry, row) = (self.entries.pop()?, self.entries.len());
        let code = |it: &Column| Code {
            elements: it.codes[it.span(row)].to_vec(),
            scaling: it.scalings[row],
        };
        let codes = self
            .columns
            .iter()
            .filter(|it| it.present >> row & 1 == 1)
            .map(|it| (it.field, code(it)));
        Some(Loose { entry, codes: codes.collect() })
    }
}

/// Some entries of a block, as they were when a query began.
pub(super) struct Candidates {
    pub(super) block: Arc<Block>,
    pub(super) mask: u64,
}

#[derive(Default)]
pub(super) struct Table {
    blocks: Vec<Arc<Block>>,
    pub(super) positions: Arc<Mutex<Positions>>,
    pub(super) postings: Postings,
    /// By vector field.
    pub(super) centerings: BTreeMap<usize, Centering>,
    len: usize,
    /// The positions of removed entries that are still in their blocks, and what they take there.
    holes: Vec<usize>,
    hole_bytes: usize,
    /// The keys with an [`Entry::outdated_at`], by that time.
    by_outdating: BTreeSet<(u64, Arc<[u8]>)>,
    /// The memory of entries and blocks.
    bytes: usize,
    /// The number of entries without a record.
    pub(super) failures: usize,
    /// The sum of [`Record::length`].
    pub(super) length: f64,
}

impl Table {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn bytes(&self) -> usize {
        // The set has elements of 24 bytes, and spare room.
        let of_keys = self.len * POSITION_BYTES + self.by_outdating.len() * 40;
        self.bytes - self.hole_bytes + self.postings.bytes() + of_keys
    }

    pub(super) fn clear(&mut self) {
        let keys = self.positions.lock().clear();
        drop(keys);
        *self = Table { positions: self.positions.clone(), ..Table::default() };
    }

    pub(super) fn outdated(&self, now: u64) -> impl Iterator<Item = Arc<[u8]>> {
        self.by_outdating.iter().take_while(move |(at, _)| *at <= now).map(|(_, key)| key.clone())
    }

    /// Returns the entries at some ascending positions, or else all. The table must have no holes.
    pub(super) fn candidates(&self, positions: Option<&[u32]>) -> Vec<Candidates> {
        let Some(positions) = positions else {
            let all = |block: &Arc<Block>| Candidates { block: block.clone(), mask: block.all() };
            return self.blocks.iter().map(all).collect();
        };
        let block_of = |position: &u32| *position as usize / BLOCK_LEN;
        let of_block = |positions: &[u32]| Candidates {
            block: self.blocks[block_of(&positions[0])].clone(),
            mask: positions.iter().fold(0, |mask, &it| mask | 1 << (it as usize % BLOCK_LEN)),
        };
        positions.chunk_by(|a, b| block_of(a) == block_of(b)).map(of_block).collect()
    }

    /// Adds a key, or replaces its entry.
    pub(super) fn insert(&mut self, schema: &Schema, mut entry: Entry) {
        let replaced = self.forget(&entry.key);
        let position = replaced.or_else(|| self.take_hole()).unwrap_or(self.len);
        let mut codes = Vec::new();
        for (field, content) in entry.record.iter_mut().flat_map(|it| &mut it.fields).enumerate() {
            if let Some(vector) = content.vector() {
                codes.push((field, self.centerings.entry(field).or_default().code(vector)));
                *content = Indexed::Vector(Box::default());
            }
        }
        let old = replaced.map(|_| self.entry(position).clone());
        let old = old.as_ref().and_then(|it| it.record.as_ref().ok());
        let new = entry.record.as_ref().ok();
        let posting_bytes = self.postings.replace(schema, old, new, position);
        self.length += new.map_or(0.0, |it| it.length);
        self.bytes += entry.bytes();
        self.failures += usize::from(entry.record.is_err());
        if entry.outdated_at != u64::MAX {
            self.by_outdating.insert((entry.outdated_at, entry.key.clone()));
        }
        self.len += 1;
        let entry = Arc::new(entry);
        self.put(position, Loose { entry: entry.clone(), codes });
        let bytes = entry.bytes() + POSITION_BYTES + self.bytes_of_row(position) + posting_bytes;
        self.positions
            .lock()
            .insert(&entry.key, Position::new(position, bytes, entry.expires_at == u64::MAX));
    }

    /// Removes a key, and leaves a hole. Moving an entry would change all of its postings, and mostly a new key follows.
    pub(super) fn remove(&mut self, schema: &Schema, key: &Arc<[u8]>) {
        let Some(position) = self.forget(key) else { return };
        let entry = self.entry(position).clone();
        self.postings.replace(schema, entry.record.as_ref().ok(), None, position);
        self.hole_bytes += self.bytes_of_row(position);
        self.holes.push(position);
    }

    pub(super) fn holes(&self) -> usize {
        self.holes.len()
    }

    /// Moves the last entries into all holes.
    pub(super) fn close_holes(&mut self, schema: &Schema) {
        self.holes.sort_unstable();
        while let Some(hole) = self.take_hole() {
            let Some(last) = self.pop() else { break };
            let end = self.len + self.holes.len();
            if hole < end {
                let record = last.entry.record.as_ref().ok();
                self.postings.replace(schema, record, None, end);
                self.postings.replace(schema, None, record, hole);
                self.positions.lock().set_position(&last.entry.key, hole);
                self.put(hole, last);
            }
        }
        if self.len == 0 {
            // Rounding errors of the sum end here, and later vectors may lie elsewhere.
            (self.length, self.centerings) = (0.0, BTreeMap::new());
        }
    }

    fn take_hole(&mut self) -> Option<usize> {
        let position = self.holes.pop()?;
        self.hole_bytes -= self.bytes_of_row(position);
        Some(position)
    }

    fn entry(&self, position: usize) -> &Arc<Entry> {
        &self.blocks[position / BLOCK_LEN].entries[position % BLOCK_LEN]
    }

    fn bytes_of_row(&self, position: usize) -> usize {
        self.blocks[position / BLOCK_LEN].bytes_of_row(position % BLOCK_LEN)
    }

    /// Removes a key from all but its block and the postings, and returns its position.
    fn forget(&mut self, key: &Arc<[u8]>) -> Option<usize> {
        let position = self.positions.lock().remove(key)?.at as usize;
        let entry = self.entry(position).clone();
        self.len -= 1;
        self.bytes -= entry.bytes();
        self.failures -= usize::from(entry.record.is_err());
        self.length -= entry.record.as_ref().map_or(0.0, |it| it.length);
        self.by_outdating.remove(&(entry.outdated_at, entry.key.clone()));
        Some(position)
    }

    fn pop(&mut self) -> Option<Loose> {
        let last = Arc::make_mut(self.blocks.last_mut()?).pop();
        if let Some(empty) = self.blocks.pop_if(|block| block.entries.is_empty()) {
            self.bytes -= empty.bytes();
        }
        last
    }

    fn put(&mut self, position: usize, loose: Loose) {
        match self.blocks.get(position / BLOCK_LEN) {
            Some(block) => self.bytes -= block.bytes(),
            None => self.blocks.push(Arc::default()),
        }
        let block = Arc::make_mut(&mut self.blocks[position / BLOCK_LEN]);
        block.put(position % BLOCK_LEN, loose);
        self.bytes += block.bytes();
    }
}

impl Relocate for Table {
    fn relocate(&mut self, cursor: &mut Cursor) {
        let blocks = &mut self.blocks;
        cursor.each(blocks.len() + self.postings.allocations(), &mut |cursor, at| {
            if at >= blocks.len() {
                return self.postings.relocate_next(cursor);
            }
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
