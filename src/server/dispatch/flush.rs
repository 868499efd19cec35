//! As in Redis, a flush of database 0 also drops the indexes of search. That comes first, since a flush has several
//! paths: a local node, the links, or a transaction across nodes.

use super::{Call, Outcome};
use crate::cluster::metadata::{Edit, Edited};
use crate::command::{Action, Found};
use crate::resp::{Args, Error};
use crate::server::metadata::retry_soon;
use tokio::sync::oneshot::{Receiver, error::TryRecvError};

/// Returns `None` once the flush itself may run.
#[cold]
pub(super) fn drop_indexes(call: &mut Call<'_>, found: Found, args: Args<'_>) -> Option<Outcome> {
    if call.pending.is_none() {
        let is_valid =
            args.len() == 1 || args.len() == 2 && (args.is(1, "ASYNC") || args.is(1, "SYNC"));
        let has_their_keys = call.server.store.is_none()
            && (call.session.db() == 0 || found.action == Action::FlushAll);
        let ids = Some(call.server.search.ids())
            .filter(|ids| is_valid && has_their_keys && !ids.is_empty())?;
        *call.pending = Some(Box::new(call.server.metadata.submit(Edit::DropIndexes(ids))));
    }
    // Any other state is that of the flush, which has begun.
    let error = match call.pending.as_mut()?.downcast_mut::<Receiver<Edited>>()?.try_recv() {
        Err(TryRecvError::Empty) => {
            retry_soon(call.session);
            return Some(Outcome::Wait);
        }
        Err(TryRecvError::Closed) => Some(Error::CLUSTER_DOWN),
        Ok(edited) => edited.err().map(Error::from),
    };
    *call.pending = None;
    error.map(|error| call.refuse(error))
}
