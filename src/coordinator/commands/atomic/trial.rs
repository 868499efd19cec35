//! Tries a script at the node of its declared keys, and runs it in a transaction if the node returns it
//! (`command/scripting/trial.rs`).
//!
//! Nothing may overtake a script that can still be returned. So only scripts that directly follow it on its link are
//! sent meanwhile, which the node returns with it. A confined script (`command/confinement.rs`) is never returned,
//! so it keeps its order as a plain command does.

use crate::cluster::slot_of;
use crate::command::confinement::is_confined;
use crate::command::scripting::trial::{NEEDS_OTHERS, SKIPPED};
use crate::command::{Found, Runs, script_named};
use crate::coordinator::Coordinator;
use crate::coordinator::commands::flushing::Doomed;
use crate::coordinator::link::Link;
use crate::coordinator::link::class::Class;
use crate::coordinator::link::deliver::{Recipient, Target};
use crate::coordinator::plan::gather::Caller;
use crate::coordinator::plan::users::carried;
use crate::coordinator::plan::{Envelope, Stop};
use crate::coordinator::router::returned::Usage;
use crate::coordinator::router::scheduler::member::{Mode, Work};
use crate::coordinator::router::scope::Scope;
use crate::coordinator::router::scripts;
use crate::resp::{Args, ArgsBuf, Error, Output, put_bulk, put_header};
use crate::script::Script;
use crate::server::failure::NodeReply;
use crate::server::{Call, Client, Outcome, Wait};
use crate::state::{Atomicity, InFlight, Trial};
use crate::stats::Timestamp;
use std::rc::{Rc, Weak};
use std::sync::Arc;

/// A script that was sent to a node.
struct Tried {
    coordinator: Coordinator,
    link: Weak<Link>,
    origin: (Arc<Client>, Mode),
    caller: Caller,
    work: Work,
    usage: Usage,
}

impl Recipient for Tried {
    fn receive(self: Box<Self>, reply: NodeReply, now: Timestamp) {
        let Tried { coordinator, link, origin, caller, work, usage } = *self;
        let (router, reply) =
            (&coordinator.router, reply.unwrap_or_else(|failure| failure.encode()));
        if reply == NEEDS_OTHERS {
            router.returned.remember(usage);
        } else if reply != SKIPPED {
            router.returned.forget(usage);
            return caller.answer(&reply, now);
        }
        let id = origin.0.id;
        if let Some(link) = link.upgrade() {
            // Further scripts would be returned, too.
            link.sent_scripts().last.take_if(|(sender, _)| *sender == id);
        }
        // The queue keeps the order of the client's scripts.
        coordinator.transact_singly(origin, work, caller, Doomed::default());
    }
}

fn usage_of(script: Option<&Script>, found: Found, args: Args<'_>) -> Usage {
    let name = match script {
        Some(script) => u16::from_le_bytes([script.digest[0], script.digest[1]]),
        None => slot_of(args.at(1)),
    };
    (name, found.row.keys.first(args).map_or(0, slot_of))
}

impl Coordinator {
    fn usage(&self, found: Found, args: Args<'_>) -> Usage {
        let script =
            found.row.run.runs.and_then(|runs| script_named(self.router.server(), runs, args));
        usage_of(script.as_deref(), found, args)
    }

    /// Returns how a local node may run a script now. With `None`, [`Coordinator::try_script`] decides.
    #[inline]
    pub(crate) fn local_trial(
        &self,
        call: &Call<'_>,
        found: Found,
        args: Args<'_>,
    ) -> Option<Trial> {
        let script = || found.row.run.runs.and_then(|runs| script_named(call.server, runs, args));
        // Any other script may use keys of other nodes, or publish there, and must not overtake the client's requests.
        let is_in_turn =
            call.replies.borrow().waiting() == 0 || script().as_deref().is_some_and(is_confined);
        let may_be_queued =
            matches!(call.wait, Wait::Order) || self.contend(call, std::iter::once((found, args)));
        let is_costly =
            || script().is_none_or(|it| self.router.returned.is_simple(&it.digest) == Some(false));
        let may_try = is_in_turn
            && (!may_be_queued || is_costly())
            && !self.router.returned.has(|| self.usage(found, args));
        may_try.then(|| if self.router.is_atomic(found) { Trial::Running } else { Trial::Executed })
    }

    /// Records that a local node has returned a script, so that its next run is a transaction.
    pub(crate) fn note_returned(&self, found: Found, args: Args<'_>) {
        self.router.returned.expect_once(self.usage(found, args));
    }

    /// Executes a script or function that may use the keys of all nodes.
    pub(super) fn try_script(
        &self,
        call: &mut Call<'_>,
        (found, runs, args): (Found, Runs, Args<'_>),
        scope: Result<Scope, Stop>,
    ) -> Outcome {
        let follows = call.replies.borrow().waiting() > 0;
        let follows_scripts = follows && call.session.routing.in_flight == InFlight::Scripts;
        let script = script_named(call.server, runs, args);
        let is_plain = !follows_scripts
            && call.session.caching.is_none()
            && script.as_deref().is_some_and(is_confined);
        if follows && !follows_scripts && !is_plain {
            return wait_for_order(call);
        }
        if is_plain && call.server.atomicity() == Atomicity::Strict {
            if let Some(outcome) = self.begin_pipeline(call, found, args) {
                return outcome;
            } else if !self.keeps_order(call, std::iter::once((found, args))) {
                return Outcome::Wait;
            }
        }
        let is_unknown = script.is_none() && matches!(runs, Runs::Digest(_));
        if is_unknown && self.learn(call, std::iter::once(args.at(1))) {
            return Outcome::Wait;
        }
        let node = match scope {
            Ok(Scope::OneNode(node)) => node,
            Ok(_) => return self.transact(call, found, args),
            Err(Stop::Wait) => return self.try_later(call),
            Err(Stop::Fail(error)) => return call.reject_request(error),
        };
        if let Some(script) = script.as_deref().filter(|_| !follows)
            && let Some(outcome) = self.queue_script(call, (found, args), script)
        {
            return outcome;
        }
        let usage = usage_of(script.as_deref(), found, args);
        if self.router.returned.is_expected(usage) {
            if !follows {
                self.router.returned.note_bypass(usage);
            }
            return self.transact(call, found, args);
        }
        if !follows_scripts && !Self::is_in_turn(call, Class::Slow) {
            return Outcome::Wait;
        }
        let (routes, client) = (self.router.routes(), call.session.client.id);
        let link = routes.link(node, call.session.proto(), Class::Slow);
        if follows_scripts
            && link.sent_scripts().last != Some((client, call.session.routing.scripts))
        {
            return wait_for_order(call);
        }
        if !link.accepts() {
            return call.reject_request(Error::CLUSTER_DOWN);
        }
        let routing = &mut call.session.routing;
        routing.in_flight = match routing.in_flight {
            _ if !is_plain => InFlight::Scripts,
            ordered @ InFlight::AtNodeOf(_) if call.server.atomicity() == Atomicity::Strict => {
                ordered
            }
            _ => InFlight::Anywhere,
        };
        routing.scripts = routing.scripts.wrapping_add(1);
        link.sent_scripts().last = (!is_plain).then_some((client, routing.scripts));
        let tried = Box::new(Tried {
            coordinator: self.clone(),
            link: Rc::downgrade(link),
            origin: Self::origin(call),
            caller: Caller::reserve(call, found.id, 2 * args.buffer_len(), false),
            work: Work::Request(found, args.to_owned()),
            usage,
        });
        let with_text = scripts::prepare(call.server, (link, true), (found, args), script);
        let args = with_text.as_ref().map_or(args, ArgsBuf::args);
        let rules = carried(call.session, found).unwrap_or_default();
        let envelope = Envelope::of(call.session);
        let target = Target::Other(tried);
        link.send(envelope, call.started, target, |out| encode(out, follows_scripts, rules, args));
        Self::after_script(call)
    }
}

/// Makes a script wait for the earlier requests of its client.
fn wait_for_order(call: &mut Call<'_>) -> Outcome {
    *call.wait = Wait::Order;
    Outcome::Wait
}

fn encode(out: &mut Output, follows: bool, rules: &str, args: Args<'_>) {
    let out = out.buffer();
    put_header(out, b'*', 4 + args.len());
    out.extend_from_slice(b"$6\r\nLARDER\r\n$3\r\nTRY\r\n");
    out.extend_from_slice(if follows { b"$4\r\nNEXT\r\n" } else { b"$5\r\nFIRST\r\n" });
    put_bulk(out, rules.as_bytes());
    put_bulk(out, args.at(0));
    match args.encoded_rest() {
        Some(rest) => out.extend_from_slice(rest),
        None => args.from(1).for_each(|arg| put_bulk(out, arg)),
    }
}
