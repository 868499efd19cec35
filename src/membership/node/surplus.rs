//! Keeps the keys beyond a lowered `maxmemory` until they have migrated.
//!
//! Slots are shared out in proportion to `maxmemory`, so a node whose limit was lowered loses slots. If it evicted at
//! once, it would drop keys for which their next primaries have room. So the store keeps its earlier limit
//! (`Budget::hold_surplus`) until the node has only its share, and the keys of the other slots are removed.
//!
//! A server that has just grown from a lone one may be the only primary so far. While it waits for the servers that
//! `--join` names, it offers its earlier limit as its capacity. Otherwise the first of them would get half of all keys,
//! and evict those that a later one has room for.

use crate::cluster::{NodeId, Table, capacity, quotas};
use crate::config::{Setting, split_addresses};
use crate::state::NodeHandle;

/// The surplus is evicted after the node has lost no slots for so long.
const STALLED_MS: u64 = 600_000;

#[derive(Default)]
pub(super) struct Surplus {
    /// The number of the node's slots when that last changed during a hold, and when it did.
    slots: u16,
    changed_ms: Option<u64>,
    /// The table has had all the primaries that `--join` lets one expect, or they have taken too long.
    is_complete: bool,
}

impl Surplus {
    /// Returns the capacity that the node offers to the cluster.
    pub(super) fn capacity(&self, node: &NodeHandle) -> u64 {
        let limit = node.server.config.number_of(Setting::Maxmemory);
        let held = if self.is_complete { 0 } else { node.store.budget.held_limit() };
        capacity(limit.max(held))
    }

    /// Lets the node evict its surplus once moving slots cannot relieve the node any further. `is_busy` says that the node is
    /// loading keys, or still has keys of slots that it has lost.
    pub(super) fn check(
        &mut self,
        now_ms: u64,
        node: &NodeHandle,
        own: NodeId,
        table: &Table,
        is_busy: bool,
    ) {
        let (budget, config) = (&node.store.budget, &node.server.config);
        budget.allow_holds(table.members.len() > 1 && table.number(own).is_some());
        if budget.held_limit() == 0 {
            // Only a hold that begins with the load waits for further servers.
            self.is_complete |= !is_busy
                && (table.has_slots(own) || table.streams().any(|(_, it)| it.standby.id == own));
            self.changed_ms = None;
            return;
        }
        let expected = split_addresses(&config.text_of(Setting::Join)).len().max(2);
        self.is_complete |= table.members.len() >= expected;
        let (shares, number) = (table.shares(), table.number(own));
        let offered = self.capacity(node);
        let capacities = table
            .members
            .iter()
            .map(|(&it, member)| (it, if member.id == own { offered } else { member.capacity }));
        let [slots, due] = [&shares, &quotas(&capacities.collect(), &shares)]
            .map(|of| number.and_then(|it| of.get(&it)).copied().unwrap_or(0));
        if std::mem::replace(&mut self.slots, slots) != slots {
            self.changed_ms = None;
        }
        let is_stalled = now_ms >= *self.changed_ms.get_or_insert(now_ms) + STALLED_MS;
        if is_stalled && !std::mem::replace(&mut self.is_complete, true) {
            // The servers that are there get their shares first.
            self.changed_ms = None;
            return;
        }
        let is_handing_over = table.givers().iter().any(|&(_, giver)| Some(giver) == number);
        if is_stalled || self.is_complete && slots <= due && !is_busy && !is_handing_over {
            budget.hold_surplus(0);
            if budget.excess(0) > 0 {
                tracing::warn!(
                    "no other server takes the keys beyond maxmemory: the eviction policy applies to them now"
                );
            }
        }
    }
}
