//! Sets. Members are stored as text, even where Redis would store integers.

#[cfg(test)]
mod tests;

use super::buckets::{Buckets, Location, Records, Seed};
use super::pack::{self, PACKED_MAX, allocated};
use crate::collections::relocate::{Cursor, Relocate};
use crate::short;
use std::ops::Range;

/// Flag: Redis would use a hash table, not an `intset`. It never converts back.
const HASHTABLE: u8 = 1;
/// If this many times as many members are popped as stay, these are moved.
const KEPT_FACTOR: usize = 5;
/// If more than one in this many members is popped, all members are visited.
const VISITED_FACTOR: usize = 16;

/// An owned set.
#[derive(Clone)]
pub(crate) enum Set {
    /// A small one.
    Packed {
        /// The members as packed elements, in insertion order.
        bytes: Vec<u8>,
        /// Four bits for the encoding that OBJECT ENCODING reports.
        flags: u8,
    },
    /// A large one.
    Big(Box<BigSet>),
}

/// A reference to a set.
#[derive(Clone, Copy)]
pub(crate) enum SetRef<'a> {
    /// A small one.
    Packed {
        /// The members as packed elements.
        bytes: &'a [u8],
        /// As in [`Set::Packed`].
        flags: u8,
    },
    /// A large one.
    Big(&'a BigSet),
}

/// A large set.
#[derive(Clone)]
pub(crate) struct BigSet {
    members: Buckets<Members>,
    flags: u8,
}

/// The records of a large set: packed elements.
#[derive(Clone)]
struct Members {
    seed: Seed,
}

impl Default for Set {
    fn default() -> Self {
        Self::new()
    }
}

impl Set {
    /// Returns an empty set.
    pub(crate) fn new() -> Self {
        Set::Packed { bytes: Vec::new(), flags: 0 }
    }

    /// Returns a reference to the set.
    pub(crate) fn as_ref(&self) -> SetRef<'_> {
        match self {
            Set::Packed { bytes, flags } => SetRef::Packed { bytes, flags: *flags },
            Set::Big(big) => SetRef::Big(big),
        }
    }

    /// Adds a member. Returns whether it is new. Redis would use a hash table for a set with a member that is not an
    /// integer, or with more than `intset_max` members (`set-max-intset-entries`).
    pub(crate) fn add(&mut self, member: &[u8], intset_max: usize) -> bool {
        let size = pack::size_of(member.len());
        let len = match self {
            Set::Packed { bytes, flags } => {
                let Err(len) = find(bytes, member) else { return false };
                if bytes.len() + size <= PACKED_MAX {
                    pack::reserve(bytes, size);
                    pack::push(bytes, member);
                } else {
                    let mut big = BigSet::new(bytes, *flags);
                    big.insert(big.hash(member), member);
                    *self = Set::Big(Box::new(big));
                }
                len + 1
            }
            Set::Big(big) => {
                let hash = big.hash(member);
                if big.find_hashed(hash, member).is_some() {
                    return false;
                }
                big.insert(hash, member);
                big.members.len()
            }
        };
        self.note_added(member, len > intset_max);
        true
    }

    /// Adds a new member to a packed set of `len` members. Returns false if it does not fit.
    pub(super) fn append(&mut self, member: &[u8], len: usize, intset_max: usize) -> bool {
        match self {
            Set::Packed { bytes, .. }
                if bytes.len() + pack::size_of(member.len()) <= PACKED_MAX =>
            {
                pack::insert(bytes, bytes.len(), member);
            }
            _ => return false,
        }
        self.note_added(member, len >= intset_max);
        true
    }

    #[inline]
    fn note_added(&mut self, member: &[u8], has_too_many: bool) {
        let flags = match self {
            Set::Packed { flags, .. } => flags,
            Set::Big(big) => &mut big.flags,
        };
        if *flags & HASHTABLE == 0 && (has_too_many || !is_integer(member)) {
            *flags |= HASHTABLE;
        }
    }

    /// Removes a member. Returns whether it existed.
    pub(crate) fn remove(&mut self, member: &[u8]) -> bool {
        match self {
            Set::Packed { bytes, .. } => {
                let Ok(range) = find(bytes, member) else { return false };
                pack::remove(bytes, range);
            }
            Set::Big(big) => {
                let Some(location) = big.find(member) else { return false };
                big.members.remove(location);
            }
        }
        true
    }

    /// Removes a random member, each as likely as any other, and returns it.
    pub(crate) fn pop(&mut self) -> Option<Vec<u8>> {
        if let Set::Big(big) = self {
            let location = big.members.random()?;
            let member = element(big.members.get(location)).to_vec();
            big.members.remove(location);
            return Some(member);
        }
        let member = self.as_ref().random()?.to_vec();
        self.remove(&member);
        Some(member)
    }

    /// Removes `count` random members, fewer than there are, and passes each to `taken`. Returns the memory of a large
    /// set if it is no longer needed.
    pub(crate) fn pop_several(
        &mut self,
        count: usize,
        intset_max: usize,
        mut taken: impl FnMut(&[u8]),
    ) -> Self {
        let len = self.as_ref().len();
        let keep = len.saturating_sub(count);
        if matches!(self, Set::Packed { .. }) || keep.saturating_mul(KEPT_FACTOR) > count {
            match self {
                Set::Big(big) if count > len / VISITED_FACTOR => {
                    big.pop_several(count, &mut taken);
                }
                _ => (0..count).filter_map(|_| self.pop()).for_each(|member| taken(&member)),
            }
            return Self::new();
        }
        // As in Redis, if few members stay, these are moved to a new set.
        let mut kept = Self::new();
        let mut should_remove = selection(count, len);
        for member in self.as_ref().iter() {
            if should_remove() {
                taken(member);
            } else {
                kept.add(member, intset_max);
            }
        }
        std::mem::replace(self, kept)
    }
}

/// Returns a function that says of each of `len` members in turn whether it is one of `count` random ones. Each choice of
/// so many is as likely as any other (Knuth's algorithm S).
fn selection(count: usize, len: usize) -> impl FnMut() -> bool {
    let (mut random, mut left, mut wanted) = (fastrand::Rng::new(), len, count);
    move || {
        let is_selected = random.usize(..left) < wanted;
        (left, wanted) = (left - 1, wanted - usize::from(is_selected));
        is_selected
    }
}

impl<'a> SetRef<'a> {
    /// Returns the number of members.
    pub(crate) fn len(self) -> usize {
        match self {
            SetRef::Packed { bytes, .. } => pack::skip(bytes, usize::MAX).0,
            SetRef::Big(big) => big.members.len(),
        }
    }

    /// Returns whether there are none.
    pub(crate) fn is_empty(self) -> bool {
        match self {
            SetRef::Packed { bytes, .. } => bytes.is_empty(),
            SetRef::Big(big) => big.members.is_empty(),
        }
    }

    /// Returns whether Redis would store the set as an `intset`, not as a hash table.
    pub(crate) fn is_intset(self) -> bool {
        let (SetRef::Packed { flags, .. } | SetRef::Big(&BigSet { flags, .. })) = self;
        flags & HASHTABLE == 0
    }

    /// Returns whether it has this member.
    pub(crate) fn contains(self, member: &[u8]) -> bool {
        match self {
            SetRef::Packed { bytes, .. } => find(bytes, member).is_ok(),
            SetRef::Big(big) => big.find(member).is_some(),
        }
    }

    /// Returns the members, in no order.
    pub(crate) fn iter(self) -> impl Iterator<Item = &'a [u8]> + Clone {
        let (packed, big) = match self {
            SetRef::Packed { bytes, .. } => (bytes, None),
            SetRef::Big(big) => (&[][..], Some(big)),
        };
        pack::iter(packed).chain(big.into_iter().flat_map(|big| big.members.iter().map(element)))
    }

    /// Visits the next members after a cursor, `count` or slightly more, and returns the next cursor: 0 at the end, as
    /// at the start. A small set is visited as a whole. See [`Buckets::scan`].
    pub(crate) fn scan(self, cursor: u64, count: usize, mut visit: impl FnMut(&'a [u8])) -> u64 {
        match self {
            SetRef::Packed { bytes, .. } => {
                pack::iter(bytes).for_each(visit);
                0
            }
            SetRef::Big(big) => big.members.scan(cursor, count, |record| visit(element(record))),
        }
    }

    /// Returns a random member: each is as likely as any other.
    pub(crate) fn random(self) -> Option<&'a [u8]> {
        match self {
            SetRef::Packed { bytes, .. } if !bytes.is_empty() => {
                pack::iter(bytes).nth(fastrand::usize(..self.len()))
            }
            SetRef::Packed { .. } => None,
            SetRef::Big(big) => Some(element(big.members.get(big.members.random()?))),
        }
    }
}

impl BigSet {
    /// Prefetches what lookups of these members will read.
    pub(super) fn prefetch<'a>(&self, members: impl Iterator<Item = &'a [u8]>) {
        self.members.prefetch(members.map(|member| self.hash(member)));
    }

    /// Returns the number of bytes that the set has from the allocator.
    pub(crate) fn heap_bytes(&self) -> usize {
        allocated(size_of::<Self>()) + self.members.heap_bytes()
    }

    /// Frees a part of the set, in 0.1 ms at most. Returns whether there is more. The set is unusable afterwards.
    pub(crate) fn free_slice(&mut self) -> bool {
        self.members.free_slice()
    }

    /// Removes `count` random members in one pass over all, and passes each to `taken`.
    fn pop_several(&mut self, count: usize, mut taken: impl FnMut(&[u8])) {
        let mut should_remove = selection(count, self.members.len());
        self.members.sift(|record| {
            let should_remove = should_remove();
            if should_remove {
                taken(element(record));
            }
            should_remove
        });
    }

    /// Returns a set with the members of a packed one.
    fn new(packed: &[u8], flags: u8) -> Self {
        let members = Buckets::new(Members { seed: Seed::of_process() });
        let mut big = BigSet { members, flags };
        pack::iter(packed).for_each(|member| big.insert(big.hash(member), member));
        big
    }

    fn hash(&self, member: &[u8]) -> u64 {
        self.members.records().seed.hash(member)
    }

    #[inline]
    fn find(&self, member: &[u8]) -> Option<Location> {
        self.find_hashed(self.hash(member), member)
    }

    /// Finds a member whose hash is known.
    fn find_hashed(&self, hash: u64, member: &[u8]) -> Option<Location> {
        // Only members of the same length take as many bytes.
        let is_member = short::matcher(member);
        let size = pack::size_of(member.len());
        self.members
            .find(hash, |record| record.len() == size && is_member(&record[size - member.len()..]))
    }

    /// Inserts a new member, whose hash is known.
    fn insert(&mut self, hash: u64, member: &[u8]) {
        self.members.insert(hash, pack::size_of(member.len()), |out| pack::push(out, member));
    }
}

impl Records for Members {
    #[inline]
    fn first(&self, records: &[u8]) -> usize {
        match records {
            [len @ 0..254, ..] => 1 + usize::from(*len),
            _ => pack::size_of(element(records).len()),
        }
    }

    fn hash(&self, record: &[u8]) -> u64 {
        self.seed.hash(element(record))
    }
}

/// Returns the member that a record holds.
#[inline]
fn element(record: &[u8]) -> &[u8] {
    pack::first(record).map_or(&[], |(member, _)| member)
}

/// Returns the byte range of a member in a packed set, or the number of members if it is missing.
fn find(bytes: &[u8], member: &[u8]) -> Result<Range<usize>, usize> {
    let (mut rest, mut len) = (bytes, 0);
    while let Some((element, after)) = pack::first(rest) {
        if short::equal(member, element) {
            return Ok(bytes.len() - rest.len()..bytes.len() - after.len());
        }
        (rest, len) = (after, len + 1);
    }
    Err(len)
}

/// Returns whether Redis would store a member as an integer: of 64 bits, in canonical form.
fn is_integer(member: &[u8]) -> bool {
    let digits = member.strip_prefix(b"-").unwrap_or(member);
    let is_canonical = member == b"0" || matches!(digits, [b'1'..=b'9', ..]);
    is_canonical && std::str::from_utf8(member).is_ok_and(|text| text.parse::<i64>().is_ok())
}

impl Relocate for BigSet {
    fn relocate(&mut self, cursor: &mut Cursor) {
        self.members.relocate(cursor);
    }
}
