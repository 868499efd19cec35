//! The script cache of a server.

use super::digest::{ByDigest, Digest, Name, hexadecimal};
use super::header::{self, Flags};
use super::library::Libraries;
use super::pool::Pool;
use super::running::Running;
use crate::resp::Error;
use bytes::Bytes;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// Maximum number of scripts cached by EVAL, which clients send again anyway.
const EVALUATED_MAX: usize = 500;
/// Maximum total size of all scripts in bytes.
const BYTES_MAX: usize = 64 << 20;
/// About how much memory a script takes in addition to its text.
const SCRIPT_BYTES: usize = 256;

/// The value of [`LastUse`] once the server no longer knows the script.
const FORGOTTEN: u64 = u64::MAX;

/// When a script was last used, by the number of scripts that had been added. Shared by the workers that have compiled
/// the script, because they run it without looking it up.
#[derive(Default)]
pub(super) struct LastUse(AtomicU64);

impl LastUse {
    /// Records a use. Returns false if the server no longer knows the script.
    pub(super) fn note(&self, scripts: &Scripts) -> bool {
        let now = scripts.added.load(Relaxed);
        // Mostly, no other script was added since, so workers need not write to shared memory.
        self.0.load(Relaxed) == now || {
            let later = |last| (last != FORGOTTEN).then_some(now);
            self.0.try_update(Relaxed, Relaxed, later).is_ok()
        }
    }

    fn forget(&self) {
        self.0.store(FORGOTTEN, Relaxed);
    }
}

/// A script.
pub(crate) struct Script {
    /// Its digest, and the same in hexadecimal.
    pub(crate) digest: Digest,
    pub(super) name: Name,
    /// Its declared flags.
    pub(crate) flags: Flags,
    /// The whole text.
    pub(crate) text: Bytes,
    /// Where the Lua code begins.
    start: usize,
    pub(super) last_use: Arc<LastUse>,
    /// Whether its text proves that it uses only its declared keys, once that was checked.
    pub(crate) is_confined: OnceLock<bool>,
}

impl Script {
    /// Creates a script with this digest.
    ///
    /// # Errors
    ///
    /// Its header is invalid.
    pub(crate) fn new(digest: Digest, text: &[u8]) -> Result<Self, Error> {
        let (flags, start) = header::parse(text)?;
        let name = hexadecimal(&digest);
        let (text, last_use) = (Bytes::copy_from_slice(text), Arc::default());
        Ok(Script { digest, name, flags, text, start, last_use, is_confined: OnceLock::new() })
    }

    /// Returns its digest in hexadecimal.
    pub(crate) fn name(&self) -> &[u8] {
        &self.name
    }

    /// Returns its Lua code.
    pub(crate) fn source(&self) -> &[u8] {
        &self.text[self.start..]
    }

    /// Returns its size in memory.
    fn bytes(&self) -> usize {
        SCRIPT_BYTES + self.text.len()
    }

    /// Returns its digest and, to compare it with others, when it was last used.
    fn age(&self) -> (u64, Digest) {
        (self.last_use.0.load(Relaxed), self.digest)
    }
}

#[derive(Default)]
struct Known {
    /// Scripts that were loaded explicitly. They are kept longer than the others.
    loaded: ByDigest<Arc<Script>>,
    /// Scripts cached by EVAL.
    evaluated: ByDigest<Arc<Script>>,
    bytes: usize,
    evicted: u64,
    /// When they were last flushed.
    flushed: Option<Instant>,
}

impl Known {
    fn get(&self, digest: &Digest) -> Option<&Arc<Script>> {
        self.loaded.get(digest).or_else(|| self.evaluated.get(digest))
    }

    fn remove(&mut self, digest: &Digest) -> Option<Arc<Script>> {
        let removed = self.loaded.remove(digest).or_else(|| self.evaluated.remove(digest))?;
        self.bytes -= removed.bytes();
        Some(removed)
    }

    fn evict(&mut self, digest: &Digest) {
        if let Some(script) = self.remove(digest) {
            script.last_use.forget();
            self.evicted += 1;
        }
    }

    /// Evicts scripts until the limits hold: scripts cached by EVAL first, and the least recently used ones before
    /// others.
    fn make_room(&mut self) {
        while self.evaluated.len() > EVALUATED_MAX || self.bytes > BYTES_MAX {
            let Some((_, oldest)) = self.evaluated.values().map(|script| script.age()).min() else {
                break;
            };
            self.evict(&oldest);
        }
        if self.bytes <= BYTES_MAX {
            return;
        }
        let mut loaded: Vec<_> = self.loaded.values().map(|script| script.age()).collect();
        loaded.sort_unstable();
        // There may be many, so at least an eighth of them makes room for as many new ones.
        let least = loaded.len() / 8;
        for (evicted, (_, oldest)) in loaded.iter().enumerate() {
            if evicted >= least && self.bytes <= BYTES_MAX {
                break;
            }
            self.evict(oldest);
        }
    }
}

/// The script cache, shared by all workers of a server.
#[derive(Default)]
pub(crate) struct Scripts {
    known: Mutex<Known>,
    /// Number of scripts added.
    added: AtomicU64,
    /// Number of flushes.
    flushes: AtomicU64,
    /// Bytes used by the Lua states of all workers: those for scripts, and those for functions.
    memory: [AtomicU64; 2],
    /// Scripts may call commands that are otherwise denied (`DEBUG SET-DISABLE-DENY-SCRIPTS`).
    pub(crate) allows_all: AtomicBool,
    /// The libraries of functions.
    pub(crate) libraries: Libraries,
    /// The state of the running script.
    pub(crate) running: Running,
    /// On a coordinator: the threads of scripts that use several nodes.
    pub(crate) pool: Pool,
}

impl Scripts {
    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the script with this digest; `is_loaded` marks it as loaded explicitly.
    pub(crate) fn get(&self, digest: &Digest, is_loaded: bool) -> Option<Arc<Script>> {
        let mut known = self.known();
        let script = known.get(digest)?.clone();
        script.last_use.note(self);
        if is_loaded && known.evaluated.remove(digest).is_some() {
            known.loaded.insert(*digest, script.clone());
        }
        Some(script)
    }

    /// Kills the scripts, or the functions, that take too long. Fails as [`Running::kill`] if there is none.
    pub(crate) fn kill(&self, is_function: bool) -> Result<(), Error> {
        let killed = self.pool.slow().into_iter().map(|script| script.kill(is_function));
        killed.reduce(Result::or).unwrap_or_else(|| self.running.kill(is_function))
    }

    /// Returns whether a script was loaded explicitly (SCRIPT LOAD).
    pub(crate) fn is_loaded(&self, digest: &Digest) -> bool {
        self.known().loaded.contains_key(digest)
    }

    /// Returns whether there is a script with this digest.
    pub(crate) fn contains(&self, digest: &Digest) -> bool {
        self.known().get(digest).is_some()
    }

    /// Returns all scripts, and whether each was loaded explicitly.
    pub(crate) fn all(&self) -> Vec<(Arc<Script>, bool)> {
        let known = self.known();
        let loaded = known.loaded.values().map(|script| (script.clone(), true));
        loaded.chain(known.evaluated.values().map(|script| (script.clone(), false))).collect()
    }

    /// Adds a script that can be compiled.
    pub(crate) fn add(&self, script: &Arc<Script>, is_loaded: bool) {
        let mut known = self.known();
        let added = self.added.fetch_add(1, Relaxed) + 1;
        if let Some(before) = known.remove(&script.digest) {
            before.last_use.forget();
        }
        known.bytes += script.bytes();
        let scripts = if is_loaded { &mut known.loaded } else { &mut known.evaluated };
        scripts.insert(script.digest, script.clone());
        script.last_use.0.store(added, Relaxed);
        known.make_room();
    }

    /// Removes all scripts.
    pub(crate) fn flush(&self) {
        let mut known = self.known();
        let flushed = Some(Instant::now());
        *known = Known { evicted: known.evicted, flushed, ..Known::default() };
        drop(known);
        self.flushes.fetch_add(1, Relaxed);
    }

    /// Returns how many scripts were evicted since the start or since this was reset.
    pub(crate) fn evicted(&self) -> u64 {
        self.known().evicted
    }

    /// Resets the number of evicted scripts.
    pub(crate) fn reset_evicted(&self) {
        self.known().evicted = 0;
    }

    /// Returns the number of flushes: a worker that has seen fewer must flush its own scripts.
    pub(crate) fn flushes(&self) -> u64 {
        self.flushes.load(Relaxed)
    }

    /// Returns whether the last flush was less than `time` ago.
    pub(crate) fn were_flushed_within(&self, time: Duration) -> bool {
        self.known().flushed.is_some_and(|flushed| flushed.elapsed() < time)
    }

    /// Updates the memory used by a Lua state.
    pub(crate) fn note_memory(&self, for_functions: bool, before: usize, now: usize) {
        let change = (now as u64).wrapping_sub(before as u64);
        self.memory[usize::from(for_functions)].fetch_add(change, Relaxed);
    }

    /// Returns the bytes used by the Lua states of all workers: those for scripts, and those for functions.
    pub(crate) fn memory(&self) -> [u64; 2] {
        [0, 1].map(|at: usize| self.memory[at].load(Relaxed))
    }

    /// Returns the number of scripts, and their total size in bytes.
    pub(crate) fn sizes(&self) -> (usize, usize) {
        let known = self.known();
        (known.loaded.len() + known.evaluated.len(), known.bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::{digest, parse_digest};

    fn script(text: &str) -> Arc<Script> {
        Arc::new(Script::new(digest(text.as_bytes()), text.as_bytes()).unwrap())
    }

    #[test]
    fn digests_are_read_in_any_case() {
        let empty = digest(b"");
        assert_eq!(parse_digest(b"da39a3ee5e6b4b0d3255bfef95601890afd80709"), Some(empty));
        assert_eq!(parse_digest(b"DA39A3EE5E6B4B0D3255BFEF95601890AFD80709"), Some(empty));
        assert_eq!(parse_digest(b"da39a3ee5e6b4b0d3255bfef95601890afd8070"), None);
        assert_eq!(parse_digest(&[b'x'; 40]), None);
        assert_eq!(parse_digest(b"da39a3ee5e6b4b0d3255bfef95601890afd8070\xff"), None);
    }

    #[test]
    fn scripts_that_were_loaded_stay_longer() {
        let scripts = Scripts::default();
        let loaded = script("return 0");
        scripts.add(&loaded, true);
        let first = script("return 1");
        scripts.add(&first, false);
        for number in 2..EVALUATED_MAX + 1 {
            scripts.add(&script(&format!("return {number}")), false);
        }
        assert!(scripts.get(&first.digest, false).is_some(), "this counts as a use");
        scripts.add(&script("return 'one more'"), false);
        assert!(scripts.contains(&loaded.digest) && scripts.contains(&first.digest));
        assert!(!scripts.contains(&script("return 2").digest), "the least recently used one");
        assert_eq!(scripts.sizes().0, EVALUATED_MAX + 1);
        scripts.flush();
        assert_eq!((scripts.sizes(), scripts.flushes()), ((0, 0), 1));
    }

    #[test]
    fn many_short_scripts_take_a_bounded_part_of_the_memory() {
        let scripts = Scripts::default();
        let add = |number: u32| {
            let (mut digest, text) = (Digest::default(), format!("return {number}"));
            digest[..4].copy_from_slice(&number.to_ne_bytes());
            let script = Arc::new(Script::new(digest, text.as_bytes()).unwrap());
            scripts.add(&script, true);
            script
        };
        let [first, second] = [0, 1].map(&add);
        for number in 2..=(BYTES_MAX / SCRIPT_BYTES) as u32 {
            assert!(scripts.contains(&add(number).digest));
            assert!(scripts.get(&first.digest, true).is_some(), "it is in use");
            assert!(scripts.sizes().1 <= BYTES_MAX);
        }
        assert!(scripts.evicted() > 0 && !scripts.contains(&second.digest));
    }

    #[test]
    fn scripts_that_workers_run_are_in_use() {
        let scripts = Scripts::default();
        let used = script("return 0");
        scripts.add(&used, false);
        let add = |number: usize| scripts.add(&script(&format!("return {number}")), false);
        for number in 1..=2 * EVALUATED_MAX {
            add(number);
            assert!(used.last_use.note(&scripts), "script {number} has replaced it");
        }
        assert!(scripts.contains(&used.digest));
        (0..=EVALUATED_MAX).for_each(|number| add(number + 10_000));
        assert!(!scripts.contains(&used.digest));
        assert!(!used.last_use.note(&scripts), "workers must not run it any more");
        let again = script("return 0");
        scripts.add(&again, false);
        assert!(again.last_use.note(&scripts) && !used.last_use.note(&scripts));
    }
}
