//! The parts of a large value that common commands may change. Saving these costs less than a clone, whose first change
//! copies pages of a collection, or a whole string. Any other command gets a clone.

use crate::collections::zset::ScoreEnd;
use crate::collections::{Collection, End, HashRef, ListRef, ZsetRef};
use crate::command::types::bitfield;
use crate::resp::{Args, parse_int};
use crate::store::{KeyView, Patch, ValueRef};
use std::ops::Range;

/// A command that removes more members gets a clone.
const REMOVED_MAX: usize = 128;

/// Saves what the command `name` may change in a key. Returns `None` if that is unknown, or if it may remove the key.
pub(super) fn save(
    (name, args): (&str, Args<'_>),
    (key, view): (&[u8], &KeyView<'_>),
    save: &mut dyn FnMut(Patch),
) -> Option<()> {
    match &view.value {
        _ if args.len() > REMOVED_MAX => None,
        _ if matches!(name, "expire" | "pexpire") => {
            (number(args, 2)? > 0).then(|| save(Patch::Deadline(view.expires_at)))
        }
        ValueRef::Str(string) => of_string(name, args, string, save),
        ValueRef::Collection(collection) if collection.len() <= args.len() => None,
        ValueRef::Collection(Collection::Hash(hash)) => of_hash(name, args, *hash, save),
        ValueRef::Collection(Collection::Zset(zset)) => of_zset(name, args, *zset, save),
        ValueRef::Collection(Collection::List(list)) => of_list(name, args, key, *list).map(save),
        ValueRef::Collection(Collection::Set(set))
            if matches!(name, "sadd" | "srem") && !set.is_intset() =>
        {
            args.from(2)
                .for_each(|member| save(Patch::Member(member.into(), set.contains(member))));
            Some(())
        }
        ValueRef::Collection(_) | ValueRef::Extension(_) => None,
    }
}

fn number(args: Args<'_>, at: usize) -> Option<usize> {
    usize::try_from(parse_int(args.get(at)?)?).ok()
}

fn of_string(name: &str, args: Args<'_>, string: &[u8], save: &mut dyn FnMut(Patch)) -> Option<()> {
    let len = string.len();
    let mut save = |range: Range<usize>| {
        let at = range.start.min(len);
        save(Patch::Bytes { len, at, bytes: string[at..range.end.min(len)].into() });
    };
    match name {
        "append" => save(len..len),
        "setbit" => save(number(args, 2).map(|bit| bit / 8..bit / 8 + 1)?),
        "setrange" => save(number(args, 2).map(|at| at..at.saturating_add(args.at(3).len()))?),
        "bitfield" => bitfield::ranges(args)?.for_each(save),
        _ => return None,
    }
    Some(())
}

fn of_hash(
    name: &str,
    args: Args<'_>,
    hash: HashRef<'_>,
    save: &mut dyn FnMut(Patch),
) -> Option<()> {
    let step = match name {
        _ if hash.is_listpack() || hash.next_expiry().is_some() => return None,
        "hset" | "hmset" | "hsetnx" | "hincrby" | "hincrbyfloat" => 2,
        "hdel" => 1,
        _ => return None,
    };
    for field in args.from(2).step_by(step) {
        save(Patch::Field(field.into(), hash.get(field, 0).map(|entry| entry.value.into())));
    }
    Some(())
}

fn of_zset(
    name: &str,
    args: Args<'_>,
    zset: ZsetRef<'_>,
    save: &mut dyn FnMut(Patch),
) -> Option<()> {
    let len = zset.len();
    let ranks = match name {
        _ if zset.encoding() != "skiplist" => return None,
        "zadd" | "zincrby" | "zrem" => {
            // Options come first. It does no harm to take one for a member.
            for at in (2..args.len()).rev().step_by(if name == "zrem" { 1 } else { 2 }) {
                save(Patch::Score(args.at(at).into(), zset.score(args.at(at))));
            }
            return Some(());
        }
        "zpopmin" => 0..number(args, 2).unwrap_or(1),
        "zpopmax" => len.checked_sub(number(args, 2).unwrap_or(1))?..len,
        "zremrangebyscore" => {
            zset.by_score(ScoreEnd::parse(args.at(2))?, ScoreEnd::parse(args.at(3))?)
        }
        _ => return None,
    };
    if ranks.len() >= len.min(REMOVED_MAX) {
        return None;
    }
    if !ranks.is_empty() {
        zset.iter(ranks).for_each(|(member, score)| save(Patch::Score(member.into(), Some(score))));
    }
    Some(())
}

fn of_list(name: &str, args: Args<'_>, key: &[u8], list: ListRef<'_>) -> Option<Patch> {
    let (len, is_source) = (list.len(), key == args.at(1));
    let (is_left, pops) = match name {
        "lpush" | "rpush" => (name == "lpush", false),
        "lpop" | "rpop" if args.len() == 2 => (name == "lpop", true),
        "rpoplpush" if args.at(1) != args.at(2) => (!is_source, is_source),
        "lmove" if args.at(1) != args.at(2) => {
            (args.is(if is_source { 3 } else { 4 }, "LEFT"), is_source)
        }
        _ => return None,
    };
    let (end, index) = if is_left { (End::Left, 0) } else { (End::Right, len - 1) };
    let element = if pops { list.get(index)? } else { &[] };
    Some(Patch::End { end, len, element: element.into() })
}
