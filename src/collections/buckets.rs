//! A hash table of packed pages: sets, hashes, and the index of sorted sets.
//!
//! A bucket is a byte string of unordered records, about thirty small ones on average. It takes no more memory than its
//! records and the rounding of the allocator, and a lookup scans a few adjacent cache lines.
//!
//! The table grows and shrinks by linear hashing (Litwin 1980): an operation splits at most one bucket or undoes two
//! splits, so none ever waits for a rehash.
//!
//! A bucket holds the records whose low hash bits equal its number. That is one interval of the *bit-reversed* hash
//! space, however many buckets there are. So a scan of that space in order visits every record that stays, even while
//! the table grows and shrinks.

#[cfg(test)]
mod tests;

use super::pack::{self, allocated, reserve, shrink};
use super::prefetch::{CACHED_BYTES_MAX, prefetch, prefetch_all};
use super::shared::{self, Page, Shared};
use crate::collections::relocate::{Cursor, Relocate};
use siphasher::sip::SipHasher13;
use smallvec::SmallVec;
use std::hash::{BuildHasher, RandomState};
use std::ops::Range;
use std::sync::LazyLock;

/// Buckets in a segment, which clones share. It can be freed or copied in about 0.1 ms.
const SEGMENT: usize = 512;

/// The format of the records in a table.
pub(crate) trait Records {
    /// Average bytes of records per bucket. Smaller buckets make lookups faster, but each has an overhead of 24 bytes.
    /// Records below a 32nd of this count as that much, since searching a bucket of tiny ones would take long.
    const PAGE: usize = 384;

    /// Returns the length in bytes of the first record; `records` is not empty.
    fn first(&self, records: &[u8]) -> usize;

    /// Returns the hash with which a record was inserted. A table has at most as many buckets as the hash has values.
    fn hash(&self, record: &[u8]) -> u64;

    /// Returns the total bytes of leading records that have another hash, or only of some of them. This may be much
    /// faster than looking at each.
    #[inline]
    fn skip_others(&self, _records: &[u8], _hash: u64) -> usize {
        0
    }

    /// Called with the number and the records of each bucket that has changed, also by a split or a merge. The records
    /// of a removed bucket are empty.
    fn changed(&mut self, _bucket: usize, _records: &[u8]) {}
}

/// Where a record is, until the table changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Location {
    bucket: usize,
    start: usize,
    end: usize,
}

/// Records by their hash.
pub(crate) struct Buckets<R> {
    records: R,
    /// All segments but the last are full. Only the outer vector is ever copied as a whole.
    segments: Vec<Shared<Page>>,
    /// Buckets: a power of two, and those already split in this round.
    count: usize,
    len: usize,
    /// The sum of the weights of all records: see [`Buckets::weight`].
    load: usize,
    heap: usize,
}

impl<R: Clone> Clone for Buckets<R> {
    fn clone(&self) -> Self {
        Buckets { records: self.records.clone(), segments: shared::copy(&self.segments), ..*self }
    }
}

impl<R: Records> Buckets<R> {
    /// Returns an empty table.
    pub(crate) fn new(records: R) -> Self {
        let mut table =
            Buckets { records, segments: Vec::new(), count: 0, len: 0, load: 0, heap: 0 };
        table.push_bucket();
        table
    }

    /// Returns the number of records.
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Returns whether there are none.
    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Returns the format of the records.
    pub(crate) fn records(&self) -> &R {
        &self.records
    }

    /// Returns the format of the records, mutable.
    pub(crate) fn records_mut(&mut self) -> &mut R {
        &mut self.records
    }

    /// Returns the number of bytes allocated on the heap, without the table itself.
    pub(crate) fn heap_bytes(&self) -> usize {
        self.heap
    }

    /// Finds the record with this hash for which `is_it` returns true.
    #[inline]
    pub(crate) fn find(&self, hash: u64, is_it: impl FnMut(&[u8]) -> bool) -> Option<Location> {
        let bucket = self.number(hash);
        if self.heap > CACHED_BYTES_MAX {
            prefetch_all(self.bucket(bucket));
        }
        self.find_from(bucket, self.records.skip_others(self.bucket(bucket), hash), is_it)
    }

    /// Prefetches the buckets of these hashes, step by step, if the table is large. Otherwise they are not computed.
    pub(crate) fn prefetch(&self, hashes: impl Iterator<Item = u64>) {
        // Below that, the caches save more than computing each hash twice would.
        if self.heap <= CACHED_BYTES_MAX {
            return;
        }
        let numbers = hashes.map(|hash| self.number(hash));
        let buckets = numbers.map(|number| &self.segments[number / SEGMENT][number % SEGMENT]);
        let buckets: SmallVec<&Page, 16> = buckets.inspect(|bucket| prefetch(*bucket)).collect();
        buckets.into_iter().for_each(|bucket| prefetch_all(bucket));
    }

    /// Finds a record in a bucket.
    #[inline]
    pub(crate) fn find_in(
        &self,
        bucket: usize,
        is_it: impl FnMut(&[u8]) -> bool,
    ) -> Option<Location> {
        self.find_from(bucket, 0, is_it)
    }

    #[inline]
    fn find_from(
        &self,
        bucket: usize,
        start: usize,
        mut is_it: impl FnMut(&[u8]) -> bool,
    ) -> Option<Location> {
        let records = self.bucket(bucket);
        let mut rest = &records[start..];
        while !rest.is_empty() {
            // Records often have the same length as the one before. As long as they do, the processor need not wait for
            // each length to find the next record.
            let size = self.records.first(rest);
            loop {
                let (record, after) = rest.split_at(size);
                if is_it(record) {
                    let end = records.len() - after.len();
                    return Some(Location { bucket, start: end - size, end });
                }
                rest = after;
                if rest.is_empty() || self.records.first(rest) != size {
                    break;
                }
            }
        }
        None
    }

    /// Returns the record at a location.
    #[inline]
    pub(crate) fn get(&self, location: Location) -> &[u8] {
        &self.bucket(location.bucket)[location.range()]
    }

    /// Inserts a new record: `write` appends its `size` bytes.
    pub(crate) fn insert(&mut self, hash: u64, size: usize, write: impl FnOnce(&mut Vec<u8>)) {
        self.edit(self.number(hash), |bucket| {
            reserve(bucket, size);
            write(bucket);
        });
        self.len += 1;
        self.load += Self::weight(size);
        self.settle();
    }

    /// Replaces a record by another with the same hash: `write` appends its `size` bytes.
    pub(crate) fn replace(
        &mut self,
        location: Location,
        size: usize,
        write: impl FnOnce(&mut Vec<u8>),
    ) {
        self.edit(location.bucket, |bucket| {
            bucket.drain(location.range());
            reserve(bucket, size);
            write(bucket);
            shrink(bucket);
        });
        self.load = self.load + Self::weight(size) - Self::weight(location.range().len());
        self.settle();
    }

    /// Removes a record.
    pub(crate) fn remove(&mut self, location: Location) {
        self.edit(location.bucket, |bucket| {
            bucket.drain(location.range());
            shrink(bucket);
        });
        self.len -= 1;
        self.load -= Self::weight(location.range().len());
        self.settle();
    }

    /// Removes the records for which `should_remove` returns true, in one pass over all.
    pub(crate) fn sift(&mut self, mut should_remove: impl FnMut(&[u8]) -> bool) {
        for number in 0..self.count {
            let mut records = self.take(number);
            let mut weight = 0;
            let should_remove = |record: &[u8]| {
                let should_remove = should_remove(record);
                weight += if should_remove { Self::weight(record.len()) } else { 0 };
                should_remove
            };
            let removed =
                pack::sift(&mut records, 0, |rest| self.records.first(rest), should_remove);
            shrink(&mut records);
            self.edit(number, |bucket| *bucket = records);
            self.len -= removed;
            self.load -= weight;
        }
        // Each merge takes less time than the pass took for its buckets.
        while self.is_sparse() {
            self.merge();
        }
    }

    /// Returns the records, in no order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &[u8]> + Clone {
        self.segments.iter().flat_map(|segment| segment.iter()).flat_map(|bucket| self.walk(bucket))
    }

    /// Returns the records of one bucket.
    fn iter_bucket(&self, bucket: usize) -> impl Iterator<Item = &[u8]> + Clone {
        self.walk(self.bucket(bucket))
    }

    /// Visits the next records after a cursor, `count` or slightly more, and returns the next cursor: 0 at the end, as
    /// at the start. A complete scan visits every record that stays, and some twice if the table shrinks. Cursors are
    /// smaller than twice the number of buckets.
    pub(crate) fn scan<'a>(
        &'a self,
        cursor: u64,
        count: usize,
        mut visit: impl FnMut(&'a [u8]),
    ) -> u64 {
        let (mut cursor, mut visited) = (cursor, 0);
        loop {
            let bucket = self.number(cursor);
            // An empty bucket counts as one record, which bounds the time of a call.
            visited += 1.max(self.iter_bucket(bucket).map(&mut visit).count());
            // The next interval of the bit-reversed space.
            let last = cursor | u64::MAX << self.depth(bucket);
            cursor = last.reverse_bits().wrapping_add(1).reverse_bits();
            if cursor == 0 || visited >= count {
                return cursor;
            }
        }
    }

    /// Returns a random record. Each is as likely as any other, except that those of an overlong bucket share its chance.
    /// Such buckets exist if records were selected by a scan, which goes by the hash.
    pub(crate) fn random(&self) -> Option<Location> {
        if self.is_empty() {
            return None;
        }
        loop {
            // A bucket that has not been split yet is twice as likely, and has twice as many records on average.
            // Deviations from the average are corrected by drawing again if there is no record with the number drawn.
            let bucket = self.number(fastrand::u64(..));
            let mean = self.len >> self.depth(bucket);
            let most = mean + mean / 2 + 8;
            let (drawn, mut locations) = (fastrand::usize(..most), self.locations(bucket));
            if let Some(location) = locations.nth(drawn) {
                let len = drawn + 1 + locations.count();
                let is_overlong = len > most;
                return if is_overlong {
                    self.locations(bucket).nth(fastrand::usize(..len))
                } else {
                    Some(location)
                };
            }
        }
    }

    /// Frees a part of the table, in 0.1 ms at most. Returns whether there is more. The table is unusable afterwards.
    pub(crate) fn free_slice(&mut self) -> bool {
        let buckets = self.segments.pop().unwrap_or_default();
        let bytes: usize = buckets.iter().map(Page::heap_bytes).sum();
        self.heap -= bytes + buckets.heap_bytes();
        !self.segments.is_empty()
    }

    /// Returns the number of buckets at the start of the current round of splits.
    fn round(&self) -> usize {
        1 << self.count.ilog2()
    }

    /// Returns the bucket for a hash.
    #[inline]
    fn number(&self, hash: u64) -> usize {
        let round = self.round();
        let number = hash as usize & (2 * round - 1);
        if number < self.count { number } else { number & (round - 1) }
    }

    /// Returns how many low bits of the hash the records of a bucket share.
    fn depth(&self, bucket: usize) -> u32 {
        let round = self.round();
        let is_split = bucket >= round || bucket < self.count - round;
        round.ilog2() + u32::from(is_split)
    }

    #[inline]
    fn bucket(&self, number: usize) -> &[u8] {
        &self.segments[number / SEGMENT][number % SEGMENT]
    }

    fn walk<'a>(&'a self, bucket: &'a [u8]) -> impl Iterator<Item = &'a [u8]> + Clone {
        let mut rest = bucket;
        std::iter::from_fn(move || {
            let len = (!rest.is_empty()).then(|| self.records.first(rest))?;
            let (record, after) = rest.split_at(len);
            rest = after;
            Some(record)
        })
    }

    fn locations(&self, bucket: usize) -> impl Iterator<Item = Location> {
        self.iter_bucket(bucket).scan(0, move |end, record| {
            let start = *end;
            *end += record.len();
            Some(Location { bucket, start, end: *end })
        })
    }

    fn edit(&mut self, number: usize, edit: impl FnOnce(&mut Vec<u8>)) {
        let bucket = &mut self.segments[number / SEGMENT].make_mut()[number % SEGMENT];
        bucket.edit(&mut self.heap, edit);
        self.records.changed(number, bucket);
    }

    /// Takes the records out of a bucket. Their memory is no longer counted.
    fn take(&mut self, number: usize) -> Vec<u8> {
        let bucket = &mut self.segments[number / SEGMENT].make_mut()[number % SEGMENT];
        bucket.edit(&mut self.heap, std::mem::take)
    }

    /// Returns the weight of a record, which determines the number of buckets. It is at most a page, so that there are
    /// never more buckets than records.
    fn weight(size: usize) -> usize {
        size.clamp(R::PAGE / 32, R::PAGE)
    }

    /// Splits a bucket if there are too few for the records, or merges up to two if there are far too many. That is
    /// enough after one operation.
    fn settle(&mut self) {
        if self.load > self.count * R::PAGE {
            self.split();
        }
        for _ in 0..2 {
            if self.is_sparse() {
                self.merge();
            }
        }
    }

    /// Returns whether there are far too many buckets for the records.
    fn is_sparse(&self) -> bool {
        self.count > 1 && self.load < self.count * (R::PAGE / 2)
    }

    /// Splits the next bucket of the round in two.
    fn split(&mut self) {
        let (round, new) = (self.round(), self.count);
        let old = new - round;
        self.push_bucket();
        let mut records = self.take(old);
        // The first record and those that stay with it keep the memory: a large one is usually alone, and not copied.
        let (mut first, mut others) = (None, Vec::new());
        reserve(&mut others, (records.len() / 2).min(R::PAGE));
        let (mut start, mut kept) = (0, 0);
        while start < records.len() {
            let end = start + self.records.first(&records[start..]);
            let side = self.records.hash(&records[start..end]) as usize & round;
            if *first.get_or_insert(side) != side {
                reserve(&mut others, end - start);
                others.extend_from_slice(&records[start..end]);
            } else {
                if kept < start {
                    records.copy_within(start..end, kept);
                }
                kept += end - start;
            }
            start = end;
        }
        records.truncate(kept);
        let (with_first, other) = if first == Some(round) { (new, old) } else { (old, new) };
        for (number, mut part) in [(with_first, records), (other, others)] {
            shrink(&mut part);
            self.edit(number, |bucket| *bucket = part);
        }
    }

    /// Undoes the last split.
    fn merge(&mut self) {
        let mut moved = self.pop_bucket();
        self.records.changed(self.count, &[]);
        self.edit(self.count - self.round(), |bucket| {
            // Copy the smaller part.
            if bucket.len() < moved.len() {
                std::mem::swap(bucket, &mut moved);
            }
            reserve(bucket, moved.len());
            bucket.extend_from_slice(&moved);
        });
    }

    fn push_bucket(&mut self) {
        if self.count == self.segments.len() * SEGMENT {
            self.heap -= vec_bytes(&self.segments);
            self.segments.push(Shared::default());
            self.heap += vec_bytes(&self.segments);
        }
        if let Some(last) = self.segments.last_mut() {
            last.edit(&mut self.heap, |last| last.push(Page::default()));
        }
        self.count += 1;
    }

    /// Removes the last bucket. Its memory is no longer counted.
    fn pop_bucket(&mut self) -> Vec<u8> {
        let popped = self.take(self.count - 1);
        if let Some(last) = self.segments.last_mut() {
            last.edit(&mut self.heap, |last| {
                last.pop();
                if last.len() <= last.capacity() / 4 {
                    last.shrink_to(last.len() * 2);
                }
            });
        }
        if self.segments.pop_if(|last| last.is_empty()).is_some()
            && self.segments.len() <= self.segments.capacity() / 4
        {
            self.heap -= vec_bytes(&self.segments);
            self.segments.shrink_to(self.segments.len() * 2);
            self.heap += vec_bytes(&self.segments);
        }
        self.count -= 1;
        popped
    }
}

impl Location {
    fn range(self) -> Range<usize> {
        self.start..self.end
    }
}

/// Returns the number of bytes allocated for the buffer of a vector, without the buffers of its items.
fn vec_bytes<T>(vec: &Vec<T>) -> usize {
    allocated(vec.capacity() * size_of::<T>())
}

/// A keyed hash, SipHash-1-3, so that a client cannot choose members that collide.
#[derive(Clone, Copy)]
pub(crate) struct Seed(u64, u64);

impl Seed {
    /// Returns the random seed of this process, from the standard library's source for its own tables.
    pub(crate) fn of_process() -> Self {
        static SEED: LazyLock<Seed> = LazyLock::new(|| {
            let random = RandomState::new();
            Seed(random.hash_one(0), random.hash_one(1))
        });
        *SEED
    }

    /// Returns a fixed seed.
    #[cfg(test)]
    pub(crate) const fn known(seed: u64) -> Self {
        Seed(seed, 0)
    }

    /// Returns the hash of a member. All of its bits are equally random.
    #[inline]
    pub(crate) fn hash(self, member: &[u8]) -> u64 {
        SipHasher13::new_with_keys(self.0, self.1).hash(member)
    }
}

impl<R> Relocate for Buckets<R> {
    fn relocate(&mut self, cursor: &mut Cursor) {
        cursor.items(&mut self.segments);
    }
}
