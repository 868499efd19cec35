//! A coordinator's part in the stop of the whole cluster: passes orders to the leader, follows the progress, and
//! ends after the nodes.

use super::super::wire::Request;
use super::Driver;
use crate::cluster::now_ms;
use crate::cluster::stop::{Order, Phase, Progress, Readiness};
use crate::membership::network::connections::Connections;

/// Interval at which the leader repeats the progress.
const INTERVAL_MS: u64 = 50;
/// A stop has failed if the leader says nothing of it for this long.
const UNHEARD_MS: u64 = 5000;
/// Maximum time for which a coordinator stays so that others learn that the cluster has stopped.
const LINGER_MS: u64 = 3000;

/// What a coordinator does about a stop.
#[derive(Default)]
pub(super) struct ClusterStop {
    /// When to check it next, if there is one.
    pub(super) next_ms: Option<u64>,
    heard_ms: u64,
    /// A client has ordered it here.
    has_client: bool,
    /// The order, if it is for the shutdown of `up`.
    shutdown: Option<Order>,
    /// It is that of an `up` which others have joined, and ends after its own nodes.
    follows_nodes: bool,
    /// When this coordinator ends at the latest, once the nodes have.
    pub(super) end_ms: Option<u64>,
}

impl<N: Connections> Driver<N> {
    /// Handles an order that was given at this coordinator.
    pub(super) fn order_stop(&mut self, (order, is_shutdown): (Order, bool)) {
        (self.stop.heard_ms, self.stop.next_ms) = (now_ms(), Some(0));
        if is_shutdown
            && (self.decides.is_none() || self.server.process.has_others_in(&self.cluster))
        {
            return self.stop_own_nodes(order);
        }
        self.stop.has_client |= !is_shutdown;
        self.stop.shutdown = is_shutdown.then_some(order);
        self.network.ask_coordinators(&Request::Stop(order));
        self.lead_stop(order);
    }

    /// Stops the nodes of `up` like any members, while the rest of the cluster goes on.
    fn stop_own_nodes(&mut self, order: Order) {
        self.cluster.stop.progress.lock().take_if(|it| it.number == order.number);
        // Without another coordinator, the nodes that got the keys could neither serve them, nor hand them on.
        let saves = self.server.process.saves();
        let is_last = saves && self.network.coordinators().is_empty();
        if is_last || order.is_forced && self.stop.follows_nodes {
            return self.server.stop();
        }
        self.stop.follows_nodes = true;
        for node in self.server.process.nodes().iter().filter_map(|node| node.member()) {
            node.end();
        }
    }

    /// Begins the stop, if this coordinator is the leader.
    pub(super) fn lead_stop(&mut self, order: Order) {
        let Some(decides) = &mut self.decides else { return };
        decides.leader.begin_stop(now_ms(), order);
        if self.stop.shutdown.is_some() {
            let peers = decides.leader.peers().keys().copied();
            let own = peers.filter(|&id| self.server.process.has_member(id)).collect();
            decides.leader.limit_stop(own);
        }
        self.stop.next_ms = Some(0);
        let actions = decides.leader.renew();
        self.act(actions);
    }

    /// Does periodic work.
    pub(super) fn check_stop(&mut self, now: u64) {
        if self.stop.next_ms.take_if(|next_ms| now >= *next_ms).is_none() {
            return;
        }
        self.announce_stop(now);
        if self.stop.follows_nodes {
            self.stop.next_ms = Some(now + INTERVAL_MS);
            if self.server.process.have_nodes_ended() {
                self.server.stop();
            }
            return;
        }
        if let Some(end_ms) = self.stop.end_ms {
            if now >= end_ms || self.may_end() {
                self.end();
            }
        } else if self.cluster.stop.phase().is_none_or(|phase| phase == Phase::Failed) {
            return;
        } else if now >= self.stop.heard_ms + UNHEARD_MS {
            self.fail_stop("the leader does not answer: it is down, or has changed");
        }
        self.stop.next_ms = Some(now + INTERVAL_MS);
    }

    /// Advances the stop that this coordinator leads, and tells all members of it.
    fn announce_stop(&mut self, now: u64) {
        let Some(decides) = &mut self.decides else { return };
        let (leader, own) = (&mut decides.leader, self.cluster.id);
        if let Some(error) = &decides.unwritable {
            leader.cannot_decide(format!("the slot table cannot be written: {error}"));
        }
        leader.note_readiness(own, Readiness { is_ending: true, ..Readiness::default() });
        let Some(progress) = leader.advance_stop(now) else { return };
        for (&id, peer) in leader.peers() {
            if id == own || peer.is_down(now) || !leader.takes_part(id) {
                continue;
            }
            self.network.ask(id, Request::Stopping(progress.clone()));
        }
        decides.next_ms = 0;
        self.follow_stop(progress);
    }

    /// Handles the progress that the leader has announced. Returns the answer.
    pub(super) fn follow_stop(&mut self, progress: Progress) -> Readiness {
        let now = now_ms();
        self.stop.next_ms.get_or_insert(now + INTERVAL_MS);
        let cluster = self.cluster.clone();
        let mut known = cluster.stop.progress.lock();
        let last = known.as_ref().filter(|it| it.number == progress.number).map(|it| it.phase);
        // Messages may overtake each other, and the failure of an earlier attempt is still repeated.
        if last.map_or(progress.phase != Phase::Failed, |last| last <= progress.phase) {
            self.stop.heard_ms = now;
            if last != Some(progress.phase) {
                self.enter_phase(now, &progress);
            }
            *known = Some(progress);
        }
        Readiness { is_ending: self.stop.end_ms.is_some(), ..Readiness::default() }
    }

    fn fail_stop(&mut self, problem: &str) {
        let cluster = self.cluster.clone();
        if let Some(progress) = cluster.stop.progress.lock().as_mut() {
            progress.phase = Phase::Failed;
            progress.problems.push(problem.to_owned());
            self.enter_phase(now_ms(), progress);
        }
    }

    fn enter_phase(&mut self, now: u64, progress: &Progress) {
        let (problems, keys) = (progress.problems.join("; "), progress.saved_keys);
        match progress.phase {
            Phase::Preparing => {}
            Phase::Saving if self.server.process.is_alone() => tracing::info!("saving the keys"),
            Phase::Saving => tracing::info!("the cluster stops: its nodes save their keys"),
            Phase::Closing => tracing::info!(keys, "saving has ended"),
            Phase::Stopped => {
                if !problems.is_empty() {
                    tracing::warn!("the cluster has stopped, but {problems}");
                }
                self.stop.end_ms = Some(now + LINGER_MS);
            }
            Phase::Failed => {
                self.stop.has_client = false;
                match self.stop.shutdown.take() {
                    Some(Order { is_forced: true, .. }) => {
                        tracing::error!("stopping without a snapshot: {problems}");
                        self.server.fail();
                    }
                    Some(_) => tracing::error!(
                        "the cluster goes on, as it cannot be saved: {problems}. Another signal or SHUTDOWN FORCE \
                         tries again, and stops in any case"
                    ),
                    None => tracing::warn!("the stop of the cluster is called off: {problems}"),
                }
            }
        }
    }

    /// Returns whether nobody needs this coordinator any more. That of the client ends last, so that members can be
    /// started again as soon as its connection is closed.
    fn may_end(&self) -> bool {
        let others = self.network.coordinators();
        if self.stop.has_client {
            return others.is_empty() && self.cluster.stop.is_reported();
        }
        self.decides.as_ref().is_none_or(|decides| {
            others.iter().all(|&id| decides.leader.readiness(id).is_none_or(|it| it.is_ending))
        })
    }

    fn end(&self) {
        let is_whole = self.cluster.stop.progress.lock().iter().all(|it| it.problems.is_empty());
        // After a shutdown, only the exit code can tell.
        if is_whole || self.stop.shutdown.is_none() {
            self.server.stop();
        } else {
            self.server.fail();
        }
    }
}
