//! A connection to another server, with the replies that have arrived on it. Only the shared links frame replies
//! themselves (`coordinator/link/carrier.rs`), to pass large ones on without copying them.

use crate::net::Stream;
use crate::resp::Framer;
use anyhow::{Result, anyhow, bail};
use bytes::{Buf, BytesMut};
use std::borrow::BorrowMut;
use std::io;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// A stream, owned or borrowed, and what has arrived on it but is not taken yet.
pub(crate) struct Socket<S = Stream> {
    stream: S,
    framer: Framer,
    buf: BytesMut,
}

impl<S> Socket<S> {
    pub(crate) fn new(stream: S) -> Self {
        Socket { stream, framer: Framer::default(), buf: BytesMut::new() }
    }

    /// Returns the number of bytes that are not taken yet.
    pub(crate) fn buffered(&self) -> usize {
        self.buf.len()
    }

    /// Takes the next reply, if all of it has arrived.
    pub(crate) fn take(&mut self) -> Result<Option<BytesMut>> {
        Ok(self.frame()?.map(|length| self.buf.split_to(length)))
    }

    /// Like [`Socket::take`], but only lends the reply, which is cheaper. Returns whether there was one.
    pub(crate) fn take_with(&mut self, handle: impl FnOnce(&[u8])) -> Result<bool> {
        let Some(length) = self.frame()? else { return Ok(false) };
        handle(&self.buf[..length]);
        self.buf.advance(length);
        Ok(true)
    }

    /// Frees the buffer if it is empty: it would keep the memory of a large reply.
    pub(crate) fn shrink(&mut self) {
        if self.buf.is_empty() {
            self.buf = BytesMut::new();
        }
    }

    fn frame(&mut self) -> Result<Option<usize>> {
        self.framer.frame(&self.buf).map_err(|_| anyhow!("it does not speak the Redis protocol"))
    }
}

impl<S: BorrowMut<Stream>> Socket<S> {
    pub(crate) fn stream(&self) -> &Stream {
        self.stream.borrow()
    }

    pub(crate) async fn send(&mut self, requests: &[u8]) -> io::Result<()> {
        self.stream.borrow_mut().write_all(requests).await?;
        self.stream.borrow_mut().flush().await
    }

    /// Reads once. Returns false at the end of the stream. Nothing is lost if this is cancelled.
    pub(crate) async fn receive(&mut self) -> io::Result<bool> {
        Ok(self.stream.borrow_mut().read_buf(&mut self.buf).await? > 0)
    }

    /// Like [`Socket::receive`], with at least `room` bytes to read into. The end of the stream is an error.
    pub(crate) async fn fill(&mut self, room: usize) -> Result<()> {
        self.buf.reserve(room);
        if !self.receive().await? {
            bail!("it closed the connection");
        }
        Ok(())
    }

    /// Waits for the next `count` replies.
    pub(crate) async fn replies(&mut self, count: usize) -> Result<Vec<BytesMut>> {
        let mut replies = Vec::with_capacity(count);
        while replies.len() < count {
            match self.take()? {
                Some(reply) => replies.push(reply),
                None => self.fill(0).await?,
            }
        }
        Ok(replies)
    }
}

#[cfg(test)]
impl Socket<()> {
    pub(crate) fn with_input(input: &[u8]) -> Self {
        Socket { buf: input.into(), ..Socket::new(()) }
    }
}
