//! The scripts and libraries that a coordinator has sent to a node.

use crate::script::Digest;
use std::collections::HashSet;

/// Maximum number of scripts, and of libraries, that a link remembers.
const REMEMBERED_MAX: usize = 10_000;

/// The scripts and libraries that a node has received since its link connected.
#[derive(Default)]
pub(crate) struct SentScripts {
    scripts: HashSet<Digest>,
    /// This server's count of script flushes at that time.
    flushes: u64,
    /// The number of changes of the libraries when they were last sent.
    pub(crate) libraries: u64,
    /// The numbers of the libraries that were sent one by one.
    single: HashSet<u64>,
    /// The client of the last script that the node may return, and its count of scripts then.
    pub(crate) last: Option<(u64, u32)>,
}

impl SentScripts {
    /// Adds a library. Returns whether it had not been sent yet.
    pub(crate) fn add_library(&mut self, number: u64) -> bool {
        if self.single.len() >= REMEMBERED_MAX {
            self.single.clear();
        }
        self.single.insert(number)
    }

    /// Adds a script. Returns whether the node already had it.
    pub(crate) fn add(&mut self, digest: Digest, flushes: u64) -> bool {
        if self.flushes != flushes || self.scripts.len() >= REMEMBERED_MAX {
            self.scripts.clear();
            self.flushes = flushes;
        }
        !self.scripts.insert(digest)
    }
}
