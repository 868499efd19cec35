//! Reads numbers and strings from a payload. A length that exceeds the payload is an error.

use super::lzf::decompress;
use smallvec::SmallVec;
use std::ops::Deref;

/// Why a payload cannot be read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Unreadable {
    /// It is damaged, or has a later version.
    Footer,
    /// Its content is invalid, or has an unknown type.
    Content,
    /// Its compressed strings, or the stream that it describes, are too large.
    TooLarge,
}

/// Why a payload yields no value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Refusal {
    Unreadable(Unreadable),
    /// It has what this text names, for which Larder has no place. It is no string, set or sorted set.
    Unsupported(&'static str),
}

impl From<Unreadable> for Refusal {
    fn from(reason: Unreadable) -> Self {
        Refusal::Unreadable(reason)
    }
}

impl From<Refusal> for Unreadable {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::Unreadable(reason) => reason,
            Refusal::Unsupported(_) => Unreadable::Content,
        }
    }
}

/// Encodings of a length, by the two highest bits of the first byte, or by all of them.
const BITS_14: u8 = 1;
const ENCODED: u8 = 3;
const BITS_32: u8 = 0x80;
const BITS_64: u8 = 0x81;
/// Special encodings of a string.
const INT_8: u8 = 0;
const INT_16: u8 = 1;
const INT_32: u8 = 2;
const LZF: u8 = 3;

/// Maximum size of a compressed string, in bytes: that of a listpack in Redis, where other strings are shorter.
const UNPACKED_MAX: usize = 1 << 30;

/// A string: a slice of the payload, or decoded.
pub(super) enum Text<'a> {
    Slice(&'a [u8]),
    Own(SmallVec<u8, 24>),
}

impl Deref for Text<'_> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Text::Slice(bytes) => bytes,
            Text::Own(bytes) => bytes,
        }
    }
}

impl From<i64> for Text<'_> {
    fn from(number: i64) -> Self {
        Text::Own(SmallVec::from(itoa::Buffer::new().format(number).as_bytes()))
    }
}

/// A length, or a special encoding of a string.
enum Length {
    Plain(u64),
    Encoded(u8),
}

/// The unread rest of a payload.
pub(super) struct Reader<'a> {
    pub(super) rest: &'a [u8],
    /// Maximum total size of decompressed strings, in bytes.
    pub(super) room: usize,
}

impl<'a> Reader<'a> {
    /// Reads from a string without compressed parts.
    pub(super) fn new(rest: &'a [u8]) -> Self {
        Reader { rest, room: 0 }
    }

    /// Returns the next `len` bytes.
    pub(super) fn bytes(&mut self, len: u64) -> Result<&'a [u8], Unreadable> {
        let len = usize::try_from(len).map_err(|_| Unreadable::Content)?;
        let (bytes, rest) = self.rest.split_at_checked(len).ok_or(Unreadable::Content)?;
        self.rest = rest;
        Ok(bytes)
    }

    /// Returns the next `N` bytes.
    pub(super) fn array<const N: usize>(&mut self) -> Result<[u8; N], Unreadable> {
        let (bytes, rest) = self.rest.split_first_chunk::<N>().ok_or(Unreadable::Content)?;
        self.rest = rest;
        Ok(*bytes)
    }

    pub(super) fn byte(&mut self) -> Result<u8, Unreadable> {
        self.array().map(|[byte]| byte)
    }

    /// Returns a time, in milliseconds since 1970.
    pub(super) fn time(&mut self) -> Result<u64, Unreadable> {
        self.array().map(u64::from_le_bytes)
    }

    fn length(&mut self) -> Result<Length, Unreadable> {
        let first = self.byte()?;
        let low = u64::from(first & 0x3f);
        Ok(match (first >> 6, first) {
            (0, _) => Length::Plain(low),
            (BITS_14, _) => Length::Plain(low << 8 | u64::from(self.byte()?)),
            (ENCODED, _) => Length::Encoded(first & 0x3f),
            (_, BITS_32) => Length::Plain(u32::from_be_bytes(self.array()?).into()),
            (_, BITS_64) => Length::Plain(u64::from_be_bytes(self.array()?)),
            _ => return Err(Unreadable::Content),
        })
    }

    /// Returns a length or another number.
    pub(super) fn number(&mut self) -> Result<u64, Unreadable> {
        match self.length()? {
            Length::Plain(number) => Ok(number),
            Length::Encoded(_) => Err(Unreadable::Content),
        }
    }

    /// Returns a string.
    pub(super) fn string(&mut self) -> Result<Text<'a>, Unreadable> {
        Ok(match self.length()? {
            Length::Plain(len) => Text::Slice(self.bytes(len)?),
            Length::Encoded(INT_8) => i64::from(i8::from_le_bytes(self.array()?)).into(),
            Length::Encoded(INT_16) => i64::from(i16::from_le_bytes(self.array()?)).into(),
            Length::Encoded(INT_32) => i64::from(i32::from_le_bytes(self.array()?)).into(),
            Length::Encoded(LZF) => {
                let (packed, len) = (self.number()?, self.number()?);
                let len = usize::try_from(len).map_err(|_| Unreadable::Content)?;
                let packed = self.bytes(packed)?;
                let room = self.room.checked_sub(len).filter(|_| len <= UNPACKED_MAX);
                self.room = room.ok_or(Unreadable::TooLarge)?;
                let unpacked = decompress(packed, len).ok_or(Unreadable::Content)?;
                Text::Own(SmallVec::from_vec(unpacked))
            }
            Length::Encoded(_) => return Err(Unreadable::Content),
        })
    }

    /// Returns the strings after a count, which is multiplied by `each`.
    pub(super) fn strings(
        &mut self,
        each: u64,
    ) -> Result<impl Iterator<Item = Result<Text<'a>, Unreadable>>, Unreadable> {
        let count = self.number()?.saturating_mul(each);
        Ok((0..count).map(|_| self.string()))
    }
}
