//! Why a connection does not execute its next request.
//!
//! A request that cannot run returns [`Outcome::Wait`], and stays in the input. Its connection tries it again whenever it is
//! woken and has no reply pending. Each try passes all checks again, so it meets a changed user or CLIENT PAUSE. What a request
//! must remember between its tries is in its [`Wait`], which ends with the request.

use super::{Call, Outcome};
use crate::resp::{Args, Error};
use crate::server::Turn;
use crate::server::export::Job;
use crate::server::purge::Purge;
use crate::server::standby::Inflow;
use crate::state::{Client, DiskNeed, Queue};
use crate::stats::Timestamp;
use crate::task::spawn_local;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::task::{Wake, Waker};
use tokio::sync::oneshot;
use tokio::sync::oneshot::error::TryRecvError;

/// What a request waits for. All but `Nothing` and `Room` include the replies to the earlier requests.
#[derive(Default)]
pub(crate) enum Wait {
    /// The request is executed when it arrives.
    #[default]
    Nothing,
    /// Room for its reply.
    Room,
    /// Only those replies, or also the end of something that then wakes the connection: a lock, CLIENT PAUSE, a read from disk,
    /// or the requests that its link has parked. The next try begins anew.
    Turn,
    /// The disk tier. The connection starts the reads once no shard is locked, and then waits for its `Turn`.
    Disk(Box<DiskNeed>),
    /// The numbered branches that have marked its keys. It keeps its place among them until it has run.
    Branches(Box<Turn>),
    /// Only those replies, because the links could not keep the order. The request may then begin a batch, since its
    /// successors need not wait there.
    Order,
    /// The standby or the log of a local node, which must confirm the earlier requests before another node gets this one.
    Confirmation,
    /// A primary for one of its slots, since its first try.
    Primary { since: Timestamp },
    /// A task, which asks other members or looks up scripts: see [`Call::await_task`].
    Task(oneshot::Receiver<Sequel>),
    /// Nothing but its turn, after its task has ended. The request must not start that task again.
    AfterTask,
    /// The nodes that are executing its EXEC: see [`Call::await_exec`].
    Exec(Box<Exec>),
    /// The current step of its LARDER PURGE, which may wait itself.
    Purge(Box<(Purge, Wait)>),
    /// The thread of an export, which takes the connection over.
    Export(Box<Job>),
    /// The thread that applies a primary's stream, which does the same.
    Stream(Box<Inflow>),
}

/// What a request does after its task. With `None`, it goes on like a request that has no task.
type Sequel = Box<dyn FnOnce(&mut Call<'_>, Args<'_>) -> Option<Outcome>>;

/// Goes on with an EXEC as far as possible. Returns its outcome, or else the memory that it holds, in bytes.
type Step = dyn FnMut(&mut Call<'_>, &Queue) -> ControlFlow<Outcome, usize>;

pub(crate) struct Exec {
    step: Box<Step>,
    bytes: usize,
}

impl Wait {
    #[inline(always)]
    pub(crate) fn is_nothing(&self) -> bool {
        matches!(self, Wait::Nothing)
    }

    #[inline(always)]
    pub(crate) fn is_for_room(&self) -> bool {
        matches!(self, Wait::Room)
    }

    /// Returns whether no request is tried while a reply is pending.
    #[inline(always)]
    pub(crate) fn is_for_replies(&self) -> bool {
        !matches!(self, Wait::Nothing | Wait::Room)
    }

    /// Returns whether the request has been admitted, and must go on where it has begun.
    #[inline(always)]
    pub(crate) fn has_begun(&self) -> bool {
        use Wait::{Branches, Confirmation, Disk, Nothing, Order, Room, Turn};
        !matches!(self, Nothing | Room | Turn | Disk(_) | Branches(_) | Order | Confirmation)
    }

    /// Takes the request's place among the numbered branches, if it has one.
    #[inline]
    pub(crate) fn take_turn(&mut self) -> Option<Turn> {
        match std::mem::take(self) {
            Wait::Branches(turn) => return Some(*turn),
            other => *self = other,
        }
        None
    }

    /// Returns whether the request is an EXEC that can no longer be refused. Its reply has no place among the pending ones yet.
    pub(crate) fn is_exec(&self) -> bool {
        matches!(self, Wait::Exec(_))
    }

    /// Returns the memory that counts for the client like its queued commands, in bytes.
    pub(crate) fn memory(&self) -> usize {
        if let Wait::Exec(exec) = self { exec.bytes } else { 0 }
    }

    /// Makes a request wait for its turn, unless it has a reason of its own.
    #[inline]
    pub(in crate::server) fn await_turn(&mut self) {
        if self.is_nothing() {
            *self = Wait::Turn;
        }
    }

    /// Ends the wait of a request that has run. Otherwise the next request would find its state.
    pub(super) fn end(&mut self) {
        if !matches!(self, Wait::Export(_) | Wait::Stream(_)) {
            *self = Wait::Nothing;
        }
    }

    /// Takes what the request needs from the disk tier, unless its connection has begun to wait for that.
    pub(in crate::server) fn take_disk_need(&mut self) -> Option<DiskNeed> {
        match std::mem::replace(self, Wait::Turn) {
            Wait::Disk(need) => Some(*need),
            other => {
                *self = other;
                if let Wait::Purge(purge) = self { purge.1.take_disk_need() } else { None }
            }
        }
    }
}

impl Call<'_> {
    /// Returns when the request was first tried, if it has waited for a primary since, and otherwise when this try began.
    #[inline]
    pub(crate) fn first_try(&self) -> Timestamp {
        if let Wait::Primary { since } = *self.wait { since } else { self.started }
    }

    /// Makes the request wait for a task, whose error is its reply. The task runs on if the client leaves.
    pub(crate) fn await_task<T: 'static>(
        &mut self,
        task: impl Future<Output = Result<T, Error>> + 'static,
        sequel: impl FnOnce(&mut Call<'_>, Args<'_>, T) -> Option<Outcome> + 'static,
    ) -> Outcome {
        let (client, (sender, receiver)) =
            (self.session.client.clone(), oneshot::channel::<Sequel>());
        spawn_local(async move {
            let result = task.await;
            drop(sender.send(Box::new(move |call, args| match result {
                Ok(value) => sequel(call, args, value),
                Err(error) => Some(call.refuse(error)),
            })));
            client.wake();
        });
        *self.wait = Wait::Task(receiver);
        Outcome::Wait
    }

    /// Does the same for a task that only has to end before the request runs.
    pub(crate) fn await_first(
        &mut self,
        task: impl Future<Output = Result<(), Error>> + 'static,
    ) -> Outcome {
        self.await_task(task, |_, _, ()| None)
    }

    /// Goes on with a request that has a task. Returns `None` if the service has to execute the request.
    #[inline]
    pub(super) fn resume_task(&mut self, args: Args<'_>) -> Option<Outcome> {
        let Wait::Task(task) = self.wait else { return None };
        match task.try_recv() {
            Ok(sequel) => {
                *self.wait = Wait::AfterTask;
                sequel(self, args)
            }
            Err(TryRecvError::Empty) => Some(Outcome::Wait),
            Err(TryRecvError::Closed) => Some(self.refuse(Error::STOPPING)),
        }
    }

    /// Takes the first step of an EXEC. Each further try takes another one, so the EXEC ends with its connection.
    pub(crate) fn await_exec(
        &mut self,
        queue: &Queue,
        step: impl FnMut(&mut Call<'_>, &Queue) -> ControlFlow<Outcome, usize> + 'static,
    ) -> Outcome {
        self.step(Box::new(Exec { step: Box::new(step), bytes: 0 }), queue)
    }

    /// Takes the next step of an EXEC, if nodes are executing it.
    #[inline]
    pub(crate) fn resume_exec(&mut self, queue: &Queue) -> Option<Outcome> {
        match std::mem::take(self.wait) {
            Wait::Exec(exec) => return Some(self.step(exec, queue)),
            other => *self.wait = other,
        }
        None
    }

    fn step(&mut self, mut exec: Box<Exec>, queue: &Queue) -> Outcome {
        match (exec.step)(self, queue) {
            ControlFlow::Break(outcome) => outcome,
            ControlFlow::Continue(bytes) => {
                exec.bytes = bytes;
                *self.wait = Wait::Exec(exec);
                Outcome::Wait
            }
        }
    }

    /// Returns a waker that has the connection try its request again.
    pub(crate) fn waker(&self) -> Waker {
        Waker::from(Arc::new(Wakeup(self.session.client.clone())))
    }
}

struct Wakeup(Arc<Client>);

impl Wake for Wakeup {
    fn wake(self: Arc<Self>) {
        self.0.wake();
    }
}
