//! The steps in which a node executes the actions of its lease. They are executed in order, and some have to wait.

use crate::cluster::{Epoch, Fence, Move};
use crate::migration::transfer::Taken;
use std::collections::VecDeque;
use std::sync::Arc;

/// A step.
pub(super) enum Step {
    /// Wait until all links use this table, or until the deadline.
    Links(Epoch, u64),
    /// Publish this fence to all workers.
    Publish(Arc<Fence>),
    /// Copy the keys of these slots from now on, and of no others.
    Copy(Vec<Move>),
    /// Wait until the standby has all changes so far, or a table has revoked its stream.
    Replicate,
    /// Send the last changes of slots that were taken to their next primaries.
    HandOver(Taken),
    /// Report to the lease that this table is in effect, once these slots have no keys except those copied by their
    /// last primary.
    Settle(Epoch, Taken),
}

/// Extends the leases of all fences that workers may use until they get the newest one: the published one, and those
/// that are still to be published before it.
pub(super) fn prolong(now_ms: u64, published: &Fence, steps: &VecDeque<Step>, newest: &Fence) {
    published.prolong(now_ms, newest);
    for step in steps {
        if let Step::Publish(fence) = step {
            fence.prolong(now_ms, newest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_worker_costs_the_others_no_lease() {
        let fence = |epoch, until_ms| Arc::new(Fence::for_tests(epoch, 0..9, until_ms));
        // Publishing the second fence waits for a worker; a third one has arrived meanwhile.
        let (first, second, third) = (fence(1, 1500), fence(2, 1500), fence(3, 2500));
        let steps =
            [Step::Publish(second.clone()), Step::Links(3, 0), Step::Publish(third.clone())];
        prolong(1000, &first, &steps.into(), &third);
        assert!([first, second, third].iter().all(|fence| fence.holds(2499)));
    }
}
