//! Sends the file of `larder backup`: the journals of all nodes, which end at the same moment.
//!
//! A coordinator gives [`Order`]s to one node after the other, in the frames of `feed`. When all walks have ended, it locks all
//! slots of each node as a transaction does, and ends its journal. Only then does it release any. So no write, and no portion
//! of a transaction, lies between two of these ends.

use super::feed::{self, Feed, Frame, PORTION, REACHED};
use super::file::Source;
use super::outlet::{Outlet, STALL_MAX};
use crate::cluster::now_ms;
use crate::command::{Exported, Framing};
use crate::config::Trait;
use crate::config::{Access, PARAMS, Param};
use crate::dump::rdb_writer::PART_BYTES;
use crate::journal;
use crate::persistence::backup::{BackupWriter, Header};
use crate::resp::ErrorCode;
use crate::slot::{SLOTS, SlotSet};
use crate::state::{Client, NodeState, Server};
use crate::stats::unix_us;
use anyhow::{Context, Result, anyhow, bail, ensure};
use std::io::{self, Write};
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The steps of a walk for one order: about a megabyte.
const STEPS: usize = 32;
/// How long a node waits for its locks, and how long it keeps them.
const LOCK_MAX: Duration = Duration::from_millis(500);
const LOCK_PAUSE: Duration = Duration::from_micros(200);

/// What a node is to do. It answers with blocks, and a number.
#[derive(Clone, Copy)]
enum Order {
    /// The block is a [`Header`], as JSON. The number is that of its slots.
    Begin,
    /// Blocks of its journal; 1 while its walk goes on.
    Next,
    /// Lock, and end the journal. The block is the number of its keys.
    Lock,
    /// Unlock. It fails unless it has had the locks all along.
    Release,
}

type Take<'a> = &'a mut dyn FnMut(&[u8]) -> Result<()>;

trait Node {
    fn execute(&mut self, order: Order, take: Take<'_>) -> Result<u16>;
}

/// Another server, and the slots that it is asked for.
pub(crate) struct Remote {
    pub(crate) address: String,
    pub(crate) slots: Range<u16>,
    pub(crate) feed: Feed,
}

/// The nodes of a coordinator.
pub(crate) trait Sources: Source {
    /// Connects to them for a backup. Returns them in the order in which transactions lock them.
    fn open_backup(&mut self) -> Result<Vec<Remote>>;
}

impl Node for Remote {
    fn execute(&mut self, order: Order, take: Take<'_>) -> Result<u16> {
        let failed =
            |error| anyhow!("TRYAGAIN cannot back up the node {}: {error:#}", self.address);
        self.feed.order(order as u8, self.slots.clone()).map_err(failed)?;
        let mut content = Vec::new();
        loop {
            match self.feed.read(&mut content).map_err(failed)? {
                Frame::Portion(block) => take(block)?,
                Frame::Reached(number) => return Ok(number),
                Frame::Key(_) => bail!("{} sends something other than a backup", self.address),
            }
        }
    }
}

/// This server.
struct Local<'a> {
    server: &'a Server,
    node: &'a NodeState,
    client: Arc<Client>,
    slots: SlotSet,
    journal: journal::Reader,
    /// Its id in the ledger.
    id: u64,
}

impl<'a> Local<'a> {
    /// A member has the slots of its fence, whichever are asked for.
    fn new(server: &'a Server, client: Arc<Client>, asked: Range<u16>) -> Result<Self> {
        let node = server.node().context("this server has no keys")?;
        let mut slots = SlotSet::default();
        slots.insert(asked);
        let slots = served(server)?.unwrap_or(slots);
        let journal = journal::Reader::for_file(node.store.clone(), slots.clone());
        Ok(Local { server, node, client, slots, journal, id: fastrand::u64(..) })
    }

    fn keys(&self) -> u64 {
        self.node.store.lock_none(0, 0).keys_of(&self.slots)
    }

    fn is_locked(&self) -> bool {
        self.node.ledger.work(self.id, |_| Ok(())).is_ok()
    }

    fn check_slots(&self) -> Result<()> {
        let is_same = served(self.server)?.is_none_or(|slots| slots == self.slots);
        ensure!(is_same, "slots have moved meanwhile");
        Ok(())
    }

    fn lock(&self) -> Result<()> {
        let (server, began) = (self.server, Instant::now());
        let asked = self.node.ledger.lock_for_backup(
            self.id,
            &self.client,
            (&server.config, server.now_us() / 1000),
        );
        while !self.is_locked() {
            let may_wait = asked.is_ok() && began.elapsed() < LOCK_MAX;
            ensure!(may_wait, "a transaction has kept its keys locked, or slots are moving");
            std::thread::sleep(LOCK_PAUSE);
        }
        Ok(())
    }
}

/// Returns the slots of a member.
fn served(server: &Server) -> Result<Option<SlotSet>> {
    let Some(fences) = server.member().and_then(|cluster| cluster.fences.as_ref()) else {
        return Ok(None);
    };
    let fence = fences.current();
    ensure!(fence.holds(now_ms()), "it has no lease");
    Ok(Some(fence.slots().clone()))
}

impl Node for Local<'_> {
    fn execute(&mut self, order: Order, take: Take<'_>) -> Result<u16> {
        let server = self.server;
        match order {
            Order::Begin => {
                let is_kept = |param: &&Param| {
                    let is_settable = matches!(param.access, Access::RunTime | Access::Config);
                    param.is_of_cluster()
                        && is_settable
                        && !param.is_secret()
                        && !param.has(Trait::OfMachine)
                };
                let defaults = crate::config::Config::default();
                let changed = PARAMS
                    .iter()
                    .filter(is_kept)
                    .filter(|it| server.config.get(it) != defaults.get(it));
                let settings =
                    changed.map(|it| (it.name.to_owned(), server.config.get(it))).collect();
                take(&serde_json::to_vec(&Header {
                    keys: self.keys(),
                    settings,
                    ..Header::default()
                })?)?;
                Ok(self.slots.len() as u16)
            }
            Order::Next => {
                let has_more = (0..STEPS).all(|_| self.journal.fill(server.now_us() / 1000));
                let mut block = Vec::new();
                while self.journal.read(&mut block)? {
                    take(&block)?;
                    block.clear();
                }
                // The records of all nodes are one sequence, in which that would concern the keys of the others.
                ensure!(
                    self.journal.take_replaced() == 0,
                    "a database was flushed or swapped meanwhile"
                );
                Ok(has_more.into())
            }
            Order::Lock => {
                self.lock()?;
                self.journal.end();
                self.check_slots()?;
                take(&self.keys().to_le_bytes()).map(|()| 0)
            }
            Order::Release => {
                ensure!(self.is_locked(), "slots are moving");
                self.node.ledger.end_backup(self.id, self.client.id);
                self.check_slots().map(|()| 0)
            }
        }
    }
}

impl Drop for Local<'_> {
    fn drop(&mut self) {
        self.node.ledger.end_backup(self.id, self.client.id);
    }
}

/// Sends a backup to a client, or this node's share of one to a coordinator.
pub(super) fn run(
    server: &Server,
    mut outlet: Outlet,
    framing: Framing,
    nodes: Option<Box<dyn Sources>>,
) -> Result<()> {
    if framing == Framing::Feed {
        if let Err(error) = execute_orders(server, &mut outlet) {
            feed::fail(outlet, &error);
        }
        return Ok(());
    }
    let client = outlet.client.clone();
    let sent = match nodes {
        Some(mut nodes) => {
            nodes.open_backup().and_then(|mut nodes| send(server, &mut outlet, &mut nodes))
        }
        None if server.member().is_some() => {
            Err(anyhow!("this is one node of a cluster: give the address of a coordinator"))
        }
        None => Local::new(server, client, 0..SLOTS as u16)
            .and_then(|own| send(server, &mut outlet, &mut [own]))
            .map_err(|error| anyhow!("TRYAGAIN {error:#}")),
    };
    if let Err(error) = &sent {
        let text = format!("{error:#}").replace(['\r', '\n'], " ");
        write!(
            outlet.unsent,
            "-{}{text}\r\n",
            if ErrorCode::of(&text) == ErrorCode::TryAgain { "" } else { "ERR " }
        )?;
        outlet.flush(&mut || Ok(())).ok();
    }
    sent
}

fn execute_orders(server: &Server, outlet: &mut Outlet) -> Result<()> {
    outlet.unsent.extend_from_slice(b"+0 0\r\n");
    let (mut own, mut locked_at) = (None, None::<Instant>);
    loop {
        let since = Instant::now();
        let mut check = || {
            // A coordinator waits half as long for its own client.
            ensure!(since.elapsed() < 2 * STALL_MAX, "the coordinator is silent");
            ensure!(
                locked_at.is_none_or(|it| it.elapsed() < 2 * LOCK_MAX),
                "the other nodes took too long to end their part"
            );
            Ok(())
        };
        outlet.flush(&mut check)?;
        let [order, a, b, c, d] = outlet.receive(&mut check)?;
        let all = [Order::Begin, Order::Next, Order::Lock, Order::Release];
        let slots = u16::from_le_bytes([a, b])..u16::from_le_bytes([c, d]);
        let order = all
            .get(usize::from(order))
            .filter(|_| !slots.is_empty() && usize::from(slots.end) <= SLOTS);
        let order = *order.context("there is no such order")?;
        let own = match &mut own {
            Some(own) => own,
            none => none.insert(Local::new(server, outlet.client.clone(), slots)?),
        };
        // Nothing that waits for the coordinator may begin while slots are locked.
        ensure!(
            locked_at.is_none() || matches!(order, Order::Release),
            "the locks must be released first"
        );
        let number = own.execute(order, &mut |block| feed::frame(outlet, PORTION, &[block]))?;
        locked_at = matches!(order, Order::Lock).then(Instant::now);
        feed::frame(outlet, REACHED, &[&number.to_le_bytes()])?;
    }
}

/// Sends bytes of the file as strings, each followed by the percentage that is done.
struct Replies<'a> {
    outlet: &'a mut Outlet,
    buffer: Vec<u8>,
    percent: &'a std::cell::Cell<u64>,
}

impl Write for Replies<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = bytes.len().min(PART_BYTES);
        self.buffer.extend_from_slice(&bytes[..count]);
        if self.buffer.len() >= PART_BYTES { self.flush() } else { Ok(()) }.map(|()| count)
    }

    fn flush(&mut self) -> io::Result<()> {
        let out = &mut self.outlet.unsent;
        write!(out, "${}\r\n", self.buffer.len())?;
        out.append(&mut self.buffer);
        write!(out, "\r\n:{}\r\n", self.percent.get())?;
        self.outlet.flush(&mut || Ok(())).map_err(io::Error::other)
    }
}

fn send(server: &Server, outlet: &mut Outlet, nodes: &mut [impl Node]) -> Result<()> {
    let now = || unix_us() / 1000;
    let indexes = server.metadata.current().indexes.clone();
    let (mut header, mut slots) =
        (Header { unix_ms: now(), users: server.users.text(), indexes, ..Header::default() }, 0);
    for node in nodes.iter_mut() {
        slots += usize::from(node.execute(Order::Begin, &mut |json| {
            let own: Header = serde_json::from_slice(json)?;
            (header.keys, header.settings) = (header.keys + own.keys, own.settings);
            Ok(())
        })?);
    }
    ensure!(slots == SLOTS, "TRYAGAIN not all slots are served: see `larder cluster status`");
    let (percent, mut values) = (&std::cell::Cell::new(0), 0);
    let mut file = BackupWriter::new(Replies { outlet, buffer: Vec::new(), percent }, &header)?;
    let mut pass = |nodes: &mut [_]| {
        let mut has_more = false;
        for node in nodes {
            let mut take = |block: &[u8]| {
                values +=
                    journal::Records(block).flatten().filter(|it| it.replaces().is_some()).count()
                        as u64;
                percent.set((values * 100 / header.keys.max(1)).min(99));
                Ok(file.records(block)?)
            };
            has_more |= Node::execute(node, Order::Next, &mut take)? > 0;
        }
        anyhow::Ok((has_more, file.flush()?).0)
    };
    while pass(nodes)? {}
    let mut keys = 0;
    for node in nodes.iter_mut() {
        node.execute(Order::Lock, &mut |count| {
            keys += u64::from_le_bytes(count.try_into()?);
            Ok(())
        })?;
    }
    let (unix_ms, mut libraries) = (now(), server.scripts.libraries.notices());
    nodes
        .iter_mut()
        .try_for_each(|node| node.execute(Order::Release, &mut |_| Ok(())).map(drop))?;
    pass(nodes)?;
    libraries.retain(|notice| notice.code.is_some());
    file.end(&libraries, keys, unix_ms)?;
    let users = Some(header.users.lines().count());
    let summary =
        Exported { keys, libraries: libraries.len() as u64, users, ..Exported::default() };
    write!(outlet.unsent, "+{}\r\n", serde_json::to_string(&summary)?)?;
    tracing::info!(client = outlet.client.addr, keys, "sent a backup");
    outlet.flush(&mut || Ok(()))
}
