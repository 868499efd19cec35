//! Setting strings: SET with its options, and its variants.

use super::compare::Comparison;
use crate::cluster::slot_of;
use crate::command::expire::{Unit, change_expiry, expires_at, persist_key};
use crate::command::options::{key, string, upper};
use crate::command::row::Context;
use crate::resp::{Args, Error, Reply, parse_int};
use crate::store::{Access, Classes, Expiry};
use std::iter::StepBy;
use std::ops::Range;

/// When a key is set.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Condition {
    Always,
    IfAbsent,
    IfPresent,
    IfValue(Comparison),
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

/// The options of SET or MSETEX.
struct Options<'a> {
    condition: Condition,
    /// The argument of [`Condition::IfValue`].
    compared: &'a [u8],
    get: bool,
    keep: bool,
    time: Option<Time<'a>>,
}

impl<'a> Options<'a> {
    /// Parses the arguments from `at` on.
    #[inline(always)]
    fn parse(args: Args<'a>, mut at: usize) -> Result<Self, Error> {
        let mut options = Options {
            condition: Condition::Always,
            compared: &[],
            get: false,
            keep: false,
            time: None,
        };
        while let Some(option) = args.get(at) {
            match upper(option).as_slice() {
                b"NX" => options.require(Condition::IfAbsent)?,
                b"XX" => options.require(Condition::IfPresent)?,
                [b'I', b'F', ..] => {
                    let comparison = Comparison::of_option(option).ok_or(Error::SYNTAX)?;
                    options.require(Condition::IfValue(comparison))?;
                    at += 1;
                    options.compared = args.get(at).ok_or(Error::SYNTAX)?;
                }
                b"GET" => options.get = true,
                b"KEEPTTL" if options.time.is_none() => options.keep = true,
                _ if options.keep => return Err(Error::SYNTAX),
                _ => {
                    options.time = Some(time_option(args, at, options.time)?);
                    at += 1;
                }
            }
            at += 1;
        }
        Ok(options)
    }

    /// Sets the condition. It may be repeated, but not follow another.
    fn require(&mut self, condition: Condition) -> Result<(), Error> {
        let before = std::mem::replace(&mut self.condition, condition);
        if before == Condition::Always || before == condition { Ok(()) } else { Err(Error::SYNTAX) }
    }

    #[inline(always)]
    fn expiry(&self, now: u64, name: &str) -> Result<Expiry, Error> {
        Ok(match self.time {
            Some((number, unit)) => Expiry::At(expires_at(number, unit, now, name)?),
            None if self.keep => Expiry::Keep,
            None => Expiry::Never,
        })
    }

    /// Returns whether a key meets the condition.
    #[inline(always)]
    fn allow(&self, cx: &mut Context<'_, '_>, key: &[u8]) -> Result<bool, Error> {
        match self.condition {
            Condition::Always => Ok(true),
            // With GET, the use has been counted.
            Condition::IfAbsent if self.get => Ok(!cx.keyspace.contains(key)),
            Condition::IfAbsent => Ok(!is_taken(cx, key)),
            Condition::IfPresent => Ok(cx.keyspace.contains(key)),
            Condition::IfValue(comparison) => {
                let view = cx.keyspace.view(key, Access::Write);
                let value = view.map(|view| view.value.string()).transpose()?;
                comparison.holds(value.as_deref(), self.compared)
            }
        }
    }
}

pub(crate) fn set(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let (key, options) = (key(args), Options::parse(args, 3)?);
    let expiry = options.expiry(cx.now(), "set")?;
    let old = if options.get { string(cx, key)? } else { None };
    let wanted = options.allow(cx, key)?;
    if wanted {
        put_or_expire(cx, key, args, 2, expiry)?;
    }
    match old {
        Some(old) => reply.bulk_shared(&old),
        None if options.get || !wanted => reply.null(),
        None => reply.ok(),
    }
    Ok(())
}

/// Returns whether a key exists that is to be set only if it does not. That counts as a use: a lock that many ask for must
/// not be evicted.
fn is_taken(cx: &mut Context<'_, '_>, key: &[u8]) -> bool {
    cx.keyspace.outline(key, Access::Write).is_some()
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

/// Parses MSETEX. Returns the indexes of the keys, and the options.
fn parse_msetex(args: Args<'_>) -> Result<(StepBy<Range<usize>>, Options<'_>), Error> {
    let count = parse_int(args.at(1)).filter(|count| (1..=i64::from(i32::MAX)).contains(count));
    let count = count.ok_or(Error::new("ERR invalid numkeys value"))? as usize;
    if count > (args.len() - 2) / 2 {
        return Err(Error::new("ERR wrong number of key-value pairs"));
    }
    let end = 2 + 2 * count;
    let options = Options::parse(args, end)?;
    if options.get || matches!(options.condition, Condition::IfValue(_)) {
        return Err(Error::SYNTAX);
    }
    Ok(((2..end).step_by(2), options))
}

/// Checks that a coordinator can execute MSETEX: nodes cannot decide together on NX or XX.
pub(crate) fn check_msetex(args: Args<'_>) -> Result<(), Error> {
    let (mut keys, options) = parse_msetex(args)?;
    let first = slot_of(args.at(2));
    if options.condition != Condition::Always && keys.any(|at| slot_of(args.at(at)) != first) {
        return Err(Error::CROSS_SLOT);
    }
    Ok(())
}

pub(crate) fn msetex(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let (keys, options) = parse_msetex(args)?;
    let expiry = options.expiry(cx.now(), "msetex")?;
    for at in keys.clone() {
        if !options.allow(cx, args.at(at))? {
            reply.int(0);
            return Ok(());
        }
    }
    for at in keys {
        put_or_expire(cx, args.at(at), args, at + 1, expiry)?;
    }
    reply.int(1);
    Ok(())
}

/// Like [`put`], but with a time in the past the key expires at once.
#[inline(always)]
pub(super) fn put_or_expire(
    cx: &mut Context<'_, '_>,
    key: &[u8],
    args: Args<'_>,
    value: usize,
    expiry: Expiry,
) -> Result<(), Error> {
    if !matches!(expiry, Expiry::At(at) if at <= cx.now()) {
        return put(cx, key, args, value, expiry);
    }
    cx.keyspace.remove(key);
    notify_set(cx, key, expiry);
    cx.keyspace.notify(Classes::EXPIRED, "expired", key);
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
    let before = cx.keyspace.overwritten(key);
    match args.share(value) {
        Some(shared) => cx.keyspace.put(key, (&shared).into(), expiry)?,
        None => cx.keyspace.put(key, args.at(value).into(), expiry)?,
    }
    cx.keyspace.notify_overwritten(before, key);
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
