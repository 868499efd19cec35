//! A node's branch of a transaction across nodes: `LARDER TXN id verb ...`, on a link that a coordinator's worker shares
//! among its transactions. No request on it waits, and a refused one aborts a branch that is not prepared.
//! `state/transactions/ledger/verb.rs` defines the verbs.
//!
//! Before the commit, commands change only drafts. So nothing is ever undone, and the journal, walks, subscribers and
//! blocked clients need not know of transactions.
//!
//! A `numbered` branch gets all its `commands` with the prepare, and needs no drafts. A checked `reading` is no transaction,
//! but has the same form.

mod apply;
mod batch;
mod commands;
mod condense;
mod draft;
mod listing;
mod numbered;
mod reading;

use super::member::NO_LEASE;
use super::{Node, cold, intake, recording};
use crate::cluster::commit::{Commit, Party};
use crate::cluster::{Fence, now_ms, slot_of};
use crate::command::{Action, NO_PARTS, flag, lookup};
use crate::resp::{Args, Error, Output, Proto, Reply};
use crate::server::{Call, Client, Outcome, Server, Session, sleep};
use crate::state::NodeHandle;
use crate::state::colocation;
use crate::state::transactions::ledger::verb::{
    ClientMode, Locking, Proposal, Replying, VALUE_SETTINGS, Verb, number,
};
use crate::state::transactions::ledger::{ABORTED, Claim, Slots, Step};
use crate::state::transactions::packed::Unpacked;
use crate::stats::clock::{from_unix, to_unix};
use crate::store::{Policy, Store};
use crate::task::spawn_local;
use commands::Commands;
use draft::Drafter;
use std::sync::Arc;
use std::time::Duration;

/// Interval between reviews of the ledger, while it has branches.
const REVIEW: Duration = Duration::from_millis(10);
/// Without its coordinator, a commit leaves out the reads that follow so many bytes of replies.
const UNREAD_BYTES_MAX: usize = 64 << 20;

/// The fields of [`Verb::Add`].
struct Added<'a> {
    replying: Replying,
    mode: ClientMode,
    member: u16,
    events: &'a [u8],
}

impl Node {
    /// Makes this worker end the branches that their coordinators leave behind.
    pub(super) fn begin_reviews(&self) {
        spawn_local(review(self.node.clone()));
    }

    /// Executes LARDER TXN. No shard may be locked.
    #[inline(never)]
    pub(super) fn take_part(&self, call: &mut Call<'_>, args: Args<'_>) -> Outcome {
        if !call.session.is_internal() {
            return call.refuse(NO_PARTS);
        }
        if self.store.tier.is_in_use() && self.waits_for_disk(call, args) {
            return Outcome::Wait;
        }
        let mut output = Output::with_capacity(64);
        let mut reply = Reply::new(&mut output, Proto::Resp2);
        call.session.execution.in_exec = true;
        let done = number(args.at(2)).and_then(|id| {
            let done = self.follow(call, id, args.inner(3), &mut reply);
            done.inspect_err(|_| self.node.ledger.seal(id))
        });
        // The verb may have committed or aborted the branch that others have waited for.
        numbered::run_due(&self.node, call.stats, call.session);
        call.session.execution.in_exec = false;
        if let Err(error) = done {
            reply.out.clear();
            reply.error(&error);
        }
        call.replies.borrow_mut().writer().append(&mut output);
        // The commands count, not the steps of the protocol.
        Outcome::Pending
    }

    /// Returns whether a step must wait for cold values or for room. Unlike a lock, the disk waits for no transaction.
    fn waits_for_disk(&self, call: &mut Call<'_>, args: Args<'_>) -> bool {
        if let Ok((Verb::Read { packed, .. } | Verb::Propose(Proposal { packed, .. }), _)) =
            Verb::parse(args.inner(3))
        {
            let unpacked = Unpacked::new(packed);
            let commands = unpacked.as_ref().and_then(|it| Commands::new(&self.store, it).ok());
            return commands.is_some_and(|commands| {
                let Ok(mut keyspace) = self.store.request(commands.shards, 0, call.now) else {
                    return false;
                };
                cold::must_all_wait(&self.node, call, &mut keyspace, commands.requests())
                    == Ok(true)
            });
        }
        let Some((db, command)) = Verb::command_in(args) else { return false };
        let Ok(found) = lookup(command) else { return false };
        let keys = found.row.keys.positions(command).map(|at| command.at(at));
        let Ok(mut keyspace) = self.store.request_keys(db, call.now, keys) else { return false };
        // The prepare refuses what does not fit, for all steps together.
        let request = std::iter::once((db, (found, command)));
        cold::must_all_wait(&self.node, call, &mut keyspace, request).unwrap_or(false)
    }

    fn follow(
        &self,
        call: &mut Call<'_>,
        id: u64,
        args: Args<'_>,
        reply: &mut Reply<'_>,
    ) -> Result<(), Error> {
        let (server, node, ledger) = (call.server, &self.node, &self.node.ledger);
        let cluster = server.member().ok_or(NO_PARTS)?;
        let fences = cluster.fences.as_ref().ok_or(NO_PARTS)?;
        let (fence, (verb, command_at)) = (fences.current(), Verb::parse(args)?);
        match verb {
            Verb::Open => {
                let client = &call.session.client;
                let run = ledger.open(client.clone(), call.session.gate().ok_or(NO_PARTS)?);
                // Its requests name their tables themselves.
                call.session.forget_routes(server);
                call.session.client.connection_state.note_transactions();
                reply.bulk(&Party { node: cluster.id, run, link: client.id }.encode());
                return Ok(());
            }
            Verb::Block(mode) => self.block_for(call, id, mode, args.inner(command_at))?,
            Verb::Cancel => {
                self.cancel_for(call, id, reply);
                return Ok(());
            }
            Verb::Forget => self.forget_for(call, id),
            Verb::Time { unix_ms, elapsed_ms } => {
                ledger.set_time(id, (from_unix(unix_ms), elapsed_ms), call.now)
            }
            Verb::Register => recording::register(node, call, id)?,
            Verb::Confirm { number } => {
                let recorder = call.session.client.recorder.get().ok_or(NO_PARTS)?;
                node.completions.confirm(recorder, number);
            }
            Verb::Report => return recording::report(node, id, reply),
            Verb::Outcome => return recording::outcome(node, id, reply),
            Verb::End => {
                ledger.end(id);
                server.waiters.delegated.forget(&node.replication, id);
            }
            Verb::Seal => ledger.seal(id),
            Verb::Settle => {}
            Verb::ReadCopy { bytes_max, packed } => {
                let reader = (&mut *call.session, &**call.stats, call.now);
                return self.read(reader, (packed, bytes_max as usize), (true, None), reply);
            }
            Verb::Sync => node.reply_durably(call.session),
            Verb::Commit { bytes_max } => {
                let due = ledger.commit(id)?;
                let writes = due.work.writes > 0;
                apply::apply(node, call.stats, call.session, due, bytes_max as usize, reply);
                if ledger.has_others(id) {
                    // After this reply, they forget the outcome.
                    node.reply_durably(call.session);
                }
                if writes {
                    // The standby was lost after the promise to commit, so this must not count as confirmed.
                    node.check_kept(server)?;
                }
                // The slots may have another primary, so what was read may be stale.
                return if cluster.has_lease() { Ok(()) } else { Err(NO_LEASE) };
            }
            Verb::Decide { number, bytes_max } => {
                ledger.decide(id, number, bytes_max as usize)?;
                reply.simple("WAIT");
                return Ok(());
            }
            _ if !fence.holds(now_ms()) => return Err(NO_LEASE),
            _ if cluster.stop.is_sealed() => return Err(Error::CLUSTER_DOWN),
            _ if colocation::hold().is_some_and(|hold| hold.is_frozen) => return Err(ABORTED),
            Verb::Lock { how, epoch, slots } => {
                let (begins, is_shared) = (how != Locking::More, how == Locking::Share);
                let waits = is_shared || how == Locking::Await;
                let claim = Claim { slots: Slots::decode(slots), epoch, begins, waits, is_shared };
                if !ledger.lock(
                    (id, &call.session.client),
                    claim,
                    (&fence, &server.config, call.now),
                )? {
                    reply.simple("WAIT");
                    return Ok(());
                }
            }
            Verb::Propose(proposal) => {
                let number = self.propose(call, (id, &fence), proposal)?;
                reply.array(1);
                reply.int(number as i64);
                return Ok(());
            }
            Verb::Read { bytes_max, packed } => {
                let reader = (&mut *call.session, &**call.stats, call.now);
                return self.read(reader, (packed, bytes_max as usize), (false, None), reply);
            }
            Verb::Count { db, kind, key } => {
                // `work` refuses a branch without locks. The coordinator cannot tell an aborted wait from a granted
                // lock, and would otherwise answer its client from a key that another transaction has locked.
                let stock = ledger.work(id, |_| self.stock(call.now, (db, key), kind))?;
                stock.reply(reply);
                return Ok(());
            }
            Verb::Add { replying, mode, member, events } => {
                let added = Added { replying, mode, member, events };
                return self.add(call, (id, &fence), added, args.inner(command_at), reply);
            }
            Verb::Clock => {
                let now = ledger.work(id, |work| Ok(*work.now.get_or_insert(call.now)))?;
                reply.array(1);
                reply.array(1 + VALUE_SETTINGS.len());
                reply.int(to_unix(now) as i64);
                VALUE_SETTINGS.iter().for_each(|&it| reply.int(server.config.number_of(it) as i64));
                return Ok(());
            }
            Verb::Advance { ms } => ledger.work(id, |work| {
                work.now = work.now.map(|now| now.saturating_add(ms));
                Ok(())
            })?,
            Verb::Track { client, key } => ledger.work(id, |work| {
                work.tracker = client;
                if let Some(key) = key {
                    work.bytes += key.len() + size_of::<(usize, Vec<u8>)>();
                    work.reads.push((work.writes, key.to_vec()));
                }
                Ok(())
            })?,
            Verb::Prepare { epoch, parties, needs_room } => {
                let (_, others) = parties_of(server, parties)?;
                let keeps_outcome = server.hides_failovers();
                ledger.work(id, |work| {
                    work.keeps_outcome = keeps_outcome;
                    batch::check_waiters(server, work)?;
                    if node.store.tier.is_in_use() {
                        apply::check_returning(node, work, call.now)?;
                    }
                    match needs_room || work.receives_value {
                        true => apply::make_room(node, work, call.now),
                        false => Ok(()),
                    }
                })?;
                if keeps_outcome {
                    self.keep_outcome(call, id);
                }
                ledger.prepare(id, Commit::prepare(epoch, others))?;
                if ledger.has_others(id) {
                    node.reply_durably(call.session);
                }
            }
        }
        reply.ok();
        Ok(())
    }

    /// Keeps the reply to a commit from now on, for a coordinator that may have to ask this node or its standby again.
    fn keep_outcome(&self, call: &Call<'_>, id: u64) {
        let outcomes = &call.server.waiters.delegated;
        outcomes.add(id, call.session.client.clone(), Arc::default());
        outcomes.note(&self.node.replication, id, bytes::Bytes::new());
    }

    /// Executes [`Verb::Add`].
    fn add(
        &self,
        call: &mut Call<'_>,
        (id, fence): (u64, &Fence),
        Added { replying, mode, member, events }: Added<'_>,
        command: Args<'_>,
        reply: &mut Reply<'_>,
    ) -> Result<(), Error> {
        let (server, ClientMode { db, proto, is_quiet, is_repeated }, found) =
            (call.server, mode, lookup(command)?);
        let (node, row) = (&self.node, found.row);
        if row.has(flag::NO_MULTI) || row.run.runs.is_some() {
            return Err(Error::SYNTAX);
        }
        let mut keys = row.keys.positions(command).map(|at| command.at(at));
        if !keys.all(|key| fence.slots().has(slot_of(key))) {
            return Err(ABORTED);
        }
        if row.has(flag::WRITE) {
            node.check_writable(server)?;
        }
        let is_importing = node.intake.is_on();
        if is_importing {
            intake::admit(node, call, found, command)?;
        }
        let (is_queued, is_drafted) = (replying == Replying::AtCommit, replying == Replying::Now);
        node.ledger.work(id, |work| {
            if is_queued && member > 0 {
                batch::count_reply(&self.store, work, (member, db), (found, command))?;
            }
            // A drafted step needs its values now, and the commit reads those again that the bound has no room for.
            let values = call.session.at_node.disk.as_mut().map(|disk| disk.take_current());
            work.values.extend(values.iter().flatten().filter(|read| read.has_room()).cloned());
            work.is_read |= !is_queued;
            work.bytes += command.payload_len() + size_of::<Step>();
            work.receives_value |= found.action == Action::PutValue;
            work.steps.push(Step {
                request: Some((found.id, command.to_owned())),
                db,
                proto,
                is_quiet,
                is_repeated: is_repeated && !row.has_effects(),
                events: String::from_utf8_lossy(events).into_owned(),
                writer: work.tracker,
                writes_before: work.writes,
                member,
                is_queued,
                reply: None,
            });
            work.writes += usize::from(row.has(flag::WRITE));
            if is_importing || (work.now.is_none() && is_drafted) {
                work.now = Some(call.now.min(work.now.unwrap_or(u64::MAX)));
                node.ledger.hold_expiry(id, work.now);
            }
            if !is_drafted {
                reply.ok();
                return draft::check_size(server, work);
            }
            let scratch = self.scratch.get_or_init(|| Box::new(Store::new(0, Policy::NoEviction)));
            let mut result = Drafter { call, store: &self.store, scratch, work }.run()?;
            reply.array(1);
            reply.append(&mut result);
            Ok(())
        })
    }
}

/// Decodes the parties of a transaction. Returns all, and those other than this node.
fn parties_of(server: &Server, encoded: &[u8]) -> Result<(Vec<Party>, Vec<Party>), Error> {
    let all = encoded.chunks(Party::BYTES).map(Party::decode).collect::<Option<Vec<_>>>();
    let (all, own) = (all.ok_or(Error::SYNTAX)?, server.member().ok_or(NO_PARTS)?.id);
    let others = all.iter().filter(|party| party.node != own).copied().collect();
    Ok((all, others))
}

/// Returns the session in which a branch runs without a request of its link.
pub(super) fn stand_in(client: Arc<Client>, server: &Server) -> Session {
    let mut session = Session::new(client, server);
    session.stand_in(true);
    session.execution.in_exec = true;
    session
}

async fn review(node: NodeHandle) {
    let server = &*node.server;
    loop {
        if node.ledger.is_empty() {
            node.ledger.begun.notified().await;
        }
        sleep(REVIEW).await;
        if server.member().is_some_and(|cluster| !cluster.has_lease()) {
            // A waiting transaction keeps its locks at other nodes, and this node would refuse its next step anyway.
            node.ledger.abort_waiting();
        }
        for due in node.ledger.review(&server.config) {
            let mut session = stand_in(due.client.clone(), server);
            let mut unread = Output::default();
            let reply = &mut Reply::new(&mut unread, Proto::Resp2);
            apply::apply(&node, server.stats.worker(0), &mut session, due, UNREAD_BYTES_MAX, reply);
        }
        numbered::run_due(&node, server.stats.worker(0), &mut stand_in(Client::inner(0), server));
    }
}
