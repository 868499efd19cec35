//! Applies records to a store.
//!
//! Nothing that a later record may need expires by the receiver's clock: the sender records its own expiries. A copy
//! may be evicted, however. Commands for it are then skipped, as they would create a fragment of the value.

use super::record::{Damaged, Edit, Key, Metadata, Record, Source};
use super::rounds::Rounds;
use crate::collections::Kind;
use crate::dump::{Assembly, Limits, OwnedValue};
use crate::store::{Access, Error, Expiry, Form, Hold, Insistence, Keyspace, Store, Str};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The id of the next receiver's hold.
static NEXT_ID: AtomicU64 = AtomicU64::new(0);
/// A command that is replayed at a time further from the present leaves a wrong time of last use.
const RECENT_MS: u64 = 1000;

/// What became of a record.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Applied {
    Done,
    /// There was no memory for it. The key does not exist now, and [`Receiver::skip`] must follow.
    Refused,
}

/// A value whose portions are arriving. It is built outside the store.
struct Arriving {
    db: u8,
    name: Arc<[u8]>,
    metadata: Metadata,
    assembly: Assembly,
}

/// The state of a stream of records at its receiver.
pub(crate) struct Receiver {
    store: Arc<Store>,
    id: u64,
    /// What is added to the sender's times.
    shift_ms: i64,
    /// The least of these so far. Deadlines from that time must not pass before those of the sender.
    least_shift_ms: i64,
    hold: Hold,
    /// Portions of a value that was refused or skipped are ignored.
    arriving: Option<Arriving>,
    insistence: Option<Insistence>,
    /// Each key is marked in the open one of these rounds before it changes, so that nobody reads half of a round.
    pub(crate) rounds: Option<Arc<Rounds>>,
    /// For a file: the time that stands for the moment of the current records, as far as uses of keys are concerned.
    pub(crate) used_at: Option<u64>,
    /// The sender can keep the keys that do not fit.
    pub(crate) forbids_eviction: bool,
    /// The keys that were evicted for those of moving slots.
    pub(crate) evicted: u64,
    /// A swap of databases has made keys exempt after keys were evicted, so some exempt keys may be missing.
    pub(crate) may_lack_exempt: bool,
}

/// Converts a time to the receiver's clock.
pub(crate) fn shifted(time: u64, shift_ms: i64) -> u64 {
    time.saturating_add_signed(shift_ms).clamp(1, i64::MAX as u64)
}

impl Receiver {
    pub(crate) fn new(store: Arc<Store>, shift_ms: i64) -> Self {
        let (id, hold) =
            (NEXT_ID.fetch_add(1, Relaxed), Hold { until: u64::MAX, lapses_at: u64::MAX });
        store.budget.begin_receiving();
        Receiver {
            store,
            id,
            shift_ms,
            least_shift_ms: i64::MAX,
            rounds: None,
            hold,
            arriving: None,
            insistence: None,
            used_at: None,
            forbids_eviction: false,
            may_lack_exempt: false,
            evicted: 0,
        }
    }

    /// Changes what is added to the sender's times from now on.
    pub(crate) fn set_shift(&mut self, shift_ms: i64) {
        self.shift_ms = shift_ms;
    }

    /// Notes that the sender has compressed values, so that they may not fit here otherwise.
    pub(crate) fn expect_compressed(&mut self) {
        self.insistence = Some(self.store.compression.insist());
    }

    pub(crate) fn store(&self) -> &Arc<Store> {
        &self.store
    }

    /// Lets keys expire as usual at this time, in case the sender freezes. Returns false if that has already happened.
    pub(crate) fn renew(&mut self, now: u64, lapses_at: u64) -> bool {
        let is_held = now < self.hold.lapses_at;
        if is_held {
            self.hold.lapses_at = lapses_at;
            self.store.budget.horizon.set(self.id, Some(self.hold));
        }
        is_held
    }

    /// Applies a record of the time.
    pub(crate) fn advance(&mut self, time: u64) {
        self.least_shift_ms = self.least_shift_ms.min(self.shift_ms);
        self.hold.until = shifted(time, self.least_shift_ms);
        self.store.budget.horizon.set(self.id, Some(self.hold));
    }

    /// Returns the key whose portions are expected.
    pub(crate) fn arriving(&self) -> Option<(u8, Arc<[u8]>)> {
        self.arriving.as_ref().map(|arriving| (arriving.db, arriving.name.clone()))
    }

    /// Skips a record of a key, and further portions of its value. No shard may be locked.
    pub(crate) fn skip(&mut self) {
        let partial = self.arriving.take().and_then(|arriving| arriving.assembly.abandon());
        partial.into_iter().for_each(|object| self.store.discard(object));
    }

    /// Adds a portion to its value, for which no shard need be locked. [`Receiver::apply`] must follow.
    pub(crate) fn assemble(&mut self, portion: &[u8]) -> Result<(), Damaged> {
        let Some(arriving) = &mut self.arriving else { return Ok(()) };
        arriving.assembly.add(portion).map_err(|_| Damaged)
    }

    /// Applies a record of a key, which must be locked. `execute` runs a command, and returns whether it has succeeded.
    pub(crate) fn apply(
        &mut self,
        keyspace: &mut Keyspace<'_>,
        (key, record): (Key<'_>, &Record<'_>),
        execute: impl FnOnce(&mut Keyspace<'_>, &Edit<'_>) -> Result<bool, Damaged>,
    ) -> Result<Applied, Damaged> {
        let is_done = match *record {
            Record::String(_, metadata, value) => {
                let put = |keyspace: &mut Keyspace<'_>, at| {
                    put_string(keyspace, key, (value.into(), metadata), at)
                };
                self.put(keyspace, key, (metadata, value.len()), put)
            }
            Record::Value(_, metadata, size) => {
                keyspace.remove(key.name);
                let assembly = Assembly::new(Limits::default(), self.shift_ms);
                self.arriving =
                    Some(Arriving { db: key.db, name: key.name.into(), metadata, assembly });
                // Otherwise, all keys would be evicted in vain. A copy may be more compact than its original.
                self.store
                    .budget
                    .could_hold(usize::try_from(size / 4 * 3).unwrap_or(usize::MAX / 2))
            }
            Record::Portion { is_last: true, .. } => self.finish(keyspace, key)?,
            // Room is made in as many steps as there are portions.
            Record::Portion { .. } => {
                let bytes = self.arriving.as_ref().map_or(0, |arriving| arriving.assembly.bytes());
                keyspace.make_room(bytes).is_ok()
            }
            Record::Edit(_, ref edit) => {
                keyspace.defer_eviction();
                let edited = self.edit(keyspace, key, edit, execute);
                keyspace.resume_eviction();
                let tier = &self.store.tier;
                // An edit without a deadline leaves a lasting key, unless it is the PERSIST of a plain string.
                if tier.is_in_use()
                    && !(tier.may_evict(edit.deadline.is_some())
                        && (edit.deadline.is_some() || !self.store.budget.keeps_lasting()))
                    && keyspace.view_stored(key.name).is_none()
                {
                    tier.note_protection();
                }
                edited?
            }
            Record::Carry(_, metadata, source) => self.carry(keyspace, key, metadata, source),
            Record::Removal(_) => {
                keyspace.remove(key.name);
                true
            }
            Record::Use { frequency, .. } => {
                self.at_time_of_use(keyspace, |keyspace| keyspace.repeat_use(key.name, frequency));
                true
            }
            Record::Time(_) | Record::Flush(_) | Record::Swap(..) => return Err(Damaged),
        };
        if !is_done {
            keyspace.remove(key.name);
        }
        if keyspace.is_journaled() {
            keyspace.close_changes();
        }
        Ok(if is_done { Applied::Done } else { Applied::Refused })
    }

    /// Gives a key the value of another one, which must be locked too. Returns whether there was room.
    fn carry(
        &self,
        keyspace: &mut Keyspace<'_>,
        key: Key<'_>,
        metadata: Metadata,
        Source { key: source, is_kept }: Source<'_>,
    ) -> bool {
        keyspace.clear_key();
        keyspace.db = source.db;
        let old = keyspace.view_stored(source.name).and_then(|view| view.expires_at);
        let is_due = old.is_some_and(|at| at <= keyspace.now);
        let lifted = if is_due { keyspace.set_deadline(source.name, None) } else { Ok(()) };
        let carried = lifted.and_then(|()| match is_kept {
            true => keyspace.copy((source.name, Access::Measure), (key.db, key.name), |_, it| it),
            false => keyspace.carry(source.name, key.db, key.name),
        });
        let restored = keyspace.set_deadline(source.name, old);
        keyspace.db = key.db;
        if carried == Ok(false) {
            // The source has been evicted here, so its value counts as evicted under the new name too, unless that is exempt.
            keyspace.remove(key.name);
            let rules = self.store.budget.exemptions();
            return restored.is_ok() && !rules.is_some_and(|it| it.names(key.db, key.name));
        }
        let Metadata { deadline, idle_s, frequency, .. } = metadata;
        let deadline = deadline.map(|at| shifted(at, self.shift_ms));
        if deadline.is_none_or(|at| at > keyspace.now) {
            self.at_time_of_use(keyspace, |it| it.note_uses(key.name, Some(idle_s), frequency));
        }
        carried.and(restored).is_ok() && keyspace.set_deadline(key.name, deadline).is_ok()
    }

    /// Stores the value whose last portion has arrived. Returns whether there was room.
    fn finish(&mut self, keyspace: &mut Keyspace<'_>, key: Key<'_>) -> Result<bool, Damaged> {
        let Arriving { metadata, assembly, .. } = self.arriving.take().ok_or(Damaged)?;
        let value = assembly.finish().map_err(|_| Damaged)?;
        Ok(self.put(keyspace, key, (metadata, value.bytes()), |keyspace, at| match value {
            OwnedValue::Str(string) => put_string(keyspace, key, ((&string).into(), metadata), at),
            OwnedValue::Object(object) => keyspace.put_any(key.name, object, at.unwrap_or(0)),
        }))
    }

    /// Stores a value of some size by `put`, which gets its deadline. Returns whether there was room.
    fn put(
        &self,
        keyspace: &mut Keyspace<'_>,
        key: Key<'_>,
        (metadata, bytes): (Metadata, usize),
        put: impl FnOnce(&mut Keyspace<'_>, Option<u64>) -> Result<(), Error>,
    ) -> bool {
        let deadline = metadata.deadline.map(|at| shifted(at, self.shift_ms));
        let bytes = key.name.len() + bytes;
        let has_room = keyspace.has_room(bytes) || {
            keyspace.remove(key.name);
            keyspace.make_room(bytes).is_ok()
        };
        let overfills_disk =
            self.forbids_eviction && self.store.tier.is_full(&self.store.budget, bytes);
        let is_stored = has_room && !overfills_disk && put(keyspace, deadline).is_ok();
        if is_stored && deadline.is_none_or(|at| at > keyspace.now) {
            let Metadata { idle_s, frequency, .. } = metadata;
            self.at_time_of_use(keyspace, |it| it.note_uses(key.name, Some(idle_s), frequency));
        }
        is_stored
    }

    /// Sets the access history of a key, as of the moment of the current record.
    #[inline]
    fn at_time_of_use(&self, keyspace: &mut Keyspace<'_>, set: impl FnOnce(&mut Keyspace<'_>)) {
        let now = keyspace.now;
        keyspace.now = self.used_at.map_or(now, |at| at.min(now));
        set(keyspace);
        keyspace.now = now;
    }

    /// Repeats a change in place, at the sender's time. Returns whether that has succeeded.
    fn edit(
        &self,
        keyspace: &mut Keyspace<'_>,
        key: Key<'_>,
        edit: &Edit<'_>,
        execute: impl FnOnce(&mut Keyspace<'_>, &Edit<'_>) -> Result<bool, Damaged>,
    ) -> Result<bool, Damaged> {
        if self.store.tier.is_in_use() && !edit.words.is_empty() && !keyspace.is_readable(key.name)
        {
            return Ok(true);
        }
        let Some(view) = keyspace.view_stored(key.name) else { return Ok(true) };
        // The times in a stream are ids and history in Unix time, not deadlines, so they are not shifted.
        let is_stream = view.value.kind() == Kind::Stream;
        let then = if is_stream { edit.now } else { shifted(edit.now, self.shift_ms) };
        let now = keyspace.now;
        if !edit.words.is_empty() {
            let is_due = view.expires_at.is_some_and(|at| at <= then.max(now));
            if is_due && keyspace.set_deadline(key.name, None).is_err() {
                return Ok(false);
            }
            let (evictions, was_exempt) =
                (keyspace.evictions_near(key.name), keyspace.is_exempt(key.name));
            (keyspace.now, keyspace.is_replaying) = (then, true);
            let executed = execute(keyspace, edit);
            // The counter is read at the command's time, since the time until now must not make it decay.
            let view = (now.abs_diff(then) > RECENT_MS).then(|| keyspace.view_stored(key.name));
            let late_frequency = view.flatten().map(|view| view.frequency);
            (keyspace.now, keyspace.is_replaying) = (now, false);
            if let Some(frequency) = late_frequency {
                self.at_time_of_use(keyspace, |it| it.note_uses(key.name, Some(0), frequency));
            }
            // A command that is too large for deferred eviction may have evicted its own key, and created it anew.
            let has_evicted = keyspace.evictions_near(key.name) != evictions;
            if !executed? || has_evicted && !was_exempt {
                return Ok(false);
            }
        }
        let deadline = edit.deadline.map(|at| shifted(at, self.shift_ms));
        Ok(keyspace.set_deadline(key.name, deadline).is_ok())
    }
}

fn put_string(
    keyspace: &mut Keyspace<'_>,
    key: Key<'_>,
    (value, metadata): (Str<'_>, Metadata),
    deadline: Option<u64>,
) -> Result<(), Error> {
    let expiry = deadline.map_or(Expiry::Never, Expiry::At);
    keyspace.put_as(key.name, value, expiry, Form::of_copy(metadata.is_counter))
}

impl Drop for Receiver {
    fn drop(&mut self) {
        if self.evicted > 0 {
            tracing::warn!(
                keys = self.evicted,
                "keys were evicted for those of slots that moved here: raise maxmemory or add a node"
            );
        }
        self.skip();
        self.store.budget.horizon.set(self.id, None);
        self.store.budget.end_receiving();
    }
}
