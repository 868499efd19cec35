//! Accepts connections on the ports for clients.

use super::admission::{Newcomer, admit, give};
use super::handle::{Arrival, WorkerHandle};
use super::listener::prepare;
use super::timers::sleep;
use super::{Listeners, Server};
use crate::config::Setting;
use crate::net::StdStream;
use std::io;
use std::net::{SocketAddr, TcpStream};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;
use tokio::net::{TcpListener, UnixListener};

/// Accepts connections and assigns each to the worker with the fewest, of those in use.
pub(super) async fn accept(
    server: Arc<Server>,
    listeners: Arc<Listeners>,
    handles: Arc<[WorkerHandle]>,
) {
    let tcp = listeners.tcp.iter().map(|tcp| tcp.try_clone().and_then(TcpListener::from_std));
    let unix =
        listeners.unix.as_ref().map(|unix| unix.try_clone().and_then(UnixListener::from_std));
    let (Ok(mut tcp), Ok(unix)) = (tcp.collect::<io::Result<Vec<_>>>(), unix.transpose()) else {
        tracing::error!("cannot register the listening sockets: stopping");
        return server.stop();
    };
    loop {
        let accepted = tokio::select! {
            () = server.stopped() => return,
            accepted = accept_tcp(&mut tcp) => accepted
                .and_then(|(stream, peer)| by_tcp(&server, stream.into_std()?, peer)),
            accepted = accept_unix(unix.as_ref()) => accepted
                .and_then(|stream| Ok(by_unix(&server, stream.into_std()?))),
        };
        match accepted {
            Ok(newcomer) => {
                if let Some(arrival) = admit(&server, &handles, newcomer) {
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

/// Accepts a connection at any of the sockets, which take turns.
pub(super) async fn accept_tcp(
    all: &mut [TcpListener],
) -> io::Result<(tokio::net::TcpStream, SocketAddr)> {
    all.rotate_left(all.len().min(1));
    std::future::poll_fn(|cx| {
        all.iter().map(|tcp| tcp.poll_accept(cx)).find(Poll::is_ready).unwrap_or(Poll::Pending)
    })
    .await
}

async fn accept_unix(unix: Option<&UnixListener>) -> std::io::Result<tokio::net::UnixStream> {
    match unix {
        Some(unix) => unix.accept().await.map(|(stream, _)| stream),
        None => std::future::pending().await,
    }
}

/// Sets the options of a client's socket. Returns the address that it has connected to.
pub(super) fn set_up(server: &Server, stream: &TcpStream) -> io::Result<String> {
    prepare(stream, server.config.number_of(Setting::TcpKeepalive))?;
    Ok(stream.local_addr()?.to_string())
}

fn by_tcp(server: &Server, stream: TcpStream, peer: SocketAddr) -> io::Result<Newcomer> {
    let local = set_up(server, &stream)?;
    Ok(Newcomer {
        stream: StdStream::Tcp(stream),
        peer: peer.to_string(),
        local,
        ip: Some(peer.ip()),
    })
}

fn by_unix(server: &Server, stream: UnixStream) -> Newcomer {
    let path = format!("{}:0", server.config.text_of(Setting::Unixsocket));
    Newcomer { stream: StdStream::Unix(stream), peer: path.clone(), local: path, ip: None }
}

/// Accepts a pending connection, if there is one, without the runtime. Skips connections that are refused.
pub(super) fn accept_now(
    server: &Arc<Server>,
    handles: &Arc<[WorkerHandle]>,
    listeners: &Listeners,
) -> Option<Arrival> {
    loop {
        let accepted = listeners.tcp.iter().find_map(|tcp| tcp.accept().ok());
        let by_tcp = accepted.and_then(|(stream, peer)| by_tcp(server, stream, peer).ok());
        let newcomer = by_tcp.or_else(|| {
            let (stream, _) = listeners.unix.as_ref()?.accept().ok()?;
            stream.set_nonblocking(true).ok()?;
            Some(by_unix(server, stream))
        })?;
        if let Some(arrival) = admit(server, handles, newcomer) {
            return Some(arrival);
        }
    }
}
