//! Determines whether a member serves requests, and if not, why and since when. All status output uses this result:
//! `LARDER CLUSTER`, `LARDER STATS`, the metrics, the health page and the log.
//!
//! A node serves while it holds a lease. A coordinator serves while the leader is heard and grants leases, and a
//! node with slots is up. While the leader is not heard, it serves as long as the heartbeats of such a node report a
//! lease, which ends soon after.
//!
//! The leader hears a node at its port for members, but requests need its port for clients. So a coordinator also
//! reports nodes with slots to which its links cannot connect although they are up.

use super::{MemberState, Status};
use crate::cluster::ports;
use crate::cluster::protocol::message::Heartbeat;
use crate::cluster::rules::{ELECTION_MAX_MS, FORGET_MS, LEASE_MS, PEERS_MAX, SILENT_MS};
use crate::cluster::table::NodeId;
use crate::cluster::{Role, STALL_MS};
use crate::report::ClusterReport;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The membership checks at least every [`crate::cluster::HEARTBEAT_MS`]. After a gap of this length, the process was paused.
const PAUSE_MS: u64 = 2 * STALL_MS;
/// A leader that answers this long after its last grant has refused one. Earlier answers may be to other requests.
const REFUSED_MS: u64 = crate::cluster::HEARTBEAT_MS * 3 / 2;
/// How long a member may look for the leader after its start before this is logged.
const START_MS: u64 = 5000;
/// Minimum interval between checks by [`Monitor::check`] without news.
const CHECK_INTERVAL_MS: u64 = 50;
/// How long a node may be unreachable before this is reported. After a restart, links need a moment to connect.
const UNREACHABLE_MS: u64 = 2000;
/// Maximum number of addresses whose failures the description of a problem lists.
const FAILURES_SHOWN: usize = 3;

/// Why nothing is served, or what is wrong although requests are served.
#[derive(Clone, Debug, PartialEq)]
enum Cause {
    /// No leader has been heard since the start.
    Unheard,
    /// The leader has not been heard for a while.
    Silent,
    /// It responds, but grants nothing.
    GrantsNothing,
    /// It has stopped deciding.
    Refuses,
    /// It has just started, and grants leases from this time on.
    Starts(u64),
    /// The cluster has no node.
    NoNode,
    /// No node of the cluster is up.
    AllDown,
}

/// A node with slots that is up, although this coordinator cannot connect to it.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Unreachable {
    /// Its identifier.
    pub(crate) id: NodeId,
    /// The client address that it has announced.
    pub(crate) address: String,
    /// Why the last attempt to connect failed.
    pub(crate) reason: Arc<str>,
}

/// Why an address with which a member has started leads to no other member.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct JoinFailure {
    /// A sentence with the address and the reason.
    pub(crate) text: String,
    /// Waiting does not help: the key or the port is wrong.
    pub(crate) is_mistake: bool,
}

/// Whether a member serves, as last determined by its membership.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Service {
    is_serving: bool,
    /// When that last changed. Until the member serves for the first time: when it started.
    since_ms: u64,
    has_served: bool,
    cause: Option<Cause>,
    /// The leader's address for RESP; empty until it is known.
    leader: String,
    heard_ms: Option<u64>,
    /// When the leader last answered with a grant.
    granted_ms: Option<u64>,
    /// When the last lease of this node ends. `None` on coordinators.
    lease_end_ms: Option<u64>,
    /// The nodes that have been unreachable for a while. Empty on nodes.
    unreachable: Vec<Unreachable>,
    join_failures: Vec<JoinFailure>,
}

impl Service {
    /// Creates the state of a member that has just started.
    pub(crate) fn starting(now_ms: u64) -> Self {
        Service {
            is_serving: false,
            since_ms: now_ms,
            has_served: false,
            cause: Some(Cause::Unheard),
            leader: String::new(),
            heard_ms: None,
            granted_ms: None,
            lease_end_ms: None,
            unreachable: Vec::new(),
            join_failures: Vec::new(),
        }
    }

    /// Records when a node's lease ends.
    pub(crate) fn note_lease(&mut self, now_ms: u64, lease_end_ms: u64) {
        self.lease_end_ms = Some(lease_end_ms);
        let is_serving = now_ms < lease_end_ms;
        let cause = match self.heard_ms {
            _ if is_serving => None,
            None => Some(Cause::Unheard),
            Some(heard_ms) if now_ms.saturating_sub(heard_ms) >= SILENT_MS => Some(Cause::Silent),
            // A lease counts from the request and silence from the reply, so a lease may end before the silence is long
            // enough.
            Some(_) => Some(self.why_no_grant()),
        };
        // An expired lease tells when serving stopped, even if it was granted and ended between two checks.
        let changed_ms = if is_serving || lease_end_ms == 0 { now_ms } else { lease_end_ms };
        self.set(is_serving, changed_ms, cause);
    }

    /// Tells a leader that refuses grants from one that has just fallen silent.
    fn why_no_grant(&self) -> Cause {
        match self.heard_ms.zip(self.granted_ms) {
            Some((heard_ms, granted_ms)) if heard_ms < granted_ms + REFUSED_MS => Cause::Silent,
            _ => Cause::GrantsNothing,
        }
    }

    fn set(&mut self, is_serving: bool, changed_ms: u64, cause: Option<Cause>) {
        if std::mem::replace(&mut self.is_serving, is_serving) != is_serving {
            self.since_ms = changed_ms;
        }
        self.has_served |= is_serving;
        self.cause = cause;
    }

    /// Returns whether no leader answers this member's heartbeats with grants.
    pub(crate) fn lacks_leader(&self) -> bool {
        matches!(self.cause, Some(Cause::Unheard | Cause::Silent | Cause::GrantsNothing))
    }

    pub(crate) fn is_serving(&self) -> bool {
        self.is_serving
    }

    /// Returns whether grants have stopped for longer than an election takes.
    pub(crate) fn has_lost_leader(&self, now_ms: u64) -> bool {
        self.granted_ms.is_some_and(|granted_ms| now_ms >= granted_ms + LEASE_MS + ELECTION_MAX_MS)
    }

    /// Returns how many nodes a coordinator cannot reach, once it has served for long enough to know.
    pub(crate) fn unreachable_nodes(&self, now_ms: u64) -> Option<u16> {
        let knows =
            self.is_serving && self.cause.is_none() && now_ms >= self.since_ms + 2 * UNREACHABLE_MS;
        knows.then_some(self.unreachable.len() as u16)
    }

    pub(crate) fn is_leader_heard(&self) -> bool {
        !matches!(self.cause, Some(Cause::Unheard | Cause::Silent))
    }

    /// Describes the addresses that this member dials with a wrong key, or that have a wrong port.
    pub(crate) fn mistakes(&self) -> impl Iterator<Item = &str> {
        self.join_failures.iter().filter(|one| one.is_mistake).map(|one| one.text.as_str())
    }

    /// Says why no leader was ever heard, as far as known, and what to do.
    fn unheard_advice(&self) -> String {
        const START: &str =
            "If coordinators are down, start them, also the one that was stopped last";
        let has_mistakes = self.mistakes().next().is_some();
        let shown = self.join_failures.iter().filter(|one| one.is_mistake == has_mistakes);
        let sentences = shown.take(FAILURES_SHOWN).map(|one| format!("It {}", one.text));
        match sentences.collect::<Vec<_>>().join(". ") {
            reasons if has_mistakes => reasons,
            reasons if reasons.is_empty() => START.to_owned(),
            reasons => format!(
                "{reasons}. Check that --join has the --cluster-addr of a member, by default its port for clients + \
                 10000. {START}"
            ),
        }
    }

    /// Describes the problem in a sentence, or returns an empty string.
    fn problem(&self, now_ms: u64, unix_s: u64) -> String {
        let ago_ms = now_ms.saturating_sub(self.since_ms);
        let stopped = if self.has_served {
            let at = clock(unix_s.saturating_sub(ago_ms / 1000));
            let ago = match ago_ms {
                0..1000 => String::new(),
                _ => format!(" ({} ago)", span(ago_ms)),
            };
            format!("nothing has been served since {at}{ago}")
        } else {
            "nothing is served".to_owned()
        };
        let address = &self.leader;
        let silent_ms = now_ms.saturating_sub(self.heard_ms.unwrap_or(now_ms));
        let silent = format!("the leader at {address} has not been heard for {}", span(silent_ms));
        match &self.cause {
            None => self.unreachable_problem(),
            Some(Cause::Refuses) if self.is_serving => {
                "this leader refuses to decide: nodes serve only until their leases end".to_owned()
            }
            Some(_) if self.is_serving => {
                format!(
                    "{silent}: no slot moves until it is back; nodes keep serving while they hold leases"
                )
            }
            Some(Cause::Unheard) => format!(
                "no leader has been heard since this member started {} ago: {stopped}. {}",
                span(ago_ms),
                self.unheard_advice()
            ),
            Some(Cause::Silent) => format!("{silent}: {stopped}"),
            Some(Cause::GrantsNothing) => {
                format!("the leader at {address} responds, but grants no lease: {stopped}")
            }
            Some(Cause::Refuses) => format!("this leader refuses to decide: {stopped}"),
            Some(Cause::Starts(at_ms)) => {
                let left_s = at_ms.saturating_sub(now_ms).div_ceil(1000);
                format!(
                    "the leader at {address} has just started, and grants leases in {left_s} s: {stopped}"
                )
            }
            Some(Cause::NoNode) => format!("the cluster has no node: {stopped}"),
            Some(Cause::AllDown) => format!("no node of the cluster is up: {stopped}"),
        }
    }

    /// Describes which nodes are unreachable, or returns an empty string.
    fn unreachable_problem(&self) -> String {
        let Some(first) = self.unreachable.first() else { return String::new() };
        let (address, reason) = (&first.address, &first.reason);
        let what = match self.unreachable.len() {
            1 => format!(
                "the node at {address} is up, but this coordinator cannot connect to it: requests for its slots fail"
            ),
            count => format!(
                "{count} nodes are up, but this coordinator cannot connect to them: requests for their slots fail. One \
                 is at {address}"
            ),
        };
        format!("{what}. {}", ports::advice(reason))
    }

    /// Returns the report for users and programs. `unix_s` is the time in seconds since 1970.
    pub(crate) fn report(&self, now_ms: u64, unix_s: u64) -> ClusterReport {
        let silent_ms = self.heard_ms.map(|heard_ms| now_ms.saturating_sub(heard_ms));
        ClusterReport {
            serving: self.is_serving,
            for_s: now_ms.saturating_sub(self.since_ms) / 1000,
            leader: self.leader.clone(),
            leader_heard: self.is_leader_heard(),
            leader_silent_s: silent_ms.map(|silent_ms| silent_ms / 1000),
            unreachable: self.unreachable.iter().map(|node| node.address.clone()).collect(),
            problem: self.problem(now_ms, unix_s),
            ..ClusterReport::default()
        }
    }
}

/// Formats a duration in its largest unit.
fn span(ms: u64) -> String {
    match ms / 1000 {
        seconds @ 0..120 => format!("{seconds} s"),
        seconds @ 120..7200 => format!("{} min", seconds / 60),
        seconds @ 7200..172_800 => format!("{} h", seconds / 3600),
        seconds => format!("{} days", seconds / 86_400),
    }
}

/// Formats the time of day.
fn clock(unix_s: u64) -> String {
    let (hours, minutes) = (unix_s / 3600 % 24, unix_s / 60 % 60);
    format!("{hours:02}:{minutes:02}:{:02} UTC", unix_s % 60)
}

/// A change for the log.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Change {
    /// The member has stopped serving, or has not begun to.
    Stopped,
    /// It serves again, after this many milliseconds.
    Resumed(u64),
    /// It serves, but not the slots of a node that it cannot reach.
    Unreachable,
    /// It can reach the node at this client address again.
    Reachable(String),
}

/// The last heartbeat of another member that this one has received itself.
#[derive(Clone, Copy, Debug)]
struct Sighting {
    heard_ms: u64,
    lease_end_ms: u64,
    is_connected: bool,
}

/// The facts from which a coordinator determines whether it serves.
pub(crate) struct Situation {
    /// The nodes with slots, and whether each is known to be down.
    pub(crate) primaries: Vec<(NodeId, bool)>,
    /// Whether the cluster has nodes, even if all are down.
    pub(crate) has_nodes: bool,
    /// Whether this is a leader that has stopped deciding.
    pub(crate) refuses: bool,
    /// When the leader begins to grant leases.
    pub(crate) starts_ms: u64,
    /// The nodes that are unreachable now.
    pub(crate) unreachable: Vec<Unreachable>,
}

/// Monitors whether a member serves. All times are by its own clock.
pub(crate) struct Monitor {
    started_ms: u64,
    checked_ms: u64,
    has_news: bool,
    leader: Option<NodeId>,
    sightings: BTreeMap<NodeId, Sighting>,
    /// Since when nodes have been unreachable.
    unreachable: BTreeMap<NodeId, u64>,
    service: Service,
    /// Whether the last logged change says that nothing is served.
    is_logged: bool,
}

impl Monitor {
    /// Creates the monitor of a member that has just started.
    pub(crate) fn new(now_ms: u64) -> Self {
        Monitor {
            started_ms: now_ms,
            checked_ms: now_ms,
            has_news: true,
            leader: None,
            sightings: BTreeMap::new(),
            unreachable: BTreeMap::new(),
            service: Service::starting(now_ms),
            is_logged: false,
        }
    }

    /// Returns whether the member serves.
    pub(crate) fn service(&self) -> &Service {
        &self.service
    }

    /// Records that the situation for [`Monitor::check`] may have changed.
    pub(crate) fn note_news(&mut self) {
        self.has_news = true;
    }

    /// Records that the leader has answered a heartbeat with a grant, and its address.
    pub(crate) fn granted(&mut self, now_ms: u64, id: NodeId, address: &str) {
        self.leader = Some(id);
        self.service.granted_ms = Some(now_ms);
        self.service.heard_ms = Some(now_ms);
        if self.service.leader != address {
            address.clone_into(&mut self.service.leader);
        }
    }

    /// Records why addresses lead to no member.
    pub(crate) fn set_join_failures(&mut self, failures: Vec<JoinFailure>) {
        self.service.join_failures = failures;
    }

    /// Records any answer of a member.
    pub(crate) fn answered(&mut self, now_ms: u64, id: NodeId) {
        if self.leader == Some(id) {
            self.service.heard_ms = Some(now_ms);
        }
    }

    /// Records a member's heartbeat.
    pub(crate) fn sighted(&mut self, now_ms: u64, heartbeat: &Heartbeat) {
        if self.sightings.len() >= PEERS_MAX {
            let is_old = |sighting: &Sighting| now_ms >= sighting.heard_ms + FORGET_MS;
            self.sightings.retain(|_, sighting| !is_old(sighting));
        }
        if self.sightings.len() < PEERS_MAX || self.sightings.contains_key(&heartbeat.id) {
            let lease_end_ms = now_ms.saturating_add(heartbeat.lease_ms.min(LEASE_MS));
            let sighting = Sighting { heard_ms: now_ms, lease_end_ms, is_connected: true };
            self.sightings.insert(heartbeat.id, sighting);
        }
    }

    /// Records that a member's connection is closed.
    pub(crate) fn closed(&mut self, id: NodeId) {
        if let Some(sighting) = self.sightings.get_mut(&id) {
            sighting.is_connected = false;
        }
    }

    /// Does not count the time in which this process was paused as silence of others.
    fn catch_up(&mut self, now_ms: u64) {
        let pause_ms = now_ms.saturating_sub(self.checked_ms);
        self.checked_ms = now_ms;
        if pause_ms >= PAUSE_MS {
            let times = [&mut self.service.heard_ms, &mut self.service.granted_ms];
            for time in times.into_iter().flatten() {
                *time += pause_ms;
            }
            self.sightings.values_mut().for_each(|sighting| sighting.heard_ms += pause_ms);
            self.unreachable.values_mut().for_each(|since_ms| *since_ms += pause_ms);
        }
    }

    /// Checks whether a node serves. Its lease lasts until `lease_end_ms`.
    pub(crate) fn check_as_node(&mut self, now_ms: u64, lease_end_ms: u64) -> Option<Change> {
        self.catch_up(now_ms);
        let before = (self.service.is_serving, self.service.since_ms);
        self.service.note_lease(now_ms, lease_end_ms);
        self.change(now_ms, before)
    }

    /// Checks whether a coordinator serves. Determines the situation only if a check is due.
    pub(crate) fn check(
        &mut self,
        now_ms: u64,
        situation: impl FnOnce() -> Situation,
    ) -> Option<Change> {
        if !std::mem::take(&mut self.has_news) && now_ms < self.checked_ms + CHECK_INTERVAL_MS {
            return None;
        }
        self.catch_up(now_ms);
        let before = (self.service.is_serving, self.service.since_ms);
        let Situation { primaries, has_nodes, refuses, starts_ms, mut unreachable } = situation();
        let is_past = |time: Option<u64>| time.is_none_or(|time| now_ms >= time + SILENT_MS);
        let (is_silent, grants_nothing) =
            (is_past(self.service.heard_ms), is_past(self.service.granted_ms));
        let trouble = match self.service.heard_ms {
            _ if refuses => Some(Cause::Refuses),
            None => Some(Cause::Unheard),
            Some(_) if is_silent => Some(Cause::Silent),
            Some(_) if grants_nothing => Some(self.service.why_no_grant()),
            Some(_) if now_ms < starts_ms => Some(Cause::Starts(starts_ms)),
            Some(_) => None,
        };
        let is_troubled = trouble.is_some();
        let mut living = primaries.iter().filter(|(_, is_down)| !is_down);
        let (is_serving, cause) = match trouble {
            None if living.next().is_some() => (true, None),
            None if !has_nodes => (false, Some(Cause::NoNode)),
            None => (false, Some(Cause::AllDown)),
            Some(cause) if living.any(|(id, _)| self.reports_serving(*id, now_ms)) => {
                // A new leader grants leases before the nodes' last ones have ended, so other causes are no problem.
                (true, Some(cause).filter(|cause| matches!(cause, Cause::Silent | Cause::Refuses)))
            }
            Some(cause) => (false, Some(cause)),
        };
        self.service.set(is_serving, now_ms, cause);
        if is_troubled || !is_serving {
            // Without news from the leader, it is not known which nodes are up.
            unreachable.clear();
        }
        let last = self.service.unreachable.clone();
        let is_another = self.note_unreachable(now_ms, unreachable);
        let is_back = |node: &&Unreachable| {
            !self.unreachable.contains_key(&node.id) && primaries.contains(&(node.id, false))
        };
        let back = last.iter().find(is_back).filter(|_| !is_troubled);
        let news = match back {
            _ if !is_serving => None,
            _ if is_another => Some(Change::Unreachable),
            back => back.map(|node| Change::Reachable(node.address.clone())),
        };
        self.change(now_ms, before).or(news)
    }

    /// Adopts those nodes that have been unreachable for a while. Returns whether there is another one than before.
    fn note_unreachable(&mut self, now_ms: u64, mut nodes: Vec<Unreachable>) -> bool {
        self.unreachable.retain(|id, _| nodes.iter().any(|node| node.id == *id));
        nodes.retain(|node| {
            let since_ms = *self.unreachable.entry(node.id).or_insert(now_ms);
            now_ms >= since_ms + UNREACHABLE_MS
        });
        let is_new =
            |node: &Unreachable| self.service.unreachable.iter().all(|known| known.id != node.id);
        let is_another = nodes.iter().any(is_new);
        self.service.unreachable = nodes;
        is_another
    }

    fn reports_serving(&self, id: NodeId, now_ms: u64) -> bool {
        let sighting = self.sightings.get(&id);
        sighting.is_some_and(|sighting| sighting.is_connected && now_ms < sighting.lease_end_ms)
    }

    /// Returns the change to log.
    fn change(&mut self, now_ms: u64, (was_serving, since_ms): (bool, u64)) -> Option<Change> {
        let service = &self.service;
        if service.is_serving {
            let was_logged = std::mem::take(&mut self.is_logged);
            return was_logged.then(|| Change::Resumed(now_ms.saturating_sub(since_ms)));
        }
        // A member needs a moment to start, and the first one of a cluster waits for nodes.
        let is_late = now_ms >= self.started_ms + START_MS
            && !matches!(service.cause, Some(Cause::NoNode | Cause::AllDown));
        if self.is_logged || !(was_serving || is_late) {
            return None;
        }
        self.is_logged = true;
        Some(Change::Stopped)
    }

    /// Updates an old status from the leader with what this member has heard itself since.
    pub(crate) fn amend(&self, now_ms: u64, own: NodeId, status: &mut Status) {
        for member in &mut status.members {
            if member.id == own {
                (member.state, member.heard_ms) = (MemberState::Up, Some(0));
                continue;
            }
            let sighting = self.sightings.get(&member.id);
            let heard_ms = sighting.map(|sighting| now_ms.saturating_sub(sighting.heard_ms));
            member.heard_ms = [member.heard_ms, heard_ms].into_iter().flatten().min();
            member.is_connected = sighting.is_some_and(|sighting| sighting.is_connected);
            let lease_end_ms = sighting.map_or(0, |sighting| sighting.lease_end_ms);
            member.lease_ms = lease_end_ms.saturating_sub(now_ms);
            member.state = match member.state {
                _ if !member.is_connected => MemberState::Down,
                _ if member.heard_ms.is_none_or(|heard_ms| heard_ms >= SILENT_MS) => {
                    MemberState::Down
                }
                _ if member.role == Role::Node && member.lease_ms == 0 => MemberState::NoLease,
                state @ (MemberState::Joining | MemberState::Leaving) => state,
                _ => MemberState::Up,
            };
        }
    }
}

#[cfg(test)]
mod tests;
