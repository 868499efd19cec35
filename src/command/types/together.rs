//! Reads the values of several keys at once, for commands that need all of them.

use crate::disk::DUE_BYTES_MAX;
use crate::resp::Error;
use crate::store::{Keyspace, ValueRef};
use std::collections::HashSet;

const TOO_MANY_AT_ONCE: Error = Error::new(
    "OOM this command needs more values from disk at once than fit into 'maxmemory': use fewer keys at a time",
);

/// Does the same as [`Keyspace::read_all`].
///
/// # Errors
/// The values on disk would not fit into memory together.
pub(super) fn read_together<'s, 'k>(
    keyspace: &'s mut Keyspace<'_>,
    keys: impl Iterator<Item = &'k [u8]> + Clone,
) -> Result<Vec<Option<ValueRef<'s>>>, Error> {
    if let Some(store) = keyspace.store().filter(|store| store.tier.is_in_use()) {
        let (db, distinct) = (keyspace.db, HashSet::<&[u8]>::from_iter(keys.clone()));
        let sizes = Vec::from_iter(distinct.iter().filter_map(|key| keyspace.cold_bytes(db, key)));
        let bytes: usize = sizes.iter().sum();
        if sizes.len() > 1 && bytes > DUE_BYTES_MAX && !store.budget.could_hold(bytes) {
            return Err(TOO_MANY_AT_ONCE);
        }
    }
    Ok(keyspace.read_all(keys))
}
