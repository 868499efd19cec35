//! The multiplexer of a connection between members: yamux, with its frames coalesced.
//!
//! Each request has a stream of its own, and yamux flushes after the frames that open it, carry the message and close
//! it. Each flush would be encrypted and sent separately, and wake the other member. So a flush waits until the other
//! tasks of this thread have had their turns. Noise buffers the frames meanwhile.

use libp2p::core::upgrade::{InboundConnectionUpgrade, OutboundConnectionUpgrade, UpgradeInfo};
use libp2p::futures::future::Ready;
use libp2p::futures::{AsyncRead, AsyncWrite, FutureExt};
use libp2p::yamux;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::task::{JoinHandle, yield_now};

/// Rounds of the scheduler for which a flush waits: a request goes to the driver, and its answer back to the connection.
const ROUNDS: usize = 2;

/// The upgrade of a connection to yamux.
#[derive(Clone, Default)]
pub(crate) struct Yamux(yamux::Config);

impl UpgradeInfo for Yamux {
    type Info = &'static str;
    type InfoIter = std::iter::Once<Self::Info>;

    fn protocol_info(&self) -> Self::InfoIter {
        self.0.protocol_info()
    }
}

impl<C: AsyncRead + AsyncWrite + Send + Unpin + 'static> InboundConnectionUpgrade<C> for Yamux {
    type Output = yamux::Muxer<Coalescing<C>>;
    type Error = io::Error;
    type Future = Ready<io::Result<Self::Output>>;

    fn upgrade_inbound(self, inner: C, info: Self::Info) -> Self::Future {
        self.0.upgrade_inbound(Coalescing { inner, delay: None }, info)
    }
}

impl<C: AsyncRead + AsyncWrite + Send + Unpin + 'static> OutboundConnectionUpgrade<C> for Yamux {
    type Output = yamux::Muxer<Coalescing<C>>;
    type Error = io::Error;
    type Future = Ready<io::Result<Self::Output>>;

    fn upgrade_outbound(self, inner: C, info: Self::Info) -> Self::Future {
        self.0.upgrade_outbound(Coalescing { inner, delay: None }, info)
    }
}

/// A buffered stream whose flushes are delayed.
pub(crate) struct Coalescing<C> {
    inner: C,
    /// Ends [`ROUNDS`] after the first unflushed write. It is a task because yamux polls a flush many times in one turn.
    delay: Option<JoinHandle<()>>,
}

impl<C: AsyncRead + Unpin> AsyncRead for Coalescing<C> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_read(cx, buf)
    }
}

impl<C: AsyncWrite + Unpin> AsyncWrite for Coalescing<C> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.delay.get_or_insert_with(|| {
            crate::task::spawn(async {
                for _ in 0..ROUNDS {
                    yield_now().await;
                }
            })
        });
        Pin::new(&mut self.inner).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if let Some(delay) = &mut self.delay {
            // It fails only if the runtime stops.
            drop(ready!(delay.poll_unpin(cx)));
            self.delay = None;
        }
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_close(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use libp2p::futures::AsyncWriteExt;
    use libp2p::futures::io::BufWriter;

    fn stream() -> Coalescing<BufWriter<Vec<u8>>> {
        Coalescing { inner: BufWriter::new(Vec::new()), delay: None }
    }

    #[tokio::test]
    async fn the_frames_of_a_turn_are_sent_together() {
        let mut stream = stream();
        for frame in ["open ", "data ", "close"] {
            stream.write_all(frame.as_bytes()).await.unwrap();
            assert!(stream.flush().now_or_never().is_none());
        }
        assert!(stream.inner.get_ref().is_empty());
        stream.flush().await.unwrap();
        assert_eq!(stream.inner.get_ref(), b"open data close");
        assert!(stream.flush().now_or_never().is_some(), "there is nothing to wait for");
    }

    #[tokio::test]
    async fn further_frames_do_not_postpone_the_first() {
        let mut stream = stream();
        for _ in 0..ROUNDS + 3 {
            stream.write_all(b"x").await.unwrap();
            stream.flush().now_or_never();
            yield_now().await;
        }
        assert!(!stream.inner.get_ref().is_empty());
    }
}
