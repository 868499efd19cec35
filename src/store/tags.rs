//! The header of an entry names its database by a tag, which each shard assigns. Flushing one database gives it another
//! tag: entries with the old one are then in no database, and are removed a few at a time. There are twice as many tags
//! as databases, so that a database can be flushed again before that is done.

use super::DATABASES_MAX;

/// Tags of a shard.
pub(super) const TAGS: usize = 2 * DATABASES_MAX;
/// The owner of a tag that no database has.
const NOBODY: u8 = u8::MAX;

/// A key of a shard, with its hash and the tag of its database.
#[derive(Clone, Copy)]
pub(super) struct Name<'a> {
    pub(super) hash: u64,
    pub(super) tag: u8,
    pub(super) key: &'a [u8],
}

/// The tags of the databases in one shard.
#[derive(Clone)]
pub(super) struct Tags {
    of: [u8; DATABASES_MAX],
    owners: [u8; TAGS],
}

impl Tags {
    pub(super) fn new() -> Self {
        let (mut of, mut owners) = ([0; DATABASES_MAX], [NOBODY; TAGS]);
        for db in 0..DATABASES_MAX as u8 {
            (of[usize::from(db)], owners[usize::from(db)]) = (db, db);
        }
        Tags { of, owners }
    }

    /// Returns the tag of a database.
    #[inline]
    pub(super) fn of(&self, db: u8) -> u8 {
        self.of[usize::from(db) % DATABASES_MAX]
    }

    /// Returns the database that has a tag.
    pub(super) fn db(&self, tag: u8) -> Option<u8> {
        Some(self.owners[usize::from(tag) % TAGS]).filter(|&owner| owner != NOBODY)
    }

    /// Returns a tag that no database has, nor any entry according to `is_unused`.
    pub(super) fn free(&self, is_unused: impl Fn(usize) -> bool) -> Option<u8> {
        let free = (0..TAGS).find(|&tag| self.owners[tag] == NOBODY && is_unused(tag));
        free.map(|tag| tag as u8)
    }

    /// Exchanges the tags of two databases.
    pub(super) fn swap(&mut self, a: u8, b: u8) {
        let (of_a, of_b) = (self.of(a), self.of(b));
        self.of.swap(a.into(), b.into());
        self.owners.swap(of_a.into(), of_b.into());
    }

    /// Gives a database a free tag instead of the one it has, which it returns.
    pub(super) fn replace(&mut self, db: u8, tag: u8) -> u8 {
        let old = std::mem::replace(&mut self.of[usize::from(db)], tag);
        self.owners[usize::from(old)] = NOBODY;
        self.owners[usize::from(tag)] = db;
        old
    }
}
