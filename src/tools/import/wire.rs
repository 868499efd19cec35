//! A pipelined connection. It never reconnects: a write whose outcome is unknown cannot be repeated.

use crate::client::Options;
use crate::client::connection::Connection;
use crate::client::reply::{Received, Reply};
use crate::client::socket::{START_HINT, reason};
use crate::net::StdStream;
use crate::resp::encode;
use anyhow::{Result, anyhow, bail};
use bytes::BytesMut;
use std::io::{self, ErrorKind, Read};
use std::time::Duration;

/// How long a server may be silent, unless `--timeout-ms` is longer. It is `repl-timeout` of Redis.
const PATIENCE: Duration = Duration::from_secs(60);

pub(super) fn patience(options: &Options) -> Duration {
    options.timeout.max(PATIENCE)
}

/// Connects and logs in.
pub(super) fn connect(options: &Options) -> Result<StdStream> {
    Ok(Connection::open(options)?.into_socket()?.blocking(patience(options))?)
}

/// Connects to a source for the first time. The usual advice, to start Larder, would not help.
pub(super) fn open_source(source: &Options) -> Result<Wire> {
    Wire::open(source).map_err(|error| {
        anyhow!("the source: {}", format!("{error:#}").trim_end_matches(START_HINT))
    })
}

/// Returns the error for a source that refuses a request for lack of a login.
pub(super) fn no_password(addr: &str) -> anyhow::Error {
    anyhow!("{addr} needs a password: give it in the URL, or with --source-password-file")
}

pub(super) struct Wire {
    pub(super) addr: String,
    socket: StdStream,
    timeout: Duration,
    unsent: BytesMut,
    received: Received,
}

impl Wire {
    pub(super) fn open(options: &Options) -> Result<Self> {
        Ok(Wire {
            addr: options.addr.clone(),
            socket: connect(options)?,
            timeout: patience(options),
            unsent: BytesMut::new(),
            received: Received::new(),
        })
    }

    /// Sets how long it waits for a reply.
    pub(super) fn set_timeout(&mut self, timeout: Duration) -> Result<()> {
        self.timeout = timeout;
        Ok(self.socket.options().set_read_timeout(Some(timeout))?)
    }

    /// Queues a request. Returns the number of queued bytes.
    pub(super) fn queue(&mut self, args: &[&[u8]]) -> usize {
        encode(&mut self.unsent, args.iter().copied());
        self.unsent.len()
    }

    /// Queues a request whose arguments are the words of a line.
    pub(super) fn queue_line(&mut self, line: &str) {
        self.queue(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>());
    }

    pub(super) fn send(&mut self) -> Result<()> {
        let sent = self.socket.send(&self.unsent);
        self.unsent.clear();
        sent.map_err(|error| self.failure(&error))
    }

    /// Sends the queued requests, and returns the next reply; `None` after the timeout.
    pub(super) fn poll(&mut self) -> Result<Option<Reply>> {
        self.send()?;
        loop {
            if let Some(reply) = self.received.take()? {
                return Ok(Some(reply));
            }
            let mut chunk = [0; 16 << 10];
            match self.socket.read(&mut chunk) {
                Ok(0) => bail!("{} closed the connection", self.addr),
                Ok(count) => self.received.add(&chunk[..count]),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(None),
                Err(error) => return Err(self.failure(&error)),
            }
        }
    }

    /// The same, but the timeout is an error.
    pub(super) fn receive(&mut self) -> Result<Reply> {
        self.poll()?.ok_or_else(|| self.failure(&ErrorKind::TimedOut.into()))
    }

    /// Returns the reply to a line. No other reply may be pending.
    pub(super) fn ask(&mut self, line: &str) -> Result<Reply> {
        self.queue_line(line);
        self.receive()
    }

    fn failure(&self, error: &io::Error) -> anyhow::Error {
        anyhow!("{}: {}", self.addr, reason(error, self.timeout))
    }
}

/// Returns the text of a string or an error.
pub(super) fn text(reply: &Reply) -> String {
    String::from_utf8_lossy(reply.text().unwrap_or_default()).into_owned()
}

/// Returns the elements of an array.
pub(super) fn items(reply: &Reply) -> &[Reply] {
    if let Reply::Array(items) = reply { items } else { &[] }
}

/// Returns a field of INFO.
pub(super) fn field<'a>(info: &'a str, name: &str) -> Option<&'a str> {
    info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
}

/// Returns the databases in INFO, each with its number of keys.
pub(super) fn databases(info: &str) -> impl Iterator<Item = (u64, u64)> {
    info.lines().filter_map(|line| {
        let (db, counts) = line.strip_prefix("db")?.split_once(":keys=")?;
        Some((db.parse().ok()?, counts.split(',').next()?.parse().ok()?))
    })
}
