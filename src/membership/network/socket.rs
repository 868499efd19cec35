//! Adapts a [`Stream`] to the I/O traits of `futures`, which libp2p uses, and sets the port from which members dial.

use super::address::{multiaddr, socket_addr};
use crate::net::Stream;
use crate::net::interfaces::{is_own, source};
use libp2p::core::transport::{DialOpts, ListenerId, PortUse, TransportError, TransportEvent};
use libp2p::futures::{AsyncRead, AsyncWrite};
use libp2p::{Multiaddr, Transport};
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::ReadBuf;

/// A connection between members, below the preface.
pub(crate) struct Socket(pub(crate) Stream);

impl Socket {
    fn inner(self: Pin<&mut Self>) -> Pin<&mut Stream> {
        Pin::new(&mut self.get_mut().0)
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        let mut buf = ReadBuf::new(buf);
        ready!(tokio::io::AsyncRead::poll_read(self.inner(), cx, &mut buf))?;
        Poll::Ready(Ok(buf.filled().len()))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        tokio::io::AsyncWrite::poll_write(self.inner(), cx, buf)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        tokio::io::AsyncWrite::poll_write_vectored(self.inner(), cx, bufs)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        tokio::io::AsyncWrite::poll_flush(self.inner(), cx)
    }

    fn poll_close(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        tokio::io::AsyncWrite::poll_shutdown(self.inner(), cx)
    }
}

/// A transport that dials from a new port each time. By default, libp2p dials from the port on which it listens: a
/// member that dialled another one with the same port at another address of this machine was connected to itself.
pub(crate) struct NewPorts<T> {
    pub(crate) inner: T,
    /// It listens on `0.0.0.0` or `::`.
    pub(crate) is_on_all_addresses: bool,
}

impl<T: Transport + Unpin> Transport for NewPorts<T> {
    type Output = T::Output;
    type Error = T::Error;
    type ListenerUpgrade = T::ListenerUpgrade;
    type Dial = T::Dial;

    fn listen_on(
        &mut self,
        id: ListenerId,
        addr: Multiaddr,
    ) -> Result<(), TransportError<Self::Error>> {
        self.inner.listen_on(id, addr)
    }

    fn remove_listener(&mut self, id: ListenerId) -> bool {
        self.inner.remove_listener(id)
    }

    fn dial(
        &mut self,
        addr: Multiaddr,
        opts: DialOpts,
    ) -> Result<Self::Dial, TransportError<Self::Error>> {
        self.inner.dial(addr, DialOpts { port_use: PortUse::New, ..opts })
    }

    fn poll(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<TransportEvent<Self::ListenerUpgrade, Self::Error>> {
        let mut event = std::task::ready!(Pin::new(&mut self.inner).poll(cx));
        // Of a point-to-point interface, as in a VPN, libp2p takes the peer's address for its own, and never dials that.
        if let TransportEvent::NewAddress { listen_addr, .. } = &mut event
            && self.is_on_all_addresses
            && let Some(peer) = socket_addr(listen_addr).filter(|addr| !is_own(addr))
            && let Some(own) = source(&peer)
        {
            *listen_addr = multiaddr((own.ip(), peer.port()).into());
        }
        Poll::Ready(event)
    }
}
