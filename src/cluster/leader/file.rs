//! The interface through which tables are decided, and its simplest implementation: a single process with a file.

use super::super::table::{ClusterId, Epoch, Table};

/// Decides on tables: at most one per epoch, each based on the previous one, and never forgotten.
///
/// [`super::GroupController`] replaces the file by a group of processes with a replicated log. Then only the leader of
/// the group has a [`super::Leader`].
pub(crate) trait Controller {
    /// Returns the current table.
    fn table(&self) -> &Table;

    /// Returns the epoch of the next table. No table that was ever proposed elsewhere has this epoch.
    fn next_epoch(&self) -> Epoch;

    /// Returns whether a member's table can have been decided here.
    fn knows(&mut self, epoch: Epoch) -> bool;

    /// Proposes a table to replace the one of epoch `expected`. [`Self::watch`] returns the outcome.
    ///
    /// # Errors
    /// Another table is in force, or a decision is pending.
    fn submit(&mut self, expected: Epoch, next: Table) -> Result<(), Conflict>;

    /// Starts to verify that nobody else can have decided on a table so far. Returns the number of this confirmation.
    /// [`Self::watch`] returns it on success.
    fn confirm_leadership(&mut self) -> u64;

    /// Returns the minimum time between two confirmations, in milliseconds, while nothing changes.
    fn confirm_pause_ms(&self) -> u64 {
        0
    }

    /// Returns the next event.
    fn watch(&mut self) -> Option<Decision>;
}

/// The proposed table is not based on the current one, or another decision is pending.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Conflict;

/// An event of a [`Controller`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Decision {
    /// The proposed table is in force now, and will be after a restart.
    Decided,
    /// The proposed table is not in force.
    Dropped,
    /// Leadership was confirmed, with this number.
    Confirmed(u64),
}

/// Maximum distance between the last epoch on file and the first one after a start.
pub(super) const JUMP: u64 = 1 << 20;

/// Keeps tables in a file that only one process uses. It does no I/O: the driver writes the tables from
/// `next_to_write` (to a temporary file, with fsync, renamed, and the directory synced), and reports
/// the result.
///
/// If the file is restored from an old copy, its next tables would get epochs that were already used. So epochs jump by
/// a random distance at each start. Then the epoch of a table from before the restore is recognised as unknown, whether
/// it is higher or lower than the current one.
pub(crate) struct FileController {
    table: Table,
    /// The last epoch on file at the start, and the first new one.
    on_file: Epoch,
    first: Epoch,
    /// The id of the cluster, if the next table is its first one.
    new_cluster: ClusterId,
    writing: Option<Table>,
    is_handed_out: bool,
    done: Option<Decision>,
    confirmations: u64,
    confirmed: u64,
}

impl FileController {
    /// Continues from the table on file, or from the empty one. `seed` must be random: the first table gets it as the
    /// id of the cluster.
    pub(crate) fn with_table(table: Table, seed: u64) -> Self {
        let on_file = table.epoch;
        FileController {
            table,
            on_file,
            first: on_file + 1 + seed % JUMP,
            new_cluster: ClusterId(seed),
            writing: None,
            is_handed_out: false,
            done: None,
            confirmations: 0,
            confirmed: 0,
        }
    }

    /// Returns a table to write, once.
    pub(crate) fn next_to_write(&mut self) -> Option<&Table> {
        if std::mem::replace(&mut self.is_handed_out, true) { None } else { self.writing.as_ref() }
    }

    /// Returns whether no write is pending, and the result of the last one has been taken.
    pub(crate) fn is_idle(&self) -> bool {
        self.writing.is_none() && self.done.is_none()
    }

    /// Reports the result of writing. After a failure the file may contain either table; the new one has not been in
    /// force.
    pub(crate) fn written(&mut self, is_durable: bool) {
        if let Some(table) = self.writing.take() {
            self.done = Some(if is_durable { Decision::Decided } else { Decision::Dropped });
            if is_durable {
                self.table = table;
            }
        }
    }
}

impl Controller for FileController {
    fn table(&self) -> &Table {
        &self.table
    }

    fn next_epoch(&self) -> Epoch {
        self.first.max(self.table.epoch + 1)
    }

    fn knows(&mut self, epoch: Epoch) -> bool {
        epoch <= self.on_file || (self.first..=self.table.epoch).contains(&epoch)
    }

    fn submit(&mut self, expected: Epoch, mut next: Table) -> Result<(), Conflict> {
        if expected != self.table.epoch || next.epoch != self.next_epoch() || self.writing.is_some()
        {
            return Err(Conflict);
        }
        if expected == 0 {
            next.cluster = Some(self.new_cluster);
        }
        self.writing = Some(next);
        self.is_handed_out = false;
        Ok(())
    }

    fn confirm_leadership(&mut self) -> u64 {
        // Nobody else has the file.
        self.confirmations += 1;
        self.confirmations
    }

    fn watch(&mut self) -> Option<Decision> {
        if let Some(done) = self.done.take() {
            return Some(done);
        }
        (self.confirmed < self.confirmations).then(|| {
            self.confirmed = self.confirmations;
            Decision::Confirmed(self.confirmed)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(leader: &FileController) -> Table {
        Table { epoch: leader.next_epoch(), ..leader.table().clone() }
    }

    #[test]
    fn a_table_is_in_force_once_it_is_on_disk() {
        let mut leader = FileController::with_table(Table { epoch: 7, ..Table::default() }, 4);
        assert!(leader.next_to_write().is_none());
        let next = after(&leader);
        assert_eq!(next.epoch, 12, "it jumped by 4 more than 1");
        assert_eq!(leader.submit(6, next.clone()), Err(Conflict));
        assert_eq!(leader.submit(7, Table { epoch: 8, ..next.clone() }), Err(Conflict));
        assert_eq!(leader.submit(7, next.clone()), Ok(()));
        assert_eq!(leader.submit(7, next.clone()), Err(Conflict));
        assert_eq!(leader.next_to_write(), Some(&next));
        assert_eq!(leader.next_to_write(), None);
        assert_eq!((leader.table().epoch, leader.watch(), leader.knows(12)), (7, None, false));
        leader.written(false);
        assert_eq!((leader.watch(), leader.table().epoch), (Some(Decision::Dropped), 7));
        leader.submit(7, next.clone()).unwrap();
        assert_eq!(leader.next_to_write(), Some(&next));
        leader.written(true);
        assert!(!leader.is_idle(), "a group in its place would never report the decision");
        assert_eq!((leader.watch(), leader.table().epoch), (Some(Decision::Decided), 12));
        assert!(leader.is_idle());
        assert_eq!(after(&leader).epoch, 13);
        // Epochs in the gap come from a file that is gone.
        assert_eq!(
            [7, 8, 11, 12, 13].map(|epoch| leader.knows(epoch)),
            [true, false, false, true, false]
        );
    }

    #[test]
    fn the_first_table_founds_a_cluster() {
        let mut leader = FileController::with_table(Table::default(), 4);
        for cluster in [None, Some(ClusterId(4)), Some(ClusterId(4))] {
            assert_eq!(leader.table().cluster, cluster);
            let next = after(&leader);
            leader.submit(leader.table().epoch, next).unwrap();
            leader.written(true);
        }
        // A cluster that was founded without an id gets none.
        let mut leader = FileController::with_table(Table { epoch: 7, ..Table::default() }, 4);
        leader.submit(7, after(&leader)).unwrap();
        assert_eq!(leader.next_to_write().unwrap().cluster, None);
    }

    #[test]
    fn confirms_at_once() {
        let mut leader = FileController::with_table(Table::default(), 0);
        assert_eq!(leader.watch(), None);
        let number = leader.confirm_leadership();
        assert_eq!((leader.watch(), leader.watch()), (Some(Decision::Confirmed(number)), None));
    }
}
