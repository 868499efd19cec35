//! The importer's lease on the nodes, and the thread that renews it.

use super::outage::{Interruption, RETRY_PAUSE, Servers};
use super::wire::{Wire, items, text};
use crate::client::reply::Reply;
use crate::resp::ErrorCode;
use anyhow::{Result, anyhow, bail};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

const RENEWAL: Duration = Duration::from_millis(250);
const LEASE_MIN: Duration = Duration::from_secs(2);
/// If no renewal succeeds for so long, the next ones go through another server. The first one may have stood still.
const SILENCE_MAX: Duration = Duration::from_millis(750);

pub(super) struct ImportLease {
    /// Without its generation, and with it.
    base: String,
    pub(super) token: String,
    generation: u64,
    servers: Servers,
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
    pub(super) fn take(servers: &Servers, time: u64) -> Result<Self> {
        let token = format!("{:x}", fastrand::u64(..));
        let (mut wire, mut servers) = (servers.open()?, servers.clone());
        // If only some nodes agree, dropping it releases them.
        let mut lease = ImportLease {
            base: token.clone(),
            token: token.clone(),
            generation: 0,
            servers: servers.clone(),
            shared: None,
        };
        let ms = servers.options.timeout.saturating_mul(2).max(LEASE_MIN).as_millis();
        let reply = wire.ask(&format!("LARDER INTAKE {token} BEGIN {ms} {time}"))?;
        if reply.is_error() && text(&reply).contains("unknown") {
            bail!(
                "{} or one of its nodes runs a release without imports, or rename-command has removed RESTORE there",
                wire.addr
            );
        }
        let nodes = nodes(&servers, &wire, &reply)?;
        let shared = Arc::new(Shared { nodes, time: time.into(), failure: OnceLock::new() });
        let weak = Arc::downgrade(&shared);
        servers.options.timeout = SILENCE_MAX;
        std::thread::Builder::new().spawn(move || {
            let mut wire = Ok(wire);
            while let Err(error) = wire.and_then(|wire| renew(&servers, wire, &token, &weak))
                && let Some(shared) = weak.upgrade()
            {
                if !error.is::<Interruption>() {
                    shared.failure.get_or_init(|| format!("{error:#}"));
                    return;
                }
                drop(shared);
                std::thread::sleep(RETRY_PAUSE);
                servers.turn();
                wire = servers.open();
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

    /// Fails if a renewal has, for good.
    pub(super) fn check(&self) -> Result<()> {
        let failure = self.shared.as_ref().and_then(|shared| shared.failure.get());
        failure.map_or(Ok(()), |failure| Err(anyhow!("{failure}")))
    }

    /// Sends a word of LARDER INTAKE to all nodes, and checks that they still have all keys.
    pub(super) fn tell(&self, wire: &mut Wire, word: &str) -> Result<()> {
        self.check()?;
        let reply = wire.ask(&format!("LARDER INTAKE {} {word}", self.token));
        let reply = reply.map_err(|error| self.servers.lost(error))?;
        self.shared.as_ref().map_or(Ok(()), |shared| shared.compare(&self.servers, wire, &reply))
    }

    /// Does the same for a renewal.
    pub(super) fn confirm(&self, wire: &mut Wire) -> Result<()> {
        let time = self.shared.as_ref().map_or(0, |shared| shared.time.load(Relaxed));
        self.tell(wire, &format!("RENEW {time}"))
    }

    /// Makes all nodes refuse the writes that are still on their way through an earlier connection.
    pub(super) fn resume(&mut self, wire: &mut Wire) -> Result<()> {
        self.generation += 1;
        self.token = format!("{}.{}", self.base, self.generation);
        self.confirm(wire)
    }

    /// Lets others write again. A node that an interruption keeps from hearing of it does so when the lease runs out.
    pub(super) fn end(mut self, wire: &mut Wire) -> Result<()> {
        match self.tell(wire, "END") {
            Ok(()) => self.base.clear(),
            Err(error) if error.is::<Interruption>() => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }
}

impl Drop for ImportLease {
    /// Opens the nodes after a failure. If they cannot be reached, the lease runs out.
    fn drop(&mut self) {
        self.shared = None;
        let end = |servers: &Servers| {
            let mut wire = servers.open()?;
            wire.set_timeout(servers.options.timeout)?;
            wire.ask(&format!("LARDER INTAKE {} END", self.base))
        };
        // The server that has failed may not know the new primaries yet.
        let is_done = |reply: Reply| !self.servers.is_outage(&text(&reply));
        if !self.base.is_empty()
            && !end(&self.servers).is_ok_and(is_done)
            && self.servers.has_others()
        {
            let mut others = self.servers.clone();
            others.turn();
            end(&others).ok();
        }
    }
}

impl Shared {
    fn compare(&self, servers: &Servers, wire: &Wire, reply: &Reply) -> Result<()> {
        if nodes(servers, wire, reply)? != self.nodes {
            bail!("a node of {} has left or lost keys during the import", wire.addr);
        }
        Ok(())
    }
}

/// Renews the lease through one connection, until the lease is dropped.
fn renew(servers: &Servers, mut wire: Wire, token: &str, shared: &Weak<Shared>) -> Result<()> {
    wire.set_timeout(RENEWAL)?;
    let mut renewed = Instant::now();
    while let Some(time) = shared.upgrade().map(|shared| shared.time.load(Relaxed)) {
        // The next renewal does not wait for this reply: a busy node must not cost the others their leases.
        wire.queue_line(&format!("LARDER INTAKE {token} RENEW {time}"));
        while let (Some(reply), Some(shared)) =
            (wire.poll().map_err(|error| servers.lost(error))?, shared.upgrade())
        {
            shared.compare(servers, &wire, &reply)?;
            renewed = Instant::now();
        }
        if servers.has_others() && renewed.elapsed() > SILENCE_MAX {
            bail!(Interruption(format!("{} does not reply", wire.addr)));
        }
    }
    Ok(())
}

fn nodes(servers: &Servers, wire: &Wire, reply: &Reply) -> Result<Vec<String>> {
    if reply.is_error() {
        return Err(refusal(servers, &wire.addr, &text(reply)));
    }
    let mut nodes: Vec<_> = items(reply).iter().map(text).collect();
    nodes.sort_unstable();
    Ok(nodes)
}

/// Returns what an error reply of the target means for the import.
pub(super) fn refusal(servers: &Servers, addr: &str, error: &str) -> anyhow::Error {
    match ErrorCode::of(error) {
        ErrorCode::Oom => anyhow!("{addr} has too little memory: raise maxmemory, or add nodes"),
        ErrorCode::NoImport => anyhow!(
            "a node of {addr} has restarted or joined, or has not heard from the importer for too long"
        ),
        _ if servers.is_outage(error) => Interruption(format!("{addr} replies: {error}")).into(),
        _ => anyhow!("{addr} replies: {error}"),
    }
}
