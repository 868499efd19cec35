//! The section about transactions across nodes, which only members of a cluster have.

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Transactions {
    /// The settings in force.
    pub(crate) atomicity: String,
    pub(crate) colocate: String,
    pub(crate) automatic: Vec<AutomaticRule>,
    /// Counted by each coordinator for its own clients.
    pub(crate) committed: u64,
    pub(crate) failed: u64,
    pub(crate) conflicts: u64,
    /// The batches that were committed, the requests in them, and the most requests in one.
    pub(crate) batches: u64,
    pub(crate) batched_requests: u64,
    pub(crate) largest_batch: u64,
    pub(crate) awaited_keys: Vec<AwaitedKey>,
    pub(crate) pipeline_waits: u64,
    /// Of a node, or of all nodes of a coordinator.
    pub(crate) parts_locked: u64,
    pub(crate) parts_in_doubt: u64,
    pub(crate) worth_a_rule: Vec<Candidate>,
    pub(crate) parts: Vec<NodeBranches>,
}

/// A key for which transactions have waited at least so many times.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct AwaitedKey {
    pub(crate) key: String,
    pub(crate) waits: u64,
}

/// A rule of `colocate` that the leader has added by itself.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct AutomaticRule {
    pub(crate) prefix: String,
    /// How many transactions a second had crossed nodes with only such keys.
    pub(crate) crossed_per_s: u64,
    pub(crate) since_unix_s: u64,
}

/// A prefix of all keys of many transactions.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Candidate {
    pub(crate) prefix: String,
    pub(crate) transactions: u64,
}

/// The branches of transactions at a node, which JSON and metrics call parts.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct NodeBranches {
    pub(crate) node: String,
    pub(crate) locked: u64,
    pub(crate) in_doubt: u64,
}

impl Transactions {
    pub(crate) fn add_node(&mut self, addr: &str, its: &Transactions) {
        let (locked, in_doubt) = (its.parts_locked, its.parts_in_doubt);
        self.parts_locked = self.parts_locked.saturating_add(locked);
        self.parts_in_doubt = self.parts_in_doubt.saturating_add(in_doubt);
        self.parts.push(NodeBranches { node: addr.to_owned(), locked, in_doubt });
    }
}
