//! Requests about the server itself, such as INFO and SLOWLOG, at a lone server. The handlers of its only node run on the
//! client's worker, so nothing is sent over a link, and no text is parsed.

use crate::command::{Context, Found, Group, Lock, Merge, Route, Runner, flag};
use crate::coordinator::Coordinator;
use crate::resp::{Args, Error, Output, Reply};
use crate::server::{Call, Outcome, Server, Session};
use bytes::Bytes;
use std::sync::Arc;

/// Executes a command without keys at a node, in the client's own session.
fn execute(
    (node, now): (&Server, u64),
    session: &mut Session,
    (found, args): (Found, Args<'_>),
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let store = node.store.as_ref().ok_or(Error::CLUSTER_DOWN)?;
    session.client.note_command(found.id);
    let mut keyspace = store.lock_none(session.db(), now);
    Context::new(node, session, &mut keyspace).execute(found, args, reply)
}

impl Coordinator {
    /// Returns the node of a lone server, if a request is about that server and can be answered now.
    fn own_node(&self, call: &Call<'_>, found: Found) -> Option<Arc<Server>> {
        // A write has to reach the log, and the links have to learn that scripts are flushed.
        const NEED_LINKS: u64 =
            flag::WRITE | flag::FORGETS_SCRIPTS | flag::PROTECTED | flag::OF_LARDER;
        let is_suitable = call.server.process.is_alone()
            && call.session.is_local()
            && call.replies.borrow().waiting() == 0
            && matches!(found.row.group, Group::Server | Group::Pubsub | Group::Scripting)
            && found.runner == Runner::Handler
            && found.row.flags & NEED_LINKS == 0
            && found.row.lock != Lock::All;
        let index = self.router.sole().filter(|_| is_suitable)?;
        // A script may hold the shards for long.
        let is_ready = |node: &Arc<Server>| {
            !node.scripts.running.is_on() && node.member().is_some_and(|it| it.has_lease())
        };
        call.server.local_nodes().into_iter().nth(index).filter(is_ready)
    }

    /// Answers a request that needs only the handler of the node. That of INFO or CONFIG GET also looks at the coordinator.
    pub(super) fn answer_alone(
        &self,
        call: &mut Call<'_>,
        request @ (found, _): (Found, Args<'_>),
    ) -> Option<Outcome> {
        let (Route::AllNodes(_) | Route::LocalAndNodes(Merge::Info | Merge::ConfigGet)) =
            found.row.route
        else {
            return None;
        };
        let (node, now) = (self.own_node(call, found)?, call.now);
        Some(call.answer(|session, reply| execute((&node, now), session, request, reply)))
    }

    /// Returns the node's reply to a request that the coordinator executes too.
    pub(super) fn ask_own_node(
        &self,
        call: &mut Call<'_>,
        request @ (found, _): (Found, Args<'_>),
    ) -> Option<Bytes> {
        let Route::LocalAndNodes(Merge::Own | Merge::Known | Merge::Running | Merge::AllOk) =
            found.row.route
        else {
            return None;
        };
        let (node, mut output) = (self.own_node(call, found)?, Output::default());
        let reply = &mut Reply::new(&mut output, call.session.proto());
        if let Err(error) = execute((&node, call.now), call.session, request, reply) {
            reply.error(&error);
        }
        Some(output.take())
    }
}
