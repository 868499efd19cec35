//! A node's part of a transaction across nodes: `LARDER TXN id verb ...`, on a link that a coordinator's worker shares
//! among its transactions. No request on it waits, and a refused one aborts a part that is not prepared.
//!
//! | verb | meaning |
//! | --- | --- |
//! | `OPEN` | Begins the link. Replies with the node as a [`Party`]. |
//! | `BEGIN epoch slots`, `LOCK epoch slots` | Locks the first slots, or further ones, if they are free. |
//! | `AWAIT epoch slots` | As `BEGIN`, but may reply `+WAIT`. The id is pushed when the wait is over. |
//! | `QUEUE mode events command...` | Adds a command. The mode has three bytes: database, protocol and NO-TOUCH. |
//! | `RUN mode events command...` | The same, but replies with its result at once, in an array. |
//! | `TRACK client [key]` | Attributes the following writes to a tracking link, and a read of the key. |
//! | `TIME time elapsed` | Sets the time of all its commands, before the first is executed. |
//! | `PREPARE epoch parties room` | Promises to commit. With `room` 1, it is refused if memory is full. |
//! | `COMMIT bytes` | Executes the commands and unlocks. Replies with those of `QUEUE`, up to this size. |
//! | `END` | Aborts it, or forgets it after all have committed. |
//! | `SEAL` | Leaves the outcome to the parties (`cluster/commit.rs`). |
//!
//! The verbs for blocked clients are in `node/blocking/delegated.rs`.
//!
//! Before the commit, commands change only drafts. So nothing is ever undone, and the journal, walks, subscribers and
//! blocked clients need not know of transactions.

mod apply;
mod condense;
mod draft;
mod listing;

use super::member::NO_LEASE;
use super::mode::Mode;
use super::{Node, intake};
use crate::cluster::commit::{Commit, Party};
use crate::cluster::{Fence, now_ms, slot_of};
use crate::command::{NO_PARTS, flag, lookup};
use crate::resp::{Args, Error, Output, Proto, Reply, parse_int};
use crate::server::{Call, Outcome, Server, Session, sleep};
use crate::state::ledger::{ABORTED, Claim, Slots, Step};
use crate::store::{Policy, Store};
use draft::Drafter;
use std::sync::Arc;
use std::time::Duration;

/// Interval between reviews of the ledger, while it has parts.
const REVIEW: Duration = Duration::from_millis(10);

fn number(args: Args<'_>, at: usize) -> Result<u64, Error> {
    let number = args.get(at).and_then(parse_int);
    number.and_then(|number| u64::try_from(number).ok()).ok_or(Error::NOT_INTEGER)
}

impl Node {
    /// Makes this worker end the parts that their coordinators leave behind.
    pub(super) fn begin_reviews(&self) {
        tokio::task::spawn_local(review(self.server.clone(), self.store.clone()));
    }

    /// Executes LARDER TXN. No shard may be locked.
    #[inline(never)]
    pub(super) fn take_part(&self, call: &mut Call<'_>, args: Args<'_>) -> Outcome {
        if !call.session.is_internal() {
            return call.refuse(NO_PARTS);
        }
        let mut output = Output::with_capacity(64);
        let mut reply = Reply::new(&mut output, Proto::Resp2);
        call.session.in_exec = true;
        let done = number(args, 2).and_then(|id| {
            let done = self.follow(call, id, args.inner(3), &mut reply);
            done.inspect_err(|_| call.server.ledger.seal(id))
        });
        call.session.in_exec = false;
        if let Err(error) = done {
            reply.out.clear();
            reply.error(&error);
        }
        call.replies.borrow_mut().writer().append(&mut output);
        // The commands count, not the steps of the protocol.
        Outcome::Pending
    }

    fn follow(
        &self,
        call: &mut Call<'_>,
        id: u64,
        args: Args<'_>,
        reply: &mut Reply<'_>,
    ) -> Result<(), Error> {
        let (server, ledger) = (call.server, &call.server.ledger);
        let cluster = server.member().ok_or(NO_PARTS)?;
        let fence = cluster.fences.as_ref().ok_or(NO_PARTS)?.current();
        match (args.at(0), args.len()) {
            (b"OPEN", 1) => {
                let client = &call.session.client;
                let run = ledger.open(client.clone(), call.session.gate().ok_or(NO_PARTS)?);
                // Its requests name their tables themselves.
                call.session.forget_routes(server);
                reply.bulk(&Party { node: cluster.id, run, link: client.id }.encode());
                return Ok(());
            }
            (b"BLOCK", 3..) | (b"CANCEL" | b"FORGET", 1) => {
                return self.follow_delegation(call, id, args, reply);
            }
            (b"TIME", 3) => ledger.set_time(id, (number(args, 1)?, number(args, 2)?), call.now),
            (b"END", 1) => ledger.end(id),
            (b"SEAL", 1) => ledger.seal(id),
            (b"COMMIT", 2) => {
                let bytes_max = number(args, 1)? as usize;
                let due = ledger.commit(id)?;
                let writes = due.work.writes > 0;
                apply::apply(
                    (server, &self.store, call.stats),
                    call.session,
                    due,
                    bytes_max,
                    reply,
                );
                if ledger.has_others(id) {
                    // After this reply, they forget the outcome.
                    server.reply_durably(call.session);
                }
                if writes {
                    // The standby was lost after the promise to commit, so this must not count as confirmed.
                    server.check_writable()?;
                }
                // The slots may have another owner, so what was read may be stale.
                return if cluster.has_lease() { Ok(()) } else { Err(NO_LEASE) };
            }
            _ if !fence.holds(now_ms()) => return Err(NO_LEASE),
            _ if cluster.stop.is_sealed() => return Err(Error::CLUSTER_DOWN),
            (verb @ (b"BEGIN" | b"AWAIT" | b"LOCK"), 3) => {
                let (epoch, slots) = (number(args, 1)?, Slots::decode(args.at(2)));
                let claim =
                    Claim { slots, epoch, begins: verb != b"LOCK", waits: verb == b"AWAIT" };
                if !ledger.lock(
                    (id, &call.session.client),
                    claim,
                    (&fence, &server.config, call.now),
                )? {
                    reply.simple("WAIT");
                    return Ok(());
                }
            }
            (b"PROBE", 4) => return self.probe(call.now, args, reply),
            (b"QUEUE" | b"RUN", 4..) => return self.add(call, (id, &fence), args, reply),
            (b"TRACK", 2 | 3) => ledger.work(id, |work| {
                work.tracker = number(args, 1)?;
                if let Some(key) = args.get(2) {
                    work.bytes += key.len() + size_of::<(usize, Vec<u8>)>();
                    work.reads.push((work.writes, key.to_vec()));
                }
                Ok(())
            })?,
            (b"PREPARE", 4) => {
                let parties = args.at(2).chunks(Party::BYTES).map(Party::decode);
                let mut others: Vec<_> = parties.collect::<Option<_>>().ok_or(Error::SYNTAX)?;
                others.retain(|party| party.node != cluster.id);
                ledger.work(id, |work| match args.is(3, "1") || work.receives_value {
                    true => apply::make_room(server, &self.store, work, call.now),
                    false => Ok(()),
                })?;
                ledger.prepare(id, Commit::prepare(number(args, 1)?, others))?;
                if ledger.has_others(id) {
                    server.reply_durably(call.session);
                }
            }
            _ => return Err(Error::SYNTAX),
        }
        reply.ok();
        Ok(())
    }

    /// Executes QUEUE or RUN.
    fn add(
        &self,
        call: &mut Call<'_>,
        (id, fence): (u64, &Fence),
        args: Args<'_>,
        reply: &mut Reply<'_>,
    ) -> Result<(), Error> {
        let (server, command, is_queued) = (call.server, args.inner(3), args.is(0, "QUEUE"));
        let (Mode { db, proto, is_quiet }, found) = (Mode::parse(args.at(1))?, lookup(command)?);
        let row = found.row;
        if row.has(flag::NO_MULTI) || row.run.runs.is_some() {
            return Err(Error::SYNTAX);
        }
        let mut keys = row.keys.positions(command).map(|at| command.at(at));
        if !keys.all(|key| fence.slots().has(slot_of(key))) {
            return Err(ABORTED);
        }
        if row.has(flag::WRITE) {
            server.check_writable()?;
        }
        let is_importing = server.intake.is_on();
        if is_importing {
            intake::admit(call, found, command)?;
        }
        server.ledger.work(id, |work| {
            work.bytes += command.payload_len() + size_of::<Step>();
            work.receives_value |= found.full_name == "larder|put";
            work.steps.push(Step {
                request: Some((found.id, command.to_owned())),
                db,
                proto,
                is_quiet,
                events: String::from_utf8_lossy(args.at(2)).into_owned(),
                writer: work.tracker,
                writes_before: work.writes,
                is_queued,
                reply: None,
            });
            work.writes += usize::from(row.has(flag::WRITE));
            if is_importing || (work.now.is_none() && !is_queued) {
                work.now = Some(call.now.min(work.now.unwrap_or(u64::MAX)));
                server.ledger.hold_expiry(id, work.now);
            }
            if is_queued {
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

async fn review(server: Arc<Server>, store: Arc<Store>) {
    loop {
        if server.ledger.is_empty() {
            server.ledger.begun.notified().await;
        }
        sleep(REVIEW).await;
        for due in server.ledger.review(&server.config) {
            let mut session = Session::new(due.client.clone(), &server);
            session.stand_in(true);
            session.in_exec = true;
            let mut unread = Output::default();
            let reply = &mut Reply::new(&mut unread, Proto::Resp2);
            apply::apply((&server, &store, server.stats.worker(0)), &mut session, due, 0, reply);
        }
    }
}
