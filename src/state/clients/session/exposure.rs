//! What the latest output of a connection may reveal, and must therefore wait for (`server/connection/holding.rs`).

/// Without any of its bits, output only waits for earlier output.
#[derive(Clone, Copy, Default)]
pub(crate) struct Exposure {
    pub(crate) bits: u8,
    /// On a coordinator: a bit for each local node that is concerned. Beyond eight nodes, several share a bit.
    pub(crate) nodes: u8,
}

impl Exposure {
    /// Changes that are in the journal.
    pub(crate) const READS: u8 = 1;
    /// Changes of a request that another worker is still executing.
    pub(crate) const PUSHED: u8 = 2;
    /// Writes that `min-replicas-to-write` has admitted.
    pub(crate) const WRITES: u8 = 4;
    /// Those writes belong to a blocked client, and may never happen.
    pub(crate) const BLOCKED: u8 = 8;
    /// What other nodes count on, even after a power cut.
    pub(crate) const DURABLE: u8 = 16;
    /// A local node is still executing the request, whose reply may reveal later changes.
    pub(crate) const UNDER_WAY: u8 = 32;
    /// A flush, for which a node has asked for a snapshot.
    pub(crate) const SAVED: u8 = 64;

    #[inline(always)]
    pub(crate) fn has(self, bits: u8) -> bool {
        self.bits & bits != 0
    }
}
