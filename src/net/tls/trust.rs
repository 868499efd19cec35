//! Which certificates of the other end are accepted. rustls verifies them, with two additions that users of Redis rely
//! on: a self-signed certificate may be its own CA, and checking the name is optional.

use super::errors::cause;
use super::session::Session;
use anyhow::Result;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{self, CryptoProvider};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{
    CertificateError, ClientConfig, ClientConnection, DigitallySignedStruct, DistinguishedName,
    Error, RootCertStore, SignatureScheme,
};
use std::io;
use std::net::TcpStream;
use std::sync::Arc;

/// Maximum number of certificates in a chain that is completed here.
const CHAIN_MAX: usize = 8;

/// Checks that a certificate can be parsed, and is valid at a time.
pub(crate) fn check_dates(certificate: &CertificateDer<'_>, time: UnixTime) -> Result<(), Error> {
    use CertificateError::{Expired, ExpiredContext, NotValidYetContext};
    let (parsed, roots) = (ParsedCertificate::try_from(certificate)?, RootCertStore::empty());
    // The dates are checked before the issuer is looked for.
    match verify_server_cert_signed_by_trust_anchor(&parsed, &roots, &[], time, &[]) {
        Err(Error::InvalidCertificate(
            fault @ (Expired | ExpiredContext { .. } | NotValidYetContext { .. }),
        )) => Err(fault.into()),
        _ => Ok(()),
    }
}

/// Returns false if the other end would refuse a certificate for its extendedKeyUsage.
pub(crate) fn permits(certificate: &CertificateDer<'_>, usage: webpki::KeyUsage) -> bool {
    // Like the dates, the usage is checked before the issuer is looked for.
    let verified = webpki::EndEntityCert::try_from(certificate).and_then(|parsed| {
        parsed.verify_for_usage(&[], &[], &[], UnixTime::now(), usage, None, None).map(drop)
    });
    !matches!(verified, Err(webpki::Error::RequiredEkuNotFoundContext(_)))
}

/// What a client verifies about the certificate of a server.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Check {
    Nothing,
    Issuer,
    IssuerAndName,
}

/// The trusted certificates, and the permitted algorithms.
#[derive(Clone, Debug)]
pub(crate) struct Authorities {
    certificates: Arc<[CertificateDer<'static>]>,
    roots: Arc<RootCertStore>,
    provider: Arc<CryptoProvider>,
    /// The certificate of this server, which is good for any name: a node connects to itself over loopback.
    pub(crate) own: Option<CertificateDer<'static>>,
}

impl Authorities {
    pub(crate) fn new(
        trusted: Vec<CertificateDer<'static>>,
        provider: Arc<CryptoProvider>,
    ) -> Self {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(trusted.iter().cloned());
        Authorities { certificates: trusted.into(), roots: Arc::new(roots), provider, own: None }
    }

    /// Adds the intermediate CAs to a certificate that comes without a chain, as OpenSSL does from those that it trusts.
    pub(crate) fn with_issuers(&self, mut own: CertifiedKey) -> CertifiedKey {
        let names = |certificate: &CertificateDer<'_>| {
            let parsed = webpki::EndEntityCert::try_from(certificate).ok()?;
            Some((parsed.subject().to_vec(), parsed.issuer().to_vec()))
        };
        let mut next = if own.cert.len() == 1 { 0 } else { own.cert.len() };
        while let Some((_, wanted)) = own.cert.get(next).and_then(names) {
            next += 1;
            for trusted in self.certificates.iter() {
                // The other end must have the root anyway.
                let is_issuer = names(trusted)
                    .is_some_and(|(subject, issuer)| subject == wanted && subject != issuer);
                if is_issuer && !own.cert.contains(trusted) && own.cert.len() < CHAIN_MAX {
                    own.cert.push(trusted.clone());
                }
            }
        }
        own
    }

    /// Returns what verifies the certificates of clients.
    pub(crate) fn for_clients(&self, is_required: bool) -> Result<Arc<dyn ClientCertVerifier>> {
        let (roots, provider) = (self.roots.clone(), self.provider.clone());
        let standard = WebPkiClientVerifier::builder_with_provider(roots, provider).build()?;
        Ok(Arc::new(ClientVerifier { trusted: self.clone(), standard, is_required }))
    }

    /// Returns what connects to servers, and shows them `identity` if they ask.
    pub(crate) fn connector(
        &self,
        check: Check,
        identity: Option<CertifiedKey>,
        versions: &[&'static rustls::SupportedProtocolVersion],
    ) -> Result<Connector> {
        let verifier = Arc::new(ServerVerifier { trusted: self.clone(), check });
        let builder = ClientConfig::builder_with_provider(self.provider.clone())
            .with_protocol_versions(versions)?
            .dangerous()
            .with_custom_certificate_verifier(verifier);
        let mut config = match identity {
            Some(own) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own))),
            None => builder.with_no_client_auth(),
        };
        // Sessions are kept by host, but a host may have several servers.
        config.resumption = Resumption::disabled();
        Ok(Connector { config: Arc::new(config), name: None })
    }

    /// Passes a trusted certificate whose only fault is that it is marked as a CA, as `openssl req -x509` does.
    fn excuse(&self, error: Error, shown: &CertificateDer<'_>, now: UnixTime) -> Result<(), Error> {
        let is_ca = matches!(&error, Error::InvalidCertificate(fault)
            if matches!(cause(fault), Some(webpki::Error::CaUsedAsEndEntity)));
        let is_trusted = self.certificates.iter().any(|trusted| trusted[..] == shown[..]);
        if is_ca && is_trusted { check_dates(shown, now) } else { Err(error) }
    }
}

/// Encrypts connections to servers.
#[derive(Clone)]
pub(crate) struct Connector {
    config: Arc<ClientConfig>,
    /// The name of the server, if it is not the host of its address.
    pub(crate) name: Option<String>,
}

impl Connector {
    /// Begins a session on a socket that is connected to `host:port`.
    pub(crate) fn begin(&self, socket: TcpStream, addr: &str) -> io::Result<Arc<Session>> {
        let host = addr.rsplit_once(':').map_or(addr, |(host, _)| host).trim_matches(['[', ']']);
        let name = self.name.as_deref().unwrap_or(host);
        let name = ServerName::try_from(name.to_owned())
            .map_err(|_| io::Error::other(format!("TLS: {name:?} is not the name of a host")))?;
        let tls = ClientConnection::new(self.config.clone(), name).map_err(io::Error::other)?;
        Ok(Session::new(socket, tls.into()))
    }
}

/// The methods of both verifiers by which the other end proves that it has the key of its certificate.
macro_rules! verify_signatures {
    ($($method:ident),*) => {
        $(fn $method(
            &self,
            message: &[u8],
            shown: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            let algorithms = &self.trusted.provider.signature_verification_algorithms;
            crypto::$method(message, shown, signature, algorithms)
        })*

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.trusted.provider.signature_verification_algorithms.supported_schemes()
        }
    };
}

#[derive(Debug)]
struct ServerVerifier {
    trusted: Authorities,
    check: Check,
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        shown: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let (parsed, roots) = (ParsedCertificate::try_from(shown)?, &self.trusted.roots);
        if self.check != Check::Nothing {
            let algorithms = self.trusted.provider.signature_verification_algorithms.all;
            verify_server_cert_signed_by_trust_anchor(&parsed, roots, chain, now, algorithms)
                .or_else(|error| self.trusted.excuse(error, shown, now))?;
        }
        let is_own = self.trusted.own.as_deref() == Some(&shown[..]);
        if self.check == Check::IssuerAndName && !is_own {
            verify_server_name(&parsed, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    verify_signatures!(verify_tls12_signature, verify_tls13_signature);
}

#[derive(Debug)]
struct ClientVerifier {
    trusted: Authorities,
    standard: Arc<dyn ClientCertVerifier>,
    is_required: bool,
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_required
    }

    /// None: the list for a whole directory of CAs would exceed what some clients accept.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        shown: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.standard.verify_client_cert(shown, chain, now).or_else(|error| {
            self.trusted.excuse(error, shown, now).map(|()| ClientCertVerified::assertion())
        })
    }

    verify_signatures!(verify_tls12_signature, verify_tls13_signature);
}
