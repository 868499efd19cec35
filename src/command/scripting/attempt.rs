//! A script on a node of a cluster may meet what it has not declared. Until its end it can be undone: to wait for a slot
//! that a transaction has locked, or to return to its coordinator if it needs other nodes.

use super::patches;
use crate::cluster::{Fence, slot_of};
use crate::command::options::db;
use crate::command::pubsub::{channel_slot, channel_topic, known_receivers};
use crate::command::row::{Command, Context};
use crate::glob::matches;
use crate::resp::{Args, Error};
use crate::spec::flag;
use crate::state::transactions::ledger::{SlotAccess, Slots, Uses};
use crate::state::{Execution, Publication, Server, Topic, Trial};
use crate::store::UndoLog;
use crate::store::tentative::{Message, Tentative};
use std::collections::BTreeSet;

/// Ends a script that is undone. No client sees it.
pub(super) const UNDONE: Error = Error::new("ERR the script is undone");

/// A script that has published more, in bytes, cannot go on tentatively.
const HELD_BYTES_MAX: usize = 256 << 20;

/// Why a script is undone.
pub(super) enum Obstacle {
    OtherNodes,
    Locked(Slots),
    /// A numbered branch, or a request that waits for one, has marked a key.
    Marked,
}

/// A run of a script that can be undone.
pub(super) struct Attempt {
    log: UndoLog,
    tentative: Tentative,
    /// Its coordinator takes it back if it needs other nodes.
    may_return: bool,
    /// The slots that it has used while any were locked. It waits for all at once, or it might never get them.
    used: BTreeSet<u16>,
}

impl Attempt {
    /// Begins one, unless nothing can stop the script.
    #[inline]
    pub(super) fn begin(cx: &mut Context<'_, '_>, fence: &Fence) -> Option<Self> {
        // EXEC holds all shards, and has waited for all slots.
        if cx.session.execution.in_exec {
            return None;
        }
        let Execution { trial, readable, .. } = &cx.session.execution;
        let may_return = *trial == Trial::Running && !fence.has_all() || readable.is_some();
        if !may_return && !cx.server.node()?.ledger.is_in_use() && exclude_transactions(cx).is_ok()
        {
            return None;
        }
        let (log, used) = Default::default();
        Some(Attempt { log, tentative: Tentative::begin(), may_return, used })
    }

    /// Prepares for a command whose shards are locked. Returns false if it cannot be undone: then nothing can stop the
    /// script any more, and the attempt must be [confirmed](Attempt::confirm).
    pub(super) fn prepare(
        &mut self,
        cx: &mut Context<'_, '_>,
        fence: &Fence,
        (row, args): (&Command, Args<'_>),
    ) -> Result<bool, Obstacle> {
        if let Some(readable) = &cx.session.execution.readable {
            cx.keyspace.db = cx.session.db();
            let mut keys = row.keys.positions(args).map(|at| args.at(at));
            let is_answered = row.has(flag::ANY_NODE)
                || row.suits_standbys(args) && keys.all(|key| readable.admits(cx.keyspace, key));
            return is_answered.then_some(true).ok_or(Obstacle::OtherNodes);
        }
        if reaches_further(cx.server, fence, row, args) || self.tentative.bytes() > HELD_BYTES_MAX {
            if self.may_return {
                return Err(Obstacle::OtherNodes);
            }
            return exclude_transactions(cx).map(|()| false);
        }
        if row.keys.is_one() {
            self.use_key(cx, fence, row, args.at(1))?;
        } else if let Some(slot) = channel_slot(row, args).filter(|&it| fence.slots().has(it)) {
            self.use_slot(cx, slot, Some((Uses::CHANNELS, true)))?;
        } else {
            for at in row.keys.positions(args) {
                self.use_key(cx, fence, row, args.at(at))?;
            }
        }
        Ok(true)
    }

    fn use_key(
        &mut self,
        cx: &Context<'_, '_>,
        fence: &Fence,
        row: &Command,
        key: &[u8],
    ) -> Result<(), Obstacle> {
        let hashed = cx.keyspace.store().zip(cx.keyspace.hash(key));
        let slot = hashed.map_or_else(|| slot_of(key), |(store, hash)| store.slot(hash, key));
        if !fence.slots().has(slot) {
            // Otherwise the command is refused.
            return if self.may_return { Err(Obstacle::OtherNodes) } else { Ok(()) };
        }
        self.use_slot(cx, slot, hashed.map(|(_, hash)| (hash, row.has_effects())))
    }

    /// Checks the lock of a slot, and the marks of a `key` in it.
    #[inline]
    fn use_slot(
        &mut self,
        cx: &Context<'_, '_>,
        slot: u16,
        key: Option<(u64, bool)>,
    ) -> Result<(), Obstacle> {
        if let Some(node) = cx.server.node().filter(|node| node.ledger.is_in_use()) {
            self.used.insert(slot);
            if node.ledger.is_locked(slot) {
                return Err(Obstacle::Locked(Slots::These(std::mem::take(&mut self.used))));
            }
            check_marks(cx, &Uses::Keys(key.into_iter().collect()))?;
        }
        Ok(())
    }

    /// Saves what a command may change. Room for it must have been made, which may evict its key.
    pub(super) fn save(&mut self, cx: &mut Context<'_, '_>, row: &Command, args: Args<'_>) {
        if row.flags & (flag::WRITE | flag::MAY_REPLICATE) == 0 {
            return;
        }
        let mut save = |key: &[u8]| {
            if row.has(flag::NAMES_DB) {
                for other in args.from(2).filter_map(|arg| db(arg).ok()) {
                    cx.keyspace.db = other;
                    self.log.save(cx.keyspace, key, |_, _| None);
                }
            }
            cx.keyspace.db = cx.session.db();
            self.log.save(cx.keyspace, key, |view, save| {
                patches::save((row.name, args), (key, view), save)
            });
        };
        if row.keys.is_one() {
            save(args.at(1));
        } else {
            row.keys.positions(args).for_each(|at| save(args.at(at)));
        }
    }

    /// Lets the writes stand, and publishes what was held back.
    pub(super) fn confirm(self, cx: &mut Context<'_, '_>) {
        self.log.discard(cx.keyspace);
        for Message { is_for_shard, channel, text } in self.tentative.confirm() {
            let message = Publication::new(&channel, &text);
            if is_for_shard {
                cx.server.channels.publish_to_shard(&message);
            } else {
                cx.server.channels.publish(&message, matches);
            }
        }
    }

    /// Undoes the script, and notes in the session what becomes of its request. Returns the error that ends it.
    #[cold]
    pub(super) fn undo(self, cx: &mut Context<'_, '_>, obstacle: Obstacle) -> Error {
        self.log.undo(cx.keyspace);
        drop(self.tentative);
        cx.ready.clear();
        if matches!(obstacle, Obstacle::Marked) {
            (cx.session.execution.repeats_script, cx.session.execution.has_met_marks) =
                (true, true);
            return UNDONE;
        }
        let (Obstacle::Locked(slots), Some(node)) = (obstacle, cx.server.node()) else {
            cx.session.execution.trial = Trial::Returned;
            cx.session.execution.repeats_script = cx.session.is_local();
            return UNDONE;
        };
        match node.ledger.pass(&cx.session.client, slots, &cx.server.config) {
            Ok(SlotAccess::Locked) => {}
            Ok(SlotAccess::Free | SlotAccess::Turn) => cx.session.client.wake(),
            Err(error) => return error,
        }
        cx.session.execution.repeats_script = true;
        UNDONE
    }
}

/// Locks all shards, and fails if any slot is locked or any key is marked. A transaction that comes later reads nothing before
/// the script has ended.
fn exclude_transactions(cx: &mut Context<'_, '_>) -> Result<(), Obstacle> {
    cx.keyspace.include_all();
    if cx.server.node().is_some_and(|node| node.ledger.is_any_locked()) {
        return Err(Obstacle::Locked(Slots::All));
    }
    check_marks(cx, &Uses::Slots(Slots::All))
}

fn check_marks(cx: &Context<'_, '_>, uses: &Uses) -> Result<(), Obstacle> {
    let turn = cx.session.execution.turn;
    match cx.server.node().is_some_and(|node| node.ledger.is_marked(uses, turn)) {
        true => Err(Obstacle::Marked),
        false => Ok(()),
    }
}

/// Returns whether a command needs more than its keys and the channels of this node.
#[inline]
fn reaches_further(server: &Server, fence: &Fence, row: &Command, args: Args<'_>) -> bool {
    if !row.keys.is_none() {
        // The patterns of SORT may name keys of any slot.
        row.lock.is_whole() && row.run.check_slots.is_some_and(|check| check(args).is_err())
    } else if let Some(slot) = channel_slot(row, args) {
        let is_unheard = || {
            channel_topic(row) == Topic::Channel && known_receivers(server, args.at(1)) == Some(0)
        };
        !fence.slots().has(slot) && !is_unheard()
    } else {
        row.flags & (flag::READONLY | flag::WRITE | flag::PUBSUB) != 0
    }
}
