//! The indexes of search.

use serde::{Deserialize, Serialize};

/// An index; for a coordinator, the sums over its nodes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct IndexReport {
    pub(crate) name: String,
    pub(crate) keys: u64,
    /// The keys that are left out, because a field is malformed.
    pub(crate) failures: u64,
    pub(crate) bytes: u64,
    /// From 0 to 1, at the node that has got least far.
    pub(crate) built: f64,
    /// Building has stopped until memory is free.
    pub(crate) lacks_memory: bool,
}

impl IndexReport {
    pub(super) fn add_to(self, sums: &mut Vec<IndexReport>) {
        let Some(sum) = sums.iter_mut().find(|it| it.name == self.name) else {
            return sums.push(self);
        };
        sum.keys += self.keys;
        sum.failures += self.failures;
        sum.bytes += self.bytes;
        sum.lacks_memory |= self.lacks_memory;
        sum.built = sum.built.min(self.built);
    }
}
