//! Turns the `tls-*` parameters and their files into configurations of rustls, and replaces these as a whole.

mod algorithms;

use super::certificates::Loaded;
use super::{Config, PARAMS, Param, Setting, lock, pem};
use crate::net::tls::Offer;
use crate::net::tls::{Authorities, Check, connect_with, permits, provider_of};
use anyhow::{Result, ensure};
use rustls::ServerConfig;
use rustls::server::NoServerSessionStorage;
use rustls::sign::SingleCertAndKey;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use webpki::KeyUsage;

impl Param {
    pub(crate) fn is_of_tls(&self) -> bool {
        self.name.starts_with("tls-")
    }
}

impl Config {
    /// Returns the port for TLS, or 0.
    pub(crate) fn tls_port(&self) -> u16 {
        self.number_of(Setting::TlsPort) as u16
    }

    /// Returns whether connections to other servers are encrypted.
    pub(crate) fn has_tls_cluster(&self) -> bool {
        self.number_of(Setting::TlsCluster) != 0
    }

    /// Sets these two, before the server starts.
    pub(crate) fn set_tls(&self, port: u16, has_cluster: bool) {
        self.numbers[Setting::TlsPort as usize].store(port.into(), Relaxed);
        self.numbers[Setting::TlsCluster as usize].store(has_cluster.into(), Relaxed);
    }

    pub(crate) fn uses_tls(&self) -> bool {
        [Setting::TlsPort, Setting::TlsCluster, Setting::TlsMetrics]
            .into_iter()
            .any(|setting| self.number_of(setting) != 0)
    }

    pub(crate) fn loads_certificates(&self) -> bool {
        self.uses_tls() && !self.tls.is_shared
    }

    pub(crate) fn tls(&self) -> Arc<Loaded> {
        lock(&self.tls.loaded).clone()
    }

    /// Applies those of the changes that concern TLS, and reads its files. After an error, nothing has changed.
    pub(crate) fn reload_tls(&self, changes: &[(&Param, &str)]) -> Result<(), String> {
        let mut in_force = lock(&self.tls.stamp);
        let apply = |config: &Config| {
            let mut own = changes.iter().filter(|(param, _)| param.is_of_tls());
            own.try_for_each(|(param, value)| config.set(param, value))
        };
        let wanted = Config::default();
        for param in PARAMS.iter().filter(|param| param.is_of_tls()) {
            wanted.set(param, &self.get(param))?;
        }
        apply(&wanted)?;
        for setting in [Setting::TlsPort, Setting::TlsCluster, Setting::TlsMetrics] {
            if wanted.number_of(setting) != self.number_of(setting) {
                return Err(format!("a change of {} needs a restart", setting.param().name));
            }
        }
        if wanted.is_yes(Setting::TlsReplication)
            && !self.is_yes(Setting::TlsReplication)
            && !self.has_tls_cluster()
        {
            return Err("tls-replication needs tls-cluster, and so a restart".to_owned());
        }
        if self.loads_certificates() {
            // First, so that a file that changes meanwhile is read again.
            let stamp = stamp(&wanted);
            let loaded = load(&wanted).map_err(|error| format!("{error:#}"))?;
            if let Some(connector) = &loaded.members {
                connect_with(connector.clone());
            }
            *lock(&self.tls.loaded) = Arc::new(loaded);
            *in_force = stamp;
        }
        apply(self)
    }

    /// Returns whether a parameter or a file of TLS differs from what is in force.
    pub(crate) fn is_tls_outdated(&self) -> bool {
        let in_force = lock(&self.tls.stamp);
        *in_force != stamp(self)
    }
}

/// Returns a number that changes with the parameters and their files, also if a link on the way to one is replaced.
fn stamp(config: &Config) -> u64 {
    let mut hasher = DefaultHasher::new();
    for param in PARAMS.iter().filter(|param| param.is_of_tls()) {
        config.get(param).hash(&mut hasher);
    }
    let files = [
        Setting::TlsCertFile,
        Setting::TlsKeyFile,
        Setting::TlsClientCertFile,
        Setting::TlsClientKeyFile,
        Setting::TlsCaCertFile,
    ];
    let files = files.into_iter().map(|file| PathBuf::from(config.text_of(file)));
    for path in
        files.chain(pem::hashed_files(&config.text_of(Setting::TlsCaCertDir)).unwrap_or_default())
    {
        let file = path.metadata().ok();
        file.map(|it| (it.ino(), it.len(), it.ctime(), it.ctime_nsec())).hash(&mut hasher);
    }
    hasher.finish()
}

fn load(config: &Config) -> Result<Loaded> {
    let text = |setting: Setting| config.get(setting.param());
    let is_on = |setting: Setting| config.number_of(setting) != 0;
    let versions = algorithms::versions(&text(Setting::TlsProtocols))?;
    let cipher_suites =
        algorithms::suites(&text(Setting::TlsCiphersuites), &text(Setting::TlsCiphers))?;
    let provider = Arc::new(provider_of(cipher_suites));

    let mut own = Vec::new();
    let mut identity = |cert: Setting, key: Setting| -> Result<_> {
        let (one, other) = (cert.param().name, key.param().name);
        let (cert, key) = (text(cert), text(key));
        ensure!(cert.is_empty() == key.is_empty(), "give both {one} and {other}");
        let found = (!cert.is_empty()).then(|| pem::identity(&cert, &key)).transpose()?;
        own.extend(found.as_ref().map(|found| (cert, found.cert[0].clone())));
        Ok(found)
    };
    let (as_server, as_client) = (
        identity(Setting::TlsCertFile, Setting::TlsKeyFile)?,
        identity(Setting::TlsClientCertFile, Setting::TlsClientKeyFile)?,
    );
    let trusted = pem::authorities(&text(Setting::TlsCaCertFile), &text(Setting::TlsCaCertDir))?;
    let has_ca = !trusted.is_empty();
    let mut trusted = Authorities::new(trusted, provider.clone());
    let [as_server, as_client] =
        [as_server, as_client].map(|own| own.map(|own| trusted.with_issuers(own)));
    trusted.own = as_server.as_ref().map(|identity| identity.cert[0].clone());

    // `auth` is a value of tls-auth-clients.
    let server = |auth: &str, remedy: &str| -> Result<Arc<Offer>> {
        let Some(identity) = as_server.clone() else {
            anyhow::bail!("TLS needs a certificate: give tls-cert-file and tls-key-file")
        };
        ensure!(
            permits(&identity.cert[0], KeyUsage::server_auth()),
            "{}: the certificate's extendedKeyUsage lacks serverAuth, so clients would refuse it: give tls-cert-file \
             one that has it",
            text(Setting::TlsCertFile)
        );
        let build = |provider| {
            let builder =
                ServerConfig::builder_with_provider(provider).with_protocol_versions(&versions)?;
            let builder = if auth == "no" {
                builder.with_no_client_auth()
            } else {
                ensure!(
                    has_ca,
                    "give tls-ca-cert-file to verify clients' certificates, or {remedy}"
                );
                builder.with_client_cert_verifier(trusted.for_clients(auth == "yes")?)
            };
            let mut server =
                builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(identity.clone())));
            server.ignore_client_order = is_on(Setting::TlsPreferServerCiphers);
            // Sessions have no age limit here, so a limit below the default of Redis is kept by resuming none.
            let has_age_limit = config.number_of(Setting::TlsSessionCacheTimeout) < 300;
            if !is_on(Setting::TlsSessionCaching) || has_age_limit {
                server.session_storage = Arc::new(NoServerSessionStorage {});
                server.send_tls13_tickets = 0;
            }
            Ok(server)
        };
        Offer::new(&provider, build).map(Arc::new)
    };
    let mut loaded = Loaded { own, ..Loaded::default() };
    if is_on(Setting::TlsPort) {
        loaded.clients =
            Some(server(&text(Setting::TlsAuthClients), "set tls-auth-clients to no")?);
    }
    if is_on(Setting::TlsMetrics) {
        let auth = if text(Setting::TlsMetrics) == "mutual" { "yes" } else { "no" };
        loaded.metrics = Some(server(auth, "set tls-metrics to yes")?);
    }
    if is_on(Setting::TlsCluster) {
        const IMPLIED: &str =
            ". Only tls-cluster needs that, which `up` implies if it has no plain port";
        ensure!(has_ca, "give tls-ca-cert-file to verify the certificates of nodes{IMPLIED}");
        let check =
            if is_on(Setting::TlsVerifyNames) { Check::IssuerAndName } else { Check::Issuer };
        let path = text(if as_client.is_some() {
            Setting::TlsClientCertFile
        } else {
            Setting::TlsCertFile
        });
        let shown = as_client.or(as_server);
        // The other servers presumably ask for a certificate if this one does.
        if let Some(shown) = shown.as_ref().filter(|_| text(Setting::TlsAuthClients) != "no") {
            ensure!(
                permits(&shown.cert[0], KeyUsage::client_auth()),
                "{path}: the certificate's extendedKeyUsage lacks clientAuth, so other servers would refuse it: give \
                 tls-client-cert-file and tls-client-key-file for one that has it{IMPLIED}"
            );
        }
        loaded.members = Some(trusted.connector(check, shown, &versions)?);
    }
    Ok(loaded)
}
