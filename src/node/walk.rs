//! Commands about all keys run in slices. Between slices, no shard is locked, and the worker serves its other
//! connections. Later requests of the same client wait for the reply.

use super::{Node, locked};
use crate::command::{Context, Found, Start, Walk, flag};
use crate::resp::{Args, ArgsBuf, Output, Proto, Reply};
use crate::server::{Call, Client, LeaseGate, Outcome, Replies, Server};
use crate::state::NodeHandle;
use crate::stats::{Timestamp, WorkerStats};
use crate::store::Keyspace;
use crate::task::spawn_local;
use std::cell::RefCell;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::time::Duration;
use tokio::sync::Semaphore;

/// The duration of a slice.
const SLICE: Duration = Duration::from_micros(300);

/// Keeps transactions across nodes out during a flush: their commits would bring back the keys that they have read.
struct Bar(NodeHandle);

impl Bar {
    fn new(node: NodeHandle) -> Self {
        node.ledger.bar();
        Bar(node)
    }

    /// Returns false once the keys are gone, and only their memory is still being freed.
    fn is_needed(&self) -> bool {
        self.0.server.member().is_some_and(|cluster| cluster.stop.flushes.load(SeqCst) > 0)
    }
}

impl Drop for Bar {
    fn drop(&mut self) {
        self.0.ledger.unbar();
    }
}

impl Node {
    /// Executes a command in slices. If one slice suffices, the reply is written at once.
    pub(super) fn walk(
        &self,
        call: &mut Call<'_>,
        found: Found,
        args: Args<'_>,
        start: Start,
    ) -> Outcome {
        let bar = found.row.has(flag::WRITE).then(|| Bar::new(self.node.clone()));
        if self.node.ledger.is_in_use()
            && let Some(outcome) = locked::postpone(&self.node, call, found, args)
        {
            return outcome;
        }
        let Ok(mut keyspace) = self.store.request_each(call.session.db(), call.now) else {
            return call.reject_request(call.server.scripts.running.busy());
        };
        let (server, session, keyspace) = (call.server, &mut *call.session, &mut keyspace);
        let mut walk = match start(&mut Context::new(server, session, keyspace), args) {
            Ok(walk) => walk,
            Err(error) => return call.refuse(error),
        };
        let begin = Timestamp::now();
        if slice(&mut *walk, keyspace, begin) {
            note_flush(server, found);
            return call.answer(|_, reply| {
                walk.reply(reply);
                Ok(())
            });
        }
        let under_way = RunningWalk {
            walk,
            bar,
            node: self.node.clone(),
            stats: call.stats.clone(),
            client: call.session.client.clone(),
            gate: call.session.gate(),
            db: call.session.db(),
            proto: call.session.proto(),
            found,
            args: args.to_owned(),
            replies: Rc::downgrade(call.replies),
            place: call.replies.borrow_mut().reserve(args.payload_len(), false),
            ns: Timestamp::now().ns_since(begin),
        };
        call.session.client.connection_state.note_work(true);
        spawn_local(under_way.finish(self.walks.clone()));
        Outcome::UnderWay
    }
}

/// Sends the notifications of a command that has ended. After FLUSHDB, also makes blocked requests retry, since their
/// consumer groups may no longer exist.
fn note_flush(server: &Server, found: Found) {
    server.tracking.send_invalidations();
    if found.row.has(flag::WRITE) && !server.waiters.is_empty() {
        server.waiters.call();
    }
}

/// Continues for the duration of a slice. Returns whether the command is done.
fn slice(walk: &mut dyn Walk, keyspace: &mut Keyspace<'_>, begin: Timestamp) -> bool {
    loop {
        if walk.step(keyspace) {
            return true;
        }
        if begin.elapsed() >= SLICE {
            return false;
        }
    }
}

/// A command that needs more than one slice.
struct RunningWalk {
    walk: Box<dyn Walk>,
    bar: Option<Bar>,
    node: NodeHandle,
    stats: Arc<WorkerStats>,
    client: Arc<Client>,
    /// Set if the command came over a link of a coordinator, which may give it up meanwhile.
    gate: Option<Arc<LeaseGate>>,
    db: u8,
    proto: Proto,
    found: Found,
    args: ArgsBuf,
    /// Can no longer be upgraded when the connection is closed.
    replies: Weak<RefCell<Replies>>,
    place: u64,
    /// The total duration of its slices, in nanoseconds.
    ns: u64,
}

impl RunningWalk {
    async fn finish(mut self, walks: Arc<Semaphore>) {
        // The semaphore is never closed.
        let _turn = walks.acquire_owned().await;
        loop {
            tokio::task::yield_now().await;
            self.bar.take_if(|bar| !bar.is_needed());
            if self.client.is_killed() || self.replies.strong_count() == 0 {
                return;
            }
            if self.gate.as_ref().is_some_and(|gate| !gate.enter()) {
                return self.client.kill();
            }
            let begin = Timestamp::now();
            let now = self.node.server.wall.ms(begin);
            let mut keyspace = self.node.store.lock_none(self.db, now);
            let done = slice(&mut *self.walk, &mut keyspace, begin);
            drop(keyspace);
            if let Some(gate) = &self.gate {
                gate.leave();
            }
            self.ns += begin.elapsed().as_nanos() as u64;
            if done {
                note_flush(&self.node.server, self.found);
                return self.reply();
            }
        }
    }

    fn reply(mut self) {
        self.client.connection_state.note_work(false);
        let mut output = Output::default();
        self.walk.reply(&mut Reply::new(&mut output, self.proto));
        let args = self.args.args();
        self.stats.executed(self.found.id, 1, self.ns, 0);
        self.node.server.note_slow(self.ns, self.found.id, args, &self.client);
        if let Some(replies) = self.replies.upgrade() {
            replies.borrow_mut().fill_from(self.place, &mut output);
        }
    }
}
