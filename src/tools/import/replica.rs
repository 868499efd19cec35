//! The connection on which the importer is a replica (PSYNC). A thread spools the snapshot and the commands after it,
//! acknowledges them, and resumes at its offset if the connection breaks.

use super::spool::Spool;
use super::wire::{connect, no_password, patience};
use crate::client::Options;
use crate::client::outcome::remark;
use crate::client::socket::{START_HINT, reason};
use crate::net::StdStream;
use crate::resp::encode;
use anyhow::{Context, Result, anyhow, bail};
use bytes::BytesMut;
use std::io::{self, BufRead, BufReader, ErrorKind, Read};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

/// How often the offset is acknowledged. After a snapshot, the source sends nothing until then.
const ACK_EVERY: Duration = Duration::from_millis(50);
const RETRY_EVERY: Duration = Duration::from_millis(250);
const LINE_MAX: u64 = 4096;

/// What the thread has received.
#[derive(Default)]
pub(super) struct Feed {
    pub(super) spool: Spool,
    /// The size of the snapshot, as soon as it is known.
    pub(super) snapshot_bytes: OnceLock<u64>,
    /// What follows the snapshot, if its size was not announced.
    pub(super) mark: Vec<u8>,
    /// Offsets in the source's stream of commands.
    pub(super) received: AtomicU64,
    pub(super) applied: AtomicU64,
    pub(super) is_broken: AtomicBool,
}

/// Asks for a snapshot, and returns when it begins to arrive.
pub(super) fn start(source: &Options, follows: bool) -> Result<Arc<Feed>> {
    let (mut link, addr) = (Link::open(source)?, &source.addr);
    if !follows {
        link.ask("REPLCONF rdb-only 1")?;
    }
    const SCAN: &str = "--scan copies the keys by SCAN and DUMP instead, without following";
    let reply =
        link.ask("PSYNC ? -1").map_err(|error| anyhow!("PSYNC fails: {error:#}; {SCAN}"))?;
    let (id, offset) = match reply.split(' ').collect::<Vec<_>>()[..] {
        ["+FULLRESYNC", id, offset] => (id.to_owned(), offset.parse::<u64>().context("PSYNC")?),
        ["-NOAUTH", ..] => return Err(no_password(addr)),
        _ => bail!("{addr} refuses PSYNC ({}); {SCAN}", reply.trim_start_matches('-')),
    };
    let mut feed = Feed { received: offset.into(), applied: offset.into(), ..Feed::default() };
    let head = link.line()?;
    match (head.strip_prefix("$EOF:"), head.strip_prefix('$').map(str::parse::<u64>)) {
        (Some(mark), _) if !mark.is_empty() => feed.mark = mark.into(),
        (_, Some(Ok(bytes))) => feed.snapshot_bytes = bytes.into(),
        _ => bail!("{addr} sends no snapshot ({head}): see its log; {SCAN}"),
    }
    let feed = Arc::new(feed);
    let mut replica = Replica { link, id, feed: feed.clone() };
    std::thread::Builder::new().spawn(move || {
        let end =
            replica.take_snapshot().and_then(|()| if follows { replica.follow() } else { Ok(()) });
        let why =
            end.map_or_else(|error| format!("{error:#}"), |()| "it ends too early".to_owned());
        replica.feed.spool.close(why);
    })?;
    Ok(feed)
}

struct Link {
    socket: BufReader<StdStream>,
    source: Options,
}

impl Link {
    fn open(source: &Options) -> Result<Self> {
        let socket = BufReader::with_capacity(256 << 10, connect(source)?);
        let mut link = Link { socket, source: source.clone() };
        // Each may be refused. Without a version, Valkey sends no hash whose fields have TTLs.
        link.ask("REPLCONF capa eof capa psync2")?;
        link.ask("REPLCONF version 9.0.0")?;
        // Sentinel watches the replicas in its master's INFO, except those with an invalid port.
        link.ask("REPLCONF listening-port -1")?;
        Ok(link)
    }

    fn send(&mut self, line: &str) -> io::Result<()> {
        let (mut request, words) = (BytesMut::new(), line.split(' ').collect::<Vec<_>>());
        encode(&mut request, words.into_iter().map(str::as_bytes));
        self.socket.get_mut().send(&request)
    }

    fn ask(&mut self, line: &str) -> Result<String> {
        self.send(line).map_err(|error| self.failure(&error))?;
        self.line()
    }

    /// Reads a line. While the source prepares a snapshot, it sends empty ones.
    fn line(&mut self) -> Result<String> {
        loop {
            let mut line = Vec::new();
            match (&mut self.socket).take(LINE_MAX).read_until(b'\n', &mut line) {
                Ok(0) => return Err(self.failure(&ErrorKind::ConnectionReset.into())),
                Ok(_) if line.trim_ascii().is_empty() => {}
                Ok(_) => return Ok(String::from_utf8_lossy(line.trim_ascii()).into_owned()),
                Err(error) => return Err(self.failure(&error)),
            }
        }
    }

    /// Waits until the buffer has bytes.
    fn fill(&mut self) -> io::Result<()> {
        loop {
            match self.socket.fill_buf() {
                Ok([]) => return Err(ErrorKind::ConnectionReset.into()),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                filled => return filled.map(drop),
            }
        }
    }

    fn failure(&self, error: &io::Error) -> anyhow::Error {
        anyhow!("{}: {}", self.source.addr, reason(error, patience(&self.source)))
    }
}

struct Replica {
    link: Link,
    /// The id of the source's history.
    id: String,
    feed: Arc<Feed>,
}

impl Replica {
    /// Moves up to `most` buffered bytes to the spool. Returns their number.
    fn spool(&mut self, most: u64) -> Result<u64> {
        let buffer = self.link.socket.buffer();
        let count = most.min(buffer.len() as u64) as usize;
        self.feed.spool.write(&buffer[..count]).map_err(|error| {
            let directory = std::env::temp_dir();
            anyhow!(
                "cannot write to {}: {error}; set TMPDIR to a directory with room",
                directory.display()
            )
        })?;
        self.link.socket.consume(count);
        Ok(count as u64)
    }

    fn take_snapshot(&mut self) -> Result<()> {
        let feed = self.feed.clone();
        let size = feed.snapshot_bytes.get().copied().unwrap_or(u64::MAX);
        let (mut taken, mut tail, mark) = (0, Vec::new(), &feed.mark);
        while taken < size && (mark.is_empty() || tail != *mark) {
            self.link.fill().map_err(|error| {
                anyhow!(
                    "{}; see its log, and its client-output-buffer-limit",
                    self.link.failure(&error)
                )
            })?;
            let buffer = self.link.socket.buffer();
            tail.extend_from_slice(&buffer[buffer.len().saturating_sub(mark.len())..]);
            tail.drain(..tail.len().saturating_sub(mark.len()));
            taken += self.spool(size - taken)?;
        }
        feed.snapshot_bytes.get_or_init(|| taken - mark.len() as u64);
        Ok(())
    }

    fn follow(&mut self) -> Result<()> {
        loop {
            let broken = self.take_commands()?;
            self.feed.is_broken.store(true, Relaxed);
            remark(&format!("{}; reconnecting", self.link.failure(&broken)));
            self.resume()?;
            self.feed.is_broken.store(false, Relaxed);
            remark(&format!("Resumed at offset {}.", self.feed.received.load(Relaxed)));
        }
    }

    /// Returns why the connection has ended.
    fn take_commands(&mut self) -> Result<io::Error> {
        self.link.socket.get_ref().options().set_read_timeout(Some(ACK_EVERY))?;
        let (mut heard, mut acknowledged) = (Instant::now(), Instant::now());
        loop {
            let is_patient = heard.elapsed() < patience(&self.link.source);
            match self.link.fill() {
                Ok(()) => {
                    let count = self.spool(u64::MAX)?;
                    self.feed.received.fetch_add(count, Relaxed);
                    heard = Instant::now();
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock && is_patient => {}
                Err(error) => return Ok(error),
            }
            if acknowledged.elapsed() >= ACK_EVERY {
                acknowledged = Instant::now();
                // Only what the target has counts, so WAIT at the source waits for that.
                let applied = self.feed.applied.load(Relaxed);
                if let Err(error) = self.link.send(&format!("REPLCONF ACK {applied}")) {
                    return Ok(error);
                }
            }
        }
    }

    fn resume(&mut self) -> Result<()> {
        let (source, began) = (self.link.source.clone(), Instant::now());
        let request =
            format!("PSYNC {} {}", self.id, self.feed.received.load(Relaxed).saturating_add(1));
        loop {
            let why = match Link::open(&source).and_then(|mut link| Ok((link.ask(&request)?, link)))
            {
                Ok((reply, link)) if reply.starts_with("+CONTINUE") => {
                    // The id changes when a replica is promoted.
                    if let Some((_, id)) = reply.split_once(' ') {
                        self.id = id.to_owned();
                    }
                    self.link = link;
                    return Ok(());
                }
                Ok((reply, _)) if reply.starts_with("+FULLRESYNC") => bail!(
                    "{} no longer has the writes that were missed: it has restarted or become a replica, or its \
                     repl-backlog-size is too small",
                    source.addr
                ),
                Ok((reply, _)) => reply,
                Err(error) => format!("{error:#}"),
            };
            if began.elapsed() > patience(&source) {
                bail!("cannot resume: {}", why.trim_end_matches(START_HINT));
            }
            std::thread::sleep(RETRY_EVERY);
        }
    }
}
