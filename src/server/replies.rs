//! The replies of one connection, in the order of its requests: those ready to be written, followed by places for
//! replies that nodes still owe.

use super::coalesce::Coalescer;
use super::failure::NodeReply;
use crate::resp::Output;
use bytes::Bytes;
use std::cell::Cell;
use std::collections::VecDeque;
use std::rc::Rc;
use std::task::Waker;

/// Assumed size of a reply before the first one has arrived, in bytes: so a client starts with few requests in flight
/// if the replies may be large.
pub(super) const REPLY_BYTES_ASSUMED: usize = 256 * 1024;
/// No further requests of a client are executed while this many bytes of its replies are unsent or expected.
const REPLY_BYTES_MAX: usize = 1 << 20;
/// Maximum number of a client's in-flight requests with replies of unknown size. Even if recent replies were small, all
/// of these may turn out to be large.
const UNSIZED_MAX: u16 = 256;
/// In-flight requests below this many bytes need not be charged to the client.
const UNCOUNTED_BYTES_MAX: usize = 4096;
/// This many bytes are written at once, even if replies of the same batch are missing.
const TOGETHER_BYTES_MAX: usize = 16 * 1024;
/// Memory of an in-flight request in addition to its bytes: its entries in the queues of the connection and of the
/// link.
const REQUEST_MEMORY: usize = 256;
/// The connection updates the memory charged to its client when partial replies have grown by this many bytes.
const PARTS_STEP: usize = 64 * 1024;

/// The queue of a connection's replies. With its reference count it just fits into an allocation of 256 bytes.
pub(crate) struct Replies {
    /// Replies that can be written now.
    pub(crate) ready: Output,
    /// The places from the first missing reply on.
    places: VecDeque<Place>,
    /// The number of the first place.
    first: u64,
    /// Number of missing replies.
    waiting: u32,
    /// Number of missing replies of unknown size.
    unsized_: u16,
    /// Counted bytes in filled places.
    early: usize,
    /// Part of these in the last place, to which local replies may still be appended.
    counted: usize,
    /// Bytes of the requests whose replies are missing, as they may not be sent to their node yet.
    requests: usize,
    /// Memory of partial replies.
    parts: usize,
    /// The value of `parts` when the connection was last woken for it.
    parts_noted: u32,
    /// An upper estimate of the recent size of nodes' replies. It falls quickly to the size of small ones, but slowly
    /// after a large one.
    recent: u32,
    /// Replies are being discarded (`CLIENT REPLY OFF`).
    pub(crate) muted: bool,
    /// Where they are written. In a box, since few connections need it.
    void: Option<Box<Output>>,
    /// Wakes the connection's task, which runs on the same worker.
    waker: Option<Waker>,
    /// For each incomplete batch, the number of the place after its last one.
    batches: VecDeque<u64>,
    /// The batch that the ready replies wait for; 0 for none.
    awaited: Rc<Cell<u64>>,
    coalescer: Rc<Coalescer>,
    /// Requests of the connection wait for room, so replies are not held back.
    pub(super) starved: bool,
    /// A local node has handed a blocked request back, so its reply reveals nothing of that node.
    pub(crate) is_handed_back: bool,
    /// The server has closed the connection, not the client.
    pub(crate) is_killed: bool,
    /// The request under way stops if its client leaves, so the connection keeps reading to notice that.
    pub(crate) watches_input: bool,
    /// The client has closed the connection, or only its own side.
    pub(crate) has_input_ended: bool,
}

enum Place {
    /// A missing reply: whether to discard it, whether it is known to be short, and the size of the request.
    Waiting { muted: bool, short: bool, request_bytes: u32 },
    /// Replies that arrived early, or local ones behind missing replies.
    Filled(Output),
    /// Like `Waiting`, but some parts of the reply have arrived.
    Partial(Box<Partial>),
}

/// Replies to some parts of a request. They are kept here instead of with the request, so that they are charged to the
/// client and freed with its connection, even if another node takes long.
struct Partial {
    muted: bool,
    short: bool,
    request_bytes: u32,
    replies: Vec<NodeReply>,
    /// Memory charged for them.
    memory: usize,
}

/// Returns a size in 32 bits, or the greatest that they can hold.
#[inline]
fn narrow(bytes: usize) -> u32 {
    u32::try_from(bytes).unwrap_or(u32::MAX)
}

impl Replies {
    /// Creates the replies of a connection.
    pub(super) fn new(coalescer: Rc<Coalescer>, recent: usize) -> Self {
        Replies {
            ready: Output::default(),
            places: VecDeque::new(),
            first: 0,
            waiting: 0,
            unsized_: 0,
            early: 0,
            counted: 0,
            requests: 0,
            parts: 0,
            parts_noted: 0,
            recent: narrow(recent),
            muted: false,
            void: None,
            waker: None,
            batches: VecDeque::new(),
            awaited: Rc::default(),
            coalescer,
            starved: false,
            is_handed_back: false,
            is_killed: false,
            watches_input: false,
            has_input_ended: false,
        }
    }

    /// Sets the waker of the connection's task.
    pub(super) fn set_waker(&mut self, waker: &Waker) {
        self.waker = Some(waker.clone());
    }

    fn wake(&self) {
        if let Some(waker) = &self.waker {
            waker.wake_by_ref();
        }
    }

    /// Returns the recent size of nodes' replies.
    #[inline]
    pub(crate) fn recent(&self) -> usize {
        self.recent as usize
    }

    /// A node has sent a large reply that is dropped: the next ones are expected to be large as well.
    pub(crate) fn expect_large(&mut self) {
        // It falls when the place is filled with an error.
        self.recent = self.recent.max(narrow(2 * REPLY_BYTES_MAX));
    }

    /// Returns whether all replies have been sent.
    pub(super) fn are_sent(&self) -> bool {
        self.waiting == 0 && self.ready.is_empty()
    }

    /// Returns whether the client is slow to read the replies that are ready.
    pub(crate) fn are_piling_up(&self) -> bool {
        self.ready.len() >= REPLY_BYTES_MAX
    }

    /// Returns the number of missing replies.
    pub(crate) fn waiting(&self) -> usize {
        self.waiting as usize
    }

    /// Returns the number of bytes of replies that are not sent yet.
    pub(crate) fn bytes(&self) -> usize {
        self.ready.len() + self.early + self.uncounted()
    }

    /// Returns the memory that it holds, in bytes: replies, partial replies, and in-flight requests.
    pub(super) fn held(&self) -> usize {
        self.bytes() + self.parts + self.requests + self.waiting() * REQUEST_MEMORY
    }

    /// Returns whether there are no replies, and so few bytes of in-flight requests that they need not be charged.
    #[inline]
    pub(super) fn hold_little(&self) -> bool {
        self.requests < UNCOUNTED_BYTES_MAX && self.bytes() + self.parts == 0
    }

    /// The connection is closed: later replies are dropped.
    pub(super) fn close(&mut self) {
        self.places.clear();
        self.ready = Output::default();
        self.parts = 0;
    }

    /// Returns the number of bytes held for the client, plus the expected size of missing replies.
    pub(crate) fn expected_bytes(&self) -> usize {
        self.bytes() + self.parts + self.requests + usize::from(self.unsized_) * self.recent()
    }

    /// Returns whether another request may be executed, given the bytes held and expected; at most `most` requests may
    /// be in flight.
    #[inline(always)]
    pub(crate) fn has_room(&self, most: impl FnOnce() -> usize) -> bool {
        if self.waiting == 0 {
            return self.ready.len() < REPLY_BYTES_MAX;
        }
        self.expected_bytes() < REPLY_BYTES_MAX
            && self.unsized_ < UNSIZED_MAX
            && self.waiting() < most()
    }

    /// Returns the output for the next local reply.
    #[inline]
    pub(crate) fn writer(&mut self) -> &mut Output {
        if self.places.is_empty() && !self.muted { &mut self.ready } else { self.other_writer() }
    }

    fn other_writer(&mut self) -> &mut Output {
        if self.muted {
            let void = self.void.get_or_insert_default();
            void.clear();
            return void;
        }
        if !matches!(self.places.back(), Some(Place::Filled(_))) {
            let output = self.coalescer.take_spare();
            self.places.push_back(Place::Filled(output));
        }
        match self.places.back_mut() {
            Some(Place::Filled(output)) => output,
            _ => &mut self.ready,
        }
    }

    /// Reserves a place for the reply to a request of this size; `short` says that the reply is known to be short.
    /// Returns the place's number.
    pub(crate) fn reserve(&mut self, request_bytes: usize, short: bool) -> u64 {
        let request_bytes = narrow(request_bytes);
        self.count_last();
        self.counted = 0;
        if self.places.capacity() == 0 {
            // A client that is blocked needs no more, and there may be many.
            self.places.reserve_exact(1);
        }
        self.places.push_back(Place::Waiting { muted: self.muted, short, request_bytes });
        self.requests += request_bytes as usize;
        self.waiting += 1;
        self.unsized_ += u16::from(!short);
        self.first + self.places.len() as u64 - 1
    }

    /// Returns the number of the next place.
    #[inline]
    pub(crate) fn next_place(&self) -> u64 {
        self.first + self.places.len() as u64
    }

    /// Ends a batch: the replies to its requests are written together.
    pub(crate) fn end_batch(&mut self) {
        let end = self.next_place();
        if self.waiting > 0 && self.batches.back() != Some(&end) {
            self.batches.push_back(end);
        }
    }

    /// Stores the reply to one of `count` parts of a request until all have arrived. Drops it if the connection is
    /// closed.
    pub(crate) fn keep_reply(&mut self, place: u64, index: usize, count: usize, reply: NodeReply) {
        let Some(reserved) = self.place_mut(place) else { return };
        if let Place::Waiting { muted, short, request_bytes } = *reserved {
            let memory = count * size_of::<NodeReply>();
            let replies = vec![Ok(Bytes::new()); count];
            let partial = Partial { muted, short, request_bytes, replies, memory };
            *reserved = Place::Partial(Box::new(partial));
            self.parts += memory;
        }
        let Some(Place::Partial(partial)) = self.place_mut(place) else { return };
        let Some(kept) = partial.replies.get_mut(index) else { return };
        let memory = reply.as_ref().map_or(0, Bytes::len);
        *kept = reply;
        partial.memory += memory;
        self.parts += memory;
        if self.parts >= self.parts_noted as usize + PARTS_STEP {
            self.parts_noted = narrow(self.parts);
            self.wake();
        }
    }

    /// Takes the replies to the parts of a request, whose place must be filled next. `None` if the connection is closed.
    pub(crate) fn take_replies(&mut self, place: u64) -> Option<Vec<NodeReply>> {
        let reserved = self.place_mut(place)?;
        let Place::Partial(partial) = reserved else { return None };
        let Partial { muted, short, request_bytes, memory, .. } = **partial;
        let replies = std::mem::take(&mut partial.replies);
        *reserved = Place::Waiting { muted, short, request_bytes };
        self.parts -= memory;
        self.parts_noted = self.parts_noted.min(narrow(self.parts));
        Some(replies)
    }

    /// Returns whether a place that was reserved and not filled still exists. It goes with the connection.
    pub(crate) fn awaits(&self, place: u64) -> bool {
        (self.first..self.next_place()).contains(&place)
    }

    fn place_mut(&mut self, place: u64) -> Option<&mut Place> {
        self.places.get_mut(place.checked_sub(self.first)? as usize)
    }

    /// Fills a reserved place. Wakes the connection when there is something to write.
    pub(crate) fn fill(&mut self, place: u64, reply: &[u8]) {
        self.fill_with(place, reply.len(), |output| output.extend(reply));
    }

    /// The same for a reply that is not copied if it is large.
    pub(crate) fn fill_shared(&mut self, place: u64, reply: &Bytes) {
        self.fill_with(place, reply.len(), |output| output.extend_shared(reply));
    }

    /// Fills a place with the content of an output, without copying it.
    pub(crate) fn fill_from(&mut self, place: u64, reply: &mut Output) {
        self.fill_with(place, reply.len(), |output| output.append(reply));
    }

    #[inline]
    fn fill_with(&mut self, place: u64, len: usize, write: impl FnOnce(&mut Output)) {
        let Some(index) = place.checked_sub(self.first).map(|index| index as usize) else { return };
        let Some(reserved @ &mut Place::Waiting { muted, short, request_bytes }) =
            self.places.get_mut(index)
        else {
            return;
        };
        self.waiting -= 1;
        self.requests -= request_bytes as usize;
        if !short {
            self.unsized_ -= 1;
            let shift = if self.recent > narrow(REPLY_BYTES_ASSUMED) { 3 } else { 1 };
            self.recent = narrow(len).max(self.recent - (self.recent >> shift));
        }
        if index > 0 {
            let mut output = self.coalescer.take_spare();
            if !muted {
                write(&mut output);
            }
            let len = output.len();
            self.early += len;
            *reserved = Place::Filled(output);
            if index + 1 == self.places.len() {
                self.counted = len;
            }
            return;
        }
        if !muted {
            write(&mut self.ready);
        }
        self.advance();
        let batches = self.batches.len();
        while self.batches.front().is_some_and(|&end| end <= self.first) {
            self.batches.pop_front();
        }
        let whole = self.batches.len() < batches || batches == 0;
        if whole || self.starved || self.ready.len() >= TOGETHER_BYTES_MAX {
            self.awaited.set(0);
            // Even if there is nothing to write: the connection may be waiting for room.
            self.wake();
        } else {
            self.await_batch();
        }
    }

    /// Returns whether the first replies to a batch, which are local ones, wait for the others. The connection is woken
    /// for them.
    #[inline]
    pub(super) fn keeps_together(&mut self) -> bool {
        let waits = !self.batches.is_empty() && (1..TOGETHER_BYTES_MAX).contains(&self.ready.len());
        if waits {
            self.await_batch();
        }
        waits
    }

    fn await_batch(&mut self) {
        if self.awaited.get() == 0 {
            self.awaited.set(self.batches[0]);
            if let Some(waker) = &self.waker {
                self.coalescer.add(waker, &self.awaited);
            }
        }
    }

    /// Moves filled places at the front to the ready replies.
    #[inline(always)]
    fn advance(&mut self) {
        self.first += 1;
        if self.places.len() == 1 {
            // The reply that has just arrived was the only one.
            self.places.clear();
            return;
        }
        self.count_last();
        self.places.pop_front();
        while let Some(Place::Filled(output)) = self.places.front_mut() {
            self.early -= output.len();
            self.ready.append(output);
            self.coalescer.give_spare(std::mem::take(output));
            self.places.pop_front();
            self.first += 1;
        }
        if self.places.is_empty() {
            self.counted = 0;
        }
    }

    /// Returns the number of bytes appended to the last place since it was counted.
    fn uncounted(&self) -> usize {
        match self.places.back() {
            Some(Place::Filled(output)) => output.len() - self.counted,
            _ => 0,
        }
    }

    fn count_last(&mut self) {
        let more = self.uncounted();
        self.early += more;
        self.counted += more;
    }
}

#[cfg(test)]
mod tests;
