//! A backup as the source. Its records become commands, so only one value is in memory at a time.

use super::across;
use super::loader::Loader;
use super::scratch::Scratch;
use crate::command::lookup;
use crate::dump::rdb::{self, Record as Imported};
use crate::dump::{Assembly, Limits, encode_for_node};
use crate::journal::{Damaged, Edit, Key, Metadata, Record, Records};
use crate::persistence::Summary;
use crate::persistence::backup::{BackupReader, Header, Item};
use crate::resp::{ArgsBuf, parse_int};
use crate::store::ValueRef;
use anyhow::{Context, Result, bail, ensure};
use std::io::BufRead;
use std::time::Duration;

/// No key that a backup changes had expired this long before it began, even by the clock of another node.
const MARGIN_MS: u64 = 60_000;

/// How a backup ends.
pub(super) enum End {
    Whole(Summary),
    /// The rest cannot be read, for this reason. What came before is loaded.
    Damaged(anyhow::Error),
}

/// Loads the keys and libraries. `total` is the size of the file, if that is known.
pub(super) fn load(
    (mut reader, header): (BackupReader<impl BufRead>, &Header),
    total: Option<u64>,
    loader: &mut Loader,
) -> Result<End> {
    // A later record may remove a TTL that has passed by now.
    loader.target.time = header.unix_ms.min(loader.target.now()).saturating_sub(MARGIN_MS).max(1);
    let mut restorer = Restorer { loader, arriving: None, scratch: Scratch::default() };
    loop {
        let item = match reader.next() {
            Ok(item) => item,
            Err(error) => return Ok(End::Damaged(error)),
        };
        match item {
            Item::Records(block) => {
                Records(block).try_for_each(|record| restorer.apply(record?))?
            }
            Item::Library(notice) => {
                restorer.loader.add(Imported::Library(notice.code.context(Damaged)?.to_vec()))?;
            }
            Item::End(_) if restorer.arriving.is_some() => bail!(Damaged),
            Item::End(summary) => return Ok(End::Whole(summary)),
        }
        restorer.loader.report(reader.offset, total);
    }
}

struct Restorer<'a> {
    loader: &'a mut Loader,
    /// The value whose portions are being read, with its database and name.
    arriving: Option<(u8, Vec<u8>, Metadata, Assembly)>,
    scratch: Scratch,
}

impl Restorer<'_> {
    fn apply(&mut self, record: Record<'_>) -> Result<()> {
        match (record, self.arriving.take()) {
            (Record::Portion { bytes, is_last }, Some((db, name, metadata, mut assembly))) => {
                assembly.add(bytes).map_err(|_| Damaged)?;
                if is_last {
                    let value = assembly.finish().map_err(|_| Damaged)?;
                    return self.store(Key { db, name: &name }, metadata, value.value());
                }
                self.arriving = Some((db, name, metadata, assembly));
            }
            (Record::Portion { .. } | Record::Carry(..), _) | (_, Some(_)) => bail!(Damaged),
            (Record::String(key, metadata, text), _) => {
                self.store(key, metadata, ValueRef::Str(text.into()))?
            }
            (Record::Value(key, metadata, _), _) => {
                self.arriving = Some((
                    key.db,
                    key.name.to_vec(),
                    metadata,
                    Assembly::new(Limits::default(), 0),
                ));
            }
            (Record::Removal(key), _) => self.execute(key, "unlink", &[b"UNLINK", key.name])?,
            (Record::Edit(key, edit), _) => self.edit(key, &edit)?,
            // A flush or swap in a backup is of databases of which it has no keys from that node.
            (Record::Time(_) | Record::Flush(_) | Record::Swap(..) | Record::Use { .. }, _) => {}
        }
        Ok(())
    }

    fn store(&mut self, key: Key<'_>, metadata: Metadata, value: ValueRef<'_>) -> Result<()> {
        let expires_at = metadata.deadline.unwrap_or(0);
        if (1..=self.loader.target.time).contains(&expires_at) {
            return self.execute(key, "unlink", &[b"UNLINK", key.name]);
        }
        self.loader.add(Imported::Key(rdb::Key {
            db: key.db.into(),
            name: key.name.to_vec(),
            expires_at,
            idle_s: Some(metadata.idle_s),
            payload: Ok(encode_for_node(value)),
        }))?;
        // A dump does not say that a string is a counter, but an empty APPEND makes it one. Integers need no such help.
        let is_unmarked = value.string().is_ok_and(|string| parse_int(&string).is_none());
        if metadata.is_counter && is_unmarked && expires_at == 0 {
            self.execute(key, "append", &[b"APPEND", key.name, b""])?;
        }
        Ok(())
    }

    fn execute(&mut self, key: Key<'_>, name: &'static str, words: &[&[u8]]) -> Result<()> {
        self.loader.target.apply(Some(name), (key.db.into(), key.name), words)
    }

    /// Repeats a change in place at its time, by which the key must not expire.
    fn edit(&mut self, key: Key<'_>, edit: &Edit<'_>) -> Result<()> {
        self.execute(key, "persist", &[b"PERSIST", key.name])?;
        if !edit.words.is_empty() {
            let (request, target) = (ArgsBuf::build(&edit.words), &mut self.loader.target);
            let found = lookup(request.args()).ok().context(Damaged)?;
            // A node executes nothing at a time that it has not reached.
            while let ahead_ms @ 1.. = edit.now.saturating_sub(target.now()) {
                ensure!(
                    ahead_ms <= MARGIN_MS,
                    "the clock of the target is {} s behind the backup: correct it",
                    ahead_ms / 1000
                );
                target.ping()?;
                std::thread::sleep(Duration::from_millis(ahead_ms.min(100)));
            }
            let time = std::mem::replace(&mut target.time, edit.now.max(1));
            if edit.words.iter().all(|word| word.len() <= target.bulk_max) {
                target.apply(Some(found.full_name), (key.db.into(), key.name), &edit.words)?;
            } else {
                across::apply(target, &mut self.scratch, key.db.into(), found, request.args())?;
            }
            target.time = time;
        }
        let Some(deadline) = edit.deadline else { return Ok(()) };
        self.execute(key, "pexpireat", &[b"PEXPIREAT", key.name, deadline.to_string().as_bytes()])
    }
}
