//! A request in the queue of transactions, or in a batch.

use crate::cluster::slot_of;
use crate::command::{Found, Route, Runner, Runs, channel_slot, flag, queued};
use crate::coordinator::link::waiters::Blocked;
use crate::coordinator::plan::gather::Caller;
use crate::coordinator::plan::transaction::Committed;
use crate::coordinator::router::Router;
use crate::coordinator::router::dedicated::DedicatedLinks;
use crate::resp::{Args, ArgsBuf, Proto};
use crate::server::failure::Failure;
use crate::server::{Client, Queue, Server};
use crate::state::User;
use std::rc::Rc;
use std::sync::Arc;
use tokio::sync::oneshot;

/// The most members of a batch.
pub(crate) const MEMBERS_MAX: usize = 1024;

pub(crate) enum Work {
    Request(Found, ArgsBuf),
    Exec(Queue),
}

/// Why a request is in the queue. Only a `Transaction` draws in the requests of other connections, and a `Guest` draws
/// in none. Otherwise the queue would never empty, and requests that need no transaction would stay slow.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Role {
    /// It needs several nodes, or the links cannot keep its order.
    Transaction,
    /// It needs several nodes, and cannot share its batch.
    Single,
    /// It is an EXEC or script for one node, which would wait there for the locks of this queue.
    Contender,
    /// It follows one of these on its connection.
    Guest,
}

/// How the batch of a member is ordered among others. A member can take any later way as well, at a higher cost.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Way {
    /// It only reads, and its replies count if its keys have not just changed.
    #[default]
    Checked,
    /// None of its commands needs the reply of another node, so its batch is ordered by a number.
    Numbered,
    /// Its batch locks slots.
    Locked,
}

/// How a member is executed.
#[derive(Clone, Copy)]
pub(crate) struct Mode {
    pub(crate) db: u8,
    pub(crate) proto: Proto,
    /// CLIENT NO-TOUCH is on.
    pub(crate) is_quiet: bool,
    /// No standby gets the member's reads: one has refused them, or the client watches or tracks keys.
    pub(crate) needs_primaries: bool,
}

/// What must still hold when a member commits.
pub(crate) enum Condition {
    /// The server has not closed the client's connection. The client may have gone on with a new one, and would find its
    /// older write applied after its newer ones.
    Connected,
    /// The same, and no watched key has changed.
    Unchanged(Watch),
    /// The same, and the client is still blocked.
    Blocked(Rc<Blocked>),
    /// Nothing: the member puts back what was popped for a client that has left. Full memory does not refuse it either.
    PutsBack,
}

/// The keys that a client watches.
pub(crate) struct Watch {
    pub(crate) slots: Vec<u16>,
    pub(crate) links: Box<DedicatedLinks>,
    /// The nodes have been asked about the keys, which ends the watch.
    pub(crate) is_checked: bool,
}

/// The result of a [`Single`]. `None` if its condition has ceased to hold, so that nothing was executed.
pub(crate) type Executed = Result<Option<Committed>, Failure>;

/// What a member has that is a batch of its own.
pub(crate) struct Single {
    pub(crate) condition: Condition,
    pub(crate) result: oneshot::Sender<Executed>,
}

pub(crate) enum Recipient {
    Client(Caller),
    /// For the role `Single`.
    Task(Box<Single>),
}

pub(crate) struct Member {
    pub(crate) work: Work,
    pub(crate) role: Role,
    pub(crate) way: Way,
    /// It is a `Transaction` that has needed locks from the start, so other requests for its slots had better join it.
    pub(crate) wants_locks: bool,
    /// The nodes have executed and counted its reads, but their replies were discarded.
    pub(crate) was_read: bool,
    /// The router with its client's own links, if nodes attribute it to those (CLIENT TRACKING).
    pub(crate) own: Option<Rc<Router>>,
    /// The user whose rules a node applies to its scripts.
    pub(crate) user: Option<Arc<User>>,
    pub(crate) mode: Mode,
    pub(crate) client: Arc<Client>,
    pub(crate) recipient: Recipient,
    /// Those of its declared and watched keys, sorted, once it takes locks.
    pub(crate) slots: Vec<u16>,
    /// Its batch may have so many members, since a larger one has failed or has taken long.
    pub(super) company_max: usize,
    /// An earlier request of its connection has waited for a table in vain, so this one does not wait again.
    pub(crate) is_overdue: bool,
}

/// Returns the slots of the keys and channels that requests name.
pub(crate) fn named_slots<'a>(
    requests: impl Iterator<Item = (Found, Args<'a>)>,
) -> impl Iterator<Item = u16> {
    requests.flat_map(|(found, args)| {
        let channel = channel_slot(found.row, args);
        found.row.keys.positions(args).map(move |at| slot_of(args.at(at))).chain(channel)
    })
}

/// Returns whether a command may share a batch with other requests. A repeated attempt would change the variables of a
/// function's library twice, and a command about all keys would lock out all other transactions.
pub(crate) fn may_share(found: Found) -> bool {
    let row = found.row;
    let is_keyed =
        matches!(row.route, Route::OneSlot | Route::Split(_) | Route::Combine | Route::Channel);
    let has_names = row.route == Route::Channel || !row.keys.is_none();
    is_keyed
        && found.runner == Runner::Handler
        && row.flags & (flag::ADMIN | flag::NO_MULTI | flag::FILLS) == 0
        && row.run.runs.map_or(has_names, |runs| runs != Runs::Function)
}

impl Work {
    pub(crate) fn requests(&self) -> impl Iterator<Item = (Found, Args<'_>)> {
        let (request, queue) = match self {
            Work::Request(found, args) => (Some((*found, args.args())), None),
            Work::Exec(queue) => (None, Some(queue)),
        };
        request.into_iter().chain(queue.into_iter().flat_map(queued))
    }

    pub(crate) fn bytes(&self) -> usize {
        match self {
            Work::Request(_, args) => args.memory(),
            Work::Exec(queue) => queue.bytes,
        }
    }

    pub(super) fn commands(&self) -> usize {
        match self {
            Work::Request(..) => 1,
            Work::Exec(queue) => queue.commands.len(),
        }
    }
}

impl Member {
    pub(crate) fn new(
        (client, mode): (Arc<Client>, Mode),
        work: Work,
        (role, way): (Role, Way),
        recipient: Recipient,
    ) -> Self {
        let mut member = Member {
            work,
            role,
            way,
            wants_locks: role == Role::Transaction && way == Way::Locked,
            was_read: false,
            own: None,
            user: None,
            mode,
            client,
            recipient,
            slots: Vec::new(),
            company_max: MEMBERS_MAX,
            is_overdue: false,
        };
        if way == Way::Locked {
            member.take_locks();
        }
        member
    }

    /// Makes its next batch one that locks slots.
    pub(crate) fn take_locks(&mut self) {
        let mut slots = Vec::from_iter(named_slots(self.requests()));
        if let Condition::Unchanged(watch) = self.condition() {
            slots.extend(&watch.slots);
        }
        slots.sort_unstable();
        slots.dedup();
        (self.way, self.slots) = (Way::Locked, slots);
    }

    pub(crate) fn requests(&self) -> impl Iterator<Item = (Found, Args<'_>)> {
        self.work.requests()
    }

    pub(crate) fn condition(&self) -> &Condition {
        match &self.recipient {
            Recipient::Client(_) => &Condition::Connected,
            Recipient::Task(single) => &single.condition,
        }
    }

    /// Returns the most members that its batch may have.
    pub(super) fn company_max(&self) -> usize {
        // With locks, a node tracks the reads of a batch for only one client.
        let is_single = self.role == Role::Single || self.way == Way::Locked && self.own.is_some();
        if is_single { 1 } else { self.company_max }
    }

    /// Returns whether so many replies wait for its client that it should not be executed yet.
    pub(super) fn has_unread_replies(&self) -> bool {
        matches!(&self.recipient, Recipient::Client(caller) if caller.has_unread_replies())
    }

    /// Counts a wait for the first of its keys whose slot meets a condition.
    pub(crate) fn note_wait(&self, server: &Server, is_awaited: impl Fn(u16) -> bool) {
        let mut keys = self
            .requests()
            .flat_map(|(found, args)| found.row.keys.positions(args).map(move |at| args.at(at)));
        let key = keys.find(|key| is_awaited(slot_of(key)));
        key.into_iter().for_each(|key| server.transactions.note_wait(key));
    }
}
