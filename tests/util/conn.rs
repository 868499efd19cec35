//! A blocking client connection that sends raw bytes and parses replies.

use super::{EVENTUALLY, Value};
use rustls::{ClientConfig, ClientConnection, StreamOwned};
use socket2::SockRef;
use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A connection to a server.
pub struct Conn {
    stream: Stream,
    /// Bytes that have been read, but not parsed yet.
    buffer: Vec<u8>,
    eof: bool,
    /// Counts the handles of the connection: see [`Conn::sender`].
    handles: Arc<()>,
}

enum Stream {
    Tcp(TcpStream),
    Unix(UnixStream),
    Tls(Box<StreamOwned<ClientConnection, TcpStream>>),
}

impl Conn {
    fn new(stream: Stream) -> Conn {
        Conn { stream, buffer: Vec::new(), eof: false, handles: Arc::default() }
    }

    /// Connects to `host:port`.
    pub fn tcp(addr: &str) -> Conn {
        let stream = TcpStream::connect(addr)
            .unwrap_or_else(|error| panic!("no connection to {addr}: {error}"));
        stream.set_nodelay(true).unwrap();
        Conn::new(Stream::Tcp(stream))
    }

    /// Connects to `host:port`. Returns `None` if nobody listens there, or if the listener is frozen.
    pub fn try_tcp(addr: &str) -> Option<Conn> {
        let addr = addr.parse().unwrap_or_else(|error| panic!("{addr}: {error}"));
        let stream = TcpStream::connect_timeout(&addr, Duration::from_secs(1)).ok()?;
        stream.set_nodelay(true).ok()?;
        Some(Conn::new(Stream::Tcp(stream)))
    }

    /// Connects to a port of 127.0.0.1 by TLS. It never sends close_notify, but expects one from the server.
    pub fn tls(addr: &str, config: ClientConfig) -> Conn {
        let socket = TcpStream::connect(addr).unwrap();
        socket.set_nodelay(true).unwrap();
        socket.set_read_timeout(Some(EVENTUALLY)).unwrap();
        let tls = ClientConnection::new(config.into(), "127.0.0.1".try_into().unwrap()).unwrap();
        Conn::new(Stream::Tls(Box::new(StreamOwned::new(tls, socket))))
    }

    /// Connects to a Unix socket.
    pub fn unix(path: &Path) -> Conn {
        let stream = UnixStream::connect(path)
            .unwrap_or_else(|error| panic!("no connection to {}: {error}", path.display()));
        Conn::new(Stream::Unix(stream))
    }

    /// Returns another handle of the connection, which can send while this one reads.
    pub fn sender(&self) -> Conn {
        let stream = match &self.stream {
            Stream::Tcp(stream) => Stream::Tcp(stream.try_clone().unwrap()),
            Stream::Unix(stream) => Stream::Unix(stream.try_clone().unwrap()),
            Stream::Tls(_) => panic!("a TLS connection has one handle"),
        };
        Conn { stream, buffer: Vec::new(), eof: false, handles: Arc::clone(&self.handles) }
    }

    fn socket(&self) -> SockRef<'_> {
        match &self.stream {
            Stream::Tcp(stream) => stream.into(),
            Stream::Unix(stream) => stream.into(),
            Stream::Tls(stream) => (&stream.sock).into(),
        }
    }

    /// Closes the connection for writing. Replies can still be read.
    pub fn finish(&self) {
        self.socket().shutdown(Shutdown::Write).unwrap();
    }

    /// Resets the connection. After a normal close, the system would go on retransmitting what has not arrived.
    pub fn abort(self) {
        self.socket().set_linger(Some(Duration::ZERO)).unwrap();
    }

    /// Sends bytes unchanged. It is no error if the server has already closed the connection: its previous replies can
    /// still be read.
    pub fn send_raw(&mut self, bytes: &[u8]) {
        let sent = match &mut self.stream {
            Stream::Tcp(stream) => stream.write_all(bytes),
            Stream::Unix(stream) => stream.write_all(bytes),
            Stream::Tls(stream) => stream.write_all(bytes),
        };
        if let Err(error) = sent {
            assert!(is_gone(error.kind()), "sending failed: {error}");
        }
    }

    /// Sends the words of `line` as a request and reads its reply. Words may be quoted: `"quoted \r \x00 \""`.
    pub fn cmd(&mut self, line: &str) -> Value {
        self.send(line);
        self.read_for(line)
    }

    /// Sends the words of `line` as a request. [`Conn::read`] returns its reply.
    pub fn send(&mut self, line: &str) {
        self.send_all(&[line]);
    }

    /// Sends several such requests at once.
    pub fn send_all(&mut self, lines: &[impl AsRef<str>]) {
        let encode = |line: &str| request(&Vec::from_iter(words(line).iter().map(Vec::as_slice)));
        self.send_raw(&Vec::from_iter(lines.iter().map(|line| encode(line.as_ref()))).concat());
    }

    /// Sends a request with these arguments and reads its reply.
    pub fn args(&mut self, args: &[&[u8]]) -> Value {
        self.send_raw(&request(args));
        self.read_for(
            &args.iter().map(|arg| arg.escape_ascii().to_string() + " ").collect::<String>(),
        )
    }

    /// Returns the next reply. Panics if there is none in time, or if the connection is closed.
    pub fn read(&mut self) -> Value {
        self.read_for("(read)")
    }

    fn read_for(&mut self, what: &str) -> Value {
        let value = self.try_read(EVENTUALLY);
        let what = what.get(..200).unwrap_or(what);
        value.unwrap_or_else(|| match self.eof {
            true => panic!("connection closed instead of a reply to: {what}"),
            false => panic!("no reply in {EVENTUALLY:?} to: {what}"),
        })
    }

    /// Returns the bytes of the next reply. Panics if there is none in time.
    pub fn read_raw(&mut self) -> Vec<u8> {
        let deadline = Instant::now() + EVENTUALLY;
        loop {
            if let Some((_, length)) = Value::parse(&self.buffer) {
                return self.buffer.drain(..length).collect();
            }
            assert!(self.fill(deadline), "no reply in {EVENTUALLY:?}");
        }
    }

    /// Returns the next reply, or `None` after the time limit or if the connection is closed.
    pub fn try_read(&mut self, limit: Duration) -> Option<Value> {
        let deadline = Instant::now() + limit;
        loop {
            if let Some((value, length)) = Value::parse(&self.buffer) {
                self.buffer.drain(..length);
                return Some(value);
            }
            if !self.fill(deadline) {
                return None;
            }
        }
    }

    /// Returns whether the server closes the connection eventually, without sending anything.
    pub fn closed(&mut self) -> bool {
        if self.buffer.is_empty() && !self.eof {
            self.fill(Instant::now() + EVENTUALLY);
        }
        self.buffer.is_empty() && self.eof
    }

    /// Returns everything that arrives until the server closes the connection, or sends nothing for `quiet`; and
    /// whether it has closed the connection.
    pub fn drain_raw(&mut self, quiet: Duration) -> (Vec<u8>, bool) {
        while self.fill(Instant::now() + quiet) {}
        (std::mem::take(&mut self.buffer), self.eof)
    }

    /// Reads available data, and waits for it until `deadline`. Returns false if nothing arrived.
    fn fill(&mut self, deadline: Instant) -> bool {
        let left = deadline.saturating_duration_since(Instant::now());
        // Zero would mean no limit.
        let left = Some(left.max(Duration::from_millis(1)));
        let mut chunk = [0; 65536];
        let got = match &mut self.stream {
            Stream::Tls(stream) => {
                stream.sock.set_read_timeout(left).unwrap();
                stream.read(&mut chunk)
            }
            Stream::Tcp(stream) => {
                stream.set_read_timeout(left).unwrap();
                stream.read(&mut chunk)
            }
            Stream::Unix(stream) => {
                stream.set_read_timeout(left).unwrap();
                stream.read(&mut chunk)
            }
        };
        match got {
            Ok(0) => self.eof = true,
            Ok(count) => {
                self.buffer.extend_from_slice(&chunk[..count]);
                return true;
            }
            Err(error) => match error.kind() {
                ErrorKind::WouldBlock | ErrorKind::TimedOut => {}
                kind if is_gone(kind) => self.eof = true,
                ErrorKind::Interrupted => return true,
                _ => panic!("reading failed: {error}"),
            },
        }
        false
    }
}

/// Closing the socket is not enough to end the connection: a child that another test is starting has a copy of it
/// until it runs its program.
impl Drop for Conn {
    fn drop(&mut self) {
        let is_aborted = self.socket().linger().is_ok_and(|linger| linger.is_some());
        if Arc::strong_count(&self.handles) == 1 && !is_aborted {
            self.socket().shutdown(Shutdown::Both).ok();
        }
    }
}

/// Returns whether an error means that the other side is gone.
fn is_gone(error: ErrorKind) -> bool {
    use ErrorKind::{BrokenPipe, ConnectionReset, HostUnreachable, NetworkUnreachable, TimedOut};
    // The last three occur if the network is interrupted.
    matches!(error, BrokenPipe | ConnectionReset | HostUnreachable | NetworkUnreachable | TimedOut)
}

/// Encodes a request as an array of bulk strings.
pub fn request(args: &[&[u8]]) -> Vec<u8> {
    let mut bytes = format!("*{}\r\n", args.len()).into_bytes();
    for arg in args {
        bytes.extend_from_slice(format!("${}\r\n", arg.len()).as_bytes());
        bytes.extend_from_slice(arg);
        bytes.extend_from_slice(b"\r\n");
    }
    bytes
}

/// Returns the words of a line. In double quotes, `\r \t \" \\ \xHH` are escapes. A word in single quotes has none.
fn words(line: &str) -> Vec<Vec<u8>> {
    let mut words = Vec::new();
    let mut chars = line.chars().peekable();
    while let Some(&first) = chars.peek() {
        if first.is_whitespace() {
            chars.next();
            continue;
        }
        if first == '\'' {
            words.push(
                String::from_iter(chars.by_ref().skip(1).take_while(|&it| it != '\'')).into(),
            );
            continue;
        }
        let (mut word, mut quoted) = (Vec::new(), false);
        while let Some(&next) = chars.peek() {
            if next.is_whitespace() && !quoted {
                break;
            }
            chars.next();
            match next {
                '"' => quoted = !quoted,
                '\\' if quoted => match chars.next().expect("an escape has a letter") {
                    'r' => word.push(b'\r'),
                    'n' => word.push(b'\n'),
                    't' => word.push(b'\t'),
                    'x' => {
                        let digits: String = chars.by_ref().take(2).collect();
                        word.push(u8::from_str_radix(&digits, 16).expect("two hex digits"));
                    }
                    other => word.extend(other.to_string().bytes()),
                },
                other => word.extend(other.to_string().bytes()),
            }
        }
        assert!(!quoted, "unbalanced quotes in {line}");
        words.push(word);
    }
    words
}
