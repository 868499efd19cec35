//! Expiry of keys.

use super::options::{int, key, upper};
use super::row::Context;
use crate::resp::{Args, Error, Reply};
use crate::stats::clock::{from_unix, to_unix};
use crate::store::{Access, Classes, Expiry};

/// The unit of a time argument.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Unit {
    /// Milliseconds per unit.
    ms: i64,
    /// Whether it is a Unix time, not relative to now.
    absolute: bool,
}

impl Unit {
    pub(super) const SECONDS: Unit = Unit { ms: 1000, absolute: false };
    pub(super) const MILLISECONDS: Unit = Unit { ms: 1, absolute: false };
    pub(super) const UNIX_SECONDS: Unit = Unit { ms: 1000, absolute: true };
    pub(super) const UNIX_MILLISECONDS: Unit = Unit { ms: 1, absolute: true };

    /// Returns the unit that an option of SET or GETEX stands for; `None` if it is another option.
    pub(super) fn of_option(option: &[u8]) -> Option<Unit> {
        match upper(option).as_slice() {
            b"EX" => Some(Unit::SECONDS),
            b"PX" => Some(Unit::MILLISECONDS),
            b"EXAT" => Some(Unit::UNIX_SECONDS),
            b"PXAT" => Some(Unit::UNIX_MILLISECONDS),
            _ => None,
        }
    }

    /// Converts a time to a deadline in milliseconds; `None` if it is out of range.
    pub(super) fn at(self, number: i64, now: u64) -> Option<i64> {
        let ms = number.checked_mul(self.ms)?;
        match self.absolute {
            true if ms > 0 => Some(from_unix(ms as u64) as i64),
            true => Some(ms),
            false => ms.checked_add(now as i64),
        }
    }
}

/// Parses the expiry time of a key that is set; it must be positive.
pub(super) fn expires_at(number: &[u8], unit: Unit, now: u64, name: &str) -> Result<u64, Error> {
    let number = int(number)?;
    let at = unit.at(number, now).filter(|_| number > 0);
    at.map(|at| at as u64).ok_or_else(|| Error::invalid_expire(name))
}

/// Changes the expiry time of an existing key, and publishes an event. A time in the past deletes the key.
pub(super) fn change_expiry(cx: &mut Context<'_, '_>, key: &[u8], at: u64) -> Result<(), Error> {
    cx.keyspace.expire(key, Expiry::At(at))?;
    let event = if at <= cx.now() { "del" } else { "expire" };
    cx.keyspace.notify(Classes::GENERIC, event, key);
    Ok(())
}

/// Removes a key's expiry time, and publishes an event. Returns whether it had one.
pub(super) fn persist_key(cx: &mut Context<'_, '_>, key: &[u8]) -> Result<bool, Error> {
    let view = cx.keyspace.outline(key, Access::Write);
    let expires = view.is_some_and(|view| view.expires_at.is_some());
    if expires {
        cx.keyspace.expire(key, Expiry::Never)?;
        cx.keyspace.notify(Classes::GENERIC, "persist", key);
    }
    Ok(expires)
}

/// EXPIRE and its variants. A time in the past deletes the key.
fn expire_by(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
    unit: Unit,
    name: &str,
) -> Result<(), Error> {
    let (mut nx, mut xx, mut gt, mut lt) = (false, false, false, false);
    for option in args.from(3) {
        match upper(option).as_slice() {
            b"NX" => nx = true,
            b"XX" => xx = true,
            b"GT" => gt = true,
            b"LT" => lt = true,
            _ => {
                return Err(Error::quoting(&[b"ERR Unsupported option ", option]));
            }
        }
    }
    if nx && (xx || gt || lt) {
        let text = "ERR NX and XX, GT or LT options at the same time are not compatible";
        return Err(Error::new(text));
    }
    if gt && lt {
        let text = "ERR GT and LT options at the same time are not compatible";
        return Err(Error::new(text));
    }
    let at = unit.at(int(args.at(2))?, cx.now()).ok_or_else(|| Error::invalid_expire(name))?;
    let at = at.max(0) as u64;
    let Some(current) = cx.keyspace.outline(key(args), Access::Write).map(|view| view.expires_at)
    else {
        reply.int(0);
        return Ok(());
    };
    // For GT and LT, a key without expiry time counts as expiring later than any other.
    let refused = (nx && current.is_some())
        || (xx && current.is_none())
        || (gt && current.is_none_or(|current| at <= current))
        || (lt && current.is_some_and(|current| at >= current));
    if !refused {
        change_expiry(cx, key(args), at)?;
    }
    reply.int(i64::from(!refused));
    Ok(())
}

pub(super) fn expire(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    expire_by(cx, args, reply, Unit::SECONDS, "expire")
}

pub(super) fn pexpire(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    expire_by(cx, args, reply, Unit::MILLISECONDS, "pexpire")
}

pub(super) fn expireat(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    expire_by(cx, args, reply, Unit::UNIX_SECONDS, "expireat")
}

pub(super) fn pexpireat(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    expire_by(cx, args, reply, Unit::UNIX_MILLISECONDS, "pexpireat")
}

/// Replies with a key's expiry time, converted by `show`: -2 if the key does not exist, -1 if it does not expire.
fn time_of(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
    show: fn(u64, u64) -> u64,
) {
    let now = cx.now();
    reply.int(match cx.keyspace.outline(key(args), Access::Peek).map(|view| view.expires_at) {
        None => -2,
        Some(None) => -1,
        Some(Some(at)) => show(at, now) as i64,
    });
}

pub(super) fn ttl(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    time_of(cx, args, reply, |at, now| (at.saturating_sub(now) + 500) / 1000);
    Ok(())
}

pub(super) fn pttl(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    time_of(cx, args, reply, |at, now| at.saturating_sub(now));
    Ok(())
}

pub(super) fn expiretime(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    time_of(cx, args, reply, |at, _| to_unix(at).saturating_add(500) / 1000);
    Ok(())
}

pub(super) fn pexpiretime(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    time_of(cx, args, reply, |at, _| to_unix(at));
    Ok(())
}

pub(super) fn persist(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    reply.int(persist_key(cx, key(args))?.into());
    Ok(())
}
