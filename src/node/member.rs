//! A node as a member of a cluster: each batch of requests is checked against the worker's fence.

use crate::cluster::{
    ClusterHandle, Entered, Fences, NodeId, Refusal, TAKEOVER_MAX_MS, now_ms, slot_of,
};
use crate::command::{
    Found, Group, Lock, Route, channel_slot, channel_topic, flag, slot_is_moving,
};
use crate::inspect::replication::is_standby;
use crate::resp::{Args, Error, ErrorCode};
use crate::server::{Server, Session, retry_soon};
use crate::state::{LOADING, home};
use std::sync::Arc;

pub(super) const NO_LEASE: Error =
    Error::new("CLUSTERDOWN this node holds no lease just now; nothing was executed");

/// An empty reply would pass for that of the primary which the client has in mind. After `-CLUSTERDOWN`, cluster clients
/// ask for the nodes again and retry; `-MASTERDOWN` would reach the application.
const NO_PRIMARY: Error = Error::new(
    "CLUSTERDOWN this standby has no primary, so it cannot list or count keys: ask for the cluster's nodes again",
);

/// Returns whether a command lists, counts or removes the keys of a whole node.
pub(super) fn uses_all_keys(found: Found) -> bool {
    let row = found.row;
    matches!(row.route, Route::AllNodes(_) | Route::Cursor)
        && (row.flags & (flag::READONLY | flag::WRITE) != 0
            || row.group == Group::Cluster && row.lock == Lock::Each)
}

/// Returns whether a request comes from a cluster-aware client, directly or through the relay of another node. Unlike a
/// coordinator, a relay is not asked before slots move, and passes redirections on.
#[cold]
fn is_aware(session: &Session) -> bool {
    !session.is_routed() || session.gate().is_some_and(|gate| gate.is_of_relay())
}

/// Checks the requests of a worker.
#[derive(Clone)]
pub(super) struct Member {
    cluster: Arc<ClusterHandle>,
    server: Arc<Server>,
    worker: usize,
}

/// The use of the fence by a batch. The fence is entered for the first request that needs it, which is early enough
/// because all requests of the batch have been read before.
#[derive(Default)]
pub(super) struct LeaseGuard<'a> {
    entered: Option<Entered<'a>>,
    /// Whether a request that needs the lease was executed since the fence was entered.
    used: bool,
    /// Whether the lease had expired at the end of an earlier part of the batch.
    lost: bool,
}

impl LeaseGuard<'_> {
    /// Returns whether the replies of the batch may be sent.
    pub(super) fn may_reply(&self) -> bool {
        !self.lost && (!self.used || self.entered.as_ref().is_some_and(Entered::holds))
    }

    /// Ends the part of the batch that has been executed so far. Called before a command without keys that may take
    /// long. Otherwise, the publication of a new fence would wait for this command, and so would the renewal of the
    /// lease.
    pub(super) fn leave(&mut self) {
        self.lost = !self.may_reply();
        (self.entered, self.used) = (None, false);
    }
}

impl Member {
    /// Creates the checks of a worker, if the server is a node of a cluster.
    pub(super) fn of(server: &Arc<Server>, worker: usize) -> Option<Self> {
        Some(Member { cluster: server.member()?.clone(), server: server.clone(), worker })
    }

    /// Checks a request that is executed next.
    ///
    /// # Errors
    ///
    /// The request must not be executed here, or not now. The error says why, and where it can be executed.
    pub(super) fn admit<'a>(
        &'a self,
        guard: &mut LeaseGuard<'a>,
        session: &Session,
        found: Found,
        args: Args<'_>,
    ) -> Result<(), Error> {
        if found.row.keys.is_none() {
            self.check_keyless(session, found)?;
            if self.check_channels(guard, session, found, args)? {
                guard.used = true;
                return Ok(());
            }
            if session.is_import() {
                // Copies are stored under the fence. When slots are closed to copies, a fence is published, which waits
                // until no copy is in flight.
                if let Some(fences) = &self.cluster.fences {
                    guard.entered.get_or_insert_with(|| fences.enter(self.worker));
                }
            } else if found.row.flags & (flag::FAST | flag::BRIEF) == 0 {
                guard.leave();
            }
            return Ok(());
        }
        self.admit_all(guard, session, std::iter::once((found, args)))
    }

    /// Returns the error for a coordinator's request without a lease. A lone server lacks one only as it stops, and its
    /// clients know nothing of a cluster.
    fn no_lease(&self) -> Error {
        if self.server.process.is_closing() { LOADING } else { NO_LEASE }
    }

    /// Returns whether a refused request waits, because the reason should soon pass. If so, it is retried.
    #[cold]
    pub(super) fn postpones(&self, session: &Session, error: &Error) -> bool {
        let waits = self.is_passing(session, error);
        if waits {
            retry_soon(session);
        }
        waits
    }

    /// Returns whether a refusal should end with the next leader's lease, or with the next slot table. Most cluster-aware
    /// clients would pass the error on, since Redis Cluster sends no such error for one key.
    pub(super) fn is_passing(&self, session: &Session, error: &Error) -> bool {
        let Some(fence) = self.cluster.fences.as_ref().map(|fences| fences.current()) else {
            return false;
        };
        let expects_lease = || self.server.expects_renewal(fence.until_ms());
        let expects_table = || {
            let view = self.cluster.view();
            fence.epoch() > view.table.epoch || now_ms() < view.at_ms + TAKEOVER_MAX_MS
        };
        match error.kind() {
            _ if self.cluster.stop.is_sealed() => false,
            _ if !is_aware(session) => {
                *error == NO_LEASE && session.client.recorder.get().is_some() && expects_lease()
            }
            _ if self.server.is_stopping() => false,
            ErrorCode::TryAgain => expects_table(),
            _ => {
                *error == Error::CLUSTER_DOWN
                    && !fence.holds(now_ms())
                    && self.server.hides_failovers()
                    && expects_lease()
            }
        }
    }

    /// Returns a slot that stands for all keys of this node's pair, if the node itself does not serve them: it is the
    /// standby, or in a takeover. Its own reply about all keys would be empty, or outdated.
    pub(super) fn slot_of_pair(&self) -> Option<u16> {
        let (fence, view) = (self.cluster.fences.as_ref()?.current(), self.cluster.view());
        let table = Some(&view.table).filter(|it| fence.slots().is_empty() && it.has_pairs())?;
        let primary =
            table.stream_to(self.cluster.id).map_or(self.cluster.id, |(primary, _)| primary.id);
        table.owned_by(table.number(primary)?).next().map(|(run, _)| run.start)
    }

    /// Checks a request for a single key, given its slot.
    ///
    /// # Errors
    ///
    /// As [`Member::admit`].
    #[inline(always)]
    pub(super) fn admit_slot<'a>(
        &'a self,
        guard: &mut LeaseGuard<'a>,
        session: &Session,
        slot: u16,
    ) -> Result<(), Error> {
        let Some(fences) = &self.cluster.fences else { return Ok(()) };
        let checked = self.check_slot(fences, guard, session, slot);
        guard.used |= checked.is_ok() && !session.is_import();
        checked.map_err(|why| self.refusal(session, slot, why))
    }

    /// Checks the requests of a transaction, of which either all are executed or none.
    ///
    /// # Errors
    ///
    /// As [`Member::admit`].
    pub(super) fn admit_all<'a, 'r>(
        &'a self,
        guard: &mut LeaseGuard<'a>,
        session: &Session,
        requests: impl Iterator<Item = (Found, Args<'r>)>,
    ) -> Result<(), Error> {
        guard.used |= self.check(guard, session, requests)? && !session.is_import();
        Ok(())
    }

    /// Checks whether requests could be executed now. Returns whether they use keys or channels of this node.
    ///
    /// # Errors
    ///
    /// As [`Member::admit`].
    pub(super) fn check<'a, 'r>(
        &'a self,
        guard: &mut LeaseGuard<'a>,
        session: &Session,
        requests: impl Iterator<Item = (Found, Args<'r>)>,
    ) -> Result<bool, Error> {
        let Some(fences) = &self.cluster.fences else { return Ok(false) };
        let mut first = None;
        let mut refused = None;
        let (mut runs_script, mut uses_channels, mut only_reads) = (false, false, true);
        for (found, args) in requests {
            runs_script |= found.row.group == Group::Scripting && !found.row.keys.is_none();
            only_reads &= found.row.has(flag::READONLY);
            if found.row.keys.is_none() {
                self.check_keyless(session, found)?;
                uses_channels |= self.check_channels(guard, session, found, args)?;
            }
            let has_all = session.is_routed()
                && !session.is_import()
                && !found.row.keys.is_none()
                && guard.entered.get_or_insert_with(|| fences.enter(self.worker)).serves_all();
            if has_all {
                first = Some(0);
                continue;
            }
            for at in found.row.keys.positions(args) {
                let slot = slot_of(args.at(at));
                if first == Some(slot) {
                    continue;
                }
                if first.is_some() && !session.is_routed() {
                    return Err(Error::CROSS_SLOT);
                }
                first = Some(slot);
                if refused.is_none() {
                    let checked = self.check_slot(fences, guard, session, slot);
                    refused = checked.err().map(|why| (slot, why));
                }
            }
        }
        match refused {
            Some((slot, why)) => Err(self.refusal(session, slot, why)),
            None if runs_script => {
                // The script may use keys that it has not declared.
                let entered = guard.entered.get_or_insert_with(|| fences.enter(self.worker));
                if first.is_none() && !entered.holds() {
                    return Err(self.refusal(session, 0, Refusal::NoLease));
                }
                if first.is_none()
                    && only_reads
                    && let Some(slot) = self.slot_of_pair()
                    && is_aware(session)
                {
                    return Err(self.refusal(session, slot, Refusal::NotMine(0)));
                }
                Ok(true)
            }
            None => Ok(first.is_some() || uses_channels),
        }
    }

    /// Excludes a connection that is blocked on a key from those that must announce a new table before slots are given
    /// up. It cannot do so while it is blocked. Only coordinators of earlier builds block their connections.
    pub(super) fn forget_link(&self, client: u64) {
        self.cluster.forget(client);
    }

    /// Checks whether a coordinator may send a command about all keys. For a flush, its slot table must be up to date.
    /// Otherwise, it might miss a new node, and keys that another coordinator has just written there would remain.
    fn check_keyless(&self, session: &Session, found: Found) -> Result<(), Error> {
        if found.row.flags & (flag::WRITE | flag::READONLY) != 0 && self.cluster.stop.is_sealed() {
            return Err(Error::CLUSTER_DOWN);
        }
        if found.row.lists_keys() && !session.is_routed() {
            self.server.metadata.note_aware_client(now_ms());
        }
        if uses_all_keys(found)
            && let Some(slot) = self.slot_of_pair()
            && is_aware(session)
        {
            let error = self.refusal(session, slot, Refusal::NotMine(0));
            // As in Redis, a replica refuses a flush as read-only.
            if error.kind() != ErrorCode::Moved || !found.row.has(flag::WRITE) {
                return Err(error);
            }
        }
        let is_unpaired = || {
            let (table, id) = (&self.cluster.view().table, self.cluster.id);
            is_standby(&self.server) && table.stream_to(id).is_none()
        };
        if session.reads_replicas && uses_all_keys(found) && is_unpaired() {
            return Err(NO_PRIMARY);
        }
        let is_flush = found.row.has(flag::WRITE) && found.row.lock.is_whole();
        let is_of_all_keys = is_flush || found.row.has(flag::READONLY);
        let Some(fences) =
            self.cluster.fences.as_ref().filter(|_| is_of_all_keys && session.is_routed())
        else {
            return Ok(());
        };
        let fence = fences.current();
        if !fence.holds(now_ms()) {
            return Err(self.no_lease());
        }
        match self.cluster.announced(session.client.id) {
            _ if session.is_local() && fence.has_all() => Ok(()),
            _ if !is_flush && !session.is_local() => Ok(()),
            Some(epoch) if epoch >= fence.epoch() => Ok(()),
            _ => Err(Error::new("TRYAGAIN The slot table has just changed; nothing was executed")),
        }
    }

    /// Checks whether this node serves the slots of the channels that a request publishes to, and of shard channels that
    /// it subscribes to. All clients of a channel meet at its node, so elsewhere the request would be in vain. Returns
    /// whether there are any such channels.
    ///
    /// A coordinator may subscribe at the wrong node: it notices that when it gets the next slot table. Other clients may
    /// use any node for channels that are no shard channels (`node/relay.rs`).
    fn check_channels<'a>(
        &'a self,
        guard: &mut LeaseGuard<'a>,
        session: &Session,
        found: Found,
        args: Args<'_>,
    ) -> Result<bool, Error> {
        let publishing = channel_slot(found.row, args).map(|slot| {
            // A coordinator may have chosen either node (`state/channels/home.rs`).
            let is_other = session.is_routed() && !self.cluster.has_slot(slot);
            let slots = is_other.then(|| home::slots(channel_topic(found.row), args.at(1)));
            slots.into_iter().flatten().find(|&it| self.cluster.has_slot(it)).unwrap_or(slot)
        });
        let publishes = publishing.is_some();
        let is_concerned = if !session.is_routed() && found.row.spec.routing_keys().is_none() {
            // The relay passes on messages for channels of other nodes.
            publishing.is_some_and(|slot| self.cluster.has_slot(slot))
        } else {
            publishes || found.row.route == Route::Subscribe && !session.is_routed()
        };
        let Some(fences) = self.cluster.fences.as_ref().filter(|_| is_concerned) else {
            return Ok(false);
        };
        let (mut is_any_here, mut refused) = (false, None);
        // The second argument of PUBLISH is the message.
        for channel in args.from(1).take(if publishes { 1 } else { usize::MAX }) {
            let slot = publishing.unwrap_or_else(|| slot_of(channel));
            match self.check_slot(fences, guard, session, slot) {
                Ok(()) => is_any_here = true,
                Err(why) => refused = refused.or(Some((slot, why))),
            }
        }
        let Some((slot, why)) = refused else { return Ok(is_any_here) };
        let error = self.refusal(session, slot, why);
        // The node of the other channels would refuse these, so a redirection would not help.
        let is_apart = is_any_here && error.kind() == ErrorCode::Moved;
        Err(if is_apart { Error::CROSS_SLOT } else { error })
    }

    #[inline(always)]
    fn check_slot<'a>(
        &'a self,
        fences: &'a Fences,
        guard: &mut LeaseGuard<'a>,
        session: &Session,
        slot: u16,
    ) -> Result<(), Refusal> {
        let enter = || {
            let entered = fences.enter(self.worker);
            if !session.is_routed() {
                self.server.metadata.note_aware_client(entered.now_ms());
            }
            entered
        };
        let entered = guard.entered.get_or_insert_with(enter);
        match entered.check(slot) {
            // If the lease ended during the batch, the client would lose its connection. A link recovers from that.
            Ok(()) if session.is_local() && entered.is_ending() => Err(Refusal::NoLease),
            // Copies need no lease, since nobody can read them yet. After a restart of the leader, their current
            // primary may get a lease earlier than this node, and sends the last changes at once.
            Err(_)
                if session.is_import()
                    && self.cluster.imports.admits(session.client.id, slot, session.db()) =>
            {
                Ok(())
            }
            // A copy must not overwrite keys that this node serves.
            Ok(()) if session.is_import() => Err(Refusal::NotMine(0)),
            checked => checked,
        }
    }

    /// Returns the error for a refused request. Only this reads the slot table, since that would be too slow for every
    /// request.
    #[cold]
    fn refusal(&self, session: &Session, slot: u16, why: Refusal) -> Error {
        match (why, !is_aware(session)) {
            (Refusal::NoLease, true) => return self.no_lease(),
            (Refusal::NotMine(_), true) => return slot_is_moving(slot),
            (_, false) => {}
        }
        let view = self.cluster.view();
        // A former primary loses its lease as it stops, and can still send its clients to the new one.
        let can_redirect = view.table.has_pairs()
            && !view.table.has_slots(self.cluster.id)
            && view.table.primary(slot).is_some();
        if matches!(why, Refusal::NoLease) && !can_redirect {
            return Error::CLUSTER_DOWN;
        }
        // The old primary may already send clients here, and they give up after a few redirections.
        let is_heir = |primary: NodeId| {
            let stream = view.table.stream_to(self.cluster.id);
            stream.is_some_and(|(from, stream)| from.id == primary && stream.is_switching)
        };
        match view.table.primary(slot) {
            Some(primary) if primary.id != self.cluster.id && !is_heir(primary.id) => {
                // In Redis's format, an IPv6 address has no brackets.
                let (host, port) = primary.host_and_port();
                Error::from(format!("MOVED {slot} {host}:{port}"))
            }
            None if view.table.members.is_empty() => Error::CLUSTER_DOWN,
            _ => slot_is_moving(slot),
        }
    }
}
