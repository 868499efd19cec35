//! Transactions across nodes, as a member sees them.

pub(super) mod atomicity;
pub(crate) mod ledger;
pub(crate) mod packed;
pub(super) mod note;
