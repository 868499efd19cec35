//! The connection to a server: login, requests and replies. Reconnects once if the server has closed it while it was
//! idle.

use std::io::{self, ErrorKind, Read};
use std::os::unix::ffi::OsStringExt;
use std::time::Duration;

use anyhow::{Result, anyhow, bail};
use bytes::BytesMut;
use redis_protocol::resp2::{encode, types::BytesFrame};

use super::Options;
use super::outcome::remark;
use super::reply::{self, Received, Reply};
use super::socket::{self, reason};
use super::state::State;
use crate::config::Misuse;
use crate::net::StdStream;
use crate::net::tls::Connector;

pub(crate) struct Connection {
    addr: String,
    tls: Option<Connector>,
    user: Option<String>,
    timeout: Duration,
    socket: Option<StdStream>,
    received: Received,
    state: State,
    is_advised: bool,
}

impl Connection {
    /// Connects and logs in.
    pub(crate) fn open(options: &Options) -> Result<Connection> {
        // Other errors would show the address, and a URL may contain a password.
        if options.addr.contains("://") {
            let text =
                "the address is a URL: give HOST:PORT instead, and a password in LARDER_PASSWORD";
            bail!(Misuse(text.to_owned()));
        }
        let mut connection = Connection {
            addr: options.addr.clone(),
            tls: options.tls.clone(),
            user: options.user.clone(),
            timeout: options.timeout,
            socket: None,
            received: Received::new(),
            state: State::new(options),
            is_advised: false,
        };
        connection.connect()?;
        Ok(connection)
    }

    /// Returns the socket, for a caller that goes on by itself after the login.
    pub(crate) fn into_socket(self) -> Result<StdStream> {
        self.socket.ok_or_else(|| anyhow!("not connected"))
    }

    pub(crate) fn addr(&self) -> &str {
        &self.addr
    }

    pub(crate) fn is_open(&self) -> bool {
        self.socket.is_some()
    }

    pub(crate) fn db(&self) -> u32 {
        self.state.db
    }

    pub(crate) fn in_transaction(&self) -> bool {
        self.state.in_transaction
    }

    /// Sends one request. Reconnects first if the server has closed the connection; no request is ever sent twice.
    pub(crate) fn send(&mut self, args: &[Vec<u8>]) -> Result<()> {
        if !self.still_open() {
            let lost = self.state.bound_to_connection();
            self.connect()?;
            if let Some(lost) = lost {
                bail!("the server closed the connection and forgot {lost}");
            }
        }
        self.write(args)
    }

    /// Sends one request and waits for its reply, up to the timeout.
    pub(crate) fn ask(&mut self, args: &[&str]) -> Result<Reply> {
        let args: Vec<Vec<u8>> = args.iter().map(|arg| arg.as_bytes().to_vec()).collect();
        self.send(&args)?;
        self.receive_in_time()
    }

    /// Returns the next reply, without a timeout; `None` if the server has closed the connection.
    pub(crate) fn receive(&mut self) -> Result<Option<Reply>> {
        let received = self.read_reply();
        if !matches!(received, Ok(Some(_))) {
            self.close();
        }
        received
    }

    /// Returns whether this request gets a reply. Must be called once for each request sent.
    pub(crate) fn will_answer(&mut self, args: &[Vec<u8>]) -> bool {
        self.state.will_answer(args)
    }

    /// Updates the connection's state after a request.
    pub(crate) fn note(&mut self, args: &[Vec<u8>], reply: &Reply) {
        self.state.note(args, reply);
    }

    /// Returns what to do about an error reply, if there is advice and it has not been given before.
    pub(crate) fn advice(&mut self, reply: &Reply) -> Option<&'static str> {
        let Reply::Error(text) = reply else { return None };
        let advice = reply::advice(text).filter(|_| !self.is_advised);
        self.is_advised |= advice.is_some();
        advice
    }

    fn connect(&mut self) -> Result<()> {
        self.close();
        self.socket = Some(socket::connect(&self.addr, self.tls.as_ref(), self.timeout)?);
        let done = self.log_in();
        if done.is_err() {
            self.close();
        }
        done
    }

    fn log_in(&mut self) -> Result<()> {
        if let Some((user, password)) = self.state.login.clone() {
            let mut args = vec![b"AUTH".to_vec()];
            args.extend(user);
            args.push(password);
            if let Some(refusal) = self.refusal(args)? {
                if !asks_for_none(&refusal) {
                    bail!("could not log in at {}: {refusal}", self.addr);
                }
                // Like redis-cli, continue if the server does not need a password.
                static REMARKED: std::sync::Once = std::sync::Once::new();
                REMARKED.call_once(|| {
                    remark(&format!("{} has no password: continuing without one", self.addr))
                });
            }
        } else {
            self.try_password_of_redis_cli()?;
        }
        if self.state.resp3
            && let Some(refusal) = self.refusal(vec![b"HELLO".to_vec(), b"3".to_vec()])?
        {
            remark(&format!("RESP3 was refused, RESP2 is used: {refusal}"));
            self.state.resp3 = false;
        }
        if self.state.db != 0 {
            let args = vec![b"SELECT".to_vec(), self.state.db.to_string().into_bytes()];
            if let Some(refusal) = self.refusal(args)? {
                let refusal = reply::with_advice(&refusal);
                bail!("could not select database {} at {}: {refusal}", self.state.db, self.addr);
            }
        }
        Ok(())
    }

    /// Logs in with `REDISCLI_AUTH`. It may be set for another server, so a refusal does not end the client.
    fn try_password_of_redis_cli(&mut self) -> Result<()> {
        let password = std::env::var_os("REDISCLI_AUTH").filter(|password| !password.is_empty());
        let Some(password) = password else { return Ok(()) };
        let mut args = vec![b"AUTH".to_vec()];
        args.extend(self.user.clone().map(String::into_bytes));
        args.push(password.into_vec());
        if let Some(refusal) = self.refusal(args)?.filter(|refusal| !asks_for_none(refusal)) {
            remark(&format!("{} refuses the password in REDISCLI_AUTH: {refusal}", self.addr));
        }
        Ok(())
    }

    /// Returns the error returned by the server, if any.
    fn refusal(&mut self, args: Vec<Vec<u8>>) -> Result<Option<String>> {
        self.write(&args)?;
        match self.receive_in_time()? {
            Reply::Error(text) => Ok(Some(String::from_utf8_lossy(&text).into_owned())),
            _ => Ok(None),
        }
    }

    fn receive_in_time(&mut self) -> Result<Reply> {
        self.set_timeout(Some(self.timeout))?;
        let reply = loop {
            match self.receive()? {
                Some(Reply::Push(_)) => {}
                Some(reply) => break reply,
                None => bail!("{} closed the connection before it answered", self.addr),
            }
        };
        self.set_timeout(None)?;
        Ok(reply)
    }

    /// Gives [`Connection::receive`] a timeout: this one, or the user's if that is longer.
    pub(crate) fn allow_silence(&mut self, least: Duration) -> Result<()> {
        self.timeout = self.timeout.max(least);
        self.set_timeout(Some(self.timeout))
    }

    fn set_timeout(&self, timeout: Option<Duration>) -> Result<()> {
        if let Some(socket) = &self.socket {
            socket.options().set_read_timeout(timeout)?;
        }
        Ok(())
    }

    fn write(&mut self, args: &[Vec<u8>]) -> Result<()> {
        let words = args.iter().map(|arg| BytesFrame::BulkString(arg.clone().into())).collect();
        let mut wire = BytesMut::new();
        encode::extend_encode(&mut wire, &BytesFrame::Array(words), false)
            .map_err(|error| anyhow!("the request can't be sent: {}", error.details()))?;
        let Some(socket) = &mut self.socket else { bail!("not connected") };
        match socket.send(&wire) {
            Ok(()) => Ok(()),
            // The server may have sent a reason before it disconnected, so read first.
            Err(error) if is_hang_up(&error) => Ok(()),
            Err(error) => Err(self.failure(&error)),
        }
    }

    fn read_reply(&mut self) -> Result<Option<Reply>> {
        loop {
            if let Some(reply) = self.received.take()? {
                return Ok(Some(reply));
            }
            match self.read_some() {
                Ok(0) => return Ok(None),
                Ok(_) => {}
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if is_hang_up(&error) => return Ok(None),
                Err(error) => return Err(self.failure(&error)),
            }
        }
    }

    fn read_some(&mut self) -> io::Result<usize> {
        let Some(socket) = &mut self.socket else {
            return Ok(0);
        };
        let mut chunk = [0; 65_536];
        let count = socket.read(&mut chunk)?;
        self.received.add(&chunk[..count]);
        Ok(count)
    }

    /// Returns whether the connection is still open. Data that the server has sent by itself is kept.
    pub(crate) fn still_open(&mut self) -> bool {
        let Some(socket) = &self.socket else {
            return false;
        };
        if socket.options().set_nonblocking(true).is_err() {
            return false;
        }
        let open = match self.read_some() {
            Ok(count) => count > 0,
            Err(error) => error.kind() == ErrorKind::WouldBlock,
        };
        let blocking =
            self.socket.as_ref().is_some_and(|s| s.options().set_nonblocking(false).is_ok());
        // The server may have sent a last message before it closed the connection, such as an error: read that first.
        (open && blocking) || !self.received.is_empty()
    }

    fn close(&mut self) {
        self.socket = None;
        self.received = Received::new();
        self.state.disconnected();
    }

    fn failure(&self, error: &io::Error) -> anyhow::Error {
        anyhow!("{}: {}", self.addr, reason(error, self.timeout))
    }
}

/// Returns whether a server refuses a password because it has none. Recognizes the messages of all versions of Redis.
fn asks_for_none(refusal: &str) -> bool {
    ["without any password configured", "no password is set"]
        .iter()
        .any(|words| refusal.contains(words))
}

fn is_hang_up(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::BrokenPipe | ErrorKind::ConnectionReset | ErrorKind::ConnectionAborted
    )
}
