//! One cluster, never two. An empty directory proves nothing, as the cluster may exist and be out of reach. So it is
//! founded when all coordinators that `--join` names have the same list and no cluster; the first of them decides.
//!
//! `--authority` founds one at once. That one stops serving if most of the list turns out to have another.

use super::super::disk::Belonging;
use super::super::network::connections::{Connections, Occupant};
use super::super::wire::{Answer, Request};
use super::Driver;
use super::leader::{LeaderState, SECOND};
use crate::cluster::{JoinFailure, NodeId, Table};
use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;

/// How long an answer counts. The question is repeated several times as often.
const FRESH_MS: u64 = 600;
/// Pause after a cluster could not be founded, for instance because the disk is full.
const AGAIN_MS: u64 = 10_000;

/// What other coordinators have said.
#[derive(Default)]
pub(super) struct Founding {
    /// The lists of those without a cluster, and when they arrived.
    lists: BTreeMap<NodeId, (Vec<String>, u64)>,
    from_ms: u64,
    /// This coordinator has founded a second cluster.
    pub(super) is_second: bool,
}

impl<N: Connections> Driver<N> {
    /// Returns the addresses of `--join` in order, if this coordinator has a directory and has never had a cluster.
    fn seats_to_found(&self) -> Option<Vec<(String, Occupant)>> {
        let has_cluster = self.decides.is_some()
            || self.is_in_group()
            || self.enrolment.has_cluster()
            || self.follower.table().epoch > 0
            || self.server.metadata.level() > 0;
        (self.data.is_some() && !has_cluster).then(|| self.network.seats())
    }

    /// Answers [`Request::Founding`].
    pub(super) fn answer_founding(&self) -> Answer {
        let names =
            |seats: Vec<(String, Occupant)>| seats.into_iter().map(|(name, _)| name).collect();
        self.seats_to_found().map_or(Answer::Noted, |seats| Answer::Unfounded(names(seats)))
    }

    pub(super) fn note_unfounded(&mut self, now: u64, id: NodeId, list: Vec<String>) {
        self.founding.lists.retain(|_, (_, at_ms)| now < *at_ms + FRESH_MS);
        self.founding.lists.insert(id, (list, now));
        self.found_cluster(now);
    }

    /// Returns the addresses in a list that do not agree to found a cluster. `None` if the list cannot found one.
    fn dissenters<'a>(&self, now: u64, seats: &'a [(String, Occupant)]) -> Option<Vec<&'a str>> {
        let agrees = |seat: &Occupant| match seat {
            Occupant::Own => true,
            Occupant::Member(id) => self.founding.lists.get(id).is_some_and(|(list, at_ms)| {
                now < at_ms + FRESH_MS && list.iter().eq(seats.iter().map(|(name, _)| name))
            }),
            Occupant::Stranger | Occupant::Empty => false,
        };
        let own = seats.iter().filter(|(_, seat)| *seat == Occupant::Own).count();
        let others = seats.iter().filter(|(_, seat)| !agrees(seat));
        (own == 1 && seats.len() > 1).then(|| others.map(|(name, _)| name.as_str()).collect())
    }

    /// Says what the founding of a cluster waits for.
    pub(super) fn founding_failure(&self, now: u64) -> Option<JoinFailure> {
        let seats = self.seats_to_found()?;
        let missing = self.dissenters(now, &seats).filter(|all| !all.is_empty())?.join(", ");
        let conditions = if self.server.process.is_server() {
            "the same --join"
        } else {
            "a --data-dir and the same --join. Only if this cluster has never run, --authority founds it without them"
        };
        let text = format!(
            "waits for the coordinators at {missing}: it joins their cluster, or founds one with them if they are new, \
             and have {conditions}"
        );
        Some(JoinFailure { text, is_mistake: false })
    }

    /// Does periodic work.
    pub(super) fn check_founding(&mut self, now: u64) {
        self.check_second();
        for (_, seat) in self.seats_to_found().unwrap_or_default() {
            if let Occupant::Member(id) = seat {
                self.network.ask(id, Request::Founding);
            }
        }
        self.found_cluster(now);
    }

    fn found_cluster(&mut self, now: u64) {
        let Some((seats, data)) = self.seats_to_found().zip(self.data.clone()) else { return };
        let is_first = seats.first().is_some_and(|(_, seat)| *seat == Occupant::Own);
        if !is_first
            || now < self.founding.from_ms
            || self.dissenters(now, &seats) != Some(Vec::new())
        {
            return;
        }
        // With this file, it decides after a restart, too. No lease waits for the disk yet.
        let founded = data.store_table(&Table::default()).and_then(|()| self.replica.found(&data));
        if let Err(error) = founded {
            self.founding.from_ms = now + AGAIN_MS;
            return tracing::error!("cannot found the cluster: {error:#}; trying again");
        }
        tracing::info!("no coordinator that --join names has a cluster: this one founds it");
        self.decides = Some(LeaderState::founding(&self.server.metadata.current(), now));
    }

    /// Stops deciding for good if `--authority` has founded a cluster beside the one that `--join` leads to.
    fn check_second(&mut self) {
        let Some(decides) = self.decides.as_mut().filter(|decides| decides.is_only_voter) else {
            return;
        };
        if self.founding.is_second || !self.cluster.is_told_to_found.load(Relaxed) {
            return;
        }
        let seats = self.network.seats();
        let count = |wanted: Occupant| seats.iter().filter(|(_, seat)| *seat == wanted).count();
        if 2 * count(Occupant::Stranger) > seats.len() - count(Occupant::Own) + 1 {
            let belonging = Belonging { cluster: decides.leader.cluster(), is_second: true };
            if let Some(Err(error)) =
                self.data.as_ref().map(|data| data.write_belonging(&belonging))
            {
                tracing::warn!("cannot store that this cluster must not serve: {error:#}");
            }
            self.refuse_as_second();
        }
    }

    pub(super) fn refuse_as_second(&mut self) {
        tracing::error!("{SECOND}");
        self.founding.is_second = true;
        self.decides.iter_mut().for_each(|decides| decides.leader.step_down(self.cluster.id));
        self.publish();
    }
}
