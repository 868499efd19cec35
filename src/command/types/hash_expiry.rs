//! Expiry of hash fields as in Redis 7.4, plus HGETEX, HSETEX and HGETDEL of 8.0.

use super::hashes::listpack_max;
use crate::collections::Hash;
use crate::collections::hash::Entry;
use crate::command::expire::Unit;
use crate::command::options::{REPEATED_BYTES_MAX, REPLY_TOO_LARGE, int, key};
use crate::command::row::Context;
use crate::resp::{Args, Error, Reply};
use crate::stats::clock::to_unix;
use crate::store::Effect;
use smallvec::SmallVec;

/// The latest expiry time of a field, in Unix milliseconds.
const TIME_MAX: i64 = (1 << 46) - 1;

// The replies for a field.
const NO_FIELD: i64 = -2;
const NO_TIME: i64 = -1;
const NOT_MET: i64 = 0;
const DONE: i64 = 1;
const DELETED: i64 = 2;

/// Returns the arguments after `FIELDS numfields`, which is expected at `at`. There are `step` of them for each field.
fn fields<'a>(
    args: Args<'a>,
    at: usize,
    (step, not_positive): (usize, &'static str),
) -> Result<impl ExactSizeIterator<Item = &'a [u8]> + Clone, Error> {
    if !args.is(at, "FIELDS") || args.len() < at + 2 {
        let text = "ERR Mandatory argument FIELDS is missing or not at the right position";
        return Err(Error::new(text));
    }
    let count = int(args.at(at + 1)).ok().and_then(|count| usize::try_from(count).ok());
    let count = count.filter(|&count| count > 0).ok_or(Error::new(not_positive))?;
    if count.checked_mul(step) != Some(args.len() - at - 2) {
        let text = "ERR The `numfields` parameter must match the number of arguments";
        return Err(Error::new(text));
    }
    Ok(args.from(at + 2))
}

const POSITIVE: (usize, &str) = (1, "ERR Number of fields must be a positive integer");

/// Publishes an event, unless it concerns no field.
fn notify<'a>(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    event: &str,
    fields: impl IntoIterator<Item = &'a [u8]>,
) {
    let mut fields = fields.into_iter().peekable();
    if fields.peek().is_some() {
        cx.keyspace.notify_fields(event, key(args), fields);
    }
}

/// Returns the fields whose reply is `code`.
fn with_code<'a>(
    fields: impl Iterator<Item = &'a [u8]>,
    replies: &[i64],
    code: i64,
) -> impl Iterator<Item = &'a [u8]> {
    fields.zip(replies).filter(move |&(_, &reply)| reply == code).map(|(field, _)| field)
}

/// Replies with a number for each field, which `of` computes from the entry of an existing field.
fn for_each(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
    of: impl Fn(&Entry<'_>) -> i64,
) -> Result<(), Error> {
    let now = cx.now();
    let hash = cx.keyspace.read::<Hash>(key(args))?;
    let fields = fields(args, 2, POSITIVE)?;
    reply.array(fields.len());
    for field in fields {
        let entry = hash.and_then(|hash| hash.get(field, now));
        reply.int(entry.map_or(NO_FIELD, |entry| of(&entry)));
    }
    Ok(())
}

fn remaining(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
    unit_ms: u64,
) -> Result<(), Error> {
    let now = cx.now();
    for_each(cx, args, reply, |entry| {
        // Rounded up, as in Redis: a field never expires later than reported.
        entry.expires_at.map_or(NO_TIME, |at| (at - now).div_ceil(unit_ms) as i64)
    })
}

pub(crate) fn httl(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    remaining(cx, args, reply, 1000)
}

pub(crate) fn hpttl(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    remaining(cx, args, reply, 1)
}

pub(crate) fn hexpiretime(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    for_each(cx, args, reply, |entry| {
        entry.expires_at.map_or(NO_TIME, |at| to_unix(at).div_ceil(1000) as i64)
    })
}

pub(crate) fn hpexpiretime(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    for_each(cx, args, reply, |entry| entry.expires_at.map_or(NO_TIME, |at| to_unix(at) as i64))
}

pub(crate) fn hpersist(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let now = cx.now();
    cx.keyspace.find::<Hash>(key(args))?;
    let fields = fields(args, 2, POSITIVE)?;
    let persist = |hash: &mut Hash| {
        let persist = |field| match hash.as_ref().get(field, now).map(|entry| entry.expires_at) {
            None => NO_FIELD,
            Some(None) => NO_TIME,
            Some(Some(_)) => {
                hash.set_expiry(field, None, now);
                DONE
            }
        };
        let done: Vec<_> = fields.clone().map(persist).collect();
        let is_changed = done.contains(&DONE);
        (done, Effect::of(is_changed))
    };
    let done = cx.keyspace.try_update_existing(key(args), persist)?;
    let done = done.unwrap_or_else(|| vec![NO_FIELD; fields.len()]);
    notify(cx, args, "hpersist", with_code(fields, &done, DONE));
    reply.array(done.len());
    done.into_iter().for_each(|code| reply.int(code));
    Ok(())
}

/// Returns whether the condition of a request allows a new expiry time; `None` if there is no condition.
fn may_change(args: Args<'_>, old: Option<u64>, new: u64) -> Option<bool> {
    Some(match args {
        _ if args.is(3, "NX") => old.is_none(),
        _ if args.is(3, "XX") => old.is_some(),
        _ if args.is(3, "GT") => old.is_some_and(|old| new > old),
        _ if args.is(3, "LT") => old.is_none_or(|old| new < old),
        _ => return None,
    })
}

/// Parses the expiry time of a field. Unlike that of a key that is set, it may be 0.
fn expires_at(time: &[u8], unit: Unit, now: u64, name: &str) -> Result<u64, Error> {
    let time = int(time)?;
    if time < 0 {
        return Err(Error::new("ERR invalid expire time, must be >= 0"));
    }
    let at = unit.at(time, now).filter(|&at| at <= TIME_MAX);
    at.map(|at| at as u64).ok_or_else(|| Error::invalid_expire(name))
}

/// Explains a request to the journal by the time that remains, as the receiver's clock may differ. Argument `unit_at`
/// becomes `unit`, and the time is at `time_at`.
fn explain(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    (unit_at, unit): (usize, &str),
    (time_at, time): (usize, u64),
) {
    if cx.keyspace.is_journaled() {
        let remaining = time.saturating_sub(cx.now()).to_string();
        let mut words: Vec<&[u8]> = args.from(0).collect();
        (words[unit_at], words[time_at]) = (unit.as_bytes(), remaining.as_bytes());
        cx.keyspace.explain(key(args), &words);
    }
}

fn expire(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
    (unit, name): (Unit, &str),
) -> Result<(), Error> {
    let now = cx.now();
    cx.keyspace.find::<Hash>(key(args))?;
    let at = expires_at(args.at(2), unit, now, name)?;
    let has_condition = may_change(args, None, 0).is_some();
    let not_positive = (1, "ERR Parameter `numFields` should be greater than 0");
    let fields = fields(args, 3 + usize::from(has_condition), not_positive)?;
    if at > now {
        cx.keyspace.make_room_to_expand(key(args))?;
    }
    let expire = |hash: &mut Hash| {
        let expire = |field| {
            let Some(entry) = hash.as_ref().get(field, now) else { return NO_FIELD };
            if has_condition && may_change(args, entry.expires_at, at) != Some(true) {
                return NOT_MET;
            }
            if at <= now {
                hash.remove(field, now);
                return DELETED;
            }
            hash.set_expiry(field, Some(at), now);
            DONE
        };
        let done: Vec<_> = fields.clone().map(expire).collect();
        let is_changed = done.iter().any(|code| [DONE, DELETED].contains(code));
        (done, Effect::of(is_changed))
    };
    let done = cx.keyspace.try_update_existing(key(args), expire)?;
    explain(cx, args, (0, "HPEXPIRE"), (2, at));
    let done = done.unwrap_or_else(|| vec![NO_FIELD; fields.len()]);
    notify(cx, args, "hdel", with_code(fields.clone(), &done, DELETED));
    notify(cx, args, "hexpire", with_code(fields, &done, DONE));
    reply.array(done.len());
    done.into_iter().for_each(|code| reply.int(code));
    Ok(())
}

pub(crate) fn hexpire(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    expire(cx, args, reply, (Unit::SECONDS, "hexpire"))
}

pub(crate) fn hpexpire(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    expire(cx, args, reply, (Unit::MILLISECONDS, "hpexpire"))
}

pub(crate) fn hexpireat(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    expire(cx, args, reply, (Unit::UNIX_SECONDS, "hexpireat"))
}

pub(crate) fn hpexpireat(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    expire(cx, args, reply, (Unit::UNIX_MILLISECONDS, "hpexpireat"))
}

/// Replies with the values of fields, and applies `change` to each field that exists. `change` returns whether it has
/// changed the field. Returns those fields.
fn take<'a>(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
    fields: impl ExactSizeIterator<Item = &'a [u8]> + Clone,
    mut change: impl FnMut(&mut Hash, &[u8]) -> bool,
) -> Result<SmallVec<[&'a [u8]; 4]>, Error> {
    let (now, mut changed) = (cx.now(), SmallVec::new());
    let count = fields.len();
    let taken = cx.keyspace.try_update_existing(key(args), |hash: &mut Hash| {
        // The request may name a large field repeatedly.
        if let Hash::Big(big) = &*hash
            && big.heap_bytes().saturating_mul(count) > REPEATED_BYTES_MAX
        {
            let size = |field| hash.as_ref().get(field, now).map_or(0, |entry| entry.value.len());
            if fields.clone().map(size).sum::<usize>() > REPEATED_BYTES_MAX {
                return (Err(REPLY_TOO_LARGE), Effect::None);
            }
        }
        reply.array(count);
        for field in fields {
            match hash.as_ref().get(field, now) {
                Some(entry) => {
                    reply.bulk(entry.value);
                    changed.extend(change(hash, field).then_some(field));
                }
                None => reply.null(),
            }
        }
        (Ok(()), Effect::of(!changed.is_empty()))
    })?;
    taken.unwrap_or_else(|| {
        reply.array(count);
        (0..count).for_each(|_| reply.null());
        Ok(())
    })?;
    Ok(changed)
}

pub(crate) fn hgetdel(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let now = cx.now();
    let removed =
        take(cx, args, reply, fields(args, 2, POSITIVE)?, |hash, field| hash.remove(field, now))?;
    notify(cx, args, "hdel", removed);
    Ok(())
}

/// Parses the option for the expiry time at `at`, if there is one.
fn time_option(
    cx: &Context<'_, '_>,
    args: Args<'_>,
    at: usize,
    name: &str,
) -> Result<Option<u64>, Error> {
    let unit = args.get(at).and_then(Unit::of_option);
    let (Some(unit), Some(time)) = (unit, args.get(at + 1)) else { return Ok(None) };
    expires_at(time, unit, cx.now(), name).map(Some)
}

pub(crate) fn hgetex(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let now = cx.now();
    let time = time_option(cx, args, 2, "hgetex")?;
    let persist = args.is(2, "PERSIST");
    let at = 2 + if time.is_some() { 2 } else { usize::from(persist) };
    let is_past = time.is_some_and(|time| time <= now);
    let fields = fields(args, at, POSITIVE)?;
    if time.is_some() && !is_past {
        cx.keyspace.make_room_to_expand(key(args))?;
    }
    let changed = take(cx, args, reply, fields, |hash, field| {
        if is_past {
            return hash.remove(field, now);
        }
        let expires = |entry: Entry<'_>| entry.expires_at.is_some();
        let changes =
            time.is_some() || persist && hash.as_ref().get(field, now).is_some_and(expires);
        if changes {
            hash.set_expiry(field, time, now);
        }
        changes
    })?;
    if let Some(time) = time {
        explain(cx, args, (2, "PX"), (3, time));
    }
    let event = match time {
        Some(_) if is_past => "hdel",
        Some(_) => "hexpire",
        None => "hpersist",
    };
    notify(cx, args, event, changed);
    Ok(())
}

pub(crate) fn hsetex(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let (now, most, mut at) = (cx.now(), listpack_max(cx), 2);
    let (mut condition, mut time, mut unit_at, mut keep) = (None, None, 0, false);
    while !args.is(at, "FIELDS") {
        if let Some(found) =
            time_option(cx, args, at, "hsetex")?.filter(|_| time.is_none() && !keep)
        {
            (time, unit_at) = (Some(found), at);
            at += 1;
        } else if args.is(at, "KEEPTTL") && time.is_none() {
            keep = true;
        } else if (args.is(at, "FNX") || args.is(at, "FXX")) && condition.is_none() {
            condition = Some(args.is(at, "FXX"));
        } else {
            return Err(Error::SYNTAX);
        }
        at += 1;
    }
    let words = fields(args, at, (2, POSITIVE.1))?;
    let names = words.clone().step_by(2);
    let pairs = names.clone().zip(words.skip(1).step_by(2));
    let done = cx.keyspace.try_update(key(args), |hash: &mut Hash| {
        let fits =
            |field| condition.is_none_or(|there| hash.as_ref().contains(field, now) == there);
        if !pairs.clone().all(|(field, _)| fits(field)) {
            return (false, Effect::None);
        }
        for (field, value) in pairs {
            let old = hash.as_ref().get(field, now).and_then(|old| old.expires_at);
            let expires_at = if keep { old } else { time };
            if expires_at.is_some_and(|at| at <= now) {
                hash.remove(field, now);
            } else {
                hash.set(Entry { field, value, expires_at }, now, most);
            }
        }
        (true, Effect::Value)
    })?;
    if let Some(time) = time {
        explain(cx, args, (unit_at, "PX"), (unit_at + 1, time));
    }
    if done {
        notify(cx, args, "hset", names.clone());
        if let Some(at) = time {
            notify(cx, args, if at <= now { "hdel" } else { "hexpire" }, names);
        }
    }
    reply.int(done.into());
    Ok(())
}
