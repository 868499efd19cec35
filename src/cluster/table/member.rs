//! How nodes and tables are identified.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// The number of a table, greater than all before. 0 is the empty table with which every member starts.
pub(crate) type Epoch = u64;

/// The permanent identifier of a process in the cluster: 160 bits, written as 40 hexadecimal digits as in Redis
/// Cluster.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(crate) struct NodeId(pub(crate) [u8; 20]);

impl NodeId {
    /// Returns whether a user means this member, which has this address, by a name: its address or the beginning of its
    /// id.
    pub(crate) fn is_meant(self, address: &str, name: &str) -> bool {
        let is_id = || self.to_string().starts_with(&name.to_ascii_lowercase());
        !name.is_empty() && (address.eq_ignore_ascii_case(name) || is_id())
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for NodeId {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        const WRONG: &str = "a node's id is 40 hexadecimal digits";
        if text.len() != 40 || !text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Err(WRONG);
        }
        let mut id = [0; 20];
        for (byte, at) in id.iter_mut().zip((0..40).step_by(2)) {
            *byte = u8::from_str_radix(&text[at..at + 2], 16).map_err(|_| WRONG)?;
        }
        Ok(NodeId(id))
    }
}

impl TryFrom<String> for NodeId {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl From<NodeId> for String {
    fn from(id: NodeId) -> Self {
        id.to_string()
    }
}

/// A node that can own slots.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Member {
    /// Its identifier.
    pub(crate) id: NodeId,
    /// Where it listens for RESP, as `host:port`.
    pub(crate) address: String,
    /// Bytes of memory. Its share of the slots is proportional to this.
    pub(crate) capacity: u64,
}

impl Member {
    /// Returns the host of its address, for IPv6 without brackets, and the port, as clients of Redis Cluster expect
    /// them.
    pub(crate) fn host_and_port(&self) -> (&str, u16) {
        let (host, port) = self.address.rsplit_once(':').unwrap_or((&self.address, "0"));
        let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
        (bare.unwrap_or(host), port.parse().unwrap_or(0))
    }
}
