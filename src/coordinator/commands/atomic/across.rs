//! Commands whose keys are on several nodes, and depend on each other.

use crate::command::Found;
use crate::coordinator::router::txn::{Halt, Mode, Txn};
use crate::resp::{Args, Error};
use bytes::Bytes;

/// Executes a command within a transaction. Returns its reply, which may be an error.
pub(super) async fn execute(_: &mut Txn, _: (Found, Args<'_>), _: Mode<'_>) -> Result<Bytes, Halt> {
    Err(Halt::Fail(Error::CROSS_SLOT))
}
