//! What a member's file needs beside the keys: whose they are, how new, and the state that a standby inherits. That state is
//! kept as the latest note on each subject, so a file can take all of it at any moment.

use super::notes::Kind;
use crate::cluster::failover::tenures::Provenance;
use crate::journal::{Damaged, frame};
use crate::state::fields::{number, split};
use crate::state::transactions::note::Note;
use crate::stats::unix_us;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

/// The kind of a note, the transaction or request that it is about, and its place among the notes on that.
pub(crate) type Subject = (u8, u64, u8);
/// Frames of a stream.
pub(crate) type Frames = BTreeMap<Subject, Arc<[u8]>>;

/// Returns the position of the state that a primary writes to a file or a stream now. A clock would give two states
/// within one tick the same position, and the copy with fewer writes could be chosen.
pub(crate) fn next_position() -> u64 {
    static NEXT: AtomicU64 = AtomicU64::new(1);
    NEXT.fetch_add(1, SeqCst)
}

/// Who changes the keys.
#[derive(Clone, Copy, Default, PartialEq)]
enum Writer {
    #[default]
    Nobody,
    Own,
    Stream,
}

/// The state of a node at one moment.
#[derive(Clone, Default)]
pub(crate) struct View {
    /// Rises when the store begins anew, so that a log must not be continued.
    pub(crate) generation: u64,
    /// `None` while the keys are not a state that any primary had.
    pub(crate) provenance: Option<Provenance>,
    /// Nothing is served under that provenance any more.
    pub(crate) is_still: bool,
    pub(crate) frames: Arc<Frames>,
}

#[derive(Default)]
struct State {
    view: View,
    writer: Writer,
    /// What the store is after the next whole round of its stream.
    expected: Option<Provenance>,
    /// The lineage of the last primary's keys, or of the last copy.
    lineage: Option<(u16, u64)>,
    /// The time in the position of a copy, and the Unix milliseconds at which it was reached.
    time: (u64, u64),
}

impl State {
    fn take(&mut self, kind: u8, note: &[u8]) -> Option<()> {
        if kind == Kind::Completions as u8 || kind == Kind::Messages as u8 {
            return None;
        }
        let frames = Arc::make_mut(&mut self.view.frames);
        let subject = match kind {
            _ if kind == Kind::Held as u8 || kind == Kind::Tickets as u8 => (kind, 0, 0),
            _ if kind == Kind::Position as u8 => {
                self.time = (number(note)?, unix_us() / 1000);
                return Some(());
            }
            _ if kind == Kind::Waits as u8 => match split(note)?[..] {
                [id] => return frames.remove(&(kind, number(id)?, 0)).map(drop),
                [id, _] => (kind, number(id)?, 0),
                _ => return None,
            },
            _ if kind == Kind::Ledger as u8 => match Note::parse(note)? {
                Note::Runs(_) => (kind, 0, 0),
                Note::Part(part) => (kind, part.id, 1),
                Note::Commit { id, .. } if frames.contains_key(&(kind, id, 1)) => (kind, id, 2),
                Note::Commit { .. } => return None,
                Note::End { id } => {
                    frames.remove(&(kind, id, 2));
                    return frames.remove(&(kind, id, 1)).map(drop);
                }
            },
            _ => return None,
        };
        let mut bytes = Vec::new();
        frame::note(&mut bytes, kind, note);
        frames.insert(subject, bytes.into());
        Some(())
    }

    fn view(&self) -> View {
        let mut view = self.view.clone();
        if let Some(provenance) = &mut view.provenance {
            provenance.position.1 =
                if self.writer == Writer::Own { next_position() } else { self.time.0 };
        }
        view
    }

    fn describe(&mut self, provenance: Option<Provenance>) {
        self.lineage = provenance.as_ref().map(|it| it.lineage).or(self.lineage);
        self.view.provenance = provenance;
    }

    fn clear(&mut self, writer: Writer) {
        self.view = View { generation: self.view.generation, ..View::default() };
        self.writer = writer;
    }
}

#[derive(Default)]
pub(crate) struct FileNotes {
    state: Mutex<State>,
    /// Tells the log of a change.
    mark_log: Option<Box<dyn Fn() + Send + Sync>>,
}

impl FileNotes {
    pub(super) fn new(mark_log: Box<dyn Fn() + Send + Sync>) -> Self {
        FileNotes { state: Mutex::default(), mark_log: Some(mark_log) }
    }

    fn mark_log(&self) {
        self.mark_log.iter().for_each(|mark| mark());
    }

    /// Changes it, and has the log follow.
    fn change(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.state.lock());
        self.mark_log();
    }

    pub(crate) fn view(&self) -> View {
        self.state.lock().view()
    }

    /// Returns the provenance of a copy that a stream has made.
    pub(crate) fn copy(&self) -> Option<Provenance> {
        let state = self.state.lock();
        (state.writer == Writer::Stream).then(|| state.view().provenance).flatten()
    }

    /// Returns the Unix milliseconds at which a copy last changed.
    pub(crate) fn changed_unix_ms(&self) -> u64 {
        self.state.lock().time.1
    }

    /// Declares the keys invalid. `is_over`: no later state continues them.
    pub(crate) fn void(&self, is_over: bool) {
        self.change(|state| {
            state.clear(Writer::Nobody);
            state.view.generation += u64::from(is_over);
        });
    }

    /// Takes the state of a file that was saved at some time.
    pub(crate) fn load(
        &self,
        provenance: Provenance,
        notes: &[u8],
        unix_ms: u64,
    ) -> Result<(), Damaged> {
        let notes = frame::notes(notes)?;
        self.change(|state| {
            state.clear(Writer::Nobody);
            notes.into_iter().for_each(|(kind, note)| _ = state.take(kind, note));
            (state.time, state.view.is_still) = ((provenance.position.1, unix_ms), true);
            state.describe(Some(provenance));
        });
        Ok(())
    }

    /// Records that nothing changes any more.
    pub(crate) fn freeze(&self, provenance: Provenance) {
        self.change(|state| {
            if std::mem::take(&mut state.writer) == Writer::Own {
                state.time = (next_position(), unix_us() / 1000);
            }
            state.view.is_still = true;
            state.describe(Some(provenance));
        });
    }
}

/// A primary's side.
impl FileNotes {
    /// Begins a tenure, unless it has begun. `note_all` notes the whole state.
    pub(crate) fn own(&self, provenance: Provenance, note_all: impl FnOnce()) {
        let mut state = self.state.lock();
        let basis = state.view.provenance.as_ref().map(|it| it.basis);
        if state.writer != Writer::Own || basis != Some(provenance.basis) {
            state.clear(Writer::Own);
            state.view.generation += u64::from(state.lineage != Some(provenance.lineage));
            drop(state);
            note_all();
            self.change(|state| state.describe(Some(provenance)));
        }
    }

    /// Ends it, if there is one.
    pub(crate) fn disown(&self) {
        if self.state.lock().writer == Writer::Own {
            self.void(false);
        }
    }

    pub(super) fn note(&self, kind: Kind, note: &[u8]) {
        let mut state = self.state.lock();
        if state.writer == Writer::Own && state.take(kind as u8, note).is_some() {
            drop(state);
            self.mark_log();
        }
    }
}

/// A standby's side. It calls these while it keeps files from taking a view.
impl FileNotes {
    pub(crate) fn expect(&self, provenance: Option<Provenance>) {
        self.state.lock().expected = provenance;
    }

    /// Begins a stream, which has kept the keys or not.
    pub(crate) fn follow(&self, has_keys: bool) {
        self.change(|state| {
            state.clear(Writer::Stream);
            state.view.generation += u64::from(!has_keys);
        });
    }

    pub(crate) fn receive(&self, kind: u8, note: &[u8]) {
        if self.state.lock().take(kind, note).is_some() {
            self.mark_log();
        }
    }

    /// Ends a round, after which the store has a state of the primary or not.
    pub(crate) fn end_round(&self, is_whole: bool) {
        let mut state = self.state.lock();
        let expected = state.expected.as_ref().filter(|_| is_whole);
        if state.writer == Writer::Stream && state.view.provenance.as_ref() != expected {
            let expected = expected.cloned();
            state.describe(expected);
            drop(state);
            self.mark_log();
        }
    }
}
