//! The commands of the client, with options that cannot express TLS.

#![allow(deprecated, missing_docs, reason = "each note names the item that is documented")]

use crate::client::ClientOptions;
use anyhow::Result;
use std::process::ExitCode;
use std::time::Duration;

#[deprecated(note = "it has no TLS: run `larder client` and its siblings")]
#[derive(Debug, Clone)]
pub struct Options {
    pub addr: String,
    pub command: Vec<Vec<u8>>,
    pub user: Option<String>,
    pub password: Option<String>,
    pub db: u32,
    pub resp3: bool,
    pub timeout: Duration,
}

impl Options {
    pub(crate) fn current(&self) -> ClientOptions {
        let Options { addr, command, user, password, db, resp3, timeout } = self.clone();
        ClientOptions { addr, tls: None, command, user, password, db, resp3, timeout }
    }
}

#[deprecated(note = "run `larder client`")]
pub fn run(options: Options) -> Result<ExitCode> {
    crate::client::start(&options.current())
}
