//! The format of values in DUMP and RESTORE: that of Redis's snapshots, followed by a version and a checksum.
//!
//! redis-server 7.0 and later can read the payloads that are written here. Those of hashes with fields that expire need
//! 7.4, and those of streams with released entries 8.8. The encodings of redis-server up to 8.12 and of Valkey up to 9.2
//! can be read. Payloads are untrusted: reading one takes no more memory than its content can need, including compressed
//! strings.

pub(crate) mod aof;
mod frozen;
mod kind;
mod limits;
mod lzf;
mod modules;
mod packed;
pub(crate) mod peek;
mod portions;
pub(crate) mod rdb;
pub(crate) mod rdb_writer;
mod read;
mod scalars;
mod streams;
#[cfg(test)]
mod tests;
mod values;
mod write;

pub(crate) use limits::Limits;
pub(crate) use portions::{
    Assembly, ON_DISK, Portions, append_part, append_shifted, with_shifted_fields,
};
#[cfg(any(test, fuzzing))]
pub use rdb::decode_file;
pub(crate) use read::Refusal;
pub(crate) use read::Unreadable;
pub(crate) use streams::StreamFormat;

pub(crate) use frozen::Frozen;

use crate::collections::Collection;
pub(crate) use crate::store::OwnedValue;
use crate::store::{AnyObject, ValueRef};
use bytes::Bytes;
use crc::{CRC_64_REDIS, Crc, Table};
use read::Reader;

/// The version that redis-server 7.0 writes.
const VERSION: u16 = 10;
/// The version of redis-server 7.4, for what 7.0 cannot express. Earlier releases of Larder read no later one.
const VERSION_7_4: u16 = 12;
/// The version of redis-server 8.8, for streams with released entries.
const VERSION_8_8: u16 = 14;
/// The version of redis-server 8.10, since which it replicates HIMPORT as a RESTORE without a checksum.
const VERSION_8_10: u16 = 15;
/// The latest version of redis-server that can be read: that of 8.12.
const VERSION_MAX: u16 = 17;
/// The versions of Valkey 9.0 and 9.2, which number the encodings after [`kind::STREAM_3`] in their own way.
const VERSIONS_VALKEY: [u16; 2] = [80, 81];

/// Maximum total size of the libraries in a payload, in bytes.
const LIBRARIES_BYTES_MAX: usize = 64 << 20;

static CRC: Crc<u64, Table<16>> = Crc::<u64, Table<16>>::new(&CRC_64_REDIS);

fn encode_plain(value: ValueRef<'_>) -> Vec<u8> {
    let mut out = Vec::new();
    write::value(&mut out, value);
    with_footer(out)
}

/// Encodes a value for DUMP, a stream in a chosen format. Also returns whether a server that expects the other format may
/// accept the payload, and crash on it later.
pub(crate) fn encode_as(value: ValueRef<'_>, format: StreamFormat) -> (Vec<u8>, bool) {
    let ValueRef::Collection(Collection::Stream(stream)) = value else {
        return (encode_plain(value), false);
    };
    let mut out = Vec::new();
    let kind = streams::kind_of(stream, kind::STREAM_2);
    let has_mattered = streams::write_spilling(&mut out, stream, (kind, format), &mut |_| {});
    // Servers that expect the old format refuse this kind.
    (with_footer(out), has_mattered && kind != kind::STREAM_5)
}

/// Encodes a value for another node. Unlike DUMP, this includes when the consumers of a stream were last active,
/// which redis-server 7.0 cannot read.
pub(crate) fn encode_for_node(value: ValueRef<'_>) -> Vec<u8> {
    let ValueRef::Collection(Collection::Stream(stream)) = value else {
        return encode_plain(value);
    };
    let mut out = Vec::new();
    let kind = streams::kind_of(stream, kind::STREAM_3);
    streams::write_spilling(&mut out, stream, (kind, StreamFormat::Old), &mut |_| {});
    with_footer(out)
}

/// Appends the version and the checksum to an encoded value.
fn with_footer(mut out: Vec<u8>) -> Vec<u8> {
    let version = match out.first() {
        Some(&(kind::HASH_EXPIRING | kind::STREAM_3)) => VERSION_7_4,
        Some(&kind::STREAM_5) => VERSION_8_8,
        _ => VERSION,
    };
    out.extend_from_slice(&version.to_le_bytes());
    let checksum = CRC.checksum(&out);
    out.extend_from_slice(&checksum.to_le_bytes());
    out
}

/// Decodes a value. Tells an intact value that Larder cannot hold from an invalid one.
pub(crate) fn decode_or_explain(payload: &[u8], limits: Limits) -> Result<OwnedValue, Refusal> {
    let (content, version) = content(payload).ok_or(Unreadable::Footer)?;
    let mut reader = Reader { rest: content, room: limits.bytes / 4 };
    match reader.byte()? {
        kind::STRING => Ok(OwnedValue::Str(Bytes::copy_from_slice(&reader.string()?))),
        kind::MODULE => Ok(OwnedValue::Object(AnyObject::Extension(modules::read(&mut reader)?))),
        kind if VERSIONS_VALKEY.contains(&version) && kind > kind::STREAM_3 => {
            values::of_valkey(kind, &mut reader, limits).map(|it| OwnedValue::Object(it.into()))
        }
        kind => values::object(kind, &mut reader, limits).map(|it| OwnedValue::Object(it.into())),
    }
}

/// Encodes libraries of functions.
pub(crate) fn encode_libraries<'a>(codes: impl Iterator<Item = &'a [u8]>) -> Vec<u8> {
    let mut out = Vec::new();
    for code in codes {
        out.push(kind::LIBRARY);
        scalars::string(&mut out, code);
    }
    out.extend_from_slice(&VERSION.to_le_bytes());
    let checksum = CRC.checksum(&out);
    out.extend_from_slice(&checksum.to_le_bytes());
    out
}

/// Decodes libraries of functions.
///
/// # Errors
///
/// The same as for [`decode_or_explain`].
pub(crate) fn decode_libraries(payload: &[u8]) -> Result<Vec<Vec<u8>>, Unreadable> {
    let (content, _) = content(payload).ok_or(Unreadable::Footer)?;
    let mut reader = Reader { rest: content, room: LIBRARIES_BYTES_MAX };
    let mut codes = Vec::new();
    while !reader.rest.is_empty() {
        if reader.byte()? != kind::LIBRARY {
            return Err(Unreadable::Content);
        }
        codes.push(reader.string()?.to_vec());
    }
    Ok(codes)
}

/// Returns the content before the footer and the version, if the footer is valid.
fn content(payload: &[u8]) -> Option<(&[u8], u16)> {
    let (signed, checksum) = payload.split_last_chunk::<8>()?;
    let (content, version) = signed.split_last_chunk::<2>()?;
    let version = u16::from_le_bytes(*version);
    let is_known = version <= VERSION_MAX || VERSIONS_VALKEY.contains(&version);
    let is_unchecked = (VERSION_8_10..=VERSION_MAX).contains(&version) && *checksum == [0; 8];
    (is_known && (is_unchecked || CRC.checksum(signed) == u64::from_le_bytes(*checksum)))
        .then_some((content, version))
}
