//! MOVE and SWAPDB.

use super::flushing::Flushing;
use super::options::{has_one_db, key, selectable};
use super::row::Context;
use crate::resp::{Args, Error, Reply, parse_int};
use crate::store::Classes;

pub(super) fn move_key(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    if has_one_db(cx) {
        return Err(Error::new("ERR MOVE is not allowed in cluster mode"));
    }
    let (source, target) = (cx.keyspace.db, selectable(cx.server, args.at(2))?);
    if source == target {
        return Err(Error::new("ERR source and destination objects are the same"));
    }
    cx.keyspace.db = target;
    let is_free = !cx.keyspace.contains(key(args));
    cx.keyspace.db = source;
    let moved = is_free && cx.keyspace.move_to(key(args), target)?;
    if moved {
        cx.keyspace.notify(Classes::GENERIC, "move_from", key(args));
        cx.keyspace.db = target;
        cx.keyspace.notify(Classes::GENERIC, "move_to", key(args));
        cx.keyspace.db = source;
    }
    reply.int(moved.into());
    Ok(())
}

pub(super) fn swapdb(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    if has_one_db(cx) {
        return Err(Error::new("ERR SWAPDB is not allowed in cluster mode"));
    }
    let is_number = |arg| parse_int(arg).is_some_and(|number| i32::try_from(number).is_ok());
    for (at, error) in [(1, "ERR invalid first DB index"), (2, "ERR invalid second DB index")] {
        if !is_number(args.at(at)) {
            return Err(Error::new(error));
        }
    }
    let (first, second) = (selectable(cx.server, args.at(1))?, selectable(cx.server, args.at(2))?);
    let _flushing = Flushing::note_swap(cx, first, second)?;
    cx.keyspace.swap(first, second);
    reply.ok();
    Ok(())
}
