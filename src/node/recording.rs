//! Makes the completion records of a link's requests, and reports them (`cluster/failover/records.rs`).

use crate::cluster::failover::records::REPLY_BYTES_MAX;
use crate::cluster::now_ms;
use crate::command::NO_PARTS;
use crate::resp::{Error, Reply};
use crate::server::{Call, Server};
use crate::state::{AWAITS_LEASE, NodeHandle, Trial};
use crate::task::spawn_local;

/// The coordinator asks again, here or at the standby.
const NOT_SERVING: Error = Error::new("TRYAGAIN this node serves no slots just now");

/// A request that is about to be answered, and needs a record.
pub(super) struct Recording {
    /// Where its reply begins in the output.
    start: usize,
}

impl Recording {
    #[inline(always)]
    pub(super) fn begin(call: &Call<'_>, has_effects: impl FnOnce() -> bool) -> Option<Self> {
        let is_needed = call.session.client.recorder.get().is_some() && has_effects();
        is_needed.then(|| Recording { start: call.replies.borrow_mut().writer().len() })
    }

    /// Records what was replied since. A shard must have been locked all along, or a round could end in between.
    #[inline(never)]
    pub(super) fn end(self, node: &NodeHandle, call: &Call<'_>) {
        let Some(recorder) = call.session.client.recorder.get() else { return };
        let mut replies = call.replies.borrow_mut();
        let out = replies.writer();
        let bytes = out.len() - self.start;
        // Messages for other nodes would die with this one, so their script must not pass for complete.
        let is_kept = bytes <= REPLY_BYTES_MAX && call.session.at_node.publications.is_none();
        node.completions.add(recorder, &out.end(if is_kept { bytes } else { 0 }));
    }
}

/// Executes REGISTER.
pub(super) fn register(node: &NodeHandle, call: &mut Call<'_>, id: u64) -> Result<(), Error> {
    let session = &mut *call.session;
    node.completions.register(id, &session.client, session.gate().ok_or(NO_PARTS)?)?;
    // This asks for a round, so that the standby knows the link even if nothing is written.
    spawn_local(node.replication.flush());
    // A script that is sent again may follow one that the previous connection has returned.
    session.execution.trial = Trial::Returned;
    Ok(())
}

/// Runs `ask`, whose answer counts only if this process is the primary.
fn as_primary<T>(server: &Server, ask: impl FnOnce() -> Result<T, Error>) -> Result<T, Error> {
    let cluster = server.member().ok_or(NO_PARTS)?;
    let fence = cluster.fences.as_ref().ok_or(NO_PARTS)?.current();
    let is_primary = || !fence.slots().is_empty() && !cluster.stop.is_sealed();
    let serves = || fence.holds(now_ms()) && is_primary();
    serves().then(ask).filter(|_| serves()).unwrap_or_else(|| {
        let is_passing = is_primary() && server.expects_renewal(fence.until_ms());
        Err(if is_passing { AWAITS_LEASE } else { NOT_SERVING })
    })
}

/// Executes REPORT.
pub(super) fn report(node: &NodeHandle, id: u64, reply: &mut Reply<'_>) -> Result<(), Error> {
    let server = &*node.server;
    match as_primary(server, || node.completions.report(id))? {
        None => reply.int(0),
        Some(records) if node.check_kept(server).is_ok() => reply.bulk(records.encoded()),
        // The link may have been closed because the log, or a required standby, lacks these writes.
        Some(records) => reply.bulk(records.without_replies().encoded()),
    }
    Ok(())
}

/// Executes OUTCOME.
pub(super) fn outcome(node: &NodeHandle, id: u64, reply: &mut Reply<'_>) -> Result<(), Error> {
    let outcome = as_primary(&node.server, || {
        node.ledger.seal(id);
        if node.ledger.is_undecided(id) {
            return Err(Error::new("TRYAGAIN the transaction is not decided yet"));
        }
        Ok(node.server.waiters.delegated.noted(id))
    })?;
    match outcome.filter(|it| it.is_empty() || node.check_kept(&node.server).is_ok()) {
        Some(outcome) => reply.bulk(&outcome),
        None => reply.int(0),
    }
    Ok(())
}
