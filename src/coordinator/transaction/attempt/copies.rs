//! Copies of the small keys of an attempt, from which it answers commands without a round trip.
//!
//! A script, or a command such as RENAME across nodes, needs replies before it can go on. Each would cost a round trip
//! while the attempt holds its locks. So the attempt fetches its declared keys together with the locks, and executes
//! such commands in a scratch store, at the time and with the settings of the key's node. The node still gets each
//! command and executes it at the commit, so events, statistics and the journal see no difference.
//!
//! A copy is dropped as soon as a write to its key cannot be repeated here. The key's node then drafts the replies.

use super::{Attempt, Halt, Mode};
use crate::cluster::{NodeId, slot_of};
use crate::command::{Action, Found, Merge, Route, Scratch, flag, lookup};
use crate::config::{PARAMS, Param};
use crate::feature::Feature;
use crate::resp::raw::{elements, int, text};
use crate::resp::{Args, ArgsBuf, Proto, is_nothing};
use crate::state::transactions::ledger::verb::{Replying, VALUE_SETTINGS, Verb};
use crate::stats::clock::from_unix;
use crate::stats::unix_us;
use crate::store::Stored;
use bytes::{Bytes, BytesMut};
use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};
use std::time::Instant;

/// The most memory of a value that is copied, and of all values that are fetched together.
const VALUE_BYTES_MAX: usize = 16 << 10;
const FETCHED_BYTES_MAX: usize = 4 << 20;
/// The most keys that are fetched together.
const FETCHED_MAX: usize = 4096;
/// A script that uses a key which a reply has named gets so many keys from that reply at once.
const AHEAD: usize = 512;
/// Shorter replies name no keys in that sense, and the replies that do may take so many bytes.
const NAMING_BYTES_MIN: usize = 128;
const NAMING_BYTES_MAX: usize = 16 << 20;
/// A node keeps each command that was answered here until the commit, whereas it condenses those that it drafts. So
/// all copies are dropped when the commands of one request take this many bytes, plus `STEP_BYTES` four times for each key.
const ANSWERED_BYTES_MAX: usize = 1 << 20;
const STEP_BYTES: usize = 256;

thread_local! {
    /// Empty between commands.
    pub(in crate::coordinator::transaction) static SCRATCH: RefCell<Scratch> = RefCell::default();
}

/// What the attempt knows of a key.
enum Value {
    /// The key does not exist, or this parcel is not decoded yet.
    Parcel(Option<Bytes>),
    Decoded(Option<Stored>),
    /// It exists, and is too large or on disk.
    Exists,
    Unknown,
}

struct KeyCopy {
    node: NodeId,
    value: Value,
    /// The reply to FETCH, until the key is written. Only that has the key's LFU counter.
    fetched: Option<Bytes>,
}

impl KeyCopy {
    fn forget(&mut self) {
        (self.value, self.fetched) = (Value::Unknown, None);
    }
}

/// What commands see at a node.
struct Conditions {
    unix_ms: u64,
    settings: [u64; VALUE_SETTINGS.len()],
}

impl Conditions {
    fn parse(reply: &[u8]) -> Option<Self> {
        let numbers = elements(reply)?.into_iter().map(|at| Some(int(&reply[at])? as u64));
        let numbers: Vec<u64> = numbers.collect::<Option<_>>()?;
        let (&unix_ms, settings) = numbers.split_first()?;
        Some(Conditions { unix_ms, settings: *settings.first_chunk()? })
    }
}

/// The strings in the long replies that a script has got.
#[derive(Default)]
struct Names {
    unparsed: Vec<Bytes>,
    bytes: usize,
    all: Vec<Bytes>,
    positions: HashMap<Bytes, usize>,
}

impl Names {
    fn add(&mut self, reply: &Bytes, depth: usize) {
        match elements(reply) {
            Some(all) if depth > 0 => {
                all.into_iter().for_each(|at| self.add(&reply.slice(at), depth - 1));
            }
            Some(_) => {}
            None => {
                let Some(name) = text(reply).map(|it| reply.slice_ref(it)) else { return };
                self.positions.entry(name.clone()).or_insert(self.all.len());
                self.all.push(name);
            }
        }
    }

    /// Returns a name and those that follow it.
    fn starting_at(&mut self, key: &[u8]) -> Option<Vec<Bytes>> {
        // The reply to SCAN has two levels.
        std::mem::take(&mut self.unparsed).iter().for_each(|reply| self.add(reply, 2));
        Some(self.all[*self.positions.get(key)?..].iter().take(AHEAD).cloned().collect())
    }
}

#[derive(Default)]
pub(super) struct Copies {
    by_db: BTreeMap<u8, HashMap<Vec<u8>, KeyCopy>>,
    nodes: BTreeMap<NodeId, Conditions>,
    names: Names,
    /// The size of the current request's commands that were answered here.
    pub(super) answered_bytes: usize,
}

impl Copies {
    fn get(&self, db: u8, key: &[u8]) -> Option<&KeyCopy> {
        self.by_db.get(&db)?.get(key)
    }

    fn get_mut(&mut self, db: u8, key: &[u8]) -> Option<&mut KeyCopy> {
        self.by_db.get_mut(&db)?.get_mut(key)
    }

    fn drop_all(&mut self) {
        let all = self.by_db.values_mut().flat_map(HashMap::values_mut);
        all.for_each(KeyCopy::forget);
    }

    /// Executes a command on the copies, if they can answer it. Otherwise drops those that the command may change.
    pub(super) fn execute(
        &mut self,
        (found, args): (Found, Args<'_>),
        mode: Mode<'_>,
    ) -> Option<Bytes> {
        if self.by_db.is_empty() {
            return None;
        }
        let (row, db) = (found.row, mode.db);
        let writes = row.flags & (flag::WRITE | flag::MAY_REPLICATE) != 0;
        let mut keys = Vec::from_iter(row.keys.positions(args).map(|at| args.at(at)));
        keys.sort_unstable();
        keys.dedup();
        let reply = self.time_for(found, db, &keys).map(|node| self.run(node, &keys, args, mode));
        if writes && row.lock.is_whole() {
            self.drop_all();
        } else if row.has(flag::NAMES_DB) {
            for copies in self.by_db.values_mut() {
                keys.iter()
                    .for_each(|&key| copies.get_mut(key).into_iter().for_each(KeyCopy::forget));
            }
        }
        for key in keys.iter().filter(|_| writes) {
            let Some(copy) = self.get_mut(db, key) else { continue };
            let is_large =
                matches!(&copy.value, Value::Decoded(Some(it)) if it.bytes() > 4 * VALUE_BYTES_MAX);
            copy.fetched = None;
            if reply.is_none() || is_large {
                copy.value = Value::Unknown;
            }
        }
        let reply = reply?;
        self.answered_bytes += args.payload_len() + STEP_BYTES;
        let count: usize = self.by_db.values().map(HashMap::len).sum();
        if self.answered_bytes > ANSWERED_BYTES_MAX + 4 * STEP_BYTES * count {
            self.drop_all();
        }
        let carries_key = found.action == Action::FetchValue && args.is(4, "KEY");
        let original = || self.get(db, args.at(2))?.fetched.clone();
        let is_whole = carries_key && content(&reply).is_some();
        Some(is_whole.then(original).flatten().unwrap_or(reply))
    }

    /// Returns a node whose time holds for all keys of a command, if their copies can answer it.
    fn time_for(&self, found: Found, db: u8, keys: &[&[u8]]) -> Option<NodeId> {
        // DEL, EXISTS and the like only count keys.
        let counts = found.row.route == Route::Split(Merge::Sum);
        let time_of = |node: &NodeId| self.nodes.get(node).map(|it| it.unix_ms);
        let first = self.get(db, keys.first().filter(|_| found.row.works_on_copies())?)?.node;
        let is_usable = |copy: &KeyCopy| match copy.value {
            Value::Unknown => false,
            Value::Exists if !counts => false,
            _ => time_of(&copy.node) == time_of(&first),
        };
        keys.iter().all(|key| self.get(db, key).is_some_and(is_usable)).then_some(first)
    }

    fn run(&mut self, node: NodeId, keys: &[&[u8]], args: Args<'_>, mode: Mode<'_>) -> Bytes {
        let Mode { db, proto, .. } = mode;
        let Conditions { unix_ms, settings } = self.nodes[&node];
        SCRATCH.with_borrow_mut(|scratch| {
            for (setting, number) in VALUE_SETTINGS.into_iter().zip(settings) {
                scratch.server.config.set_number_of(setting, number);
            }
            // At the time 0, a parcel keeps the deadlines that it has at its node.
            scratch.now = 0;
            let store = scratch.store.clone();
            let lock = |key| store.lock_keys(db, 0, std::iter::once(key));
            for &key in keys {
                let Some(copy) = self.get_mut(db, key) else { continue };
                let mut execute = |words: &[&[u8]]| {
                    scratch.execute(db, Proto::Resp2, ArgsBuf::build(words).args());
                };
                match &mut copy.value {
                    Value::Parcel(Some(parcel)) => execute(&[b"LARDER", b"PUT", key, parcel]),
                    Value::Exists => execute(&[b"SET", key, b""]),
                    Value::Decoded(value) => {
                        value.take().into_iter().for_each(|it| lock(key).put_back(key, it));
                    }
                    Value::Parcel(None) | Value::Unknown => {}
                }
            }
            scratch.now = from_unix(unix_ms);
            let reply = scratch.execute(db, proto, args);
            for &key in keys {
                let (value, Some(copy)) = (lock(key).take_out(key), self.get_mut(db, key)) else {
                    continue;
                };
                if value.is_none() || !matches!(copy.value, Value::Exists) {
                    copy.value = Value::Decoded(value);
                }
            }
            reply
        })
    }
}

/// Returns the parcel in a reply to FETCH.
fn content(reply: &Bytes) -> Option<Bytes> {
    text(&reply[elements(reply)?.pop()?]).map(|parcel| reply.slice_ref(parcel))
}

impl Attempt {
    /// Locks and fetches those of these keys that it has not asked for yet, each given with its database.
    pub(crate) async fn copy(&mut self, keys: Vec<(u8, &[u8])>) -> Result<(), Halt> {
        self.fetch_copies(keys, VALUE_BYTES_MAX).await
    }

    /// Does the same for the keys of a request.
    pub(crate) async fn copy_keys(
        &mut self,
        found: Found,
        args: Args<'_>,
        db: u8,
    ) -> Result<(), Halt> {
        self.copy(found.row.keys.positions(args).map(|at| (db, args.at(at))).collect()).await
    }

    /// Remembers a reply to a script, which may go on to use its strings as keys.
    pub(crate) fn note_names(&mut self, reply: &Bytes) {
        let names = &mut self.copies.names;
        let fits = (NAMING_BYTES_MIN..=NAMING_BYTES_MAX - names.bytes).contains(&reply.len());
        if fits && matches!(reply[0], b'*' | b'~' | b'%') {
            names.bytes += reply.len();
            names.unparsed.push(reply.clone());
        }
    }

    /// If an earlier reply has named the only key of a script's command, copies that key and the next ones.
    pub(crate) async fn copy_ahead(
        &mut self,
        found: Found,
        args: Args<'_>,
        db: u8,
    ) -> Result<(), Halt> {
        let mut keys = found.row.keys.positions(args).map(|at| args.at(at));
        let (Some(key), None) = (keys.next(), keys.next()) else { return Ok(()) };
        if !found.row.works_on_copies() || self.copies.get(db, key).is_some() {
            return Ok(());
        }
        let Some(names) = self.copies.names.starting_at(key) else { return Ok(()) };
        let counts = found.row.route == Route::Split(Merge::Sum);
        let keys = names.iter().map(|name| (db, &name[..])).collect();
        Box::pin(self.fetch_copies(keys, if counts { 0 } else { VALUE_BYTES_MAX })).await
    }

    /// Returns the parameters of a node for encoding values, if the attempt has copies from there.
    pub(crate) fn settings_at(&self, node: NodeId) -> Option<Vec<(&'static Param, String)>> {
        let numbers = VALUE_SETTINGS.into_iter().zip(self.copies.nodes.get(&node)?.settings);
        Some(numbers.map(|(setting, it)| (&PARAMS[setting as usize], it.to_string())).collect())
    }

    async fn fetch_copies(
        &mut self,
        mut keys: Vec<(u8, &[u8])>,
        bytes_max: usize,
    ) -> Result<(), Halt> {
        keys.retain(|&(db, key)| self.copies.get(db, key).is_none());
        if keys.is_empty() {
            return Ok(());
        }
        keys.sort_unstable();
        keys.dedup();
        keys.truncate(FETCHED_MAX);
        self.lock(keys.iter().map(|(_, key)| slot_of(key)).collect()).await?;
        // A fetch makes the node draft the earlier commands, so the time must not be advanced after it.
        let has_time =
            self.time.is_some() || self.writes || self.participants.iter().any(|it| it.queued > 0);
        if has_time {
            self.share_time().await?;
        }
        let (asked, bytes_max) = (Instant::now(), bytes_max.min(FETCHED_BYTES_MAX / keys.len()));
        let (bytes_max, mut nodes) = (bytes_max.to_string(), Vec::with_capacity(keys.len()));
        // A script may never need a value that it has declared, so that is not worth a read from disk.
        let spares_disk = self.router.server().metadata.supports(Feature::ResidentCopies);
        let what: &[u8] = if spares_disk { b"RESIDENT" } else { b"KEY" };
        for &(db, key) in &keys {
            let fetch = ArgsBuf::build(&[b"LARDER", b"FETCH", key, bytes_max.as_bytes(), what]);
            let (node, mut request) = (self.primary(slot_of(key))?, BytesMut::new());
            fetch.args().encode_into(&mut request);
            let index = self.enlist(node, lookup(fetch.args())?).await?;
            self.add(index, &request, Mode::new(db, Proto::Resp2), Replying::Now);
            nodes.push(node);
        }
        let mut new = nodes.clone();
        new.sort_unstable();
        new.dedup();
        new.retain(|node| !self.copies.nodes.contains_key(node));
        new.iter().try_for_each(|&node| self.ask_node(node, Verb::Clock))?;
        let mut replies = self.replies().await?;
        let clocks = replies.split_off(keys.len().min(replies.len()));
        // As without copies, the time is chosen once all locks are held, and is the same everywhere if the clocks agree.
        let (time, _) = *self.time.get_or_insert_with(|| (unix_us() / 1000, Instant::now()));
        let ms_max = if has_time { 0 } else { asked.elapsed().as_millis() as u64 + 1 };
        for (node, reply) in new.into_iter().zip(clocks) {
            let mut conditions = Conditions::parse(&reply).ok_or(Halt::Again)?;
            let ms = time.saturating_sub(conditions.unix_ms).min(ms_max);
            conditions.unix_ms += ms;
            if ms > 0 {
                self.participant(node)?.line.send(&self.inbox, Verb::Advance { ms }, b"", false);
            }
            self.copies.nodes.insert(node, conditions);
        }
        // Without room for the copies, the nodes answer.
        let bytes = replies.iter().map(Bytes::len).sum();
        let has_room = self.keep(bytes).inspect_err(|_| self.kept -= bytes).is_ok();
        for (((db, key), node), reply) in keys.into_iter().zip(nodes).zip(replies) {
            let value = match content(&reply) {
                _ if !has_room || reply.starts_with(b"-") => Value::Unknown,
                _ if is_nothing(&reply) => Value::Parcel(None),
                Some(parcel) => Value::Parcel(Some(parcel)),
                // The key may expire before a time that was chosen only now.
                None if has_time => Value::Exists,
                None => Value::Unknown,
            };
            let fetched = matches!(value, Value::Parcel(_)).then_some(reply);
            self.copies
                .by_db
                .entry(db)
                .or_default()
                .insert(key.to_vec(), KeyCopy { node, value, fetched });
        }
        Ok(())
    }
}
