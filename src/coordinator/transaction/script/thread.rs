//! A script on a thread of the pool. It hands its calls to the task of its transaction, and ends if that is gone.

use crate::command::lookup;
use crate::command::scripting::program::Program;
use crate::command::scripting::rules::KILLED;
use crate::config::Setting;
use crate::coordinator::transaction::attempt::When;
use crate::resp::{Args, ArgsBuf, Error, Output, Proto, Reply};
use crate::script::{Host, Invocation, Running};
use crate::server::{Server, sleep};
use crate::state::User;
use bytes::Bytes;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::{Duration, Instant};
use tokio::sync::mpsc;

/// Interval between checks whether a script takes too long.
const CHECK: Duration = Duration::from_millis(50);
/// A script can be killed this long before `busy-reply-threshold`. Nodes count that time from their locks, which precede
/// the script, and their `-BUSY` recommends SCRIPT KILL.
const LEAD: Duration = CHECK.saturating_mul(3);
/// How long each side polls for the other before it sleeps.
const SPIN_MAX: Duration = Duration::from_micros(40);
/// For how many checks a script may go on after it was killed, or the server has begun to stop.
const GRACE: u32 = 20;
/// How far a script may run ahead, in calls and in their bytes.
const AHEAD_MAX: usize = 1024;
const AHEAD_BYTES_MAX: usize = 1 << 20;

const STOPPING: Error = Error::new("ERR the server is stopping; nothing was executed");
const NO_THREAD: Error = Error::new(
    "BUSY long scripts use all threads of this coordinator. SCRIPT KILL or FUNCTION KILL ends them; nothing was executed",
);

/// Polls the other side for a moment. A call that the copies answer takes a small part of the time that waking a thread does.
fn spin<T>(poll: impl Fn() -> Option<T>) -> Option<T> {
    let began = Instant::now();
    loop {
        match poll() {
            None if began.elapsed() < SPIN_MAX => std::thread::yield_now(),
            found => return found,
        }
    }
}

/// What a script does next.
pub(super) enum Event {
    Call(ArgsBuf, Proto, When),
    End(Result<Bytes, Error>),
}

/// An attempt to run a script.
pub(super) struct Run<'a> {
    server: &'a Arc<Server>,
    program: Program,
    request: Args<'a>,
    running: Arc<Running>,
}

impl<'a> Run<'a> {
    pub(super) fn new(server: &'a Arc<Server>, program: Program, request: Args<'a>) -> Self {
        Run { server, program, request, running: Arc::default() }
    }

    /// Starts it as soon as a thread is free.
    pub(super) async fn start(
        &self,
        user: Arc<User>,
        keys: usize,
        proto: Proto,
        may_run_ahead: bool,
    ) -> Result<Thread, Error> {
        // After the calls that it runs ahead of, the script waits for one, or ends.
        let ((sender, events), (replies, receiver)) =
            (mpsc::channel(AHEAD_MAX + 1), sync_channel(1));
        let running = self.running.clone();
        let mut host = Relay {
            events: sender.clone(),
            replies: receiver,
            user,
            running,
            may_run_ahead,
            ahead: (0, 0),
        };
        let (server, program) = (self.server.clone(), self.program.clone());
        let request = self.request.to_owned();
        let work = move || {
            let (call, mut output) =
                (Invocation { args: request.args(), keys, proto }, Output::with_capacity(64));
            let result =
                program.run(&server, &call, &mut host, &mut Reply::new(&mut output, proto));
            Event::End(result.map(|()| output.take()))
        };
        self.server.scripts.pool.start(work, move |end| drop(sender.try_send(end))).await?;
        self.running.begin(self.program.function().is_some());
        Ok(Thread { events, replies })
    }

    /// Lets others kill it once it takes too long. Returns if it has to be given up: nothing interrupts a single call of
    /// Lua's string functions, but its locks can be freed.
    pub(super) async fn supervise(&self) -> Error {
        let (since, mut overdue) = (Instant::now(), 0);
        while overdue < GRACE {
            sleep(CHECK).await;
            overdue += u32::from(self.is_killed() || self.server.is_stopping());
            let threshold =
                Duration::from_millis(self.server.config.number_of(Setting::BusyReplyThreshold));
            if threshold.is_zero() || since.elapsed() + LEAD < threshold || self.running.is_slow() {
                continue;
            }
            if self.running.is_on() {
                self.running.report(self.request, self.program.function(), since.elapsed());
                self.server.scripts.pool.add_slow(self.running.clone());
            } else if since.elapsed() >= threshold {
                return NO_THREAD;
            }
        }
        if self.is_killed() { KILLED } else { STOPPING }
    }

    pub(super) fn is_killed(&self) -> bool {
        self.running.is_killed()
    }
}

impl Drop for Run<'_> {
    fn drop(&mut self) {
        self.running.end();
    }
}

/// The task's side. Dropping it ends the script, which cannot catch that.
pub(super) struct Thread {
    // Closed first, so that a script whose call fails finds itself killed.
    events: mpsc::Receiver<Event>,
    replies: SyncSender<Bytes>,
}

impl Thread {
    pub(super) async fn next(&mut self) -> Result<Event, Error> {
        self.events.recv().await.ok_or(KILLED)
    }

    pub(super) fn has_event(&self) -> bool {
        !self.events.is_empty()
    }

    /// Replies to a call.
    pub(super) fn answer(&self, reply: Bytes) {
        drop(self.replies.send(reply));
        spin(|| self.has_event().then_some(()));
    }
}

/// The script's side.
struct Relay {
    events: mpsc::Sender<Event>,
    replies: Receiver<Bytes>,
    user: Arc<User>,
    running: Arc<Running>,
    may_run_ahead: bool,
    /// The calls since the last one that it has waited for, and their bytes.
    ahead: (usize, usize),
}

impl Host for Relay {
    fn call(&mut self, args: Args<'_>, proto: Proto, reply: &mut Output) -> bool {
        self.ahead = (0, 0);
        let sent = self.events.try_send(Event::Call(args.to_owned(), proto, When::Now)).ok();
        match sent.and_then(|()| {
            spin(|| self.replies.try_recv().ok()).or_else(|| self.replies.recv().ok())
        }) {
            Some(answer) => reply.extend_shared(&answer),
            None => Reply::new(reply, proto).error(&KILLED),
        }
        self.is_killed()
    }

    fn call_ahead(&mut self, args: Args<'_>, proto: Proto, raises: bool) -> bool {
        self.ahead = (self.ahead.0 + 1, self.ahead.1 + args.payload_len());
        let has_room = self.ahead.0 <= AHEAD_MAX && self.ahead.1 <= AHEAD_BYTES_MAX;
        self.may_run_ahead
            && has_room
            && self.allows(args)
            && self
                .events
                .try_send(Event::Call(args.to_owned(), proto, When::Never { raises }))
                .is_ok()
    }

    fn knows(&self, args: Args<'_>) -> bool {
        lookup(args).is_ok()
    }

    fn allows(&self, args: Args<'_>) -> bool {
        lookup(args).is_ok_and(|found| self.user.check(found.id, args).is_ok())
    }

    fn is_killed(&mut self) -> bool {
        self.events.is_closed() || self.running.is_killed()
    }
}
