//! Passes on messages that scripts have published to channels of other nodes.
//!
//! The script has succeeded by then, so nobody can be given an error if a message is lost: the node may be busy or out of
//! reach, or too many messages may be in flight. Instead, the node is told to close its subscribers, among them the
//! links of coordinators, which then close theirs. Only the slots of lost messages are kept, which bounds the memory.
//!
//! A server that crashes cannot do that. So the reply to the script waits while its messages are in flight: at a node of
//! a cluster (`server/connection/pause.rs`), or at the coordinator of a fixed list (`coordinator/link/withholding.rs`).

use super::{LinkChoice, Router};
use crate::coordinator::plan::Part;
use crate::coordinator::plan::gather::Sink;
use crate::resp::{ArgsBuf, Proto};
use crate::server::{Server, sleep};
use crate::state::Message;
use crate::stats::Timestamp;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// Pause between attempts to report losses.
const PAUSE: Duration = Duration::from_millis(100);

/// Sends a message to the node of a slot, which has to publish it.
pub(crate) fn publish(router: &Router, slot: u16, Message { channel, text, receipt }: Message) {
    let primary = router.routes().primary(slot);
    if let Some(node) = primary {
        send(router, node, &[b"PUBLISH", &channel, &text], Sink::Receipt(Some(receipt)));
    }
}

/// Has nodes close their subscribers after messages for them were lost. Repeats that until they have.
pub(crate) async fn report_losses(router: Rc<Router>, server: Arc<Server>) {
    let outbox = &server.relayed.outbox;
    loop {
        let mut by_node: BTreeMap<usize, Vec<u16>> = BTreeMap::new();
        for slot in outbox.lost().await {
            match router.routes().primary(slot) {
                Some(node) => by_node.entry(node).or_default().push(slot),
                None => outbox.note_lost(slot),
            }
        }
        // All are sent before the table, and with it the numbers of the nodes, can change.
        let ask = |(node, slots)| {
            let (sender, reply) = oneshot::channel();
            send(
                &router,
                node,
                &[b"CLIENT", b"KILL", b"TYPE", b"pubsub"],
                Sink::Task(Some(sender)),
            );
            (router.routes().control(node), slots, reply)
        };
        for (control, slots, reply) in by_node.into_iter().map(ask).collect::<Vec<_>>() {
            match reply.await {
                Ok(Ok(reply)) if reply.starts_with(b":") => tracing::warn!(
                    node = control.addr,
                    "messages of scripts may not have reached a node: closed its subscribers"
                ),
                _ => slots.into_iter().for_each(|slot| outbox.note_lost(slot)),
            }
        }
        sleep(PAUSE).await;
    }
}

fn send(router: &Router, node: usize, words: &[&[u8]], sink: Sink) {
    let started = Timestamp::now();
    let choice = LinkChoice::internal(Proto::Resp2, started);
    router.scatter(sink, choice, vec![Part::whole(node, 0, ArgsBuf::build(words).args())]);
}
