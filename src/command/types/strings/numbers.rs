//! Strings as numbers.

use crate::command::options::{int, key};
use crate::command::row::Context;
use crate::command::types::extended::Extended;
use crate::resp::{Args, Error, Reply, parse_int};
use crate::store::{Classes, Expiry, Form};

fn add(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
    by: i64,
) -> Result<(), Error> {
    let old = match cx.keyspace.get_to_change(key(args))? {
        Some(old) => parse_int(&old).ok_or(Error::NOT_INTEGER)?,
        None => 0,
    };
    let new = old.checked_add(by).ok_or(Error::new("ERR increment or decrement would overflow"))?;
    put_integer(cx, key(args), new)?;
    reply.int(new);
    Ok(())
}

/// Stores the result of an increment, and publishes its event.
#[inline]
pub(super) fn put_integer(cx: &mut Context<'_, '_>, key: &[u8], new: i64) -> Result<(), Error> {
    let mut text = itoa::Buffer::new();
    cx.keyspace.put_as(key, text.format(new).as_bytes().into(), Expiry::Keep, Form::Counted)?;
    cx.keyspace.notify(Classes::STRING, "incrby", key);
    Ok(())
}

/// Does the same for an increment by a floating-point number.
pub(super) fn put_float(cx: &mut Context<'_, '_>, key: &[u8], text: &str) -> Result<(), Error> {
    // Redis does not store the result as an integer even if it is one.
    let form = if parse_int(text.as_bytes()).is_some() { Form::Embedded } else { Form::Counted };
    cx.keyspace.put_as(key, text.as_bytes().into(), Expiry::Keep, form)?;
    cx.keyspace.notify(Classes::STRING, "incrbyfloat", key);
    Ok(())
}

pub(crate) fn incr(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    add(cx, args, reply, 1)
}

pub(crate) fn decr(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    add(cx, args, reply, -1)
}

pub(crate) fn incrby(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let by = int(args.at(2))?;
    add(cx, args, reply, by)
}

pub(crate) fn decrby(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let by = int(args.at(2))?;
    let by = by.checked_neg().ok_or(Error::new("ERR decrement would overflow"))?;
    add(cx, args, reply, by)
}

pub(crate) fn incrbyfloat(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let old = match cx.keyspace.get_to_change(key(args))? {
        Some(old) => Extended::parse(&old),
        None => Extended::parse(b"0"),
    };
    let (old, by) = old.zip(Extended::parse(args.at(2))).ok_or(Error::NOT_FLOAT)?;
    let text = old.add(by).print();
    let text = text.ok_or(Error::new("ERR increment would produce NaN or Infinity"))?;
    put_float(cx, key(args), &text)?;
    reply.bulk(text.as_bytes());
    Ok(())
}
