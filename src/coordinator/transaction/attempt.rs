//! One attempt of a transaction across nodes: locks on slots, and two-phase commit. `txn.rs` says in which order the
//! methods of an attempt are called.
//!
//! While an attempt holds locks, it must not wait for a reply on the links that all clients of its worker share. An
//! earlier request on such a link may be waiting for one of these locks, and both would wait for good.

mod copies;
mod numbered;
mod tracking;

pub(super) use copies::SCRATCH;
pub(super) use tracking::{identify_link, tracking_id};

use crate::cluster::{NodeId, now_ms, slot_of};
use crate::command::{Found, REPEATED_BYTES_MAX, Route, channel_slot, flag, lookup};
use crate::config::Setting;
use crate::coordinator::link::participants::{Inbox, Line};
use crate::coordinator::plan::transaction::NodeReplies;
use crate::coordinator::plan::{Part, Stop};
use crate::coordinator::router::Router;
use crate::coordinator::router::scope::concerns_all;
use crate::feature::Feature;
use crate::resp::{Args, Error, Proto};
use crate::server::{Server, timeout};
use crate::slot::Rules;
use crate::state::transactions::ledger::verb::{ClientMode, Locking, Replying, Verb};
use crate::state::transactions::ledger::{ABORTED, CONFLICT, SPLIT, Slots};
use crate::state::{Allowance, colocation, home};
use crate::stats::unix_us;
use crate::stats::{CommonPrefix, Timestamp};
use bytes::Bytes;
use copies::Copies;
use smallvec::SmallVec;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

/// After this many conflicts, a transaction locks whole nodes.
const CONFLICTS_MAX: u32 = 8;
/// Replies up to this size, in bytes, are accepted whatever `maxmemory-clients` is.
const REPLY_MAX_MIN: u64 = 1 << 20;

/// Returns the most bytes of a node's replies to one member.
pub(super) fn reply_bytes_max(server: &Server) -> u64 {
    match server.config.clients_limit() {
        0 => REPEATED_BYTES_MAX as u64,
        limit => limit.clamp(REPLY_MAX_MIN, REPEATED_BYTES_MAX as u64),
    }
}

/// Why an attempt ends.
#[derive(Debug)]
pub(crate) enum Halt {
    /// Another transaction has a slot.
    Conflict,
    /// A slot is moving, or a node has given the attempt up.
    Again,
    /// A script has run ahead of a call that has failed.
    Overrun,
    /// A script that has begun on the worker would have to wait, or takes long.
    NeedsThread,
    /// The client's own link to this node must be identified first.
    Unlinked(NodeId),
    /// The client gets this error.
    Fail(Error),
    /// The member of a batch at this position gets the error, since its script or its client was killed.
    Killed { member: u16, error: Error },
    /// A batch has to end before the member at this position.
    Split { member: u16 },
    /// The batch has lost members after another halt, which may have been a `Fail`.
    Shrunk { has_failed: bool },
    /// A node has not confirmed the commit.
    InDoubt,
}

impl From<Error> for Halt {
    fn from(error: Error) -> Self {
        match error {
            _ if error == CONFLICT => Halt::Conflict,
            _ if error == ABORTED => Halt::Again,
            _ => match error.text().strip_prefix(SPLIT).map(str::parse) {
                Some(Ok(member)) => Halt::Split { member },
                _ => Halt::Fail(error),
            },
        }
    }
}

impl From<Stop> for Halt {
    fn from(stop: Stop) -> Self {
        match stop {
            Stop::Wait => Halt::Again,
            Stop::Fail(error) => Halt::Fail(error),
        }
    }
}

/// How a node executes a command.
#[derive(Clone, Copy)]
pub(crate) struct Mode<'a> {
    pub(crate) db: u8,
    pub(crate) proto: Proto,
    /// See [`Step::events`](crate::state::transactions::ledger::Step::events).
    pub(crate) events: &'a str,
    /// The command comes from a script.
    pub(crate) in_script: bool,
}

impl Mode<'_> {
    /// Returns the mode of a command that a client has sent.
    pub(crate) fn new(db: u8, proto: Proto) -> Self {
        Mode { db, proto, events: "", in_script: false }
    }
}

/// When the reply to a command is needed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum When {
    /// From [`Attempt::replies`]. The node has to draft it.
    Now,
    /// Never, but the node drafts it. If it `raises`, an error ends the attempt with [`Halt::Overrun`].
    Never { raises: bool },
    /// From [`Attempt::commit`], if at all.
    AtCommit,
    /// Never, since the copies have given it.
    Copied,
}

/// A node of an attempt.
struct Participant {
    line: Rc<Line>,
    /// Its number in the table, which its standby gets in a takeover.
    member: u16,
    slots: Slots,
    /// The number of replies that its commit will have.
    queued: usize,
}

impl Participant {
    /// Connects to a node, unless the worker has a connection.
    async fn new(router: &Router, (node, epoch): (NodeId, u64)) -> Result<Self, Halt> {
        let (link, table) =
            (router.routes().participant_link(node)?, router.routes().shared_table());
        let mut nodes = (0..table.nodes().len()).map(|at| table.node(at));
        let member = nodes.find(|it| it.id == Some(node)).ok_or(Halt::Again)?.number;
        let line = link.line(epoch).await?;
        if line.party.node != node {
            return Err(Halt::Again);
        }
        Ok(Participant { line, member, slots: Slots::NONE, queued: 0 })
    }
}

/// Whether a node whose memory is full refuses a transaction that may need more memory there.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Room {
    Unneeded,
    Needed,
    /// After a refusal, the transaction is repeated, so that a script gets the error and can handle it.
    ForScript,
}

/// What an attempt takes over from the earlier ones.
#[derive(Default)]
pub(super) struct Findings {
    /// The slots that they have needed.
    pub(super) slots: Slots,
    conflicts: u32,
    /// The node at which the next attempt waits for its locks, before it asks the others.
    pub(super) contested: Option<NodeId>,
    /// That has not helped, so the next attempt waits at each node in turn.
    is_ordered: bool,
    /// A node has refused a script for lack of memory.
    pub(super) is_full: bool,
    /// A script has run ahead of a call that has failed.
    pub(super) has_overrun: bool,
    /// A script could not end on the worker.
    pub(super) needs_threads: bool,
}

/// What one request of an attempt has used.
#[derive(Default)]
struct Share {
    prefix: CommonPrefix,
    /// The indexes of its participants.
    participants: SmallVec<usize, 4>,
    /// It is in a batch without needing a transaction, so the statistics leave it out.
    is_guest: bool,
    /// The statistics count all nodes of the attempt for this request, not only its participants.
    needs_all_nodes: bool,
    /// It publishes at the node of the home slot, which no colocation rule could spare it.
    uses_home: bool,
}

/// What the nodes have been told.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// They may give the attempt up. An attempt that only reads skips the next phase.
    Open,
    /// They have been asked for their promise to commit.
    Prepared,
    /// They have been told to commit, so the coordinator may not abort any more.
    Committing,
    /// Not all have confirmed that, so they have been asked for the outcome.
    Inquired,
}

/// An attempt. Dropping it aborts it, unless it is committing: the nodes then decide among themselves.
pub(crate) struct Attempt {
    pub(crate) router: Rc<Router>,
    /// The client's own links, if it is tracked.
    own: Option<Rc<Router>>,
    is_quiet: bool,
    /// The nodes have counted the reads of the current member before.
    pub(super) is_repeated: bool,
    room: Room,
    findings: Findings,
    phase: Phase,
    /// For each reply to come that nobody reads, whether it raises.
    unread: Vec<bool>,
    inbox: Rc<Inbox>,
    participants: Vec<Participant>,
    writes: bool,
    /// It has asked the nodes of all its locks to wait for their standbys.
    is_settled: bool,
    /// The time of its commands, once one is executed, and how many participants know it.
    time: Option<(u64, Instant)>,
    timed: usize,
    /// The generation of the rules by which it computes slots.
    rules: u64,
    /// The bytes of the replies that it has computed, and keeps until its commit.
    kept: usize,
    allowance: Allowance,
    /// One for each member so far. Until the first one begins, there is one for the locks of all.
    shares: Vec<Share>,
    copies: Copies,
    /// It has asked for locks or replies since it last waited for the nodes, which it has done so often.
    is_asking: bool,
    round_trips: u32,
    /// The first node at which it has had to wait for locks.
    waited_at: Option<NodeId>,
    /// The participants that have not confirmed its commit.
    unconfirmed: Vec<usize>,
    /// The highest proposal, if its branches are ordered by numbers.
    number: Option<u64>,
    /// Its numbered branches must be kept until the logs are synced.
    needs_sync: bool,
}

impl Attempt {
    pub(super) fn new(router: Rc<Router>, own: Option<Rc<Router>>, findings: Findings) -> Self {
        Attempt {
            router,
            own,
            is_quiet: false,
            is_repeated: false,
            room: Room::Unneeded,
            findings,
            phase: Phase::Open,
            unread: Vec::new(),
            inbox: Inbox::new(),
            participants: Vec::new(),
            writes: false,
            is_settled: false,
            time: None,
            timed: 0,
            rules: Rules::generation(),
            kept: 0,
            allowance: Allowance::default(),
            shares: vec![Share::default()],
            copies: Copies::default(),
            is_asking: false,
            round_trips: 0,
            waited_at: None,
            unconfirmed: Vec::new(),
            number: None,
            needs_sync: false,
        }
    }

    /// After a conflict, waits for the locks of these slots, and of those that the earlier attempts have needed.
    pub(crate) async fn begin(&mut self, slots: &Slots) -> Result<(), Halt> {
        self.await_locks(slots, Locking::Await).await
    }

    async fn await_locks(&mut self, slots: &Slots, how: Locking) -> Result<(), Halt> {
        self.findings.slots.add(slots);
        if colocation::hold().is_some() {
            return Err(Halt::Again);
        }
        let Findings { conflicts, contested, is_ordered, .. } = self.findings;
        if contested.is_none() && !is_ordered {
            return Ok(());
        }
        let (mut nodes, epoch) = self.by_node(&self.findings.slots)?;
        nodes.retain(|&node, _| is_ordered || Some(node) == contested);
        if conflicts >= CONFLICTS_MAX {
            nodes.values_mut().for_each(|slots| *slots = Slots::All);
        }
        for (node, slots) in nodes {
            self.join((node, epoch), slots, how).await?;
            self.inbox.replies().await?;
            self.is_asking = false;
            self.waited_at = self.waited_at.or(self.inbox.take_wait().then_some(node));
        }
        Ok(())
    }

    /// Gives up its locks and writes, and returns what the next attempt has to know.
    pub(super) fn abort(mut self, halt: &Halt) -> Findings {
        let mut findings = std::mem::take(&mut self.findings);
        if matches!(halt, Halt::Shrunk { .. }) {
            findings.slots = Slots::NONE;
        } else if matches!(halt, Halt::Conflict) {
            findings.conflicts += 1;
            findings.is_ordered |= self.waited_at.is_some() || findings.conflicts > 2;
            // Transactions that meet at several nodes must agree on one, or each would hold what the other needs.
            findings.contested = self.inbox.refuser().into_iter().chain(self.waited_at).min();
        }
        findings
    }

    pub(super) fn conflicts(&self) -> u32 {
        self.findings.conflicts
    }

    /// Returns whether it has waited for locks, or follows an attempt that met some.
    pub(super) fn has_waited(&self) -> bool {
        self.contested().is_some()
    }

    /// Returns the node at which other transactions want its slots, if there is one.
    pub(crate) fn contested(&self) -> Option<NodeId> {
        self.waited_at.or(self.findings.contested.filter(|_| self.findings.conflicts > 0))
    }

    /// Begins the commands of the member of a batch at a position.
    pub(crate) fn begin_member(&mut self, position: u16, is_quiet: bool, needs_transaction: bool) {
        self.shares.truncate(position.into());
        self.shares.push(Share { is_guest: !needs_transaction, ..Share::default() });
        (self.is_quiet, self.copies.answered_bytes) = (is_quiet, 0);
    }

    /// Returns the position of the current member.
    pub(super) fn member(&self) -> u16 {
        self.shares.len() as u16 - 1
    }

    fn share(&mut self) -> &mut Share {
        let position = self.member();
        &mut self.shares[usize::from(position)]
    }

    /// Returns whether all nodes of a member have confirmed the commit.
    pub(crate) fn is_confirmed(&self, member: usize) -> bool {
        let participants = self.shares.get(member).map_or(&[][..], |it| &it.participants);
        !participants.iter().any(|it| self.unconfirmed.contains(it))
    }

    /// Returns how often it has waited for replies.
    pub(super) fn round_trips(&self) -> u32 {
        self.round_trips
    }

    pub(super) fn kept_bytes(&self) -> usize {
        self.kept
    }

    /// Makes nodes whose memory is full refuse it, if it may need more there.
    pub(crate) fn need_room(&mut self) {
        if self.room == Room::Unneeded {
            self.room = Room::Needed;
        }
    }

    pub(super) fn room(&self) -> Room {
        self.room
    }

    /// Notes that full memory would have stopped a script at a node.
    pub(super) fn need_room_for_script(&mut self) {
        self.room = Room::ForScript;
    }

    /// Returns whether scripts have to behave as if memory were full.
    pub(super) fn is_full(&self) -> bool {
        self.findings.is_full
    }

    /// Returns whether scripts may go on without the replies that they discard.
    pub(super) fn may_run_ahead(&self) -> bool {
        !self.findings.has_overrun
    }

    pub(super) fn needs_threads(&self) -> bool {
        self.findings.needs_threads
    }

    /// Notes the keys of a command for the statistics.
    pub(crate) fn note_keys(&mut self, found: Found, args: Args<'_>) {
        found.row.keys.positions(args).for_each(|at| self.share().prefix.add(args.at(at)));
        self.share().uses_home |= channel_slot(found.row, args) == Some(home::HOME_SLOT);
    }

    /// Notes for the statistics that the current member has needed all nodes of the attempt. A blocking pop is executed
    /// at one node, but is chosen by the elements at all nodes. If only one node counted, its keys would get no colocation rule.
    pub(crate) fn note_all_nodes(&mut self) {
        self.share().needs_all_nodes = true;
    }

    /// Ends the attempt at its nodes.
    fn end(&mut self, verb: Verb<'_>) {
        self.tell_all(verb, false);
        self.participants.clear();
    }

    /// Counts a reply that is kept until the commit.
    pub(crate) fn keep(&mut self, bytes: usize) -> Result<(), Error> {
        self.kept += bytes;
        self.note_fetched(0)
    }

    /// Sets how many bytes the current command has fetched.
    pub(crate) fn note_fetched(&mut self, bytes: u64) -> Result<(), Error> {
        let server = self.router.server();
        self.allowance.set((&server.clients.in_transactions, &server.config), self.kept, bytes)
    }

    fn parties(&self) -> Vec<u8> {
        self.participants.iter().flat_map(|one| one.line.party.encode()).collect()
    }

    fn tell_all(&self, verb: Verb<'_>, keeps: bool) {
        self.participants.iter().for_each(|one| one.line.send(&self.inbox, verb, b"", keeps));
    }

    /// Tells new participants the time of its commands. That is chosen when it has its first locks, since keys may expire
    /// until then.
    async fn share_time(&mut self) -> Result<(), Halt> {
        if self.time.is_none() {
            self.inbox.answered().await?;
        }
        let now = || (unix_us() / 1000, Instant::now());
        let (time, since) = *self.time.get_or_insert_with(now);
        for one in &self.participants[self.timed..] {
            let verb = Verb::Time { unix_ms: time, elapsed_ms: since.elapsed().as_millis() as u64 };
            one.line.send(&self.inbox, verb, b"", false);
        }
        self.timed = self.participants.len();
        Ok(())
    }

    /// Returns the id of a node of the current table.
    pub(crate) fn id_of(&self, node: usize) -> NodeId {
        self.router.routes().table().node(node).id.unwrap_or_default()
    }

    /// Returns the node of a slot.
    pub(crate) fn primary(&self, slot: u16) -> Result<NodeId, Halt> {
        let node = self.router.node_of(&self.router.routes(), slot)?;
        Ok(self.id_of(node))
    }

    /// Groups slots by their nodes. Also returns the epoch of the table.
    fn by_node(&self, slots: &Slots) -> Result<(BTreeMap<NodeId, Slots>, u64), Halt> {
        let (mut nodes, table) = (BTreeMap::new(), self.router.routes().shared_table());
        match slots {
            Slots::All => {
                nodes.extend((0..table.nodes().len()).map(|at| (self.id_of(at), Slots::All)))
            }
            Slots::These(slots) => {
                for &slot in slots {
                    if let Slots::These(own) =
                        nodes.entry(self.primary(slot)?).or_insert(Slots::NONE)
                    {
                        own.insert(slot);
                    }
                }
            }
        }
        Ok((nodes, table.epoch()))
    }

    /// Asks for locks. A conflict shows when replies are awaited.
    pub(crate) async fn lock(&mut self, slots: Slots) -> Result<(), Halt> {
        self.findings.slots.add(&slots);
        let (nodes, epoch) = self.by_node(&slots)?;
        for (node, slots) in nodes {
            self.join((node, epoch), slots, Locking::Begin).await?;
        }
        Ok(())
    }

    /// Asks for locks at a node, as `first` says if they are the first there. Returns the index of the participant.
    async fn join(
        &mut self,
        (node, epoch): (NodeId, u64),
        slots: Slots,
        first: Locking,
    ) -> Result<usize, Halt> {
        let known = self.participants.iter().position(|one| one.line.party.node == node);
        if known.is_none() {
            let participant = Participant::new(&self.router, (node, epoch)).await?;
            self.participants.push(participant);
        }
        let index = known.unwrap_or(self.participants.len() - 1);
        if !self.share().participants.contains(&index) {
            self.share().participants.push(index);
        }
        let one = &mut self.participants[index];
        let more = slots.without(&one.slots);
        if known.is_none() || more != Slots::NONE {
            let how = if known.is_some() { Locking::More } else { first };
            one.line.send(
                &self.inbox,
                Verb::Lock { how, epoch, slots: &more.encode() },
                b"",
                false,
            );
            one.slots.add(&more);
            (self.is_asking, self.is_settled) = (true, false);
        }
        Ok(index)
    }

    /// Sends a node its encoded share of a command, whose slots must have been locked. Returns the index of the
    /// participant, and that of the reply within its reply to the commit.
    pub(crate) async fn send_part(
        &mut self,
        (node, found): (NodeId, Found),
        request: &[u8],
        mode: Mode<'_>,
        when: When,
    ) -> Result<(usize, usize), Halt> {
        let index = self.enlist(node, found).await?;
        let replying = match when {
            When::Now | When::Never { .. } => Replying::Now,
            When::AtCommit => Replying::AtCommit,
            When::Copied => Replying::Never,
        };
        if replying == Replying::Now {
            self.share_time().await?;
        }
        if let When::Never { raises } = when {
            self.unread.push(raises);
        }
        Ok((index, self.add(index, request, mode, replying)))
    }

    /// Makes a node a participant for a command. Returns the index of the participant.
    async fn enlist(&mut self, node: NodeId, found: Found) -> Result<usize, Halt> {
        let epoch = self.router.routes().table().epoch();
        let index = self.join((node, epoch), Slots::NONE, Locking::Begin).await?;
        self.writes |= !found.row.has(flag::READONLY);
        if found.row.has(flag::WRITE) {
            self.track(node, None)?;
        }
        Ok(index)
    }

    /// Sends a command to a participant. Returns the index of its reply within the reply to the commit.
    fn add(&mut self, index: usize, request: &[u8], mode: Mode<'_>, replying: Replying) -> usize {
        let (member, events) = (self.member(), mode.events.as_bytes());
        let (is_quiet, is_repeated) = (self.is_quiet, self.is_repeated);
        let mode = ClientMode { db: mode.db, proto: mode.proto, is_quiet, is_repeated };
        let (one, asks) = (&mut self.participants[index], replying == Replying::Now);
        one.line.send(&self.inbox, Verb::Add { replying, mode, member, events }, request, asks);
        self.is_asking |= asks;
        let element = one.queued;
        one.queued += usize::from(replying == Replying::AtCommit);
        element
    }

    /// Repeats a command on the copies of its keys, which must be locked. Returns its reply if that is needed before the
    /// commit, and the copies have it. The command must then be sent with [`When::Copied`].
    pub(crate) fn consult(
        &mut self,
        request: (Found, Args<'_>),
        mode: Mode<'_>,
        when: When,
    ) -> Option<Bytes> {
        let is_needed = when != When::AtCommit;
        let has_effect = request.0.row.flags & (flag::WRITE | flag::MAY_REPLICATE) != 0;
        (is_needed || has_effect).then(|| self.copies.execute(request, mode))?.filter(|_| is_needed)
    }

    /// Locks the keys of a command, which must be on one node, and sends it there. Returns as [`Attempt::send_part`].
    pub(crate) async fn send(
        &mut self,
        args: Args<'_>,
        mode: Mode<'_>,
        when: When,
    ) -> Result<(usize, usize), Halt> {
        let found = lookup(args)?;
        self.note_keys(found, args);
        let node = self.primary(found.row.keys.first(args).map_or(0, slot_of))?;
        self.lock(slots_of(found, args)).await?;
        let mut part = Part::whole(0, mode.db, args);
        let copied = self.consult((found, args), mode, when);
        let when = if copied.is_some() { When::Copied } else { when };
        copied
            .into_iter()
            .for_each(|reply| self.inbox.put([&b"*1\r\n"[..], &reply].concat().into()));
        self.send_part((node, found), part.request.as_bytes(), mode, when).await
    }

    /// Sends a verb to the node of a locked slot. Its reply comes from [`Attempt::replies`].
    pub(crate) fn ask(&mut self, slot: u16, verb: Verb<'_>) -> Result<(), Halt> {
        self.ask_node(self.primary(slot)?, verb)
    }

    fn ask_node(&mut self, node: NodeId, verb: Verb<'_>) -> Result<(), Halt> {
        self.is_asking = true;
        self.participant(node)?.line.send(&self.inbox, verb, b"", true);
        Ok(())
    }

    fn participant(&self, node: NodeId) -> Result<&Participant, Halt> {
        self.participants.iter().find(|one| one.line.party.node == node).ok_or(Halt::Again)
    }

    /// Waits for the locks and replies that it has asked for. Returns the replies to the commands that were sent with
    /// [`When::Now`] since the last call.
    pub(crate) async fn replies(&mut self) -> Result<Vec<Bytes>, Halt> {
        let unwrap = |reply: Bytes| reply.slice(reply.len().min(b"*1\r\n".len())..);
        if std::mem::take(&mut self.is_asking) {
            self.round_trips += 1;
            self.inbox.answered().await?;
        }
        let mut replies = self.inbox.take()?.into_iter().map(unwrap);
        // These come first, since others are awaited before the script goes on.
        if self
            .unread
            .drain(..)
            .zip(&mut replies)
            .any(|(raises, reply)| raises && reply.starts_with(b"-"))
        {
            return Err(Halt::Overrun);
        }
        Ok(replies.collect())
    }

    /// Returns why an attempt ends that has met an obstacle. A script may have met it only because it has run ahead.
    pub(crate) fn blame(&self, halt: Halt) -> Halt {
        if matches!(halt, Halt::Fail(_)) && self.unread.contains(&true) {
            Halt::Overrun
        } else {
            halt
        }
    }

    /// Waits for the replies that nobody reads.
    pub(crate) async fn catch_up(&mut self) -> Result<(), Halt> {
        if !self.unread.is_empty() {
            let others = self.replies().await?;
            debug_assert!(others.is_empty(), "a reply that somebody waits for is dropped");
        }
        Ok(())
    }

    /// Has the nodes wait until their standbys have all changes that precede the attempt's locks. Otherwise the attempt might
    /// read such a change and release its locks, while a standby still shows the state before the change. A prepare
    /// includes this wait.
    pub(crate) fn settle(&mut self) {
        let has_readers = || {
            self.router.routes().table().has_pairs()
                && self.router.server().metadata.supports(Feature::StandbyReads)
        };
        if !self.is_settled && self.participants.len() > 1 && has_readers() {
            self.tell_all(Verb::Settle, false);
            (self.is_asking, self.is_settled) = (true, true);
        }
    }

    /// Waits until it holds all its locks, and the nodes have promised to commit its writes.
    pub(crate) async fn prepare(&mut self) -> Result<(), Halt> {
        let has_other_rules = colocation::hold().is_some() || self.rules != Rules::generation();
        if has_other_rules && self.phase == Phase::Open {
            return Err(Halt::Again);
        }
        if self.writes && self.phase == Phase::Open {
            self.phase = Phase::Prepared;
            let parties = self.parties();
            let (epoch, needs_room) =
                (self.router.routes().table().epoch(), self.room != Room::Unneeded);
            self.tell_all(Verb::Prepare { epoch, parties: &parties, needs_room }, false);
            self.is_asking = true;
        } else if self.phase == Phase::Open && self.number.is_none() {
            self.settle();
        }
        self.replies().await.map(drop)
    }

    /// Commits. Returns, for each participant, the array of the replies that were left for now, or nothing if the participant
    /// has not confirmed. What a member has read counts only if [`Attempt::is_confirmed`] says so.
    pub(crate) async fn commit(&mut self) -> Result<NodeReplies, Halt> {
        self.prepare().await?;
        self.share_time().await?;
        let bytes_max = reply_bytes_max(self.router.server());
        debug_assert!(self.phase != Phase::Committing, "an attempt is committed twice");
        debug_assert!(
            self.time.is_none() || self.timed == self.participants.len(),
            "a participant lacks the time"
        );
        let decide = |number| Verb::Decide { number, bytes_max };
        self.tell_all(self.number.map_or(Verb::Commit { bytes_max }, decide), true);
        self.phase = Phase::Committing;
        let replies = self.inbox.replies().await;
        if replies.is_ok() {
            let server = self.router.server();
            let (separator, now) = (server.config.text_of(Setting::StatsSeparator), now_ms());
            for share in self.shares.iter().filter(|it| !it.is_guest) {
                let nodes = match share.needs_all_nodes {
                    true => self.participants.len(),
                    false => share.participants.len(),
                };
                let nodes = nodes.saturating_sub(share.uses_home.into());
                server.transactions.note_commit(&share.prefix, nodes, &separator, now);
            }
        }
        if replies.is_err() && self.writes {
            self.tell_all(Verb::Seal, false);
            let outcome = Box::pin(self.learn_outcome()).await;
            self.end(Verb::Forget);
            self.phase = Phase::Inquired;
            let replies = outcome?;
            self.unconfirmed.extend((0..replies.len()).filter(|&at| replies[at].is_empty()));
            return Ok(NodeReplies::new(replies));
        }
        if self.needs_sync {
            // It ends when all parties have synced the commit.
        } else if replies.is_ok() && self.number.is_some() {
            self.end_numbered();
        } else {
            self.end(Verb::End);
        }
        Ok(NodeReplies::new(replies?))
    }

    /// Waits until the parties, or their standbys, have decided a commit that not all have confirmed.
    async fn learn_outcome(&self) -> Result<Vec<Bytes>, Halt> {
        let (asks, is_first_member) =
            (self.router.server().hides_failovers(), self.shares.len() == 1);
        if !asks && is_first_member {
            return Err(Halt::InDoubt);
        } else if !asks {
            // A numbered branch may wait behind one that is in doubt.
            drop(timeout(self.router.wait_max(), self.inbox.drained()).await);
        }
        let (since, mut replies) = (Timestamp::now(), Vec::new());
        for (place, one) in self.participants.iter().enumerate() {
            let reply = match self.inbox.arrived(place) {
                None if asks => {
                    self.router.inquire(one.member, self.inbox.id, Verb::Outcome, since).await
                }
                arrived => arrived,
            };
            if is_first_member && reply.is_none() && self.inbox.arrived(place).is_none() {
                return Err(Halt::InDoubt);
            }
            replies.push(reply);
        }
        // A standby has not tracked the reads.
        self.own.iter().for_each(|own| own.forget_all());
        // The reply of a party that has aborted is empty.
        let replies =
            (0..).zip(replies).map(|(place, reply)| reply.or_else(|| self.inbox.arrived(place)));
        let replies = Vec::from_iter(replies);
        if replies.iter().all(|reply| reply.as_ref().is_some_and(Bytes::is_empty)) {
            return Err(Halt::Again);
        }
        Ok(replies.into_iter().map(Option::unwrap_or_default).collect())
    }
}

impl Drop for Attempt {
    fn drop(&mut self) {
        let waits = self.round_trips + u32::from(matches!(self.phase, Phase::Committing));
        self.router.server().transactions.round_trips.fetch_add(waits.into(), Relaxed);
        if self.phase == Phase::Committing {
            self.tell_all(Verb::Seal, false);
            self.end(Verb::Forget);
        } else {
            self.end(Verb::End);
        }
    }
}

/// Returns the slots that a transaction locks for a command.
pub(crate) fn slots_of(found: Found, args: Args<'_>) -> Slots {
    let row = found.row;
    match row.route {
        Route::Channel => Slots::from_iter(channel_slot(row, args)),
        _ if concerns_all(found) => Slots::All,
        _ => row.keys.positions(args).map(|at| slot_of(args.at(at))).collect(),
    }
}
