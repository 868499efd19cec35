//! The server that a client command connects to, and its login. Flags win over a URL, and a URL over other variables.

use super::options::{is_given, text};
use super::redis_url::RedisUrl;
use crate::client::{self, Options};
use crate::config::{DEFAULT_HOST, DEFAULT_PORT, Misuse, join_address, read_secret};
use anyhow::{Context, Result, bail};
use clap::ArgMatches;
use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;
use std::time::Duration;

pub(super) use super::variables::{HOST, PORT};

/// Returns the options of `stats` or a command of `cluster`. `addr` is the ADDR on the command line.
pub(super) fn options(addr: Option<String>, matches: &ArgMatches) -> Result<Options> {
    login(server(addr, matches)?, matches)
}

/// Returns the options of a command that has `--db`.
pub(super) fn database_options(matches: &ArgMatches) -> Result<Options> {
    let url = server(given_addr(matches), matches)?;
    Ok(Options { db: choose(matches, "db", url.db).unwrap_or(0), ..login(url, matches)? })
}

/// Returns the options of `client`.
pub(super) fn client_options(matches: &ArgMatches) -> Result<Options> {
    let mut addr = given_addr(matches);
    let name = addr.take_if(|_| begins_with_command(matches)).map(String::into_bytes);
    let words = matches.get_many::<OsString>("command").unwrap_or_default();
    let url = server(addr, matches)?;
    Ok(Options {
        command: name.into_iter().chain(words.map(|word| word.as_bytes().to_vec())).collect(),
        db: choose(matches, "db", url.db).unwrap_or(0),
        resp3: choose(matches, "resp3", url.resp3).unwrap_or(false),
        ..login(url, matches)?
    })
}

/// Returns the ADDR on the command line.
pub(super) fn given_addr(matches: &ArgMatches) -> Option<String> {
    is_given(matches, "addr").then(|| text(matches, "addr"))
}

/// Returns whether the word that clap has taken for the ADDR of `client` is the name of a command. If the server is
/// given in another way, it may be one that only this server knows.
pub(super) fn begins_with_command(matches: &ArgMatches) -> bool {
    let has_server = [HOST, PORT, "url"].iter().any(|id| matches.contains_id(id));
    given_addr(matches).is_some_and(|word| {
        let is_address = word.contains([':', '/'])
            || word.starts_with('.')
            || word.parse::<std::net::IpAddr>().is_ok();
        client::is_command(&word) || (has_server && !is_address)
    })
}

/// Returns whether the command line names the server by `-h`, `-p` or `-u`.
pub(super) fn has_server_flag(matches: &ArgMatches) -> bool {
    [HOST, PORT, "url"].iter().any(|id| is_given(matches, id))
}

/// Returns the server. An address on the command line replaces all of `LARDER_URL`, whose password is for another one.
pub(super) fn server(addr: Option<String>, matches: &ArgMatches) -> Result<RedisUrl> {
    let (host, port) = (matches.get_one::<String>(HOST), matches.get_one::<u16>(PORT));
    let (has_parts, has_url) = (host.is_some() || port.is_some(), is_given(matches, "url"));
    if [addr.is_some(), has_parts, has_url].iter().filter(|is| **is).count() > 1 {
        bail!(Misuse("the server is given twice: use ADDR, or -h and -p, or -u".to_owned()));
    }
    let has_password = matches.contains_id("password") || matches.contains_id("password-file");
    let parse = |source: &str, url: &str| -> Result<RedisUrl> {
        Ok(RedisUrl::parse(url, has_password).map_err(|why| Misuse(format!("{source}: {why}")))?)
    };
    let addr = match (addr, matches.get_one::<String>("url")) {
        (Some(url), _) if url.contains("://") => return parse("the URL", &url),
        (Some(addr), _) => addr,
        (None, Some(url)) if !has_parts => {
            return parse(if has_url { "--url" } else { "LARDER_URL" }, url);
        }
        (None, _) => {
            let host = host.map_or(DEFAULT_HOST, String::as_str);
            join_address(host, port.copied().unwrap_or(DEFAULT_PORT)).context("-h")?
        }
    };
    Ok(RedisUrl { addr, ..RedisUrl::default() })
}

fn login(url: RedisUrl, matches: &ArgMatches) -> Result<Options> {
    let tls = super::tls::of_server(&url, matches)?;
    let password = match matches.get_one::<String>("password-file") {
        Some(path) if is_given(matches, "password-file") || url.password.is_none() => {
            Some(read_secret(path)?)
        }
        _ => choose(matches, "password", url.password),
    };
    Ok(Options {
        addr: url.addr,
        tls,
        command: Vec::new(),
        user: choose(matches, "user", url.user),
        password: password.filter(|text| !text.is_empty()),
        db: 0,
        resp3: false,
        timeout: Duration::from_millis(matches.get_one("timeout-ms").copied().unwrap_or(5000)),
    })
}

/// Returns the value of a flag on the command line, else that of the URL, else that of the flag's variable or default.
fn choose<T>(matches: &ArgMatches, id: &str, of_url: Option<T>) -> Option<T>
where
    T: Clone + Send + Sync + 'static,
{
    of_url.filter(|_| !is_given(matches, id)).or_else(|| matches.get_one(id).cloned())
}
