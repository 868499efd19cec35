//! Expiry of hash fields as in Redis 7.4, plus HGETEX, HSETEX and HGETDEL of 8.0.

mod options;

use super::hashes::listpack_max;
use crate::collections::Hash;
use crate::collections::hash::Entry;
use crate::command::expire::Unit;
use crate::command::options::{REPEATED_BYTES_MAX, REPLY_TOO_LARGE, int, key};
use crate::command::row::Context;
use crate::resp::{Args, Error, Reply};
use crate::stats::clock::to_unix;
use crate::store::Effect;
use options::{AccessOptions, ExpireOptions, FieldExpiry, Fields, expires_at};
use smallvec::SmallVec;

// The replies for a field.
const NO_FIELD: i64 = -2;
const NO_TIME: i64 = -1;
const NOT_MET: i64 = 0;
const DONE: i64 = 1;
const DELETED: i64 = 2;

/// Returns the fields of a command without options, which follow `FIELDS numfields` after the key.
fn fields(args: Args<'_>) -> Result<impl ExactSizeIterator<Item = &[u8]> + Clone, Error> {
    if !args.is(2, "FIELDS") || args.len() < 4 {
        let text = "ERR Mandatory argument FIELDS is missing or not at the right position";
        return Err(Error::new(text));
    }
    let count = int(args.at(3)).ok().filter(|&count| count > 0);
    let count = count.ok_or(Error::new("ERR Number of fields must be a positive integer"))?;
    if count as usize != args.len() - 4 {
        let text = "ERR The `numfields` parameter must match the number of arguments";
        return Err(Error::new(text));
    }
    Ok(args.from(4))
}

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
    let fields = fields(args)?;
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
    let fields = fields(args)?;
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

/// Explains a request to the journal. The options come before the fields, since earlier releases know no other order.
/// A time is given as what remains, since the receiver's clock may differ.
fn explain(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    name: &str,
    options: impl FnOnce(u64) -> Vec<String>,
    fields: Fields,
) {
    if cx.keyspace.is_journaled() {
        let options = options(cx.now());
        let mut words = vec![name.as_bytes(), key(args)];
        words.extend(options.iter().map(String::as_bytes));
        words.extend(fields.with_heading(args));
        cx.keyspace.explain(key(args), &words);
    }
}

/// Explains HGETEX or HSETEX. `word` is its option for expiry times that are kept or removed against its default.
fn explain_access(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    name: &str,
    options: &AccessOptions,
    word: Option<&str>,
) {
    let words = |now: u64| {
        let condition = options.must_exist.map(|exists| if exists { "FXX" } else { "FNX" });
        let mut words: Vec<String> = condition.into_iter().chain(word).map(String::from).collect();
        if let FieldExpiry::At(at) = options.expiry {
            words.extend(["PX".into(), at.saturating_sub(now).to_string()]);
        }
        words
    };
    explain(cx, args, name, words, options.fields);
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
    let options = ExpireOptions::parse(args)?;
    let fields = options.fields.of(args);
    if at > now {
        cx.keyspace.make_room_to_expand(key(args))?;
    }
    let expire = |hash: &mut Hash| {
        let expire = |field| {
            let Some(entry) = hash.as_ref().get(field, now) else { return NO_FIELD };
            if options.condition.is_some_and(|it| !it.allows(entry.expires_at, at)) {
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
    let words = |now: u64| {
        let condition = options.condition.map(|it| it.word().to_owned());
        [at.saturating_sub(now).to_string()].into_iter().chain(condition).collect()
    };
    explain(cx, args, "HPEXPIRE", words, options.fields);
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
) -> Result<SmallVec<&'a [u8], 4>, Error> {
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
    cx.keyspace.find::<Hash>(key(args))?;
    let removed = take(cx, args, reply, fields(args)?, |hash, field| hash.remove(field, now))?;
    notify(cx, args, "hdel", removed);
    Ok(())
}

pub(crate) fn hgetex(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let now = cx.now();
    cx.keyspace.find::<Hash>(key(args))?;
    let options = AccessOptions::of_hgetex(args, now)?;
    let (time, persist) = (options.expiry.time(), options.expiry == FieldExpiry::Never);
    let is_past = time.is_some_and(|time| time <= now);
    let fields = options.fields.of(args);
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
    explain_access(cx, args, "HGETEX", &options, persist.then_some("PERSIST"));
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
    let (now, most) = (cx.now(), listpack_max(cx));
    let options = AccessOptions::of_hsetex(args, now)?;
    let (time, keep) = (options.expiry.time(), options.expiry == FieldExpiry::Keep);
    let (condition, words) = (options.must_exist, options.fields.of(args));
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
    explain_access(cx, args, "HSETEX", &options, keep.then_some("KEEPTTL"));
    if done {
        notify(cx, args, "hset", names.clone());
        if let Some(at) = time {
            notify(cx, args, if at <= now { "hdel" } else { "hexpire" }, names);
        }
    }
    reply.int(done.into());
    Ok(())
}
