//! Slots whose keys other nodes copy to this node, because it will own them next.
//!
//! ```text
//!   current primary                                        next primary
//!     LARDER IMPORT first last ...     --------------->  removes its older keys of these slots, then accepts
//!     LARDER JOURNAL ...               --------------->  writes to them, from this connection only
//!     (stops serving the slots)
//!     LARDER IMPORTED epoch first last --------------->  the copy is complete; table `epoch` took the slots
//! ```
//!
//! FLUSHDB and SWAPDB also run on this node, earlier or later than on the current primary. The primary therefore asks with
//! LARDER FLUSHED which databases have lost copied keys, has the rest of their copies removed (LARDER RENEW), and
//! copies them again.
//!
//! If this node has no memory for some keys, the primary finally reports their number with LARDER LOST.
//!
//! When a table assigns the slots to this node, the node keeps the copied keys only if their last primary lost them in
//! the epoch that LARDER IMPORTED named: then nobody can have changed the keys since. Otherwise it removes them, like
//! the keys of all slots that are not complete.

use crate::cluster::table::runs::SlotRuns;
use crate::cluster::table::{Epoch, Slot, Table};
use crate::slot::SlotSet;
use crate::store::DbSet;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The slots that are being copied to this node, and those whose copy is complete.
pub(crate) struct Imports(Mutex<State>);

/// Databases whose copies differ from the data of their primary, as bit sets of the first 16.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Outdated {
    /// Their keys must be copied again.
    pub(crate) missing: u16,
    /// They were flushed after the primary had lost their slots: the copied keys must be removed.
    pub(crate) flushed: u16,
}

/// Why slots are not complete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Incomplete {
    /// The connection is not copying them.
    NotCopied,
    /// These databases were flushed or swapped.
    Outdated(Outdated),
}

/// The databases that a connection copies, as bit sets.
#[derive(Default)]
struct Databases {
    /// It has written to them.
    written: DbSet,
    /// They have been flushed or swapped here since.
    flushed: DbSet,
}

struct State {
    /// By connection: the slots that it asks for.
    asked: BTreeMap<u64, SlotSet>,
    /// By connection: the slots that it may write to soon.
    admitted: BTreeMap<u64, SlotSet>,
    /// By connection: the slots that it may write to.
    open: BTreeMap<u64, SlotSet>,
    /// By connection: the databases that it copies.
    databases: BTreeMap<u64, Databases>,
    /// For each flushed database, the highest epoch of a table by which a flush was routed here. Also concerns
    /// connections that begin later: the primary may execute the same flush after they have copied its keys.
    flushes: BTreeMap<u8, Epoch>,
    /// By connection: the member that opened it.
    members: BTreeMap<u64, String>,
    /// Slots that a newer connection of the same member copies from the beginning. Their keys must be removed first.
    replaced: SlotSet,
    /// The number of keys that were not copied, because there was no memory for them.
    lost: u64,
    /// The number of keys that were evicted to make room for copies.
    evicted: u64,
    /// For each complete slot, the epoch in which its primary lost it; 0 for all others.
    complete: SlotRuns<Epoch>,
    /// What the standby knows of them.
    told: Option<SlotRuns<Epoch>>,
}

impl Default for Imports {
    fn default() -> Self {
        let complete = SlotRuns::new(0);
        let [asked, admitted, open] = [BTreeMap::new(), BTreeMap::new(), BTreeMap::new()];
        let (databases, flushes, members) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
        let replaced = SlotSet::default();
        Imports(Mutex::new(State {
            asked,
            admitted,
            open,
            databases,
            flushes,
            members,
            replaced,
            lost: 0,
            evicted: 0,
            told: None,
            complete,
        }))
    }
}

impl Imports {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Handles a connection's request to write keys of slots. Returns whether it may do so already; otherwise it must
    /// ask again shortly. `member` names the member that opened the connection, or is empty. Older connections of the
    /// same member lose access to these slots, since this node may not have noticed that such a connection has ended.
    pub(crate) fn ask(&self, client: u64, member: &str, slots: &SlotSet) -> bool {
        let is_open = self.is_open(client, slots);
        if !is_open {
            let mut state = self.state();
            state.asked.insert(client, slots.clone());
            state.replace(client, member, slots);
            state.members.insert(client, member.to_owned());
        }
        is_open
    }

    /// Returns whether a connection may write keys of all these slots.
    pub(crate) fn is_open(&self, client: u64, slots: &SlotSet) -> bool {
        self.state().open.get(&client).is_some_and(|open| slots.without(open).is_empty())
    }

    /// Returns whether a connection may write keys of a slot. If so, records that it writes to this database.
    pub(crate) fn admits(&self, client: u64, slot: u16, db: u8) -> bool {
        let mut state = self.state();
        let is_open = state.open.get(&client).is_some_and(|open| open.has(slot));
        if is_open {
            state.databases.entry(client).or_default().written |= 1 << db;
        }
        is_open
    }

    /// Returns the slots whose keys a connection may write. If there are any, records that it writes to this database.
    pub(crate) fn open_to(&self, client: u64, db: u8) -> SlotSet {
        let mut state = self.state();
        let Some(open) = state.open.get(&client).cloned() else { return SlotSet::default() };
        state.databases.entry(client).or_default().written |= 1 << db;
        open
    }

    /// Marks slots as complete: the connection has copied all keys that their primary had when it lost them, in this
    /// epoch. The primary may repeat this on another connection, if it has not received the reply.
    ///
    /// # Errors
    /// The connection is not copying these slots, or databases were flushed or swapped here.
    pub(crate) fn complete(
        &self,
        client: u64,
        runs: &[Range<u16>],
        epoch: Epoch,
    ) -> Result<(), Incomplete> {
        let mut state = self.state();
        let is_complete = |run: &Range<u16>| {
            state.complete.within(run.clone()).all(|(_, of)| epoch > 0 && of == epoch)
        };
        if runs.iter().all(is_complete) {
            return Ok(());
        }
        let mut set = SlotSet::default();
        runs.iter().for_each(|run| set.insert(run.clone()));
        let outdated = state.outdated(client, epoch);
        let open = state.open.get_mut(&client).ok_or(Incomplete::NotCopied)?;
        if !set.without(open).is_empty() {
            return Err(Incomplete::NotCopied);
        }
        if outdated != [0; 2] {
            let [missing, flushed] = outdated.map(|all| all as u16);
            return Err(Incomplete::Outdated(Outdated { missing, flushed }));
        }
        *open = open.without(&set);
        runs.iter().for_each(|run| state.complete.set(run.clone(), epoch));
        Ok(())
    }

    /// Keeps this node's own keys of slots that the table of this epoch has taken from it, like a complete copy.
    pub(crate) fn keep(&self, slots: &SlotSet, epoch: Epoch) {
        let mut state = self.state();
        slots.runs().into_iter().for_each(|run| state.complete.set(run, epoch));
    }

    pub(crate) fn tickets(&self) -> SlotRuns<Epoch> {
        self.state().complete.clone()
    }

    /// Replaces the tickets, as a standby does with those of its primary.
    pub(crate) fn restore(&self, tickets: SlotRuns<Epoch>) {
        self.state().complete = tickets;
    }

    /// Records that keys of slots are lost, because there was no memory for their copies.
    pub(crate) fn note_lost(&self, keys: u64) {
        let mut state = self.state();
        state.lost = state.lost.saturating_add(keys);
    }

    pub(crate) fn note_evicted(&self, keys: u64) {
        self.state().evicted += keys;
    }

    pub(crate) fn evicted(&self) -> u64 {
        self.state().evicted
    }

    /// Returns the number of keys that were lost because there was no memory for their copies.
    pub(crate) fn lost(&self) -> u64 {
        self.state().lost
    }

    /// Records that databases, given as a bit set, are being flushed here. `epoch` is that of the table by
    /// which the request was routed, or 0 if there was none.
    pub(crate) fn note_flushed(&self, databases: DbSet, epoch: Epoch) {
        let mut state = self.state();
        let clients: Vec<u64> = state.open.keys().chain(state.admitted.keys()).copied().collect();
        for client in clients {
            state.databases.entry(client).or_default().flushed |= databases;
        }
        for db in (0..DbSet::BITS as u8).filter(|db| databases >> db & 1 == 1) {
            let last = state.flushes.entry(db).or_default();
            *last = epoch.max(*last);
        }
    }

    /// Records that two databases, given as a bit set, are being swapped here. If a connection has copied keys to one
    /// of them, these may now be in the other one, so both have to be copied again.
    pub(crate) fn note_swapped(&self, databases: DbSet, epoch: Epoch) {
        for of_client in self.state().databases.values_mut() {
            if of_client.written & databases != 0 {
                of_client.written |= databases;
            }
        }
        self.note_flushed(databases, epoch);
    }

    /// Returns a bit set of the databases in which keys that a connection has copied may be missing.
    pub(crate) fn missing_of(&self, client: u64) -> DbSet {
        let state = self.state();
        state.databases.get(&client).map_or(0, |databases| databases.flushed & databases.written)
    }

    /// Returns the two sets of [`Outdated`], with all databases.
    pub(crate) fn outdated(&self, client: u64, taken: Epoch) -> [DbSet; 2] {
        self.state().outdated(client, taken)
    }

    /// Starts to copy a database again. Returns the slots whose keys must first be removed from the database.
    pub(crate) fn renew(&self, client: u64, db: u8) -> SlotSet {
        let mut state = self.state();
        if let Some(databases) = state.databases.get_mut(&client) {
            databases.flushed &= !(1 << db);
            databases.written &= !(1 << db);
        }
        state.open.get(&client).cloned().unwrap_or_default()
    }

    /// Returns the slots that were taken from older connections since the last call. Their keys must be removed once no
    /// request that started before is in flight.
    pub(crate) fn take_replaced(&self) -> SlotSet {
        std::mem::take(&mut self.state().replaced)
    }

    /// Admits the connections whose slots are free: not in `taken`, which are the slots that this node owns or has
    /// older keys of, and not copied by another connection. They may write after [`Imports::open`]. Returns whether all
    /// were admitted; the others must ask again.
    pub(crate) fn admit(&self, taken: &SlotSet) -> bool {
        let mut state = self.state();
        let mut taken = taken.clone();
        taken.add(&state.all());
        let mut are_all = true;
        for (client, slots) in std::mem::take(&mut state.asked) {
            if slots.without(&taken).len() == slots.len() {
                taken.add(&slots);
                state.admitted.insert(client, slots);
            } else {
                are_all = false;
            }
        }
        are_all
    }

    /// Lets the admitted connections write. Their slots must be hidden by now.
    pub(crate) fn open(&self) {
        let mut state = self.state();
        let mut admitted = std::mem::take(&mut state.admitted);
        state.open.append(&mut admitted);
    }

    /// Ends the copying of slots that a table has assigned to this node. `taken` is the epoch in which their last primary
    /// lost them. Returns the slots whose keys must be removed. Complete slots remain recorded until
    /// [`Imports::settle`], because another table may take them before the node has served them.
    pub(crate) fn close(&self, slots: Range<u16>, taken: Epoch) -> SlotSet {
        let mut state = self.state();
        let (mut given, mut whole) = (SlotSet::default(), SlotSet::default());
        given.insert(slots.clone());
        let complete = state.complete.within(slots.clone()).filter(|&(_, epoch)| epoch == taken);
        complete.filter(|&(_, epoch)| epoch > 0).for_each(|(run, _)| whole.insert(run));
        let rest = given.without(&whole);
        let unwanted = state.all().and(&rest);
        state.replaced = state.replaced.without(&given);
        state.stop(&given);
        state.forget(&rest);
        unwanted
    }

    /// Stops all connections from writing keys. Complete slots remain recorded.
    pub(crate) fn halt(&self) {
        let mut state = self.state();
        state.admitted.clear();
        state.open.clear();
        state.replaced = SlotSet::default();
    }

    /// Records that the node serves slots, so their keys are its own.
    pub(crate) fn settle(&self, slots: Range<u16>) {
        self.state().complete.set(slots, 0);
    }

    /// Gives up slots that will not be completed because their connection is closed, and complete slots that were
    /// assigned to another node. Returns the slots whose keys must be removed.
    pub(crate) fn abandon(
        &self,
        is_there: impl Fn(u64) -> bool,
        own: Option<u16>,
        table: &Table,
    ) -> SlotSet {
        let mut state = self.state();
        let mut gone = SlotSet::default();
        state
            .open
            .iter()
            .filter(|&(&client, _)| !is_there(client))
            .for_each(|(_, slots)| gone.add(slots));
        state.asked.retain(|&client, _| is_there(client));
        state.databases.retain(|&client, _| is_there(client));
        state.members.retain(|&client, _| is_there(client));
        let is_over = |epoch: Epoch, slot: Slot| {
            let comes_here = slot.primary.is_some() && slot.primary == own && slot.after == epoch;
            let is_open = slot.primary.is_none() && slot.since == epoch;
            table.epoch >= epoch && !comes_here && !is_open
        };
        for (run, epoch) in state.complete.iter().filter(|&(_, epoch)| epoch > 0) {
            let over = table.slots.within(run).filter(|&(_, slot)| is_over(epoch, slot));
            over.for_each(|(run, _)| gone.insert(run));
        }
        if !gone.is_empty() {
            state.stop(&gone);
            state.forget(&gone);
        }
        gone
    }

    /// Calls `tell` with the tickets, if they have changed since the last call, or `again`. They cannot change meanwhile.
    pub(crate) fn tell_tickets(&self, again: bool, tell: impl FnOnce(&SlotRuns<Epoch>)) {
        let mut state = self.state();
        if again || state.told.as_ref() != Some(&state.complete) {
            tell(&state.complete);
            state.told = Some(state.complete.clone());
        }
    }

    /// Returns whether slots were handed over that this node does not serve yet. Only it has their keys.
    pub(crate) fn has_complete(&self) -> bool {
        self.state().complete.iter().any(|(_, epoch)| epoch > 0)
    }

    /// Returns these slots.
    pub(crate) fn complete_slots(&self) -> SlotSet {
        let (state, mut slots) = (self.state(), SlotSet::default());
        state
            .complete
            .iter()
            .filter(|&(_, epoch)| epoch > 0)
            .for_each(|(run, _)| slots.insert(run));
        slots
    }

    /// Returns the slots that may have keys which do not belong to this node yet.
    pub(crate) fn slots(&self) -> SlotSet {
        self.state().all()
    }
}

impl State {
    fn all(&self) -> SlotSet {
        let mut all = self.replaced.clone();
        self.open.values().chain(self.admitted.values()).for_each(|slots| all.add(slots));
        let complete = self.complete.iter().filter(|&(_, epoch)| epoch > 0);
        complete.for_each(|(run, _)| all.insert(run));
        all
    }

    /// Returns the databases in which a connection's copies differ from the primary's data at the time when table `taken`
    /// took the slots from it. A flush that was routed by an older table had reached the primary before.
    fn outdated(&self, client: u64, taken: Epoch) -> [DbSet; 2] {
        let Some(databases) = self.databases.get(&client) else { return [0; 2] };
        let later = self.flushes.iter().filter(|&(_, &epoch)| epoch >= taken);
        let flushed = later.fold(0, |all, (db, _)| all | 1 << db) & databases.written;
        [databases.flushed & databases.written & !flushed, flushed]
    }

    /// Takes the slots that a connection asks for away from older connections of the same member.
    fn replace(&mut self, client: u64, member: &str, slots: &SlotSet) {
        let is_older = |other: &u64| {
            *other < client
                && !member.is_empty()
                && self.members.get(other).is_some_and(|of| of == member)
        };
        let has_keys = self.open.iter_mut().chain(&mut self.admitted);
        for (_, others) in has_keys.filter(|(other, _)| is_older(other)) {
            self.replaced.add(&others.and(slots));
            *others = others.without(slots);
        }
        self.asked.retain(|other, others| !is_older(other) || others.and(slots).is_empty());
        self.open.retain(|_, open| !open.is_empty());
    }

    /// Stops all connections from writing keys of slots.
    fn stop(&mut self, slots: &SlotSet) {
        self.open.values_mut().for_each(|open| *open = open.without(slots));
        self.open.retain(|_, open| !open.is_empty());
    }

    /// Marks slots as not complete.
    fn forget(&mut self, slots: &SlotSet) {
        for run in slots.runs() {
            self.complete.set(run, 0);
        }
    }
}

#[cfg(test)]
mod tests;
