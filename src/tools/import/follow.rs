//! A running server as the source: loads its snapshot, then applies its writes until a signal ends the import.

use super::loader::{Loader, counted};
use super::position::{self, Position, Role};
use super::refetch::Refetch;
use super::replay::Replay;
use super::replica::{self, Feed};
use super::spool::Spool;
use super::target::OWN_TIME;
use super::wire::{Wire, items, open_source, patience, text};
use crate::client::Options;
use crate::client::human::bytes;
use crate::dump::rdb::{Origin, Reader, Record};
use crate::extensions::bloom::Shape;
use crate::resp::{Decoder, Limits};
use anyhow::{Context, Result, anyhow, bail};
use bytes::{Buf, BytesMut};
use std::collections::{BTreeMap, VecDeque};
use std::io::{BufRead, BufReader, Read};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::signal::unix::{SignalKind, signal};

/// The time of an import stays this far behind the source's: an earlier one is always safe, as the source sends a DEL
/// for each key that expires. A snapshot is stamped by a child process, while the server goes on.
const MARGIN_MS: u64 = 1000;
const SNAPSHOT_MARGIN_MS: u64 = 60_000;
/// After the signal, the source must not be written to for this long.
const QUIET: Duration = Duration::from_millis(500);
const IDLE: Duration = Duration::from_millis(50);
/// Signals within this time count once: a wrapper may signal both its child and its process group.
const REPEAT: Duration = Duration::from_secs(1);

/// Loads a snapshot of the source.
pub(super) fn copy(source: &Options, loader: &mut Loader) -> Result<()> {
    let feed = start(source, loader, false)?;
    load(&feed, loader, false).map(drop)
}

/// Does the same, and follows the source.
pub(super) fn follow(source: &Options, loader: &mut Loader) -> Result<()> {
    let feed = start(source, loader, true)?;
    let positions = position::watch(source)?;
    loader.target.skipped.keys = Some(BTreeMap::new());
    let Loaded { mut input, db, origin } = load(&feed, loader, true)?;
    let signalled = catch_signals()?;
    loader.progress.print(&loader.summary());
    loader.progress.print(&format!(
        "Following {}. To finish, stop the writes there, and press Ctrl-C.",
        source.addr
    ));
    loader.target.rejected = Some(Vec::new());
    let refetch = Refetch::new(source, feed.applied.load(Relaxed));
    let mut follower = Follower::new(&feed, loader, Replay::new(db, origin, refetch));
    loop {
        let idle = if follower.may_fetch() { Duration::ZERO } else { IDLE };
        if !input.buffer().is_empty() || feed.spool.wait(idle) {
            follower.apply(&mut input)?;
        }
        follower.fetch()?;
        for position in positions.try_iter() {
            check_role(source, position.role)?;
            follower.note(position);
        }
        follower.advance(signalled.get().copied());
        follower.report()?;
        if let Some(&signalled) = signalled.get()
            && follower.is_done(source, signalled)?
        {
            return Ok(());
        }
    }
}

fn start(source: &Options, loader: &mut Loader, follows: bool) -> Result<Arc<Feed>> {
    let mut wire = open_source(source)?;
    let info = text(&wire.ask("INFO")?);
    if follows {
        check_role(source, Role::of(&info))?;
        check_filter_defaults(&mut wire)?;
    }
    loader.look_at_source(&info)?;
    loader.progress.print(&format!("Waiting for a snapshot of {}.", source.addr));
    let feed = replica::start(source, follows)?;
    // Only now: an index that the source creates later is among the commands after the snapshot.
    loader.copy_indexes(&mut open_source(source)?)?;
    Ok(feed)
}

/// A source passes BF.ADD on without its defaults, so with other ones the command would create another filter here.
fn check_filter_defaults(wire: &mut Wire) -> Result<()> {
    let Shape { error_rate, capacity, expansion, .. } = Shape::default();
    let defaults = [
        ("bf-error-rate", error_rate),
        ("bf-initial-size", capacity as f64),
        ("bf-expansion-factor", expansion.into()),
    ];
    for (name, default) in defaults {
        let value = items(&wire.ask(&format!("CONFIG GET {name}"))?).get(1).map(text);
        if value.and_then(|it| it.parse::<f64>().ok()).is_some_and(|it| it != default) {
            bail!(
                "{} has another {name} than {default}, so its new Bloom filters would differ here: set it to \
                 {default}, or import without --follow",
                wire.addr
            );
        }
    }
    Ok(())
}

fn check_role(source: &Options, role: Role) -> Result<()> {
    if role == Role::Writable {
        bail!(
            "{} is a replica that takes writes, which it does not pass on: follow its master, or set \
             replica-read-only there",
            source.addr
        );
    }
    Ok(())
}

/// What follows a snapshot.
struct Loaded<'a> {
    /// The commands, and their database until they select one.
    input: BufReader<&'a Spool>,
    db: u64,
    origin: Origin,
}

/// Loads the snapshot.
fn load<'a>(feed: &'a Feed, loader: &mut Loader, follows: bool) -> Result<Loaded<'a>> {
    const CONTEXT: &str = "cannot read the snapshot";
    let mut input = BufReader::with_capacity(256 << 10, &feed.spool);
    let mut reader = Reader::new(&mut input).context(CONTEXT)?;
    let (mut db, mut origin) = (0, Origin::Unknown);
    while let Some(record) = reader.next().context(CONTEXT)? {
        match record {
            Record::Time(time) if follows => {
                loader.target.time = time.saturating_sub(SNAPSHOT_MARGIN_MS).max(1);
            }
            Record::Selected(selected) => db = selected,
            Record::Origin(writer) => origin = writer,
            _ => {}
        }
        loader.report(reader.position(), feed.snapshot_bytes.get().copied());
        loader.add(record)?;
    }
    let (size, mut mark) = (reader.position(), vec![0; feed.mark.len()]);
    input.read_exact(&mut mark).context(CONTEXT)?;
    if mark != feed.mark || feed.snapshot_bytes.get().is_some_and(|&bytes| bytes != size) {
        bail!("{CONTEXT}: it goes on after its end");
    }
    if follows && loader.target.time == OWN_TIME {
        bail!("the source cannot be followed: its snapshot does not say when it was made");
    }
    loader.target.settle()?;
    Ok(Loaded { input, db, origin })
}

struct Follower<'a> {
    feed: &'a Feed,
    loader: &'a mut Loader,
    replay: Replay,
    decoder: Decoder,
    /// The beginning of the next command.
    unread: BytesMut,
    offset: u64,
    /// Positions of the source that the target has not reached.
    ahead: VecDeque<(u64, Position)>,
    /// When the source last answered, and when it last had no more than the target has now.
    heard: Instant,
    equal_at: Instant,
    /// The first such moment after the signal, and the number of updates until then.
    caught_up: Option<(Instant, u64)>,
    /// The same for the last PING that was applied. A master sends one every ten seconds.
    pinged: Option<(Instant, u64)>,
    /// Whether the user has been told that the importer waits for one.
    awaits_ping: bool,
    /// What the source was when the target last had as much.
    role: Role,
    status: String,
}

impl<'a> Follower<'a> {
    fn new(feed: &'a Feed, loader: &'a mut Loader, replay: Replay) -> Self {
        Follower {
            feed,
            loader,
            replay,
            decoder: Decoder::default(),
            unread: BytesMut::new(),
            offset: feed.applied.load(Relaxed),
            ahead: VecDeque::new(),
            heard: Instant::now(),
            equal_at: Instant::now(),
            caught_up: None,
            role: Role::Master,
            pinged: None,
            awaits_ping: false,
            status: String::new(),
        }
    }

    /// Applies the commands of one read.
    fn apply(&mut self, input: &mut impl BufRead) -> Result<()> {
        let arrived = input.fill_buf()?;
        self.unread.extend_from_slice(arrived);
        let count = arrived.len();
        input.consume(count);
        let limits = Limits { bulk_max: i32::MAX.into(), authenticated: true };
        while !self.unread.is_empty() {
            let decoded = self.decoder.decode(&self.unread, limits).map_err(|error| {
                anyhow!(
                    "the source sends no command at offset {}: {}",
                    self.offset,
                    error.0.escape_ascii()
                )
            })?;
            let Some(decoded) = decoded else { break };
            let args = self.decoder.args(&self.unread, &decoded);
            self.replay.apply(&mut self.loader.target, args)?;
            if args.is(0, "PING") {
                self.pinged = Some((Instant::now(), self.replay.updates));
            }
            self.decoder.forget();
            self.unread.advance(decoded.length);
            self.offset += decoded.length as u64;
            self.store_fetched()?;
        }
        self.settle()
    }

    /// Waits for the target, and lets the source know how far that has all writes.
    fn settle(&mut self) -> Result<()> {
        self.replay.settle(&mut self.loader.target)?;
        self.replay.refetch.confirmed = self.offset;
        self.feed.applied.store(self.replay.refetch.complete(), Relaxed);
        Ok(())
    }

    /// Until a broken connection is resumed, the source's offset may be one of another history.
    fn may_fetch(&self) -> bool {
        self.replay.refetch.is_due() && !self.feed.is_broken.load(Relaxed)
    }

    /// Fetches some stale keys.
    fn fetch(&mut self) -> Result<()> {
        if self.may_fetch() {
            self.replay.refetch.fetch()?;
            self.store_fetched()?;
            self.settle()?;
        }
        Ok(())
    }

    fn store_fetched(&mut self) -> Result<()> {
        if self.replay.refetch.is_ready(self.offset) {
            // The rejection of an earlier command must not arrive after the value that includes its write.
            self.replay.settle(&mut self.loader.target)?;
            self.replay.refetch.store(self.loader)?;
        }
        Ok(())
    }

    fn note(&mut self, position: Position) {
        // Until the connection is resumed, the offset may be one of another history.
        if !self.feed.is_broken.load(Relaxed) {
            self.heard = Instant::now();
            let offset = position.offset.unwrap_or_else(|| self.feed.received.load(Relaxed));
            self.ahead.push_back((offset, position));
        }
    }

    /// Takes note of the positions that have been reached.
    fn advance(&mut self, signalled: Option<Instant>) {
        while let Some((_, position)) =
            self.ahead.pop_front_if(|(offset, _)| *offset <= self.offset)
        {
            let time = position.time.unwrap_or(0).saturating_sub(MARGIN_MS);
            self.loader.target.time = self.loader.target.time.max(time);
            (self.equal_at, self.role) = (position.asked, position.role);
            if signalled.is_some_and(|signalled| position.asked > signalled) {
                self.caught_up.get_or_insert((Instant::now(), self.replay.updates));
            }
        }
    }

    fn report(&mut self) -> Result<()> {
        if !self.loader.is_report_due() {
            return Ok(());
        }
        self.loader.target.ping()?;
        let latest = self.ahead.back().map_or(0, |(offset, _)| *offset);
        let behind = latest
            .max(self.feed.received.load(Relaxed))
            .saturating_sub(self.replay.refetch.complete());
        let lag = if self.feed.is_broken.load(Relaxed) || self.heard.elapsed().as_secs() >= 2 {
            "unknown: the source does not answer".to_owned()
        } else if self.role == Role::CutOff {
            "unknown: the source has lost its master".to_owned()
        } else if behind == 0 {
            "0".to_owned()
        } else {
            let age = self.ahead.front().map_or(Duration::ZERO, |(_, first)| first.asked.elapsed());
            format!("{}, {:.1} s", bytes(behind), age.as_secs_f64())
        };
        let status = format!("{} applied, lag {lag}", counted(self.replay.writes, "write"));
        if status != self.status {
            self.loader.progress.show_status(None, &status);
            self.status = status;
        }
        Ok(())
    }

    /// Returns the moment after which no update may come, and their number until then. A replica may lag itself, so
    /// its master must have been heard since the target has caught up.
    fn quiet_since(&mut self, source: &Options) -> Result<Option<(Instant, u64)>> {
        let Some((caught_up, _)) = self.caught_up.filter(|_| self.role != Role::Master) else {
            return Ok(self.caught_up);
        };
        let pinged = self.pinged.filter(|&(pinged, _)| pinged > caught_up);
        if self.role == Role::CutOff || pinged.is_none() && caught_up.elapsed() > patience(source) {
            bail!(
                "{} is a replica that does not hear its master, so any writes after offset {} are missing",
                source.addr,
                self.offset
            );
        }
        if pinged.is_none() && !std::mem::replace(&mut self.awaits_ping, true) {
            self.loader
                .progress
                .print("The source is a replica: waiting for the next PING of its master.");
        }
        Ok(pinged)
    }

    /// Returns whether the target is known to have all writes.
    fn is_done(&mut self, source: &Options, signalled: Instant) -> Result<bool> {
        let (addr, offset) = (&source.addr, self.offset);
        let is_drained = offset + self.unread.len() as u64 >= self.feed.received.load(Relaxed);
        if is_drained && self.heard.max(signalled).elapsed() > source.timeout.max(REPEAT) {
            bail!("{addr} does not answer, so any writes after offset {offset} are missing");
        }
        let Some((since, updates)) = self.quiet_since(source)? else { return Ok(false) };
        if self.replay.updates > updates {
            bail!("{addr} is still written to, so the writes after offset {offset} are missing");
        }
        if self.equal_at < since + QUIET || !self.replay.refetch.is_empty() {
            return Ok(false);
        }
        let writes = counted(self.replay.writes, "write");
        self.loader.farewell =
            Some(format!("Done: applied {writes}, all that {addr} has, up to offset {offset}."));
        Ok(true)
    }
}

/// Returns where the time of the first SIGINT or SIGTERM will be. A later one ends the process.
fn catch_signals() -> Result<Arc<OnceLock<Instant>>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (mut terminate, mut interrupt) = {
        let _entered = runtime.enter();
        (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?)
    };
    let signalled = Arc::new(OnceLock::new());
    let first = signalled.clone();
    std::thread::Builder::new().spawn(move || {
        loop {
            runtime.block_on(async {
                tokio::select! {
                    _ = terminate.recv() => {}
                    _ = interrupt.recv() => {}
                }
            });
            if first.get_or_init(Instant::now).elapsed() > REPEAT {
                crate::client::outcome::remark("Interrupted again: the import is incomplete.");
                std::process::exit(1);
            }
        }
    })?;
    Ok(signalled)
}
