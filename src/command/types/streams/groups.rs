//! Consumer groups of streams, except XREADGROUP and XNACK.

use super::{all_ids, ids, put_entries};
use crate::collections::stream::{Claim, Entry, GroupMut, Id, Pending, Stream};
use crate::command::options::{REPEATED_BYTES_MAX, REPLY_TOO_LARGE, int, key};
use crate::command::row::Context;
use crate::resp::{Args, Error, Reply};
use crate::store::{Classes, Effect};

const NO_KEY: Error = Error::new(
    "ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to use the MKSTREAM option to create an empty stream automatically.",
);

/// Returns the error for a missing key or a missing group.
pub(super) fn no_group(key: &[u8], group: &[u8], when: &str) -> Error {
    let when = when.as_bytes();
    Error::quoting(&[b"NOGROUP No such key '", key, b"' or consumer group '", group, b"'", when])
}

/// Returns the error for a missing group of an existing key.
pub(super) fn no_group_of_key(key: &[u8], group: &[u8]) -> Error {
    let parts = [&b"NOGROUP No such consumer group '"[..], group, b"' for key name '", key, b"'"];
    Error::quoting(&parts)
}

/// Returns the error for invalid options of a subcommand.
pub(crate) fn wrong_subcommand(args: Args<'_>) -> Error {
    let (name, of) = (args.at(1), args.at(0).to_ascii_uppercase());
    let text = b"ERR unknown subcommand or wrong number of arguments for '";
    Error::quoting(&[text, &name[..name.len().min(128)], b"'. Try ", &of, b" HELP."])
}

/// Parses the options of XGROUP CREATE and SETID: whether to create the stream, and how many entries were read.
fn group_options(args: Args<'_>, create: bool) -> Result<(bool, Option<i64>), Error> {
    let (mut make, mut read, mut at) = (false, None, 5);
    while at < args.len() {
        if create && args.is(at, "MKSTREAM") {
            (make, at) = (true, at + 1);
        } else if at + 1 < args.len() && args.is(at, "ENTRIESREAD") {
            read = match int(args.at(at + 1))? {
                -1 => None,
                ..0 => {
                    return Err(Error::new("ERR value for ENTRIESREAD must be positive or -1"));
                }
                read => Some(read),
            };
            at += 2;
        } else {
            return Err(wrong_subcommand(args));
        }
    }
    Ok((make, read))
}

pub(crate) fn create(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let (key, name) = (args.at(2), args.at(3));
    let (make, read) = group_options(args, true)?;
    let stream = cx.keyspace.find::<Stream>(key)?;
    if stream.is_none() && !make {
        return Err(NO_KEY);
    }
    if args.len() > 8 {
        return Err(wrong_subcommand(args));
    }
    let last = match args.at(4) {
        b"$" => stream.map_or(Id::ZERO, |stream| stream.log.last_id()),
        last => ids::id(last, 0)?,
    };
    let add = |stream: &mut Stream| {
        let is_new = stream.add_group(name, last, read);
        (is_new, Effect::of_state(is_new))
    };
    if !cx.keyspace.try_update(key, add)? {
        return Err(Error::new("BUSYGROUP Consumer Group name already exists"));
    }
    cx.keyspace.notify(Classes::STREAM, "xgroup-create", key);
    reply.ok();
    Ok(())
}

pub(crate) fn setid(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let (_, read) = group_options(args, false)?;
    let last = check_group(cx, args)?.log.last_id();
    if args.len() > 7 {
        return Err(wrong_subcommand(args));
    }
    let last = match args.at(4) {
        b"$" => last,
        b"-" => Id::ZERO,
        b"+" => Id::MAX,
        id => ids::id(id, 0)?,
    };
    cx.keyspace.try_update_existing(args.at(2), |stream: &mut Stream| {
        if let Some(mut group) = stream.group_mut(args.at(3)) {
            group.set_id(last, read);
        }
        ((), Effect::State)
    })?;
    cx.keyspace.notify(Classes::STREAM, "xgroup-setid", args.at(2));
    reply.ok();
    Ok(())
}

/// Returns the stream of an XGROUP subcommand if the group exists.
fn check_group<'a>(cx: &'a mut Context<'_, '_>, args: Args<'_>) -> Result<&'a Stream, Error> {
    let (key, name) = (args.at(2), args.at(3));
    let stream = cx.keyspace.find::<Stream>(key)?.ok_or(NO_KEY)?;
    if stream.group(name).is_some() { Ok(stream) } else { Err(no_group_of_key(key, name)) }
}

pub(crate) fn destroy(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let remove = |stream: &mut Stream| {
        let removed = stream.remove_group(args.at(3));
        let effect = Effect::of_state(removed.is_some());
        (removed, effect)
    };
    let removed = cx.keyspace.try_update_existing(args.at(2), remove)?.ok_or(NO_KEY)?;
    reply.int(i64::from(removed.is_some()));
    if let Some(group) = removed {
        cx.keyspace.discard(group);
        cx.keyspace.notify(Classes::STREAM, "xgroup-destroy", args.at(2));
    }
    Ok(())
}

/// Changes a group. Publishes an event if this adds a consumer. `change` returns false if it has changed nothing but
/// the time at which a consumer was last seen.
pub(super) fn change_group(
    cx: &mut Context<'_, '_>,
    (key, name): (&[u8], &[u8]),
    change: impl FnOnce(&mut GroupMut<'_>) -> bool,
) -> Result<(), Error> {
    let added = cx.keyspace.try_update_existing(key, |stream: &mut Stream| {
        let consumers =
            |stream: &Stream| stream.group(name).map_or(0, |group| group.consumers_len());
        let before = consumers(stream);
        let is_changed = stream.group_mut(name).is_some_and(|mut group| change(&mut group));
        let is_added = consumers(stream) > before;
        (is_added, Effect::of_state(is_changed || is_added))
    })?;
    cx.keyspace.note_silent_change(key);
    if added == Some(true) {
        cx.keyspace.notify(Classes::STREAM, "xgroup-createconsumer", key);
    }
    Ok(())
}

pub(crate) fn createconsumer(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    check_group(cx, args)?;
    let now = cx.unix_ms();
    let mut added = false;
    change_group(cx, (args.at(2), args.at(3)), |group| {
        added = group.add_consumer(args.at(4), now, None);
        added
    })?;
    reply.int(i64::from(added));
    Ok(())
}

pub(crate) fn delconsumer(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    check_group(cx, args)?;
    let removed = cx.keyspace.try_update_existing(args.at(2), |stream: &mut Stream| {
        let group = stream.group_mut(args.at(3));
        let pending = group.and_then(|mut group| group.remove_consumer(args.at(4)));
        (pending, Effect::of_state(pending.is_some()))
    })?;
    let pending = removed.flatten();
    if pending.is_some() {
        cx.keyspace.notify(Classes::STREAM, "xgroup-delconsumer", args.at(2));
    }
    reply.int(pending.unwrap_or(0) as i64);
    Ok(())
}

pub(crate) fn xack(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let name = args.at(2);
    // As in Redis, the ids are not checked if the group does not exist.
    if cx.keyspace.read::<Stream>(key(args))?.and_then(|stream| stream.group(name)).is_none() {
        reply.int(0);
        return Ok(());
    }
    let ids = all_ids(args, 3)?;
    let acknowledged = cx.keyspace.try_update_existing(key(args), |stream: &mut Stream| {
        let acknowledged = stream
            .group_mut(name)
            .map_or(0, |mut group| ids.into_iter().filter(|id| group.acknowledge(*id)).count());
        (acknowledged, Effect::of_state(acknowledged > 0))
    })?;
    reply.int(acknowledged.unwrap_or(0) as i64);
    Ok(())
}

pub(crate) fn xpending(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    if args.len() != 3 && !(6..=9).contains(&args.len()) {
        return Err(Error::SYNTAX);
    }
    let mut range = None;
    if args.len() > 3 {
        let (mut min_idle, mut at) = (0, 3);
        if args.is(3, "IDLE") {
            min_idle = u64::try_from(int(args.at(4))?).unwrap_or(0);
            at = 5;
            args.get(7).ok_or(Error::SYNTAX)?;
        }
        let count = usize::try_from(int(args.at(at + 2))?).unwrap_or(0);
        let (start, end) = (ids::start(args.at(at))?, ids::end(args.at(at + 1))?);
        range = Some((start, end, count, min_idle, args.get(at + 3)));
    }
    let now = cx.unix_ms();
    let stream = cx.keyspace.read::<Stream>(key(args))?;
    let group = stream.and_then(|stream| stream.group(args.at(2)));
    let group = group.ok_or_else(|| no_group(key(args), args.at(2), ""))?;
    let Some((start, end, count, min_idle, consumer)) = range else {
        reply.array(4);
        reply.int(group.pending_len() as i64);
        let Some((first, last)) = group.pending_ends() else {
            reply.null();
            reply.null();
            reply.null_array();
            return Ok(());
        };
        ids::put(reply, first);
        ids::put(reply, last);
        let consumers = group.consumers().filter(|consumer| consumer.pending > 0);
        reply.array(consumers.clone().count());
        for consumer in consumers {
            reply.array(2);
            reply.bulk(consumer.name);
            reply.bulk(itoa::Buffer::new().format(consumer.pending).as_bytes());
        }
        return Ok(());
    };
    let idle = |pending: &Pending<'_>| now.saturating_sub(pending.time);
    let is_released = |pending: &Pending<'_>| group.release_of(pending).is_some();
    let wanted = |pending: &Pending<'_>| idle(pending) >= min_idle || is_released(pending);
    let pending: Vec<_> = match consumer {
        Some(consumer) => {
            let pending = group.pending_of(consumer, start).take_while(|it| it.id <= end);
            pending.filter(wanted).take(count).collect()
        }
        None => {
            let pending = group.pending(start).take_while(|it| it.id <= end);
            pending.filter(wanted).take(count).collect()
        }
    };
    reply.array(pending.len());
    for pending in pending {
        reply.array(4);
        ids::put(reply, pending.id);
        reply.bulk(pending.consumer);
        reply.int(if is_released(&pending) { -1 } else { idle(&pending) as i64 });
        reply.int(pending.count as i64);
    }
    Ok(())
}

/// Replies with the claimed entries, or with their ids.
fn put_claimed(reply: &mut Reply<'_>, entries: Vec<Entry<'_>>, only_ids: bool) {
    if only_ids {
        reply.array(entries.len());
        entries.iter().for_each(|entry| ids::put(reply, entry.id));
    } else {
        put_entries(reply, entries.into_iter());
    }
}

/// Checks that a reply with these entries would not be too large.
fn check_entries(stream: &Stream, ids: &[Id]) -> Result<(), Error> {
    // Each string of a reply takes at least six bytes more than its text.
    let fields = ids.iter().filter_map(|&id| stream.log.get(id)).flat_map(|entry| entry.fields());
    let mut sizes = fields.map(|(name, value)| name.len() + value.len() + 12);
    sizes.try_fold(REPEATED_BYTES_MAX, usize::checked_sub).map(drop).ok_or(REPLY_TOO_LARGE)
}

/// Parses an integer. The error names the option and the command.
fn int_of(arg: &[u8], what: &str) -> Result<i64, Error> {
    int(arg).map_err(|_| Error::from(format!("ERR Invalid {what}")))
}

pub(crate) fn xclaim(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let (name, now) = (args.at(2), cx.unix_ms());
    if cx.keyspace.read::<Stream>(key(args))?.and_then(|stream| stream.group(name)).is_none() {
        return Err(no_group(key(args), name, ""));
    }
    let min_idle = int_of(args.at(4), "min-idle-time argument for XCLAIM")?;
    let min_idle = u64::try_from(min_idle).unwrap_or(0);
    let ids: Vec<Id> = args.from(5).map_while(|arg| ids::id(arg, 0).ok()).collect();
    let (mut claim, mut last) = (Claim { min_idle, ..Claim::default() }, Id::ZERO);
    let mut options = args.from(5 + ids.len());
    while let Some(option) = options.next() {
        let is = |name: &str| option.eq_ignore_ascii_case(name.as_bytes());
        if is("FORCE") {
            claim.force = true;
            continue;
        }
        if is("JUSTID") {
            claim.same_count = true;
            continue;
        }
        let unknown = || Error::quoting(&[b"ERR Unrecognized XCLAIM option '", option, b"'"]);
        let known = ["IDLE", "TIME", "RETRYCOUNT", "LASTID"].into_iter().any(is);
        let value = options.next().filter(|_| known).ok_or_else(unknown)?;
        if is("LASTID") {
            last = ids::id(value, 0)?;
            continue;
        }
        let number = int_of(
            value,
            &format!(
                "{} option argument for XCLAIM",
                String::from_utf8_lossy(option).to_uppercase()
            ),
        )?;
        if is("RETRYCOUNT") {
            claim.count = u64::try_from(number).ok();
        } else {
            // A time that is invalid or in the future means now.
            let time = if is("IDLE") { (now as i64).checked_sub(number) } else { Some(number) };
            let time = time.and_then(|time| u64::try_from(time).ok());
            claim.time = time.filter(|&time| time <= now);
        }
    }
    // The request may name an entry repeatedly.
    if !claim.same_count
        && !ids.is_sorted_by(|a, b| a < b)
        && let Some(stream) = cx.keyspace.find::<Stream>(key(args))?
    {
        check_entries(stream, &ids)?;
    }
    change_group(cx, (key(args), name), |group| {
        group.raise_id(last);
        let entries = group.claim(args.at(3), ids.into_iter(), claim, now);
        put_claimed(reply, entries, claim.same_count);
        true
    })
}

pub(crate) fn xautoclaim(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let (name, now) = (args.at(2), cx.unix_ms());
    let min_idle = int_of(args.at(4), "min-idle-time argument for XAUTOCLAIM")?;
    let start = ids::start(args.at(5))?;
    let mut claim = Claim { min_idle: u64::try_from(min_idle).unwrap_or(0), ..Claim::default() };
    let (mut count, mut at) = (100, 6);
    while at < args.len() {
        if at + 1 < args.len() && args.is(at, "COUNT") {
            let wanted =
                int(args.at(at + 1)).ok().filter(|count| (1..=i64::MAX / 16).contains(count));
            count = wanted.ok_or(Error::new("ERR COUNT must be > 0"))? as usize;
            at += 2;
        } else if args.is(at, "JUSTID") {
            claim.same_count = true;
            at += 1;
        } else {
            return Err(Error::SYNTAX);
        }
    }
    if cx.keyspace.read::<Stream>(key(args))?.and_then(|stream| stream.group(name)).is_none() {
        return Err(no_group(key(args), name, ""));
    }
    change_group(cx, (key(args), name), |group| {
        let claimed = group.claim_from(args.at(3), start, count, claim, now);
        let is_changed = !claimed.entries.is_empty() || !claimed.deleted.is_empty();
        reply.array(3);
        ids::put(reply, claimed.next);
        put_claimed(reply, claimed.entries, claim.same_count);
        reply.array(claimed.deleted.len());
        claimed.deleted.into_iter().for_each(|id| ids::put(reply, id));
        is_changed
    })
}
