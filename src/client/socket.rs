//! Connects to an address given by the user, and explains failures.

use std::io;
use std::net::{TcpStream, ToSocketAddrs};
use std::os::unix::net::UnixStream;
use std::time::Duration;

use crate::config::{Misuse, port_of};
use crate::net::StdStream;
use crate::net::tls::{CERTIFICATE_REQUIRED, Connector, NAMES, UNTRUSTED};
use anyhow::{Result, anyhow, bail};

pub(crate) const START_HINT: &str = "; is larder running? start one with: larder server";

/// Connects to `HOST:PORT` (every address of the name is tried) or to the path of a socket.
pub(crate) fn connect(addr: &str, tls: Option<&Connector>, timeout: Duration) -> Result<StdStream> {
    if addr.starts_with(['/', '.']) {
        return match UnixStream::connect(addr) {
            Ok(stream) => Ok(StdStream::Unix(stream)),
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
                let Some(tls) = tls else { return Ok(StdStream::Tcp(stream)) };
                return handshake(stream, addr, tls, timeout).map_err(|error| {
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

fn handshake(
    stream: TcpStream,
    addr: &str,
    tls: &Connector,
    timeout: Duration,
) -> io::Result<StdStream> {
    stream.set_read_timeout(Some(timeout))?;
    let session = tls.begin(stream, addr)?;
    session.handshake()?;
    session.socket.set_read_timeout(None)?;
    Ok(StdStream::Tls(session))
}

fn no_connection(addr: &str, reason: &str, kind: io::ErrorKind) -> anyhow::Error {
    let hint = match kind {
        io::ErrorKind::ConnectionRefused | io::ErrorKind::NotFound => START_HINT,
        _ => "",
    };
    anyhow!("could not connect to {addr}: {reason}{hint}")
}

/// Returns the text of an I/O error, without the system's error number.
pub(crate) fn reason(error: &io::Error, timeout: Duration) -> String {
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
        connect(addr, None, Duration::from_millis(300)).unwrap_err().to_string()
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
        assert!(connect(&addr, None, Duration::from_secs(1)).is_ok());
        drop(listener);
        let expected = format!(
            "could not connect to {addr}: connection refused; \
             is larder running? start one with: larder server"
        );
        assert_eq!(refusal(&addr), expected);
        assert!(refusal("/nonexistent/larder.sock").contains("No such file"));
    }
}
