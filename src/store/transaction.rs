//! Room for the writes of a transaction, which is admitted or refused as a whole.

use super::Keyspace;
use super::error::Error;
use super::eviction::policy::Policy;

impl Keyspace<'_> {
    /// Makes room before the first of several writes. Each has a size (key and value), and a number of bytes by which
    /// its value may grow beyond that. If the policy may evict any key, room for the other writes is made later, so a
    /// transaction may write more than the limit in total; then only a write that can never fit is refused.
    ///
    /// # Errors
    /// Out of memory if they cannot all fit.
    pub(crate) fn make_room_for_all(
        &mut self,
        writes: impl Iterator<Item = (usize, usize)>,
    ) -> Result<(), Error> {
        let Some(store) = self.store() else { return Ok(()) };
        let (mut largest, mut grown, mut total) = (0, 0, 0usize);
        for (size, growth) in writes {
            let bytes = size.saturating_add(growth);
            (largest, grown) = (largest.max(size), grown.max(bytes));
            total = total.saturating_add(super::needed(bytes));
        }
        match store.budget.policy() {
            Policy::NoEviction => self.free_room(total),
            policy if policy.is_volatile() => self.make_room(total),
            _ if !store.budget.could_fit(grown) => Err(Error::OutOfMemory),
            // Nothing is evicted for growth yet: the write may fail, for example because the value is of another type.
            _ => self.make_room(largest),
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::store::{Error, Policy, Store};

    const KB: usize = 1 << 10;

    /// Fills a store with keys that do not expire, until it refuses.
    fn full(policy: Policy) -> Store {
        let store = Store::new(64 * KB as u64, policy);
        for number in 0..200 {
            let key = format!("key{number}");
            let mut keyspace = store.lock_keys(0, 1, [key.as_bytes()].into_iter());
            if keyspace.make_room(KB).is_ok() {
                let value = vec![b'x'; KB - key.len()];
                keyspace
                    .put(key.as_bytes(), value[..].into(), crate::store::Expiry::Never)
                    .unwrap();
            }
        }
        store
    }

    fn admits(store: &Store, writes: &[usize]) -> bool {
        store.lock_all(0, 1).make_room_for_all(writes.iter().map(|&size| (size, 0))).is_ok()
    }

    #[test]
    fn writes_are_admitted_together() {
        let store = Store::new(64 * KB as u64, Policy::NoEviction);
        let half = store.budget.limit() as usize / 2 - store.budget.used();
        assert!(admits(&store, &[half, 0]));
        assert!(!admits(&store, &[half, half]), "each of them would fit");
        assert!(!admits(&full(Policy::NoEviction), &[KB]));
        assert!(!admits(&full(Policy::VolatileLru), &[KB]), "nothing expires");
        let evicts = full(Policy::AllkeysLru);
        assert!(admits(&evicts, &[20 * KB; 10]), "more than the limit, one after another");
        assert!(!admits(&evicts, &[KB, 65 * KB]), "one that never fits");
    }

    #[test]
    fn nothing_is_evicted_in_advance_for_values_that_may_grow() {
        let store = full(Policy::AllkeysLru);
        let keys = || store.lock_all(0, 1).databases()[0].keys;
        let before = keys();
        let admit = |growth| store.lock_all(0, 1).make_room_for_all([(1, growth)].into_iter());
        assert_eq!(admit(50 * KB), Ok(()));
        let after = keys();
        assert!(before > 40 && after + 5 > before, "{after} of {before}");
        assert_eq!(admit(65 * KB), Err(Error::OutOfMemory), "it never fits");
    }
}
