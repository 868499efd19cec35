//! What a primary tells its standby about prepared transactions, and keeps in its files. Writers and readers share this
//! definition. The fields are:
//!
//! ```text
//! runs run*
//! part id commit epoch slots time steps keys [packed]
//! commit id commit
//! applied id commit
//! end id
//! ```

use crate::cluster::Epoch;
use crate::state::fields::{join, number, split};

/// A note, whose compound fields are still encoded.
#[derive(Clone, Copy)]
pub(crate) enum Note<'a> {
    /// The runs for which the primary answers.
    Runs(&'a [u8]),
    /// A branch is prepared.
    Part(Part<'a>),
    /// The state of a commit, before each answer to another party. With `is_applied`, it is in one round with the writes.
    Commit { id: u64, commit: &'a [u8], is_applied: bool },
    /// A branch is aborted or forgotten.
    End { id: u64 },
}

/// A prepared branch.
#[derive(Clone, Copy)]
pub(crate) struct Part<'a> {
    pub(crate) id: u64,
    pub(super) commit: &'a [u8],
    pub(super) epoch: Epoch,
    pub(super) slots: &'a [u8],
    /// The time of its commands, or 0.
    pub(super) time: u64,
    pub(super) steps: &'a [u8],
    /// The keys that it has read, by database and name.
    pub(super) keys: &'a [u8],
    /// The commands of a numbered branch, which has no steps.
    pub(super) packed: Option<&'a [u8]>,
}

impl<'a> Note<'a> {
    /// Returns `None` if the note is invalid.
    pub(crate) fn parse(note: &'a [u8]) -> Option<Self> {
        Some(match split(note)?[..] {
            [b"runs", runs] => Note::Runs(runs),
            [b"part", id, commit, epoch, slots, time, steps, keys, ref packed @ ..] => {
                let [id, epoch, time] = [number(id)?, number(epoch)?, number(time)?];
                let packed = packed.first().copied();
                Note::Part(Part { id, commit, epoch, slots, time, steps, keys, packed })
            }
            [verb @ (b"commit" | b"applied"), id, commit] => {
                Note::Commit { id: number(id)?, commit, is_applied: verb == b"applied" }
            }
            [b"end", id] => Note::End { id: number(id)? },
            _ => return None,
        })
    }

    pub(super) fn encode(self) -> Vec<u8> {
        match self {
            Note::Runs(runs) => join([&b"runs"[..], runs]),
            Note::Part(Part { id, commit, epoch, slots, time, steps, keys, packed }) => {
                let [id, epoch, time] = [id, epoch, time].map(u64::to_le_bytes);
                let fields = [&b"part"[..], &id, commit, &epoch, slots, &time, steps, keys];
                join(fields.into_iter().chain(packed))
            }
            Note::Commit { id, commit, is_applied } => {
                let verb = if is_applied { "applied" } else { "commit" };
                join([verb.as_bytes(), &id.to_le_bytes(), commit])
            }
            Note::End { id } => join([&b"end"[..], &id.to_le_bytes()]),
        }
    }
}
