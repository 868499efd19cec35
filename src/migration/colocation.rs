//! The steps of a process in a change of `colocate`, which `cluster/migration/colocation.rs` describes. Its servers share their
//! rules, so they take each step together, on a thread of its own, when the first one hears of it.

pub(crate) mod copy;
mod job;

use crate::cluster::metadata::{Metadata, Stamp};
use crate::cluster::migration::colocation::{Proposal, Stage, Vote};
use crate::slot::{RuleChange, Rules};
use crate::state::colocation::{self, Hold, Notice};
use crate::state::{Server, Subscription, Topic};
use crate::store::Affected;
use job::Job;
use parking_lot::{Condvar, Mutex};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, LazyLock, Weak};

/// An automatic rule is idle when no key or channel has needed it for this long.
const IDLE_MS: u64 = 3_600_000;

static PROCESS: LazyLock<Mutex<Process>> = LazyLock::new(Mutex::default);
/// Counts the goals, and tells the thread of the next one.
static GOALS: AtomicU64 = AtomicU64::new(0);
static NEXT_GOAL: Condvar = Condvar::new();

/// What a process has to do.
#[derive(Clone, PartialEq)]
struct Goal {
    change: RuleChange,
    /// `None` if the new rules are stored.
    proposal: Option<Proposal>,
}

/// What a process has done for the stage of a proposal.
#[derive(Clone)]
pub(crate) struct Outcome {
    proposal: Proposal,
    pub(crate) change: RuleChange,
    pub(crate) vote: Vote,
    found: Vec<(Weak<Server>, Arc<Affected>)>,
}

impl Outcome {
    /// Returns the affected keys of a node.
    pub(crate) fn keys_of(&self, server: &Arc<Server>) -> Option<Arc<Affected>> {
        let its = self.found.iter().find(|(of, _)| of.as_ptr() == Arc::as_ptr(server));
        its.map(|(_, affected)| affected.clone())
    }
}

#[derive(Default)]
struct Process {
    /// The servers that have had a grant.
    servers: Vec<Weak<Server>>,
    /// Of the newest metadata: its stamp, its rules, and its proposal with the rules of that.
    stamp: Option<Stamp>,
    stored: Arc<Rules>,
    proposed: Option<(Proposal, Arc<Rules>)>,
    goal: Option<Goal>,
    outcome: Option<Outcome>,
    has_thread: bool,
    /// Other rules may be in force, but the hold must last until watches and caches have been told.
    is_switching: bool,
    /// When each automatic rule was last needed.
    used_ms: BTreeMap<String, u64>,
}

/// Returns the channels of a server's clients whose slots a change affects.
fn affected_channels(server: &Server, change: &RuleChange) -> Vec<Subscription> {
    let names = |topic| server.relayed.names(topic).into_iter().map(move |name| (topic, name));
    names(Topic::Channel).chain(names(Topic::Shard)).filter(|it| change.affects(&it.1)).collect()
}

impl Process {
    fn servers(&self) -> Vec<Arc<Server>> {
        self.servers.iter().filter_map(Weak::upgrade).collect()
    }

    /// Derives the goal and the hold from the metadata and the rules in force.
    fn regulate(&mut self) {
        if self.is_switching {
            return;
        }
        let old = Rules::in_force();
        let (proposal, new) = match &self.proposed {
            _ if old != self.stored => (None, Some(&self.stored)),
            Some((proposal, rules)) => (Some(proposal.clone()), Some(rules)),
            None => (None, None),
        };
        let goal = new.map(|new| Goal { change: RuleChange { old, new: new.clone() }, proposal });
        if goal == self.goal {
            return;
        }
        let hold = goal.as_ref().and_then(|Goal { change, proposal }| {
            let stage = proposal.as_ref().map_or(Some(Stage::Copy), |it| it.stage)?;
            let is_frozen = stage == Stage::Copy;
            (stage > Stage::Search).then(|| Hold { change: change.clone(), is_frozen })
        });
        let ended = colocation::hold()
            .filter(|it| hold.as_ref().is_none_or(|next| next.change != it.change));
        colocation::publish(self.stored.clone(), hold);
        if let Some(ended) = ended {
            self.resume(&ended.change);
        }
        (self.goal, self.outcome) = (goal, None);
        GOALS.fetch_add(1, SeqCst);
        NEXT_GOAL.notify_one();
    }

    /// Lets those go on that a hold has stopped.
    fn resume(&self, change: &RuleChange) {
        for server in self.servers() {
            server.waiters.call();
            let channels = affected_channels(&server, change);
            channels.into_iter().for_each(|channel| server.relayed.outbox.note_change(channel));
            server.metadata.news.notify_one();
        }
        colocation::tell(&Notice::Resume);
    }
}

/// Follows the metadata of a grant. A member's own copy may be outdated, so it serves and loads nothing before this.
pub(crate) fn follow(server: &Arc<Server>, metadata: &Metadata) -> Result<(), String> {
    let mut process = PROCESS.lock();
    process.servers.retain(|it| it.strong_count() > 0 && it.as_ptr() != Arc::as_ptr(server));
    process.servers.push(Arc::downgrade(server));
    if process.stamp.is_some_and(|stamp| stamp.supersedes(&metadata.stamp)) {
        return Ok(());
    }
    let proposal = metadata.proposal.clone().filter(|proposal| proposal.stage.is_some());
    let proposed = proposal.as_ref().map(|it| Rules::parse(&it.rules).map(Arc::new)).transpose()?;
    (process.stored, process.proposed) = (metadata.rules()?.into(), proposal.zip(proposed));
    let is_first = process.stamp.replace(metadata.stamp).is_none();
    process.regulate();
    if is_first && process.stored != Rules::in_force() {
        // No store has a key yet.
        job::await_workers(Notice::Mark, || true);
        Rules::install(process.stored.clone());
        process.regulate();
    }
    if process.goal.is_some() && !std::mem::replace(&mut process.has_thread, true) {
        let thread = std::thread::Builder::new().name("colocate".to_owned());
        thread.spawn(pursue_goals).map_err(|error| format!("cannot start a thread: {error}"))?;
    }
    Ok(())
}

fn pursue_goals() {
    let (mut job, mut seen) = (None::<Job>, 0);
    loop {
        let mut process = PROCESS.lock();
        NEXT_GOAL.wait_while(&mut process, |_| GOALS.load(SeqCst) == seen);
        seen = GOALS.load(SeqCst);
        let goal = process.goal.clone();
        drop(process);
        job.take_if(|job| !goal.as_ref().is_some_and(|goal| job.serves(goal)));
        let Some(goal) = goal else { continue };
        let job = job.get_or_insert_with(|| Job::new(&goal));
        job.goal_number = seen;
        let Goal { change, proposal: Some(proposal) } = goal else {
            job.switch();
            let mut process = PROCESS.lock();
            process.is_switching = false;
            process.regulate();
            continue;
        };
        let Some(vote) = job.take_stage(&proposal) else { continue };
        let mut process = PROCESS.lock();
        if GOALS.load(SeqCst) == seen {
            process.outcome = Some(Outcome { proposal, change, vote, found: job.found() });
            process.servers().iter().for_each(|server| server.metadata.news.notify_one());
        }
    }
}

/// Returns what this process has done for the stage of a proposal, once it is done.
pub(crate) fn outcome(proposal: &Proposal) -> Option<Outcome> {
    PROCESS.lock().outcome.as_ref().filter(|it| it.proposal == *proposal).cloned()
}

/// Returns its vote, if it has one.
pub(crate) fn vote(proposal: &Proposal) -> Option<Vote> {
    match (outcome(proposal), proposal.stage) {
        (Some(outcome), _) => Some(outcome.vote),
        (None, None) => Some(Vote::Busy),
        // Only the search may take long.
        (None, Some(stage)) => (stage == Stage::Search).then_some(Vote::Working),
    }
}

/// Returns the automatic prefixes that this process has not needed for long.
pub(crate) fn idle(now_ms: u64) -> Vec<String> {
    let (rules, used_ms) = (Rules::in_force(), &mut PROCESS.lock().used_ms);
    let last = |prefix: &str| (prefix.to_owned(), used_ms.get(prefix).copied().unwrap_or(now_ms));
    *used_ms = rules.automatic().map(last).collect();
    used_ms.extend(rules.take_used().map(|prefix| (prefix.to_owned(), now_ms)));
    let idle = used_ms.iter().filter(|&(_, &ms)| now_ms >= ms + IDLE_MS);
    idle.map(|(prefix, _)| prefix.clone()).collect()
}
