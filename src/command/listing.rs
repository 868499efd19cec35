//! KEYS in steps, which lists the keys of one moment, and the requests by which a coordinator gets the same moment at all
//! nodes (`coordinator/commands/listing.rs`).

use super::admin::larder::check_coordinator;
use super::options::int;
use super::row::{Context, Walk};
use super::walk::Collect;
use crate::resp::{Args, Error, Reply};
use crate::state::NodeState;
use crate::store::{Keyspace, Listing, Store};
use std::sync::Arc;

/// The coordinator starts again.
pub(crate) const MOMENT_LOST: Error =
    Error::new("TRYAGAIN this node no longer has the keys of that moment: take another one");
const NO_NODE: Error = Error::new("ERR this server is a coordinator, not a node");

struct ListKeys {
    listing: Listing,
    collect: Collect,
    /// Set if the walk may take a later moment when its listing is spoiled. Otherwise, other nodes share the moment.
    store: Option<Arc<Store>>,
    is_lost: bool,
}

impl ListKeys {
    fn start(listing: Listing, pattern: &[u8], store: Option<Arc<Store>>) -> Box<dyn Walk> {
        Box::new(ListKeys { listing, collect: Collect::keys(pattern), store, is_lost: false })
    }
}

impl Walk for ListKeys {
    fn step(&mut self, keyspace: &mut Keyspace<'_>) -> bool {
        let ListKeys { listing, collect, .. } = self;
        if collect.begin_step() {
            listing.step(|name| collect.take(name));
        }
        if !listing.is_spoiled() {
            return listing.is_done() && collect.is_decided();
        }
        match &self.store {
            Some(store) => {
                *listing = Listing::begin(store, keyspace);
                collect.clear();
            }
            None => self.is_lost = true,
        }
        self.is_lost
    }

    fn reply(&mut self, reply: &mut Reply<'_>) {
        if self.is_lost { reply.error(&MOMENT_LOST) } else { self.collect.reply(reply) }
    }
}

fn node<'a>(cx: &Context<'a, '_>) -> Result<&'a NodeState, Error> {
    cx.server.node().ok_or(NO_NODE)
}

pub(super) fn keys_walk(cx: &mut Context<'_, '_>, args: Args<'_>) -> Result<Box<dyn Walk>, Error> {
    let store = &node(cx)?.store;
    Ok(ListKeys::start(Listing::begin(store, cx.keyspace), args.at(1), Some(store.clone())))
}

/// `LARDER MOMENT id`: begins a listing, and keeps it under this id.
pub(super) fn moment(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    check_coordinator(cx)?;
    let (id, node) = (int(args.at(2))? as u64, node(cx)?);
    node.listings.add(id, Listing::begin(&node.store, cx.keyspace), cx.now());
    reply.int(1);
    Ok(())
}

/// `LARDER LIST id pattern`: KEYS, on the listing with this id.
pub(super) fn list_walk(cx: &mut Context<'_, '_>, args: Args<'_>) -> Result<Box<dyn Walk>, Error> {
    check_coordinator(cx)?;
    let listing = node(cx)?.listings.take(int(args.at(2))? as u64).ok_or(MOMENT_LOST)?;
    Ok(ListKeys::start(listing, args.at(3), None))
}

/// A listing cannot be read while shards are locked, so `LARDER LIST` only runs in steps.
pub(super) fn refuse(_: &mut Context<'_, '_>, _: Args<'_>, _: &mut Reply<'_>) -> Result<(), Error> {
    Err(MOMENT_LOST)
}
