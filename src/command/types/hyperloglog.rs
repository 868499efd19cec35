//! HyperLogLogs: strings that estimate the number of distinct elements.

use super::combine::{distinct_values, here};
use crate::collections::hyperloglog::{Damaged, Mark, Registers, Sketch, SketchRef, keep_estimate};
use crate::command::options::key;
use crate::command::row::Context;
use crate::command::types::together::read_together;
use crate::config::Setting;
use crate::resp::{Args, Error, Reply};
use crate::spec::Keys;
use crate::store::{Access, Classes, Expiry, Form, Leaves, ValueRef};
use bytes::Bytes;

impl From<Damaged> for Error {
    fn from(_: Damaged) -> Self {
        Error::new("INVALIDOBJ Corrupted HLL object detected")
    }
}

/// Returns the maximum size of a sparse HyperLogLog, in bytes.
fn sparse_max(cx: &Context<'_, '_>) -> usize {
    cx.server.config.number_of(Setting::HllSparseMaxBytes) as usize
}

fn sketch(string: &[u8]) -> Result<SketchRef<'_>, Error> {
    const NONE: Error = Error::new("WRONGTYPE Key is not a valid HyperLogLog string value.");
    SketchRef::of(string).ok_or(NONE)
}

/// Copies the HyperLogLog of a key for a change.
fn copy(cx: &mut Context<'_, '_>, key: &[u8]) -> Result<Option<Sketch>, Error> {
    let Some(view) = cx.keyspace.view(key, Access::Write) else { return Ok(None) };
    Ok(Some(Sketch::copy_of(sketch(&view.value.string()?)?)))
}

/// Stores a HyperLogLog. The key keeps its expiry time.
fn put(cx: &mut Context<'_, '_>, key: &[u8], sketch: Sketch) -> Result<(), Error> {
    let old = cx.keyspace.outline(key, Access::Write);
    let old = old.map(|view| (view.charged, view.expires_at));
    let (charged, expires_at) = old.unwrap_or_default();
    let bytes = Bytes::from(sketch.into_bytes());
    // The key may itself be evicted to make room.
    cx.keyspace.make_room_for(key, Leaves::Changed, bytes.len().saturating_sub(charged))?;
    let expiry = expires_at.map_or(Expiry::Never, Expiry::At);
    Ok(cx.keyspace.put_as(key, (&bytes).into(), expiry, Form::Raw)?)
}

pub(crate) fn pfadd(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let (marks, max) = (args.from(2).map(Mark::of), sparse_max(cx));
    let mut new = match cx.keyspace.view(key(args), Access::Write) {
        None => Sketch::new(),
        Some(view) => {
            let string = view.value.string()?;
            let (old, mut grows) = (sketch(&string)?, false);
            for mark in marks.clone() {
                // A sparse one is searched for each element, but it turns dense once some have been added.
                grows = grows || old.grows_by(mark)?;
            }
            if !grows {
                reply.int(0);
                return Ok(());
            }
            Sketch::copy_of(old)
        }
    };
    for mark in marks {
        new.add(mark, max)?;
    }
    put(cx, key(args), new)?;
    cx.keyspace.notify(Classes::STRING, "pfadd", key(args));
    reply.int(1);
    Ok(())
}

pub(crate) fn pfcount(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    if args.len() > 2 {
        return here(cx, args, reply, (Keys::ALL, count));
    }
    let Some(string) = cx.keyspace.get(key(args))? else {
        reply.int(0);
        return Ok(());
    };
    let (sketch, len) = (sketch(&string)?, string.len());
    let estimate = match sketch.last_estimate() {
        Some(estimate) => estimate,
        None => {
            let estimate = sketch.estimate()?;
            cx.keyspace.modify(key(args), len, |bytes| keep_estimate(bytes, estimate))?;
            estimate
        }
    };
    reply.int(estimate as i64);
    Ok(())
}

/// Replies with the estimate for the union.
pub(crate) fn count(
    values: &[Option<ValueRef<'_>>],
    _: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    reply.int(merged(values)?.0.estimate() as i64);
    Ok(())
}

/// Returns the registers of the union, and whether any HyperLogLog is dense.
fn merged(values: &[Option<ValueRef<'_>>]) -> Result<(Registers, bool), Error> {
    let (mut registers, mut any_dense) = (Registers::new(), false);
    for value in distinct_values(values).iter().flatten() {
        let string = value.string()?;
        let sketch = sketch(&string)?;
        registers.merge(sketch)?;
        any_dense |= sketch.is_dense();
    }
    Ok((registers, any_dense))
}

pub(crate) fn pfmerge(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let (registers, any_dense) = merged(&read_together(cx.keyspace, args.from(1))?)?;
    let mut new = copy(cx, key(args))?.unwrap_or_default();
    new.replace(&registers, (!any_dense).then(|| sparse_max(cx)));
    put(cx, key(args), new)?;
    cx.keyspace.notify(Classes::STRING, "pfadd", key(args));
    reply.ok();
    Ok(())
}

pub(crate) fn pfdebug(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let key = args.at(2);
    let found = copy(cx, key)?;
    let mut sketch = found.ok_or(Error::new("ERR The specified key does not exist"))?;
    let was_dense = sketch.as_ref().is_dense();
    if args.is(1, "ENCODING") {
        reply.simple(if was_dense { "dense" } else { "sparse" });
    } else if args.is(1, "DECODE") {
        let runs = sketch.as_ref().runs();
        reply.bulk(runs.ok_or(Error::new("ERR HLL encoding is not sparse"))?.as_bytes());
    } else if args.is(1, "GETREG") || args.is(1, "TODENSE") {
        let mut registers = Registers::new();
        registers.merge(sketch.as_ref())?;
        if !was_dense {
            sketch.make_dense()?;
            put(cx, key, sketch)?;
        }
        if args.is(1, "TODENSE") {
            reply.int((!was_dense).into());
        } else {
            reply.array(registers.ranks().len());
            registers.ranks().iter().for_each(|&rank| reply.int(rank.into()));
        }
    } else {
        return Err(Error::quoting(&[b"ERR Unknown PFDEBUG subcommand '", args.at(1), b"'"]));
    }
    Ok(())
}

/// Counts elements with sparse and dense registers. Both estimates must be equal and close to the true count.
pub(crate) fn pfselftest(
    cx: &mut Context<'_, '_>,
    _: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    /// Slightly more than five standard errors.
    const ERROR_MAX: f64 = 0.05;
    let (mut sparse, mut dense, max) = (Sketch::new(), Sketch::new(), sparse_max(cx));
    dense.make_dense()?;
    for element in 1..=10_000u64 {
        let mark = Mark::of(&element.to_le_bytes());
        sparse.add(mark, max)?;
        dense.add(mark, max)?;
        if matches!(element, 1 | 10 | 100 | 1000 | 10_000) {
            let estimate = dense.as_ref().estimate()?;
            if sparse.as_ref().estimate()? != estimate {
                return Err(Error::new("ERR TESTFAILED dense/sparse disagree"));
            }
            if estimate.abs_diff(element) as f64 > ERROR_MAX * element as f64 {
                let text = format!("ERR TESTFAILED Too big error. card:{element} is {estimate}");
                return Err(Error::from(text));
            }
        }
    }
    reply.ok();
    Ok(())
}
