//! Sorted sets. Ranges are in `zset_ranges.rs`; unions, intersections and differences in `zset_algebra.rs`.

use super::elements::{Scan, check_pairs, check_repeated, distinct, random_count};
use crate::collections::zset::Limits;
use crate::collections::{Zset, ZsetRef, double};
use crate::command::options::{key, key_count, pop_count, positive};
use crate::command::row::Context;
use crate::config::Setting;
use crate::resp::{Args, Error, Reply};
use crate::store::{Classes, Effect};
use std::ops::Range;

const NOT_A_NUMBER: Error = Error::new("ERR resulting score is not a number (NaN)");

/// Returns the maximum size of a sorted set that is stored as a listpack.
pub(crate) fn limits(cx: &Context<'_, '_>) -> Limits {
    let number = |id| cx.server.config.number_of(id) as usize;
    Limits {
        entries: number(Setting::ZsetMaxListpackEntries),
        value: number(Setting::ZsetMaxListpackValue),
    }
}

/// Replies with members, optionally with their scores.
pub(crate) fn members<'a>(
    reply: &mut Reply<'_>,
    members: impl Iterator<Item = (&'a [u8], f64)>,
    count: usize,
    with_scores: bool,
) {
    if with_scores {
        reply.pairs(count);
    } else {
        reply.array(count);
    }
    // Not a `for` loop: that would ask each part of a chained iterator for every member.
    members.for_each(|(member, score)| {
        if with_scores {
            reply.pair();
        }
        reply.bulk(member);
        if with_scores {
            reply.double(score);
        }
    });
}

/// The options of ZADD and GEOADD.
#[derive(Default)]
pub(crate) struct Add {
    pub(crate) if_absent: bool,
    pub(crate) if_present: bool,
    if_greater: bool,
    if_less: bool,
    pub(crate) changed: bool,
    increment: bool,
}

impl Add {
    /// Parses the options. Also returns the index of the first score.
    fn parse(args: Args<'_>) -> Result<(Self, usize), Error> {
        let (mut add, mut at) = (Add::default(), 2);
        while args.get(at).is_some_and(|option| add.read(option)) {
            at += 1;
        }
        let pairs = args.len() - at;
        if pairs == 0 || !pairs.is_multiple_of(2) {
            return Err(Error::SYNTAX);
        }
        if add.if_absent && add.if_present {
            return Err(Error::new("ERR XX and NX options at the same time are not compatible"));
        }
        if (add.if_absent && (add.if_greater || add.if_less)) || (add.if_greater && add.if_less) {
            return Err(Error::new(
                "ERR GT, LT, and/or NX options at the same time are not compatible",
            ));
        }
        if add.increment && pairs > 2 {
            return Err(Error::new("ERR INCR option supports a single increment-element pair"));
        }
        Ok((add, at))
    }

    /// Applies an option. Returns false if there is no such option.
    fn read(&mut self, option: &[u8]) -> bool {
        let options = [
            (&b"NX"[..], &mut self.if_absent),
            (b"XX", &mut self.if_present),
            (b"GT", &mut self.if_greater),
            (b"LT", &mut self.if_less),
            (b"CH", &mut self.changed),
            (b"INCR", &mut self.increment),
        ];
        let found = options.into_iter().find(|(name, _)| option.eq_ignore_ascii_case(name));
        found.map(|(_, is_set)| *is_set = true).is_some()
    }

    /// Returns the new score of a member, if it is to change.
    fn score(&self, old: Option<f64>, given: f64) -> Option<f64> {
        let Some(old) = old else { return (!self.if_present).then_some(given) };
        let new = if self.increment { old + given } else { given };
        let is_refused =
            self.if_absent || (self.if_greater && new <= old) || (self.if_less && new >= old);
        (!is_refused).then_some(new)
    }

    /// Adds members with their scores to the sorted set of a key, and replies.
    pub(crate) fn run<'a>(
        &self,
        cx: &mut Context<'_, '_>,
        key: &[u8],
        members: impl Iterator<Item = (&'a [u8], f64)>,
        reply: &mut Reply<'_>,
    ) -> Result<(), Error> {
        let (limits, mut added, mut changed, mut last) = (limits(cx), 0, 0, None);
        cx.keyspace.try_update(key, |zset: &mut Zset| {
            for (member, given) in members {
                zset.update(member, limits, |old| {
                    last = self.score(old, given);
                    let new = last.filter(|new| !new.is_nan());
                    match old {
                        None => added += i64::from(new.is_some()),
                        Some(old) => changed += i64::from(new.is_some_and(|new| new != old)),
                    }
                    last
                });
            }
            ((), Effect::of(added + changed > 0))
        })?;
        if added + changed > 0 {
            let event = if self.increment { "zincr" } else { "zadd" };
            cx.keyspace.notify(Classes::ZSET, event, key);
        }
        match last {
            Some(score) if self.increment && score.is_nan() => return Err(NOT_A_NUMBER),
            Some(score) if self.increment => reply.double(score),
            None if self.increment => reply.null(),
            _ => reply.int(if self.changed { added + changed } else { added }),
        }
        Ok(())
    }
}

pub(crate) fn zadd(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let (add, start) = Add::parse(args)?;
    let mut scores = smallvec::SmallVec::<f64, 8>::new();
    for at in (start..args.len()).step_by(2) {
        scores.push(double::parse(args.at(at)).ok_or(Error::NOT_FLOAT)?);
    }
    let members =
        scores.iter().enumerate().map(|(nth, &score)| (args.at(start + 2 * nth + 1), score));
    add.run(cx, key(args), members, reply)
}

pub(crate) fn zincrby(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    // Redis executes ZINCRBY as a ZADD, which parses options first.
    if Add::default().read(args.at(2)) {
        return Err(Error::SYNTAX);
    }
    let by = double::parse(args.at(2)).ok_or(Error::NOT_FLOAT)?;
    let (limits, mut new, mut changed) = (limits(cx), 0.0, false);
    cx.keyspace.try_update(key(args), |zset: &mut Zset| {
        zset.update(args.at(3), limits, |old| {
            new = old.unwrap_or(0.0) + by;
            changed = old != Some(new) && !new.is_nan();
            Some(new)
        });
        ((), Effect::of(changed))
    })?;
    if new.is_nan() {
        return Err(NOT_A_NUMBER);
    }
    if changed {
        cx.keyspace.notify(Classes::ZSET, "zincr", key(args));
    }
    reply.double(new);
    Ok(())
}

pub(crate) fn zrem(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let remove = |zset: &mut Zset| {
        let removed = args.from(2).filter(|member| zset.remove(member)).count();
        (removed, Effect::of(removed > 0))
    };
    let removed = cx.keyspace.try_update_existing(key(args), remove)?.unwrap_or(0);
    if removed > 0 {
        cx.keyspace.notify_removed(Classes::ZSET, "zrem", key(args));
    }
    reply.int(removed as i64);
    Ok(())
}

pub(crate) fn zcard(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    reply.int(cx.keyspace.read::<Zset>(key(args))?.map_or(0, ZsetRef::len) as i64);
    Ok(())
}

pub(crate) fn zscore(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let zset = cx.keyspace.read::<Zset>(key(args))?;
    match zset.and_then(|zset| zset.score(args.at(2))) {
        Some(score) => reply.double(score),
        None => reply.null(),
    }
    Ok(())
}

pub(crate) fn zmscore(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let zset = cx.keyspace.read::<Zset>(key(args))?;
    reply.array(args.len() - 2);
    for member in args.from(2) {
        match zset.and_then(|zset| zset.score(member)) {
            Some(score) => reply.double(score),
            None => reply.null(),
        }
    }
    Ok(())
}

fn rank(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
    (reverse, name): (bool, &str),
) -> Result<(), Error> {
    let with_score = match args.len() {
        3 => false,
        4 if args.is(3, "WITHSCORE") => true,
        4 => return Err(Error::SYNTAX),
        _ => return Err(Error::arity(name)),
    };
    let zset = cx.keyspace.read::<Zset>(key(args))?;
    let found = zset.and_then(|zset| {
        let (rank, score) = zset.rank(args.at(2))?;
        Some((if reverse { zset.len() - 1 - rank } else { rank }, score))
    });
    match found {
        Some((rank, score)) if with_score => {
            reply.array(2);
            reply.int(rank as i64);
            reply.double(score);
        }
        Some((rank, _)) => reply.int(rank as i64),
        None if with_score => reply.null_array(),
        None => reply.null(),
    }
    Ok(())
}

pub(crate) fn zrank(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    rank(cx, args, reply, (false, "zrank"))
}

pub(crate) fn zrevrank(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    rank(cx, args, reply, (true, "zrevrank"))
}

/// Returns the ranks of the `count` members with the lowest or the highest scores.
fn first_ranks(zset: ZsetRef<'_>, greatest: bool, count: usize) -> Range<usize> {
    let len = zset.len();
    if greatest { len - count.min(len)..len } else { 0..count.min(len) }
}

/// Returns the members in a range of ranks, in ascending order or in reverse.
pub(crate) fn in_order<'a>(
    zset: ZsetRef<'a>,
    ranks: Range<usize>,
    reverse: bool,
) -> impl Iterator<Item = (&'a [u8], f64)> {
    let (forwards, backwards) =
        if reverse { (None, Some(zset.iter_back(ranks))) } else { (Some(zset.iter(ranks)), None) };
    forwards.into_iter().flatten().chain(backwards.into_iter().flatten())
}

/// Publishes the event for a pop.
fn notify_popped(cx: &mut Context<'_, '_>, greatest: bool, key: &[u8]) {
    let event = if greatest { "zpopmax" } else { "zpopmin" };
    cx.keyspace.notify_removed(Classes::ZSET, event, key);
}

fn pop(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
    greatest: bool,
) -> Result<(), Error> {
    let count = match args.len() {
        2 => 1,
        3 => positive(args.at(2))?,
        _ => return Err(Error::SYNTAX),
    };
    let popped = cx.keyspace.try_update_existing(key(args), |zset: &mut Zset| {
        let ranks = first_ranks(zset.as_ref(), greatest, count);
        let taken = in_order(zset.as_ref(), ranks.clone(), greatest);
        if args.len() == 3 {
            members(reply, taken, ranks.len(), true);
        } else {
            reply.array(2);
            for (member, score) in taken {
                reply.bulk(member);
                reply.double(score);
            }
        }
        zset.remove_range(ranks);
        ((), Effect::of(count > 0))
    })?;
    match popped {
        Some(()) if count > 0 => notify_popped(cx, greatest, key(args)),
        Some(()) => {}
        None => reply.array(0),
    }
    Ok(())
}

pub(crate) fn zpopmin(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    pop(cx, args, reply, false)
}

pub(crate) fn zpopmax(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    pop(cx, args, reply, true)
}

/// Tells the journal what a command with several keys has popped from one.
fn explain_pop(cx: &mut Context<'_, '_>, key: &[u8], greatest: bool, count: usize) {
    let pop = if greatest { b"ZPOPMAX" } else { b"ZPOPMIN" };
    cx.keyspace.explain(key, &[pop, key, itoa::Buffer::new().format(count).as_bytes()]);
}

/// Pops a member from the first existing sorted set, and replies with key, member and score. The last argument is not a
/// key.
pub(crate) fn pop_first(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
    greatest: bool,
) -> Result<(), Error> {
    for key in args.from(1).take(args.len() - 2) {
        let popped = cx.keyspace.update_existing(key, |zset: &mut Zset| {
            let ranks = first_ranks(zset.as_ref(), greatest, 1);
            reply.array(3);
            reply.bulk(key);
            for (member, score) in zset.as_ref().iter(ranks.clone()) {
                reply.bulk(member);
                reply.double(score);
            }
            zset.remove_range(ranks);
        })?;
        if popped.is_some() {
            explain_pop(cx, key, greatest, 1);
            notify_popped(cx, greatest, key);
            return Ok(());
        }
    }
    reply.null_array();
    Ok(())
}

pub(crate) fn zmpop(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let keys = key_count(args, 1)?;
    let greatest = match args {
        _ if args.is(2 + keys, "MIN") => false,
        _ if args.is(2 + keys, "MAX") => true,
        _ => return Err(Error::SYNTAX),
    };
    let count = pop_count(args, 3 + keys)?;
    for key in args.from(2).take(keys) {
        let popped = cx.keyspace.update_existing(key, |zset: &mut Zset| {
            let ranks = first_ranks(zset.as_ref(), greatest, count);
            reply.array(2);
            reply.bulk(key);
            reply.array(ranks.len());
            for (member, score) in in_order(zset.as_ref(), ranks.clone(), greatest) {
                reply.array(2);
                reply.bulk(member);
                reply.double(score);
            }
            zset.remove_range(ranks);
        })?;
        if popped.is_some() {
            explain_pop(cx, key, greatest, count);
            notify_popped(cx, greatest, key);
            return Ok(());
        }
    }
    reply.null_array();
    Ok(())
}

pub(crate) fn zrandmember(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let Some(count) = args.get(2) else {
        let zset = cx.keyspace.read::<Zset>(key(args))?;
        match zset.and_then(random) {
            Some((member, _)) => reply.bulk(member),
            None => reply.null(),
        }
        return Ok(());
    };
    let (count, differ) = random_count(count)?;
    let with_scores = args.is(3, "WITHSCORES");
    if args.len() > 4 || args.len() == 4 && !with_scores {
        return Err(Error::SYNTAX);
    }
    if with_scores {
        check_pairs(count)?;
    }
    let Some(zset) = cx.keyspace.read::<Zset>(key(args))? else {
        reply.array(0);
        return Ok(());
    };
    let len = zset.len();
    if differ {
        let found =
            distinct((count, len), zset.iter(0..len), || random(zset), |(member, _)| member);
        members(reply, found.iter().copied(), found.len(), with_scores);
    } else {
        check_repeated(count, len, zset.iter(0..len).map(|(member, _)| member.len()))?;
        let drawn = std::iter::repeat_with(|| random(zset).unwrap_or_default());
        members(reply, drawn.take(count), count, with_scores);
    }
    Ok(())
}

/// Returns a random member, uniformly distributed.
fn random(zset: ZsetRef<'_>) -> Option<(&[u8], f64)> {
    let rank = fastrand::usize(..zset.len().max(1));
    zset.iter(rank..rank + 1).next()
}

pub(crate) fn zscan(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    Scan::cursor(args)?;
    let Some(zset) = cx.keyspace.read::<Zset>(key(args))? else {
        Scan::reply(reply, 0, 0);
        return Ok(());
    };
    let (scan, mut found) = (Scan::parse(args)?, Vec::new());
    let next = zset.scan(scan.cursor, scan.count, |member, score| {
        if scan.wants(member) {
            found.push((member, score));
        }
    });
    Scan::reply(reply, next, 2 * found.len());
    for (member, score) in found {
        reply.bulk(member);
        reply.bulk(&double::print(score));
    }
    Ok(())
}
