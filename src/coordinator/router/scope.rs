//! Decides which requests need a transaction across nodes. No other file of the coordinator asks whether it has any.

use super::Router;
use super::dedicated::DedicatedLinks;
use crate::cluster::slot_of;
use crate::command::{Action, Found, Route, channel_slot, flag, queued};
use crate::coordinator::plan::{Stop, needs_others, one_slot};
use crate::resp::Args;
use crate::server::Queue;
use crate::state::Atomicity;

/// How a request is executed, at the cluster's level of atomicity.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Scope {
    /// Its keys are in one slot, so it can wait for that, and follow it.
    OneSlot,
    /// Its keys are all on this node, or it is a script whose declared keys are.
    OneNode(usize),
    /// In a transaction.
    Atomic,
    /// Each node executes its share by itself.
    Unlocked,
}

impl Router {
    #[inline]
    fn has_transactions(&self) -> bool {
        self.server.atomicity() != Atomicity::Node
    }

    /// Returns the local node that executes all requests with keys, whatever their slots.
    #[inline]
    pub(super) fn sole_for_any_keys(&self) -> Option<usize> {
        self.sole().filter(|_| self.has_transactions())
    }

    /// Returns whether a script or a blocking command is atomic across nodes, wherever its keys are.
    #[inline]
    pub(crate) fn is_atomic(&self, found: Found) -> bool {
        (found.row.run.runs.is_some() || found.row.run.wait.is_some()) && self.has_transactions()
    }

    /// Fails if the scope depends on a slot that has no primary now.
    pub(crate) fn scope(&self, found: Found, args: Args<'_>) -> Result<Scope, Stop> {
        let (row, is_strict) = (found.row, self.server.atomicity() == Atomicity::Strict);
        let by_nodes = || Ok(self.only_node(found, args)?.map_or(Scope::Atomic, Scope::OneNode));
        match row.route {
            _ if !self.has_transactions() => Ok(Scope::Unlocked),
            _ if row.run.runs.is_some() => by_nodes(),
            // MSETEX, which has options to check, is no batch of a cache.
            Route::Split(_) if !is_strict && row.run.check_slots.is_none() => Ok(Scope::Unlocked),
            Route::OneSlot | Route::Combine | Route::Split(_) => match one_slot(found, args) {
                Ok(_) => Ok(Scope::OneSlot),
                Err(_) if needs_others(found, args) => Ok(Scope::Atomic),
                Err(_) => by_nodes(),
            },
            _ if self.is_shared() && concerns_all(found) && row.has(flag::WRITE) => {
                Ok(Scope::Atomic)
            }
            _ if matches!(found.action, Action::CountKeys | Action::ListKeys)
                && self.is_shared()
                && self.server.has_one_order() =>
            {
                Ok(Scope::Atomic)
            }
            _ => Ok(Scope::Unlocked),
        }
    }

    /// Returns whether the queue of an EXEC, with the keys that `dedicated_links` watch, may need more than one node.
    pub(crate) fn spans_nodes(
        &self,
        queue: &Queue,
        dedicated_links: Option<&DedicatedLinks>,
    ) -> bool {
        if !self.has_transactions() {
            return false;
        }
        let (routes, is_shared, mut first) = (self.routes(), self.is_shared(), None);
        // A slot without a primary makes the transaction wait in any case.
        let mut is_second =
            |node: Option<usize>| node.is_some_and(|node| *first.get_or_insert(node) != node);
        dedicated_links.is_some_and(|dedicated_links| {
            dedicated_links.dedicated_links.iter().any(|dedicated| is_second(Some(dedicated.node)))
        }) || queued(queue).any(|(found, args)| {
            let keys = found.row.keys.positions(args).map(|at| slot_of(args.at(at)));
            let mut slots = keys.chain(channel_slot(found.row, args));
            (is_shared && (found.row.run.runs.is_some() || concerns_all(found)))
                || needs_others(found, args)
                || slots.any(|slot| is_second(routes.primary(slot)))
        })
    }

    fn is_shared(&self) -> bool {
        self.routes().table().nodes().len() > 1
    }
}

/// Returns whether a command reads or changes all keys.
pub(crate) fn concerns_all(found: Found) -> bool {
    let row = found.row;
    row.keys.is_none() && row.lock.is_whole() && row.flags & (flag::READONLY | flag::WRITE) != 0
}
