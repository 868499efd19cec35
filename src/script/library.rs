//! The function libraries of a server.

use super::digest::{Digest, digest};
use super::header::{self, Flags};
use crate::resp::Error;
use bytes::Bytes;
use sha1::{Digest as _, Sha1};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

const BAD_NAME: Error = Error::new(
    "ERR Library names can only contain letters, numbers, or underscores(_) and must be at least one character long",
);

/// A function of a library.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Function {
    /// Its name, which is case-insensitive in calls.
    pub(crate) name: String,
    /// Its description, if the library gives one.
    pub(crate) description: Option<Vec<u8>>,
    /// Its declared flags.
    pub(crate) flags: Flags,
}

impl Function {
    /// Returns the size of its name and its description in bytes. Both can be much longer than the code that makes them.
    pub(super) fn bytes(&self) -> usize {
        self.name.len() + self.description.as_ref().map_or(0, Vec::len)
    }
}

/// A library.
pub(crate) struct Library {
    /// A unique number; a replacement with the same name gets another one.
    pub(crate) number: u64,
    /// Its name.
    pub(crate) name: String,
    /// The whole text.
    pub(crate) code: Bytes,
    /// The digest of the text.
    pub(crate) digest: Digest,
    /// Its functions, in order of registration.
    pub(crate) functions: Vec<Function>,
    /// When it was loaded: see [`Notice::stamp`].
    pub(crate) stamp: AtomicU64,
}

/// The content of a library's first line.
pub(crate) struct Metadata {
    /// The name of the library.
    pub(crate) name: String,
    /// Where the Lua code begins: at the line break, so that line numbers stay the same.
    pub(crate) start: usize,
}

/// Returns whether this is a valid name of a library or function.
pub(super) fn is_name(name: &[u8]) -> bool {
    !name.is_empty() && name.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'_')
}

impl Metadata {
    /// Parses the first line of a library.
    ///
    /// # Errors
    ///
    /// The line is invalid.
    pub(crate) fn parse(code: &[u8]) -> Result<Self, Error> {
        const INVALID: Error = Error::new("ERR Invalid library metadata");
        let Some(line) = code.strip_prefix(b"#!") else {
            return Err(Error::new("ERR Missing library metadata"));
        };
        let end = memchr::memchr(b'\n', line).ok_or(INVALID)?;
        let words = header::words(&code[..end + 2]).ok_or(INVALID)?;
        let (engine, mut name) = (&words.args().at(0)[2..], None);
        for word in words.args().from(1) {
            let (key, value) = word.split_at_checked(5).unwrap_or((word, b""));
            if !key.eq_ignore_ascii_case(b"name=") {
                return Err(Error::from_parts(&[b"ERR Invalid metadata value given: ", word]));
            }
            if name.replace(value).is_some() {
                return Err(Error::new(
                    "ERR Invalid metadata value, name argument was given multiple times",
                ));
            }
        }
        let name = name.ok_or(Error::new("ERR Library name was not given"))?;
        if !is_name(name) {
            return Err(BAD_NAME);
        }
        if !engine.eq_ignore_ascii_case(b"lua") {
            return Err(Error::from_parts(&[b"ERR Engine '", engine, b"' not found"]));
        }
        Ok(Metadata { name: String::from_utf8_lossy(name).into_owned(), start: end + 2 })
    }
}

/// An immutable list of libraries; a change replaces the list.
pub(crate) type LibraryList = Arc<Vec<Arc<Library>>>;

/// Maximum size of all libraries in bytes, and of the names of removed ones.
pub(super) const BYTES_MAX: usize = 64 << 20;
/// The error for larger ones.
pub(super) const TOO_LARGE: &str = "ERR the libraries are too large";
/// Maximum number of removed libraries whose names are remembered, unless one change removes more.
const REMOVED_MAX: usize = 1_000;
/// How long a client may take to send the same change to each primary.
const REPEATED_WITHIN: Duration = Duration::from_secs(60);

/// The state of a library, as servers send it to each other.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Notice {
    /// When it was last changed.
    pub(crate) stamp: u64,
    /// Its name.
    pub(crate) name: String,
    /// The whole text; `None` if it was removed.
    pub(crate) code: Option<Bytes>,
}

impl Notice {
    /// Returns the rank of this notice. Of two notices about the same library, all servers follow the one with the
    /// higher rank.
    fn rank(&self) -> (u64, bool, Option<&Bytes>) {
        (self.stamp, self.code.is_none(), self.code.as_ref())
    }
}

/// A change of a library that has come from another server.
struct Followed {
    at: Instant,
    /// `None` for a removal.
    digest: Option<Digest>,
}

#[derive(Default)]
struct State {
    list: LibraryList,
    /// When libraries were removed, by name. Otherwise, a server that has missed the removal would bring them back.
    removed: BTreeMap<String, u64>,
    /// The time of the latest known change, on this or another server.
    latest: u64,
    /// The latest changes that have come from other servers, by name.
    followed: BTreeMap<String, Followed>,
    /// A checksum of the names and texts.
    digest: u64,
}

impl State {
    /// Returns the time for a new change: microseconds since 1970, or more, to be later than all known changes.
    fn next_stamp(&mut self) -> u64 {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        self.latest = (now.as_micros() as u64).max(self.latest + 1);
        self.latest
    }

    /// Returns what is known about a library, which may have been removed.
    fn notice(&self, name: &str) -> Option<Notice> {
        if let Some(library) = self.list.iter().find(|library| library.name == name) {
            return Some(library.notice());
        }
        let stamp = *self.removed.get(name)?;
        Some(Notice { stamp, name: name.to_owned(), code: None })
    }

    /// Records that another server has the same version of a library. The later of the two times counts.
    fn confirm(&mut self, name: &str, stamp: u64) {
        if let Some(library) = self.list.iter().find(|library| library.name == name) {
            library.stamp.fetch_max(stamp, Relaxed);
        } else if let Some(removed) = self.removed.get_mut(name) {
            *removed = stamp.max(*removed);
        }
    }

    /// Replaces the list. Libraries that are not in the new one count as removed at this time.
    fn replace(&mut self, mut next: Vec<Arc<Library>>, stamp: u64) {
        next.sort_by(|one, other| one.name.cmp(&other.name));
        let is_in = |name: &str| next.iter().any(|library| library.name == name);
        for gone in self.list.iter().filter(|library| !is_in(&library.name)) {
            self.removed.entry(gone.name.clone()).or_insert(stamp);
        }
        self.removed.retain(|name, _| !is_in(name));
        let bytes =
            |removed: &BTreeMap<String, u64>| removed.keys().map(String::len).sum::<usize>();
        while self.removed.len() > REMOVED_MAX || bytes(&self.removed) > BYTES_MAX {
            // All libraries that this change removes are remembered, however many they are.
            let earlier = self.removed.iter().filter(|(_, removed)| **removed != stamp);
            let oldest = earlier.min_by_key(|(_, removed)| **removed);
            let Some(oldest) = oldest.map(|(name, _)| name.clone()) else { break };
            self.removed.remove(&oldest);
        }
        let mut sum = Sha1::new();
        for library in &next {
            sum.update(digest(library.name.as_bytes()));
            sum.update(library.digest);
        }
        let sum: Digest = sum.finalize().into();
        // Without libraries, it is 0 as at the start.
        let first = sum.first_chunk().filter(|_| !next.is_empty());
        self.digest = first.map_or(0, |first| u64::from_be_bytes(*first));
        self.list = Arc::new(next);
    }
}

impl Library {
    /// Returns its size in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.code.len() + self.functions.iter().map(Function::bytes).sum::<usize>()
    }

    /// Returns the notice for other servers.
    fn notice(&self) -> Notice {
        let (stamp, name) = (self.stamp.load(Relaxed), self.name.clone());
        Notice { stamp, name, code: Some(self.code.clone()) }
    }

    /// Returns the first function whose name the other library uses as well.
    fn clashes(&self, other: &Library) -> Option<&Function> {
        let is_in = |function: &&Function| {
            other.functions.iter().any(|other| other.name.eq_ignore_ascii_case(&function.name))
        };
        self.functions.iter().find(is_in)
    }
}

/// The libraries, shared by all workers of a server.
#[derive(Default)]
pub(crate) struct Libraries {
    state: Mutex<State>,
    /// Number of changes.
    changes: AtomicU64,
    numbers: AtomicU64,
}

impl Libraries {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a number for a new library.
    pub(crate) fn next_number(&self) -> u64 {
        self.numbers.fetch_add(1, Relaxed) + 1
    }

    /// Returns the libraries, sorted by name.
    pub(crate) fn all(&self) -> LibraryList {
        self.state().list.clone()
    }

    /// Returns the same libraries, to try changes on.
    pub(crate) fn copy(&self) -> Self {
        let state = Mutex::new(State { list: self.all(), ..State::default() });
        Libraries { state, ..Libraries::default() }
    }

    /// Returns whether a library has just got this code from another server, or has just been removed by one for `None`.
    /// This holds once: a cluster-aware client sends its change to each primary, where it may have spread already.
    pub(crate) fn take_followed(&self, name: &str, code: Option<&[u8]>) -> bool {
        let (mut state, wanted) = (self.state(), code.map(digest));
        let current = state.list.iter().find(|it| it.name == name).map(|it| it.digest);
        let is_same = |it: &Followed| it.digest == wanted && it.at.elapsed() < REPEATED_WITHIN;
        current == wanted && state.followed.remove(name).is_some_and(|it| is_same(&it))
    }

    /// Returns the number of changes.
    pub(crate) fn changes(&self) -> u64 {
        self.changes.load(Relaxed)
    }

    /// Returns the library with a function of this name, and the function's index.
    pub(crate) fn find(&self, name: &[u8]) -> Option<(Arc<Library>, usize)> {
        let list = self.all();
        list.iter().find_map(|library| {
            let is_it = |function: &Function| function.name.as_bytes().eq_ignore_ascii_case(name);
            Some((library.clone(), library.functions.iter().position(is_it)?))
        })
    }

    /// Adds libraries, all or none. If `replaces` is set, they replace existing ones with the same names; `flushes`
    /// removes all others.
    ///
    /// # Errors
    ///
    /// A library or function of the same name exists, or there would be too much code.
    pub(crate) fn add(
        &self,
        new: Vec<Library>,
        replaces: bool,
        flushes: bool,
    ) -> Result<(), Error> {
        let mut state = self.state();
        let mut next = if flushes { Vec::new() } else { (*state.list).clone() };
        let stamp = state.next_stamp();
        for library in new {
            let same = next.iter().position(|other| other.name == library.name);
            if let Some(index) = same {
                if !replaces {
                    let text = format!("ERR Library {} already exists", library.name);
                    return Err(Error::from(text));
                }
                next.remove(index);
            }
            if let Some(function) = next.iter().find_map(|other| library.clashes(other)) {
                let text = format!("ERR Function {} already exists", function.name);
                return Err(Error::from(text));
            }
            library.stamp.store(stamp, Relaxed);
            next.push(Arc::new(library));
        }
        if next.iter().map(|library| library.bytes()).sum::<usize>() > BYTES_MAX {
            return Err(Error::new(TOO_LARGE));
        }
        state.replace(next, stamp);
        self.changes.fetch_add(1, Relaxed);
        Ok(())
    }

    /// Removes a library. Returns whether it existed.
    pub(crate) fn remove(&self, name: &[u8]) -> bool {
        let mut state = self.state();
        let is_other = |library: &&Arc<Library>| library.name.as_bytes() != name;
        let rest: Vec<_> = state.list.iter().filter(is_other).cloned().collect();
        let was_there = rest.len() < state.list.len();
        if was_there {
            let stamp = state.next_stamp();
            state.replace(rest, stamp);
            self.changes.fetch_add(1, Relaxed);
        }
        was_there
    }

    /// Removes all libraries.
    pub(crate) fn flush(&self) {
        let mut state = self.state();
        let stamp = state.next_stamp();
        state.replace(Vec::new(), stamp);
        self.changes.fetch_add(1, Relaxed);
    }

    /// Reverts the change from one list to another, but no later changes.
    pub(crate) fn take_back(&self, before: &LibraryList, after: &LibraryList) {
        let is_in = |library: &Arc<Library>, list: &LibraryList| {
            list.iter().any(|other| Arc::ptr_eq(other, library))
        };
        let mut state = self.state();
        let stays = |library: &&Arc<Library>| is_in(library, before) || !is_in(library, after);
        let mut next: Vec<_> = state.list.iter().filter(stays).cloned().collect();
        let stamp = state.next_stamp();
        for library in before.iter().filter(|library| !is_in(library, after)) {
            let clashes = |other: &Arc<Library>| {
                other.name == library.name || other.clashes(library).is_some()
            };
            if !next.iter().any(clashes) {
                // Otherwise, a node that has accepted the change would pass it on to all others.
                library.stamp.store(stamp, Relaxed);
                next.push(library.clone());
            }
        }
        state.replace(next, stamp);
        self.changes.fetch_add(1, Relaxed);
    }

    /// Returns the notices for other servers: one for each library that exists or was removed.
    pub(crate) fn notices(&self) -> Vec<Notice> {
        let state = self.state();
        let removed = state.removed.iter();
        let removed =
            removed.map(|(name, &stamp)| Notice { stamp, name: name.clone(), code: None });
        state.list.iter().map(|library| library.notice()).chain(removed).collect()
    }

    /// Takes the time of another server's latest change, so that the next change here is later. Returns a checksum of
    /// the libraries, and the time of the latest known change.
    pub(crate) fn compare(&self, latest: u64) -> (u64, u64) {
        let mut state = self.state();
        state.latest = state.latest.max(latest);
        (state.digest, state.latest)
    }

    /// Returns those notices of another server that are newer than what is known here, the oldest first.
    pub(crate) fn news(&self, mut notices: Vec<Notice>) -> Vec<Notice> {
        let mut state = self.state();
        notices.retain(|notice| {
            let Some(own) = state.notice(&notice.name) else { return true };
            if own.code == notice.code {
                state.confirm(&notice.name, notice.stamp);
                return false;
            }
            own.rank() < notice.rank()
        });
        notices.sort_by_key(|notice| notice.stamp);
        notices
    }

    /// Applies a notice of another server. `library` is the loaded library, or `None` if it was removed. Of libraries
    /// with functions of the same name, only the newest stays. The server that made the change has checked the size of
    /// the code: if others refused it, they would never agree.
    pub(crate) fn follow(&self, notice: &Notice, library: Option<Library>) {
        let mut state = self.state();
        state.latest = state.latest.max(notice.stamp);
        // The library may have changed since the call of `news`.
        if state.notice(&notice.name).is_some_and(|own| own.rank() >= notice.rank()) {
            return;
        }
        let mut next = (*state.list).clone();
        next.retain(|own| own.name != notice.name);
        state.followed.retain(|_, it| it.at.elapsed() < REPEATED_WITHIN);
        let followed =
            Followed { at: Instant::now(), digest: library.as_ref().map(|it| it.digest) };
        state.followed.insert(notice.name.clone(), followed);
        if let Some(library) = library {
            library.stamp.store(notice.stamp, Relaxed);
            let clashing = next.iter().filter(|own| library.clashes(own).is_some());
            let newest = clashing.map(|own| own.stamp.load(Relaxed)).max();
            if newest.is_none_or(|newest| newest < notice.stamp) {
                next.retain(|own| library.clashes(own).is_none());
                next.push(Arc::new(library));
            }
        }
        state.replace(next, notice.stamp);
        if !state.list.iter().any(|library| library.name == notice.name) {
            state.removed.insert(notice.name.clone(), notice.stamp);
        }
        self.changes.fetch_add(1, Relaxed);
    }
}

#[cfg(test)]
mod tests;
