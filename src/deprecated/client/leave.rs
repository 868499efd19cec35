//! `larder cluster leave` as a function.

#![allow(deprecated, missing_docs, reason = "each note names the item that is documented")]

use crate::client::Options;
use anyhow::Result;
use std::process::ExitCode;

#[deprecated(note = "run `larder cluster leave`")]
pub fn leave(options: &Options, node: &str, wait: bool, force: bool) -> Result<ExitCode> {
    crate::tools::cluster::leave::run(&options.current(), node, wait, force)
}
