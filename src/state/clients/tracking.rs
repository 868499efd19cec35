//! Notifies clients of changed keys (CLIENT TRACKING). The store records which client has read which key
//! (`store/tracked.rs`).

use super::client::{BROADCAST, BROKEN, Client, TRACKS};
use crate::resp::{ArgsBuf, Output, Proto, Reply};
use crate::spec::{Group, Spec, flag};
use crate::store::{Events, Interest};
use bytes::BytesMut;
use std::any::Any;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The channel on which RESP2 clients receive the notifications that are redirected to them.
pub(crate) const INVALIDATIONS: &[u8] = b"__redis__:invalidate";

/// A client that is notified of changes.
pub(crate) struct Follower {
    pub(crate) client: Arc<Client>,
    /// The client that gets the notifications instead (`REDIRECT`).
    pub(crate) redirect: Option<Arc<Client>>,
    /// That client is connected to another coordinator, and `redirect` stands in for it ([`Tracking::remote`]).
    pub(crate) is_remote: bool,
    /// It is not notified of its own changes (`NOLOOP`).
    pub(crate) skips_own: bool,
    /// In broadcasting mode (`BCAST`): the prefixes of the keys that it is notified of, even if it has not read them.
    pub(crate) prefixes: Option<BTreeSet<Vec<u8>>>,
    /// It accepts push messages even in RESP2, being a coordinator's link.
    pub(crate) takes_pushes: bool,
    /// The client that it redirects to has disconnected.
    pub(crate) is_broken: AtomicBool,
    /// On a coordinator: the client has been told that all keys may have changed, and has sent no request since.
    pub(crate) knows_nothing: Option<AtomicBool>,
}

impl Follower {
    /// Updates the tracking flags for CLIENT LIST.
    pub(crate) fn note(&self) {
        let flag = |holds, flag| if holds { flag } else { 0 };
        let broken = flag(self.is_broken.load(Relaxed), BROKEN);
        let flags = TRACKS | flag(self.prefixes.is_some(), BROADCAST) | broken;
        self.client.note_tracking(flags, self.redirect.as_ref().map_or(0, |other| other.id));
    }

    /// Notifies the client that keys have changed; `None` means any key.
    pub(crate) fn invalidate(&self, keys: Option<&[&[u8]]>) {
        let user = self.prefixes.as_ref().and_then(|_| self.client.user());
        let Some((keys, user)) = keys.zip(user.filter(|user| user.limits.is_some())) else {
            return self.send(keys);
        };
        // A broadcast must not tell the names of other users' keys.
        let own: Vec<_> =
            keys.iter().copied().filter(|key| user.permissions.have_key(key)).collect();
        if !own.is_empty() {
            self.send(Some(&own));
        }
    }

    /// Notifies the client that any key may have changed. A coordinator's client would hear of a flush from each node.
    pub(crate) fn invalidate_once(&self) {
        if !self.knows_nothing.as_ref().is_some_and(|it| it.swap(self.prefixes.is_none(), SeqCst)) {
            self.invalidate(None);
        }
    }

    /// Records that the client is about to read keys.
    pub(crate) fn note_request(&self) {
        self.knows_nothing.iter().for_each(|it| it.store(false, SeqCst));
    }

    fn send(&self, keys: Option<&[&[u8]]>) {
        match &self.redirect {
            Some(other) if other.has_left() => self.report_broken(other.id),
            Some(other) if self.is_remote => {
                other.push(&invalidate_request(other.id, keys), b"");
            }
            Some(other) => other.push_invalidation(keys, self.takes_pushes, true),
            None => self.client.push_invalidation(keys, self.takes_pushes, false),
        }
    }

    /// Tells the client that a notification has not reached the client that it redirects to.
    fn report_broken(&self, target: u64) {
        self.is_broken.store(true, Relaxed);
        self.note();
        if self.client.proto() == Proto::Resp3 {
            let mut output = Output::default();
            let mut message = Reply::new(&mut output, Proto::Resp3);
            message.push(2);
            message.bulk(b"tracking-redir-broken");
            message.int(target as i64);
            self.client.push(&output.take(), b"");
        }
    }
}

/// Returns the request by which another coordinator notifies its client that keys have changed; `None` means any key.
pub(crate) fn invalidate_request(client: u64, keys: Option<&[&[u8]]>) -> BytesMut {
    let (id, mut out) = (client.to_string(), BytesMut::new());
    let kind: &[u8] = if keys.is_some() { b"KEYS" } else { b"ALL" };
    let head: [&[u8]; 4] = [b"LARDER", b"INVALIDATE", id.as_bytes(), kind];
    ArgsBuf::build(&[&head, keys.unwrap_or_default()].concat()).args().encode_into(&mut out);
    out
}

impl Client {
    /// Pushes a notification that keys have changed, if the protocol allows it. See [`Follower::takes_pushes`].
    pub(crate) fn push_invalidation(
        &self,
        keys: Option<&[&[u8]]>,
        takes_pushes: bool,
        is_redirected: bool,
    ) {
        let mut output = Output::default();
        let is_pushed = takes_pushes || self.proto() == Proto::Resp3;
        let proto = if is_pushed { Proto::Resp3 } else { Proto::Resp2 };
        let mut message = Reply::new(&mut output, proto);
        if is_pushed {
            message.push(2);
            message.bulk(b"invalidate");
        } else if is_redirected && self.is_subscriber() {
            message.push(3);
            message.bulk(b"message");
            message.bulk(INVALIDATIONS);
        } else {
            // RESP2 has no push messages.
            return;
        }
        match keys {
            Some(keys) => {
                message.array(keys.len());
                keys.iter().for_each(|key| message.bulk(key));
            }
            None => message.null(),
        }
        self.push(&output.take(), b"");
    }
}

/// Selects the reads that are tracked.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum CachingMode {
    /// All.
    All,
    /// Those of the command after CLIENT CACHING YES.
    OptIn,
    /// All except those of the command after CLIENT CACHING NO.
    OptOut,
}

/// The state of a session with CLIENT TRACKING.
pub(crate) struct Caching {
    /// Notifies its client.
    pub(crate) follower: Arc<Follower>,
    pub(crate) mode: CachingMode,
    /// CLIENT CACHING applies to the next request, or to the open transaction.
    pub(crate) is_given: bool,
    /// On a coordinator: ends the client's own links when dropped.
    pub(crate) links: Option<Box<dyn Any + Send>>,
}

/// Memory of a prefix in addition to its bytes.
const PREFIX_MEMORY: usize = 100;

impl Caching {
    /// Returns the memory of the prefixes, in bytes.
    pub(crate) fn memory(&self) -> usize {
        let prefixes = self.follower.prefixes.iter().flatten();
        prefixes.map(|prefix| prefix.len() + PREFIX_MEMORY).sum()
    }

    /// Ends the effect of CLIENT CACHING after a request. CLIENT commands do not end it, but requests that fail do.
    /// `spec` is `None` if the request names no valid command.
    pub(crate) fn end_command(&mut self, spec: Option<&Spec>) {
        self.is_given &= spec.is_some_and(|spec| spec.has(flag::KEEPS_CACHING));
    }

    /// Returns the client's number in the store if the keys that a command reads are tracked.
    pub(crate) fn reader(&self, spec: &Spec) -> Option<u32> {
        let reads = spec.has(flag::READONLY) && spec.group != Group::Scripting;
        (reads && self.remembers()).then(|| Tracking::number(self.follower.client.id))
    }

    /// Returns whether the client's current reads are tracked.
    pub(crate) fn remembers(&self) -> bool {
        self.follower.prefixes.is_none()
            && match self.mode {
                CachingMode::All => true,
                CachingMode::OptIn => self.is_given,
                CachingMode::OptOut => !self.is_given,
            }
    }
}

/// Changes that clients in broadcasting mode have not been notified of yet.
#[derive(Default)]
struct Changes {
    /// Any key may have changed: all clients are notified.
    all: bool,
    /// The changed keys, each with the last client that changed it, or 0.
    keys: BTreeMap<Vec<u8>, u64>,
}

/// The clients, by their number in the store.
#[derive(Default)]
struct Followers {
    all: HashMap<u32, Arc<Follower>>,
    /// Those in broadcasting mode.
    broadcasts: HashMap<u32, Arc<Follower>>,
}

/// The clients of a server with CLIENT TRACKING.
pub(crate) struct Tracking {
    /// The store's events, which must know whether there are any such clients.
    events: Option<Arc<Events>>,
    followers: Mutex<Followers>,
    /// The number of clients in broadcasting mode.
    broadcasts: AtomicUsize,
    changes: Mutex<Changes>,
    has_changes: AtomicBool,
    remote: Mutex<HashMap<u64, Arc<Client>>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Tracking {
    /// Creates the state of a server without such clients. A coordinator has no store.
    pub(crate) fn new(events: Option<Arc<Events>>) -> Self {
        let (followers, changes) = (Mutex::default(), Mutex::default());
        let (broadcasts, has_changes) = (AtomicUsize::new(0), AtomicBool::new(false));
        Tracking { events, followers, broadcasts, changes, has_changes, remote: Mutex::default() }
    }

    /// Returns the stand-ins for the clients of other coordinators that clients redirect to, by id. What is pushed to a
    /// stand-in are requests for its coordinator (`coordinator/commands/redirects.rs`).
    pub(crate) fn remote(&self) -> MutexGuard<'_, HashMap<u64, Arc<Client>>> {
        lock(&self.remote)
    }

    /// Tells the clients that redirect to this one that a notification has not reached it.
    pub(crate) fn report_broken(&self, target: u64) {
        let followers = lock(&self.followers);
        let redirects = |it: &&Arc<Follower>| it.redirect.iter().any(|other| other.id == target);
        followers.all.values().filter(redirects).for_each(|it| it.report_broken(target));
    }

    /// Returns the number of a client in the store. After four billion connections, numbers are reused; then a client
    /// may be notified of a key that it has not read.
    pub(crate) fn number(client: u64) -> u32 {
        (client.saturating_sub(1) % u64::from(u32::MAX - 1)) as u32 + 1
    }

    /// Adds a client, or replaces its options.
    pub(crate) fn set(&self, follower: Arc<Follower>) {
        // Earlier changes do not concern a client that a coordinator adds between two requests.
        if follower.knows_nothing.is_some() {
            self.send_invalidations();
        }
        let mut followers = lock(&self.followers);
        let number = Tracking::number(follower.client.id);
        if follower.prefixes.is_some() {
            followers.broadcasts.insert(number, follower.clone());
        } else {
            followers.broadcasts.remove(&number);
        }
        followers.all.insert(number, follower);
        self.count(&followers);
    }

    pub(crate) fn get(&self, client: u64) -> Option<Arc<Follower>> {
        lock(&self.followers).all.get(&Tracking::number(client)).cloned()
    }

    /// Removes a client.
    pub(crate) fn remove(&self, client: u64) {
        let mut followers = lock(&self.followers);
        let number = Tracking::number(client);
        if followers.all.remove(&number).is_none() {
            return;
        }
        followers.broadcasts.remove(&number);
        self.count(&followers);
        drop(followers);
        if let Some(events) = &self.events {
            events.note_gone();
        }
    }

    /// Returns whether a client is notified of changes of keys that it has read.
    pub(crate) fn tracks(&self, reader: u32) -> bool {
        lock(&self.followers).all.get(&reader).is_some_and(|one| one.prefixes.is_none())
    }

    fn count(&self, followers: &Followers) {
        self.broadcasts.store(followers.broadcasts.len(), Relaxed);
        if let Some(events) = &self.events {
            events.want(Interest::Reads, !followers.all.is_empty());
            events.want(Interest::Prefixes, !followers.broadcasts.is_empty());
        }
    }

    /// Returns the number of clients, and the number of distinct prefixes.
    pub(crate) fn counts(&self) -> (usize, usize) {
        let followers = lock(&self.followers);
        let prefixes: BTreeSet<_> = followers
            .broadcasts
            .values()
            .filter_map(|one| one.prefixes.as_ref())
            .flatten()
            .collect();
        (followers.all.len(), prefixes.len())
    }

    /// Notifies a client of a change of a key that it has read. Returns whether to notify it of the next one as well.
    pub(crate) fn invalidate(&self, reader: u32, key: &[u8], writer: u64) -> bool {
        let follower = lock(&self.followers).all.get(&reader).cloned();
        let Some(follower) = follower.filter(|follower| follower.prefixes.is_none()) else {
            return false;
        };
        let is_own = follower.skips_own && follower.client.id == writer;
        if !is_own {
            follower.invalidate(Some(&[key]));
        }
        is_own
    }

    /// Notifies a client that any key may have changed.
    pub(crate) fn invalidate_all(&self, reader: u32) {
        if let Some(follower) = lock(&self.followers).all.get(&reader) {
            follower.invalidate(None);
        }
    }

    /// Records a changed key for clients in broadcasting mode. They are notified after the command.
    pub(crate) fn note_change(&self, key: &[u8], writer: u64) {
        if self.broadcasts.load(Relaxed) > 0 {
            lock(&self.changes).keys.insert(key.to_vec(), writer);
            self.has_changes.store(true, Relaxed);
        }
    }

    /// Records that any key may have changed.
    pub(crate) fn note_flush(&self) {
        lock(&self.changes).all = true;
        self.has_changes.store(true, Relaxed);
    }

    /// Sends notifications of the recorded changes.
    #[inline]
    pub(crate) fn send_invalidations(&self) {
        if self.has_changes.load(Acquire) {
            self.send_recorded();
        }
    }

    #[cold]
    fn send_recorded(&self) {
        // These may include changes of other workers, which must not reply until the notifications are pushed.
        let mut changes = lock(&self.changes);
        let Changes { all, keys } = std::mem::take(&mut *changes);
        let followers: Vec<_> = {
            let followers = lock(&self.followers);
            let affected = if all { &followers.all } else { &followers.broadcasts };
            affected.values().cloned().collect()
        };
        for follower in followers {
            if all {
                follower.invalidate_once();
            }
            for prefix in follower.prefixes.iter().flatten() {
                let its =
                    keys.range(prefix.clone()..).take_while(|(key, _)| key.starts_with(prefix));
                let affected =
                    its.filter(|(_, writer)| !follower.skips_own || **writer != follower.client.id);
                let keys: Vec<&[u8]> = affected.map(|(key, _)| key.as_slice()).collect();
                if !keys.is_empty() {
                    follower.invalidate(Some(&keys));
                }
            }
        }
        self.has_changes.store(false, Release);
    }
}
