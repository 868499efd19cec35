//! Reading and changing strings.

pub(crate) mod compare;
pub(crate) mod fills;
pub(crate) mod increx;
pub(crate) mod lcs;
pub(crate) mod numbers;
pub(crate) mod set;

use crate::command::options::{bulk, check_reply, int, key, padding, range, room_to_grow};
use crate::command::row::Context;
use crate::resp::{Args, Error, Reply};
use crate::state::Server;
use crate::store::Access;
use crate::store::{Classes, Expiry, Form, Keyspace, Str};

pub(crate) fn get(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    match cx.keyspace.get(key(args))? {
        Some(string) => bulk(reply, string),
        None => reply.null(),
    }
    Ok(())
}

pub(crate) fn mget(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let start = reply.out.len();
    reply.array(args.len() - 1);
    for key in args.from(1) {
        match cx.keyspace.get(key) {
            Ok(Some(string)) => bulk(reply, string),
            Ok(None) | Err(_) => reply.null(),
        }
        // The request may name a large value repeatedly.
        check_reply(reply, start)?;
    }
    Ok(())
}

pub(crate) fn getdel(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    match cx.keyspace.get(key(args))? {
        Some(string) => bulk(reply, string),
        None => reply.null(),
    }
    if cx.keyspace.remove(key(args)) {
        cx.keyspace.notify(Classes::GENERIC, "del", key(args));
    }
    Ok(())
}

pub(crate) fn strlen(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let outline = cx.keyspace.outline(key(args), Access::Read);
    reply.int(outline.map_or(Ok(0), |it| it.value.string_len())? as i64);
    Ok(())
}

pub(crate) fn getrange(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let (start, end) = (int(args.at(2))?, int(args.at(3))?);
    match cx.keyspace.get(key(args))? {
        Some(string) => match (range(start, end, string.len()), string) {
            // While a reply shares a part, it keeps the whole string, and a write has to copy it.
            (Some(range), Str::Shared(bytes)) if range.end() - range.start() > bytes.len() / 2 => {
                reply.bulk_shared(&bytes.slice(range));
            }
            (Some(range), string) => reply.bulk(&string[range]),
            (None, _) => reply.bulk(b""),
        },
        None => reply.bulk(b""),
    }
    Ok(())
}

pub(crate) fn append(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let added = args.at(2);
    let new_len = room_to_grow(cx, key(args), |len| len + added.len())?;
    if cx.keyspace.contains(key(args)) {
        cx.keyspace.modify(key(args), new_len, |bytes| bytes.extend_from_slice(added))?;
    } else {
        // In Redis, OBJECT ENCODING then is the same as after SET.
        cx.keyspace.put_as(key(args), added.into(), Expiry::Never, Form::Counted)?;
    }
    cx.keyspace.notify(Classes::STRING, "append", key(args));
    reply.int(new_len as i64);
    Ok(())
}

/// Returns the number of bytes that SETRANGE pads the string with.
pub(crate) fn setrange_growth(
    server: &Server,
    keyspace: &mut Keyspace<'_>,
    args: Args<'_>,
) -> usize {
    let (offset, new) = (int(args.at(2)).ok(), args.at(3));
    let offset = offset.and_then(|offset| usize::try_from(offset).ok());
    // An empty value changes nothing.
    let offset = offset.filter(|_| !new.is_empty()).unwrap_or(0);
    padding(server, keyspace, key(args), (offset, new.len()))
}

pub(crate) fn setrange(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let (offset, new) = (int(args.at(2))?, args.at(3));
    let Ok(offset) = usize::try_from(offset) else {
        return Err(Error::new("ERR offset is out of range"));
    };
    let end = if new.is_empty() { 0 } else { offset.saturating_add(new.len()) };
    let new_len = room_to_grow(cx, key(args), |len| len.max(end))?;
    if new.is_empty() {
        reply.int(new_len as i64);
        return Ok(());
    }
    cx.keyspace.modify(key(args), new_len, |bytes| {
        if bytes.len() < end {
            bytes.resize(end, 0);
        }
        bytes[offset..end].copy_from_slice(new);
    })?;
    cx.keyspace.notify(Classes::STRING, "setrange", key(args));
    reply.int(new_len as i64);
    Ok(())
}
