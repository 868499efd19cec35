//! A worker's part in a change of `colocate`, which `cluster/migration/colocation.rs` describes.

use super::Router;
use crate::coordinator::link::deliver::{Recipient, Target};
use crate::coordinator::plan::Envelope;
use crate::resp::ArgsBuf;
use crate::server::failure::NodeReply;
use crate::server::sleep;
use crate::state::colocation::{self, Notice};
use crate::stats::Timestamp;
use std::rc::Rc;
use std::sync::mpsc::SyncSender;
use std::time::Duration;
use tokio::sync::mpsc::UnboundedReceiver;

/// Interval at which a drain looks for requests that are not sent yet.
const CHECK: Duration = Duration::from_millis(1);

/// Keeps a receipt until a link has the replies to all earlier requests.
struct Behind(#[expect(dead_code, reason = "held, not read")] SyncSender<()>);

impl Recipient for Behind {
    fn receive(self: Box<Self>, _: NodeReply, _: Timestamp) {}
}

impl Router {
    pub(in crate::coordinator) async fn follow_rules(
        self: Rc<Self>,
        mut notices: UnboundedReceiver<Notice>,
    ) {
        while let Some(notice) = notices.recv().await {
            match notice {
                Notice::Mark(_) => {}
                Notice::Drain(receipt) => self.drain(receipt).await,
                // Blocked clients and transactions look for their nodes again.
                Notice::Resume => self.with_own().iter().for_each(|it| it.changed.notify_waiters()),
            }
        }
    }

    /// Returns this router, and those of clients with their own links.
    fn with_own(self: &Rc<Self>) -> Vec<Rc<Self>> {
        self.own.borrow().values().chain([self]).cloned().collect()
    }

    async fn drain(self: &Rc<Self>, receipt: SyncSender<()>) {
        while self.unsent.has_any() || self.with_own().iter().any(|it| it.waiting.has_any()) {
            if colocation::hold().is_none_or(|hold| hold.is_frozen) {
                return;
            }
            sleep(CHECK).await;
        }
        let ping = ArgsBuf::build(&[b"PING"]);
        for link in self.with_own().iter().flat_map(|it| it.routes().busy_links()) {
            let target = Target::Other(Box::new(Behind(receipt.clone())));
            link.send(Envelope::single(0), Timestamp::now(), target, |out| {
                ping.args().forward_into(out)
            });
        }
    }
}
