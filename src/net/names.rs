//! Resolves the names of other servers, and remembers their last good addresses for when DNS is slow or fails.
//!
//! A caller gets a fresh answer if that is quick, because an old address may belong to another server by now. Each
//! lookup runs on a thread of its own, one at a time for a name, and goes on when its callers give up.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::thread::Builder;
use std::time::{Duration, Instant};
use tokio::net::TcpStream;
use tokio::sync::watch;

/// How long a lookup may take before callers use the last good addresses.
const PATIENCE: Duration = Duration::from_millis(50);
/// Connections that are opened within this time after a lookup share its result.
const FRESH: Duration = Duration::from_millis(100);
/// Maximum number of names. Beyond it, the one that was looked up longest ago is forgotten.
const NAMES_MAX: usize = 4096;

/// What this process knows, by `host:port`.
static NAMES: Mutex<BTreeMap<String, watch::Sender<Record>>> = Mutex::new(BTreeMap::new());

/// The state of the latest lookup of a name.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Lookup {
    #[default]
    None,
    Ended(Instant),
    /// It has been running for longer than [`PATIENCE`].
    Late,
    Running,
}

#[derive(Default)]
struct Record {
    /// The last good addresses.
    addresses: Vec<SocketAddr>,
    /// Why the last lookup that has ended failed, if it did.
    failure: Option<String>,
    lookup: Lookup,
}

impl Record {
    fn has_ended(&self) -> bool {
        matches!(self.lookup, Lookup::Ended(_))
    }

    fn end(&mut self, name: &str, found: io::Result<Vec<SocketAddr>>) {
        self.lookup = Lookup::Ended(Instant::now());
        match found {
            Ok(addresses) => (self.addresses, self.failure) = (addresses, None),
            Err(error) => {
                let is_new = self.failure.replace(error.to_string()).is_none();
                match self.addresses.first() {
                    _ if !is_new => {}
                    Some(last) => {
                        tracing::warn!(name, %last, %error, "cannot resolve an address: using the last one");
                    }
                    None => tracing::warn!(name, %error, "cannot resolve an address"),
                }
            }
        }
    }
}

/// Returns the addresses of `host:port`. Waits for a slow lookup only if none are known.
pub(crate) async fn resolve(name: &str) -> io::Result<Vec<SocketAddr>> {
    match name.parse() {
        Ok(address) => Ok(vec![address]),
        Err(_) => usable(&mut subscribe(name, FRESH)).await,
    }
}

/// Looks up `host:port` in the background, unless that has succeeded less than `age` ago.
pub(crate) fn refresh(name: &str, age: Duration) {
    if name.parse::<SocketAddr>().is_err() {
        subscribe(name, age);
    }
}

/// Returns the last good addresses of `host:port` without waiting, and refreshes them as [`refresh`] does.
pub(crate) fn known(name: &str, age: Duration) -> Vec<SocketAddr> {
    name.parse().map_or_else(|_| subscribe(name, age).borrow().addresses.clone(), |it| vec![it])
}

/// Connects to `host:port`.
pub(super) async fn connect(name: &str) -> io::Result<TcpStream> {
    if let Ok(address) = name.parse::<SocketAddr>() {
        return TcpStream::connect(address).await;
    }
    let mut record = subscribe(name, FRESH);
    let known = usable(&mut record).await?;
    // If the server has moved, its old address may refuse or be silent.
    let moved = async {
        let ended = record.wait_for(Record::has_ended).await.ok()?;
        let is_new = ended.addresses.iter().any(|address| !known.contains(address));
        is_new.then(|| ended.addresses.clone())
    };
    let mut failure = io::Error::from(io::ErrorKind::NotConnected);
    let connecting =
        async { TcpStream::connect(&known[..]).await.map_err(|error| failure = error) };
    tokio::select! {
        biased;
        Some(addresses) = moved => TcpStream::connect(&addresses[..]).await,
        Ok(stream) = connecting => Ok(stream),
        else => Err(failure),
    }
}

/// Waits until the lookup has ended, or is late and there are earlier addresses.
async fn usable(record: &mut watch::Receiver<Record>) -> io::Result<Vec<SocketAddr>> {
    let is_usable = |record: &Record| {
        record.has_ended() || record.lookup == Lookup::Late && !record.addresses.is_empty()
    };
    let record = record.wait_for(is_usable).await.map_err(io::Error::other)?;
    match &record.failure {
        Some(failure) if record.addresses.is_empty() => Err(io::Error::other(failure.clone())),
        _ => Ok(record.addresses.clone()),
    }
}

/// Returns the record of a name. Starts a lookup, unless one runs or has succeeded less than `age` ago.
fn subscribe(name: &str, age: Duration) -> watch::Receiver<Record> {
    let mut names = NAMES.lock();
    if names.len() >= NAMES_MAX && !names.contains_key(name) {
        let oldest = names.iter().min_by_key(|(_, record)| record.borrow().lookup);
        if let Some(oldest) = oldest.map(|(name, _)| name.clone()) {
            names.remove(&oldest);
        }
    }
    let record = names.entry(name.to_owned()).or_default().clone();
    drop(names);
    let is_due = record.send_if_modified(|record| {
        let age = if record.failure.is_some() { FRESH } else { age };
        let is_due = match record.lookup {
            Lookup::None => true,
            Lookup::Ended(at) => at.elapsed() >= age,
            Lookup::Running | Lookup::Late => false,
        };
        if is_due {
            record.lookup = Lookup::Running;
        }
        is_due
    });
    if is_due {
        let (owned, shared) = (name.to_owned(), record.clone());
        let started = Builder::new().name("resolver".to_owned()).spawn(move || {
            let found =
                look_up(&owned, || shared.send_modify(|record| record.lookup = Lookup::Late));
            shared.send_modify(|record| record.end(&owned, found));
        });
        if let Err(error) = started {
            record.send_modify(|record| record.end(name, Err(error)));
        }
    }
    record.subscribe()
}

/// Asks the system, and calls `late` if that takes long. This needs a second thread: the system's call has no timeout,
/// and the runtimes of workers have no timers.
fn look_up(name: &str, late: impl FnOnce()) -> io::Result<Vec<SocketAddr>> {
    let (name, (sender, answer)) = (name.to_owned(), sync_channel(1));
    Builder::new().spawn(move || drop(sender.send(name.to_socket_addrs())))?;
    let found = match answer.recv_timeout(PATIENCE) {
        Err(RecvTimeoutError::Timeout) => {
            late();
            answer.recv().map_err(io::Error::other)?
        }
        found => found.map_err(io::Error::other)?,
    };
    let addresses: Vec<SocketAddr> = found?.collect();
    if addresses.is_empty() {
        Err(io::Error::other("the name has no address"))
    } else {
        Ok(addresses)
    }
}
