//! The certificates that are in force on a server. `config/tls.rs` loads them.

use crate::net::tls::Offer;
use crate::net::tls::{Connector, check_dates};
use rustls::pki_types::{CertificateDer, UnixTime};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// What a server has loaded.
#[derive(Default)]
pub(super) struct Tls {
    /// Identifies the settings and files in force. Locked while files are read, which handshakes do not wait for.
    pub(super) stamp: Mutex<u64>,
    pub(super) loaded: Arc<Mutex<Arc<Loaded>>>,
    /// Another member of the process reads the files, and replaces `loaded`.
    pub(super) is_shared: bool,
}

/// The configurations for new connections.
#[derive(Default)]
pub(crate) struct Loaded {
    pub(crate) clients: Option<Arc<Offer>>,
    pub(crate) metrics: Option<Arc<Offer>>,
    pub(super) members: Option<Connector>,
    /// The server's own certificates, with their paths.
    pub(super) own: Vec<(String, CertificateDer<'static>)>,
}

impl Loaded {
    /// Returns the path of an own certificate that is not valid any more after this time.
    pub(crate) fn expiring(&self, within: Duration) -> Option<&str> {
        let now = Duration::from_secs(UnixTime::now().as_secs());
        let then = UnixTime::since_unix_epoch(now + within);
        let found = self.own.iter().find(|(_, own)| check_dates(own, then).is_err());
        found.map(|(path, _)| path.as_str())
    }
}
