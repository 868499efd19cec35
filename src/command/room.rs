//! Estimates the memory that a write needs, before it is executed.

use super::types::streams::trimmed_bytes;
use crate::resp::Args;
use crate::spec::{Group, Spec, flag};
use crate::state::Server;
use crate::store::{Access, Bound, Error, Keyspace, Leaves, Outline, Policy};

/// With at most this many arguments, the overhead of their elements hardly matters.
const FEW_ARGUMENTS: usize = 32;

/// Returns how many bytes the arguments of a write may take in the store. Commands whose results can be larger than
/// that make room themselves.
#[inline]
pub(crate) fn stored_bytes(spec: &Spec, args: Args<'_>) -> usize {
    let payload = args.payload_len();
    if args.len() <= FEW_ARGUMENTS {
        return payload;
    }
    // Lengths and index entries for each argument, and eighths of the payload for the rounding of the allocator.
    let (each, eighths) = match spec.group {
        Group::List | Group::Stream => (4, 1),
        Group::Set | Group::Hash => (8, 2),
        // Members that have the same score as many others are stored twice.
        Group::SortedSet | Group::Geo => (16, 10),
        Group::String => (16, 1),
        _ => (0, 0),
    };
    payload + each * args.len() + payload / 8 * eighths
}

/// Returns how much memory a write frees by trimming a collection that may fill the store. To make room for it first
/// would fail, or evict the collection. With `noeviction` this does not count, as in Redis.
#[inline]
pub(crate) fn freed_bytes(
    server: &Server,
    keyspace: &mut Keyspace<'_>,
    spec: &Spec,
    args: Args<'_>,
) -> usize {
    let counts = spec.has(flag::TRIMS)
        && keyspace.has_large_shard()
        && keyspace.store().is_some_and(|store| store.budget.policy() != Policy::NoEviction);
    if counts { trimmed_bytes(server, keyspace, args).unwrap_or(0) } else { 0 }
}

/// Makes room for a write whose shards are locked.
///
/// # Errors
/// As [`Keyspace::make_room`], [`Keyspace::check_growth`] and [`Keyspace::check_bound`].
#[inline]
pub(crate) fn make_room(
    server: &Server,
    keyspace: &mut Keyspace<'_>,
    spec: &Spec,
    args: Args<'_>,
) -> Result<(), Error> {
    let bytes = stored_bytes(spec, args);
    if freed_bytes(server, keyspace, spec, args) >= bytes {
        return Ok(());
    }
    if keyspace.is_near_ceiling(bytes) {
        let bound = bound_of(keyspace, spec, args);
        keyspace.check_bound(bound, bytes)?;
    }
    if adds_elements(spec) {
        keyspace.check_growth(args.at(1), bytes)?;
    }
    keyspace.make_room(bytes)
}

/// Returns what limits a write whose shards are locked. At the ceiling of exempt keys, workers must still be able to move
/// jobs between lists, and sessions to be saved again.
pub(crate) fn bound_of(keyspace: &mut Keyspace<'_>, spec: &Spec, args: Args<'_>) -> Bound {
    // COPY knows its database, and checks by itself.
    if spec.has(flag::NAMES_DB) {
        return Bound::Limit;
    }
    let (leaves, mut bound) = (leaves(spec), Bound::Limit);
    for (&range, touch) in spec.keys.ranges.iter().zip(spec.touches) {
        let flags = touch.flags_of(spec, args);
        for key in spec.keys.positions_in(range, args).map(|at| args.at(at)) {
            let size = |view: Outline<'_>| view.charged;
            if flags.contains(&"insert") || flags.contains(&"update") {
                let of_key = keyspace.bound_of(key, leaves, args.payload_len());
                let is_replaced = of_key == Bound::Ceiling
                    && !flags.contains(&"insert")
                    && spec.group == Group::String
                    && keyspace.outline(key, Access::Write).map_or(0, size) >= args.payload_len();
                bound = bound.max(if is_replaced { Bound::Limit } else { of_key });
            } else if flags.contains(&"delete") && keyspace.is_exempt(key) {
                return Bound::Limit;
            }
        }
    }
    bound
}

/// Returns what a write leaves under its keys. Commands that replace a key by any value, such as RESTORE, check by themselves.
pub(super) fn leaves(spec: &Spec) -> Leaves {
    let sets = matches!(spec.group, Group::String | Group::Bitmap | Group::Generic);
    if sets && !spec.has(flag::IN_PLACE) && !spec.has(flag::EXTENSION) {
        Leaves::Cached
    } else {
        Leaves::Changed
    }
}

/// Returns whether a command may add to the collection of its only key.
#[inline]
pub(crate) fn adds_elements(spec: &Spec) -> bool {
    use Group::{Geo, Hash, List, Set, SortedSet, Stream};
    (matches!(spec.group, List | Set | Hash | SortedSet | Stream | Geo)
        || spec.has(flag::EXTENSION))
        && spec.keys.is_one()
        && spec.has(flag::DENYOOM)
}
