//! The connection on which a node copies keys to the next primary of their slots.

use super::room::{Refused, Room, bytes_of, is_far_over_ceiling};
use crate::cluster::{Epoch, NodeId, SlotSet};
use crate::config::Setting;
use crate::coordinator::{Member, connect_member};
use crate::dump::Frozen;
use crate::dump::encode_for_node;
use crate::journal::{self, Key, Records, shifted};
use crate::net::Stream;
use crate::replication::clocks::measure_shift;
use crate::replication::pace::Pace;
use crate::resp::encode as encode_request;
use crate::resp::{ErrorCode, Socket};
use crate::server::Server;
use crate::stats::Stats;
use crate::store::DbSet;
use crate::store::Store;
use anyhow::{Context, Result, bail, ensure};
use bytes::BytesMut;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

/// A batch of requests is sent when it has this many bytes, ...
const BATCH_BYTES: usize = 256 << 10;
/// ... or this many keys.
const BATCH_KEYS: usize = 500;
/// Maximum size of the buffer for batches, in bytes, after one was sent: it may have contained a large value.
const BATCH_KEPT: usize = 4 * BATCH_BYTES;
/// Records are collected until they have this many bytes. A worker of the next primary applies them in about 0.1 ms.
const RECORDS_BYTES: usize = 8 << 10;
/// Maximum number of batches in flight.
const BATCHES_IN_FLIGHT: usize = 4;
/// Timeout for the replies to a batch, ...
pub(crate) const REPLY_MAX: Duration = Duration::from_secs(5);
/// ... plus a second for this many bytes.
const BYTES_A_SECOND: u64 = 10 << 20;
/// Interval between queries whether the next primary is ready. It grows, since that node may be overloaded.
const ASK_AGAIN: Duration = Duration::from_millis(5);
/// Maximum time until it is. It may have to remove millions of older keys first.
const READY_MAX: Duration = Duration::from_secs(10);
/// How much later than this node it may get a table.
const TABLE_MAX: Duration = Duration::from_secs(2);
/// Timeout for removing the keys of a database.
const RENEW_MAX: Duration = Duration::from_secs(30);

/// Shown to operators if keys do not fit.
pub(crate) const NO_ROOM: &str =
    "its memory is too small for them: raise its maxmemory or add a node";

/// The error of a transfer for that reason.
#[derive(Debug)]
pub(crate) struct NoRoom;

impl std::fmt::Display for NoRoom {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(NO_ROOM)
    }
}

/// A request, as far as its reply matters.
enum Sent {
    /// These records. The reply names the keys for which there was no memory.
    Records(Vec<u8>),
    /// Changes a key, given by its number in [`Refused`].
    Key(u64),
    Other,
}

/// The connection to the next primary.
pub(crate) struct Target {
    socket: Socket,
    /// Unsent requests.
    batch: BytesMut,
    unsent: Vec<Sent>,
    /// For each batch in flight, its requests and the timeout.
    in_flight: VecDeque<(Vec<Sent>, Duration)>,
    /// Records for the next request.
    records: Vec<u8>,
    /// Its release has no journal of this version, so it gets whole values.
    pub(crate) needs_values: bool,
    /// What is added to deadlines, as its clock differs.
    shift_ms: i64,
    /// The epoch of its table, when that was last asked for.
    epoch: Epoch,
    /// The selected database.
    db: u8,
    /// The maximum size of a value. The next primary does not apply its own limit to copies.
    value_max: u64,
    /// Slots stay if the next primary evicts no keys and has no memory for some. Otherwise, such keys are lost.
    must_fit: Arc<AtomicBool>,
    /// The next primary has a memory limit and evicts no keys, or some keys are exempt.
    keeps_keys: bool,
    /// The next primary is told to evict none, whatever its policy, and no slot moves without all its keys.
    pub(super) forbids_eviction: bool,
    /// Keys for which it had no memory.
    refused: Refused,
    /// Counts the batches that were applied, to show progress.
    steps: Arc<AtomicU64>,
    pace: Pace,
}

impl Target {
    /// Connects a node to another one, within some time.
    pub(crate) async fn connect(
        server: &Server,
        (id, addr): (NodeId, &str),
        time: Duration,
        (steps, must_fit): (&Arc<AtomicU64>, &Arc<AtomicBool>),
    ) -> Result<Self> {
        let cluster = server.member().context("this server is no member")?;
        let member = Member { addr, id, secret: &cluster.secret, own: cluster.id };
        Ok(Target::new(timeout(time, connect_member(member)).await??, server, steps, must_fit))
    }

    /// Waits until the next primary accepts a node's copies of slots. Returns false if its release cannot receive any.
    pub(crate) async fn begin(&mut self, server: &Server, slots: &SlotSet) -> Result<bool> {
        let name =
            format!("larder-copier-{}", server.member().context("this server is no member")?.id);
        let words = with_slots(&["LARDER", "IMPORT"], slots);
        let start = Instant::now();
        loop {
            // By this name, the next primary recognizes older connections of this node, and takes their slots away.
            self.ask(&["CLIENT", "SETNAME", &name], REPLY_MAX).await?;
            let reply = self.ask(&words, REPLY_MAX).await?;
            let must_wait = ["-TRYAGAIN", "-BUSY"].iter().any(|code| reply.starts_with(code));
            match &*reply {
                "+OK" => return Ok(true),
                _ if must_wait && start.elapsed() < READY_MAX => {
                    sleep(ASK_AGAIN.max(start.elapsed() / 8)).await
                }
                text if ErrorCode::of_reply(&text).is_some_and(ErrorCode::is_unknown) => {
                    return Ok(false);
                }
                text => bail!("it replied {text}"),
            }
        }
    }

    fn new(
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
            records: Vec::new(),
            needs_values: false,
            shift_ms: 0,
            epoch: 0,
            db: 0,
            value_max: server.config.number_of(Setting::ProtoMaxBulkLen),
            must_fit: must_fit.clone(),
            keeps_keys: false,
            forbids_eviction: server.member().is_some_and(|it| it.forbids_eviction.load(Relaxed)),
            refused: Refused::default(),
            steps: steps.clone(),
            pace: Pace::new(Instant::now()),
        }
    }

    fn request<'a>(&mut self, sent: Sent, words: impl ExactSizeIterator<Item = &'a [u8]>) {
        // A later request may concern the same keys.
        self.end_records();
        encode_request(&mut self.batch, words);
        self.unsent.push(sent);
    }

    /// Measures how the clocks differ, and finds out whether the next primary reads the journal. Tells it if the store has
    /// compressed values.
    pub(crate) async fn negotiate(&mut self, store: &Store) -> Result<()> {
        self.settle().await?;
        self.shift_ms = timeout(REPLY_MAX, measure_shift(&mut self.socket)).await??;
        let (version, shift) = (journal::VERSION.to_string(), self.shift_ms.to_string());
        let reply = self.ask(&["LARDER", "JOURNAL", &version, &shift, ""], REPLY_MAX).await?;
        self.needs_values = ErrorCode::of_reply(&reply).is_some_and(ErrorCode::is_unknown);
        if reply.starts_with('-') && !self.needs_values {
            bail!("it replied {reply}");
        }
        if self.forbids_eviction {
            self.ask(&["LARDER", "JOURNAL", &version, &shift, "", "NOEVICT"], REPLY_MAX).await?;
        }
        if store.compression.saved() > 0 {
            // A release without compression refuses it.
            self.ask(&["LARDER", "JOURNAL", &version, &shift, "", "COMPRESSED"], REPLY_MAX).await?;
        }
        Ok(())
    }

    /// Adds a block of the journal.
    pub(crate) fn put_records(&mut self, block: &[u8]) {
        self.records.extend_from_slice(block);
        if self.records.len() >= RECORDS_BYTES {
            self.end_records();
        }
    }

    /// Adds a request with the collected records.
    fn end_records(&mut self) {
        if !self.records.is_empty() {
            let (version, shift) = (journal::VERSION.to_string(), self.shift_ms.to_string());
            let words: [&[u8]; 5] =
                [b"LARDER", b"JOURNAL", version.as_bytes(), shift.as_bytes(), &self.records];
            encode_request(&mut self.batch, words.into_iter());
            self.unsent.push(Sent::Records(std::mem::take(&mut self.records)));
        }
    }

    /// Adds the current value of a key, after removing the older one: there may be no room for the current one. If the
    /// value is too large for a request, returns its size in bytes.
    pub(crate) fn put_value(&mut self, store: &Store, db: u8, name: &[u8]) -> Option<usize> {
        if self.db != db {
            let number = db.to_string();
            self.request(Sent::Other, [&b"SELECT"[..], number.as_bytes()].into_iter());
            self.db = db;
        }
        let key = self.refused.number(db, name);
        self.request(Sent::Key(key), [&b"DEL"[..], name].into_iter());
        let keyspace = store.lock_keys(db, now_ms(), std::iter::once(name));
        let view = keyspace.view_stored(name)?;
        let (option, uses) = match view.frequency {
            Some(frequency) => (&b"FREQ"[..], frequency.to_string()),
            None => (&b"IDLETIME"[..], view.idle_s.to_string()),
        };
        let expires_at = view.expires_at.map_or(0, |at| shifted(at, self.shift_ms)).to_string();
        let value = Frozen::of(view.value);
        drop(keyspace);
        let value = encode_for_node(value.open()?.value());
        if value.len() as u64 > self.value_max {
            return Some(value.len());
        }
        let (expires_at, uses) = (expires_at.as_bytes(), uses.as_bytes());
        let words: [&[u8]; 8] =
            [b"RESTORE", name, expires_at, &value, b"REPLACE", b"ABSTTL", option, uses];
        self.request(Sent::Key(key), words.into_iter());
        None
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
        self.end_records();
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
        for (sent, reply) in sent.into_iter().zip(&replies) {
            self.record_refused(&sent, reply)?;
        }
        self.steps.fetch_add(1, Relaxed);
        Ok(())
    }

    /// Records the keys for which the next primary has no memory.
    fn record_refused(&mut self, sent: &Sent, reply: &[u8]) -> Result<()> {
        match sent {
            Sent::Key(key) if ErrorCode::of_reply(&reply) == Some(ErrorCode::Oom) => {
                self.refused.insert(*key)
            }
            _ if reply.starts_with(b"-") => {
                bail!("it replied {}", String::from_utf8_lossy(reply).trim_end())
            }
            Sent::Key(key) => self.refused.remove(*key),
            Sent::Records(records) => {
                if !self.refused.is_empty() {
                    keys_of(records)
                        .for_each(|key| self.refused.remove(self.refused.number(key.db, key.name)));
                }
                let missing = reply
                    .splitn(2, |&byte| byte == b'\n')
                    .nth(1)
                    .and_then(|rest| rest.strip_suffix(b"\r\n"));
                keys_of(missing.unwrap_or_default())
                    .for_each(|key| self.refused.insert(self.refused.number(key.db, key.name)));
            }
            Sent::Other => {}
        }
        Ok(())
    }

    /// Fails if the keys of some slots must fit, but do not. Without this check, the copies would fill the memory of
    /// the next primary, and it would refuse writes of its clients until they are removed.
    pub(crate) async fn check_room(&mut self, store: &Store, slots: &SlotSet) -> Result<()> {
        let info = self.ask(&["INFO", "memory"], REPLY_MAX).await?;
        if info.starts_with('-') && self.must_fit.load(Relaxed) {
            // It is unknown whether it evicts keys.
            bail!("it replied {info}");
        }
        // The survey has found room for the exempt keys, but they may grow meanwhile.
        self.keeps_keys = store.budget.exempt() > 0;
        let Some(room) =
            Room::of(&info, store).filter(|room| !room.evicts || self.forbids_eviction)
        else {
            return Ok(());
        };
        self.keeps_keys = true;
        if self.must_fit.load(Relaxed) && bytes_of(store, slots, room).await > room.free {
            bail!(NoRoom);
        }
        Ok(())
    }

    /// Fails if copies of exempt keys have taken the next primary far beyond their ceiling. Several nodes may have counted on
    /// the same room. With all its memory taken by such keys, the next primary would refuse the last changes, and lose keys.
    pub(crate) async fn check_ceiling(&mut self, store: &Store, slots: &SlotSet) -> Result<()> {
        if store.budget.exempt() == 0 || !self.must_fit.load(Relaxed) {
            return Ok(());
        }
        let info = self.ask(&["INFO", "memory"], REPLY_MAX).await?;
        let room = Room::of(&info, store).and_then(|room| room.for_exempt(&info));
        if let Some(room) = room.filter(|_| is_far_over_ceiling(&info)) {
            ensure!(bytes_of(store, slots, room).await == 0, NoRoom);
        }
        Ok(())
    }

    /// Returns whether there was no memory for keys that must fit. Nodes that evict keys also refuse some, such as a
    /// value larger than their whole memory: these are lost, as if they had been evicted.
    pub(crate) fn lacks_room(&self) -> bool {
        self.keeps_keys && !self.refused.is_empty() && self.must_fit.load(Relaxed)
    }

    /// Returns whether there was no memory for any key.
    pub(crate) fn has_refused(&self) -> bool {
        !self.refused.is_empty()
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
        Ok(String::from_utf8_lossy(&reply[0]).trim_end().to_owned())
    }

    /// Returns a bit set of the databases whose copies were flushed by the next primary.
    pub(crate) async fn flushed(&mut self) -> Result<DbSet> {
        let reply = self.ask(&["LARDER", "FLUSHED"], REPLY_MAX).await?;
        Ok(reply.strip_prefix(':').and_then(|mask| mask.parse().ok()).map_or(0, i64::cast_unsigned))
    }

    /// Fails unless the next primary knows the table that has admitted it. An earlier process may still answer at its
    /// address, as after a pause of its machine, and would confirm keys that nobody will serve.
    pub(crate) async fn check_admitted(&mut self, admission: Epoch) -> Result<()> {
        let start = Instant::now();
        while self.epoch < admission {
            ensure!(
                start.elapsed() < TABLE_MAX,
                "an earlier process of that node answers at its address"
            );
            let reply = self.ask(&["CLUSTER", "INFO"], REPLY_MAX).await?;
            let epoch = reply.lines().find_map(|it| it.strip_prefix("cluster_current_epoch:"));
            self.epoch = epoch
                .and_then(|it| it.parse().ok())
                .with_context(|| format!("it replied {reply}"))?;
            if self.epoch < admission {
                sleep(ASK_AGAIN.max(start.elapsed() / 8)).await;
            }
        }
        Ok(())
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
    pub(crate) async fn complete(&mut self, request: &[String]) -> Result<Option<[DbSet; 2]>> {
        let reply = self.ask(request, REPLY_MAX).await?;
        let outdated = reply.strip_prefix("-OUTDATED ").and_then(|rest| {
            let (missing, flushed) = rest.split_once(' ')?;
            Some([missing.parse().ok()?, flushed.parse().ok()?])
        });
        match outdated {
            None if reply != "+OK" => bail!("it replied {reply}"),
            outdated => Ok(outdated),
        }
    }
}

/// Returns the words of a request, followed by the first and the last slot of each run.
pub(super) fn with_slots(words: &[&str], slots: &SlotSet) -> Vec<String> {
    let mut words: Vec<String> = words.iter().map(|&word| word.to_owned()).collect();
    for run in slots.runs() {
        words.extend([run.start.to_string(), (run.end - 1).to_string()]);
    }
    words
}

/// Returns the keys that records replace or remove.
pub(super) fn keys_of(records: &[u8]) -> impl Iterator<Item = Key<'_>> {
    Records(records).flatten().filter_map(|record| record.replaces())
}

pub(crate) fn now_ms() -> u64 {
    crate::stats::now_us() / 1000
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;
    use crate::server::Role;
    use crate::store::{Expiry, Policy};
    use std::io::Write;
    use std::net::{TcpListener, TcpStream};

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
    async fn the_memory_of_a_large_value_is_freed_once_it_is_sent() {
        let (mut target, mut peer, store) = connect().await;
        let mut keyspace = store.lock_keys(3, now_ms(), std::iter::once(&b"key"[..]));
        keyspace.put(b"key", vec![0; 5 << 20][..].into(), Expiry::Never).unwrap();
        drop(keyspace);
        // The replies to SELECT, DEL and RESTORE.
        peer.write_all(b"+OK\r\n:0\r\n+OK\r\n").unwrap();
        let reader = std::thread::spawn(move || std::io::copy(&mut peer, &mut std::io::sink()));
        assert_eq!(target.put_value(&store, 3, b"key"), None);
        target.settle().await.unwrap();
        assert!(target.batch.capacity() <= BATCH_KEPT);
        drop(target);
        assert!(reader.join().unwrap().unwrap() > 5 << 20);
    }

    #[tokio::test(flavor = "current_thread")]
    async fn a_refused_key_must_fit_unless_the_next_primary_evicts_keys() {
        for (policy, must_fit) in [("noeviction", true), ("allkeys-lru", false)] {
            let (mut target, mut peer, store) = connect().await;
            let info = format!("maxmemory:900\r\nused_memory:0\r\nmaxmemory_policy:{policy}\r\n");
            // The replies to INFO, SELECT, DEL and RESTORE.
            write!(peer, "${}\r\n{info}\r\n+OK\r\n:0\r\n-OOM full\r\n", info.len()).unwrap();
            target.check_room(&store, &SlotSet::all()).await.unwrap();
            target.put_value(&store, 3, b"key");
            target.settle().await.unwrap();
            assert_eq!(target.lacks_room(), must_fit, "{policy}");
            target.must_fit.store(false, Relaxed);
            assert!(!target.lacks_room(), "--force concerns transfers under way");
        }
    }
}
