//! The importer's lease on the nodes, and the thread that renews it.

use super::wire::{Wire, items, text};
use crate::client::ClientOptions;
use crate::client::reply::Reply;
use crate::resp::ErrorCode;
use anyhow::{Result, anyhow, bail};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

const RENEWAL: Duration = Duration::from_millis(250);
const LEASE_MIN: Duration = Duration::from_secs(2);

pub(super) struct ImportLease {
    pub(super) token: String,
    options: ClientOptions,
    /// Present while the lease is renewed.
    shared: Option<Arc<Shared>>,
}

struct Shared {
    /// What the nodes replied at the beginning.
    nodes: Vec<String>,
    time: AtomicU64,
    failure: OnceLock<String>,
}

impl ImportLease {
    /// Closes all nodes to other writers, and holds their clocks at `time`.
    pub(super) fn take(options: &ClientOptions, time: u64) -> Result<Self> {
        let token = format!("{:x}", fastrand::u64(..));
        let mut wire = Wire::open(options)?;
        // If only some nodes agree, dropping it releases them.
        let mut lease =
            ImportLease { token: token.clone(), options: options.clone(), shared: None };
        let ms = options.timeout.saturating_mul(2).max(LEASE_MIN).as_millis();
        let reply = wire.ask(&format!("LARDER INTAKE {token} BEGIN {ms} {time}"))?;
        if reply.is_error() && text(&reply).contains("unknown") {
            bail!(
                "{} or one of its nodes runs a release without imports, or rename-command has removed RESTORE there",
                wire.addr
            );
        }
        let nodes = nodes(&wire, &reply)?;
        let shared = Arc::new(Shared { nodes, time: time.into(), failure: OnceLock::new() });
        let weak = Arc::downgrade(&shared);
        std::thread::Builder::new().spawn(move || {
            if let (Err(error), Some(shared)) = (renew(wire, &token, &weak), weak.upgrade()) {
                shared.failure.get_or_init(|| format!("{error:#}"));
            }
        })?;
        lease.shared = Some(shared);
        Ok(lease)
    }

    /// Lets the clocks of the nodes go on to `time`.
    pub(super) fn advance(&self, time: u64) {
        if let Some(shared) = &self.shared {
            shared.time.store(time, Relaxed);
        }
    }

    /// Fails if a renewal has.
    pub(super) fn check(&self) -> Result<()> {
        let failure = self.shared.as_ref().and_then(|shared| shared.failure.get());
        failure.map_or(Ok(()), |failure| Err(anyhow!("{failure}")))
    }

    /// Sends a word of LARDER INTAKE to all nodes, and checks that they still have all keys.
    pub(super) fn tell(&self, wire: &mut Wire, word: &str) -> Result<()> {
        self.check()?;
        let reply = wire.ask(&format!("LARDER INTAKE {} {word}", self.token))?;
        self.shared.as_ref().map_or(Ok(()), |shared| shared.compare(wire, &reply))
    }

    pub(super) fn end(mut self, wire: &mut Wire) -> Result<()> {
        self.tell(wire, "END")?;
        self.token.clear();
        Ok(())
    }
}

impl Drop for ImportLease {
    /// Opens the nodes after a failure. If they cannot be reached, the lease runs out.
    fn drop(&mut self) {
        self.shared = None;
        if !self.token.is_empty()
            && let Ok(mut wire) = Wire::open(&self.options)
            && wire.set_timeout(self.options.timeout).is_ok()
        {
            wire.ask(&format!("LARDER INTAKE {} END", self.token)).ok();
        }
    }
}

impl Shared {
    fn compare(&self, wire: &Wire, reply: &Reply) -> Result<()> {
        if nodes(wire, reply)? != self.nodes {
            bail!("a node of {} has failed, left or lost keys during the import", wire.addr);
        }
        Ok(())
    }
}

fn renew(mut wire: Wire, token: &str, shared: &Weak<Shared>) -> Result<()> {
    wire.set_timeout(RENEWAL)?;
    while let Some(time) = shared.upgrade().map(|shared| shared.time.load(Relaxed)) {
        // The next renewal does not wait for this reply: a busy node must not cost the others their leases.
        wire.queue_line(&format!("LARDER INTAKE {token} RENEW {time}"));
        while let (Some(reply), Some(shared)) = (wire.poll()?, shared.upgrade()) {
            shared.compare(&wire, &reply)?;
        }
    }
    Ok(())
}

fn nodes(wire: &Wire, reply: &Reply) -> Result<Vec<String>> {
    if reply.is_error() {
        bail!("{}", explain(&wire.addr, &text(reply)));
    }
    let mut nodes: Vec<_> = items(reply).iter().map(text).collect();
    nodes.sort_unstable();
    Ok(nodes)
}

/// Returns what an error of the target means for the import.
pub(super) fn explain(addr: &str, error: &str) -> String {
    match ErrorCode::of(error) {
        ErrorCode::Oom => format!("{addr} has too little memory: raise maxmemory, or add nodes"),
        ErrorCode::NoImport => format!(
            "a node of {addr} has restarted or joined, or has not heard from the importer for too long"
        ),
        _ => format!("{addr} replies: {error}"),
    }
}
