//! Writes the parts of an RDB file.

pub(crate) use super::rdb::END;
use super::rdb::{DATABASE, DEADLINE_MS, FIELD, FREQUENCY, IDLE, SEARCH_INDEX};
use super::scalars::{number, string};
use super::{CRC, Frozen, OwnedValue, StreamFormat, kind, streams, write};
use crate::collections::hash::Entry;
use crate::collections::{Collection, HashRef};
use crate::resp::REDIS_VERSION;
use crate::store::{Outline, Str, ValueRef};
use bytes::Bytes;
use crc::{Digest, Table};

/// A record is passed on in parts of about this many bytes.
pub(crate) const PART_BYTES: usize = 64 * 1024;

/// What becomes of the TTLs of hash fields. No format that has them is read by both Redis and Valkey.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum FieldTtls {
    /// There must be none.
    Refuse,
    /// The format of Redis 7.4.
    Redis,
    /// The format of Valkey 9.
    Valkey,
    /// The fields are written without them.
    Drop,
}

impl FieldTtls {
    pub(crate) const ALL: [Self; 4] = [Self::Refuse, Self::Redis, Self::Valkey, Self::Drop];
    pub(crate) const NAMES: [&str; 4] = ["refuse", "redis", "valkey", "drop"];

    pub(crate) fn named(name: &[u8]) -> Option<Self> {
        Self::ALL.into_iter().find(|choice| name.eq_ignore_ascii_case(choice.name().as_bytes()))
    }

    pub(crate) fn name(self) -> &'static str {
        Self::NAMES[self as usize]
    }

    fn are_kept(self) -> bool {
        matches!(self, Self::Redis | Self::Valkey)
    }
}

/// How to write what not all servers read alike.
#[derive(Clone, Copy)]
pub(crate) struct Dialect {
    pub(crate) field_ttls: FieldTtls,
    pub(crate) streams: StreamFormat,
}

/// The checksum of a file so far.
pub(crate) type Checksum = Digest<'static, u64, Table<16>>;

pub(crate) fn checksum() -> Checksum {
    CRC.digest()
}

/// Returns the beginning of a file, with the commands that create its search indexes, and its libraries of functions.
pub(crate) fn header<'a>(
    field_ttls: FieldTtls,
    unix_s: u64,
    indexes: &[String],
    libraries: impl Iterator<Item = &'a [u8]>,
) -> Vec<u8> {
    let mut out = Vec::from(match field_ttls {
        FieldTtls::Refuse | FieldTtls::Drop => "REDIS0010",
        FieldTtls::Redis => "REDIS0012",
        FieldTtls::Valkey => "VALKEY080",
    });
    let ctime = unix_s.to_string();
    let fields = [(&b"redis-ver"[..], REDIS_VERSION), (b"ctime", &ctime)];
    let indexes = indexes.iter().map(|command| (SEARCH_INDEX, command.as_str()));
    for (name, value) in fields.into_iter().chain(indexes) {
        out.push(FIELD);
        string(&mut out, name);
        string(&mut out, value.as_bytes());
    }
    for code in libraries {
        out.push(kind::LIBRARY);
        string(&mut out, code);
    }
    out
}

/// Returns what precedes the keys of a database.
pub(crate) fn database(db: u8) -> Vec<u8> {
    let mut out = vec![DATABASE];
    number(&mut out, db.into());
    out
}

/// A key as it was at one moment. A large value shares its memory with the store, until that changes it.
pub(crate) struct Record<V = OwnedValue> {
    pub(crate) key: Bytes,
    pub(crate) expires_at: Option<u64>,
    value: V,
    idle_s: u64,
    frequency: Option<u8>,
    now: u64,
}

impl Record<Frozen> {
    pub(crate) fn of(key: Str<'_>, outline: Outline<'_>, now: u64) -> Self {
        let Outline { value, expires_at, idle_s, frequency, .. } = outline;
        Record { key: key.to_bytes(), expires_at, value: Frozen::of(value), idle_s, frequency, now }
    }

    pub(crate) fn value_mut(&mut self) -> &mut Frozen {
        &mut self.value
    }

    /// Opens the value, unless that is unreadable, and adds milliseconds to all times.
    pub(crate) fn open(self, shift_ms: i64) -> Option<Record> {
        let Record { key, expires_at, value, idle_s, frequency, now } = self;
        let shift = |time: u64| time.saturating_add_signed(shift_ms).clamp(1, i64::MAX as u64);
        let value = value.open()?;
        let value = super::with_shifted_fields(value.value(), shift_ms).unwrap_or(value);
        Some(Record {
            key,
            expires_at: expires_at.map(shift),
            value,
            idle_s,
            frequency,
            now: shift(now),
        })
    }
}

impl Record {
    fn expiring_hash(&self) -> Option<HashRef<'_>> {
        let ValueRef::Collection(Collection::Hash(hash)) = self.value.value() else { return None };
        hash.next_expiry().map(|_| hash)
    }

    /// Returns whether it is a hash whose fields have all expired.
    pub(crate) fn is_vacant(&self) -> bool {
        self.expiring_hash().is_some_and(|hash| hash.iter(self.now).next().is_none())
    }

    pub(crate) fn needs_module(&self) -> bool {
        matches!(self.value.value(), ValueRef::Extension(_))
    }

    pub(crate) fn fields_with_ttl(&self) -> u64 {
        let fields = self.expiring_hash().into_iter().flat_map(|hash| hash.iter(self.now));
        fields.filter(|field| field.expires_at.is_some()).count() as u64
    }

    /// Encodes it, and passes it on in parts. `out` is an empty buffer, and is left so. Returns whether it is a stream
    /// whose format matters.
    pub(crate) fn write(
        &self,
        Dialect { field_ttls, streams: format }: Dialect,
        out: &mut Vec<u8>,
        mut emit: impl FnMut(&[u8]),
    ) -> bool {
        let mut has_mattered = false;
        if let Some(deadline) = self.expires_at {
            out.push(DEADLINE_MS);
            out.extend_from_slice(&deadline.to_le_bytes());
        }
        match self.frequency {
            Some(frequency) => out.extend_from_slice(&[FREQUENCY, frequency]),
            None => {
                out.push(IDLE);
                number(out, self.idle_s);
            }
        }
        // The name stands between the first byte of the value and its rest.
        let mut name_at = Some(out.len() + 1);
        let mut flush = |out: &mut Vec<u8>| {
            if let Some(at) = name_at.take() {
                let rest = out.len() - at;
                string(out, &self.key);
                out[at..].rotate_left(rest);
            }
            out.chunks(PART_BYTES).for_each(&mut emit);
            out.clear();
        };
        let spill = &mut |out: &mut Vec<u8>| {
            if out.len() >= PART_BYTES {
                flush(out);
            }
        };
        match (self.value.value(), self.expiring_hash()) {
            (_, Some(hash)) => expiring_hash(out, hash, self.now, field_ttls, spill),
            (ValueRef::Str(long), _) if long.len() > PART_BYTES => {
                out.push(kind::STRING);
                number(out, long.len() as u64);
                for part in long.chunks(PART_BYTES) {
                    out.extend_from_slice(part);
                    spill(out);
                }
            }
            (ValueRef::Collection(Collection::Stream(stream)), _) => {
                let kind = if field_ttls.are_kept() { kind::STREAM_3 } else { kind::STREAM_2 };
                has_mattered = streams::write_spilling(out, stream, (kind, format), spill);
            }
            (value, _) => write::value_spilling(out, value, spill),
        }
        flush(out);
        has_mattered
    }
}

/// Appends the fields of a hash that have not expired.
fn expiring_hash(
    out: &mut Vec<u8>,
    hash: HashRef<'_>,
    now: u64,
    field_ttls: FieldTtls,
    spill: &mut impl FnMut(&mut Vec<u8>),
) {
    if field_ttls == FieldTtls::Redis {
        // Redis removes the expired ones itself.
        return write::value_spilling(out, ValueRef::Collection(Collection::Hash(hash)), spill);
    }
    let has_ttls = field_ttls == FieldTtls::Valkey;
    out.push(if has_ttls { kind::VALKEY_HASH_EXPIRING } else { kind::HASH });
    number(out, hash.iter(now).count() as u64);
    for Entry { field, value, expires_at } in hash.iter(now) {
        string(out, field);
        string(out, value);
        if has_ttls {
            out.extend_from_slice(&expires_at.unwrap_or(u64::MAX).to_le_bytes());
        }
        spill(out);
    }
}
