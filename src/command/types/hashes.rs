//! Hashes. Commands for the expiry of fields are in `hash_expiry.rs`.

use super::elements::{Scan, check_pairs, check_repeated, distinct, random_count};
use super::extended::Extended;
use crate::collections::hash::{Entry, ListpackMax};
use crate::collections::{Hash, HashRef};
use crate::command::options::{REPEATED_BYTES_MAX, REPLY_TOO_LARGE, int, key};
use crate::command::row::Context;
use crate::config::Setting;
use crate::resp::{Args, Error, Reply, parse_int};
use crate::store::Effect;

/// Returns the maximum size of a hash that is stored as a listpack.
pub(crate) fn listpack_max(cx: &Context<'_, '_>) -> ListpackMax {
    let number = |id| cx.server.config.number_of(id) as usize;
    ListpackMax {
        entries: number(Setting::HashMaxListpackEntries),
        value: number(Setting::HashMaxListpackValue),
    }
}

/// Creates the entry of a field that does not expire.
fn entry<'a>(field: &'a [u8], value: &'a [u8]) -> Entry<'a> {
    Entry { field, value, expires_at: None }
}

fn set_pairs(cx: &mut Context<'_, '_>, args: Args<'_>, name: &str) -> Result<usize, Error> {
    if !args.len().is_multiple_of(2) {
        return Err(Error::arity(name));
    }
    let (now, most) = (cx.now(), listpack_max(cx));
    let added = cx.keyspace.update(key(args), |hash: &mut Hash| {
        let pairs = args.from(2).step_by(2).zip(args.from(3).step_by(2));
        pairs.filter(|(field, value)| hash.set(entry(field, value), now, most)).count()
    })?;
    cx.keyspace.notify_fields("hset", key(args), args.from(2).step_by(2));
    Ok(added)
}

pub(crate) fn hset(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    reply.int(set_pairs(cx, args, "hset")? as i64);
    Ok(())
}

pub(crate) fn hmset(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    set_pairs(cx, args, "hmset")?;
    reply.ok();
    Ok(())
}

pub(crate) fn hsetnx(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let (now, most) = (cx.now(), listpack_max(cx));
    let is_new = cx.keyspace.try_update(key(args), |hash: &mut Hash| {
        let is_new = !hash.as_ref().contains(args.at(2), now)
            && hash.set(entry(args.at(2), args.at(3)), now, most);
        (is_new, Effect::of(is_new))
    })?;
    if is_new {
        cx.keyspace.notify_fields("hset", key(args), [args.at(2)]);
    }
    reply.int(is_new.into());
    Ok(())
}

pub(crate) fn hget(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let now = cx.now();
    let hash = cx.keyspace.read::<Hash>(key(args))?;
    match hash.and_then(|hash| hash.get(args.at(2), now)) {
        Some(entry) => reply.bulk(entry.value),
        None => reply.null(),
    }
    Ok(())
}

pub(crate) fn hmget(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let now = cx.now();
    let hash = cx.keyspace.read::<Hash>(key(args))?;
    let (start, mut bytes) = (reply.out.len(), 0);
    reply.array(args.len() - 2);
    for field in args.from(2) {
        match hash.and_then(|hash| hash.get(field, now)) {
            Some(entry) => {
                bytes += entry.value.len();
                if bytes > REPEATED_BYTES_MAX {
                    reply.out.truncate(start);
                    return Err(REPLY_TOO_LARGE);
                }
                reply.bulk(entry.value);
            }
            None => reply.null(),
        }
    }
    Ok(())
}

pub(crate) fn hdel(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let (now, names_fields, mut named) = (cx.now(), cx.keyspace.notifies_fields(), Vec::new());
    let remove = |hash: &mut Hash| {
        // Fields that have expired may be removed as well: this is the last chance to notify clients of that.
        let is_due = hash.as_ref().next_expiry().is_some_and(|time| time <= now);
        let removed = args.from(2).filter(|field| hash.remove(field, now));
        let removed = removed.inspect(|&field| named.extend(names_fields.then_some(field))).count();
        (removed, Effect::of(removed > 0 || is_due))
    };
    let removed = cx.keyspace.try_update_existing(key(args), remove)?.unwrap_or(0);
    if removed > 0 {
        cx.keyspace.notify_fields("hdel", key(args), named);
    }
    reply.int(removed as i64);
    Ok(())
}

pub(crate) fn hexists(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let now = cx.now();
    let hash = cx.keyspace.read::<Hash>(key(args))?;
    reply.int(hash.is_some_and(|hash| hash.contains(args.at(2), now)).into());
    Ok(())
}

pub(crate) fn hlen(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    reply.int(cx.keyspace.read::<Hash>(key(args))?.map_or(0, HashRef::len) as i64);
    Ok(())
}

pub(crate) fn hstrlen(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let now = cx.now();
    let hash = cx.keyspace.read::<Hash>(key(args))?;
    let entry = hash.and_then(|hash| hash.get(args.at(2), now));
    reply.int(entry.map_or(0, |entry| entry.value.len()) as i64);
    Ok(())
}

/// Returns the number of unexpired fields of a hash, and the fields; none if there is no hash.
fn fields<'a>(hash: Option<HashRef<'a>>, now: u64) -> (usize, impl Iterator<Item = Entry<'a>>) {
    let next_expiry = hash.and_then(HashRef::next_expiry);
    let all = hash.into_iter().flat_map(move |hash| hash.iter(now));
    let count = if next_expiry.is_some_and(|time| time <= now) {
        all.clone().count()
    } else {
        hash.map_or(0, HashRef::len)
    };
    (count, all)
}

pub(crate) fn hgetall(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let now = cx.now();
    let (count, all) = fields(cx.keyspace.read::<Hash>(key(args))?, now);
    reply.map(count);
    for entry in all {
        reply.bulk(entry.field);
        reply.bulk(entry.value);
    }
    Ok(())
}

pub(crate) fn hkeys(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let now = cx.now();
    let (count, all) = fields(cx.keyspace.read::<Hash>(key(args))?, now);
    reply.array(count);
    all.for_each(|entry| reply.bulk(entry.field));
    Ok(())
}

pub(crate) fn hvals(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let now = cx.now();
    let (count, all) = fields(cx.keyspace.read::<Hash>(key(args))?, now);
    reply.array(count);
    all.for_each(|entry| reply.bulk(entry.value));
    Ok(())
}

/// Replaces the value of a field by the result of `change`. The field keeps its expiry time.
fn change<T>(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    change: impl FnOnce(Option<&[u8]>) -> Result<(String, T), Error>,
) -> Result<T, Error> {
    let (now, most) = (cx.now(), listpack_max(cx));
    cx.keyspace.try_update(key(args), |hash: &mut Hash| {
        let field = args.at(2);
        let old = hash.as_ref().get(field, now);
        let expires_at = old.and_then(|old| old.expires_at);
        match change(old.map(|old| old.value)) {
            Ok((value, done)) => {
                hash.set(Entry { field, value: value.as_bytes(), expires_at }, now, most);
                (Ok(done), Effect::Value)
            }
            Err(error) => (Err(error), Effect::None),
        }
    })?
}

pub(crate) fn hincrby(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let by = int(args.at(3))?;
    let new = change(cx, args, |old| {
        let old = match old {
            Some(text) => parse_int(text).ok_or(Error::new("ERR hash value is not an integer"))?,
            None => 0,
        };
        let new = old.checked_add(by);
        let new = new.ok_or(Error::new("ERR increment or decrement would overflow"))?;
        Ok((new.to_string(), new))
    })?;
    cx.keyspace.notify_fields("hincrby", key(args), [args.at(2)]);
    reply.int(new);
    Ok(())
}

pub(crate) fn hincrbyfloat(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let by = Extended::parse(args.at(3)).ok_or(Error::NOT_FLOAT)?;
    if by.print().is_none() {
        return Err(Error::new("ERR value is NaN or Infinity"));
    }
    let new = change(cx, args, |old| {
        let old = Extended::parse(old.unwrap_or(b"0"));
        let new = old.ok_or(Error::new("ERR hash value is not a float"))?.add(by).print();
        let new = new.ok_or(Error::new("ERR increment would produce NaN or Infinity"))?;
        Ok((new.clone(), new))
    })?;
    cx.keyspace.notify_fields("hincrbyfloat", key(args), [args.at(2)]);
    reply.bulk(new.as_bytes());
    Ok(())
}

/// Replies with fields, optionally with their values.
fn put_fields<'a>(
    reply: &mut Reply<'_>,
    fields: impl Iterator<Item = Entry<'a>>,
    count: usize,
    with_values: bool,
) {
    if with_values {
        reply.pairs(count);
    } else {
        reply.array(count);
    }
    for entry in fields {
        if with_values {
            reply.pair();
        }
        reply.bulk(entry.field);
        if with_values {
            reply.bulk(entry.value);
        }
    }
}

/// Returns random fields without an end, unless all have expired.
fn random_fields(hash: HashRef<'_>, now: u64) -> impl Iterator<Item = Entry<'_>> {
    // If nearly all have expired and are not removed yet, draws find none, so the others are collected.
    let mut live: Option<Vec<Entry<'_>>> = None;
    let drawn = std::iter::from_fn(move || hash.random(now));
    drawn.chain(std::iter::from_fn(move || {
        fastrand::choice(live.get_or_insert_with(|| hash.iter(now).collect()).iter()).copied()
    }))
}

pub(crate) fn hrandfield(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let now = cx.now();
    let Some(count) = args.get(2) else {
        let hash = cx.keyspace.read::<Hash>(key(args))?;
        match hash.and_then(|hash| random_fields(hash, now).next()) {
            Some(entry) => reply.bulk(entry.field),
            None => reply.null(),
        }
        return Ok(());
    };
    let (count, differ) = random_count(count)?;
    let with_values = args.is(3, "WITHVALUES");
    if args.len() > 4 || args.len() == 4 && !with_values {
        return Err(Error::SYNTAX);
    }
    if with_values {
        check_pairs(count)?;
    }
    let Some(hash) = cx.keyspace.read::<Hash>(key(args))? else {
        reply.array(0);
        return Ok(());
    };
    let mut drawn = random_fields(hash, now).peekable();
    if differ {
        let (len, all) = fields(Some(hash), now);
        let found = distinct((count, len), all, || drawn.next(), |entry| entry.field);
        put_fields(reply, found.iter().copied(), found.len(), with_values);
        return Ok(());
    }
    let size =
        |entry: Entry<'_>| entry.field.len() + if with_values { entry.value.len() } else { 0 };
    check_repeated(count, hash.len(), hash.iter(now).map(size))?;
    let count = if drawn.peek().is_some() { count } else { 0 };
    put_fields(reply, drawn.take(count), count, with_values);
    Ok(())
}

pub(crate) fn hscan(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    Scan::cursor(args)?;
    let now = cx.now();
    let Some(hash) = cx.keyspace.read::<Hash>(key(args))? else {
        Scan::reply(reply, 0, 0);
        return Ok(());
    };
    let (scan, mut found) = (Scan::parse(args)?, Vec::new());
    let next = hash.scan(scan.cursor, scan.count, now, |entry| {
        if scan.wants(entry.field) {
            found.push(entry);
        }
    });
    Scan::reply(reply, next, found.len() * if scan.names_only { 1 } else { 2 });
    for entry in found {
        reply.bulk(entry.field);
        if !scan.names_only {
            reply.bulk(entry.value);
        }
    }
    Ok(())
}
