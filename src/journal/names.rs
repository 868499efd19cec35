//! The names of the keys that some records change.

use super::record::{Damaged, Record, Records};

/// Each key as its database, the length of its name in four bytes, and its name. A key may be there several times.
#[derive(Clone, Default)]
pub(crate) struct Names {
    encoded: Vec<u8>,
    /// The records have flushed or swapped a database, or have changed too many keys to name them.
    is_all: bool,
}

impl Names {
    /// The most bytes of names.
    pub(crate) const BYTES_MAX: usize = 16 << 20;

    pub(crate) fn add_block(&mut self, block: &[u8]) {
        for record in Records(block).flatten() {
            match record {
                Record::String(key, ..)
                | Record::Value(key, ..)
                // The removal of its source follows.
                | Record::Carry(key, ..)
                | Record::Removal(key)
                | Record::Edit(key, _) => {
                    self.encoded.push(key.db);
                    self.encoded.extend((key.name.len() as u32).to_le_bytes());
                    self.encoded.extend_from_slice(key.name);
                }
                Record::Flush(_) | Record::Swap(..) => self.is_all = true,
                Record::Portion { .. } | Record::Use { .. } | Record::Time(_) => {}
            }
        }
    }

    /// Returns the encoded names of several lists, or `None` if they stand for all keys.
    pub(crate) fn join<'a>(all: impl Iterator<Item = &'a Names>) -> Option<Vec<u8>> {
        let mut joined = Vec::new();
        for names in all {
            if names.is_all || joined.len() + names.encoded.len() > Names::BYTES_MAX {
                return None;
            }
            joined.extend_from_slice(&names.encoded);
        }
        Some(joined)
    }

    /// Returns the databases and names in the result of [`Names::join`].
    pub(crate) fn decode(mut encoded: &[u8]) -> Result<Vec<(u8, &[u8])>, Damaged> {
        let mut keys = Vec::new();
        while let Some((&[db, ref len @ ..], rest)) = encoded.split_first_chunk::<5>() {
            let (name, rest) =
                rest.split_at_checked(u32::from_le_bytes(*len) as usize).ok_or(Damaged)?;
            if usize::from(db) >= crate::store::DATABASES_MAX {
                return Err(Damaged);
            }
            keys.push((db, name));
            encoded = rest;
        }
        encoded.is_empty().then_some(keys).ok_or(Damaged)
    }
}
