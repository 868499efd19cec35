//! Reads the RDB files of redis-server and Valkey, one key at a time.
//!
//! A value is not decoded here: the reader finds its end, and returns it as a payload of DUMP. Files are untrusted, so
//! memory is taken only for bytes that have arrived.

mod extent;
mod input;
mod templates;

use super::peek::Peek;
use super::{CRC, VERSION_MAX, VERSIONS_VALKEY, kind, modules};
use extent::Extent;
use input::Input;
use std::fmt;
use std::io;
use templates::Templates;

/// Marks the next key as one that is never evicted (BLESS).
const NO_EVICT: u8 = 241;
/// What stands in place of the type of a value. Valkey uses the first for a command that has changed a saved key, and
/// the second for a slot that it is importing.
const TEMPLATE: u8 = 242;
const KEY_METADATA: u8 = 243;
const SLOT_SIZES: u8 = 244;
const MODULE_DATA: u8 = 247;
pub(super) const IDLE: u8 = 248;
pub(super) const FREQUENCY: u8 = 249;
pub(super) const FIELD: u8 = 250;
const SIZES: u8 = 251;
pub(super) const DEADLINE_MS: u8 = 252;
const DEADLINE_S: u8 = 253;
pub(super) const DATABASE: u8 = 254;
pub(crate) const END: u8 = 255;

/// Names the field of a [`Record::SearchIndex`]. Redis and Valkey log a field whose name begins with `%`, and need no
/// module for that.
pub(super) const SEARCH_INDEX: &[u8] = b"%search-index";

/// The version and the checksum of a payload.
const FOOTER_BYTES: usize = 10;
/// The first version with a checksum.
const VERSION_CHECKED: u16 = 5;

/// What the user has to know about [`Record::Blessed`].
pub(crate) const BLESSED: &str = "Keys that BLESS has marked NO-EVICT arrive without the mark: name them in noevict-prefixes or noevict-databases.";

/// What a file holds.
pub(crate) enum Record {
    Key(Key),
    /// Some keys of the file are marked as never to be evicted. Comes once; see [`BLESSED`].
    Blessed,
    /// The code of a library of functions.
    Library(Vec<u8>),
    /// The FT.CREATE command of an index that Larder has exported, as a line for redis-cli.
    SearchIndex(Vec<u8>),
    /// Data of the module with this name that belongs to no key.
    Module(String),
    /// When the file was begun, in milliseconds since 1970, rounded down to a second.
    Time(u64),
    /// The database of the commands that follow the snapshot of a replica, until they select one.
    Selected(u64),
    /// The server that has written the file.
    Origin(Origin),
    /// This begins an append-only file. If it is a base, the commands after it are in other files.
    Preamble {
        is_base: bool,
    },
}

/// A server whose data is imported.
#[derive(Clone, Copy, Default, PartialEq)]
pub(crate) enum Origin {
    #[default]
    Unknown,
    /// Its major version times 100, plus its minor version.
    Redis {
        version: u32,
    },
    Valkey,
}

impl Origin {
    fn of_redis(version: &[u8]) -> Option<Self> {
        let mut numbers = str::from_utf8(version).ok()?.split('.').map(str::parse::<u8>);
        let (major, minor) = (numbers.next()?.ok()?, numbers.next()?.ok()?);
        Some(Origin::Redis { version: u32::from(major) * 100 + u32::from(minor) })
    }
}

/// A key with its value.
pub(crate) struct Key {
    pub(crate) db: u64,
    pub(crate) name: Vec<u8>,
    /// In milliseconds since 1970; 0 if it does not expire.
    pub(crate) expires_at: u64,
    pub(crate) idle_s: Option<u64>,
    /// The value as DUMP returns it, or what it has that Larder cannot hold.
    pub(crate) payload: Result<Vec<u8>, &'static str>,
}

#[derive(Debug)]
enum Fault {
    Io(io::Error),
    NotRdb,
    Version(String),
    Truncated,
    Invalid,
    Type(u8),
    SlotImport,
    LaterCommand,
    Compressed,
    Checksum,
    /// No valid end of the file follows a long value.
    NoEnd,
}

/// Why a file cannot be read, and where.
#[derive(Debug)]
pub(crate) struct Error {
    fault: Fault,
    position: u64,
    key: Option<Vec<u8>>,
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const AGAIN: &str = "copy or save it again";
        let mut place = format!("at byte {}", self.position);
        if let Some(key) = &self.key {
            place += &format!(", in key \"{}\"", key[..key.len().min(200)].escape_ascii());
        }
        match &self.fault {
            Fault::Io(error) => write!(f, "{error} ({place})"),
            Fault::NotRdb => f.write_str(
                "it is not an RDB file, which begins with REDIS or VALKEY; if it is compressed, unpack it first; a snapshot \
                 of Larder belongs in dump.rdb.snapshot",
            ),
            Fault::Version(magic) => write!(
                f,
                "its format is {magic}; Larder reads those of Redis up to 8.12 and of Valkey up to 9.2"
            ),
            Fault::Truncated => write!(f, "it is truncated or damaged: it ends {place}; {AGAIN}"),
            Fault::NoEnd => write!(f, "it is truncated or damaged {place}, or later; {AGAIN}"),
            Fault::Invalid => write!(f, "it is damaged {place}; {AGAIN}"),
            Fault::Type(kind) => write!(
                f,
                "it is damaged, or has a type that can be neither read nor skipped: {kind}, {place}"
            ),
            Fault::SlotImport => {
                f.write_str("Valkey was importing slots when it wrote this; save it again afterwards")
            }
            Fault::LaterCommand => f.write_str("Valkey wrote it for a replica without forking; import a file that SAVE has written"),
            Fault::Compressed => f.write_str("Valkey has compressed it as a whole; save it again after CONFIG SET rdbcompression yes"),
            Fault::Checksum => write!(f, "it is damaged: its checksum is wrong; {AGAIN}"),
        }
    }
}

impl std::error::Error for Error {}

/// Reads the records of a file. It consumes nothing of what follows the file.
pub(crate) struct Reader<R> {
    input: Input<R>,
    version: u16,
    db: u64,
    templates: Templates,
    /// The key whose value is being read.
    key: Option<Vec<u8>>,
    /// Whether a key has had the mark of BLESS, and whether [`Record::Blessed`] has said so.
    has_blessed: bool,
    has_reported_blessed: bool,
}

impl<R: Peek> Reader<R> {
    /// Reads the head of a file.
    pub(crate) fn new(source: R) -> Result<Self, Error> {
        let mut reader = Reader {
            input: Input::new(source),
            version: 0,
            db: 0,
            templates: Templates::default(),
            key: None,
            has_blessed: false,
            has_reported_blessed: false,
        };
        reader.version = reader.head().map_err(|fault| reader.locate(fault))?;
        reader.input.has_checksum = reader.version >= VERSION_CHECKED;
        Ok(reader)
    }

    /// Returns the number of bytes read so far.
    pub(crate) fn position(&self) -> u64 {
        self.input.position()
    }

    /// Returns the next record; `None` at the end. Only then has the checksum been verified.
    pub(crate) fn next(&mut self) -> Result<Option<Record>, Error> {
        self.record().map_err(|fault| self.locate(fault))
    }

    fn locate(&mut self, fault: Fault) -> Error {
        Error { fault, position: self.position(), key: self.key.take() }
    }

    fn head(&mut self) -> Result<u16, Fault> {
        let magic = self.input.array::<9>()?;
        if magic.starts_with(b"VCS") {
            return Err(Fault::Compressed);
        }
        let magic = str::from_utf8(&magic).map_err(|_| Fault::NotRdb)?;
        let after = |name| magic.strip_prefix(name)?.parse::<u16>().ok();
        match (after("REDIS"), after("VALKEY")) {
            (Some(version @ 1..=VERSION_MAX), _) => Ok(version),
            (_, Some(version)) if VERSIONS_VALKEY.contains(&version) => Ok(version),
            (None, None) => Err(Fault::NotRdb),
            _ => Err(Fault::Version(magic.to_owned())),
        }
    }

    fn record(&mut self) -> Result<Option<Record>, Fault> {
        if self.has_blessed && !std::mem::replace(&mut self.has_reported_blessed, true) {
            return Ok(Some(Record::Blessed));
        }
        let (input, is_valkey) = (&mut self.input, VERSIONS_VALKEY.contains(&self.version));
        let (mut expires_at, mut idle_s, mut has_metadata) = (0, None, false);
        loop {
            input.forget();
            match input.byte()? {
                NO_EVICT if !is_valkey => self.has_blessed = true,
                TEMPLATE if is_valkey => return Err(Fault::LaterCommand),
                TEMPLATE => self.templates.define(input)?,
                KEY_METADATA if is_valkey => return Err(Fault::SlotImport),
                KEY_METADATA => {
                    has_metadata = true;
                    input
                        .each(|input| input.pass(4).and_then(|()| extent::module(input, false)))?;
                }
                SLOT_SIZES => input.numbers(3)?,
                kind::LIBRARY => return Ok(Some(Record::Library(input.text()?))),
                MODULE_DATA => {
                    let name = modules::name(input.number()?);
                    return extent::module(input, false).map(|()| Some(Record::Module(name)));
                }
                IDLE => idle_s = Some(input.number()?),
                FREQUENCY => input.pass(1)?,
                FIELD => {
                    let (name, value) = (input.text()?, input.text()?);
                    return Ok(Some(match (&name[..], crate::resp::parse_int(&value)) {
                        (b"ctime", Some(s @ 0..)) => Record::Time(s.saturating_mul(1000) as u64),
                        (b"repl-stream-db", Some(db @ 0..)) => Record::Selected(db as u64),
                        (SEARCH_INDEX, _) => Record::SearchIndex(value),
                        (b"valkey-ver", _) => Record::Origin(Origin::Valkey),
                        (b"redis-ver", _) => {
                            Record::Origin(Origin::of_redis(&value).unwrap_or_default())
                        }
                        (b"aof-base", Some(1)) => Record::Preamble { is_base: true },
                        (b"aof-preamble", Some(1)) => Record::Preamble { is_base: false },
                        _ => continue,
                    }));
                }
                SIZES => input.numbers(2)?,
                DEADLINE_MS => expires_at = i64::from_le_bytes(input.array()?).max(1) as u64,
                DEADLINE_S => expires_at = i32::from_le_bytes(input.array()?).max(1) as u64 * 1000,
                DATABASE => self.db = input.number()?,
                END if self.version < VERSION_CHECKED => return Ok(None),
                END => return input.check().map(|()| None),
                kind => {
                    self.key = Some(input.text()?);
                    input.forget();
                    let refers = !is_valkey
                        && matches!(kind, kind::HASH_TEMPLATE | kind::HASH_TEMPLATE_LISTPACK);
                    let resolved =
                        refers.then(|| self.templates.resolve(input, kind)).transpose()?;
                    let extent =
                        if refers { Extent::Value } else { extent::value(input, kind, is_valkey)? };
                    let name = self.key.take().unwrap_or_default();
                    let payload = match extent {
                        // Old servers could save such keys, and all drop them when they load the file.
                        Extent::Empty => {
                            (expires_at, idle_s, has_metadata) = (0, None, false);
                            continue;
                        }
                        Extent::Unsupported(what) => Err(what),
                        Extent::Value if has_metadata => Err("metadata of a module"),
                        Extent::Value => {
                            let value = resolved.unwrap_or_else(|| with_type(kind, input.take()));
                            Ok(payload(value, self.version))
                        }
                    };
                    let key = Key { db: self.db, name, expires_at, idle_s, payload };
                    return Ok(Some(Record::Key(key)));
                }
            }
        }
    }
}

fn with_type(kind: u8, mut value: Vec<u8>) -> Vec<u8> {
    value.reserve_exact(1 + FOOTER_BYTES);
    value.insert(0, kind);
    value
}

fn payload(mut value: Vec<u8>, version: u16) -> Vec<u8> {
    value.reserve_exact(FOOTER_BYTES);
    value.extend_from_slice(&version.to_le_bytes());
    let checksum = CRC.checksum(&value);
    value.extend_from_slice(&checksum.to_le_bytes());
    value
}

/// Reads a file and decodes its values, for the fuzzer. Returns the number of valid ones, if the file is whole.
#[cfg(any(test, fuzzing))]
pub fn decode_file(file: &[u8]) -> Option<usize> {
    let limits = super::Limits { bytes: 16 << 20, ..super::Limits::default() };
    let (mut reader, mut valid) = (Reader::new(file).ok()?, 0);
    while let Some(record) = reader.next().ok()? {
        if let Record::Key(Key { payload: Ok(payload), .. }) = record {
            assert!(payload.capacity() <= 2 * file.len() + 1024);
            valid += usize::from(super::decode_or_explain(&payload, limits).is_ok());
        }
    }
    Some(valid)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The records follow the source code of Redis, since no server that writes them is released.
    #[test]
    fn version_17_is_read_and_its_new_types_are_named() {
        let (none, some) = ([0; 8], 1_900_000_000_000u64.to_le_bytes());
        let records: [&[u8]; 12] = [
            b"REDIS0017\xfe\x00\xf1\x00\x01a\x01v\xf1\x00\x01b\x01v",
            b"\x21\x01c\x05\x03abc\x24\x01d\x07",
            b"\x23\x01e",
            &none,
            b"\x02\x00\x01x\x00\x01y",
            b"\x23\x01f",
            &some,
            b"\x02\x00\x01x\x01\x01y",
            b"\x22\x01g",
            &none,
            b"\x0c\x0c\0\0\0\x02\0\x81x\x02\x00\x01\xff",
            b"\x22\x01h\0\0\0\0\0\0\0\0\x0c\x0c\0\0\0\x02\0\x81x\x02\x09\x01\xff\xff",
        ];
        let mut file = records.concat();
        file.extend_from_slice(&CRC.checksum(&file).to_le_bytes());
        let (mut reader, mut found) = (Reader::new(&file[..]).ok().unwrap(), Vec::new());
        while let Some(record) = reader.next().ok().unwrap() {
            found.push(match record {
                Record::Key(Key { payload: Err(what), .. }) => what.rsplit(' ').next().unwrap(),
                Record::Key(_) => "key",
                _ => "blessed",
            });
        }
        let expected = "key blessed key (BITCONVERT) (GCRA) key (SEXPIRE) key (SEXPIRE)";
        assert_eq!((found.join(" ").as_str(), decode_file(&file)), (expected, Some(4)));
    }

    #[test]
    fn no_cut_and_no_changed_bit_goes_unnoticed() {
        let mut file = b"REDIS0010\xfe\x03\x00\x01k\x01v\x02\x01s\x02\x01a\xc0\x07\xff".to_vec();
        file.extend_from_slice(&CRC.checksum(&file).to_le_bytes());
        assert_eq!(decode_file(&file), Some(2));
        for at in 0..file.len() {
            assert_eq!(decode_file(&file[..at]), None, "cut at {at}");
            for bit in 0..8 {
                let mut changed = file.clone();
                changed[at] ^= 1 << bit;
                assert_eq!(decode_file(&changed), None, "bit {bit} at {at}");
            }
        }
    }

    #[test]
    fn announced_lengths_take_no_memory() {
        let huge = b"\x81\x00\x7f\xff\xff\xff\xff\xff\xff";
        for kind in 0..END {
            for before in [&b""[..], b"\x01k", b"\x01k\x01", b"\xc3\x01", b"\x01k\xc3\x01"] {
                let file = [&b"REDIS0014"[..], &[kind][..], before, huge, b"x"].concat();
                assert_eq!(decode_file(&file), None, "{kind}");
            }
        }
    }
}
