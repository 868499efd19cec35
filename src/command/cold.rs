//! What commands need of the values on disk, and what keeps them from needing too much. See `store/tier.rs`.

use super::room::{leaves, stored_bytes};
use super::{Action, Found, flag};
use crate::resp::{Args, Error};
use crate::spec::Spec;
use crate::store::Read;
use crate::store::{Bound, ColdValue, Keyspace, Store, allocated};
use std::collections::HashSet;
use std::sync::Arc;

pub(crate) const UNREADABLE: Error = Error::new(
    "ERR the value that this command would change could not be read from disk, so its key was evicted",
);
const NO_ROOM_TO_PROTECT: Error = Error::new(
    "OOM this write would turn values on disk into keys that are never evicted, and those would not fit into \
     'maxmemory': give the keys a TTL, or choose maxmemory-policy allkeys-lru",
);

/// Returns whether a FETCH needs a value that is on disk.
pub(super) fn fetches_cold(args: Args<'_>) -> bool {
    !args.is(4, "RESIDENT") && !args.is(4, "TYPE")
}

/// Returns the keys whose values a request is expected to need.
pub(crate) fn needed_keys<'a>(
    store: &Store,
    found: Found,
    args: Args<'a>,
) -> impl Iterator<Item = &'a [u8]> + use<'a> {
    let (row, needs_any) = (found.row, found.action != Action::FetchValue || fetches_cold(args));
    let is_script = row.run.runs.is_some() || row.wraps_script();
    let needs =
        is_script.then(|| store.tier.scripts.of(row.unwrapped(args).get(1).unwrap_or_default()));
    let keys = row.opened_keys(args).take_while(move |_| needs_any).enumerate();
    keys.filter(move |&(number, _)| needs.is_none_or(|needs| needs(number))).map(|(_, key)| key)
}

/// Returns the cold values that some requests are expected to need, each once, in the order of the requests. Each request
/// comes with its database.
pub(crate) fn needed_values<'a>(
    keyspace: &mut Keyspace<'_>,
    requests: impl Iterator<Item = (u8, (Found, Args<'a>))>,
) -> Vec<ColdValue> {
    let (Some(store), mut values) = (keyspace.store(), Vec::new()) else { return Vec::new() };
    for (db, (found, args)) in requests {
        let keys = needed_keys(store, found, args);
        values.extend(keys.filter_map(|key| keyspace.cold_value(db, key)));
        // A value returns to memory if its key can no longer be evicted.
        if found.action == Action::Persist {
            values.extend(keyspace.cold_value(db, args.at(1)).filter(|value| {
                !store.tier.may_evict(false)
                    || !value.as_ref().is_plain_string() && store.budget.keeps_lasting()
            }));
        }
    }
    if values.len() > 1 {
        let mut seen = HashSet::new();
        values.retain(|value| seen.insert(value.as_ref().id()));
    }
    values
}

/// Returns how much memory the cold values take that some writes bring back. The writes' shards must be locked.
///
/// # Errors
/// Those that could then not be evicted, as strings that have become counters, would not fit.
pub(crate) fn returning_bytes<'a>(
    keyspace: &mut Keyspace<'_>,
    requests: impl Iterator<Item = (u8, &'a Spec, Args<'a>)>,
) -> Result<usize, Error> {
    let (mut seen, mut bytes, mut protected) = (HashSet::new(), 0, 0);
    let selected = keyspace.db;
    for (db, spec, args) in requests {
        keyspace.db = db;
        for key in spec.changed_keys(args) {
            let cold = keyspace.cold_bytes(db, key).filter(|_| seen.insert((db, key)));
            // The change may move the value into the allocator's next size class.
            let Some(cold) = cold.map(|it| allocated(it + stored_bytes(spec, args))) else {
                continue;
            };
            bytes += cold;
            if spec.has(flag::DENYOOM) && keyspace.bound_of(key, leaves(spec), 0) != Bound::Limit {
                protected += cold;
            }
        }
    }
    keyspace.db = selected;
    let has_room = |store: &Store| store.tier.can_protect(&store.budget, protected);
    if protected == 0 || keyspace.store().is_none_or(has_room) {
        Ok(bytes)
    } else {
        Err(NO_ROOM_TO_PROTECT)
    }
}

/// Prepares each command of a script or a transaction on a store with a disk tier.
#[derive(Default)]
pub(crate) struct ColdChanges {
    /// The cold values that the running command changes.
    reads: Vec<Arc<Read>>,
    /// The keys that were evicted because their values were unreadable, with their databases.
    pub(crate) lost: Vec<(u8, Vec<u8>)>,
}

impl ColdChanges {
    /// Frees the values of the last command, and reads the cold values that the next one changes. Its shards must be locked.
    ///
    /// # Errors
    /// One of them is unreadable. An earlier command may have seen that its key exists, so this one would leave a
    /// fragment of the value.
    #[inline(never)]
    pub(crate) fn prepare(
        &mut self,
        keyspace: &mut Keyspace<'_>,
        (db, spec, args): (u8, &Spec, Args<'_>),
    ) -> Result<(), Error> {
        self.reads.clear();
        keyspace.free_garbage();
        keyspace.await_disk(0);
        keyspace.db = db;
        for key in spec.changed_keys(args) {
            if !keyspace.hold(db, key, &mut self.reads) {
                self.lost.push((db, key.to_vec()));
            }
            if self.lost.iter().any(|it| it.0 == db && it.1 == key) && !keyspace.contains(key) {
                return Err(UNREADABLE);
            }
        }
        Ok(())
    }
}
