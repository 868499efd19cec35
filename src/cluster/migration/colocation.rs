//! How the rules of `colocate` change while their keys are in use. A node keeps exactly the keys whose slots it owns under
//! the stored rules, so storing other rules is the only commit point. Before it, the leader takes a [`Proposal`]
//! through three stages, each when all members have agreed to the last one:
//!
//! 1. *search*: nodes find the keys whose slots would change, and serve as before.
//! 2. *drain*: requests of clients that concern these keys are held back, and those in flight end. Coordinators subscribe
//!    to such channels at their next nodes too.
//! 3. *copy*: nodes execute nothing that concerns these keys, and copy them to their next primaries. There they are in
//!    foreign slots, and so hidden. A node agrees when those have them as safely as their own keys.
//!
//! Any doubt drops the proposal, and so does another slot table. From the second stage until a process has acted on the
//! decision, its nodes move no slots, and neither they nor their successors remove keys of foreign slots. With other
//! rules, every store rehashes its keys, also that of a standby. Files and streams know keys only by name, so it does not
//! matter whether their writer or their reader does that first. Then nodes remove what is foreign: the originals, or the
//! copies.
//!
//! `migration/colocation.rs` takes the steps of a process, and `membership/node/colocation.rs` those of a node.

pub(crate) mod planner;

use crate::cluster::table::Epoch;
use crate::store::Bulk;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The name of the setting.
pub(crate) const NAME: &str = "colocate";
/// For how long the leader waits for a member that says nothing: during the search, and in later stages.
pub(crate) const SEARCH_MS: u64 = 7000;
pub(crate) const HALT_MS: u64 = 1000;

/// See the module.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Stage {
    Search,
    Drain,
    Copy,
}

/// Rules that are to replace those in force.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Proposal {
    /// Random.
    pub(crate) id: u32,
    /// As [`Rules`](crate::slot::Rules) writes them.
    pub(crate) rules: String,
    /// `None` if it was stored below feature level 2. The leader drops such a proposal.
    pub(crate) stage: Option<Stage>,
    /// The table under which keys are copied.
    pub(crate) epoch: Epoch,
    /// A node that finds more keys ends its search.
    pub(crate) keys_max: Option<u64>,
}

/// What a member says about the stage of the proposal in its metadata.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) enum Vote {
    Agreed,
    /// It is making progress.
    Working,
    /// It starts or stops, moves slots, exports keys, or cannot reach another node.
    Busy,
    /// There are too many keys, or a node has no memory for them.
    TooLarge,
}

/// What the heartbeats of a member say for the rules.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Survey {
    /// A cluster-aware client has used it lately.
    pub(crate) has_aware_clients: bool,
    /// The prefixes whose transactions have just crossed nodes at a coordinator, and how many a second.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) crossing: Vec<(String, u64)>,
    /// The automatic prefixes that its process has not needed for long.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) idle: Vec<String>,
    /// The keys that a node has by each automatic prefix.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) gathered: BTreeMap<String, Bulk>,
    /// Its `maxmemory`; 0 is none.
    pub(crate) bytes_max: u64,
    /// The affected keys that its search has found, by the member number of their next primary.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) found: Vec<(u16, Bulk)>,
    /// How much memory further keys may take, during a search; `None` if it has no limit, or evicts anyway.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) room: Option<u64>,
}
