//! The records that wait for a reader. Writers append them, and are slowed down if too many wait.

use super::record::{self, Edit, Key, Metadata, Record};
use super::rounds::Rounds;
use crate::dump::{Frozen, append_part};
use crate::store::DbSet;
use crate::store::{Change, Outline, Recorder, Value};
use parking_lot::Mutex;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

/// The size of a block, in bytes.
pub(super) const BLOCK_BYTES: usize = 64 << 10;
/// A value that takes more memory is cloned, which shares this memory, and encoded by the reader.
const ENCODED_BYTES_MAX: usize = 4 << 10;
/// Instead of a longer command, the value is recorded: unlike a command, it is split into parts.
const COMMAND_BYTES_MAX: usize = 32 << 20;
/// Writers pause for a millisecond for each megabyte of changes that wait beyond this, ...
const LAG_BYTES: usize = 8 << 20;
/// ... but at most this long, since a coordinator's link also has requests for other keys.
const PAUSE_MAX: Duration = Duration::from_millis(200);
/// A clone counts as at most this many bytes of changes.
const CLONE_BYTES_MAX: usize = 1 << 20;
/// Maximum memory of the waiting records.
pub(super) const BYTES_MAX: usize = 256 << 20;

/// What waits in a queue.
pub(super) enum Item {
    /// Records.
    Block(Vec<u8>),
    /// A record that announces a value, and the value.
    Clone(Vec<u8>, Frozen),
}

/// The records since the reader last took them.
#[derive(Default)]
pub(super) struct Round {
    pub(super) items: VecDeque<Item>,
    /// The positions of the clones, by database and name, with the database that they were recorded in, and their sizes.
    clones: HashMap<(u8, Vec<u8>), (usize, u8, usize)>,
    bytes: usize,
    /// The size of the clones. They take that much memory once the store has changed its own values.
    cloned_bytes: usize,
    /// The size of the changes, without what the walk has found.
    pub(super) changed_bytes: usize,
    /// The databases that were flushed or swapped, as a bit set, unless they had no records.
    pub(super) replaced: DbSet,
    /// Those with records in any round so far.
    used: DbSet,
}

impl Round {
    /// Returns this round, and begins the next one.
    pub(super) fn take(&mut self) -> Round {
        std::mem::replace(self, Round { used: self.used, ..Round::default() })
    }

    fn write(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        if !matches!(self.items.back(), Some(Item::Block(block)) if block.len() < BLOCK_BYTES - ENCODED_BYTES_MAX)
        {
            self.items.push_back(Item::Block(Vec::new()));
        }
        if let Some(Item::Block(block)) = self.items.back_mut() {
            let before = block.len();
            write(block);
            self.bytes += block.len() - before;
        }
    }

    pub(super) fn push(&mut self, record: &Record<'_>) {
        self.write(|out| record.append(out));
    }

    /// Records a value. Returns its size if it was cloned.
    fn push_value(&mut self, key: Key<'_>, view: &Outline<'_>) -> usize {
        self.supersede(key);
        let size = view.value.string_len().unwrap_or(view.charged);
        let head = Record::Value(key, Metadata::of(view), size as u64);
        if size > ENCODED_BYTES_MAX {
            let mut block = Vec::new();
            head.append(&mut block);
            self.bytes += 2 * (block.len() + size_of::<Item>());
            self.clones.insert((key.db, key.name.to_vec()), (self.items.len(), key.db, size));
            self.cloned_bytes += size;
            self.items.push_back(Item::Clone(block, Frozen::of(view.value)));
            return size;
        }
        match view.value.open(&mut Vec::new()) {
            Value::Str(string) => self.push(&Record::String(key, Metadata::of(view), &string)),
            value => self.write(|out| {
                head.append(out);
                record::portion(out, |out| {
                    append_part(out, value);
                    false
                });
            }),
        }
        0
    }

    /// Replaces the clone of a key's old value by a removal, so that clones keep no memory that the store has given up.
    fn supersede(&mut self, key: Key<'_>) {
        if !self.clones.is_empty()
            && let Some((at, db, size)) = self.clones.remove(&(key.db, key.name.to_vec()))
        {
            self.cloned_bytes -= size;
            self.items[at] = removal(Key { db, ..key });
        }
    }
}

fn removal(key: Key<'_>) -> Item {
    let mut block = Vec::new();
    Record::Removal(key).append(&mut block);
    Item::Block(block)
}

/// The state that a reader shares with the writers.
#[derive(Default)]
pub(super) struct State {
    pub(super) round: Round,
    /// Writers pause at least this long.
    pub(super) brake: Duration,
    /// Each key is recorded as removed, which tells only its name.
    pub(super) has_names_only: bool,
    /// Set while nobody reads: writers do not pause, and the records may take this many bytes.
    pub(super) backlog: Option<usize>,
    pub(super) rounds: Option<Arc<Rounds>>,
    pub(super) has_ended: bool,
    pub(super) has_overflowed: bool,
}

impl State {
    /// Returns where records go, unless there will be no more.
    fn open(&mut self) -> Option<&mut Round> {
        if let Some(rounds) = &self.rounds {
            rounds.mark();
        }
        let Round { bytes, cloned_bytes, .. } = self.round;
        let is_full =
            bytes > BYTES_MAX || self.backlog.is_some_and(|most| bytes + cloned_bytes > most);
        if !self.has_ended && is_full {
            (self.round, self.has_ended, self.has_overflowed) = (Round::default(), true, true);
        }
        (!self.has_ended).then_some(&mut self.round)
    }
}

/// The queue of a reader.
#[derive(Default)]
pub(super) struct Queue(pub(super) Mutex<State>);

impl Recorder for Queue {
    fn key(&self, db: u8, name: &[u8], change: Change<'_>) -> Duration {
        let (mut state, key) = (self.0.lock(), Key { db, name });
        let (brake, has_names_only) = (state.brake, state.has_names_only);
        let pause_max = if state.backlog.is_some() { Duration::ZERO } else { PAUSE_MAX };
        let Some(round) = state.open() else { return Duration::ZERO };
        round.used |= 1 << db;
        let (before, mut cloned) = (round.bytes, 0);
        match if has_names_only { Change::Removed } else { change } {
            Change::Removed => {
                round.supersede(key);
                round.push(&Record::Removal(key));
            }
            Change::Edited { view, now, words }
                if words.iter().map(|word| word.len()).sum::<usize>() <= COMMAND_BYTES_MAX =>
            {
                let edit = Edit { deadline: view.expires_at, now, words: words.into() };
                round.push(&Record::Edit(key, edit));
            }
            Change::Found(view) | Change::Written(view) | Change::Edited { view, .. } => {
                cloned = round.push_value(key, view).min(CLONE_BYTES_MAX);
            }
        }
        if !matches!(change, Change::Found(_)) {
            round.changed_bytes += round.bytes - before + cloned;
        }
        let excess_mb = round.changed_bytes.saturating_sub(LAG_BYTES) >> 20;
        Duration::from_millis(excess_mb as u64).max(brake).min(pause_max)
    }

    fn flush(&self, db: Option<u8>) {
        if let Some(round) = self.0.lock().open() {
            let flushed = round.clones.extract_if(|(of, _), _| db.is_none_or(|db| db == *of));
            flushed.for_each(|((_, name), (at, db, size))| {
                round.cloned_bytes -= size;
                round.items[at] = removal(Key { db, name: &name });
            });
            round.replaced |= db.map_or(DbSet::MAX, |db| 1 << db) & round.used;
            round.push(&Record::Flush(db));
        }
    }

    fn swap(&self, a: u8, b: u8) {
        if let Some(round) = self.0.lock().open() {
            let swapped: Vec<_> =
                round.clones.extract_if(|(db, _), _| [a, b].contains(db)).collect();
            round
                .clones
                .extend(swapped.into_iter().map(|((db, name), at)| ((a + b - db, name), at)));
            let both = 1 << a | 1 << b;
            if round.used & both != 0 {
                round.used |= both;
                round.replaced |= both;
            }
            round.push(&Record::Swap(a, b));
        }
    }
}
