//! The prepared branches in the stream to a standby, which goes on with them if it takes over.

use super::locks::Slots;
use super::work::{Step, Work};
use super::{Branch, Ledger, State};
use crate::cluster::commit::Commit;
use crate::cluster::now_ms;
use crate::journal::shifted;
use crate::resp::{Args, ArgsBuf, Proto};
use crate::state::clients::client::Client;
use crate::state::fields::{join, number, split};
use crate::state::transactions::note::{Note, Part};
use crate::state::transactions::packed::Unpacked;
use crate::store::{DATABASES_MAX, Policy, Store};
use bytes::{Bytes, BytesMut};
use std::time::Duration;

/// The most runs that a node answers for. A table remembers fewer takeovers.
const RUNS_MAX: usize = 64;

/// Returns the id of a request's command, which differs between releases.
type Lookup = fn(Args<'_>) -> Option<u16>;

/// Puts a note into the stream. It is encoded only if there is one.
pub(super) type Notes = Box<dyn Fn(&dyn Fn() -> Vec<u8>) + Send>;

/// What has happened to a branch.
#[derive(Clone, Copy)]
pub(super) enum News {
    Prepared,
    Changed,
    Ended,
}

/// The fields of a step are its mode, its events and its request. With `has_reply`, the mode
/// has four bytes instead of two, and the drafted reply follows them.
fn encode_step(step: &Step, has_reply: bool) -> Option<Vec<u8>> {
    let mut mode = vec![step.db, step.is_quiet.into()];
    if has_reply {
        mode.extend([step.proto.version() as u8, step.is_queued.into()]);
        if let Some(reply) = step.reply.as_ref().filter(|_| step.is_queued) {
            mode.extend_from_slice(&reply.end(reply.len()));
        }
    }
    let words = step.request.iter().flat_map(|(_, args)| args.args().from(0));
    let fields = [&mode[..], step.events.as_bytes()].into_iter().chain(words);
    (has_reply || step.request.is_some()).then(|| join(fields))
}

fn database(db: u8) -> Option<u8> {
    (usize::from(db) < DATABASES_MAX).then_some(db)
}

/// Adds a step to the work of a branch.
fn decode_step(bytes: &[u8], lookup: Lookup, work: &mut Work) -> Option<()> {
    let fields = split(bytes)?;
    let [&[db, is_quiet, ref more @ ..], events, ref words @ ..] = fields[..] else { return None };
    let (&[proto, is_queued], reply) = more.split_first_chunk().unwrap_or((&[2, 0], &[]));
    let args = ArgsBuf::build(words);
    work.keeps_outcome |= !more.is_empty();
    work.steps.push(Step {
        request: if words.is_empty() { None } else { Some((lookup(args.args())?, args)) },
        db: database(db)?,
        proto: if proto == 3 { Proto::Resp3 } else { Proto::Resp2 },
        is_quiet: is_quiet != 0,
        is_repeated: false,
        events: String::from_utf8_lossy(events).into_owned(),
        writer: 0,
        writes_before: 0,
        member: 0,
        is_queued: is_queued != 0,
        reply: (!reply.is_empty()).then(|| BytesMut::from(reply).into()),
    });
    Some(())
}

fn encode_part(id: u64, commit: &[u8], branch: &Branch) -> Vec<u8> {
    let none = Work::default();
    let work = branch.work.as_deref().unwrap_or(&none);
    let steps = join(work.steps.iter().filter_map(|step| encode_step(step, work.keeps_outcome)));
    let keys = work.originals.keys().chain(&work.missing);
    let keys = join(keys.map(|(db, name)| [&[*db][..], &name[..]].concat()));
    let slots = &branch.slots.encode();
    let time = work.now.or(work.proposed_at).unwrap_or(0);
    let (epoch, packed) = (branch.epoch, work.packed.as_deref());
    Note::Part(Part { id, commit, epoch, slots, time, steps: &steps, keys: &keys, packed }).encode()
}

fn decode_part(part: Part<'_>, shift_ms: i64, lookup: Lookup) -> Option<Branch> {
    let Part { commit, epoch, slots, time, steps, keys, packed, .. } = part;
    let key = |key: &[u8]| Some((database(*key.first()?)?, key[1..].to_vec()));
    let mut work = Work {
        missing: split(keys)?.into_iter().map(key).collect::<Option<_>>()?,
        now: (time != 0).then(|| shifted(time, shift_ms)),
        keeps_outcome: packed.is_some(),
        packed: packed.map(Bytes::copy_from_slice),
        ..Work::default()
    };
    split(steps)?.into_iter().try_for_each(|step| decode_step(step, lookup, &mut work))?;
    let commit = Commit::decode(commit)?;
    Some(Branch {
        client: Client::inner(0),
        is_shared: commit.number > 0,
        epoch,
        slots: Slots::decode(slots),
        locked_ms: None,
        sealed_ms: None,
        commit: Some(commit),
        work: Some(Box::new(work)),
        is_applied: false,
    })
}

/// A branch in the notes of a file.
pub(crate) struct Undecided {
    pub(crate) id: u64,
    pub(crate) is_committed: bool,
    /// See [`Commit::number`].
    pub(crate) number: u64,
    /// The time of its commands, and those that are not applied, with their databases.
    pub(crate) now: Option<u64>,
    pub(crate) steps: Vec<(u8, ArgsBuf)>,
}

/// Returns the branches in these notes, or `None` if one is invalid.
pub(crate) fn undecided<'a>(
    notes: impl Iterator<Item = &'a [u8]>,
    lookup: Lookup,
) -> Option<Vec<Undecided>> {
    let ledger = Ledger::new(Store::new(0, Policy::NoEviction).into());
    for note in notes {
        ledger.apply_note(note, 0, lookup)?;
    }
    let describe = |(id, branch): (u64, Branch)| {
        let work = branch.work.unwrap_or_default();
        let mut steps: Vec<_> =
            work.steps.into_iter().filter_map(|step| Some((step.db, step.request?.1))).collect();
        let unpacked = Unpacked::new(work.packed.as_deref().unwrap_or_default())?;
        steps.extend(unpacked.commands().map(|(head, args)| (head.db, args.to_owned())));
        Some(Undecided {
            id,
            number: branch.commit.as_ref().map_or(0, |it| it.number),
            is_committed: branch.commit.is_some_and(|it| it.is_committed()),
            now: work.now,
            steps,
        })
    };
    ledger.state.into_inner().inherited.into_iter().map(describe).collect()
}

impl State {
    /// Tells the standby of a branch that other parties may count on.
    pub(super) fn note(&self, id: u64, news: News) {
        let Some(notes) = &self.notes else { return };
        let Some(branch) = self.branches.get(&id) else { return };
        let Some(commit) = branch.commit.as_ref().filter(|commit| commit.has_others()) else {
            return;
        };
        notes(&|| match news {
            News::Prepared => encode_part(id, &commit.encode(), branch),
            News::Changed => {
                Note::Commit { id, commit: &commit.encode(), is_applied: branch.is_applied }
                    .encode()
            }
            News::Ended => Note::End { id }.encode(),
        });
    }
}

impl Ledger {
    /// Tells a new standby of all branches, and of later ones. No shard may be locked.
    pub(crate) fn note_all(&self, notes: Notes) {
        let is_lent = |branch: &Branch| branch.is_applying() && branch.work.is_none();
        let mut state = self.state.lock();
        let runs = join(state.runs.iter().map(|run| run.to_le_bytes()));
        notes(&|| Note::Runs(&runs).encode());
        state.notes = Some(notes);
        for &id in state.branches.keys() {
            state.note(id, News::Prepared);
            state.note(id, News::Changed);
        }
        let lent = state.select(is_lent);
        drop(state);
        // The standby has no steps of these, so it needs their writes before it counts as in sync.
        while lent.iter().any(|id| self.state.lock().branches.get(id).is_some_and(is_lent)) {
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    /// Applies a note at a standby. Returns `None` if it is invalid. No shard may be locked.
    pub(crate) fn apply_note(&self, note: &[u8], shift_ms: i64, lookup: Lookup) -> Option<()> {
        match Note::parse(note)? {
            Note::Runs(runs) => {
                self.state.lock().inherited_runs =
                    split(runs)?.into_iter().map(number).collect::<Option<_>>()?;
            }
            Note::Part(part @ Part { id, .. }) => {
                let mut branch = decode_part(part, shift_ms, lookup)?;
                self.keep_originals(id, &mut branch);
                self.state.lock().inherited.insert(id, branch);
            }
            Note::Commit { id, commit, is_applied } => {
                let commit = Commit::decode(commit)?;
                // Its whole state may still be to come.
                if let Some(branch) = self.state.lock().inherited.get_mut(&id) {
                    (branch.commit, branch.is_applied) = (Some(commit), is_applied);
                    if branch.is_applied {
                        branch.work = None;
                        self.hold_expiry(id, None);
                    }
                }
            }
            Note::End { id } => {
                self.state.lock().inherited.remove(&id);
                self.hold_expiry(id, None);
            }
        }
        Some(())
    }

    /// Protects the keys that a branch has read from expiry and eviction, as far as they are here.
    fn keep_originals(&self, id: u64, branch: &mut Branch) {
        let Some(work) = &mut branch.work else { return };
        let Some(now) = work.now else { return };
        self.hold_expiry(id, work.now);
        for (db, name) in std::mem::take(&mut work.missing) {
            let original = self.store.lock_keys(db, now, std::iter::once(&name[..])).freeze(&name);
            match original {
                Some(original) => _ = work.originals.insert((db, name), original),
                None => _ = work.missing.insert((db, name)),
            }
        }
    }

    /// Makes the primary's branches those of this node, and locks their slots.
    pub(crate) fn take_over(&self) {
        let mut branches = std::mem::take(&mut self.state.lock().inherited);
        branches.iter_mut().for_each(|(&id, branch)| self.keep_originals(id, branch));
        self.change(|state| {
            state.runs.extend(state.inherited_runs.drain(..).take(RUNS_MAX - 1));
            let now = Some(now_ms());
            for (id, branch) in branches {
                match branch.commit.as_ref().map_or(0, |it| it.number) {
                    _ if branch.is_applied => {}
                    0 => state.locks.holders.add(id, &branch.slots),
                    number => {
                        state.locks.share(id, &branch.slots);
                        state.order.inherit(id, branch.slots.clone(), number);
                    }
                }
                state.branches.insert(id, Branch { locked_ms: now, sealed_ms: now, ..branch });
                state.follow_commit(id);
            }
        });
        self.begun.notify_one();
    }

    /// Forgets what a primary has noted.
    pub(crate) fn forget_notes(&self) {
        let mut state = self.state.lock();
        state.inherited_runs.clear();
        state.inherited.drain().for_each(|(id, _)| self.hold_expiry(id, None));
    }

    /// Forgets all branches, as in a restart. The standby is not told: they may be its own now.
    pub(crate) fn abdicate(&self) {
        self.change(|state| {
            (state.notes, state.runs) = (None, vec![fastrand::u64(..)]);
            state.links.drain().for_each(|(_, link)| link.client.kill());
            for id in state.select(|_| true) {
                state.end(id);
            }
        });
    }
}
