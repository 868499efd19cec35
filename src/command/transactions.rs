//! MULTI, EXEC, DISCARD and WATCH. Commands are queued by the dispatcher, and executed by the node or coordinator.

use super::row::Context;
use crate::resp::{Args, Error, Reply};

pub(super) fn multi(
    cx: &mut Context<'_, '_>,
    _: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    if cx.session.queue.is_some() {
        return Err(Error::new("ERR MULTI calls can not be nested"));
    }
    cx.session.queue = Some(Default::default());
    reply.ok();
    Ok(())
}

pub(super) fn discard(
    cx: &mut Context<'_, '_>,
    _: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    if cx.session.queue.take().is_none() {
        return Err(Error::new("ERR DISCARD without MULTI"));
    }
    cx.session.watching = None;
    reply.ok();
    Ok(())
}

pub(super) fn watch(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    if cx.session.queue.is_some() {
        return Err(Error::new("ERR WATCH inside MULTI is not allowed"));
    }
    let client = cx.session.client.clone();
    let watching = cx.session.watch();
    client.set_watch(&watching.watch);
    for key in args.from(1) {
        if watching.add(cx.keyspace.db, key) {
            cx.keyspace.watch(key, &watching.watch);
        }
    }
    reply.ok();
    Ok(())
}

pub(super) fn unwatch(
    cx: &mut Context<'_, '_>,
    _: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    cx.session.watching = None;
    reply.ok();
    Ok(())
}

/// EXEC without MULTI: nodes and coordinators handle a queue before they call this.
pub(super) fn exec(_: &mut Context<'_, '_>, _: Args<'_>, _: &mut Reply<'_>) -> Result<(), Error> {
    Err(Error::new("ERR EXEC without MULTI"))
}

pub(crate) const NO_PARTS: Error =
    Error::new("ERR LARDER TXN is for coordinators that joined the cluster of this node");

/// LARDER TXN at a server that is no node of a cluster.
pub(super) fn take_part(
    _: &mut Context<'_, '_>,
    _: Args<'_>,
    _: &mut Reply<'_>,
) -> Result<(), Error> {
    Err(NO_PARTS)
}
