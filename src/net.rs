//! The byte streams below all connections: to clients, nodes, members and readers of metrics.
//!
//! All of them use a [`Stream`], which is a TCP socket, with or without TLS, or a Unix socket. Other modules
//! do not access sockets. Only the stream knows if there is something to read: one that decrypts may hold bytes
//! although its socket is not ready.
//!
//! There are two ways to use it. Clients' connections and links poll it ([`Stream::poll_read`], [`Stream::try_write`]),
//! with one system call for everything that is available. Less performance-critical code uses the traits of tokio.

mod borrowed;
pub(crate) mod in_process;
pub(crate) mod interfaces;
pub(crate) mod names;
mod std_stream;
pub(crate) mod tls;

pub(crate) use borrowed::{BorrowedSocket, Loan};
pub(crate) use std_stream::StdStream;

use rustix::buffer::spare_capacity;
use rustix::net::{RecvFlags, SendFlags, Shutdown, recv, send, shutdown};
use socket2::{SockRef, TcpKeepalive};
use std::io::{self, IoSlice};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tls::TlsStream;
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::{TcpStream, UnixStream};

/// Probes on idle connections to other servers. They keep firewalls from forgetting a connection. If one has done so,
/// the system closes the connection after 15 s, or the time of [`Stream::set_unconfirmed_max`]: one that only receives
/// messages would otherwise wait forever.
const PROBES: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(5))
    .with_interval(Duration::from_secs(1))
    .with_retries(10);

/// Returns the address at which servers on this machine reach one that listens on `addr`, which may be unspecified.
pub(crate) fn reachable(addr: &SocketAddr) -> String {
    match addr.ip() {
        ip if !ip.is_unspecified() => addr.to_string(),
        IpAddr::V4(_) => format!("127.0.0.1:{}", addr.port()),
        IpAddr::V6(_) => format!("[::1]:{}", addr.port()),
    }
}

/// A connection, registered with the runtime of its thread.
pub(crate) enum Stream {
    /// A TCP socket.
    Tcp(TcpStream),
    /// A Unix socket.
    Unix(UnixStream),
    /// A TCP socket with TLS.
    Tls(TlsStream),
}

impl StdStream {
    /// Registers a socket that does not block with the runtime of this thread.
    pub(crate) fn register(self) -> io::Result<Stream> {
        Ok(match self {
            StdStream::Tcp(stream) => Stream::Tcp(TcpStream::from_std(stream)?),
            StdStream::Unix(stream) => Stream::Unix(UnixStream::from_std(stream)?),
            StdStream::Tls(session) => Stream::Tls(TlsStream::register(session)?),
        })
    }
}

impl Stream {
    /// Removes the connection from the runtime of this thread.
    pub(crate) fn unregister(self) -> io::Result<StdStream> {
        Ok(match self {
            Stream::Tcp(stream) => StdStream::Tcp(stream.into_std()?),
            Stream::Unix(stream) => StdStream::Unix(stream.into_std()?),
            Stream::Tls(stream) => StdStream::Tls(stream.unregister()),
        })
    }

    /// Connects to `host:port`. Small writes are not delayed. With `tls-cluster`, the handshake is part of the first
    /// exchange, so that a frozen server looks the same as without TLS.
    pub(crate) async fn connect(addr: &str) -> io::Result<Self> {
        if let Some(stream) = in_process::connect(addr) {
            return StdStream::Unix(stream?).register();
        }
        let stream = names::connect(addr).await?;
        stream.set_nodelay(true)?;
        if let Err(error) = SockRef::from(&stream).set_tcp_keepalive(&PROBES) {
            tracing::debug!(%error, "cannot set keep-alive probes");
        }
        match tls::connector() {
            Some(connector) => {
                StdStream::Tls(connector.begin(stream.into_std()?, addr)?).register()
            }
            None => Ok(Stream::Tcp(stream)),
        }
    }

    /// Makes the kernel close the connection if the other end has not acknowledged data for this long.
    pub(crate) fn set_unconfirmed_max(&self, limit: Duration) -> io::Result<()> {
        match self {
            Stream::Tcp(stream) => SockRef::from(stream).set_tcp_user_timeout(Some(limit)),
            Stream::Unix(_) => Ok(()),
            Stream::Tls(stream) => {
                SockRef::from(&stream.session().socket).set_tcp_user_timeout(Some(limit))
            }
        }
    }

    /// Returns the address of the other end of a TCP connection.
    pub(crate) fn peer_addr(&self) -> io::Result<SocketAddr> {
        match self {
            Stream::Tcp(stream) => stream.peer_addr(),
            Stream::Tls(stream) => stream.session().socket.peer_addr(),
            Stream::Unix(_) => Err(io::ErrorKind::Unsupported.into()),
        }
    }

    /// Returns the descriptor of the socket.
    pub(crate) fn descriptor(&self) -> i32 {
        match self {
            Stream::Tcp(stream) => stream.as_raw_fd(),
            Stream::Unix(stream) => stream.as_raw_fd(),
            Stream::Tls(stream) => stream.session().as_raw_fd(),
        }
    }

    /// Calls `read` as soon as there is something to read. It must call [`Stream::try_read`] or
    /// [`Stream::try_read_into`].
    pub(crate) fn poll_read<T>(
        &self,
        cx: &mut Context<'_>,
        mut read: impl FnMut(&Self) -> io::Result<T>,
    ) -> Poll<io::Result<T>> {
        loop {
            match read(self) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    ready!(self.poll_read_ready(cx))?;
                }
                done => return Poll::Ready(done),
            }
        }
    }

    /// Becomes ready when there may be something to read, from the socket or from the stream's own buffer.
    pub(crate) fn poll_read_ready(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self {
            Stream::Tcp(stream) => stream.poll_read_ready(cx),
            Stream::Unix(stream) => stream.poll_read_ready(cx),
            Stream::Tls(stream) => stream.poll_read_ready(cx),
        }
    }

    /// Becomes ready when the socket may accept data.
    pub(crate) fn poll_write_ready(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self {
            Stream::Tcp(stream) => stream.poll_write_ready(cx),
            Stream::Unix(stream) => stream.poll_write_ready(cx),
            Stream::Tls(stream) => stream.poll_write_ready(cx),
        }
    }

    /// Returns whether the socket has all that was written. If not, the task is woken when it accepts more. Waiting for
    /// input sends the rest, too.
    #[inline(always)]
    pub(crate) fn is_sent(&self, cx: &mut Context<'_>) -> io::Result<bool> {
        match self {
            Stream::Tls(stream) => Ok(stream.poll_sent(cx)?.is_ready()),
            _ => Ok(true),
        }
    }

    /// Reads available bytes into the spare capacity of `buf`. Returns 0 when the other end has finished sending.
    pub(crate) fn try_read(&self, buf: &mut Vec<u8>) -> io::Result<usize> {
        self.try_read_into(|| buf)
    }

    /// Like [`Stream::try_read`], but requests the buffer only if there is something to read.
    #[inline]
    pub(crate) fn try_read_into<'a>(
        &self,
        buf: impl FnOnce() -> &'a mut Vec<u8>,
    ) -> io::Result<usize> {
        if let Stream::Tls(stream) = self {
            return stream.try_read(|bytes| {
                let buf = buf();
                let count = bytes.len().min(buf.capacity() - buf.len());
                buf.extend_from_slice(&bytes[..count]);
                count
            });
        }
        let mut read = 0;
        let result = self.try_io(Interest::READABLE, |fd| {
            let buf = buf();
            let room = buf.capacity() - buf.len();
            read = recv(fd, spare_capacity(buf), RecvFlags::empty())?.0;
            // If the buffer is not full, there was nothing more to read. Reporting that the read would block makes the
            // runtime wait for the system to signal more, without another system call.
            if (1..room).contains(&read) { Err(io::ErrorKind::WouldBlock.into()) } else { Ok(()) }
        });
        if read > 0 { Ok(read) } else { result.map(|()| 0) }
    }

    /// Writes as much as the socket accepts at once.
    pub(crate) fn try_write(&self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        match (self, slices) {
            (Stream::Tls(stream), _) => stream.try_write(slices),
            (_, [slice]) => {
                self.try_io(Interest::WRITABLE, |fd| Ok(send(fd, slice, SendFlags::NOSIGNAL)?))
            }
            (Stream::Tcp(stream), _) => stream.try_write_vectored(slices),
            (Stream::Unix(stream), _) => stream.try_write_vectored(slices),
        }
    }

    /// Tells the other end that no more data follows.
    pub(crate) fn shutdown_write(&self) -> io::Result<()> {
        let result = match self {
            Stream::Tcp(stream) => shutdown(stream.as_fd(), Shutdown::Write),
            Stream::Unix(stream) => shutdown(stream.as_fd(), Shutdown::Write),
            Stream::Tls(stream) => return stream.session().shutdown_write(),
        };
        Ok(result?)
    }

    /// Makes a system call if the runtime considers the socket ready. Avoids the functions of the C library, which
    /// protect each call against thread cancellation.
    fn try_io<T>(
        &self,
        interest: Interest,
        call: impl FnOnce(BorrowedFd<'_>) -> io::Result<T>,
    ) -> io::Result<T> {
        match self {
            Stream::Tcp(stream) => stream.try_io(interest, || call(stream.as_fd())),
            Stream::Unix(stream) => stream.try_io(interest, || call(stream.as_fd())),
            Stream::Tls(_) => Err(io::ErrorKind::Unsupported.into()),
        }
    }
}

/// Delegates to the variant of a stream.
macro_rules! pinned {
    ($stream:expr, $inner:ident => $call:expr) => {
        match $stream.get_mut() {
            Stream::Tls(stream) => {
                let $inner = Pin::new(stream);
                $call
            }
            Stream::Tcp(stream) => {
                let $inner = Pin::new(stream);
                $call
            }
            Stream::Unix(stream) => {
                let $inner = Pin::new(stream);
                $call
            }
        }
    };
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        pinned!(self, inner => inner.poll_read(cx, buf))
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        pinned!(self, inner => inner.poll_write(cx, buf))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        pinned!(self, inner => inner.poll_write_vectored(cx, bufs))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        pinned!(self, inner => inner.poll_flush(cx))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        pinned!(self, inner => inner.poll_shutdown(cx))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Subscribers, caches and blocked clients depend on messages of nodes, on connections that may be idle for days.
    #[tokio::test]
    async fn idle_connections_to_other_servers_are_probed() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let addr = listener.local_addr().unwrap().to_string();
        let Stream::Tcp(stream) = Stream::connect(&addr).await.unwrap() else { unreachable!() };
        let socket = SockRef::from(&stream);
        assert!(socket.keepalive().unwrap());
        assert!(socket.tcp_keepalive_time().unwrap() <= Duration::from_secs(5));
    }
}
