//! Makes a request wait for the client's earlier ones if it must not overtake them: scripts, which their node may return,
//! and under `atomicity strict` requests to other nodes. A pipeline for several nodes goes into a batch instead, from its
//! first request on.

use crate::command::{Found, Route, flag, may_block};
use crate::coordinator::Coordinator;
use crate::coordinator::router::scheduler::member::{may_share, named_slots};
use crate::resp::Args;
use crate::server::{BATCH_MAX, Call, Wait};
use crate::state::{Atomicity, InFlight};

/// Returns whether the links alone may not keep the order of this client's requests.
#[inline(always)]
pub(super) fn is_at_stake(call: &Call<'_>) -> bool {
    matches!(call.session.routing.in_flight, InFlight::Scripts | InFlight::Queued)
        || call.server.atomicity() == Atomicity::Strict
}

impl Coordinator {
    /// Returns whether requests that have arrived together are better off in a batch, under `atomicity strict`. They are if
    /// they need several nodes before one of them has to wait anyway. So are many behind a `wait` for another node.
    pub(crate) fn is_spread<'a>(
        &self,
        requests: impl ExactSizeIterator<Item = Option<(Found, Args<'a>)>>,
        wait: &Wait,
    ) -> bool {
        if self.router.server().atomicity() != Atomicity::Strict {
            return false;
        } else if matches!(wait, Wait::Order) && requests.len() == BATCH_MAX {
            return true;
        }
        let for_nodes = requests.flatten().filter(|(found, _)| is_for_nodes(found));
        let shared =
            for_nodes.take_while(|&(found, args)| may_share(found) && !may_block(found, args));
        let routes = self.router.routes();
        let mut nodes = named_slots(shared).map(|slot| routes.primary(slot));
        nodes.next().is_some_and(|first| nodes.any(|node| node != first))
    }

    /// Returns whether a request should begin a batch, once the client's earlier ones are answered.
    #[inline]
    pub(super) fn prefers_batch(call: &Call<'_>) -> bool {
        call.session.routing.is_spread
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
        // An import sends each key's commands in order, and nobody else may write meanwhile.
        let is_ordered =
            |found: Found| found.row.route != Route::Local && !found.row.has(flag::OF_LARDER);
        let mut requests = requests.filter(|&(found, _)| is_ordered(found)).peekable();
        if requests.peek().is_none() || call.server.atomicity() != Atomicity::Strict {
            return true;
        }
        // Nodes are compared by slots, since their numbers change with the table.
        let routes = self.router.routes();
        let node_of = |slot| self.router.node_of(&routes, slot).ok();
        let mut last = if let InFlight::AtNodeOf(slot) = *earlier { Some(slot) } else { None };
        let mut is_one_node = is_first || last.is_some();
        for (found, args) in requests {
            is_one_node &= found.row.route == Route::Channel || !found.row.keys.is_none();
            for slot in named_slots(std::iter::once((found, args))) {
                let before = last.replace(slot);
                is_one_node &= before.is_none_or(|before| {
                    node_of(slot).is_some_and(|it| Some(it) == node_of(before))
                });
            }
        }
        if is_first || is_one_node {
            *earlier = last.filter(|_| is_one_node).map_or(InFlight::Anywhere, InFlight::AtNodeOf);
            return true;
        }
        *call.wait = Wait::Order;
        false
    }
}

/// Returns false for MULTI, SELECT and the like, and for EXEC, whose commands have been seen before.
fn is_for_nodes(found: Found) -> bool {
    !matches!(found.row.route, Route::Local | Route::Transaction)
}
