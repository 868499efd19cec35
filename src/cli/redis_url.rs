//! Parses `redis://USER:PASSWORD@HOST:PORT/DB` and `unix:///PATH`. No error shows a part of the URL, since any part of
//! a malformed one may be the password.

use crate::config::{DEFAULT_HOST, DEFAULT_PORT};
use percent_encoding::percent_decode_str;
use url::Url;

const FORM: &str = "expected redis://USER:PASSWORD@HOST:PORT/DB, in which only HOST is required; in a password, write \
                    / ? # % as %2F %3F %23 %25";

/// What a URL says about a connection.
#[derive(Default)]
pub(super) struct RedisUrl {
    /// `HOST:PORT`, or the path of a Unix socket.
    pub(super) addr: String,
    pub(super) has_tls: bool,
    pub(super) user: Option<String>,
    pub(super) password: Option<String>,
    pub(super) db: Option<u32>,
    pub(super) resp3: Option<bool>,
}

impl RedisUrl {
    /// Parses a URL. `has_password` is whether one is given in another way. If not, a single word before the `@` is the
    /// password, as for redis-cli.
    pub(super) fn parse(text: &str, has_password: bool) -> Result<Self, &'static str> {
        let url = Url::parse(text).ok().filter(|url| url.fragment().is_none()).ok_or(FORM)?;
        let number = |db: &str| db.parse().map_err(|_| FORM);
        let mut found = RedisUrl {
            user: decode(url.username())?,
            password: decode(url.password().unwrap_or_default())?,
            ..RedisUrl::default()
        };
        match url.scheme() {
            "redis" | "valkey" | "rediss" | "valkeys" if url.has_authority() => {
                found.has_tls = matches!(url.scheme(), "rediss" | "valkeys");
                let host = url.host_str().unwrap_or(DEFAULT_HOST);
                found.addr = format!("{host}:{}", url.port().unwrap_or(DEFAULT_PORT));
                let db = Some(url.path().trim_matches('/')).filter(|db| !db.is_empty());
                found.db = db.map(number).transpose()?;
            }
            "unix" | "redis+unix" if url.host_str().is_none() => {
                found.addr = decode(url.path())?.ok_or(FORM)?;
            }
            _ => return Err(FORM),
        }
        for (name, value) in url.query_pairs() {
            match (&*name, &*value) {
                ("db", db) => found.db = Some(number(db)?),
                ("password", password) => found.password = Some(password.to_owned()),
                ("protocol", "2" | "resp2") => found.resp3 = Some(false),
                ("protocol", "3" | "resp3") => found.resp3 = Some(true),
                _ => return Err("only db, password and protocol (2 or 3) may follow the ?"),
            }
        }
        if found.password.is_none() && !has_password && !text.contains(":@") {
            found.password = found.user.take();
        }
        Ok(found)
    }
}

/// Decodes a part of a URL; `None` if it is empty.
fn decode(part: &str) -> Result<Option<String>, &'static str> {
    let text = percent_decode_str(part).decode_utf8().map_err(|_| FORM)?;
    Ok((!text.is_empty()).then(|| text.into_owned()))
}
