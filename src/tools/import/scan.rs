//! Copies a server by SCAN and DUMP, which hosted services allow.

use super::loader::Loader;
use super::skipped::name_key;
use super::target::{dumped, own_dump};
use super::wire::{Wire, databases, items, no_password, open_source, text};
use crate::client::Options;
use crate::client::outcome::remark;
use crate::client::reply::Reply;
use crate::command::NO_STREAM_FORMAT;
use crate::dump::decode_libraries;
use crate::dump::rdb::{Key, Record};
use crate::resp::ErrorCode;
use crate::store::DATABASES;
use anyhow::{Result, anyhow, bail};

/// The source may have to buffer the payloads of so many keys.
const COUNT: usize = 200;

pub(super) fn copy(source: &Options, loader: &mut Loader) -> Result<()> {
    let mut wire = open_source(source)?;
    let reply = wire.ask("INFO")?;
    let info = text(&reply);
    if ErrorCode::of(&info) == ErrorCode::NoAuth {
        return Err(no_password(&source.addr));
    }
    loader.look_at_source(&info)?;
    copy_libraries(&mut wire, loader)?;
    loader.copy_indexes(&mut wire)?;
    let total = databases(&info).map(|(_, keys)| keys).reduce(u64::saturating_add);
    let has_deadlines = !wire.ask("PEXPIRETIME key")?.is_error();
    let mut scan = Scan { wire, loader, has_deadlines, done: 0, total };
    if total.is_some() {
        return databases(&info).try_for_each(|(db, _)| match scan.select(db)? {
            Some(error) => bail!("{} refuses SELECT {db}: {error}", source.addr),
            None => scan.copy_database(db),
        });
    }
    // Without INFO, the databases are found by trying. A proxy may accept any number.
    for db in 0..(DATABASES * DATABASES) as u64 {
        if let Some(error) = scan.select(db)? {
            if !error.contains("out of range") {
                remark(&format!("Databases from {db} on are not copied: {error}"));
            }
            break;
        }
        scan.copy_database(db)?;
    }
    Ok(())
}

fn copy_libraries(wire: &mut Wire, loader: &mut Loader) -> Result<()> {
    match wire.ask("FUNCTION DUMP")? {
        Reply::Bulk(payload) => decode_libraries(&payload)
            .map_err(|_| anyhow!("{} is newer than Redis 8.10 and Valkey 9.2", wire.addr))?
            .into_iter()
            .try_for_each(|code| loader.add(Record::Library(code))),
        refusal => {
            remark(&format!("Functions are not copied: {}", text(&refusal)));
            Ok(())
        }
    }
}

struct Scan<'a> {
    wire: Wire,
    loader: &'a mut Loader,
    /// Servers before 7.0 only have PTTL.
    has_deadlines: bool,
    done: u64,
    total: Option<u64>,
}

impl Scan<'_> {
    /// Goes on to a later database. Returns the error if that is refused.
    fn select(&mut self, db: u64) -> Result<Option<String>> {
        let reply = (db > 0).then(|| self.wire.ask(&format!("SELECT {db}"))).transpose()?;
        Ok(reply.filter(Reply::is_error).as_ref().map(text))
    }

    fn copy_database(&mut self, db: u64) -> Result<()> {
        let mut cursor = "0".to_owned();
        loop {
            let reply = self.wire.ask(&format!("SCAN {cursor} COUNT {COUNT}"))?;
            let [next, Reply::Array(names)] = items(&reply) else {
                bail!("{} refuses SCAN: {}", self.wire.addr, text(&reply));
            };
            let names = names.iter().filter_map(Reply::text).collect();
            // A Larder refuses DUMP for some streams, since it cannot know who will read them.
            let refused = self.copy_keys(db, names, false)?;
            self.copy_keys(db, refused, true)?;
            cursor = text(next);
            if cursor == "0" {
                return Ok(());
            }
        }
    }

    /// Copies some keys, by DUMP or by Larder's own command. Returns those that need the latter.
    fn copy_keys<'k>(
        &mut self,
        db: u64,
        names: Vec<&'k [u8]>,
        is_larder: bool,
    ) -> Result<Vec<&'k [u8]>> {
        for &name in &names {
            let (own, usual) = (own_dump(name), [b"DUMP", name]);
            self.wire.queue(if is_larder { &own } else { &usual });
            self.wire.queue(&[if self.has_deadlines { b"PEXPIRETIME" } else { b"PTTL" }, name]);
        }
        let mut refused = Vec::new();
        for name in names {
            let (payload, time) = (self.wire.receive()?, self.wire.receive()?);
            if !is_larder && payload.is_error() && text(&payload) == NO_STREAM_FORMAT.text() {
                refused.push(name);
            } else {
                self.add(db, name, payload, time)?;
            }
        }
        Ok(refused)
    }

    fn add(&mut self, db: u64, name: &[u8], payload: Reply, mut time: Reply) -> Result<()> {
        if let Some(error) = [&payload, &time].into_iter().find(|reply| reply.is_error()) {
            bail!("cannot read {} at {}: {}", name_key(db, name), self.wire.addr, text(error));
        }
        if let (&Reply::Integer(ttl @ 0..), false) = (&time, self.has_deadlines) {
            time = Reply::Integer(ttl.saturating_add_unsigned(self.loader.target.now()));
        }
        self.done += 1;
        self.loader.report(self.done, self.total);
        // The key may be gone by now.
        let Some((payload, expires_at)) = dumped(payload, &time) else { return Ok(()) };
        let (name, payload) = (name.to_vec(), Ok(payload.into()));
        self.loader.add(Record::Key(Key { db, name, expires_at, idle_s: None, payload }))
    }
}
