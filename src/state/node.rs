//! The state that only a server with a store has, and the handle through which a node's code reaches it.
//!
//! Both types are generic over the server `S`, since `Server` contains them. `state.rs` has the aliases for `Server`.

use super::completions::Completions;
use super::durability::log::Log;
use super::durability::replication::{Kind, Notes, Replication};
use super::durability::saves::Saves;
use super::intake::Intake;
use super::listings::Listings;
use super::transactions::ledger::Ledger;
use crate::cluster::Imports;
use crate::config::{Config, Setting};
use crate::journal::Reader;
use crate::stats::Histogram;
use crate::store::Store;
use parking_lot::Mutex;
use std::sync::{Arc, OnceLock};

/// The keys of a node, and what imports, replicates and saves them.
pub(crate) struct State<S> {
    pub(crate) store: Arc<Store>,
    /// The import that fills this node, if any.
    pub(crate) intake: Intake,
    /// Its parts of transactions across nodes.
    pub(crate) ledger: Ledger,
    /// The replication stream to its standby, or from its primary.
    pub(crate) replication: Replication,
    /// The kinds of metadata that this stream carries beside the keys.
    pub(crate) notes: Notes<Handle<S>>,
    /// Its snapshots.
    pub(crate) saves: Saves,
    /// Its append-only file.
    pub(crate) log: Arc<Log>,
    pub(crate) completions: Completions,
    pub(crate) listings: Listings,
    /// How long the reads of cold values take.
    pub(crate) disk_latency: Arc<Histogram>,
    /// The reader of DEBUG MIRROR.
    pub(crate) mirror: Mutex<Option<Reader>>,
    /// The coordinator whose workers it shares, and whose clients it serves without a link.
    pub(super) local_coordinator: OnceLock<Arc<S>>,
}

impl<S> State<S> {
    pub(super) fn new(store: Arc<Store>) -> Arc<Self> {
        let log = Arc::<Log>::default();
        let marked = log.clone();
        let disk_latency = Arc::<Histogram>::default();
        let recorded = disk_latency.clone();
        store
            .tier
            .readers
            .observer
            .get_or_init(|| Box::new(move |took| recorded.record(took.as_nanos() as u64)));
        Arc::new(State {
            disk_latency,
            intake: Intake::new(store.clone()),
            ledger: Ledger::new(store.clone()),
            replication: Replication::new(store.clone(), Box::new(move || marked.mark())),
            notes: Notes::new(),
            saves: Saves::default(),
            log,
            completions: Completions::default(),
            listings: Listings::default(),
            mirror: Mutex::default(),
            local_coordinator: OnceLock::new(),
            store,
        })
    }

    /// Makes output wait for the log, or not.
    pub(crate) fn regulate_log(&self, config: &Config) {
        self.log.regulate(config.choice_of(Setting::Appendfsync), &self.replication);
    }

    /// Waits until neither a takeover nor a power cut can undo what happened before the call. Returns for each of the two
    /// whether that is so.
    pub(crate) fn settled(&self) -> impl Future<Output = [bool; 2]> + Send + use<S> {
        self.replication.demand_sync();
        let (standby, log) = (self.replication.settled(), self.log.settled(true));
        async move { <[bool; 2]>::from(tokio::join!(standby, log)) }
    }

    /// Sends the tickets of imported slots to the standby, if they have changed or the stream is new.
    pub(crate) fn note_tickets(&self, imports: &Imports, is_new: bool) {
        if self.replication.is_sending() {
            imports.tell_tickets(is_new, |tickets| {
                let note = serde_json::to_vec(tickets).unwrap_or_default();
                self.replication.note(Kind::Tickets, &note);
            });
        }
    }
}

/// A server together with its node state, to which the handle dereferences. There is none for a coordinator.
pub(crate) struct Handle<S> {
    pub(crate) server: Arc<S>,
    pub(crate) state: Arc<State<S>>,
}

impl<S> Clone for Handle<S> {
    fn clone(&self) -> Self {
        Handle { server: self.server.clone(), state: self.state.clone() }
    }
}

impl<S> std::ops::Deref for Handle<S> {
    type Target = State<S>;

    #[inline(always)]
    fn deref(&self) -> &State<S> {
        &self.state
    }
}
