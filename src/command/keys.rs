//! Keys of any type.

use super::options::{db_below, has_one_db, key};
use super::row::Context;
use super::row::{Start, Walk};
use super::slot_scan::SlotScan;
use super::types::elements::{NOT_HASH, scan_cursor};
use super::walk::{Collect, KeyScan, Position, Random, at_once};
use crate::resp::{Args, Error, Reply, parse_int};
use crate::state::Server;
use crate::store::{Access, Classes, Form, Keyspace, ScanCursor, Str, ValueRef};

/// The integers that Redis shares among keys, and the reference count that it reports for them.
const SHARED_INTEGERS: std::ops::Range<i64> = 0..10_000;
const SHARED_REFCOUNT: i64 = i32::MAX as i64;

pub(super) fn del(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let mut deleted = 0;
    for key in args.from(1) {
        if cx.keyspace.remove(key) {
            cx.keyspace.notify(Classes::GENERIC, "del", key);
            deleted += 1;
        }
    }
    reply.int(deleted);
    Ok(())
}

pub(super) fn exists(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let there = args.from(1).filter(|key| cx.keyspace.outline(key, Access::Peek).is_some()).count();
    reply.int(there as i64);
    Ok(())
}

pub(super) fn touch(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    // TOUCH counts as an access even under CLIENT NO-TOUCH.
    let is_quiet = std::mem::take(&mut cx.keyspace.is_quiet);
    let there = args.from(1).filter(|key| cx.keyspace.outline(key, Access::Read).is_some()).count();
    cx.keyspace.is_quiet = is_quiet;
    reply.int(there as i64);
    Ok(())
}

pub(super) fn key_type(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let view = cx.keyspace.outline(key(args), Access::Peek);
    reply.simple(view.map_or("none", |view| view.value.kind().name()));
    Ok(())
}

/// Moves a value to another key, and publishes events. Returns whether the source exists.
fn rename_key(cx: &mut Context<'_, '_>, from: &[u8], to: &[u8]) -> Result<bool, Error> {
    let (is_replaced, before) = (is_replaced(cx, to), cx.keyspace.overwritten(to));
    let renamed = cx.keyspace.rename(from, to)?;
    if renamed && from != to {
        notify_replaced(cx, is_replaced, to);
        cx.keyspace.notify(Classes::GENERIC, "rename_from", from);
        cx.keyspace.notify(Classes::GENERIC, "rename_to", to);
        cx.keyspace.notify_overwritten(before, to);
    }
    Ok(renamed)
}

/// Returns whether a key exists that is about to be replaced. Always returns false if events for new keys are disabled.
pub(super) fn is_replaced(cx: &mut Context<'_, '_>, key: &[u8]) -> bool {
    cx.keyspace.notifies(Classes::NEW) && cx.keyspace.contains(key)
}

/// Publishes the event for a new key that replaces another. Redis does so too, since it removes the old one first.
pub(super) fn notify_replaced(cx: &Context<'_, '_>, is_replaced: bool, key: &[u8]) {
    if is_replaced {
        cx.keyspace.notify(Classes::NEW, "new", key);
    }
}

pub(super) fn rename(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    if !rename_key(cx, args.at(1), args.at(2))? {
        return Err(Error::NO_SUCH_KEY);
    }
    reply.ok();
    Ok(())
}

pub(super) fn renamenx(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    if !cx.keyspace.contains(args.at(1)) {
        return Err(Error::NO_SUCH_KEY);
    }
    let free = !cx.keyspace.contains(args.at(2));
    if free {
        rename_key(cx, args.at(1), args.at(2))?;
    }
    reply.int(i64::from(free));
    Ok(())
}

/// Parses the options of COPY: the target database, and whether to replace the target.
pub(crate) fn copy_options(args: Args<'_>, databases: u64) -> Result<(Option<u8>, bool), Error> {
    let (mut target_db, mut replace, mut at) = (None, false, 3);
    while at < args.len() {
        if args.is(at, "REPLACE") {
            replace = true;
        } else if args.is(at, "DB") && at + 1 < args.len() {
            target_db = Some(db_below(databases, args.at(at + 1))?);
            at += 1;
        } else {
            return Err(Error::SYNTAX);
        }
        at += 1;
    }
    Ok((target_db, replace))
}

/// Checks the options of COPY.
pub(super) fn check_copy(args: Args<'_>) -> Result<(), Error> {
    copy_options(args, crate::store::DATABASES_MAX as u64).map(drop)
}

pub(super) fn copy(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let source_db = cx.keyspace.db;
    let (target_db, replace) =
        copy_options(args, cx.server.config.number_of(crate::config::Setting::Databases))?;
    let target_db = target_db.unwrap_or(source_db);
    if target_db != source_db && has_one_db(cx) {
        let text = "ERR Copying to another database is not allowed in cluster mode";
        return Err(Error::new(text));
    }
    let (source, target) = (args.at(1), args.at(2));
    if source == target && source_db == target_db {
        return Err(Error::new("ERR source and destination objects are the same"));
    }
    cx.keyspace.db = target_db;
    let is_free = replace || !cx.keyspace.contains(target);
    let (is_replaced, before) = (is_replaced(cx, target), cx.keyspace.overwritten(target));
    cx.keyspace.db = source_db;
    // `Form::Single` would make the copy of a counter a plain string.
    let form_of = |string: &[u8], form| match form {
        Form::Natural if is_small_integer(string, form) => Form::Single,
        _ => form,
    };
    let copied = if is_free {
        cx.keyspace.copy((source, Access::Read), (target_db, target), form_of)
    } else {
        cx.keyspace.outline(source, Access::Read);
        Ok(false)
    };
    cx.keyspace.db = target_db;
    if copied == Ok(true) {
        notify_replaced(cx, is_replaced, target);
        cx.keyspace.notify(Classes::GENERIC, "copy_to", target);
        cx.keyspace.notify_overwritten(before, target);
    }
    cx.keyspace.db = source_db;
    reply.int(i64::from(copied?));
    Ok(())
}

/// Returns the number of bytes that COPY copies.
pub(super) fn copy_growth(_: &Server, keyspace: &mut Keyspace<'_>, args: Args<'_>) -> usize {
    keyspace.outline(args.at(1), Access::Measure).map_or(0, |view| view.charged)
}

/// KEYS while all shards are locked. Otherwise, `listing.rs` executes it.
pub(super) fn keys(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let start: Start = |_, args| {
        let position = Position::Store(ScanCursor::default());
        Ok(Box::new(KeyScan::new(position, Collect::keys(args.at(1)))))
    };
    at_once(start, cx, args, reply)
}

pub(super) fn scan_walk(cx: &mut Context<'_, '_>, args: Args<'_>) -> Result<Box<dyn Walk>, Error> {
    let position = Position::Store(ScanCursor::of_cursor(scan_cursor(args.at(1))?));
    Ok(Box::new(KeyScan::new(position, scan_options(cx, args, 2)?)))
}

/// `LARDER SCAN cursor [option ...]`: SCAN in the order of slots, see [`SlotScan`].
pub(super) fn slot_scan_walk(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
) -> Result<Box<dyn Walk>, Error> {
    let scan = SlotScan::new(cx, scan_cursor(args.at(2))?)?;
    Ok(Box::new(KeyScan::new(Position::Slots(scan), scan_options(cx, args, 3)?)))
}

pub(super) fn slot_scan(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    at_once(slot_scan_walk, cx, args, reply)
}

/// Parses the options of SCAN, which begin at index `at`.
fn scan_options(cx: &Context<'_, '_>, args: Args<'_>, mut at: usize) -> Result<Collect, Error> {
    let (mut pattern, mut count, mut kind) = (None, 10, None);
    while at < args.len() {
        if args.is(at, "NOVALUES") {
            return Err(NOT_HASH);
        }
        let Some(value) = args.get(at + 1) else { return Err(Error::SYNTAX) };
        if args.is(at, "MATCH") {
            pattern = Some(value);
        } else if args.is(at, "COUNT") {
            count = parse_int(value).ok_or(Error::NOT_INTEGER)?;
            if count < 1 {
                return Err(Error::SYNTAX);
            }
        } else if args.is(at, "TYPE") {
            kind = Some(value);
        } else {
            return Err(Error::SYNTAX);
        }
        at += 2;
    }
    Ok(Collect::scan(cx.server, count as usize, pattern, kind))
}

pub(super) fn scan(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    at_once(scan_walk, cx, args, reply)
}

pub(super) fn randomkey_walk(
    cx: &mut Context<'_, '_>,
    _: Args<'_>,
) -> Result<Box<dyn Walk>, Error> {
    Ok(Box::new(Random::new(cx.keyspace.random_key())))
}

pub(super) fn randomkey(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    at_once(randomkey_walk, cx, args, reply)
}

/// Returns the encoding that Redis would use for a value, for OBJECT ENCODING.
pub(super) fn encoding(value: ValueRef<'_>, form: Form) -> &'static str {
    let bytes = match value {
        ValueRef::Str(bytes) => bytes,
        ValueRef::Collection(collection) => return collection.encoding(),
        ValueRef::Extension(_) => return "raw",
    };
    match form {
        Form::Raw | Form::Separate => "raw",
        Form::Single => "int",
        Form::Natural | Form::Counted if bytes.len() <= 20 && parse_int(&bytes).is_some() => "int",
        _ if bytes.len() <= Form::EMBEDDED_MAX => "embstr",
        _ => "raw",
    }
}

/// Returns whether a string of this form is an integer that Redis shares among keys.
fn is_small_integer(string: &[u8], form: Form) -> bool {
    let number = parse_int(string).filter(|_| matches!(form, Form::Natural | Form::Counted));
    number.is_some_and(|number| SHARED_INTEGERS.contains(&number))
}

pub(super) fn object_encoding(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    match cx.keyspace.view(args.at(2), Access::Inspect) {
        Some(view) => reply.bulk(encoding(view.value, view.form).as_bytes()),
        None => reply.null(),
    }
    Ok(())
}

pub(super) fn object_refcount(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let budget = cx.keyspace.store().map(|store| (store.budget.limit(), store.budget.policy()));
    // With a memory limit, Redis does not share integers under these policies: each object stores its own access data.
    let shares = budget.is_none_or(|(limit, policy)| limit == 0 || !policy.observes_keys());
    match cx.keyspace.view(args.at(2), Access::Inspect) {
        Some(view) => {
            let is_small = |bytes: Str<'_>| is_small_integer(&bytes, view.form);
            let is_shared = shares && view.value.string().is_ok_and(is_small);
            reply.int(if is_shared { SHARED_REFCOUNT } else { 1 });
        }
        None => reply.null(),
    }
    Ok(())
}

pub(super) fn object_idletime(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    match cx.keyspace.outline(args.at(2), Access::Inspect) {
        None => reply.null(),
        Some(view) if view.frequency.is_none() => reply.int(view.idle_s as i64),
        Some(_) => {
            return Err(Error::new(
                "ERR An LFU maxmemory policy is selected, idle time not tracked. Please note that when switching \
                 between policies at runtime LRU and LFU data will take some time to adjust.",
            ));
        }
    }
    Ok(())
}

pub(super) fn object_freq(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    match cx.keyspace.outline(args.at(2), Access::Inspect).map(|view| view.frequency) {
        None => reply.null(),
        Some(Some(frequency)) => reply.int(i64::from(frequency)),
        Some(None) => {
            return Err(Error::new(
                "ERR An LFU maxmemory policy is not selected, access frequency not tracked. Please note that when \
                 switching between policies at runtime LRU and LFU data will take some time to adjust.",
            ));
        }
    }
    Ok(())
}
