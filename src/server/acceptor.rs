//! Accepts connections and assigns them to workers, or refuses them.

use super::handle::{Arrival, WorkerHandle};
use super::listener::prepare;
use super::timers::sleep;
use super::{DENIED, Listeners, Server};
use crate::config::Id;
use crate::net::Accepted;
use crate::resp::Error;
use std::io::{self, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::net::{TcpListener, UnixListener};

const TOO_MANY: Error = Error::new("ERR max number of clients reached");

/// Accepts connections and assigns each to the worker with the fewest, of those in use.
pub(super) async fn accept(
    server: Arc<Server>,
    listeners: Arc<Listeners>,
    handles: Arc<[WorkerHandle]>,
) {
    let tcp = listeners.tcp.try_clone().and_then(TcpListener::from_std);
    let unix =
        listeners.unix.as_ref().map(|unix| unix.try_clone().and_then(UnixListener::from_std));
    let (Ok(tcp), Ok(unix)) = (tcp, unix.transpose()) else {
        tracing::error!("cannot register the listening sockets: stopping");
        return server.stop();
    };
    loop {
        let accepted = tokio::select! {
            () = server.stopped() => return,
            accepted = tcp.accept() => accepted
                .and_then(|(stream, peer)| by_tcp(&server, stream.into_std()?, peer)),
            accepted = accept_unix(unix.as_ref()) => accepted
                .and_then(|stream| Ok(by_unix(&server, stream.into_std()?))),
        };
        match accepted {
            Ok(newcomer) => {
                if let Some(arrival) = admit(&server, newcomer) {
                    give(&server, &handles, arrival);
                }
            }
            Err(error) => {
                // Usually there are no file descriptors left. Some connection will close.
                tracing::warn!(%error, "cannot accept a connection");
                sleep(Duration::from_millis(50)).await;
            }
        }
    }
}

async fn accept_unix(unix: Option<&UnixListener>) -> std::io::Result<tokio::net::UnixStream> {
    match unix {
        Some(unix) => unix.accept().await.map(|(stream, _)| stream),
        None => std::future::pending().await,
    }
}

/// A connection that was accepted.
struct Newcomer {
    stream: Accepted,
    peer: String,
    local: String,
    /// It comes from this machine.
    near: bool,
}

fn by_tcp(server: &Server, stream: TcpStream, peer: SocketAddr) -> io::Result<Newcomer> {
    prepare(&stream, server.config.number(Id::TcpKeepalive))?;
    let local = stream.local_addr()?.to_string();
    let near = peer.ip().to_canonical().is_loopback();
    Ok(Newcomer { stream: Accepted::Tcp(stream), peer: peer.to_string(), local, near })
}

fn by_unix(server: &Server, stream: UnixStream) -> Newcomer {
    let path = format!("{}:0", server.config.text(Id::Unixsocket));
    Newcomer { stream: Accepted::Unix(stream), peer: path.clone(), local: path, near: true }
}

/// Accepts a pending connection, if there is one, without the runtime. Skips connections that are refused.
pub(super) fn accept_now(server: &Server, listeners: &Listeners) -> Option<Arrival> {
    loop {
        let by_tcp = listeners.tcp.accept().and_then(|(stream, peer)| by_tcp(server, stream, peer));
        let newcomer = by_tcp.ok().or_else(|| {
            let (stream, _) = listeners.unix.as_ref()?.accept().ok()?;
            stream.set_nonblocking(true).ok()?;
            Some(by_unix(server, stream))
        })?;
        if let Some(arrival) = admit(server, newcomer) {
            return Some(arrival);
        }
    }
}

/// Registers a connection, or refuses it.
fn admit(server: &Server, newcomer: Newcomer) -> Option<Arrival> {
    let Newcomer { mut stream, peer, local, near } = newcomer;
    let foreign = !near && server.config.is_on(Id::ProtectedMode) && !server.config.has_password();
    // Coordinators of the cluster on other machines must be able to log in.
    let restricted = foreign && server.member().is_some();
    let refusal = if server.clients.len() as u64 >= server.config.number(Id::Maxclients) {
        server.stats.rejected_connections.fetch_add(1, Relaxed);
        Some(TOO_MANY)
    } else if foreign && !restricted {
        Some(DENIED)
    } else {
        None
    };
    if let Some(error) = refusal {
        let text = format!("-{}\r\n", error.text());
        // As much as the socket accepts at once; the connection is closed in any case.
        let written = match &mut stream {
            Accepted::Tcp(stream) => stream.write(text.as_bytes()),
            Accepted::Unix(stream) => stream.write(text.as_bytes()),
        };
        tracing::debug!(peer, ?written, "refused a connection");
        return None;
    }
    server.stats.connections.fetch_add(1, Relaxed);
    let client = server.clients.register(peer, local, server.now_us() / 1000);
    Some(Arrival::New { stream, client, restricted })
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
