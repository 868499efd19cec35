//! Executes a command on fetched values in a scratch store, and writes its result back.

use super::nodes::{Fetched, Nodes, unexpected};
use crate::cluster::slot_of;
use crate::command::{Across, Found, Group, Scratch, lookup};
use crate::config::{self, Param, Setting};
use crate::coordinator::plan::gather::MERGED_HERE_MAX;
use crate::coordinator::transaction::attempt::{Halt, SCRATCH, When};
use crate::resp::raw::{elements, text};
use crate::resp::{Args, ArgsBuf, Error, Proto};
use crate::stats::now_us;
use crate::task::spawn_blocking;
use bytes::{Bytes, BytesMut};

/// Asks for the parameters of a node that decide on the encoding of a result.
const ENCODINGS: [&[u8]; 6] = [
    b"CONFIG",
    b"GET",
    b"set-max-intset-entries",
    b"zset-max-listpack-entries",
    b"zset-max-listpack-value",
    b"hll-sparse-max-bytes",
];

/// A job with more commands gets a store of its own, whose tables are freed afterwards.
const REUSING_MAX: usize = 1024;

/// Removes the keys of a request.
fn clear(scratch: &Scratch, args: Args<'_>) {
    let Ok(found) = lookup(args) else { return };
    let keys = || found.row.keys.positions(args).map(|at| args.at(at));
    let mut keyspace = scratch.store.lock_keys(0, scratch.now, keys());
    keys().for_each(|key| drop(keyspace.take_out(key)));
}

/// Returns the reply to a command if none of its keys exists: an error if its arguments are invalid.
pub(super) fn without_keys(proto: Proto, args: Args<'_>) -> Bytes {
    SCRATCH.with_borrow_mut(|scratch| {
        scratch.now = now_us() / 1000;
        let reply = scratch.execute(0, proto, args);
        clear(scratch, args);
        reply
    })
}

struct Job {
    /// The commands that fill the store.
    values: Vec<ArgsBuf>,
    request: (Found, ArgsBuf),
    proto: Proto,
    bulk_max: u64,
    /// The parameters of the result's node, if they matter.
    encodings: Vec<(&'static Param, String)>,
}

impl Job {
    fn is_small(&self) -> bool {
        let (found, args) = (self.request.0, self.request.1.args());
        let bytes: usize = self.values.iter().map(|value| value.args().payload_len()).sum();
        // LCS compares all bytes with each other. Other commands may name a value in each argument.
        let passes = if found.row.group == Group::String { bytes } else { args.len() };
        bytes.saturating_mul(passes) <= MERGED_HERE_MAX
    }

    /// Returns the reply, and the value of the destination.
    fn run(&self, scratch: &mut Scratch) -> Result<(Bytes, Option<Fetched>), Error> {
        // Only the nodes decide what has expired.
        scratch.now = 0;
        scratch.server.config.set_number_of(Setting::ProtoMaxBulkLen, self.bulk_max);
        // A source that became a listpack here would lose its scores of -0.
        let entries = scratch.server.config.number_of(Setting::ZsetMaxListpackEntries);
        scratch.server.config.set_number_of(Setting::ZsetMaxListpackEntries, 0);
        let mut replies =
            self.values.iter().map(|value| scratch.execute(0, self.proto, value.args()));
        let error = replies.find(|reply| reply.starts_with(b"-"));
        scratch.server.config.set_number_of(Setting::ZsetMaxListpackEntries, entries);
        if let Some(error) = error {
            return Err(unexpected(&error));
        }
        for (param, value) in &self.encodings {
            scratch.server.config.set(param, value).ok();
        }
        let (found, args) = (self.request.0, self.request.1.args());
        let reply = scratch.execute(0, self.proto, args);
        let Some(key) = found.row.destination(args) else { return Ok((reply, None)) };
        let bytes_max = self.bulk_max.to_string();
        let fetch = ArgsBuf::build(&[b"LARDER", b"FETCH", key, bytes_max.as_bytes(), b"VALUE"]);
        Ok((reply, Fetched::parse(&scratch.execute(0, self.proto, fetch.args()))?))
    }

    /// Does the same in the store of this thread, since a new one takes longer than most jobs.
    fn run_here(&self) -> Result<(Bytes, Option<Fetched>), Error> {
        if self.values.len() > REUSING_MAX {
            return self.run(&mut Scratch::default());
        }
        SCRATCH.with_borrow_mut(|scratch| {
            let done = self.run(scratch);
            self.values.iter().for_each(|value| clear(scratch, value.args()));
            clear(scratch, self.request.1.args());
            done
        })
    }
}

/// Returns the command that puts a fetched value into the store of a job.
pub(super) fn put(key: &[u8], parcel: &[u8]) -> ArgsBuf {
    ArgsBuf::build(&[b"LARDER", b"PUT", key, parcel])
}

/// Returns the strings in an array or a map.
pub(super) fn texts(reply: &[u8]) -> impl Iterator<Item = &[u8]> {
    elements(reply).into_iter().flatten().filter_map(move |at| text(&reply[at]))
}

/// Asks the node of a key for [`ENCODINGS`].
async fn encodings(
    nodes: &mut Nodes<'_>,
    key: &[u8],
) -> Result<Vec<(&'static Param, String)>, Halt> {
    if let Some(known) = nodes.attempt.settings_at(nodes.attempt.primary(slot_of(key))?) {
        return Ok(known);
    }
    let (request, mut encoded, mode) =
        (ArgsBuf::build(&ENCODINGS), BytesMut::new(), nodes.mode(""));
    request.args().encode_into(&mut encoded);
    let to = (nodes.attempt.primary(slot_of(key))?, lookup(request.args())?);
    nodes.attempt.send_part(to, &encoded, mode, When::Now).await?;
    let reply = nodes.attempt.replies().await?.pop().unwrap_or_default();
    let mut words = texts(&reply);
    let next =
        || Some((config::find(words.next()?)?, String::from_utf8_lossy(words.next()?).into()));
    Ok(std::iter::from_fn(next).collect())
}

/// Executes a command on a store that the commands in `values` have filled, and stores its result at the node.
pub(super) async fn execute(
    nodes: &mut Nodes<'_>,
    request @ (found, args): (Found, Args<'_>),
    values: Vec<ArgsBuf>,
) -> Result<Bytes, Halt> {
    let encodings = match found.row.destination(args) {
        Some(key) if !matches!(found.row.group, Group::Bitmap | Group::Generic) => {
            encodings(nodes, key).await?
        }
        _ => Vec::new(),
    };
    let (proto, bulk_max) = (nodes.proto, nodes.setting(Setting::ProtoMaxBulkLen));
    let job = Job { values, request: (found, args.to_owned()), proto, bulk_max, encodings };
    let (reply, result) = if job.is_small() {
        job.run_here()?
    } else {
        let done = spawn_blocking(move || job.run_here()).await;
        done.map_err(|_| Error::new("ERR the reply can't be computed"))??
    };
    store(nodes, request, reply, result).await
}

/// Writes the result of a command to its destination, if it has one and has not failed. Returns the reply.
pub(super) async fn store(
    nodes: &mut Nodes<'_>,
    (found, args): (Found, Args<'_>),
    reply: Bytes,
    result: Option<Fetched>,
) -> Result<Bytes, Halt> {
    // Of the other strategies, only SORT stores a result.
    let event = if let Across::Store { event } = found.across { event } else { "l:sortstore" };
    match (found.row.destination(args).filter(|_| !reply.starts_with(b"-")), result) {
        (Some(key), Some(value)) => nodes.put(key, value, event).await?,
        (Some(key), None) => nodes.write(&[b"UNLINK", key], "").await?,
        (None, _) => {}
    }
    Ok(reply)
}
