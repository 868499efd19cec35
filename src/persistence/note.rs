//! The note in the file of a member: `tenure `, the provenance as a line of JSON, and the frames of
//! what a standby inherits. A log has it in pieces, so that a round repeats only those that have changed.

use crate::cluster::failover::pairs::HeldSlots;
use crate::cluster::failover::tenures::{Provenance, Source};
use crate::cluster::{Epoch, SlotRuns};
use crate::journal::frame;
use crate::slot::{Rules, SlotSet};
use crate::state::durability::replication::{Frames, Kind, Subject, View};
use crate::state::fields::number;
use crate::state::{Server, colocation};
use serde::de::DeserializeOwned;
use std::sync::Arc;

const TAG: &[u8] = b"tenure ";
/// That of the first piece. Those of frames have their kind plus one.
const HEAD: Subject = (0, 0, 0);

/// A note that was read.
#[derive(Clone)]
pub(crate) struct Note {
    pub(crate) provenance: Provenance,
    pub(crate) frames: Vec<u8>,
}

impl Note {
    /// Returns `None` if it is of another kind.
    pub(crate) fn read(note: &[u8]) -> Option<Self> {
        let note = note.strip_prefix(TAG)?;
        let (line, frames) = note.split_at(note.iter().position(|&byte| byte == b'\n')?);
        let mut note =
            Note { provenance: serde_json::from_slice(line).ok()?, frames: frames[1..].into() };
        note.provenance.position.1 = number(note.get(Kind::Position)?)?;
        Some(note)
    }

    fn get(&self, wanted: Kind) -> Option<&[u8]> {
        let notes = frame::notes(&self.frames).ok()?;
        notes.into_iter().find(|&(kind, _)| kind == wanted as u8).map(|(_, note)| note)
    }

    fn parse<T: DeserializeOwned>(&self, kind: Kind) -> Option<T> {
        serde_json::from_slice(self.get(kind)?).ok()
    }

    /// Returns the rules of `colocate`, by which its keys have their slots.
    pub(crate) fn rules(&self) -> Result<Rules, String> {
        Rules::parse(&String::from_utf8_lossy(self.get(Kind::Rules).unwrap_or_default()))
    }

    /// Returns for each slot the epoch since which the member had its keys, as the primary or by a ticket; 0 if they are
    /// not valid.
    pub(crate) fn epochs(&self) -> SlotRuns<Epoch> {
        let mut epochs = self.parse::<HeldSlots>(Kind::Held).unwrap_or_default().held().clone();
        let tickets = self.parse(Kind::Tickets).unwrap_or_else(|| SlotRuns::new(0));
        tickets.iter().filter(|&(_, it)| it > 0).for_each(|(run, epoch)| epochs.set(run, epoch));
        epochs
    }

    pub(crate) fn slots(&self) -> SlotSet {
        let mut slots = SlotSet::default();
        self.epochs().iter().filter(|&(_, it)| it > 0).for_each(|(run, _)| slots.insert(run));
        slots
    }
}

/// Returns the pieces of the note for a state, in a file of some kind. Returns `None` while a member has no valid keys, and
/// no pieces for a node outside a cluster.
pub(super) fn pieces(server: &Server, view: &View, source: Source) -> Option<Frames> {
    if server.member().is_none() {
        return Some(Frames::new());
    }
    let mut provenance = view.provenance.clone()?;
    provenance.source = if view.is_still { provenance.source } else { source };
    let time = std::mem::take(&mut provenance.position.1).to_le_bytes();
    let frames = view.frames.iter().map(|(&(kind, id, at), it)| ((kind + 1, id, at), it.clone()));
    let mut pieces: Frames = frames.collect();
    let rules = colocation::stored().to_string();
    for (kind, note) in [(Kind::Position, &time[..]), (Kind::Rules, rules.as_bytes())] {
        let mut piece = Vec::new();
        frame::note(&mut piece, kind as u8, note);
        pieces.insert((kind as u8 + 1, 0, 0), piece.into());
    }
    pieces.insert(HEAD, head(&provenance));
    Some(pieces)
}

/// Returns whether two notes differ in nothing but their position.
pub(super) fn are_alike(one: &Frames, other: &Frames) -> bool {
    let counts = |(subject, _): &(&Subject, &Arc<[u8]>)| subject.0 != Kind::Position as u8 + 1;
    one.iter().filter(counts).eq(other.iter().filter(counts))
}

fn head(provenance: &Provenance) -> Arc<[u8]> {
    [TAG, &serde_json::to_vec(provenance).unwrap_or_default(), b"\n"].concat().into()
}

pub(super) fn join(pieces: &Frames) -> Vec<u8> {
    pieces.values().flat_map(|piece| piece.iter().copied()).collect()
}

/// Returns the note for a log that becomes a snapshot, for which no reply waits.
pub(super) fn of_closed_log(mut pieces: Frames) -> Vec<u8> {
    if let Some(mut note) = Note::read(&join(&pieces)).filter(|note| note.provenance.is_log()) {
        note.provenance.source = Source::Snapshot;
        pieces.insert(HEAD, head(&note.provenance));
    }
    join(&pieces)
}
