//! Commands that may take long. They run in short steps; in between, no shard is locked and other clients are served.

use super::flushing::Flushing;
use super::row::{Context, Start, Walk};
use super::slot_scan::SlotScan;
use crate::glob::{Pattern, Progress};
use crate::resp::{Args, Error, Output, Reply};
use crate::state::Server;
use crate::store::{Glimpse, Keyspace, RandomKey, SHARDS, ScanCursor, Str, Visitor};
use bytes::{BufMut, Bytes, BytesMut};

/// Maximum number of pattern matching steps in one step of a walk: about 0.1 ms.
const MATCH_STEPS: u64 = 20_000;
/// Bytes of keys after which one step of a walk ends.
const STEP_BYTES: usize = 64 * 1024;
/// A call of SCAN may pass so many keys of other databases whatever its COUNT is: about a millisecond. With fewer, a database
/// beside a larger one would take many calls that return nothing.
const PASSED_MIN: usize = 1 << 16;

/// Returns the bytes of keys after which a call of SCAN ends whatever its COUNT is: a much larger reply would get its
/// client closed.
pub(crate) fn scan_bytes_max(server: &Server) -> usize {
    match server.config.clients_limit() {
        0 => usize::MAX,
        limit => (limit as usize / 4).max(1 << 20),
    }
}

/// Executes a command as a whole.
pub(super) fn at_once(
    start: Start,
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let mut walk = start(cx, args)?;
    while !walk.step(cx.keyspace) {}
    walk.reply(reply);
    Ok(())
}

/// Where KEYS or SCAN continues.
pub(super) enum Position {
    /// In the order of this store.
    Store(ScanCursor),
    /// In the order of slots.
    Slots(SlotScan),
}

impl Position {
    fn is_end(&self) -> bool {
        match self {
            Position::Store(scan_at) => scan_at.is_end(),
            Position::Slots(scan) => scan.is_over(),
        }
    }
}

/// KEYS and SCAN: visits keys until it has enough.
pub(super) struct KeyScan {
    position: Position,
    collect: Collect,
    /// The cursor for the reply, when it is done.
    cursor: u64,
}

impl KeyScan {
    pub(super) fn new(position: Position, collect: Collect) -> Self {
        KeyScan { position, collect, cursor: 0 }
    }
}

/// Collects the keys that match.
pub(super) struct Collect {
    pattern: Option<Pattern>,
    kind: Option<Vec<u8>>,
    /// SCAN: how many keys to visit.
    count: Option<usize>,
    bytes_max: usize,
    visited: usize,
    passed: usize,
    /// Keys that take long to match. They are matched while no shard is locked.
    undecided: Vec<(Bytes, Progress)>,
    found: Found,
    /// The remaining matching steps of the current step, and the bytes that were found before it.
    steps: u64,
    before: usize,
}

/// Keys in the format of the reply.
#[derive(Default)]
struct Found {
    count: usize,
    output: Output,
    /// The latest keys. They are moved to the output in large pieces, so that it need not grow by copying.
    latest: BytesMut,
}

impl Found {
    fn push(&mut self, key: Str<'_>) {
        if self.latest.len() >= STEP_BYTES {
            self.seal();
        }
        self.count += 1;
        self.latest.put_u8(b'$');
        self.latest.extend_from_slice(itoa::Buffer::new().format(key.len()).as_bytes());
        self.latest.extend_from_slice(b"\r\n");
        match key {
            Str::Slice(key) => self.latest.extend_from_slice(key),
            Str::Shared(key) => {
                self.seal();
                self.output.extend_shared(key);
            }
        }
        self.latest.extend_from_slice(b"\r\n");
    }

    fn seal(&mut self) {
        self.output.extend_shared(&self.latest.split().freeze());
    }

    fn bytes(&self) -> usize {
        self.output.len() + self.latest.len()
    }
}

impl Collect {
    pub(super) fn keys(pattern: &[u8]) -> Self {
        let pattern = Some(Pattern::new(pattern)).filter(|pattern| !pattern.is_all());
        Collect {
            pattern,
            kind: None,
            count: None,
            bytes_max: usize::MAX,
            visited: 0,
            passed: 0,
            undecided: Vec::new(),
            found: Found::default(),
            steps: 0,
            before: 0,
        }
    }

    pub(super) fn scan(
        server: &Server,
        count: usize,
        pattern: Option<&[u8]>,
        kind: Option<&[u8]>,
    ) -> Self {
        Collect {
            bytes_max: scan_bytes_max(server),
            count: Some(count),
            kind: kind.map(<[u8]>::to_vec),
            ..Collect::keys(pattern.unwrap_or(b"*"))
        }
    }

    /// Returns whether a call of SCAN has done enough. Also limits the number of keys of other databases that it skips.
    fn is_enough(&self) -> bool {
        self.count.is_some_and(|count| {
            self.visited >= count
                || self.passed >= count.saturating_mul(10).max(PASSED_MIN)
                || self.found.bytes() >= self.bytes_max
        })
    }

    /// Begins a step of a walk. Returns whether it may visit further keys: otherwise, earlier ones have used it up.
    pub(super) fn begin_step(&mut self) -> bool {
        (self.steps, self.before) = (MATCH_STEPS, self.found.bytes());
        let is_decided = self.is_decided();
        self.decide();
        is_decided
    }

    /// Returns whether all keys so far have been matched.
    pub(super) fn is_decided(&self) -> bool {
        self.undecided.is_empty()
    }

    /// Matches a key. Returns whether the step has time for another one.
    pub(super) fn take(&mut self, key: Str<'_>) -> bool {
        self.add(key);
        self.continues(0)
    }

    fn add(&mut self, key: Str<'_>) {
        let Some(pattern) = &self.pattern else { return self.found.push(key) };
        let mut progress = Progress::default();
        let matched = match key {
            // Long keys are matched later, without a lock.
            Str::Shared(_) => None,
            Str::Slice(key) => pattern.resume(&mut progress, key, &mut self.steps),
        };
        match matched {
            Some(true) => self.found.push(key),
            Some(false) => {}
            None => self.undecided.push((key.to_bytes(), progress)),
        }
    }

    /// Forgets the keys so far.
    pub(super) fn clear(&mut self) {
        (self.found, self.undecided) = Default::default();
    }

    /// Replies with the array of the keys that match.
    pub(super) fn reply(&mut self, reply: &mut Reply<'_>) {
        reply.array(self.found.count);
        self.found.seal();
        reply.out.append(&mut self.found.output);
    }

    /// Continues to match the keys that take long.
    fn decide(&mut self) {
        while let Some((key, progress)) = self.undecided.last_mut() {
            let matched = match &self.pattern {
                Some(pattern) => pattern.resume(progress, key, &mut self.steps),
                None => Some(true),
            };
            match matched {
                None => return,
                Some(true) => self.found.push(Str::Shared(key)),
                Some(false) => {}
            }
            self.undecided.pop();
        }
    }
}

impl Visitor for Collect {
    fn visit(&mut self, visited: Glimpse<'_>) {
        self.visited += 1;
        let kind = visited.kind().name().as_bytes();
        if self.kind.as_ref().is_none_or(|wanted| wanted.eq_ignore_ascii_case(kind)) {
            self.add(visited.key);
        }
    }

    fn continues(&mut self, passed: usize) -> bool {
        self.passed += passed;
        let full = self.found.bytes() - self.before >= STEP_BYTES;
        !full && !self.is_enough() && self.undecided.is_empty()
    }
}

impl Walk for KeyScan {
    fn step(&mut self, keyspace: &mut Keyspace<'_>) -> bool {
        let KeyScan { position, collect, cursor } = self;
        if collect.begin_step() && !collect.is_enough() {
            match position {
                Position::Store(scan_at) => keyspace.visit_keys(scan_at, collect),
                Position::Slots(scan) => scan.visit(keyspace, collect),
            }
        }
        let is_done = collect.is_decided() && (position.is_end() || collect.is_enough());
        if is_done {
            *cursor = match position {
                Position::Store(scan_at) => scan_at.cursor(),
                Position::Slots(scan) => scan.cursor(keyspace),
            };
        }
        is_done
    }

    fn reply(&mut self, reply: &mut Reply<'_>) {
        if self.collect.count.is_some() {
            reply.array(2);
            reply.bulk(self.cursor.to_string().as_bytes());
        }
        self.collect.reply(reply);
    }
}

/// RANDOMKEY.
pub(super) struct Random {
    search: RandomKey,
    found: Option<Vec<u8>>,
}

impl Random {
    pub(super) fn new(search: RandomKey) -> Self {
        Random { search, found: None }
    }
}

impl Walk for Random {
    fn step(&mut self, keyspace: &mut Keyspace<'_>) -> bool {
        match keyspace.search(&mut self.search) {
            Some(found) => {
                self.found = found;
                true
            }
            None => false,
        }
    }

    fn reply(&mut self, reply: &mut Reply<'_>) {
        match &self.found {
            Some(key) => reply.bulk(key),
            None => reply.null(),
        }
    }
}

/// FLUSHDB: one step deletes all keys, the following ones free the memory.
pub(super) struct Flush {
    db: u8,
    /// Whether to reply only after the memory has been freed.
    waits: bool,
    flushed: bool,
    /// The shard whose memory is being freed.
    shard: usize,
    /// Held until the keys are deleted.
    flushing: Option<Flushing>,
}

impl Flush {
    pub(super) fn new(db: u8, waits: bool, flushing: Option<Flushing>) -> Self {
        Flush { db, waits, flushed: false, shard: 0, flushing }
    }
}

impl Walk for Flush {
    fn step(&mut self, keyspace: &mut Keyspace<'_>) -> bool {
        if !self.flushed {
            self.flushed = keyspace.try_flush(Some(self.db));
            if self.flushed {
                self.flushing = None;
            }
            return self.flushed && !self.waits;
        }
        if self.shard < SHARDS && !keyspace.sweep_dead(self.shard) {
            self.shard += 1;
        }
        self.shard >= SHARDS
    }

    fn reply(&mut self, reply: &mut Reply<'_>) {
        reply.ok();
    }
}
