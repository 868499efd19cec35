//! `larder cluster status` as a function.

#![allow(deprecated, missing_docs, reason = "each note names the item that is documented")]

use crate::client::Options;
use anyhow::Result;
use std::process::ExitCode;

#[deprecated(note = "run `larder cluster status`")]
pub fn status(options: &Options, as_json: bool) -> Result<ExitCode> {
    crate::tools::cluster::status::run(&options.current(), as_json)
}

#[deprecated(note = "run `larder cluster leave`")]
pub fn leave(options: &Options, id: &str) -> Result<ExitCode> {
    super::leave::leave(options, id, false, false)
}
