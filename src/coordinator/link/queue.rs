//! The requests of a link, in order: those that wait for their replies, followed by the unsent ones.
//!
//! They include announcements: `LARDER EPOCH n` means that the following requests were routed by table n of the
//! cluster, and the previous ones by older tables. A node that has lost slots waits for it before it confirms that it
//! has released them, and a node that does not know table n yet asks for it. So an announcement keeps its position in
//! the order even if the connection breaks ([`Queue::begin`]).

use super::retained::Retained;
use crate::cluster::Epoch;
use crate::coordinator::plan::Envelope;
use crate::resp::{ArgsBuf, Output};
use crate::state::reports::put_client_tag;
use crate::state::transactions::ledger::verb::Verb;
use crate::stats::Timestamp;
use bytes::{Bytes, BytesMut};
use std::collections::VecDeque;
use std::task::Waker;

/// Limits for holding back requests to send them with others in one system call: maximum bytes and turns.
const TOGETHER_BYTES_MAX: usize = 16 * 1024;
const HELD_BACK_MAX: usize = 4;

/// The recipient of a reply.
pub(crate) trait Receiver {
    /// Returns the recipient of the replies before the actual one: those to MULTI and to the commands that it queues.
    fn of_preamble(&self) -> Self;
}

/// The request that a reply is expected for.
pub(crate) enum Expected<T> {
    /// A request of this recipient.
    Reply(T),
    /// A request of this recipient that relied on a SELECT which the node, busy with a script, has refused.
    Unselected(T),
    /// A SELECT that the next request depends on.
    Select,
    /// An auxiliary command, whose reply is ignored: a redis-server may not know it.
    Nothing,
    /// The registration for completion records.
    Registered,
    /// An announcement; `before` is the epoch that was announced previously.
    Announced { before: Epoch },
}

/// A request without a reply yet.
pub(crate) struct InFlight<T> {
    pub(crate) expected: Expected<T>,
    /// The position where it starts, among all bytes ever queued.
    pub(super) begin: u64,
    /// The position where it ends.
    pub(crate) end: u64,
    pub(crate) since: Timestamp,
    /// Its database.
    db: u8,
    /// The highest database that it uses or selects.
    highest_db: u8,
    /// The id of its client; 0 for none.
    pub(super) client: u64,
}

/// Requests that were queued together, such as those from MULTI to EXEC. They are sent again together.
pub(super) struct Group<T> {
    pub(super) encoded: Bytes,
    /// How many of them have got their replies.
    pub(super) answered: usize,
    pub(super) unanswered: Vec<InFlight<T>>,
}

/// Unsent bytes, and requests in flight.
pub(crate) struct Queue<T> {
    pub(crate) out: Output,
    pub(crate) in_flight: VecDeque<InFlight<T>>,
    /// So many of the first requests in flight are parked at the node, or were answered behind a parked one. The latter stay,
    /// so that a broken connection leaves an unbroken series of requests.
    passed: usize,
    /// The positions of the parked ones, and that of the one whose reply comes next, if the node has said so.
    parked: VecDeque<usize>,
    resumed: Option<usize>,
    /// The number of bytes ever queued.
    queued: u64,
    /// The database that is selected after the last request, if known.
    pub(crate) db: Option<u8>,
    /// The client that the last tag has named (`state/reports.rs`).
    client: u64,
    /// Requests carry such tags. This must not end, or the node would take later requests for those of the last client.
    pub(super) has_tags: bool,
    /// Set if the connection is registered for completion records.
    pub(super) retained: Option<Retained>,
    /// The node is busy with a script and may refuse any SELECT, so each request has its own.
    is_busy: bool,
    /// The epoch of the last announcement, sent or queued.
    epoch: Epoch,
    /// The number of turns for which the link has held back requests.
    held_back: usize,
    /// The waker of the link, and whether the link waits for it.
    waker: Option<Waker>,
    rests: bool,
}

impl<T> Default for Queue<T> {
    fn default() -> Self {
        Queue {
            out: Output::default(),
            in_flight: VecDeque::new(),
            passed: 0,
            parked: VecDeque::new(),
            resumed: None,
            queued: 0,
            db: None,
            client: 0,
            has_tags: false,
            retained: None,
            is_busy: false,
            epoch: Epoch::default(),
            held_back: 0,
            waker: None,
            rests: false,
        }
    }
}

impl<T: Receiver> Queue<T> {
    /// Appends a request. Its actual reply goes to `target`.
    pub(crate) fn push(
        &mut self,
        Envelope { db, highest_db, preamble, is_quiet, client }: Envelope,
        since: Timestamp,
        target: T,
        encode: impl FnOnce(&mut Output),
    ) {
        let (unsent, first, begin) = (self.out.len(), self.in_flight.len(), self.queued);
        let in_flight =
            |expected| InFlight { expected, begin, end: begin, since, db, highest_db, client };
        if self.has_tags && self.client != client {
            self.client = client;
            put_client_tag(self.out.buffer(), client);
        }
        if self.db != Some(db) {
            self.db = (!self.is_busy).then_some(db);
            select(db).args().encode_into(self.out.buffer());
            self.in_flight.push_back(in_flight(Expected::Select));
        }
        if is_quiet {
            touch(false).args().encode_into(self.out.buffer());
            self.in_flight.push_back(in_flight(Expected::Nothing));
        }
        for _ in 0..preamble {
            self.in_flight.push_back(in_flight(Expected::Reply(target.of_preamble())));
        }
        encode(&mut self.out);
        self.in_flight.push_back(in_flight(Expected::Reply(target)));
        if is_quiet {
            touch(true).args().encode_into(self.out.buffer());
            self.in_flight.push_back(in_flight(Expected::Nothing));
        }
        self.queued_behind(unsent, first);
    }

    /// Announces a table, unless this one or a later one already was.
    pub(crate) fn announce(&mut self, epoch: Epoch) {
        if epoch <= self.epoch {
            return;
        }
        let expected = Expected::Announced { before: std::mem::replace(&mut self.epoch, epoch) };
        let request = ArgsBuf::build(&[b"LARDER", b"EPOCH", epoch.to_string().as_bytes()]);
        self.insert_own(self.in_flight.len(), expected, |out| request.args().encode_into(out));
    }

    /// Registers the connection for completion records, ahead of all unsent requests. A busy node would refuse that.
    pub(super) fn register(&mut self) {
        if self.retained.is_none() && !self.is_busy {
            let (id, sent) = (self.retained.insert(Retained::new()).id, self.sent());
            let at = self.in_flight.partition_point(|request| request.begin < sent);
            self.insert_own(at, Expected::Registered, |out| Verb::Register.encode(out, id, 0));
        }
    }

    /// Takes the node's reply to the registration.
    pub(super) fn note_registered(&mut self, is_accepted: bool) {
        match &mut self.retained {
            Some(retained) if is_accepted => {
                (retained.answered, retained.is_registered) = (0, true)
            }
            refused => *refused = None,
        }
    }

    /// Keeps a copy of the bytes that are about to be sent, if they may have to be sent again.
    pub(super) fn retain(&mut self) {
        self.retained.iter_mut().for_each(|it| it.add(&self.out, self.queued));
    }

    /// Drops the copies of answered requests. With `confirms`, lets the node drop its records of them now and then.
    pub(super) fn release(&mut self, reply_bytes: usize, confirms: bool) {
        let Some(retained) = &mut self.retained else { return };
        retained.drop_before(self.in_flight.front().map_or(self.queued, |oldest| oldest.begin));
        if confirms && let Some(number) = retained.due_confirmation(reply_bytes) {
            let (id, at) = (retained.id, self.in_flight.len());
            self.insert_own(at, Expected::Nothing, |out| {
                Verb::Confirm { number }.encode(out, id, 0)
            });
        }
    }

    /// Puts requests of a broken connection back, ahead of all others. Nothing may have been sent on the next one yet.
    pub(super) fn put_back(&mut self, groups: Vec<Group<T>>) {
        let (mut bytes, mut requests) = (Output::default(), Vec::new());
        for Group { encoded, answered, unanswered } in groups {
            let Some(&InFlight { since, db, highest_db, client, .. }) = unanswered.first() else {
                continue;
            };
            let begin = bytes.len() as u64;
            if self.has_tags {
                put_client_tag(bytes.buffer(), client);
            }
            select(db).args().encode_into(bytes.buffer());
            bytes.extend_shared(&encoded);
            if self.has_tags {
                // The next request may lack its tag.
                put_client_tag(bytes.buffer(), 0);
            }
            let end = bytes.len() as u64;
            let before =
                [Expected::Select].into_iter().chain((0..answered).map(|_| Expected::Nothing));
            let all = before.chain(unanswered.into_iter().map(|request| request.expected));
            requests.extend(all.map(|expected| InFlight {
                expected,
                begin,
                end,
                since,
                db,
                highest_db,
                client,
            }));
        }
        if !requests.is_empty() {
            self.select_before(0);
            self.insert(0, bytes, requests);
            self.db = None;
        }
    }

    /// Starts a connection while table `epoch` is in use. Returns the epoch to announce first: that of the oldest
    /// queued request. Announcements of later epochs are in the queue.
    pub(crate) fn begin(&mut self, epoch: Epoch) -> Epoch {
        if self.in_flight.is_empty() {
            self.epoch = epoch;
        }
        let first = self.in_flight.iter().find_map(|request| match request.expected {
            Expected::Announced { before } => Some(before),
            _ => None,
        });
        first.unwrap_or(self.epoch)
    }

    /// Updates the positions after requests were queued: before, there were `unsent` bytes, and `first` requests in
    /// flight.
    fn queued_behind(&mut self, unsent: usize, first: usize) {
        self.queued += (self.out.len() - unsent) as u64;
        // The requests of a group count as one: they are sent together.
        for request in self.in_flight.iter_mut().skip(first) {
            request.end = self.queued;
        }
        if unsent == 0 {
            self.wake();
        }
    }

    /// Ends the link's turn: new requests wake it.
    pub(crate) fn rest(&mut self, waker: &Waker) {
        if !self.waker.as_ref().is_some_and(|known| known.will_wake(waker)) {
            self.waker = Some(waker.clone());
        }
        self.rests = true;
    }

    /// Wakes the link, once for all requests that are queued before it runs.
    pub(crate) fn wake(&mut self) {
        if std::mem::take(&mut self.rests)
            && let Some(waker) = &self.waker
        {
            waker.wake_by_ref();
        }
    }

    /// Takes the request that gets the next reply, if that was sent at least partly.
    #[inline]
    pub(crate) fn pop_sent(&mut self) -> Option<Expected<T>> {
        if self.passed > 0 {
            return self.take_behind_parked();
        }
        let sent = self.sent();
        let oldest = self.in_flight.pop_front_if(|oldest| oldest.begin < sent)?;
        self.retained.iter_mut().for_each(|it| it.answered += 1);
        Some(oldest.expected)
    }

    #[cold]
    fn take_behind_parked(&mut self) -> Option<Expected<T>> {
        let expected = std::mem::replace(self.next_mut()?, Expected::Nothing);
        self.passed += usize::from(self.resumed.take().is_none());
        let answered = self.parked.front().copied().unwrap_or(self.passed);
        self.in_flight.drain(..answered);
        self.passed -= answered;
        self.parked.iter_mut().for_each(|position| *position -= answered);
        self.retained.iter_mut().for_each(|it| it.answered += answered as u64);
        Some(expected)
    }

    /// Returns the request that gets the next reply.
    pub(crate) fn next_mut(&mut self) -> Option<&mut Expected<T>> {
        let (sent, at) = (self.sent(), self.resumed.unwrap_or(self.passed));
        self.in_flight.get_mut(at).filter(|next| next.begin < sent).map(|next| &mut next.expected)
    }

    /// Notes that the next request gets its reply later. Returns `None` if there is no such request.
    pub(super) fn park(&mut self) -> Option<()> {
        self.next_mut()?;
        // The node keeps the order of each client's requests. Without tags, those of all clients would wait.
        self.has_tags = true;
        self.parked.push_back(self.passed);
        self.passed += 1;
        Some(())
    }

    /// Notes that the next reply is for one of the parked requests. Returns `None` if there is no such request.
    pub(super) fn resume(&mut self, nth: usize) -> Option<()> {
        self.resumed = Some(self.parked.remove(nth)?);
        Some(())
    }

    /// Returns whether to hold back queued requests until there are more, because the node is busy and the runtime has
    /// not polled often enough for requests of other clients. Under load, many requests thus share a system call, here
    /// and on the node, without waiting for a timer. Must be called once per turn of the link.
    pub(crate) fn holds_back(&mut self) -> bool {
        let unsent = self.out.len();
        let is_busy = self.in_flight.front().is_some_and(|oldest| oldest.begin < self.sent());
        let holds_back =
            (1..TOGETHER_BYTES_MAX).contains(&unsent) && is_busy && self.held_back < HELD_BACK_MAX;
        self.held_back = if holds_back { self.held_back + 1 } else { 0 };
        holds_back
    }

    /// Returns the number of bytes ever sent.
    pub(crate) fn sent(&self) -> u64 {
        self.queued - self.out.len() as u64
    }

    /// Removes and returns the requests for databases that the node does not have, since it has only `databases`.
    /// Nothing may have been sent on the connection yet.
    pub(crate) fn take_out_of_range(&mut self, databases: u8) -> VecDeque<InFlight<T>> {
        if self.in_flight.iter().all(|request| request.highest_db < databases) {
            return VecDeque::new();
        }
        // Positions count all bytes ever queued, so they shift by the size of the removed requests.
        let (mut unsent, end) = (std::mem::take(&mut self.out), self.queued);
        let (mut refused, mut removed, mut last) = (VecDeque::new(), 0, None);
        for mut request in std::mem::take(&mut self.in_flight) {
            // A group of requests shares its range. A SELECT belongs to the group of the request that needs it.
            let range = (request.begin, request.end);
            let is_new = last.replace(range) != Some(range);
            let bytes = if is_new { range.1 - range.0 } else { 0 };
            let mut encoded = unsent.split_to(bytes as usize);
            if request.highest_db >= databases {
                removed += bytes;
                refused.push_back(request);
                continue;
            }
            self.out.append(&mut encoded);
            (request.begin, request.end) = (request.begin - removed, request.end - removed);
            self.in_flight.push_back(request);
        }
        self.queued = end - removed;
        // The next request selects its own database.
        self.db = None;
        refused
    }

    /// Notes whether the node is busy with a script.
    pub(crate) fn note_busy(&mut self, is_busy: bool) {
        self.is_busy = is_busy;
        if is_busy {
            self.db = None;
        }
    }

    /// Handles a SELECT that the node has refused because it is busy with a script. It refuses the requests that were
    /// sent with it as well, unless the script has just ended; the unsent ones get another SELECT.
    pub(crate) fn select_again(&mut self) {
        let sent = self.sent();
        for at in self.passed..self.in_flight.len() {
            let request = &mut self.in_flight[at];
            if matches!(request.expected, Expected::Select) {
                return;
            }
            if request.begin >= sent {
                return self.select_before(at);
            }
            request.expected = match std::mem::replace(&mut request.expected, Expected::Nothing) {
                Expected::Reply(target) => Expected::Unselected(target),
                other => other,
            };
        }
    }

    /// Inserts a SELECT before the first unsent request, which is at this position among those in flight.
    fn select_before(&mut self, at: usize) {
        if let Some(&InFlight { db, .. }) = self.in_flight.get(at) {
            self.insert_own(at, Expected::Select, |out| select(db).args().encode_into(out));
        }
    }

    /// Inserts a request of the link itself before the unsent request at a position, or at the end.
    fn insert_own(&mut self, at: usize, expected: Expected<T>, encode: impl FnOnce(&mut BytesMut)) {
        // The requests that follow rely on the selected database.
        let db = self.in_flight.get(at).map_or(self.db.unwrap_or_default(), |next| next.db);
        let highest_db = if matches!(expected, Expected::Select) { db } else { 0 };
        let mut bytes = BytesMut::new();
        encode(&mut bytes);
        let (end, since) = (bytes.len() as u64, Timestamp::now());
        self.insert(
            at,
            bytes.into(),
            [InFlight { expected, begin: 0, end, since, db, highest_db, client: 0 }],
        );
    }

    /// Inserts requests there. Their positions count from the beginning of their `bytes`.
    fn insert(
        &mut self,
        at: usize,
        mut bytes: Output,
        requests: impl IntoIterator<Item = InFlight<T>>,
    ) {
        let begin = self.in_flight.get(at).map_or(self.queued, |next| next.begin);
        let (shift, mut later) = (bytes.len() as u64, Output::default());
        if begin < self.queued {
            // The rest of a request that was sent in part comes first.
            let earlier = self.out.split_to((begin - self.sent()) as usize);
            later = std::mem::replace(&mut self.out, earlier);
            self.retained.iter_mut().for_each(|it| it.drop_from(begin));
        }
        self.out.append(&mut bytes);
        self.out.append(&mut later);
        self.queued += shift;
        let moved = |by: u64| {
            move |it: InFlight<T>| InFlight { begin: it.begin + by, end: it.end + by, ..it }
        };
        let later = self.in_flight.split_off(at);
        self.in_flight.extend(
            requests.into_iter().map(moved(begin)).chain(later.into_iter().map(moved(shift))),
        );
        self.wake();
    }

    /// Removes the requests that fail because the connection is lost: those that were sent at least partly, and with
    /// `all`, also the unsent ones. The rest is as if it had just been queued for a new connection.
    pub(crate) fn fail(&mut self, all: bool) -> (VecDeque<InFlight<T>>, VecDeque<InFlight<T>>) {
        let sent = self.sent();
        (self.client, self.retained) = (0, None);
        (self.passed, self.parked, self.resumed) = Default::default();
        let unsent = self.in_flight.partition_point(|request| request.begin < sent);
        let unsent = self.in_flight.split_off(unsent);
        let failed = std::mem::replace(&mut self.in_flight, unsent);
        let Some(first) = self.in_flight.front().filter(|_| !all) else {
            self.out = Output::default();
            self.db = None;
            return (failed, std::mem::take(&mut self.in_flight));
        };
        self.out.discard((first.begin - sent) as usize);
        // The next connection has a registration of its own ahead of this one, which the node then refuses.
        for request in
            self.in_flight.iter_mut().filter(|it| matches!(it.expected, Expected::Registered))
        {
            request.expected = Expected::Nothing;
        }
        // A new connection starts in database 0.
        self.select_before(0);
        (failed, VecDeque::new())
    }
}

/// Sets whether the following requests count as accesses.
fn touch(touches: bool) -> ArgsBuf {
    ArgsBuf::build(&[b"CLIENT", b"NO-TOUCH", if touches { b"OFF" } else { b"ON" }])
}

fn select(db: u8) -> ArgsBuf {
    ArgsBuf::build(&[b"SELECT", db.to_string().as_bytes()])
}

#[cfg(test)]
mod tests {
    use super::*;

    type Queue = super::Queue<Nobody>;

    struct Nobody;

    impl Receiver for Nobody {
        fn of_preamble(&self) -> Self {
            Nobody
        }
    }

    fn push(queue: &mut Queue, db: u8, request: &[u8]) {
        let envelope = Envelope::single(db);
        queue.push(envelope, Timestamp::now(), Nobody, |out| out.extend(request));
    }

    /// Sends up to `bytes` bytes, and returns them.
    fn send(queue: &mut Queue, mut bytes: usize) -> Vec<u8> {
        let mut sent = Vec::new();
        let written = queue.out.write_to(|slices| {
            let taken = bytes.min(slices[0].len());
            bytes -= taken;
            sent.extend_from_slice(&slices[0][..taken]);
            if taken == 0 { Err(std::io::ErrorKind::WouldBlock.into()) } else { Ok(taken) }
        });
        assert_eq!(written.unwrap(), sent.len());
        sent
    }

    #[test]
    fn what_was_not_sent_stays_for_the_next_connection() {
        let select = |db: u8| format!("*2\r\n$6\r\nSELECT\r\n$1\r\n{db}\r\n");
        let mut queue = Queue::default();
        for (db, request) in [(3, "first "), (3, "second "), (3, "third "), (5, "fourth ")] {
            push(&mut queue, db, request.as_bytes());
        }
        // The second request is partly sent when the connection breaks.
        let sent = send(&mut queue, select(3).len() + 8);
        assert_eq!(String::from_utf8(sent).unwrap(), format!("{}first se", select(3)));
        let (failed, rest) = queue.fail(false);
        assert_eq!((failed.len(), rest.len()), (3, 0), "SELECT, first, second");
        assert_eq!(queue.in_flight.len(), 4, "SELECT, third, SELECT, fourth");
        assert!(queue.pop_sent().is_none(), "unsent requests get no reply");
        push(&mut queue, 5, b"fifth");
        let expected = format!("{}third {}fourth fifth", select(3), select(5));
        let half = send(&mut queue, select(3).len() + 3);
        let begun = queue.in_flight.iter().filter(|request| request.begin < queue.sent()).count();
        assert_eq!(begun, 2, "{}", String::from_utf8_lossy(&half));
        let sent = [half, send(&mut queue, usize::MAX)].concat();
        assert_eq!(String::from_utf8(sent).unwrap(), expected);
        push(&mut queue, 5, b"sixth");
        let (failed, rest) = queue.fail(true);
        assert_eq!((failed.len(), rest.len()), (5, 1));
        assert!(queue.out.is_empty() && queue.in_flight.is_empty() && queue.db.is_none());
    }

    #[test]
    fn only_the_registration_of_the_current_connection_counts() {
        let mut queue = Queue::default();
        push(&mut queue, 0, b"write");
        queue.register();
        queue.fail(false);
        queue.register();
        let registrations =
            queue.in_flight.iter().rposition(|it| matches!(it.expected, Expected::Registered));
        assert_eq!(registrations, Some(0));
    }

    #[test]
    fn replies_pass_parked_requests_and_only_an_unbroken_series_counts_as_answered() {
        let mut queue = Queue::default();
        for request in ["a ", "b ", "c ", "d "] {
            push(&mut queue, 0, request.as_bytes());
        }
        send(&mut queue, usize::MAX);
        assert!(matches!(queue.pop_sent(), Some(Expected::Select)));
        let unanswered = |queue: &Queue| {
            Vec::from_iter(
                queue.in_flight.iter().map(|it| !matches!(it.expected, Expected::Nothing)),
            )
        };
        queue.park().unwrap();
        queue.pop_sent().unwrap();
        queue.park().unwrap();
        assert_eq!(unanswered(&queue), [true, false, true, true]);
        assert_eq!(queue.resume(2), None);
        queue.resume(1).unwrap();
        queue.pop_sent().unwrap();
        assert_eq!(unanswered(&queue), [true, false, false, true]);
        queue.resume(0).unwrap();
        queue.pop_sent().unwrap();
        assert_eq!(unanswered(&queue), [true]);
        assert!(queue.pop_sent().is_some() && queue.park().is_none());
    }

    #[test]
    fn large_requests_are_not_copied_for_the_next_connection() {
        let (mut queue, value) = (Queue::default(), bytes::Bytes::from(vec![b'x'; 1 << 20]));
        for db in [0, 9, 0] {
            let envelope = Envelope::single(db);
            queue.push(envelope, Timestamp::now(), Nobody, |out| out.extend_shared(&value));
        }
        queue.fail(false);
        assert_eq!(queue.take_out_of_range(9).len(), 2, "SELECT 9 and its request");
        let mut same = 0;
        let written = queue.out.write_to(|slices| {
            same += slices.iter().filter(|slice| slice.as_ptr() == value.as_ptr()).count();
            Ok(slices.iter().map(|slice| slice.len()).sum())
        });
        assert!(written.unwrap() > 2 * value.len() && same == 2, "{same}");
    }

    #[test]
    fn requests_for_databases_that_are_missing_are_taken_out() {
        let mut queue = Queue::default();
        for (db, request) in [(0, "a "), (5, "b "), (5, "c "), (0, "d "), (7, "e ")] {
            push(&mut queue, db, request.as_bytes());
        }
        let group = Envelope { highest_db: 6, preamble: 2, ..Envelope::single(0) };
        queue.push(group, Timestamp::now(), Nobody, |out| out.extend(b"f "));
        assert!(queue.take_out_of_range(16).is_empty());
        let refused = queue.take_out_of_range(5);
        assert_eq!(refused.len(), 3 + 2 + 4, "b, c, e and f, each with its preamble");
        push(&mut queue, 1, b"g ");
        let select = |db: u8| format!("*2\r\n$6\r\nSELECT\r\n$1\r\n{db}\r\n");
        let expected = [select(0), "a ".into(), select(0), "d ".into(), select(1), "g ".into()];
        let sent = send(&mut queue, usize::MAX);
        assert_eq!(String::from_utf8(sent).unwrap(), expected.concat());
        assert_eq!(std::iter::from_fn(|| queue.pop_sent()).count(), 6);
        assert_eq!(queue.sent(), queue.queued);
    }

    #[test]
    fn a_refused_select_is_repeated() {
        let select = |db: u8| format!("*2\r\n$6\r\nSELECT\r\n$1\r\n{db}\r\n");
        let mut queue = Queue::default();
        for request in ["first ", "second ", "third ", "fourth "] {
            push(&mut queue, 3, request.as_bytes());
        }
        send(&mut queue, select(3).len() + 9);
        assert!(matches!(queue.pop_sent().unwrap(), Expected::Select));
        queue.note_busy(true);
        queue.select_again();
        for _ in 0..2 {
            assert!(matches!(queue.pop_sent().unwrap(), Expected::Unselected(_)));
        }
        assert!(queue.pop_sent().is_none(), "the third was not sent");
        // While the node is busy, each request selects its database.
        push(&mut queue, 3, b"fifth ");
        push(&mut queue, 3, b"sixth ");
        let select = select(3);
        let expected = format!("ond {select}third fourth {select}fifth {select}sixth ");
        assert_eq!(String::from_utf8(send(&mut queue, usize::MAX)).unwrap(), expected);
        let rest: Vec<bool> = std::iter::from_fn(|| queue.pop_sent())
            .map(|request| matches!(request, Expected::Select))
            .collect();
        assert_eq!(rest, [true, false, false, true, false, true, false]);
        queue.note_busy(false);
        push(&mut queue, 3, b"seventh ");
        push(&mut queue, 3, b"eighth");
        let expected = format!("{select}seventh eighth");
        assert_eq!(String::from_utf8(send(&mut queue, usize::MAX)).unwrap(), expected);
    }

    #[test]
    fn requests_wait_for_others_while_the_node_is_busy() {
        let mut queue = Queue::default();
        assert!(!queue.holds_back(), "the queue is empty");
        push(&mut queue, 0, b"first");
        assert!(!queue.holds_back(), "the node is idle");
        send(&mut queue, usize::MAX);
        for _ in 0..2 {
            push(&mut queue, 0, b"second");
            for turn in 0..HELD_BACK_MAX {
                assert!(queue.holds_back(), "{turn}");
            }
            assert!(!queue.holds_back(), "the number of turns is limited");
            send(&mut queue, usize::MAX);
        }
        push(&mut queue, 0, &[b'x'; TOGETHER_BYTES_MAX]);
        assert!(!queue.holds_back(), "there are enough bytes");
        push(&mut queue, 0, b"third");
        while queue.pop_sent().is_some() {}
        assert!(!queue.holds_back());
    }

    #[test]
    fn announcements_keep_their_place() {
        let epoch = |n: u64| format!("*3\r\n$6\r\nLARDER\r\n$5\r\nEPOCH\r\n$1\r\n{n}\r\n");
        let select = |db: u8| format!("*2\r\n$6\r\nSELECT\r\n$1\r\n{db}\r\n");
        let mut queue = Queue::default();
        assert_eq!(queue.begin(4), 4, "the current table if nothing is queued");
        push(&mut queue, 3, b"four ");
        queue.announce(5);
        queue.announce(5);
        queue.announce(4);
        push(&mut queue, 3, b"five ");
        queue.announce(6);
        let expected = [select(3), "four ".into(), epoch(5), "five ".into(), epoch(6)].concat();
        // Only "four " has been sent when the connection breaks.
        let sent = send(&mut queue, select(3).len() + 5);
        assert_eq!(String::from_utf8(sent).unwrap(), expected[..select(3).len() + 5]);
        assert_eq!(queue.fail(false).0.len(), 2);
        assert_eq!(queue.begin(6), 4, "later announcements are in the queue");
        // The announcement has been sent, but not the requests after it.
        send(&mut queue, select(3).len() + epoch(5).len());
        let (failed, _) = queue.fail(false);
        assert_eq!(failed.len(), 2, "SELECT, EPOCH 5");
        assert_eq!(queue.begin(6), 5);
        let rest = send(&mut queue, usize::MAX);
        let expected = [select(3), "five ".into(), epoch(6)].concat();
        assert_eq!(String::from_utf8(rest).unwrap(), expected);
        while queue.pop_sent().is_some() {}
        assert_eq!(queue.begin(6), 6);
        // An announcement does not select a database.
        queue.db = None;
        queue.announce(7);
        assert_eq!(send(&mut queue, usize::MAX), epoch(7).as_bytes());
        push(&mut queue, 0, b"seven");
        assert_eq!(send(&mut queue, usize::MAX), [select(0), "seven".into()].concat().as_bytes());
    }
}
