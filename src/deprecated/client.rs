//! The commands of the client, with options that cannot express TLS.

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
    fn current(&self) -> ClientOptions {
        let Options { addr, command, user, password, db, resp3, timeout } = self.clone();
        ClientOptions { addr, tls: None, command, user, password, db, resp3, timeout }
    }
}

#[deprecated(note = "run `larder client`")]
pub fn run(options: Options) -> Result<ExitCode> {
    crate::client::start(&options.current())
}

pub(crate) mod cluster {
    use super::{ExitCode, Options, Result};

    #[deprecated(note = "run `larder cluster status`")]
    pub fn status(options: &Options, as_json: bool) -> Result<ExitCode> {
        crate::client::cluster::run(&options.current(), as_json)
    }

    #[deprecated(note = "run `larder cluster leave`")]
    pub fn leave(options: &Options, id: &str) -> Result<ExitCode> {
        super::leave::leave(options, id, false, false)
    }
}

pub(crate) mod leave {
    use super::{ExitCode, Options, Result};

    #[deprecated(note = "run `larder cluster leave`")]
    pub fn leave(options: &Options, node: &str, wait: bool, force: bool) -> Result<ExitCode> {
        crate::client::leave::run(&options.current(), node, wait, force)
    }
}

pub(crate) mod rebalance {
    use super::{ExitCode, Options, Result};

    #[deprecated(note = "run `larder cluster rebalance`")]
    pub fn rebalance(
        options: &Options,
        dry_run: bool,
        force: bool,
        nodes: Option<usize>,
    ) -> Result<ExitCode> {
        crate::client::rebalance::run(&options.current(), dry_run, force, nodes)
    }
}

pub(crate) mod stats {
    use super::{ExitCode, Options, Result};
    use crate::client::stats::Selection;

    #[deprecated(note = "use `client::stats::Selection`")]
    pub type View = Selection;

    #[deprecated(note = "run `larder stats`")]
    pub fn run(options: &Options, view: &Selection) -> Result<ExitCode> {
        crate::client::stats::display(&options.current(), view)
    }
}

pub(crate) mod voters {
    use super::{ExitCode, Options, Result};
    use crate::client::voters::Action;

    #[deprecated(note = "run `larder cluster voters`")]
    pub fn show(options: &Options) -> Result<ExitCode> {
        crate::client::voters::list(&options.current())
    }

    #[deprecated(note = "run `larder cluster voters`")]
    pub fn change(options: &Options, action: Action, names: &str) -> Result<ExitCode> {
        crate::client::voters::order(&options.current(), action, names)
    }
}
