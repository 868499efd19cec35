//! Chooses the key exchange of a server. rustls prefers P-384, which takes ring several times as long as the rest of
//! a handshake. So only clients that know no cheaper one are offered that.

use anyhow::Result;
use rustls::crypto::CryptoProvider;
use rustls::server::Acceptor;
use rustls::{NamedGroup, ServerConfig};
use std::sync::Arc;

const CHEAP: [NamedGroup; 2] = [NamedGroup::X25519, NamedGroup::secp256r1];

/// The configuration of a server, with the cheap key exchanges and with all.
pub(crate) struct Offer {
    cheap: Arc<ServerConfig>,
    all: Arc<ServerConfig>,
}

impl Offer {
    pub(crate) fn new(
        provider: &CryptoProvider,
        build: impl Fn(Arc<CryptoProvider>) -> Result<ServerConfig>,
    ) -> Result<Self> {
        let (all, mut fewer) = (build(Arc::new(provider.clone()))?, provider.clone());
        fewer.kx_groups.retain(|group| CHEAP.contains(&group.name()));
        let mut cheap = build(Arc::new(fewer))?;
        cheap.session_storage = all.session_storage.clone();
        Ok(Offer { cheap: Arc::new(cheap), all: Arc::new(all) })
    }

    /// Returns the configuration for a client that has sent these bytes. If its hello is incomplete, that has all.
    pub(super) fn to(&self, mut bytes: &[u8]) -> Arc<ServerConfig> {
        let mut acceptor = Acceptor::default();
        let hello = acceptor.read_tls(&mut bytes).ok().and_then(|_| acceptor.accept().ok()?);
        let groups = hello.as_ref().and_then(|hello| hello.client_hello().named_groups());
        let knows_cheap = groups.is_some_and(|groups| CHEAP.iter().any(|it| groups.contains(it)));
        if knows_cheap { &self.cheap } else { &self.all }.clone()
    }
}
