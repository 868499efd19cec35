//! Notifies clients about changes of keys: those that have subscribed to events, and those that track what they have
//! read. Also makes clients retry whose consumer group is lost.

use crate::command::glob_matches;
use crate::state::{Awaited, Channels, Need, NodeHandle, Publication, Tracking, Waiter, Waiters};
use crate::store::Listener;
use std::sync::Arc;

/// Passes on the events of the store.
struct Notifier {
    channels: Arc<Channels>,
    tracking: Arc<Tracking>,
    waiters: Arc<Waiters>,
}

impl Listener for Notifier {
    fn publish(&self, channel: &[u8], message: &[u8]) {
        self.channels.publish(&Publication::new(channel, message), glob_matches);
    }

    fn invalidate(&self, reader: u32, key: &[u8], writer: u64) -> bool {
        self.tracking.invalidate(reader, key, writer)
    }

    fn tracks(&self, reader: u32) -> bool {
        self.tracking.tracks(reader)
    }

    fn invalidate_all(&self, reader: u32) {
        self.tracking.invalidate_all(reader);
    }

    fn changed(&self, _: Option<u8>, key: &[u8], writer: u64) {
        self.tracking.note_change(key, writer);
    }

    fn state_changed(&self, _: u8, _: &[u8]) {}

    /// Unlike other requests that wait for the key, XREADGROUP fails without its stream. The retry finds that out.
    fn lost(&self, db: u8, key: &[u8]) {
        if self.waiters.is_empty() {
            return;
        }
        let mut last = None;
        while let Some((position, waiter)) = self.waiters.next(key, last.as_ref()) {
            if position.db() == db && matches!(position.need(), Need::Notice(Awaited::Group(_))) {
                self.waiters.offer(&position, usize::MAX);
            }
            let is_lost = position.db() == db && matches!(position.need(), Need::Group(_));
            if let Waiter::Request(request, _) = &waiter
                && is_lost
            {
                request.ticket.call();
            }
            last = Some(if is_lost { position } else { position.behind_same_interest() });
        }
    }

    fn flushed(&self) {
        self.tracking.note_flush();
    }

    fn replaced(&self, _: Option<u8>) {}
}

/// Registers the listener that notifies the clients of a server.
pub(super) fn register_listener(node: &NodeHandle) {
    let (channels, tracking) = (node.server.channels.clone(), node.server.tracking.clone());
    let waiters = node.server.waiters.clone();
    node.store.events.set_listener(Notifier { channels, tracking, waiters });
}
