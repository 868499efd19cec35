//! An encrypted connection that is registered with a runtime. Nothing here is inlined into the path of plain ones.

use super::offer::Offer;
use super::session::Session;
use rustls::ServerConnection;
use std::future::poll_fn;
use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::io::unix::AsyncFd;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, Interest, ReadBuf};
use tokio::net::TcpStream;

/// The first byte of a record of the handshake.
const HANDSHAKE: u8 = 22;
/// A hello is shorter, even with post-quantum keys.
const HELLO_BYTES: usize = 4096;

pub(crate) struct TlsStream(AsyncFd<Arc<Session>>);

// Otherwise every plain connection would grow.
const _: () = assert!(size_of::<TlsStream>() <= size_of::<TcpStream>());

impl TlsStream {
    #[allow(unsafe_code, reason = "other threads share the socket, so tokio cannot own it")]
    pub(crate) fn register(session: Arc<Session>) -> io::Result<Self> {
        // SAFETY: a session owns its socket, which cannot be closed or replaced while this reference exists.
        Ok(TlsStream(unsafe { AsyncFd::register(session) }?))
    }

    pub(crate) fn unregister(self) -> Arc<Session> {
        self.0.into_inner()
    }

    pub(crate) fn session(&self) -> &Session {
        self.0.get_ref()
    }

    /// Performs the handshake of a server. A client that does not speak TLS is sent `hint`.
    pub(crate) async fn accept(
        mut socket: TcpStream,
        offer: Arc<Offer>,
        hint: &str,
    ) -> io::Result<Self> {
        let mut hello = vec![0; HELLO_BYTES];
        let len = socket.peek(&mut hello).await?;
        if len > 0 && hello[0] != HANDSHAKE {
            // An unread request would turn the close into a reset, which may discard the hint.
            socket.read_buf(&mut Vec::<u8>::with_capacity(4096)).await?;
            socket.write_all(hint.as_bytes()).await?;
            return Err(io::Error::new(ErrorKind::InvalidData, "the client does not use TLS"));
        }
        let tls = ServerConnection::new(offer.to(&hello[..len])).map_err(io::Error::other)?;
        drop(hello);
        let stream = Self::register(Session::new(socket.into_std()?, tls.into()))?;
        loop {
            poll_fn(|cx| stream.poll_read_ready(cx)).await?;
            match stream.0.try_io(Interest::READABLE, |session| session.handshake()) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                done => return done.map(|()| stream),
            }
        }
    }

    /// Also sends the records that are left, so that nobody waits for the reply to an unsent request.
    #[inline(never)]
    pub(crate) fn poll_read_ready(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.session().has_backlog() {
            // If the connection is lost, reading reports that.
            drop(self.poll_sent(cx));
            if self.session().lock().is_readable() {
                return Poll::Ready(Ok(()));
            }
        }
        self.0.poll_read_ready(cx).map_ok(drop)
    }

    #[inline(never)]
    pub(crate) fn poll_write_ready(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.poll_write_ready(cx).map_ok(drop)
    }

    /// Becomes ready when the socket has all that was written.
    #[inline(never)]
    pub(crate) fn poll_sent(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.session().lock().tls.wants_write() {
            return Poll::Ready(Ok(()));
        }
        self.when_writable(cx, Session::flush)
    }

    /// Offers the available bytes to `take`, which returns how many it has taken.
    #[inline(never)]
    pub(crate) fn try_read(&self, take: impl FnOnce(&[u8]) -> usize) -> io::Result<usize> {
        let mut state = self.session().lock();
        if !state.is_readable() {
            // As for a plain socket, a short read saves the call that would block.
            let received = self.0.try_io(Interest::READABLE, |session| {
                let has_more = state.receive(&session.socket)?;
                if has_more { Ok(()) } else { Err(ErrorKind::WouldBlock.into()) }
            });
            if !state.is_readable() {
                received?;
            }
        }
        let count = take(state.available()?);
        state.consume(count);
        Ok(count)
    }

    #[inline(never)]
    pub(crate) fn try_write(&self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        self.0.try_io(Interest::WRITABLE, |session| session.write(slices))
    }

    fn when_writable<T>(
        &self,
        cx: &mut Context<'_>,
        call: impl Fn(&Session) -> io::Result<T>,
    ) -> Poll<io::Result<T>> {
        loop {
            if let Ok(done) = ready!(self.0.poll_write_ready(cx))?.try_io(|_| call(self.session()))
            {
                return Poll::Ready(done);
            }
        }
    }
}

impl AsyncRead for TlsStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        loop {
            ready!(self.poll_read_ready(cx))?;
            let read = self.try_read(|bytes| {
                let count = bytes.len().min(buf.remaining());
                buf.put_slice(&bytes[..count]);
                count
            });
            match read {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                done => return Poll::Ready(done.map(drop)),
            }
        }
    }
}

impl AsyncWrite for TlsStream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.when_writable(cx, |session| session.write(bufs))
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_sent(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_sent(cx))?;
        Poll::Ready(self.session().shutdown_write())
    }
}
