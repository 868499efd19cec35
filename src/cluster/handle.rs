//! The state that a server and its membership thread share.

use super::failover::pairs::Disk;
use super::follower::Route;
use super::lease::clock::now_ms;
use super::lease::fences::Fences;
use super::links::Links;
use super::migration::imports::Imports;
use super::outlook::{Outlook, StopVerdict, Surroundings};
use super::ports::{Port, Ports};
use super::protocol::proof::Secret;
use super::protocol::versions::{MEMBER_PROTOCOL, NegotiatedVersions};
use super::slots::SlotTable;
use super::status::delays::RoundTrips;
use super::status::leavers::Leavers;
use super::status::machines::{Card, Register};
use super::status::outages::Outages;
use super::status::protection;
use super::status::service::{Service, Unreachable};
use super::status::tolerance;
use super::status::warnings::{Profile, Warning};
use super::status::{Machine, MemberState, MemberStatus, Overview, Status, View};
use super::stop::{self, Phase};
use super::table::{Epoch, NodeId, Table};
use super::voters::{VoterOrder, outage};
use crate::report::{ClusterReport, Standbys};
use crate::stats::unix_us;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use tokio::sync::{Notify, mpsc, watch};

/// Maximum number of orders in the queue to the membership.
const ORDERS_MAX: usize = 64;

/// The user of coordinators on nodes, once they have proved that they have the cluster's key.
pub(crate) const INTERNAL_USER: &str = "larder-coordinator";

/// An order of a server to its membership.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Order {
    /// A coordinator's link has announced a table of this epoch.
    Linked(Epoch),
    /// This member, or another one, has to give its slots to others, and to stop.
    Leave(NodeId),
    /// Another node wants to copy keys here.
    Import,
    /// Nodes have to retry failed copies. `true`: if copying fails again, slots move without their keys.
    Rebalance(bool),
    /// Change the voters, or the leader.
    Voters(VoterOrder),
}

/// An order that concerns one node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Errand {
    /// This primary has to swap roles with its standby.
    Failover(NodeId),
    /// The slots of this node are not to wait for it any longer.
    Abandon(NodeId),
    /// This machine is gone for good, so there may be a primary too many.
    Shrink(String),
}

/// A connection to another member.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Contact {
    /// The other member.
    pub(crate) id: NodeId,
    /// Whether this member opened it.
    pub(crate) is_ours: bool,
    /// When it was opened, in milliseconds since 1970.
    pub(crate) since_ms: u64,
}

/// A server's interface to its cluster.
pub(crate) struct ClusterHandle {
    /// This member's identifier.
    pub(crate) id: NodeId,
    /// The address for RESP by which others reach it, as `host:port`.
    pub(crate) address: String,
    /// The secret that coordinators and nodes prove to each other.
    pub(crate) secret: Secret,
    /// The slots that this node may serve, for each worker. `None` on coordinators.
    pub(crate) fences: Option<Fences>,
    /// Slots whose primaries are copying their keys here.
    pub(crate) imports: Imports,
    /// The nodes that want to join, while this coordinator is the leader. A worker connects to them. `None` if
    /// nobody does: on nodes, and in simulations.
    pub(crate) ports: watch::Sender<Option<Ports>>,
    /// The slot table that the workers route by. Those of a node only pass on messages, without announcing tables, so
    /// its epoch is 0 there.
    pub(crate) routes: watch::Sender<Arc<SlotTable>>,
    /// The source of CLUSTER and `LARDER CLUSTER`.
    pub(crate) views: watch::Sender<Arc<View>>,
    /// Whether this member serves, as last determined by its membership.
    pub(crate) service: watch::Sender<Service>,
    /// The connected members.
    pub(crate) contacts: watch::Sender<Vec<Contact>>,
    /// The protocol versions used with them.
    pub(crate) spoken: watch::Sender<NegotiatedVersions>,
    /// The nodes that were asked to leave here. Locked before `view` is read, so that none is missing in both.
    pub(crate) leavers: Mutex<Leavers>,
    /// The stop of the whole cluster.
    pub(crate) stop: stop::Handle,
    /// What the leader advises about the feature level.
    pub(crate) level_advice: Mutex<Option<String>>,
    /// Whom slots wait for, as the leader describes it.
    pub(crate) waits: Mutex<Vec<String>>,
    /// What this member says of its process, and what the leader has said of all.
    pub(crate) card: OnceLock<Card>,
    pub(crate) register: Mutex<Arc<Register>>,
    /// This coordinator has `--authority`.
    pub(crate) is_told_to_found: AtomicBool,
    /// The process of this node is to end, so its standby may take its place.
    pub(crate) is_ending: AtomicBool,
    /// This node would rather save its keys than have their next primaries evict others.
    pub(crate) forbids_eviction: AtomicBool,
    /// A switchover has stopped this node. Its standby might miss a flush, which no fence checks.
    pub(crate) is_halted: AtomicBool,
    /// This coordinator hears no majority of the voters, or has heard no leader for longer than an election takes.
    pub(crate) lacks_quorum: AtomicBool,
    /// The leader sends the clients of this coordinator to others, which reach more nodes.
    pub(crate) is_withdrawn: AtomicBool,
    /// This server is out of service, and about to close the connections of its clients.
    pub(crate) is_dismissing: AtomicBool,
    pub(crate) outages: Outages,
    pub(crate) round_trips: RoundTrips,
    orders: mpsc::Sender<Order>,
    errands: Mutex<BTreeSet<Errand>>,
    has_errands: Notify,
    links: Links,
    /// The nodes to which a coordinator's links cannot connect, each with its client address, and why.
    failures: Mutex<BTreeMap<(NodeId, String), Arc<str>>>,
    /// The settings of the nodes whose heartbeats a coordinator receives.
    profiles: Mutex<BTreeMap<NodeId, Profile>>,
    /// This node is leaving.
    is_draining: AtomicBool,
    /// The keys that it has lost in moves.
    lost_keys: AtomicU64,
}

impl ClusterHandle {
    /// Creates the interface of a node with this many workers, or of a coordinator with `None`. Also returns the queue
    /// of its orders.
    pub(crate) fn new(
        id: NodeId,
        address: String,
        secret: Secret,
        workers: Option<usize>,
    ) -> (Arc<Self>, mpsc::Receiver<Order>) {
        let (orders, arriving) = mpsc::channel(ORDERS_MAX);
        let cluster = ClusterHandle {
            id,
            address,
            secret,
            fences: workers.map(Fences::new),
            imports: Imports::default(),
            ports: watch::Sender::new(workers.is_none().then(Ports::default)),
            routes: watch::Sender::new(Arc::new(SlotTable::awaited())),
            views: watch::Sender::default(),
            service: watch::Sender::new(Service::starting(now_ms())),
            contacts: watch::Sender::default(),
            spoken: watch::Sender::default(),
            leavers: Mutex::default(),
            stop: stop::Handle::default(),
            orders,
            level_advice: Mutex::default(),
            waits: Mutex::default(),
            card: OnceLock::new(),
            register: Mutex::default(),
            errands: Mutex::default(),
            has_errands: Notify::new(),
            outages: Outages::default(),
            links: Links::default(),
            failures: Mutex::default(),
            profiles: Mutex::default(),
            is_told_to_found: AtomicBool::new(false),
            is_ending: AtomicBool::new(false),
            forbids_eviction: AtomicBool::new(false),
            is_halted: AtomicBool::new(false),
            lacks_quorum: AtomicBool::new(false),
            is_withdrawn: AtomicBool::new(false),
            round_trips: RoundTrips::default(),
            is_dismissing: AtomicBool::new(false),
            is_draining: AtomicBool::new(false),
            lost_keys: AtomicU64::new(0),
        };
        (Arc::new(cluster), arriving)
    }

    /// Returns this member's view of the cluster.
    pub(crate) fn view(&self) -> Arc<View> {
        self.views.borrow().clone()
    }

    /// Replaces the view, and returns the one before.
    pub(crate) fn publish_view(&self, view: Arc<View>) -> Arc<View> {
        self.views.send_replace(view)
    }

    /// Publishes the table that a node has received. `own` is the address at which its own machine reaches it, which
    /// may differ from the announced one.
    pub(crate) fn take_table(&self, table: &Table, own: Option<String>) {
        let view = View { table: table.clone(), at_ms: now_ms(), ..View::default() };
        let before = self.publish_view(Arc::new(view));
        if !table.has_slots(self.id) {
            self.outages.note(&before.table, self.id);
        }
        let mut known = Table { epoch: 0, ..table.clone() };
        let here = known.members.values_mut().find(|member| member.id == self.id);
        if let Some((member, own)) = here.zip(own) {
            member.address = own;
        }
        let route = |slot| table.slots.get(slot).primary.map_or(Route::Wait, Route::To);
        self.routes.send_replace(Arc::new(SlotTable::of_table(&known, |_| false, route)));
    }

    /// Returns whether this node has a slot, whether or not it may serve it just now. False on coordinators.
    pub(crate) fn has_slot(&self, slot: u16) -> bool {
        self.fences.as_ref().is_some_and(|fences| fences.current().slots().has(slot))
    }

    /// Returns whether this node may serve any slot now.
    pub(crate) fn is_serving(&self) -> bool {
        let fence = self.fences.as_ref().map(Fences::current);
        fence.is_some_and(|fence| fence.holds(now_ms()) && !fence.slots().is_empty())
    }

    /// Returns whether this node holds a lease now. False on coordinators.
    pub(crate) fn has_lease(&self) -> bool {
        self.fences.as_ref().is_some_and(|fences| fences.current().holds(now_ms()))
    }

    /// Returns whether this member serves now, and if not, why, and how many slots have to move.
    pub(crate) fn service_report(&self) -> ClusterReport {
        let (mut service, now) = (self.service.borrow().clone(), now_ms());
        if let Some(fences) = &self.fences {
            // The lease may have ended since the membership last checked.
            service.note_lease(now, fences.current().until_ms());
        }
        let mut report = service.report(now, unix_us() / 1_000_000);
        let view = self.views.borrow();
        let rescue = view.status.as_ref().and_then(Status::rescue);
        let has_own_problem =
            rescue.is_some() || view.status.iter().any(|status| status.refused.is_some());
        if let Some(rescue) = rescue.filter(|_| !report.serving) {
            // This names the coordinators to start, while the last leader may be up.
            report.problem = rescue;
        }
        if let Some(status) = view.status.as_ref().filter(|_| report.leader_heard) {
            report.slots_to_move = status.planned.into();
            report.copied_percent = status.copied_percent();
        }
        let is_stopping =
            self.stop.phase().is_some_and(|it| it >= Phase::Saving && it != Phase::Failed);
        if is_stopping && report.leader_heard && !has_own_problem {
            report.serving = false;
            "stopping: nothing is served while the keys are saved".clone_into(&mut report.problem);
        }
        report
    }

    /// Sends an errand to the membership. The table shows the result.
    pub(crate) fn send(&self, errand: Errand) {
        self.errands.lock().insert(errand);
        self.has_errands.notify_one();
    }

    /// Waits for the next errand. Cancelling this call loses nothing.
    pub(crate) async fn next_errand(&self) -> Errand {
        loop {
            if let Some(errand) = self.errands.lock().pop_first() {
                return errand;
            }
            self.has_errands.notified().await;
        }
    }

    /// Records the settings of the connected nodes.
    pub(crate) fn set_profiles(&self, profiles: Vec<(NodeId, Profile)>) {
        *self.profiles.lock() = profiles.into_iter().collect();
    }

    /// Tells this node to stop, after it has handed its slots over. Returns false if the queue of orders is full.
    pub(crate) fn end(&self) -> bool {
        self.is_ending.store(true, Relaxed);
        self.order(Order::Leave(self.id))
    }

    /// Returns whether the membership has ended.
    pub(crate) fn has_ended(&self) -> bool {
        self.orders.is_closed()
    }

    pub(crate) fn set_draining(&self, is_draining: bool) {
        self.is_draining.store(is_draining, Relaxed);
    }

    /// Returns whether this node is handing its slots over in order to leave.
    pub(crate) fn is_draining(&self) -> bool {
        self.is_draining.load(Relaxed)
    }

    pub(crate) fn set_lost_keys(&self, keys: u64) {
        self.lost_keys.store(keys, Relaxed);
    }

    /// Returns how many keys nodes have lost in moves: this one, or those connected to this coordinator.
    pub(crate) fn lost_keys(&self) -> Vec<(NodeId, u64)> {
        let profiles = self.profiles.lock();
        // A release that sends no clock counts no losses either.
        let nodes = profiles.iter().filter(|(_, node)| node.clock_ms.is_some());
        let own = self.fences.is_some().then(|| (self.id, self.lost_keys.load(Relaxed)));
        nodes.map(|(&id, node)| (id, node.transfers.lost.total())).chain(own).collect()
    }

    pub(crate) fn card(&self) -> Card {
        self.card.get().cloned().unwrap_or_default()
    }

    /// Returns the machines. A node knows none.
    pub(crate) fn machines(&self) -> Vec<Machine> {
        let (view, register) = (self.view(), self.register.lock().clone());
        let age_ms = now_ms().saturating_sub(view.at_ms);
        view.status
            .as_ref()
            .map_or_else(Vec::new, |it| register.machines(&it.aged(age_ms, self.id)))
    }

    /// Returns the standbys, if the cluster uses any.
    pub(crate) fn standbys(&self) -> Option<Standbys> {
        protection::standbys(&self.view(), &self.profiles.lock())
    }

    /// Returns what the cluster can do if the server of this coordinator and these nodes stops.
    pub(crate) fn outlook(&self, nodes: &[NodeId]) -> Outlook {
        self.survey(nodes, |it| it.outlook()).unwrap_or_default()
    }

    /// Returns whether that server may stop now; `None` if no leader has been heard.
    pub(crate) fn stop_verdict(&self, nodes: &[NodeId]) -> Option<StopVerdict> {
        self.survey(nodes, |it| it.stop_verdict())
    }

    /// Returns why a rolling update must not go on after the start of that server, if so.
    pub(crate) fn why_unprotected(&self, nodes: &[NodeId]) -> Option<String> {
        self.survey(nodes, |it| it.why_unprotected())
            .unwrap_or_else(|| Some("no leader has been heard".to_owned()))
    }

    fn survey<T>(&self, nodes: &[NodeId], ask: impl FnOnce(&Surroundings<'_>) -> T) -> Option<T> {
        let (view, register) = (self.view(), self.register.lock().clone());
        Some(ask(&Surroundings {
            table: &view.table,
            status: view.status.as_ref()?,
            profiles: &self.profiles.lock(),
            register: &register,
            coordinator: self.id,
            nodes,
        }))
    }

    /// Returns the warnings of this member. `has_password` says whether it asks its own clients for one.
    pub(crate) fn warnings(&self, has_password: bool) -> Vec<Warning> {
        let mistake = |text: &str| Warning::new(Warning::WRONG_JOIN, text.to_owned());
        let mut warnings: Vec<Warning> = self.service.borrow().mistakes().map(mistake).collect();
        let view = self.view();
        let Some(status) = &view.status else { return warnings };
        warnings.extend(Warning::of_redis_dump());
        warnings.extend(
            self.level_advice.lock().clone().map(|text| Warning::new(Warning::FEATURE_LEVEL, text)),
        );
        if self.service.borrow().is_leader_heard() {
            let waits = self.waits.lock().clone().into_iter();
            warnings.extend(waits.map(|text| Warning::new(Warning::SLOTS_WAIT, text)));
        }
        let down = status.rescue().or_else(|| outage(&status.group.as_ref()?.voters));
        warnings.extend(down.map(|text| Warning::new(Warning::VOTER_DOWN, text)));
        let register = self.register.lock().clone();
        let withdrawn = status.members.iter().filter(|it| register.withdrawn.contains(&it.id));
        warnings.extend(Warning::of_withdrawn(withdrawn.map(|it| &*it.address).collect()));
        warnings.extend(register.slow.iter().map(|machine| Warning::of_slow_machine(machine)));
        let profiles = self.profiles.lock();
        warnings.extend(protection::warnings(&view, &profiles));
        let up = status.members.iter().filter(|member| member.state != MemberState::Down);
        let nodes = up.filter_map(|node| Some((node.address.as_str(), profiles.get(&node.id)?)));
        warnings.extend(Warning::of_policies(nodes.clone().map(|(at, node)| (at, &*node.policy))));
        let databases = nodes.clone().filter_map(|(at, node)| Some((node.databases?, at)));
        warnings.extend(Warning::of_databases(databases));
        let clocks = nodes.clone().filter_map(|(at, node)| Some((node.ahead_ms?, at)));
        warnings.extend(Warning::of_clocks(clocks.chain([(0, &*self.address)])));
        for disk in [Disk::Failing, Disk::NearlyFull] {
            let alike = nodes.clone().filter(|(_, node)| node.pairing.disk == disk);
            warnings.extend(Warning::of_disks(alike.map(|(at, _)| at).collect(), disk));
        }
        warnings.extend(
            nodes
                .clone()
                .filter_map(|(at, node)| Some(Warning::of_tier(at, node.tier_problem.as_ref()?))),
        );
        let open = nodes.filter(|(_, node)| has_password && !node.has_password);
        for is_protected in [false, true] {
            let alike = open.clone().filter(|(_, node)| node.is_protected == is_protected);
            warnings
                .extend(Warning::of_open_nodes(alike.map(|(at, _)| at).collect(), is_protected));
        }
        warnings
    }

    /// Sends an order to the membership. Returns false if the queue is full.
    pub(crate) fn order(&self, order: Order) -> bool {
        self.orders.try_send(order).is_ok()
    }

    /// Records the table by which later requests of a coordinator's link are routed.
    pub(crate) fn announce(&self, client: u64, epoch: Epoch) {
        if self.links.announce(client, epoch) {
            self.order(Order::Linked(epoch));
        }
    }

    /// Returns the table that a coordinator's link has announced.
    pub(crate) fn announced(&self, client: u64) -> Option<Epoch> {
        self.links.announced(client)
    }

    /// Removes a closed connection.
    pub(crate) fn forget(&self, client: u64) {
        self.links.forget(client);
    }

    /// Records whether this coordinator can connect to a node that wants to join.
    pub(crate) fn note_port(&self, id: NodeId, address: &str, port: Port) {
        self.ports.send_if_modified(|ports| {
            ports.as_mut().is_some_and(|ports| ports.note(id, address, port))
        });
    }

    /// Records why a coordinator's links cannot connect to a node, or `None` when they can, or are not needed any more.
    pub(crate) fn note_failure(&self, id: NodeId, address: &str, reason: Option<Arc<str>>) {
        let (node, mut failures) = ((id, address.to_owned()), self.failures.lock());
        match reason {
            Some(reason) => failures.insert(node, reason),
            None => failures.remove(&node),
        };
    }

    /// Returns the nodes with slots that are up according to the leader, but to which this coordinator cannot
    /// connect.
    pub(crate) fn unreachable(&self) -> Vec<Unreachable> {
        let failures = self.failures.lock().clone();
        if failures.is_empty() {
            return Vec::new();
        }
        let view = self.view();
        let unreachable = |member: &MemberStatus| {
            let is_up = matches!(member.state, MemberState::Up | MemberState::Leaving);
            let (id, address) = (member.id, member.address.clone());
            let reason = failures.get(&(id, address.clone()))?.clone();
            (is_up && member.slots > 0).then_some(Unreachable { id, address, reason })
        };
        let members = view.status.iter().flat_map(|status| &status.members);
        members.filter_map(unreachable).collect()
    }

    /// Waits until the links of all coordinators have announced this table or a later one. After that, no request
    /// arrives that was routed by an older one.
    pub(crate) async fn all_links_at(&self, epoch: Epoch) {
        self.links.all_at(epoch).await;
    }
}

impl Overview {
    /// Describes the cluster as a member sees it now, without the warnings and settings of its server.
    pub(crate) fn of(cluster: &ClusterHandle) -> Self {
        // Before the view, so that a standby that takes over is in one of them.
        let standbys = cluster.standbys();
        let (lost_keys, is_draining, machines) =
            (cluster.lost_keys(), cluster.is_draining(), cluster.machines());
        let mut leavers = cluster.leavers.lock();
        let (view, now_ms) = (cluster.view(), now_ms());
        let shares = view.table.shares();
        let share = |number: &u16| shares.get(number).copied().unwrap_or(0);
        let members = view.table.members.iter();
        let fence = cluster.fences.as_ref().map(Fences::current);
        let age_ms = now_ms.saturating_sub(view.at_ms);
        let spoken = cluster.spoken.borrow().clone();
        let mut status = view.status.as_ref().map(|status| status.aged(age_ms, cluster.id));
        status.iter_mut().for_each(|status| leavers.mark(now_ms, status));
        let register = cluster.register.lock().clone();
        Overview {
            may_fail: status.as_ref().map(|status| tolerance::of(&view.table, status, &register)),
            id: cluster.id,
            is_coordinator: fence.is_none(),
            service: cluster.service_report(),
            cluster: view.table.cluster,
            epoch: view.table.epoch,
            nodes: members.map(|(number, member)| (member.clone(), share(number))).collect(),
            down: view.down.clone(),
            has_lease: fence.map(|fence| fence.holds(now_ms)),
            status,
            member_protocol: Some(MEMBER_PROTOCOL),
            protocols: spoken.protocols,
            incompatible: spoken.incompatible,
            strangers: spoken.strangers,
            warnings: Vec::new(),
            feature_level: 0,
            atomicity: String::new(),
            colocate: String::new(),
            colocate_auto: String::new(),
            lost_keys,
            is_draining,
            standbys,
            machines,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::voters::{GroupStatus, VoterStatus};
    use super::*;
    use std::time::Duration;
    use tokio::time::timeout;

    #[test]
    fn the_problem_names_the_voters_to_start() {
        let (cluster, _) =
            ClusterHandle::new(NodeId([1; 20]), "h:1".into(), Secret::of(b"k"), None);
        assert!(cluster.service_report().problem.starts_with("no leader has been heard"));
        let voter = |number: u8| VoterStatus {
            member: NodeId([number; 20]),
            address: format!("h:{number}"),
            is_leader: number == 1,
            is_voter: true,
            is_up: number == 1,
            is_failing: false,
            lag: None,
        };
        let group = GroupStatus { voters: (1..4).map(voter).collect(), ..GroupStatus::default() };
        let status = Some(Status { group: Some(group), ..Status::default() });
        cluster.publish_view(Arc::new(View { status, ..View::default() }));
        let problem = cluster.service_report().problem;
        assert!(problem.contains("start the coordinators at h:2 and h:3 again"), "{problem}");
    }

    #[tokio::test(flavor = "current_thread")]
    async fn waits_for_all_links() {
        let (cluster, mut orders) =
            ClusterHandle::new(NodeId([1; 20]), "h:1".into(), Secret::of(b"k"), Some(1));
        cluster.all_links_at(9).await;
        cluster.announce(1, 3);
        cluster.announce(2, 5);
        assert_eq!(orders.recv().await, Some(Order::Linked(3)));
        cluster.all_links_at(3).await;
        let wait = || timeout(Duration::from_millis(5), cluster.all_links_at(5));
        assert!(wait().await.is_err());
        cluster.forget(1);
        wait().await.unwrap();
    }
}
