//! Ordinary requests wait while a transaction across nodes has locked their slots, or a numbered branch has marked their
//! keys. They hold no shard meanwhile.

use crate::cluster::slot_of;
use crate::command::confinement::is_confined;
use crate::command::{Found, Route, channel_slot, flag, lookup, script_named};
use crate::resp::{Args, Error};
use crate::server::{Call, Client, Outcome, Turn, Wait};
use crate::state::NodeHandle;
use crate::state::transactions::ledger::{KeyAccess, SlotAccess, Slots, Uses};
use crate::task::spawn_local;
use std::sync::Arc;

/// Returns whether a request may write any key. One that lists or counts keys sees what is committed.
fn writes_all(found: Found) -> bool {
    found.row.keys.is_none() && found.row.lock.is_whole() && found.row.has(flag::WRITE)
}

/// Returns the slots that a request must find unlocked.
pub(super) fn slots_of(found: Found, args: Args<'_>) -> Slots {
    if writes_all(found) {
        return Slots::All;
    }
    let keys = found.row.keys.positions(args).map(|at| slot_of(args.at(at)));
    // A message must not overtake that of a transaction which other nodes have already committed.
    keys.chain(channel_slot(found.row, args)).collect()
}

/// Returns the keys that requests declare, as far as they need to find them unmarked.
pub(super) fn uses_of<'a>(
    node: &NodeHandle,
    requests: impl Iterator<Item = (Found, Args<'a>)>,
) -> Uses {
    let mut keys = smallvec::SmallVec::new();
    for (found, args) in requests {
        let (row, writes) = (found.row, found.row.has_effects());
        if writes_all(found) {
            return Uses::Slots(Slots::All);
        }
        keys.extend(row.keys.positions(args).map(|at| (node.store.hash(args.at(at)), writes)));
        keys.extend((row.route == Route::Channel).then_some((Uses::CHANNELS, true)));
    }
    Uses::Keys(keys)
}

/// Returns whether a request may use keys that it does not declare.
fn may_use_others(node: &NodeHandle, found: Found, args: Args<'_>) -> bool {
    let script = || {
        let args = found.row.unwrapped(args);
        script_named(&node.server, lookup(args).ok()?.row.run.runs?, args)
    };
    found.row.lock.is_whole() && !script().is_some_and(|script| is_confined(&script))
}

/// Returns whether a request, whose shards are locked, must wait for slots. Its connection is woken to retry it.
fn awaits_locks(node: &NodeHandle, call: &Call<'_>, slots: Slots) -> Result<bool, Error> {
    let client = &call.session.client;
    let passage = node.ledger.pass(client, slots, &node.server.config)?;
    if passage == SlotAccess::Turn {
        // The task runs after the connection's other requests, so they need not wait for one transaction each.
        let (node, client) = (node.state.clone(), client.id);
        spawn_local(async move { node.ledger.end_turn(client) });
    }
    Ok(passage == SlotAccess::Locked)
}

/// Does the same for marks. `turn` has the request's place from its first try until it has run. A request with `other_keys`
/// waits for all keys, since its turn would not hold for those that it has not declared.
pub(super) fn awaits_marks(
    node: &NodeHandle,
    (client, turn): (&Arc<Client>, &mut Option<Turn>),
    uses: Uses,
    other_keys: impl FnOnce() -> bool,
) -> Result<bool, Error> {
    let position = turn.as_ref().and_then(|turn| turn.position_at(&node.state));
    let widen = |uses| if other_keys() { Uses::Slots(Slots::All) } else { uses };
    match node.ledger.pass_marks((client, position), (uses, widen), &node.server.config)? {
        KeyAccess::Free => *turn = None,
        KeyAccess::InTurn => {}
        KeyAccess::Waits(new) => {
            if position != Some(new) {
                *turn = Some(Turn::new(&node.state, new));
            }
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns whether a request, whose shards are locked, must wait for locks or marks.
pub(super) fn must_wait(
    node: &NodeHandle,
    call: &mut Call<'_>,
    slots: impl FnOnce() -> Slots,
    (uses, other_keys): (Uses, impl FnOnce() -> bool),
) -> Result<bool, Error> {
    // Copies are for slots that the node does not serve yet.
    if call.session.is_import() {
        return Ok(false);
    }
    let mut turn = call.wait.take_turn();
    if node.ledger.has_locks() && awaits_locks(node, call, slots())? {
        return Ok(true);
    }
    let waits = awaits_marks(node, (&call.session.client, &mut turn), uses, other_keys)?;
    if let Some(turn) = turn {
        call.session.execution.turn = turn.position_at(&node.state).unwrap_or(0);
        *call.wait = Wait::Branches(Box::new(turn));
    }
    Ok(waits)
}

/// Returns the outcome of a single request that cannot be executed now.
#[inline(never)]
pub(super) fn postpone(
    node: &NodeHandle,
    call: &mut Call<'_>,
    found: Found,
    args: Args<'_>,
) -> Option<Outcome> {
    let uses = uses_of(node, std::iter::once((found, args)));
    let other_keys = || may_use_others(node, found, args);
    match must_wait(node, call, || slots_of(found, args), (uses, other_keys)) {
        Ok(waits) => waits.then_some(Outcome::Wait),
        Err(error) => Some(call.reject_request(error)),
    }
}

/// Returns the outcome of a script that was undone. If it has met a mark at a key that it had not declared, it waits for
/// all keys.
#[cold]
pub(super) fn repeat_script(node: &NodeHandle, call: &mut Call<'_>) -> Outcome {
    drop(call.wait.take_turn());
    if !std::mem::take(&mut call.session.execution.has_met_marks) {
        return Outcome::Wait;
    }
    match must_wait(node, call, || Slots::NONE, (Uses::Slots(Slots::All), || false)) {
        Ok(true) => {}
        Ok(false) => call.session.client.wake(),
        Err(error) => return call.reject_request(error),
    }
    Outcome::Wait
}
