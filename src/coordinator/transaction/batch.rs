//! Executes requests as one transaction, so that they share its round trips and the syncs of its logs.
//!
//! The requests are the *members* of the batch, and may come from several clients (`coordinator/router/scheduler.rs`).
//! The nodes see one transaction with the commands of all members in order, so the rules of `cluster/commit.rs` hold
//! unchanged. The batches of reads (`batch/reading.rs`) and those with numbers (`batch/numbered.rs`) take no exclusive
//! locks, nor do reads whose keys are all in this process (`batch/here.rs`). No member may feel the others:
//!
//! | event | what follows |
//! | --- | --- |
//! | a refusal, or a slot without a primary | The batch is halved, since the error names no member. Only a member that is alone waits for a table, or gets the error. |
//! | a member's client or script is killed | The others are tried again without that member. |
//! | a node asks to end the batch before a member (`node/participant/batch.rs`) | The rest returns to the queue. |
//! | the members so far took long, or have large replies | The rest returns to the queue. |
//! | a member runs for `busy-reply-threshold` | The batch ends before it, or behind it if it is the first. Its script starts again. |
//! | a node does not confirm the commit | Only the members that used this node are in doubt. |

mod here;
mod numbered;
mod packing;
mod reading;

use super::attempt::{Attempt, Halt, Mode, When};
use super::txn::Txn;
use super::{command, queue, script};
use crate::command::scripting::program::Catalog;
use crate::command::{Found, PredictedSession, Route, flag};
use crate::config::Setting;
use crate::coordinator::plan::transaction::{Committed, NodeReplies, Origin, Step, Transaction};
use crate::coordinator::router::Router;
use crate::coordinator::router::scheduler::Batch;
use crate::coordinator::router::scheduler::member::{
    Condition, MEMBERS_MAX, Member, Recipient, Role, Way, Work,
};
use crate::coordinator::router::scope::concerns_all;
use crate::resp::{Args, Error};
use crate::server::failure::Failure;
use crate::server::{Server, sleep};
use crate::state::transactions::ledger::Slots;
use crate::stats::Timestamp;
use crate::task::spawn_local;
use std::rc::Rc;
use std::time::{Duration, Instant};

/// A batch begins no further member after this time, after so many round trips, or with so many bytes of replies.
const RUN_MAX: Duration = Duration::from_millis(50);
const ROUND_TRIPS_MAX: u32 = 8;
const KEPT_BYTES_MAX: usize = 8 << 20;
/// A batch that has waited for its locks takes on the requests that have arrived meanwhile, unless it has had more
/// conflicts than this. Their slots could cause yet another one.
const CONFLICTS_MAX: u32 = 2;
/// The members of a batch without exclusive locks take those if it has waited so long, before its commit.
const PATIENCE: Duration = Duration::from_millis(250);
/// How often connections may read more of their pipelines before a batch starts.
const READS_MAX: usize = 8;

/// Starts the batches of a worker when they are due. Never ends.
pub(crate) async fn follow(router: Rc<Router>) {
    loop {
        router.scheduler.due().await;
        if router.scheduler.take_growth() {
            let_pipelines_arrive(&router).await;
        }
        router.scheduler.take_batches().into_iter().for_each(|batch| start(&router, batch));
    }
}

/// Lets connections read on while they add members. The rest of a pipeline would otherwise wait for a whole batch.
async fn let_pipelines_arrive(router: &Router) {
    for _ in 0..READS_MAX {
        // A connection that has yielded too may run only after this task.
        tokio::task::yield_now().await;
        tokio::task::yield_now().await;
        if !router.scheduler.take_growth() {
            break;
        }
    }
}

fn start(router: &Rc<Router>, batch: Batch) {
    let run = Run { router: router.clone(), batch };
    match run.batch.way {
        Way::Checked => spawn_local(run.read()),
        Way::Numbered | Way::Locked => spawn_local(run.complete()),
    };
}

/// Where the reply to a member comes from.
enum Answer {
    Request(Step),
    Exec(Vec<Step>),
}

impl Answer {
    fn steps(&self) -> &[Step] {
        match self {
            Answer::Request(step) => std::slice::from_ref(step),
            Answer::Exec(steps) => steps,
        }
    }
}

struct Run {
    router: Rc<Router>,
    batch: Batch,
}

impl Run {
    fn slots(&self) -> Slots {
        let members = &self.batch.members;
        // No such command shares a batch.
        if members[0].requests().any(|(found, _)| concerns_all(found)) {
            return Slots::All;
        }
        members.iter().flat_map(|member| &member.slots).copied().collect()
    }

    /// Makes attempts until each member has its reply, or is back in the queue.
    async fn complete(mut self) {
        if self.batch.way == Way::Locked {
            self.answer_here();
        }
        if self.batch.members.is_empty() {
            return self.router.scheduler.release_slots(&mut self.batch.claimed);
        }
        let (router, first) = (self.router.clone(), &self.batch.members[0]);
        let is_numbered = self.batch.way == Way::Numbered;
        let mut txn = match is_numbered {
            true => Txn::new(&router, None),
            false => {
                Txn::new(first.own.as_ref().unwrap_or(&router), router.scheduler.contested.get())
            }
        };
        if first.is_overdue {
            txn.wait_no_longer();
        }
        let run = async |attempt: &mut Attempt| {
            let result = match is_numbered {
                true => self.attempt_numbered(attempt).await,
                false => Box::pin(self.attempt(attempt)).await,
            };
            result.map_err(|halt| self.shrink(halt))
        };
        if let Err(failure) = txn.complete(run).await {
            for member in std::mem::take(&mut self.batch.members) {
                self.fail(member, failure.clone());
            }
        }
        router.scheduler.release_slots(&mut self.batch.claimed);
    }

    /// Removes the members that a halt may concern, unless that would leave none. Returns the halt for those that are left.
    fn shrink(&mut self, halt: Halt) -> Halt {
        let (scheduler, count) = (&self.router.scheduler, self.batch.members.len());
        let has_failed = matches!(halt, Halt::Fail(_));
        match halt {
            Halt::Killed { member, error } if count > 1 => {
                let member = self.batch.members.remove(member.into());
                self.fail(member, error.into());
            }
            Halt::Split { member } if (1..count).contains(&member.into()) => {
                scheduler.put_back(&mut self.batch, member.into(), member.into());
            }
            Halt::Again | Halt::Fail(_) if count > 1 => {
                scheduler.put_back(&mut self.batch, count / 2, count / 2);
            }
            Halt::Again | Halt::Fail(_) => {
                // Others must not wait for a node that they do not need.
                scheduler.release_slots(&mut self.batch.claimed);
                return halt;
            }
            halt => return halt,
        }
        Halt::Shrunk { has_failed }
    }

    /// Returns the members to the queue, from where they take locks.
    fn take_locks(&mut self) {
        self.batch.members.iter_mut().for_each(Member::take_locks);
        self.router.scheduler.put_back(&mut self.batch, 0, MEMBERS_MAX);
    }

    fn fail(&self, member: Member, failure: Failure) {
        self.router.scheduler.finish(&member, failure == Failure::CLUSTER_DOWN);
        match member.recipient {
            Recipient::Task(single) => drop(single.result.send(Err(failure))),
            Recipient::Client(caller) => {
                let is_exec = matches!(member.work, Work::Exec(_));
                let failure = if is_exec { queue::failure(failure).into() } else { failure };
                caller.answer(&failure.encode(), Timestamp::now());
            }
        }
    }

    /// Succeeds when all members of the batch are answered.
    async fn attempt(&mut self, attempt: &mut Attempt) -> Result<(), Halt> {
        let router = self.router.clone();
        let scheduler = &router.scheduler;
        attempt.begin(&self.slots()).await?;
        if attempt.has_waited() && attempt.conflicts() <= CONFLICTS_MAX {
            self.note_wait(attempt);
            scheduler.enlarge(&mut self.batch).into_iter().for_each(|other| start(&router, other));
        }
        if !self.may_commit()? {
            self.withdraw();
            return Ok(());
        }
        attempt.lock(self.slots()).await?;
        if !self.batch.members.iter().flat_map(Member::requests).any(|(it, _)| it.row.has_effects())
        {
            // Later, that would cost a round trip of its own.
            attempt.settle();
        }
        let answers = self.submit_in_time(attempt).await?;
        let is_whole = answers.len() == self.batch.members.len();
        scheduler.put_back(&mut self.batch, answers.len(), 2 * answers.len());
        attempt.prepare().await?;
        if !self.may_commit()? || self.has_watch_changed().await? {
            self.withdraw();
            return Ok(());
        }
        if is_whole {
            scheduler.widen();
        }
        // The next batch asks for its locks directly behind this commit.
        scheduler.contested.set(attempt.contested());
        scheduler.release_slots(&mut self.batch.claimed);
        let replies = attempt.commit().await?;
        self.answer(attempt, answers, replies);
        Ok(())
    }

    /// Runs [`submit_all`], but lets nobody wait for a long script here. At the nodes, those who wait for it get `-BUSY`.
    async fn submit_in_time(&mut self, attempt: &mut Attempt) -> Result<Vec<Answer>, Halt> {
        let Batch { members, claimed, .. } = &mut self.batch;
        {
            let mut submitting = std::pin::pin!(submit_all(attempt, members));
            tokio::select! {
                biased;
                answers = &mut submitting => return answers,
                () = becomes_busy(self.router.server()) => {}
            }
            if members.len() == 1 {
                self.router.scheduler.release_slots(claimed);
                return submitting.await;
            }
        }
        Err(Halt::Split { member: attempt.member().max(1) })
    }

    /// Counts a key of the first member at the node where the batch had to wait for another worker's transaction.
    fn note_wait(&self, attempt: &Attempt) {
        let is_there = |slot: u16| attempt.primary(slot).ok() == attempt.contested();
        self.batch.members[0].note_wait(self.router.server(), is_there);
    }

    /// Returns whether the conditions of the members hold, as far as this server can tell.
    fn may_commit(&self) -> Result<bool, Halt> {
        self.check_clients()?;
        Ok(match self.batch.members[0].condition() {
            Condition::Connected | Condition::PutsBack => true,
            Condition::Unchanged(watch) => watch.is_on(&self.router),
            Condition::Blocked(blocked) => {
                blocked.ticket.is_waiting() && !self.batch.members[0].client.has_left()
            }
        })
    }

    /// Fails if the server has closed the connection of a member: see [`Condition::Connected`].
    fn check_clients(&self) -> Result<(), Halt> {
        let is_closed =
            |it: &Member| it.client.is_killed() && !matches!(it.condition(), Condition::PutsBack);
        let closed = self.batch.members.iter().position(is_closed);
        let error = Error::new("ERR the connection was closed");
        closed.map_or(Ok(()), |at| Err(Halt::Killed { member: at as u16, error }))
    }

    /// Asks the nodes about the keys that the only member watches, if there are any.
    async fn has_watch_changed(&mut self) -> Result<bool, Halt> {
        let Member { recipient: Recipient::Task(single), mode, .. } = &mut self.batch.members[0]
        else {
            return Ok(false);
        };
        let Condition::Unchanged(watch) = &mut single.condition else { return Ok(false) };
        let has_changed = Box::pin(watch.has_changed(*mode)).await;
        self.check_clients().map(|()| has_changed)
    }

    /// Ends a batch of one whose condition has ceased to hold.
    fn withdraw(&mut self) {
        for member in self.batch.members.drain(..) {
            self.router.scheduler.finish(&member, false);
            if let Recipient::Task(single) = member.recipient {
                drop(single.result.send(Ok(None)));
            }
        }
    }

    fn answer(&mut self, attempt: &Attempt, answers: Vec<Answer>, mut replies: NodeReplies) {
        let now = Timestamp::now();
        self.router.server().transactions.note_batch(answers.len());
        let members = std::mem::take(&mut self.batch.members);
        for (position, (member, answer)) in members.into_iter().zip(answers).enumerate() {
            let has_replies = answer.steps().iter().all(|it| replies.has(&it.origin));
            match attempt.is_confirmed(position) && has_replies {
                true => self.answer_member(member, answer, &mut replies, now),
                false => self.fail(member, Txn::in_doubt()),
            }
        }
    }

    fn answer_member(
        &self,
        member: Member,
        answer: Answer,
        replies: &mut NodeReplies,
        now: Timestamp,
    ) {
        self.router.scheduler.finish(&member, false);
        match (member.recipient, answer) {
            (Recipient::Client(caller), Answer::Request(step)) => {
                caller.answer(&step.origin.reply(step.proto, replies), now);
            }
            (Recipient::Client(caller), Answer::Exec(steps)) => {
                let table = self.router.routes().shared_table();
                caller.answer_exec(Transaction::committed(steps, table), replies, now);
            }
            (Recipient::Task(single), answer) => {
                let steps = match answer {
                    Answer::Request(step) => vec![step],
                    Answer::Exec(steps) => steps,
                };
                let committed = Committed { steps, replies: std::mem::take(replies) };
                drop(single.result.send(Ok(Some(committed))));
            }
        }
    }
}

/// Returns whether a command needs replies of nodes before it can be sent to them.
fn needs_values(router: &Router, found: Found, args: Args<'_>) -> bool {
    let may_be_joint =
        !found.is_single_key && matches!(found.row.route, Route::OneSlot | Route::Combine);
    found.row.run.runs.is_some()
        || may_be_joint && matches!(router.only_node(found, args), Ok(None))
}

/// Waits for as long as a script may run before the requests that it holds up are refused.
async fn becomes_busy(server: &Server) {
    match server.config.number_of(Setting::BusyReplyThreshold) {
        0 => std::future::pending().await,
        ms => Box::pin(sleep(Duration::from_millis(ms))).await,
    }
}

/// Adds the commands of the first members to an attempt, and of all unless those have cost too much.
async fn submit_all(attempt: &mut Attempt, members: &[Member]) -> Result<Vec<Answer>, Halt> {
    let mut wanted = Vec::new();
    for member in members {
        let copied =
            member.requests().filter(|&(found, args)| needs_values(&attempt.router, found, args));
        for (found, args) in copied {
            wanted.extend(found.row.keys.positions(args).map(|at| (member.mode.db, args.at(at))));
        }
    }
    let copying = Instant::now();
    attempt.copy(wanted).await?;
    let copy_share = copying.elapsed() / members.len() as u32;
    let (began, mut answers) = (Instant::now(), Vec::with_capacity(members.len()));
    for member in members {
        let is_enough = attempt.round_trips() > ROUND_TRIPS_MAX
            || attempt.kept_bytes() > KEPT_BYTES_MAX
            || began.elapsed() > RUN_MAX;
        if is_enough && !answers.is_empty() {
            break;
        }
        // A pipeline, an MGET or a DBSIZE takes locks only for a moment, and must not count as a transaction for that.
        let only_looks = matches!(member.work, Work::Request(it, _) if concerns_all(it) && it.row.has(flag::READONLY));
        let needs_transaction = (member.wants_locks || member.role == Role::Single) && !only_looks;
        attempt.begin_member(answers.len() as u16, member.mode.is_quiet, needs_transaction);
        attempt.is_repeated = member.was_read;
        if member.role == Role::Single {
            attempt.note_all_nodes();
        }
        let submitting = Instant::now();
        answers.push(submit(attempt, member, members.len() > 1).await?);
        note_slow(&attempt.router, member, copy_share + submitting.elapsed());
    }
    Ok(answers)
}

/// Records for SLOWLOG and LATENCY those commands of a member that this coordinator has executed itself, each with the
/// same share of the time. The nodes record the others.
fn note_slow(router: &Router, member: &Member, took: Duration) {
    let (server, ns) = (router.server(), took.as_nanos() as u64);
    if server.may_be_slow(ns) {
        let own = member.requests().filter(|&(found, args)| needs_values(router, found, args));
        let own = Vec::from_iter(own);
        for &(found, args) in &own {
            server.note_own_work(ns / own.len() as u64, found.id, args, &member.client);
        }
    }
}

async fn submit(attempt: &mut Attempt, member: &Member, has_company: bool) -> Result<Answer, Halt> {
    let (db, proto) = (member.mode.db, member.mode.proto);
    let (found, args) = match &member.work {
        Work::Request(found, request) => (*found, request.args()),
        Work::Exec(queue) => {
            if member.requests().any(|(found, _)| found.row.has(flag::DENYOOM)) {
                attempt.need_room();
            }
            let session = PredictedSession { db, proto };
            return Ok(Answer::Exec(queue::submit(attempt, &member.client, queue, session).await?));
        }
    };
    let mode = Mode::new(db, proto);
    let origin = match found.row.run.runs {
        Some(_) => {
            let caller = (&member.client, &mut Catalog::default());
            script::run(attempt, caller, (found, args), mode).await?
        }
        None => {
            if !matches!(member.condition(), Condition::PutsBack) {
                attempt.need_room();
            }
            command::submit(attempt, (found, args), mode, When::AtCommit).await?
        }
    };
    if let (Origin::Known(reply), true) = (&origin, has_company) {
        attempt.keep(reply.len())?;
    }
    Ok(Answer::Request(Step { found, proto, origin }))
}
