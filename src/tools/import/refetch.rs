//! Fetches keys from a running source again, where repeating its commands would not give its data.
//!
//! Such a key is *stale*. Further commands for it are left out, and the keys that these write become stale too. The
//! source returns the key together with its replication offset at that moment. When the importer has reached that
//! offset, it stores the value, and repeats commands for the key again.

use super::loader::Loader;
use super::skipped::{Name, name_key};
use super::target::dumped;
use super::wire::{Wire, field, items, open_source, text};
use crate::client::Options;
use crate::client::reply::Reply;
use crate::dump::rdb::{Key, Record};
use crate::resp::Args;
use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use std::collections::BTreeMap;

/// The source has to buffer the values of so many keys.
const BATCH_KEYS: usize = 200;
const PERMISSIONS: &str =
    "the source's user needs ~* +multi +exec +select +dump +pexpiretime +info +command|getkeys";

/// A key as the source had it, with its payload and deadline if it existed.
struct Fetched {
    name: Name,
    value: Option<(Bytes, u64)>,
}

pub(super) struct Refetch {
    source: Options,
    /// Each stale key, with an offset up to which the target had all of its writes.
    stale: BTreeMap<Name, u64>,
    /// Where the next batch begins, so that keys which are stale again and again do not starve the others.
    next: Option<Name>,
    /// The values that wait for their offset.
    fetched: Vec<Fetched>,
    fetched_at: u64,
    /// The target has confirmed the commands up to this offset, or their keys are stale.
    pub(super) confirmed: u64,
    wire: Option<Wire>,
    /// The most keys that are read together. A node of Redis Cluster allows only one slot in a transaction.
    batch_keys: usize,
}

impl Refetch {
    pub(super) fn new(source: &Options, offset: u64) -> Self {
        Refetch {
            source: source.clone(),
            stale: BTreeMap::new(),
            next: None,
            fetched: Vec::new(),
            fetched_at: 0,
            confirmed: offset,
            wire: None,
            batch_keys: BATCH_KEYS,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.stale.is_empty()
    }

    pub(super) fn is_stale(&self, db: u64, key: &[u8]) -> bool {
        !self.is_empty() && self.stale.contains_key(&Name::new(db, key))
    }

    pub(super) fn add(&mut self, name: Name) {
        self.stale.entry(name).or_insert(self.confirmed);
    }

    /// Follows SWAPDB, which puts the outdated values into the other database.
    pub(super) fn swap(&mut self, one: u64, other: u64) {
        let swapped = self.stale.keys().filter(|it| it.db == one || it.db == other);
        let swapped: Vec<_> = swapped.map(|it| Name::new(it.db ^ one ^ other, &it.key)).collect();
        swapped.into_iter().for_each(|name| self.add(name));
    }

    /// Returns the offset up to which the target has all writes.
    pub(super) fn complete(&self) -> u64 {
        self.stale.values().copied().fold(self.confirmed, u64::min)
    }

    /// Returns whether there are keys to fetch now.
    pub(super) fn is_due(&self) -> bool {
        !self.is_empty() && self.fetched.is_empty()
    }

    /// Uses a connection to the source. The source may have closed an idle one, so a second attempt gets a new one.
    pub(super) fn with_source<T>(
        &mut self,
        mut ask: impl FnMut(&mut Wire) -> Result<T>,
    ) -> Result<T> {
        if let Some(Ok(answer)) = self.wire.as_mut().map(&mut ask) {
            return Ok(answer);
        }
        ask(self.wire.insert(open_source(&self.source)?))
    }

    /// Asks the source for the keys of a command that Larder lacks. There are none if the source does not tell.
    pub(super) fn keys_of(&mut self, args: Args<'_>) -> Result<Vec<Vec<u8>>> {
        let words = Vec::from_iter([&b"COMMAND"[..], b"GETKEYS"].into_iter().chain(args.from(0)));
        self.with_source(|wire| {
            wire.queue(&words);
            let reply = wire.receive()?;
            ensure!(
                !text(&reply).starts_with("NOPERM"),
                "the source has run {}, which Larder does not know; to fetch its keys, {PERMISSIONS}",
                args.at(0).escape_ascii()
            );
            Ok(items(&reply).iter().filter_map(Reply::text).map(Vec::from).collect())
        })
    }

    /// Fetches the next batch.
    pub(super) fn fetch(&mut self) -> Result<()> {
        let from = self.next.take().filter(|it| self.stale.range(it..).next().is_some());
        let from = from.unwrap_or(Name::new(0, b""));
        let mut names = self.stale.range(from..).map(|(name, _)| name.clone());
        let batch: Vec<_> = names.by_ref().take(self.batch_keys).collect();
        self.next = names.next();
        let Some(first) = batch.first() else { return Ok(()) };
        match self.with_source(|wire| read(wire, &batch)) {
            Err(error) if batch.len() > 1 && error.to_string().contains("CROSSSLOT") => {
                self.batch_keys = 1;
            }
            read => {
                let name = name_key(first.db, &first.key);
                (self.fetched, self.fetched_at) = read.with_context(|| {
                    format!(
                        "Larder cannot repeat a write to {name}, and cannot fetch that key instead"
                    )
                })?;
            }
        }
        Ok(())
    }

    /// Returns whether the fetched values are those of the source at this offset.
    pub(super) fn is_ready(&self, offset: u64) -> bool {
        !self.fetched.is_empty() && offset >= self.fetched_at
    }

    /// Stores the fetched values.
    pub(super) fn store(&mut self, loader: &mut Loader) -> Result<()> {
        for Fetched { name, value } in self.fetched.drain(..) {
            self.stale.remove(&name);
            let Name { db, key } = name;
            if db < loader.target.databases {
                loader.target.apply(None, (db, &key), &[b"UNLINK", &key])?;
            }
            if let Some((payload, expires_at)) = value {
                let payload = Ok(payload.into());
                loader.add(Record::Key(Key {
                    db,
                    name: key,
                    expires_at,
                    idle_s: None,
                    payload,
                }))?;
            }
        }
        Ok(())
    }
}

/// Reads keys and the source's offset at one moment.
fn read(wire: &mut Wire, names: &[Name]) -> Result<(Vec<Fetched>, u64)> {
    // This comes first, since reading a key that has expired adds its deletion to the stream.
    wire.queue_line("MULTI");
    wire.queue_line("INFO replication");
    for Name { db, key } in names {
        wire.queue_line(&format!("SELECT {db}"));
        wire.queue(&[b"DUMP", key]);
        wire.queue(&[b"PEXPIRETIME", key]);
    }
    wire.queue_line("EXEC");
    let mut replies =
        (0..3 * names.len() + 3).map(|_| wire.receive()).collect::<Result<Vec<_>>>()?;
    let executed = replies.last().map_or(&[][..], items);
    if let Some(error) = replies.iter().chain(executed).find(|reply| reply.is_error()) {
        bail!("{} replies {}; {PERMISSIONS}", wire.addr, text(error));
    }
    let Some(Reply::Array(executed)) = replies.pop() else { bail!("{} refuses EXEC", wire.addr) };
    let mut executed = executed.into_iter();
    let info = executed.next().as_ref().map(text).unwrap_or_default();
    let offset = field(&info, "master_repl_offset").and_then(|it| it.parse().ok());
    let fetched = names.iter().map(|name| {
        let (payload, deadline) = executed.nth(1).zip(executed.next())?;
        Some(Fetched { name: name.clone(), value: dumped(payload, &deadline) })
    });
    fetched.collect::<Option<_>>().zip(offset).context("its reply is incomplete")
}
