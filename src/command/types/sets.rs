//! Sets.

use super::combine::{distinct_values, here};
use super::elements::{Scan, check_repeated, distinct, random_count};
use super::zset_algebra::{Source, only_in_first};
use crate::collections::{Collection, Data, Filling, Set, SetRef};
use crate::command::options::{key, key_count, limit, positive, put_result};
use crate::command::row::Context;
use crate::command::types::together::read_together;
use crate::config::Setting;
use crate::resp::{Args, Error, Reply};
use crate::spec::Keys;
use crate::store::{Classes, Effect, ValueRef};
use std::collections::HashSet;

/// Returns the maximum number of integers in an intset.
pub(crate) fn intset_max(cx: &Context<'_, '_>) -> usize {
    cx.server.config.number_of(Setting::SetMaxIntsetEntries) as usize
}

pub(crate) fn sadd(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let most = intset_max(cx);
    let add = |set: &mut Set| {
        let added = args.from(2).filter(|member| set.add(member, most)).count();
        (added, Effect::of(added > 0))
    };
    let added = cx.keyspace.try_update(key(args), add)?;
    if added > 0 {
        cx.keyspace.notify(Classes::SET, "sadd", key(args));
    }
    reply.int(added as i64);
    Ok(())
}

pub(crate) fn srem(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let remove = |set: &mut Set| {
        let removed = args.from(2).filter(|member| set.remove(member)).count();
        (removed, Effect::of(removed > 0))
    };
    let removed = cx.keyspace.try_update_existing(key(args), remove)?.unwrap_or(0);
    if removed > 0 {
        cx.keyspace.notify_removed(Classes::SET, "srem", key(args));
    }
    reply.int(removed as i64);
    Ok(())
}

pub(crate) fn scard(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    reply.int(cx.keyspace.read::<Set>(key(args))?.map_or(0, SetRef::len) as i64);
    Ok(())
}

pub(crate) fn sismember(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let set = cx.keyspace.read::<Set>(key(args))?;
    reply.int(set.is_some_and(|set| set.contains(args.at(2))).into());
    Ok(())
}

pub(crate) fn smismember(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let set = cx.keyspace.read::<Set>(key(args))?;
    reply.array(args.len() - 2);
    for member in args.from(2) {
        reply.int(set.is_some_and(|set| set.contains(member)).into());
    }
    Ok(())
}

pub(crate) fn smembers(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let set = cx.keyspace.read::<Set>(key(args))?;
    reply.set(set.map_or(0, SetRef::len));
    set.into_iter().flat_map(SetRef::iter).for_each(|member| reply.bulk(member));
    Ok(())
}

pub(crate) fn smove(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let (source, target, member, most) = (args.at(1), args.at(2), args.at(3), intset_max(cx));
    let Some(set) = cx.keyspace.find::<Set>(source)? else {
        reply.int(0);
        return Ok(());
    };
    let is_there = set.contains(member);
    // Checks the target before the removal, so that a wrong type or lack of memory changes nothing.
    cx.keyspace.check_update::<Set>(target)?;
    if is_there && source != target {
        cx.keyspace.update(source, |set: &mut Set| set.remove(member))?;
        cx.keyspace.explain(source, &[b"SREM", source, member]);
        cx.keyspace.notify_removed(Classes::SET, "srem", source);
        let add = |set: &mut Set| {
            let is_new = set.add(member, most);
            (is_new, Effect::of(is_new))
        };
        if cx.keyspace.try_update(target, add)? {
            cx.keyspace.explain(target, &[b"SADD", target, member]);
            cx.keyspace.notify(Classes::SET, "sadd", target);
        }
    }
    reply.int(is_there.into());
    Ok(())
}

pub(crate) fn spop(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let Some(count) = args.get(2) else {
        match cx.keyspace.update_existing(key(args), Set::pop)?.flatten() {
            Some(member) => {
                reply.bulk(&member);
                cx.keyspace.explain(key(args), &[b"SREM", key(args), &member]);
                cx.keyspace.notify_removed(Classes::SET, "spop", key(args));
            }
            None => reply.null(),
        }
        return Ok(());
    };
    if args.len() > 3 {
        return Err(Error::SYNTAX);
    }
    let count = positive(count)?;
    let len = cx.keyspace.find::<Set>(key(args))?.map_or(0, SetRef::len);
    if len == 0 {
        reply.set(0);
        return Ok(());
    }
    if count >= len {
        // All members are popped, so remove the key: its memory is freed in the background.
        smembers(cx, args, reply)?;
        if cx.keyspace.remove(key(args)) {
            cx.keyspace.notify_removed(Classes::SET, "spop", key(args));
        }
        return Ok(());
    }
    let most = intset_max(cx);
    let mut journaled = cx.keyspace.is_journaled().then(Vec::new);
    let popped = cx.keyspace.try_update(key(args), |set: &mut Set| {
        reply.set(count);
        let popped = set.pop_several(count, most, |member| {
            reply.bulk(member);
            if let Some(members) = &mut journaled {
                members.push(member.to_vec());
            }
        });
        (popped, Effect::of(count > 0))
    })?;
    if let Some(members) = journaled {
        let mut words = vec![b"SREM", key(args)];
        words.extend(members.iter().map(Vec::as_slice));
        cx.keyspace.explain(key(args), &words);
    }
    cx.keyspace.discard(popped);
    if count > 0 {
        cx.keyspace.notify(Classes::SET, "spop", key(args));
    }
    Ok(())
}

pub(crate) fn srandmember(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let Some(count) = args.get(2) else {
        match cx.keyspace.read::<Set>(key(args))?.and_then(SetRef::random) {
            Some(member) => reply.bulk(member),
            None => reply.null(),
        }
        return Ok(());
    };
    if args.len() > 3 {
        return Err(Error::SYNTAX);
    }
    let (count, differ) = random_count(count)?;
    let Some(set) = cx.keyspace.read::<Set>(key(args))? else {
        reply.array(0);
        return Ok(());
    };
    if differ {
        let members =
            distinct((count, set.len()), set.iter(), || set.random(), |member: &[u8]| member);
        reply.array(members.len());
        members.into_iter().for_each(|member| reply.bulk(member));
    } else {
        check_repeated(count, set.len(), set.iter().map(<[u8]>::len))?;
        reply.array(count);
        (0..count).for_each(|_| reply.bulk(set.random().unwrap_or_default()));
    }
    Ok(())
}

pub(crate) fn sscan(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    Scan::cursor(args)?;
    let Some(set) = cx.keyspace.read::<Set>(key(args))? else {
        Scan::reply(reply, 0, 0);
        return Ok(());
    };
    let (scan, mut found) = (Scan::parse(args)?, Vec::new());
    let next = set.scan(scan.cursor, scan.count, |member| {
        if scan.wants(member) {
            found.push(member);
        }
    });
    Scan::reply(reply, next, found.len());
    found.into_iter().for_each(|member| reply.bulk(member));
    Ok(())
}

/// How several sets are combined.
#[derive(Clone, Copy, PartialEq)]
enum Algebra {
    Intersection,
    Union,
    Difference,
}

/// Converts values to sets; missing keys stay `None`.
fn sets<'a>(values: &[Option<ValueRef<'a>>]) -> Result<Vec<Option<SetRef<'a>>>, Error> {
    let set = |value: &Option<ValueRef<'a>>| match value {
        None => Ok(None),
        Some(ValueRef::Collection(Collection::Set(set))) => Ok(Some(*set)),
        Some(_) => Err(Error::WRONG_TYPE),
    };
    values.iter().map(set).collect()
}

/// Returns the members of a combination. `most` limits those of an intersection.
fn combine<'a>(
    algebra: Algebra,
    values: &[Option<ValueRef<'a>>],
    most: usize,
) -> Result<Vec<&'a [u8]>, Error> {
    let sets = match algebra {
        Algebra::Difference => sets(values)?,
        _ => sets(&distinct_values(values))?,
    };
    Ok(match algebra {
        Algebra::Intersection => {
            let Some(mut sets) = sets.into_iter().collect::<Option<Vec<_>>>() else {
                return Ok(Vec::new());
            };
            sets.sort_by_key(|set| set.len());
            let mut others =
                Vec::from_iter(sets.iter().skip(1).map(|&it| Source::Set(it).finder()));
            let is_common = |member: &&[u8]| others.iter_mut().all(|find| find(member).is_some());
            sets.first()
                .into_iter()
                .flat_map(|set| set.iter())
                .filter(is_common)
                .take(most)
                .collect()
        }
        Algebra::Union => {
            let mut seen = HashSet::new();
            let all = sets.into_iter().flatten().flat_map(SetRef::iter);
            all.filter(|member| seen.insert(*member)).collect()
        }
        Algebra::Difference => {
            let sources = sets.into_iter().map(|set| set.map_or(Source::None, Source::Set));
            let found = only_in_first(&sources.collect::<Vec<_>>());
            found.into_iter().map(|(member, _)| member).collect()
        }
    })
}

fn reply_with(
    algebra: Algebra,
    values: &[Option<ValueRef<'_>>],
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let members = combine(algebra, values, usize::MAX)?;
    reply.set(members.len());
    members.into_iter().for_each(|member| reply.bulk(member));
    Ok(())
}

pub(crate) fn sinter(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    here(cx, args, reply, (Keys::ALL, intersection))
}

pub(crate) fn intersection(
    values: &[Option<ValueRef<'_>>],
    _: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    reply_with(Algebra::Intersection, values, reply)
}

pub(crate) fn sunion(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    here(cx, args, reply, (Keys::ALL, union))
}

pub(crate) fn union(
    values: &[Option<ValueRef<'_>>],
    _: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    reply_with(Algebra::Union, values, reply)
}

pub(crate) fn sdiff(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    here(cx, args, reply, (Keys::ALL, difference))
}

pub(crate) fn difference(
    values: &[Option<ValueRef<'_>>],
    _: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    reply_with(Algebra::Difference, values, reply)
}

pub(crate) fn sintercard(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    here(cx, args, reply, (Keys::COUNTED, cardinality))
}

pub(crate) fn cardinality(
    values: &[Option<ValueRef<'_>>],
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    const TOO_MANY: Error = Error::new("ERR Number of keys can't be greater than number of args");
    let keys = key_count(args, 1).map_err(|e| if e == Error::SYNTAX { TOO_MANY } else { e })?;
    let most = limit(args, 2 + keys)?;
    reply.int(combine(Algebra::Intersection, values, most)?.len() as i64);
    Ok(())
}

/// Stores a combination of sets in the first key, replacing any value.
fn store(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
    algebra: Algebra,
) -> Result<(), Error> {
    let (target, most) = (args.at(1), intset_max(cx));
    let values = read_together(cx.keyspace, args.from(2))?;
    let (mut set, mut filling) = (Set::new(), Filling::default());
    let mut add = |member: &[u8]| _ = filling.add(&mut set, member, most);
    match algebra {
        // The new set itself finds duplicates, which saves a table of all members.
        Algebra::Union => {
            let sets = sets(&distinct_values(&values))?;
            sets.into_iter().flatten().flat_map(SetRef::iter).for_each(&mut add);
        }
        _ => combine(algebra, &values, usize::MAX)?.into_iter().for_each(&mut add),
    }
    let len = set.as_ref().len();
    if len > 0 {
        put_result(cx, target, set.into_object())?;
        let event = match algebra {
            Algebra::Intersection => "sinterstore",
            Algebra::Union => "sunionstore",
            Algebra::Difference => "sdiffstore",
        };
        cx.keyspace.notify(Classes::SET, event, target);
    } else if cx.keyspace.remove(target) {
        cx.keyspace.notify(Classes::GENERIC, "del", target);
    }
    reply.int(len as i64);
    Ok(())
}

pub(crate) fn sinterstore(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    store(cx, args, reply, Algebra::Intersection)
}

pub(crate) fn sunionstore(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    store(cx, args, reply, Algebra::Union)
}

pub(crate) fn sdiffstore(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    store(cx, args, reply, Algebra::Difference)
}
