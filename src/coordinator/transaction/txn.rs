//! A transaction across nodes, at its coordinator: a series of attempts, of which at most one commits.
//!
//! [`Txn::complete`] gives each new [`Attempt`] to the caller's function, which makes these calls in this order:
//!
//! | phase | calls | what the nodes hold afterwards |
//! | --- | --- | --- |
//! | open | `begin`; then `begin_member`, `lock`, `send`, `send_part`, `ask` and `replies`, in any order | locks, and writes that nobody else sees |
//! | prepared | `prepare`, if a last check such as that of WATCH follows; `commit` calls it anyway | the same, and their promise to commit if there are writes |
//! | committing | `commit` | nothing: they have executed the writes |
//!
//! The function may return at any time. An attempt that has not committed is then aborted, and has changed no key.
//! Whatever else the function does must be safe to repeat. If it returns a [`Halt`], that halt decides what follows:
//!
//! | halt | what follows |
//! | --- | --- |
//! | `Conflict` | another attempt, which waits for its locks |
//! | `Again` | another attempt, after a new slot table or a pause. If the waiting takes too long, CLUSTERDOWN |
//! | `Overrun` | another attempt, in which scripts wait for each reply |
//! | `NeedsThread` | another attempt, in which each script gets a thread |
//! | `Unlinked` | another attempt, once the link is identified |
//! | `Fail` with CLUSTERDOWN | the same as `Again` if a failover may help, and otherwise that error |
//! | `Fail` with OOM | one more attempt if a script needed the memory, so that the script gets the error |
//! | any other `Fail` | the client gets the error |
//! | `Killed` | the client gets the error |
//! | `Split` | the same as `Again` |
//! | `Shrunk` | another attempt at once. `batch.rs` returns this in place of a halt that concerns only some members |
//! | `InDoubt` | never another attempt, since this one may have committed. The client is told so |
//!
//! The first attempt takes locks as it needs them, and never waits for one. After a conflict, an attempt begins by
//! waiting at the node that has refused, while it holds nothing. If that does not help, the next one waits for all locks
//! that were needed so far, node by node in the order of their ids. No attempt waits for a later lock, so there is no
//! deadlock. After repeated conflicts, it locks whole nodes.

use super::attempt::{Attempt, Findings, Halt, Room, identify_link};
use crate::cluster::NodeId;
use crate::coordinator::router::Router;
use crate::resp::{Error, ErrorCode};
use crate::server::failure::Failure;
use crate::server::sleep;
use crate::state::colocation;
use std::rc::Rc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

/// Pause before another attempt, unless a table arrives.
const PAUSE: Duration = Duration::from_millis(10);

/// What outlasts the attempts of a transaction.
pub(crate) struct Txn {
    router: Rc<Router>,
    /// The client's own links, if it is tracked.
    own: Option<Rc<Router>>,
    findings: Findings,
    /// How long it has waited for tables.
    waited: Duration,
}

impl Txn {
    /// The first attempt waits for its locks at the `contested` node, as after a conflict there.
    pub(crate) fn new(router: &Rc<Router>, contested: Option<NodeId>) -> Self {
        let (own, mut findings) = (router.tracker().map(|_| router.clone()), Findings::default());
        findings.contested = contested;
        Txn { router: router.shared(), own, findings, waited: Duration::ZERO }
    }

    /// Makes it fail as soon as it would have to wait for a table.
    pub(super) fn wait_no_longer(&mut self) {
        self.waited = self.router.wait_max();
    }

    /// Lets `run` make attempts until one succeeds, or fails for good.
    pub(crate) async fn complete<T>(
        mut self,
        mut run: impl AsyncFnMut(&mut Attempt) -> Result<T, Halt>,
    ) -> Result<T, Failure> {
        loop {
            let began = self.router.has_pairs().then(Instant::now);
            let findings = std::mem::take(&mut self.findings);
            let mut attempt = Attempt::new(self.router.clone(), self.own.clone(), findings);
            let halt = match run(&mut attempt).await {
                Ok(result) => return Ok(result),
                Err(halt) => halt,
            };
            let room = attempt.room();
            self.findings = attempt.abort(&halt);
            // An attempt to connect may take much longer than the pause after it.
            if let (Some(began), Halt::Fail(_) | Halt::Shrunk { has_failed: true }) = (began, &halt)
            {
                self.waited += began.elapsed();
            }
            if let Err(failure) = self.recover(halt, room).await {
                self.router.server().transactions.failed.fetch_add(1, Relaxed);
                return Err(failure);
            }
        }
    }

    /// Returns the failure of a request whose commit is not confirmed.
    pub(crate) fn in_doubt() -> Failure {
        let why = "a node did not confirm the commit, which takes effect on all remaining nodes or on none";
        Failure::MayHaveRun(why.to_owned())
    }

    /// Prepares for another attempt, if one can help.
    async fn recover(&mut self, halt: Halt, room: Room) -> Result<(), Failure> {
        match halt {
            Halt::Fail(error)
                if error == Error::OOM && room == Room::ForScript && !self.findings.is_full =>
            {
                self.findings.is_full = true;
            }
            Halt::Fail(error) => self.outlast(error).await?,
            Halt::Conflict => _ = self.router.server().transactions.conflicts.fetch_add(1, Relaxed),
            Halt::Killed { error, .. } => return Err(error.into()),
            Halt::InDoubt => return Err(Txn::in_doubt()),
            Halt::Shrunk { .. } => {}
            Halt::Overrun => self.findings.has_overrun = true,
            Halt::NeedsThread => self.findings.needs_threads = true,
            Halt::Again | Halt::Split { .. } => self.await_table().await?,
            Halt::Unlinked(node) => {
                if let Some(own) = &self.own
                    && let Err(error) = identify_link(own, node).await
                {
                    self.outlast(error).await?;
                }
            }
        }
        Ok(())
    }

    /// Pauses if a takeover may end this error, and fails with it otherwise.
    async fn outlast(&mut self, error: Error) -> Result<(), Error> {
        if self.router.has_pairs() && error.kind() == ErrorCode::ClusterDown {
            self.await_table().await
        } else {
            Err(error)
        }
    }

    async fn await_table(&mut self) -> Result<(), Error> {
        if self.waited >= self.router.wait_max() {
            return Err(Error::CLUSTER_DOWN);
        }
        let since = Instant::now();
        tokio::select! {
            () = self.router.table_changed() => {}
            () = sleep(PAUSE) => {}
        }
        // A change of the rules takes as long as its keys need.
        if colocation::hold().is_none() || !self.router.server().metadata.is_granted() {
            self.waited += since.elapsed();
        }
        Ok(())
    }
}
