//! Lists.

use crate::collections::{End, List, ListRef};
use crate::command::options::{elements, int, key, key_count, pop_count, positive};
use crate::command::row::Context;
use crate::resp::{Args, Error, Reply};
use crate::store::{Classes, Effect};

/// The error for the least integer, which has no opposite.
const LEAST: Error = Error::new(
    "ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807",
);

/// Publishes the event for a push.
fn notify_pushed(cx: &Context<'_, '_>, end: End, key: &[u8]) {
    let event = if end == End::Left { "lpush" } else { "rpush" };
    cx.keyspace.notify(Classes::LIST, event, key);
}

/// Publishes the event for a pop.
fn notify_popped(cx: &mut Context<'_, '_>, end: End, key: &[u8]) {
    let event = if end == End::Left { "lpop" } else { "rpop" };
    cx.keyspace.notify_removed(Classes::LIST, event, key);
}

fn push(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
    (end, creates): (End, bool),
) -> Result<(), Error> {
    let push = |list: &mut List| {
        list.push(end, args.from(2));
        list.as_ref().len()
    };
    let len = if creates {
        Some(cx.keyspace.update(key(args), push)?)
    } else {
        cx.keyspace.update_existing(key(args), push)?
    };
    if len.is_some() {
        notify_pushed(cx, end, key(args));
    }
    reply.int(len.unwrap_or(0) as i64);
    Ok(())
}

pub(crate) fn lpush(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    push(cx, args, reply, (End::Left, true))
}

pub(crate) fn rpush(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    push(cx, args, reply, (End::Right, true))
}

pub(crate) fn lpushx(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    push(cx, args, reply, (End::Left, false))
}

pub(crate) fn rpushx(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    push(cx, args, reply, (End::Right, false))
}

/// Removes up to `count` elements at an end and replies with them. Returns the elements that are still to be freed.
fn pop_several(list: &mut List, end: End, count: usize, reply: &mut Reply<'_>) -> List {
    reply.array(count.min(list.as_ref().len()));
    list.pop(end, count, |element| reply.bulk(element))
}

fn pop(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
    (end, name): (End, &str),
) -> Result<(), Error> {
    let Some(count) = args.get(2) else {
        let pop = |list: &mut List| list.pop(end, 1, |element| reply.bulk(element));
        match cx.keyspace.update_existing(key(args), pop)? {
            Some(_) => notify_popped(cx, end, key(args)),
            None => reply.null(),
        }
        return Ok(());
    };
    if args.len() > 3 {
        return Err(Error::arity(name));
    }
    let count = positive(count)?;
    let pop = |list: &mut List| (pop_several(list, end, count, reply), Effect::of(count > 0));
    let Some(popped) = cx.keyspace.try_update_existing(key(args), pop)? else {
        reply.null_array();
        return Ok(());
    };
    cx.keyspace.discard(popped);
    if count > 0 {
        notify_popped(cx, end, key(args));
    }
    Ok(())
}

pub(crate) fn lpop(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    pop(cx, args, reply, (End::Left, "lpop"))
}

pub(crate) fn rpop(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    pop(cx, args, reply, (End::Right, "rpop"))
}

fn end(args: Args<'_>, at: usize) -> Result<End, Error> {
    match args {
        _ if args.is(at, "LEFT") => Ok(End::Left),
        _ if args.is(at, "RIGHT") => Ok(End::Right),
        _ => Err(Error::SYNTAX),
    }
}

/// Checks the ends in the arguments of LMOVE.
pub(crate) fn check_ends(args: Args<'_>) -> Result<(), Error> {
    end(args, 3).and(end(args, 4)).map(drop)
}

/// Tells the journal what a command with several keys has popped from one.
fn explain_pop(cx: &mut Context<'_, '_>, key: &[u8], end: End, count: usize) {
    let pop = if end == End::Left { b"LPOP" } else { b"RPOP" };
    cx.keyspace.explain(key, &[pop, key, itoa::Buffer::new().format(count).as_bytes()]);
}

/// Pops an element from the first existing list, and replies with key and element. The last argument is not a key.
pub(crate) fn pop_first(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
    end: End,
) -> Result<(), Error> {
    for key in args.from(1).take(args.len() - 2) {
        let pop = |list: &mut List| {
            reply.array(2);
            reply.bulk(key);
            list.pop(end, 1, |element| reply.bulk(element));
        };
        if cx.keyspace.update_existing(key, pop)?.is_some() {
            explain_pop(cx, key, end, 1);
            notify_popped(cx, end, key);
            return Ok(());
        }
    }
    reply.null_array();
    Ok(())
}

pub(crate) fn lmpop(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let keys = key_count(args, 1)?;
    let end = end(args, 2 + keys)?;
    let count = pop_count(args, 3 + keys)?;
    for key in args.from(2).take(keys) {
        let pop = |list: &mut List| {
            reply.array(2);
            reply.bulk(key);
            pop_several(list, end, count, reply)
        };
        if let Some(popped) = cx.keyspace.update_existing(key, pop)? {
            explain_pop(cx, key, end, count);
            cx.keyspace.discard(popped);
            notify_popped(cx, end, key);
            return Ok(());
        }
    }
    reply.null_array();
    Ok(())
}

pub(crate) fn llen(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let list = cx.keyspace.read::<List>(key(args))?;
    reply.int(list.map_or(0, ListRef::len) as i64);
    Ok(())
}

pub(crate) fn lrange(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let (start, end) = (int(args.at(2))?, int(args.at(3))?);
    let list = cx.keyspace.read::<List>(key(args))?;
    let Some(list) = list else {
        reply.array(0);
        return Ok(());
    };
    let range = elements(start, end, list.len());
    reply.array(range.len());
    list.iter(range).for_each(|element| reply.bulk(element));
    Ok(())
}

/// Converts an index, which counts from the end if negative, to a position. Returns `None` if it is out of range.
fn position(index: i64, len: usize) -> Option<usize> {
    let at = if index < 0 { index + len as i64 } else { index };
    usize::try_from(at).ok().filter(|&at| at < len)
}

pub(crate) fn lindex(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let index = int(args.at(2));
    let Some(list) = cx.keyspace.read::<List>(key(args))? else {
        reply.null();
        return Ok(());
    };
    match position(index?, list.len()).and_then(|at| list.get(at)) {
        Some(element) => reply.bulk(element),
        None => reply.null(),
    }
    Ok(())
}

pub(crate) fn lset(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let index = int(args.at(2));
    let list = cx.keyspace.find::<List>(key(args))?.ok_or(Error::NO_SUCH_KEY)?;
    let at = position(index?, list.len()).ok_or(Error::new("ERR index out of range"))?;
    cx.keyspace.update(key(args), |list: &mut List| list.set(at, args.at(3)))?;
    cx.keyspace.notify(Classes::LIST, "lset", key(args));
    reply.ok();
    Ok(())
}

pub(crate) fn linsert(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let behind = match args {
        _ if args.is(2, "BEFORE") => 0,
        _ if args.is(2, "AFTER") => 1,
        _ => return Err(Error::SYNTAX),
    };
    let insert = |list: &mut List| {
        let found = list.as_ref().positions(args.at(3), End::Left, usize::MAX).next();
        let Some(found) = found else { return (None, Effect::None) };
        list.insert(found + behind, args.at(4));
        (Some(list.as_ref().len() as i64), Effect::Value)
    };
    let len = cx.keyspace.try_update_existing(key(args), insert)?;
    if len.flatten().is_some() {
        cx.keyspace.notify(Classes::LIST, "linsert", key(args));
    }
    reply.int(len.map_or(0, |len| len.unwrap_or(-1)));
    Ok(())
}

pub(crate) fn lrem(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let count = int(args.at(2))?;
    if count == i64::MIN {
        return Err(LEAST);
    }
    let end = if count < 0 { End::Right } else { End::Left };
    let most = if count == 0 { usize::MAX } else { count.unsigned_abs() as usize };
    let remove = |list: &mut List| {
        let removed = list.remove(args.at(3), end, most);
        (removed, Effect::of(removed > 0))
    };
    let removed = cx.keyspace.try_update_existing(key(args), remove)?.unwrap_or(0);
    if removed > 0 {
        cx.keyspace.notify_removed(Classes::LIST, "lrem", key(args));
    }
    reply.int(removed as i64);
    Ok(())
}

pub(crate) fn ltrim(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let (start, end) = (int(args.at(2))?, int(args.at(3))?);
    let rest = cx.keyspace.update_existing(key(args), |list: &mut List| {
        list.trim(elements(start, end, list.as_ref().len()))
    })?;
    if let Some(rest) = rest {
        cx.keyspace.discard(rest);
        cx.keyspace.notify_removed(Classes::LIST, "ltrim", key(args));
    }
    reply.ok();
    Ok(())
}

/// The options of LPOS.
struct Search {
    rank: i64,
    count: Option<usize>,
    most: usize,
}

impl Search {
    fn parse(args: Args<'_>) -> Result<Self, Error> {
        let mut search = Search { rank: 1, count: None, most: usize::MAX };
        for at in (3..args.len()).step_by(2) {
            let value = args.get(at + 1).ok_or(Error::SYNTAX)?;
            let natural = |error: &'static str| {
                // As in Redis, a value that is not a number gets the same error.
                let number = int(value).ok().and_then(|number| usize::try_from(number).ok());
                number.ok_or(Error::new(error))
            };
            if args.is(at, "RANK") {
                search.rank = int(value)?;
                if search.rank == 0 {
                    return Err(Error::new(
                        "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use \
                         negative to start from the end of the list",
                    ));
                }
                if search.rank == i64::MIN {
                    return Err(LEAST);
                }
            } else if args.is(at, "COUNT") {
                search.count = Some(natural("ERR COUNT can't be negative")?);
            } else if args.is(at, "MAXLEN") {
                let most = natural("ERR MAXLEN can't be negative")?;
                search.most = if most == 0 { usize::MAX } else { most };
            } else {
                return Err(Error::SYNTAX);
            }
        }
        Ok(search)
    }
}

pub(crate) fn lpos(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let Search { rank, count, most } = Search::parse(args)?;
    let from = if rank < 0 { End::Right } else { End::Left };
    let skipped = rank.unsigned_abs() as usize - 1;
    let list = cx.keyspace.read::<List>(key(args))?;
    let found = list.map(|list| list.positions(args.at(2), from, most).skip(skipped));
    let mut found = found.into_iter().flatten();
    match count {
        None => match found.next() {
            Some(at) => reply.int(at as i64),
            None => reply.null(),
        },
        Some(count) => {
            let wanted = if count == 0 { usize::MAX } else { count };
            let found: Vec<usize> = found.take(wanted).collect();
            reply.array(found.len());
            found.into_iter().for_each(|at| reply.int(at as i64));
        }
    }
    Ok(())
}

/// Moves an element from an end of one list to an end of another, or of the same one.
fn transfer(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
    (from, to): (End, End),
) -> Result<(), Error> {
    let (source, target) = (args.at(1), args.at(2));
    let take = |list: &mut List| {
        let mut taken = Vec::new();
        list.pop(from, 1, |element| taken.extend_from_slice(element));
        if source == target {
            list.push(to, [taken.as_slice()]);
        }
        taken
    };
    if cx.keyspace.find::<List>(source)?.is_none() {
        reply.null();
        return Ok(());
    }
    // Checks the target before the pop, so that a wrong type or lack of memory changes nothing.
    if source != target {
        cx.keyspace.check_update::<List>(target)?;
    }
    let Some(taken) = cx.keyspace.update_existing(source, take)? else {
        reply.null();
        return Ok(());
    };
    if source != target {
        cx.keyspace.update(target, |list: &mut List| list.push(to, [taken.as_slice()]))?;
        explain_pop(cx, source, from, 1);
        let push = if to == End::Left { b"LPUSH" } else { b"RPUSH" };
        cx.keyspace.explain(target, &[push, target, &taken]);
    }
    notify_pushed(cx, to, target);
    notify_popped(cx, from, source);
    reply.bulk(&taken);
    Ok(())
}

pub(crate) fn lmove(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let ends = (end(args, 3)?, end(args, 4)?);
    transfer(cx, args, reply, ends)
}

pub(crate) fn rpoplpush(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    transfer(cx, args, reply, (End::Right, End::Left))
}
