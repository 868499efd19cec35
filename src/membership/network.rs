//! A member's network: authenticated connections, Kademlia to find coordinators, requests and answers.

mod address;
mod affiliation;
mod clock;
pub(super) mod connections;
mod dials;
mod discovery;
mod drivers;
mod failure_log;
mod in_process;
mod keep_alive;
mod muxer;
mod pacing;
mod preface;
mod probes;
mod referrals;
mod seeds;
mod socket;
mod transport;

use super::settings::{Kind, Settings};
use super::wire::Answer;
use super::wire::{Holding, Request, SentAnswer, SentRequest, is_credible, node_id};
use crate::cluster::status::machines::Card;
use crate::cluster::{self, ClusterId, NodeId, Profile};
use crate::server::{Pending, PendingLimits};
use address::{host_and_port, in_words, multiaddr, socket_addr};
use affiliation::{Affiliation, Own};
use anyhow::{Context, Result};
use connections::{Channel, Connections, Event, Occupant};
use dials::{Dial, Dials, Target};
use discovery::Discovery;
use failure_log::FailureLog;
use libp2p::core::Endpoint;
use libp2p::core::transport::ListenerId;
use libp2p::futures::StreamExt;
use libp2p::identity::Keypair;
use libp2p::request_response;
use libp2p::swarm::dial_opts::DialOpts;
use libp2p::swarm::{ConnectionId, NetworkBehaviour};
use libp2p::swarm::{DialError, ListenError, SwarmEvent};
use libp2p::{Multiaddr, PeerId, Swarm, identify, kad};
use pacing::Need;
use preface::Failure;
use seeds::{Outcome, Seed};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::time::{Duration, Instant};
use transport::{Behaviour, BehaviourEvent};

/// The key in the DHT that coordinators provide.
const COORDINATORS: &[u8] = b"/larder/coordinators";
/// Interval between announcements in the DHT: after members have connected or disconnected, and otherwise.
const PROVIDE_SOON: Duration = Duration::from_secs(3);
const PROVIDE_EVERY: Duration = Duration::from_secs(10);
/// In a large cluster, the pause between lookups is this for each connected coordinator, and longer while the
/// leader is heard.
/// Otherwise, the lookups of an overloaded cluster would keep it overloaded.
const LOOKUP_PAUSE: Duration = Duration::from_millis(500);
const LOOKUP_PAUSE_MAX: Duration = Duration::from_secs(30);
/// A coordinator that has been silent for this long is disconnected, as the connection may be dead.
const SILENCE_MAX: Duration = Duration::from_secs(3);
/// The same in a large cluster, where new connections of all members would overload a leader that is only slow.
const LARGE_SILENCE_MAX: Duration = Duration::from_secs(15);
/// Limits for incoming connections that have not proved the cluster's key yet.
const PENDING: PendingLimits =
    PendingLimits { of_address: 128, of_strangers: 512, grace: Duration::from_secs(1) };
/// Minimum interval between log lines about evicted connections.
const EVICTIONS_EVERY: Duration = Duration::from_secs(10);
/// A member that has no cluster and no leader after this time accepts the connections of any member. A node that
/// names no member, and has no connection at all, logs a warning.
const ALONE: Duration = Duration::from_secs(2);

/// A connected member.
struct Contact {
    peer: PeerId,
    since_ms: u64,
    kind: Option<Kind>,
    /// When it last sent a message.
    heard: Instant,
    /// The IP address at the other end.
    host: String,
    /// The addresses at which it was dialled, if any.
    dialled: Vec<SocketAddr>,
    /// The version of the member protocol used with it.
    protocol: Option<u16>,
    /// The settings that a node has sent with its last heartbeat.
    profile: Option<Profile>,
    /// What its last heartbeat has said about metadata.
    holding: Option<Holding>,
    card: Option<Card>,
    clock: clock::Offset,
    pace: pacing::Pace,
    /// How many coordinators its last heartbeat has counted.
    coordinators: Option<usize>,
}

/// A member's network.
pub(super) struct Network {
    swarm: Swarm<Behaviour>,
    listener: ListenerId,
    contacts: BTreeMap<NodeId, Contact>,
    discovery: Discovery,
    dials: Dials,
    /// Coordinators that are being dialled after a lookup.
    looked_up: BTreeSet<PeerId>,
    kind: Kind,
    affiliation: Own,
    /// That is the cluster of an earlier incarnation, of which this one has no table yet.
    is_from_memory: bool,
    /// The settings that this node sends with its heartbeats.
    pub(super) profile: Option<Profile>,
    /// The epoch that coordinators wait for before they send requests to this node.
    pub(super) awaited_epoch: cluster::Epoch,
    /// This coordinator needs few heartbeats.
    is_observer: bool,
    /// When coordinators were last looked up in the DHT.
    searched: Instant,
    /// The address on which this member listens.
    ip: IpAddr,
    holding: Option<Holding>,
    card: Option<Card>,
    failure_log: FailureLog,
    probes: probes::Probes,
    pending: Pending,
    /// When evicted connections were last counted.
    counted: Instant,
    /// When it was last announced, and the interval until the next announcement.
    provided: Option<Instant>,
    provide_after: Duration,
    /// When [`ALONE`] is over. `None` if that does not matter any more.
    alone_at: Option<Instant>,
    /// Whether members have connected or disconnected.
    is_changed: bool,
    /// When silent coordinators were last checked.
    checked: Instant,
}

/// Checks that nobody listens on a port, since libp2p would share it with another process.
pub(super) fn check_free(addr: SocketAddr) -> std::io::Result<()> {
    if crate::net::in_process::is_private(addr) {
        Ok(())
    } else {
        TcpListener::bind(addr).map(drop)
    }
}

impl Network {
    /// Listens, and starts to look for other members. `known` are addresses of coordinators, `hosts` those of other
    /// members. Must be called on the runtime that will run it.
    ///
    /// # Errors
    /// The address cannot be used.
    pub(super) fn start(
        settings: &Settings,
        pair: Keypair,
        known: Vec<String>,
        hosts: Vec<IpAddr>,
    ) -> Result<Self> {
        let kind = settings.kind;
        let has_names = !settings.join.is_empty() || !known.is_empty();
        let is_joining = has_names && kind != Kind::OnlyVoter;
        let affiliation = if is_joining { Affiliation::Joining } else { Affiliation::Free };
        let affiliation = Own::new(affiliation);
        let pending = Pending::new(PENDING);
        // Members that return must get through at once, even if many others connect.
        let named = settings.join.iter().chain(&known).filter_map(|name| name.parse().ok());
        let named = named.map(|addr: SocketAddr| addr.ip());
        named.chain(hosts).for_each(|ip| pending.know(ip));
        let mut swarm = transport::swarm(settings, pair, pending.clone(), affiliation.clone())?;
        let addr = settings.control;
        let taken = || {
            format!(
                "cannot listen on {addr} for the members of the cluster: another process may have that port, choose \
                 another one by --cluster-addr HOST:PORT"
            )
        };
        check_free(addr).with_context(taken)?;
        let listener = swarm.listen_on(multiaddr(addr)).with_context(taken)?;
        Ok(Network {
            swarm,
            listener,
            contacts: BTreeMap::new(),
            discovery: Discovery::new(settings.join.clone(), known, kind),
            looked_up: BTreeSet::new(),
            dials: Dials::default(),
            kind,
            affiliation,
            is_from_memory: false,
            awaited_epoch: 0,
            is_observer: false,
            searched: Instant::now(),
            ip: addr.ip(),
            profile: None,
            holding: None,
            card: None,
            failure_log: FailureLog::new(settings.key.fingerprint()),
            probes: probes::Probes::default(),
            pending,
            counted: Instant::now(),
            provided: None,
            provide_after: PROVIDE_SOON,
            alone_at: (is_joining || kind == Kind::Node).then(|| Instant::now() + ALONE),
            is_changed: false,
            checked: Instant::now(),
        })
    }

    /// Sets the card that goes with this member's heartbeats.
    pub(super) fn introduce(&mut self, card: Option<Card>) {
        self.failure_log.expects_absence = card.as_ref().is_some_and(|it| !it.machine.is_empty());
        self.card = card;
    }

    /// Waits until the network listens. Returns the address.
    ///
    /// # Errors
    /// Listening failed.
    pub(super) async fn listening(&mut self) -> Result<SocketAddr> {
        loop {
            match self.swarm.select_next_some().await {
                SwarmEvent::NewListenAddr { listener_id, address }
                    if listener_id == self.listener =>
                {
                    let found = socket_addr(&address);
                    self.swarm.add_external_address(address);
                    return found.context("the address that it listens on");
                }
                SwarmEvent::ListenerClosed { reason: Err(error), .. } => {
                    return Err(error).context("cannot listen for the members of the cluster");
                }
                _ => {}
            }
        }
    }

    /// Refuses members of other clusters than that of an earlier incarnation.
    pub(super) fn remember(&mut self, cluster: ClusterId) {
        self.affiliation.set(Affiliation::In(cluster));
        self.is_from_memory = true;
    }

    /// Accepts the connections of the members of a cluster at once, or those of all members if its id is unknown.
    pub(super) fn accept_members_of(&mut self, cluster: Option<ClusterId>) {
        self.affiliation.set(cluster.map_or(Affiliation::Free, Affiliation::In));
        self.alone_at = None;
    }

    fn seat(&self, seed: &Seed) -> Occupant {
        seed.seat(|address| {
            Some(*self.contacts.iter().find(|(_, it)| it.dialled.contains(address))?.0)
        })
    }

    /// Forgets that cluster if it cannot be found any more: all addresses that this member knows lead to another one. If
    /// `--join` has several, those that it merely remembers may lead nowhere.
    fn check_memory(&mut self) {
        let seeds = self.discovery.seeds();
        let has_several = seeds.iter().filter(|seed| seed.is_given).count() > 1;
        let is_elsewhere = |seed: &Seed| match self.seat(seed) {
            Occupant::Own | Occupant::Stranger => true,
            Occupant::Empty => has_several && !seed.is_given,
            Occupant::Member(_) => false,
        };
        if self.is_from_memory && seeds.iter().all(is_elsewhere) {
            tracing::warn!(
                "all coordinators that this member knows have another cluster than before: joining that"
            );
            self.affiliation.set(Affiliation::Free);
            self.is_from_memory = false;
        }
    }

    /// Returns the connected members if they have changed since the last call.
    pub(super) fn contacts(&mut self) -> Option<Vec<cluster::Contact>> {
        let contact = |(&id, contact): (&NodeId, &Contact)| cluster::Contact {
            id,
            is_ours: !contact.dialled.is_empty(),
            since_ms: contact.since_ms,
        };
        let is_new = std::mem::take(&mut self.is_changed);
        is_new.then(|| self.contacts.iter().map(contact).collect())
    }

    /// Logs warnings about unusual situations.
    fn log_warnings(&mut self) {
        if self.alone_at.is_some_and(|at| at <= Instant::now()) {
            self.alone_at = None;
            match self.affiliation.get() {
                // It has no slot table yet.
                Affiliation::Joining if self.knows_leader() => {
                    self.alone_at = Some(Instant::now() + ALONE);
                }
                // Other coordinators may have lost the leader, too. It may look for this member.
                Affiliation::Joining => self.affiliation.set(Affiliation::Free),
                Affiliation::Free if self.contacts.is_empty() => tracing::warn!(
                    "this node was started without --join, and no member has joined it: it serves nothing until it \
                     is connected to a coordinator"
                ),
                Affiliation::Free | Affiliation::In(_) => {}
            }
        }
        if self.counted.elapsed() >= EVICTIONS_EVERY {
            self.counted = Instant::now();
            let evicted = self.pending.take_evicted();
            if evicted > 0 {
                self.failure_log.evicted(evicted, "the port for members");
            }
        }
    }

    /// Returns whether a coordinator that decides alone is connected.
    fn knows_leader(&self) -> bool {
        self.contacts.values().any(|contact| contact.kind == Some(Kind::OnlyVoter))
    }

    /// Announces this coordinator in the DHT if that is due.
    fn provide(&mut self) {
        let pause = if self.is_large() { PROVIDE_EVERY } else { self.provide_after };
        let is_due = self.provided.is_none_or(|last| last.elapsed() >= pause);
        if !self.kind.coordinates() || !is_due || self.contacts.is_empty() {
            return;
        }
        (self.provided, self.provide_after) = (Some(Instant::now()), PROVIDE_EVERY);
        // This fails only if the store is full.
        if let Err(error) = self.swarm.behaviour_mut().kad.start_providing(key()) {
            tracing::warn!(%error, "cannot announce this coordinator in the DHT");
        }
    }

    /// Dials known addresses that are due, and looks up coordinators.
    fn discover(&mut self) {
        let coordinators = self.coordinators().len();
        let addresses = self.discovery.due(coordinators > 0);
        self.dial_all(addresses);
        let pause = match self.is_large() {
            true if !self.discovery.is_missing() => LOOKUP_PAUSE_MAX,
            true => LOOKUP_PAUSE * coordinators as u32,
            false => Duration::ZERO,
        };
        if !self.contacts.is_empty() && self.searched.elapsed() >= pause {
            self.searched = Instant::now();
            self.swarm.behaviour_mut().kad.get_providers(key());
        }
    }

    /// Dials addresses without a connection.
    fn dial_all(&mut self, addresses: Vec<SocketAddr>) {
        for address in addresses {
            let is_there = |contact: &Contact| contact.dialled.contains(&address);
            if self.contacts.values().any(is_there) {
                self.discovery.dialled(address, &Outcome::Connected);
            } else {
                let options = DialOpts::unknown_peer_id().address(multiaddr(address)).build();
                self.dials
                    .add(Dial { target: Target::Address(address), options }, !self.is_large());
            }
        }
    }

    /// Begins the dials that are due.
    fn dial_queued(&mut self) {
        while let Some(Dial { target, options }) = self.dials.begin() {
            let id = options.connection_id();
            match (target, self.swarm.dial(options).inspect_err(|_| self.dials.end(id))) {
                // Immediate failures are retried later, except that libp2p refuses to dial an address on which it
                // listens.
                (Target::Address(address), Err(DialError::NoAddresses)) => {
                    self.cannot_reach(&multiaddr(address), &Failure::Oneself);
                }
                (Target::Peer(peer), Ok(())) => _ = self.looked_up.insert(peer),
                _ => {}
            }
        }
    }

    /// Returns whether this member belongs to a `larder server`.
    fn is_server(&self) -> bool {
        self.card.as_ref().is_some_and(|card| !card.machine.is_empty())
    }

    /// Ends the lookups by which Kademlia fills its table. In a cluster of servers, that has only coordinators, to which
    /// each member connects anyway. Kademlia has no setting for this, and begins again for each new entry.
    fn end_bootstrap(&mut self) {
        if self.is_server() {
            let queries = self.swarm.behaviour_mut().kad.iter_queries_mut();
            queries
                .filter(|it| matches!(it.info(), kad::QueryInfo::Bootstrap { .. }))
                .for_each(|mut it| it.finish());
        }
    }

    /// Closes connections to silent coordinators. After a network failure the system would take minutes to notice.
    fn disconnect_silent(&mut self) {
        let asleep =
            std::mem::replace(&mut self.checked, Instant::now()).elapsed() >= SILENCE_MAX / 2;
        // This process was paused itself. Or it is a lone server, whose coordinator is silent only for lack of CPU time.
        if asleep || crate::cluster::skips_pauses() {
            self.contacts.values_mut().for_each(|contact| contact.heard = Instant::now());
        }
        let is_large = self.is_large();
        let is_silent = |contact: &&Contact| {
            let allowed = match contact.pace.need {
                _ if !is_large => SILENCE_MAX,
                Need::News => LARGE_SILENCE_MAX + pacing::SELDOM,
                Need::Regular | Need::All => LARGE_SILENCE_MAX,
            };
            contact.kind.is_some_and(Kind::coordinates) && contact.heard.elapsed() >= allowed
        };
        let silent: Vec<PeerId> =
            self.contacts.values().filter(is_silent).map(|contact| contact.peer).collect();
        for peer in silent {
            if self.swarm.disconnect_peer_id(peer).is_ok() {
                tracing::warn!(member = %node_id(&peer), "a coordinator does not respond: reconnecting");
            }
        }
    }

    fn take(&mut self, event: SwarmEvent<BehaviourEvent>) -> Option<Event> {
        match event {
            SwarmEvent::Behaviour(BehaviourEvent::Rpc(event)) => self.take_rpc(event),
            SwarmEvent::Behaviour(BehaviourEvent::Identify(event)) => self.take_identify(event),
            SwarmEvent::Behaviour(BehaviourEvent::Kad(event)) => {
                self.take_kad(event);
                None
            }
            SwarmEvent::ConnectionEstablished { peer_id, endpoint, connection_id, .. } => {
                self.dials.end(connection_id);
                let remote = socket_addr(endpoint.get_remote_address());
                let new = Contact {
                    peer: peer_id,
                    since_ms: crate::server::now_us() / 1000,
                    kind: None,
                    heard: Instant::now(),
                    host: remote.map_or_else(String::new, |addr| addr.ip().to_string()),
                    dialled: Vec::new(),
                    protocol: None,
                    clock: clock::Offset::default(),
                    pace: pacing::Pace::new(),
                    coordinators: None,
                    profile: None,
                    holding: None,
                    card: None,
                };
                (self.is_changed, self.provide_after) = (true, PROVIDE_SOON);
                self.looked_up.remove(&peer_id);
                let contact = self.contacts.entry(node_id(&peer_id)).or_insert(new);
                // The member may have restarted without closing its last connection.
                contact.pace.repeat();
                if let Some(addr) = remote {
                    self.pending.know(addr.ip());
                    if endpoint.is_dialer() {
                        contact.dialled.push(addr);
                        self.discovery.dialled(addr, &Outcome::Connected);
                    }
                }
                None
            }
            SwarmEvent::ConnectionClosed { peer_id, num_established: 0, .. } => {
                let id = node_id(&peer_id);
                self.contacts.remove(&id);
                (self.is_changed, self.provide_after) = (true, PROVIDE_SOON);
                self.discovery.lost(&peer_id);
                Some(Event::Closed(id))
            }
            SwarmEvent::NewListenAddr { address, .. } => {
                self.swarm.add_external_address(address);
                None
            }
            SwarmEvent::OutgoingConnectionError { peer_id, error, connection_id } => {
                self.dials.end(connection_id);
                self.cannot_dial(peer_id, error);
                None
            }
            SwarmEvent::IncomingConnectionError { send_back_addr, error, .. }
                if !matches!(error, ListenError::Aborted) =>
            {
                let (failure, words) = (Failure::behind(&error), in_words(&error));
                self.failure_log.accepted(&host_and_port(&send_back_addr), failure, &words);
                None
            }
            _ => None,
        }
    }

    fn cannot_dial(&mut self, peer: Option<PeerId>, error: DialError) {
        // Kademlia also dials nodes, which may have left. They connect to this member if they need it.
        let is_needed = peer.is_none_or(|peer| self.looked_up.remove(&peer));
        match error {
            DialError::Transport(errors) => {
                self.forget_vanished(peer);
                for (address, error) in errors {
                    if is_needed || Failure::behind(&error).is_some() {
                        self.cannot_reach(&address, &error);
                    }
                }
            }
            DialError::LocalPeerId { address } => self.cannot_reach(&address, &Failure::Oneself),
            _ => {}
        }
    }

    /// Makes Kademlia forget a member that has vanished, because it would dial it forever. The member reconnects by
    /// itself when it returns.
    fn forget_vanished(&mut self, peer: Option<PeerId>) {
        let Some(peer) = peer.filter(|peer| !self.swarm.is_connected(peer)) else { return };
        self.swarm.behaviour_mut().kad.remove_peer(&peer);
    }

    /// Handles a dialled address that leads to no other member.
    fn cannot_reach(&mut self, address: &Multiaddr, error: &(dyn std::error::Error + 'static)) {
        let (failure, at) = (Failure::behind(error), socket_addr(address));
        let (words, is_spare) = (in_words(error), at.is_some_and(|at| self.discovery.is_spare(at)));
        if let Some(at) = at {
            let outcome = match failure {
                Some(failure) => Outcome::Failed(failure),
                None if words.contains("refused") => Outcome::Refused,
                None => Outcome::Error(words.clone()),
            };
            self.discovery.dialled(at, &outcome);
        }
        if failure == Some(Failure::OtherCluster) {
            self.check_memory();
        }
        if failure == Some(Failure::Oneself)
            && let Some(at) = at
        {
            self.discovery.is_own(at);
            // All members may be started with the same list of addresses.
            if !self.contacts.is_empty() || self.discovery.seeds().iter().any(|it| !it.is_own()) {
                return;
            }
        }
        // A member that misses a coordinator keeps looking: it may return to this address.
        let is_served = self.kind == Kind::OnlyVoter
            || !self.coordinators().is_empty() && !self.discovery.is_missing();
        if let Some(at) = at.filter(|_| is_served && failure == Some(Failure::OtherCluster)) {
            self.discovery.forget(|_, addresses| addresses.contains(&at));
        }
        // `--join` may name members that are gone for good.
        if failure.is_some() || !is_spare {
            self.failure_log.dialled(&host_and_port(address), failure, &words);
        }
    }

    /// Closes the connection to a member of another cluster. One of both had no cluster when it was opened.
    fn part_from(&mut self, peer: PeerId) {
        self.discovery.forget(|known, _| *known == peer);
        self.swarm.behaviour_mut().kad.remove_peer(&peer);
        if let Some(contact) = self.contacts.get(&node_id(&peer)) {
            let dialled = contact.dialled.first().map(SocketAddr::to_string);
            self.failure_log.stranger(dialled.as_ref().unwrap_or(&contact.host));
        }
        if self.swarm.disconnect_peer_id(peer).is_ok() {
            tracing::debug!(member = %node_id(&peer), "disconnected a member of another cluster");
        }
    }

    fn take_rpc(
        &mut self,
        event: request_response::Event<SentRequest, SentAnswer>,
    ) -> Option<Event> {
        if let request_response::Event::OutboundFailure { peer, .. } = &event {
            self.contacts.get_mut(&node_id(peer))?.pace.repeat();
        }
        let request_response::Event::Message { peer, message, .. } = event else { return None };
        let theirs = match &message {
            request_response::Message::Request { request, .. } => request.cluster,
            request_response::Message::Response { response, .. } => response.cluster,
        };
        if self.affiliation.cluster().zip(theirs).is_some_and(|(own, theirs)| own != theirs) {
            self.part_from(peer);
            return None;
        }
        let id = node_id(&peer);
        if let Some(contact) = self.contacts.get_mut(&id) {
            contact.heard = Instant::now();
            contact.pace.need = match &message {
                request_response::Message::Response { response, .. } => match &response.answer {
                    Answer::Grant(..) => Need::All,
                    _ if response.is_observer => Need::News,
                    Answer::Noted => Need::Regular,
                    _ => contact.pace.need,
                },
                request_response::Message::Request { request, .. } => match request.request {
                    Request::News(_) => Need::All,
                    _ => contact.pace.need,
                },
            };
        }
        match message {
            request_response::Message::Request {
                request: SentRequest { request, holding, profile, card, coordinators, .. },
                channel,
                ..
            } => {
                if matches!(&request, Request::Heartbeat(heartbeat) if !is_credible(&peer, heartbeat))
                {
                    tracing::warn!(member = %id, "ignored an impossible heartbeat");
                    return None;
                }
                if let Some((contact, mut profile)) = self.contacts.get_mut(&id).zip(profile) {
                    let (now, wall_ms) = (cluster::now_ms(), crate::stats::unix_us() / 1000);
                    profile.ahead_ms =
                        profile.clock_ms.and_then(|sent| contact.clock.add(now, sent, wall_ms));
                    contact.profile = Some(profile);
                }
                if let (Some(contact), Request::Heartbeat(_)) =
                    (self.contacts.get_mut(&id), &request)
                {
                    (contact.holding, contact.card) = (Some(holding.unwrap_or_default()), card);
                    contact.coordinators = coordinators;
                }
                Some(Event::Asked(id, request, Channel::Member(id, channel)))
            }
            request_response::Message::Response { response, .. } => {
                self.follow_referrals(response.referrals);
                Some(Event::Answered(id, response.answer))
            }
        }
    }

    fn take_identify(&mut self, event: identify::Event) -> Option<Event> {
        let identify::Event::Received { peer_id, info, .. } = event else { return None };
        let kind = Kind::read(&info.agent_version)?;
        // Nodes in the table would make all nodes connect to each other.
        let is_wanted = kind.coordinates() || !self.is_server();
        let kad = &mut self.swarm.behaviour_mut().kad;
        // Kademlia does not learn the addresses of incoming connections by itself.
        for address in info.listen_addrs.iter().filter(|_| is_wanted) {
            kad.add_address(&peer_id, address.clone());
        }
        let id = node_id(&peer_id);
        let contact = self.contacts.get_mut(&id)?;
        // A referral may have told the kind already, but only identify tells the protocol.
        let is_new = contact.protocol.is_none();
        if contact.kind.replace(kind).is_none() {
            // It could not be asked anything so far.
            contact.heard = Instant::now();
        }
        contact.protocol = transport::common_version(&info.protocols);
        self.discovery.found(peer_id, kind, &info.listen_addrs);
        match kind {
            Kind::OnlyVoter if self.kind == Kind::OnlyVoter => Some(Event::Rival(id)),
            kind if kind.coordinates() && is_new => Some(Event::Coordinator(id)),
            _ => None,
        }
    }

    fn take_kad(&mut self, event: kad::Event) {
        let kad::Event::OutboundQueryProgressed { result, .. } = event else { return };
        if let kad::QueryResult::GetProviders(Ok(kad::GetProvidersOk::FoundProviders {
            providers,
            ..
        })) = result
        {
            let own = *self.swarm.local_peer_id();
            for peer in providers
                .into_iter()
                .filter(|it| *it != own && !self.contacts.contains_key(&node_id(it)))
            {
                // Only the running query knows the addresses.
                let (kad, unused) =
                    (&mut self.swarm.behaviour_mut().kad, ConnectionId::new_unchecked(0));
                let addresses = kad.handle_pending_outbound_connection(
                    unused,
                    Some(peer),
                    &[],
                    Endpoint::Dialer,
                );
                self.dials.add(Dial::of_peer(peer, addresses.unwrap_or_default()), false);
            }
        }
    }
}

fn key() -> kad::RecordKey {
    kad::RecordKey::new(&COORDINATORS)
}

#[cfg(test)]
mod tests;
