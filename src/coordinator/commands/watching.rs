//! WATCH through a coordinator.

use crate::cluster::slot_of;
use crate::command::Found;
use crate::command::queued;
use crate::coordinator::Coordinator;
use crate::coordinator::plan::gather::Caller;
use crate::coordinator::plan::transaction::Transaction;
use crate::coordinator::plan::{Part, Stop};
use crate::coordinator::router::dedicated::{DedicatedLink, DedicatedLinks, answer};
use crate::resp::raw::text;
use crate::resp::{Args, ArgsBuf, EXEC, Error, MULTI, Proto};
use crate::server::failure::{Failure, NodeReply};
use crate::server::{Call, Outcome, Queue, Session};
use crate::state::Watching;
use crate::stats::Timestamp;
use crate::task::spawn_local;
use bytes::{Bytes, BytesMut};
use tokio::sync::oneshot;

/// Returns the dedicated links of a client, if it watches keys.
pub(super) fn dedicated_links(session: &Session) -> Option<&DedicatedLinks> {
    session.watching.as_ref()?.dedicated_links.as_ref()?.downcast_ref()
}

/// Takes them, for the EXEC that ends the watch.
pub(super) fn take_dedicated_links(session: &mut Session) -> Option<Box<DedicatedLinks>> {
    session.watching.as_mut()?.dedicated_links.take()?.downcast().ok()
}

/// Returns whether a node's reply to EXEC says that a watched key has changed.
pub(super) fn is_changed(reply: &[u8]) -> bool {
    matches!(reply, b"*-1\r\n" | b"_\r\n")
}

/// Returns whether a node's reply to [`DedicatedLinks::ask_for_changes`] says that a watched key has changed. If the connection
/// is lost, one may have.
pub(super) fn has_changed(reply: &NodeReply) -> bool {
    let Ok(reply) = reply else { return true };
    let info = text(reply).unwrap_or_default();
    let flags = info.split(|&byte| byte == b' ').find_map(|field| field.strip_prefix(b"flags="));
    is_changed(reply) || flags.is_some_and(|flags| flags.contains(&b'd'))
}

/// Returns whether a failure says that a dedicated link has no connection.
fn is_loss(failure: &Failure) -> bool {
    *failure == Failure::CLUSTER_DOWN || matches!(failure, Failure::MayHaveRun(_))
}

fn watch_request<'a>(keys: impl Iterator<Item = &'a [u8]>) -> BytesMut {
    let words: Vec<&[u8]> = std::iter::once(&b"WATCH"[..]).chain(keys).collect();
    let mut request = BytesMut::new();
    ArgsBuf::build(&words).args().encode_into(&mut request);
    request
}

impl DedicatedLinks {
    /// Asks all nodes whether a key that this client watches there has changed. They continue to watch the keys.
    pub(super) fn ask_for_changes(&self, proto: Proto) -> Vec<oneshot::Receiver<NodeReply>> {
        let mut request = BytesMut::new();
        ArgsBuf::build(&[b"CLIENT", b"INFO"]).args().encode_into(&mut request);
        self.dedicated_links.iter().map(|dedicated| dedicated.ask(proto, 0, &request, 1)).collect()
    }
}

impl Coordinator {
    /// Returns whether a local node may watch further keys of a client without a dedicated link, and if so, records that it does.
    pub(crate) fn watches_locally(&self, session: &mut Session, node: usize) -> bool {
        if let Some(dedicated_links) = dedicated_links(session) {
            return self.router.watcher(dedicated_links) == Some(node);
        }
        let epoch = self.router.routes().table().epoch();
        session.watch().dedicated_links = Some(Box::new(DedicatedLinks {
            epoch,
            dedicated_links: Vec::new(),
            local: Some(node),
        }));
        true
    }

    /// Returns the local node that can execute a client's whole transaction.
    pub(crate) fn node_of_queue(&self, call: &Call<'_>, queue: &Queue) -> Option<usize> {
        let is_contender = self.contend(call, queued(queue)) && self.may_queue_all(call, queue);
        self.router.node_of_queue(queue, dedicated_links(call.session)).filter(|_| !is_contender)
    }

    /// Has a dedicated link watch the keys that only a local node watches so far, as the client needs other nodes after all. Returns
    /// whether its request must wait for that. The session's own watch tells of changes until then.
    pub(super) fn moves_watch_to_link(&self, call: &mut Call<'_>) -> bool {
        let proto = call.session.proto();
        let Some(Watching { watch, keys, dedicated_links: Some(dedicated_links), .. }) =
            call.session.watching.as_deref_mut()
        else {
            return false;
        };
        let Some(dedicated_links) =
            dedicated_links.downcast_mut::<DedicatedLinks>().filter(|it| it.local.is_some())
        else {
            return false;
        };
        let (local, routes) = (self.router.watcher(dedicated_links), self.router.routes());
        dedicated_links.local = None;
        let Some(node) = (0..routes.table().nodes().len())
            .find(|&node| local.is_some() && routes.local(node) == local)
        else {
            watch.touch();
            return false;
        };
        let dedicated = DedicatedLink::new(node, &self.router, proto);
        let ask = |of_db: &[&(u8, Vec<u8>)]| {
            dedicated.ask(proto, of_db[0].0, &watch_request(of_db.iter().map(|it| &it.1[..])), 1)
        };
        let asked: Vec<_> =
            Vec::from_iter(&*keys).chunk_by(|one, next| one.0 == next.0).map(ask).collect();
        dedicated_links.dedicated_links.push(dedicated);
        let (watch, replies, unsent) =
            (watch.clone(), call.replies.clone(), self.router.unsent.guard());
        let place = replies.borrow_mut().reserve(0, true);
        spawn_local(async move {
            for receiver in asked {
                if !answer(receiver).await.is_ok_and(|reply| reply.starts_with(b"+")) {
                    watch.touch();
                }
            }
            drop(unsent);
            replies.borrow_mut().fill(place, b"");
        });
        true
    }

    /// Watches keys at their nodes, on separate connections for this client.
    pub(super) fn watch(&self, call: &mut Call<'_>, found: Found, args: Args<'_>) -> Outcome {
        if call.session.queue.is_some() {
            return call.refuse(Error::new("ERR WATCH inside MULTI is not allowed"));
        }
        if call.replies.borrow().waiting() > 0 || self.moves_watch_to_link(call) {
            return Outcome::Wait;
        }
        let (db, proto) = (call.session.db(), call.session.proto());
        let mut by_node: Vec<(usize, Vec<&[u8]>)> = Vec::new();
        let routes = self.router.routes();
        for key in args.from(1) {
            let node = match self.router.node_of(&routes, slot_of(key)) {
                Ok(node) => node,
                Err(Stop::Wait) => return self.try_later(call),
                Err(Stop::Fail(error)) => return call.reject_request(error),
            };
            match by_node.iter_mut().find(|(known, _)| *known == node) {
                Some((_, keys)) => keys.push(key),
                None => by_node.push((node, vec![key])),
            }
        }
        let epoch = routes.table().epoch();
        let watching = call.session.watch();
        for key in args.from(1) {
            watching.add(db, key);
        }
        let watch = watching.watch.clone();
        let new = || Box::new(DedicatedLinks { epoch, dedicated_links: Vec::new(), local: None });
        let Some(dedicated_links) =
            watching.dedicated_links.get_or_insert_with(|| new()).downcast_mut::<DedicatedLinks>()
        else {
            return call.refuse(Error::CLUSTER_DOWN);
        };
        if dedicated_links.epoch != epoch {
            // The keys that the client watches already count as changed.
            return call.answer(|_, out| {
                out.ok();
                Ok(())
            });
        }
        let mut asked = Vec::with_capacity(by_node.len());
        for (node, keys) in by_node {
            if dedicated_links.dedicated_links.iter().all(|dedicated| dedicated.node != node) {
                dedicated_links.dedicated_links.push(DedicatedLink::new(node, &self.router, proto));
            }
            let request = watch_request(keys.into_iter());
            let dedicated =
                dedicated_links.dedicated_links.iter().find(|dedicated| dedicated.node == node);
            let is_protected = routes.table().is_protected(node);
            asked.extend(
                dedicated.map(|dedicated| (dedicated.ask(proto, db, &request, 1), is_protected)),
            );
        }
        drop(routes);
        let caller = Caller::reserve(call, found.id, args.payload_len(), true);
        let unsent = self.router.unsent.guard();
        spawn_local(async move {
            let mut reply = Bytes::from_static(b"+OK\r\n");
            for (receiver, is_protected) in asked {
                match answer(receiver).await {
                    Ok(answer) if answer.starts_with(b"-") => reply = answer,
                    Ok(_) => {}
                    // The keys count as changed, as they would after the takeover.
                    Err(error) if is_protected && is_loss(&error) => watch.touch(),
                    Err(failure) => reply = failure.encode(),
                }
            }
            drop(unsent);
            caller.answer(&reply, Timestamp::now());
        });
        Outcome::UnderWay
    }

    /// Adds parts for nodes that have watched keys but no commands, to check whether a key has changed.
    pub(super) fn add_checks(
        dedicated_links: &DedicatedLinks,
        transaction: &mut Transaction,
        parts: &mut Vec<Part>,
    ) {
        for dedicated in &dedicated_links.dedicated_links {
            if parts.iter().all(|part| part.node != dedicated.node) {
                let mut request = BytesMut::new();
                request.extend_from_slice(MULTI);
                request.extend_from_slice(EXEC);
                let mut part = Part::new(dedicated.node, 0, request);
                part.preamble = 1;
                parts.push(part);
                transaction.add_check(dedicated.node);
            }
        }
    }
}
