//! Subscription changes and messages that are waiting to be sent to nodes.

use super::topic::Subscription;
use crate::resp::{Error, Output, put_bulk};
use crate::slot::slot_of;
use bytes::BytesMut;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::{Notify, oneshot};

/// Maximum memory of the messages that other nodes have not published yet, in bytes.
const MESSAGES_MAX: usize = 64 << 20;
/// Memory of a message in addition to its text and the name of its channel, also while it is on its way.
const MESSAGE_MEMORY: usize = 256;

const FULL: Error = Error::new(
    "ERR too many earlier messages for channels of other nodes are still in flight; this one was not published",
);
const TOO_LARGE: Error = Error::new(
    "ERR a script can publish at most 32 MB to channels of other nodes: give the channels the {tag} of its keys",
);

/// The beginning of the push message by which a node of a fixed list asks a coordinator to publish at another node. The
/// channel and the text follow.
pub(crate) const HANDED_BACK: &[u8] = b">3\r\n$7\r\npublish\r\n";

/// Messages for channels of other nodes that scripts or transactions have published. They have to be passed on before
/// the reply is sent: if they were lost in a crash afterwards, neither the publisher nor the subscribers would know.
#[derive(Default)]
pub(crate) struct Publications {
    /// For each message in the outbox: ready when it is published, or counts as lost.
    in_flight: Vec<oneshot::Receiver<()>>,
    /// On a node of a fixed list: push messages for the coordinator.
    handed_back: BytesMut,
}

impl Publications {
    /// The pause of a session that only makes its connection wait for the messages.
    pub(crate) const PAUSE: Duration = Duration::from_micros(1);

    /// Adds a message to an outbox.
    ///
    /// # Errors
    /// It has too many already.
    pub(crate) fn send(
        &mut self,
        outbox: &Outbox,
        channel: &[u8],
        text: &[u8],
    ) -> Result<(), Error> {
        self.in_flight.push(outbox.add_message(channel, text)?);
        Ok(())
    }

    /// Waits until all messages that were sent are published, or count as lost.
    pub(crate) async fn settled(self) {
        for message in self.in_flight {
            // Nothing is ever sent: the sender is dropped with the receipt.
            message.await.ok();
        }
    }

    /// Keeps a message for the coordinator that has sent the current request.
    ///
    /// # Errors
    /// The messages of this request are too large together.
    pub(crate) fn hand_back(&mut self, channel: &[u8], text: &[u8]) -> Result<(), Error> {
        // The coordinator's outbox needs room for those of other nodes, too.
        if self.handed_back.len() + channel.len() + text.len() > MESSAGES_MAX / 2 {
            return Err(TOO_LARGE);
        }
        self.handed_back.extend_from_slice(HANDED_BACK);
        [channel, text].into_iter().for_each(|part| put_bulk(&mut self.handed_back, part));
        Ok(())
    }

    /// Inserts the messages for the coordinator before the reply to their request, which begins at `start`.
    #[cold]
    pub(crate) fn insert_handed_back(&mut self, out: &mut Output, start: usize) {
        if !self.handed_back.is_empty() {
            let mut all = out.split_to(start);
            all.extend_owned(std::mem::take(&mut self.handed_back));
            all.append(out);
            *out = all;
        }
    }
}

/// A client that waits until the nodes have confirmed its subscriptions.
pub(crate) struct Unconfirmed {
    pub(crate) subscriptions: Vec<Subscription>,
    pub(crate) sender: oneshot::Sender<()>,
}

/// A message that another node has to publish.
pub(crate) struct Message {
    pub(crate) channel: Vec<u8>,
    pub(crate) text: Vec<u8>,
    pub(crate) receipt: Receipt,
}

/// A message is in flight until its receipt is dropped. It then counts as lost, unless the receipt was confirmed.
pub(crate) struct Receipt {
    bytes: usize,
    /// The slot of its channel, until it is published.
    slot: Option<u16>,
    ledger: Arc<Ledger>,
    /// Ends the wait of the publisher when it is dropped.
    _awaited: oneshot::Sender<()>,
}

impl Receipt {
    /// Records that the node has published the message.
    pub(crate) fn confirm(mut self) {
        self.slot = None;
    }
}

impl Drop for Receipt {
    fn drop(&mut self) {
        self.ledger.bytes.fetch_sub(self.bytes, Relaxed);
        if let Some(slot) = self.slot {
            self.ledger.note_lost(slot);
        }
    }
}

/// The messages in flight, and the lost ones.
#[derive(Default)]
struct Ledger {
    bytes: AtomicUsize,
    /// The slots of the channels.
    lost: parking_lot::Mutex<BTreeSet<u16>>,
    has_lost: Notify,
}

impl Ledger {
    fn note_lost(&self, slot: u16) {
        self.lost.lock().insert(slot);
        self.has_lost.notify_one();
    }
}

/// What has not been sent to the nodes yet.
#[derive(Default)]
pub(crate) struct Updates {
    /// Subscriptions that may have begun, ended, or got another number of subscribers.
    pub(crate) changed: Vec<Subscription>,
    /// Clients that wait for confirmation.
    pub(crate) waiting: Vec<Unconfirmed>,
    /// Messages, in order.
    pub(crate) messages: Vec<Message>,
}

/// Collects updates for the nodes. One task sends them.
#[derive(Default)]
pub(crate) struct Outbox {
    updates: Mutex<Updates>,
    ledger: Arc<Ledger>,
    filled: Notify,
}

impl Outbox {
    fn lock(&self) -> MutexGuard<'_, Updates> {
        self.updates.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records a subscription that may have changed.
    pub(crate) fn note_change(&self, subscription: Subscription) {
        self.lock().changed.push(subscription);
        self.filled.notify_one();
    }

    /// Returns a receiver that is notified when the nodes have confirmed the latest changes of these subscriptions.
    pub(crate) fn confirmed(&self, subscriptions: Vec<Subscription>) -> oneshot::Receiver<()> {
        let (sender, receiver) = oneshot::channel();
        self.lock().waiting.push(Unconfirmed { subscriptions, sender });
        self.filled.notify_one();
        receiver
    }

    /// Adds a message that another node has to publish. The result is ready when it is no longer in flight.
    ///
    /// # Errors
    /// There are too many already.
    fn add_message(&self, channel: &[u8], message: &[u8]) -> Result<oneshot::Receiver<()>, Error> {
        let bytes = channel.len() + message.len() + MESSAGE_MEMORY;
        let add = |before| Some(before + bytes).filter(|&all| all <= MESSAGES_MAX);
        self.ledger.bytes.try_update(Relaxed, Relaxed, add).map_err(|_| FULL)?;
        let (slot, (sender, settled)) = (Some(slot_of(channel)), oneshot::channel());
        let receipt = Receipt { bytes, slot, ledger: self.ledger.clone(), _awaited: sender };
        let (channel, text) = (channel.to_vec(), message.to_vec());
        self.lock().messages.push(Message { channel, text, receipt });
        self.filled.notify_one();
        Ok(settled)
    }

    /// Returns whether a message is in flight.
    pub(crate) fn has_messages(&self) -> bool {
        self.ledger.bytes.load(Relaxed) > 0
    }

    /// Records that a message for a channel of this slot may be lost.
    pub(crate) fn note_lost(&self, slot: u16) {
        self.ledger.note_lost(slot);
    }

    /// Waits until messages may have been lost, and takes the slots of their channels.
    pub(crate) async fn lost(&self) -> BTreeSet<u16> {
        self.ledger.has_lost.notified().await;
        std::mem::take(&mut self.ledger.lost.lock())
    }

    /// Waits until there may be updates. If several tasks wait, only one continues.
    pub(crate) async fn filled(&self) {
        self.filled.notified().await;
    }

    /// Wakes the task that waits next, after another one has waited in its place.
    pub(crate) fn wake_next(&self) {
        self.filled.notify_one();
    }

    /// Takes the updates.
    pub(crate) fn take(&self) -> Updates {
        std::mem::take(&mut self.lock())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_have_a_limit() {
        let outbox = Outbox::default();
        let half = vec![0; MESSAGES_MAX / 2];
        assert!(outbox.add_message(b"news", &half).is_ok());
        assert_eq!(outbox.add_message(b"news", &half).err(), Some(FULL));
        assert!(outbox.add_message(b"news", b"hi").is_ok());
        let messages = outbox.take().messages;
        assert_eq!(messages.len(), 2);
        assert_eq!((&messages[1].channel[..], &messages[1].text[..]), (&b"news"[..], &b"hi"[..]));
        // They are on their way.
        assert_eq!(outbox.add_message(b"news", &half).err(), Some(FULL));
        drop(messages);
        assert!(outbox.add_message(b"news", &half).is_ok());
    }
}
