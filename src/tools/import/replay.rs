//! Applies the commands that a source sends to its replicas.

use super::propagated::{self, number};
use super::scratch::Scratch;
use super::skipped::name_key;
use super::target::Target;
use super::{across, indexes};
use crate::command::{Action, Found};
use crate::resp::{Args, ArgsBuf};
use crate::slot::slot_of;
use anyhow::{Context, Result, bail};
use smallvec::SmallVec;

#[derive(Default)]
pub(super) struct Replay {
    pub(super) db: u64,
    scratch: Scratch,
    pub(super) writes: u64,
    /// The number of writes that cannot be due to expiry.
    pub(super) updates: u64,
}

impl Replay {
    pub(super) fn apply(&mut self, target: &mut Target, args: Args<'_>) -> Result<()> {
        if !propagated::is_write(&mut self.db, args)? {
            return Ok(());
        }
        if indexes::is_creation(args) {
            return indexes::create(target, args.at(1), &Vec::from_iter(args.from(2)));
        } else if indexes::is_drop(args) {
            return indexes::remove(target, args);
        }
        let ordinary = propagated::ordinary(args);
        let args = ordinary.as_ref().map_or(args, ArgsBuf::args);
        let name = || propagated::name(args);
        let Some(found) = propagated::find(args) else {
            let command = propagated::name_with_key(self.db, args);
            bail!("the source has run {command}, which Larder does not support");
        };
        self.writes += 1;
        self.updates += u64::from(!matches!(found.full_name, "del" | "unlink" | "hdel"));
        let words: SmallVec<[&[u8]; 8]> = args.from(0).collect();
        let Some(key) = found.row.keys.first(args) else {
            return self
                .apply_to_all(target, args, &words)
                .with_context(|| format!("cannot apply {}", name()));
        };
        if let Some(key) = self.missing_key(target, found, args) {
            bail!(
                "the source has run {} on {}, which Larder cannot hold",
                name(),
                name_key(self.db, key)
            );
        }
        if self.db >= target.databases {
            return Ok(());
        }
        if !fits(target, found, args, key) {
            return across::apply(target, &mut self.scratch, self.db, found, args);
        }
        // XCLAIM takes no time of delivery that is in the future. The source ran it no earlier than that.
        let time = target.time;
        if found.action == Action::Claim && args.is(6, "TIME") {
            target.time = time.max(number(args, 7).unwrap_or(0));
        }
        let applied = target.apply(Some(found.full_name), (self.db, key), &words);
        target.time = time;
        applied
    }

    fn apply_to_all(&self, target: &mut Target, args: Args<'_>, words: &[&[u8]]) -> Result<()> {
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
