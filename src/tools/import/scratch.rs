//! How the importer uses its scratch store.

use super::sink::Sink;
use super::target::{dumped, own_dump};
use super::wire::text;
use crate::client::reply::{Received, Reply};
pub(super) use crate::command::Scratch;
use crate::dump::rdb::{Key, Record};
use crate::dump::{Frozen, encode_for_node};
use crate::resp::{ArgsBuf, Proto};
use crate::store::{DATABASES_MAX, Glimpse, ScanCursor, Visitor};
use anyhow::{Context as _, Result, bail};
use bytes::Bytes;

impl Scratch {
    /// Executes a command in one of the databases.
    pub(super) fn call(&mut self, db: u64, args: &[&[u8]]) -> Result<Reply> {
        let mut received = Received::new();
        received.add(&self.execute(db as u8, Proto::Resp2, ArgsBuf::build(args).args()));
        let reply = received.take()?.context("a command has no reply")?;
        if reply.is_error() {
            bail!("{}", text(&reply));
        }
        Ok(reply)
    }

    /// Removes a key. Returns its payload and its deadline, if it existed.
    pub(super) fn take(&mut self, db: u64, key: &[u8]) -> Result<Option<(Bytes, u64)>> {
        let value = dumped(self.call(db, &own_dump(key))?, &self.call(db, &[b"PEXPIRETIME", key])?);
        self.call(db, &[b"DEL", key])?;
        Ok(value)
    }

    /// Moves its libraries and keys to the target. `has_idle_times` says whether those of the keys mean anything.
    pub(super) fn send(&self, sink: &mut dyn Sink, has_idle_times: bool) -> Result<()> {
        self.send_some(sink, has_idle_times, &mut |_| true)
    }

    /// Does that for the keys that are wanted.
    pub(super) fn send_some(
        &self,
        sink: &mut dyn Sink,
        has_idle_times: bool,
        is_wanted: &mut dyn FnMut(&[u8]) -> bool,
    ) -> Result<()> {
        for library in self.server.scripts.libraries.all().iter() {
            sink.add(Record::Library(library.code.to_vec()))?;
        }
        let (now, mut done) = (self.server.now_us() / 1000, 0);
        let sizes = self.store.lock_none(0, now).databases();
        let total: u64 = sizes.iter().map(|size| size.keys).sum();
        for db in (0..DATABASES_MAX as u8).filter(|&db| sizes[usize::from(db)].keys > 0) {
            let (mut cursor, mut keys) = (ScanCursor::default(), Keys::default());
            while !cursor.is_end() {
                self.store.lock_none(db, now).visit_keys(&mut cursor, &mut keys);
                Frozen::read_ahead(keys.found.iter_mut().map(|it| &mut it.value));
                for Found { name, expires_at, idle_s, value } in keys.found.drain(..) {
                    let value =
                        value.open().context("cannot read a value from the files of maxdisk")?;
                    let (payload, idle_s) = (Ok(encode_for_node(value.value())), Some(idle_s));
                    let key = Key { db: db.into(), name, expires_at, idle_s, payload };
                    done += 1;
                    sink.show_added(done, total);
                    // The target may be in this process, and need the memory.
                    self.store.lock_keys(db, now, std::iter::once(&key.name[..])).remove(&key.name);
                    let idle_s = key.idle_s.filter(|_| has_idle_times);
                    if is_wanted(&key.name) {
                        sink.add(Record::Key(Key { idle_s, ..key }))?;
                    }
                }
            }
        }
        Ok(())
    }
}

struct Found {
    name: Vec<u8>,
    expires_at: u64,
    idle_s: u64,
    value: Frozen,
}

/// The keys of a bucket.
#[derive(Default)]
struct Keys {
    found: Vec<Found>,
}

impl Visitor for Keys {
    fn visit(&mut self, visited: Glimpse<'_>) {
        let view = visited.outline();
        self.found.push(Found {
            name: visited.key.to_vec(),
            expires_at: view.expires_at.unwrap_or(0),
            idle_s: view.idle_s,
            value: Frozen::of(view.value),
        });
    }

    fn continues(&mut self, _: usize) -> bool {
        self.found.is_empty()
    }
}
