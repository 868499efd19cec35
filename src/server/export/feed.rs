//! The connection on which a node feeds the export or the backup of a coordinator.
//!
//! After `LARDER EXPORT BACKUP FEED` or `LARDER EXPORT choice FEED MOMENT`, the node replies with [`GREETING`]. The
//! coordinator then sends orders: their number (1 byte), a first slot and an end (2 bytes each). The node answers each
//! with frames: a tag, a length (4 bytes), and content. Numbers are little-endian.

use super::outlet::Outlet;
use crate::dump::StreamFormat;
use crate::dump::rdb_writer::{Dialect, PART_BYTES};
use crate::net::StdStream;
use crate::resp::ErrorCode;
use crate::store::DATABASES_MAX;
use anyhow::{Context, Result, anyhow, bail, ensure};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::ops::Range;
use std::time::Duration;

/// How long a node may be silent, or a slot not served.
pub(crate) const PATIENCE: Duration = Duration::from_secs(15);

/// Release 0.4.0 expects the two numbers.
pub(super) const GREETING: &str = "+0 0\r\n";

/// A block, or bytes of a record; none as a sign of life.
const PORTION: u8 = 0;
/// Ends a record: its fields with a TTL (8 bytes), the flags of its [`Key`] and its database (1 byte each), and its name.
const KEY: u8 = 1;
/// Ends an order: the number of its answer.
pub(super) const REACHED: u8 = 2;
/// The text of an error.
const FAILED: u8 = 3;

const GARBLED: &str = "it sends something other than an export";

/// The key of a record in an RDB file.
pub(super) struct Key<'a> {
    pub(super) db: u8,
    pub(super) name: &'a [u8],
    pub(super) has_ttl: bool,
    pub(super) needs_module: bool,
    /// It is a stream that no [`StreamFormat`] suits all servers for.
    pub(super) needs_stream_format: bool,
    pub(super) fields_with_ttl: u64,
}

/// Takes the answers of a node.
pub(super) trait Sink {
    /// Takes a block, or the next bytes of a record.
    fn portion(&mut self, bytes: &[u8]) -> Result<()>;

    /// Ends a record.
    fn end(&mut self, key: &Key<'_>) -> Result<()>;

    /// Must be called often, even while there are no records.
    fn tick(&mut self) -> Result<()>;
}

pub(super) fn fail(mut outlet: Outlet, error: &anyhow::Error) {
    frame(&mut outlet, FAILED, &[format!("{error:#}").as_bytes()]).ok();
    outlet.flush(&mut || Ok(())).ok();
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
        let flags = u8::from(key.has_ttl)
            | u8::from(key.needs_module) << 1
            | u8::from(key.needs_stream_format) << 2;
        frame(self, KEY, &[&key.fields_with_ttl.to_le_bytes(), &[flags, key.db], key.name])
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
pub(super) enum Frame<'a> {
    Portion(&'a [u8]),
    Key(Key<'a>),
    Reached(u16),
}

/// The coordinator's end.
pub(crate) struct Feed(BufReader<StdStream>);

impl Feed {
    /// Begins on a connection that is logged in. Without a dialect, it is for a backup.
    pub(crate) fn open(socket: StdStream, dialect: Option<Dialect>) -> Result<Self> {
        let mut socket = socket.blocking(PATIENCE)?;
        let mut request = match dialect {
            Some(dialect) => format!("LARDER EXPORT {} FEED MOMENT", dialect.field_ttls.name()),
            None => "LARDER EXPORT BACKUP FEED".to_owned(),
        };
        if let Some(dialect) = dialect.filter(|it| it.streams != StreamFormat::Refuse) {
            request += &format!(" STREAMS {}", dialect.streams.name());
        }
        socket.write_all((request + "\r\n").as_bytes())?;
        let (mut input, mut line) = (BufReader::with_capacity(PART_BYTES, socket), String::new());
        input.by_ref().take(1024).read_line(&mut line).map_err(explain)?;
        if ErrorCode::of_reply(&line).is_some_and(ErrorCode::is_unsupported) {
            bail!("it runs an earlier release, or rename-command has removed SYNC there");
        }
        ensure!(line == GREETING, "it answers: {}", line.trim_end());
        Ok(Feed(input))
    }

    pub(super) fn order(&mut self, order: u8, slots: Range<u16>) -> Result<()> {
        let ([a, b], [c, d]) = (slots.start.to_le_bytes(), slots.end.to_le_bytes());
        self.0.get_mut().write_all(&[order, a, b, c, d]).map_err(explain)
    }

    /// Reads the next frame into a buffer.
    pub(super) fn read<'a>(&mut self, content: &'a mut Vec<u8>) -> Result<Frame<'a>> {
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
                let (&[fields @ .., flags, db], name) =
                    bytes.split_first_chunk::<10>().context(GARBLED)?;
                ensure!(usize::from(db) < DATABASES_MAX, GARBLED);
                let fields_with_ttl = u64::from_le_bytes(fields);
                Frame::Key(Key {
                    db,
                    name,
                    has_ttl: flags & 1 != 0,
                    needs_module: flags & 2 != 0,
                    needs_stream_format: flags & 4 != 0,
                    fields_with_ttl,
                })
            }
            (REACHED, &[a, b]) => Frame::Reached(u16::from_le_bytes([a, b])),
            (FAILED, text) => bail!("{}", String::from_utf8_lossy(text)),
            _ => bail!(GARBLED),
        })
    }
}

fn explain(error: io::Error) -> anyhow::Error {
    match error.kind() {
        io::ErrorKind::WouldBlock => anyhow!("it has been silent for {PATIENCE:?}"),
        io::ErrorKind::UnexpectedEof => anyhow!("it has closed the connection"),
        _ => error.into(),
    }
}
