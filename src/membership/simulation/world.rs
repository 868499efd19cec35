//! A simulated cluster: coordinators with their real driver and a directory, nodes with their real lease.

use super::audit::Audit;
use super::executor::{self, Process};
use super::network::{self, Endpoint, Shared};
use crate::cluster::{
    ClusterHandle, Copied, GroupStatus, Heartbeat, Identity, Lease, Move, NodeAction, NodeId,
    Order, Secret, SlotSet, now_ms,
};
use crate::config::Config as Parameters;
use crate::membership::coordinator::Driver;
use crate::membership::metadata::replica::Replica;
use crate::membership::network::connections::{Connections, Event};
use crate::membership::raft::{self, Group, VoterAddress};
use crate::membership::settings::{Kind, Settings};
use crate::membership::tasks::sleep;
use crate::membership::wire::{Answer, Request};
use crate::membership::{ClusterKey, DataDir};
use crate::server::{Role, Server};
use std::cell::{Cell, RefCell};
use std::path::PathBuf;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// The number of coordinators at the start, which are the first hosts.
pub(super) const COORDINATORS: usize = 3;

/// A machine for one member.
#[derive(Default)]
struct Host {
    address: String,
    is_coordinator: bool,
    is_standby: bool,
    process: Option<Process>,
    server: Option<Arc<Server>>,
    cluster: Option<Arc<ClusterHandle>>,
    /// The memory that a node offers.
    capacity: Rc<Cell<u64>>,
    clock: (u64, u64),
}

impl Host {
    fn new(host: usize, is_coordinator: bool) -> Self {
        Host {
            address: address(host),
            is_coordinator,
            clock: (995_000 + executor::random(0..10_000), executor::random(0..1 << 40)),
            capacity: Rc::new(Cell::new(1 << 30)),
            ..Host::default()
        }
    }
}

pub(super) struct World {
    pub(super) net: Shared,
    pub(super) audit: RefCell<Audit>,
    hosts: RefCell<Vec<Host>>,
    dir: PathBuf,
    key: ClusterKey,
    incarnations: Cell<u64>,
    /// The maximum time that others use a processor after each step, and the maximum duration of a write.
    pub(super) slow: Cell<(u64, u64)>,
}

/// A delayed step of a node.
enum Later {
    Settled(u64),
    Copied(Vec<Move>),
}

fn address(host: usize) -> String {
    format!("10.0.0.{host}:6379")
}

impl World {
    /// Starts all members. `dir` is an empty directory.
    pub(super) fn start(dir: PathBuf, nodes: usize) -> Rc<Self> {
        let hosts = (0..COORDINATORS + nodes).map(|host| Host::new(host, host < COORDINATORS));
        let slots = (0..12).map(|_| executor::random(0..16384) as u16).collect();
        let dirs = (0..COORDINATORS).map(|host| (address(host), dir.join(host.to_string())));
        let mut audit = Audit::default();
        (audit.slots, audit.dirs) = (slots, dirs.collect());
        let world = Rc::new(World {
            net: Shared::default(),
            audit: RefCell::new(audit),
            hosts: RefCell::new(hosts.collect()),
            dir,
            key: ClusterKey::generate().unwrap(),
            incarnations: Cell::new(0),
            slow: Cell::new((0, 2000)),
        });
        (0..COORDINATORS + nodes).for_each(|host| world.begin(host));
        world
    }

    /// Starts another coordinator, on a new host.
    pub(super) fn add_coordinator(self: &Rc<Self>) {
        let host = self.hosts.borrow().len();
        self.hosts.borrow_mut().push(Host::new(host, true));
        self.audit.borrow_mut().dirs.insert(address(host), self.path(host));
        self.begin(host);
    }

    /// Starts a standby, on a new host.
    pub(super) fn add_standby(self: &Rc<Self>) {
        let host = self.hosts.borrow().len();
        self.hosts.borrow_mut().push(Host { is_standby: true, ..Host::new(host, false) });
        self.begin(host);
    }

    /// Returns the hosts of all coordinators, running or not.
    pub(super) fn coordinators(&self) -> Vec<usize> {
        let hosts = self.hosts.borrow();
        (0..hosts.len()).filter(|&host| hosts[host].is_coordinator).collect()
    }

    pub(super) fn any_coordinator(&self) -> usize {
        let all = self.coordinators();
        all[executor::random(0..all.len() as u64) as usize]
    }

    pub(super) fn id(host: usize) -> NodeId {
        NodeId([host as u8 + 1; 20])
    }

    pub(super) fn path(&self, host: usize) -> PathBuf {
        self.dir.join(host.to_string())
    }

    pub(super) fn process(&self, host: usize) -> Option<Process> {
        self.hosts.borrow()[host].process
    }

    /// Returns the host of the coordinator that granted last.
    pub(super) fn leader(&self) -> usize {
        let leader = self.audit.borrow().leader.clone();
        self.coordinators()
            .into_iter()
            .find(|&host| leader.as_ref() == Some(&address(host)))
            .unwrap_or(0)
    }

    /// Returns the latest term in which a leader has granted, or 0.
    fn term(&self) -> u64 {
        self.net.borrow().led_us.last_key_value().map_or(0, |(&term, _)| term)
    }

    /// Returns whether all slots are served and three voters decide.
    pub(super) fn is_formed(&self) -> bool {
        let has_leader = self.audit.borrow().is_served() && !self.net.borrow().led_us.is_empty();
        let stored = has_leader.then(|| raft::stored(&self.path(self.leader()))).flatten();
        stored.is_some_and(|log| log.voters.len() == 1 && log.voters[0].len() == COORDINATORS)
    }

    /// Starts a host's process, if it has none.
    pub(super) fn begin(self: &Rc<Self>, host: usize) {
        if self.process(host).is_some() {
            return;
        }
        let (rate, begin) = self.hosts.borrow()[host].clock;
        let process = executor::process(rate, begin);
        self.hosts.borrow_mut()[host].process = Some(process);
        let (busy_us, disk_us) = self.slow.get();
        executor::slow(process, busy_us, disk_us);
        self.incarnations.set(self.incarnations.get() + 1);
        let identity = Identity {
            id: Self::id(host),
            incarnation: self.incarnations.get(),
            address: self.hosts.borrow()[host].address.clone(),
        };
        let world = self.clone();
        if self.hosts.borrow()[host].is_coordinator {
            executor::spawn_in(
                process,
                async move { world.coordinate(host, process, identity).await },
            );
        } else {
            let network = network::join(&self.net, process, identity.id, Kind::Node);
            executor::spawn_in(process, async move {
                world.serve(host, process, identity, network).await
            });
        }
    }

    /// kill -9.
    pub(super) fn kill(&self, host: usize) {
        let Some(process) = self.hosts.borrow_mut()[host].process.take() else { return };
        self.audit.borrow_mut().fences.remove(&process);
        executor::kill(process);
        network::leave(&self.net, process);
    }

    /// SIGTERM.
    pub(super) fn stop(&self, host: usize) {
        if let Some(server) = &self.hosts.borrow()[host].server {
            server.stop();
        }
    }

    pub(super) fn order(&self, host: usize, order: Order) {
        if let Some(cluster) = &self.hosts.borrow()[host].cluster {
            cluster.order(order);
        }
    }

    /// Sends `LARDER VOTERS action named` to a coordinator. Returns whether it was accepted.
    pub(super) fn change_voters(&self, host: usize, action: &str, named: &[usize]) -> bool {
        let names = named.iter().map(|&host| address(host)).collect::<Vec<_>>().join(",");
        let cluster = self.process(host).and(self.hosts.borrow()[host].cluster.clone());
        cluster.is_some_and(|cluster| {
            let order = crate::command::voter_order(&cluster.view(), action.as_bytes(), &names);
            order.is_ok_and(|order| {
                tracing::info!(host, action, names, "a command");
                cluster.order(Order::Voters(order))
            })
        })
    }

    /// Changes the address at which a host's next process runs.
    pub(super) fn relocate(&self, host: usize, address: &str) {
        address.clone_into(&mut self.hosts.borrow_mut()[host].address);
    }

    /// Returns the group as this coordinator shows it to operators.
    pub(super) fn group(&self, host: usize) -> GroupStatus {
        let view = self.hosts.borrow()[host].cluster.as_ref().map(|cluster| cluster.view());
        let status = view.and_then(|view| view.status.clone());
        status.and_then(|status| status.group).unwrap_or_default()
    }

    /// Changes the memory that a node offers, so that slots move.
    pub(super) fn resize(&self, host: usize, capacity: u64) {
        self.hosts.borrow()[host].capacity.set(capacity);
    }

    /// Changes how busy the machines are.
    pub(super) fn slow_down(&self, busy_us: u64, disk_us: u64) {
        self.slow.set((busy_us, disk_us));
        let hosts = self.hosts.borrow();
        hosts
            .iter()
            .filter_map(|host| host.process)
            .for_each(|one| executor::slow(one, busy_us, disk_us));
    }

    async fn coordinate(self: Rc<Self>, host: usize, process: Process, identity: Identity) {
        let data = DataDir::open(self.path(host).to_str().unwrap()).unwrap();
        let table = data.read_table().unwrap();
        // The first coordinator is always started as the leader.
        let decides = !data.is_in_group().unwrap() && (host == 0 || table.is_some());
        let kind = if decides { Kind::OnlyVoter } else { Kind::Coordinator };
        let endpoint = VoterAddress { member: identity.id, address: identity.address.clone() };
        let group = Group::new(&data, endpoint, decides).unwrap();
        let server = Server::new(
            Role::Coordinator,
            Parameters::default(),
            None,
            1,
            crate::command::entries(),
        );
        let secret = Secret::of(self.key.bytes());
        let (cluster, orders) =
            ClusterHandle::new(identity.id, identity.address.clone(), secret, None);
        // There are no workers that could connect to nodes.
        cluster.ports.send_replace(None);
        let settings = Settings {
            kind,
            key: self.key.clone(),
            join: Vec::new(),
            control: ([127, 0, 0, 1], 1).into(),
            data: Some(data),
            is_new_cluster: false,
            expected_nodes: 0,
        };
        let network = network::join(&self.net, process, identity.id, kind);
        {
            let mut hosts = self.hosts.borrow_mut();
            (hosts[host].server, hosts[host].cluster) =
                (Some(server.clone()), Some(cluster.clone()));
        }
        let (table, group) = (table.unwrap_or_default(), Some(group));
        let replica = Replica::open(server.clone(), &settings, &table).unwrap();
        Driver::new(network, identity, server, cluster, orders, settings, table, group, replica)
            .run()
            .await;
        // The server was stopped, and the process ends now.
        let world = self.clone();
        executor::after(0, 0, move || {
            if world.process(host) == Some(process) {
                world.kill(host);
            }
        });
    }

    async fn serve(
        self: Rc<Self>,
        host: usize,
        process: Process,
        identity: Identity,
        mut network: Endpoint,
    ) {
        let capacity = self.hosts.borrow()[host].capacity.clone();
        let own = (identity.id, identity.incarnation);
        let mut lease = Lease::new(identity, capacity.get(), now_ms());
        lease.offer(self.hosts.borrow()[host].is_standby, String::new());
        let mut later: Vec<(u64, Later)> = Vec::new();
        let (mut steps, mut epoch, mut leader) = (0, 0, None);
        loop {
            let now = now_ms();
            let mut actions = lease.resize(now, capacity.get());
            if let Some(at) = later.iter().position(|(due, _)| *due <= now) {
                steps += 1;
                actions.extend(match later.remove(at).1 {
                    Later::Settled(epoch) => {
                        let leaving = self.audit.borrow_mut().keys.of(process).leaving.clone();
                        self.audit.borrow_mut().keys.settle(process, epoch, self.term());
                        lease.handed_over(&leaving, &SlotSet::default());
                        lease.settled(now, epoch)
                    }
                    Later::Copied(slots) => {
                        lease.set_copied(now, Copied { slots, steps, ..Copied::default() })
                    }
                });
            } else if actions.is_empty() {
                let next = later.iter().map(|(due, _)| *due).min().unwrap_or(u64::MAX);
                let pause = next.min(lease.next_ms()).saturating_sub(now).min(500);
                actions = tokio::select! {
                    biased;
                    event = network.next() => match event {
                        Event::Asked(_, request, channel) => {
                            network.answer(channel, Answer::Noted);
                            match request {
                                Request::News(epoch) => lease.news(now_ms(), epoch),
                                _ => Vec::new(),
                            }
                        }
                        Event::Answered(from, Answer::Grant(grant, origin)) => {
                            if origin.group != 0 {
                                let net = self.net.borrow();
                                let mut audit = self.audit.borrow_mut();
                                audit.granted(process, &grant, origin.term, &origin.address, &net.led_us);
                            }
                            let now = now_ms();
                            if !origin.is_accepted(from, leader) && lease.is_bound(now) {
                                continue;
                            }
                            self.audit.borrow_mut().heard.insert(own, (process, executor::now_us()));
                            leader = Some((from, origin.group, origin.term));
                            self.audit.borrow_mut().keys.offer(process, &lease.closed_to_imports());
                            lease.grant(now, &grant)
                        }
                        Event::Coordinator(_) => lease.news(now_ms(), 0),
                        _ => Vec::new(),
                    },
                    () = sleep(Duration::from_millis(pause)) => lease.tick(now_ms()),
                };
            }
            let now = now_ms();
            let (more, is_answering) = self.follow_duty(process, &mut lease);
            for action in actions.into_iter().chain(more) {
                match action {
                    NodeAction::Send(heartbeat) => {
                        self.net
                            .borrow_mut()
                            .reports
                            .insert((own.1, heartbeat.beat), lease.report());
                        self.send(process, &mut network, heartbeat);
                    }
                    NodeAction::Settle(epoch, emptied) => {
                        self.audit.borrow_mut().keys.of(process).settling = Some((epoch, emptied));
                        later.push((now + executor::random(0..4), Later::Settled(epoch)));
                    }
                    NodeAction::Copy(moves) => {
                        if !moves.is_empty() {
                            self.audit.borrow_mut().keys.of(process).copying_term = self.term();
                        }
                        later.push((now + executor::random(0..100), Later::Copied(moves)));
                    }
                    NodeAction::Publish(fence) => {
                        self.audit.borrow_mut().fences.insert(process, fence);
                    }
                    NodeAction::HandOver(taken) => {
                        self.audit.borrow_mut().keys.of(process).leaving.extend(taken);
                    }
                    NodeAction::Left => {}
                }
            }
            let mut audit = self.audit.borrow_mut();
            if lease.table().epoch != epoch {
                epoch = lease.table().epoch;
                audit.adopted(lease.table());
                if leader.is_some_and(|(_, group, _)| group != 0) {
                    audit.belongs_to(lease.table().cluster);
                }
            }
            audit.check_primaries();
            if is_answering {
                audit.use_keys(process);
                drop(audit);
                self.replicate(process, &lease);
            }
        }
    }

    fn send(&self, process: Process, network: &mut Endpoint, heartbeat: Heartbeat) {
        self.audit.borrow_mut().sent(process, heartbeat.sent_ms);
        network.ask_coordinators(&Request::Heartbeat(heartbeat));
    }
}
