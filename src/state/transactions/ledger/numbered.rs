//! The numbered branches of a ledger, and the plain requests that wait for them. `order.rs` has the rules.
//!
//! Both hold *shared* locks on their slots, which keep out only the transactions that lock.

use super::order::{Advanced, Uses};
use super::standby::News;
use super::{ABORTED, Due, Ledger, State};
use crate::cluster::commit::Commit;
use crate::cluster::now_ms;
use crate::config::Config;
use crate::resp::Error;
use crate::state::clients::client::Client;
use std::sync::Arc;

/// Whether a plain request may use its keys.
pub(crate) enum KeyAccess {
    Free,
    /// It has waited, and its turn has come.
    InTurn,
    /// It waits at this position, until [`Ledger::leave_order`]. Its client will be woken.
    Waits(u64),
}

/// Returns the id of a waiting request's lock. Those of transactions are lower.
fn lock_id(position: u64) -> u64 {
    u64::MAX - position
}

impl State {
    /// Wakes the requests whose turn has come.
    pub(super) fn advance_order(&mut self, now_ms: u64) {
        let Advanced { due, lost } = self.order.advance(now_ms);
        due.iter().filter_map(|position| self.turns.get(position)).for_each(|it| it.wake());
        lost.into_iter().for_each(|position| self.leave_order(position));
    }

    fn leave_order(&mut self, position: u64) {
        self.order.end_turn(position);
        self.turns.remove(&position);
        self.locks.unshare(lock_id(position));
    }

    /// Returns the error for those who wait for numbered branches, if one of these has been in doubt for too long. It
    /// holds up all the others.
    pub(super) fn obstacle_of_order(&self, config: &Config, now_ms: u64) -> Option<Error> {
        let in_doubt = self.branches.values().filter(|it| it.is_shared && it.sealed_ms.is_some());
        in_doubt.filter(|it| !it.is_applied).find_map(|it| it.obstacle(config, now_ms))
    }

    /// Ends the wait of all requests after such an error. They get it when they are tried again.
    pub(super) fn give_up_order(&mut self) {
        for (position, client) in std::mem::take(&mut self.turns) {
            self.leave_order(position);
            client.wake();
        }
    }

    /// Tells the order of a branch's number, if the branch is committed.
    pub(super) fn follow_commit(&mut self, id: u64) {
        let commit = self.branches.get(&id).and_then(|it| it.commit.as_ref());
        if let Some(commit) = commit.filter(|it| it.is_committed() && it.number > 0) {
            self.order.commit(id, commit.number);
        }
    }
}

impl Ledger {
    /// Prepares a branch that has its shared locks. Returns its proposal. `parties` is a hash of all their processes.
    pub(crate) fn propose(
        &self,
        id: u64,
        mut commit: Commit,
        (uses, parties): (Uses, u64),
    ) -> Result<u64, Error> {
        let state = &mut *self.state.lock();
        let branch = state.branches.get_mut(&id).filter(|it| it.is_shared && it.commit.is_none());
        let branch = branch.ok_or(ABORTED)?;
        let number = state.order.propose(id, uses, parties, now_ms()).ok_or(ABORTED)?;
        commit.number = number;
        branch.commit = Some(commit);
        state.note(id, News::Prepared);
        Ok(number)
    }

    /// Takes a coordinator's commit of a numbered branch. [`Ledger::next_due`] says when the branch runs.
    pub(crate) fn decide(&self, id: u64, number: u64, bytes_max: usize) -> Result<(), Error> {
        let mut state = self.state.lock();
        let branch = state.branches.get_mut(&id).ok_or(ABORTED)?;
        let commit = branch.commit.as_mut().filter(|it| (1..=number).contains(&it.number));
        let commit = commit.ok_or(ABORTED)?;
        if !commit.commit() {
            return Err(ABORTED);
        }
        commit.number = number;
        branch.work.iter_mut().for_each(|work| work.reply_bytes_max = Some(bytes_max));
        state.follow_commit(id);
        Ok(())
    }

    pub(crate) fn is_numbered(&self, id: u64) -> bool {
        self.state.lock().branches.get(&id).is_some_and(|it| it.is_shared)
    }

    /// Returns the numbered branch whose turn has come, unless a worker is running it.
    pub(crate) fn next_due(&self) -> Option<Due> {
        let mut state = self.is_in_use().then(|| self.state.lock())?;
        let id = state.order.next().filter(|_| !state.is_frozen)?;
        state.branches.get_mut(&id)?.take_due(id)
    }

    /// Checks the keys of a plain request, which may have waited at a `position`. If something is in the way of `uses`,
    /// the request waits for what `widen` makes of them. Fails if that would take too long.
    pub(crate) fn pass_marks(
        &self,
        (client, position): (&Arc<Client>, Option<u64>),
        (uses, widen): (Uses, impl FnOnce(Uses) -> Uses),
        config: &Config,
    ) -> Result<KeyAccess, Error> {
        let mut state = self.state.lock();
        match position.and_then(|position| Some((position, state.order.waits(position)?))) {
            Some((position, true)) => return Ok(KeyAccess::Waits(position)),
            Some((position, false)) => {
                state.order.begin_turn(position);
                return Ok(KeyAccess::InTurn);
            }
            None if state.order.obstacle(&uses).is_none() => return Ok(KeyAccess::Free),
            None => {}
        }
        state.obstacle_of_order(config, now_ms()).map_or(Ok(()), Err)?;
        let uses = widen(uses);
        let Some(obstacle) = state.order.obstacle(&uses) else { return Ok(KeyAccess::Free) };
        let slots = uses.slots();
        let position = state.order.wait(uses, obstacle);
        state.locks.share(lock_id(position), &slots);
        state.turns.insert(position, client.clone());
        Ok(KeyAccess::Waits(position))
    }

    /// Returns whether it is too early to try the request at a position again.
    pub(crate) fn waits_in_order(&self, position: u64) -> bool {
        self.state.lock().order.waits(position) == Some(true)
    }

    /// Ends the wait or the turn of the request at a position.
    pub(crate) fn leave_order(&self, position: u64) {
        self.change(|state| state.leave_order(position));
    }

    /// Returns whether something is in the way of a request that has no turn at `position`. The caller must hold the shards.
    pub(crate) fn is_marked(&self, uses: &Uses, position: u64) -> bool {
        self.is_in_use() && {
            let order = &self.state.lock().order;
            order.obstacle(uses).is_some() && order.waits(position) != Some(false)
        }
    }

    /// Returns whether a key may have a write that has taken effect, but has not run here. The caller must hold its shard.
    #[inline]
    pub(crate) fn is_changing(&self, hash: u64, slot: u16) -> bool {
        self.is_in_use() && {
            let state = self.state.lock();
            state.order.is_changing(hash) || state.locks.holders.has(slot)
        }
    }
}
