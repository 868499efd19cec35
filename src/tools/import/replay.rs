//! Applies the commands that a source sends to its replicas.

use super::indexes::{self, Change};
use super::propagated::{self, number};
use super::refetch::Refetch;
use super::scratch::Scratch;
use super::skipped::{Name, name_key};
use super::target::Target;
use super::{across, documents};
use crate::command::{Across, Action, Found};
use crate::dump::rdb::Origin;
use crate::resp::{Args, ArgsBuf};
use crate::slot::slot_of;
use anyhow::{Context, Result, bail};
use smallvec::SmallVec;

pub(super) struct Replay {
    db: u64,
    origin: Origin,
    scratch: Scratch,
    pub(super) refetch: Refetch,
    /// The keys whose unconfirmed commands involve other keys. If the target rejects any command, they may be wrong.
    derived: Vec<Name>,
    pub(super) writes: u64,
    /// The number of writes that cannot be due to expiry.
    pub(super) updates: u64,
}

impl Replay {
    pub(super) fn new(db: u64, origin: Origin, refetch: Refetch) -> Self {
        let (scratch, derived) = Default::default();
        Replay { db, origin, scratch, refetch, derived, writes: 0, updates: 0 }
    }

    /// Waits until the target has executed all commands. The keys of those that it has rejected become stale.
    pub(super) fn settle(&mut self, target: &mut Target) -> Result<()> {
        target.settle()?;
        let rejected = target.rejected.replace(Vec::new()).unwrap_or_default();
        let derived = self.derived.drain(..).filter(|_| !rejected.is_empty());
        derived.chain(rejected.iter().cloned()).for_each(|name| self.refetch.add(name));
        Ok(())
    }

    pub(super) fn apply(&mut self, target: &mut Target, args: Args<'_>) -> Result<()> {
        if !propagated::is_write(&mut self.db, args)? {
            return Ok(());
        }
        if let Some(change) = Change::of(args) {
            return self.change_indexes(target, change, args);
        }
        let ordinary = propagated::ordinary(args);
        let args = ordinary.as_ref().map_or(args, ArgsBuf::args);
        let (name, found) = (|| propagated::name(args), propagated::find(args));
        self.writes += 1;
        self.updates +=
            u64::from(found.is_none_or(|it| !matches!(it.full_name, "del" | "unlink" | "hdel")));
        let Some(found) = found else { return self.note_unknown(target, args) };
        let words: SmallVec<&[u8], 8> = args.from(0).collect();
        let Some(key) = found.row.keys.first(args) else {
            self.settle(target)?;
            return self
                .apply_to_all(target, args, &words)
                .with_context(|| format!("cannot apply {}", name()));
        };
        if let Some(key) = self.missing_key(target, found, args) {
            return self.refuse(args, key);
        }
        if self.db >= target.databases || self.is_left_to_refetch(found, args) {
            return Ok(());
        }
        if !fits(target, found, args, key) {
            return self.apply_across(target, found, args);
        }
        // XCLAIM takes no time of delivery that is in the future. The source ran it no earlier than that.
        let time = target.time;
        if found.action == Action::Claim && args.is(6, "TIME") {
            target.time = time.max(number(args, 7).unwrap_or(0));
        }
        let applied = target.apply(Some(found.full_name), (self.db, key), &words);
        target.time = time;
        if documents::clears_ttl(self.origin, found, args) {
            target.apply(Some(found.full_name), (self.db, key), &[b"PERSIST", key])?;
        }
        applied
    }

    /// Applies a command in steps. A step may read a key that lacks a write, because the target has rejected that write or
    /// has failed meanwhile. Then the keys are fetched from the source again.
    fn apply_across(&mut self, target: &mut Target, found: Found, args: Args<'_>) -> Result<()> {
        let applied = across::apply(target, &mut self.scratch, self.db, found, args);
        if target.rejected.as_ref().is_none_or(Vec::is_empty) {
            return applied;
        }
        self.settle(target)?;
        applied
            .or_else(|error| if error.is::<across::Inapplicable>() { Ok(()) } else { Err(error) })
    }

    fn refuse(&self, args: Args<'_>, key: &[u8]) -> Result<()> {
        let (name, key) = (propagated::name(args), name_key(self.db, key));
        bail!("the source has run {name} on {key}, which Larder cannot hold");
    }

    /// Makes the keys of a command stale that Larder lacks.
    fn note_unknown(&mut self, target: &mut Target, args: Args<'_>) -> Result<()> {
        let keys = self.refetch.keys_of(args)?;
        if keys.is_empty() {
            let command = propagated::name_with_key(self.db, args);
            bail!("the source has run {command}, which Larder does not support");
        }
        let skipped = target.skipped.of(self.db);
        if let Some(key) = skipped.and_then(|skipped| keys.iter().find(|&it| skipped.contains(it)))
        {
            return self.refuse(args, key);
        }
        keys.iter().for_each(|key| self.refetch.add(Name::new(self.db, key)));
        Ok(())
    }

    /// Returns whether a command must not be repeated, and then makes the keys stale that it writes.
    fn is_left_to_refetch(&mut self, found: Found, args: Args<'_>) -> bool {
        let (db, other_db) = (self.db, propagated::destination(found, args));
        let databases = || std::iter::once(db).chain(other_db);
        let keys = || found.row.keys.positions(args).map(|at| args.at(at));
        // The patterns of SORT may name any key.
        let is_sort = matches!(found.across, Across::Sort);
        let is_left = !documents::is_portable(self.origin, found, args)
            || is_sort && !self.refetch.is_empty()
            || databases().any(|db| keys().any(|key| self.refetch.is_stale(db, key)));
        let written = databases()
            .flat_map(|db| found.row.written_keys(args).map(move |key| Name::new(db, key)));
        if is_left {
            written.for_each(|name| self.refetch.add(name));
        } else if other_db.is_some() || keys().nth(1).is_some() {
            self.derived.extend(written);
        }
        is_left
    }

    fn change_indexes(
        &mut self,
        target: &mut Target,
        change: Change,
        args: Args<'_>,
    ) -> Result<()> {
        let name = args.at(1);
        let subject = format!("{} \"{}\"", propagated::name(args), name.escape_ascii());
        match change {
            Change::Create if self.db != 0 => {
                target.skipped.add(&subject, "an index outside database 0")
            }
            Change::Unsupported(what) => target.skipped.add(&subject, what),
            _ if self.db != 0 && change != Change::Opaque => Ok(()),
            Change::Create => indexes::create(target, name, &Vec::from_iter(args.from(2))),
            Change::Drop => indexes::remove(target, name),
            Change::DropWithKeys => {
                // The source's index may have had other keys, so the source is asked about each.
                indexes::delete_keys(target, name, |key| self.refetch.add(Name::new(0, key)))?;
                indexes::remove(target, name)
            }
            Change::Alter | Change::Opaque => {
                let all = self.refetch.with_source(indexes::read)?;
                for index in all.iter().filter(|it| change == Change::Opaque || it.name == name) {
                    indexes::remove(target, &index.name)?;
                    indexes::create(target, &index.name, &index.arguments)?;
                }
                Ok(())
            }
            Change::Irrelevant => Ok(()),
        }
    }

    fn apply_to_all(&mut self, target: &mut Target, args: Args<'_>, words: &[&[u8]]) -> Result<()> {
        let skipped = target.skipped.keys.get_or_insert_default();
        let mut db = 0;
        if args.is(0, "FLUSHALL") {
            skipped.clear();
        } else if args.is(0, "FLUSHDB") {
            skipped.remove(&self.db);
            db = self.db;
        } else if let (true, Some(a), Some(b)) =
            (args.is(0, "SWAPDB"), number(args, 1), number(args, 2))
        {
            self.refetch.swap(a, b);
            let swapped = [(b, skipped.remove(&a)), (a, skipped.remove(&b))];
            skipped.extend(swapped.into_iter().filter_map(|(db, keys)| Some((db, keys?))));
        } else if let (true, [_, _, code]) = (args.is(1, "LOAD"), words) {
            // FLUSHALL after an earlier import has left its libraries.
            return target.call_all(0, &[b"FUNCTION", b"LOAD", b"REPLACE", code]);
        }
        if db < target.databases { target.call_all(db, words) } else { Ok(()) }
    }

    /// Returns a key that was left out, if the command needs it: it would leave a fragment, or a wrong result.
    fn missing_key<'a>(
        &self,
        target: &mut Target,
        found: Found,
        args: Args<'a>,
    ) -> Option<&'a [u8]> {
        let mut keys = found.row.keys.positions(args).map(|at| args.at(at));
        match (found.full_name, target.skipped.of(self.db)) {
            ("del" | "unlink", Some(skipped)) => {
                keys.for_each(|key| _ = skipped.remove(key));
                None
            }
            ("del" | "unlink" | "pexpireat" | "persist", _) => None,
            _ if self.db >= target.databases => keys.next(),
            (_, skipped) => skipped.and_then(|skipped| keys.find(|&key| skipped.contains(key))),
        }
    }
}

/// Returns whether the target can execute a command as it is.
fn fits(target: &Target, found: Found, args: Args<'_>, first: &[u8]) -> bool {
    let is_in_slot = || {
        found.row.keys.positions(args).skip(1).all(|at| slot_of(args.at(at)) == slot_of(first))
            && found.row.run.check_slots.is_none_or(|check| check(args).is_ok())
    };
    args.from(0).all(|arg| arg.len() <= target.bulk_max) && (!target.has_slots || is_in_slot())
}
