//! XREAD and XREADGROUP.

use super::claiming::{Claiming, put_reclaimed};
use super::groups::{change_group, no_group};
use super::{ids, put_entries, put_entry};
use crate::collections::stream::{Entry, Id, Stream};
use crate::command::options::{check_reply, int, timeout_ms};
use crate::command::row::{Context, Waits};
use crate::resp::{Args, ArgsBuf, Error, Output, Proto, Reply};
use crate::state::{Awaited, BlockingRequest, Layout};
use crate::stats::now_us;
use crate::store::Keyspace;
use std::collections::HashMap;
use std::time::Duration;

const NO_GROUP: Error = Error::new("ERR Missing GROUP option for XREADGROUP");
const IN_XREADGROUP: &str = " in XREADGROUP with GROUP option";

/// How often a request with CLAIM may name one stream. Each mention may claim all of its pending entries anew.
const CLAIMS_OF_STREAM_MAX: usize = 4;

/// The arguments of XREAD or XREADGROUP.
struct Reading<'a> {
    /// Maximum number of entries per stream.
    count: usize,
    /// The timeout for blocking, in milliseconds; 0 means none.
    block: Option<u64>,
    /// The group and the consumer.
    group: Option<(&'a [u8], &'a [u8])>,
    /// Whether NOACK is given: entries do not become pending.
    acknowledged: bool,
    /// CLAIM: pending entries that have been idle for this many milliseconds come before new ones.
    min_idle: Option<u64>,
    /// The keys, each with the id to start after.
    streams: Vec<(&'a [u8], &'a [u8])>,
}

fn parse<'a>(now: u64, args: Args<'a>, by_group: bool) -> Result<Reading<'a>, Error> {
    let only_by_group = |option: &str| {
        let text = "option is only supported by XREADGROUP. You called XREAD instead.";
        if by_group { Ok(()) } else { Err(Error::from(format!("ERR The {option} {text}"))) }
    };
    let mut reading = Reading {
        count: usize::MAX,
        block: None,
        group: None,
        acknowledged: false,
        min_idle: None,
        streams: Vec::new(),
    };
    let mut at = 1;
    while at < args.len() {
        let more = args.len() - at - 1;
        if more > 0 && args.is(at, "BLOCK") {
            reading.block = Some(timeout_ms(args.at(at + 1), now)?);
            at += 2;
        } else if more > 0 && args.is(at, "COUNT") {
            let count = usize::try_from(int(args.at(at + 1))?).unwrap_or(0);
            reading.count = if count == 0 { usize::MAX } else { count };
            at += 2;
        } else if more > 0 && args.is(at, "CLAIM") {
            only_by_group("CLAIM")?;
            let invalid = |_| Error::new("ERR min-idle-time is not an integer or out of range");
            let negative = |_| Error::new("ERR min-idle-time must be a positive integer");
            let min_idle = int(args.at(at + 1)).map_err(invalid)?;
            reading.min_idle = Some(u64::try_from(min_idle).map_err(negative)?);
            at += 2;
        } else if more > 0 && args.is(at, "STREAMS") {
            if more % 2 == 1 {
                let (name, id) = if by_group { ("xreadgroup", '>') } else { ("xread", '$') };
                let text = "list of streams: for each stream key an ID or";
                let text = format!("ERR Unbalanced '{name}' {text} '{id}' must be specified.");
                return Err(Error::from(text));
            }
            let (keys, starts) = (args.from(at + 1).take(more / 2), args.from(at + 1 + more / 2));
            reading.streams = keys.zip(starts).collect();
            break;
        } else if more > 1 && args.is(at, "GROUP") {
            only_by_group("GROUP")?;
            reading.group = Some((args.at(at + 1), args.at(at + 2)));
            at += 3;
        } else if args.is(at, "NOACK") {
            only_by_group("NOACK")?;
            reading.acknowledged = true;
            at += 1;
        } else {
            return Err(Error::SYNTAX);
        }
    }
    if reading.streams.is_empty() {
        return Err(Error::SYNTAX);
    }
    if by_group && reading.group.is_none() { Err(NO_GROUP) } else { Ok(reading) }
}

impl Reading<'_> {
    /// Returns an equivalent request with BLOCK, in which no option is repeated.
    fn request(&self, name: &[u8]) -> BlockingRequest {
        let (block, count) = (self.block.unwrap_or(0).to_string(), self.count.to_string());
        let min_idle = self.min_idle.map(|ms| ms.to_string());
        let mut words = vec![name, b"BLOCK", block.as_bytes()];
        if self.count != usize::MAX {
            words.extend([&b"COUNT"[..], count.as_bytes()]);
        }
        if let Some((group, consumer)) = self.group {
            words.extend([b"GROUP", group, consumer]);
        }
        if self.acknowledged {
            words.push(b"NOACK");
        }
        if let Some(min_idle) = &min_idle {
            words.extend([&b"CLAIM"[..], min_idle.as_bytes()]);
        }
        words.push(b"STREAMS");
        let keys = words.len()..words.len() + self.streams.len();
        words.extend(self.streams.iter().map(|&(key, _)| key));
        words.extend(self.streams.iter().map(|&(_, id)| id));
        BlockingRequest::new(ArgsBuf::build(&words), keys, Layout::Streams)
    }
}

/// Returns what a request with BLOCK waits for. For the id `$`, see [`settle`].
///
/// # Errors
///
/// The arguments are invalid. Without BLOCK, the command itself says so. With it, a coordinator must not forward the
/// request: a newer redis-server may know the option, and would block the link that all clients share.
pub(crate) fn wait(args: Args<'_>) -> Result<Option<Waits>, Error> {
    let reading = match parse(now_us() / 1000, args, args.is(0, "xreadgroup")) {
        Ok(reading) => reading,
        Err(error) if (1..args.len()).any(|at| args.is(at, "BLOCK")) => return Err(error),
        Err(_) => return Ok(None),
    };
    Ok(reading.block.map(|timeout| Waits {
        timeout: (timeout > 0).then(|| Duration::from_millis(timeout)),
        request: reading.request(args.at(0)),
    }))
}

/// Returns a request for each stream, for streams on several nodes.
///
/// # Errors
///
/// The arguments are invalid. A node would find that out, too, but others might have delivered entries by then.
pub(crate) fn each(args: Args<'_>) -> Result<Vec<(Vec<u8>, ArgsBuf)>, Error> {
    let by_group = args.is(0, "xreadgroup");
    let reading = parse(now_us() / 1000, args, by_group)?;
    for (_, last) in reading.streams.iter().filter(|_| by_group) {
        history(last)?;
    }
    let request = reading.request(args.at(0));
    let part = |stream| (request.key(stream).to_vec(), request.for_keys(&[stream]));
    Ok(request.numbers().map(part).collect())
}

/// Returns where XREADGROUP begins to read the history of a consumer, or `None` if it reads new entries. As in Redis,
/// the greatest possible id also means new entries.
fn history(last: &[u8]) -> Result<Option<Id>, Error> {
    match last {
        b"$" => {
            let text = "ERR The $ ID is meaningless in the context of XREADGROUP: you want to read the history of this consumer by specifying a proper ID, or use the > ID to get new messages. The $ ID would just return an empty result set.";
            Err(Error::new(text))
        }
        b"+" => {
            let text = "ERR The + ID is meaningless in the context of XREADGROUP: you want to read the history of this consumer by specifying a proper ID, or use the > ID to get new messages. The + ID would just return an empty result set.";
            Err(Error::new(text))
        }
        b">" => Ok(None),
        last => Ok(ids::id(last, 0)?.next()),
    }
}

/// Returns the name of the consumer group by which a request reads, if any.
pub(crate) fn group_name(args: Args<'_>) -> Option<&[u8]> {
    parse(0, args, true).ok()?.group.map(|(name, _)| name)
}

/// Returns the idle time after which a request claims pending entries, if it is XREADGROUP with CLAIM.
pub(crate) fn claimed_after(args: Args<'_>) -> Option<u64> {
    parse(0, args, true).ok()?.min_idle
}

/// Parses the id of an entry. Without a sequence number, it is the first of its time.
///
/// # Errors
///
/// It is not an id.
pub(crate) fn stream_id(arg: &[u8]) -> Result<Id, Error> {
    ids::id(arg, 0)
}

/// Returns what XREAD waits for at a stream with this id, or `None` if it is `$` or invalid.
pub(crate) fn entry_after(id: &[u8]) -> Option<Awaited> {
    let id = if id == b"+" { Ok(Id::ZERO) } else { stream_id(id) };
    id.ok().map(Awaited::Entry)
}

/// Replaces each `$` in a request by the current last id of its stream.
pub(crate) fn settle(keyspace: &mut Keyspace<'_>, request: BlockingRequest) -> BlockingRequest {
    let last_id = |number| {
        let stream = keyspace.read::<Stream>(request.key(number)).ok().flatten();
        let id = stream.map_or(Id::ZERO, |stream| stream.log.last_id());
        (number, id.to_string().into_bytes())
    };
    let open = request.numbers().filter(|&number| request.id(number) == b"$");
    let ids: Vec<_> = open.map(last_id).collect();
    if ids.is_empty() { request } else { request.with_ids(&ids) }
}

/// Starts a reply with entries by stream.
fn begin(reply: &mut Reply<'_>, streams: usize) {
    match reply.proto {
        Proto::Resp2 => reply.array(streams),
        Proto::Resp3 => reply.map(streams),
    }
}

/// Starts the part of a stream. Its entries follow.
fn begin_stream(reply: &mut Reply<'_>, key: &[u8]) {
    if reply.proto == Proto::Resp2 {
        reply.array(2);
    }
    reply.bulk(key);
}

/// Replies with pending entries. Those that were deleted from the stream have no fields.
fn put_history(reply: &mut Reply<'_>, entries: &[(Id, Option<Entry<'_>>)]) {
    reply.array(entries.len());
    for (id, entry) in entries {
        if let Some(entry) = entry {
            put_entry(reply, entry);
        } else {
            reply.array(2);
            ids::put(reply, *id);
            reply.null_array();
        }
    }
}

pub(crate) fn xread(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let Reading { count, streams, .. } = parse(cx.now(), args, false)?;
    let mut due = Vec::new();
    for (key, last) in streams {
        let stream = cx.keyspace.read::<Stream>(key)?;
        let last = match last {
            b"$" => stream.map_or(Id::ZERO, |stream| stream.log.last_id()),
            b"+" => {
                // The last entry, if there is one.
                let last =
                    stream.and_then(|stream| stream.log.range_back(Id::ZERO, Id::MAX).next());
                due.extend(last.map(|entry| (key, entry.id)));
                continue;
            }
            b">" => {
                let text = "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option.";
                return Err(Error::new(text));
            }
            last => ids::id(last, 0)?,
        };
        let start = last.next().filter(|start| {
            stream.is_some_and(|stream| stream.log.range(*start, Id::MAX).next().is_some())
        });
        due.extend(start.map(|start| (key, start)));
    }
    if due.is_empty() {
        reply.null_array();
        return Ok(());
    }
    let before = reply.out.len();
    begin(reply, due.len());
    for (key, start) in due {
        // The request may name a stream repeatedly.
        check_reply(reply, before)?;
        begin_stream(reply, key);
        if let Some(stream) = cx.keyspace.read::<Stream>(key)? {
            put_entries(reply, stream.log.range(start, Id::MAX).take(count));
        }
    }
    Ok(())
}

pub(crate) fn xreadgroup(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let reading = parse(cx.now(), args, true)?;
    match reading.min_idle {
        Some(min_idle) => claim_and_read(cx, &reading, min_idle, reply)?,
        None => read_group(cx, &reading, reply)?,
    }
    if reading.streams.len() > 1 && cx.keyspace.is_journaled() {
        let (request, mut by_key) = (reading.request(args.at(0)), HashMap::<_, Vec<_>>::new());
        request
            .numbers()
            .for_each(|number| by_key.entry(request.key(number)).or_default().push(number));
        for (key, numbers) in by_key {
            let part = request.for_keys(&numbers);
            cx.keyspace.explain(key, &part.args().from(0).collect::<Vec<_>>());
        }
    }
    Ok(())
}

fn read_group(
    cx: &mut Context<'_, '_>,
    reading: &Reading<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let Reading { count, group, acknowledged, ref streams, .. } = *reading;
    let (name, consumer) = group.ok_or(NO_GROUP)?;
    let (mut due, mut others) = (Vec::new(), Vec::new());
    // Where the last mention of a stream begins to read new entries. If the request names it repeatedly, the earlier
    // mentions consume them.
    let mut begun: HashMap<&[u8], Option<Id>> = HashMap::new();
    for &(key, last) in streams {
        let stream = cx.keyspace.read::<Stream>(key)?;
        let Some((stream, group)) = stream.and_then(|stream| Some((stream, stream.group(name)?)))
        else {
            return Err(no_group(key, name, IN_XREADGROUP));
        };
        let history = history(last)?;
        if history.is_some() {
            due.push((key, history));
            continue;
        }
        let from = |start| stream.log.range(start, Id::MAX);
        let start = match begun.get(key) {
            Some(start) => start.and_then(|start| from(start).nth(count)).map(|entry| entry.id),
            None => group.last_id().next(),
        };
        if streams.len() > 1 {
            begun.insert(key, start);
        }
        if start.is_some_and(|start| from(start).next().is_some()) {
            due.push((key, None));
        } else {
            others.push(key);
        }
    }
    let now = cx.unix_ms();
    // A consumer also counts as seen if it gets no entries. If the request blocks, that is the time of the request.
    for key in others {
        change_group(cx, (key, name), |group| {
            group.see(consumer, now);
            false
        })?;
    }
    if due.is_empty() {
        reply.null_array();
        return Ok(());
    }
    let before = reply.out.len();
    if acknowledged {
        // New entries are not delivered again, so the request must not fail once it has read them.
        for &(key, history) in &due {
            let Some(start) = history else { continue };
            check_reply(reply, before)?;
            let stream = cx.keyspace.find::<Stream>(key)?;
            let group = stream.and_then(|stream| Some((stream, stream.group(name)?)));
            if let Some((stream, group)) = group {
                let pending = group.pending_of(consumer, start).take(count);
                let entries = pending.map(|pending| (pending.id, stream.log.get(pending.id)));
                put_history(reply, &entries.collect::<Vec<_>>());
            }
        }
        reply.out.truncate(before);
    }
    begin(reply, due.len());
    for (key, history) in due {
        // New entries are read only once, but the history may be read repeatedly.
        if history.is_some() && !acknowledged {
            check_reply(reply, before)?;
        }
        begin_stream(reply, key);
        change_group(cx, (key, name), |group| {
            let Some(start) = history else {
                let entries = group.read(consumer, count, acknowledged, now);
                put_entries(reply, entries.into_iter());
                return true;
            };
            let entries = group.read_again(consumer, start, count, now);
            put_history(reply, &entries);
            !entries.is_empty()
        })?;
    }
    Ok(())
}

/// Executes XREADGROUP with CLAIM. What a stream gives is known only after it has given it, so the parts of the reply
/// are collected first.
fn claim_and_read(
    cx: &mut Context<'_, '_>,
    reading: &Reading<'_>,
    min_idle: u64,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let Reading { count, group, acknowledged, ref streams, .. } = *reading;
    let (name, consumer) = group.ok_or(NO_GROUP)?;
    let mut mentions: HashMap<&[u8], usize> = HashMap::new();
    for &(key, last) in streams {
        if cx.keyspace.read::<Stream>(key)?.and_then(|stream| stream.group(name)).is_none() {
            return Err(no_group(key, name, IN_XREADGROUP));
        }
        history(last)?;
        if *mentions.entry(key).and_modify(|times| *times += 1).or_insert(1) > CLAIMS_OF_STREAM_MAX
        {
            let text =
                format!("ERR with CLAIM, name a stream at most {CLAIMS_OF_STREAM_MAX} times");
            return Err(Error::from(text));
        }
    }
    let claiming = Claiming { consumer, min_idle, count, acknowledged, now: cx.unix_ms() };
    let (mut parts, mut due) = (Output::default(), 0);
    for &(key, last) in streams {
        let (part, history) = (&mut Reply::new(&mut parts, reply.proto), history(last)?);
        change_group(cx, (key, name), |group| {
            if let Some(start) = history {
                let entries = group.read_again(consumer, start, count, claiming.now);
                due += 1;
                begin_stream(part, key);
                put_history(part, &entries);
                return !entries.is_empty();
            }
            let has_grown = group.order_by_age();
            let entries = claiming.take(group);
            if !entries.is_empty() {
                due += 1;
                begin_stream(part, key);
                put_reclaimed(part, &entries);
            }
            has_grown || !entries.is_empty()
        })?;
    }
    if due == 0 {
        reply.null_array();
    } else {
        begin(reply, due);
        reply.append(&mut parts);
    }
    Ok(())
}
