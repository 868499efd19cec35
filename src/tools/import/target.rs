//! The node or coordinator that is filled: pipelines writes to it, and checks every reply.

use super::Rules;
use super::lease::{ImportLease, explain};
use super::propagated::is_harmless;
use super::skipped::{Name, Skipped, name_key};
use super::wire::{Wire, databases, field, items, text};
use crate::client::ClientOptions;
use crate::client::human::thousands;
use crate::client::progress::Progress;
use crate::client::reply::{Reply, with_advice};
use crate::cluster::Description;
use crate::dump::{Limits, OwnedValue, Portions, Refusal, decode_or_explain};
use crate::resp::ErrorCode;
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
/// Larger payloads are sent in pieces: decoding them at once would stall the node.
const PIECE_BYTES: usize = 64 << 10;
/// The lowest `proto-max-bulk-len`.
const BULK_MIN: usize = 1 << 20;

/// How long nodes may take to join before an import.
const JOIN_MAX: Duration = Duration::from_secs(30);

/// Waits while nodes are joining a cluster, as that would stop the import.
fn await_nodes(wire: &mut Wire) -> Result<()> {
    let (began, mut is_told) = (Instant::now(), false);
    loop {
        // A fixed list has no status.
        let overview =
            serde_json::from_str::<Description>(&text(&wire.ask("LARDER CLUSTER")?)).ok();
        let Some(status) = overview.and_then(|overview| overview.status) else { return Ok(()) };
        if status.joining == 0
            && status.members.iter().all(|node| node.slots > 0 || node.share.unwrap_or(0) == 0)
        {
            return Ok(());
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

/// A request whose reply has not been read.
struct Pending {
    /// The command of the source; `None` for a value, or for its removal.
    command: Option<&'static str>,
    db: u64,
    key: SmallVec<[u8; 48]>,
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
    options: ClientOptions,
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
    db: u64,
    pending: VecDeque<Pending>,
    /// How many of them have been sent.
    sent: usize,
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
    pub(super) fn connect(options: &ClientOptions, rules: Rules) -> Result<Self> {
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
        if role != "node" {
            await_nodes(&mut wire)?;
        }
        let number = |reply: &Reply, at: usize| text(items(reply).get(at)?).parse::<u64>().ok();
        let bulk_max = number(&wire.ask("CONFIG GET proto-max-bulk-len")?, 1);
        let databases =
            number(&wire.ask("CONFIG GET databases")?, 1).unwrap_or(0).max(DATABASES as u64);
        let time = wire.ask("TIME")?;
        let refusal = || format!("the target refuses TIME: {}", text(&time));
        let (s, us) = number(&time, 0).zip(number(&time, 1)).with_context(refusal)?;
        let mut target = Target {
            wire,
            options: options.clone(),
            merges: rules.merges,
            has_slots: role != "node",
            bulk_max: bulk_max.map_or(BULK_MIN, |bytes| bytes as usize),
            databases,
            clock: (s.saturating_mul(1000).saturating_add(us / 1000), Instant::now()),
            lease: None,
            time: OWN_TIME,
            db: 0,
            pending: VecDeque::new(),
            sent: 0,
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
            self.wire = Wire::open(&self.options)?;
            self.lease = Some(ImportLease::take(&self.options, self.time)?);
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
        (db, key): (u64, &[u8]),
        args: &[&[u8]],
    ) -> Result<()> {
        let bytes = self.queue((db, key), args)?;
        self.pending.push_back(Pending { command, db, key: key.into() });
        if bytes >= BATCH_BYTES {
            self.is_changed = true;
            self.wire.send()?;
            self.confirm(self.sent)?;
        }
        Ok(())
    }

    fn queue(&mut self, (db, key): (u64, &[u8]), args: &[&[u8]]) -> Result<usize> {
        if key.len() > self.bulk_max {
            bail!("the name of {} is too long: raise proto-max-bulk-len", name_key(db, key));
        }
        self.select(db)?;
        let token = self.lease.as_ref().map_or("", |lease| &lease.token);
        let mut time = itoa::Buffer::new();
        let head =
            [b"LARDER", &b"APPLY"[..], key, token.as_bytes(), time.format(self.time).as_bytes()];
        let request: SmallVec<[&[u8]; 16]> = head.into_iter().chain(args.iter().copied()).collect();
        Ok(self.wire.queue(&request))
    }

    pub(super) fn select(&mut self, db: u64) -> Result<()> {
        self.begin()?;
        if std::mem::replace(&mut self.db, db) != db {
            self.wire.queue_line(&format!("SELECT {db}"));
            self.pending.push_back(Pending { command: Some("select"), db, key: SmallVec::new() });
        }
        Ok(())
    }

    /// Sends what is queued, and checks so many replies.
    fn confirm(&mut self, count: usize) -> Result<()> {
        self.is_changed |= count > 0;
        for Pending { command, db, key } in self.pending.drain(..count) {
            let reply = self.wire.receive()?;
            if !reply.is_error() || is_harmless(&text(&reply)) {
                continue;
            }
            let (error, name) = (text(&reply), name_key(db, &key));
            let why = explain(&self.wire.addr, &error);
            if let Some(rejected) = &mut self.rejected
                && command.is_some()
                && !key.is_empty()
                && matches!(ErrorCode::of(&error), ErrorCode::Err(_) | ErrorCode::WrongType)
            {
                rejected.push(Name::new(db, &key));
                continue;
            }
            match (command, error.split_once("Larder does not support: ")) {
                (Some(command), _) => {
                    bail!(
                        "cannot apply {} to {name}: {why}",
                        command.to_uppercase().replace('|', " ")
                    )
                }
                (None, Some((_, what))) => {
                    self.stored -= 1;
                    self.skipped.add_key(db, &key, what)?;
                }
                (None, None) => bail!("cannot store {name}: {why}"),
            }
        }
        self.sent = self.pending.len();
        self.lease.as_ref().map_or(Ok(()), ImportLease::check)
    }

    /// Waits until all commands have been executed.
    pub(super) fn settle(&mut self) -> Result<()> {
        self.begin()?;
        self.confirm(self.pending.len())?;
        if let Some(lease) = &self.lease {
            lease.advance(self.time);
        }
        Ok(())
    }

    /// Does the same, and keeps an idle connection open.
    pub(super) fn ping(&mut self) -> Result<()> {
        self.settle()?;
        self.wire.ask("PING").map(drop)
    }

    /// Does that if the import has begun.
    pub(super) fn keep_open(&mut self) -> Result<()> {
        if self.lease.is_some() && self.pending.is_empty() { self.ping() } else { Ok(()) }
    }

    fn reply(&mut self) -> Result<Reply> {
        let reply = self.wire.receive()?;
        if reply.is_error() {
            bail!("{}", explain(&self.wire.addr, &text(&reply)));
        }
        Ok(reply)
    }

    /// Executes a command on a key, and returns its reply.
    pub(super) fn call(&mut self, key: (u64, &[u8]), args: &[&[u8]]) -> Result<Reply> {
        self.queue(key, args)?;
        self.confirm(self.pending.len())?;
        self.reply()
    }

    /// Executes a write without keys: one to all keys, or to functions.
    pub(super) fn call_all(&mut self, db: u64, args: &[&[u8]]) -> Result<()> {
        self.select(db)?;
        self.settle()?;
        self.is_changed = true;
        self.tell("FLUSH")?;
        self.wire.queue(args);
        self.reply()?;
        self.tell("FLUSHED")
    }

    /// Executes a command that changes no key, and returns its reply, which may be an error.
    pub(super) fn ask(&mut self, args: &[&[u8]]) -> Result<Reply> {
        self.confirm(self.pending.len())?;
        self.wire.queue(args);
        self.wire.receive()
    }

    fn tell(&mut self, word: &str) -> Result<()> {
        self.lease.as_ref().map_or(Ok(()), |lease| lease.tell(&mut self.wire, word))
    }

    /// Returns the payload and the deadline of a key, if it exists.
    pub(super) fn fetch(&mut self, key: (u64, &[u8])) -> Result<Option<(Bytes, u64)>> {
        self.queue(key, &own_dump(key.1))?;
        let payload = self.call(key, &[b"PEXPIRETIME", key.1])?;
        Ok(dumped(payload, &self.reply()?))
    }

    /// Queues a value of any size, which replaces that of the key.
    pub(super) fn store(&mut self, (db, key): (u64, &[u8]), value: Stored<'_>) -> Result<()> {
        let (mut deadline, mut idle) = (itoa::Buffer::new(), itoa::Buffer::new());
        let deadline = deadline.format(value.expires_at).as_bytes();
        let idle = idle.format(value.idle_s.min(u32::MAX.into())).as_bytes();
        if value.payload.len() <= PIECE_BYTES {
            let args: [&[u8]; 8] = [
                b"RESTORE",
                key,
                deadline,
                value.payload,
                b"REPLACE",
                b"ABSTTL",
                b"IDLETIME",
                idle,
            ];
            self.stored += 1;
            return self.apply(None, (db, key), &args[..if value.idle_s > 0 { 8 } else { 6 }]);
        }
        match decode_or_explain(value.payload, Limits::default()) {
            Ok(value) => self.store_pieces((db, key), value, &[b"LAST", deadline, idle]),
            Err(Refusal::Unsupported(what)) => self.skipped.add_key(db, key, what),
            Err(Refusal::Unreadable(_)) => {
                bail!("the value of {} is damaged, or in an unknown format", name_key(db, key))
            }
        }
    }

    fn store_pieces(&mut self, key: (u64, &[u8]), value: OwnedValue, last: &[&[u8]]) -> Result<()> {
        let (mut portions, mut portion, mut number, mut has_more) =
            (Portions::new(value), Vec::new(), 0u64, true);
        while has_more {
            portion.clear();
            has_more = portions.next(&mut portion);
            // A portion is as long as its longest element.
            let mut pieces = portion.chunks(PIECE_BYTES).peekable();
            while let Some(piece) = pieces.next() {
                let digits = number.to_string();
                let mut args: Vec<&[u8]> =
                    vec![b"LARDER", b"PIECE", key.1, digits.as_bytes(), piece];
                match (pieces.peek(), has_more) {
                    (Some(_), _) => args.push(b"MORE"),
                    (None, true) => args.push(b"PART"),
                    (None, false) => args.extend(last),
                }
                self.apply(None, key, &args)?;
                number += 1;
            }
        }
        self.stored += 1;
        Ok(())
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
