//! Withholds the replies of the direct path until the node's standby and log have what they may reveal, as
//! `server/connection/holding.rs` does for the node's own connections. Each keeps a place among its client's replies.

use crate::resp::Output;
use crate::server::Replies;
use crate::server::failure::Failure;
use crate::state::Server;
use crate::state::durability::replication::{Keeper, Outflow, Verdict};
use std::cell::RefCell;
use std::rc::{Rc, Weak};
use std::sync::Arc;

/// A round of each [`Keeper`] that has not been acknowledged.
type Awaited = [Option<(Arc<Outflow>, u64)>; 2];

struct Withheld {
    replies: Rc<RefCell<Replies>>,
    place: u64,
    reply: Output,
    needs_standby: bool,
}

/// Replies that wait for the same rounds.
struct Group {
    awaited: Awaited,
    replies: RefCell<Vec<Withheld>>,
}

impl Group {
    /// As a task, it asks for the rounds after the connections that are ready now have added to them.
    async fn release(self: Rc<Self>) {
        // The disk works while the standby does.
        self.awaited.iter().skip(1).flatten().for_each(|(it, _)| it.wanted.notify_one());
        let mut verdicts = [Verdict::Acknowledged; 2];
        for (awaited, verdict) in self.awaited.iter().zip(&mut verdicts) {
            if let Some((outflow, round)) = awaited {
                *verdict = outflow.wait(*round).await;
            }
        }
        let (is_lost, is_revoked) = (
            verdicts.contains(&Verdict::Lost),
            verdicts[Keeper::Standby as usize] == Verdict::Revoked,
        );
        for Withheld { replies, place, mut reply, needs_standby } in self.replies.take() {
            if is_lost || is_revoked && needs_standby {
                refuse(&mut reply);
            }
            replies.borrow_mut().fill_from(place, &mut reply);
        }
    }
}

/// Replaces a reply that nobody must see.
fn refuse(reply: &mut Output) {
    let why = "the standby or the disk of its node has not confirmed it";
    reply.clear();
    reply.extend(&Failure::MayHaveRun(why.to_owned()).encode());
}

/// The replies that a worker withholds for one node.
#[derive(Default)]
pub(super) struct Withholding {
    /// The reply to the current request.
    pub(super) reply: Output,
    /// By [`Keeper`]. They spare each request a lock.
    outflows: [Option<Arc<Outflow>>; 2],
    latest: Weak<Group>,
}

impl Withholding {
    /// Gives a client the current reply, now or later. `needs_standby` says that `min-replicas-to-write` has admitted a
    /// write.
    pub(super) fn pass_on(
        &mut self,
        node: &Server,
        replies: &Rc<RefCell<Replies>>,
        needs_standby: bool,
    ) {
        let rounds = Keeper::ALL.map(|keeper| self.round(node, keeper));
        let queue = &mut *replies.borrow_mut();
        if needs_standby && self.outflows[Keeper::Standby as usize].is_none() {
            refuse(&mut self.reply);
        }
        if rounds == [None; 2] {
            return queue.writer().append(&mut self.reply);
        }
        let awaited =
            || self.outflows.iter().zip(rounds).map(|(outflow, round)| outflow.as_ref().zip(round));
        let is_same = |group: &Rc<Group>| {
            let known = group
                .awaited
                .iter()
                .map(|it| it.as_ref().map(|(it, round)| (Arc::as_ptr(it), *round)));
            known.eq(awaited().map(|it| it.map(|(it, round)| (Arc::as_ptr(it), round))))
        };
        let group = self.latest.upgrade().filter(is_same).unwrap_or_else(|| {
            let mut owned = awaited().map(|it| it.map(|(it, round)| (it.clone(), round)));
            let awaited = std::array::from_fn(|_| owned.next().flatten());
            let group = Rc::new(Group { awaited, replies: RefCell::default() });
            tokio::task::spawn_local(group.clone().release());
            group
        });
        self.latest = Rc::downgrade(&group);
        // It counts as memory of its client, like a request in flight.
        let (place, reply) =
            (queue.reserve(self.reply.len(), true), std::mem::take(&mut self.reply));
        group.replies.borrow_mut().push(Withheld {
            replies: replies.clone(),
            place,
            reply,
            needs_standby,
        });
    }

    /// Returns the round with all changes so far, if output waits for this keeper and it lacks that.
    fn round(&mut self, node: &Server, keeper: Keeper) -> Option<u64> {
        let known = &mut self.outflows[keeper as usize];
        if known.as_ref().is_none_or(|it| it.is_over()) || !node.replication.is_holding_for(keeper)
        {
            *known = node.replication.awaited(keeper);
        }
        let outflow = known.as_ref()?;
        let round = outflow.rounds.changed();
        (outflow.verdict(round) != Some(Verdict::Acknowledged)).then_some(round)
    }
}
