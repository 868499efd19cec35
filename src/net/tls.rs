//! TLS, by rustls.
//!
//! A [`Session`] is independent of any runtime, and any thread may use it: connections move between workers, and other
//! threads reply for a worker that is busy. That is why this is not tokio-rustls.

mod errors;
mod session;
mod stream;
mod trust;

pub(crate) use errors::{CERTIFICATE_REQUIRED, UNTRUSTED, explain};
pub(crate) use session::Session;
pub(crate) use stream::TlsStream;
pub(crate) use trust::{Authorities, Check, Connector, check_dates, permits};

use parking_lot::Mutex;

static CONNECTOR: Mutex<Option<Connector>> = Mutex::new(None);

/// Returns all algorithms.
#[allow(deprecated, reason = "ring has no post-quantum key exchange, but needs no large C library")]
pub(crate) fn provider() -> rustls::crypto::CryptoProvider {
    rustls::crypto::ring::default_provider()
}

/// Encrypts all further connections of this process to other servers. No caller can forget to ask for that.
pub(crate) fn connect_with(connector: Connector) {
    *CONNECTOR.lock() = Some(connector);
}

pub(super) fn connector() -> Option<Connector> {
    CONNECTOR.lock().clone()
}
