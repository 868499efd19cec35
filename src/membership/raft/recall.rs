//! The check of a voter's log before it takes part again: the other voters report which progress of the log they know
//! of. If that is more than the log contains, the directory is an outdated copy.
//!
//! The voters may have changed while this one was away, and those in its log may be gone for good. So it also asks
//! whoever sends it a request, and needs a majority of the voters in the most recent log that it hears of.

use super::directory::Opened;
use super::types::{Call, LoggedVoters, Return, VoterSets, voters};
use super::{ANSWER, Group, Phase, TaskEvent};
use crate::cluster::{GroupRule, Mark, NodeId, VoterId, holds, now_ms};
use crate::membership::tasks::timeout;
use openraft::async_runtime::WatchReceiver;
use std::collections::{BTreeMap, BTreeSet};

/// When a majority has confirmed the log, the others still get this time to object, because a single voter may know of
/// more.
const OBJECT_MS: u64 = 300;
/// Senders of requests are asked only while fewer logs than this are.
const ASKED_MAX: usize = 32;

/// A log that has not been confirmed yet.
pub(super) struct Recall {
    pub(super) opened: Box<Opened>,
    own: VoterId,
    /// The logs to ask, with their coordinators.
    asked: BTreeMap<VoterId, NodeId>,
    /// The voters according to the most recent log.
    latest: LoggedVoters,
    /// The logs that have confirmed it, and itself.
    sure: BTreeSet<VoterId>,
    /// When a majority had confirmed it.
    sure_ms: Option<u64>,
}

fn union(sets: &VoterSets) -> BTreeMap<VoterId, NodeId> {
    sets.iter().flatten().map(|(&id, &member)| (id, member)).collect()
}

impl Recall {
    pub(super) fn new(own: VoterId, opened: Opened) -> Self {
        let asked = union(&opened.voters);
        let latest = LoggedVoters { mark: opened.mark, voters: opened.voters.clone() };
        Recall { opened: Box::new(opened), own, asked, latest, sure: [own].into(), sure_ms: None }
    }

    /// Records the sender of a request, which may be a voter that this log does not know.
    pub(super) fn note_sender(&mut self, from: VoterId, member: NodeId) {
        if self.asked.len() < ASKED_MAX {
            self.asked.insert(from, member);
        }
    }

    /// Records the voters according to another log.
    fn note_voters(&mut self, logged: LoggedVoters) {
        if logged.mark.entry > self.latest.mark.entry {
            self.asked.extend(logged.voters.iter().flatten());
            self.sure_ms = self.sure_ms.filter(|_| logged.voters == self.latest.voters);
            self.latest = logged;
        }
    }

    /// Records which progress another voter knows of. Returns whether that is more than the log contains.
    fn is_outdated(&mut self, now_ms: u64, id: VoterId, known: Option<Mark>) -> bool {
        if known.is_some_and(|known| self.opened.mark.is_behind(&known)) {
            return true;
        }
        self.sure.insert(id);
        let has_majority = |voters: &BTreeMap<VoterId, NodeId>| {
            2 * voters.keys().filter(|id| self.sure.contains(id)).count() > voters.len()
        };
        // A change may yet be dropped, and then the new voters need no majority of their own.
        let sets = &self.latest.voters;
        if sets.iter().all(has_majority) || has_majority(&union(sets)) {
            self.sure_ms.get_or_insert(now_ms);
        }
        false
    }

    /// Returns whether the log is confirmed.
    fn is_done(&self, now_ms: u64) -> bool {
        let is_late = self.sure_ms.is_some_and(|sure_ms| now_ms >= sure_ms + OBJECT_MS);
        is_late || self.asked.keys().all(|id| self.sure.contains(id)) || !holds(GroupRule::Recall)
    }
}

impl Group {
    /// Asks the others about this log and about the voters. Those that have answered may know newer voters by now.
    pub(super) fn ask_about_log(&mut self) {
        let Phase::Recalling(recall) = &self.phase else { return };
        for (&id, &member) in recall.asked.iter().filter(|(id, _)| **id != recall.own) {
            let (client, own) = (self.rpc().to(id, member), recall.opened.mark);
            self.spawn(async move {
                let answer = timeout(ANSWER, client.ask(&Call::Recall)).await;
                let Ok(Ok(Return::Recall(mark))) = answer else { return None };
                if mark.is_some_and(|mark| own.is_behind(&mark)) {
                    // An objection must not come late.
                    return Some(TaskEvent::Recalled(id, mark, None));
                }
                let logged = match timeout(ANSWER, client.ask(&Call::Voters)).await {
                    Ok(Ok(Return::Voters(logged))) => Some(logged),
                    _ => None,
                };
                Some(TaskEvent::Recalled(id, mark, logged))
            });
        }
        self.recalled();
    }

    /// Starts the Raft node if the others have confirmed the log.
    fn recalled(&mut self) {
        if let Phase::Recalling(recall) = &self.phase
            && recall.is_done(now_ms())
            && let Phase::Recalling(recall) = std::mem::replace(&mut self.phase, Phase::Opening)
        {
            self.open(*recall.opened);
        }
    }

    /// Handles the answer of another voter about the progress of this log.
    pub(super) fn recall(
        &mut self,
        id: VoterId,
        known: Option<Mark>,
        logged: Option<LoggedVoters>,
    ) {
        let Phase::Recalling(recall) = &mut self.phase else { return };
        logged.into_iter().for_each(|logged| recall.note_voters(logged));
        if !recall.is_outdated(now_ms(), id, known) {
            return self.recalled();
        }
        tracing::error!(
            "the Raft log in the data directory is an older copy than the one that other coordinators know: starting a new Raft log, as a new voter"
        );
        self.is_outdated = true;
        self.renew();
    }

    /// Returns the voters according to this log, if it can be read.
    pub(super) fn logged_voters(&self) -> Option<LoggedVoters> {
        let voters = match &self.phase {
            Phase::Running(running) => {
                voters(running.metrics.borrow_watched().membership_config.membership())
            }
            Phase::Recalling(recall) => recall.opened.voters.clone(),
            Phase::Idle | Phase::Opening | Phase::Failed(_) => return None,
        };
        Some(LoggedVoters { mark: self.voter().mark, voters })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::Table;
    use crate::membership::DataDir;
    use crate::membership::raft::directory::VoterDir;
    use crate::membership::raft::types::VoterAddress;

    const MEMBER: NodeId = NodeId([1; 20]);

    /// Returns the log of voter 1, which knows these others.
    fn recall(others: &[VoterId]) -> Recall {
        let dir = tempfile::tempdir().unwrap();
        let data = DataDir::open(dir.path().to_str().unwrap()).unwrap();
        let mut directory = VoterDir::open(&data, MEMBER).unwrap();
        directory.found(VoterAddress::default(), &Table::default(), &Default::default()).unwrap();
        let mut opened = directory.read().unwrap();
        opened.voters = vec![others.iter().chain(&[1]).map(|&id| (id, MEMBER)).collect()];
        Recall::new(1, opened)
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
    fn only_the_voters_of_the_most_recent_log_count() {
        let mut recall = recall(&[7, 8]);
        let voters =
            Vec::from([7, 8].map(|other| BTreeMap::from([1, other, 9].map(|id| (id, MEMBER)))));
        recall.note_voters(LoggedVoters { mark: Mark::default(), voters: voters.clone() });
        assert!(!recall.is_outdated(0, 9, None) && !recall.is_done(OBJECT_MS));
        recall.note_voters(LoggedVoters { mark: Mark { vote: (5, 7), entry: (5, 7, 20) }, voters });
        assert!(!recall.is_outdated(0, 9, None) && recall.is_done(OBJECT_MS));
    }
}
