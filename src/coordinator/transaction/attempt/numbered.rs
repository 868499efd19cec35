//! An attempt whose branches are ordered by numbers (`state/transactions/ledger/order.rs`). It sends each node all its
//! commands at once, with the prepare.

use super::{Attempt, Halt, Participant, Phase};
use crate::cluster::SlotTable;
use crate::resp::raw::int;
use crate::server::sleep;
use crate::slot::Rules;
use crate::state::colocation;
use crate::state::transactions::ledger::Slots;
use crate::state::transactions::ledger::verb::{Locking, Proposal, Verb};
use crate::state::transactions::packed::Packer;
use std::time::{Duration, Instant};

/// Under load, the prepare of another batch syncs the logs within this time, so that a commit needs no sync of its own.
const NEXT_SYNC: Duration = Duration::from_millis(30);

impl Attempt {
    /// After a conflict, waits for shared locks on these slots.
    pub(crate) async fn begin_numbered(
        &mut self,
        slots: impl FnOnce() -> Slots,
    ) -> Result<(), Halt> {
        let slots = if self.conflicts() > 0 { slots() } else { Slots::NONE };
        self.await_locks(&slots, Locking::Share).await
    }

    /// Prepares a branch at each node of a table, and waits for the proposals. From then on, the participants are in
    /// the order of that table.
    pub(crate) async fn propose(
        &mut self,
        (table, branches): (&SlotTable, &[Packer]),
        writes: bool,
        needs_sync: bool,
    ) -> Result<(), Halt> {
        let mut have_begun = Vec::with_capacity(branches.len());
        for position in 0..branches.len() {
            let node = table.node(position).id.ok_or(Halt::Again)?;
            let known = self.participants.iter().position(|one| one.line.party.node == node);
            if known.is_none() {
                let participant = Participant::new(&self.router, (node, table.epoch())).await?;
                self.participants.push(participant);
            }
            let at = known.unwrap_or(self.participants.len() - 1);
            self.participants.swap(at, position);
            have_begun.push(known.is_some());
        }
        let has_other_rules = colocation::hold().is_some() || self.rules != Rules::generation();
        if has_other_rules || self.participants.len() > branches.len() {
            return Err(Halt::Again);
        }
        let (epoch, parties, sent) = (table.epoch(), &self.parties(), Instant::now());
        for ((one, branch), has_begun) in self.participants.iter().zip(branches).zip(have_begun) {
            let packed = &branch.bytes;
            let proposal = Proposal { epoch, parties, has_begun, writes, needs_sync, packed };
            one.line.send(&self.inbox, Verb::Propose(proposal), b"", true);
        }
        (self.phase, self.writes, self.is_asking) = (Phase::Prepared, writes, true);
        // Its members are told apart by their replies.
        self.shares.clear();
        let proposals = self.replies().await?;
        let proposals: Option<Vec<i64>> = proposals.iter().map(|reply| int(reply)).collect();
        let number = proposals.and_then(|all| all.into_iter().max()).ok_or(Halt::Again)?;
        (self.number, self.needs_sync) = (Some(number.unsigned_abs()), needs_sync);
        if needs_sync {
            self.router.scheduler.synced.replace(Some((parties.clone(), sent)));
        }
        Ok(())
    }

    /// Ends a committed batch that a power cut must not tear. Its clients need not wait for this. But no party may forget
    /// the commit before all have synced it: one that comes back with only its prepare would abort.
    pub(crate) async fn end_when_synced(&mut self) {
        if !self.needs_sync || self.phase != Phase::Committing {
            return;
        }
        let committed = Instant::now();
        sleep(NEXT_SYNC).await;
        let is_later =
            |(parties, sent): &(_, Instant)| *parties == self.parties() && *sent > committed;
        if !self.router.scheduler.synced.borrow().as_ref().is_some_and(is_later) {
            self.tell_all(Verb::Sync, true);
            if self.inbox.replies().await.is_err() {
                return;
            }
        }
        self.end_numbered();
    }

    /// Lets the participants forget a commit that all have confirmed, which is not urgent. A batch with locks ends at once
    /// instead: that batch may have all slots of a node, and would cancel a handover of slots until its end.
    pub(super) fn end_numbered(&mut self) {
        self.participants.drain(..).for_each(|one| one.line.end_later(&self.inbox));
    }
}
