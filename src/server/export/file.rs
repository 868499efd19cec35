//! Puts records together as an RDB file, and sends it.
//!
//! The reply to SYNC is `$EOF:` with a random mark, the file, and the mark again, which a failed export lacks. The
//! replies to `LARDER EXPORT` are strings with parts of the file, integers with the percentage that is done, and at last
//! an error, or a status with a summary as JSON.

use super::outlet::{Check, Outlet};
use crate::command::{Export, Exported, Framing};
use crate::dump::rdb_writer::{self, Checksum, Dialect, FieldTtls, PART_BYTES};
use crate::state::Server;
use crate::stats::unix_us;
use anyhow::{Result, ensure};
use std::io::Write;
use std::time::Duration;

/// How long a node may be silent, or a slot not served.
pub(crate) const PATIENCE: Duration = Duration::from_secs(15);
/// The pause before a slot that was not served is tried again.
pub(crate) const RETRY_PAUSE: Duration = Duration::from_millis(10);

const CHOOSE_FIELD_TTLS: &str = "fields with a TTL, for which Redis and Valkey have no common format: \
    choose redis, valkey or drop with `larder export --field-ttls` or CONFIG SET export-field-ttls";

/// What there is to export, at the start.
#[derive(Default)]
pub(crate) struct Census {
    pub(crate) keys: u64,
    pub(crate) expiring_hashes: u64,
    /// The number of databases that may have keys.
    pub(crate) databases: u8,
    /// The number of slots of a node that has only a part of its cluster's keys.
    pub(crate) only_slots: Option<usize>,
}

/// The key of a record.
pub(crate) struct Key<'a> {
    pub(crate) name: &'a [u8],
    pub(crate) has_ttl: bool,
    pub(crate) needs_module: bool,
    pub(crate) fields_with_ttl: u64,
}

/// Takes records.
pub(crate) trait Sink {
    /// Takes the next bytes of a record.
    fn portion(&mut self, bytes: &[u8]) -> Result<()>;

    /// Ends a record.
    fn end(&mut self, key: &Key<'_>) -> Result<()>;

    /// Must be called often, even while there are no records.
    fn tick(&mut self) -> Result<()>;
}

/// Where the keys of a file come from.
pub(crate) trait Source: Send {
    fn open(&mut self, dialect: Dialect) -> Result<Census>;

    /// Writes each key of a database once.
    fn write(&mut self, db: u8, file: &mut File) -> Result<()>;
}

/// A file on its way to a client.
pub(crate) struct File {
    outlet: Outlet,
    export: Export,
    /// The bytes that are not framed yet.
    buffer: Vec<u8>,
    checksum: Checksum,
    /// The mark of SYNC, once it is sent.
    mark: Option<String>,
    /// The database, until its first key.
    next_db: Option<u8>,
    expected_keys: u64,
    summary: Exported,
}

impl File {
    pub(super) fn new(outlet: Outlet, export: Export) -> Self {
        File {
            outlet,
            export,
            buffer: Vec::new(),
            checksum: rdb_writer::checksum(),
            mark: None,
            next_db: None,
            expected_keys: 0,
            summary: Exported::default(),
        }
    }

    pub(crate) fn dialect(&self) -> Dialect {
        self.export.dialect
    }

    /// Sends the whole file, or else tells the client why not, if its protocol allows that.
    pub(super) fn send(mut self, server: &Server, source: &mut dyn Source) -> Result<()> {
        let sent = self.write_all(server, source);
        if let Err(error) = &sent
            && self.mark.is_none()
        {
            let text = format!("{error:#}").replace(['\r', '\n'], " ");
            write!(self.outlet.unsent, "-ERR {text}\r\n")?;
            self.outlet.flush(&mut || Ok(())).ok();
        }
        sent
    }

    fn write_all(&mut self, server: &Server, source: &mut dyn Source) -> Result<()> {
        let Export { dialect: dialect @ Dialect { field_ttls, streams }, has_keys, .. } =
            self.export;
        let Census { keys, expiring_hashes, databases, only_slots } = source.open(dialect)?;
        ensure!(
            expiring_hashes == 0 || field_ttls != FieldTtls::Refuse || !has_keys,
            "there are hashes ({expiring_hashes}) that have {CHOOSE_FIELD_TTLS}"
        );
        let libraries = server.scripts.libraries.all();
        self.expected_keys = keys;
        self.summary = Exported {
            libraries: libraries.len() as u64,
            field_ttls: field_ttls.name().to_owned(),
            stream_format: streams.name().to_owned(),
            only_slots,
            ..Exported::default()
        };
        let codes = libraries.iter().map(|library| &library.code[..]);
        self.buffer = rdb_writer::header(field_ttls, unix_us() / 1_000_000, codes);
        for db in (0..databases).filter(|_| has_keys) {
            self.next_db = Some(db);
            source.write(db, self)?;
        }
        self.finish()
    }

    fn finish(&mut self) -> Result<()> {
        self.buffer.push(rdb_writer::END);
        self.frame()?;
        self.buffer.extend_from_slice(&self.checksum.clone().finalize().to_le_bytes());
        self.frame()?;
        match &self.mark {
            Some(mark) => self.outlet.unsent.extend_from_slice(mark.as_bytes()),
            None => write!(self.outlet.unsent, "+{}\r\n", serde_json::to_string(&self.summary)?)?,
        }
        self.outlet.flush(&mut || Ok(()))?;
        let Exported { keys, libraries, fields_with_ttl: fields, .. } = self.summary;
        let client = self.outlet.client.addr.as_str();
        tracing::info!(client, keys, libraries, "exported an RDB file");
        if self.dialect().field_ttls == FieldTtls::Drop && fields > 0 {
            tracing::warn!(client, fields, "the export has dropped the TTLs of hash fields");
        }
        Ok(())
    }

    /// Appends bytes of a record. Calls `check` while it sends.
    pub(crate) fn append(&mut self, bytes: &[u8], check: Check<'_>) -> Result<()> {
        if let Some(db) = self.next_db.take() {
            self.buffer.extend(rdb_writer::database(db));
            self.summary.databases += 1;
        }
        for part in bytes.chunks(PART_BYTES) {
            self.buffer.extend_from_slice(part);
            if self.buffer.len() >= PART_BYTES {
                self.frame()?;
                self.outlet.flush(check)?;
            }
        }
        Ok(())
    }

    /// Moves the buffer to the outlet.
    fn frame(&mut self) -> Result<()> {
        self.checksum.update(&self.buffer);
        let out = &mut self.outlet.unsent;
        if self.export.framing == Framing::Replies {
            write!(out, "${}\r\n", self.buffer.len())?;
            out.append(&mut self.buffer);
            let percent = (self.summary.keys * 100 / self.expected_keys.max(1)).min(99);
            return Ok(write!(out, "\r\n:{percent}\r\n")?);
        }
        if self.mark.is_none() {
            let mark = self.mark.insert((0..40).map(|_| fastrand::digit(16)).collect());
            write!(out, "$EOF:{mark}\r\n")?;
        }
        out.append(&mut self.buffer);
        Ok(())
    }
}

impl Sink for File {
    fn portion(&mut self, bytes: &[u8]) -> Result<()> {
        self.append(bytes, &mut || Ok(()))
    }

    fn end(&mut self, key: &Key<'_>) -> Result<()> {
        ensure!(
            key.fields_with_ttl == 0 || self.dialect().field_ttls != FieldTtls::Refuse,
            "the hash \"{}\" has {CHOOSE_FIELD_TTLS}",
            key.name[..key.name.len().min(200)].escape_ascii()
        );
        self.summary.keys += 1;
        self.summary.keys_of_modules += u64::from(key.needs_module);
        self.summary.keys_with_ttl += u64::from(key.has_ttl);
        self.summary.fields_with_ttl += key.fields_with_ttl;
        Ok(())
    }

    fn tick(&mut self) -> Result<()> {
        if self.outlet.is_due() {
            self.outlet.check_open()?;
            self.frame()?;
            self.outlet.flush(&mut || Ok(()))?;
        }
        Ok(())
    }
}
