//! Hashes, whose fields may expire. A hash without such fields has no overhead for that.

mod big;
mod deadlines;
mod entry;
#[cfg(test)]
mod tests;

pub(crate) use big::BigHash;
pub(crate) use entry::Entry;

use super::pack::{self, PACKED_MAX};
use entry::{earliest, find, is_due};

/// Flag: Redis would use a hash table, not a `listpack`. It never converts back.
const HASHTABLE: u8 = 1;
/// Flag of a packed hash: some fields expire.
const EXPIRES: u8 = 2;
/// Random fields to try if some have expired and are not removed yet.
const DRAWS_MAX: usize = 100;

/// An owned hash.
#[derive(Clone)]
pub(crate) enum Hash {
    /// A small one.
    Packed {
        /// The fields in insertion order: see [`Entry`].
        bytes: Vec<u8>,
        /// Four bits: the encoding that OBJECT ENCODING reports, and whether fields expire.
        flags: u8,
    },
    /// A large one.
    Big(Box<BigHash>),
}

/// A reference to a hash. Its methods, except [`HashRef::len`], ignore fields that have expired by `now`.
#[derive(Clone, Copy)]
pub(crate) enum HashRef<'a> {
    /// A small one.
    Packed {
        /// The fields.
        bytes: &'a [u8],
        /// As in [`Hash::Packed`].
        flags: u8,
    },
    /// A large one.
    Big(&'a BigHash),
}

/// Up to these sizes Redis stores a hash as a `listpack`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ListpackMax {
    /// Fields: `hash-max-listpack-entries`.
    pub(crate) entries: usize,
    /// Bytes of a field's name or value: `hash-max-listpack-value`.
    pub(crate) value: usize,
}

/// The result of writing a field.
enum Written {
    /// It replaced a field with this expiry time.
    Replaced(Option<u64>),
    /// It is new; holds the number of fields afterwards.
    New(usize),
}

impl Default for Hash {
    fn default() -> Self {
        Self::new()
    }
}

impl Hash {
    /// Returns an empty hash.
    pub(crate) fn new() -> Self {
        Hash::Packed { bytes: Vec::new(), flags: 0 }
    }

    /// Returns a reference to the hash.
    pub(crate) fn as_ref(&self) -> HashRef<'_> {
        match self {
            Hash::Packed { bytes, flags } => HashRef::Packed { bytes, flags: *flags },
            Hash::Big(big) => HashRef::Big(big),
        }
    }

    /// Sets a field: its value, and when it expires. Returns whether it is new.
    pub(crate) fn set(&mut self, entry: Entry<'_>, now: u64, listpack_max: ListpackMax) -> bool {
        let (is_new, len) = match self.write(entry) {
            Written::Replaced(expires_at) => (is_due(expires_at, now), 0),
            Written::New(len) => (true, len),
        };
        self.note_written(entry, len, listpack_max);
        is_new
    }

    /// Adds a new field to a packed hash of `len` fields. Returns false if it does not fit.
    pub(super) fn append(&mut self, entry: Entry<'_>, len: usize, most: ListpackMax) -> bool {
        match self {
            Hash::Packed { bytes, flags } if bytes.len() + entry.size() <= PACKED_MAX => {
                pack::reserve(bytes, entry.size());
                entry.write(bytes);
                *flags |= if entry.expires_at.is_some() { EXPIRES } else { 0 };
            }
            _ => return false,
        }
        self.note_written(entry, len + 1, most);
        true
    }

    #[inline]
    fn note_written(&mut self, entry: Entry<'_>, len: usize, listpack_max: ListpackMax) {
        let longest = entry.field.len().max(entry.value.len());
        if longest > listpack_max.value || len > listpack_max.entries {
            match self {
                Hash::Packed { flags, .. } => *flags |= HASHTABLE,
                Hash::Big(big) => big.flags |= HASHTABLE,
            }
        }
    }

    /// Changes when a field expires. Returns whether there is such a field.
    pub(crate) fn set_expiry(&mut self, field: &[u8], expires_at: Option<u64>, now: u64) -> bool {
        let Some(entry) = self.as_ref().get(field, now) else { return false };
        if entry.expires_at != expires_at {
            let value = entry.value.to_vec();
            self.write(Entry { field, value: &value, expires_at });
        }
        true
    }

    /// Removes a field. Returns whether it existed.
    pub(crate) fn remove(&mut self, field: &[u8], now: u64) -> bool {
        let removed = match self {
            Hash::Packed { bytes, flags } => take(bytes, flags, |entry| entry.field == field),
            Hash::Big(big) => big.remove(field),
        };
        removed.is_some_and(|expires_at| !is_due(expires_at, now))
    }

    /// Removes at most `most` expired fields, and passes the name of each to `removed`. Returns how many.
    pub(crate) fn expire_due(
        &mut self,
        now: u64,
        most: usize,
        mut removed: impl FnMut(&[u8]),
    ) -> usize {
        if !is_due(self.as_ref().next_expiry(), now) {
            return 0;
        }
        let mut goes = |entry: &Entry<'_>| {
            let is_due = entry.is_due(now);
            if is_due {
                removed(entry.field);
            }
            is_due
        };
        let mut remove = || match self {
            Hash::Packed { bytes, flags } => take(bytes, flags, &mut goes).is_some(),
            Hash::Big(big) => big.remove_due(&mut goes),
        };
        (0..most).take_while(|_| remove()).count()
    }

    /// Overwrites the field of this name, or appends a new one.
    fn write(&mut self, entry: Entry<'_>) -> Written {
        let (bytes, flags) = match self {
            Hash::Packed { bytes, flags } => (bytes, flags),
            Hash::Big(big) => {
                let replaced = big.write(entry);
                return replaced.map_or(Written::New(big.fields.len()), Written::Replaced);
            }
        };
        let (old, written) = match find(bytes, |old| old.field == entry.field) {
            Ok((old, range)) => (range, Written::Replaced(old.expires_at)),
            Err(len) => (bytes.len()..bytes.len(), Written::New(len + 1)),
        };
        let (start, size) = (old.start, entry.size());
        if bytes.len() - old.len() + size > PACKED_MAX {
            let mut big = BigHash::new(bytes, *flags & HASHTABLE);
            big.write(entry);
            *self = Hash::Big(Box::new(big));
            return written;
        }
        pack::remove(bytes, old);
        pack::reserve(bytes, size);
        entry.write(bytes);
        bytes[start..].rotate_right(size);
        if entry.expires_at.is_some() {
            *flags |= EXPIRES;
        }
        note_expiry(bytes, flags);
        written
    }
}

impl<'a> HashRef<'a> {
    /// Returns the number of fields, including expired ones that are not removed yet.
    pub(crate) fn len(self) -> usize {
        match self {
            HashRef::Packed { bytes, .. } => entry::iter(bytes).count(),
            HashRef::Big(big) => big.fields.len(),
        }
    }

    /// Returns whether there are no fields, not even expired ones.
    pub(crate) fn is_empty(self) -> bool {
        match self {
            HashRef::Packed { bytes, .. } => bytes.is_empty(),
            HashRef::Big(big) => big.fields.is_empty(),
        }
    }

    /// Returns whether Redis would store the hash as a `listpack`, not as a hash table.
    pub(crate) fn is_listpack(self) -> bool {
        let (HashRef::Packed { flags, .. } | HashRef::Big(&BigHash { flags, .. })) = self;
        flags & HASHTABLE == 0
    }

    /// Returns a field by its name.
    pub(crate) fn get(self, field: &[u8], now: u64) -> Option<Entry<'a>> {
        let entry = match self {
            HashRef::Packed { bytes, .. } => entry::iter(bytes).find(|entry| entry.field == field),
            HashRef::Big(big) => big.get(field),
        };
        entry.filter(|entry| !entry.is_due(now))
    }

    /// Returns whether there is such a field.
    pub(crate) fn contains(self, field: &[u8], now: u64) -> bool {
        self.get(field, now).is_some()
    }

    /// Returns the fields, in no order.
    pub(crate) fn iter(self, now: u64) -> impl Iterator<Item = Entry<'a>> + Clone {
        let (packed, big) = match self {
            HashRef::Packed { bytes, .. } => (bytes, None),
            HashRef::Big(big) => (&[][..], Some(big)),
        };
        let fields = entry::iter(packed).chain(big.into_iter().flat_map(BigHash::iter));
        fields.filter(move |entry| !entry.is_due(now))
    }

    /// Visits the next fields after a cursor, `count` or slightly more, and returns the next cursor: 0 at the end, as
    /// at the start. A small hash is visited as a whole. See [`Buckets::scan`](super::buckets::Buckets::scan).
    pub(crate) fn scan(
        self,
        cursor: u64,
        count: usize,
        now: u64,
        mut visit: impl FnMut(Entry<'a>),
    ) -> u64 {
        match self {
            HashRef::Packed { .. } => {
                self.iter(now).for_each(visit);
                0
            }
            HashRef::Big(big) => big.fields.scan(cursor, count, |record| {
                entry::iter(record).filter(|entry| !entry.is_due(now)).for_each(&mut visit);
            }),
        }
    }

    /// Returns a random field: each is as likely as any other. May find none if very many have expired and are not
    /// removed yet.
    pub(crate) fn random(self, now: u64) -> Option<Entry<'a>> {
        match self {
            HashRef::Packed { .. } => {
                let len = self.iter(now).count();
                (len > 0).then(|| self.iter(now).nth(fastrand::usize(..len)))?
            }
            HashRef::Big(big) => {
                (0..DRAWS_MAX).map_while(|_| big.random()).find(|entry| !entry.is_due(now))
            }
        }
    }

    /// Returns the earliest time at which a field expires.
    pub(crate) fn next_expiry(self) -> Option<u64> {
        match self {
            HashRef::Packed { flags, .. } if flags & EXPIRES == 0 => None,
            HashRef::Packed { bytes, .. } => earliest(bytes),
            HashRef::Big(big) => big.next_expiry(),
        }
    }
}

/// Removes a field from a packed hash. Returns its expiry time, if there was such a field.
fn take(
    bytes: &mut Vec<u8>,
    flags: &mut u8,
    is_it: impl FnMut(&Entry<'_>) -> bool,
) -> Option<Option<u64>> {
    let (entry, range) = find(bytes, is_it).ok()?;
    let expires_at = entry.expires_at;
    pack::remove(bytes, range);
    note_expiry(bytes, flags);
    Some(expires_at)
}

/// Clears the flag if no field of a packed hash expires any more.
fn note_expiry(bytes: &[u8], flags: &mut u8) {
    if *flags & EXPIRES != 0 && earliest(bytes).is_none() {
        *flags &= !EXPIRES;
    }
}
