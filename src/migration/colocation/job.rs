//! The work for one change of the rules. Each step blocks, and is given up as soon as the process has another goal.

use super::{GOALS, Goal, PROCESS, affected_channels};
use crate::cluster::migration::colocation::{Proposal, Stage, Vote};
use crate::replication::pace::Pace;
use crate::slot::{RuleChange, Rules};
use crate::state::colocation::{self, Notice};
use crate::state::{NodeHandle, Server};
use crate::stats::now_us;
use crate::store::{Affected, Feed, SHARDS, Store};
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::mpsc::{RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tokio::sync::oneshot::error::TryRecvError;

/// Interval at which a step checks what it waits for.
const CHECK: Duration = Duration::from_millis(1);

/// The search in the store of a node. It stays up to date until it is dropped.
struct Search {
    node: NodeHandle,
    affected: Arc<Affected>,
    feed: Feed,
}

pub(super) struct Job {
    change: RuleChange,
    /// The id of its proposal, unless the process has missed that.
    id: Option<u32>,
    pub(super) goal_number: u64,
    searches: Vec<Search>,
    /// Subscriptions are at the next nodes of their channels too.
    is_subscribed: bool,
}

/// Gives all workers a notice, and waits for its receipts while `goes_on`. Returns whether they have come.
pub(super) fn await_workers(
    notice: fn(SyncSender<()>) -> Notice,
    goes_on: impl Fn() -> bool,
) -> bool {
    let (receipt, all) = sync_channel(0);
    colocation::tell(&notice(receipt));
    while all.recv_timeout(CHECK) != Err(RecvTimeoutError::Disconnected) {
        if !goes_on() {
            return false;
        }
    }
    true
}

fn servers() -> Vec<Arc<Server>> {
    PROCESS.lock().servers()
}

impl Job {
    pub(super) fn new(goal: &Goal) -> Self {
        let (change, id) = (goal.change.clone(), goal.proposal.as_ref().map(|it| it.id));
        Job { change, id, goal_number: 0, searches: Vec::new(), is_subscribed: false }
    }

    /// Returns whether a goal continues this job.
    pub(super) fn serves(&self, goal: &Goal) -> bool {
        goal.change == self.change && goal.proposal.as_ref().is_none_or(|it| Some(it.id) == self.id)
    }

    pub(super) fn found(&self) -> Vec<(Weak<Server>, Arc<Affected>)> {
        let found = |it: &Search| (Arc::downgrade(&it.node.server), it.affected.clone());
        self.searches.iter().map(found).collect()
    }

    fn is_wanted(&self) -> bool {
        GOALS.load(SeqCst) == self.goal_number
    }

    fn wait_until(&self, mut is_done: impl FnMut() -> bool) -> Option<()> {
        while !is_done() {
            self.is_wanted().then(|| std::thread::sleep(CHECK))?;
        }
        Some(())
    }

    fn await_workers(&self, notice: fn(SyncSender<()>) -> Notice) -> Option<()> {
        await_workers(notice, || self.is_wanted()).then_some(())
    }

    /// Does what the stage of a proposal asks of a process. Returns its vote.
    pub(super) fn take_stage(&mut self, proposal: &Proposal) -> Option<Vote> {
        let stage = proposal.stage?;
        if stage > Stage::Search {
            self.await_workers(Notice::Mark)?;
        }
        // An export would miss keys that move behind its walk. No further one begins during the hold.
        if servers().iter().any(|server| Arc::strong_count(&server.clients.exports) > 1) {
            return Some(Vote::Busy);
        }
        if !self.search(proposal.keys_max, stage == Stage::Search)? {
            self.searches.clear();
            return Some(Vote::TooLarge);
        }
        match stage {
            Stage::Search => {}
            Stage::Drain => self.drain()?,
            Stage::Copy => self.freeze()?,
        }
        Some(Vote::Agreed)
    }

    /// Returns the nodes whose stores have no search.
    fn unsearched(&self) -> Vec<NodeHandle> {
        let is_new = |server: &Arc<Server>| {
            !self.searches.iter().any(|it| Arc::ptr_eq(&it.node.server, server))
        };
        servers().into_iter().filter(is_new).filter_map(|it| it.node_handle()).collect()
    }

    /// Finds the affected keys of all stores. Returns false if one has too many.
    fn search(&mut self, keys_max: Option<u64>, may_pause: bool) -> Option<bool> {
        for node in self.unsearched() {
            let (affected, feed) = Affected::search(node.store.clone(), self.change.clone());
            self.searches.push(Search { node, affected, feed });
        }
        let (number, mut pace) = (self.goal_number, Pace::new(Instant::now()));
        for Search { node, affected, feed } in &mut self.searches {
            let mut goes_on = || {
                if may_pause && pace.is_pause_due(&node.server.stats, Instant::now()) {
                    pace.pause_thread();
                }
                (GOALS.load(SeqCst) == number).then_some(())
            };
            while feed.is_filling() {
                feed.step(now_us() / 1000);
                if keys_max.is_some_and(|most| affected.len() as u64 > most) {
                    return Some(false);
                }
                goes_on()?;
            }
            // Otherwise, the entries of flushed databases would be removed while all shards are locked.
            for shard in 0..SHARDS {
                while node.store.lock_none(0, 0).sweep_dead(shard) {
                    goes_on()?;
                }
            }
        }
        Some(true)
    }

    /// Waits until nothing that concerns affected names is on its way to a node.
    fn drain(&mut self) -> Option<()> {
        for server in servers() {
            let (outbox, channels) =
                (&server.relayed.outbox, affected_channels(&server, &self.change));
            if !channels.is_empty() {
                channels.iter().for_each(|channel| outbox.note_change(channel.clone()));
                let mut confirmed = outbox.confirmed(channels);
                self.wait_until(|| confirmed.try_recv() != Err(TryRecvError::Empty))?;
            }
            self.wait_until(|| !outbox.has_messages())?;
        }
        self.is_subscribed = true;
        self.await_workers(Notice::Drain)
    }

    /// Waits until no transaction can change an affected key.
    fn freeze(&self) -> Option<()> {
        for Search { node, .. } in &self.searches {
            self.wait_until(|| node.ledger.abort_unprepared())?;
            // The next primary may change a key before this node knows the decision.
            node.server.tracking.note_flush();
        }
        Some(())
    }

    /// Puts the new rules in force.
    pub(super) fn switch(&mut self) -> Option<()> {
        self.await_workers(Notice::Mark)?;
        self.search(None, false)?;
        PROCESS.lock().is_switching = true;
        let unpinned = loop {
            self.search(None, false)?;
            // A node that has just had its first grant may have begun to load keys.
            let unpinned = Rules::unpinned();
            if self.unsearched().is_empty() {
                break unpinned;
            }
        };
        let stores: Vec<_> =
            self.searches.iter().map(|it| (&*it.node.store, &*it.affected)).collect();
        Store::rehash(&stores, now_us() / 1000, || Rules::install(self.change.new.clone()));
        drop(unpinned);
        for Search { node, affected, .. } in &self.searches {
            node.store.touch_watches();
            node.store.fills.void_if(|_, key| self.change.affects(key));
            node.server.tracking.note_flush();
            node.server.channels.close_unserved(|channel| !self.change.affects(channel));
            // Its snapshots lack the keys that it has got.
            node.saves.is_outdated.fetch_or(affected.len() > 0, Relaxed);
        }
        for server in servers().iter().filter(|_| !self.is_subscribed) {
            for (topic, name) in affected_channels(server, &self.change) {
                server.relayed.close(topic, &name);
            }
        }
        Some(())
    }
}
