//! Commands for the entries of streams. Those for consumer groups are in [`groups`], XINFO is in [`info`].

pub(crate) mod claiming;
pub(crate) mod deleting;
pub(crate) mod groups;
mod ids;
pub(crate) mod info;
pub(crate) mod read;
mod trimming;

pub(crate) use read::{claimed_after, entry_after, group_name, settle, stream_id};
pub(crate) use trimming::trimmed_bytes;

use crate::collections::stream::{BlockLimits, Entry, Id, NewId, NotAdded, NotSet, Stream};
use crate::command::options::{int, key};
use crate::command::row::Context;
use crate::config::Setting;
use crate::resp::{Args, Error, Reply};
use crate::state::Server;
use crate::store::{Classes, Effect};

/// Maximum number of decoded entries that are kept for a reply.
const ENTRIES_KEPT: usize = 64;

/// Returns the maximum size of a block of entries.
fn limits(server: &Server) -> BlockLimits {
    let config = &server.config;
    BlockLimits {
        entries: config.number_of(Setting::StreamNodeMaxEntries) as usize,
        bytes: config.number_of(Setting::StreamNodeMaxBytes) as usize,
    }
}

impl From<NotAdded> for Error {
    fn from(reason: NotAdded) -> Self {
        Error::new(match reason {
            NotAdded::Exhausted => {
                "ERR The stream has exhausted the last possible ID, unable to add more items"
            }
            NotAdded::NotGreater => {
                "ERR The ID specified in XADD is equal or smaller than the target stream top item"
            }
            NotAdded::TooLarge => "ERR Elements are too large to be stored",
        })
    }
}

impl From<NotSet> for Error {
    fn from(reason: NotSet) -> Self {
        Error::new(match reason {
            NotSet::BelowDeleted => {
                "ERR The ID specified in XSETID is smaller than current max_deleted_entry_id"
            }
            NotSet::BelowEntry => {
                "ERR The ID specified in XSETID is smaller than the target stream top item"
            }
            NotSet::FewerThanEntries => {
                "ERR The entries_added specified in XSETID is smaller than the target stream length"
            }
        })
    }
}

/// Replies with an entry: its id, then alternating names and values.
fn put_entry(reply: &mut Reply<'_>, entry: &Entry<'_>) {
    reply.array(2);
    put_id_and_fields(reply, entry);
}

fn put_id_and_fields(reply: &mut Reply<'_>, entry: &Entry<'_>) {
    ids::put(reply, entry.id);
    reply.array(2 * entry.len());
    for (name, value) in entry.fields() {
        reply.bulk(name);
        reply.bulk(&value);
    }
}

/// Replies with entries.
fn put_entries<'a>(reply: &mut Reply<'_>, mut entries: impl Iterator<Item = Entry<'a>> + Clone) {
    // Their number comes first in the reply. Only if there are many are they decoded twice.
    let first: Vec<Entry<'_>> = entries.by_ref().take(ENTRIES_KEPT).collect();
    reply.array(first.len() + entries.clone().count());
    first.iter().for_each(|entry| put_entry(reply, entry));
    entries.for_each(|entry| put_entry(reply, &entry));
}

/// Parses the ids from argument `from` on.
fn all_ids(args: Args<'_>, from: usize) -> Result<Vec<Id>, Error> {
    args.from(from).map(|arg| ids::id(arg, 0)).collect()
}

pub(crate) fn xadd(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let trimming::Adding { trimming, create, id, at } = trimming::adding(cx.server, args)?;
    let fields = args.from(at + 1);
    if fields.len() < 2 || fields.len() % 2 == 1 {
        return Err(Error::arity("xadd"));
    }
    if id == NewId::Exactly(Id::ZERO) {
        return Err(Error::new("ERR The ID specified in XADD must be greater than 0-0"));
    }
    let (now, limits) = (cx.unix_ms(), limits(cx.server));
    let (mut trimmed, mut rest) = (0, None);
    let add = |stream: &mut Stream| {
        let added = stream.log.add(id, fields, now, limits);
        if let Some(trimming) = trimming.as_ref().filter(|_| added.is_ok()) {
            (trimmed, rest) = trimming.apply(stream);
        }
        (added, Effect::of(added.is_ok()))
    };
    let added = if create {
        Some(cx.keyspace.try_update(key(args), add)?)
    } else {
        cx.keyspace.try_update_existing(key(args), add)?
    };
    match added {
        Some(id) => ids::put(reply, id?),
        None => {
            reply.null();
            return Ok(());
        }
    }
    if let Some(trimming) = trimming {
        trimming.explain(cx.keyspace, args, at);
    }
    cx.keyspace.notify(Classes::STREAM, "xadd", key(args));
    after_trim(cx, args, trimmed, rest);
    Ok(())
}

pub(crate) fn xtrim(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let trimming = trimming::trimming(cx.server, args)?;
    let trimmed = cx.keyspace.try_update_existing(key(args), |stream: &mut Stream| {
        let (trimmed, rest) = trimming.apply(stream);
        ((trimmed, rest), Effect::of(trimmed > 0))
    })?;
    trimming.explain(cx.keyspace, args, args.len());
    let (trimmed, rest) = trimmed.unwrap_or_default();
    after_trim(cx, args, trimmed, rest);
    reply.int(trimmed as i64);
    Ok(())
}

/// Publishes the event for deleted entries, and frees the rest of the stream that was cut off.
fn after_trim(cx: &mut Context<'_, '_>, args: Args<'_>, trimmed: usize, rest: Option<Stream>) {
    if let Some(rest) = rest {
        cx.keyspace.discard(rest);
    }
    if trimmed > 0 {
        cx.keyspace.notify(Classes::STREAM, "xtrim", key(args));
    }
}

pub(crate) fn xdel(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    // As in Redis, the ids are not checked if the key does not exist.
    if cx.keyspace.find::<Stream>(key(args))?.is_none() {
        reply.int(0);
        return Ok(());
    }
    let ids = all_ids(args, 2)?;
    let deleted = cx.keyspace.try_update_existing(key(args), |stream: &mut Stream| {
        let deleted = ids.into_iter().filter(|id| stream.log.delete(*id)).count();
        (deleted, Effect::of(deleted > 0))
    })?;
    let deleted = deleted.unwrap_or(0);
    if deleted > 0 {
        cx.keyspace.notify(Classes::STREAM, "xdel", key(args));
    }
    reply.int(deleted as i64);
    Ok(())
}

pub(crate) fn xlen(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let len = cx.keyspace.read::<Stream>(key(args))?.map_or(0, |stream| stream.log.len());
    reply.int(len as i64);
    Ok(())
}

/// Parses COUNT, and returns it with the stream. Without a stream or with a count of 0, replies and returns `None`.
fn range<'a>(
    cx: &'a mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<Option<(&'a Stream, usize)>, Error> {
    let mut count = usize::MAX;
    let mut options = args.from(4);
    while let Some(option) = options.next() {
        let value = options.next().filter(|_| option.eq_ignore_ascii_case(b"COUNT"));
        count = usize::try_from(int(value.ok_or(Error::SYNTAX)?)?).unwrap_or(0);
    }
    let stream = cx.keyspace.read::<Stream>(key(args))?;
    match stream {
        None => reply.array(0),
        Some(_) if count == 0 => reply.null_array(),
        Some(stream) => return Ok(Some((stream, count))),
    }
    Ok(None)
}

pub(crate) fn xrange(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let (start, end) = (ids::start(args.at(2))?, ids::end(args.at(3))?);
    if let Some((stream, count)) = range(cx, args, reply)? {
        put_entries(reply, stream.log.range(start, end).take(count));
    }
    Ok(())
}

pub(crate) fn xrevrange(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let (start, end) = (ids::start(args.at(3))?, ids::end(args.at(2))?);
    if let Some((stream, count)) = range(cx, args, reply)? {
        put_entries(reply, stream.log.range_back(start, end).take(count));
    }
    Ok(())
}

pub(crate) fn xsetid(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let id = ids::id(args.at(2), 0)?;
    let (mut added, mut max_deleted) = (None, None);
    let mut at = 3;
    while at < args.len() {
        let value = args.get(at + 1).ok_or(Error::SYNTAX)?;
        if args.is(at, "ENTRIESADDED") {
            added = Some(int(value)?);
            if added < Some(0) {
                return Err(Error::new("ERR entries_added must be positive"));
            }
        } else if args.is(at, "MAXDELETEDID") {
            let deleted = ids::id(value, 0)?;
            if id < deleted {
                let text = "ERR The ID specified in XSETID is smaller than the provided max_deleted_entry_id";
                return Err(Error::new(text));
            }
            max_deleted = Some(deleted).filter(|&deleted| deleted != Id::ZERO);
        } else {
            return Err(Error::SYNTAX);
        }
        at += 2;
    }
    let set = |stream: &mut Stream| {
        let set = stream.log.set_last(id, added, max_deleted);
        (set, Effect::of_state(set.is_ok()))
    };
    cx.keyspace.try_update_existing(key(args), set)?.ok_or(Error::NO_SUCH_KEY)??;
    cx.keyspace.notify(Classes::STREAM, "xsetid", key(args));
    reply.ok();
    Ok(())
}
