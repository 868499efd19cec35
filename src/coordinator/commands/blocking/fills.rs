//! LEASEGET with BLOCK. It is tried again after each notification, and never delegated: the node would keep a copy of
//! the value for each waiting client.

use super::Waiting;
use crate::coordinator::link::wakeups::{POLL, Wakeup};
use crate::coordinator::plan::merge::Join;
use crate::coordinator::plan::{Part, Stop};
use crate::resp::is_nothing;
use crate::resp::raw::{encode_error, is_busy};
use crate::server::sleep;
use bytes::Bytes;
use std::time::Instant;

/// The codes of errors that end when a slot has its next primary.
const PASSING: [&str; 2] = ["-TRYAGAIN ", "-CLUSTERDOWN "];

impl Waiting {
    /// Asks for the value or the lease. `watched` is empty at the first attempt. Returns the reply, if there is one.
    pub(super) async fn get_or_lease(&self, watched: &[Option<Wakeup>]) -> Option<Bytes> {
        let notice = watched.iter().flatten().find(|one| one.is_ready());
        let (reply, has_failed) = match self.node(0) {
            Ok(node) => {
                let part = Part::whole(node, self.blocked.db, self.blocked.request.args());
                let answer = self
                    .router
                    .ask_in_detail(&self.caller, self.class, vec![part], Join::Whole)
                    .await;
                (answer.reply, answer.has_failed)
            }
            Err(Stop::Wait) => return None,
            Err(Stop::Fail(error)) => (encode_error(&error), false),
        };
        if !reply.starts_with(b"-") {
            notice.into_iter().for_each(Wakeup::note_used);
        } else if !watched.is_empty() && self.outlasts(&reply, has_failed) {
            // The client may be notified again at once.
            sleep(POLL).await;
            return None;
        }
        (!is_nothing(&reply)).then_some(reply)
    }

    /// Returns whether a client goes on waiting after an error. Repeating its request costs a lease at worst.
    fn outlasts(&self, error: &[u8], has_failed: bool) -> bool {
        let passes = self.router.server().cluster_handle().is_some()
            && (has_failed || PASSING.iter().any(|code| error.starts_with(code.as_bytes())));
        (passes || is_busy(error)) && self.ends_at.is_none_or(|end| Instant::now() < end)
    }
}
