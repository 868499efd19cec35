//! XINFO.

use super::groups::{no_group_of_key, wrong_subcommand};
use super::{ids, put_entries, put_entry};
use crate::collections::stream::{Entry, GroupRef, Id, Stream};
use crate::command::options::int;
use crate::command::row::Context;
use crate::resp::{Args, Error, Reply};

/// Default number of entries for XINFO STREAM FULL.
const COUNT: usize = 10;

fn put_int(reply: &mut Reply<'_>, name: &str, value: i64) {
    reply.bulk(name.as_bytes());
    reply.int(value);
}

fn put_known(reply: &mut Reply<'_>, name: &str, value: Option<i64>) {
    reply.bulk(name.as_bytes());
    match value {
        Some(value) => reply.int(value),
        None => reply.null(),
    }
}

fn put_id(reply: &mut Reply<'_>, name: &str, id: Id) {
    reply.bulk(name.as_bytes());
    ids::put(reply, id);
}

pub(crate) fn consumers(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let now = cx.unix_ms();
    let stream = cx.keyspace.read::<Stream>(args.at(2))?.ok_or(Error::NO_SUCH_KEY)?;
    let group = stream.group(args.at(3)).ok_or_else(|| no_group_of_key(args.at(2), args.at(3)))?;
    reply.array(group.consumers_len());
    for consumer in group.consumers() {
        reply.map(4);
        reply.bulk(b"name");
        reply.bulk(consumer.name);
        put_int(reply, "pending", consumer.pending as i64);
        put_int(reply, "idle", now.saturating_sub(consumer.seen) as i64);
        let inactive = consumer.active.map_or(-1, |active| now.saturating_sub(active) as i64);
        put_int(reply, "inactive", inactive);
    }
    Ok(())
}

pub(crate) fn groups(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let stream = cx.keyspace.read::<Stream>(args.at(2))?.ok_or(Error::NO_SUCH_KEY)?;
    reply.array(stream.groups_len());
    for group in stream.groups() {
        reply.map(6);
        reply.bulk(b"name");
        reply.bulk(group.name());
        put_int(reply, "consumers", group.consumers_len() as i64);
        put_int(reply, "pending", group.pending_len() as i64);
        put_id(reply, "last-delivered-id", group.last_id());
        put_known(reply, "entries-read", group.entries_read());
        put_known(reply, "lag", group.lag());
    }
    Ok(())
}

pub(crate) fn stream(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let stream = cx.keyspace.read::<Stream>(args.at(2))?.ok_or(Error::NO_SUCH_KEY)?;
    let count = match args.len() {
        3 => None,
        4 if args.is(3, "FULL") => Some(COUNT),
        6 if args.is(3, "FULL") && args.is(4, "COUNT") => {
            Some(usize::try_from(int(args.at(5))?).unwrap_or(COUNT))
        }
        _ => return Err(wrong_subcommand(args)),
    };
    let log = &stream.log;
    reply.map(if count.is_some() { 9 } else { 10 });
    put_int(reply, "length", log.len() as i64);
    put_int(reply, "radix-tree-keys", log.blocks() as i64);
    // There is no tree above the blocks. With one block, Redis has the same number of nodes.
    put_int(reply, "radix-tree-nodes", log.blocks() as i64 + 1);
    put_id(reply, "last-generated-id", log.last_id());
    put_id(reply, "max-deleted-entry-id", log.max_deleted_id());
    put_int(reply, "entries-added", log.added());
    put_id(reply, "recorded-first-entry-id", log.first_id());
    match count {
        Some(0) => full(reply, stream, usize::MAX),
        Some(count) => full(reply, stream, count),
        None => {
            put_int(reply, "groups", stream.groups_len() as i64);
            put_one(reply, "first-entry", log.range(Id::ZERO, Id::MAX).next());
            put_one(reply, "last-entry", log.range_back(Id::ZERO, Id::MAX).next());
        }
    }
    Ok(())
}

fn put_one(reply: &mut Reply<'_>, name: &str, entry: Option<Entry<'_>>) {
    reply.bulk(name.as_bytes());
    match entry {
        Some(entry) => put_entry(reply, &entry),
        None => reply.null(),
    }
}

/// Replies with entries and groups: `count` at most of entries, and of the pending entries of each group and consumer.
fn full(reply: &mut Reply<'_>, stream: &Stream, count: usize) {
    reply.bulk(b"entries");
    put_entries(reply, stream.log.range(Id::ZERO, Id::MAX).take(count));
    reply.bulk(b"groups");
    reply.array(stream.groups_len());
    for group in stream.groups() {
        // Programs that know only the reply of Redis 7 get it as long as they release no entries.
        let released = Some(group.released_len()).filter(|&len| len > 0);
        reply.map(7 + usize::from(released.is_some()));
        reply.bulk(b"name");
        reply.bulk(group.name());
        put_id(reply, "last-delivered-id", group.last_id());
        put_known(reply, "entries-read", group.entries_read());
        put_known(reply, "lag", group.lag());
        put_int(reply, "pel-count", group.pending_len() as i64);
        if let Some(len) = released {
            put_int(reply, "nacked-count", len as i64);
        }
        reply.bulk(b"pending");
        reply.array(group.pending_len().min(count));
        for pending in group.pending(Id::ZERO).take(count) {
            reply.array(4);
            ids::put(reply, pending.id);
            reply.bulk(pending.consumer);
            reply.int(pending.time as i64);
            reply.int(pending.count as i64);
        }
        full_consumers(reply, group, count);
    }
}

fn full_consumers(reply: &mut Reply<'_>, group: GroupRef<'_>, count: usize) {
    reply.bulk(b"consumers");
    reply.array(group.consumers_len());
    for consumer in group.consumers() {
        reply.map(5);
        reply.bulk(b"name");
        reply.bulk(consumer.name);
        put_int(reply, "seen-time", consumer.seen as i64);
        put_int(reply, "active-time", consumer.active.map_or(-1, |active| active as i64));
        put_int(reply, "pel-count", consumer.pending as i64);
        reply.bulk(b"pending");
        reply.array(consumer.pending.min(count));
        for pending in group.pending_of(consumer.name, Id::ZERO).take(count) {
            reply.array(3);
            ids::put(reply, pending.id);
            reply.int(pending.time as i64);
            reply.int(pending.count as i64);
        }
    }
}
