//! The state of a node while `larder import` fills it.
//!
//! The importer is the only writer. Nothing is evicted, and keys expire by the time that it names: that of its source,
//! whose next command may still remove a TTL. It has a lease, so the node returns to normal if it dies or freezes.
//!
//! A standby learns of the import, and continues it if it takes over with all keys.

use super::clients::pause::Pause;
use super::fields::{join, number, split};
use crate::config::Config;
use crate::dump::Assembly;
use crate::resp::{Error, parse_int};
use crate::stats::clock::{from_unix, to_unix};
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
    /// At a standby: the import at its primary.
    noted: Mutex<Option<Terms>>,
}

/// What a standby must know to continue an import.
#[derive(Clone)]
pub(crate) struct Terms {
    /// Without its generation.
    pub(crate) token: Vec<u8>,
    /// The importer adds `.GENERATION` to its token after it has given up a connection. Writes with an earlier generation
    /// are refused: they may still arrive, after the importer has sent them again.
    pub(crate) generation: u64,
    pub(crate) lease: Duration,
    /// The latest time at which others may read keys, in milliseconds since 1970.
    pub(crate) time: u64,
    /// The run of the node at which the import has begun. All keys that were imported there are here.
    pub(crate) origin: String,
}

pub(crate) struct Importer {
    pub(crate) terms: Terms,
    heard: Instant,
    /// The keys of arriving slots that the node had lost before the import.
    pub(crate) lost_before: u64,
    /// The number of its requests that are being executed. Its renewals may be waiting behind them.
    pub(crate) running: usize,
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

/// Splits what the importer sends as its token into the token and its generation.
pub(crate) fn split_token(sent: &[u8]) -> (&[u8], u64) {
    let mut parts = sent.splitn(2, |&byte| byte == b'.');
    let token = parts.next().unwrap_or_default();
    (token, parts.next().and_then(parse_int).unwrap_or(0).unsigned_abs())
}

impl Intake {
    pub(super) fn new(store: Arc<Store>) -> Self {
        let (is_on, importer, arriving, noted) = Default::default();
        Intake { store, is_on, importer, arriving, noted }
    }

    #[inline(always)]
    pub(crate) fn is_on(&self) -> bool {
        self.is_on.load(Relaxed)
    }

    /// Returns what `look` finds, if there is an importer.
    pub(crate) fn peek<T>(&self, look: impl FnOnce(&Importer) -> T) -> Option<T> {
        self.importer.lock().as_ref().map(look)
    }

    /// Begins an import. `lost_before` is the number of keys of arriving slots that the node has lost so far.
    pub(crate) fn begin(&self, terms: Terms, lost_before: u64) -> Result<(), Error> {
        let mut importer = self.importer.lock();
        if importer.as_ref().is_some_and(|importer| importer.terms.token != terms.token) {
            return Err(Error::new("ERR another import is under way"));
        }
        if importer.is_none() {
            self.store.budget.begin_receiving();
        }
        let (heard, _insistence) = (Instant::now(), self.store.compression.insist());
        *importer = Some(Importer {
            terms,
            heard,
            lost_before,
            running: 0,
            is_flushing: false,
            _insistence,
        });
        self.is_on.store(true, Relaxed);
        self.keep_keys();
        tracing::info!("an import begins: other writes are refused until it ends");
        Ok(())
    }

    /// Renews the lease of the importer, and changes its state. Returns whether the token has the latest generation.
    pub(crate) fn renew(
        &self,
        token: &[u8],
        change: impl FnOnce(&mut Importer),
    ) -> Result<bool, Error> {
        let (mut current, (token, generation)) = (self.importer.lock(), split_token(token));
        let importer = current.as_mut().filter(|it| it.terms.token == token).ok_or(NO_INTAKE)?;
        importer.heard = Instant::now();
        importer.terms.generation = importer.terms.generation.max(generation);
        change(importer);
        // CONFIG SET applies the configured policy again.
        self.keep_keys();
        Ok(generation == importer.terms.generation)
    }

    /// Passes the note by which a standby learns of the import, or of its end. No change of the import overtakes it.
    pub(crate) fn note(&self, send: impl FnOnce(&[u8])) {
        let importer = self.importer.lock();
        let encode = |Terms { token, generation, lease, time, origin }: &Terms| {
            let numbers =
                [*generation, lease.as_millis() as u64, to_unix(*time)].map(u64::to_le_bytes);
            join(
                [&token[..], origin.as_bytes()].into_iter().chain(numbers.iter().map(|it| &it[..])),
            )
        };
        send(&importer.as_ref().map(|it| encode(&it.terms)).unwrap_or_default());
    }

    /// Keeps such a note at a standby. Returns `None` if the note is damaged.
    pub(crate) fn apply_note(&self, note: &[u8]) -> Option<()> {
        *self.noted.lock() = match split(note)?[..] {
            [] => None,
            [token, origin, generation, lease_ms, unix_ms] => Some(Terms {
                token: token.to_vec(),
                generation: number(generation)?,
                lease: Duration::from_millis(number(lease_ms)?),
                time: from_unix(number(unix_ms)?),
                origin: String::from_utf8_lossy(origin).into_owned(),
            }),
            _ => return None,
        };
        Some(())
    }

    /// Returns the import that was under way at the primary of this standby, and forgets it.
    pub(crate) fn take_noted(&self) -> Option<Terms> {
        self.noted.lock().take()
    }

    /// Ends any import at a node that is no primary any more.
    pub(crate) fn abdicate(&self, config: &Config, pause: &Pause) {
        self.end_if(config, pause, |_| true);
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
        if !self.end_if(config, pause, |importer| importer.terms.token == split_token(token).0) {
            return Err(NO_INTAKE);
        }
        tracing::info!("the import has ended");
        Ok(())
    }

    /// Ends an import whose lease has run out. Returns whether it has.
    pub(crate) fn end_silent(&self, config: &Config, pause: &Pause) -> bool {
        let is_silent = |it: &mut Importer| it.running == 0 && it.heard.elapsed() > it.terms.lease;
        let has_ended = self.end_if(config, pause, is_silent);
        if has_ended {
            tracing::warn!(
                "the importer is silent: writes are accepted again; the imported keys may be incomplete or outdated"
            );
        }
        has_ended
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
