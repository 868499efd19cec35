//! A connection without a runtime: a new one, one that changes its worker, or one of a thread that may block.

use super::tls::Session;
use socket2::SockRef;
use std::io::{self, IoSlice, Read, Write};
use std::os::fd::AsRawFd;
use std::sync::Arc;
use std::time::Duration;

/// See the module. TLS may keep written bytes until [`Write::flush`].
#[derive(Debug)]
pub(crate) enum StdStream {
    Tcp(std::net::TcpStream),
    Unix(std::os::unix::net::UnixStream),
    Tls(Arc<Session>),
}

impl StdStream {
    /// Returns the socket, for its options.
    pub(crate) fn options(&self) -> SockRef<'_> {
        match self {
            StdStream::Tcp(stream) => SockRef::from(stream),
            StdStream::Unix(stream) => SockRef::from(stream),
            StdStream::Tls(session) => SockRef::from(&session.socket),
        }
    }

    /// Returns the descriptor of the socket.
    pub(crate) fn descriptor(&self) -> i32 {
        self.options().as_raw_fd()
    }

    /// Makes reads and writes block, each for a limited time.
    pub(crate) fn blocking(self, limit: Duration) -> io::Result<Self> {
        let socket = self.options();
        socket.set_nonblocking(false)?;
        socket.set_read_timeout(Some(limit))?;
        socket.set_write_timeout(Some(limit))?;
        Ok(self)
    }

    /// Writes and flushes.
    pub(crate) fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.write_all(bytes).and_then(|()| self.flush())
    }
}

impl Read for StdStream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            StdStream::Tcp(stream) => stream.read(buffer),
            StdStream::Unix(stream) => stream.read(buffer),
            StdStream::Tls(session) => session.read(buffer),
        }
    }
}

impl Write for StdStream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            StdStream::Tcp(stream) => stream.write(bytes),
            StdStream::Unix(stream) => stream.write(bytes),
            StdStream::Tls(session) => session.write(&[IoSlice::new(bytes)]),
        }
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        match self {
            StdStream::Tcp(stream) => stream.write_vectored(slices),
            StdStream::Unix(stream) => stream.write_vectored(slices),
            StdStream::Tls(session) => session.write(slices),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        if let StdStream::Tls(session) = self { session.flush() } else { Ok(()) }
    }
}
