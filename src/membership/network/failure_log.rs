//! Logs failed connections with the reason and advice, but not each of them. Remembers members that were refused
//! although they have the cluster's key, to show them to operators.

use super::preface::Failure;
use crate::cluster::{Incompatible, MEMBER_PROTOCOL};
use crate::logging::is_exiting;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Minimum interval between log lines about the same address.
const EVERY: Duration = Duration::from_secs(10);
/// Maximum number of addresses to remember for that.
const ADDRESSES_MAX: usize = 256;
/// How long a refused member is shown after it was last seen.
const REFUSED_FOR: Duration = Duration::from_secs(15);
/// Maximum number of refused members to remember.
const REFUSED_MAX: usize = 64;

/// What was logged recently.
pub(crate) struct FailureLog {
    pub(super) fingerprint: String,
    /// Machines of `larder server` start in any order, and each says what it waits for.
    pub(crate) expects_absence: bool,
    said: BTreeMap<(String, bool), Instant>,
    /// Members that have the key but were refused, by address: why, and when each was last seen.
    refused: BTreeMap<String, (Failure, Instant)>,
}

impl FailureLog {
    /// Creates an empty state. The fingerprint is that of the cluster's key.
    pub(crate) fn new(fingerprint: String) -> Self {
        FailureLog {
            fingerprint,
            expects_absence: false,
            said: BTreeMap::new(),
            refused: BTreeMap::new(),
        }
    }

    /// Returns the members that were refused recently: those without a common version, and the addresses of those that
    /// belong to another cluster.
    pub(crate) fn refused(&mut self) -> (Vec<Incompatible>, Vec<String>) {
        self.refused.retain(|_, (_, seen)| seen.elapsed() < REFUSED_FOR);
        let (mut incompatible, mut strangers) = (Vec::new(), Vec::new());
        for (address, &(failure, _)) in &self.refused {
            let address = address.clone();
            match failure {
                Failure::OtherVersion(versions) => {
                    incompatible.push(Incompatible { address, versions, own: MEMBER_PROTOCOL });
                }
                _ => strangers.push(address),
            }
        }
        (incompatible, strangers)
    }

    /// Records a member that was refused. Returns whether it is new.
    fn refuse(&mut self, address: &str, failure: Failure) -> bool {
        let is_new = !self.refused.contains_key(address);
        if !is_new || self.refused.len() < REFUSED_MAX {
            self.refused.insert(address.to_owned(), (failure, Instant::now()));
        }
        is_new && self.refused.contains_key(address)
    }

    /// Reports a member of another cluster, once while it keeps connecting or being dialled.
    pub(crate) fn stranger(&mut self, address: &str) {
        if self.refuse(address, Failure::OtherCluster) {
            tracing::warn!(
                address,
                "ignoring a member of another cluster that has the same key. {}",
                crate::cluster::MERGE_ADVICE
            );
        }
    }

    /// Logs that a member could not be reached.
    pub(crate) fn dialled(&mut self, address: &str, failure: Option<Failure>, error: &str) {
        match failure {
            Some(Failure::OtherCluster) => return self.stranger(address),
            // It connects to this member itself if it needs it.
            Some(Failure::Joining) => return tracing::debug!(address, error, "not connected"),
            Some(failure @ Failure::OtherVersion(_)) => {
                self.refuse(address, failure);
            }
            _ => {}
        }
        if is_exiting() || !self.is_due(address, true) {
            return;
        }
        let fingerprint = &self.fingerprint;
        let text = "cannot connect to a member";
        match failure {
            Some(failure) => tracing::warn!(address, "{text}: {}", failure.explain(fingerprint)),
            None if self.expects_absence => tracing::info!(address, error, "{text}"),
            None if error.contains("refused") => {
                tracing::warn!(address, error, "{text}: nobody listens there");
            }
            None => tracing::warn!(address, error, "{text}"),
        }
    }

    /// Logs that an incoming connection was not from a member of this cluster.
    pub(crate) fn accepted(&mut self, address: &str, failure: Option<Failure>, error: &str) {
        // Each attempt comes from another port. The network names IPv6 hosts without brackets.
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let host = host.trim_matches(['[', ']']);
        match failure {
            Some(Failure::OtherCluster) => self.stranger(host),
            Some(Failure::OtherKey) => {
                if self.is_due(host, false) {
                    let fingerprint = &self.fingerprint;
                    tracing::warn!(
                        address,
                        "refused a connection from a member with another cluster key; the fingerprint of this one's \
                         is {fingerprint}"
                    );
                }
            }
            Some(failure @ Failure::OtherVersion(_)) => {
                self.refuse(host, failure);
                if self.is_due(host, false) {
                    tracing::warn!(address, "a member was refused: {failure}");
                }
            }
            // The other end logs this.
            Some(Failure::Oneself) => {}
            // Port scanners, health checks, members that are stopping.
            _ => tracing::debug!(address, error, "an incoming connection was not from a member"),
        }
    }

    /// Logs that connections without the cluster's key were closed for newer ones.
    pub(crate) fn evicted(&mut self, count: u64, address: &str) {
        tracing::warn!(
            count,
            "closed connections to {address} that did not show the cluster's key, to make room for others"
        );
    }

    fn is_due(&mut self, address: &str, is_dialled: bool) -> bool {
        self.said.retain(|_, last| last.elapsed() < EVERY);
        let key = (address.to_owned(), is_dialled);
        if self.said.contains_key(&key) || self.said.len() >= ADDRESSES_MAX {
            return false;
        }
        self.said.insert(key, Instant::now());
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_of_another_cluster_is_shown_once() {
        let mut failure_log = FailureLog::new(String::new());
        for (address, host) in [("[::1]:4000", "::1"), ("10.0.0.1:4000", "10.0.0.1")] {
            failure_log.accepted(address, Some(Failure::OtherCluster), "");
            failure_log.stranger(host);
        }
        let hosts = ["10.0.0.1", "::1"].map(str::to_owned);
        assert_eq!(failure_log.refused(), (Vec::new(), hosts.to_vec()));
    }
}
