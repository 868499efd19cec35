//! The state of a node while `larder import` fills it.
//!
//! The importer is the only writer. Nothing is evicted, and keys expire by the time that it names: that of its source,
//! whose next command may still remove a TTL. It has a lease, so the node returns to normal if it dies or freezes.

use super::clients::pause::Pause;
use crate::config::Config;
use crate::dump::Assembly;
use crate::resp::Error;
use crate::store::{Insistence, Policy, Store};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

pub(crate) const NO_INTAKE: Error = Error::new("NOIMPORT this import is not under way at the node");

pub(crate) struct Intake {
    store: Arc<Store>,
    /// Whether there is an importer. Each request checks this.
    is_on: AtomicBool,
    importer: Mutex<Option<Importer>>,
    pub(crate) arriving: Mutex<Option<Arriving>>,
}

pub(crate) struct Importer {
    token: Vec<u8>,
    lease: Duration,
    heard: Instant,
    /// The number of its requests that are being executed. Its renewals may be waiting behind them.
    pub(crate) running: usize,
    /// The latest time at which others may read keys, in milliseconds since 1970.
    pub(crate) time: u64,
    /// Whether it has announced a write to all keys. A coordinator sends these unchanged, without a token.
    pub(crate) is_flushing: bool,
    _insistence: Insistence,
}

/// A large value that arrives in pieces.
pub(crate) struct Arriving {
    pub(crate) key: Vec<u8>,
    pub(crate) pieces: u64,
    /// The beginning of the next portion.
    pub(crate) portion: Vec<u8>,
    pub(crate) assembly: Assembly,
}

impl Intake {
    pub(super) fn new(store: Arc<Store>) -> Self {
        let (is_on, importer, arriving) = Default::default();
        Intake { store, is_on, importer, arriving }
    }

    #[inline(always)]
    pub(crate) fn is_on(&self) -> bool {
        self.is_on.load(Relaxed)
    }

    /// Returns what `look` finds, if there is an importer.
    pub(crate) fn peek<T>(&self, look: impl FnOnce(&Importer) -> T) -> Option<T> {
        self.importer.lock().as_ref().map(look)
    }

    pub(crate) fn begin(&self, token: &[u8], lease: Duration, time: u64) -> Result<(), Error> {
        let mut importer = self.importer.lock();
        if importer.as_ref().is_some_and(|importer| importer.token != token) {
            return Err(Error::new("ERR another import is under way"));
        }
        let (token, heard) = (token.to_vec(), Instant::now());
        if importer.is_none() {
            self.store.budget.begin_receiving();
        }
        let _insistence = self.store.compression.insist();
        *importer = Some(Importer {
            token,
            lease,
            heard,
            running: 0,
            time,
            is_flushing: false,
            _insistence,
        });
        self.is_on.store(true, Relaxed);
        self.keep_keys();
        tracing::info!("an import begins: other writes are refused until it ends");
        Ok(())
    }

    /// Renews the lease of the importer, and changes its state.
    pub(crate) fn renew(
        &self,
        token: &[u8],
        change: impl FnOnce(&mut Importer),
    ) -> Result<(), Error> {
        let mut current = self.importer.lock();
        let importer =
            current.as_mut().filter(|importer| importer.token == token).ok_or(NO_INTAKE)?;
        importer.heard = Instant::now();
        change(importer);
        // CONFIG SET applies the configured policy again.
        self.keep_keys();
        Ok(())
    }

    /// Tells the store when CLIENT PAUSE ends, unless an import keeps its keys for longer.
    pub(super) fn pause_store(&self, pause: &Pause) {
        let importer = self.importer.lock();
        if importer.is_none() {
            self.store.budget.pause_until(pause.until());
        }
    }

    fn keep_keys(&self) {
        let budget = &self.store.budget;
        budget.pause_until(u64::MAX);
        if budget.policy() != Policy::NoEviction {
            budget.configure(budget.limit(), Policy::NoEviction);
        }
    }

    pub(crate) fn end(&self, config: &Config, pause: &Pause, token: &[u8]) -> Result<(), Error> {
        if !self.end_if(config, pause, |importer| importer.token == token) {
            return Err(NO_INTAKE);
        }
        tracing::info!("the import has ended");
        Ok(())
    }

    /// Ends an import whose lease has run out.
    pub(crate) fn end_silent(&self, config: &Config, pause: &Pause) {
        if self.end_if(config, pause, |it| it.running == 0 && it.heard.elapsed() > it.lease) {
            tracing::warn!(
                "the importer is silent: writes are accepted again; the imported keys may be incomplete or outdated"
            );
        }
    }

    fn end_if(
        &self,
        config: &Config,
        pause: &Pause,
        is_over: impl FnOnce(&mut Importer) -> bool,
    ) -> bool {
        let mut importer = self.importer.lock();
        if importer.take_if(is_over).is_none() {
            return false;
        }
        self.is_on.store(false, Relaxed);
        self.store.budget.end_receiving();
        self.store.budget.pause_until(pause.until());
        config.apply_to(&self.store);
        *self.arriving.lock() = None;
        true
    }
}
