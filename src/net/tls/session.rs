//! A TCP socket with the state of its encryption. Its calls block if the socket does.
//!
//! Bytes count as written once they are encrypted, since they cannot be taken back. Up to 64 KB of them may wait here
//! for room in the socket. Likewise, decrypted bytes may wait here although the socket is empty.

use super::errors::explain;
use bytes::{Buf, BytesMut};
use parking_lot::{Mutex, MutexGuard};
use rustix::buffer::spare_capacity;
use rustix::net::{RecvFlags, SendFlags, recv, send};
use rustls::Connection;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::{self, BufRead, ErrorKind, IoSlice, Write};
use std::net::{Shutdown, TcpStream};
use std::os::fd::{AsRawFd, RawFd};
use std::sync::{Arc, Weak};

/// Maximum number of bytes of one read from a socket.
const READ_BYTES: usize = 64 * 1024;
/// The buffer for decrypted bytes is freed after it has held more than this.
const KEPT_BYTES: usize = 2048;

/// All sessions, by descriptor. A field of each client would cost plain connections memory, too.
static SESSIONS: Mutex<BTreeMap<RawFd, Weak<Session>>> = Mutex::new(BTreeMap::new());

thread_local! {
    /// rustls by itself would make a system call for every 4 KB.
    static RECORDS: RefCell<Vec<u8>> = RefCell::new(Vec::with_capacity(READ_BYTES));
}

/// An encrypted connection. Reading advances its handshake; what is written before the end of that is sent afterwards.
#[derive(Debug)]
pub(crate) struct Session {
    pub(crate) socket: TcpStream,
    state: Mutex<State>,
}

#[derive(Debug)]
pub(super) struct State {
    pub(super) tls: Connection,
    /// Decrypted, but not read yet.
    input: BytesMut,
    is_large: bool,
    /// What follows the input: a normal close, or a failure.
    end: Option<Result<(), String>>,
}

impl Session {
    pub(super) fn new(socket: TcpStream, tls: Connection) -> Arc<Self> {
        let state = Mutex::new(State { tls, input: BytesMut::new(), is_large: false, end: None });
        let session = Arc::new(Session { socket, state });
        SESSIONS.lock().insert(session.as_raw_fd(), Arc::downgrade(&session));
        session
    }

    /// Returns the session of a socket, if that is encrypted.
    pub(crate) fn of(descriptor: RawFd) -> Option<Arc<Self>> {
        SESSIONS.lock().get(&descriptor)?.upgrade()
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Completes the handshake, as far as there is input.
    pub(crate) fn handshake(&self) -> io::Result<()> {
        let mut state = self.lock();
        state.flush(&self.socket).ok();
        while state.tls.is_handshaking() {
            if state.end.is_some() {
                return state.available().and(Err(ErrorKind::UnexpectedEof.into()));
            }
            state.receive(&self.socket)?;
        }
        Ok(())
    }

    /// Reads available bytes. Returns 0 when the other end has finished sending.
    pub(crate) fn read(&self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut state = self.lock();
        let count = state.peek(&self.socket, buffer, 1)?;
        state.consume(count);
        Ok(count)
    }

    /// Reads all available bytes that fit, without removing them. The socket must not block.
    pub(crate) fn peek(&self, buffer: &mut [u8]) -> io::Result<usize> {
        let wanted = buffer.len();
        self.lock().peek(&self.socket, buffer, wanted)
    }

    /// Encrypts slices together, and sends them with one system call. Returns the number of bytes that it has taken.
    pub(crate) fn write(&self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        let mut state = self.lock();
        state.flush(&self.socket)?;
        let taken = state.tls.writer().write_vectored(slices)?;
        // Some may have been sent before an error, so they must count as written. The next call meets the error again.
        state.flush(&self.socket).ok();
        Ok(taken)
    }

    /// Sends the records that wait for room in the socket.
    pub(crate) fn flush(&self) -> io::Result<()> {
        self.lock().flush(&self.socket)
    }

    /// Returns whether there is something to read or send that the socket will not signal.
    pub(crate) fn has_backlog(&self) -> bool {
        let state = self.lock();
        state.is_readable() || state.tls.wants_write()
    }

    /// Tells the other end that no more data follows.
    pub(crate) fn shutdown_write(&self) -> io::Result<()> {
        self.lock().notify_close(&self.socket);
        self.socket.shutdown(Shutdown::Write)
    }
}

impl AsRawFd for Session {
    fn as_raw_fd(&self) -> RawFd {
        self.socket.as_raw_fd()
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        SESSIONS.lock().remove(&self.socket.as_raw_fd());
        if self.socket.set_nonblocking(true).is_ok() {
            self.state.get_mut().notify_close(&self.socket);
        }
    }
}

impl State {
    /// Returns whether a read has a result without the socket.
    pub(super) fn is_readable(&self) -> bool {
        !self.input.is_empty() || self.end.is_some()
    }

    /// Returns the decrypted bytes; none at the end of the input.
    pub(super) fn available(&self) -> io::Result<&[u8]> {
        match &self.end {
            _ if !self.input.is_empty() => Ok(&self.input[..]),
            Some(Ok(())) => Ok(&[]),
            Some(Err(why)) => Err(io::Error::new(ErrorKind::InvalidData, format!("TLS: {why}"))),
            None => Err(ErrorKind::WouldBlock.into()),
        }
    }

    pub(super) fn consume(&mut self, count: usize) {
        self.is_large |= self.input.len() > KEPT_BYTES;
        self.input.advance(count);
        if self.input.is_empty() && std::mem::take(&mut self.is_large) {
            self.input = BytesMut::new();
        }
    }

    fn peek(&mut self, socket: &TcpStream, buffer: &mut [u8], wanted: usize) -> io::Result<usize> {
        // The other end may wait for these. If the connection is lost, reading reports that.
        self.flush(socket).ok();
        while self.input.len() < wanted && self.end.is_none() {
            match self.receive(socket) {
                Ok(_) => {}
                Err(error) if self.input.is_empty() => return Err(error),
                Err(_) => break,
            }
        }
        io::Read::read(&mut self.available()?, buffer)
    }

    /// Reads from the socket once, and decrypts. Returns whether the socket may have more.
    pub(super) fn receive(&mut self, socket: &TcpStream) -> io::Result<bool> {
        RECORDS.with_borrow_mut(|records| {
            records.clear();
            recv(socket, spare_capacity(&mut *records), RecvFlags::empty())?;
            if records.is_empty() {
                // Most clients send no close_notify. RESP and HTTP detect a truncated message by themselves.
                self.end = Some(Ok(()));
            } else if let Err(why) = self.decrypt(records) {
                self.end = Some(Err(why));
            }
            // The next step of the handshake, or an alert.
            self.flush(socket).ok();
            Ok(records.len() == records.capacity())
        })
    }

    fn decrypt(&mut self, mut records: &[u8]) -> Result<(), String> {
        self.input.reserve(records.len());
        self.is_large |= records.len() > KEPT_BYTES;
        while !records.is_empty() && self.end.is_none() {
            self.tls.read_tls(&mut records).map_err(|error| error.to_string())?;
            let processed = self.tls.process_new_packets();
            let mut reader = self.tls.reader();
            while let Ok(chunk @ [_, ..]) = reader.fill_buf() {
                let count = chunk.len();
                self.input.extend_from_slice(chunk);
                reader.consume(count);
            }
            if processed.map_err(|error| explain(&error))?.peer_has_closed() {
                self.end = Some(Ok(()));
            }
        }
        Ok(())
    }

    fn flush(&mut self, socket: &TcpStream) -> io::Result<()> {
        while self.tls.wants_write() {
            match self.tls.write_tls(&mut Sender(socket)) {
                Err(error) if error.kind() != ErrorKind::Interrupted => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }

    /// Sends close_notify if the socket has room: without it, OpenSSL reports a close as an error.
    fn notify_close(&mut self, socket: &TcpStream) {
        if !self.tls.is_handshaking() {
            self.tls.send_close_notify();
            self.flush(socket).ok();
        }
    }
}

/// Sends a single record with `send`, which is cheaper than `writev`.
struct Sender<'a>(&'a TcpStream);

impl Write for Sender<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        Ok(send(self.0, bytes, SendFlags::NOSIGNAL)?)
    }

    fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        match slices {
            [slice] => self.write(slice),
            _ => self.0.write_vectored(slices),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
