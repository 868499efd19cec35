//! What blocked clients wait for at a key.

use crate::collections::Kind;
use crate::collections::stream::{Id, Stream};
use crate::store::Keyspace;
use std::sync::Arc;

/// Up to this many new entries of a consumer group are counted one by one. For more, the group's lag is used.
const COUNTED_MAX: usize = 16;

/// What a client waits for, or a coordinator wants to be notified of.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Awaited {
    /// Elements of a list or a sorted set. Each is for one client.
    /// Of a string: its value, which is for all, or its fill lease, which is for one.
    Elements(Kind),
    /// An entry of a stream with a greater id. It is for all clients.
    Entry(Id),
    /// New entries for the consumer group of this name, each for one client. If the group is lost, that is for all.
    Group(Arc<[u8]>),
}

impl Awaited {
    /// Returns how many clients a key has something for: `usize::MAX` if for all. The key's shard must be locked. Does not
    /// count as an access.
    pub(crate) fn clients(&self, keyspace: &mut Keyspace<'_>, key: &[u8]) -> usize {
        match self {
            Awaited::Elements(Kind::String) if keyspace.contains(key) => usize::MAX,
            Awaited::Elements(Kind::String) => keyspace.store().map_or(0, |store| {
                usize::from(!store.fills.of(keyspace.db, key, keyspace.now).await_end())
            }),
            Awaited::Elements(kind) => keyspace.elements(key, *kind),
            Awaited::Entry(id) => match keyspace.find::<Stream>(key) {
                Ok(Some(stream)) if entries_after(stream, *id, 1) > 0 => usize::MAX,
                _ => 0,
            },
            Awaited::Group(name) => {
                let stream = keyspace.find::<Stream>(key).ok().flatten();
                stream.and_then(|stream| undelivered(stream, name)).unwrap_or(usize::MAX)
            }
        }
    }
}

/// Counts the entries with a greater id, up to `most`.
fn entries_after(stream: &Stream, id: Id, most: usize) -> usize {
    let start = id.next().filter(|start| *start <= stream.log.last_id());
    start.map_or(0, |start| stream.log.range(start, Id::MAX).take(most).count())
}

/// Returns the number of entries that a group has not got yet, or `None` if there is no such group, or the number is large
/// and unknown.
fn undelivered(stream: &Stream, name: &[u8]) -> Option<usize> {
    let group = stream.group(name)?;
    match entries_after(stream, group.last_id(), COUNTED_MAX) {
        // Clients can set the counters that the lag is computed from.
        COUNTED_MAX => usize::try_from(group.lag()?).ok().filter(|&lag| lag >= COUNTED_MAX),
        count => Some(count),
    }
}
