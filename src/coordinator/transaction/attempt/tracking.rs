//! Transactions of a client with CLIENT TRACKING. The nodes attribute its reads and writes to its own links, which get
//! the invalidations. Those wait for the transaction's reply, as they do for any other.

use super::{Attempt, Halt};
use crate::cluster::{NodeId, slot_of};
use crate::command::{Found, flag};
use crate::coordinator::backend::dial::is_full;
use crate::coordinator::link::Link;
use crate::coordinator::link::class::Class;
use crate::coordinator::plan::Part;
use crate::coordinator::plan::gather::Sink;
use crate::coordinator::router::{LinkChoice, Router};
use crate::resp::raw::int;
use crate::resp::{Args, ArgsBuf, Error};
use crate::server::failure::Failure;
use crate::state::transactions::ledger::verb::Verb;
use crate::stats::Timestamp;
use std::rc::Rc;
use tokio::sync::oneshot;

/// Returns the index of a node, and the own link to it of the client that has this router.
fn own_link(own: &Router, id: NodeId) -> Option<(usize, Rc<Link>)> {
    let (routes, proto) = (own.routes(), own.tracker()?.proto);
    let node =
        (0..routes.table().nodes().len()).find(|&at| routes.table().node(at).id == Some(id))?;
    Some((node, routes.link(node, proto, Class::Fast).clone()))
}

/// Returns the id by which a node knows the client that has this router. `None` if the node has left the table.
pub(crate) fn tracking_id(own: &Router, node: NodeId) -> Result<Option<u64>, Halt> {
    let Some((index, link)) = own_link(own, node) else { return Ok(None) };
    Ok(Some(match own.routes().local(index).and(own.tracker()) {
        Some(tracker) => tracker.client(),
        None => link.client_id.get().ok_or(Halt::Unlinked(node))?.unsigned_abs(),
    }))
}

impl Attempt {
    /// Tells a participant the client's own link, for NOLOOP or as the reader of a key.
    pub(super) fn track(&self, node: NodeId, key: Option<&[u8]>) -> Result<(), Halt> {
        let Some(own) = &self.own else { return Ok(()) };
        let Some(client) = tracking_id(own, node)? else { return Ok(()) };
        self.participant(node)?.line.send(&self.inbox, Verb::Track { client, key }, b"", false);
        Ok(())
    }

    /// Tracks the keys of the client's last command, if that is a read. The steps that it took do not count.
    pub(crate) fn track_read(&self, (found, args): (Found, Args<'_>)) -> Result<(), Halt> {
        let Some(tracker) = self.own.as_ref().and_then(|own| own.tracker()) else { return Ok(()) };
        if found.row.has(flag::READONLY) && !tracker.broadcasts {
            tracker.note_request();
            for key in found.row.keys.positions(args).map(|at| args.at(at)) {
                self.track(self.primary(slot_of(key))?, Some(key))?;
            }
        }
        Ok(())
    }
}

/// Learns by which id a node knows the client's own link. No locks may be held.
pub(crate) async fn identify_link(own: &Rc<Router>, id: NodeId) -> Result<(), Error> {
    let Some((node, link)) = own_link(own, id) else {
        return Ok(());
    };
    let (proto, started) = (link.proto, Timestamp::now());
    let choice = LinkChoice::internal(proto, started);
    let (sender, receiver) = oneshot::channel();
    let part = Part::whole(node, 0, ArgsBuf::build(&[b"CLIENT", b"ID"]).args());
    own.scatter(Sink::Task(Some(sender)), choice, vec![part]);
    let reply = match receiver.await {
        Ok(Ok(reply)) if link.is_connected() => reply,
        Ok(Err(Failure::NotRun(error))) if is_full(&error.text()) => return Err(error),
        _ => return Err(Error::CLUSTER_DOWN),
    };
    if let Some(refusal) = reply.strip_prefix(b"-") {
        return Err(Error::from_parts(&[refusal.trim_ascii_end()]));
    }
    link.client_id.set(Some(int(&reply).ok_or(Error::CLUSTER_DOWN)?));
    Ok(())
}
