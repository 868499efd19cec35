//! The stop of a whole cluster: its messages, and what a server and its membership share of it.
//!
//! The leader directs it (`leader/stop.rs`). It repeats its [`Progress`] to all members, and each answers with a
//! [`Readiness`]. None of this is stored: nodes that hear no more of a stop go on, as if they had restarted.

use super::table::Epoch;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use tokio::sync::Notify;

/// The request to stop.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Order {
    /// Random, to tell one attempt from the next.
    pub(crate) number: u32,
    /// Stop even if keys are lost.
    pub(crate) is_forced: bool,
}

/// The phases of a stop. It never returns to an earlier one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Phase {
    /// Members are asked whether they can take part, and departures end.
    Preparing,
    /// The nodes stop serving, and write their snapshots.
    Saving,
    /// The stop is called off.
    Failed,
    /// The nodes end.
    Closing,
    /// The coordinators end.
    Stopped,
}

/// The state of a stop.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Progress {
    /// That of its order.
    pub(crate) number: u32,
    pub(crate) phase: Phase,
    /// The number of nodes with slots, and of those whose snapshot is on disk.
    pub(crate) nodes: usize,
    pub(crate) saved_nodes: usize,
    /// The number of their keys, and of those that are written.
    pub(crate) keys: u64,
    pub(crate) saved_keys: u64,
    /// Why it has failed, or what a forced stop has passed over.
    pub(crate) problems: Vec<String>,
    /// Set from [`Phase::Saving`] on. A node of release 0.4.0 would not save its keys otherwise.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_sealing: bool,
}

impl Progress {
    pub(crate) fn new(order: Order) -> Self {
        Progress {
            number: order.number,
            phase: Phase::Preparing,
            nodes: 0,
            saved_nodes: 0,
            keys: 0,
            saved_keys: 0,
            problems: Vec::new(),
            is_sealing: false,
        }
    }
}

/// A member's part in a stop.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Readiness {
    /// A node has a directory for snapshots.
    pub(crate) can_save: bool,
    /// The number of the stop that the next four fields are about.
    pub(crate) epoch: Epoch,
    pub(crate) is_saved: bool,
    pub(crate) keys: u64,
    pub(crate) saved_keys: u64,
    /// Why there will be no snapshot.
    pub(crate) failure: Option<String>,
    /// A coordinator knows that it has to end.
    pub(crate) is_ending: bool,
}

/// What a server and its membership share.
#[derive(Default)]
pub(crate) struct Handle {
    /// The latest stop that this coordinator knows of.
    pub(crate) progress: Mutex<Option<Progress>>,
    /// The order that the membership has not taken yet, and whether it is for the shutdown of `up`.
    order: Mutex<Option<(Order, bool)>>,
    ordered: Notify,
    /// A client has been told that the cluster has stopped.
    is_reported: AtomicBool,
    is_sealed: AtomicBool,
    /// This node has ended with all its keys in a final snapshot.
    pub(crate) has_saved: AtomicBool,
    /// The flushes and swaps under way. No fence waits for them, so a final snapshot has to.
    pub(crate) flushes: AtomicUsize,
}

impl Handle {
    /// Asks for a stop. One that is under way goes on.
    pub(crate) fn order(&self, is_forced: bool, is_shutdown: bool) {
        let order = Order { number: fastrand::u32(..), is_forced };
        let mut progress = self.progress.lock();
        progress.take_if(|last| last.phase == Phase::Failed);
        progress.get_or_insert_with(|| Progress::new(order));
        *self.order.lock() = Some((order, is_shutdown));
        self.ordered.notify_one();
    }

    /// Waits for the next order. Cancelling this call loses nothing.
    pub(crate) async fn next_order(&self) -> (Order, bool) {
        loop {
            if let Some(order) = self.order.lock().take() {
                return order;
            }
            self.ordered.notified().await;
        }
    }

    pub(crate) fn phase(&self) -> Option<Phase> {
        self.progress.lock().as_ref().map(|progress| progress.phase)
    }

    /// Returns the progress for a client.
    pub(crate) fn report(&self) -> Option<Progress> {
        let progress = self.progress.lock().clone()?;
        self.is_reported.fetch_or(progress.phase == Phase::Stopped, SeqCst);
        Some(progress)
    }

    pub(crate) fn is_reported(&self) -> bool {
        self.is_reported.load(SeqCst)
    }

    /// Returns whether a snapshot may stand for this node's contents. The fence keeps single keys from changing, but
    /// not whole databases or functions.
    pub(crate) fn is_sealed(&self) -> bool {
        self.is_sealed.load(SeqCst)
    }

    pub(crate) fn set_sealed(&self, is_sealed: bool) {
        self.is_sealed.store(is_sealed, SeqCst);
    }
}
