//! Ends a batch early if its members would feel each other (`coordinator/transaction/batch.rs`). The coordinator then
//! repeats the attempt with the members before the one that the refusal names.

use super::apply::request;
use crate::command::{Found, Group, adds_elements, flag};
use crate::resp::{Args, Error};
use crate::server::Server;
use crate::state::transactions::ledger::{SPLIT, Work};
use crate::store::{Access, Keyspace, Store};
use std::collections::HashMap;

/// The replies to the members after the first may take so many bytes at each node.
const REPLY_BYTES_MAX: usize = 16 << 20;
/// The reply of a command that pops from a collection, or takes constant time with it, counts as this many bytes at most.
const ELEMENT_BYTES: usize = 4 << 10;

pub(super) fn split_before(member: u16) -> Error {
    Error::from(format!("{SPLIT}{member}"))
}

/// Counts the size of the values that a queued command may return. All replies of a commit are in memory at once.
pub(super) fn count_reply(
    store: &Store,
    work: &mut Work,
    (member, db): (u16, u8),
    (found, args): (Found, Args<'_>),
) -> Result<(), Error> {
    if found.row.is_reply_short(args) {
        return Ok(());
    }
    // No key expires at the time 0. The time of the transaction may not be chosen yet.
    let keys = found.row.keys.positions(args).map(|at| args.at(at));
    let mut keyspace = store.request_keys(db, 0, keys).map_err(|_| split_before(member))?;
    work.reply_bytes += reply_bytes(&mut keyspace, (db, (found, args)));
    if work.reply_bytes > REPLY_BYTES_MAX { Err(split_before(member)) } else { Ok(()) }
}

/// Returns the size of the values that a command may return, whose shards are locked.
pub(super) fn reply_bytes(
    keyspace: &mut Keyspace<'_>,
    (db, (found, args)): (u8, (Found, Args<'_>)),
) -> usize {
    let row = found.row;
    if row.is_reply_short(args) {
        return 0;
    }
    let is_element = row.flags & (flag::FAST | flag::BLOCKING) != 0 && row.group != Group::String;
    let most = if is_element { ELEMENT_BYTES } else { usize::MAX };
    keyspace.db = db;
    let bytes = |at| keyspace.outline(args.at(at), Access::Measure).map_or(0, |it| it.charged);
    row.keys.positions(args).map(bytes).map(|bytes| bytes.min(most)).sum()
}

/// Refuses a batch in which one member may remove an element that an earlier member owes to a blocked client. If the
/// coordinator has read nothing, the commit serves such clients between the members instead.
pub(super) fn check_waiters(server: &Server, work: &Work) -> Result<(), Error> {
    let is_batch = work.steps.last().is_some_and(|step| step.member > 0);
    if !is_batch || !work.is_read || server.waiters.is_empty() {
        return Ok(());
    }
    let mut first_writers = HashMap::new();
    for (step, (found, args)) in work.steps.iter().filter_map(|it| Some((it, request(it)?))) {
        let written = found.row.written_keys(args).filter(|_| found.row.has(flag::WRITE));
        for key in written.filter(|key| server.waiters.contains(key)) {
            let first = *first_writers.entry(key).or_insert(step.member);
            if first < step.member && !adds_elements(found.row) {
                return Err(split_before(step.member));
            }
        }
    }
    Ok(())
}
