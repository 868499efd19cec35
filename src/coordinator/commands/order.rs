//! Makes a request wait for the client's earlier ones if it must not overtake them: scripts, which their node may return,
//! and under `atomicity strict` requests to other nodes, unless all only read. The request after such a wait
//! begins a batch if it can, since its successors need not wait there.

use crate::cluster::slot_of;
use crate::command::{Found, Route, flag};
use crate::coordinator::Coordinator;
use crate::resp::Args;
use crate::server::{Call, Wait};
use crate::state::{Atomicity, InFlight};

/// Returns whether the links alone may not keep the order of this client's requests.
#[inline(always)]
pub(super) fn is_at_stake(call: &Call<'_>) -> bool {
    matches!(call.session.routing.in_flight, InFlight::Scripts | InFlight::Queued)
        || call.server.atomicity() == Atomicity::Strict
}

impl Coordinator {
    /// Returns whether a request has waited under `atomicity strict`, and may begin a batch now.
    pub(super) fn prefers_batch(call: &Call<'_>) -> bool {
        matches!(call.wait, Wait::Order) && call.server.atomicity() == Atomicity::Strict
    }

    /// Returns whether a request, or the queue of EXEC, may be sent now. If so, it counts as in flight.
    #[inline(never)]
    pub(super) fn keeps_order<'a>(
        &self,
        call: &mut Call<'_>,
        requests: impl Iterator<Item = (Found, Args<'a>)>,
    ) -> bool {
        let (is_first, earlier) =
            (call.replies.borrow().waiting() == 0, &mut call.session.routing.in_flight);
        if is_first {
            *earlier = InFlight::Anywhere;
        } else if *earlier == InFlight::Scripts {
            return false;
        }
        let mut requests = requests.filter(|(found, _)| found.row.route != Route::Local).peekable();
        if requests.peek().is_none() || call.server.atomicity() != Atomicity::Strict {
            return true;
        }
        // Nodes are compared by slots, since their numbers change with the table.
        let routes = self.router.routes();
        let node_of = |slot| self.router.node_of(&routes, slot).ok();
        let (mut last, mut writes) = match *earlier {
            InFlight::Ordered { slot, writes } => (slot, writes),
            // Any earlier requests were sent at another level.
            _ => (None, !is_first),
        };
        let mut is_one_node = is_first || last.is_some();
        for (found, args) in requests {
            let channel = (found.row.route == Route::Channel).then_some(1);
            writes |= found.row.flags & (flag::WRITE | flag::MAY_REPLICATE) != 0;
            is_one_node &= channel.is_some() || !found.row.keys.is_none();
            for at in found.row.keys.positions(args).chain(channel) {
                let slot = slot_of(args.at(at));
                let (node, before) = (node_of(slot), last.replace(slot));
                is_one_node &= node.is_some() && before.is_none_or(|slot| node_of(slot) == node);
            }
        }
        let is_in_order = is_first || is_one_node || !writes;
        match is_in_order {
            true => *earlier = InFlight::Ordered { slot: last.filter(|_| is_one_node), writes },
            false => *call.wait = Wait::Order,
        }
        is_in_order
    }
}
