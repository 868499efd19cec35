//! The listings that a node has begun for a coordinator's KEYS, until that coordinator asks for their names
//! (`coordinator/commands/listing.rs`).

use crate::store::Listing;
use parking_lot::Mutex;

/// After this time, a coordinator is taken to have given up. Until then, the names of changed keys pile up.
const KEPT_MS: u64 = 30_000;

struct Begun {
    id: u64,
    until_ms: u64,
    listing: Listing,
}

/// Dropping a listing locks shards, and [`Listings::add`] is called with shards locked. So no listing may be dropped under
/// this lock, or the two would deadlock.
#[derive(Default)]
pub(crate) struct Listings(Mutex<Vec<Begun>>);

impl Listings {
    pub(crate) fn add(&self, id: u64, listing: Listing, now_ms: u64) {
        self.0.lock().push(Begun { id, until_ms: now_ms + KEPT_MS, listing });
    }

    /// Takes the latest listing with an id. Earlier ones belong to attempts that were given up.
    pub(crate) fn take(&self, id: u64) -> Option<Listing> {
        self.remove(|it| it.id == id).pop().map(|it| it.listing)
    }

    /// Drops the listings for which no coordinator has asked in time.
    pub(crate) fn sweep(&self, now_ms: u64) {
        self.remove(|it| it.until_ms <= now_ms);
    }

    fn remove(&self, holds: impl FnMut(&mut Begun) -> bool) -> Vec<Begun> {
        self.0.lock().extract_if(.., holds).collect()
    }
}
