//! The settings of a member.

use super::disk::DataDir;
use super::key::ClusterKey;
use std::fmt;
use std::net::SocketAddr;

/// The role that a member announces to others.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Kind {
    /// Stores keys.
    Node,
    /// Routes requests.
    Coordinator,
    /// Routes requests, and decides on the slot table without other voters.
    OnlyVoter,
}

impl Kind {
    /// Returns whether it receives heartbeats.
    pub(crate) fn coordinates(self) -> bool {
        self != Kind::Node
    }

    /// Parses the text of [`fmt::Display`]. `None` for other software.
    pub(super) fn read(text: &str) -> Option<Self> {
        [Kind::Node, Kind::Coordinator, Kind::OnlyVoter]
            .into_iter()
            .find(|kind| kind.to_string() == text)
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Kind::Node => "larder node",
            Kind::Coordinator => "larder coordinator",
            Kind::OnlyVoter => "larder authority",
        })
    }
}

/// The settings of a member.
pub(crate) struct Settings {
    /// Its role.
    pub(crate) kind: Kind,
    /// The cluster's key.
    pub(crate) key: ClusterKey,
    /// Addresses of members. One is enough; the first member needs none.
    pub(crate) join: Vec<String>,
    /// The address on which it listens for other members.
    pub(crate) control: SocketAddr,
    /// The directory for its permanent data, if any.
    pub(crate) data: Option<DataDir>,
    /// The key has just been generated, so the cluster has no history.
    pub(crate) is_new_cluster: bool,
    /// The number of nodes that the first slot table of the cluster waits for; 0 if unknown.
    pub(crate) expected_nodes: usize,
}
