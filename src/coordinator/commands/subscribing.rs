//! SUBSCRIBE and related commands through a coordinator. See `coordinator/router/subscriptions.rs` for the nodes' side.

use crate::command::{Found, Route};
use crate::coordinator::Coordinator;
use crate::coordinator::link::class::Class;
use crate::coordinator::plan::Stop;
use crate::coordinator::plan::gather::Caller;
use crate::coordinator::router::subscriptions::slots_of;
use crate::resp::raw::encode_error;
use crate::resp::{Args, Error, Output};
use crate::server::{Call, Outcome, Session};
use crate::state::{INVALIDATIONS, Subscription, Topic, is_of_events};
use crate::stats::Timestamp;
use crate::task::spawn_local;
use bytes::Bytes;

impl Coordinator {
    /// Subscribes, if the nodes that send the messages are up. No message after the reply is missed.
    pub(super) fn subscribe(&self, call: &mut Call<'_>, found: Found, args: Args<'_>) -> Outcome {
        {
            let routes = self.router.routes();
            let is_pattern = found.topic() == Topic::Pattern;
            let needs_all = is_pattern || args.from(1).any(is_of_events);
            if needs_all && (routes.table().is_awaited() || routes.awaits_any_takeover()) {
                return self.try_later(call);
            }
            if needs_all && !routes.are_all_up(Class::Fast) {
                return call.reject_request(Error::CLUSTER_DOWN);
            }
            let names = args.from(1).filter(|&name| !is_pattern && name != INVALIDATIONS);
            for slot in names.flat_map(|name| slots_of(call.server, found.topic(), name)) {
                match self.router.node_of(&routes, slot) {
                    Ok(node) if routes.is_up(node) => {}
                    Err(Stop::Fail(error)) => return call.reject_request(error),
                    Err(Stop::Wait) => return self.try_later(call),
                    Ok(_) => return call.reject_request(Error::CLUSTER_DOWN),
                }
            }
        }
        self.update_subscriptions(call, found, args)
    }

    /// Changes the client's subscriptions. Replies when the nodes are up to date, so that PUBLISH counts the client.
    pub(super) fn update_subscriptions(
        &self,
        call: &mut Call<'_>,
        found: Found,
        args: Args<'_>,
    ) -> Outcome {
        let subscriptions = named(call.session, found, args);
        let reply = match self.run_here(call, found, args) {
            Ok(reply) => reply,
            Err(error) => return call.refuse(error),
        };
        let caller = Caller::reserve(call, found.id, args.payload_len(), false);
        let ends = found.row.route == Route::Unsubscribe;
        self.answer_confirmed(call, caller, subscriptions, async { reply }, ends)
    }

    /// Sends a reply when the nodes are up to date about these subscriptions. With `ends`, the messages that have
    /// arrived until then come first: the reply says that there will be no more.
    pub(super) fn answer_confirmed(
        &self,
        call: &Call<'_>,
        caller: Caller,
        subscriptions: Vec<Subscription>,
        reply: impl Future<Output = Bytes> + 'static,
        ends: bool,
    ) -> Outcome {
        let (server, client) = (self.router.server().clone(), call.session.client.clone());
        let confirmed = server.relayed.outbox.confirmed(subscriptions.clone());
        spawn_local(async move {
            let reply = reply.await;
            let is_confirmed = confirmed.await.is_ok();
            server.relayed.dismiss(&subscriptions, client.id);
            if client.is_killed() {
                // Its connection may send an error in place of the reply.
                return;
            }
            if !is_confirmed {
                caller.answer(&encode_error(&Error::CLUSTER_DOWN), Timestamp::now());
                return client.kill();
            }
            let mut output = Output::default();
            if ends && client.has_pushed() {
                client.take_pushed(&mut output);
            }
            output.extend_shared(&reply);
            caller.answer_from(&mut output, Timestamp::now());
        });
        Outcome::UnderWay
    }
}

/// Returns whether a command begins or ends subscriptions.
pub(super) fn concerns(found: Found) -> bool {
    matches!(found.row.route, Route::Subscribe | Route::Unsubscribe)
}

/// Returns the subscriptions that a request is about: those that it names, or else all of its kind.
pub(super) fn named(session: &Session, found: Found, args: Args<'_>) -> Vec<Subscription> {
    if !concerns(found) {
        return Vec::new();
    }
    let topic = found.topic();
    let names = match args.len() {
        1 => session.subscribed(topic),
        _ => args.from(1).map(<[u8]>::to_vec).collect(),
    };
    names.into_iter().map(|name| (topic, name)).collect()
}
