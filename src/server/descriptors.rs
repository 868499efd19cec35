//! Shares out the file descriptors of the process, so that less important connections are refused first.
//!
//! The system always assigns the lowest free number. So nothing needs counting: each [`Purpose`] has a ceiling, and a
//! connection whose number would reach it is refused. The numbers above stay free for more important purposes,
//! whichever servers and libraries of the process hold the others. The last ones are for files.

use crate::stats::process::descriptor_limit;
use std::os::fd::{AsFd, AsRawFd, RawFd};
use tokio::sync::Notify;

const RESERVE_MIN: u64 = 128;

static SHORTAGE: Notify = Notify::const_new();

/// What a connection is for. The value is how many eighths of the reserve it must leave free.
#[derive(Clone, Copy)]
pub(crate) enum Purpose {
    /// To a node, for one client alone: a dedicated link or a tracking link.
    Dedicated = 8,
    /// From a client.
    Client = 6,
    /// From a reader of metrics, or to another server for one command such as SCRIPT KILL.
    Operator = 5,
    /// From what may be another member or a coordinator.
    Member = 3,
    /// Opened by the server for all its clients, or for itself.
    Shared = 1,
}

impl Purpose {
    fn ceiling(self, limit: u64) -> u64 {
        limit - reserve(limit) * self as u64 / 8
    }

    /// Returns whether a connection may keep the descriptor that it has got.
    pub(crate) fn may_keep(self, descriptor: RawFd) -> bool {
        let is_below = (descriptor as u64) < self.ceiling(descriptor_limit());
        if !is_below {
            SHORTAGE.notify_waiters();
        }
        is_below
    }

    /// Returns whether another connection may be opened.
    pub(crate) fn has_room(self) -> bool {
        let next = std::io::stderr().as_fd().try_clone_to_owned();
        self.may_keep(next.map_or(RawFd::MAX, |next| next.as_raw_fd()))
    }
}

fn reserve(limit: u64) -> u64 {
    (limit / 64).clamp(RESERVE_MIN, 1024).min(limit / 2)
}

/// Returns the highest `maxclients`. It depends on the limit alone, so that a setting is valid on any number of workers.
pub(crate) fn clients_max() -> u64 {
    descriptor_limit().saturating_sub(RESERVE_MIN).max(1)
}

/// Waits until a connection is refused. Those that are only kept for later use should then be closed.
pub(crate) async fn shortage() {
    SHORTAGE.notified().await;
}
