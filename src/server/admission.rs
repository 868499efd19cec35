//! Admits new connections and assigns them to workers, or refuses them.
//!
//! A server that is full must still admit coordinators and other members: a link serves many clients, and a node even
//! subscribes at itself. They use the port for clients, so a *surplus* connection is refused only once it turns out not
//! to begin with their login. Those for a single client are refused when they name their link (`state/leases.rs`).
//! In protected mode, a coordinator treats connections from other machines as surplus, so that other coordinators get in.

use super::descriptors::Purpose;
use super::handle::{Arrival, WorkerHandle};
use super::pending::{Pending, PendingLimits, Registration};
use super::timers::{self, sleep};
use super::{Client, DENIED, Role, Server};
use crate::config::Setting;
use crate::net::{StdStream, in_process, reachable};
use crate::resp::Error;
use crate::state::TOO_MANY_CLIENTS;
use std::io::{ErrorKind, Read, Write};
use std::net::IpAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

/// How the first request of a member begins, after the number of its words.
const CHALLENGE: &[u8] = b"$6\r\nLARDER\r\n$9\r\nCHALLENGE\r\n";
/// How long a surplus connection may take to begin its login, and to complete it.
const SILENCE_MAX: Duration = Duration::from_millis(250);
const LOGIN_MAX: Duration = Duration::from_secs(5);
/// Pause between two looks at it.
const PAUSE: Duration = Duration::from_millis(5);

/// The surplus connections of the process that have not logged in yet.
static SURPLUS: LazyLock<Pending> = LazyLock::new(|| {
    Pending::new(PendingLimits { of_address: 128, of_strangers: 256, grace: Duration::ZERO })
});

/// A connection that was accepted.
pub(super) struct Newcomer {
    pub(super) stream: StdStream,
    pub(super) peer: String,
    pub(super) local: String,
    /// The address of the peer; `None` on a Unix socket.
    pub(super) ip: Option<IpAddr>,
}

impl Newcomer {
    /// Returns whether protected mode applies to it.
    fn is_foreign(&self, server: &Server) -> bool {
        let is_protected =
            |it: &Server| it.config.is_yes(Setting::ProtectedMode) && !it.has_password();
        self.ip.is_some_and(|ip| !ip.to_canonical().is_loopback())
            && is_protected(server)
            && (!server.is_sentinel()
                || server.process.coordinator().is_some_and(|it| is_protected(&it)))
    }

    /// Returns whether protected mode refuses it unless it begins with the login of a member. A node of a cluster admits
    /// it, and refuses its requests instead.
    fn is_denied(&self, server: &Server) -> bool {
        self.is_foreign(server) && server.member().is_none()
    }

    /// Waits for its first bytes, and returns whether they are the login of a member, which is sent in one piece.
    async fn begins_login(&self) -> bool {
        let socket = self.stream.socket();
        let (began, mut first) = (Instant::now(), [0; 40]);
        loop {
            match socket.peek(&mut first).map_err(|error| error.kind()) {
                Err(ErrorKind::WouldBlock) if began.elapsed() < SILENCE_MAX => {}
                _ => return memchr::memmem::find(&first, CHALLENGE).is_some(),
            }
            sleep(PAUSE).await;
        }
    }

    fn register(self, server: &Server) -> (Arc<Client>, Arrival) {
        let restricted = self.is_foreign(server);
        server.stats.connections.fetch_add(1, Relaxed);
        let client = server.clients.register(self.peer, self.local, server.now_us() / 1000);
        (client.clone(), Arrival::New { stream: self.stream, client, restricted })
    }

    fn refuse(mut self, error: &Error) {
        // Unread requests would turn the close into a reset, which may discard the error.
        let _discarded = self.stream.read(&mut [0; 4096]);
        // As much as the socket accepts at once; the connection is closed in any case.
        let text = format!("-{}\r\n", error.text());
        let written = self.stream.write(text.as_bytes());
        tracing::debug!(peer = self.peer, ?written, "refused a connection");
    }

    fn refuse_as_surplus(self, server: &Server) {
        if self.is_denied(server) {
            return self.refuse(&DENIED);
        }
        server.stats.rejected_connections.fetch_add(1, Relaxed);
        self.refuse(&TOO_MANY_CLIENTS);
    }
}

/// Returns whether a server has no room for another client.
pub(super) fn is_full(server: &Server) -> bool {
    is_at_maxclients(server) || !Purpose::Client.has_room()
}

fn is_at_maxclients(server: &Server) -> bool {
    server.clients.len() as u64 >= server.config.number_of(Setting::Maxclients)
}

/// Registers a connection. Returns `None` if it is refused, or is surplus and may be given to a worker later.
pub(super) fn admit(
    server: &Arc<Server>,
    handles: &Arc<[WorkerHandle]>,
    newcomer: Newcomer,
) -> Option<Arrival> {
    let is_denied = newcomer.is_denied(server);
    if !is_denied
        && !is_at_maxclients(server)
        && Purpose::Client.may_keep(newcomer.stream.descriptor())
    {
        return Some(newcomer.register(server).1);
    }
    let has_peers = match is_denied {
        true => server.cluster_handle().is_some() && !server.process.is_alone(),
        false => server.role == Role::Node || server.cluster_handle().is_some(),
    };
    match newcomer.ip.filter(|_| has_peers).and_then(|ip| SURPLUS.admit(ip, Purpose::Member)) {
        Some(place) => {
            timers::spawn(admit_surplus(server.clone(), handles.clone(), newcomer, place))
        }
        None => newcomer.refuse_as_surplus(server),
    }
    None
}

/// Lets the other members of a server connect to one of its nodes without TCP.
pub(super) fn admit_own_members(server: &Arc<Server>, handles: &Arc<[WorkerHandle]>) {
    let Some(node) = server.member().filter(|_| server.process.is_server()) else { return };
    for addr in [node.address.clone()].into_iter().chain(server.addr().as_ref().map(reachable)) {
        let (server, handles, local) = (server.clone(), handles.clone(), addr.clone());
        in_process::listen(addr, move |stream| {
            let (stream, peer) = (StdStream::Unix(stream), "127.0.0.1:0".to_owned());
            let newcomer = Newcomer { stream, peer, local: local.clone(), ip: None };
            !server.is_stopping() && give(&server, &handles, newcomer.register(&server).1)
        });
    }
}

/// Admits a connection beyond the limits, and closes it unless it logs in as a member.
async fn admit_surplus(
    server: Arc<Server>,
    handles: Arc<[WorkerHandle]>,
    newcomer: Newcomer,
    mut place: Registration,
) {
    let begins_login = tokio::select! {
        begins = newcomer.begins_login() => begins,
        () = place.evicted() => false,
    };
    if !begins_login {
        return newcomer.refuse_as_surplus(&server);
    }
    place.marker()();
    let (client, arrival) = newcomer.register(&server);
    client.connection_state.note_surplus();
    give(&server, &handles, arrival);
    let began = Instant::now();
    let is_unproven = || !client.connection_state.is_coordinator();
    while is_unproven() && !client.has_left() && began.elapsed() < LOGIN_MAX {
        tokio::select! {
            () = sleep(PAUSE) => {}
            () = place.evicted() => break,
        }
    }
    if is_unproven() {
        client.kill();
    }
}

/// Assigns a connection to the worker with the fewest, of those in use. Returns whether that accepts it.
pub(super) fn give(server: &Server, handles: &[WorkerHandle], arrival: Arrival) -> bool {
    let in_use = handles.iter().take(server.workers_in_use());
    let least = in_use.min_by_key(|handle| handle.load.load(Relaxed));
    let Some(refused) = least.and_then(|handle| handle.take(arrival).err()) else { return true };
    let session = refused.into_moving(server).session;
    let client = session.client.addr.as_str();
    tracing::warn!(client, "no worker can accept the connection: too many are arriving at once");
    session.end(server);
    false
}
