//! TLS, by rustls.
//!
//! A [`Session`] is independent of any runtime, and any thread may use it: connections move between workers, and other
//! threads reply for a worker that is busy. That is why this is not tokio-rustls.

mod errors;
mod offer;
mod session;
mod stream;
mod trust;

pub(crate) use errors::{CERTIFICATE_REQUIRED, KEYS, NAMES, UNTRUSTED, explain};
pub(crate) use offer::Offer;
pub(crate) use session::Session;
pub(crate) use stream::TlsStream;
pub(crate) use trust::{Authorities, Check, Connector, check_dates, permits};

use parking_lot::Mutex;
use rustls::crypto::{CipherSuiteCommon, CryptoProvider};
use rustls::{SupportedCipherSuite, Tls12CipherSuite};
use std::sync::LazyLock;

static CONNECTOR: Mutex<Option<Connector>> = Mutex::new(None);

/// The suites of TLS 1.2, without a limit on records. rustls would close a connection after 16 million, as this version
/// cannot change its keys: within minutes on a busy link. OpenSSL, and so Redis, has no limit either.
static TLS12: LazyLock<Vec<Tls12CipherSuite>> = LazyLock::new(|| {
    let unlimited = |suite: &SupportedCipherSuite| match suite {
        SupportedCipherSuite::Tls12(suite) => Some(Tls12CipherSuite {
            common: CipherSuiteCommon { confidentiality_limit: u64::MAX, ..suite.common },
            ..**suite
        }),
        SupportedCipherSuite::Tls13(_) => None,
    };
    ring().cipher_suites.iter().filter_map(unlimited).collect()
});

#[allow(deprecated, reason = "ring has no post-quantum key exchange, but needs no large C library")]
fn ring() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

/// Returns all algorithms.
pub(crate) fn provider() -> CryptoProvider {
    provider_of(ring().cipher_suites)
}

/// Returns the algorithms with only these suites.
pub(crate) fn provider_of(mut cipher_suites: Vec<SupportedCipherSuite>) -> CryptoProvider {
    for suite in &mut cipher_suites {
        let unlimited = TLS12.iter().find(|other| other.common.suite == suite.suite());
        *suite = unlimited.map_or(*suite, SupportedCipherSuite::Tls12);
    }
    CryptoProvider { cipher_suites, ..ring() }
}

/// Encrypts all further connections of this process to other servers. No caller can forget to ask for that.
pub(crate) fn connect_with(connector: Connector) {
    *CONNECTOR.lock() = Some(connector);
}

pub(super) fn connector() -> Option<Connector> {
    CONNECTOR.lock().clone()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sending 16 million records would take a minute.
    #[test]
    fn no_suite_of_tls_1_2_limits_the_number_of_records() {
        let limit = |suite: &SupportedCipherSuite| match suite {
            SupportedCipherSuite::Tls12(suite) => Some(suite.common.confidentiality_limit),
            SupportedCipherSuite::Tls13(_) => None,
        };
        assert_eq!(
            provider().cipher_suites.iter().filter_map(limit).collect::<Vec<_>>(),
            [u64::MAX; 6]
        );
    }
}
