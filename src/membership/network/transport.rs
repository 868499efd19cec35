//! The protocol stack of a member: TCP, the preface, encryption by the cluster's key, Noise, yamux; on top, Kademlia,
//! and requests with answers.

#![allow(
    unreachable_code,
    reason = "the derived behaviour passes on events of a type that has no values"
)]

use super::affiliation::Own;
use super::in_process::InProcess;
use super::keep_alive::KeepAlive;
use super::muxer::Yamux;
use super::preface::Preface;
use super::socket::{NewPorts, Socket};
use crate::cluster::MEMBER_PROTOCOL;
use crate::membership::settings::{Kind, Settings};
use crate::membership::wire::{SentAnswer, SentRequest};
use crate::net::Stream;
use crate::server::Pending;
use anyhow::{Context, Result, anyhow};
use libp2p::connection_limits::{self, ConnectionLimits};
use libp2p::core::upgrade;
use libp2p::identity::Keypair;
use libp2p::pnet::PnetConfig;
use libp2p::request_response::{self, ProtocolSupport, cbor};
use libp2p::swarm::NetworkBehaviour;
use libp2p::{StreamProtocol, Swarm, SwarmBuilder, Transport};
use libp2p::{identify, kad, noise, tcp};
use std::num::NonZeroUsize;
use std::time::Duration;

/// Names of libp2p's own protocols, whose messages we cannot change.
const KAD: &str = "/larder/kad/1";
const IDENTIFY: &str = "/larder/1";
/// Name of our own protocol, followed by its version.
const RPC: &str = "/larder/talk/";
/// Lifetime of a coordinator's announcement in the DHT.
const PROVIDED_FOR: Duration = Duration::from_secs(30);
/// How many members keep each announcement. A lookup asks all of them, so the default of 20 is costly.
const REPLICATION: NonZeroUsize = NonZeroUsize::new(5).unwrap();
/// An unused connection is closed after this time. Heartbeats keep those to coordinators open.
const IDLE: Duration = Duration::from_secs(20);
/// Timeout for an answer. Later ones are useless.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum size of a message. The largest have the slot table and all users, or a patch that replaces all users.
const MESSAGE_MAX: u64 = 20 << 20;
/// Maximum number of connections per member.
const OF_ONE_MAX: u32 = 8;
/// Timeout for establishing a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

/// The protocols on each connection.
#[derive(NetworkBehaviour)]
pub(super) struct Behaviour {
    // First, because the others would count connections that it refuses, and never remove them.
    pub(super) limits: connection_limits::Behaviour,
    pub(super) kad: kad::Behaviour<kad::store::MemoryStore>,
    pub(super) identify: identify::Behaviour,
    pub(super) rpc: cbor::Behaviour<SentRequest, SentAnswer>,
    keep_alive: KeepAlive,
}

/// Creates a swarm that does not listen yet. `pending` limits connections whose other end has not proved the key.
///
/// # Errors
/// The system provides no random numbers, or libp2p fails.
pub(super) fn swarm(
    settings: &Settings,
    pair: Keypair,
    pending: Pending,
    affiliation: Own,
) -> Result<Swarm<Behaviour>> {
    let (kind, shared) = (settings.kind, settings.key.shared());
    let preface = Preface::new(&settings.key, pending, affiliation).context("no random numbers")?;
    let mut swarm = SwarmBuilder::with_existing_identity(pair)
        .with_tokio()
        .with_other_transport(|pair| {
            let noise = noise::Config::new(pair).map_err(Box::new)?;
            let tcp = NewPorts {
                inner: tcp::tokio::Transport::new(tcp::Config::default().nodelay(true)),
                is_on_all_addresses: settings.control.ip().is_unspecified(),
            };
            let tcp = tcp.map(|socket, _| Socket(Stream::Tcp(socket.0)));
            let guarded =
                InProcess::default().or_transport(tcp).and_then(move |socket, end| async move {
                    let socket = socket.into_inner();
                    let socket = preface.exchange(socket, end).await?;
                    let guarded = PnetConfig::new(shared).handshake(socket).await;
                    guarded.map_err(std::io::Error::other)
                });
            Ok::<_, Box<dyn std::error::Error + Send + Sync>>(
                guarded
                    .upgrade(upgrade::Version::V1Lazy)
                    .authenticate(noise)
                    .multiplex(Yamux::default()),
            )
        })
        .map_err(|error| anyhow!("{error}"))?
        .with_behaviour(|pair| behaviour(pair, kind))
        .map_err(|error| anyhow!("{error}"))?
        .with_swarm_config(|config| {
            // Each request has a stream of its own. If there is only one version of its protocol to choose from, this
            // sends the request with the name: waiting for a confirmation would double the number of round trips.
            let config = config.with_substream_upgrade_protocol_override(upgrade::Version::V1Lazy);
            config.with_idle_connection_timeout(IDLE)
        })
        .with_connection_timeout(CONNECT_TIMEOUT)
        .build();
    // Otherwise, Kademlia waits until it learns an address at which others can reach this member.
    swarm.behaviour_mut().kad.set_mode(Some(kad::Mode::Server));
    Ok(swarm)
}

/// Returns the highest version of the member protocol in common with a member that supports these protocols.
pub(super) fn common_version(protocols: &[StreamProtocol]) -> Option<u16> {
    let versions =
        protocols.iter().filter_map(|name| name.as_ref().strip_prefix(RPC)?.parse().ok());
    versions.filter(|&version| MEMBER_PROTOCOL.contains(version)).max()
}

/// Returns the names of our own protocol for all versions, the highest first. libp2p selects the first that the other
/// end supports.
fn rpc_protocols() -> impl Iterator<Item = (StreamProtocol, ProtocolSupport)> {
    MEMBER_PROTOCOL.descending().map(|version| {
        let name = StreamProtocol::try_from_owned(format!("{RPC}{version}"));
        (name.unwrap_or(StreamProtocol::new("/")), ProtocolSupport::Full)
    })
}

fn behaviour(pair: &Keypair, kind: Kind) -> Behaviour {
    let peer = pair.public().to_peer_id();
    let mut config = kad::Config::new(StreamProtocol::new(KAD));
    config.set_provider_record_ttl(Some(PROVIDED_FOR));
    config.set_provider_publication_interval(None);
    config.set_replication_factor(REPLICATION);
    config.set_query_timeout(LOOKUP_TIMEOUT);
    let store = kad::store::MemoryStoreConfig {
        max_provided_keys: 16,
        max_providers_per_key: NonZeroUsize::MAX.get().min(256),
        ..Default::default()
    };
    let store = kad::store::MemoryStore::with_config(peer, store);
    let identify = identify::Config::new(IDENTIFY.to_owned(), pair.public())
        .with_agent_version(kind.to_string());
    let limits = ConnectionLimits::default().with_max_established_per_peer(Some(OF_ONE_MAX));
    let rpc = request_response::Config::default().with_request_timeout(ANSWER_TIMEOUT);
    let codec = cbor::codec::Codec::default()
        .set_request_size_maximum(MESSAGE_MAX)
        .set_response_size_maximum(MESSAGE_MAX);
    Behaviour {
        kad: kad::Behaviour::with_config(peer, store, config),
        identify: identify::Behaviour::new(identify),
        rpc: cbor::Behaviour::with_codec(codec, rpc_protocols(), rpc),
        limits: connection_limits::Behaviour::new(limits),
        keep_alive: KeepAlive,
    }
}
