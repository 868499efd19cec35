//! The options that all commands of the client share.

use crate::net::tls::Connector;
use std::time::Duration;

/// The options from the command line.
#[derive(Clone)]
pub(crate) struct Options {
    /// `HOST:PORT`, or the path of a Unix socket.
    pub(crate) addr: String,
    /// How to encrypt the connection, if at all.
    pub(crate) tls: Option<Connector>,
    /// The command to run. If empty, runs a prompt or a script from standard input.
    pub(crate) command: Vec<Vec<u8>>,
    /// The user to log in as. Only used with a password.
    pub(crate) user: Option<String>,
    /// The password to log in with. Without one, that in `REDISCLI_AUTH` is tried.
    pub(crate) password: Option<String>,
    /// The database to select.
    pub(crate) db: u32,
    /// Whether to use RESP3.
    pub(crate) resp3: bool,
    /// Timeout for connecting, for logging in, and for the reply to `stats`. Other commands may take any time.
    pub(crate) timeout: Duration,
}

/// The default address of a server.
pub(crate) const DEFAULT_ADDR: &str = "127.0.0.1:6379";
