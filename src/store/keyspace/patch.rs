//! Parts of large values as they were before a command. Restoring one is right whether or not the command has changed it.

use super::Keyspace;
use crate::collections::hash::{Entry, ListpackMax};
use crate::collections::zset::Limits;
use crate::collections::{End, Hash, List, Set, Zset};
use crate::store::Error;
use smallvec::SmallVec;

type Word = SmallVec<u8, 24>;

/// A part of a value. Collections must have their last encoding, so that no limits matter.
pub(crate) enum Patch {
    Deadline(Option<u64>),
    /// The length of a string, and some of its bytes.
    Bytes {
        len: usize,
        at: usize,
        bytes: Word,
    },
    /// A field without a deadline.
    Field(Word, Option<Word>),
    Member(Word, bool),
    Score(Word, Option<f64>),
    /// The length of a list that grows at an end, or loses this element there.
    End {
        end: End,
        len: usize,
        element: Word,
    },
}

impl Patch {
    pub(super) fn heap_bytes(&self) -> usize {
        match self {
            Patch::Deadline(_) => 0,
            Patch::Field(field, value) => field.len() + value.as_ref().map_or(0, Word::len),
            Patch::Bytes { bytes: part, .. }
            | Patch::Member(part, _)
            | Patch::Score(part, _)
            | Patch::End { element: part, .. } => part.len(),
        }
    }

    /// Restores the part in a key that exists.
    pub(super) fn restore(self, keyspace: &mut Keyspace<'_>, key: &[u8]) -> Result<(), Error> {
        let now = keyspace.now;
        match self {
            Patch::Deadline(deadline) => keyspace.set_deadline(key, deadline),
            // The command has evicted its own key.
            Patch::Bytes { len, .. }
                if keyspace.get_to_change(key)?.is_none_or(|string| string.len() < len) =>
            {
                Err(Error::OutOfMemory)
            }
            Patch::Bytes { len, at, bytes } => keyspace.modify(key, len, |string| {
                string.resize(len, 0);
                string[at..at + bytes.len()].copy_from_slice(&bytes);
            }),
            Patch::Field(field, value) => keyspace.update(key, |hash: &mut Hash| {
                match value.as_deref() {
                    Some(value) => hash.set(
                        Entry { field: &field, value, expires_at: None },
                        now,
                        ListpackMax { entries: 0, value: 0 },
                    ),
                    None => hash.remove(&field, now),
                };
            }),
            Patch::Member(member, true) => {
                keyspace.update(key, |set: &mut Set| _ = set.add(&member, 0))
            }
            Patch::Member(member, false) => {
                keyspace.update(key, |set: &mut Set| _ = set.remove(&member))
            }
            Patch::Score(member, score) => keyspace.update(key, |zset: &mut Zset| match score {
                Some(_) => zset.update(&member, Limits { entries: 0, value: 0 }, |_| score),
                None => _ = zset.remove(&member),
            }),
            Patch::End { end, len, element } => keyspace.update(key, |list: &mut List| {
                match List::as_ref(list).len().checked_sub(len) {
                    Some(0) => {}
                    Some(added) => _ = list.pop(end, added, |_| {}),
                    None => list.push(end, [&element[..]]),
                }
            }),
        }
    }
}
