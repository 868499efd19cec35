//! As in Redis, FLUSHALL and a FLUSHDB of database 0 also drop the indexes of search. That comes last, so that a flush
//! which is refused changes nothing.

use crate::cluster::metadata::Edit;
use crate::command::Found;
use crate::resp::Error;
use crate::resp::raw::encode_error;
use crate::server::{Call, Server};
use bytes::Bytes;

/// The indexes that existed when a request began, and that it has to drop.
#[derive(Default)]
pub(super) struct Doomed(Vec<u64>);

impl Doomed {
    pub(super) fn of(call: &Call<'_>, found: Found) -> Self {
        Doomed(call.flushed_indexes(found))
    }

    /// Drops the indexes if the nodes have flushed. Returns the reply for the client.
    pub(super) async fn drop_after(self, server: &Server, reply: Bytes) -> Bytes {
        if self.0.is_empty() || reply.starts_with(b"-") {
            return reply;
        }
        match server.metadata.submit(Edit::DropIndexes(self.0)).await {
            Ok(Ok(_)) => reply,
            _ => encode_error(&Error::new(
                "CLUSTERDOWN the keys are deleted, but the indexes may still exist: see `larder cluster status`, and \
                 repeat the request",
            )),
        }
    }
}
