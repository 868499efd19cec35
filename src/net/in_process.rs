//! Connections between the members of one server, without TCP.
//!
//! A member registers here under the address that it announces. Whoever dials that address from the same process gets
//! one end of a socket pair, which no other process can reach. So the members need no certificate for each other, and
//! a server with only a Unix socket needs no port at all.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, SocketAddr};
use std::os::unix::net::UnixStream;
use std::sync::Arc;

/// Takes the other end of a new connection. Returns false if the member has stopped.
type Accept = Arc<dyn Fn(UnixStream) -> bool + Send + Sync>;

static LISTENERS: Mutex<BTreeMap<String, Accept>> = Mutex::new(BTreeMap::new());

/// Returns an address for a member that has no port. Nothing can listen on port 0, so it leads to no other process.
pub(crate) fn private_addr(number: u8) -> SocketAddr {
    SocketAddr::from(([127, 255, 255, number], 0))
}

pub(crate) fn is_private(addr: SocketAddr) -> bool {
    matches!(addr.ip(), IpAddr::V4(ip) if addr == private_addr(ip.octets()[3]))
}

pub(crate) fn listen(addr: String, accept: impl Fn(UnixStream) -> bool + Send + Sync + 'static) {
    LISTENERS.lock().insert(addr, Arc::new(accept));
}

/// Connects to a member of this process. Returns `None` if none has the address. Neither end blocks.
pub(crate) fn connect(addr: &str) -> Option<io::Result<UnixStream>> {
    let accept = LISTENERS.lock().get(addr)?.clone();
    Some(UnixStream::pair().and_then(|(ours, theirs)| {
        ours.set_nonblocking(true)?;
        theirs.set_nonblocking(true)?;
        if accept(theirs) { Ok(ours) } else { Err(ErrorKind::ConnectionRefused.into()) }
    }))
}
