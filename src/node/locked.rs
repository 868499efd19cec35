//! Ordinary requests wait while a transaction across nodes has locked their slots. They hold nothing meanwhile.

use crate::cluster::slot_of;
use crate::command::{Found, flag};
use crate::resp::{Args, Error};
use crate::server::{Call, Outcome};
use crate::state::NodeHandle;
use crate::state::transactions::ledger::{SlotAccess, Slots};
use crate::task::spawn_local;

/// Returns the slots that a request must find unlocked. One that lists or counts keys sees what is committed.
pub(super) fn slots_of(found: Found, args: Args<'_>) -> Slots {
    let row = found.row;
    if row.keys.is_none() && row.lock.is_whole() && row.has(flag::WRITE) {
        return Slots::All;
    }
    row.keys.positions(args).map(|at| slot_of(args.at(at))).collect()
}

/// Returns whether a request, whose shards are locked, must wait for slots. Its connection is woken to retry it.
pub(super) fn must_wait(node: &NodeHandle, call: &Call<'_>, slots: Slots) -> Result<bool, Error> {
    let client = &call.session.client;
    // Copies are for slots that the node does not serve yet.
    if call.session.is_import() {
        return Ok(false);
    }
    let passage = node.ledger.pass(client, slots, &node.server.config)?;
    if passage == SlotAccess::Turn {
        // The task runs after the connection's other requests, so they need not wait for one transaction each.
        let (node, client) = (node.state.clone(), client.id);
        spawn_local(async move { node.ledger.end_turn(client) });
    }
    Ok(passage == SlotAccess::Locked)
}

/// Returns the outcome of a single request that cannot be executed now.
#[cold]
#[inline(never)]
pub(super) fn postpone(
    node: &NodeHandle,
    call: &mut Call<'_>,
    found: Found,
    args: Args<'_>,
) -> Option<Outcome> {
    match must_wait(node, call, slots_of(found, args)) {
        Ok(waits) => waits.then_some(Outcome::Wait),
        Err(error) => Some(call.reject_request(error)),
    }
}
