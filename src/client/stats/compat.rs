//! Public names that have been replaced.

#![allow(deprecated, missing_docs, reason = "each note names the item that is documented")]

use crate::client::Options;
use crate::client::stats::Selection;
use anyhow::Result;
use std::process::ExitCode;

#[deprecated(note = "use `client::stats::Selection`")]
pub type View = Selection;

#[deprecated(note = "run `larder stats`")]
pub fn run(options: &Options, view: &Selection) -> Result<ExitCode> {
    crate::client::stats::display(&options.current(), view)
}
