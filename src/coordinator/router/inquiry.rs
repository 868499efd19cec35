//! Asks a member what became of a request whose reply was lost. If the member's process has failed, its standby answers.

use super::Router;
use crate::coordinator::link::participants::{Inbox, Line};
use crate::resp::raw::text;
use crate::server::timeout;
use crate::state::transactions::ledger::verb::Verb;
use crate::stats::Timestamp;
use bytes::Bytes;
use std::rc::Rc;
use std::time::Duration;

/// Pause before the next attempt, unless a table arrives.
const PAUSE: Duration = Duration::from_millis(20);

impl Router {
    /// Returns the connection for transactions to the process that has a member's number now.
    async fn line_to(&self, member: u16) -> Option<Rc<Line>> {
        let table = self.routes().shared_table();
        let link = self.routes().participant_link(table.node(table.position(member)?).id?).ok()?;
        link.line(table.epoch()).await.ok()
    }

    /// Sends a verb until the member answers it, for as long as a request waits from `since` on. Returns the string in the
    /// answer, or `None` if the member does not know the id.
    pub(crate) async fn inquire(
        &self,
        member: u16,
        id: u64,
        verb: Verb<'_>,
        since: Timestamp,
    ) -> Option<Bytes> {
        while !self.is_overdue(since, Timestamp::now()) {
            self.routes().table().position(member)?;
            let asking = async {
                let inbox = Inbox::with_id(id);
                self.line_to(member).await?.send(&inbox, verb, b"", true);
                inbox.replies().await.ok()?.pop()
            };
            let answer = tokio::select! {
                answer = timeout(self.wait_max(), asking) => answer.ok().flatten(),
                () = self.table_changed() => continue,
            };
            if let Some(answer) = answer {
                return text(&answer)
                    .filter(|_| answer.starts_with(b"$"))
                    .map(|it| answer.slice_ref(it));
            }
            drop(timeout(PAUSE, self.table_changed()).await);
        }
        None
    }
}
