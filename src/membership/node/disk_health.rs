//! Watches the disk of a node, so that the cluster can warn before the disk is full, and move the slots when it fails.

use crate::cluster::failover::pairs::Disk;
use crate::filesystem::deferred;
use crate::state::NodeHandle;
use crate::task::spawn_blocking;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use tokio::task::JoinHandle;

const INTERVAL_MS: u64 = 2000;
/// A disk is nearly full if it has less room than for a copy of the keys, which a rewrite or a snapshot needs, and this.
const SPARE_BYTES: u64 = 64 << 20;
/// A disk counts as failing for this long after its last error. Otherwise the slots would return to a disk that fails
/// again with their first write. The time doubles each time that the disk fails again, up to the maximum.
const DISTRUST_MS: u64 = 10_000;
const DISTRUST_MAX_MS: u64 = 600_000;

#[derive(Default)]
pub(super) struct DiskHealth {
    is_nearly_full: Arc<AtomicBool>,
    /// A network file system may hang, which must not hold up heartbeats.
    probe: Option<JoinHandle<()>>,
    probe_from_ms: u64,
    failing_until_ms: u64,
    distrust_ms: u64,
}

impl DiskHealth {
    pub(super) fn check(&mut self, now_ms: u64, node: &NodeHandle) -> Disk {
        let Some(directory) = node.saves.directory() else { return Disk::Good };
        if now_ms >= self.probe_from_ms && self.probe.as_ref().is_none_or(JoinHandle::is_finished) {
            self.probe_from_ms = now_ms + INTERVAL_MS;
            let needed = node.store.occupancy().used + SPARE_BYTES;
            let (directory, is_nearly_full) = (directory.to_owned(), self.is_nearly_full.clone());
            self.probe = Some(spawn_blocking(move || {
                // Some file systems report no size at all.
                let disk = rustix::fs::statvfs(directory).ok().filter(|it| it.f_blocks > 0);
                let free = disk.map(|it| it.f_bavail.saturating_mul(it.f_frsize));
                is_nearly_full.store(free.is_some_and(|free| free < needed), Relaxed);
            }));
        }
        if node.log.status().failure.is_some()
            || deferred::is_active()
            || node.server.check_saves().is_err()
        {
            if now_ms >= self.failing_until_ms {
                self.distrust_ms = (2 * self.distrust_ms).clamp(DISTRUST_MS, DISTRUST_MAX_MS);
            }
            self.failing_until_ms = now_ms + self.distrust_ms;
        }
        if now_ms < self.failing_until_ms {
            Disk::Failing
        } else if self.is_nearly_full.load(Relaxed) {
            Disk::NearlyFull
        } else {
            Disk::Good
        }
    }
}
