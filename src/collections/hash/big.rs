//! Large hashes.

use super::deadlines::Deadlines;
use super::entry::{self, Entry, earliest, first, name};
use crate::collections::buckets::{Buckets, Location, Records, Seed};
use crate::collections::pack::allocated;
use crate::collections::relocate::{Cursor, Relocate};
use crate::short;

/// A large hash.
#[derive(Clone)]
pub(crate) struct BigHash {
    pub(super) fields: Buckets<Fields>,
    pub(super) flags: u8,
}

/// The records of the table: fields as in a packed hash.
#[derive(Clone)]
pub(super) struct Fields {
    seed: Seed,
    /// `None` until a field with an expiry time is written.
    deadlines: Option<Deadlines>,
}

impl BigHash {
    /// Returns the number of bytes allocated on the heap.
    pub(crate) fn heap_bytes(&self) -> usize {
        let deadlines = self.fields.records().deadlines.as_ref().map_or(0, Deadlines::heap_bytes);
        allocated(size_of::<Self>()) + self.fields.heap_bytes() + deadlines
    }

    /// Frees a part of the hash, in 0.1 ms at most. Returns whether there is more. The hash is unusable afterwards.
    pub(crate) fn free_slice(&mut self) -> bool {
        let deadlines = &mut self.fields.records_mut().deadlines;
        deadlines.as_mut().is_some_and(Deadlines::free_slice) || self.fields.free_slice()
    }

    /// Returns a hash with the fields of a packed one.
    pub(super) fn new(packed: &[u8], flags: u8) -> Self {
        let fields = Fields { seed: Seed::of_process(), deadlines: None };
        let mut big = BigHash { fields: Buckets::new(fields), flags };
        entry::iter(packed).for_each(|entry| {
            big.write(entry);
        });
        big
    }

    /// Returns a field.
    #[inline]
    pub(super) fn get(&self, field: &[u8]) -> Option<Entry<'_>> {
        self.entry(self.find(field)?)
    }

    /// Returns the fields, including expired ones.
    pub(super) fn iter(&self) -> impl Iterator<Item = Entry<'_>> + Clone {
        self.fields.iter().flat_map(entry::iter)
    }

    /// Returns a random field, including expired ones: each is as likely as any other.
    pub(super) fn random(&self) -> Option<Entry<'_>> {
        self.entry(self.fields.random()?)
    }

    /// Returns the earliest time at which a field expires.
    pub(super) fn next_expiry(&self) -> Option<u64> {
        let deadlines = self.fields.records().deadlines.as_ref()?;
        deadlines.first().map(|(time, _)| time)
    }

    /// Writes a field. Returns the expiry time of the field that it replaces, if any.
    pub(super) fn write(&mut self, entry: Entry<'_>) -> Option<Option<u64>> {
        if entry.expires_at.is_some() {
            self.fields.records_mut().deadlines.get_or_insert_with(Deadlines::new);
        }
        let hash = self.fields.records().seed.hash(entry.field);
        let location = self.find_hashed(hash, entry.field);
        let replaced = location.map(|location| self.expires_at(location));
        match location {
            Some(location) => self.fields.replace(location, entry.size(), |out| entry.write(out)),
            None => self.fields.insert(hash, entry.size(), |out| entry.write(out)),
        }
        self.forget_deadlines();
        replaced
    }

    /// Removes a field. Returns its expiry time, if it existed.
    pub(super) fn remove(&mut self, field: &[u8]) -> Option<Option<u64>> {
        let location = self.find(field)?;
        let expires_at = self.expires_at(location);
        self.fields.remove(location);
        self.forget_deadlines();
        Some(expires_at)
    }

    /// Removes the first field for which `goes` returns true, in the bucket with the earliest deadline.
    /// Returns whether there was one.
    pub(super) fn remove_due(&mut self, mut goes: impl FnMut(&Entry<'_>) -> bool) -> bool {
        let deadlines = self.fields.records().deadlines.as_ref();
        let Some((_, bucket)) = deadlines.and_then(Deadlines::first) else { return false };
        let is_due = |record: &[u8]| first(record).is_some_and(|(entry, _)| goes(&entry));
        let Some(location) = self.fields.find_in(bucket, is_due) else { return false };
        self.fields.remove(location);
        self.forget_deadlines();
        true
    }

    /// Prefetches what lookups of these fields will read.
    pub(in crate::collections) fn prefetch<'a>(&self, fields: impl Iterator<Item = &'a [u8]>) {
        self.fields.prefetch(fields.map(|field| self.fields.records().seed.hash(field)));
    }

    #[inline]
    fn find(&self, field: &[u8]) -> Option<Location> {
        self.find_hashed(self.fields.records().seed.hash(field), field)
    }

    /// Finds a field by its name, whose hash is known.
    fn find_hashed(&self, hash: u64, field: &[u8]) -> Option<Location> {
        let is_field = short::matcher(field);
        self.fields.find(hash, |record| match record {
            [len @ 0..254, rest @ ..] => {
                usize::from(*len) == field.len() && is_field(&rest[..field.len()])
            }
            _ => name(record) == field,
        })
    }

    #[inline]
    fn entry(&self, location: Location) -> Option<Entry<'_>> {
        first(self.fields.get(location)).map(|(entry, _)| entry)
    }

    fn expires_at(&self, location: Location) -> Option<u64> {
        self.entry(location)?.expires_at
    }

    /// Drops the deadlines when there are no more.
    fn forget_deadlines(&mut self) {
        let deadlines = &mut self.fields.records_mut().deadlines;
        if deadlines.as_ref().is_some_and(|deadlines| deadlines.first().is_none()) {
            *deadlines = None;
        }
    }
}

impl Records for Fields {
    #[inline]
    fn first(&self, records: &[u8]) -> usize {
        // Fast path: a short name and a short value, without an expiry time.
        if let [name @ 0..254, ..] = records
            && let Some(value @ 0..254) = records.get(1 + usize::from(*name))
        {
            return 2 + usize::from(*name) + usize::from(*value);
        }
        first(records).map_or(records.len(), |(_, rest)| records.len() - rest.len())
    }

    fn hash(&self, record: &[u8]) -> u64 {
        self.seed.hash(name(record))
    }

    fn changed(&mut self, bucket: usize, records: &[u8]) {
        if let Some(deadlines) = &mut self.deadlines {
            deadlines.set(bucket, earliest(records));
        }
    }
}

impl Relocate for BigHash {
    fn relocate(&mut self, cursor: &mut Cursor) {
        cursor.each(2, &mut |cursor, part| match &mut self.fields.records_mut().deadlines {
            Some(deadlines) if part == 0 => deadlines.relocate(cursor),
            _ if part == 0 => {}
            _ => self.fields.relocate(cursor),
        });
    }
}
