//! Prefetches the memory that the requests of a batch will read.

use crate::command::{Found, Group};
use crate::resp::Args;
use crate::store::{Busy, Keyspace, LockSet, PrefetchStage, Store};
use smallvec::SmallVec;

/// Maximum number of keys that [`keys`] takes.
const KEYS_MAX: usize = u64::BITS as usize;

/// Prefetches what the requests for these keys will read, step by step, so that their cache misses overlap. A single
/// one has nothing to overlap with after the first step.
#[inline(always)]
pub(super) fn keys(hashes: &[u64], mut prefetch: impl FnMut(u64, PrefetchStage) -> bool) {
    for &hash in hashes {
        prefetch(hash, PrefetchStage::Bucket);
    }
    if hashes.len() == 1 {
        return;
    }
    // A bit for each key that may be in an overflow bucket.
    let mut over = 0u64;
    for (number, &hash) in hashes.iter().enumerate() {
        over |= u64::from(prefetch(hash, PrefetchStage::Entry)) << number;
    }
    while over != 0 {
        prefetch(hashes[over.trailing_zeros() as usize], PrefetchStage::Overflow);
        over &= over - 1;
    }
}

/// Locks the shards of a request with several keys, and prefetches for the first ones.
///
/// # Errors
/// A script that has run for too long holds the locks.
pub(super) fn lock_keys<'a, 'k>(
    store: &'a Store,
    names: impl Iterator<Item = &'k [u8]>,
    db: u8,
    now: u64,
) -> Result<Keyspace<'a>, Busy> {
    let (mut wanted, mut first) = (LockSet::default(), SmallVec::<u64, KEYS_MAX>::new());
    for hash in names.map(|name| store.hash(name)) {
        wanted.add_key(hash);
        if first.len() < KEYS_MAX {
            first.push(hash);
        }
    }
    let keyspace = store.request(wanted, db, now)?;
    keys(&first, |hash, what| keyspace.prefetch(hash, what));
    Ok(keyspace)
}

/// Prefetches for the members or fields that requests for one key name, one for each request. Measured with a
/// million members and 16 requests: without it, a third of the CPU time of SISMEMBER goes to cache misses.
#[inline]
pub(super) fn elements<'r>(
    keyspace: &Keyspace<'_>,
    found: Found,
    hash: u64,
    requests: impl Iterator<Item = Args<'r>>,
) {
    let group = found.row.group;
    if found.is_single_key && matches!(group, Group::Hash | Group::Set | Group::SortedSet) {
        // Values follow their fields, and members their scores. A wrong guess only costs time.
        let is_last = group != Group::Hash;
        let element = |args: Args<'r>| args.get(if is_last { (args.len() - 1).max(2) } else { 2 });
        let mut requests = requests.peekable();
        if let Some(key) = requests.peek().map(|args| args.at(1)) {
            keyspace.prefetch_elements(key, hash, requests.filter_map(element));
        }
    }
}
