//! Who may see the names and prefixes of keys, which the page, `/stats.json` and some metrics show.
//!
//! Without a password, any web site could read the page through its visitor's browser, by pointing its own name at this
//! server (DNS rebinding). The browser then sends that name as the Host, so unknown names are refused.

use super::labels::Names;
use super::{page, scrape};
use crate::config::Setting;
use crate::server::Server;
use crate::state::User;
use hyper::body::Incoming;
use hyper::header::{AUTHORIZATION, HOST};
use hyper::http::uri::Authority;
use hyper::{HeaderMap, Request, StatusCode};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use tokio::time::sleep;

const LOG_IN: &str = "log in as a user that may read all keys; with only a password, the user is `default`. If that user has no \
    password, leave it empty";
const UNKNOWN_HOST: &str = "without a password, this is not served under that Host name: use an IP address, localhost or \
    the name in --metrics, or give the server a password";

pub(super) struct Guard {
    /// The host of `--metrics`, as it was given.
    host: String,
    /// Whether the metrics and `/stats.json` are refused like the page, whatever `protect-stats-json` says.
    pub(super) covers_reports: bool,
}

pub(super) struct Refusal {
    pub(super) status: StatusCode,
    pub(super) reason: String,
}

impl Refusal {
    fn new(status: StatusCode, reason: &str) -> Self {
        Refusal { status, reason: reason.to_owned() }
    }
}

impl Guard {
    pub(super) fn new(addr: &str) -> Self {
        let host = addr.rsplit_once(':').map_or(addr, |(host, _)| host);
        Guard { host: host.to_ascii_lowercase(), covers_reports: false }
    }

    /// Checks a request against the users of this moment: there are no sessions.
    pub(super) async fn check(
        &self,
        server: &Server,
        request: &Request<Incoming>,
        peer: SocketAddr,
    ) -> Result<Names, Refusal> {
        let (path, headers) = (request.uri().path(), request.headers());
        let is_scrape = matches!(path, "/metrics" | scrape::SERVER);
        let is_report = is_scrape || path == "/stats.json";
        if is_report && !self.covers_reports {
            if !server.config.is_yes(Setting::ProtectStatsJson) {
                return Ok(Names::Shown);
            }
            // A scrape is never refused: alerts must also work with an outdated login, and without a leader.
            if is_scrape {
                let is_reader = log_in_reader(server, headers, peer).await.is_ok();
                let is_trusted = is_reader && !server.metadata.is_in_doubt();
                return Ok(if is_trusted { Names::Shown } else { Names::Hidden });
            }
        }
        let shows_names = is_report || path == page::DATA;
        if !shows_names && page::file(request).is_none() {
            return Ok(Names::Hidden);
        }
        let user = log_in_reader(server, headers, peer).await?;
        // With HTTPS, the browser has checked the name against the certificate.
        let needs_host = server.lacks_password(&user) && server.config.tls().metrics.is_none();
        if needs_host && !self.knows_host(headers) {
            return Err(Refusal::new(StatusCode::FORBIDDEN, UNKNOWN_HOST));
        }
        if shows_names && server.metadata.is_in_doubt() {
            let problem = server.cluster_handle().map(|cluster| cluster.service_report().problem);
            let reason = format!(
                "{}\nno figures are shown until the leader confirms the cluster's users: see `larder cluster status`",
                problem.unwrap_or_default()
            );
            return Err(Refusal::new(StatusCode::SERVICE_UNAVAILABLE, reason.trim_start()));
        }
        Ok(Names::Shown)
    }

    /// Any port is accepted, since tunnels and containers change it.
    fn knows_host(&self, headers: &HeaderMap) -> bool {
        let authority =
            headers.get(HOST).and_then(|host| Authority::try_from(host.as_bytes()).ok());
        authority.is_some_and(|authority| {
            let host = authority.host().to_ascii_lowercase();
            host == "localhost"
                || host == self.host
                || host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
        })
    }
}

/// Returns the user of a request, if it may read all keys.
async fn log_in_reader(
    server: &Server,
    headers: &HeaderMap,
    peer: SocketAddr,
) -> Result<Arc<User>, Refusal> {
    let user = log_in(server, headers, peer).await?;
    if !user.permissions.read_all_keys() {
        // After a 403, a browser would not ask for another login.
        let reason = "this user may not read all keys: log in as one with ~* or %R~*";
        return Err(Refusal::new(StatusCode::UNAUTHORIZED, reason));
    }
    Ok(user)
}

/// Returns the user of a request. Failures are delayed, and count together with those of AUTH.
async fn log_in(
    server: &Server,
    headers: &HeaderMap,
    peer: SocketAddr,
) -> Result<Arc<User>, Refusal> {
    let has_users = server.users.all().iter().any(|user| user.defined().is_some());
    if let Some(user) = server.open_user().filter(|_| !has_users) {
        return Ok(user);
    }
    let refusal = || Refusal::new(StatusCode::UNAUTHORIZED, LOG_IN);
    let (name, password) = credentials(headers).ok_or_else(refusal)?;
    let name: &[u8] = if name.is_empty() { crate::acl::DEFAULT } else { &name };
    if let Some(user) = server.verify(name, &password) {
        return Ok(user);
    }
    sleep(server.logins.failed(&peer.to_string(), 1).delay).await;
    Err(refusal())
}

/// Returns the name and password of basic authentication.
fn credentials(headers: &HeaderMap) -> Option<(Vec<u8>, Vec<u8>)> {
    let (scheme, encoded) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    let both = data_encoding::BASE64.decode(encoded.trim().as_bytes()).ok()?;
    let colon = both.iter().position(|&byte| byte == b':')?;
    scheme
        .eq_ignore_ascii_case("basic")
        .then(|| (both[..colon].to_vec(), both[colon + 1..].to_vec()))
}
