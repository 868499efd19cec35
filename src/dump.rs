//! The format of values in DUMP and RESTORE: that of Redis's snapshots, followed by a version and a checksum.
//!
//! redis-server 7.0 and later can read the payloads that are written here; those of hashes with fields that expire need
//! 7.4. All encodings of redis-server up to 8.8 and of Valkey up to 9.1 can be read. Payloads are untrusted: reading
//! one takes no more memory than its content can need, including compressed strings.

pub(crate) mod aof;
mod frozen;
mod kind;
mod limits;
mod lzf;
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

pub use limits::Limits;
pub(crate) use portions::{Assembly, Portions, append_part};
#[cfg(any(test, fuzzing))]
pub use rdb::decode_file;
pub(crate) use read::Refusal;
pub use read::Unreadable;
pub(crate) use streams::StreamFormat;

pub(crate) use frozen::Frozen;

use crate::collections::{Collection, Object};
use crate::store::Value;
use bytes::Bytes;
use crc::{CRC_64_REDIS, Crc, Table};
use read::Reader;

/// The version that redis-server 7.0 writes.
const VERSION: u16 = 10;
/// The version of redis-server 7.4, for what 7.0 cannot express. Earlier releases of Larder read no later one.
const VERSION_7_4: u16 = 12;
/// The latest version of redis-server that can be read: that of 8.8.
const VERSION_MAX: u16 = 14;
/// The version of Valkey 9, which numbers the encodings after [`kind::STREAM_3`] in its own way.
const VERSION_VALKEY: u16 = 80;

/// Maximum total size of the libraries in a payload, in bytes.
const LIBRARIES_BYTES_MAX: usize = 64 << 20;

static CRC: Crc<u64, Table<16>> = Crc::<u64, Table<16>>::new(&CRC_64_REDIS);

/// A decoded value.
pub enum Decoded {
    /// A string.
    Str(Bytes),
    /// A collection.
    Object(Object),
}

impl Decoded {
    /// Returns the value in the form that the store returns.
    pub fn value(&self) -> Value<'_> {
        match self {
            Decoded::Str(string) => Value::Str(string.into()),
            Decoded::Object(object) => Value::Collection(object.as_ref()),
        }
    }

    /// Returns its size in bytes.
    pub fn bytes(&self) -> usize {
        match self {
            Decoded::Str(bytes) => bytes.len(),
            Decoded::Object(object) => object.heap_bytes(),
        }
    }
}

/// Encodes a value.
pub fn encode(value: Value<'_>) -> Vec<u8> {
    let mut out = Vec::new();
    write::value(&mut out, value);
    with_footer(out)
}

/// Encodes a value as [`encode`] does, but a stream in a chosen format.
pub(crate) fn encode_as(value: Value<'_>, format: StreamFormat) -> Vec<u8> {
    let Value::Collection(Collection::Stream(stream)) = value else { return encode(value) };
    let mut out = Vec::new();
    streams::write_spilling(&mut out, stream, (kind::STREAM_2, format), &mut |_| {});
    with_footer(out)
}

/// Encodes a value for another node. Unlike [`encode`], this includes when the consumers of a stream were last active,
/// which redis-server 7.0 cannot read.
pub fn encode_whole(value: Value<'_>) -> Vec<u8> {
    let Value::Collection(Collection::Stream(stream)) = value else { return encode(value) };
    let mut out = Vec::new();
    streams::write(&mut out, stream, kind::STREAM_3);
    with_footer(out)
}

/// Appends the version and the checksum to an encoded value.
fn with_footer(mut out: Vec<u8>) -> Vec<u8> {
    let is_new = matches!(out.first(), Some(&(kind::HASH_EXPIRING | kind::STREAM_3)));
    out.extend_from_slice(&if is_new { VERSION_7_4 } else { VERSION }.to_le_bytes());
    let checksum = CRC.checksum(&out);
    out.extend_from_slice(&checksum.to_le_bytes());
    out
}

/// Decodes a value.
///
/// # Errors
///
/// The payload is damaged, or in an unknown format.
pub fn decode(payload: &[u8], limits: Limits) -> Result<Decoded, Unreadable> {
    Ok(decode_or_explain(payload, limits)?)
}

/// Like [`decode`], but tells an intact value that Larder cannot hold from an invalid one.
pub(crate) fn decode_or_explain(payload: &[u8], limits: Limits) -> Result<Decoded, Refusal> {
    let (content, version) = content(payload).ok_or(Unreadable::Footer)?;
    let mut reader = Reader { rest: content, room: limits.bytes / 4 };
    match reader.byte()? {
        kind::STRING => Ok(Decoded::Str(Bytes::copy_from_slice(&reader.string()?))),
        kind if version == VERSION_VALKEY && kind > kind::STREAM_3 => {
            values::of_valkey(kind, &mut reader, limits).map(Decoded::Object)
        }
        kind => values::object(kind, &mut reader, limits).map(Decoded::Object),
    }
}

/// Encodes libraries of functions.
pub fn encode_libraries<'a>(codes: impl Iterator<Item = &'a [u8]>) -> Vec<u8> {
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
/// The same as for [`decode`].
pub fn decode_libraries(payload: &[u8]) -> Result<Vec<Vec<u8>>, Unreadable> {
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
    let is_known = version <= VERSION_MAX || version == VERSION_VALKEY;
    (is_known && CRC.checksum(signed) == u64::from_le_bytes(*checksum))
        .then_some((content, version))
}
