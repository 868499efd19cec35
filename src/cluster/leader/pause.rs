//! How the leader handles time in which it did not run: stopped, swapped out, or on a machine that slept.
//!
//! It detects such a pause as a gap between two calls, by its own clock. In a gap it heard nobody, so nobody was
//! silent: heartbeats wait in the sockets, and are handled one by one after the gap. If leases ended in the gap, others
//! may also have closed connections to a leader that did not answer, and need time to reconnect. Then the gap is
//! handled like a restart: for [`RETURN_MS`], a closed connection proves nothing about its member, and silence counts
//! from the end of that time.
//!
//! Leases expire in real time regardless. So the leader can only wait longer before it takes slots away.
//!
//! The members of a lone server are threads of the leader's own process. They can be silent only while the process
//! gets too little CPU time, in gaps of any length. So their silence does not count at all.

use super::super::rules::{LEASE_MS, RETURN_MS, STALL_MS, STEP_MS};
use super::super::table::NodeId;
use super::{Action, Controller, Leader, Peer};

/// The pauses of the leader.
pub(super) struct Pause {
    /// When it last ran.
    last_ms: u64,
    /// When the last long gap ended; 0 if there was none.
    end_ms: u64,
    /// When members that stay away start to count as lost.
    over_ms: u64,
    /// All members belong to the leader's process.
    is_alone: bool,
}

impl Pause {
    /// Returns when the leader last ran.
    pub(super) fn last_ms(&self) -> u64 {
        self.last_ms
    }

    /// Creates the state of a leader that starts, and gives members until `begin_ms` to send heartbeats.
    pub(super) fn new(now_ms: u64, begin_ms: u64) -> Self {
        Pause { last_ms: now_ms, end_ms: 0, over_ms: begin_ms, is_alone: false }
    }

    /// Returns whether members have had enough time to return after the last start or gap.
    pub(super) fn is_over(&self, now_ms: u64) -> bool {
        now_ms >= self.over_ms
    }

    /// Returns whether a member has been heard since the last long gap, and is still connected.
    pub(super) fn is_back(&self, peer: &Peer) -> bool {
        peer.is_connected && peer.heard_ms >= self.end_ms
    }
}

impl<T: Controller> Leader<T> {
    /// Sets whether this is the leader of a lone server.
    pub(crate) fn set_alone(&mut self, is_alone: bool) {
        self.pause.is_alone = is_alone;
    }

    /// Detects that this process was paused. Every call has to start with this, because the first event after a gap may
    /// be a heartbeat or a closed connection as well as a tick.
    pub(super) fn catch_up(&mut self, now_ms: u64) {
        let gap_ms = now_ms.saturating_sub(self.pause.last_ms);
        self.pause.last_ms = self.pause.last_ms.max(now_ms);
        if self.pause.is_alone {
            for peer in self.peers.values_mut().filter(|peer| peer.is_connected) {
                peer.quiet_from_ms = peer.quiet_from_ms.max(now_ms);
            }
        }
        if gap_ms < STALL_MS {
            return;
        }
        // The first heartbeats from the gap may say that keys were copied to a node that has ended since. So all of them
        // are read before a slot moves.
        self.step_ms = self.step_ms.max(now_ms + STEP_MS);
        let is_long = self.rules.pause && gap_ms >= LEASE_MS;
        for peer in self.peers.values_mut() {
            peer.quiet_from_ms += gap_ms;
            peer.copied_ms += gap_ms;
            if is_long {
                peer.quiet_from_ms = peer.quiet_from_ms.max(now_ms + RETURN_MS);
                peer.is_gone = false;
                // New members have to show again that they are there.
                peer.changed_ms = now_ms;
            }
        }
        if is_long {
            (self.pause.end_ms, self.pause.over_ms) = (now_ms, now_ms + RETURN_MS);
            self.actions.push(Action::Paused(gap_ms));
        }
    }

    /// Returns whether enough is known to change the table: all members have been heard since the last gap, or have had
    /// the time for it.
    pub(super) fn knows_members(&self, now_ms: u64) -> bool {
        let is_back = |id: NodeId| self.peers.get(&id).is_some_and(|peer| self.pause.is_back(peer));
        self.pause.is_over(now_ms)
            || self.decider.table().members.values().all(|member| is_back(member.id))
    }

    /// Returns whether a node's lease has certainly expired, and the node is not expected back soon.
    pub(super) fn is_lost(&self, id: NodeId, now_ms: u64) -> bool {
        let is_away = |peer: &Peer| {
            if self.rules.pause {
                peer.is_gone || peer.is_silent(now_ms)
            } else {
                peer.is_down(now_ms)
            }
        };
        self.is_ended(id, now_ms) && self.peers.get(&id).is_none_or(is_away)
    }
}
