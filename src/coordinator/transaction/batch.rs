//! Executes several requests as one transaction, so that they share its round trips and the syncs of its logs.
//!
//! The requests are the *members* of the batch, and may come from several clients (`coordinator/router/scheduler.rs`).
//! The nodes see one transaction with the commands of all members in order, so the rules of `cluster/commit.rs` hold
//! unchanged. No member may feel the others:
//!
//! | event | what follows |
//! | --- | --- |
//! | a refusal, or a slot without a primary | The batch is halved, since the error names no member. Only a member that is alone waits for a table, or gets the error. |
//! | a member's client or script is killed | The others are tried again without that member. |
//! | a node asks to end the batch before a member (`node/participant/batch.rs`) | The rest returns to the queue. |
//! | the members so far took long, or have large replies | The rest returns to the queue. |
//! | a node does not confirm the commit | Only the members that used this node are in doubt. |

use super::attempt::{Attempt, Halt, Mode, Room, When};
use super::txn::Txn;
use super::{command, queue, script};
use crate::command::scripting::program::Catalog;
use crate::command::{Found, PredictedSession, Route, flag};
use crate::coordinator::plan::transaction::{NodeReplies, Origin, Step, Transaction};
use crate::coordinator::router::Router;
use crate::coordinator::router::scheduler::{Batch, Member, Role, Work};
use crate::resp::{Args, Error};
use crate::server::failure::Failure;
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
    spawn_local(Run { router: router.clone(), batch }.complete());
}

/// Where the reply to a member comes from.
enum Answer {
    Request(Origin),
    Exec(Vec<Step>),
}

struct Run {
    router: Rc<Router>,
    batch: Batch,
}

impl Run {
    fn slots(&self) -> Slots {
        self.batch.members.iter().flat_map(|member| &member.slots).copied().collect()
    }

    /// Makes attempts until each member has its reply, or is back in the queue.
    async fn complete(mut self) {
        let router = self.router.clone();
        let mut txn = Txn::new(&router, false, Room::Unneeded);
        txn.expect_conflict_at(router.scheduler.contested.get());
        while let Some(first) = self.batch.members.first() {
            if first.is_overdue {
                txn.wait_no_longer();
            }
            txn.expect_slots(self.slots());
            let mut attempt = txn.attempt();
            let Err(halt) = self.attempt(&mut attempt).await else { break };
            txn.abort(attempt, &halt);
            let count = self.batch.members.len();
            match halt {
                Halt::Killed { member, error } => self.fail(member.into(), error.into()),
                Halt::Split { member } if (1..count).contains(&member.into()) => {
                    self.end_before(&mut txn, member.into())
                }
                Halt::Again | Halt::Fail(_) if count > 1 => self.end_before(&mut txn, count / 2),
                halt => {
                    if matches!(halt, Halt::Again | Halt::Fail(_)) {
                        // Others must not wait for a node that they do not need.
                        router.scheduler.release_slots(&mut self.batch);
                    }
                    if let Err(failure) = txn.recover(halt).await {
                        while !self.batch.members.is_empty() {
                            self.fail(0, failure.clone());
                        }
                    }
                }
            }
        }
        router.scheduler.release_slots(&mut self.batch);
    }

    /// Returns the members from a position on to the queue, and drops the slots that only they have needed.
    fn end_before(&mut self, txn: &mut Txn, position: usize) {
        self.router.scheduler.put_back(&mut self.batch, position, position);
        txn.forget_slots();
    }

    fn fail(&mut self, position: usize, failure: Failure) {
        let member = self.batch.members.remove(position);
        self.router.scheduler.finish(&member, failure == Failure::CLUSTER_DOWN);
        refuse(&member, failure);
    }

    /// Succeeds when all members of the batch are answered.
    async fn attempt(&mut self, attempt: &mut Attempt) -> Result<(), Halt> {
        let router = self.router.clone();
        let scheduler = &router.scheduler;
        attempt.begin().await?;
        if attempt.has_waited() && attempt.conflicts() <= CONFLICTS_MAX {
            self.note_wait(attempt);
            scheduler.enlarge(&mut self.batch).into_iter().for_each(|other| start(&router, other));
        }
        self.check_clients()?;
        attempt.lock(self.slots()).await?;
        let mut wanted = Vec::new();
        for member in &self.batch.members {
            let copied =
                member.requests().filter(|&(found, args)| needs_values(&router, found, args));
            for (found, args) in copied {
                wanted.extend(found.row.keys.positions(args).map(|at| (member.db, args.at(at))));
            }
        }
        attempt.copy(wanted).await?;
        let (began, mut answers) = (Instant::now(), Vec::with_capacity(self.batch.members.len()));
        for member in &self.batch.members {
            let is_enough = attempt.round_trips() > ROUND_TRIPS_MAX
                || attempt.kept_bytes() > KEPT_BYTES_MAX
                || began.elapsed() > RUN_MAX;
            if is_enough && !answers.is_empty() {
                break;
            }
            attempt.begin_member(
                answers.len() as u16,
                member.caller.is_quiet,
                member.role == Role::Transaction,
            );
            answers.push(submit(attempt, member, self.batch.members.len() > 1).await?);
        }
        let is_whole = answers.len() == self.batch.members.len();
        scheduler.put_back(&mut self.batch, answers.len(), 2 * answers.len());
        attempt.prepare().await?;
        self.check_clients()?;
        if is_whole {
            scheduler.widen();
        }
        // The next batch asks for its locks directly behind this commit.
        scheduler.contested.set(attempt.contested());
        scheduler.release_slots(&mut self.batch);
        let replies = attempt.commit_batch().await?;
        self.answer(attempt, answers, &NodeReplies::new(replies));
        Ok(())
    }

    /// Counts a key of the first member at the node where the batch had to wait for another worker's transaction.
    fn note_wait(&self, attempt: &Attempt) {
        let is_there = |slot: u16| attempt.primary(slot).ok() == attempt.contested();
        self.batch.members[0].note_wait(self.router.server(), is_there);
    }

    /// Fails if the server has closed the connection of a member. Its client may have gone on with a new connection, and
    /// would find its older write applied after its newer ones.
    fn check_clients(&self) -> Result<(), Halt> {
        let killed = self.batch.members.iter().position(|member| member.client.is_killed());
        let error = Error::new("ERR the connection was closed");
        killed.map_or(Ok(()), |at| Err(Halt::Killed { member: at as u16, error }))
    }

    fn answer(&mut self, attempt: &Attempt, answers: Vec<Answer>, replies: &NodeReplies) {
        let (now, table) = (Timestamp::now(), self.router.routes().shared_table());
        let stats = &self.router.server().transactions;
        stats.note_batch(answers.len());
        for (position, (member, answer)) in self.batch.members.drain(..).zip(answers).enumerate() {
            self.router.scheduler.finish(&member, false);
            let is_known = attempt.is_confirmed(position)
                && match &answer {
                    Answer::Request(origin) => replies.has(origin),
                    Answer::Exec(steps) => steps.iter().all(|step| replies.has(&step.origin)),
                };
            match answer {
                _ if !is_known => refuse(&member, Txn::in_doubt()),
                Answer::Request(origin) => {
                    member.caller.answer(&origin.reply_from(member.caller.proto(), replies), now);
                }
                Answer::Exec(steps) => {
                    let transaction = Transaction::committed(steps, table.clone());
                    member.caller.answer_exec(transaction, replies, now);
                }
            }
        }
    }
}

fn refuse(member: &Member, failure: Failure) {
    let failure = match member.work {
        Work::Request(..) => failure,
        Work::Exec(_) => queue::failure(failure).into(),
    };
    member.caller.answer(&failure.encode(), Timestamp::now());
}

/// Returns whether a command needs replies of nodes before it can be sent to them.
fn needs_values(router: &Router, found: Found, args: Args<'_>) -> bool {
    let may_be_joint =
        !found.is_single_key && matches!(found.row.route, Route::OneSlot | Route::Combine);
    found.row.run.runs.is_some()
        || may_be_joint && matches!(router.only_node(found, args), Ok(None))
}

async fn submit(attempt: &mut Attempt, member: &Member, has_company: bool) -> Result<Answer, Halt> {
    let (db, proto) = (member.db, member.caller.proto());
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
            attempt.need_room();
            command::submit(attempt, (found, args), mode, When::AtCommit).await?
        }
    };
    if let (Origin::Known(reply), true) = (&origin, has_company) {
        attempt.keep(reply.len())?;
    }
    Ok(Answer::Request(origin))
}
