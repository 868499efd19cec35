//! A small sorted set: members with their scores in order.

use super::record::{self, Encoded};
use std::ops::Range;

pub(super) use record::iter;

/// Returns the number of members.
pub(super) fn len(bytes: &[u8]) -> usize {
    iter(bytes).count()
}

/// Returns the byte range of a member, and its score.
pub(super) fn find(bytes: &[u8], member: &[u8]) -> Option<(Range<usize>, f64)> {
    let mut rest = bytes;
    loop {
        let start = bytes.len() - rest.len();
        let (other, score, after) = record::first(rest)?;
        if other == member {
            return Some((start..bytes.len() - after.len(), score));
        }
        rest = after;
    }
}

/// Inserts a new member.
pub(super) fn insert(bytes: &mut Vec<u8>, member: &[u8], score: f64) {
    let is_before = |other: &[u8], its: f64| record::compare((other, its), (member, score)).is_lt();
    let (_, at) = before(bytes, is_before);
    record::insert(bytes, at, member, &Encoded::new(score));
}

/// Does the same, and begins the search at `last` if the new member is greater than the one there. Updates `last`, which is
/// the offset of the last member, if that is known.
pub(super) fn insert_after(
    bytes: &mut Vec<u8>,
    last: &mut Option<usize>,
    member: &[u8],
    score: f64,
) {
    let is_before = |other: &[u8], its: f64| record::compare((other, its), (member, score)).is_lt();
    let is_greatest = last.is_some_and(|at| before(&bytes[at..], is_before).0 > 0);
    let (end, at) =
        (bytes.len(), if is_greatest { bytes.len() } else { before(bytes, is_before).1 });
    record::insert(bytes, at, member, &Encoded::new(score));
    *last = (at == end).then_some(at);
}

/// Returns the most bytes that a member takes with its score.
pub(super) fn size_max(member: &[u8]) -> usize {
    1 + size_of::<f64>() + crate::collections::pack::size_of(member.len())
}

/// Returns the number of leading members for which `is_before` returns true.
pub(super) fn count_before(bytes: &[u8], is_before: impl FnMut(&[u8], f64) -> bool) -> usize {
    before(bytes, is_before).0
}

/// Returns the number of leading members for which `is_before` returns true, and the offset after them.
fn before(bytes: &[u8], mut is_before: impl FnMut(&[u8], f64) -> bool) -> (usize, usize) {
    let (mut count, mut rest) = (0, bytes);
    while let Some((member, score, after)) = record::first(rest)
        && is_before(member, score)
    {
        (count, rest) = (count + 1, after);
    }
    (count, bytes.len() - rest.len())
}

/// Returns the byte range of the members in a range of ranks.
pub(super) fn range(bytes: &[u8], ranks: Range<usize>) -> Range<usize> {
    let up_to = |rank| {
        let mut left = rank;
        let (_, end) = before(bytes, |_, _| {
            let is_before = left > 0;
            left -= usize::from(is_before);
            is_before
        });
        end
    };
    up_to(ranks.start)..up_to(ranks.end.max(ranks.start))
}
