//! The flags by which client commands use TLS. They have the names of redis-cli's.

use super::help::flag;
use super::options::{is_given, text};
use super::redis_url::RedisUrl;
use crate::config::{Misuse, pem};
use crate::net::tls::{Authorities, Check, Connector, provider};
use anyhow::{Result, bail, ensure};
use clap::{Arg, ArgAction, ArgMatches};
use std::sync::Arc;

const HEADING: &str = "TLS";

/// Returns the flags of all client commands.
pub(super) fn flags() -> [Arg; 8] {
    let switch = |name, text| flag(name, None, text).action(ArgAction::SetTrue);
    [
        switch("tls", "Connect by TLS, as a URL with rediss:// does"),
        flag("cacert", None, "The CAs to trust, instead of the system's").value_name("FILE"),
        flag("cacertdir", None, "A directory of CAs, indexed by `openssl rehash`")
            .value_name("DIR"),
        flag("cert", None, "The certificate to show to the server").value_name("FILE"),
        flag("key", None, "Its private key, unless that is in the same file")
            .value_name("FILE")
            .requires("cert"),
        flag("sni", None, "The name in the server's certificate, if it is not the host")
            .value_name("NAME"),
        switch("any-name", "Accept a certificate of a trusted CA for any name, as redis-cli does"),
        switch("insecure", "Accept any certificate, even that of an impostor"),
    ]
    .map(|arg| arg.help_heading(HEADING).hide_short_help(true))
}

/// Returns the flags for the source of an import.
pub(super) fn source_flags() -> [Arg; 3] {
    [
        flag("source-cacert", None, "Replaces --cacert for the source"),
        flag("source-cert", None, "Replaces --cert for the source"),
        flag("source-key", None, "The private key of --source-cert").requires("source-cert"),
    ]
    .map(|arg| arg.value_name("FILE").help_heading(HEADING).hide_short_help(true))
}

/// Returns how to encrypt the connections to a server, if the command line asks for that.
pub(super) fn of_server(server: &RedisUrl, matches: &ArgMatches) -> Result<Option<Connector>> {
    if !server.has_tls && !matches.get_flag("tls") {
        let source = matches.try_get_raw("source").ok().flatten().and_then(|mut all| all.next());
        let source = source.and_then(|url| RedisUrl::parse(url.to_str()?, true).ok());
        let are_for_source = source.is_some_and(|source| source.has_tls);
        return if are_for_source {
            Ok(None)
        } else {
            refuse(&flags(), matches, "--tls or rediss://")
        };
    }
    ensure!(
        !server.addr.starts_with(['/', '.']),
        Misuse("a Unix socket has no TLS: leave out --tls".to_owned())
    );
    let mut connector = connector(matches, "cacert", ["cert", "key"])?;
    connector.name = matches.get_one::<String>("sni").cloned();
    Ok(Some(connector))
}

/// Does the same for the source of an import.
pub(super) fn of_source(source: &RedisUrl, matches: &ArgMatches) -> Result<Option<Connector>> {
    if !source.has_tls {
        return refuse(&source_flags(), matches, "a source with rediss://");
    }
    let ca = if matches.contains_id("source-cacert") { "source-cacert" } else { "cacert" };
    let has_own = matches.contains_id("source-cert");
    let identity = if has_own { ["source-cert", "source-key"] } else { ["cert", "key"] };
    connector(matches, ca, identity).map(Some)
}

/// Whoever gives one of these flags does not expect a password to be sent in clear text.
fn refuse(flags: &[Arg], matches: &ArgMatches, missing: &str) -> Result<Option<Connector>> {
    match flags.iter().map(Arg::get_id).find(|id| is_given(matches, id.as_str())) {
        Some(id) => bail!(Misuse(format!("--{id} needs {missing}"))),
        None => Ok(None),
    }
}

fn connector(matches: &ArgMatches, ca: &str, [cert, key]: [&str; 2]) -> Result<Connector> {
    let check = match (matches.get_flag("insecure"), matches.get_flag("any-name")) {
        (true, _) => Check::Nothing,
        (_, true) => Check::Issuer,
        _ => Check::IssuerAndName,
    };
    let mut trusted = pem::authorities(&text(matches, ca), &text(matches, "cacertdir"))?;
    if trusted.is_empty() && check != Check::Nothing {
        trusted = rustls_native_certs::load_native_certs().certs;
        ensure!(!trusted.is_empty(), "this system has no trusted CAs for TLS: give --cacert FILE");
    }
    let (cert, key) = (matches.get_one::<String>(cert), matches.get_one::<String>(key));
    let identity = cert.map(|cert| pem::identity(cert, key.unwrap_or(cert))).transpose()?;
    let trusted = Authorities::new(trusted, Arc::new(provider()));
    trusted.connector(check, identity.map(|own| trusted.with_issuers(own)), rustls::ALL_VERSIONS)
}
