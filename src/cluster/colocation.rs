//! How the rules of `colocate` change. Stores keep keys by slot, so no name whose slot changes may be in use.
//!
//! 1. The authority stores a [`Proposal`]. Each member notes any use of such a name from then on, and searches its keys.
//!    It serves as before, so a refusal disturbs nobody.
//! 2. If all vote for it, the authority stores it as final. Each member holds requests back, and votes again.
//! 3. The authority stores the new rules if all still agree, and otherwise drops the proposal. Only then does a member
//!    go on, so no two serve under different rules.

use serde::{Deserialize, Serialize};

/// The name of the setting.
pub(crate) const NAME: &str = "colocate";
/// For how long the authority waits for the first votes, and for the final ones.
pub(crate) const SEARCH_MS: u64 = 7000;
pub(crate) const HALT_MS: u64 = 1000;

/// Rules that are to replace those in force.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Proposal {
    /// Random.
    pub(crate) id: u32,
    pub(crate) rules: String,
    pub(crate) is_final: bool,
}

/// What a member says about the proposal in its metadata.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Vote {
    Agreed,
    HasKeys,
    InUse,
    /// It has just started, or cannot hold its requests back in time.
    Busy,
}
