//! The index of a large sorted set, from members to scores.
//!
//! A record is a score, followed by 32 bits of the member's hash or the member; a free bit of the score says which.

use super::super::buckets::{Buckets, Location, Records, Seed};
use super::super::pack;
use super::record::{self, Encoded, FREE};
use crate::collections::relocate::{Cursor, Relocate};
use crate::short;

/// Bytes of a hash.
const HASH: usize = size_of::<u32>();

/// The part of a record after the score.
#[derive(Clone, Copy)]
pub(super) enum Name<'a> {
    /// A hash, which several members may have.
    Hash(u32),
    /// The member.
    Member(&'a [u8]),
}

/// The format of the records.
#[derive(Clone)]
struct Names(Seed);

impl Names {
    fn hash_of(&self, member: &[u8]) -> u32 {
        self.0.hash(member) as u32
    }
}

impl Records for Names {
    #[inline]
    fn first(&self, records: &[u8]) -> usize {
        let score = record::score_len(records[0]);
        score
            + match records[score] {
                _ if !has_member(records) => HASH,
                len @ 0..254 => 1 + usize::from(len),
                _ => pack::skip(&records[score..], 1).1,
            }
    }

    /// Stops at a record that contains the member itself.
    #[inline]
    fn skip_others(&self, records: &[u8], hash: u64) -> usize {
        let (hash, mut rest) = ((hash as u32).to_le_bytes(), records);
        while let Some(&head) = rest.first() {
            let len = record::score_len(head);
            // As in `Buckets::find_in`, the processor need not wait for lengths that stay the same.
            while let Some(&head) = rest.first()
                && record::score_len(head) == len
            {
                let is_other = head & FREE == 0
                    && rest.get(len..len + HASH).is_some_and(|other| other != hash);
                if !is_other {
                    return records.len() - rest.len();
                }
                rest = &rest[len + HASH..];
            }
        }
        records.len()
    }

    fn hash(&self, record: &[u8]) -> u64 {
        u64::from(match first(record) {
            Some((Name::Hash(hash), ..)) => hash,
            Some((Name::Member(member), ..)) => self.hash_of(member),
            None => 0,
        })
    }
}

/// Returns whether the first record contains the member itself.
#[inline]
fn has_member(records: &[u8]) -> bool {
    records.first().is_some_and(|first| first & FREE != 0)
}

/// Returns the first record, and the rest.
#[inline]
fn first(records: &[u8]) -> Option<(Name<'_>, f64, &[u8])> {
    let (score, rest) = record::score(records);
    if !has_member(records) {
        let (hash, rest) = rest.split_first_chunk()?;
        return Some((Name::Hash(u32::from_le_bytes(*hash)), score, rest));
    }
    let (member, rest) = pack::first(rest)?;
    Some((Name::Member(member), score, rest))
}

/// A record to be written.
struct Entry<'a> {
    hash: u32,
    score: Encoded,
    member: Option<&'a [u8]>,
}

impl<'a> Entry<'a> {
    fn new(hash: u32, member: &'a [u8], score: f64, itself: bool) -> Self {
        Entry { hash, score: Encoded::new(score), member: itself.then_some(member) }
    }

    fn size(&self) -> usize {
        let name = self.member.map_or(HASH, |member| pack::size_of(member.len()));
        self.score.as_slice().len() + name
    }

    fn write(&self, records: &mut Vec<u8>) {
        let start = records.len();
        records.extend_from_slice(self.score.as_slice());
        match self.member {
            Some(member) => {
                records[start] |= FREE;
                pack::push(records, member);
            }
            None => records.extend_from_slice(&self.hash.to_le_bytes()),
        }
    }
}

/// Scores by member.
#[derive(Clone)]
pub(super) struct Index(Buckets<Names>);

impl Index {
    pub(super) fn new() -> Self {
        Index(Buckets::new(Names(Seed::of_process())))
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.0.heap_bytes()
    }

    pub(super) fn free_slice(&mut self) -> bool {
        self.0.free_slice()
    }

    /// Returns the hash of a member, as stored in records.
    pub(super) fn hash(&self, member: &[u8]) -> u32 {
        self.0.records().hash_of(member)
    }

    /// Finds a member and its score. `has_score` is called with the scores of members with the same hash. It is not
    /// needed for a record that contains the member itself.
    #[inline]
    pub(super) fn find(
        &self,
        member: &[u8],
        mut has_score: impl FnMut(f64) -> bool,
    ) -> Option<(Location, f64)> {
        let hash = self.hash(member);
        let (is_member, mut found) = (short::matcher(member), 0.0);
        let location = self.0.find(u64::from(hash), |record| {
            // Nearly all records are of other members; do not decode their scores.
            if has_member(record) {
                let start = record.len().saturating_sub(member.len());
                let is_it = is_member(&record[start..])
                    && record.len() == record::score_len(record[0]) + pack::size_of(member.len());
                if is_it {
                    (found, _) = record::score(record);
                }
                return is_it;
            }
            if !record.ends_with(&hash.to_le_bytes()) {
                return false;
            }
            (found, _) = record::score(record);
            has_score(found)
        })?;
        Some((location, found))
    }

    /// Prefetches what lookups of these members will read.
    pub(super) fn prefetch<'a>(&self, members: impl Iterator<Item = &'a [u8]>) {
        self.0.prefetch(members.map(|member| self.hash(member).into()));
    }

    /// Finds a record that contains the member itself.
    pub(super) fn find_named(&self, member: &[u8]) -> Option<(Location, f64)> {
        let location = self.0.find(
            u64::from(self.hash(member)),
            |record| matches!(first(record), Some((Name::Member(other), ..)) if other == member),
        )?;
        Some((location, record::score(self.0.get(location)).0))
    }

    /// Finds the record of a member with this score. If the index has only hashes for two members with equal hashes and
    /// scores, their records are equal, and either may be returned.
    pub(super) fn find_with_score(&self, member: &[u8], score: f64) -> Option<Location> {
        self.find(member, |other| other.to_bits() == score.to_bits()).map(|(location, _)| location)
    }

    /// Returns whether the record at a location contains the member itself.
    pub(super) fn has_member(&self, location: Location) -> bool {
        has_member(self.0.get(location))
    }

    /// Inserts a new member: itself, or as its hash.
    pub(super) fn insert(&mut self, member: &[u8], score: f64, itself: bool) {
        let entry = Entry::new(self.hash(member), member, score, itself);
        self.0.insert(u64::from(entry.hash), entry.size(), |records| entry.write(records));
    }

    /// Replaces the record of a member.
    pub(super) fn replace(&mut self, location: Location, member: &[u8], score: f64, itself: bool) {
        let entry = Entry::new(self.hash(member), member, score, itself);
        self.0.replace(location, entry.size(), |records| entry.write(records));
    }

    pub(super) fn remove(&mut self, location: Location) {
        self.0.remove(location);
    }

    /// Visits the next records after a cursor: see [`Buckets::scan`].
    pub(super) fn scan<'a>(
        &'a self,
        cursor: u64,
        count: usize,
        mut visit: impl FnMut(Name<'a>, f64),
    ) -> u64 {
        self.0.scan(cursor, count, |record| {
            if let Some((name, score, _)) = first(record) {
                visit(name, score);
            }
        })
    }
}

impl Relocate for Index {
    fn relocate(&mut self, cursor: &mut Cursor) {
        self.0.relocate(cursor);
    }
}
