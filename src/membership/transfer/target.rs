//! The connection on which a node copies keys to the next owner of their slots.

use super::pace::Pace;
use super::room::{Refused, bytes_of};
use crate::cluster::{Outdated, SlotSet, StringCopy};
use crate::config::Id;
use crate::coordinator::Socket;
use crate::dump::encode_whole;
use crate::net::Stream;
use crate::resp::encode as encode_request;
use crate::server::Server;
use crate::stats::Stats;
use crate::store::{Access, ScanCursor, Store, Value, Visited, Visitor};
use anyhow::{Context, Result, bail};
use bytes::BytesMut;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};
use tokio::time::timeout;

/// A batch of requests is sent when it has this many bytes, ...
const BATCH_BYTES: usize = 256 << 10;
/// ... or this many keys.
const BATCH_KEYS: usize = 500;
/// Maximum size of the buffer for batches, in bytes, after one was sent: it may have contained a large value.
const BATCH_KEPT: usize = 4 * BATCH_BYTES;
/// Maximum size of a key and its string, in bytes, for copying many of them in one request.
const COPY_BYTES_MAX: usize = 1 << 10;
/// Such a request ends when it has this many bytes. The next owner locks the shards of these keys while it executes
/// the request: for less than 0.1 ms with a hundred small strings.
const COPIES_BYTES: usize = 8 << 10;
/// Maximum number of batches in flight.
const BATCHES_IN_FLIGHT: usize = 4;
/// Timeout for the replies to a batch, ...
pub(crate) const REPLY_MAX: Duration = Duration::from_secs(5);
/// ... plus a second for this many bytes.
const BYTES_A_SECOND: u64 = 10 << 20;
/// Timeout for removing the keys of a database.
const RENEW_MAX: Duration = Duration::from_secs(30);

/// The result of sending a key.
pub(crate) enum Put {
    /// It was sent. Contains the size of the value in bytes, or 0 if the key does not exist any more.
    Done(usize),
    /// Its value is too large for a request. Contains the size in bytes.
    TooLong(usize),
}

/// Shown to operators if keys do not fit.
pub(crate) const NO_ROOM: &str =
    "its memory is too small for them: raise its maxmemory or add a node";

/// A request, as far as its reply matters.
enum Sent {
    /// Strings of this database. The reply contains the names of those for which there was no memory.
    Strings(u8),
    /// Changes a key, given by its number in [`Refused`].
    Key(u64),
    Other,
}

/// The connection to the next owner.
pub(crate) struct Target {
    socket: Socket,
    /// Unsent requests.
    batch: BytesMut,
    unsent: Vec<Sent>,
    /// For each batch in flight, its requests and the timeout.
    in_flight: VecDeque<(Vec<Sent>, Duration)>,
    /// Strings for the next request, and their database.
    copies: BytesMut,
    copies_db: u8,
    /// The selected database.
    db: u8,
    /// A bit set of the databases whose keys were sent.
    pub(crate) databases: u16,
    /// The maximum size of a value. The next owner does not apply its own limit to copies.
    value_max: u64,
    /// Slots stay if the next owner evicts no keys and has no memory for some. Otherwise, such keys are lost.
    must_fit: Arc<AtomicBool>,
    /// The next owner has a memory limit and evicts no keys.
    evicts_none: bool,
    /// Keys for which it had no memory.
    refused: Refused,
    /// Counts replies, to show progress.
    steps: Arc<AtomicU64>,
    pace: Pace,
}

impl Target {
    pub(crate) fn new(
        stream: Stream,
        server: &Server,
        steps: &Arc<AtomicU64>,
        must_fit: &Arc<AtomicBool>,
    ) -> Self {
        Target {
            socket: Socket::new(stream),
            batch: BytesMut::new(),
            unsent: Vec::new(),
            in_flight: VecDeque::new(),
            copies: BytesMut::new(),
            copies_db: 0,
            db: 0,
            databases: 0,
            value_max: server.config.number(Id::ProtoMaxBulkLen),
            must_fit: must_fit.clone(),
            evicts_none: false,
            refused: Refused::default(),
            steps: steps.clone(),
            pace: Pace::new(Instant::now()),
        }
    }

    fn request<'a>(&mut self, sent: Sent, words: impl ExactSizeIterator<Item = &'a [u8]>) {
        // A later request may concern the same keys.
        self.end_copies();
        encode_request(&mut self.batch, words);
        self.unsent.push(sent);
    }

    /// Adds a request with the collected strings.
    fn end_copies(&mut self) {
        if !self.copies.is_empty() {
            let db = self.copies_db.to_string();
            let words: [&[u8]; 4] = [b"LARDER", b"KEYS", db.as_bytes(), &self.copies];
            encode_request(&mut self.batch, words.into_iter());
            self.unsent.push(Sent::Strings(self.copies_db));
            self.copies.clear();
        }
    }

    /// Adds the small strings among the next keys of some slots, which the next owner does not have yet. Returns the
    /// names of the other keys. Adds the number of visited keys to `seen`.
    pub(crate) fn put_strings(
        &mut self,
        store: &Store,
        db: u8,
        slots: &SlotSet,
        scan_at: &mut ScanCursor,
        seen: &mut u64,
    ) -> Vec<Vec<u8>> {
        if self.copies_db != db {
            self.end_copies();
            self.copies_db = db;
        }
        let mut strings = Strings { copies: &mut self.copies, others: Vec::new(), seen };
        // This includes hidden keys: after a table has taken the slots, their last changes must still be sent.
        store.lock_none(db, now_ms()).visit_slots(scan_at, slots, &mut strings);
        let others = strings.others;
        if !self.copies.is_empty() {
            self.databases |= 1 << db;
        }
        if self.copies.len() >= COPIES_BYTES {
            self.end_copies();
        }
        others
    }

    /// Adds the current value of a key. Unless the key is `new` to the next owner, removes its older value first: there
    /// may be no room for the current one.
    pub(crate) fn put(&mut self, store: &Store, db: u8, name: &[u8], new: bool) -> Put {
        self.databases |= 1 << db;
        if self.db != db {
            let number = db.to_string();
            self.request(Sent::Other, [&b"SELECT"[..], number.as_bytes()].into_iter());
            self.db = db;
        }
        let key = self.refused.number(db, name);
        if !new {
            self.request(Sent::Key(key), [&b"DEL"[..], name].into_iter());
        }
        let mut keyspace = store.lock_keys(db, now_ms(), std::iter::once(name));
        keyspace.is_quiet = true;
        let Some(view) = keyspace.view(name, Access::Write) else { return Put::Done(0) };
        let value = encode_whole(view.value);
        let bytes = value.len();
        if bytes as u64 > self.value_max {
            return Put::TooLong(bytes);
        }
        let (option, uses) = match view.frequency {
            Some(frequency) => (&b"FREQ"[..], frequency.to_string()),
            None => (&b"IDLETIME"[..], view.idle_s.to_string()),
        };
        let expires_at = view.expires_at.unwrap_or(0).to_string();
        drop(keyspace);
        let (expires_at, uses) = (expires_at.as_bytes(), uses.as_bytes());
        let words: [&[u8]; 8] =
            [b"RESTORE", name, expires_at, &value, b"REPLACE", b"ABSTTL", option, uses];
        self.request(Sent::Key(key), words.into_iter());
        Put::Done(bytes)
    }

    pub(crate) async fn send_if_full(&mut self) -> Result<()> {
        if self.batch.len() < BATCH_BYTES && self.unsent.len() < BATCH_KEYS {
            return Ok(());
        }
        self.send().await?;
        while self.in_flight.len() > BATCHES_IN_FLIGHT {
            self.read().await?;
        }
        Ok(())
    }

    /// Sends all requests and pauses if requests of clients need the CPU. `stats` are those of this node. If the slots
    /// may move without their keys, there is no time to pause.
    pub(crate) async fn throttle(&mut self, stats: &Stats) -> Result<()> {
        if self.must_fit.load(Relaxed) && self.pace.is_pause_due(stats, Instant::now()) {
            self.settle().await?;
            self.pace.pause().await;
        }
        Ok(())
    }

    async fn send(&mut self) -> Result<()> {
        self.end_copies();
        if !self.unsent.is_empty() {
            let time = REPLY_MAX + Duration::from_secs(self.batch.len() as u64 / BYTES_A_SECOND);
            timeout(time, self.socket.send(&self.batch)).await?.context("cannot send")?;
            self.batch.clear();
            if self.batch.capacity() > BATCH_KEPT {
                self.batch = BytesMut::new();
            }
            self.in_flight.push_back((std::mem::take(&mut self.unsent), time));
        }
        Ok(())
    }

    /// Reads the replies to the oldest batch.
    async fn read(&mut self) -> Result<()> {
        let Some((sent, time)) = self.in_flight.pop_front() else { return Ok(()) };
        let replies = timeout(time, self.socket.replies(sent.len())).await??;
        self.steps.fetch_add(1, Relaxed);
        for (sent, reply) in sent.into_iter().zip(&replies) {
            self.record_refused(&sent, reply)?;
        }
        Ok(())
    }

    /// Records the keys for which the next owner has no memory.
    fn record_refused(&mut self, sent: &Sent, reply: &[u8]) -> Result<()> {
        match sent {
            Sent::Key(key) if reply.starts_with(b"-OOM") => self.refused.insert(*key),
            _ if reply.starts_with(b"-") => {
                bail!("it replied {}", String::from_utf8_lossy(reply).trim_end())
            }
            Sent::Key(key) => self.refused.remove(*key),
            Sent::Strings(db) if reply.starts_with(b"$") => {
                let start = reply.iter().position(|&byte| byte == b'\n').map_or(0, |at| at + 1);
                let mut rest = &reply[start..];
                while let Some((copy, after)) = StringCopy::split_first(rest) {
                    self.refused.insert(self.refused.number(*db, copy.name));
                    rest = after;
                }
            }
            Sent::Strings(_) | Sent::Other => {}
        }
        Ok(())
    }

    /// Fails if the keys of some slots must fit, but do not. Without this check, the copies would fill the memory of
    /// the next owner, and it would refuse writes of its clients until they are removed.
    pub(crate) async fn check_room(&mut self, store: &Store, slots: &SlotSet) -> Result<()> {
        let info = self.ask(&["INFO", "memory"], REPLY_MAX).await?;
        if info.starts_with('-') && self.must_fit.load(Relaxed) {
            // It is unknown whether it evicts keys.
            bail!("it replied {info}");
        }
        let Some(free) = free_memory(&info) else { return Ok(()) };
        self.evicts_none = true;
        if self.must_fit.load(Relaxed) && bytes_of(store, slots).await > free {
            bail!(NO_ROOM);
        }
        Ok(())
    }

    /// Returns whether there was no memory for keys that must fit. Nodes that evict keys also refuse some, such as a
    /// value larger than their whole memory: these are lost, as if they had been evicted.
    pub(crate) fn lacks_room(&self) -> bool {
        self.evicts_none && !self.refused.is_empty() && self.must_fit.load(Relaxed)
    }

    /// Returns the number of keys of some slots for which there was no memory, and forgets them.
    pub(crate) fn take_refused(&mut self, slots: &SlotSet) -> usize {
        self.refused.take(slots)
    }

    /// Reports that there was no memory for keys: from now on, they are lost.
    pub(crate) async fn report_lost(&mut self, keys: usize, addr: &str) -> Result<()> {
        if keys > 0 {
            tracing::warn!(
                keys,
                to = addr,
                "another node had no memory for keys of slots that moved: they are lost"
            );
            self.ask(&["LARDER", "LOST", &keys.to_string()], REPLY_MAX).await?;
        }
        Ok(())
    }

    /// Sends all requests, and waits for the replies.
    pub(crate) async fn settle(&mut self) -> Result<()> {
        self.send().await?;
        while !self.in_flight.is_empty() {
            self.read().await?;
        }
        Ok(())
    }

    /// Sends a request after all others. Returns its reply.
    pub(crate) async fn ask(
        &mut self,
        words: &[impl AsRef<str>],
        time: Duration,
    ) -> Result<String> {
        self.settle().await?;
        self.request(Sent::Other, words.iter().map(|word| word.as_ref().as_bytes()));
        self.send().await?;
        self.in_flight.clear();
        let reply = timeout(time, self.socket.replies(1)).await??;
        self.steps.fetch_add(1, Relaxed);
        Ok(String::from_utf8_lossy(&reply[0]).trim_end().to_owned())
    }

    /// Returns a bit set of the databases whose copies were flushed by the next owner.
    pub(crate) async fn flushed(&mut self) -> Result<u16> {
        let reply = self.ask(&["LARDER", "FLUSHED"], REPLY_MAX).await?;
        Ok(reply.strip_prefix(':').and_then(|mask| mask.parse().ok()).unwrap_or(0))
    }

    /// Removes the copies of a database.
    pub(crate) async fn renew(&mut self, db: u8) -> Result<()> {
        let reply = self.ask(&["LARDER", "RENEW", &db.to_string()], RENEW_MAX).await?;
        if reply != "+OK" {
            bail!("databases were flushed or swapped, and it replied {reply}");
        }
        self.refused.forget(db);
        Ok(())
    }

    /// Reports that slots are complete. Returns the databases that are not, if any.
    pub(crate) async fn complete(&mut self, request: &[String]) -> Result<Option<Outdated>> {
        let reply = self.ask(request, REPLY_MAX).await?;
        let outdated = reply.strip_prefix("-OUTDATED ").and_then(|rest| {
            let (missing, flushed) = rest.split_once(' ')?;
            Some(Outdated { missing: missing.parse().ok()?, flushed: flushed.parse().ok()? })
        });
        match outdated {
            None if reply != "+OK" => bail!("it replied {reply}"),
            outdated => Ok(outdated),
        }
    }
}

/// Returns how much memory a node has left, given its reply to INFO. Returns `None` if it evicts keys or has no limit.
fn free_memory(info: &str) -> Option<u64> {
    let field =
        |name: &str| info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    let limit: u64 = field("maxmemory")?.parse().ok()?;
    let used: u64 = field("used_memory")?.parse().ok()?;
    let is_bounded = limit > 0 && field("maxmemory_policy") == Some("noeviction");
    is_bounded.then(|| limit.saturating_sub(used))
}

/// Encodes the small strings among keys while their shard is locked, and collects the names of the other keys.
struct Strings<'a> {
    copies: &'a mut BytesMut,
    others: Vec<Vec<u8>>,
    seen: &'a mut u64,
}

impl Visitor for Strings<'_> {
    fn visit(&mut self, visited: Visited<'_>) {
        *self.seen += 1;
        let name = &visited.key;
        match &visited.value {
            Value::Str(value) if name.len() + value.len() <= COPY_BYTES_MAX => {
                let view = visited.view();
                let (idle_s, frequency) = (view.idle_s, view.frequency);
                let expires_at = view.expires_at.unwrap_or(0);
                StringCopy { name, value, expires_at, idle_s, frequency }.append(self.copies);
            }
            _ => self.others.push(name.to_vec()),
        }
    }

    fn continues(&mut self, _: usize) -> bool {
        self.copies.len() < COPIES_BYTES && self.others.len() < BATCH_KEYS
    }
}

pub(crate) fn now_ms() -> u64 {
    crate::stats::now_us() / 1000
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::slot_of;
    use crate::config::Config;
    use crate::server::Role;
    use crate::store::{Expiry, Policy};
    use std::io::Write;
    use std::net::{TcpListener, TcpStream};

    const NOW: u64 = 1000;

    fn put(store: &Store, name: &str, value: &[u8]) {
        let mut keyspace = store.lock_keys(3, NOW, std::iter::once(name.as_bytes()));
        keyspace.put(name.as_bytes(), value.into(), Expiry::At(NOW + 1)).unwrap();
    }

    #[test]
    fn small_strings_are_encoded_and_other_keys_are_named() {
        let (store, mut slots) = (Store::new(0, Policy::AllkeysLru), SlotSet::default());
        put(&store, "short", b"value");
        put(&store, "long", &[0; COPY_BYTES_MAX]);
        put(&store, "elsewhere", b"value");
        for name in [&b"short"[..], b"long"] {
            slots.insert(slot_of(name)..slot_of(name) + 1);
        }
        let (mut copies, mut others, mut seen) = (BytesMut::new(), Vec::new(), 0);
        let mut scan_at = ScanCursor::default();
        while !scan_at.is_end() {
            let (copies, seen) = (&mut copies, &mut seen);
            let mut strings = Strings { copies, others: Vec::new(), seen };
            store.lock_none(3, NOW).visit_slots(&mut scan_at, &slots, &mut strings);
            others.append(&mut strings.others);
        }
        let expires_at = NOW + 1;
        let copy =
            StringCopy { name: b"short", value: b"value", expires_at, idle_s: 0, frequency: None };
        assert_eq!(StringCopy::split_first(&copies), Some((copy, &[][..])));
        assert_eq!((others, seen), (vec![b"long".to_vec()], 2));
    }

    /// Returns a connection, its other end, and a store with a key in database 3.
    async fn connect() -> (Target, TcpStream, Arc<Store>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let stream = Stream::connect(&listener.local_addr().unwrap().to_string()).await.unwrap();
        let store = Arc::new(Store::new(0, Policy::AllkeysLru));
        let entries = crate::command::entries();
        let server = Server::new(Role::Node, Config::default(), Some(store.clone()), 1, entries);
        let must_fit = Arc::new(AtomicBool::new(true));
        let target = Target::new(stream, &server, &Arc::default(), &must_fit);
        let mut keyspace = store.lock_keys(3, now_ms(), std::iter::once(&b"key"[..]));
        keyspace.put(b"key", b"value"[..].into(), Expiry::Never).unwrap();
        drop(keyspace);
        (target, listener.accept().unwrap().0, store)
    }

    #[tokio::test(flavor = "current_thread")]
    async fn a_later_change_is_sent_after_the_copy() {
        let (mut target, _peer, store) = connect().await;
        let (slots, mut scan_at) = (SlotSet::all(), ScanCursor::default());
        while !scan_at.is_end() {
            let others = target.put_strings(&store, 3, &slots, &mut scan_at, &mut 0);
            assert!(others.is_empty());
        }
        assert_eq!((target.unsent.len(), target.databases), (0, 1 << 3), "more strings may follow");
        target.put(&store, 3, b"key", false);
        let sent = String::from_utf8_lossy(&target.batch).into_owned();
        let places = ["KEYS", "SELECT", "DEL", "RESTORE"].map(|word| sent.find(word).unwrap());
        assert!(places.is_sorted() && target.copies.is_empty(), "{sent}");
    }

    #[tokio::test(flavor = "current_thread")]
    async fn the_memory_of_a_large_value_is_freed_once_it_is_sent() {
        let (mut target, mut peer, store) = connect().await;
        let mut keyspace = store.lock_keys(3, now_ms(), std::iter::once(&b"key"[..]));
        keyspace.put(b"key", vec![0; 5 << 20][..].into(), Expiry::Never).unwrap();
        drop(keyspace);
        // The replies to SELECT, DEL and RESTORE.
        peer.write_all(b"+OK\r\n:0\r\n+OK\r\n").unwrap();
        let reader = std::thread::spawn(move || std::io::copy(&mut peer, &mut std::io::sink()));
        assert!(matches!(target.put(&store, 3, b"key", false), Put::Done(_)));
        target.settle().await.unwrap();
        assert!(target.batch.capacity() <= BATCH_KEPT);
        drop(target);
        assert!(reader.join().unwrap().unwrap() > 5 << 20);
    }

    #[tokio::test(flavor = "current_thread")]
    async fn a_refused_key_must_fit_unless_the_next_owner_evicts_keys() {
        for (policy, must_fit) in [("noeviction", true), ("allkeys-lru", false)] {
            let (mut target, mut peer, store) = connect().await;
            let info = format!("maxmemory:900\r\nused_memory:0\r\nmaxmemory_policy:{policy}\r\n");
            // The replies to INFO, SELECT, DEL and RESTORE.
            write!(peer, "${}\r\n{info}\r\n+OK\r\n:0\r\n-OOM full\r\n", info.len()).unwrap();
            target.check_room(&store, &SlotSet::all()).await.unwrap();
            target.put(&store, 3, b"key", false);
            target.settle().await.unwrap();
            assert_eq!(target.lacks_room(), must_fit, "{policy}");
            target.must_fit.store(false, Relaxed);
            assert!(!target.lacks_room(), "--force concerns transfers under way");
        }
    }
}
