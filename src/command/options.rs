//! Helpers for several command families: they parse arguments and look up strings.

use super::row::Context;
use crate::collections::Object;
use crate::collections::hyperloglog::SketchRef;
use crate::config::Setting;
use crate::resp::{Args, Error, Reply, parse_int};
use crate::state::Server;
use crate::store::{Access, Form, Keyspace, Leaves, Str};
use bytes::Bytes;
use std::ops::RangeInclusive;

/// Returns an argument in upper case, to be matched against the names of options. Allocates nothing for those.
pub(super) fn upper(option: &[u8]) -> smallvec::SmallVec<u8, 16> {
    let mut word = smallvec::SmallVec::from(option);
    word.make_ascii_uppercase();
    word
}

/// Parses an integer.
pub(super) fn int(arg: &[u8]) -> Result<i64, Error> {
    parse_int(arg).ok_or(Error::NOT_INTEGER)
}

/// Parses a timeout in milliseconds that begins at `now`, in milliseconds since 1970.
pub(super) fn timeout_ms(arg: &[u8], now: u64) -> Result<u64, Error> {
    let not_integer = Error::new("ERR timeout is not an integer or out of range");
    match int(arg).map_err(|_| not_integer)? {
        ..0 => Err(Error::new("ERR timeout is negative")),
        timeout if timeout.checked_add_unsigned(now).is_none() => {
            Err(Error::new("ERR timeout is out of range"))
        }
        timeout => Ok(timeout as u64),
    }
}

/// Parses a count, which must not be negative.
pub(super) fn positive(arg: &[u8]) -> Result<usize, Error> {
    let count = parse_int(arg).and_then(|count| usize::try_from(count).ok());
    count.ok_or(Error::new("ERR value is out of range, must be positive"))
}

/// Parses the number of keys at `at`, which the keys follow. Must agree with [`crate::spec::KeyRange::Counted`], which
/// determines the keys that are locked.
pub(super) fn key_count(args: Args<'_>, at: usize) -> Result<usize, Error> {
    const NONE: Error = Error::new("ERR numkeys should be greater than 0");
    let count = parse_int(args.at(at)).and_then(|count| usize::try_from(count).ok());
    let count = count.filter(|&count| count > 0).ok_or(NONE)?;
    if count > args.len() - at - 1 { Err(Error::SYNTAX) } else { Ok(count) }
}

/// Parses the option `COUNT count` of LMPOP and ZMPOP, which may end a request at `at`. Returns 1 if it is missing.
pub(super) fn pop_count(args: Args<'_>, at: usize) -> Result<usize, Error> {
    if args.len() == at {
        return Ok(1);
    }
    if args.len() < at + 2 || !args.is(at, "COUNT") {
        return Err(Error::SYNTAX);
    }
    let count = parse_int(args.at(at + 1)).and_then(|count| usize::try_from(count).ok());
    let count = count.filter(|&count| count > 0);
    let count = count.ok_or(Error::new("ERR count should be greater than 0"))?;
    if args.len() == at + 2 { Ok(count) } else { Err(Error::SYNTAX) }
}

/// Parses the option `LIMIT limit` of SINTERCARD and ZINTERCARD, from `at` on. It may be repeated; the last one counts.
/// 0 means no limit, as if it were missing.
pub(super) fn limit(args: Args<'_>, at: usize) -> Result<usize, Error> {
    let mut limit = 0;
    for at in (at..args.len()).step_by(2) {
        let Some(number) = args.get(at + 1).filter(|_| args.is(at, "LIMIT")) else {
            return Err(Error::SYNTAX);
        };
        let number = parse_int(number).and_then(|number| usize::try_from(number).ok());
        limit = number.ok_or(Error::new("ERR LIMIT can't be negative"))?;
    }
    Ok(if limit == 0 { usize::MAX } else { limit })
}

/// Parses the number of a database that clients can use.
pub(super) fn selectable(server: &crate::state::Server, arg: &[u8]) -> Result<u8, Error> {
    db_below(server.config.number_of(crate::config::Setting::Databases), arg)
}

pub(super) fn db_below(count: u64, arg: &[u8]) -> Result<u8, Error> {
    Some(db(arg)?).filter(|&db| u64::from(db) < count).ok_or(Error::DB_INDEX)
}

/// Parses that of any database of a store.
pub(super) fn db(arg: &[u8]) -> Result<u8, Error> {
    const FAR: Error =
        Error::new("ERR value is out of range, value must between -2147483648 and 2147483647");
    let index = i32::try_from(int(arg)?).map_err(|_| FAR)?;
    u8::try_from(index)
        .ok()
        .filter(|&index| usize::from(index) < crate::store::DATABASES_MAX)
        .ok_or(Error::DB_INDEX)
}

/// Returns whether the client may use only the first database, as in Redis Cluster.
pub(super) fn has_one_db(cx: &Context<'_, '_>) -> bool {
    cx.server.member().is_some() && !cx.session.is_routed()
}

/// Parses a floating-point number like Redis, which uses `strtold` with some checks.
pub(super) fn float(arg: &[u8]) -> Option<f64> {
    let text = std::str::from_utf8(arg).ok()?;
    if text.is_empty() || text.len() > 256 || text.starts_with(char::is_whitespace) {
        return None;
    }
    text.parse::<f64>().ok().filter(|value| !value.is_nan())
}

/// Replies with a string, by reference if it is large.
pub(super) fn bulk(reply: &mut Reply<'_>, string: Str<'_>) {
    match string {
        Str::Slice(bytes) => reply.bulk(bytes),
        Str::Shared(bytes) => reply.bulk_shared(bytes),
    }
}

/// Maximum size of a reply that may contain the same values again and again, in bytes: it is built in memory.
pub(crate) const REPEATED_BYTES_MAX: usize = 1 << 30;
/// The error for a request whose reply would be larger.
pub(super) const REPLY_TOO_LARGE: Error = Error::new("ERR the reply would be too large");

/// Checks the size of a reply that began at `start` and is not complete. Removes it if it is too large.
pub(super) fn check_reply(reply: &mut Reply<'_>, start: usize) -> Result<(), Error> {
    if reply.out.len() - start <= REPEATED_BYTES_MAX {
        return Ok(());
    }
    reply.out.truncate(start);
    Err(REPLY_TOO_LARGE)
}

/// Returns the form of a string from a dump, which does not say how its strings were written. Integers and HyperLogLogs are
/// taken for counters, since evicting an id or a count would give wrong results.
pub(super) fn imported_form(string: &[u8]) -> Form {
    Form::of_copy(parse_int(string).is_some() || SketchRef::of(string).is_some())
}

/// Stores the collection that a command has computed, replacing any value.
///
/// # Errors
///
/// There is no memory for it. Then nothing is changed.
pub(super) fn put_result(
    cx: &mut Context<'_, '_>,
    key: &[u8],
    object: Object,
) -> Result<(), Error> {
    cx.keyspace.make_room_for(key, Leaves::Lasting, key.len() + object.heap_bytes())?;
    let before = cx.keyspace.overwritten(key);
    cx.keyspace.put_object(key, object, 0)?;
    cx.keyspace.notify_overwritten(before, key);
    Ok(())
}

/// Reads a string into a value that outlives the lock. Large strings are not copied.
pub(super) fn string(cx: &mut Context<'_, '_>, key: &[u8]) -> Result<Option<Bytes>, Error> {
    Ok(cx.keyspace.get(key)?.map(|string| string.to_bytes()))
}

/// Returns the length of a string; 0 if there is none. Does not count as an access.
pub(super) fn len(keyspace: &mut Keyspace<'_>, key: &[u8]) -> usize {
    keyspace.outline(key, Access::Measure).and_then(|it| it.value.string_len().ok()).unwrap_or(0)
}

/// Returns whether a string of `len` bytes fits into the memory limit, without any other key.
fn could_hold(keyspace: &Keyspace<'_>, key: &[u8], len: usize) -> bool {
    keyspace.store().is_none_or(|store| store.budget.could_hold(key.len().saturating_add(len)))
}

/// Returns by how many bytes a string must be padded before `len` bytes can be written at `offset`. Returns 0 if it
/// would be too long, because the command fails then, and its whole length if it can never fit into memory.
pub(super) fn padding(
    server: &Server,
    keyspace: &mut Keyspace<'_>,
    key: &[u8],
    (offset, len): (usize, usize),
) -> usize {
    let end = offset.saturating_add(len);
    if end as u64 > server.config.number_of(Setting::ProtoMaxBulkLen) {
        return 0;
    }
    if !could_hold(keyspace, key, end) {
        return end;
    }
    offset.saturating_sub(self::len(keyspace, key))
}

/// Returns the length of a string that is about to be written; 0 if there is none.
fn len_for_write(cx: &mut Context<'_, '_>, key: &[u8]) -> Result<usize, Error> {
    match cx.keyspace.outline(key, Access::Write) {
        Some(outline) => Ok(outline.value.string_len()?),
        None => Ok(0),
    }
}

/// Makes room for a string to grow. Returns its new length, which `grown` computes from the old one. Requests with an
/// offset need this, since their own size does not limit the growth.
pub(super) fn room_to_grow(
    cx: &mut Context<'_, '_>,
    key: &[u8],
    grown: impl Fn(usize) -> usize,
) -> Result<usize, Error> {
    loop {
        let before = len_for_write(cx, key)?;
        let after = grown(before);
        check_len(cx, after)?;
        // Otherwise, all keys would be evicted in vain, this one among them.
        let fits = after <= before || could_hold(cx.keyspace, key, after);
        if !fits && !cx.keyspace.admits_all {
            return Err(Error::OOM);
        }
        cx.keyspace.make_room_for(key, Leaves::Changed, after.saturating_sub(before))?;
        // The string itself may have been evicted to make room.
        if len_for_write(cx, key)? == before {
            return Ok(after);
        }
    }
}

/// Returns the maximum length of a string. The sender of a journal has applied its own limit.
pub(super) fn len_max(cx: &Context<'_, '_>) -> u64 {
    if cx.session.is_import() {
        crate::config::BULK_BYTES_MAX
    } else {
        cx.server.config.number_of(Setting::ProtoMaxBulkLen)
    }
}

/// Checks that a string may have this length.
pub(super) fn check_len(cx: &Context<'_, '_>, len: usize) -> Result<(), Error> {
    if len as u64 > len_max(cx) {
        return Err(Error::TOO_LONG);
    }
    Ok(())
}

/// Returns the range from `start` to `end` (inclusive) in a string of `len` bytes; `None` if it is empty. Negative
/// offsets count from the end.
pub(super) fn range(start: i64, end: i64, len: usize) -> Option<RangeInclusive<usize>> {
    if start < 0 && end < 0 && start > end { None } else { clamped(start, end, len) }
}

/// Like [`range`], but two negative offsets may be in reverse order: before the string, both mean its first byte.
pub(super) fn clamped(start: i64, end: i64, len: usize) -> Option<RangeInclusive<usize>> {
    let len = len as i64;
    let absolute = |at: i64| if at < 0 { (len + at).max(0) } else { at };
    let (start, end) = (absolute(start), absolute(end).min(len - 1));
    (start <= end && len > 0).then_some(start as usize..=end as usize)
}

/// Returns the elements from `start` to `end` (inclusive) in a list of `len`. Negative indexes count from the end.
/// Unlike in a string, a range that ends before the first element is empty.
pub(super) fn elements(start: i64, end: i64, len: usize) -> std::ops::Range<usize> {
    let len = len as i64;
    let absolute = |at: i64| if at < 0 { len.saturating_add(at) } else { at };
    let (start, end) = (absolute(start).max(0), absolute(end).min(len - 1));
    if start <= end { start as usize..end as usize + 1 } else { 0..0 }
}

/// Returns the first argument, which is the key of most commands.
pub(super) fn key<'a>(args: Args<'a>) -> &'a [u8] {
    args.at(1)
}
