//! Checks the watched keys of an EXEC across nodes. Their slots are locked from before the check until the commit.

use crate::coordinator::backend::handshake::within;
use crate::coordinator::router::Router;
use crate::coordinator::router::dedicated::answer;
use crate::coordinator::router::scheduler::member::{Mode, Watch};
use crate::resp::{EXEC, MULTI};
use std::time::Duration;

/// A watched key counts as changed if its node takes longer than this to reply. A node that is cut off from its standby
/// and from the leader holds the reply back, and the locks of the EXEC would outlast the default `busy-reply-threshold`.
const CHECK_MAX: Duration = Duration::from_secs(3);

impl Watch {
    /// Returns whether the nodes can still tell if a key has changed.
    pub(super) fn is_on(&self, router: &Router) -> bool {
        self.links.epoch == router.routes().table().epoch() && !self.is_checked
    }

    /// Asks the nodes by an empty transaction, which does not wait for locks.
    pub(super) async fn has_changed(&mut self, Mode { db, proto, .. }: Mode) -> bool {
        let request = [MULTI, EXEC].concat();
        let asked = Vec::from_iter(
            self.links.dedicated_links.iter().map(|it| it.ask(proto, db, &request, 2)),
        );
        self.is_checked = true;
        let replies = async {
            let mut has_changed = false;
            for reply in asked {
                has_changed |= !answer(reply).await.is_ok_and(|reply| reply == "*0\r\n");
            }
            has_changed
        };
        within(CHECK_MAX, replies).await.unwrap_or(true)
    }
}
