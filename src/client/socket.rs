//! A TCP, TLS or Unix connection to an address given by the user.

use std::collections::BTreeMap;
use std::io::{self, IoSlice, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::time::Duration;

use crate::config::{Misuse, port_of};
use crate::net::tls::{CERTIFICATE_REQUIRED, Connector, NAMES, Session, UNTRUSTED};
use anyhow::{Result, anyhow, bail};
use parking_lot::Mutex;

pub(super) const START_HINT: &str = "; is larder running? start one with: larder up";

/// The addresses that are reached by TLS. `Options` is public, and so cannot get a field for that.
static CONNECTORS: Mutex<BTreeMap<String, Connector>> = Mutex::new(BTreeMap::new());

/// Encrypts all further connections to an address.
pub(crate) fn use_tls(addr: &str, connector: Connector) {
    CONNECTORS.lock().insert(addr.to_owned(), connector);
}

#[derive(Debug)]
pub(super) enum Socket {
    Tcp(TcpStream),
    Unix(UnixStream),
    Tls(Arc<Session>),
}

impl Socket {
    /// Connects to `HOST:PORT` (every address of the name is tried) or to the path of a socket.
    pub(super) fn connect(addr: &str, timeout: Duration) -> Result<Socket> {
        if addr.starts_with(['/', '.']) {
            return match UnixStream::connect(addr) {
                Ok(stream) => Ok(Socket::Unix(stream)),
                Err(error) => Err(no_connection(addr, &reason(&error, timeout), error.kind())),
            };
        }
        if port_of(addr).is_none_or(|port| port == 0) {
            bail!(Misuse(format!(
                "{addr} is not an address: expected HOST:PORT, such as 127.0.0.1:6379, \
                 or the path of a Unix socket"
            )));
        }
        let resolved = addr
            .to_socket_addrs()
            .map_err(|error| anyhow!("could not find the address of {addr}: {error}"))?;
        let mut last = anyhow!("could not find the address of {addr}: the name has none");
        for address in resolved {
            match TcpStream::connect_timeout(&address, timeout) {
                Ok(stream) => {
                    // A request is a single write, so delaying it is useless.
                    stream.set_nodelay(true)?;
                    return Socket::secure(stream, addr, timeout).map_err(|error| {
                        let is_explained = error.kind() == io::ErrorKind::InvalidData;
                        let hint = if is_explained { "" } else { "; is that its port for TLS?" };
                        anyhow!("could not connect to {addr}: {}{hint}", reason(&error, timeout))
                    });
                }
                Err(error) => last = no_connection(addr, &reason(&error, timeout), error.kind()),
            }
        }
        Err(last)
    }

    /// Performs the handshake if the address is one for TLS.
    fn secure(stream: TcpStream, addr: &str, timeout: Duration) -> io::Result<Socket> {
        let Some(connector) = CONNECTORS.lock().get(addr).cloned() else {
            return Ok(Socket::Tcp(stream));
        };
        stream.set_read_timeout(Some(timeout))?;
        let session = connector.begin(stream, addr)?;
        session.handshake()?;
        session.socket.set_read_timeout(None)?;
        Ok(Socket::Tls(session))
    }

    pub(super) fn set_nonblocking(&self, on: bool) -> io::Result<()> {
        match self {
            Socket::Tcp(stream) => stream.set_nonblocking(on),
            Socket::Unix(stream) => stream.set_nonblocking(on),
            Socket::Tls(session) => session.socket.set_nonblocking(on),
        }
    }

    /// Sets the timeout for reads. `None` waits indefinitely.
    pub(super) fn set_timeout(&self, timeout: Option<Duration>) -> io::Result<()> {
        match self {
            Socket::Tcp(stream) => stream.set_read_timeout(timeout),
            Socket::Unix(stream) => stream.set_read_timeout(timeout),
            Socket::Tls(session) => session.socket.set_read_timeout(timeout),
        }
    }
}

impl Read for Socket {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Socket::Tcp(stream) => stream.read(buffer),
            Socket::Unix(stream) => stream.read(buffer),
            Socket::Tls(session) => session.read(buffer),
        }
    }
}

impl Write for Socket {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Socket::Tcp(stream) => stream.write(bytes),
            Socket::Unix(stream) => stream.write(bytes),
            Socket::Tls(session) => {
                let written = session.write(&[IoSlice::new(bytes)])?;
                session.flush().map(|()| written)
            }
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

fn no_connection(addr: &str, reason: &str, kind: io::ErrorKind) -> anyhow::Error {
    let hint = match kind {
        io::ErrorKind::ConnectionRefused | io::ErrorKind::NotFound => START_HINT,
        _ => "",
    };
    anyhow!("could not connect to {addr}: {reason}{hint}")
}

/// Returns the text of an I/O error, without the system's error number.
pub(super) fn reason(error: &io::Error, timeout: Duration) -> String {
    match error.kind() {
        io::ErrorKind::ConnectionRefused => "connection refused".to_owned(),
        io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe => {
            "the server closed the connection".to_owned()
        }
        io::ErrorKind::TimedOut | io::ErrorKind::WouldBlock => {
            format!("no answer within {timeout:?}")
        }
        _ => {
            let text = error.to_string();
            let hint = if text.contains(UNTRUSTED) {
                "; give its CA with --cacert FILE"
            } else if text.ends_with(CERTIFICATE_REQUIRED) {
                "; give one with --cert FILE and --key FILE"
            } else if text.contains(NAMES) {
                "; give one of these with --sni, or check only the issuer with --any-name"
            } else {
                ""
            };
            text.split(" (os error").next().unwrap_or(&text).to_owned() + hint
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(addr: &str) -> String {
        Socket::connect(addr, Duration::from_millis(300)).unwrap_err().to_string()
    }

    #[test]
    fn not_an_address() {
        for addr in ["localhost", "a:b", "127.0.0.1:0", "127.0.0.1:70000", ""] {
            assert!(refusal(addr).contains("expected HOST:PORT"), "{addr}");
        }
    }

    #[test]
    fn nobody_there() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let addr = listener.local_addr().unwrap().to_string();
        assert!(Socket::connect(&addr, Duration::from_secs(1)).is_ok());
        drop(listener);
        let expected = format!(
            "could not connect to {addr}: connection refused; \
             is larder running? start one with: larder up"
        );
        assert_eq!(refusal(&addr), expected);
        assert!(refusal("/nonexistent/larder.sock").contains("No such file"));
    }
}
