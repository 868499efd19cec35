//! The versions of the two protocols within a cluster, which allow neighbouring releases to be mixed.
//!
//! Each end of a connection names the lowest and the highest version that it supports. Both use the highest common one;
//! if there is none, they report that and disconnect. The protocols are:
//!
//! - the *member protocol*, on connections between members (`membership/network/preface.rs`, `membership/wire.rs`);
//! - the *link protocol*, on links from coordinators to nodes, from `LARDER CHALLENGE` on (`cluster/protocol/proof.rs`).
//!
//! Which changes need a new version:
//!
//! - A new field of a message needs none: older releases skip it. It needs a default for messages without it.
//! - A new kind of message needs none if older releases answer it without any other effect.
//! - A changed meaning, a new value of an enumeration, and more arguments of a command between coordinator and node
//!   need one, and are only used on connections with that version.
//! - A release supports at least the versions of the previous release.

use crate::cluster::table::NodeId;
use serde::{Deserialize, Serialize};
use std::fmt;

/// Versions of the member protocol that this release supports.
pub(crate) const MEMBER_PROTOCOL: Versions = Versions { lowest: 1, highest: 1 };
/// Versions of the link protocol that this release supports.
pub(crate) const LINK_PROTOCOL: Versions = Versions { lowest: 1, highest: 1 };

/// The versions of a protocol that one end supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Versions {
    /// The lowest.
    pub(crate) lowest: u16,
    /// The highest.
    pub(crate) highest: u16,
}

impl Versions {
    /// Returns the highest version that both ends support.
    pub(crate) fn common(self, other: Versions) -> Option<u16> {
        let highest = self.highest.min(other.highest);
        (highest >= self.lowest.max(other.lowest)).then_some(highest)
    }

    /// Returns whether a version is supported.
    pub(crate) fn contains(self, version: u16) -> bool {
        (self.lowest..=self.highest).contains(&version)
    }

    /// Returns the versions from the highest to the lowest.
    pub(crate) fn descending(self) -> impl Iterator<Item = u16> {
        (self.lowest..=self.highest).rev()
    }

    /// Returns the text that is sent, for example `1-2`.
    pub(crate) fn wire(self) -> String {
        format!("{}-{}", self.lowest, self.highest)
    }

    /// Parses this text, or a single version.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (lowest, highest) = text.split_once('-').unwrap_or((text, text));
        Self::of(lowest.parse().ok()?, highest.parse().ok()?)
    }

    /// Returns a range if it is valid.
    pub(crate) fn of(lowest: u16, highest: u16) -> Option<Self> {
        (1..=highest).contains(&lowest).then_some(Versions { lowest, highest })
    }

    /// Explains that `other` has no version in common with these.
    pub(crate) fn mismatch(self, protocol: &str, other: Versions) -> String {
        format!(
            "speaks {protocol} protocol {other}, this server {self}: upgrade one step at a time"
        )
    }

    /// Extracts the versions of the other end from an explanation by [`Versions::mismatch`].
    pub(crate) fn find(protocol: &str, text: &str) -> Option<Self> {
        let (_, rest) = text.split_once(&format!("speaks {protocol} protocol "))?;
        let (other, _) = rest.split_once(", this server ")?;
        let (lowest, highest) = other.split_once(" to ").unwrap_or((other, other));
        Self::of(lowest.parse().ok()?, highest.parse().ok()?)
    }
}

impl fmt::Display for Versions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.lowest == self.highest {
            write!(f, "{}", self.lowest)
        } else {
            write!(f, "{} to {}", self.lowest, self.highest)
        }
    }
}

/// A process with the cluster's key that has no version of the member protocol in common with this one.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Incompatible {
    /// The address where it was reached, or from which it connected.
    pub(crate) address: String,
    /// The versions that it supports.
    pub(crate) versions: Versions,
    /// The versions that this server supports.
    pub(crate) own: Versions,
}

/// The versions used with other members, and which members were refused.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct NegotiatedVersions {
    /// The version of the member protocol for each connected member.
    pub(crate) protocols: Vec<(NodeId, u16)>,
    /// Members without a common version.
    pub(crate) incompatible: Vec<Incompatible>,
    /// The addresses of members of other clusters that have the same key.
    pub(crate) strangers: Vec<String>,
}

impl fmt::Display for Incompatible {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.address, self.own.mismatch("member", self.versions))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn versions(lowest: u16, highest: u16) -> Versions {
        Versions { lowest, highest }
    }

    #[test]
    fn the_highest_common_version_is_used() {
        for (one, other, common) in [
            ((1, 1), (1, 1), Some(1)),
            ((1, 2), (1, 1), Some(1)),
            ((1, 2), (2, 3), Some(2)),
            ((1, 9), (2, 3), Some(3)),
            ((1, 2), (3, 4), None),
        ] {
            let (one, other) = (versions(one.0, one.1), versions(other.0, other.1));
            assert_eq!((one.common(other), other.common(one)), (common, common), "{one} {other}");
        }
        assert_eq!(versions(2, 4).descending().collect::<Vec<_>>(), [4, 3, 2]);
    }

    #[test]
    fn ranges_are_read_as_they_are_written() {
        for range in [versions(1, 1), versions(3, 4), versions(1, u16::MAX)] {
            assert_eq!(Versions::parse(&range.wire()), Some(range));
            let text = versions(7, 7).mismatch("member", range);
            assert_eq!(Versions::find("member", &format!("it {text}")), Some(range), "{text}");
            assert_eq!(Versions::find("link", &text), None);
        }
        assert_eq!(Versions::parse("3"), Some(versions(3, 3)));
        for bad in ["", "0", "0-1", "2-1", "1-", "-1", "x", "1-2-3", "65536"] {
            assert_eq!(Versions::parse(bad), None, "{bad}");
        }
        let found = Incompatible {
            address: "h:1".to_owned(),
            versions: versions(3, 4),
            own: versions(1, 2),
        };
        let text =
            "h:1 speaks member protocol 3 to 4, this server 1 to 2: upgrade one step at a time";
        assert_eq!(found.to_string(), text);
    }
}
