//! Stampede control: LEASEGET, LEASESET and LEASEDROP. The executor voids the lease of a key that is written.

use super::set::put_or_expire;
use crate::command::expire::{Unit, expires_at};
use crate::command::options::{bulk, key, timeout_ms, upper};
use crate::command::row::{Context, Waits};
use crate::resp::{Args, ArgsBuf, Error, Reply, parse_int};
use crate::state::{BlockingRequest, Layout};
use crate::store::{Access, Expiry, FillLease, Fills, Keyspace};
use rustix::rand::{GetRandomFlags, getrandom};
use std::time::Duration;

const LEASE_MS_MAX: u64 = 3_600_000;
const KEY_BYTES_MAX: usize = 64 << 10;
const TOKEN_DIGITS: usize = 32;

const BAD_LEASE: Error = Error::new("ERR the lease must last from 1 to 3600000 milliseconds");
const BAD_REFRESH: Error = Error::new("ERR REFRESH needs a number of milliseconds, 0 or more");
const BAD_TOKEN: Error = Error::new(
    "ERR invalid token: after the key, give the 32 hexadecimal digits that LEASEGET has returned",
);
const LONG_KEY: Error = Error::new("ERR a key with a lease may have at most 65536 bytes");

/// The arguments of LEASEGET.
struct Options {
    lease_ms: u64,
    block_ms: Option<u64>,
    refresh_ms: u64,
}

impl Options {
    fn parse(args: Args<'_>) -> Result<Self, Error> {
        if key(args).len() > KEY_BYTES_MAX {
            return Err(LONG_KEY);
        }
        let ms = |arg: &[u8]| parse_int(arg).and_then(|ms| u64::try_from(ms).ok());
        let lease_ms = ms(args.at(2)).filter(|ms| (1..=LEASE_MS_MAX).contains(ms));
        let mut options =
            Options { lease_ms: lease_ms.ok_or(BAD_LEASE)?, block_ms: None, refresh_ms: 0 };
        for at in (3..args.len()).step_by(2) {
            match (upper(args.at(at)).as_slice(), args.get(at + 1)) {
                (b"BLOCK", Some(time)) => options.block_ms = Some(timeout_ms(time, 0)?),
                (b"REFRESH", Some(time)) => options.refresh_ms = ms(time).ok_or(BAD_REFRESH)?,
                _ => return Err(Error::SYNTAX),
            }
        }
        Ok(options)
    }
}

/// Returns the leases of the keys. Those of a draft are in its scratch store.
fn fills<'k>(keyspace: &Keyspace<'k>) -> Result<&'k Fills, Error> {
    keyspace.store().map(|store| &store.fills).ok_or(Error::new("ERR this server has no keys"))
}

fn new_token() -> Result<u128, Error> {
    let mut bytes = [0u8; 16];
    match getrandom(&mut bytes[..], GetRandomFlags::empty()) {
        Ok(16) => Ok(u128::from_ne_bytes(bytes)),
        _ => Err(Error::new("ERR the system has no random bytes for a token")),
    }
}

fn parse_token(arg: &[u8]) -> Result<u128, Error> {
    let text = std::str::from_utf8(arg).ok().filter(|text| text.len() == TOKEN_DIGITS);
    text.and_then(|text| u128::from_str_radix(text, 16).ok()).ok_or(BAD_TOKEN)
}

/// Returns what LEASEGET blocks on. The request has no BLOCK, so a coordinator can send it on a shared link.
pub(crate) fn wait(args: Args<'_>) -> Result<Option<Waits>, Error> {
    let Some(ms) = Options::parse(args)?.block_ms else { return Ok(None) };
    let mut words: Vec<&[u8]> = args.from(0).take(3).collect();
    for at in (3..args.len()).step_by(2).filter(|&at| !args.is(at, "BLOCK")) {
        words.extend([args.at(at), args.at(at + 1)]);
    }
    let request = BlockingRequest::new(ArgsBuf::build(&words), 1..2, Layout::Plain);
    Ok(Some(Waits { timeout: (ms > 0).then(|| Duration::from_millis(ms)), request }))
}

pub(crate) fn leaseget(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let (key, options) = (key(args), Options::parse(args)?);
    let (server, fills, db, now) = (cx.server, fills(cx.keyspace)?, cx.keyspace.db, cx.now());
    // A client that has to wait asks again, so only its last attempt counts as a hit or a miss.
    let waits = !fills.is_empty()
        && cx.keyspace.outline(key, Access::Measure).is_none()
        && fills.of(db, key, now).await_end();
    let access = if waits { Access::Measure } else { Access::Read };
    let (value, is_due) = match cx.keyspace.view(key, access) {
        Some(view) => {
            let is_due = view.expires_at.is_some_and(|at| at <= now + options.refresh_ms);
            (Some(view.value.string()?), is_due)
        }
        None => (None, true),
    };
    let mut granted = None;
    if is_due {
        let is_awaited = !server.waiters.is_empty() && server.waiters.contains(key);
        let mut entry = fills.of(db, key, now);
        if !entry.await_end() {
            let (token, ends_at) = (new_token()?, now + options.lease_ms);
            entry.grant(FillLease { token, ends_at, is_refresh: value.is_some(), is_awaited });
            granted = Some(token);
            if is_awaited {
                // This withdraws the offer of the lease to clients of coordinators.
                cx.ready.push(key.to_vec());
            }
        } else if value.is_none() {
            entry.stats().contended += 1;
            reply.null_array();
            return Ok(());
        }
    }
    reply.array(2);
    match value {
        Some(string) => bulk(reply, string),
        None => reply.null(),
    }
    match granted {
        Some(token) => reply.bulk(format!("{token:0TOKEN_DIGITS$x}").as_bytes()),
        None => reply.null(),
    }
    Ok(())
}

pub(crate) fn leaseset(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let (key, token) = (key(args), parse_token(args.at(2))?);
    let (fills, db, now) = (fills(cx.keyspace)?, cx.keyspace.db, cx.now());
    let expiry = match (args.len(), args.get(4).and_then(Unit::of_option)) {
        (4, _) => Expiry::Never,
        (6, Some(unit)) => Expiry::At(expires_at(args.at(5), unit, now, "leaseset")?),
        _ => return Err(Error::SYNTAX),
    };
    let is_holder = fills.of(db, key, now).has_token(token);
    if is_holder {
        put_or_expire(cx, key, args, 3, expiry)?;
        fills.of(db, key, now).end(|stats| stats.filled += 1);
    } else {
        fills.of(db, key, now).stats().refused += 1;
    }
    reply.int(is_holder.into());
    Ok(())
}

pub(crate) fn leasedrop(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let token = parse_token(args.at(2))?;
    let mut entry = fills(cx.keyspace)?.of(cx.keyspace.db, key(args), cx.now());
    let is_holder = entry.has_token(token);
    if is_holder {
        entry.end(|stats| stats.dropped += 1);
    }
    reply.int(is_holder.into());
    Ok(())
}
