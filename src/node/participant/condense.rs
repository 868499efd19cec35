//! Replaces the steps that have written a key again and again by its draft. So a transaction holds about as much as its
//! values take, however long it runs.

use super::apply::request;
use crate::command::{Found, flag, lookup, parcel_of};
use crate::resp::ArgsBuf;
use crate::state::transactions::ledger::{Step, Work};
use crate::store::{Store, Stored};
use std::collections::{BTreeMap, BTreeSet};

/// A branch is condensed when it has doubled, and grown by this many bytes.
const SLACK_BYTES: usize = 1 << 20;

/// Condenses the steps of a branch if that is due. All of them must have been drafted.
pub(super) fn condense(work: &mut Work, store: &Store, (scratch, now): (&Store, u64)) {
    // Subscribers expect the events of each step.
    if work.bytes < 2 * work.condensed + SLACK_BYTES || store.lock_none(0, now).has_notifications()
    {
        return;
    }
    let mut replaced = choose(work);
    for (at, mut step) in std::mem::take(&mut work.steps).into_iter().enumerate() {
        if let Some(keys) = replaced.remove(&at)
            && let Some((id, args)) = step.request.take()
        {
            work.bytes = work.bytes.saturating_sub(args.args().payload_len() + size_of::<Step>());
            *work.replaced.entry(id).or_default() += 1;
            keys.iter().for_each(|key| add_draft(work, (&step, key), (scratch, now)));
        }
        if step.request.is_some() || step.is_queued {
            work.steps.push(step);
        }
    }
    work.condensed = work.bytes;
}

fn is_write(step: &Step) -> bool {
    request(step).is_some_and(|(found, _)| found.row.has(flag::WRITE))
}

/// Returns the positions of the steps to replace, each with the keys that it is the last to write.
fn choose(work: &Work) -> BTreeMap<usize, Vec<Vec<u8>>> {
    // A command that uses other keys than it names, or another database, may depend on any earlier step.
    let names_all = |found: Found| !found.row.lock.is_whole() && !found.row.has(flag::NAMES_DB);
    let steps = work.steps.iter().enumerate().rev();
    let steps = steps.filter_map(|(at, step)| Some((at, step, request(step)?)));
    let steps = steps.take_while(|&(.., (found, _))| names_all(found));
    let mut held: BTreeMap<(u8, &[u8]), usize> = BTreeMap::new();
    for (_, step, (found, args)) in steps.clone() {
        let written = || found.row.written_keys(args);
        let share = (args.payload_len() + size_of::<Step>()) / written().count().max(1);
        written().for_each(|key| *held.entry((step.db, key)).or_default() += share);
    }
    held.retain(|(db, key), bytes| {
        let draft = work.layers.get(db).and_then(|layer| layer.drafts.get(*key));
        draft.is_some_and(|draft| {
            *bytes > 2 * (size_of::<Step>() + key.len() + draft.as_ref().map_or(0, Stored::bytes))
        })
    });
    let (mut replaced, mut seen) = (BTreeMap::new(), BTreeSet::new());
    for (at, step, (found, args)) in steps {
        let written = || found.row.written_keys(args);
        if is_write(step)
            && written().next().is_some()
            && written().all(|key| held.contains_key(&(step.db, key)))
        {
            let last = written().filter(|&key| seen.insert((step.db, key)));
            replaced.insert(at, last.map(<[u8]>::to_vec).collect());
        } else {
            // It stays, and needs its keys as the earlier steps leave them.
            found.row.keys.positions(args).for_each(|at| _ = held.remove(&(step.db, args.at(at))));
        }
    }
    replaced
}

/// Adds steps that set a key to its draft, in place of the last one that has written it.
fn add_draft(work: &mut Work, (last, key): (&Step, &[u8]), (scratch, now): (&Store, u64)) {
    let parcel = work.layer(last.db).drafts.get(key).cloned().flatten().and_then(|draft| {
        let mut keyspace = scratch.lock_all(last.db, now);
        keyspace.put_back(key, draft);
        let parcel = parcel_of(&mut keyspace, key);
        keyspace.take_out(key);
        parcel
    });
    let requests = match parcel {
        Some(parcel) => vec![ArgsBuf::build(&[b"LARDER", b"PUT", key, &parcel])],
        // Its watchers must learn that it has existed meanwhile.
        None => vec![ArgsBuf::build(&[b"SET", key, b""]), ArgsBuf::build(&[b"UNLINK", key])],
    };
    for args in requests {
        work.bytes += args.args().payload_len() + size_of::<Step>();
        work.steps.push(Step {
            request: lookup(args.args()).ok().map(|found| found.id).zip(Some(args)),
            events: String::new(),
            is_queued: false,
            reply: None,
            ..*last
        });
    }
}
