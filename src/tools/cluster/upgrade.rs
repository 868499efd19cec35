//! `larder cluster upgrade`: raises the feature level of a cluster.

use super::overview::ask;
use crate::client::Options;
use crate::client::connection::Connection;
use crate::cluster::Overview;
use crate::feature::LEVEL;
use crate::logging::print_line;
use anyhow::{Context, Result};
use std::process::ExitCode;

/// Raises the feature level to that of the server's release.
///
/// # Errors
///
/// The server cannot be reached, or not all members support the level.
pub(crate) fn upgrade(options: &Options) -> Result<ExitCode> {
    crate::client::exit_code(Connection::open(options).and_then(|mut connection| {
        ask(&mut connection, &["LARDER", "UPGRADE"])?;
        let text = ask(&mut connection, &["LARDER", "CLUSTER"])?;
        let Overview { feature_level, .. } = serde_json::from_str(&text)
            .context("this version of larder does not understand its reply")?;
        print_line(&format!("Done: the cluster has feature level {feature_level}."));
        if feature_level < LEVEL {
            print_line(&format!(
                "{} runs an earlier release. For level {LEVEL}, upgrade all servers, and run this again.",
                connection.addr()
            ));
        }
        Ok(true)
    }))
}
