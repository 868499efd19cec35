//! `larder cluster voters` as a function.

#![allow(deprecated, missing_docs, reason = "each note names the item that is documented")]

use crate::client::Options;
pub use crate::tools::cluster::voters::Action;
use anyhow::Result;
use std::process::ExitCode;

#[deprecated(note = "run `larder cluster voters`")]
pub fn show(options: &Options) -> Result<ExitCode> {
    crate::tools::cluster::voters::list(&options.current())
}

#[deprecated(note = "run `larder cluster voters`")]
pub fn change(options: &Options, action: Action, names: &str) -> Result<ExitCode> {
    crate::tools::cluster::voters::order(&options.current(), action, names)
}
