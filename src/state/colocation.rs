//! The part of a process in a change of `colocate`, which `cluster/colocation.rs` describes. The servers of `up` share
//! their rules, so they take each step together, when the first one hears of it.

use super::Server;
use crate::cluster::colocation::{HALT_MS, Proposal, SEARCH_MS, Vote};
use crate::cluster::metadata::{Metadata, Stamp};
use crate::cluster::now_ms;
use crate::slot::{Prefixes, Rules};
use parking_lot::Mutex;
use std::cell::Cell;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::sync::{Arc, LazyLock, OnceLock, Weak};
use std::time::Duration;
use tokio::runtime::Handle;

static PROCESS: LazyLock<Mutex<Process>> = LazyLock::new(Mutex::default);
static WORKERS: Mutex<Vec<(Weak<Server>, Handle)>> = Mutex::new(Vec::new());
/// Since when requests are to be held back; 0 if not.
static HALTED_MS: AtomicU64 = AtomicU64::new(0);

thread_local! {
    /// A worker's copy. It changes only between batches, whose slots are computed ahead.
    static OWN_HALTED_MS: Cell<u64> = const { Cell::new(0) };
}

/// Makes the calling worker take part.
pub(crate) fn enrol(server: &Arc<Server>) {
    WORKERS.lock().push((Arc::downgrade(server), Handle::current()));
    OWN_HALTED_MS.set(HALTED_MS.load(SeqCst));
}

/// Returns since when the calling worker must hold requests back, if it must.
#[inline]
pub(crate) fn halted_ms() -> Option<u64> {
    Some(OWN_HALTED_MS.get()).filter(|&since| since > 0)
}

/// Returns whether the process waits for the decision, for a thread that is no worker.
pub(crate) fn is_halted() -> bool {
    HALTED_MS.load(SeqCst) > 0
}

/// Tells all workers whether to halt. Returns whether each has ended its batch within some time.
fn reach_workers(most_ms: u64) -> bool {
    let (sender, all) = sync_channel::<()>(0);
    for (_, worker) in WORKERS.lock().iter() {
        let sender = sender.clone();
        worker.spawn(async move {
            OWN_HALTED_MS.set(HALTED_MS.load(SeqCst));
            drop(sender);
        });
    }
    drop(sender);
    all.recv_timeout(Duration::from_millis(most_ms)) == Err(RecvTimeoutError::Disconnected)
}

fn halt() -> bool {
    HALTED_MS.store(now_ms().max(1), SeqCst);
    reach_workers(HALT_MS / 2)
}

fn servers() -> Vec<Arc<Server>> {
    let mut all: Vec<_> =
        WORKERS.lock().iter().filter_map(|(server, _)| server.upgrade()).collect();
    all.sort_unstable_by_key(Arc::as_ptr);
    all.dedup_by_key(|server| Arc::as_ptr(server));
    all
}

/// Returns whether a client is subscribed to an affected name, is blocked on one, or has its fill lease.
fn is_awaited(server: &Server, rules: &Rules) -> bool {
    [&server.channels, &server.relayed].iter().any(|all| all.has_channel(|name| rules.affect(name)))
        || server.waiters.keys().iter().any(|key| rules.affect(key))
        || server.store.as_ref().is_some_and(|store| store.fills.has_name(|key| rules.affect(key)))
}

/// The search for affected names that were in use before a proposal.
#[derive(Default)]
struct Search {
    vote: OnceLock<Vote>,
    is_cancelled: AtomicBool,
}

impl Search {
    fn run(&self, rules: &Rules) -> Vote {
        if !reach_workers(SEARCH_MS) {
            return Vote::Busy;
        }
        let is_cancelled = || self.is_cancelled.load(Relaxed);
        for server in servers() {
            // Their writes are not in the store yet.
            let earlier = server.ledger.unapplied();
            while !server.ledger.unapplied().is_disjoint(&earlier) && !is_cancelled() {
                std::thread::sleep(Duration::from_millis(10));
            }
            let store = server.store.as_ref();
            if store.is_some_and(|store| store.has_name(|key| rules.affect(key) || is_cancelled()))
            {
                return Vote::HasKeys;
            }
            if store.is_some_and(|store| store.has_watched(|key| rules.affect(key)))
                || is_awaited(&server, rules)
            {
                return Vote::InUse;
            }
        }
        if rules.is_touched.load(SeqCst) { Vote::InUse } else { Vote::Agreed }
    }
}

#[derive(Default)]
struct Process {
    stamp: Stamp,
    rules: Arc<Rules>,
    proposal: Option<Proposal>,
    search: Arc<Search>,
    final_vote: Option<Vote>,
}

impl Process {
    fn vote_finally(&self) -> Vote {
        if self.search.vote.get() != Some(&Vote::Agreed) || !halt() {
            return Vote::Busy;
        }
        if self.rules.is_touched.load(SeqCst) { Vote::InUse } else { Vote::Agreed }
    }

    /// Prepares for other rules.
    fn leave_rules(&self, next: &Prefixes) {
        let has_agreed =
            self.final_vote == Some(Vote::Agreed) && self.rules.next.as_ref() == Some(next);
        let (current, next) = (self.rules.current.clone(), Some(next.clone()));
        let change = Rules { current, next, ..Rules::default() };
        if !has_agreed {
            halt();
        }
        for server in servers() {
            // Clients may have cached that a key is missing, which another node now decides.
            server.tracking.note_flush();
            if has_agreed {
                continue;
            }
            // The cluster has gone on without this member, so it has lost its slots, and its keys are void.
            if let Some(store) = &server.store
                && store.has_name(|key| change.affect(key))
            {
                store.lock_none(0, server.now_us() / 1000).try_flush(None);
                server.replication.spoil_copy();
            }
            if is_awaited(&server, &change) {
                server.relayed.close_all();
            }
        }
    }

    fn begin_search(&self) {
        let (search, rules) = (self.search.clone(), self.rules.clone());
        let run = move || *search.vote.get_or_init(|| search.run(&rules));
        if std::thread::Builder::new().name("colocate".to_owned()).spawn(run).is_err() {
            self.search.vote.get_or_init(|| Vote::Busy);
        }
    }
}

/// Takes the step that the metadata of a grant calls for. A member's own copy may be outdated, so nothing is served or
/// loaded before this.
pub(crate) fn follow(metadata: &Metadata) -> Result<(), String> {
    let mut process = PROCESS.lock();
    if process.stamp.supersedes(&metadata.stamp) {
        return Ok(());
    }
    let (current, proposal) = (Prefixes::parse(metadata.rules())?, metadata.proposal.as_ref());
    let next = proposal.map(|proposal| Prefixes::parse(&proposal.rules)).transpose()?;
    let is_changed = current != process.rules.current;
    if is_changed {
        process.leave_rules(&current);
    }
    if is_changed || proposal.map(|it| it.id) != process.proposal.as_ref().map(|it| it.id) {
        std::mem::take(&mut process.search).is_cancelled.store(true, Relaxed);
        process.rules = Rules::install(current, next);
        process.final_vote = None;
        HALTED_MS.store(0, SeqCst);
        reach_workers(0);
        if proposal.is_some() {
            process.begin_search();
        }
    }
    if proposal.is_some_and(|proposal| proposal.is_final) && process.final_vote.is_none() {
        process.final_vote = Some(process.vote_finally());
    }
    process.stamp = metadata.stamp;
    process.proposal = proposal.cloned();
    Ok(())
}

/// Returns the vote on a proposal, once there is one.
pub(crate) fn vote(proposal: &Proposal) -> Option<Vote> {
    let process = PROCESS.lock();
    let vote = process.final_vote.or(process.search.vote.get().copied());
    vote.filter(|_| process.proposal.as_ref() == Some(proposal))
}
