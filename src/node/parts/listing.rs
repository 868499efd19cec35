//! KEYS, SCAN, DBSIZE and RANDOMKEY in a transaction: what the store replies, corrected by the drafts.

use super::apply::execute;
use crate::command::{Context, Found, GlobPattern, lookup, scan_cursor};
use crate::coordinator::reply::{elements, int, text};
use crate::resp::{Args, ArgsBuf, Output, Reply};
use crate::slot::SLOTS;
use crate::state::ledger::{Layer, Step};
use crate::store::SlotCursor;
use std::ops::Range;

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
        let stored = elements(stored)?.into_iter().filter_map(|at| text(&stored[at]));
        let stored =
            stored.filter(|&key| layer.source.is_some() && !layer.drafts.contains_key(key));
        let pattern = GlobPattern::new(self.pattern);
        let is_wanted = |key: &&[u8]| {
            let Some(Some(draft)) = layer.drafts.get(*key) else { return false };
            let kind = draft.kind().name().as_bytes();
            (pattern.is_all() || pattern.matches(key))
                && self.kind.is_none_or(|wanted| wanted.eq_ignore_ascii_case(kind))
        };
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
    let all = ArgsBuf::build(&[b"KEYS", b"*"]);
    let keys = lookup(all.args()).ok().filter(|_| found.row.name == "randomkey");
    let mut stored = execute(cx, keys.map_or(request, |keys| (keys, all.args())), place, None);
    let mut output = Output::default();
    match correct(layer, request, stored.as_bytes(), &mut Reply::new(&mut output, step.proto)) {
        Some(()) => output,
        None => stored,
    }
}

/// Returns `None` if the store's reply is an error.
fn correct(
    layer: &Layer,
    (found, args): (Found, Args<'_>),
    stored: &[u8],
    reply: &mut Reply<'_>,
) -> Option<()> {
    let keys = match found.row.name {
        "dbsize" => {
            let others = layer.source.and(int(stored)).map_or(0, |all| all - layer.hidden as i64);
            reply.int(others.max(0) + layer.present.len() as i64);
            return Some(());
        }
        "randomkey" => {
            match fastrand::choice(Filter::matching(b"*").keys(layer, stored)?) {
                Some(key) => reply.bulk(key),
                None => reply.null(),
            }
            return Some(());
        }
        "keys" => Filter::matching(args.at(1)).keys(layer, stored)?,
        "scan" => {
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
