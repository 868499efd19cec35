//! Lets an import go on after a server of the target has failed or stood still.

use super::wire::Wire;
use crate::client::Options;
use crate::cluster::{Role, Status};
use crate::resp::ErrorCode;
use crate::server::failure::MAY_HAVE_RUN;
use anyhow::{Error, Result};
use std::fmt;
use std::time::Duration;

/// How long an import waits for a target that does not serve. By then, slots without a standby have lost their keys.
pub(super) const OUTAGE_MAX: Duration = Duration::from_secs(30);
/// The pause between two attempts.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// A failure that a later attempt may not meet. Its request may or may not have run.
#[derive(Debug)]
pub(super) struct Interruption(pub(super) String);

impl fmt::Display for Interruption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Interruption {}

/// The failure of an import that cannot repeat a command such as INCR, since that may have run.
#[derive(Debug)]
pub(super) struct InDoubt(pub(super) String);

impl fmt::Display for InDoubt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "a server has failed, and a change of {} may or may not have been applied",
            self.0
        )
    }
}

impl std::error::Error for InDoubt {}

/// The servers through which the target can be reached.
#[derive(Clone)]
pub(super) struct Servers {
    pub(super) options: Options,
    /// The address that the user has given comes first. Empty unless the target is a cluster with several nodes.
    addresses: Vec<String>,
    current: usize,
}

impl Servers {
    pub(super) fn new(options: &Options, status: Option<&Status>) -> Self {
        let of =
            |role| status.into_iter().flat_map(|it| &it.members).filter(move |it| it.role == role);
        let mut addresses = vec![options.addr.clone()];
        addresses.extend(
            of(Role::Coordinator).map(|it| it.address.clone()).filter(|it| *it != options.addr),
        );
        addresses.retain(|_| of(Role::Node).count() > 1);
        Servers { options: options.clone(), addresses, current: 0 }
    }

    /// Connects to the current server.
    pub(super) fn open(&self) -> Result<Wire> {
        let addr = self.addresses.get(self.current).unwrap_or(&self.options.addr).clone();
        Wire::open(&Options { addr, ..self.options.clone() }).map_err(|it| self.lost(it))
    }

    /// Makes the next server the current one.
    pub(super) fn turn(&mut self) {
        self.current = (self.current + 1) % self.addresses.len().max(1);
    }

    pub(super) fn has_others(&self) -> bool {
        self.addresses.len() > 1
    }

    /// Marks the failure of a connection as an [`Interruption`], if other servers can take its place.
    pub(super) fn lost(&self, error: Error) -> Error {
        if self.has_others() { Interruption(format!("{error:#}")).into() } else { error }
    }

    /// Returns whether an error reply means an [`Interruption`].
    pub(super) fn is_outage(&self, error: &str) -> bool {
        let is_passing =
            matches!(ErrorCode::of(error), ErrorCode::ClusterDown | ErrorCode::TryAgain)
                || error.contains(MAY_HAVE_RUN)
                || ["ERR node ", "ERR not sent", "ERR earlier pieces", "LOADING"]
                    .iter()
                    .any(|it| error.starts_with(it));
        is_passing && !self.addresses.is_empty()
    }
}
