//! A node's part in the rules of `colocate`, which `cluster/migration/colocation.rs` describes: it copies keys, votes, and measures
//! what automatic rules have gathered.

use super::Driver;
use crate::cluster::migration::colocation::planner::{GROWTH, SMALL};
use crate::cluster::migration::colocation::{Proposal, Stage, Vote};
use crate::cluster::{NodeAction, SlotSet, now_ms};
use crate::membership::wire::Holding;
use crate::migration::colocation::copy::copy;
use crate::migration::colocation::{Outcome, outcome, vote};
use crate::slot::Rules;
use crate::state::colocation::hold;
use crate::store::{Bulk, Policy};
use std::collections::BTreeMap;
use tokio::runtime::Builder;
use tokio::sync::oneshot;
use tokio::task::JoinSet;

/// The keys of automatic rules are measured at this interval, ...
const MEASURE_MS: u64 = 500;
/// ... or at this multiple of the time that it takes, ...
const MEASURE_TIMES: u64 = 50;
/// ... up to a limit: that time includes waits for scripts.
const MEASURE_MAX_MS: u64 = 5000;

/// This part of the free memory is left for the index, which grows with the keys.
const INDEX_PART: u64 = 8;

/// A node's work for a proposal.
struct Work {
    id: u32,
    /// The affected keys, by the member number of their next primary.
    found: Vec<(u16, Bulk)>,
    /// The vote on the last stage, once keys are being copied. That ends when the sender is dropped.
    copy: Option<(Vote, oneshot::Sender<()>)>,
}

/// The result of a task.
pub(super) enum Done {
    /// For the proposal with this id.
    Copied(u32, Vote),
    /// Also has when to measure next.
    Measured(BTreeMap<String, Bulk>, u64),
}

#[derive(Default)]
pub(super) struct Colocation {
    /// The process has not acted on the decision about other rules. Keys of foreign slots may yet become its own.
    pub(super) is_pending: bool,
    /// The generation of the rules under which the node knows which slots have keys.
    generation: Option<u64>,
    /// Other rules have left keys in foreign slots, which are not marked for a sweep yet.
    has_leftovers: bool,
    /// A sweep that began under other rules may miss keys.
    pub(super) spoils_sweep: bool,
    work: Option<Work>,
    gathered: BTreeMap<String, Bulk>,
    measure_ms: u64,
    pub(super) tasks: JoinSet<Done>,
}

impl Colocation {
    pub(super) fn take(&mut self, done: Done) {
        match (done, &mut self.work) {
            (Done::Measured(gathered, next_ms), _) => {
                (self.gathered, self.measure_ms) = (gathered, next_ms);
            }
            (Done::Copied(of, result), Some(Work { id, copy: Some((vote, _)), .. }))
                if of == *id =>
            {
                *vote = result;
            }
            (Done::Copied(..), _) => {}
        }
    }
}

impl Driver {
    /// Returns the slots that this node neither has nor gets copies of.
    pub(super) fn foreign_slots(&self) -> SlotSet {
        SlotSet::all().without(&self.lease.retained()).without(&self.cluster.imports.slots())
    }

    /// Follows the process. Returns a heartbeat if the leader waits for one.
    pub(super) fn advance_colocation(&mut self, now: u64) -> Vec<NodeAction> {
        if !self.server.metadata.was_granted() {
            return Vec::new();
        }
        // In this order: the rules change before the hold ends.
        self.colocation.is_pending = hold().is_some();
        let generation = Rules::generation();
        if self.colocation.generation.replace(generation).is_some_and(|last| last != generation) {
            self.colocation.spoils_sweep = self.sweep.is_some();
            self.colocation.has_leftovers = true;
        }
        if std::mem::take(&mut self.colocation.has_leftovers) && !self.pairing.is_mirror() {
            self.dirty.add(&self.foreign_slots());
        }
        self.measure(now);
        let metadata = self.server.metadata.current();
        let proposal = metadata.proposal.as_ref();
        self.colocation.work.take_if(|work| proposal.is_none_or(|it| it.id != work.id));
        if let Some(proposal) = proposal
            && let Some(outcome) = outcome(proposal).filter(|it| it.vote == Vote::Agreed)
            && self.lease.table().epoch == proposal.epoch
            && self.lease.table().member(self.cluster.id).is_some()
        {
            self.work_for(proposal, outcome);
        }
        let vote = self.vote();
        if self.replica.has_news(vote) { self.lease.news(now, 0) } else { Vec::new() }
    }

    fn work_for(&mut self, proposal: &Proposal, outcome: Outcome) {
        let Some(affected) = outcome.keys_of(&self.server) else { return };
        let (id, table) = (proposal.id, self.lease.table());
        let work = self.colocation.work.get_or_insert_with(|| {
            let mut found = BTreeMap::<u16, Bulk>::new();
            for (slot, bulk) in (0..).zip(affected.by_slot()).filter(|(_, bulk)| bulk.keys > 0) {
                table
                    .slots
                    .get(slot)
                    .primary
                    .iter()
                    .for_each(|&to| *found.entry(to).or_default() += bulk);
            }
            Work { id, found: found.into_iter().collect(), copy: None }
        });
        if proposal.stage != Some(Stage::Copy) || work.copy.is_some() {
            return;
        }
        let (running, ended) = oneshot::channel();
        work.copy = Some((Vote::Working, running));
        let (node, table) = (self.node.clone(), table.clone());
        let copy = async move {
            tokio::select! {
                _ = ended => Ok(Vote::Busy),
                vote = copy(node, affected.names(), &outcome.change, &table) => vote,
            }
        };
        self.colocation.tasks.spawn_blocking(move || {
            let runtime = Builder::new_current_thread().enable_all().build();
            let vote = runtime.map_err(Into::into).and_then(|runtime| runtime.block_on(copy));
            let failed = |error: anyhow::Error| {
                tracing::info!("cannot copy keys for other rules of colocate: {error:#}");
                Vote::Busy
            };
            Done::Copied(id, vote.unwrap_or_else(failed))
        });
    }

    fn vote(&self) -> Option<Vote> {
        let (metadata, table) = (self.server.metadata.current(), self.lease.table());
        let proposal = metadata.proposal.as_ref()?;
        let of_process = vote(proposal)?;
        if of_process != Vote::Agreed || table.member(self.cluster.id).is_none() {
            return Some(of_process);
        }
        let is_ending = !self.life.is_serving() && !self.life.is_switching_over();
        if is_ending || self.pairing.is_mirror() || self.copier.has_moves() {
            return Some(Vote::Busy);
        }
        let work = self
            .colocation
            .work
            .as_ref()
            .filter(|it| it.id == proposal.id && table.epoch == proposal.epoch)?;
        // Other rules would make leftovers in foreign slots pass for its own keys.
        let is_tidy = self.steps.is_empty()
            && [&self.dirty, &self.closing, &self.cluster.imports.slots()]
                .iter()
                .all(|it| it.is_empty());
        match proposal.stage? {
            Stage::Copy => work.copy.as_ref().map(|(vote, _)| *vote),
            _ if is_tidy => Some(Vote::Agreed),
            Stage::Search => Some(Vote::Working),
            Stage::Drain => Some(Vote::Busy),
        }
    }

    /// Returns what its heartbeats say about the metadata.
    pub(super) fn holding(&self) -> Holding {
        let (mut holding, budget) = (self.replica.holding(), &self.node.store.budget);
        let (survey, limit) = (&mut holding.survey, budget.limit());
        (survey.gathered, survey.bytes_max) = (self.colocation.gathered.clone(), limit);
        if let Some(work) = &self.colocation.work {
            let free = limit.saturating_sub(budget.used() as u64);
            // Compression and the disk tier hold a cache just below "nearly full", where chance would decide.
            let saved = self.node.store.compression.saved() + self.node.store.tier.saved();
            let is_held = saved > 0 && free < limit / 4;
            // A full cache makes room for every new key, and would otherwise never get or lose a rule.
            let is_full_cache =
                budget.policy() != Policy::NoEviction && (budget.is_nearly_full() || is_held);
            survey.found.clone_from(&work.found);
            let room = (limit > 0 && !is_full_cache).then_some(free - free / INDEX_PART);
            // The search does not tell exempt keys from others, so all of them must fit below the ceiling.
            let ceiling = Some(budget.ceiling()).filter(|&it| it > 0);
            let exempt_room = ceiling.map(|it| it.saturating_sub(budget.exempt()));
            survey.room = room.into_iter().chain(exempt_room).min();
        }
        Holding { vote: self.vote(), ..holding }
    }

    /// Begins to measure the keys of the automatic rules whose slots this node has, if that is due.
    fn measure(&mut self, now: u64) {
        if now < self.colocation.measure_ms || self.colocation.is_pending {
            return;
        }
        let (rules, store) = (Rules::in_force(), self.node.store.clone());
        let is_own = |prefix: &&str| self.published.slots().has(Rules::slot_of_prefix(prefix));
        let own: Vec<String> = rules.automatic().filter(is_own).map(str::to_owned).collect();
        if own.is_empty() {
            return self.colocation.take(Done::Measured(BTreeMap::new(), now + MEASURE_MS));
        }
        self.colocation.measure_ms = u64::MAX;
        self.colocation.tasks.spawn_blocking(move || {
            let measure = |prefix: String| {
                let is_it = |key: &[u8]| rules.automatic_for(key) == Some(&prefix);
                let bulk =
                    store.measure(Rules::slot_of_prefix(&prefix), GROWTH * SMALL.keys, is_it);
                (prefix, bulk)
            };
            let gathered = own.into_iter().map(measure).collect();
            let interval_ms = (now_ms() - now) * MEASURE_TIMES;
            Done::Measured(gathered, now + interval_ms.clamp(MEASURE_MS, MEASURE_MAX_MS))
        });
    }
}
