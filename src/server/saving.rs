//! Clients that wait for a snapshot, after SAVE or SHUTDOWN, while their worker serves the others.

use super::replies::Replies;
use crate::cluster::stop::Phase;
use crate::command::Found;
use crate::net::StdStream;
use crate::resp::{Error, Output, Reply};
use crate::state::{Client, NodeState, Server};
use crate::stats::WorkerStats;
use crate::task::spawn_local;
use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

const CHECK_INTERVAL: Duration = Duration::from_millis(50);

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

/// Keeps the connection that has sent SHUTDOWN open until the process exits, as in Redis. A script that copies the files
/// right after `redis-cli shutdown` would otherwise get those of an earlier save.
pub(super) fn hold_until_exit(server: Arc<Server>, mut stream: StdStream) {
    let hold = move || {
        while server.cluster_handle().and_then(|it| it.stop.phase()) != Some(Phase::Failed) {
            std::thread::sleep(CHECK_INTERVAL);
        }
        drop(stream.send(b"-ERR Errors trying to SHUTDOWN. Check logs.\r\n"));
    };
    // Without this thread, the server stops all the same.
    drop(std::thread::Builder::new().name("shutdown".to_owned()).spawn(hold));
}
