//! Withholds the reply to a script until the messages that it has published to channels of other nodes are passed on.
//!
//! A node of a fixed list sends such messages to the coordinator right before that reply. If they are lost because the
//! link breaks or the coordinator crashes, so is the reply: the publisher cannot take them for published.

use super::deliver::{Target, finish};
use super::queue::Expected;
use crate::config::Setting;
use crate::coordinator::plan::gather::{Gather, Sink};
use crate::resp::raw::{elements, text};
use crate::server::{Server, timeout};
use crate::slot::slot_of;
use crate::state::Publications;
use crate::stats::{Timestamp, WorkerStats};
use crate::task::spawn_local;
use std::cell::RefCell;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// Has a message published that a node has handed back, and adds it to those that a reply waits for.
pub(crate) fn pass_on(server: &Server, frame: &[u8], publications: &mut Publications) {
    let (outbox, parts) = (&server.relayed.outbox, elements(frame).unwrap_or_default());
    let part = |at: usize| text(&frame[parts.get(at)?.clone()]);
    if let Some((channel, text)) = part(1).zip(part(2))
        && publications.send(outbox, channel, text).is_err()
    {
        outbox.note_lost(slot_of(channel));
    }
}

/// Waits until messages are published or count as lost, but not as long as their node may be busy.
pub(crate) async fn await_published(server: &Server, publications: Publications) {
    let most = Duration::from_millis(server.config.number_of(Setting::BackendTimeoutMs));
    timeout(most, publications.settled()).await.ok();
}

/// The reply that a link has withheld last. A script may publish any number of messages, which share one task.
#[derive(Default)]
pub(crate) struct Withholding(RefCell<Withheld>);

#[derive(Default)]
struct Withheld {
    /// Receives the reply in place of its target.
    gather: Weak<RefCell<Gather>>,
    publications: Rc<RefCell<Publications>>,
}

impl Withholding {
    /// Passes on a message that a node has handed back, and makes the `next` reply wait for it. This replaces the target
    /// of that reply, so others need no check.
    pub(crate) fn add(
        &self,
        frame: &[u8],
        next: Option<&mut Expected<Target>>,
        server: &Arc<Server>,
        stats: &Arc<WorkerStats>,
    ) {
        let Some(Expected::Reply(target)) = next else {
            // No reply is left to withhold.
            return pass_on(server, frame, &mut Publications::default());
        };
        let mut last = self.0.borrow_mut();
        if !matches!(&*target, Target::Part { gather, .. } if Rc::as_ptr(gather) == last.gather.as_ptr())
        {
            *last = withhold(target, server.clone(), stats.clone());
        }
        pass_on(server, frame, &mut last.publications.borrow_mut());
    }
}

/// Diverts a reply to a task that delivers it after the messages that have come before it.
fn withhold(target: &mut Target, server: Arc<Server>, stats: Arc<WorkerStats>) -> Withheld {
    let (sender, arrived) = oneshot::channel();
    let gather = Gather::new(Sink::Task(Some(sender)), vec![Vec::new()], usize::MAX);
    let withheld = Withheld { gather: Rc::downgrade(&gather), publications: Rc::default() };
    let publications = withheld.publications.clone();
    let target = std::mem::replace(target, Target::Part { gather, index: 0 });
    spawn_local(async move {
        let Ok(reply) = arrived.await else { return };
        await_published(&server, publications.take()).await;
        finish(target, reply, Timestamp::now(), &stats);
    });
    withheld
}
