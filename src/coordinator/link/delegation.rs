//! Delegates blocked requests to a node (`node/blocking/delegated.rs`), so that the write itself serves them. Only the
//! node can tell whether one was served: after a broken connection, the next one asks.

use super::blocked::{BlockedLink, PAUSE, Request};
use super::waiters::{Delegation, Outcome};
use crate::config::Setting;
use crate::resp::raw::{first_line, text};
use crate::resp::{Args, parse_int, put_bulk};
use crate::server::failure::Failure;
use crate::state::transactions::ledger::verb::{ClientMode, Verb};
use bytes::Bytes;
use std::cell::Cell;
use std::rc::Rc;
use std::time::{Duration, Instant};

/// Returns the outcome in a bulk string that is a part of a reply. An empty one means that nothing was served.
fn served(reply: &Bytes, string: &[u8]) -> Option<Outcome> {
    text(string).map(|text| Ok((!text.is_empty()).then(|| reply.slice_ref(text))))
}

impl BlockedLink {
    /// Delegates a request.
    pub(crate) fn delegate(self: &Rc<Self>, mode: ClientMode, args: Args<'_>) -> Rc<Delegation> {
        let id = self.delegations.last_id.get() + 1;
        self.delegations.last_id.set(id);
        self.side.send_with(Request::Step(Verb::Block(mode), id), |out| {
            Verb::Block(mode).encode(out, id, args.len());
            args.from(0).for_each(|arg| put_bulk(out, arg));
        });
        self.follow(Delegation { id, ..Delegation::default() })
    }

    /// Asks for the outcome of a request that was delegated to the node, or to the one that it has taken over from.
    pub(crate) fn inquire(self: &Rc<Self>, earlier: &Delegation) -> Rc<Delegation> {
        let (id, is_accepted) = (earlier.id, earlier.is_accepted.clone());
        self.send(Verb::Cancel, id);
        let cut_off = Cell::new(Some(Instant::now()));
        self.follow(Delegation { id, is_accepted, cut_off, ..Delegation::default() })
    }

    fn follow(self: &Rc<Self>, delegation: Delegation) -> Rc<Delegation> {
        let delegation = Rc::new(delegation);
        self.delegations.open.borrow_mut().insert(delegation.id, delegation.clone());
        self.start();
        delegation
    }

    /// Asks the node to end a request. It may be served all the same.
    pub(crate) fn cancel(&self, delegation: &Delegation) {
        if delegation.outcome.get().is_none() {
            self.send(Verb::Cancel, delegation.id);
        }
    }

    pub(super) fn send(&self, verb: Verb<'static>, id: u64) {
        self.side.send_with(Request::Step(verb, id), |out| verb.encode(out, id, 0));
    }

    fn finish(&self, id: u64, outcome: Outcome) {
        if let Some(delegation) = self.delegations.open.borrow_mut().remove(&id) {
            delegation.outcome.get_or_init(|| outcome);
            delegation.changed.notify_one();
            self.send(Verb::Forget, id);
        }
    }

    fn unknown(&self) -> Failure {
        Failure::MayHaveRun(format!(
            "node {} was lost while the client was blocked",
            self.side.control.addr
        ))
    }

    /// Has the next connection ask for the outcomes of all requests that may have reached the node.
    pub(super) fn recall(&self, was_connected: bool) {
        let allowed_ms = self.side.control.server.config.number_of(Setting::BackendTimeoutMs);
        let open = self.delegations.open.borrow().clone();
        for (id, delegation) in open {
            match delegation.cut_off.get() {
                None if was_connected => delegation.cut_off.set(Some(Instant::now())),
                None => self.finish(id, Ok(None)),
                Some(since) if since.elapsed() < Duration::from_millis(allowed_ms) => {}
                Some(_) => self.finish(id, Err(self.unknown())),
            }
        }
        self.side.clear();
        self.delegations.open.borrow().values().for_each(|delegation| self.cancel(delegation));
    }

    /// Handles a message that tells of a request.
    pub(super) fn take_outcome(&self, message: &Bytes, pushed: &[u8]) -> Option<()> {
        let (id, end) = first_line(pushed)?;
        let (id, rest) = (parse_int(id)?.unsigned_abs(), pushed.get(end..)?);
        match rest.starts_with(b"$") {
            true => self.finish(id, served(message, rest)?),
            false => self.send(Verb::Cancel, id),
        }
        Some(())
    }

    pub(super) fn take_step(&self, (verb, id): (Verb<'static>, u64), reply: &Bytes) -> Option<()> {
        let delegation = self.delegations.open.borrow().get(&id).cloned();
        match (verb, *reply.first()?, delegation) {
            (Verb::Cancel, b':', Some(one)) => {
                one.is_unknown.set(true);
                self.finish(id, if one.is_accepted.get() { Err(self.unknown()) } else { Ok(None) });
            }
            (Verb::Block(_), b'-', _) => self.finish(id, Ok(None)),
            (_, b'-', _) => self.side.repeat_later(Request::Step(verb, id), PAUSE),
            (Verb::Block(_), _, Some(one)) => {
                one.is_accepted.set(true);
                one.changed.notify_one();
            }
            (Verb::Cancel, b'$', _) => self.finish(id, served(reply, reply)?),
            _ => {}
        }
        Some(())
    }
}
