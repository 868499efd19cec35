//! Setting strings: SET with its options, and its older variants.

use crate::command::expire::{Unit, change_expiry, expires_at, persist_key};
use crate::command::options::{key, string, upper};
use crate::command::row::Context;
use crate::resp::{Args, Error, Reply};
use crate::store::{Access, Classes, Expiry};

/// Whether a key must or must not exist.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Condition {
    Always,
    IfAbsent,
    IfPresent,
}

/// A time option of SET or GETEX: a number that is still to be parsed, and its unit.
type Time<'a> = (&'a [u8], Unit);

/// Returns the time option at `at`. It may repeat the `last` one, and then replaces it, but not follow another.
fn time_option<'a>(args: Args<'a>, at: usize, last: Option<Time<'a>>) -> Result<Time<'a>, Error> {
    match (args.get(at).and_then(Unit::of_option), args.get(at + 1)) {
        (Some(unit), Some(number)) if last.is_none_or(|(_, other)| other == unit) => {
            Ok((number, unit))
        }
        _ => Err(Error::SYNTAX),
    }
}

pub(crate) fn set(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let (mut condition, mut get, mut keep, mut time) = (Condition::Always, false, false, None);
    let mut at = 3;
    while let Some(option) = args.get(at) {
        match upper(option).as_slice() {
            b"NX" if condition != Condition::IfPresent => condition = Condition::IfAbsent,
            b"XX" if condition != Condition::IfAbsent => condition = Condition::IfPresent,
            b"GET" => get = true,
            b"KEEPTTL" if time.is_none() => keep = true,
            _ if keep => return Err(Error::SYNTAX),
            _ => {
                time = Some(time_option(args, at, time)?);
                at += 1;
            }
        }
        at += 1;
    }
    let expiry = match time {
        Some((number, unit)) => Expiry::At(expires_at(number, unit, cx.now(), "set")?),
        None if keep => Expiry::Keep,
        None => Expiry::Never,
    };
    apply_set(cx, args, reply, condition, get, expiry)
}

fn apply_set(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
    condition: Condition,
    get: bool,
    expiry: Expiry,
) -> Result<(), Error> {
    let key = key(args);
    let old = if get { string(cx, key)? } else { None };
    let there = match condition {
        Condition::Always => false,
        Condition::IfAbsent => old.is_some() || is_taken(cx, key),
        Condition::IfPresent => old.is_some() || cx.keyspace.contains(key),
    };
    let wanted = match condition {
        Condition::Always => true,
        Condition::IfAbsent => !there,
        Condition::IfPresent => there,
    };
    if wanted {
        match expiry {
            // The time is in the past, so the key expires at once.
            Expiry::At(at) if at <= cx.now() => {
                cx.keyspace.remove(key);
                notify_set(cx, key, expiry);
                cx.keyspace.notify(Classes::EXPIRED, "expired", key);
            }
            _ => put(cx, key, args, 2, expiry)?,
        }
    }
    match old {
        Some(old) => reply.bulk_shared(&old),
        None if get || !wanted => reply.null(),
        None => reply.ok(),
    }
    Ok(())
}

/// Returns whether a key exists that is to be set only if it does not. That counts as a use: a lock that many ask for must
/// not be evicted.
fn is_taken(cx: &mut Context<'_, '_>, key: &[u8]) -> bool {
    cx.keyspace.view(key, Access::Write).is_some()
}

pub(crate) fn setnx(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let absent = !is_taken(cx, key(args));
    if absent {
        put(cx, key(args), args, 2, Expiry::Never)?;
    }
    reply.int(i64::from(absent));
    Ok(())
}

pub(crate) fn setex(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let at = expires_at(args.at(2), Unit::SECONDS, cx.now(), "setex")?;
    put(cx, key(args), args, 3, Expiry::At(at))?;
    reply.ok();
    Ok(())
}

pub(crate) fn psetex(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let at = expires_at(args.at(2), Unit::MILLISECONDS, cx.now(), "psetex")?;
    put(cx, key(args), args, 3, Expiry::At(at))?;
    reply.ok();
    Ok(())
}

pub(crate) fn getset(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let old = string(cx, key(args))?;
    put(cx, key(args), args, 2, Expiry::Never)?;
    match old {
        Some(old) => reply.bulk_shared(&old),
        None => reply.null(),
    }
    Ok(())
}

pub(crate) fn getex(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let (mut persist, mut time, mut at) = (false, None, 2);
    while at < args.len() {
        if time.is_none() && args.is(at, "PERSIST") {
            persist = true;
        } else if persist {
            return Err(Error::SYNTAX);
        } else {
            time = Some(time_option(args, at, time)?);
            at += 1;
        }
        at += 1;
    }
    let expiry = match time {
        Some((number, unit)) => expires_at(number, unit, cx.now(), "getex").map(Expiry::At),
        None if persist => Ok(Expiry::Never),
        None => Ok(Expiry::Keep),
    };
    // A missing key gets a nil reply even if the time is invalid.
    let Some(bytes) = string(cx, key(args))? else {
        reply.null();
        return Ok(());
    };
    match expiry? {
        Expiry::Keep => {}
        Expiry::Never => drop(persist_key(cx, key(args))?),
        Expiry::At(at) => change_expiry(cx, key(args), at)?,
    }
    reply.bulk_shared(&bytes);
    Ok(())
}

pub(crate) fn mset(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    put_pairs(cx, args, "mset")?;
    reply.ok();
    Ok(())
}

pub(crate) fn msetnx(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    if args.len().is_multiple_of(2) {
        return Err(Error::arity("msetnx"));
    }
    if args.from(1).step_by(2).any(|key| is_taken(cx, key)) {
        reply.int(0);
        return Ok(());
    }
    put_pairs(cx, args, "msetnx")?;
    reply.int(1);
    Ok(())
}

/// Sets a key to an argument.
fn put(
    cx: &mut Context<'_, '_>,
    key: &[u8],
    args: Args<'_>,
    value: usize,
    expiry: Expiry,
) -> Result<(), Error> {
    match args.share(value) {
        Some(shared) => cx.keyspace.put(key, (&shared).into(), expiry)?,
        None => cx.keyspace.put(key, args.at(value).into(), expiry)?,
    }
    notify_set(cx, key, expiry);
    Ok(())
}

/// Publishes the events for a key that was set, possibly with an expiry time.
fn notify_set(cx: &Context<'_, '_>, key: &[u8], expiry: Expiry) {
    cx.keyspace.notify(Classes::STRING, "set", key);
    if matches!(expiry, Expiry::At(_)) {
        cx.keyspace.notify(Classes::GENERIC, "expire", key);
    }
}

fn put_pairs(cx: &mut Context<'_, '_>, args: Args<'_>, name: &str) -> Result<(), Error> {
    if args.len().is_multiple_of(2) {
        return Err(Error::arity(name));
    }
    for at in (1..args.len()).step_by(2) {
        put(cx, args.at(at), args, at + 1, Expiry::Never)?;
    }
    Ok(())
}
