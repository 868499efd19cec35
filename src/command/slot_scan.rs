//! A node's part of a SCAN through a coordinator of a cluster.
//!
//! Such a scan visits the slots in the order of their numbers, each at the node that owns it then. So it returns every
//! key, even if slots move meanwhile. A node continues up to the first slot that it does not serve, and the coordinator
//! sends the next call to the primary of this slot (`coordinator/plan/walk.rs`).

use super::cluster::slot_is_moving;
use super::row::Context;
use crate::cluster::{ClusterHandle, Fence};
use crate::resp::Error;
use crate::slot::Rules;
use crate::store::{Keyspace, SlotCursor, SlotWalk, Visitor};
use std::sync::Arc;

const NO_MEMBER: Error =
    Error::new("ERR LARDER SCAN is for coordinators that joined the cluster of this node");

/// One call of such a scan.
pub(super) struct SlotScan {
    cluster: Arc<ClusterHandle>,
    /// The slots that the node served when the call began.
    fence: Arc<Fence>,
    start: SlotCursor,
    walk: SlotWalk,
    /// The generation of the rules of `colocate` when the call began, unless its cursor is from other ones.
    rules: Option<u64>,
}

impl SlotScan {
    /// Begins a call.
    ///
    /// # Errors
    /// The client is not a coordinator of this node's cluster, or the node does not serve the slot of the cursor.
    pub(super) fn new(cx: &Context<'_, '_>, cursor: u64) -> Result<Self, Error> {
        let cluster = cx.server.member().filter(|_| cx.session.is_routed()).ok_or(NO_MEMBER)?;
        let (fences, store) = cluster.fences.as_ref().zip(cx.keyspace.store()).ok_or(NO_MEMBER)?;
        let (fence, slot) = (fences.current(), SlotCursor::slot_of(cursor));
        let Some(run) = fence.slots().runs().into_iter().find(|run| run.contains(&slot)) else {
            // Returning the same cursor would make a client loop for as long as its coordinator is cut off.
            return Err(slot_is_moving(slot));
        };
        // The generation is read before the cursor is checked. Otherwise rules that change in between would count as checked.
        let generation = Rules::generation();
        let rules = (!SlotCursor::is_outdated(cursor)).then_some(generation);
        store.scanned.note(fence.epoch(), fence.slots());
        let start = SlotCursor::decode(cursor, store);
        Ok(SlotScan {
            cluster: cluster.clone(),
            fence,
            start,
            walk: SlotWalk::new(start, run.end),
            rules,
        })
    }

    /// Returns whether the next slot is one of another node, or there is none.
    pub(super) fn is_over(&self) -> bool {
        self.rules.is_none() || self.walk.is_over()
    }

    /// Visits the next few keys.
    pub(super) fn visit(&mut self, keyspace: &mut Keyspace<'_>, visitor: &mut impl Visitor) {
        if !self.is_over() {
            keyspace.visit_keys_in_slot(&mut self.walk, visitor);
        }
    }

    /// Returns the cursor for the next call. That repeats this one if the node has lost slots meanwhile: their keys may
    /// have been removed before they were visited. Under other rules, the scan begins anew.
    pub(super) fn cursor(&self, keyspace: &Keyspace<'_>) -> u64 {
        let current = self.cluster.fences.as_ref().map(|fences| fences.current());
        // It takes at least two tables to lose a slot and get it back.
        let is_complete = current.is_some_and(|current| {
            !self.fence.has_more_than(&current) && current.epoch() <= self.fence.epoch() + 1
        });
        let encode = |next: SlotCursor| keyspace.store().map_or(0, |store| next.encode(store));
        let next = encode(if is_complete { self.walk.cursor } else { self.start });
        if self.rules == Some(Rules::generation()) { next } else { encode(SlotCursor::start_of(0)) }
    }
}
