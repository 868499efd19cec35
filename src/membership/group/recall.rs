//! The check of a voter's log before it takes part again: the other voters report which progress of the log they know
//! of. If that is more than the log contains, the directory is an outdated copy.

use super::directory::Opened;
use super::types::Call;
use crate::cluster::{GroupRule, Mark, NodeId, VoterId, holds};
use std::collections::{BTreeMap, BTreeSet};

/// When a majority has confirmed the log, the others still get this time to object, because a single voter may know of
/// more.
const OBJECT_MS: u64 = 300;

/// A log that has not been confirmed yet.
pub(super) struct Recall {
    pub(super) opened: Box<Opened>,
    /// The voters that have confirmed it.
    sure: BTreeSet<VoterId>,
    /// When a majority had confirmed it, counting this voter.
    sure_ms: Option<u64>,
    /// A leader that is not among the voters in the log. Then these were replaced, and may no longer exist.
    leader: Option<(VoterId, NodeId)>,
}

impl Recall {
    pub(super) fn new(opened: Opened) -> Self {
        Recall { opened: Box::new(opened), sure: BTreeSet::new(), sure_ms: None, leader: None }
    }

    /// Returns the voters that have not answered yet.
    pub(super) fn unsure(&self) -> BTreeMap<VoterId, NodeId> {
        let all = self.opened.others.iter().map(|(&id, &member)| (id, member)).chain(self.leader);
        all.filter(|(id, _)| !self.sure.contains(id)).collect()
    }

    /// Records the request of another voter, which cannot be executed yet.
    pub(super) fn note(&mut self, call: &Call, from: VoterId, member: NodeId) {
        let is_leaders = matches!(call, Call::Append(_) | Call::Snapshot(..));
        if is_leaders && !self.opened.others.contains_key(&from) {
            self.leader = Some((from, member));
        }
    }

    /// Records which progress another voter knows of. Returns whether that is more than the log contains.
    pub(super) fn is_outdated(&mut self, now_ms: u64, id: VoterId, known: Option<Mark>) -> bool {
        if known.is_some_and(|known| self.opened.mark.is_behind(&known)) {
            return true;
        }
        self.sure.insert(id);
        let is_leader = self.leader.is_some_and(|(leader, _)| leader == id);
        if is_leader || self.has_majority() {
            self.sure_ms.get_or_insert(now_ms);
        }
        false
    }

    fn has_majority(&self) -> bool {
        self.sure.len() >= self.opened.others.len().div_ceil(2)
    }

    /// Returns whether the log is confirmed.
    pub(super) fn is_done(&self, now_ms: u64) -> bool {
        let is_late = self.sure_ms.is_some_and(|sure_ms| now_ms >= sure_ms + OBJECT_MS);
        is_late || self.unsure().is_empty() || !holds(GroupRule::Recall)
    }
}

#[cfg(test)]
mod tests {
    use super::super::directory::VoterDir;
    use super::super::types::VoterAddress;
    use super::*;
    use crate::cluster::Table;
    use crate::membership::DataDir;

    const MEMBER: NodeId = NodeId([1; 20]);

    /// Returns the log of a voter that knows these others.
    fn recall(others: &[VoterId]) -> Recall {
        let dir = tempfile::tempdir().unwrap();
        let data = DataDir::open(dir.path().to_str().unwrap()).unwrap();
        let mut directory = VoterDir::open(&data, MEMBER).unwrap();
        directory.found(VoterAddress::default(), &Table::default()).unwrap();
        let mut opened = directory.read().unwrap();
        opened.others = others.iter().map(|&id| (id, MEMBER)).collect();
        Recall::new(opened)
    }

    #[test]
    fn the_others_have_time_to_object() {
        assert!(recall(&[]).is_done(0));
        let mut two = recall(&[7, 8]);
        assert!(!two.is_outdated(1000, 7, None));
        assert!(!two.is_done(1000 + OBJECT_MS - 1) && two.is_done(1000 + OBJECT_MS));
        let known = Mark { vote: (3, 7), entry: (3, 7, 9) };
        assert!(two.is_outdated(1100, 8, Some(known)), "only this one remembers");
        let mut two = recall(&[7, 8]);
        assert!(![7, 8].iter().any(|&id| two.is_outdated(0, id, None)) && two.is_done(0));
    }

    #[test]
    fn a_leader_that_the_log_does_not_know_decides() {
        let mut recall = recall(&[7, 8]);
        recall.note(&Call::Elect, 9, MEMBER);
        assert_eq!(recall.unsure().len(), 2);
        let vote = openraft::Vote::new_committed(5, 9);
        recall.note(&Call::Snapshot(vote, Default::default(), Table::default()), 9, MEMBER);
        assert!(recall.unsure().contains_key(&9) && !recall.is_done(0));
        assert!(!recall.is_outdated(0, 9, None) && recall.is_done(OBJECT_MS));
    }
}
