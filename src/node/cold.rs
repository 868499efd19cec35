//! Makes a request wait for the disk tier before it runs: for its cold values, or for room in memory.
//!
//! The request holds no lock meanwhile. Its connection looks for further requests that need the disk, and tries again
//! (`server/connection/cold.rs`).

use crate::command::cold::{needed_values, returning_bytes};
use crate::command::{Found, flag, stored_bytes};
use crate::resp::{Args, Error};
use crate::server::{Call, Wait};
use crate::state::{DiskNeed, NodeHandle};
use crate::store::{Keyspace, Reading, Store};
use std::sync::Arc;

/// A request, with the database in which it runs.
type Request<'a> = (u8, (Found, Args<'a>));

/// Returns whether a single request must be tried again later.
///
/// # Errors
/// As [`returning_bytes`].
#[inline(always)]
pub(super) fn must_wait(
    node: &NodeHandle,
    call: &mut Call<'_>,
    keyspace: &mut Keyspace<'_>,
    found: Found,
    args: Args<'_>,
) -> Result<bool, Error> {
    let (store, row, db) = (&node.store, found.row, call.session.db());
    // The most common cases take one lookup.
    let only_reads = row.flags & (flag::READONLY | flag::DENYOOM) == flag::READONLY;
    let is_hot = found.is_single_key
        && !store.tier.is_eager()
        && keyspace.is_hot(db, args.at(1), only_reads);
    let has_room = || row.run.growth.is_none() && store.has_headroom(stored_bytes(row, args));
    if is_hot && (!row.has(flag::DENYOOM) || has_room() && call.session.at_node.disk.is_none()) {
        return Ok(false);
    }
    must_all_wait(node, call, keyspace, std::iter::once((db, (found, args))))
}

/// Does the same for requests that run together. The shards of their keys must be locked, except for those of a script.
#[inline(never)]
pub(super) fn must_all_wait<'a>(
    node: &NodeHandle,
    call: &mut Call<'_>,
    keyspace: &mut Keyspace<'_>,
    requests: impl Iterator<Item = Request<'a>> + Clone,
) -> Result<bool, Error> {
    let store = &node.store;
    let has_had_room = call.session.at_node.disk.as_ref().is_some_and(|it| it.has_had_room());
    if store.tier.is_eager() && !has_had_room {
        let mut keys = requests.clone().flat_map(|(db, (found, args))| {
            found.row.keys.positions(args).map(move |at| (db, args.at(at)))
        });
        if keys.any(|(db, key)| keyspace.is_resident(db, key)) {
            await_disk(call, DiskNeed::Room(store.clone(), 0));
            return Ok(true);
        }
    }
    let writes = requests.clone().map(|(db, (found, args))| (db, &found.row.spec, args));
    let returning = match returning_bytes(keyspace, writes) {
        Ok(bytes) => bytes,
        // These keys have fitted elsewhere.
        Err(_) if call.session.is_import() => 0,
        Err(error) => {
            call.session.at_node.disk.iter_mut().for_each(|disk| disk.note_passed());
            return Err(error);
        }
    };
    if awaits_values(store, call, keyspace, requests.clone()) {
        return Ok(true);
    }
    // What does not fit at once goes to disk again while the request runs.
    let mut bytes = (returning > 0).then(|| returning.min(crate::disk::DUE_BYTES_MAX));
    for (db, (found, args)) in requests {
        let row = found.row;
        if row.has(flag::DENYOOM)
            || row.run.runs.is_some() && !row.has(flag::READONLY)
            || call.session.is_import()
        {
            let selected = std::mem::replace(&mut keyspace.db, db);
            let is_locked = row
                .keys
                .positions(args)
                .all(|at| keyspace.hash(args.at(at)).is_some_and(|it| keyspace.holds(it)));
            let growth = row
                .run
                .growth
                .filter(|_| is_locked)
                .map_or(0, |growth| growth(&node.server, keyspace, args));
            keyspace.db = selected;
            bytes = Some(
                stored_bytes(row, args).saturating_add(growth).saturating_add(bytes.unwrap_or(0)),
            );
        }
    }
    if let Some(bytes) = bytes.filter(|&bytes| !has_had_room && store.should_await_room(bytes)) {
        await_disk(call, DiskNeed::Room(store.clone(), bytes));
        return Ok(true);
    }
    call.session.at_node.disk.iter_mut().for_each(|disk| disk.note_passed());
    // Many clients may have waited for the same room.
    keyspace.await_disk(0);
    Ok(false)
}

fn await_disk(call: &mut Call<'_>, need: DiskNeed) {
    // A connection without this state would not look for the need.
    call.session.at_node.disk.get_or_insert_default();
    *call.wait = Wait::Disk(Box::new(need));
}

/// Returns whether some requests must wait for cold values. Otherwise their session keeps the values for them.
fn awaits_values<'a>(
    store: &Arc<Store>,
    call: &mut Call<'_>,
    keyspace: &mut Keyspace<'_>,
    requests: impl Iterator<Item = Request<'a>> + Clone,
) -> bool {
    let values = needed_values(keyspace, requests.clone());
    if values.is_empty() {
        return false;
    }
    let (disk, (reading, rest)) =
        (call.session.at_node.disk.get_or_insert_default(), Reading::of(values));
    let Some(reads) = reading.finished_reads() else {
        if let Some(reading) = disk.await_values(reading) {
            await_disk(call, DiskNeed::Values(store.clone(), reading));
        }
        return true;
    };
    // A key should not vanish between two commands of a transaction, so it is evicted before the first.
    if reads.iter().any(|read| read.value().is_none()) {
        for (db, (found, args)) in requests {
            found.row.opened_keys(args).for_each(|key| keyspace.evict_if_unreadable(db, key));
        }
    }
    disk.keep(store, reads, rest);
    false
}
