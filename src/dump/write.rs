//! Writes values in formats that every redis-server since 7.0 can read.

use super::scalars::{number, string};
use super::{StreamFormat, kind, modules, streams};
use crate::collections::hash::Entry;
use crate::collections::{Collection, HashRef};
use crate::store::ValueRef;

/// Appends a value.
pub(super) fn value(out: &mut Vec<u8>, value: ValueRef<'_>) {
    value_spilling(out, value, &mut |_| {});
}

/// Appends a value. After each element, `spill` may take what has been written.
pub(super) fn value_spilling(
    out: &mut Vec<u8>,
    value: ValueRef<'_>,
    spill: &mut impl FnMut(&mut Vec<u8>),
) {
    match value {
        ValueRef::Str(bytes) => {
            // Almost exactly the size of the payload, footer included.
            out.reserve_exact(bytes.len() + 20);
            out.push(kind::STRING);
            string(out, &bytes);
        }
        ValueRef::Extension(extension) => {
            extension.with_object(|it| modules::write(out, it, spill))
        }
        ValueRef::Collection(Collection::List(list)) => {
            let len = begin(out, kind::LIST, list.len());
            list.iter(0..len).for_each(|element| {
                string(out, element);
                spill(out);
            });
        }
        ValueRef::Collection(Collection::Set(set)) => {
            begin(out, kind::SET, set.len());
            set.iter().for_each(|member| {
                string(out, member);
                spill(out);
            });
        }
        ValueRef::Collection(Collection::Hash(hash)) => self::hash(out, hash, spill),
        ValueRef::Collection(Collection::Stream(stream)) => {
            let kind = streams::kind_of(stream, kind::STREAM_2);
            streams::write_spilling(out, stream, (kind, StreamFormat::Old), spill);
        }
        ValueRef::Collection(Collection::Zset(zset)) => {
            let len = begin(out, kind::ZSET_2, zset.len());
            for (member, score) in zset.iter(0..len) {
                string(out, member);
                out.extend_from_slice(&score.to_le_bytes());
                spill(out);
            }
        }
    }
}

/// Appends the type and length of a collection. Returns the length.
fn begin(out: &mut Vec<u8>, kind: u8, len: usize) -> usize {
    out.push(kind);
    number(out, len as u64);
    len
}

/// Appends a hash, including expired fields. Expiring fields need the format of redis-server 7.4.
fn hash(out: &mut Vec<u8>, hash: HashRef<'_>, spill: &mut impl FnMut(&mut Vec<u8>)) {
    let first = hash.next_expiry();
    match first {
        Some(first) => {
            out.push(kind::HASH_EXPIRING);
            out.extend_from_slice(&first.to_le_bytes());
            number(out, hash.len() as u64);
        }
        None => _ = begin(out, kind::HASH, hash.len()),
    }
    for Entry { field, value, expires_at } in hash.iter(0) {
        if let Some(first) = first {
            number(out, expires_at.map_or(0, |time| time - first + 1));
        }
        string(out, field);
        string(out, value);
        spill(out);
    }
}
