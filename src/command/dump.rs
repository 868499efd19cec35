//! DUMP and RESTORE: values in the format of Redis's RDB files.

use super::admin::larder::number;
use super::export::stream_format;
use super::keys::{is_replaced, notify_replaced};
use super::options::{imported_form, int, key};
use super::row::Context;
use super::types::hashes::listpack_max;
use super::types::sets::intset_max;
use super::types::zsets;
use crate::dump::with_shifted_fields;
use crate::dump::{
    Limits, OwnedValue, Refusal, StreamFormat, Unreadable, decode_or_explain, encode_as,
};
use crate::resp::{Args, Error, Reply};
use crate::stats::clock::{from_unix, stepped_ms};
use crate::store::ValueRef;
use crate::store::{Access, Classes, Expiry, Leaves};
use bytes::Bytes;

const EXISTS: Error = Error::new("BUSYKEY Target key name already exists.");
/// Maximum size of a restored value, in bytes, if memory is not limited.
const UNLIMITED_MAX: usize = 4 << 30;
const TOO_LARGE: Error = Error::new("TOOLARGE the value takes more memory than that");
pub(crate) const NO_STREAM_FORMAT: Error = Error::new(
    "ERR the stream has a field of a length that no format suits all servers for: CONFIG SET export-stream-format new \
     for Redis 8.8 and Valkey 9.1, or old for earlier ones. Larder reads both",
);

/// Encodes a value, with the deadlines of its fields in Unix time.
fn payload(value: ValueRef<'_>, format: StreamFormat) -> Result<Bytes, Error> {
    let shifted = with_shifted_fields(value, stepped_ms());
    match encode_as(shifted.as_ref().map_or(value, OwnedValue::value), format) {
        (_, true) if format == StreamFormat::Refuse => Err(NO_STREAM_FORMAT),
        (payload, _) => Ok(payload.into()),
    }
}

pub(super) fn dump(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let format = stream_format(cx.server);
    match cx.keyspace.view(key(args), Access::Read) {
        Some(view) => reply.bulk_shared(&payload(view.value, format)?),
        None => reply.null(),
    }
    Ok(())
}

/// `LARDER DUMP key bytes`: like DUMP, but refuses a value that takes more memory, without encoding it. Only Larder
/// reads its payloads, so it refuses no stream.
pub(super) fn dump_limited(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let bytes_max = number(args.at(3))?;
    match cx.keyspace.view(args.at(2), Access::Read) {
        Some(view) if view.charged as u64 > bytes_max => return Err(TOO_LARGE),
        Some(view) => reply.bulk_shared(&payload(view.value, StreamFormat::Old)?),
        None => reply.null(),
    }
    Ok(())
}

/// The options of RESTORE.
#[derive(Default)]
struct Options {
    replace: bool,
    /// Whether the TTL is a Unix time.
    absolute: bool,
    idle_s: Option<u64>,
    frequency: Option<u8>,
}

impl Options {
    fn parse(args: Args<'_>) -> Result<Self, Error> {
        let (mut options, mut at) = (Options::default(), 4);
        while at < args.len() {
            let value = args.get(at + 1);
            match value {
                _ if args.is(at, "REPLACE") => options.replace = true,
                _ if args.is(at, "ABSTTL") => options.absolute = true,
                Some(value) if args.is(at, "IDLETIME") && options.frequency.is_none() => {
                    let idle_s = u64::try_from(int(value)?);
                    let invalid = Error::new("ERR Invalid IDLETIME value, must be >= 0");
                    options.idle_s = Some(idle_s.map_err(|_| invalid)?);
                    at += 1;
                }
                Some(value) if args.is(at, "FREQ") && options.idle_s.is_none() => {
                    let frequency = u8::try_from(int(value)?);
                    let invalid = Error::new("ERR Invalid FREQ value, must be >= 0 and <= 255");
                    options.frequency = Some(frequency.map_err(|_| invalid)?);
                    at += 1;
                }
                _ => return Err(Error::SYNTAX),
            }
            at += 1;
        }
        Ok(options)
    }
}

/// Parses a TTL. Returns the expiry time; 0 means never.
fn expiry(arg: &[u8], absolute: bool, now: u64) -> Result<u64, Error> {
    let ttl = u64::try_from(int(arg)?);
    let ttl = ttl.map_err(|_| Error::new("ERR Invalid TTL value, must be >= 0"))?;
    // No integer in a request can express a later time, so the key could not be copied to another node.
    let latest = i64::MAX as u64;
    Ok(if ttl == 0 || absolute { from_unix(ttl) } else { now.saturating_add(ttl).min(latest) })
}

pub(super) fn restore(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let (key, options) = (key(args), Options::parse(args)?);
    if !options.replace && cx.keyspace.contains(key) {
        return Err(EXISTS);
    }
    let expires_at = expiry(args.at(2), options.absolute, cx.now())?;
    let most = cx.keyspace.store().map_or(0, |store| store.budget.limit());
    let limits = Limits {
        bytes: if most == 0 { UNLIMITED_MAX } else { most as usize },
        intset: intset_max(cx),
        hash: listpack_max(cx),
        zset: zsets::limits(cx),
    };
    let value = decode_or_explain(args.at(3), limits).map_err(|error| match error {
        Refusal::Unreadable(Unreadable::Footer) => {
            Error::new("ERR DUMP payload version or checksum are wrong")
        }
        Refusal::Unreadable(Unreadable::Content) => Error::new("ERR Bad data format"),
        Refusal::Unreadable(Unreadable::TooLarge) => Error::OOM,
        Refusal::Unsupported(what) => {
            Error::from(format!("ERR the payload has what Larder does not support: {what}"))
        }
    })?;
    let value = with_shifted_fields(value.value(), -stepped_ms()).unwrap_or(value);
    if expires_at > 0 && expires_at <= cx.now() {
        if cx.keyspace.remove(key) {
            cx.keyspace.notify(Classes::GENERIC, "del", key);
        }
        reply.ok();
        return Ok(());
    }
    // The value may be much larger than the payload.
    let form = value.value().string().ok().map(|string| imported_form(&string));
    cx.keyspace.make_room_for(key, Leaves::of(form, expires_at != 0), key.len() + value.bytes())?;
    let (is_replaced, before) = (is_replaced(cx, key), cx.keyspace.overwritten(key));
    match value {
        OwnedValue::Str(string) => {
            let expiry = if expires_at == 0 { Expiry::Never } else { Expiry::At(expires_at) };
            cx.keyspace.put_as(key, (&string).into(), expiry, imported_form(&string))?;
        }
        OwnedValue::Object(object) => cx.keyspace.put_any(key, object, expires_at)?,
    }
    cx.keyspace.note_uses(key, options.idle_s, options.frequency);
    notify_replaced(cx, is_replaced, key);
    cx.keyspace.notify(Classes::GENERIC, "restore", key);
    cx.keyspace.notify_overwritten(before, key);
    reply.ok();
    Ok(())
}
