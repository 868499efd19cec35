//! What a node contributes to an export or a backup, and how the shares of all nodes get the same moment.
//!
//! A coordinator gives [`Order`]s to one node after the other, in the frames of `feed`. It locks all slots of each node
//! as a transaction does, and the node then takes its moment. Only after the last node does it release any. So no write,
//! and no part of a transaction, lies between two of these moments.

use super::feed::{self, Feed, Frame, Key, REACHED, Sink};
use super::outlet::{Outlet, STALL_MAX};
use crate::cluster::now_ms;
use crate::dump::rdb_writer::Dialect;
use crate::resp::ErrorCode;
use crate::slot::{SLOTS, SlotSet};
use crate::state::{Client, NodeState, Server};
use anyhow::{Context, Result, anyhow, bail, ensure};
use std::io::Write;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long a node waits for its locks, and how long it keeps them.
const LOCK_MAX: Duration = Duration::from_millis(500);
const LOCK_PAUSE: Duration = Duration::from_micros(200);

/// Begins the text of an error after which another attempt may succeed.
pub(super) const TRY_AGAIN: &str = "TRYAGAIN ";
pub(super) const UNSERVED: &str = "TRYAGAIN not all slots are served: see `larder cluster status`";

/// What a node is to do. It answers with blocks, and a number.
#[derive(Clone, Copy)]
pub(super) enum Order {
    /// The block describes its keys, as JSON. The number is that of its slots.
    Begin,
    /// About a megabyte of records; 1 while its walk goes on.
    Next,
    /// Lock, and take the moment. For a backup, the block is the number of its keys.
    Lock,
    /// Unlock. It fails unless it has had the locks all along.
    Release,
}

pub(super) trait Node {
    fn execute(&mut self, order: Order, sink: &mut dyn Sink) -> Result<u16>;
}

/// Takes an answer that has no keys of an RDB file.
pub(super) struct Blocks<'a>(pub(super) &'a mut dyn FnMut(&[u8]) -> Result<()>);

impl Sink for Blocks<'_> {
    fn portion(&mut self, bytes: &[u8]) -> Result<()> {
        (self.0)(bytes)
    }

    fn end(&mut self, _: &Key<'_>) -> Result<()> {
        bail!("a node sends a key that was not asked for")
    }

    fn tick(&mut self) -> Result<()> {
        Ok(())
    }
}

/// Gives an order to each node. Returns the sum of their numbers.
pub(super) fn order_all(
    nodes: &mut [Box<dyn Node + '_>],
    order: Order,
    take: &mut dyn FnMut(&[u8]) -> Result<()>,
) -> Result<usize> {
    let mut sink = Blocks(take);
    nodes.iter_mut().map(|node| node.execute(order, &mut sink).map(usize::from)).sum()
}

/// Another server, and the slots that it is asked for.
pub(crate) struct Remote {
    /// Begins the text of each failure, and names the node.
    pub(crate) failure: String,
    pub(crate) slots: Range<u16>,
    pub(crate) feed: Feed,
}

/// The nodes of a coordinator.
pub(crate) trait Sources: Send {
    /// Connects to them, without a dialect for a backup. Returns them in the order in which transactions lock them.
    fn connect(&self, dialect: Option<Dialect>) -> Result<Vec<Remote>>;
}

/// Connects to the nodes of a coordinator.
pub(super) fn connect<'a>(
    sources: &dyn Sources,
    dialect: Option<Dialect>,
) -> Result<Vec<Box<dyn Node + 'a>>> {
    Ok(sources.connect(dialect)?.into_iter().map(|it| Box::new(it) as Box<dyn Node>).collect())
}

impl Node for Remote {
    fn execute(&mut self, order: Order, sink: &mut dyn Sink) -> Result<u16> {
        let failed = |error: anyhow::Error| {
            anyhow!("{}: {}", self.failure, format!("{error:#}").trim_start_matches(TRY_AGAIN))
        };
        self.feed.order(order as u8, self.slots.clone()).map_err(failed)?;
        let mut content = Vec::new();
        loop {
            match self.feed.read(&mut content).map_err(failed)? {
                Frame::Portion([]) => sink.tick()?,
                Frame::Portion(block) => sink.portion(block)?,
                Frame::Key(key) => sink.end(&key)?,
                Frame::Reached(number) => return Ok(number),
            }
        }
    }
}

/// The slots of this server, and their locks.
pub(super) struct Share<'a> {
    pub(super) server: &'a Server,
    pub(super) node: &'a NodeState,
    pub(super) slots: SlotSet,
    client: Arc<Client>,
    /// Its id in the ledger.
    id: u64,
}

impl<'a> Share<'a> {
    /// A member has the slots of its fence, whichever are asked for.
    pub(super) fn new(server: &'a Server, client: Arc<Client>, asked: Range<u16>) -> Result<Self> {
        let node = server.node().context("this server has no keys")?;
        let mut slots = SlotSet::default();
        slots.insert(asked);
        let slots = served(server)?.unwrap_or(slots);
        Ok(Share { server, node, slots, client, id: fastrand::u64(..) })
    }

    pub(super) fn keys(&self) -> u64 {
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

    /// Locks all slots, and then calls `take_moment`.
    pub(super) fn lock<T>(&self, take_moment: impl FnOnce() -> T) -> Result<T> {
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
        let moment = take_moment();
        self.check_slots().map(|()| moment)
    }

    pub(super) fn release(&self) -> Result<()> {
        ensure!(self.is_locked(), "slots are moving");
        self.node.ledger.end_backup(self.id, self.client.id);
        self.check_slots()
    }
}

impl Drop for Share<'_> {
    fn drop(&mut self) {
        self.node.ledger.end_backup(self.id, self.client.id);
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

/// Makes a node of this server's share.
pub(super) type Open<'a> = &'a dyn for<'s> Fn(Share<'s>) -> Box<dyn Node + 's>;

/// Executes the orders of a coordinator, which also reports any failure.
pub(super) fn serve(server: &Server, mut outlet: Outlet, open: Open<'_>) {
    if let Err(error) = execute_orders(server, &mut outlet, open) {
        feed::fail(outlet, &error);
    }
}

fn execute_orders(server: &Server, outlet: &mut Outlet, open: Open<'_>) -> Result<()> {
    outlet.unsent.extend_from_slice(feed::GREETING.as_bytes());
    let (mut own, mut locked_at) = (None, None::<Instant>);
    loop {
        let since = Instant::now();
        let mut check = || {
            // A coordinator waits half as long for its own client.
            ensure!(since.elapsed() < 2 * STALL_MAX, "the coordinator is silent");
            ensure!(
                locked_at.is_none_or(|it| it.elapsed() < 2 * LOCK_MAX),
                "the other nodes took too long to lock their slots"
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
            none => none.insert(open(Share::new(server, outlet.client.clone(), slots)?)),
        };
        // Nothing that waits for the coordinator may begin while slots are locked.
        ensure!(
            locked_at.is_none() || matches!(order, Order::Release),
            "the locks must be released first"
        );
        let number = own.execute(order, outlet)?;
        locked_at = matches!(order, Order::Lock).then(Instant::now);
        feed::frame(outlet, REACHED, &[&number.to_le_bytes()])?;
    }
}

/// Tells a client why it gets no complete file.
pub(super) fn refuse(outlet: &mut Outlet, error: &anyhow::Error) -> Result<()> {
    let text = format!("{error:#}").replace(['\r', '\n'], " ");
    let code = if ErrorCode::of(&text) == ErrorCode::TryAgain { "" } else { "ERR " };
    write!(outlet.unsent, "-{code}{text}\r\n")?;
    outlet.flush(&mut || Ok(())).ok();
    Ok(())
}
