//! Runs a script or function at the coordinator, with each of its calls as a step of a transaction.

use crate::command::Found;
use crate::coordinator::plan::transaction::Origin;
use crate::coordinator::router::txn::{Halt, Mode, Txn};
use crate::resp::{Args, Error};
use crate::server::Client;
use std::sync::Arc;

/// Runs a client's script within a transaction. Its reply, which may be an error, is known then.
pub(super) async fn run(
    _: &mut Txn,
    _: &Arc<Client>,
    _: (Found, Args<'_>),
    _: Mode<'_>,
) -> Result<Origin, Halt> {
    Err(Halt::Fail(Error::CROSS_SLOT))
}
