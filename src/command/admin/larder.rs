//! The LARDER command: statistics, administration of the cluster, and requests that only Larder's servers send.

use super::NO_MEMBER;
use crate::cluster::{Challenge, Epoch, NodeId, Order, Overview, Secret, Versions};
use crate::collections::Kind;
use crate::command::connection::WRONGPASS;
use crate::command::options::{db, int};
use crate::command::row::Context;
use crate::command::types::streams::stream_id;
use crate::config::Setting;
use crate::report::{Form, Report};
use crate::resp::{Args, Error, Reply};
use crate::state::{Awaited, Need, Notice, PROCESS_SECRET, Role, Server, User, Waiter};
use std::sync::Arc;

const NOT_INTRODUCED: Error = Error::new(
    "ERR this is for coordinators that have introduced themselves by LARDER CHALLENGE and LARDER PROVE",
);
const NO_NODE: Error = Error::new("ERR this server has no keys");

/// `LARDER STATS [JSON | TEXT] [section ...]`.
pub(crate) fn stats(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let form = Form::parse(args, 2)?;
    let mut report = Report::of(cx.server, &form);
    if let Some(transactions) = &mut report.transactions {
        let may_see = |prefix: &str| cx.session.user.permissions.have_key(prefix.as_bytes());
        transactions.worth_a_rule.retain(|it| may_see(&it.prefix));
        transactions.automatic.retain(|it| may_see(&it.prefix));
        transactions.awaited_keys.retain(|_| cx.session.user.permissions.read_all_keys());
    }
    match cx.server.role {
        _ if cx.session.user.permissions.read_all_keys() => {}
        Role::Node => report.conceal(),
        Role::Coordinator => report.compression.is_secret = true,
    }
    match cx.server.role {
        Role::Node => form.write_sections(&report, reply),
        // A coordinator merges the reports of its nodes, which are JSON, with its own before it applies the requested
        // format.
        Role::Coordinator => Form::JSON.write_sections(&report, reply),
    }
    Ok(())
}

/// `LARDER AWAIT number db <list key [age] | zset key [age] | string key | entry key id | group key name>`: requests the message
/// `+READY number` as soon as the key has something for a client that is blocked at a coordinator ([`Awaited`]). Numbers
/// increase; with an earlier one, the client keeps its turn. `age` may say instead for how many
/// microseconds the client has waited.
pub(crate) fn await_key(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    // A notice takes memory that counts towards no client.
    check_coordinator(cx)?;
    let Some(store) = cx.keyspace.store() else { return Err(NO_NODE) };
    let (number, db, key) = (int(args.at(2))? as u64, db(args.at(3))?, args.at(5));
    let awaited = match (args.at(4), args.len()) {
        (b"list", 6 | 7) => Awaited::Elements(Kind::List),
        (b"zset", 6 | 7) => Awaited::Elements(Kind::Zset),
        (b"string", 6) => Awaited::Elements(Kind::String),
        (b"entry", 7) => Awaited::Entry(stream_id(args.at(6))?),
        (b"group", 7) => Awaited::Group(args.at(6).into()),
        _ => return Err(Error::SYNTAX),
    };
    store.note_wait(db, key);
    let age = args.get(6).filter(|_| matches!(awaited, Awaited::Elements(_)));
    let age_us = age.map(int).transpose()?.map(i64::unsigned_abs);
    let notice = Notice { client: cx.session.client.clone(), number };
    // The shard stays locked until the notice is registered, so that no write is missed.
    let mut keyspace = store.lock_keys(db, cx.keyspace.now, std::iter::once(key));
    let (waiters, clients) = (&cx.server.waiters, awaited.clients(&mut keyspace, key));
    let position =
        waiters.add_aged((key, db, Need::Notice(awaited)), Waiter::Notice(notice), age_us);
    waiters.offer(&position, clients);
    reply.ok();
    Ok(())
}

/// `LARDER FORGO number key`: cancels a notice. If it has already been sent, the next waiter is notified instead. A
/// coordinator need not cancel the notice if it has popped the element or has found none.
pub(crate) fn forgo_key(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let Some(store) = cx.keyspace.store() else { return Err(NO_NODE) };
    let number = int(args.at(2))? as u64;
    let notice = (cx.session.client.id, number);
    cx.server.waiters.forgo(store, cx.keyspace.now, args.at(3), notice);
    reply.ok();
    Ok(())
}

/// `LARDER CHALLENGE versions coordinator node nonce`: starts the mutual authentication of a coordinator and this node,
/// by the cluster key or the password.
pub(crate) fn challenge(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let text = |at: usize| String::from_utf8_lossy(args.at(at)).into_owned();
    let challenge = Challenge::new(&text(2), &text(3), &text(4), &text(5)).map_err(|reason| {
        match Versions::find("link", &reason) {
            Some(_) => Error::from(format!("ERR {reason}")),
            None => Error::from(format!("ERR not a challenge: {reason}")),
        }
    })?;
    check_name(cx, challenge.node())?;
    let (version, nonce) = challenge.answer();
    reply.array(2);
    reply.int(version.into());
    reply.bulk(nonce.as_bytes());
    cx.session.challenge(challenge);
    Ok(())
}

/// Checks that this server is the one that a coordinator wants to reach. If not, somebody may be relaying a challenge
/// that was meant for another node.
fn check_name(cx: &Context<'_, '_>, wanted: &str) -> Result<(), Error> {
    let own = cx.server.cluster_handle().map(|cluster| cluster.id.to_string());
    if own.as_deref() == Some(wanted) {
        return Ok(());
    }
    if let Some(own) = own.filter(|_| cx.server.role == Role::Node) {
        // Only coordinators with a fixed list of nodes name them by address.
        if wanted.parse::<NodeId>().is_err() {
            return Err(Error::new(
                "ERR this node is a member of a cluster, not of a fixed list: its coordinators need --cluster-key-file \
                 and --join",
            ));
        }
        let text = format!("ERR this is node {own}, not {wanted}: another one has its address");
        return Err(Error::from(text));
    }
    if cx.server.role == Role::Coordinator {
        return Err(Error::new("ERR this server is a coordinator, not a node"));
    }
    // No password is set that could be misused, or the client has already given it.
    if !cx.server.has_password() || cx.session.is_authenticated() {
        return Ok(());
    }
    let own = &cx.session.client.laddr;
    let is_own = own.parse().is_ok_and(|addr| crate::config::canonical(addr) == wanted);
    let text =
        || format!("ERR this server is {own}, not {wanted}: it must be named as it sees itself");
    if is_own { Ok(()) } else { Err(Error::from(text())) }
}

/// Returns what a coordinator may prove to know, and its user then. That of a fixed list logs in as `default`.
fn secrets(server: &Server) -> Vec<(Secret, Arc<User>)> {
    let (system, default) = (server.users.system.clone(), server.users.default_user());
    if let Some(cluster) = server.cluster_handle() {
        return vec![(cluster.secret.clone(), system)];
    }
    let rules = server.rules_of(default.defined());
    let digests = rules.passwords.iter().map(Some).chain(rules.nopass.then_some(None));
    let passwords = digests.filter(|_| rules.is_on).map(Secret::of_password);
    let own = PROCESS_SECRET.map(|secret| (Secret::of_password(Some(&secret)), system));
    passwords.map(|secret| (secret, default.clone())).chain(own).collect()
}

/// `LARDER PROVE proof`: answers the challenge. The reply is the proof of this node.
pub(crate) fn prove(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let Some(challenge) = cx.session.take_challenge() else {
        return Err(Error::new("ERR LARDER PROVE without LARDER CHALLENGE"));
    };
    let coordinator = challenge.coordinator().to_owned();
    let mut secrets = secrets(cx.server).into_iter();
    let proved =
        secrets.find_map(|(secret, user)| Some((challenge.try_secret(&secret, args.at(2))?, user)));
    let Some((own, user)) = proved.filter(|_| cx.session.may_log_in()) else {
        cx.session.note_failed_login(cx.server);
        return Err(WRONGPASS);
    };
    if cx.server.cluster_handle().is_some() {
        cx.session.log_in_internal(cx.server);
    } else {
        cx.session.log_in(cx.server, &user);
        cx.session.introduce(&coordinator);
    }
    reply.bulk(own.as_bytes());
    Ok(())
}

/// `LARDER TABLE hash`: announces the slot table of a coordinator that has introduced itself.
pub(crate) fn table(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    if cx.server.member().is_some() {
        return Err(Error::new(
            "ERR this node is a member of a cluster: start the coordinator with --join instead of naming \
             nodes",
        ));
    }
    // Only for coordinators: another client that sends this by mistake would lock them out.
    let Some(name) = cx.session.coordinator() else {
        return Err(NOT_INTRODUCED);
    };
    let hash = String::from_utf8_lossy(args.at(2)).into_owned();
    cx.server.clients.claim_table(&cx.session.client, hash, name.to_owned())?;
    reply.ok();
    Ok(())
}

/// `LARDER SLOTS first last`: sets the slots that scripts of a coordinator may use on this node.
pub(crate) fn slots(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    if cx.session.coordinator().is_none() {
        return Err(NOT_INTRODUCED);
    }
    let slot = |at: usize| u16::try_from(number(args.at(at))?).map_err(|_| Error::NOT_INTEGER);
    cx.session.assign_slots(slot(2)?..=slot(3)?);
    reply.ok();
    Ok(())
}

/// `LARDER EPOCH epoch`: announces the slot table by which a coordinator routes the requests that follow.
pub(crate) fn epoch(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let cluster = cx.server.member().filter(|_| cx.session.is_internal()).ok_or(Error::new(
        "ERR LARDER EPOCH is for coordinators that joined the cluster of this node",
    ))?;
    let text = std::str::from_utf8(args.at(2)).ok();
    let epoch: Epoch = text.and_then(|text| text.parse().ok()).ok_or(Error::NOT_INTEGER)?;
    cluster.announce(cx.session.client.id, epoch);
    reply.ok();
    Ok(())
}

/// `LARDER ALIVE coordinator heard patience-ms`: extends the lease of a coordinator. Replies with a new clock reading.
pub(crate) fn alive(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    check_coordinator(cx)?;
    let (name, client) = (String::from_utf8_lossy(args.at(2)), &cx.session.client);
    let (heard, patience_ms) = (number(args.at(3))?, number(args.at(4))?);
    let process = &cx.server.process;
    if process.is_alone() && process.members().iter().all(|member| member.run_id != name) {
        // The lease of another process's links must expire while this one is paused.
        process.set_alone(false);
    }
    let now = cx.server.coordinators.alive(&name, heard, patience_ms, client)?;
    reply.int(now as i64);
    Ok(())
}

/// `LARDER LINK coordinator link generation`: opens a link of a coordinator on this connection. Closes the link's older
/// connection.
pub(crate) fn link(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    check_coordinator(cx)?;
    let text = |at: usize| String::from_utf8_lossy(args.at(at));
    let (generation, client) = (number(args.at(4))?, &cx.session.client);
    let gate = cx.server.coordinators.open(&text(2), &text(3), generation, client)?;
    cx.session.open_link(gate);
    reply.ok();
    Ok(())
}

/// `LARDER UNLINK coordinator link`: closes the connection of a link.
pub(crate) fn unlink(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    check_coordinator(cx)?;
    let text = |at: usize| String::from_utf8_lossy(args.at(at));
    cx.server.coordinators.close(&text(2), &text(3), &cx.session.client)?;
    reply.ok();
    Ok(())
}

/// `LARDER CLOSED coordinator`: returns the generations of its tracking links that were closed lately.
pub(crate) fn closed(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    check_coordinator(cx)?;
    let name = String::from_utf8_lossy(args.at(2));
    let closed = cx.server.coordinators.report_closed(&name, &cx.session.client);
    reply.array(closed.len());
    closed.into_iter().for_each(|generation| reply.int(generation as i64));
    Ok(())
}

/// Checks that this server is a node, and that the client may be a coordinator.
pub(crate) fn check_coordinator(cx: &Context<'_, '_>) -> Result<(), Error> {
    if cx.server.role == Role::Coordinator {
        return Err(Error::new("ERR this server is a coordinator, not a node"));
    }
    if cx.server.member().is_some() && !cx.session.is_internal() {
        return Err(Error::new(
            "ERR this is for coordinators that joined the cluster of this node",
        ));
    }
    // Other clients could close the links of coordinators.
    if cx.server.member().is_none() && cx.session.coordinator().is_none() {
        return Err(NOT_INTRODUCED);
    }
    Ok(())
}

pub(crate) fn number(arg: &[u8]) -> Result<u64, Error> {
    let text = std::str::from_utf8(arg).ok();
    text.and_then(|text| text.parse().ok()).ok_or(Error::NOT_INTEGER)
}

/// `LARDER CLUSTER`: replies with what this server knows about its cluster, as JSON.
pub(crate) fn cluster(
    cx: &mut Context<'_, '_>,
    _: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let cluster = cx.server.cluster_handle().ok_or(NO_MEMBER)?;
    let feature_level = cx.server.metadata.level();
    let warnings = cluster.warnings(cx.server.has_password());
    let text = serde_json::to_string(&Overview {
        feature_level,
        atomicity: cx.server.atomicity().name().to_owned(),
        colocate: cx.server.metadata.current().colocate().to_owned(),
        colocate_auto: cx.server.value_in_force(Setting::ColocateAuto.param()),
        warnings,
        ..Overview::of(cluster)
    });
    reply.bulk(text.map_err(|_| Error::new("ERR the overview cannot be written"))?.as_bytes());
    Ok(())
}

/// `LARDER REBALANCE [FORCE]`: makes the nodes retry at once to copy the keys of slots that are to move. With FORCE,
/// slots whose keys still cannot be copied move without them.
pub(crate) fn rebalance(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let cluster = cx.server.cluster_handle().ok_or(NO_MEMBER)?;
    let is_forced = match args.len() {
        2 => false,
        3 if args.is(2, "FORCE") => true,
        _ => return Err(Error::SYNTAX),
    };
    if cx.server.role == Role::Node {
        return Err(Error::new("ERR a node does not know the others: ask a coordinator"));
    }
    if !cluster.order(Order::Rebalance(is_forced)) {
        return Err(Error::new("ERR too many requests are already waiting for this member"));
    }
    reply.ok();
    Ok(())
}
