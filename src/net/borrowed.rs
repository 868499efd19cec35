//! Sockets that are used by others than the task of their connection.

use super::StdStream;
use super::tls::Session;
use parking_lot::{RecursiveRwLock, RecursiveRwLockReadGuard};
use rustix::io::Errno;
use rustix::net::{RecvFlags, SendFlags, Shutdown, recv, send, shutdown};
use socket2::SockRef;
use std::io::{self, IoSlice};
use std::os::fd::{AsFd, BorrowedFd, RawFd};
use std::sync::Arc;
use std::time::Duration;

/// Where a connection lends its socket to other threads.
#[derive(Default)]
pub(crate) struct Loan(RecursiveRwLock<Option<RawFd>>);

/// Keeps a lent socket open.
pub(crate) struct LoanGuard<'a>(RecursiveRwLockReadGuard<'a, Option<RawFd>>);

#[allow(unsafe_code, reason = "the connection is a task of another runtime")]
impl Loan {
    /// Lends a socket.
    ///
    /// # Safety
    /// It must stay open until [`Loan::end`] has returned.
    pub(crate) unsafe fn begin(&self, descriptor: RawFd) {
        *self.0.write() = Some(descriptor);
    }

    /// Waits until nobody uses the socket.
    pub(crate) fn end(&self) {
        *self.0.write() = None;
    }

    pub(crate) fn lock(&self) -> LoanGuard<'_> {
        LoanGuard(self.0.read())
    }
}

#[allow(unsafe_code, reason = "the connection is a task of another runtime")]
impl LoanGuard<'_> {
    pub(crate) fn descriptor(&self) -> Option<RawFd> {
        *self.0
    }

    pub(crate) fn socket(&self) -> Option<BorrowedSocket<'_>> {
        // SAFETY: it is open until `Loan::end` returns, which waits for this guard.
        self.0
            .map(|open| BorrowedSocket(unsafe { BorrowedFd::borrow_raw(open) }, Session::of(open)))
    }
}

impl StdStream {
    pub(crate) fn socket(&self) -> BorrowedSocket<'_> {
        match self {
            StdStream::Tcp(stream) => BorrowedSocket(stream.as_fd(), None),
            StdStream::Unix(stream) => BorrowedSocket(stream.as_fd(), None),
            StdStream::Tls(session) => {
                BorrowedSocket(session.socket.as_fd(), Some(session.clone()))
            }
        }
    }

    /// Returns another handle of the connection.
    pub(crate) fn try_clone(&self) -> io::Result<Self> {
        Ok(match self {
            StdStream::Tcp(stream) => StdStream::Tcp(stream.try_clone()?),
            StdStream::Unix(stream) => StdStream::Unix(stream.try_clone()?),
            StdStream::Tls(session) => StdStream::Tls(session.clone()),
        })
    }
}

/// The socket of a connection whose own task is suspended, or executes the current command.
pub(crate) struct BorrowedSocket<'a>(BorrowedFd<'a>, Option<Arc<Session>>);

impl BorrowedSocket<'_> {
    /// Returns whether the connection's own task must be woken, for bytes that its socket will not signal.
    pub(crate) fn has_backlog(&self) -> bool {
        self.1.as_deref().is_some_and(Session::has_backlog)
    }

    /// Does the same as [`super::Stream::set_unconfirmed_max`]. Fails for a Unix socket.
    pub(crate) fn set_unconfirmed_max(&self, limit: Duration) -> io::Result<()> {
        SockRef::from(&self.0).set_tcp_user_timeout(Some(limit))
    }

    /// Ends the connection. Its task still has to close the socket.
    pub(crate) fn shut_down(&self) -> io::Result<()> {
        Ok(shutdown(self.0, Shutdown::Both)?)
    }

    /// Reads available bytes without removing them.
    pub(crate) fn peek(&self, buffer: &mut [u8]) -> io::Result<usize> {
        match &self.1 {
            Some(session) => session.peek(buffer),
            None => Ok(recv(self.0, buffer, RecvFlags::PEEK | RecvFlags::DONTWAIT)?.0),
        }
    }

    /// Reads available bytes.
    pub(crate) fn receive(&self, buffer: &mut [u8]) -> io::Result<usize> {
        match &self.1 {
            _ if buffer.is_empty() => Ok(0),
            Some(session) => session.read(buffer),
            None => Ok(recv(self.0, buffer, RecvFlags::DONTWAIT)?.0),
        }
    }

    /// Sends as much as the socket accepts at once. Returns the number of bytes.
    pub(crate) fn send(&self, bytes: &[u8]) -> io::Result<usize> {
        if bytes.is_empty() {
            return Ok(0);
        }
        if let Some(session) = &self.1 {
            let mut sent = 0;
            while sent < bytes.len() {
                match session.write(&[IoSlice::new(&bytes[sent..])]) {
                    Ok(count @ 1..) => sent += count,
                    Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Err(error),
                    _ => break,
                }
            }
            return Ok(sent);
        }
        match send(self.0, bytes, SendFlags::NOSIGNAL | SendFlags::DONTWAIT) {
            Err(Errno::WOULDBLOCK) => Ok(0),
            sent => Ok(sent?),
        }
    }
}
