//! Stops a member whose data directory is a copy of another member's: both have the same id. Also stops a server
//! that announces the address of another one.

use super::disk::{DataDir, incarnation_now};
use super::wire::Answer;
use crate::cluster::HEARTBEAT_MS;
use crate::cluster::NodeId;
use crate::config::port_of;
use crate::net::{interfaces, names};
use crate::server::Server;
use crate::state::Phase;
use std::net::SocketAddr;
use std::time::Duration;

/// For how long the leader has to report another process with the same id. It also does so for a member that has
/// moved to another address, until the lease of the last process has ended.
const SURE_MS: u64 = 10_000;
/// Maximum time between two such reports. Each heartbeat gets one.
const GAP_MS: u64 = 4 * HEARTBEAT_MS;

/// For how long the addresses of the server's own name are not looked up again.
const NAME_AGE: Duration = Duration::from_secs(10);

/// For how long after its start a server may be stopped as the newcomer. Later, a wrong DNS record must not stop it.
const NEW_MS: u64 = 30_000;

/// Returns whether this server has just started, and later than another. Incarnations are the times of the starts.
pub(super) fn is_newcomer(own_incarnation: u64, other_incarnation: u64) -> bool {
    own_incarnation > other_incarnation
        && incarnation_now().saturating_sub(own_incarnation) < NEW_MS
}

/// Returns whether `own` is the address of another member, which announces `other` and connects from `host`.
///
/// One of the two may be a name for the other's IP address. Two different names never count: after a restart, the name
/// of a pod may still lead to an IP address that another pod has got.
pub(super) fn is_taken(own: &str, other: &str, host: &str) -> bool {
    let is_name = |address: &str| address.parse::<SocketAddr>().is_err();
    if is_name(own) == is_name(other) {
        return own == other;
    }
    let is_theirs = |own: &SocketAddr| {
        host.parse() == Ok(own.ip())
            && port_of(other) == Some(own.port())
            && !interfaces::is_own(own)
    };
    names::known(own, NAME_AGE).iter().any(is_theirs)
}

/// What the leader has reported about another process with the same id.
pub(super) struct Duplicate {
    data: String,
    /// The times of the first and the last report.
    reported_ms: Option<(u64, u64)>,
    /// The last member that was reported for its address.
    namesake: Option<NodeId>,
}

impl Duplicate {
    /// Creates the state of a member with this data directory.
    pub(super) fn new(data: Option<&DataDir>) -> Self {
        let data = data.map_or_else(String::new, |data| data.path().display().to_string());
        Duplicate { data, reported_ms: None, namesake: None }
    }

    /// Stops the server if the leader keeps reporting another process with the same id.
    pub(super) fn check(&mut self, now_ms: u64, answer: &Answer, server: &Server) {
        let Answer::Duplicate(address) = answer else { return };
        if self.is_sure(now_ms) && !server.is_stopping() {
            let data = &self.data;
            tracing::error!(
                "stopping: another member with the same id is running at {address}, so {data} is a copy of its data directory. \
                 Delete the files in {data} and start this member again: it then gets an id of its own"
            );
            server.fail();
        }
    }

    /// Reports that the member `other`, which connects from `host`, announces the address of this server. Stops this
    /// server if it does not serve yet, or `is_newcomer`: the leader may have admitted a newcomer before the first
    /// heartbeat of the other member arrives.
    pub(super) fn report_address(
        &mut self,
        server: &Server,
        other: NodeId,
        host: &str,
        is_newcomer: bool,
    ) {
        let Some(own) = server.cluster_handle().filter(|_| !server.is_stopping()) else { return };
        let must_stop = is_newcomer || server.phase() == Phase::Loading;
        if self.namesake.replace(other) == Some(other) && !must_stop {
            return;
        }
        let name = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
        tracing::error!(
            "two servers announce {}: this one on {} (member {}), and the one on {host} (member {other}). Give each its \
             own address with --bind or --cluster-announce",
            own.address,
            name.trim(),
            own.id
        );
        if must_stop {
            server.fail();
        }
    }

    /// Records a report. Returns whether there have been reports for long enough.
    fn is_sure(&mut self, now_ms: u64) -> bool {
        let recent = self.reported_ms.filter(|&(_, last_ms)| now_ms < last_ms + GAP_MS);
        let first_ms = recent.map_or(now_ms, |(first_ms, _)| first_ms);
        self.reported_ms = Some((first_ms, now_ms));
        now_ms >= first_ms + SURE_MS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_server_that_has_just_started_is_the_newcomer() {
        let now = incarnation_now();
        assert!(is_newcomer(now - 1000, now - 2000));
        assert!(!is_newcomer(now - 2000, now - 1000));
        assert!(!is_newcomer(now - 2 * NEW_MS, now - 3 * NEW_MS));
    }

    #[test]
    fn a_member_that_has_moved_is_no_duplicate() {
        let mut duplicate = Duplicate::new(None);
        // It is accepted after three seconds, and moves again a minute later.
        for moved in [1000, 60_000] {
            assert!((0..7).all(|n| !duplicate.is_sure(moved + n * HEARTBEAT_MS)));
        }
        assert!((0..SURE_MS / HEARTBEAT_MS).all(|n| !duplicate.is_sure(90_000 + n * HEARTBEAT_MS)));
        assert!(duplicate.is_sure(90_000 + SURE_MS));
    }
}
