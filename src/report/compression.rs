//! What compression saves.

use serde::{Deserialize, Serialize};

/// The section about compression; for a coordinator, the sums over its nodes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Savings {
    /// The number of compressed values, and how many more bytes they would take otherwise.
    pub(crate) values: u64,
    pub(crate) saved_bytes: u64,
    pub(crate) dictionaries: u64,
    pub(crate) dictionary_bytes: u64,
    /// Estimated from a sample: the memory that could still be saved if all values were compressed.
    pub(crate) possible_bytes: u64,
    /// Estimated too, the largest first.
    pub(crate) prefixes: Vec<PrefixSavings>,
    /// Set in a coordinator's own report until it is merged: see `Report::conceal`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_secret: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct PrefixSavings {
    pub(crate) prefix: String,
    pub(crate) saved_bytes: u64,
}

impl Savings {
    /// Returns the memory that keys need at least, given what they use. It errs on the low side: a move that begins in
    /// vain does less harm than a refusal of keys that would fit.
    pub(crate) fn least(&self, used_bytes: u64) -> u64 {
        let least = used_bytes.saturating_sub(self.possible_bytes);
        least.saturating_sub(self.saved_bytes.saturating_add(self.possible_bytes).min(least) / 5)
    }

    /// Returns the bytes that are saved on a prefix, if any.
    pub(crate) fn of(&self, prefix: &str) -> Option<u64> {
        self.prefixes.iter().find(|it| it.prefix == prefix).map(|it| it.saved_bytes)
    }
}
