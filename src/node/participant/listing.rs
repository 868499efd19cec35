//! KEYS, SCAN, DBSIZE and RANDOMKEY in a transaction: what the store replies, corrected by the drafts.

use super::apply::execute;
use crate::command::{Action, Context, Found, GlobPattern, lookup, scan_cursor};
use crate::resp::raw::{elements, int, text};
use crate::resp::{Args, ArgsBuf, Output, Reply};
use crate::slot::{SLOTS, slot_of};
use crate::state::transactions::ledger::{Layer, Step};
use crate::store::SlotCursor;
use std::ops::Range;

/// Maximum number of keys that RANDOMKEY looks at.
const DRAWS_MAX: usize = 64;

/// The keys that a request asks for.
struct Filter<'a> {
    slots: Range<u16>,
    pattern: &'a [u8],
    kind: Option<&'a [u8]>,
}

impl<'a> Filter<'a> {
    fn matching(pattern: &'a [u8]) -> Self {
        Filter { slots: 0..SLOTS as u16, pattern, kind: None }
    }

    /// Returns the filter of a call of LARDER SCAN, for the slots that it has finished.
    fn of_scan(args: Args<'a>, next: &[u8]) -> Option<Self> {
        let option = |name| {
            (3..args.len())
                .step_by(2)
                .rfind(|&at| args.is(at, name))
                .and_then(|at| args.get(at + 1))
        };
        let start = SlotCursor::slot_of(scan_cursor(args.at(2)).ok()?);
        let next = scan_cursor(next).ok()?;
        let end = if next == 0 { SLOTS as u16 } else { SlotCursor::slot_of(next).max(start) };
        let pattern = option("MATCH").unwrap_or(b"*");
        Some(Filter { slots: start..end, pattern, kind: option("TYPE") })
    }

    /// Corrects an array of keys from the store.
    fn keys(&self, layer: &'a Layer, stored: &'a [u8]) -> Option<Vec<&'a [u8]>> {
        let pattern = GlobPattern::new(self.pattern);
        let is_wanted = |key: &&[u8]| {
            let Some(Some(draft)) = layer.drafts.get(*key) else { return false };
            let kind = draft.kind().name().as_bytes();
            (pattern.is_all() || pattern.matches(key))
                && self.kind.is_none_or(|wanted| wanted.eq_ignore_ascii_case(kind))
        };
        let stored = elements(stored)?.into_iter().filter_map(|at| text(&stored[at]));
        // Drafts come when their slot is finished. But that may be in a later transaction, behind the cursor.
        let stored = stored.filter(|key| match layer.drafts.contains_key(*key) {
            true => slot_of(key) >= self.slots.end && is_wanted(key),
            false => layer.source.is_some(),
        });
        let drafted = layer.present.range((self.slots.start, vec![])..(self.slots.end, vec![]));
        Some(stored.chain(drafted.map(|(_, key)| &key[..]).filter(is_wanted)).collect())
    }
}

/// Executes a command that reads all keys of a database. All shards must be locked.
pub(super) fn list(
    cx: &mut Context<'_, '_>,
    layer: &Layer,
    request @ (found, _): (Found, Args<'_>),
    step: &Step,
) -> Output {
    let place = (step, layer.source.unwrap_or(step.db));
    if layer.source.is_some() && layer.drafts.is_empty() {
        return execute(cx, request, place, None);
    }
    let mut output = Output::default();
    let reply = &mut Reply::new(&mut output, step.proto);
    let mut ask = |words: &[&[u8]]| {
        let args = ArgsBuf::build(words);
        lookup(args.args())
            .map(|found| execute(cx, (found, args.args()), place, None))
            .unwrap_or_default()
    };
    if found.action == Action::RandomKey {
        match random_key(layer, &mut ask) {
            Some(key) => reply.bulk(&key),
            None => reply.null(),
        }
        return output;
    }
    let mut stored = execute(cx, request, place, None);
    match correct(layer, request, stored.as_bytes(), reply) {
        Some(()) => output,
        None => stored,
    }
}

/// Returns the number of keys that are only in the store, given its reply to DBSIZE.
fn count_others(layer: &Layer, stored: &[u8]) -> usize {
    layer.source.and(int(stored)).map_or(0, |all| (all as usize).saturating_sub(layer.hidden))
}

/// Draws a key from the drafts or the store, on which `ask` executes a command.
fn random_key(layer: &Layer, ask: &mut impl FnMut(&[&[u8]]) -> Output) -> Option<Vec<u8>> {
    let others = count_others(layer, ask(&[b"DBSIZE"]).as_bytes());
    let drafted = || {
        let from = layer.present.range((fastrand::u16(..SLOTS as u16), vec![])..);
        let near: Vec<_> =
            from.chain(&layer.present).take(layer.present.len().min(DRAWS_MAX)).collect();
        fastrand::choice(near).map(|(_, key)| key.clone())
    };
    if others == 0 || fastrand::usize(..others + layer.present.len()) >= others {
        return drafted();
    }
    for _ in 0..DRAWS_MAX {
        let mut drawn = ask(&[b"RANDOMKEY"]);
        match text(drawn.as_bytes()) {
            Some(key) if layer.drafts.contains_key(key) => {}
            key => return key.map(<[u8]>::to_vec).or_else(drafted),
        }
    }
    // The transaction has written nearly all keys, so listing them costs less than it has taken so far.
    let mut all = ask(&[b"KEYS", b"*"]);
    fastrand::choice(Filter::matching(b"*").keys(layer, all.as_bytes())?).map(<[u8]>::to_vec)
}

/// Returns `None` if the store's reply is an error.
fn correct(
    layer: &Layer,
    (found, args): (Found, Args<'_>),
    stored: &[u8],
    reply: &mut Reply<'_>,
) -> Option<()> {
    let keys = match found.action {
        Action::CountKeys => {
            reply.int((count_others(layer, stored) + layer.present.len()) as i64);
            return Some(());
        }
        Action::ListKeys => Filter::matching(args.at(1)).keys(layer, stored)?,
        Action::ScanSlots => {
            let [next, keys] = <[_; 2]>::try_from(elements(stored)?).ok()?;
            let next = text(&stored[next])?;
            reply.array(2);
            reply.bulk(next);
            Filter::of_scan(args, next)?.keys(layer, &stored[keys])?
        }
        _ => return None,
    };
    reply.array(keys.len());
    keys.into_iter().for_each(|key| reply.bulk(key));
    Some(())
}
