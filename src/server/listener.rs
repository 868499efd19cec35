//! Listening sockets.

use crate::config::file::{self, further_hosts};
use crate::config::{Config, Setting, check_address, join_address, port_of};
use anyhow::{Context, Result, anyhow, bail};
use socket2::{Domain, Protocol, SockRef, Socket, TcpKeepalive, Type};
use std::net::{SocketAddr, TcpListener, TcpStream, ToSocketAddrs};
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::os::unix::net::{UnixListener, UnixStream};
use std::time::Duration;

const TLS_PORT: &str = "--tls-port";

/// The sockets of a server, bound before anything else is started.
pub(crate) struct Listeners {
    pub(super) tcp: Vec<TcpListener>,
    pub(super) tls: Vec<TcpListener>,
    pub(super) unix: Option<UnixListener>,
    unix_path: Option<String>,
    /// The address it listens on, with the real port if 0 was requested. It is that for TLS if there is no other, or
    /// with `tls-cluster`.
    pub(crate) addr: SocketAddr,
}

impl Listeners {
    /// Listens on `addr` (`127.0.0.1:6379`, `[::1]:6379`, `name:6379`, port 0 for a free one), and on the Unix
    /// socket of the configuration if there is one. With `tls-port`, it listens there too, and port 0 means none.
    /// `by` describes in errors where the address was set.
    ///
    /// # Errors
    /// The address is invalid or in use; the message says what to do.
    pub(crate) fn bind(addr: &str, config: &Config, by: &str) -> Result<Self> {
        Self::bind_for(addr, config, by, true)
    }

    /// Does the same. What the configuration file says about addresses counts only `for_clients`.
    pub(crate) fn bind_for(
        addr: &str,
        config: &Config,
        by: &str,
        for_clients: bool,
    ) -> Result<Self> {
        let backlog = config.number_of(Setting::TcpBacklog) as i32;
        if config.uses_tls() {
            config.reload_tls(&[]).map_err(|why| anyhow!(why))?;
        }
        let tls_port = config.tls_port();
        if tls_port != 0 && port_of(addr) == Some(tls_port) {
            bail!("--tls-port {tls_port} is the plain port too: choose another, or give --port 0");
        }
        let has_plain =
            (tls_port == 0 || port_of(addr) != Some(0)) && !(for_clients && file::is_unix_only());
        let tcp = has_plain.then(|| bind_tcp(addr, backlog, by)).transpose()?;
        let host = addr.rsplit_once(':').map_or(addr, |(host, _)| host);
        let bind_tls = || bind_tcp(&format!("{host}:{tls_port}"), backlog, TLS_PORT);
        let tls = (tls_port != 0).then(bind_tls).transpose()?;
        let main = tls.as_ref().filter(|_| config.has_tls_cluster() || !has_plain).or(tcp.as_ref());
        let local = match main {
            Some(main) => main.local_addr().context("the address of the listening socket")?,
            None => SocketAddr::from(([127, 0, 0, 1], 0)),
        };
        let (tcp, tls) = match for_clients {
            true => (on_all_hosts(tcp, backlog)?, on_all_hosts(tls, backlog)?),
            false => (Vec::from_iter(tcp), Vec::from_iter(tls)),
        };
        let path = config.text_of(Setting::Unixsocket);
        let (unix, unix_path) = if path.is_empty() {
            (None, None)
        } else {
            (Some(bind_unix(&path, &config.text_of(Setting::Unixsocketperm))?), Some(path))
        };
        Ok(Listeners { tcp, tls, unix, unix_path, addr: local })
    }

    /// Returns no sockets, for a member that only its own process reaches at this address.
    pub(crate) fn none(addr: SocketAddr) -> Self {
        Listeners { tcp: Vec::new(), tls: Vec::new(), unix: None, unix_path: None, addr }
    }

    /// Returns the IP addresses on which it listens, separated by spaces.
    pub(crate) fn hosts(&self) -> String {
        let further = if self.tcp.is_empty() { &self.tls } else { &self.tcp }.iter().skip(1);
        let all = [self.addr].into_iter().chain(further.flat_map(TcpListener::local_addr));
        all.map(|addr| addr.ip().to_string()).collect::<Vec<_>>().join(" ")
    }

    /// Returns the port without TLS, or 0.
    pub(crate) fn plain_port(&self) -> u16 {
        self.tcp.first().and_then(|tcp| tcp.local_addr().ok()).map_or(0, |addr| addr.port())
    }
}

/// Returns a socket, and others on its port for the further hosts of `bind`.
fn on_all_hosts(first: Option<TcpListener>, backlog: i32) -> Result<Vec<TcpListener>> {
    let Some(first) = first else { return Ok(Vec::new()) };
    let (port, mut all) = (first.local_addr()?.port(), vec![first]);
    for host in further_hosts() {
        all.push(bind_tcp(&join_address(host, port)?, backlog, file::ADDRESS)?);
    }
    Ok(all)
}

impl Drop for Listeners {
    fn drop(&mut self) {
        if let Some(path) = &self.unix_path {
            // Ignore an error: it may have been removed already.
            drop(std::fs::remove_file(path));
        }
    }
}

/// Resolves an address; the error explains what is wrong with it.
pub(crate) fn resolve(addr: &str) -> Result<Vec<SocketAddr>> {
    check_address(addr, 0, "127.0.0.1:6379")?;
    let found: Vec<SocketAddr> = addr
        .to_socket_addrs()
        .map_err(|error| anyhow!("cannot resolve the address {addr:?}: {error}"))?
        .collect();
    if found.is_empty() {
        bail!("the name in {addr:?} has no address");
    }
    Ok(found)
}

/// Listens on an address. `by` says in errors how to choose another one.
pub(crate) fn bind_tcp(addr: &str, backlog: i32, by: &str) -> Result<TcpListener> {
    let mut last = None;
    for candidate in resolve(addr)? {
        match listen(candidate, backlog) {
            Ok(listener) => return Ok(listener),
            Err(error) => last = Some(error),
        }
    }
    let error = last.unwrap_or_else(|| std::io::ErrorKind::AddrNotAvailable.into());
    let advice = match error.kind() {
        std::io::ErrorKind::AddrInUse => {
            "another server (perhaps redis-server or another larder) has this port: stop it, or choose another port"
        }
        std::io::ErrorKind::PermissionDenied => {
            "ports below 1024 need privileges: choose another port"
        }
        std::io::ErrorKind::AddrNotAvailable => "this machine does not have that address",
        _ => "choose another address",
    };
    let free = if [TLS_PORT, file::ADDRESS].contains(&by) || by.contains("sentinel") {
        ""
    } else {
        " (port 0 picks a free one)"
    };
    bail!("cannot listen on {addr}: {error}; {advice}: that is {by}{free}")
}

fn listen(addr: SocketAddr, backlog: i32) -> std::io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(addr), Type::STREAM, Some(Protocol::TCP))?;
    socket.set_reuse_address(true)?;
    if addr.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    socket.bind(&addr.into())?;
    socket.listen(backlog)?;
    socket.set_nonblocking(true)?;
    Ok(socket.into())
}

/// Listens on a Unix socket. `permissions` is an octal number, or empty for those of the umask.
pub(crate) fn bind_unix(path: &str, permissions: &str) -> Result<UnixListener> {
    let mode = match permissions {
        "" | "0" => None,
        octal => Some(u32::from_str_radix(octal, 8).map_err(|_| {
            anyhow!("--unixsocketperm {octal:?} is not an octal number such as 700")
        })?),
    };
    // Remove a stale socket of a killed server, but not one that another server uses.
    if let Ok(metadata) = std::fs::symlink_metadata(path) {
        if !metadata.file_type().is_socket() {
            bail!("cannot listen on {path}: there is a file of that name; choose another path");
        }
        if UnixStream::connect(path).is_ok() {
            bail!(
                "cannot listen on {path}: another server uses it; stop it or choose another path"
            );
        }
        std::fs::remove_file(path)
            .with_context(|| format!("cannot remove the old socket {path}"))?;
    }
    let listener = UnixListener::bind(path).with_context(|| {
        format!("cannot listen on the Unix socket {path}; does its directory exist?")
    })?;
    listener.set_nonblocking(true)?;
    if let Some(mode) = mode {
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode))
            .with_context(|| format!("cannot set the permissions of {path}"))?;
    }
    Ok(listener)
}

/// Longest time between keep-alive probes that Linux supports, in seconds.
const KEEPALIVE_MAX_S: u64 = 32_767;

/// Configures a client's connection: non-blocking, no delay of small replies, keep-alive probes.
pub(super) fn prepare(stream: &TcpStream, keepalive_s: u64) -> std::io::Result<()> {
    stream.set_nonblocking(true)?;
    stream.set_nodelay(true)?;
    if keepalive_s > 0 {
        let keepalive_s = keepalive_s.min(KEEPALIVE_MAX_S);
        let time = Duration::from_secs(keepalive_s);
        let interval = Duration::from_secs((keepalive_s / 3).max(1));
        let keepalive = TcpKeepalive::new().with_time(time).with_interval(interval).with_retries(3);
        // A client is served without probes, too.
        if let Err(error) = SockRef::from(stream).set_tcp_keepalive(&keepalive) {
            tracing::debug!(%error, "cannot set keep-alive probes");
        }
    }
    Ok(())
}
