//! Publishing and subscribing. For coordinators, see `coordinator/commands/subscribing.rs`.

use super::admin::larder::check_coordinator;
use super::cluster::is_used_as_replica;
use super::options::int;
use super::row::{Command, Context};
use super::types::streams::groups::wrong_subcommand;
use crate::cluster::{now_ms, slot_of};
use crate::glob::{Pattern, matches};
use crate::resp::{Args, Error, Proto, Reply};
use crate::spec::Route;
use crate::state::{Exposure, Publication, Publications, Server, Session, Topic, home};
use crate::store::tentative;
use std::ops::RangeInclusive;
use std::sync::atomic::Ordering::SeqCst;

/// The coordinator repeats its request, here or at the next primary.
const SWITCHING: Error = Error::new("BUSY this node is handing its slots to its standby");
const NOT_PRIMARY: Error = Error::new("TRYAGAIN this node is no primary just now");

/// Returns the kind of channel to which PUBLISH or SPUBLISH sends.
#[inline]
pub(crate) fn channel_topic(row: &Command) -> Topic {
    if row.routing_keys().is_none() { Topic::Channel } else { Topic::Shard }
}

/// Returns the slot whose node should execute a request, if that is PUBLISH or SPUBLISH.
#[inline]
pub(crate) fn channel_slot(row: &Command, args: Args<'_>) -> Option<u16> {
    (row.route == Route::Channel).then(|| home::publishing_slot(channel_topic(row), args.at(1)))
}

/// Confirms a subscription or its end; `name` is `None` if there was no subscription to end.
pub(crate) fn confirm(reply: &mut Reply<'_>, what: &str, name: Option<&[u8]>, count: usize) {
    reply.push(3);
    reply.bulk(what.as_bytes());
    match name {
        Some(name) => reply.bulk(name),
        None => reply.null(),
    }
    reply.int(count as i64);
}

fn begin(cx: &mut Context<'_, '_>, args: Args<'_>, reply: &mut Reply<'_>, topic: Topic) {
    let what = String::from_utf8_lossy(args.at(0)).to_lowercase();
    for name in args.from(1) {
        cx.session.subscribe(cx.server, topic, name);
        confirm(reply, &what, Some(name), cx.session.subscriptions(topic));
    }
}

/// Writes the messages that have arrived. Otherwise they would come after all replies of this pipeline, and so after
/// the end of their subscription.
fn write_messages(cx: &mut Context<'_, '_>, reply: &mut Reply<'_>) {
    let client = &cx.session.client;
    // A coordinator has to wait for the nodes first, and the replies of a transaction are elements of an array.
    let is_next = cx.keyspace.store().is_some() && !cx.session.execution.in_exec;
    if is_next && client.has_pushed() && !cx.session.is_monitoring() {
        client.take_pushed(reply.out);
        cx.session.exposure.bits |= Exposure::PUSHED;
    }
}

fn end(cx: &mut Context<'_, '_>, args: Args<'_>, reply: &mut Reply<'_>, topic: Topic) {
    let what = String::from_utf8_lossy(args.at(0)).to_lowercase();
    let names: Vec<Vec<u8>> = match args.len() {
        1 => cx.session.subscribed(topic),
        _ => args.from(1).map(<[u8]>::to_vec).collect(),
    };
    for name in &names {
        cx.session.unsubscribe(cx.server, topic, name);
        // A node's transaction does not wait until other nodes know of the end. A coordinator's does, as its own messages
        // may be in flight. But these can follow the reply, and in RESP2 they would be taken for the next one.
        let ends_at_once = cx.keyspace.store().is_some() || cx.session.proto() == Proto::Resp2;
        if cx.session.execution.in_exec && ends_at_once {
            cx.server.relayed.dismiss(&[(topic, name.clone())], cx.session.client.id);
        }
        write_messages(cx, reply);
        confirm(reply, &what, Some(name), cx.session.subscriptions(topic));
    }
    if names.is_empty() {
        confirm(reply, &what, None, cx.session.subscriptions(topic));
    }
}

pub(super) fn subscribe(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    begin(cx, args, reply, Topic::Channel);
    Ok(())
}

pub(super) fn psubscribe(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    begin(cx, args, reply, Topic::Pattern);
    Ok(())
}

pub(super) fn ssubscribe(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    if cx.session.execution.in_exec {
        return Err(Error::new("ERR SSUBSCRIBE isn't allowed for a DENY BLOCKING client"));
    }
    begin(cx, args, reply, Topic::Shard);
    Ok(())
}

pub(super) fn unsubscribe(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    end(cx, args, reply, Topic::Channel);
    Ok(())
}

pub(super) fn punsubscribe(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    end(cx, args, reply, Topic::Pattern);
    Ok(())
}

pub(super) fn sunsubscribe(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    end(cx, args, reply, Topic::Shard);
    Ok(())
}

/// Keeps a message for the end of its script, if that may still be undone. Returns whether it has replied.
#[inline]
fn hold_back(cx: &Context<'_, '_>, topic: Topic, args: Args<'_>, reply: &mut Reply<'_>) -> bool {
    let is_held = tentative::is_on();
    if is_held {
        tentative::hold_message(topic == Topic::Shard, args.at(1), args.at(2));
        reply.int(cx.server.channels.receivers(topic, args.at(1), matches) as i64);
    }
    is_held
}

/// Returns whether a node of a cluster has to leave a message to another one.
fn is_for_other_node(cx: &Context<'_, '_>, channel: &[u8]) -> bool {
    // A coordinator may have chosen either node (`state/channels/home.rs`).
    let is_chosen = cx.session.is_routed() && !cx.session.execution.in_script;
    cx.server.member().is_some_and(|own| match is_chosen {
        true => !home::slots(Topic::Channel, channel).into_iter().any(|slot| own.has_slot(slot)),
        false => !own.has_slot(home::publishing_slot(Topic::Channel, channel)),
    })
}

/// Returns what PUBLISH would return, if this node of a cluster has the channel's own slot. Other nodes may not know.
pub(super) fn known_receivers(server: &Server, channel: &[u8]) -> Option<u64> {
    let is_known = server.member().is_some_and(|own| own.has_slot(slot_of(channel)));
    is_known.then(|| server.channels.receivers(Topic::Channel, channel, matches))
}

pub(super) fn publish(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    if hold_back(cx, Topic::Channel, args, reply) {
        return Ok(());
    }
    let (channel, message) = (args.at(1), args.at(2));
    // On a cluster's node, scripts and transactions may use channels of other nodes. They cannot wait for these, so the
    // reply counts only subscribers that this node knows. Their connection waits, before it sends that reply.
    if cx.session.execution.in_exec && is_for_other_node(cx, channel) {
        let receivers = known_receivers(cx.server, channel);
        if receivers != Some(0) {
            let publications = cx.session.at_node.publications.get_or_insert_default();
            publications.send(&cx.server.relayed.outbox, channel, message)?;
            if !cx.session.is_paused() {
                cx.session.pause(Publications::PAUSE);
            }
        }
        reply.int(receivers.unwrap_or(0) as i64);
        return Ok(());
    }
    // The nodes of a fixed list do not know each other, so there the coordinator of the script passes it on.
    let is_foreign = |own: &RangeInclusive<u16>| !own.contains(&slot_of(channel));
    if cx.session.execution.in_exec && cx.session.slots().is_some_and(is_foreign) {
        cx.session.at_node.publications.get_or_insert_default().hand_back(channel, message)?;
        reply.int(0);
        return Ok(());
    }
    reply.int(cx.server.channels.publish(&Publication::of(args), matches) as i64);
    Ok(())
}

/// Ends a transaction, or a script outside of one, whose reply begins at `start`. What it has published for the
/// coordinator to pass on must precede the reply, or a broken link could deliver the reply alone.
#[inline]
pub(crate) fn hand_back(session: &mut Session, reply: &mut Reply<'_>, start: usize) {
    if let Some(publications) = &mut session.at_node.publications {
        publications.insert_handed_back(reply.out, start);
    }
}

pub(super) fn spublish(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    if !hold_back(cx, Topic::Shard, args, reply) {
        reply.int(cx.server.channels.publish_to_shard(&Publication::of(args)) as i64);
    }
    Ok(())
}

pub(super) fn publish_all(server: &Server, channel: &[u8], bodies: &[&[u8]]) -> u64 {
    server.channels.publish_all((Topic::Channel, channel), bodies, matches)
}

pub(super) fn spublish_all(server: &Server, channel: &[u8], bodies: &[&[u8]]) -> u64 {
    server.channels.publish_all((Topic::Shard, channel), bodies, matches)
}

/// Returns whether PUBSUB leaves a channel to the node of its own slot. The node of the home slot has the same subscribers,
/// which a sum over all nodes would count twice.
fn is_shown_elsewhere(server: &Server, topic: Topic, name: &[u8]) -> bool {
    let [slot, other] = home::slots(topic, name);
    server.member().is_some_and(|own| own.has_slot(other) && !own.has_slot(slot))
}

fn list(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
    topic: Topic,
) -> Result<(), Error> {
    if args.len() > 3 {
        return Err(wrong_subcommand(args));
    }
    let pattern = args.get(2).map(Pattern::new);
    let (mut names, counts) =
        (cx.server.channels.names(topic), !is_used_as_replica(cx.server, cx.session));
    names.retain(|name| counts && pattern.as_ref().is_none_or(|pattern| pattern.matches(name)));
    names.retain(|name| !is_shown_elsewhere(cx.server, topic, name));
    reply.array(names.len());
    names.iter().for_each(|name| reply.bulk(name));
    Ok(())
}

fn count(cx: &mut Context<'_, '_>, args: Args<'_>, reply: &mut Reply<'_>, topic: Topic) {
    reply.array(2 * (args.len() - 2));
    let counts = !is_used_as_replica(cx.server, cx.session);
    for name in args.from(2) {
        let counts = counts && !is_shown_elsewhere(cx.server, topic, name);
        reply.bulk(name);
        reply.int(if counts { cx.server.channels.count(topic, name) as i64 } else { 0 });
    }
}

pub(super) fn channels(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    list(cx, args, reply, Topic::Channel)
}

pub(super) fn shardchannels(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    list(cx, args, reply, Topic::Shard)
}

pub(super) fn numsub(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    count(cx, args, reply, Topic::Channel);
    Ok(())
}

pub(super) fn shardnumsub(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    count(cx, args, reply, Topic::Shard);
    Ok(())
}

pub(super) fn numpat(
    cx: &mut Context<'_, '_>,
    _: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let counts = !is_used_as_replica(cx.server, cx.session);
    reply.int(if counts { cx.server.channels.len(Topic::Pattern) as i64 } else { 0 });
    Ok(())
}

/// Parses the name of a topic in a request between coordinators and nodes.
fn topic(word: &[u8]) -> Option<Topic> {
    Topic::ALL.into_iter().find(|topic| word.eq_ignore_ascii_case(topic.name().as_bytes()))
}

/// `LARDER AUDIENCE topic name clients`: sets the number of clients for which a coordinator has subscribed to a topic.
pub(super) fn audience(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    check_coordinator(cx)?;
    let topic = topic(args.at(2)).ok_or(Error::SYNTAX)?;
    let clients = u64::try_from(int(args.at(4))?).map_err(|_| Error::NOT_INTEGER)?;
    cx.server.channels.set_audience(topic, args.at(3), cx.session.client.id, clients);
    // A deposed primary kills the connection as it drops the backlog, and the reply could still get out.
    if cx.server.channels.has_backlog(&cx.session.client) && !await_standby(cx)
        || cx.session.client.is_killed()
    {
        return Err(SWITCHING);
    }
    // One of the clients may wait for this reply to end its subscription.
    write_messages(cx, reply);
    reply.ok();
    Ok(())
}

/// Makes the reply wait until the standby knows the changes of a backlog so far. Returns false if the standby may take
/// over without them: the last round before a switchover begins when the node has halted.
fn await_standby(cx: &mut Context<'_, '_>) -> bool {
    cx.session.exposure.bits |= Exposure::READS;
    !cx.server.member().is_some_and(|cluster| cluster.is_halted.load(SeqCst))
}

/// `LARDER BACKLOG id [offset]`: begins the backlog of a coordinator's messages (`state/channels/backlog.rs`). With an
/// offset, confirms the bytes before it, and on a new connection also resumes there. Replies with the offset at which the
/// missed messages end, or with -1 if some are lost.
pub(super) fn backlog(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    check_coordinator(cx)?;
    let number = |word: &[u8]| u64::try_from(int(word)?).map_err(|_| Error::NOT_INTEGER);
    let (id, offset) = (number(args.at(2))?, args.get(3).map(number).transpose()?);
    let (server, client) = (cx.server, cx.session.client.clone());
    let is_subscriber = Topic::ALL.into_iter().any(|topic| cx.session.subscriptions(topic) > 0);
    let end = match offset {
        _ if args.len() > 4 || cx.session.proto() != Proto::Resp3 => return Err(Error::SYNTAX),
        Some(offset) if server.channels.confirm_backlog(&client, offset) => Some(offset),
        _ if is_subscriber => return Err(Error::new("ERR this connection has subscribed already")),
        Some(offset) => resume(cx, id, offset)?,
        None if !server.channels.open_backlog(id, &client) => {
            return Err(Error::new("ERR this connection or id has a backlog already"));
        }
        None if await_standby(cx)
            && !server.node().is_some_and(|it| it.replication.is_standby()) =>
        {
            Some(0)
        }
        None => return Err(NOT_PRIMARY),
    };
    reply.int(end.map_or(-1, |end| end as i64));
    Ok(())
}

/// Gives a backlog to this connection. Returns the offset at which the missed messages end, or `None` if some are lost.
fn resume(cx: &mut Context<'_, '_>, id: u64, offset: u64) -> Result<Option<u64>, Error> {
    // This is read first, since a standby gets the backlogs before it serves.
    let fence = cx.server.member().and_then(|it| it.fences.as_ref()).map(|it| it.current());
    let serves = fence.is_some_and(|fence| fence.holds(now_ms()) && !fence.slots().is_empty());
    match cx.server.channels.resume_backlog(id, offset, &cx.session.client) {
        Some(resumed) => {
            cx.session.inherit_subscriptions(&resumed.subscriptions);
            Ok(Some(resumed.end))
        }
        None if serves => Ok(None),
        None => Err(NOT_PRIMARY),
    }
}
