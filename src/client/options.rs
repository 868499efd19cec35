//! The options that all commands of the client share.

use std::time::Duration;

/// The options from the command line.
#[derive(Debug, Clone)]
pub struct Options {
    /// `HOST:PORT`, or the path of a Unix socket.
    pub addr: String,
    /// The command to run. If empty, runs a prompt or a script from standard input.
    pub command: Vec<Vec<u8>>,
    /// The user to log in as. Only used with a password.
    pub user: Option<String>,
    /// The password to log in with. Without one, that in `REDISCLI_AUTH` is tried.
    pub password: Option<String>,
    /// The database to select.
    pub db: u32,
    /// Whether to use RESP3.
    pub resp3: bool,
    /// Timeout for connecting, for logging in, and for the reply to `stats`. Other commands may take any time.
    pub timeout: Duration,
}

/// The default address of a server.
pub(crate) const DEFAULT_ADDR: &str = "127.0.0.1:6379";
