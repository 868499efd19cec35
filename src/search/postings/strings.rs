//! An ordered set of short byte strings, which takes few bytes for strings that begin alike.
//!
//! The strings lie in leaves of some hundred bytes, under a B-tree. Within a leaf, they are front-coded: each is stored
//! as the number of first bytes that it shares with the string before it, the number of further bytes, and those bytes.
//! A leaf that gets too large is split, and one that gets too small is dissolved into its neighbour. So the memory
//! follows the number of strings, without any garbage collection.

use crate::collections::Cursor;
use crate::store::allocated;
use smallvec::SmallVec;
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::ops::Range;

pub(super) const LEAF_BYTES_MAX: usize = 768;
const LEAF_BYTES_MIN: usize = LEAF_BYTES_MAX / 4;
/// The two lengths before the bytes of a string.
const HEADER_BYTES: usize = 2;
/// What a leaf takes in the tree, with its share of the free room in the tree's nodes.
const TREE_BYTES: usize = (size_of::<Separator>() + size_of::<Leaf>()) * 3 / 2;

/// No string of a leaf is below its separator. That of the first leaf is empty.
type Separator = SmallVec<u8, 24>;

fn shared_len(a: &[u8], b: &[u8]) -> usize {
    a.iter().zip(b).take_while(|(a, b)| a == b).count()
}

/// A string as a leaf stores it.
struct Coded<'a> {
    shared: usize,
    rest: &'a [u8],
}

impl Coded<'_> {
    fn bytes(&self) -> usize {
        HEADER_BYTES + self.rest.len()
    }

    fn header(&self) -> [u8; HEADER_BYTES] {
        [self.shared as u8, self.rest.len() as u8]
    }
}

/// Where a string is in a leaf, or would be.
#[derive(Default)]
struct Place {
    offset: usize,
    /// The number of smaller strings in the leaf.
    rank: usize,
    /// The first bytes that the string shares with the one before the place, and with the one at the place.
    shared_before: usize,
    shared_after: usize,
    is_there: bool,
}

#[derive(Default)]
struct Leaf {
    coded: Vec<u8>,
    len: usize,
}

impl Leaf {
    fn at(&self, offset: usize) -> Option<Coded<'_>> {
        let [shared, len, rest @ ..] = &self.coded[offset..] else { return None };
        Some(Coded { shared: usize::from(*shared), rest: &rest[..usize::from(*len)] })
    }

    fn find(&self, string: &[u8]) -> Place {
        let mut place = Place::default();
        while let Some(next) = self.at(place.offset) {
            if next.shared < place.shared_before {
                return Place { shared_after: next.shared, ..place };
            }
            // A string that shares more with its predecessor is smaller for the same reason as that one.
            if next.shared == place.shared_before {
                let wanted = &string[next.shared..];
                let more = shared_len(next.rest, wanted);
                if next.rest.get(more) >= wanted.get(more) {
                    let is_there = more == next.rest.len();
                    return Place { shared_after: next.shared + more, is_there, ..place };
                }
                place.shared_before += more;
            }
            place.offset += next.bytes();
            place.rank += 1;
        }
        place
    }

    /// Passes each string with the offset at which it is stored, for as long as `visit` returns true.
    fn walk(&self, mut visit: impl FnMut(&[u8], usize) -> bool) {
        let (mut string, mut offset) = ([0; u8::MAX as usize], 0);
        while let Some(next) = self.at(offset) {
            let len = next.shared + next.rest.len();
            string[next.shared..len].copy_from_slice(next.rest);
            if !visit(&string[..len], offset) {
                return;
            }
            offset += next.bytes();
        }
    }

    /// Replaces some of the coded bytes. The allocation stays as small as the allocator can make it.
    fn replace(&mut self, old: Range<usize>, parts: &[&[u8]]) {
        let (before, added) = (self.coded.len(), parts.iter().map(|it| it.len()).sum::<usize>());
        let after = before - old.len() + added;
        let capacity = allocated(after.max(1));
        self.coded.reserve_exact(capacity.saturating_sub(before));
        self.coded.resize(before.max(after), 0);
        self.coded.copy_within(old.end..before, old.start + added);
        let mut offset = old.start;
        for part in parts {
            self.coded[offset..offset + part.len()].copy_from_slice(part);
            offset += part.len();
        }
        self.coded.truncate(after);
        self.coded.shrink_to(capacity);
    }

    fn insert(&mut self, string: &[u8], place: &Place) {
        let new = Coded { shared: place.shared_before, rest: &string[place.shared_before..] };
        let start = place.offset;
        match self.at(start) {
            Some(next) => {
                let dropped = place.shared_after - next.shared;
                let header =
                    Coded { shared: place.shared_after, rest: &next.rest[dropped..] }.header();
                self.replace(
                    start..start + HEADER_BYTES + dropped,
                    &[&new.header(), new.rest, &header],
                );
            }
            None => self.replace(start..start, &[&new.header(), new.rest]),
        }
        self.len += 1;
    }

    /// Returns the most first bytes that the string has shared with a neighbour.
    fn remove(&mut self, string: &[u8], place: &Place) -> usize {
        let (start, shared) = (place.offset, place.shared_before);
        let end = start + HEADER_BYTES + string.len() - shared;
        self.len -= 1;
        let Some(next) = self.at(end).filter(|next| next.shared > shared) else {
            self.replace(start..end, &[]);
            return shared;
        };
        let inherited = &string[shared..next.shared];
        let header = [shared as u8, (inherited.len() + next.rest.len()) as u8];
        self.replace(start..end + HEADER_BYTES, &[&header, inherited]);
        shared + inherited.len()
    }

    fn bytes(&self) -> usize {
        TREE_BYTES + self.coded.capacity()
    }
}

#[derive(Default)]
pub(super) struct Strings {
    leaves: BTreeMap<Separator, Leaf>,
    bytes: usize,
    /// The sum of the coded strings, without the free room of the leaves.
    coded_bytes: usize,
    /// The last leaf that [`Strings::relocate_next`] has moved.
    relocated: Option<Separator>,
}

impl Strings {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn coded_bytes(&self) -> usize {
        self.coded_bytes
    }

    pub(super) fn leaves(&self) -> usize {
        self.leaves.len()
    }

    /// Adds a string of at most 255 bytes. Returns a number of first bytes that it shares with some other string.
    pub(super) fn insert(&mut self, string: &[u8]) -> usize {
        debug_assert!(string.len() <= usize::from(u8::MAX));
        let mut up_to = self.leaves.range_mut::<[u8], _>((Unbounded, Included(string)));
        let Some((_, leaf)) = up_to.next_back() else {
            self.add_leaf(Separator::new(), Leaf::default());
            return self.insert(string);
        };
        let place = leaf.find(string);
        if place.is_there {
            return string.len();
        }
        let (bytes, coded_bytes) = (leaf.bytes(), leaf.coded.len());
        leaf.insert(string, &place);
        let (mut separator, mut upper) = (Separator::new(), Leaf::default());
        if leaf.coded.len() > LEAF_BYTES_MAX {
            let (mut middle, mut rank) = (0, 0);
            leaf.walk(|string, offset| {
                let is_lower = offset < leaf.coded.len() / 2;
                if is_lower {
                    rank += 1;
                } else if let Some(first) = leaf.at(offset) {
                    let rest = &leaf.coded[offset + first.bytes()..];
                    upper.replace(0..0, &[&[0, string.len() as u8], string, rest]);
                    (middle, separator) = (offset, string[..=first.shared].into());
                }
                is_lower
            });
            leaf.replace(middle..leaf.coded.len(), &[]);
            (upper.len, leaf.len) = (leaf.len - rank, rank);
        }
        self.bytes = self.bytes + leaf.bytes() - bytes;
        self.coded_bytes = self.coded_bytes + leaf.coded.len() - coded_bytes;
        if upper.len > 0 {
            self.add_leaf(separator, upper);
        }
        place.shared_before.max(place.shared_after)
    }

    fn add_leaf(&mut self, separator: Separator, leaf: Leaf) {
        self.bytes += leaf.bytes();
        self.coded_bytes += leaf.coded.len();
        self.leaves.insert(separator, leaf);
    }

    /// Removes a string. Returns a number of first bytes that it has shared with some other string, or `None` if the
    /// set lacks the string.
    pub(super) fn remove(&mut self, string: &[u8]) -> Option<usize> {
        let (separator, leaf) =
            self.leaves.range_mut::<[u8], _>((Unbounded, Included(string))).next_back()?;
        let place = Some(leaf.find(string)).filter(|it| it.is_there)?;
        let (bytes, coded_bytes) = (leaf.bytes(), leaf.coded.len());
        let shared = leaf.remove(string, &place);
        self.bytes = self.bytes + leaf.bytes() - bytes;
        self.coded_bytes = self.coded_bytes + leaf.coded.len() - coded_bytes;
        if leaf.coded.len() < LEAF_BYTES_MIN && !separator.is_empty() {
            let separator = separator.clone();
            let leaf = self.leaves.remove(&separator)?;
            self.bytes -= leaf.bytes();
            self.coded_bytes -= leaf.coded.len();
            leaf.walk(|string, _| {
                self.insert(string);
                true
            });
        }
        if self.coded_bytes == 0 {
            *self = Strings::default();
        }
        Some(shared)
    }

    /// Returns the leaves that may have strings of a range, which is not reversed.
    fn leaves_of<'a>(&'a self, range: &'a Range<Vec<u8>>) -> impl Iterator<Item = &'a Leaf> {
        let (start, end) = (&range.start[..], &range.end[..]);
        let first = self.leaves.range::<[u8], _>((Unbounded, Included(start))).next_back();
        let further = self.leaves.range::<[u8], _>((Excluded(start), Included(end)));
        first.into_iter().chain(further).map(|(_, leaf)| leaf)
    }

    /// Returns the number of strings in a range, or some number above `limit`. Adds the leaves that it has visited to
    /// `steps`.
    pub(super) fn count(&self, range: &Range<Vec<u8>>, limit: usize, steps: &mut usize) -> usize {
        let mut leaves = self.leaves_of(range);
        let Some(first) = leaves.next() else { return 0 };
        let (below, mut passed, mut last) = (first.find(&range.start).rank, 0, first);
        *steps += 1;
        for leaf in leaves {
            passed += std::mem::replace(&mut last, leaf).len;
            *steps += 1;
            if passed - below > limit {
                return passed - below;
            }
        }
        passed + last.find(&range.end).rank - below
    }

    /// Passes the strings of a range in their order.
    pub(super) fn each(&self, range: &Range<Vec<u8>>, mut visit: impl FnMut(&[u8])) {
        let mut leaves = self.leaves_of(range).enumerate().peekable();
        while let Some((number, leaf)) = leaves.next() {
            let start = if number == 0 { leaf.find(&range.start).offset } else { 0 };
            let end = leaves.peek().map_or_else(|| leaf.find(&range.end).offset, |_| usize::MAX);
            leaf.walk(|string, offset| {
                if (start..end).contains(&offset) {
                    visit(string);
                }
                offset < end
            });
        }
    }

    /// Moves the next leaf to a new allocation. The first leaf follows the last.
    pub(super) fn relocate_next(&mut self, cursor: &mut Cursor) {
        let start = self.relocated.as_deref().map_or(Unbounded, Excluded);
        let next = self.leaves.range_mut::<[u8], _>((start, Unbounded)).next();
        self.relocated = next.map(|(separator, leaf)| {
            cursor.move_buffer(&mut leaf.coded);
            separator.clone()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn it_agrees_with_a_plain_set_and_gives_its_memory_back() {
        let random = &mut fastrand::Rng::with_seed(1);
        let (mut strings, mut model) = (Strings::default(), BTreeSet::new());
        let draw = |random: &mut fastrand::Rng| {
            let len = if random.u8(..50) == 0 { random.usize(..256) } else { random.usize(..9) };
            Vec::from_iter((0..len).map(|_| [0, 1, 255][random.usize(..3)]))
        };
        for round in 0..40_000 {
            let string = draw(random);
            let others = |model: &BTreeSet<Vec<u8>>, shared: usize| {
                let mut from = model.range(string[..shared].to_vec()..).take(2);
                shared == 0 || from.any(|it| *it != string && it.starts_with(&string[..shared]))
            };
            if random.u8(..10) < [8, 2][round / 10_000 % 2] {
                let shared = strings.insert(&string);
                assert!(!model.insert(string.clone()) || others(&model, shared));
            } else {
                let shared = strings.remove(&string);
                assert_eq!(shared.is_some(), model.remove(&string));
                assert!(shared.is_none_or(|shared| others(&model, shared)));
            }
            if round % 100 == 0 {
                let mut ends = [string, draw(random)];
                ends.sort();
                let range = ends[0].clone()..ends[1].clone();
                let mut found = Vec::new();
                strings.each(&range, |it| found.push(it.to_vec()));
                assert!(found.iter().eq(model.range(range.clone())));
                assert_eq!(strings.count(&range, usize::MAX, &mut 0), found.len());
                assert_eq!(strings.count(&range, 20, &mut 0).min(21), found.len().min(21));
                assert_eq!(strings.bytes, strings.leaves.values().map(Leaf::bytes).sum::<usize>());
                assert!(strings.leaves() <= 2 + strings.coded_bytes / (LEAF_BYTES_MIN / 2));
            }
        }
        model.iter().for_each(|it| assert!(strings.remove(it).is_some()));
        assert_eq!((strings.bytes(), strings.leaves()), (0, 0));
    }
}
