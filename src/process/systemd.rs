//! Tells systemd, under `Type=notify`, when the server is ready, what it is doing, and that it needs more time.

use crate::server::Server;
use crate::stats::progress;
use anyhow::{Context, Result};
use sd_notify::NotifyState;
use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

const TICK: Duration = Duration::from_millis(250);
/// The time that each step of loading, draining or saving asks for. After the last step of a save, the file is synced.
const EXTENSION_US: u32 = 120_000_000;
/// A member that has neither served nor loaded for this long is waiting for other members. It then counts as ready,
/// since these may be started only after it.
const WAITS_FOR_OTHERS: Duration = Duration::from_secs(5);
/// Replaces exit code 1 for a node that was leaving. The units exempt it from restarts, which would undo the removal.
const LEFT_WITH_LOSS: u8 = 3;

/// The thread that notifies, if systemd listens. Sending may block, so no other thread does it.
pub(super) struct Systemd(Option<(SyncSender<Arc<Server>>, JoinHandle<()>)>);

impl Systemd {
    pub(super) fn start() -> Result<Self> {
        if std::env::var_os("NOTIFY_SOCKET").is_none_or(|path| path.is_empty()) {
            return Ok(Systemd(None));
        }
        let (sender, started) = sync_channel(1);
        let thread = std::thread::Builder::new().name("systemd".to_owned());
        let thread = thread.spawn(move || report(&started)).context("cannot start a thread")?;
        Ok(Systemd(Some((sender, thread))))
    }

    /// Notes that the main server accepts clients.
    pub(super) fn started(&self, server: &Arc<Server>) {
        super::daemon::detach();
        if let Some((sender, _)) = &self.0 {
            drop(sender.send(server.clone()));
        }
    }

    /// Sends the last notification, and returns the exit code of the process.
    pub(super) fn finish(self, servers: &[Arc<Server>], is_well: bool) -> ExitCode {
        if let Some((sender, thread)) = self.0 {
            drop(sender);
            drop(thread.join());
            let has_left =
                |it: &Arc<Server>| it.cluster_handle().is_some_and(|it| it.is_draining());
            if !is_well && servers.iter().any(has_left) {
                return ExitCode::from(LEFT_WITH_LOSS);
            }
        }
        if is_well { ExitCode::SUCCESS } else { ExitCode::FAILURE }
    }
}

/// Sends each change, until `started` is closed.
fn report(started: &Receiver<Arc<Server>>) {
    let (mut server, mut idle_since, mut told) = (None, Instant::now(), String::new());
    let (mut is_ready, mut is_over, mut has_warned) = (false, false, false);
    while !is_over {
        match started.recv_timeout(TICK) {
            Ok(main) => (server, idle_since) = (Some(main), Instant::now()),
            Err(error) => is_over = error == RecvTimeoutError::Disconnected,
        }
        let (work, mut states) = (progress::take(), Vec::new());
        if work.is_some() {
            idle_since = Instant::now();
            states.push(NotifyState::ExtendTimeoutUsec(EXTENSION_US));
        }
        let is_stopping = server.as_deref().is_some_and(Server::is_stopping);
        let (serves, status) = match server.as_deref() {
            None => (false, "starting".to_owned()),
            Some(_) if is_stopping => (false, "stopping".to_owned()),
            Some(server) => service(server),
        };
        let waits = server.is_some() && idle_since.elapsed() >= WAITS_FOR_OTHERS;
        let becomes_ready = !is_ready && !is_stopping && (serves || waits);
        // Each line of a notification is an assignment.
        let status = work.map_or(status, str::to_owned).replace(char::is_control, " ");
        if states.is_empty() && !becomes_ready && status == told {
            continue;
        }
        states.extend(becomes_ready.then_some(NotifyState::Ready));
        states.extend(is_stopping.then_some(NotifyState::Stopping));
        states.push(NotifyState::Status(&status));
        match notify(&states) {
            Ok(()) => {
                is_ready |= becomes_ready;
                told.clone_from(&status);
            }
            Err(error) if !has_warned => {
                has_warned = true;
                tracing::warn!(%error, "cannot notify systemd at NOTIFY_SOCKET");
            }
            Err(_) => {}
        }
    }
}

/// Sends a notification. `sd_notify::notify` would take the name of an abstract socket for a path.
fn notify(states: &[NotifyState<'_>]) -> io::Result<()> {
    let name = std::env::var_os("NOTIFY_SOCKET").unwrap_or_default();
    let address = match name.as_encoded_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(&name)?,
    };
    let text: String = states.iter().map(|state| state.to_string() + "\n").collect();
    UnixDatagram::unbound()?.send_to_addr(text.as_bytes(), &address).map(drop)
}

/// Returns whether a running server serves, and the line for `systemctl status`.
fn service(server: &Server) -> (bool, String) {
    if let Some(problem) = server.why_unavailable() {
        return (false, format!("not serving: {problem}"));
    }
    match server.cluster_handle().map(|cluster| cluster.service_report()) {
        Some(report) if !report.problem.is_empty() => {
            (true, format!("degraded: {}", report.problem))
        }
        _ => (true, "serving".to_owned()),
    }
}
