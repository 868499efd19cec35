//! Commands that block until there is something to pop. The handlers themselves do not block: they reply with nothing,
//! as a transaction requires. Outside of a transaction, the node then blocks the client (`node/blocking.rs`).

use super::lists;
use super::zsets;
use crate::collections::{End, double};
use crate::command::options::{key_count, pop_count};
use crate::command::row::{Context, Waits};
use crate::resp::{Args, Error, Reply};
use crate::state::{BlockingRequest, Layout};
use crate::stats::now_us;
use std::time::Duration;

/// Parses the timeout of a request in seconds; 0 means none.
fn timeout(arg: &[u8]) -> Result<Option<Duration>, Error> {
    let seconds =
        double::parse(arg).ok_or(Error::new("ERR timeout is not a float or out of range"))?;
    if seconds < 0.0 {
        return Err(Error::new("ERR timeout is negative"));
    }
    let timeout = Duration::try_from_secs_f64(seconds)
        .ok()
        .filter(|time| time.as_millis() + u128::from(now_us() / 1000) <= i64::MAX as u128);
    let timeout = timeout.ok_or(Error::new("ERR timeout is out of range"))?;
    Ok((seconds > 0.0).then_some(timeout))
}

fn last(args: Args<'_>) -> &[u8] {
    args.at(args.len() - 1)
}

/// BLPOP and similar commands: keys, then the timeout.
pub(crate) fn wait_for_any(args: Args<'_>) -> Result<Option<Waits>, Error> {
    let timeout = timeout(last(args))?;
    let request = BlockingRequest::new(args.to_owned(), 1..args.len() - 1, Layout::Plain);
    Ok(Some(Waits { timeout, request }))
}

/// BLMOVE and BRPOPLPUSH: they wait for the first key only. A coordinator must not forward an invalid request: a node of
/// another release may accept it, and would block the link that all clients share.
pub(crate) fn wait_for_source(args: Args<'_>) -> Result<Option<Waits>, Error> {
    if args.len() > 4 {
        lists::check_ends(args)?;
    }
    let timeout = timeout(last(args))?;
    let request = BlockingRequest::new(args.to_owned(), 1..2, Layout::Plain);
    Ok(Some(Waits { timeout, request }))
}

/// BLMPOP.
pub(crate) fn wait_for_lists(args: Args<'_>) -> Result<Option<Waits>, Error> {
    wait_for_counted(args, ["LEFT", "RIGHT"])
}

/// BZMPOP.
pub(crate) fn wait_for_zsets(args: Args<'_>) -> Result<Option<Waits>, Error> {
    wait_for_counted(args, ["MIN", "MAX"])
}

/// The timeout, then the number of keys, the keys, one of the `ends`, and perhaps a count.
fn wait_for_counted(args: Args<'_>, ends: [&str; 2]) -> Result<Option<Waits>, Error> {
    let timeout = timeout(args.at(1))?;
    let keys = 3..3 + key_count(args, 2)?;
    if !ends.iter().any(|end| args.is(keys.end, end)) {
        return Err(Error::SYNTAX);
    }
    pop_count(args, keys.end + 1)?;
    let request = BlockingRequest::new(args.to_owned(), keys, Layout::Counted);
    Ok(Some(Waits { timeout, request }))
}

pub(crate) fn blpop(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    timeout(last(args))?;
    lists::pop_first(cx, args, reply, End::Left)
}

pub(crate) fn brpop(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    timeout(last(args))?;
    lists::pop_first(cx, args, reply, End::Right)
}

pub(crate) fn blmove(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    lists::check_ends(args)?;
    timeout(last(args))?;
    lists::lmove(cx, args, reply)
}

pub(crate) fn brpoplpush(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    timeout(last(args))?;
    lists::rpoplpush(cx, args, reply)
}

pub(crate) fn blmpop(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    timeout(args.at(1))?;
    lists::lmpop(cx, args.inner(1), reply)
}

pub(crate) fn bzpopmin(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    timeout(last(args))?;
    zsets::pop_first(cx, args, reply, false)
}

pub(crate) fn bzpopmax(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    timeout(last(args))?;
    zsets::pop_first(cx, args, reply, true)
}

pub(crate) fn bzmpop(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    timeout(args.at(1))?;
    zsets::zmpop(cx, args.inner(1), reply)
}
