//! Transactions across nodes, as a member sees them.

pub(super) mod atomicity;
pub(crate) mod ledger;
pub(super) mod note;
pub(crate) mod packed;
