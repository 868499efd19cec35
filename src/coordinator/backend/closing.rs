//! What a control link carries about other links if only one end knows that their connections have broken
//! (`state/leases.rs` is the node's side).

use super::handshake::text_of;
use crate::resp::ErrorCode;
use crate::resp::raw::elements;
use bytes::BytesMut;
use std::collections::BTreeMap;
use tokio::sync::oneshot;

/// Maximum number of links that are closed with one heartbeat, whose reply they delay.
const UNLINKS_MAX: usize = 256;

/// The links whose connections the node has to close: their names, and whom to tell when it has.
#[derive(Default)]
pub(crate) struct Unlinks(Vec<(String, oneshot::Sender<()>)>);

impl Unlinks {
    /// Adds a link. The result is ready when the node has closed it.
    pub(crate) fn add(&mut self, link: &str) -> oneshot::Receiver<()> {
        let (closed, confirmed) = oneshot::channel();
        self.0.push((link.to_owned(), closed));
        confirmed
    }

    /// Returns the names of the first links that somebody still waits for.
    pub(crate) fn next(&mut self) -> Vec<String> {
        self.0.retain(|(_, closed)| !closed.is_closed());
        self.0.iter().take(UNLINKS_MAX).map(|(link, _)| link.clone()).collect()
    }

    /// Handles the replies about the links that [`Unlinks::next`] has returned.
    pub(crate) fn note(&mut self, replies: &[BytesMut]) {
        let asked: Vec<_> = self.0.drain(..replies.len()).collect();
        for ((link, closed), reply) in asked.into_iter().zip(replies) {
            if ErrorCode::of_reply(&reply) == Some(ErrorCode::TryAgain) {
                self.0.push((link, closed));
            } else {
                closed.send(()).ok();
            }
        }
    }
}

/// The connections of tracking clients by generation, and whom to tell if the node has closed them.
#[derive(Default)]
pub(crate) struct TrackingLinks(BTreeMap<u64, oneshot::Sender<()>>);

impl TrackingLinks {
    /// Adds a connection. The result is ready when the node has closed it.
    pub(crate) fn add(&mut self, generation: u64) -> oneshot::Receiver<()> {
        let (closed, reported) = oneshot::channel();
        self.0.insert(generation, closed);
        reported
    }

    /// Forgets connections that have ended. Returns whether there were any before, which the node remembers until it is
    /// asked.
    pub(crate) fn prune(&mut self) -> bool {
        let had_any = !self.0.is_empty();
        self.0.retain(|_, closed| !closed.is_closed());
        had_any
    }

    /// Handles the reply to `LARDER CLOSED`.
    pub(crate) fn note(&mut self, reply: &[u8]) {
        for element in elements(reply).unwrap_or_default() {
            let generation = text_of(&reply[element]).parse().ok();
            if let Some(closed) = generation.and_then(|generation| self.0.remove(&generation)) {
                closed.send(()).ok();
            }
        }
    }
}
