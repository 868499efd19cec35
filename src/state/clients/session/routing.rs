//! How a coordinator has routed the requests of a connection. Later requests must not overtake those.

use crate::spec::Class;
use std::num::NonZeroU16;

/// Where a client's pending requests are. It means nothing while no reply is pending.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum InFlight {
    /// On the links to any nodes.
    #[default]
    Anywhere,
    /// At nodes of other processes, by the table with this number. So a local node may execute the next request.
    Remote(NonZeroU16),
    /// Sent under `atomicity strict`, all to the node of this slot.
    AtNodeOf(u16),
    /// They are scripts, which their node may return.
    Scripts,
    /// In the worker's queue of transactions, so later requests must join them or wait.
    Queued,
}

pub(crate) struct Routing {
    pub(crate) in_flight: InFlight,
    /// Counts the scripts that were sent.
    pub(crate) scripts: u32,
    /// The pending replies come from links of this class.
    pub(crate) link_class: Class,
    /// So many requests have taken links of a higher class than they need.
    pub(crate) raised: u16,
    /// The pending replies come from the client's own links (CLIENT TRACKING).
    pub(crate) uses_own_links: bool,
    /// The current batch has only plain reads.
    pub(crate) only_reads: bool,
    /// The current batch needs several nodes under `atomicity strict`.
    pub(crate) is_spread: bool,
    /// Output of local nodes is held, so a failover may still undo their last requests.
    pub(crate) has_holds: bool,
    /// The bit of the local node that has executed the last request.
    pub(crate) executed_at: u8,
    /// The bits of the local nodes at which a request has waited, possibly for locks.
    pub(crate) waited_at: u8,
}

impl Default for Routing {
    fn default() -> Self {
        Routing {
            in_flight: InFlight::Anywhere,
            scripts: 0,
            link_class: Class::Fast,
            raised: 0,
            uses_own_links: false,
            only_reads: false,
            is_spread: false,
            has_holds: false,
            executed_at: 0,
            waited_at: 0,
        }
    }
}
