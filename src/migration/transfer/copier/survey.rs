//! Chooses the slots of the next transfer to a node, and finds those for which it has no room.
//!
//! A node that leaves copies its slots in batches, so that a change of the plan or the end of its time costs one batch
//! at most. Other nodes can wait, and copy all slots at once: clients notice each handover.

use crate::cluster::{ClusterHandle, NodeId, SLOTS, SlotSet, slot_of};
use crate::coordinator::{Member, connect_member};
use crate::migration::transfer::room::Room;
use crate::migration::transfer::target::REPLY_MAX;
use crate::replication::pace::Pace;
use crate::resp::{ErrorCode, Socket};
use crate::server::Server;
use crate::store::{DATABASES_MAX, Glimpse, ScanCursor, Store, Visitor};
use anyhow::{Result, ensure};
use std::cmp::Reverse;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};
use tokio::sync::OnceCell;
use tokio::task::yield_now;
use tokio::time::{sleep, timeout};

/// A batch has this part of the remaining keys, within the following bounds, but at least one slot.
const BATCHES: u64 = 8;
const KEYS_MIN: u64 = 20_000;
const KEYS_MAX: u64 = 500_000;
/// Maximum size of a batch of several slots.
const BYTES_MAX: u64 = 256 << 20;
/// A slot of this size travels after its neighbours, which need not wait for it.
const SLOW_BYTES: u64 = 16 << 20;
/// A slot is large if it takes more than this part of a node's memory. Keys are not evicted for it while there is a choice.
const LARGE: u64 = 32;
/// Small slots leave this part of the memory to the clients of a node that evicts nothing.
const SPARE: u64 = 64;
/// How long a next primary that executes a script is asked, and how often.
const BUSY_MAX: Duration = Duration::from_secs(10);
const BUSY_PAUSE: Duration = Duration::from_millis(20);

/// The result of a survey.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Batch {
    pub(super) slots: SlotSet,
    /// Slots for which the next primary has no room.
    pub(super) refused: SlotSet,
}

/// The bytes in each slot.
struct Sizes(Vec<u64>);

impl Sizes {
    fn of(&self, slot: u16) -> u64 {
        self.0[usize::from(slot)]
    }

    fn largest_first(&self, slots: &SlotSet, above: u64) -> Vec<u16> {
        let mut slots: Vec<u16> = each(slots).filter(|&slot| self.of(slot) > above).collect();
        slots.sort_by_key(|&slot| Reverse(self.of(slot)));
        slots
    }
}

/// Adds the keys of a walk to the sizes that they have in a room.
struct Measure(Sizes, Room);

impl Visitor for Measure {
    fn visit(&mut self, visited: Glimpse<'_>) {
        let Measure(sizes, room) = self;
        sizes.0[usize::from(slot_of(&visited.key))] += room.size_of_copy(&visited);
    }

    fn continues(&mut self, _: usize) -> bool {
        true
    }
}

/// A survey. It runs on the thread of the transfers, as it locks shards.
pub(super) struct Survey {
    pub(super) server: Arc<Server>,
    pub(super) cluster: Arc<ClusterHandle>,
    pub(super) store: Arc<Store>,
    pub(super) to: NodeId,
    pub(super) addr: String,
    /// The slots to choose from.
    pub(super) slots: SlotSet,
    /// Slots that are planned for other nodes, and may have to come to this one.
    pub(super) others: SlotSet,
    pub(super) is_leaving: bool,
    pub(super) must_fit: bool,
    /// The largest slots of this node, once a survey has needed them.
    pub(super) largest: Arc<OnceCell<SlotSet>>,
    pub(super) steps: Arc<AtomicU64>,
}

impl Survey {
    pub(super) async fn connect(&self) -> Result<Socket> {
        let (own, secret) = (self.cluster.id, &self.cluster.secret);
        let member = Member { addr: &self.addr, id: self.to, secret, own };
        Ok(Socket::new(timeout(REPLY_MAX, connect_member(member)).await??))
    }

    pub(super) async fn run(&self, socket: Socket) -> Result<Batch> {
        let info = ask_memory(socket).await?;
        let room = Room::of(&info, &self.store).filter(|_| self.must_fit);
        let mut refused = SlotSet::default();
        if let Some(room) = room.and_then(|room| room.for_exempt(&info))
            && self.store.budget.exempt() > room.free
        {
            let sizes = self.measure(&self.slots, room).await;
            refused = fit_largest_first(&self.slots, &sizes, room.free, 0).refused;
        }
        let slots = self.slots.without(&refused);
        let mut batch = self.choose_among(&slots, room.unwrap_or(Room::UNLIMITED)).await;
        batch.refused.add(&refused);
        Ok(batch)
    }

    async fn choose_among(&self, offered: &SlotSet, mut room: Room) -> Batch {
        room.evicts &= !self.cluster.forbids_eviction.load(Relaxed);
        let saved = if room.density.is_some() { 0 } else { self.store.compression.saved() };
        let is_tight =
            self.store.budget.used() as u64 + saved + self.store.tier.saved() > room.free;
        if !self.is_leaving {
            let mut refused = SlotSet::default();
            if is_tight {
                let sizes = self.measure(offered, room).await;
                refused = choose_large(offered, &sizes, room).refused;
            }
            return Batch { slots: offered.without(&refused), refused };
        }
        let (mut slots, mut others) = (self.first_slots(offered), SlotSet::default());
        if is_tight && !room.evicts {
            // Small slots must not take the only room that a large one has.
            let largest = self.largest.get_or_init(|| self.find_largest(room)).await;
            slots.add(&largest.and(offered));
            others = largest.and(&self.others);
        }
        let mut measured = slots.clone();
        measured.add(&others);
        choose(&slots, &others, &self.measure(&measured, room).await, room)
    }

    /// Returns the first slots, as many as have the keys for a batch.
    fn first_slots(&self, offered: &SlotSet) -> SlotSet {
        let keys = |slots: &SlotSet| self.store.lock_none(0, self.now_ms()).keys_of(slots);
        let all = keys(offered);
        if all <= KEYS_MIN {
            return offered.clone();
        }
        let wanted = (all / BATCHES).clamp(KEYS_MIN, KEYS_MAX);
        let slots: Vec<u16> = each(offered).collect();
        let up_to = |last: u16| set_of(slots.iter().copied().take_while(|&slot| slot <= last));
        let count = slots.partition_point(|&last| keys(&up_to(last)) <= wanted);
        set_of(slots.into_iter().take(count.max(1)))
    }

    async fn find_largest(&self, room: Room) -> SlotSet {
        let (all, mean) = (SlotSet::all(), self.store.occupancy().used / SLOTS as u64);
        let largest = self.measure(&all, room).await.largest_first(&all, LARGE * mean);
        set_of(largest.into_iter().take(LARGE as usize))
    }

    async fn measure(&self, slots: &SlotSet, room: Room) -> Sizes {
        let counts = self.store.lock_none(0, self.now_ms()).databases();
        let (mut sizes, mut pace) =
            (Measure(Sizes(vec![0; SLOTS]), room), Pace::new(Instant::now()));
        for db in 0..DATABASES_MAX as u8 {
            let mut scan_at = ScanCursor::default();
            while counts[usize::from(db)].keys > 0 && !scan_at.is_end() {
                self.store.lock_none(db, self.now_ms()).visit_keys_of(
                    &mut scan_at,
                    Some(slots),
                    &mut sizes,
                );
                self.steps.fetch_add(1, Relaxed);
                if !self.is_leaving && pace.is_pause_due(&self.server.stats, Instant::now()) {
                    pace.pause().await;
                }
                yield_now().await;
            }
        }
        sizes.0
    }

    fn now_ms(&self) -> u64 {
        self.server.now_us() / 1000
    }
}

/// Returns the next primary's reply to `INFO memory`.
async fn ask_memory(mut socket: Socket) -> Result<String> {
    let start = Instant::now();
    loop {
        socket.send(b"*2\r\n$4\r\nINFO\r\n$6\r\nmemory\r\n").await?;
        let replies = timeout(REPLY_MAX, socket.replies(1)).await??;
        let info = String::from_utf8_lossy(&replies[0]);
        if ErrorCode::of_reply(&replies[0]) != Some(ErrorCode::Busy) || start.elapsed() >= BUSY_MAX
        {
            ensure!(!info.starts_with('-'), "it replied {}", info.trim_end());
            return Ok(info.into_owned());
        }
        sleep(BUSY_PAUSE).await;
    }
}

/// Divides the large ones among some slots into those that fit together, and the others.
fn choose_large(slots: &SlotSet, sizes: &Sizes, room: Room) -> Batch {
    fit_largest_first(slots, sizes, room.free, room.limit / LARGE)
}

/// Divides the slots of more than `above` bytes into those that fit together into `free` bytes, and the others.
fn fit_largest_first(slots: &SlotSet, sizes: &Sizes, mut free: u64, above: u64) -> Batch {
    let mut batch = Batch::default();
    for slot in sizes.largest_first(slots, above) {
        if let Some(rest) = free.checked_sub(sizes.of(slot)) {
            free = rest;
            batch.slots.insert(slot..slot + 1);
        } else {
            batch.refused.insert(slot..slot + 1);
        }
    }
    batch
}

/// Chooses a batch among some slots. It leaves room for the large ones among them and among `others`.
fn choose(slots: &SlotSet, others: &SlotSet, sizes: &Sizes, mut room: Room) -> Batch {
    let bytes = |slots: &SlotSet| each(slots).map(|slot| sizes.of(slot)).sum::<u64>();
    let Batch { slots: large, mut refused } = choose_large(slots, sizes, room);
    room.free -= bytes(&large);
    room.free -= bytes(&choose_large(others, sizes, room).slots);
    let free = if room.evicts { u64::MAX } else { room.free.saturating_sub(room.limit / SPARE) };
    let small = slots.without(&large).without(&refused);
    let quick = set_of(each(&small).filter(|&slot| sizes.of(slot) < SLOW_BYTES));
    let next = if quick.is_empty() { small } else { quick };
    // The sizes at the next primary differ a little, so it is asked again before it is full.
    let (most, mut sum) = (BYTES_MAX.min(free / 2), 0);
    let mut slots = set_of(each(&next).take_while(|&slot| {
        let most = if sum == 0 { free } else { most };
        sum += sizes.of(slot);
        sum <= most
    }));
    if slots.is_empty() {
        refused.add(&next);
        slots = set_of(each(&large).take(1));
    }
    Batch { slots, refused }
}

fn each(slots: &SlotSet) -> impl Iterator<Item = u16> + use<> {
    slots.runs().into_iter().flatten()
}

fn set_of(slots: impl IntoIterator<Item = u16>) -> SlotSet {
    let mut set = SlotSet::default();
    slots.into_iter().for_each(|slot| set.insert(slot..slot + 1));
    set
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_slots_leave_room_for_a_large_one() {
        let sizes = Sizes(vec![100, 100, 100, 3000]);
        let room = |free| Room { free, limit: 6400, evicts: false, ..Room::UNLIMITED };
        let batch = |slots, refused| Batch { slots: set_of(slots), refused: set_of(refused) };
        let (all, none) = (set_of(0..4), SlotSet::default());
        assert_eq!(choose(&all, &none, &sizes, room(2000)), batch(0..3, 3..4));
        assert_eq!(choose(&all, &none, &sizes, room(3500)), batch(0..2, 0..0));
        assert_eq!(choose(&all, &none, &sizes, room(3100)), batch(3..4, 0..3));
        assert_eq!(choose(&set_of(0..3), &set_of([3]), &sizes, room(3100)), batch(0..0, 0..3));
        let full = Room { evicts: true, ..room(0) };
        assert_eq!(choose(&all, &none, &sizes, full), batch(0..3, 3..4));
    }

    #[test]
    fn a_slow_slot_travels_after_its_neighbours() {
        let (sizes, none) = (Sizes(vec![1, 1 << 30, 1]), SlotSet::default());
        assert_eq!(choose(&set_of(0..3), &none, &sizes, Room::UNLIMITED).slots, set_of([0, 2]));
        assert_eq!(choose(&set_of([1]), &none, &sizes, Room::UNLIMITED).slots, set_of([1]));
    }
}
