//! Keeps clients' writes of exempt keys below their ceiling. See `store/exemptions.rs`.

use super::Keyspace;
use crate::store::exemptions::SMALL_BYTES_MAX;
use crate::store::{Error, Exemptions, Form, Policy, SHARDS, needed};

/// What a write leaves under its key, as far as that is known in advance.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Leaves {
    /// A plain string, or a key with a TTL.
    Cached,
    /// Another value, with the TTL that the key has now.
    Changed,
    /// Another value, without a TTL.
    Lasting,
}

impl Leaves {
    /// Describes a write that replaces a key. `form` is that of a string, and `None` for a value of another type.
    pub(crate) fn of(form: Option<Form>, expires: bool) -> Self {
        if expires || form.is_some_and(|form| !form.is_counter()) {
            Leaves::Cached
        } else {
            Leaves::Lasting
        }
    }
}

/// What limits a write. The variants are ordered from the loosest to the strictest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(crate) enum Bound {
    /// The memory limit, as no exempt key grows.
    #[default]
    Limit,
    /// The ceiling with the allowance of small lasting keys.
    Allowance,
    Ceiling,
}

impl Keyspace<'_> {
    /// Returns whether a key of the selected database exists, and is never evicted.
    pub(crate) fn is_exempt(&self, key: &[u8]) -> bool {
        self.entry(key).is_some_and(|(shard, handle)| shard.is_covered(handle))
    }

    /// Returns whether there are rules for exempt keys, and they meet a condition.
    pub(super) fn has_rules(&self, holds: impl FnOnce(&Exemptions) -> bool) -> bool {
        // The rules of the budget have a lock that all workers share.
        match self.guards.iter().flatten().next() {
            Some(shard) => shard.exemptions().is_some_and(holds),
            None => self.store.and_then(|it| it.budget.exemptions()).is_some_and(|it| holds(&it)),
        }
    }

    /// Returns what limits a write that adds `bytes` bytes to a key of the selected database.
    pub(crate) fn bound_of(&self, key: &[u8], leaves: Leaves, bytes: usize) -> Bound {
        if self.has_rules(|rules| rules.names(self.db, key)) {
            return Bound::Ceiling;
        }
        let entry = self.entry(key).filter(|(shard, handle)| shard.is_live(*handle, self.now));
        let expires = entry.is_some_and(|(shard, handle)| shard.entries.meta(handle).expires());
        let is_lasting = leaves == Leaves::Lasting || leaves == Leaves::Changed && !expires;
        // An import sets `noeviction` for its time. Its keys may exceed the ceiling like those of any file.
        let has_ceiling =
            self.store.is_some_and(|it| it.budget.policy() == Policy::VolatileStringsLru);
        match entry.map_or(0, |(shard, handle)| shard.entries.full_charge(handle)) + bytes {
            _ if !is_lasting || !has_ceiling => Bound::Limit,
            ..=SMALL_BYTES_MAX => Bound::Allowance,
            _ => Bound::Ceiling,
        }
    }

    /// Returns whether exempt keys have no room for a write of `bytes` bytes.
    #[inline]
    pub(crate) fn is_near_ceiling(&self, bytes: usize) -> bool {
        self.store.is_some_and(|store| store.budget.exceeds_ceiling(needed(bytes)))
    }

    /// Admits a write of `bytes` bytes.
    ///
    /// # Errors
    /// Out of memory if exempt keys would exceed the bound.
    pub(crate) fn check_bound(&self, bound: Bound, bytes: usize) -> Result<(), Error> {
        let Some(store) = self.store.filter(|_| bytes > 0 && !self.admits_all && !self.is_copying)
        else {
            return Ok(());
        };
        let is_refused = match bound {
            Bound::Limit => false,
            Bound::Allowance => store.budget.exceeds_allowance(needed(bytes)),
            Bound::Ceiling => self.is_near_ceiling(bytes),
        };
        if is_refused { Err(Error::OutOfMemory) } else { Ok(()) }
    }

    /// Makes room for `bytes` more bytes of a key, which may be exempt.
    ///
    /// # Errors
    /// As [`Keyspace::check_bound`] and [`Keyspace::make_room`].
    pub(crate) fn make_room_for(
        &mut self,
        key: &[u8],
        leaves: Leaves,
        bytes: usize,
    ) -> Result<(), Error> {
        if self.is_near_ceiling(bytes) {
            self.check_bound(self.bound_of(key, leaves, bytes), bytes)?;
        }
        self.make_room(bytes)
    }

    /// Returns the number of exempt keys.
    pub(crate) fn exempt_keys(&mut self) -> u64 {
        let of_shard = |index| self.with_shard(index, |_, shard| shard.exempt_keys() as u64);
        (0..SHARDS).filter_map(of_shard).sum()
    }
}
