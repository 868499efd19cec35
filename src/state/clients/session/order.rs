//! What keeps the requests of a connection in order when they concern several nodes.

use std::num::NonZeroU16;

/// On a coordinator: a client's requests in flight. It means nothing while no reply is pending.
#[derive(Clone, Copy, Default)]
pub(crate) struct InFlight {
    /// They are scripts, which their node may return.
    pub(crate) are_scripts: bool,
    /// Counts the scripts that were sent.
    pub(crate) scripts: u32,
    /// Under `atomicity strict`: a slot of the last one, if all went to one node, and whether any writes.
    pub(crate) slot: Option<u16>,
    pub(crate) writes: bool,
    /// The number of the table by which all were sent to nodes of other processes, if they were.
    pub(crate) remote_by: Option<NonZeroU16>,
    /// The current batch has only plain reads.
    pub(crate) only_reads: bool,
    /// No local node may execute the current request directly.
    pub(crate) needs_links: bool,
    /// They are in the worker's queue of transactions, so later requests must join them or wait.
    pub(crate) are_queued: bool,
    /// The current request has waited, as the links could not keep its order. In a batch, the next ones will not.
    pub(crate) prefers_batch: bool,
    /// The bits of the local nodes at which a request has waited, possibly for locks.
    pub(crate) waited_at: u8,
    /// So many have taken links of a higher class than they need.
    pub(crate) raised: u16,
}

/// On a node: the state of a connection's last script.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Trial {
    /// There was none, or it was returned to its coordinator. So are those that follow it.
    #[default]
    Returned,
    /// It runs, and its coordinator can take it back.
    Running,
    Executed,
}
