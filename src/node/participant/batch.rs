//! Ends a batch early if its members would feel each other (`coordinator/transaction/batch.rs`). The coordinator then
//! repeats the attempt with the members before the one that the refusal names.

use super::apply::request;
use crate::command::{Found, Group, adds_elements, flag};
use crate::resp::{Args, Error};
use crate::server::Server;
use crate::state::transactions::ledger::{SPLIT, Work};
use crate::store::{Access, Store};
use std::collections::HashMap;

/// The replies to the members after the first may take so many bytes at each node.
const REPLY_BYTES_MAX: usize = 16 << 20;
/// The reply of a command that pops from a collection, or takes constant time with it, counts as this many bytes at most.
const ELEMENT_BYTES: usize = 4 << 10;

fn split_before(member: u16) -> Error {
    Error::from(format!("{SPLIT}{member}"))
}

/// Counts the size of the values that a queued command may return. All replies of a commit are in memory at once.
pub(super) fn count_reply(
    store: &Store,
    work: &mut Work,
    (member, db): (u16, u8),
    (found, args): (Found, Args<'_>),
) -> Result<(), Error> {
    let row = found.row;
    if row.is_reply_short(args) {
        return Ok(());
    }
    let keys = || row.keys.positions(args).map(|at| args.at(at));
    let is_element = row.flags & (flag::FAST | flag::BLOCKING) != 0 && row.group != Group::String;
    let most = if is_element { ELEMENT_BYTES } else { usize::MAX };
    // No key expires at the time 0. The time of the transaction may not be chosen yet.
    let Ok(mut keyspace) = store.request_keys(db, 0, keys()) else {
        return Err(split_before(member));
    };
    for key in keys() {
        let bytes = keyspace.outline(key, Access::Measure).map_or(0, |it| it.charged);
        work.reply_bytes += bytes.min(most);
    }
    if work.reply_bytes > REPLY_BYTES_MAX { Err(split_before(member)) } else { Ok(()) }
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
