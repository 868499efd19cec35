//! `larder cluster rebalance` as a function.

#![allow(deprecated, missing_docs, reason = "each note names the item that is documented")]

use crate::client::Options;
use anyhow::Result;
use std::process::ExitCode;

#[deprecated(note = "run `larder cluster rebalance`")]
pub fn rebalance(
    options: &Options,
    dry_run: bool,
    force: bool,
    nodes: Option<usize>,
) -> Result<ExitCode> {
    crate::tools::cluster::rebalance::run(&options.current(), dry_run, force, nodes)
}
