//! Puts records together as an RDB file, and sends it.
//!
//! The reply to SYNC is `$EOF:` with a random mark, the file, and the mark again, which a failed export lacks. The
//! replies to `LARDER EXPORT` are strings with parts of the file, integers with the percentage that is done, and at last
//! an error, or a status with a summary as JSON.

use super::feed::{Key, PATIENCE, Sink};
use super::keys::{Census, OwnKeys};
use super::outlet::Outlet;
use super::share::{self, Node, Order, Share, Sources, UNSERVED, order_all};
use crate::command::{Export, Exported, Framing};
use crate::dump::StreamFormat;
use crate::dump::rdb_writer::{self, Checksum, Dialect, FieldTtls, PART_BYTES};
use crate::search::Definition;
use crate::slot::SLOTS;
use crate::state::Server;
use crate::stats::unix_us;
use crate::store::DbSet;
use anyhow::{Result, ensure};
use std::io::Write;
use std::time::{Duration, Instant};

/// The least pause between two attempts to get one moment of all nodes.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

const CHOOSE_FIELD_TTLS: &str = "fields with a TTL, for which Redis and Valkey have no common format: \
    choose redis, valkey or drop with `larder export --field-ttls` or CONFIG SET export-field-ttls";
const CHOOSE_STREAM_FORMAT: &str = "a field of a length that no format suits all servers for: choose new for \
    Redis 8.8 and Valkey 9.1, or old for earlier ones, with `larder export --stream-format` or CONFIG SET \
    export-stream-format";

type Nodes<'a> = Vec<Box<dyn Node + 'a>>;

/// A file on its way to a client.
pub(super) struct File {
    outlet: Outlet,
    export: Export,
    /// The bytes that are not framed yet.
    buffer: Vec<u8>,
    checksum: Checksum,
    /// The mark of SYNC, once it is sent.
    mark: Option<String>,
    /// The databases that it has keys of.
    databases: DbSet,
    census: Census,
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
            databases: 0,
            census: Census::default(),
            summary: Exported::default(),
        }
    }

    /// Sends the whole file, or else tells the client why not, if its protocol allows that.
    pub(super) fn send(mut self, server: &Server, sources: Option<&dyn Sources>) -> Result<()> {
        let sent = self.write_all(server, sources);
        if let Err(error) = &sent
            && self.mark.is_none()
        {
            share::refuse(&mut self.outlet, error)?;
        }
        sent
    }

    fn write_all(&mut self, server: &Server, sources: Option<&dyn Sources>) -> Result<()> {
        let mut nodes = self.open(server, sources)?;
        if !self.export.has_keys {
            return self.finish();
        }
        let hashes = self.census.expiring_hashes;
        ensure!(
            hashes == 0 || self.export.dialect.field_ttls != FieldTtls::Refuse,
            "there are hashes ({hashes}) that have {CHOOSE_FIELD_TTLS}"
        );
        // The nodes take turns, since each keeps the former values of changed keys until it may send them.
        while !nodes.is_empty() {
            for mut node in std::mem::take(&mut nodes) {
                if node.execute(Order::Next, self)? > 0 {
                    nodes.push(node);
                }
            }
        }
        self.finish()
    }

    /// Returns the nodes, which have taken the same moment. Waits for that while slots are handed over or locked.
    fn open<'a>(&mut self, server: &'a Server, sources: Option<&dyn Sources>) -> Result<Nodes<'a>> {
        let (dialect, began) = (self.export.dialect, Instant::now());
        let fences = server.member().and_then(|cluster| cluster.fences.as_ref());
        ensure!(
            sources.is_some() || fences.is_none_or(|it| !it.current().slots().is_empty()),
            "this node has no slots: export at a coordinator"
        );
        loop {
            let attempt = Instant::now();
            let nodes = match sources {
                Some(sources) => Ok(share::connect(sources, Some(dialect))?),
                None => Share::new(server, self.outlet.client.clone(), 0..SLOTS as u16)
                    .map(|share| vec![OwnKeys::open(share, dialect)]),
            };
            match nodes.and_then(|nodes| self.take_moment(server, nodes, sources.is_some())) {
                // Other clients get at least as much time as the locks of the attempt may have taken from them.
                Err(_) if began.elapsed() < PATIENCE => {
                    std::thread::sleep(RETRY_PAUSE + attempt.elapsed())
                }
                done => return done,
            }
            self.outlet.check_open()?;
        }
    }

    /// Has the nodes take their moment, and begins the file with the libraries and search indexes of that moment.
    fn take_moment<'a>(
        &mut self,
        server: &Server,
        mut nodes: Nodes<'a>,
        needs_all_slots: bool,
    ) -> Result<Nodes<'a>> {
        self.census = Census::default();
        let slots = order_all(&mut nodes, Order::Begin, &mut |json| {
            let own: Census = serde_json::from_slice(json)?;
            self.census.keys += own.keys;
            self.census.expiring_hashes += own.expiring_hashes;
            Ok(())
        })?;
        ensure!(slots == SLOTS || !needs_all_slots && slots > 0, UNSERVED);
        order_all(&mut nodes, Order::Lock, &mut |_| Ok(()))?;
        let (unix_s, libraries) = (unix_us() / 1_000_000, server.scripts.libraries.all());
        let indexes = server.metadata.current().indexes.clone();
        order_all(&mut nodes, Order::Release, &mut |_| Ok(()))?;

        let Export { dialect: Dialect { field_ttls, streams }, has_keys, .. } = self.export;
        self.summary = Exported {
            libraries: libraries.len() as u64,
            indexes: indexes.iter().filter(|_| has_keys).map(Definition::command).collect(),
            field_ttls: field_ttls.name().to_owned(),
            stream_format: streams.name().to_owned(),
            only_slots: Some(slots).filter(|&slots| slots < SLOTS),
            ..Exported::default()
        };
        let codes = libraries.iter().map(|library| &library.code[..]);
        self.buffer = rdb_writer::header(field_ttls, unix_s, &self.summary.indexes, codes);
        Ok(nodes)
    }

    fn finish(&mut self) -> Result<()> {
        self.summary.databases = self.databases.count_ones().into();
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
        if let indexes @ 1.. = self.summary.indexes.len()
            && self.export.framing == Framing::Marks
        {
            tracing::warn!(
                client,
                indexes,
                "Redis does not create the search indexes of the export: it logs their FT.CREATE commands when it loads the file"
            );
        }
        if self.export.dialect.field_ttls == FieldTtls::Drop && fields > 0 {
            tracing::warn!(client, fields, "the export has dropped the TTLs of hash fields");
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
            let percent = (self.summary.keys * 100 / self.census.keys.max(1)).min(99);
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
        for part in bytes.chunks(PART_BYTES) {
            self.buffer.extend_from_slice(part);
            if self.buffer.len() >= PART_BYTES {
                self.frame()?;
                self.outlet.flush(&mut || Ok(()))?;
            }
        }
        Ok(())
    }

    fn end(&mut self, key: &Key<'_>) -> Result<()> {
        let Dialect { field_ttls, streams } = self.export.dialect;
        let name = || key.name[..key.name.len().min(200)].escape_ascii();
        ensure!(
            key.fields_with_ttl == 0 || field_ttls != FieldTtls::Refuse,
            "the hash \"{}\" has {CHOOSE_FIELD_TTLS}",
            name()
        );
        ensure!(
            !key.needs_stream_format || streams != StreamFormat::Refuse,
            "the stream \"{}\" has {CHOOSE_STREAM_FORMAT}",
            name()
        );
        self.databases |= 1 << key.db;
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
