//! The slot tables of a Raft group of coordinators, for its leader.

use super::super::rules::TICK_MS;
use super::super::table::{ClusterId, Epoch, Table, Update};
use super::file::{Conflict, Controller, Decision, FileController, JUMP};

/// The controller as its leader sees it, for one term. It does no I/O: the driver proposes the tables of
/// [`GroupController::take_unwritten`] to the group, confirms the leadership when [`GroupController::take_confirmation`]
/// asks for it, and reports both results. It is dropped when the term ends. The next leader learns from the log whether
/// the last proposal was committed.
pub(crate) struct GroupController {
    table: Table,
    /// The epoch of the first table, and the id of the cluster, if there is none yet.
    first: Epoch,
    new_cluster: ClusterId,
    proposed: Option<Table>,
    is_handed_out: bool,
    done: Option<Decision>,
    /// Confirmations: the last one requested, begun, successful, and returned by `watch`.
    asked: u64,
    begun: u64,
    confirmed: u64,
    reported: u64,
    /// An epoch that a member reported and this leader does not know, and the last confirmation requested before.
    unknown: Option<(Epoch, u64)>,
    is_behind: bool,
}

impl GroupController {
    /// Starts with the last committed table. `seed` is random: the first table gets it as the id of the cluster, and a
    /// random epoch.
    pub(crate) fn with_table(table: Table, seed: u64) -> Self {
        GroupController {
            table,
            first: 1 + seed % JUMP,
            new_cluster: ClusterId(seed),
            proposed: None,
            is_handed_out: false,
            done: None,
            asked: 0,
            begun: 0,
            confirmed: 0,
            reported: 0,
            unknown: None,
            is_behind: false,
        }
    }

    /// Returns a table to propose, once, as an update of the table of this epoch.
    pub(crate) fn take_unwritten(&mut self) -> Option<(Epoch, Update)> {
        let next = self.proposed.as_ref().filter(|_| !self.is_handed_out)?;
        self.is_handed_out = true;
        Some((self.table.epoch, next.update_since(self.table.epoch)))
    }

    /// Reports whether it was committed. As long as that is unknown it may still be, so nothing is reported.
    pub(crate) fn written(&mut self, is_decided: bool) {
        if let Some(next) = self.proposed.take() {
            self.done = Some(if is_decided { Decision::Decided } else { Decision::Dropped });
            if is_decided {
                self.table = next;
            }
        }
    }

    /// Returns the number of a confirmation to begin, if one is needed.
    pub(crate) fn take_confirmation(&mut self) -> Option<u64> {
        let is_new = self.asked > self.begun;
        self.begun = self.asked;
        is_new.then_some(self.asked)
    }

    /// Reports the result of a confirmation. One that failed is begun again.
    pub(crate) fn confirmed(&mut self, number: u64, is_sure: bool) {
        if !is_sure {
            self.begun = self.begun.min(number.saturating_sub(1));
            return;
        }
        if let Some((epoch, _)) = self.unknown.take_if(|(_, before)| number > *before) {
            // A confirmed leader has every committed table, and this is not one of them.
            self.is_behind |= epoch > self.table.epoch;
        }
        if !self.is_behind {
            self.confirmed = self.confirmed.max(number);
        }
    }
}

impl Controller for GroupController {
    fn table(&self) -> &Table {
        &self.table
    }

    fn next_epoch(&self) -> Epoch {
        if self.table.epoch == 0 { self.first } else { self.table.epoch + 1 }
    }

    fn knows(&mut self, epoch: Epoch) -> bool {
        if epoch > self.table.epoch {
            // Another coordinator may be the leader by now and have committed it. The next confirmation will tell.
            self.unknown.get_or_insert((epoch, self.asked));
        }
        epoch <= self.table.epoch || !self.is_behind
    }

    fn submit(&mut self, expected: Epoch, mut next: Table) -> Result<(), Conflict> {
        let fits = expected == self.table.epoch && next.epoch == self.next_epoch();
        if !fits || self.proposed.is_some() {
            return Err(Conflict);
        }
        if expected == 0 {
            next.cluster = Some(self.new_cluster);
        }
        self.proposed = Some(next);
        self.is_handed_out = false;
        Ok(())
    }

    fn confirm_leadership(&mut self) -> u64 {
        self.asked += 1;
        self.asked
    }

    /// Each confirmation takes a message to every voter, and its answer.
    fn confirm_pause_ms(&self) -> u64 {
        TICK_MS
    }

    fn watch(&mut self) -> Option<Decision> {
        if let Some(done) = self.done.take() {
            return Some(done);
        }
        (self.reported < self.confirmed).then(|| {
            self.reported = self.confirmed;
            Decision::Confirmed(self.reported)
        })
    }
}

/// A controller of either kind. One type for both lets [`super::Leader`] keep its knowledge of leases when the
/// group replaces the file.
pub(crate) enum Decider {
    /// One coordinator with a file.
    File(FileController),
    /// The leader of a group.
    Group(GroupController),
}

impl Decider {
    fn inner(&self) -> &dyn Controller {
        match self {
            Decider::File(file) => file,
            Decider::Group(group) => group,
        }
    }

    fn inner_mut(&mut self) -> &mut dyn Controller {
        match self {
            Decider::File(file) => file,
            Decider::Group(group) => group,
        }
    }
}

impl Controller for Decider {
    fn table(&self) -> &Table {
        self.inner().table()
    }

    fn next_epoch(&self) -> Epoch {
        self.inner().next_epoch()
    }

    fn knows(&mut self, epoch: Epoch) -> bool {
        self.inner_mut().knows(epoch)
    }

    fn submit(&mut self, expected: Epoch, next: Table) -> Result<(), Conflict> {
        self.inner_mut().submit(expected, next)
    }

    fn confirm_leadership(&mut self) -> u64 {
        self.inner_mut().confirm_leadership()
    }

    fn confirm_pause_ms(&self) -> u64 {
        self.inner().confirm_pause_ms()
    }

    fn watch(&mut self) -> Option<Decision> {
        self.inner_mut().watch()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_table_is_in_force_once_the_group_has_it() {
        let mut group = GroupController::with_table(Table { epoch: 7, ..Table::default() }, 3);
        let next = Table { epoch: 8, ..Table::default() };
        assert_eq!(group.submit(6, next.clone()), Err(Conflict));
        assert_eq!(group.submit(7, next.clone()), Ok(()));
        assert_eq!(group.take_unwritten(), Some((7, next.update_since(7))));
        assert_eq!((group.take_unwritten(), group.watch(), group.table().epoch), (None, None, 7));
        group.written(true);
        assert_eq!((group.watch(), group.table().epoch), (Some(Decision::Decided), 8));
    }

    #[test]
    fn the_first_table_founds_a_cluster() {
        let mut group = GroupController::with_table(Table::default(), 3);
        group.submit(0, Table { epoch: 4, ..Table::default() }).unwrap();
        let (_, update) = group.take_unwritten().unwrap();
        group.written(true);
        assert_eq!(group.table().cluster, Some(ClusterId(3)));
        // The other voters learn it from the log.
        assert_eq!(&Table::default().updated(&update).unwrap(), group.table());
    }

    #[test]
    fn a_confirmation_that_fails_is_begun_again() {
        let mut group = GroupController::with_table(Table::default(), 3);
        assert_eq!((group.take_confirmation(), group.next_epoch()), (None, 4));
        let number = group.confirm_leadership();
        assert_eq!((group.take_confirmation(), group.take_confirmation()), (Some(number), None));
        group.confirmed(number, false);
        assert_eq!((group.watch(), group.take_confirmation()), (None, Some(number)));
        group.confirmed(number, true);
        assert_eq!((group.watch(), group.watch()), (Some(Decision::Confirmed(number)), None));
    }

    #[test]
    fn a_table_that_the_group_never_decided_on_stops_it() {
        let mut group = GroupController::with_table(Table { epoch: 7, ..Table::default() }, 3);
        let before = group.confirm_leadership();
        assert!(group.knows(7) && group.knows(9), "another leader may have it");
        // This confirmation began before the epoch was reported, so it proves nothing.
        group.confirmed(before, true);
        assert_eq!(group.watch(), Some(Decision::Confirmed(before)));
        let after = group.confirm_leadership();
        group.confirmed(after, true);
        assert_eq!((group.watch(), group.knows(7), group.knows(9)), (None, true, false));
    }
}
