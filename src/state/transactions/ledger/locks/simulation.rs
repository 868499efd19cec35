//! Random schedules of transactions, requests and flushes on the real [`Locks`] of three nodes. Transactions behave as in
//! `coordinator/transaction/txn.rs`. Those that finish start again until all have finished once, so starvation shows, too.
//! `LARDER_LOCKS_COUNT` sets the number of schedules, and `LARDER_TEST_SEED` the first seed.

use super::{Locks, Manner, Slots, Woken};
use fastrand::Rng;

const NODES: usize = 3;
const TRANSACTIONS: usize = 8;
const REQUESTS: usize = 4;
const CONFLICTS_MAX: u32 = 8;
const STUCK: &str = "somebody never finishes";

struct Transaction {
    held: [Slots; NODES],
    wanted: [Slots; NODES],
    /// The nodes at which it still has to wait, from the end.
    ordered: Vec<usize>,
    is_waiting: bool,
    /// Its further calls. Their keys differ in each attempt, as those of a script may.
    calls: u8,
    conflicts: u32,
}

impl Transaction {
    const NEW: Self = Transaction {
        held: [Slots::NONE; NODES],
        wanted: [Slots::NONE; NODES],
        ordered: Vec::new(),
        is_waiting: false,
        calls: 3,
        conflicts: 0,
    };
}

struct World {
    random: Rng,
    now_ms: u64,
    keeps_order: bool,
    nodes: [Locks; NODES],
    transactions: [Transaction; TRANSACTIONS],
    /// The slots of each, and whether it waits.
    requests: [(Slots, bool); REQUESTS],
}

fn draw(random: &mut Rng) -> Slots {
    if random.u8(..20) == 0 { Slots::All } else { (0..2).map(|_| random.u16(..10)).collect() }
}

impl World {
    fn grant(&mut self, id: usize, node: usize, slots: &Slots) -> Result<(), &'static str> {
        self.transactions[id].held[node].add(slots);
        let holders = self.transactions.iter().filter(|one| one.held[node].overlaps(slots));
        let is_only_holder = holders.count() == 1 && self.nodes[node].bars == 0;
        is_only_holder.then_some(()).ok_or("a transaction shares a slot")
    }

    fn advance(&mut self, node: usize) -> Result<(), &'static str> {
        let Woken { clients, transactions } = self.nodes[node].advance(self.now_ms);
        clients.into_iter().for_each(|id| self.requests[id as usize].1 = false);
        for id in transactions.into_iter().map(|id| id as usize) {
            self.transactions[id].is_waiting = false;
            self.grant(id, node, &self.transactions[id].wanted[node].clone())?;
        }
        Ok(())
    }

    /// Ends an attempt, and returns it.
    fn end(&mut self, id: usize) -> Transaction {
        let ended = std::mem::replace(&mut self.transactions[id], Transaction::NEW);
        self.nodes
            .iter_mut()
            .zip(&ended.held)
            .for_each(|(node, held)| node.unlock(id as u64, held));
        ended
    }

    fn retry(&mut self, id: usize) {
        let Transaction { mut wanted, conflicts, .. } = self.end(id);
        let mut ordered: Vec<_> = (0..NODES).filter(|&node| wanted[node] != Slots::NONE).collect();
        if !self.keeps_order {
            self.random.shuffle(&mut ordered);
        }
        let conflicts = conflicts + 1;
        if conflicts >= CONFLICTS_MAX {
            ordered.iter().for_each(|&node| wanted[node] = Slots::All);
        }
        self.transactions[id] = Transaction { wanted, ordered, conflicts, ..Transaction::NEW };
    }

    /// Takes a step of a transaction. Returns whether it has finished.
    fn transact(&mut self, id: usize) -> Result<bool, &'static str> {
        let one = &mut self.transactions[id];
        if one.is_waiting {
            return Ok(false);
        }
        let (node, slots, waits) = match one.ordered.pop() {
            Some(node) => (node, one.wanted[node].clone(), true),
            None if one.calls == 0 => {
                self.end(id);
                return Ok(true);
            }
            None => (self.random.usize(..NODES), draw(&mut self.random), false),
        };
        one.calls -= u8::from(!waits);
        one.wanted[node].add(&slots);
        let more = slots.without(&one.held[node]);
        if more == Slots::NONE {
            return Ok(false);
        }
        match self.nodes[node].lock(
            (id as u64, &one.held[node]),
            &more,
            Manner { is_shared: false, waits },
            self.now_ms,
        ) {
            true => self.grant(id, node, &more)?,
            false if waits => one.is_waiting = true,
            false => self.retry(id),
        }
        Ok(false)
    }

    /// Tries an ordinary request. Returns whether it was executed.
    fn request(&mut self, id: usize) -> Result<bool, &'static str> {
        let ((slots, is_waiting @ false), node) = (&mut self.requests[id], id % NODES) else {
            return Ok(false);
        };
        let locks = &mut self.nodes[node];
        *is_waiting = !locks.holders.are_free(slots);
        if *is_waiting {
            locks.wait(id as u64, slots.clone(), self.now_ms);
            return Ok(false);
        }
        if self.transactions.iter().any(|one| one.held[node].overlaps(slots)) {
            return Err("a request uses a locked slot");
        }
        locks.bars += usize::from(*slots == Slots::All);
        // Its connection may have ended.
        if self.random.u8(..20) > 0 {
            locks.end_turn(id as u64);
        }
        *slots = draw(&mut self.random);
        Ok(true)
    }
}

fn schedule(seed: u64, keeps_order: bool) -> Result<(), &'static str> {
    let mut random = Rng::with_seed(seed);
    let requests = std::array::from_fn(|_| (draw(&mut random), false));
    let (nodes, transactions) = (Default::default(), [Transaction::NEW; TRANSACTIONS]);
    let mut world = World { random, now_ms: 0, keeps_order, nodes, transactions, requests };
    let mut finished = [false; TRANSACTIONS + REQUESTS];
    let steps_per_ms = world.random.u64(1..20);
    for step in 0..200_000 {
        world.now_ms = step / steps_per_ms;
        let id = world.random.usize(..finished.len());
        finished[id] |= match id.checked_sub(TRANSACTIONS) {
            Some(id) => world.request(id)?,
            None => world.transact(id)?,
        };
        if world.random.u8(..10) == 0 {
            world.nodes[id % NODES].bars = 0;
        }
        (0..NODES).try_for_each(|node| world.advance(node))?;
        if !finished.contains(&false) {
            (0..TRANSACTIONS).for_each(|id| drop(world.end(id)));
            let is_free =
                |node: &Locks| node.holders.are_free(&Slots::All) && node.transactions.is_empty();
            return world.nodes.iter().all(is_free).then_some(()).ok_or("a lock is left behind");
        }
    }
    Err(STUCK)
}

#[test]
fn locks_exclude_and_everybody_finishes() {
    let number = |name| std::env::var(name).ok()?.parse::<u64>().ok();
    let first = number("LARDER_TEST_SEED").unwrap_or(0);
    for seed in (0..number("LARDER_LOCKS_COUNT").unwrap_or(200)).map(|at| first.wrapping_add(at)) {
        assert_eq!(schedule(seed, true), Ok(()), "seed {seed}");
    }
}

#[test]
fn waiting_out_of_order_deadlocks() {
    assert!((0..100).any(|seed| schedule(seed, false) == Err(STUCK)));
}
