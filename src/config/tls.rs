//! Turns the `tls-*` parameters and their files into configurations of rustls, and replaces these as a whole.

mod algorithms;

use super::certificates::Loaded;
use super::{Config, PARAMS, Param, Setting, lock, pem};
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

const PORT: Setting = Setting::named("tls-port");
const CLUSTER: Setting = Setting::named("tls-cluster");
const METRICS: Setting = Setting::named("tls-metrics");
const CERT: Setting = Setting::named("tls-cert-file");
const KEY: Setting = Setting::named("tls-key-file");
const CLIENT_CERT: Setting = Setting::named("tls-client-cert-file");
const CLIENT_KEY: Setting = Setting::named("tls-client-key-file");
const CA_FILE: Setting = Setting::named("tls-ca-cert-file");
const CA_DIR: Setting = Setting::named("tls-ca-cert-dir");
const AUTH_CLIENTS: Setting = Setting::named("tls-auth-clients");
const VERIFY_NAMES: Setting = Setting::named("tls-verify-names");
const PROTOCOLS: Setting = Setting::named("tls-protocols");
const CIPHERS: Setting = Setting::named("tls-ciphers");
const CIPHERSUITES: Setting = Setting::named("tls-ciphersuites");
const PREFER_SERVER: Setting = Setting::named("tls-prefer-server-ciphers");
const CACHING: Setting = Setting::named("tls-session-caching");

impl Param {
    pub(crate) fn is_of_tls(&self) -> bool {
        self.name.starts_with("tls-")
    }
}

impl Config {
    /// Returns the port for TLS, or 0.
    pub(crate) fn tls_port(&self) -> u16 {
        self.number_of(PORT) as u16
    }

    /// Returns whether connections to other servers are encrypted.
    pub(crate) fn has_tls_cluster(&self) -> bool {
        self.number_of(CLUSTER) != 0
    }

    /// Sets these two, before the server starts.
    pub(crate) fn set_tls(&self, port: u16, has_cluster: bool) {
        self.numbers[PORT.0].store(port.into(), Relaxed);
        self.numbers[CLUSTER.0].store(has_cluster.into(), Relaxed);
    }

    pub(crate) fn uses_tls(&self) -> bool {
        [PORT, CLUSTER, METRICS].into_iter().any(|setting| self.number_of(setting) != 0)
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
        for setting in [PORT, CLUSTER, METRICS] {
            if wanted.number_of(setting) != self.number_of(setting) {
                return Err(format!("a change of {} needs a restart", PARAMS[setting.0].name));
            }
        }
        if self.uses_tls() {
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
    let files = [CERT, KEY, CLIENT_CERT, CLIENT_KEY, CA_FILE];
    let files = files.into_iter().map(|file| PathBuf::from(config.text_of(file)));
    for path in files.chain(pem::hashed_files(&config.text_of(CA_DIR)).unwrap_or_default()) {
        let file = path.metadata().ok();
        file.map(|it| (it.ino(), it.len(), it.ctime(), it.ctime_nsec())).hash(&mut hasher);
    }
    hasher.finish()
}

fn load(config: &Config) -> Result<Loaded> {
    let text = |setting: Setting| config.get(&PARAMS[setting.0]);
    let is_on = |setting: Setting| config.number_of(setting) != 0;
    let versions = algorithms::versions(&text(PROTOCOLS))?;
    let cipher_suites = algorithms::suites(&text(CIPHERSUITES), &text(CIPHERS))?;
    let provider = Arc::new(provider_of(cipher_suites));

    let mut own = Vec::new();
    let mut identity = |cert: Setting, key: Setting| -> Result<_> {
        let (one, other) = (PARAMS[cert.0].name, PARAMS[key.0].name);
        let (cert, key) = (text(cert), text(key));
        ensure!(cert.is_empty() == key.is_empty(), "give both {one} and {other}");
        let found = (!cert.is_empty()).then(|| pem::identity(&cert, &key)).transpose()?;
        own.extend(found.as_ref().map(|found| (cert, found.cert[0].clone())));
        Ok(found)
    };
    let (as_server, as_client) = (identity(CERT, KEY)?, identity(CLIENT_CERT, CLIENT_KEY)?);
    let trusted = pem::authorities(&text(CA_FILE), &text(CA_DIR))?;
    let has_ca = !trusted.is_empty();
    let mut trusted = Authorities::new(trusted, provider.clone());
    let [as_server, as_client] =
        [as_server, as_client].map(|own| own.map(|own| trusted.with_issuers(own)));
    trusted.own = as_server.as_ref().map(|identity| identity.cert[0].clone());

    // `auth` is a value of tls-auth-clients.
    let server = |auth: &str, remedy: &str| -> Result<Arc<ServerConfig>> {
        let Some(identity) = as_server.clone() else {
            anyhow::bail!("TLS needs a certificate: give tls-cert-file and tls-key-file")
        };
        ensure!(
            permits(&identity.cert[0], KeyUsage::server_auth()),
            "{}: the certificate's extendedKeyUsage lacks serverAuth, so clients would refuse it: give tls-cert-file \
             one that has it",
            text(CERT)
        );
        let builder = ServerConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&versions)?;
        let builder = if auth == "no" {
            builder.with_no_client_auth()
        } else {
            ensure!(has_ca, "give tls-ca-cert-file to verify clients' certificates, or {remedy}");
            builder.with_client_cert_verifier(trusted.for_clients(auth == "yes")?)
        };
        let mut server = builder.with_cert_resolver(Arc::new(SingleCertAndKey::from(identity)));
        server.ignore_client_order = is_on(PREFER_SERVER);
        if !is_on(CACHING) {
            server.session_storage = Arc::new(NoServerSessionStorage {});
            server.send_tls13_tickets = 0;
        }
        Ok(Arc::new(server))
    };
    let mut loaded = Loaded { own, ..Loaded::default() };
    if is_on(PORT) {
        loaded.clients = Some(server(&text(AUTH_CLIENTS), "set tls-auth-clients to no")?);
    }
    if is_on(METRICS) {
        let auth = if text(METRICS) == "mutual" { "yes" } else { "no" };
        loaded.metrics = Some(server(auth, "set tls-metrics to yes")?);
    }
    if is_on(CLUSTER) {
        const IMPLIED: &str =
            ". Only tls-cluster needs that, which `up` implies if it has no plain port";
        ensure!(has_ca, "give tls-ca-cert-file to verify the certificates of nodes{IMPLIED}");
        let check = if is_on(VERIFY_NAMES) { Check::IssuerAndName } else { Check::Issuer };
        let path = text(if as_client.is_some() { CLIENT_CERT } else { CERT });
        let shown = as_client.or(as_server);
        // The other servers presumably ask for a certificate if this one does.
        if let Some(shown) = shown.as_ref().filter(|_| text(AUTH_CLIENTS) != "no") {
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
