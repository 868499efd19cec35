//! A side connection: one beside the links, on which a coordinator registers interests and a node pushes news.

use super::control::Control;
use crate::resp::Socket;
use crate::resp::encode;
use crate::server::sleep_until;
use anyhow::{Result, anyhow};
use bytes::BytesMut;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// Initial size of the buffer for unsent requests.
const OUT_BYTES: usize = 1024;
/// Minimum room for what arrives together.
const READ_BYTES: usize = 16 * 1024;
/// Room for this many requests without a reply is kept after a burst.
const SENT_KEPT: usize = 1024;

/// The requests of a side connection. Each is remembered by a `Tag` until its reply; an `Interest` that the node has
/// refused is registered again later.
pub(crate) struct Side<Tag, Interest> {
    pub(crate) control: Arc<Control>,
    unsent: RefCell<BytesMut>,
    /// In order. The node replies to each request exactly once.
    unanswered: RefCell<VecDeque<Tag>>,
    refused: RefCell<Vec<Interest>>,
    repeats_at: Cell<Option<Instant>>,
    changed: Notify,
}

impl<Tag, Interest> Side<Tag, Interest> {
    pub(crate) fn new(control: Arc<Control>) -> Self {
        Side {
            control,
            unsent: RefCell::default(),
            unanswered: RefCell::default(),
            refused: RefCell::default(),
            repeats_at: Cell::new(None),
            changed: Notify::new(),
        }
    }

    /// Queues a request for the next turn.
    pub(crate) fn send(&self, tag: Tag, words: &[&[u8]]) {
        self.send_with(tag, |unsent| encode(unsent, words.iter().copied()));
    }

    /// Does the same with a request that `write` encodes.
    pub(crate) fn send_with(&self, tag: Tag, write: impl FnOnce(&mut BytesMut)) {
        self.unanswered.borrow_mut().push_back(tag);
        let mut unsent = self.unsent.borrow_mut();
        if unsent.is_empty() {
            unsent.reserve(OUT_BYTES);
            self.wake();
        }
        write(&mut unsent);
    }

    /// Takes the tag of the request whose reply has just arrived.
    pub(crate) fn answered(&self) -> Option<Tag> {
        let mut unanswered = self.unanswered.borrow_mut();
        let tag = unanswered.pop_front();
        if unanswered.is_empty() {
            unanswered.shrink_to(SENT_KEPT);
        }
        tag
    }

    /// Has an interest registered again, after `pause` at the latest.
    pub(crate) fn repeat_later(&self, interest: Interest, pause: Duration) {
        self.refused.borrow_mut().push(interest);
        self.repeats_at.update(|at| at.or_else(|| Some(Instant::now() + pause)));
    }

    /// Forgets the requests of a connection that has ended.
    pub(crate) fn clear(&self) {
        self.unsent.borrow_mut().clear();
        self.unanswered.borrow_mut().clear();
        self.refused.borrow_mut().clear();
        self.repeats_at.set(None);
    }

    /// Ends the current turn, or else the next one.
    pub(crate) fn wake(&self) {
        self.changed.notify_one();
    }

    /// Waits for [`Side::wake`].
    pub(crate) async fn woken(&self) {
        self.changed.notified().await;
    }

    /// Sends the queued requests, and waits until something arrives or there is more to send.
    pub(crate) async fn turn(
        &self,
        socket: &mut Socket,
        repeat: impl FnMut(Interest),
    ) -> Result<()> {
        // The buffer is not kept: it is large after thousands of clients have registered at once.
        socket.send(&self.unsent.take()).await?;
        tokio::select! {
            read = socket.fill(READ_BYTES) => read?,
            () = self.woken() => {}
            () = sleep_until(self.repeats_at.get()) => {
                self.repeats_at.set(None);
                self.refused.take().into_iter().for_each(repeat);
            }
        }
        Ok(())
    }

    /// Runs a connection until it ends or the node is down: a machine that has died closes nothing.
    pub(crate) async fn run(&self, connection: impl Future<Output = Result<()>>) -> Result<()> {
        tokio::select! {
            ended = connection => ended,
            reason = self.control.lost() => Err(anyhow!("{reason}")),
        }
    }
}
