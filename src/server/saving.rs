//! Clients that wait for a snapshot (SAVE), while their worker serves the others.

use super::replies::Replies;
use crate::command::Found;
use crate::resp::{Error, Output, Reply};
use crate::state::{Client, NodeState};
use crate::stats::WorkerStats;
use crate::task::spawn_local;
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use tokio::sync::oneshot;

/// Requests a save, and replies when it has ended.
pub(super) fn wait(
    node: &NodeState,
    (client, replies): (&Arc<Client>, &Rc<RefCell<Replies>>),
    stats: &Arc<WorkerStats>,
    found: Found,
) {
    let (sender, receiver) = oneshot::channel();
    node.saves.request(Some(sender));
    client.note_command(found.id);
    client.connection_state.note_work(true);
    let place = replies.borrow_mut().reserve(0, true);
    let (client, replies, stats) = (client.clone(), Rc::downgrade(replies), stats.clone());
    spawn_local(async move {
        let Ok(result) = receiver.await else { return client.kill() };
        client.connection_state.note_work(false);
        stats.executed(found.id, 1, 0, result.is_err().into());
        let mut output = Output::default();
        let mut reply = Reply::new(&mut output, client.proto());
        match result {
            Ok(()) => reply.ok(),
            Err(reason) => {
                let error = Error::from(format!("ERR {reason}"));
                reply.error(&error);
                stats.error(error.code());
            }
        }
        if let Some(replies) = replies.upgrade() {
            replies.borrow_mut().fill_from(place, &mut output);
        }
    });
}
