//! DEBUG, for tests.

use crate::collections::stream::Id as StreamId;
use crate::collections::{Collection, double};
use crate::command::keys::encoding;
use crate::command::options::float;
use crate::command::row::Context;
use crate::resp::{Args, Error, Proto, Reply};
use crate::store::{Access, ValueRef};
use sha2::{Digest, Sha256};
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// Redis's reply to `DEBUG PROTOCOL DOUBLE`.
#[allow(clippy::approx_constant, reason = "this number is Redis's, not the circle's")]
const DOUBLE: f64 = 3.141;

pub(crate) fn object(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let view = cx.keyspace.view(args.at(2), Access::Inspect).ok_or(Error::NO_SUCH_KEY)?;
    let (at, len) = match view.value {
        ValueRef::Str(bytes) => (bytes.as_ptr(), bytes.len() + 1),
        ValueRef::Collection(_) | ValueRef::Extension(_) => (std::ptr::null(), view.charged),
    };
    reply.simple(&format!(
        "Value at:{:p} refcount:1 encoding:{} serializedlength:{} lru:0 lru_seconds_idle:{}",
        at,
        encoding(view.value, view.form),
        len,
        view.idle_s,
    ));
    Ok(())
}

pub(crate) fn compress(
    cx: &mut Context<'_, '_>,
    _: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    cx.keyspace.compress_all();
    reply.ok();
    Ok(())
}

/// Accepts settings of features that do not exist here.
pub(crate) fn accept(
    _: &mut Context<'_, '_>,
    _: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    reply.ok();
    Ok(())
}

/// Blocks the whole server for up to an hour, since all shards are locked meanwhile.
pub(crate) fn sleep(
    _: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let seconds = float(args.at(2)).unwrap_or(0.0).clamp(0.0, 3600.0);
    std::thread::sleep(Duration::from_secs_f64(seconds));
    reply.ok();
    Ok(())
}

pub(crate) fn set_disable_deny_scripts(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    cx.server.scripts.allows_all.store(args.at(2) != b"0", Relaxed);
    reply.ok();
    Ok(())
}

pub(crate) fn set_active_expire(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    cx.server.active_expire.store(args.at(2) != b"0", Relaxed);
    reply.ok();
    Ok(())
}

/// Moves every connection to the next worker, as load balancing does.
pub(crate) fn move_clients(
    cx: &mut Context<'_, '_>,
    _: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    cx.server.move_clients();
    reply.ok();
    Ok(())
}

pub(crate) fn protocol(
    _: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let resp3 = reply.proto == Proto::Resp3;
    match args.at(2).to_ascii_lowercase().as_slice() {
        b"string" => reply.bulk(b"Hello World"),
        b"integer" => reply.int(12345),
        b"double" => reply.double(DOUBLE),
        b"null" => reply.null(),
        b"array" => {
            reply.array(3);
            (0..3).for_each(|value| reply.int(value));
        }
        b"set" => {
            reply.set(3);
            (0..3).for_each(|value| reply.int(value));
        }
        b"map" => {
            reply.map(3);
            for value in 0..3 {
                reply.int(value);
                reply.boolean(value == 1);
            }
        }
        b"attrib" if resp3 => {
            reply.header(b'|', 1);
            reply.bulk(b"key-popularity");
            reply.array(2);
            reply.bulk(b"key:123");
            reply.int(90);
            reply.bulk(b"Some real reply following the attribute");
        }
        b"push" if resp3 => {
            reply.header(b'>', 2);
            reply.bulk(b"server-cpu-usage");
            reply.int(42);
            reply.bulk(b"Some real reply following the push reply");
        }
        b"attrib" => reply.bulk(b"Some real reply following the attribute"),
        b"push" => return Err(Error::new("ERR RESP2 is not supported by this command")),
        b"verbatim" => reply.verbatim("This is a verbatim\nstring"),
        b"true" => reply.boolean(true),
        b"false" => reply.boolean(false),
        b"bignum" if resp3 => {
            reply.out.extend(b"(1234567999999999999999999999999999999\r\n");
        }
        b"bignum" => reply.bulk(b"1234567999999999999999999999999999999"),
        _ => {
            return Err(Error::new(
                "ERR Wrong protocol type name. Please use one of the following: \
                 string|integer|double|bignum|null|array|set|map|attrib|push|verbatim|true|false",
            ));
        }
    }
    Ok(())
}

/// Replies with a digest of each value. It does not depend on the order in which elements are stored.
pub(crate) fn digest_value(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    reply.array(args.len() - 2);
    for key in args.from(2) {
        let view = cx.keyspace.view(key, Access::Inspect);
        let digest = view.map_or([0; 20], |view| digest(view.value, 0));
        reply.bulk(data_encoding::HEXLOWER.encode(&digest).as_bytes());
    }
    Ok(())
}

/// Leaves out the fields that have expired by `now`.
pub(super) fn digest(value: ValueRef<'_>, now: u64) -> [u8; 20] {
    let mut total = [0; 20];
    let mut add = |parts: &[&[u8]]| {
        let mut hash = Sha256::new();
        for part in parts {
            hash.update((part.len() as u64).to_le_bytes());
            hash.update(part);
        }
        total.iter_mut().zip(hash.finalize()).for_each(|(total, byte)| *total ^= byte);
    };
    match value {
        ValueRef::Str(string) => add(&[&string]),
        ValueRef::Extension(_) => {
            let mut encoded = Vec::new();
            crate::dump::append_part(&mut encoded, value);
            add(&[&encoded]);
        }
        ValueRef::Collection(Collection::List(list)) => {
            let elements: Vec<&[u8]> = list.iter(0..list.len()).collect();
            add(&elements);
        }
        ValueRef::Collection(Collection::Set(set)) => set.iter().for_each(|member| add(&[member])),
        ValueRef::Collection(Collection::Hash(hash)) => hash.iter(now).for_each(|entry| {
            add(&[entry.field, entry.value, &entry.expires_at.unwrap_or(0).to_le_bytes()]);
        }),
        ValueRef::Collection(Collection::Zset(zset)) => {
            zset.iter(0..zset.len())
                .for_each(|(member, score)| add(&[member, &double::print(score)]));
        }
        ValueRef::Collection(Collection::Stream(stream)) => {
            for entry in stream.log.range(StreamId::ZERO, StreamId::MAX) {
                let id = entry.id.to_string();
                entry.fields().for_each(|(name, value)| add(&[id.as_bytes(), name, &value]));
            }
        }
    }
    total
}
