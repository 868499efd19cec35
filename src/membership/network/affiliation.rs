//! Which cluster a member belongs to, as it tells others at the beginning of a connection. Members of different
//! clusters refuse each other, even if both have the same key.

use crate::cluster::ClusterId;
use parking_lot::Mutex;
use std::sync::Arc;

const CLUSTER: &str = "cluster=";
const JOINING: &str = "joining";

/// What a member says about its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Affiliation {
    /// It has no cluster yet, or one that an earlier release has founded.
    Free,
    /// It has no cluster yet, and is to join that of the members named by `--join`. Members of other clusters may still
    /// know its address from earlier, and must not connect to it first.
    Joining,
    /// It belongs to this cluster.
    In(ClusterId),
}

impl Affiliation {
    /// Returns the text that is sent.
    pub(crate) fn wire(self) -> String {
        match self {
            Affiliation::Free => String::new(),
            Affiliation::Joining => JOINING.to_owned(),
            Affiliation::In(cluster) => format!("{CLUSTER}{cluster}"),
        }
    }

    /// Parses this text. Skips words that only later releases know.
    pub(crate) fn parse(text: &[u8]) -> Self {
        let text = String::from_utf8_lossy(text);
        let mut words = text.split(' ');
        let cluster = words.clone().find_map(|word| word.strip_prefix(CLUSTER)?.parse().ok());
        match cluster {
            Some(cluster) => Affiliation::In(cluster),
            None if words.any(|word| word == JOINING) => Affiliation::Joining,
            None => Affiliation::Free,
        }
    }
}

/// The standing of this process. Its connections share it.
#[derive(Clone)]
pub(crate) struct Own(Arc<Mutex<Affiliation>>);

impl Own {
    pub(crate) fn new(affiliation: Affiliation) -> Self {
        Own(Arc::new(Mutex::new(affiliation)))
    }

    pub(crate) fn get(&self) -> Affiliation {
        *self.0.lock()
    }

    pub(crate) fn set(&self, affiliation: Affiliation) {
        *self.0.lock() = affiliation;
    }

    /// Returns the cluster, if there is one.
    pub(crate) fn cluster(&self) -> Option<ClusterId> {
        match self.get() {
            Affiliation::In(cluster) => Some(cluster),
            Affiliation::Free | Affiliation::Joining => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn is_read_as_it_is_written() {
        for affiliation in [Affiliation::Free, Affiliation::Joining, Affiliation::In(ClusterId(7))]
        {
            let text = affiliation.wire();
            assert_eq!(Affiliation::parse(text.as_bytes()), affiliation);
            assert_eq!(Affiliation::parse(format!("{text} later=1").as_bytes()), affiliation);
        }
        assert_eq!(Affiliation::parse(b"cluster=7 \xFF"), Affiliation::Free);
    }
}
