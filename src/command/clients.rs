//! CLIENT: the connections of the server.

use super::options::int;
use super::row::Context;
use crate::resp::{Args, Error, Reply, parse_int};
use crate::state::{Client, Exposure, ReplyMode};
use std::collections::HashSet;
use std::sync::Arc;

/// Parses the name of a connection. It must consist of printable characters without spaces.
pub(super) fn valid_name(name: &[u8]) -> Result<String, Error> {
    match String::from_utf8(name.to_vec()) {
        Ok(name) if name.bytes().all(|b| (b'!'..=b'~').contains(&b)) => Ok(name),
        _ => Err(Error::new(
            "ERR Client names cannot contain spaces, newlines or special characters.",
        )),
    }
}

pub(super) fn setname(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    cx.session.client.set_name(valid_name(args.at(2))?);
    cx.session.keeps_names = true;
    reply.ok();
    Ok(())
}

pub(super) fn getname(
    cx: &mut Context<'_, '_>,
    _: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    match cx.session.client.name() {
        name if name.is_empty() => reply.null(),
        name => reply.bulk(name.as_bytes()),
    }
    Ok(())
}

pub(super) fn setinfo(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let is_name = args.is(2, "LIB-NAME");
    let attribute = String::from_utf8_lossy(args.at(2)).into_owned();
    if !is_name && !args.is(2, "LIB-VER") {
        return Err(Error::quoting(&[b"ERR Unrecognized option '", args.at(2), b"'"]));
    }
    let Ok(value) = valid_name(args.at(3)) else {
        let text =
            format!("ERR {attribute} cannot contain spaces, newlines or special characters.");
        return Err(Error::from(text));
    };
    cx.session.client.set_library(is_name, value);
    cx.session.keeps_names = true;
    reply.ok();
    Ok(())
}

pub(super) fn id(
    cx: &mut Context<'_, '_>,
    _: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    reply.int(cx.session.client.id as i64);
    Ok(())
}

pub(super) fn info(
    cx: &mut Context<'_, '_>,
    _: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let line = cx.session.client.describe(cx.now(), cx.server.commands);
    reply.verbatim(&format!("{line}\n"));
    Ok(())
}

pub(super) fn no_evict(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    if !args.is(2, "ON") && !args.is(2, "OFF") {
        return Err(Error::SYNTAX);
    }
    cx.session.client.set_no_evict(args.is(2, "ON"));
    reply.ok();
    Ok(())
}

pub(super) fn no_touch(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    if !args.is(2, "ON") && !args.is(2, "OFF") {
        return Err(Error::SYNTAX);
    }
    cx.session.is_quiet = args.is(2, "ON");
    cx.session.client.note_quiet(args.is(2, "ON"));
    reply.ok();
    Ok(())
}

pub(super) fn pause(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let is_whole = match args {
        _ if args.len() == 3 || args.is(3, "ALL") => true,
        _ if args.is(3, "WRITE") => false,
        _ => return Err(Error::new("ERR CLIENT PAUSE mode must be WRITE or ALL")),
    };
    if args.len() > 4 {
        return Err(Error::arity("client|pause"));
    }
    const NOT_INTEGER: Error = Error::new("ERR timeout is not an integer or out of range");
    let timeout = parse_int(args.at(2)).ok_or(NOT_INTEGER)?;
    let timeout = u64::try_from(timeout).map_err(|_| Error::new("ERR timeout is negative"))?;
    let now = cx.server.now_us() / 1000;
    let until = now.checked_add(timeout).filter(|&until| i64::try_from(until).is_ok());
    let until = until.ok_or(Error::new("ERR timeout is out of range"))?;
    cx.server.begin_pause(until, is_whole, now);
    reply.ok();
    Ok(())
}

pub(super) fn unpause(
    cx: &mut Context<'_, '_>,
    _: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    cx.server.end_pause();
    reply.ok();
    Ok(())
}

pub(super) fn reply(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    if args.is(2, "ON") {
        cx.session.reply_mode = ReplyMode::On;
        reply.ok();
    } else if args.is(2, "OFF") {
        cx.session.reply_mode = ReplyMode::Off;
    } else if args.is(2, "SKIP") {
        if cx.session.reply_mode == ReplyMode::On {
            cx.session.reply_mode = ReplyMode::SkipNext;
        }
    } else {
        return Err(Error::SYNTAX);
    }
    Ok(())
}

/// The error for the option `CLUSTER` if other coordinators cannot be asked.
pub(super) const NO_PEERS: Error =
    Error::new("ERR CLUSTER is for coordinators of a cluster with a cluster key, outside of MULTI");

pub(crate) const NO_SUCH_CLIENT: Error = Error::new("ERR No such client");

/// Returns whether a request is a CLIENT KILL or CLIENT UNBLOCK that names a client by its id or address.
pub(crate) fn names_one_client(args: Args<'_>) -> bool {
    let names = |at| args.is(at, "ID") || args.is(at, "ADDR");
    args.is(1, "UNBLOCK")
        || args.is(1, "KILL") && (args.len() == 3 || (2..args.len()).step_by(2).any(names))
}

/// The client types of CLIENT LIST and CLIENT KILL.
#[derive(Clone, Copy, PartialEq)]
enum Type {
    Normal,
    Pubsub,
    /// Masters and replicas, which do not exist here.
    None,
}

impl Type {
    fn is_of(self, client: &Client) -> bool {
        self == if client.is_subscriber() { Type::Pubsub } else { Type::Normal }
    }
}

fn client_type(name: &[u8]) -> Result<Type, Error> {
    match name.to_ascii_lowercase().as_slice() {
        b"normal" => Ok(Type::Normal),
        b"pubsub" => Ok(Type::Pubsub),
        b"master" | b"replica" | b"slave" => Ok(Type::None),
        _ => Err(Error::quoting(&[b"ERR Unknown client type '", name, b"'"])),
    }
}

pub(super) fn list(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let (mut ids, mut of_type, mut user) = (None, None, None);
    if args.is(2, "TYPE") && args.len() == 4 {
        of_type = Some(client_type(args.at(3))?);
    } else if args.is(2, "USER") && args.len() == 4 {
        user = Some(known_user(cx, args.at(3))?);
    } else if args.is(2, "ID") && args.len() > 3 {
        let wanted: Option<HashSet<i64>> = args.from(3).map(parse_int).collect();
        ids = Some(wanted.ok_or(Error::new("ERR Invalid client ID"))?);
    } else if args.is(2, "CLUSTER") {
        return Err(NO_PEERS);
    } else if args.len() > 2 {
        return Err(Error::SYNTAX);
    }
    let mut text = String::new();
    for client in cx.server.listed_clients() {
        if of_type.is_none_or(|of_type| of_type.is_of(&client))
            && user.as_ref().is_none_or(|user| *user == client.user_name())
            && ids.as_ref().is_none_or(|ids| ids.contains(&(client.id as i64)))
        {
            text.push_str(&client.describe(cx.now(), cx.server.commands));
            text.push('\n');
        }
    }
    reply.verbatim(&text);
    Ok(())
}

/// The filters of CLIENT KILL. A missing one matches all clients.
#[derive(Default)]
struct Filters {
    id: Option<i64>,
    addr: Option<Vec<u8>>,
    laddr: Option<Vec<u8>>,
    user: Option<Vec<u8>>,
    max_age_s: Option<i64>,
    of_type: Option<Type>,
}

fn known_user(cx: &Context<'_, '_>, name: &[u8]) -> Result<Vec<u8>, Error> {
    let unknown = || Error::quoting(&[b"ERR No such user '", name, b"'"]);
    cx.server.users.find(name).map(|_| name.to_vec()).ok_or_else(unknown)
}

impl Filters {
    fn hold(&self, client: &Client, now: u64) -> bool {
        self.of_type.is_none_or(|of_type| of_type.is_of(client))
            && self.id.is_none_or(|id| id == client.id as i64)
            && self.addr.as_ref().is_none_or(|addr| addr == client.addr.as_bytes())
            && self.laddr.as_ref().is_none_or(|laddr| laddr == client.laddr.as_bytes())
            && self.user.as_ref().is_none_or(|user| *user == client.user_name())
            && self.max_age_s.is_none_or(|age| client.age_s(now) as i64 >= age)
    }
}

pub(super) fn kill(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    if args.len() == 3 {
        let mut clients = cx.server.listed_clients().into_iter();
        let Some(client) = clients.find(|client| client.addr.as_bytes() == args.at(2)) else {
            return Err(NO_SUCH_CLIENT);
        };
        close(cx, &client);
        reply.ok();
        return Ok(());
    }
    if args.is(2, "CLUSTER") {
        return Err(NO_PEERS);
    }
    let (mut filters, mut skip_me) = (Filters::default(), true);
    let mut at = 2;
    while at < args.len() {
        let Some(value) = args.get(at + 1) else { return Err(Error::SYNTAX) };
        match args.at(at).to_ascii_uppercase().as_slice() {
            b"ID" => {
                let id = parse_int(value).filter(|&id| id > 0);
                filters.id = Some(id.ok_or(Error::new("ERR client-id should be greater than 0"))?);
            }
            b"TYPE" => filters.of_type = Some(client_type(value)?),
            b"USER" => filters.user = Some(known_user(cx, value)?),
            b"ADDR" => filters.addr = Some(value.to_vec()),
            b"LADDR" => filters.laddr = Some(value.to_vec()),
            b"MAXAGE" => {
                const NOT_INTEGER: Error =
                    Error::new("ERR maxage is not an integer or out of range");
                let age = parse_int(value).ok_or(NOT_INTEGER)?;
                if age <= 0 {
                    return Err(Error::new("ERR maxage should be greater than 0"));
                }
                filters.max_age_s = Some(age);
            }
            b"SKIPME" => match value.to_ascii_lowercase().as_slice() {
                b"yes" => skip_me = true,
                b"no" => skip_me = false,
                _ => return Err(Error::SYNTAX),
            },
            _ => return Err(Error::SYNTAX),
        }
        at += 2;
    }
    if cx.session.is_internal() && filters.of_type == Some(Type::Pubsub) {
        // A member reports a lost message, which subscribers must also learn of if they resume after a takeover.
        cx.server.channels.end_all_backlogs();
        cx.session.exposure.bits |= Exposure::READS;
    }
    let mut killed = 0;
    for client in cx.server.listed_clients() {
        let me = client.id == cx.session.client.id;
        if !(me && skip_me) && filters.hold(&client, cx.now()) {
            close(cx, &client);
            killed += 1;
        }
    }
    reply.int(killed);
    Ok(())
}

pub(super) fn unblock(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let id = int(args.at(2))?;
    let with_error = match args {
        _ if args.len() > 4 => return Err(Error::SYNTAX),
        _ if args.len() == 3 || args.is(3, "TIMEOUT") => false,
        _ if args.is(3, "ERROR") => true,
        _ => {
            return Err(Error::new("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR"));
        }
    };
    let client = u64::try_from(id).ok().and_then(|id| cx.server.clients.find(id));
    reply
        .int(client.is_some_and(|client| !client.is_killed() && client.unblock(with_error)).into());
    Ok(())
}

/// Closes a connection. The client's own connection is closed after the reply has been sent.
fn close(cx: &mut Context<'_, '_>, client: &Arc<Client>) {
    if client.id == cx.session.client.id {
        cx.session.closing = true;
    } else {
        client.kill();
    }
}
