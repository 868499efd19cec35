//! The metadata of its cluster as a member has applied it, and the edits that its clients wait for.

use super::colocation::AwareClients;
use crate::cluster::metadata::{Edit, Edited, Metadata};
use crate::cluster::now_ms;
use crate::config::{Config, PARAMS, Setting};
use crate::feature::Feature;
use crate::resp::Error;
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU64};
use tokio::sync::{Notify, oneshot};

pub(crate) const IN_DOUBT: Error = Error::new(
    "CLUSTERDOWN this member does not hear the leader, so it cannot know the cluster's users; nothing was executed",
);
/// Maximum number of edits that wait at a member.
const EDITS_MAX: usize = 10_000;

/// An edit that has not been answered.
pub(crate) struct Submitted {
    pub(crate) edit: Edit,
    pub(crate) since_ms: u64,
    pub(crate) done: oneshot::Sender<Edited>,
    /// See [`MetadataHandle::unanswered`].
    _unanswered: Arc<()>,
}

/// What a server and its membership share. Outside a cluster it stays empty.
#[derive(Default)]
pub(crate) struct MetadataHandle {
    current: Mutex<Arc<Metadata>>,
    level: AtomicU16,
    /// The cluster stores a value for `atomicity`, or has the feature level from which on `strict` is the default.
    may_be_strict: AtomicBool,
    /// Clients are served only until `until_ms`.
    is_guarded: AtomicBool,
    /// Some member has leased metadata. Locked to write `is_guarded`.
    is_leased: Mutex<bool>,
    /// The end of the last grant; 0 before the first.
    until_ms: AtomicU64,
    /// The node was started with a `maxmemory`.
    pub(crate) has_own_maxmemory: AtomicBool,
    /// The node was started without a `maxmemory-policy`, and has the default of this release.
    pub(crate) has_default_policy: AtomicBool,
    /// The cluster ends with this process: `up` without a directory. Only CONFIG REWRITE can keep its metadata.
    pub(crate) is_transient: AtomicBool,
    /// The names and values of a coordinator's flags for the whole cluster.
    pub(crate) flags: Mutex<Vec<(String, String)>>,
    pub(crate) aware_clients: AwareClients,
    /// For each stored setting, by the index of its parameter: the value that the parameter had once it was applied. `None`
    /// if the member has kept a value of its own.
    pub(crate) adopted: Mutex<BTreeMap<usize, Option<String>>>,
    edits: Mutex<VecDeque<Submitted>>,
    /// Each edit has a clone of this until it is answered.
    unanswered: Arc<()>,
    /// The last edit has failed, so the leader may still be storing it.
    pub(crate) has_failed: AtomicBool,
    /// Wakes the membership: there is an edit, or news for a heartbeat.
    pub(crate) news: Notify,
}

impl MetadataHandle {
    /// Returns the feature level of the cluster; 0 until this member has been told.
    #[inline]
    pub(crate) fn level(&self) -> u16 {
        self.level.load(Relaxed)
    }

    /// Returns whether the feature level has turned a feature on.
    #[inline]
    pub(crate) fn supports(&self, feature: Feature) -> bool {
        self.level() >= feature.level()
    }

    /// Returns false while the default of `atomicity` is `transactions`, because some members may be too old for a fast
    /// `strict`.
    #[inline]
    pub(super) fn may_be_strict(&self) -> bool {
        self.may_be_strict.load(Relaxed)
    }

    pub(crate) fn current(&self) -> Arc<Metadata> {
        self.current.lock().clone()
    }

    /// Records the metadata that has been applied.
    pub(crate) fn publish(&self, metadata: Arc<Metadata>) {
        self.level.store(metadata.stamp.level, Relaxed);
        let is_stored = metadata.settings.contains_key(PARAMS[Setting::Atomicity as usize].name);
        self.may_be_strict.store(is_stored || self.supports(Feature::NumberedBatches), Relaxed);
        if metadata.stamp.is_leased {
            self.require_lease();
        }
        *self.current.lock() = metadata;
    }

    /// Serves no client before the first grant. Must be called before a member listens.
    pub(crate) fn await_grant(&self) {
        self.is_guarded.store(true, Release);
    }

    /// Serves clients only while a grant holds, from now on.
    pub(crate) fn require_lease(&self) {
        let mut is_leased = self.is_leased.lock();
        *is_leased = true;
        self.is_guarded.store(true, Release);
    }

    /// Records a grant whose metadata has been applied.
    pub(crate) fn renew(&self, until_ms: u64) {
        let is_leased = self.is_leased.lock();
        self.until_ms.fetch_max(until_ms, Release);
        self.is_guarded.store(*is_leased, Release);
    }

    pub(crate) fn is_leased(&self) -> bool {
        *self.is_leased.lock()
    }

    pub(crate) fn was_granted(&self) -> bool {
        self.until_ms.load(Acquire) > 0
    }

    pub(crate) fn granted_until_ms(&self) -> u64 {
        self.until_ms.load(Acquire)
    }

    /// Returns whether the last grant holds.
    pub(crate) fn is_granted(&self) -> bool {
        now_ms() < self.until_ms.load(Acquire)
    }

    /// Records a request of a client that computes slots by itself.
    #[inline]
    pub(crate) fn note_aware_client(&self, now_ms: u64) {
        if self.aware_clients.note(now_ms) {
            self.news.notify_one();
        }
    }

    /// Returns whether the metadata can be [in doubt](Self::is_in_doubt) at all.
    #[inline]
    pub(crate) fn is_guarded(&self) -> bool {
        self.is_guarded.load(Acquire)
    }

    /// Returns whether the cluster may have other users than this member knows.
    #[inline]
    pub(crate) fn is_in_doubt(&self) -> bool {
        self.is_guarded() && !self.is_granted()
    }

    /// Passes an edit to the leader. The result arrives when it holds on all members.
    pub(crate) fn submit(&self, edit: Edit) -> oneshot::Receiver<Edited> {
        let (done, result) = oneshot::channel();
        let mut edits = self.edits.lock();
        if edits.len() < EDITS_MAX {
            let _unanswered = self.unanswered.clone();
            edits.push_back(Submitted { edit, since_ms: now_ms(), done, _unanswered });
            self.news.notify_one();
        } else {
            let text = "TRYAGAIN too many changes wait for the leader: nothing was changed";
            drop(done.send(Err(text.to_owned())));
        }
        result
    }

    /// Returns whether all edits of this member are known to be made.
    pub(crate) fn is_idle(&self) -> bool {
        let is_answered = Arc::strong_count(&self.unanswered) == 1;
        // The count is read without an order, and `has_failed` is written before the count falls.
        std::sync::atomic::fence(Acquire);
        is_answered && !self.has_failed.load(Relaxed)
    }

    /// Returns the stored settings for which this member has another value, as after a CONFIG SET at one node.
    pub(crate) fn own_settings(&self, config: &Config) -> Vec<String> {
        let adopted = self.adopted.lock();
        let all = adopted.iter().map(|(&index, value)| (&PARAMS[index], value));
        let own = all.filter(|(param, value)| **value != Some(config.get(param)));
        own.map(|(param, _)| param.name.to_owned()).collect()
    }

    pub(crate) fn take_submitted(&self) -> Option<Submitted> {
        self.edits.lock().pop_front()
    }
}
