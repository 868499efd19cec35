//! Applies a command that the target cannot execute: its keys are in several slots, or an argument is too long.
//!
//! The importer is the only writer, so several steps are as good as one. A source sends only commands that have
//! changed something, so their conditions are known to hold.

use super::scratch::Scratch;
use super::skipped::name_key;
use super::target::{Stored, Target};
use super::wire::items;
use crate::client::reply::Reply;
use crate::command::{Across, Found, Group, sort_lookup};
use crate::resp::{Args, parse_int};
use anyhow::{Result, bail};
use std::collections::BTreeSet;

/// The failure of a command on the values that the target has.
#[derive(Debug)]
pub(super) struct Inapplicable(String);

impl std::fmt::Display for Inapplicable {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

pub(super) fn apply(
    target: &mut Target,
    scratch: &mut Scratch,
    db: u64,
    found: Found,
    args: Args<'_>,
) -> Result<()> {
    let (name, mut keys) = (found.full_name, found.row.keys.positions(args));
    let is_short = args.from(0).all(|arg| arg.len() <= target.bulk_max);
    let mut step = |args: &[&[u8]]| target.apply(Some(name), (db, args[1]), args);
    match found.across {
        _ if !is_short => compute(target, scratch, db, found, args),
        Across::Delete => keys.try_for_each(|at| step(&[b"UNLINK", args.at(at)])),
        Across::SetPairs => {
            let options = keys.clone().last().map_or(args.len(), |last| last + 2)..args.len();
            let options = options.filter(|&at| !args.is(at, "NX") && !args.is(at, "XX"));
            keys.try_for_each(|at| {
                let rest =
                    [at, at + 1].into_iter().chain(options.clone()).filter_map(|at| args.get(at));
                step(&std::iter::once(&b"SET"[..]).chain(rest).collect::<Vec<_>>())
            })
        }
        Across::SetDocuments => keys.try_for_each(|at| {
            step(&Vec::from_iter([args.at(0)].into_iter().chain(args.from(at).take(3))))
        }),
        Across::MoveElement if found.row.group == Group::Set => {
            step(&[b"SREM", args.at(1), args.at(3)])?;
            step(&[b"SADD", args.at(2), args.at(3)])
        }
        Across::MoveElement => move_element(target, scratch, db, found, args),
        _ => compute(target, scratch, db, found, args),
    }
}

/// Pops and pushes: a queue must not be copied for each of its jobs.
fn move_element(
    target: &mut Target,
    scratch: &mut Scratch,
    db: u64,
    found: Found,
    args: Args<'_>,
) -> Result<()> {
    let (from, to) = (args.at(1), args.at(2));
    let (index, pop): (&[u8], _) =
        if args.is(3, "LEFT") { (b"0", b"LPOP") } else { (b"-1", b"RPOP") };
    let push = if args.is(4, "RIGHT") { b"RPUSH" } else { b"LPUSH" };
    let Reply::Bulk(element) = target.call((db, from), &[b"LINDEX", from, index])? else {
        bail!(Inapplicable(format!("{} is missing at the target", name_key(db, from))));
    };
    if element.len() > target.bulk_max {
        return compute(target, scratch, db, found, args);
    }
    target.apply(Some(found.full_name), (db, from), &[pop, from])?;
    target.apply(Some(found.full_name), (db, to), &[push, to, &element])
}

/// Fetches the keys that a command reads, executes it here, and stores those that it writes.
fn compute(
    target: &mut Target,
    scratch: &mut Scratch,
    db: u64,
    found: Found,
    args: Args<'_>,
) -> Result<()> {
    let (keys, mut read, mut written) = (found.row.keys, BTreeSet::new(), BTreeSet::new());
    // Such a command overwrites its keys, but its options may depend on them: XX, KEEPTTL and the like.
    let has_conditions =
        matches!(found.across, Across::SetPairs) && found.row.run.check_slots.is_some();
    for (&range, touch) in keys.ranges.iter().zip(found.row.touches) {
        let names = keys.positions_in(range, args).map(|at| args.at(at));
        if has_conditions || !touch.flags.contains(&"OW") {
            read.extend(names.clone());
        }
        if !touch.flags.contains(&"RO") {
            written.extend(names);
        }
    }
    scratch.now = target.time.min(target.now());
    read.iter().try_for_each(|key| fetch(target, scratch, db, key))?;
    let mut matched = BTreeSet::new();
    if matches!(found.across, Across::Sort) {
        matched = keys_of_patterns(scratch, db, args)?;
    }
    matched.iter().try_for_each(|key| fetch(target, scratch, db, key))?;
    let forget = |scratch: &mut Scratch| {
        let mut fetched = read.iter().copied().chain(matched.iter().map(Vec::as_slice));
        fetched.try_for_each(|key| scratch.call(db, &[b"DEL", key]).map(drop))
    };
    if let Err(error) = scratch.call(db, &args.from(0).collect::<Vec<_>>()) {
        forget(scratch)?;
        let key = name_key(db, keys.first(args).unwrap_or_default());
        let what = format!("cannot apply {} to {key}", found.full_name.to_uppercase());
        return Err(error.context(Inapplicable(what)));
    }
    let other_db =
        (3..args.len()).rfind(|&at| matches!(found.across, Across::Copy(_)) && args.is(at, "DB"));
    let to = other_db.and_then(|at| parse_int(args.get(at + 1)?)).map_or(db, |db| db as u64);
    // Deleting first leaves room for a renamed value.
    for key in &written {
        target.apply(Some(found.full_name), (to, key), &[b"UNLINK", key])?;
    }
    for key in written {
        if let Some((payload, expires_at)) = scratch.take(to, key)? {
            target.store((to, key), Stored { payload: &payload, expires_at, idle_s: 0 })?;
        }
    }
    forget(scratch)
}

fn fetch(target: &mut Target, scratch: &mut Scratch, db: u64, key: &[u8]) -> Result<()> {
    let Some((payload, expires_at)) = target.fetch((db, key))? else { return Ok(()) };
    let deadline = expires_at.to_string();
    scratch
        .call(db, &[b"RESTORE", key, deadline.as_bytes(), &payload, b"REPLACE", b"ABSTTL"])
        .map(drop)
}

/// Returns the keys that BY and GET of SORT may read.
fn keys_of_patterns(scratch: &mut Scratch, db: u64, args: Args<'_>) -> Result<BTreeSet<Vec<u8>>> {
    let elements = scratch.call(db, &[b"SORT", args.at(1), b"BY", b"nosort"])?;
    let mut keys = BTreeSet::new();
    for at in (3..args.len()).filter(|at| args.is(at - 1, "BY") || args.is(at - 1, "GET")) {
        let elements = items(&elements).iter().filter_map(Reply::text);
        keys.extend(
            elements.filter_map(|element| sort_lookup(args.at(at), element)).map(|(key, _)| key),
        );
    }
    Ok(keys)
}
