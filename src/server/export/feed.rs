//! Both ends of the connection on which a node feeds the export of a coordinator.
//!
//! After `LARDER EXPORT choice FEED`, the node replies `+keys expiring-hashes`, and the number of its databases if that
//! exceeds 16. The coordinator then sends orders: a database (1 byte), a first slot and an end (2 bytes each). The node answers each with frames: a tag, a length (4
//! bytes), and content. Numbers are little-endian.

use super::file::{Census, Key, PATIENCE, Sink};
use super::keys::OwnKeys;
use super::outlet::{Outlet, is_pause};
use crate::dump::StreamFormat;
use crate::dump::rdb_writer::{Dialect, PART_BYTES};
use crate::net::StdStream;
use crate::resp::ErrorCode;
use crate::slot::SLOTS;
use crate::store::{DATABASES, DATABASES_MAX};
use anyhow::{Context, Result, anyhow, bail, ensure};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::ops::Range;

/// Bytes of a record; none as a sign of life.
pub(super) const PORTION: u8 = 0;
/// Ends a record: its fields with a TTL (8 bytes), whether it has one itself (1 byte), and its key.
const KEY: u8 = 1;
/// Ends an order: the first slot that is not complete.
pub(super) const REACHED: u8 = 2;
/// The text of an error.
const FAILED: u8 = 3;

const GARBLED: &str = "it sends something other than an export";

/// Executes the orders of a coordinator, which also reports any failure.
pub(super) fn serve(mut outlet: Outlet, keys: &OwnKeys, dialect: Dialect) {
    if let Err(error) = execute_orders(&mut outlet, keys, dialect) {
        fail(outlet, &error);
    }
}

pub(super) fn fail(mut outlet: Outlet, error: &anyhow::Error) {
    frame(&mut outlet, FAILED, &[format!("{error:#}").as_bytes()]).ok();
    outlet.flush(&mut || Ok(())).ok();
}

fn execute_orders(outlet: &mut Outlet, keys: &OwnKeys, dialect: Dialect) -> Result<()> {
    let census = keys.census();
    let more = if usize::from(census.databases) > DATABASES {
        format!(" {}", census.databases)
    } else {
        String::new()
    };
    write!(outlet.unsent, "+{} {}{more}\r\n", census.keys, census.expiring_hashes)?;
    loop {
        outlet.flush(&mut || Ok(()))?;
        let Ok([db, a, b, c, d]) = outlet.receive(&mut || Ok(())) else { return Ok(()) };
        let slots = u16::from_le_bytes([a, b])..u16::from_le_bytes([c, d]);
        let exists = usize::from(db) < DATABASES_MAX && usize::from(slots.end) <= SLOTS;
        ensure!(exists && !slots.is_empty(), "there is no database {db} with the slots {slots:?}");
        let reached = keys.walk((db, slots), dialect, outlet)?;
        frame(outlet, REACHED, &[&reached.to_le_bytes()])?;
    }
}

pub(super) fn frame(outlet: &mut Outlet, tag: u8, content: &[&[u8]]) -> Result<()> {
    let len = u32::try_from(content.iter().map(|portion| portion.len()).sum::<usize>())?;
    outlet.unsent.push(tag);
    outlet.unsent.extend_from_slice(&len.to_le_bytes());
    content.iter().for_each(|portion| outlet.unsent.extend_from_slice(portion));
    if outlet.unsent.len() < PART_BYTES { Ok(()) } else { outlet.flush(&mut || Ok(())) }
}

impl Sink for Outlet {
    fn portion(&mut self, bytes: &[u8]) -> Result<()> {
        frame(self, PORTION, &[bytes])
    }

    fn end(&mut self, key: &Key<'_>) -> Result<()> {
        let flags = u8::from(key.has_ttl) | u8::from(key.needs_module) << 1;
        frame(self, KEY, &[&key.fields_with_ttl.to_le_bytes(), &[flags], key.name])
    }

    fn tick(&mut self) -> Result<()> {
        if self.is_due() {
            self.portion(&[])?;
            self.flush(&mut || Ok(()))?;
        }
        Ok(())
    }
}

/// What a node sends.
pub(crate) enum Frame<'a> {
    Portion(&'a [u8]),
    Key(Key<'a>),
    Reached(u16),
}

/// The coordinator's end.
pub(crate) struct Feed(BufReader<StdStream>);

impl Feed {
    /// Begins on a connection that is logged in. Without a dialect, it is for a backup.
    pub(crate) fn open(socket: StdStream, dialect: Option<Dialect>) -> Result<(Self, Census)> {
        let mut socket = socket.blocking(PATIENCE)?;
        let choice = dialect.map_or("BACKUP", |dialect| dialect.field_ttls.name());
        let mut request = format!("LARDER EXPORT {choice} FEED");
        if let Some(dialect) = dialect.filter(|it| it.streams != StreamFormat::Refuse) {
            request += &format!(" STREAMS {}", dialect.streams.name());
        }
        socket.write_all((request + "\r\n").as_bytes())?;
        let (mut input, mut line) = (BufReader::with_capacity(PART_BYTES, socket), String::new());
        input.by_ref().take(1024).read_line(&mut line).map_err(explain)?;
        if ErrorCode::of_reply(&line).is_some_and(ErrorCode::is_unsupported) {
            bail!("it runs an earlier release, or rename-command has removed SYNC there");
        }
        let numbers = line.trim_end().strip_prefix('+').and_then(|rest| rest.split_once(' '));
        let (keys, hashes) = numbers.with_context(|| format!("it answers: {}", line.trim_end()))?;
        let (hashes, databases) = match hashes.split_once(' ') {
            Some((hashes, count)) => (hashes, count.parse().ok().context(GARBLED)?),
            None => (hashes, DATABASES as u8),
        };
        let (keys, expiring_hashes) =
            keys.parse().ok().zip(hashes.parse().ok()).context(GARBLED)?;
        Ok((Feed(input), Census { keys, expiring_hashes, databases, only_slots: None }))
    }

    pub(crate) fn order(&mut self, db: u8, slots: Range<u16>) -> Result<()> {
        let ([a, b], [c, d]) = (slots.start.to_le_bytes(), slots.end.to_le_bytes());
        self.0.get_mut().write_all(&[db, a, b, c, d]).map_err(explain)
    }

    /// Reads the next frame into a buffer.
    pub(crate) fn read<'a>(&mut self, content: &'a mut Vec<u8>) -> Result<Frame<'a>> {
        let mut head = [0; 5];
        self.0.read_exact(&mut head).map_err(explain)?;
        let [tag, len @ ..] = head;
        let len = u64::from(u32::from_le_bytes(len));
        content.clear();
        self.0.by_ref().take(len).read_to_end(content).map_err(explain)?;
        ensure!(content.len() as u64 == len, "it has closed the connection");
        Ok(match (tag, &content[..]) {
            (PORTION, bytes) => Frame::Portion(bytes),
            (KEY, bytes) => {
                let (&[fields @ .., flags], name) =
                    bytes.split_first_chunk::<9>().context(GARBLED)?;
                let fields_with_ttl = u64::from_le_bytes(fields);
                Frame::Key(Key {
                    name,
                    has_ttl: flags & 1 != 0,
                    needs_module: flags & 2 != 0,
                    fields_with_ttl,
                })
            }
            (REACHED, &[a, b]) => Frame::Reached(u16::from_le_bytes([a, b])),
            (FAILED, text) => bail!("{}", String::from_utf8_lossy(text)),
            _ => bail!(GARBLED),
        })
    }

    /// Returns whether the node is known to have closed the connection. Does not wait.
    pub(crate) fn is_closed(&self) -> bool {
        match self.0.get_ref().peek(&mut [0]) {
            Ok(len) => len == 0,
            Err(error) => !is_pause(&error),
        }
    }
}

fn explain(error: io::Error) -> anyhow::Error {
    match error.kind() {
        io::ErrorKind::WouldBlock => anyhow!("it has been silent for {PATIENCE:?}"),
        io::ErrorKind::UnexpectedEof => anyhow!("it has closed the connection"),
        _ => error.into(),
    }
}
