//! The thread that accepts connections on the TLS port, and watches the certificates.
//!
//! A handshake costs as much as hundreds of requests, so workers only get connections that have completed theirs. This
//! also lets clients connect while a script blocks a worker.

use super::Server;
use super::acceptor::{accept_tcp, set_up};
use super::admission::{Newcomer, admit, give};
use super::descriptors::Purpose;
use super::handle::WorkerHandle;
use super::pending::{Pending, PendingLimits, Registration};
use crate::net::StdStream;
use crate::net::tls::TlsStream;
use crate::task::spawn_blocking;
use parking_lot::Mutex;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{sleep, timeout};

/// Maximum number of unfinished handshakes. A pool may open hundreds of connections at once.
const PENDING: PendingLimits =
    PendingLimits { of_address: 1024, of_strangers: 2048, grace: Duration::from_secs(1) };
const HANDSHAKE_MAX: Duration = Duration::from_secs(10);
/// Pause between two looks at the files, and between two warnings of failed handshakes.
const PAUSE: Duration = Duration::from_secs(1);
const WEEK: Duration = Duration::from_secs(7 * 86_400);
const HINT: &str =
    "-ERR this port expects TLS: use rediss:// or --tls, and --tls-cluster yes for servers\r\n";

/// Starts the thread, which ends when the server stops.
pub(super) fn start(
    server: Arc<Server>,
    listeners: Vec<std::net::TcpListener>,
    handles: Arc<[WorkerHandle]>,
) -> io::Result<JoinHandle<()>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    if !listeners.is_empty() {
        let _entered = runtime.enter();
        let listeners =
            listeners.into_iter().map(TcpListener::from_std).collect::<io::Result<_>>()?;
        runtime.spawn(accept(server.clone(), listeners, handles));
    }
    if server.config.loads_certificates() {
        runtime.spawn(watch(server.clone()));
    }
    std::thread::Builder::new().name("tls".to_owned()).spawn(move || {
        runtime.block_on(server.stopped());
        runtime.shutdown_background();
    })
}

async fn accept(
    server: Arc<Server>,
    mut listeners: Vec<TcpListener>,
    handles: Arc<[WorkerHandle]>,
) {
    let pending = Pending::new(PENDING);
    loop {
        match accept_tcp(&mut listeners).await {
            Ok((socket, peer)) => {
                if let Some(place) = pending.admit(peer.ip(), Purpose::Member) {
                    crate::task::spawn(welcome(
                        server.clone(),
                        handles.clone(),
                        socket,
                        peer,
                        place,
                    ));
                }
                // Handshakes under way go first.
                tokio::task::yield_now().await;
            }
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection");
                sleep(Duration::from_millis(50)).await;
            }
        }
    }
}

async fn welcome(
    server: Arc<Server>,
    handles: Arc<[WorkerHandle]>,
    socket: TcpStream,
    peer: SocketAddr,
    mut place: Registration,
) {
    let handshake = timeout(HANDSHAKE_MAX, handshake(&server, socket, peer, place.marker()));
    let outcome = tokio::select! {
        done = handshake => done.unwrap_or_else(|_| Err(ErrorKind::TimedOut.into())),
        () = place.evicted() => Err(io::Error::other("too many handshakes are unfinished")),
    };
    match outcome {
        Ok(newcomer) => {
            if let Some(arrival) = admit(&server, &handles, newcomer) {
                give(&server, &handles, arrival);
            }
        }
        Err(error) => log_failed_handshake(peer, &error),
    }
}

async fn handshake(
    server: &Server,
    socket: TcpStream,
    peer: SocketAddr,
    mark_as_active: impl FnOnce(),
) -> io::Result<Newcomer> {
    socket.set_nodelay(true)?;
    socket.readable().await?;
    mark_as_active();
    let config = server.config.tls().clients.clone().ok_or(ErrorKind::Unsupported)?;
    let session = TlsStream::accept(socket, config, HINT).await?.unregister();
    let local = set_up(server, &session.socket)?;
    let stream = StdStream::Tls(session);
    Ok(Newcomer { stream, peer: peer.to_string(), local, ip: Some(peer.ip()) })
}

/// Warns of a failed handshake, at a limited rate. Health checks that only connect are no failure.
pub(crate) fn log_failed_handshake(client: SocketAddr, error: &io::Error) {
    static WARNED: Mutex<Option<Instant>> = Mutex::new(None);
    let has_left = matches!(error.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset);
    let mut warned = WARNED.lock();
    if has_left || warned.is_some_and(|time| time.elapsed() < PAUSE) {
        tracing::debug!(%client, %error, "a TLS handshake has failed");
    } else {
        *warned = Some(Instant::now());
        tracing::warn!(%client, %error, "a TLS handshake has failed");
    }
}

/// Reloads files that have changed. Warns once of each problem that lasts: a key is replaced after its certificate.
async fn watch(server: Arc<Server>) {
    let (mut seen, mut told) = (Vec::new(), Vec::new());
    loop {
        sleep(PAUSE).await;
        let server = server.clone();
        let found = spawn_blocking(move || refresh(&server)).await.unwrap_or_default();
        seen.retain(|problem: &String| found.contains(problem));
        for problem in seen.iter().filter(|problem| !told.contains(*problem)) {
            tracing::warn!("{problem}");
        }
        told = std::mem::replace(&mut seen, found);
    }
}

/// Reloads if necessary. Returns what is wrong.
fn refresh(server: &Server) -> Vec<String> {
    let mut problems = Vec::new();
    if server.config.is_tls_outdated() {
        match server.config.reload_tls(&[]) {
            Ok(()) => tracing::info!("reloaded the certificates"),
            Err(why) => problems.push(format!("the old certificates stay in use: {why}")),
        }
    }
    let loaded = server.config.tls();
    if let Some(path) = loaded.expiring(Duration::ZERO) {
        problems.push(format!("the certificate from {path} has expired: replace it"));
    } else if let Some(path) = loaded.expiring(WEEK) {
        problems.push(format!("the certificate from {path} expires within a week"));
    }
    problems
}
