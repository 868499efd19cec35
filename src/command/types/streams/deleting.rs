//! XDELEX and XACKDEL: they delete entries with regard to the consumer groups.

use super::{ids, trimming};
use crate::collections::stream::{References, Stream};
use crate::command::options::key;
use crate::command::row::Context;
use crate::resp::{Args, Error, Reply, parse_int};
use crate::store::{Classes, Effect};
use std::ops::Range;

// The replies for an id.
const NOT_FOUND: i64 = -1;
const DELETED: i64 = 1;
const STILL_NEEDED: i64 = 2;

/// Parses the options from `at` on. Also returns the indexes of the ids.
fn parse(args: Args<'_>, mut at: usize) -> Result<(References, Range<usize>), Error> {
    let (mut references, mut positions) = (None, None);
    while at < args.len() {
        if let Some(given) = trimming::references(args, at).filter(|_| references.is_none()) {
            (references, at) = (Some(given), at + 1);
            continue;
        }
        let count = args.get(at + 1).filter(|_| args.is(at, "IDS")).ok_or(Error::SYNTAX)?;
        let count = parse_int(count).and_then(|count| usize::try_from(count).ok());
        let count = count.filter(|&count| count > 0);
        let count = count.ok_or(Error::new("ERR Number of IDs must be a positive integer"))?;
        at += 2;
        if count > args.len() - at {
            return Err(Error::new(
                "ERR The `numids` parameter must match the number of arguments",
            ));
        }
        positions = Some(at..at + count);
        at += count;
    }
    Ok((references.unwrap_or_default(), positions.ok_or(Error::SYNTAX)?))
}

/// Deletes entries; with a group, only those that it can acknowledge.
fn delete(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
    group: Option<&[u8]>,
) -> Result<(), Error> {
    let stream = cx.keyspace.find::<Stream>(key(args))?;
    let exists = stream.is_some_and(|stream| group.is_none_or(|name| stream.group(name).is_some()));
    let (references, positions) = parse(args, 2 + usize::from(group.is_some()))?;
    let mut codes = vec![NOT_FOUND; positions.len()];
    // As in Redis, the ids are not checked if the key or the group does not exist.
    let ids = positions.filter(|_| exists).map(|at| ids::id(args.at(at), 0));
    let ids = ids.collect::<Result<Vec<_>, _>>()?;
    let has_deleted = cx.keyspace.try_update_existing(key(args), |stream: &mut Stream| {
        let (before, mut has_acknowledged) = (stream.log.len(), false);
        for (id, code) in ids.into_iter().zip(&mut codes) {
            if let Some(name) = group {
                if !stream.group_mut(name).is_some_and(|mut group| group.acknowledge(id)) {
                    continue;
                }
                // Also if the entry was deleted before.
                (*code, has_acknowledged) = (DELETED, true);
            }
            if references == References::Delete {
                has_acknowledged |= stream.acknowledge_everywhere(id);
            }
            if references == References::Respect && stream.is_needed(id) {
                *code = STILL_NEEDED;
            } else if stream.log.delete(id) {
                *code = DELETED;
            }
        }
        let has_deleted = stream.log.len() < before;
        (has_deleted, if has_deleted { Effect::Value } else { Effect::of_state(has_acknowledged) })
    })?;
    if has_deleted == Some(true) {
        cx.keyspace.notify(Classes::STREAM, "xdel", key(args));
    }
    reply.array(codes.len());
    codes.into_iter().for_each(|code| reply.int(code));
    Ok(())
}

pub(crate) fn xdelex(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    delete(cx, args, reply, None)
}

pub(crate) fn xackdel(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    delete(cx, args, reply, Some(args.at(2)))
}
