//! A request whose keys are on one node waits there, and is served by the write itself.

use super::Waiting;
use crate::cluster::slot_of;
use crate::command::{flag, lookup};
use crate::coordinator::link::blocked::BlockedLink;
use crate::coordinator::link::waiters::Delegation;
use crate::coordinator::link::wakeups::POLL;
use crate::coordinator::router::scheduler::member::{Condition, Mode, Work};
use crate::resp::raw::{elements, encode_error, first_line, text};
use crate::resp::{Args, ArgsBuf};
use crate::server::sleep;
use crate::state::transactions::ledger::verb::ClientMode;
use crate::stats::Timestamp;
use bytes::Bytes;
use std::rc::Rc;

impl Waiting {
    /// Returns the link to the node that may serve the request, if there is one.
    pub(super) fn delegate(&self) -> Option<Rc<BlockedLink>> {
        let request = &self.blocked.request;
        self.only_node(request.args()).filter(|_| !self.awaits_fill())?;
        let is_settled = request.numbers().all(|key| self.blocked.awaited_at(key).is_some());
        // A client that has lost its permission gets the error when it is notified.
        let user = self.client.user();
        let may = user.is_none_or(|user| user.check(self.found.id, request.args()).is_ok());
        let link = self.router.blocked_link(slot_of(request.key(0)))?;
        (is_settled && may && !self.is_over()).then_some(link)
    }

    /// Waits at a node. Returns the reply, or `None` if the request has to wait in another way.
    pub(super) async fn wait_at(&mut self, link: &Rc<BlockedLink>) -> Option<Bytes> {
        let blocked = self.blocked.clone();
        let mode = ClientMode {
            db: blocked.db,
            proto: self.caller.proto(),
            is_quiet: self.caller.is_quiet,
            is_repeated: false,
        };
        let member = self.router.routes().table().node(self.node(0).ok()?).number;
        let delegation = link.delegate(mode, blocked.request.args());
        delegation.accepted().await;
        self.block();
        let ended = loop {
            let users_changed = self.router.server().waiters.users_changed.notified();
            if !self.delegate().is_some_and(|current| Rc::ptr_eq(&current, link)) {
                break None;
            }
            tokio::select! {
                biased;
                _ = delegation.outcome() => break None,
                ended = blocked.ticket.wait(self.ends_at, sleep) => {
                    if let Some(reply) = self.end(&ended) {
                        break Some(reply);
                    }
                }
                () = self.router.table_changed() => {}
                () = users_changed => {}
            }
        };
        link.cancel(&delegation);
        let mut outcome = delegation.outcome().await;
        if delegation.is_in_doubt() && self.found.row.has(flag::WRITE) && self.router.has_pairs() {
            outcome = Box::pin(self.ask_successor(member, link, delegation)).await.outcome().await;
        }
        match outcome {
            Ok(Some(reply)) => Some(Box::pin(self.deliver(reply)).await),
            Err(failure) if self.found.row.has(flag::WRITE) => Some(failure.encode()),
            _ => ended,
        }
    }

    /// Asks the standby of the member with this number what became of a request, once it has taken over.
    async fn ask_successor(
        &self,
        member: u16,
        former: &Rc<BlockedLink>,
        mut delegation: Rc<Delegation>,
    ) -> Rc<Delegation> {
        let since = Timestamp::now();
        while !self.router.is_overdue(since, Timestamp::now()) {
            let table = self.router.routes().shared_table();
            let Some(node) = table.position(member) else { break };
            if !self.router.routes().awaits_takeover(node) {
                let link = self.router.routes().blocked_link(node);
                delegation = link.inquire(&delegation);
                drop(delegation.outcome().await);
                // The table may not show yet that the node has failed.
                let may_follow = Rc::ptr_eq(&link, former) && table.is_protected(node);
                if !delegation.is_in_doubt() || !may_follow {
                    break;
                }
            }
            sleep(POLL).await;
        }
        delegation
    }

    /// Returns the reply to a request that the node has served. If its client has left or lost its permission before the
    /// node knew, the elements go back.
    async fn deliver(&self, reply: Bytes) -> Bytes {
        let (server, args) = (self.router.server(), self.blocked.request.args());
        let refusal = loop {
            match server.reauthorize(&self.client, self.found.id, args) {
                _ if self.client.is_killed() || self.client.has_left() => break Bytes::new(),
                Some(Err(error)) => break encode_error(&error),
                Some(Ok(())) => return reply,
                None => {}
            }
            sleep(POLL).await;
        };
        let Some(request) = inverse(args, &reply) else {
            // A moved element stays in its target, and a delivered entry stays pending.
            return if self.is_of_streams() { refusal } else { reply };
        };
        let Ok(found) = lookup(request.args()) else { return reply };
        let (client, mode) = self.origin();
        let (origin, work) =
            ((client, Mode { is_quiet: true, ..mode }), Work::Request(found, request));
        if let Err(failure) = self.router.transact(origin, work, Condition::PutsBack).await {
            tracing::warn!(
                code = failure.into_error().code(),
                "cannot put back what was popped for a client that has left"
            );
        }
        refusal
    }
}

/// Returns the strings and numbers of a reply, in order.
fn leaves(reply: &[u8]) -> Option<Vec<&[u8]>> {
    match *reply.first()? {
        b'*' => {
            let parts = elements(reply)?.into_iter().map(|at| leaves(&reply[at]));
            Some(parts.collect::<Option<Vec<_>>>()?.concat())
        }
        b'$' => Some(vec![text(reply)?]),
        b',' => Some(vec![first_line(&reply[1..])?.0]),
        _ => None,
    }
}

/// Returns the request that puts back what a pop has replied with.
fn inverse(pop: Args<'_>, reply: &[u8]) -> Option<ArgsBuf> {
    let leaves = leaves(reply)?;
    let (&key, popped) = leaves.split_first()?;
    // BLMPOP ends with its side, or with a count after that.
    let side = pop.len() - if pop.at(pop.len() - 1).iter().any(u8::is_ascii_digit) { 3 } else { 1 };
    let mut words: Vec<&[u8]> = match &pop.at(0).to_ascii_uppercase()[..] {
        b"BLPOP" => vec![&b"LPUSH"[..], key],
        b"BLMPOP" if pop.is(side, "LEFT") => vec![&b"LPUSH"[..], key],
        b"BRPOP" | b"BLMPOP" => vec![&b"RPUSH"[..], key],
        b"BZPOPMIN" | b"BZPOPMAX" | b"BZMPOP" => vec![&b"ZADD"[..], key, b"NX"],
        _ => return None,
    };
    // This also puts each score before its member.
    words.extend(popped.iter().rev().copied());
    Some(ArgsBuf::build(&words))
}
