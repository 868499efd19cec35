//! The node or coordinator that is filled: pipelines writes to it, and checks every reply.

use super::Rules;
use super::lease::{ImportLease, refusal};
use super::outage::{InDoubt, Interruption, OUTAGE_MAX, RETRY_PAUSE, Servers};
use super::propagated::is_harmless;
use super::skipped::{Name, Skipped, name_key};
use super::wire::{Wire, databases, field, items, patience, text};
use super::writes::{Body, PIECE_BYTES, Write, sort_out};
use crate::client::Options;
use crate::client::human::thousands;
use crate::client::outcome::remark;
use crate::client::progress::Progress;
use crate::client::reply::{Reply, with_advice};
use crate::cluster::{Overview, Status};
use crate::dump::{Limits, Refusal, decode_or_explain};
use crate::resp::{ArgsBuf, ErrorCode};
use crate::store::DATABASES;
use anyhow::{Context, Result, bail};
use bytes::Bytes;
use smallvec::SmallVec;
use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// As the time of an import: the nodes use their own clocks.
pub(super) const OWN_TIME: u64 = i64::MAX as u64;
/// Requests are sent in batches of this size. One is built while the previous one is executed.
const BATCH_BYTES: usize = 128 << 10;
/// The lowest `proto-max-bulk-len`.
const BULK_MIN: usize = 1 << 20;

/// How long nodes may take to join before an import.
const JOIN_MAX: Duration = Duration::from_secs(30);

/// Waits while nodes are joining a cluster, as that would stop the import. Returns the status of the cluster.
fn await_nodes(wire: &mut Wire) -> Result<Option<Status>> {
    let (began, mut is_told) = (Instant::now(), false);
    loop {
        // A fixed list has no status.
        let overview = serde_json::from_str::<Overview>(&text(&wire.ask("LARDER CLUSTER")?)).ok();
        let Some(status) = overview.and_then(|overview| overview.status) else { return Ok(None) };
        if status.joining == 0
            && status.members.iter().all(|node| node.slots > 0 || node.share.unwrap_or(0) == 0)
        {
            return Ok(Some(status));
        }
        if began.elapsed() > JOIN_MAX {
            bail!(
                "a node is still joining: import when `larder cluster status` shows that it has slots"
            );
        }
        if !std::mem::replace(&mut is_told, true) {
            Progress::new("").print("Waiting for nodes that are joining.");
        }
        std::thread::sleep(Duration::from_millis(100));
    }
}

/// A value to store.
#[derive(Clone, Copy)]
pub(super) struct Stored<'a> {
    pub(super) payload: &'a [u8],
    pub(super) expires_at: u64,
    pub(super) idle_s: u64,
}

pub(super) struct Target {
    wire: Wire,
    servers: Servers,
    merges: bool,
    /// Whether a command can only use keys of one slot.
    pub(super) has_slots: bool,
    /// The length of the longest argument that it takes.
    pub(super) bulk_max: usize,
    pub(super) databases: u64,
    /// A reading of its clock, in milliseconds since 1970.
    clock: (u64, Instant),
    lease: Option<ImportLease>,
    /// The time at which the next command is executed.
    pub(super) time: u64,
    /// The database of the connection, and the one for requests without a key.
    selected: u64,
    db: u64,
    /// The writes that are not confirmed, in order, and behind them those that have not been begun.
    pending: VecDeque<Write>,
    unsent: VecDeque<Write>,
    /// The number of replies that are awaited, and how many of their requests have left the queue of the connection.
    awaited: usize,
    sent: usize,
    /// When the present outage of the target has begun.
    interrupted: Option<Instant>,
    is_changed: bool,
    has_ended: bool,
    /// The number of values that were stored, including pending ones.
    pub(super) stored: u64,
    pub(super) skipped: Skipped,
    /// While a server is followed: the first keys of the commands that the target has rejected.
    pub(super) rejected: Option<Vec<Name>>,
}

impl Target {
    /// Connects, and checks that the server can be filled. Changes nothing.
    pub(super) fn connect(options: &Options, rules: Rules) -> Result<Self> {
        let (mut wire, addr) = (Wire::open(options)?, &options.addr);
        let info = ask_info(&mut wire, "server larder")?;
        let Some(role) = field(&info, "larder_role") else {
            bail!(
                "{addr} is not Larder: the source comes first, then the node or coordinator to fill"
            );
        };
        if role == "node" && field(&info, "redis_mode") == Some("cluster") {
            bail!("{addr} is one node of a cluster: give the address of a coordinator");
        }
        let status = if role == "node" { None } else { await_nodes(&mut wire)? };
        let number = |reply: &Reply, at: usize| text(items(reply).get(at)?).parse::<u64>().ok();
        let bulk_max = number(&wire.ask("CONFIG GET proto-max-bulk-len")?, 1);
        let databases =
            number(&wire.ask("CONFIG GET databases")?, 1).unwrap_or(0).max(DATABASES as u64);
        let time = wire.ask("TIME")?;
        let refusal = || format!("the target refuses TIME: {}", text(&time));
        let (s, us) = number(&time, 0).zip(number(&time, 1)).with_context(refusal)?;
        let mut target = Target {
            wire,
            servers: Servers::new(options, status.as_ref()),
            merges: rules.merges,
            has_slots: role != "node",
            bulk_max: bulk_max.map_or(BULK_MIN, |bytes| bytes as usize),
            databases,
            clock: (s.saturating_mul(1000).saturating_add(us / 1000), Instant::now()),
            lease: None,
            time: OWN_TIME,
            selected: 0,
            db: 0,
            pending: VecDeque::new(),
            unsent: VecDeque::new(),
            awaited: 0,
            sent: 0,
            interrupted: None,
            is_changed: false,
            has_ended: false,
            stored: 0,
            skipped: Skipped::new(rules.skips_unsupported),
            rejected: None,
        };
        target.check_empty()?;
        Ok(target)
    }

    fn check_empty(&mut self) -> Result<()> {
        let keys: u64 =
            databases(&ask_info(&mut self.wire, "keyspace")?).map(|(_, keys)| keys).sum();
        if keys > 0 && !self.merges {
            bail!(
                "{} is not empty (keys: {}): run FLUSHALL there, or give --merge, which replaces keys of the same name",
                self.wire.addr,
                thousands(keys)
            );
        }
        Ok(())
    }

    /// Makes the importer the only writer, unless it is already.
    fn begin(&mut self) -> Result<()> {
        if self.lease.is_none() {
            // The first connection may have been idle for longer than the server's `timeout`.
            self.wire = self.servers.open()?;
            self.lease = Some(ImportLease::take(&self.servers, self.time)?);
            self.check_empty()?;
        }
        Ok(())
    }

    /// Waits for all replies, and lets others write again.
    pub(super) fn end(&mut self) -> Result<()> {
        if std::mem::replace(&mut self.has_ended, true) {
            return Ok(());
        }
        self.settle()?;
        // The end itself cannot be repeated, so this checks that the nodes have all keys.
        self.repeat(|target| target.lease.iter().try_for_each(|it| it.confirm(&mut target.wire)))?;
        self.lease.take().map_or(Ok(()), |lease| lease.end(&mut self.wire))
    }

    pub(super) fn is_changed(&self) -> bool {
        self.is_changed
    }

    /// Returns the time by its clock.
    pub(super) fn now(&self) -> u64 {
        self.clock.0.saturating_add(self.clock.1.elapsed().as_millis() as u64)
    }

    /// Queues a command whose first key is `key`. `command` names it in an error.
    pub(super) fn apply(
        &mut self,
        command: Option<&'static str>,
        key: (u64, &[u8]),
        args: &[&[u8]],
    ) -> Result<()> {
        self.write(command, key, Body::Command(ArgsBuf::build(args)))
    }

    fn write(
        &mut self,
        command: Option<&'static str>,
        (db, key): (u64, &[u8]),
        body: Body,
    ) -> Result<()> {
        if key.len() > self.bulk_max {
            bail!("the name of {} is too long: raise proto-max-bulk-len", name_key(db, key));
        }
        let (key, time) = (key.into(), self.time);
        self.unsent.push_back(Write { command, db, key, time, body, awaited: 0, is_sent: false });
        self.repeat(Self::send_writes)
    }

    /// Runs a step, and again after each interruption. Running twice must do no harm.
    fn repeat<T>(&mut self, mut step: impl FnMut(&mut Self) -> Result<T>) -> Result<T> {
        self.begin()?;
        loop {
            match step(self) {
                Err(error) if error.is::<Interruption>() => self.recover(error)?,
                done => return done,
            }
        }
    }

    /// Connects again, checks that the nodes have all confirmed writes, and queues the others again.
    fn recover(&mut self, mut error: anyhow::Error) -> Result<()> {
        if self.interrupted.is_none() {
            remark(&format!("{error}. The import waits for the cluster, and then goes on."));
        }
        let began = *self.interrupted.get_or_insert_with(Instant::now);
        self.is_changed |= !self.pending.is_empty();
        while error.is::<Interruption>() && began.elapsed() < OUTAGE_MAX {
            std::thread::sleep(RETRY_PAUSE);
            match self.resume() {
                Ok(()) => return self.queue_again(),
                Err(next) => error = next,
            }
            self.servers.turn();
        }
        bail!("{error:#}")
    }

    fn resume(&mut self) -> Result<()> {
        self.wire = self.servers.open()?;
        (self.selected, self.awaited, self.sent) = (0, 0, 0);
        // A server that stands still must not take all the time that the others have.
        self.wire.set_timeout(self.servers.options.timeout)?;
        self.lease.iter_mut().try_for_each(|lease| lease.resume(&mut self.wire))?;
        self.wire.set_timeout(patience(&self.servers.options))
    }

    fn queue_again(&mut self) -> Result<()> {
        let has_commands = self.pending.iter().any(|it| it.command.is_some());
        if let Some(rejected) = self.rejected.as_mut().filter(|_| has_commands) {
            // A command may use several keys, so all of them are fetched from the source again.
            rejected.extend(self.pending.iter().map(|it| Name::new(it.db, &it.key)));
        }
        let (mut again, doubtful) = sort_out(std::mem::take(&mut self.pending));
        again.append(&mut self.unsent);
        self.unsent = again;
        match doubtful.first().filter(|_| self.rejected.is_none()) {
            Some(write) => {
                self.unsent.clear();
                bail!(InDoubt(name_key(write.db, &write.key)))
            }
            None => Ok(()),
        }
    }

    fn send_writes(&mut self) -> Result<()> {
        while let Some(write) = self.unsent.pop_front() {
            let (db, key, time, requests) =
                (write.db, write.key.clone(), write.time, write.requests());
            self.pending.push_back(write);
            requests(&mut |args| {
                let before = self.awaited;
                let bytes = self.queue((db, &key), time, args);
                self.pending
                    .back_mut()
                    .into_iter()
                    .for_each(|it| it.awaited += self.awaited - before);
                if bytes >= BATCH_BYTES {
                    self.is_changed = true;
                    self.wire.send().map_err(|error| self.servers.lost(error))?;
                    self.confirm(self.sent)?;
                }
                Ok(())
            })?;
            self.pending.back_mut().into_iter().for_each(|it| it.is_sent = true);
        }
        Ok(())
    }

    /// Queues a request of the importer for a key. Returns the number of queued bytes.
    fn queue(&mut self, (db, key): (u64, &[u8]), time: u64, args: &[&[u8]]) -> usize {
        self.queue_select(db);
        let token = self.lease.as_ref().map_or("", |lease| &lease.token);
        let mut digits = itoa::Buffer::new();
        let head =
            [b"LARDER", &b"APPLY"[..], key, token.as_bytes(), digits.format(time).as_bytes()];
        let request: SmallVec<&[u8], 16> = head.into_iter().chain(args.iter().copied()).collect();
        self.awaited += 1;
        self.wire.queue(&request)
    }

    fn queue_select(&mut self, db: u64) {
        if std::mem::replace(&mut self.selected, db) != db {
            self.wire.queue_line(&format!("SELECT {db}"));
            self.awaited += 1;
        }
    }

    /// Sets the database of the next requests without a key.
    pub(super) fn select(&mut self, db: u64) -> Result<()> {
        self.db = db;
        self.begin()
    }

    /// Sends what is queued, and checks so many replies to writes.
    fn confirm(&mut self, count: usize) -> Result<()> {
        self.is_changed |= count > 0;
        for _ in 0..count {
            let reply = self.receive()?;
            if reply.is_error() && !is_harmless(&text(&reply)) {
                self.note_refusal(&text(&reply))?;
            }
            self.pending.front_mut().into_iter().for_each(|write| write.awaited -= 1);
            if self.pending.pop_front_if(|write| write.awaited == 0 && write.is_sent).is_some() {
                self.interrupted = None;
            }
        }
        self.sent = self.awaited;
        self.lease.as_ref().map_or(Ok(()), ImportLease::check)
    }

    /// Handles an error reply to the first write that is not confirmed.
    fn note_refusal(&mut self, error: &str) -> Result<()> {
        let why = refusal(&self.servers, &self.wire.addr, error);
        let Some(&Write { command, db, ref key, .. }) =
            self.pending.front().filter(|_| !why.is::<Interruption>())
        else {
            return Err(why);
        };
        if let Some(rejected) = &mut self.rejected
            && command.is_some()
            && matches!(ErrorCode::of(error), ErrorCode::Err(_) | ErrorCode::WrongType)
        {
            rejected.push(Name::new(db, key));
            return Ok(());
        }
        let name = name_key(db, key);
        match (command, error.split_once("Larder does not support: ")) {
            (Some(command), _) => {
                bail!("cannot apply {} to {name}: {why}", command.to_uppercase().replace('|', " "))
            }
            (None, Some((_, what))) => {
                self.stored -= 1;
                self.skipped.add_key(db, key, what)
            }
            (None, None) => bail!("cannot store {name}: {why}"),
        }
    }

    fn receive(&mut self) -> Result<Reply> {
        self.awaited -= 1;
        self.wire.receive().map_err(|error| self.servers.lost(error))
    }

    /// Sends all writes, and checks their replies.
    fn confirm_all(&mut self) -> Result<()> {
        self.send_writes()?;
        self.confirm(self.awaited)
    }

    /// Waits until all commands have been executed.
    pub(super) fn settle(&mut self) -> Result<()> {
        self.repeat(Self::confirm_all)?;
        if let Some(lease) = &self.lease {
            lease.advance(self.time);
        }
        Ok(())
    }

    /// Does the same, and keeps an idle connection open.
    pub(super) fn ping(&mut self) -> Result<()> {
        self.settle()?;
        self.ask(&[b"PING"]).map(drop)
    }

    /// Does that if the import has begun.
    pub(super) fn keep_open(&mut self) -> Result<()> {
        if self.lease.is_some() && self.pending.is_empty() { self.ping() } else { Ok(()) }
    }

    /// Returns the reply to the request that so many others follow, which may be an error. Only a SELECT may precede it.
    fn reply_before(&mut self, others: usize) -> Result<Reply> {
        loop {
            let reply = self.receive()?;
            if reply.is_error() && (self.awaited > others || self.servers.is_outage(&text(&reply)))
            {
                return Err(refusal(&self.servers, &self.wire.addr, &text(&reply)));
            }
            if self.awaited == others {
                self.interrupted = None;
                return Ok(reply);
            }
        }
    }

    /// Fails if a reply is an error.
    fn accepted(&self, reply: Reply) -> Result<Reply> {
        match reply.is_error() {
            true => Err(refusal(&self.servers, &self.wire.addr, &text(&reply))),
            false => Ok(reply),
        }
    }

    /// Executes a command that reads a key, and returns its reply.
    pub(super) fn call(&mut self, key: (u64, &[u8]), args: &[&[u8]]) -> Result<Reply> {
        let reply = self.repeat(|target| {
            target.confirm_all()?;
            target.queue(key, target.time, args);
            target.reply_before(0)
        })?;
        self.accepted(reply)
    }

    /// Executes a write without keys: one to all keys, or to functions.
    pub(super) fn call_all(&mut self, db: u64, args: &[&[u8]]) -> Result<()> {
        self.select(db)?;
        self.settle()?;
        self.is_changed = true;
        let mut may_have_run = false;
        let reply = self.repeat(|target| {
            target.tell("FLUSH")?;
            // A second swap would undo the first.
            if std::mem::replace(&mut may_have_run, true) && args[0].eq_ignore_ascii_case(b"SWAPDB")
            {
                bail!(InDoubt("two databases".to_owned()));
            }
            target.ask_once(args)
        })?;
        self.accepted(reply)?;
        self.repeat(|target| target.tell("FLUSHED"))
    }

    /// Executes a command that changes no key, and returns its reply, which may be an error.
    pub(super) fn ask(&mut self, args: &[&[u8]]) -> Result<Reply> {
        match self.lease {
            Some(_) => self.repeat(|target| target.ask_once(args)),
            None => self.ask_once(args),
        }
    }

    fn ask_once(&mut self, args: &[&[u8]]) -> Result<Reply> {
        self.confirm_all()?;
        self.queue_select(self.db);
        self.wire.queue(args);
        self.awaited += 1;
        self.reply_before(0)
    }

    fn tell(&mut self, word: &str) -> Result<()> {
        self.lease.as_ref().map_or(Ok(()), |lease| lease.tell(&mut self.wire, word))
    }

    /// Returns the payload and the deadline of a key, if it exists.
    pub(super) fn fetch(&mut self, key: (u64, &[u8])) -> Result<Option<(Bytes, u64)>> {
        let (payload, deadline) = self.repeat(|target| {
            target.confirm_all()?;
            target.queue(key, target.time, &own_dump(key.1));
            target.queue(key, target.time, &[b"PEXPIRETIME", key.1]);
            Ok((target.reply_before(1)?, target.reply_before(0)?))
        })?;
        Ok(dumped(self.accepted(payload)?, &self.accepted(deadline)?))
    }

    /// Queues a value of any size, which replaces that of the key.
    pub(super) fn store(&mut self, (db, key): (u64, &[u8]), value: Stored<'_>) -> Result<()> {
        let idle_s = value.idle_s.min(u32::MAX.into());
        if value.payload.len() <= PIECE_BYTES {
            let (mut deadline, mut idle) = (itoa::Buffer::new(), itoa::Buffer::new());
            let args: [&[u8]; 8] = [
                b"RESTORE",
                key,
                deadline.format(value.expires_at).as_bytes(),
                value.payload,
                b"REPLACE",
                b"ABSTTL",
                b"IDLETIME",
                idle.format(idle_s).as_bytes(),
            ];
            self.stored += 1;
            return self.apply(None, (db, key), &args[..if idle_s > 0 { 8 } else { 6 }]);
        }
        match decode_or_explain(value.payload, Limits::default()) {
            Ok(decoded) => {
                self.stored += 1;
                self.write(None, (db, key), Body::Pieces(decoded, value.expires_at, idle_s))
            }
            Err(Refusal::Unsupported(what)) => self.skipped.add_key(db, key, what),
            Err(Refusal::Unreadable(_)) => {
                bail!("the value of {} is damaged, or in an unknown format", name_key(db, key))
            }
        }
    }
}

/// Returns the request for a payload that only Larder will read. Unlike DUMP, it is refused for no stream.
pub(super) fn own_dump(key: &[u8]) -> [&[u8]; 4] {
    [b"LARDER", b"DUMP", key, b"9223372036854775807"]
}

/// Returns a payload and its deadline, 0 for none, from the replies to DUMP and PEXPIRETIME.
pub(super) fn dumped(payload: Reply, deadline: &Reply) -> Option<(Bytes, u64)> {
    match (payload, deadline) {
        (Reply::Bulk(payload), &Reply::Integer(ms @ -1..)) => Some((payload, ms.max(0) as u64)),
        _ => None,
    }
}

fn ask_info(wire: &mut Wire, sections: &str) -> Result<String> {
    let reply = wire.ask(&format!("INFO {sections}"))?;
    if reply.is_error() {
        bail!("{} replies: {}", wire.addr, with_advice(&text(&reply)));
    }
    Ok(text(&reply))
}
