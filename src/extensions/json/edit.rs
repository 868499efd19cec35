//! The three changes of which every write consists, and how a list of them is applied to text in one pass.
//!
//! The edits of a list are sorted by location. All locations refer to the document before the first edit, and none lies
//! within a value that another edit replaces or removes.

use super::text::{Children, close};
use smallvec::SmallVec;

/// The place of a value: its position among the children of each array or object on the way from the root.
pub(super) type Location = SmallVec<u32, 6>;

pub(super) struct Edit {
    pub(super) location: Location,
    pub(super) change: Change,
}

pub(super) enum Change {
    /// Inserts a child, with its label, before the one at the location or at the end. Objects grow only at their end.
    Insert(Vec<u8>),
    /// Removes so many children.
    Remove(usize),
    Replace(Vec<u8>),
}

/// Returns the new text if the edits replace the whole value at this depth.
pub(super) fn replacement(edits: &[Edit], depth: usize) -> Option<&[u8]> {
    match edits.first()? {
        Edit { location, change: Change::Replace(text) } if location.len() == depth => Some(text),
        _ => None,
    }
}

/// Hands out the edits within one array or object, child by child.
pub(super) struct Cursor<'e> {
    rest: &'e [Edit],
    /// The length of the container's location.
    depth: usize,
    /// The position after the children that the latest removal concerns.
    removed_until: usize,
}

impl<'e> Cursor<'e> {
    pub(super) fn new(edits: &'e [Edit], depth: usize) -> Self {
        Cursor { rest: edits, depth, removed_until: 0 }
    }

    /// Returns the first position from `position` on that an edit concerns.
    pub(super) fn next_position(&self, position: usize) -> Option<usize> {
        let next = self.rest.first().map(|edit| edit.location[self.depth] as usize);
        if position < self.removed_until { Some(position) } else { next }
    }

    /// Returns the next change if it concerns the child at a position as a whole.
    fn change_at(&self, position: usize) -> Option<&'e Change> {
        let edit = self.rest.first()?;
        (edit.location[self.depth..] == [position as u32]).then_some(&edit.change)
    }

    pub(super) fn inserts_at(&self, position: usize) -> bool {
        matches!(self.change_at(position), Some(Change::Insert(_)))
    }

    /// Appends the children that are inserted at a position, each with a comma.
    pub(super) fn write_inserted(&mut self, position: usize, out: &mut Vec<u8>) {
        while let Some(Change::Insert(child)) = self.change_at(position) {
            out.extend_from_slice(child);
            out.push(b',');
            self.rest = &self.rest[1..];
        }
    }

    /// Returns the edits of the child at a position, or `None` if it is removed.
    pub(super) fn take(&mut self, position: usize) -> Option<&'e [Edit]> {
        if let Some(Change::Remove(count)) = self.change_at(position) {
            self.removed_until = position + count;
        }
        let is_own = |edit: &&Edit| edit.location[self.depth] as usize == position;
        let (own, rest) = self.rest.split_at(self.rest.iter().take_while(is_own).count());
        self.rest = rest;
        (position >= self.removed_until).then_some(own)
    }

    /// Appends an array or object as the edits change it. Its first child has the position `first`.
    pub(super) fn rewrite(&mut self, container: &[u8], first: usize, out: &mut Vec<u8>) {
        let (mut children, mut position) = (Children::of(container), first);
        out.push(container[0]);
        while let Some(next) = self.next_position(position) {
            let before = children.rest;
            position += children.by_ref().take(next - position).count();
            write_unchanged(&before[..before.len() - children.rest.len()], out);
            self.write_inserted(position, out);
            let Some(child) = children.next() else { break };
            if let Some(edits) = self.take(position) {
                out.extend_from_slice(child.label);
                rewrite(child.value, edits, self.depth + 1, out);
                out.push(b',');
            }
            position += 1;
        }
        out.extend_from_slice(children.rest);
        close(out, container[container.len() - 1]);
    }
}

/// Appends some children, and a comma unless they end with one.
fn write_unchanged(children: &[u8], out: &mut Vec<u8>) {
    out.extend_from_slice(children);
    if children.last().is_some_and(|&last| last != b',') {
        out.push(b',');
    }
}

/// Appends a value as the edits change it. `depth` is the length of its location.
pub(super) fn rewrite(value: &[u8], edits: &[Edit], depth: usize, out: &mut Vec<u8>) {
    match replacement(edits, depth) {
        Some(text) => out.extend_from_slice(text),
        None if edits.is_empty() => out.extend_from_slice(value),
        None => Cursor::new(edits, depth).rewrite(value, 0, out),
    }
}
