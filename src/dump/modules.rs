//! The values of Redis's modules: the id of their type, and fields that each follow a tag.

use super::kind;
use super::read::{Reader, Refusal, Text, Unreadable};
use super::scalars::number;
use crate::extensions::{self, Extension, ExtensionType, Field, FieldWriter, LoadError};

/// The tags.
pub(super) const END: u64 = 0;
pub(super) const SIGNED: u64 = 1;
pub(super) const UNSIGNED: u64 = 2;
pub(super) const FLOAT: u64 = 3;
pub(super) const DOUBLE: u64 = 4;
pub(super) const STRING: u64 = 5;

/// An id has nine of these letters, six bits each, before the version.
const LETTERS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
const VERSION_BITS: u32 = 10;
/// No registered type has more fields. Without a limit, the list could take many times the memory of the payload.
const FIELDS_MAX: usize = 1 << 16;

impl From<LoadError> for Refusal {
    fn from(error: LoadError) -> Self {
        match error {
            LoadError::Invalid => Unreadable::Content.into(),
            LoadError::Unsupported(what) => Refusal::Unsupported(what),
        }
    }
}

/// Returns the name in the id of a type.
pub(super) fn name(id: u64) -> String {
    (0..9).map(|at| char::from(LETTERS[(id >> (58 - 6 * at)) as usize & 63])).collect()
}

/// Returns the registered type with an id, or else what to call its values.
pub(super) fn registered(id: u64) -> Result<&'static ExtensionType, &'static str> {
    let name = name(id);
    extensions::named(&name).ok_or(match name.as_str() {
        "MBbloomCF" => "a cuckoo filter (CF.ADD)",
        "CMSk-TYPE" => "a count-min sketch (CMS.INCRBY)",
        "TopK-TYPE" => "a top-k sketch (TOPK.ADD)",
        "TDIS-TYPE" => "a t-digest (TDIGEST.ADD)",
        "TSDB-TYPE" => "a time series (TS.ADD)",
        "bloomfltr" => "a Bloom filter of Valkey, whose hash is not Redis's",
        _ => "a vector set or a value of a module",
    })
}

/// Reads what follows the type byte.
pub(super) fn read(reader: &mut Reader<'_>) -> Result<Box<dyn Extension>, Refusal> {
    let (id, mut fields) = (reader.number()?, Vec::new());
    let load = registered(id).map_err(Refusal::Unsupported)?.load;
    // A value with unexpected fields may be of a version that `load` refuses by name.
    let is_whole = loop {
        fields.push(match reader.number()? {
            END => break true,
            _ if fields.len() == FIELDS_MAX => break false,
            UNSIGNED => Field::Unsigned(reader.number()?),
            DOUBLE => Field::Double(f64::from_le_bytes(reader.array()?)),
            STRING => Field::String(match reader.string()? {
                Text::Slice(bytes) => bytes.into(),
                Text::Own(bytes) => bytes.into_vec().into(),
            }),
            _ => break false,
        });
    };
    let value = load((id % (1 << VERSION_BITS)) as u16, &fields)?;
    if is_whole { Ok(value) } else { Err(Unreadable::Content.into()) }
}

/// Appends a value. Within long strings, `spill` may take what has been written.
pub(super) fn write(out: &mut Vec<u8>, value: &dyn Extension, spill: &mut dyn FnMut(&mut Vec<u8>)) {
    let ExtensionType { name, rdb_version, .. } = value.extension_type();
    let letters = name.bytes().filter_map(|letter| memchr::memchr(letter, LETTERS));
    let name = letters.fold(0, |id, letter| id << 6 | letter as u64);
    out.push(kind::MODULE);
    number(out, name << VERSION_BITS | u64::from(*rdb_version));
    value.save(&mut Writer { out, spill });
    number(out, END);
}

struct Writer<'a> {
    out: &'a mut Vec<u8>,
    spill: &'a mut dyn FnMut(&mut Vec<u8>),
}

impl FieldWriter for Writer<'_> {
    fn unsigned(&mut self, value: u64) {
        number(self.out, UNSIGNED);
        number(self.out, value);
    }

    fn double(&mut self, value: f64) {
        number(self.out, DOUBLE);
        self.out.extend_from_slice(&value.to_le_bytes());
    }

    fn begin_string(&mut self, len: usize) {
        number(self.out, STRING);
        number(self.out, len as u64);
    }

    fn append(&mut self, bytes: &[u8]) {
        self.out.extend_from_slice(bytes);
        (self.spill)(self.out);
    }
}
