//! How a store is divided: into databases for its clients, and into shards for its workers.

/// Number of databases that clients can select, unless `databases` gives more.
pub(crate) const DATABASES: usize = 16;
/// Number of databases of a store.
pub(crate) const DATABASES_MAX: usize = 64;
/// A set of them, with a bit for each.
pub(crate) type DbSet = u64;

/// Number of shards of a store. With several shards, workers rarely wait for each other. There are few because each has
/// its own LRU order: in a simulation with a busy trace, 16 of them reduced the hit ratio by 0.0002, compared with a
/// single order.
pub(crate) const SHARDS: usize = 16;

/// The bit set of all shards.
pub(super) const ALL: u32 = (1 << SHARDS) - 1;

/// Returns the number of the shard for a key with this hash (see `store/hash.rs`).
pub(super) fn shard_index(hash: u64) -> usize {
    (hash >> 32) as usize % SHARDS
}

/// Returns the indexes of the shards in a bit set, in the order in which all commands lock them, so that two of them
/// cannot deadlock.
pub(super) fn indexes(mut shards: u32) -> impl Iterator<Item = usize> {
    std::iter::from_fn(move || {
        let index = (shards != 0).then(|| shards.trailing_zeros() as usize % SHARDS)?;
        shards &= shards - 1;
        Some(index)
    })
}

/// Returns the databases of a set.
pub(crate) fn databases(mut set: DbSet) -> impl Iterator<Item = u8> {
    std::iter::from_fn(move || {
        let db = (set != 0).then(|| set.trailing_zeros() as u8)?;
        set &= set - 1;
        Some(db)
    })
}
