//! A transaction across nodes, at its coordinator: locks on slots, and two-phase commit.
//!
//! Its first attempt takes locks as it needs them, and never waits for one. After a conflict it gives all up, and takes
//! those that it has needed so far node by node, in the order of their ids. Only then does it wait, so there is no
//! deadlock. If it keeps meeting others at new keys, it locks whole nodes.
//!
//! While it holds locks, it must not wait for anything on the shared links.

mod tracking;

use crate::cluster::{NodeId, now_ms, slot_of};
use crate::command::{Found, REPEATED_BYTES_MAX, Route, flag, lookup};
use crate::config::Setting;
use crate::coordinator::link::participants::{Inbox, Line};
use crate::coordinator::plan::{Part, Stop};
use crate::coordinator::router::Router;
use crate::coordinator::router::scope::concerns_all;
use crate::resp::{Args, Error, ErrorCode, Proto};
use crate::server::failure::Failure;
use crate::server::{Client, sleep};
use crate::slot::Rules;
use crate::state::transactions::ledger::verb::{ClientMode, Locking, Verb};
use crate::state::transactions::ledger::{ABORTED, CONFLICT, Slots};
use crate::state::{Allowance, colocation};
use crate::stats::{CommonPrefix, Timestamp};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

/// After this many conflicts, a transaction locks whole nodes.
const CONFLICTS_MAX: u32 = 8;
/// Pause before another attempt, unless a table arrives.
const PAUSE: Duration = Duration::from_millis(10);
/// Replies up to this size, in bytes, are accepted whatever `maxmemory-clients` is.
const REPLY_MAX_MIN: u64 = 1 << 20;

/// Why an attempt ends.
#[derive(Debug)]
pub(crate) enum Halt {
    /// Another transaction has a slot.
    Conflict,
    /// A slot is moving, or a node has given the attempt up.
    Again,
    /// A script has run ahead of a call that has failed.
    Overrun,
    /// The client's own link to this node must be identified first.
    Unlinked(NodeId),
    /// The client gets this error.
    Fail(Error),
    /// A node has not confirmed the commit.
    InDoubt,
}

impl From<Error> for Halt {
    fn from(error: Error) -> Self {
        match error {
            _ if error == CONFLICT => Halt::Conflict,
            _ if error == ABORTED => Halt::Again,
            _ => Halt::Fail(error),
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
}

/// When the reply to a command is needed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum When {
    /// From [`Txn::replies`]. The node has to draft it.
    Now,
    /// Never, but the node drafts it. If it `raises`, an error ends the attempt with [`Halt::Overrun`].
    Never { raises: bool },
    /// From [`Txn::commit`], if at all.
    AtCommit,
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

/// A transaction. Dropping it aborts it.
pub(crate) struct Txn {
    pub(crate) router: Rc<Router>,
    /// The client's own links, if it is tracked.
    own: Option<Rc<Router>>,
    is_quiet: bool,
    /// A node whose memory is full refuses it, if it may need more there.
    pub(crate) needs_room: bool,
    /// After such a refusal it is repeated with `is_full`, so that a script gets the error and can handle it.
    pub(crate) repeats_if_full: bool,
    pub(crate) is_full: bool,
    /// The current command comes from a script.
    pub(crate) in_script: bool,
    /// Scripts may go on without the replies that they discard. Not after an overrun.
    pub(crate) may_run_ahead: bool,
    /// For each reply to come that nobody reads, whether it raises.
    unread: Vec<bool>,
    inbox: Rc<Inbox>,
    participants: Vec<Participant>,
    writes: bool,
    is_prepared: bool,
    is_committing: bool,
    /// The time of its commands, once one is executed, and how many participants know it.
    time: Option<(u64, Instant)>,
    timed: usize,
    /// The slots that its attempts have needed.
    wanted: Slots,
    conflicts: u32,
    /// How long it has waited for tables.
    waited: Duration,
    /// The generation of the rules by which this attempt computes slots.
    rules: u64,
    prefix: CommonPrefix,
    /// The bytes of the replies that this attempt has computed, and keeps until its commit.
    kept: usize,
    allowance: Allowance,
}

impl Txn {
    pub(crate) fn new(router: &Rc<Router>, is_quiet: bool) -> Self {
        Txn {
            router: router.shared(),
            own: router.tracker().map(|_| router.clone()),
            is_quiet,
            needs_room: true,
            repeats_if_full: false,
            is_full: false,
            in_script: false,
            may_run_ahead: true,
            unread: Vec::new(),
            inbox: Inbox::new(),
            participants: Vec::new(),
            writes: false,
            is_prepared: false,
            is_committing: false,
            time: None,
            timed: 0,
            wanted: Slots::NONE,
            conflicts: 0,
            waited: Duration::ZERO,
            rules: Rules::generation(),
            prefix: CommonPrefix::default(),
            kept: 0,
            allowance: Allowance::default(),
        }
    }

    /// Repeats an attempt, which ends with [`Txn::commit`], until it succeeds or fails for good.
    pub(crate) async fn complete<T>(
        mut self,
        mut attempt: impl AsyncFnMut(&mut Txn) -> Result<T, Halt>,
    ) -> Result<T, Failure> {
        loop {
            self.rules = Rules::generation();
            let began = self.router.has_pairs().then(Instant::now);
            let attempted = async {
                if colocation::hold().is_some() {
                    return Err(Halt::Again);
                }
                if self.conflicts > 0 {
                    self.lock_in_order().await?;
                }
                attempt(&mut self).await
            };
            let halt = match attempted.await {
                Ok(result) => return Ok(result),
                Err(halt) => halt,
            };
            self.end(Verb::End);
            // An attempt to connect may take much longer than the pause after it.
            if let (Some(began), Halt::Fail(_)) = (began, &halt) {
                self.waited += began.elapsed();
            }
            if let Err(failure) = self.recover(halt).await {
                self.router.server().transactions.failed.fetch_add(1, Relaxed);
                return Err(failure);
            }
        }
    }

    /// Prepares for another attempt, if one can help.
    async fn recover(&mut self, halt: Halt) -> Result<(), Failure> {
        match halt {
            Halt::Fail(error) if error == Error::OOM && self.repeats_if_full && !self.is_full => {
                self.is_full = true;
            }
            Halt::Fail(error) => self.outlast(error).await?,
            Halt::Conflict => {
                self.conflicts += 1;
                self.router.server().transactions.conflicts.fetch_add(1, Relaxed);
            }
            Halt::InDoubt => {
                let why = "a node did not confirm the commit, which takes effect on all remaining nodes or on none";
                return Err(Failure::MayHaveRun(why.to_owned()));
            }
            Halt::Overrun => self.may_run_ahead = false,
            Halt::Again => self.await_table().await?,
            Halt::Unlinked(node) => {
                if let Err(error) = self.identify_link(node).await {
                    self.outlast(error).await?;
                }
            }
        }
        Ok(())
    }

    /// Pauses if a takeover may end this error, and fails with it otherwise.
    async fn outlast(&mut self, error: Error) -> Result<(), Error> {
        let may_end = self.router.has_pairs() && !self.router.routes().table().is_parked();
        if may_end && error.kind() == ErrorCode::ClusterDown {
            self.await_table().await
        } else {
            Err(error)
        }
    }

    /// Notes the keys of a command for the statistics.
    pub(crate) fn note_keys(&mut self, found: Found, args: Args<'_>) {
        found.row.keys.positions(args).for_each(|at| self.prefix.add(args.at(at)));
    }

    async fn await_table(&mut self) -> Result<(), Error> {
        if self.waited >= self.router.wait_max() {
            return Err(Error::CLUSTER_DOWN);
        }
        let since = Instant::now();
        tokio::select! {
            () = self.router.table_changed() => {}
            () = sleep(PAUSE) => {}
        }
        // A change of the rules takes as long as its keys need.
        if colocation::hold().is_none() || !self.router.server().metadata.is_granted() {
            self.waited += since.elapsed();
        }
        Ok(())
    }

    /// Ends the attempt at its nodes.
    fn end(&mut self, verb: Verb<'_>) {
        if !self.participants.is_empty() {
            self.tell_all(verb, false);
            self.participants.clear();
            self.inbox = Inbox::new();
        }
        (self.writes, self.is_prepared, self.is_committing) = (false, false, false);
        (self.time, self.timed) = (None, 0);
        self.unread.clear();
        (self.kept, self.allowance) = Default::default();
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

    fn tell_all(&self, verb: Verb<'_>, keeps: bool) {
        self.participants.iter().for_each(|one| one.line.send(&self.inbox, verb, b"", keeps));
    }

    /// Tells new participants the time of its commands. That is chosen when it has its first locks, since keys may expire
    /// until then.
    async fn share_time(&mut self) -> Result<(), Halt> {
        if self.time.is_none() {
            self.inbox.answered().await?;
        }
        let now = || (self.router.server().now_us() / 1000, Instant::now());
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
    pub(crate) fn owner(&self, slot: u16) -> Result<NodeId, Halt> {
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
                    if let Slots::These(own) = nodes.entry(self.owner(slot)?).or_insert(Slots::NONE)
                    {
                        own.insert(slot);
                    }
                }
            }
        }
        Ok((nodes, table.epoch()))
    }

    async fn lock_in_order(&mut self) -> Result<(), Halt> {
        let (mut nodes, epoch) = self.by_node(&self.wanted)?;
        if self.conflicts >= CONFLICTS_MAX {
            nodes.values_mut().for_each(|slots| *slots = Slots::All);
        }
        for (node, slots) in nodes {
            self.join((node, epoch), slots, Locking::Await).await?;
            self.inbox.replies().await?;
        }
        Ok(())
    }

    /// Asks for locks. A conflict shows when replies are awaited.
    pub(crate) async fn lock(&mut self, slots: Slots) -> Result<(), Halt> {
        self.wanted.add(&slots);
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
            let link = self.router.routes().participant_link(node)?;
            let table = self.router.routes().shared_table();
            let mut nodes = (0..table.nodes().len()).map(|at| table.node(at));
            let member = nodes.find(|it| it.id == Some(node)).ok_or(Halt::Again)?.number;
            let line = link.line(epoch).await?;
            if line.party.node != node {
                return Err(Halt::Again);
            }
            self.participants.push(Participant { line, member, slots: Slots::NONE, queued: 0 });
        }
        let index = known.unwrap_or(self.participants.len() - 1);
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
        let epoch = self.router.routes().table().epoch();
        let index = self.join((node, epoch), Slots::NONE, Locking::Begin).await?;
        self.writes |= !found.row.has(flag::READONLY);
        if found.row.has(flag::WRITE) {
            self.track(node, None)?;
        }
        if when != When::AtCommit {
            self.share_time().await?;
        }
        if let When::Never { raises } = when {
            self.unread.push(raises);
        }
        let (is_queued, events) = (when == When::AtCommit, mode.events.as_bytes());
        let mode = ClientMode { db: mode.db, proto: mode.proto, is_quiet: self.is_quiet };
        let one = &mut self.participants[index];
        one.line.send(&self.inbox, Verb::Add { is_queued, mode, events }, request, !is_queued);
        let element = one.queued;
        one.queued += usize::from(is_queued);
        Ok((index, element))
    }

    /// Locks the keys of a command, which must be on one node, and sends it there. Returns as [`Txn::send_part`].
    pub(crate) async fn send(
        &mut self,
        args: Args<'_>,
        mode: Mode<'_>,
        when: When,
    ) -> Result<(usize, usize), Halt> {
        let found = lookup(args)?;
        self.note_keys(found, args);
        let node = self.owner(found.row.keys.first(args).map_or(0, slot_of))?;
        self.lock(slots_of(found, args)).await?;
        let mut part = Part::whole(0, mode.db, args);
        self.send_part((node, found), part.request.as_bytes(), mode, when).await
    }

    /// Sends a verb to the node of a locked slot. Its reply comes from [`Txn::replies`].
    pub(crate) fn ask(&self, slot: u16, verb: Verb<'_>) -> Result<(), Halt> {
        let node = self.owner(slot)?;
        let one = self.participants.iter().find(|one| one.line.party.node == node);
        one.ok_or(Halt::Again)?.line.send(&self.inbox, verb, b"", true);
        Ok(())
    }

    /// Waits for the nodes. Returns the replies to the commands that were sent with [`When::Now`] since the last call.
    pub(crate) async fn replies(&mut self) -> Result<Vec<Bytes>, Halt> {
        let unwrap = |reply: Bytes| reply.slice(reply.len().min(b"*1\r\n".len())..);
        let mut replies = self.inbox.replies().await?.into_iter().map(unwrap);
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

    /// Waits until it holds all its locks, and the nodes have promised to commit its writes.
    pub(crate) async fn prepare(&mut self) -> Result<(), Halt> {
        let has_other_rules = colocation::hold().is_some() || self.rules != Rules::generation();
        if has_other_rules && !self.is_prepared {
            return Err(Halt::Again);
        }
        if self.writes && !std::mem::replace(&mut self.is_prepared, true) {
            let parties = self.participants.iter().flat_map(|one| one.line.party.encode());
            let parties: Vec<u8> = parties.collect();
            let (epoch, needs_room) = (self.router.routes().table().epoch(), self.needs_room);
            self.tell_all(Verb::Prepare { epoch, parties: &parties, needs_room }, false);
        }
        self.replies().await.map(drop)
    }

    /// Commits unless the server has closed the client's connection. The client may have gone on with a new connection
    /// while this transaction waited, and would find its older write applied after its newer ones.
    pub(crate) async fn commit_for(&mut self, client: &Client) -> Result<Vec<Bytes>, Halt> {
        self.prepare().await?;
        if client.is_killed() {
            return Err(Halt::Fail(Error::new("ERR the connection was closed")));
        }
        self.commit().await
    }

    /// Commits. Returns, for each participant, the array of the replies that were left for now. What the transaction has
    /// read counts only if this succeeds.
    pub(crate) async fn commit(&mut self) -> Result<Vec<Bytes>, Halt> {
        self.prepare().await?;
        self.share_time().await?;
        let bytes_max = match self.router.server().config.clients_limit() {
            0 => REPEATED_BYTES_MAX as u64,
            limit => limit.clamp(REPLY_MAX_MIN, REPEATED_BYTES_MAX as u64),
        };
        debug_assert!(!self.is_committing, "an attempt is committed twice");
        debug_assert!(
            self.time.is_none() || self.timed == self.participants.len(),
            "a participant lacks the time"
        );
        self.tell_all(Verb::Commit { bytes_max }, true);
        self.is_committing = true;
        let replies = self.inbox.replies().await;
        if replies.is_ok() {
            let server = self.router.server();
            let (nodes, separator) =
                (self.participants.len(), server.config.text_of(Setting::StatsSeparator));
            server.transactions.note_commit(&self.prefix, nodes, &separator, now_ms());
        }
        if replies.is_err() && self.writes {
            self.tell_all(Verb::Seal, false);
            let outcome = Box::pin(self.learn_outcome()).await;
            self.end(Verb::Forget);
            return outcome;
        }
        self.end(Verb::End);
        Ok(replies?)
    }

    /// Waits until the parties, or their standbys, have decided a commit that not all have confirmed.
    async fn learn_outcome(&self) -> Result<Vec<Bytes>, Halt> {
        if !self.router.server().hides_failovers() {
            return Err(Halt::InDoubt);
        }
        let (since, mut replies) = (Timestamp::now(), Vec::new());
        for (place, one) in self.participants.iter().enumerate() {
            let reply = match self.inbox.arrived(place) {
                None => self.router.inquire(one.member, self.inbox.id, Verb::Outcome, since).await,
                arrived => arrived,
            };
            replies.push(reply.or_else(|| self.inbox.arrived(place)).ok_or(Halt::InDoubt)?);
        }
        // A standby has not tracked the reads.
        self.own.iter().for_each(|own| own.forget_all());
        match replies.iter().filter(|reply| reply.is_empty()).count() {
            0 => Ok(replies),
            aborted if aborted == replies.len() => Err(Halt::Again),
            _ => Err(Halt::InDoubt),
        }
    }
}

impl Drop for Txn {
    fn drop(&mut self) {
        if self.is_committing {
            self.tell_all(Verb::Seal, false);
        }
        self.end(if self.is_committing { Verb::Forget } else { Verb::End });
    }
}

/// Returns the slots that a transaction locks for a command.
pub(crate) fn slots_of(found: Found, args: Args<'_>) -> Slots {
    let row = found.row;
    match row.route {
        Route::Channel => Slots::from_iter([slot_of(args.at(1))]),
        _ if concerns_all(found) => Slots::All,
        _ => row.keys.positions(args).map(|at| slot_of(args.at(at))).collect(),
    }
}
