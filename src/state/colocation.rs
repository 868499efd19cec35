//! What requests see of a change of `colocate`, which `cluster/migration/colocation.rs` describes. The servers of a process share
//! their rules, and so this state. `migration/colocation.rs` sets it.

use crate::cluster::now_ms;
use crate::slot::{RuleChange, Rules};
use parking_lot::Mutex;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicU8, AtomicU64};
use std::sync::mpsc::SyncSender;
use std::sync::{Arc, LazyLock};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

/// For how long a cluster-aware client keeps automatic rules away after its last request.
const AWARE_MS: u64 = 600_000;

/// Whether there is a hold, and whether there are automatic rules.
static FLAGS: AtomicU8 = AtomicU8::new(0);
const HELD: u8 = 1;
const AUTOMATIC: u8 = 2;
static HOLD: Mutex<Option<Arc<Hold>>> = Mutex::new(None);
static STORED: LazyLock<Mutex<Arc<Rules>>> = LazyLock::new(Mutex::default);
static LISTENERS: Mutex<Vec<UnboundedSender<Notice>>> = Mutex::new(Vec::new());

/// Requests that concern the keys of a change must wait. Whoever hashes such a key checks this first, and awaits nothing
/// until the key is unlocked.
pub(crate) struct Hold {
    pub(crate) change: RuleChange,
    /// So must the requests of coordinators at a node: the keys are being copied, or rehashed.
    pub(crate) is_frozen: bool,
}

/// Returns the hold, from the second stage of a change until this process has acted on the decision.
#[inline]
pub(crate) fn hold() -> Option<Arc<Hold>> {
    (FLAGS.load(SeqCst) & HELD != 0).then(|| HOLD.lock().clone())?
}

/// Returns whether a node may not use a key now.
#[inline]
pub(crate) fn is_frozen(key: &[u8]) -> bool {
    hold().is_some_and(|hold| hold.is_frozen && hold.change.affects(key))
}

/// Returns whether a request may have to wait: for a hold, or else for the end of automatic rules.
#[inline(always)]
pub(crate) fn may_wait(sees_automatic: impl FnOnce() -> bool) -> bool {
    let flags = FLAGS.load(SeqCst);
    flags != 0 && (flags & HELD != 0 || sees_automatic())
}

/// Returns the rules that the cluster has stored, as far as this process knows. They are in force, or about to be.
pub(crate) fn stored() -> Arc<Rules> {
    STORED.lock().clone()
}

pub(crate) fn publish(stored: Arc<Rules>, hold: Option<Hold>) {
    let has_automatic = stored.automatic().next().is_some();
    let flags = (u8::from(hold.is_some()) * HELD) | (u8::from(has_automatic) * AUTOMATIC);
    *STORED.lock() = stored;
    *HOLD.lock() = hold.map(Arc::new);
    FLAGS.store(flags, SeqCst);
}

/// What a worker is told between two batches. It drops each receipt when it has done what is asked.
#[derive(Clone)]
pub(crate) enum Notice {
    /// Nothing: the receipt shows that its earlier batches have ended.
    Mark(#[expect(dead_code, reason = "held, not read")] SyncSender<()>),
    /// Wait for the replies to the requests that were sent to nodes.
    Drain(SyncSender<()>),
    /// A hold has ended, and the rules may be others.
    Resume,
}

/// Returns the notices for a task of a worker.
#[expect(
    clippy::disallowed_methods,
    reason = "a change has a few, and a receipt must not be dropped unread"
)]
pub(crate) fn notices() -> UnboundedReceiver<Notice> {
    let (sender, receiver) = unbounded_channel();
    LISTENERS.lock().push(sender);
    receiver
}

pub(crate) fn tell(notice: &Notice) {
    LISTENERS.lock().retain(|listener| listener.send(notice.clone()).is_ok());
}

/// Makes the calling worker answer marks.
pub(crate) fn enrol() {
    let mut notices = notices();
    crate::task::spawn(async move { while notices.recv().await.is_some() {} });
}

/// The time in which a server counts as used by clients that compute slots by themselves.
#[derive(Default)]
pub(crate) struct AwareClients {
    since_ms: AtomicU64,
    until_ms: AtomicU64,
}

impl AwareClients {
    /// Records such a request. Returns whether it is the first for long.
    #[inline]
    pub(crate) fn note(&self, now_ms: u64) -> bool {
        let until_ms = self.until_ms.load(SeqCst);
        if until_ms <= now_ms {
            self.since_ms.store(now_ms, SeqCst);
        }
        // Workers would compete for the cache line if each batch wrote to it.
        if until_ms + 1000 < now_ms + AWARE_MS {
            self.until_ms.store(now_ms + AWARE_MS, SeqCst);
        }
        until_ms <= now_ms
    }

    pub(crate) fn are_there(&self) -> bool {
        now_ms() < self.until_ms.load(SeqCst)
    }

    pub(crate) fn since_ms(&self) -> u64 {
        self.since_ms.load(SeqCst)
    }
}
