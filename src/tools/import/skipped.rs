//! What Larder cannot hold: it stops the import, or is named and left out.

use crate::client::outcome::remark;
use anyhow::{Result, bail};
use std::collections::{BTreeMap, HashSet};

/// So many are named; the others are only counted.
const NAMED_MAX: u64 = 100;
/// Bytes of a name that are shown.
const NAME_MAX: usize = 200;

/// A key and its database.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Name {
    pub(super) db: u64,
    pub(super) key: Vec<u8>,
}

impl Name {
    pub(super) fn new(db: u64, key: &[u8]) -> Self {
        Name { db, key: key.to_vec() }
    }
}

/// Names a key in a message.
pub(super) fn name_key(db: u64, name: &[u8]) -> String {
    let (shown, more) = if name.len() > NAME_MAX { (&name[..NAME_MAX], "...") } else { (name, "") };
    let shown =
        str::from_utf8(shown).map_or_else(|_| shown.escape_ascii().to_string(), str::to_owned);
    format!("key \"{shown}{more}\" of database {db}")
}

pub(super) struct Skipped {
    is_allowed: bool,
    pub(super) count: u64,
    /// The skipped keys by database, while a server is followed.
    pub(super) keys: Option<BTreeMap<u64, HashSet<Vec<u8>>>>,
}

impl Skipped {
    pub(super) fn new(is_allowed: bool) -> Self {
        Skipped { is_allowed, count: 0, keys: None }
    }

    pub(super) fn add(&mut self, subject: &str, what: &str) -> Result<()> {
        if !self.is_allowed {
            bail!(
                "{subject} has what Larder cannot hold: {what}; --skip-unsupported leaves it out"
            );
        }
        self.count += 1;
        if self.count <= NAMED_MAX {
            remark(&format!("Skipped {subject}: {what}"));
        }
        Ok(())
    }

    pub(super) fn add_key(&mut self, db: u64, name: &[u8], what: &str) -> Result<()> {
        if let Some(keys) = &mut self.keys {
            keys.entry(db).or_default().insert(name.to_vec());
        }
        self.add(&name_key(db, name), what)
    }

    pub(super) fn of(&mut self, db: u64) -> Option<&mut HashSet<Vec<u8>>> {
        self.keys.as_mut()?.get_mut(&db)
    }
}
