//! Encodings that redis-server stores as one string: the elements of small collections, and of the nodes of large ones.

use super::Unreadable;
use super::read::{Reader, Text};
use smallvec::SmallVec;

/// Ends a list of elements.
const END: u8 = 0xff;
/// Bytes before the elements of a listpack: its size, and their number.
const LISTPACK_HEAD: usize = 6;
/// The same for a ziplist, plus the offset of its last element.
const ZIPLIST_HEAD: usize = 10;

/// Reads an element.
type Next = for<'a> fn(&mut Reader<'a>) -> Result<Text<'a>, Unreadable>;

/// The elements of a listpack or a ziplist.
pub(super) struct Elements<'a> {
    reader: Reader<'a>,
    next: Next,
}

impl<'a> Iterator for Elements<'a> {
    type Item = Result<Text<'a>, Unreadable>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.reader.rest == [END] {
            return None;
        }
        Some((self.next)(&mut self.reader))
    }
}

/// Returns the elements after a header that begins with the total size.
fn elements(bytes: &[u8], head: usize, next: Next) -> Result<Elements<'_>, Unreadable> {
    let size = Reader::new(bytes).array().map(u32::from_le_bytes)?;
    let rest = bytes.get(head..).filter(|_| size as usize == bytes.len());
    Ok(Elements { reader: Reader::new(rest.ok_or(Unreadable::Content)?), next })
}

/// Returns the elements of a listpack.
pub(super) fn listpack(bytes: &[u8]) -> Result<Elements<'_>, Unreadable> {
    elements(bytes, LISTPACK_HEAD, |reader| {
        let before = reader.rest.len();
        let element = listpack_element(reader)?;
        let len = before - reader.rest.len();
        if len < 0x80 {
            return if reader.byte()? == len as u8 {
                Ok(element)
            } else {
                Err(Unreadable::Content)
            };
        }
        // The old form of a length that has two begins with a superfluous zero.
        let stated = back_length(len, reader.rest.first() == Some(&0));
        let is_intact = reader.bytes(stated.len() as u64)? == &stated[..];
        if is_intact { Ok(element) } else { Err(Unreadable::Content) }
    })
}

/// Returns whether the back-length of an element of `len` bytes has an old and a new form. No server reads both.
pub(super) fn has_two_forms(len: usize) -> bool {
    matches!(len, 0x3fff | 0x1f_ffff | 0xfff_ffff)
}

/// Returns the length that follows an element of `len` bytes, for reading backwards: seven bits in each byte, of which
/// all but the first are marked.
pub(super) fn back_length(len: usize, is_old: bool) -> SmallVec<u8, 8> {
    let bytes = len.max(1).ilog2() / 7 + 1 + u32::from(is_old && has_two_forms(len));
    let byte = |at: u32| (len >> (7 * at)) as u8 & 0x7f | if at + 1 < bytes { 0x80 } else { 0 };
    (0..bytes).rev().map(byte).collect()
}

fn listpack_element<'a>(reader: &mut Reader<'a>) -> Result<Text<'a>, Unreadable> {
    let first = reader.byte()?;
    let low = |bits: u32| u64::from(first) & ((1 << bits) - 1);
    let string = |reader: &mut Reader<'a>, len| reader.bytes(len).map(Text::Slice);
    Ok(match first {
        0..=0x7f => i64::from(first).into(),
        0x80..=0xbf => string(reader, low(6))?,
        0xc0..=0xdf => {
            let number = low(5) << 8 | u64::from(reader.byte()?);
            // The highest of 13 bits is the sign.
            ((number << 51) as i64 >> 51).into()
        }
        0xe0..=0xef => {
            let len = low(4) << 8 | u64::from(reader.byte()?);
            string(reader, len)?
        }
        0xf0 => {
            let len = u32::from_le_bytes(reader.array()?);
            string(reader, len.into())?
        }
        0xf1 => i64::from(i16::from_le_bytes(reader.array()?)).into(),
        0xf2 => int_24(reader)?.into(),
        0xf3 => i64::from(i32::from_le_bytes(reader.array()?)).into(),
        0xf4 => i64::from_le_bytes(reader.array()?).into(),
        _ => return Err(Unreadable::Content),
    })
}

fn int_24(reader: &mut Reader<'_>) -> Result<i64, Unreadable> {
    let [low, middle, high] = reader.array()?;
    Ok(i64::from(i32::from_le_bytes([0, low, middle, high]) >> 8))
}

/// Returns the elements of a ziplist, which servers before 7.0 write.
pub(super) fn ziplist(bytes: &[u8]) -> Result<Elements<'_>, Unreadable> {
    elements(bytes, ZIPLIST_HEAD, |reader| {
        // The length of the previous element.
        if reader.byte()? == 0xfe {
            reader.array::<4>()?;
        }
        ziplist_element(reader)
    })
}

fn ziplist_element<'a>(reader: &mut Reader<'a>) -> Result<Text<'a>, Unreadable> {
    let first = reader.byte()?;
    let low = u64::from(first & 0x3f);
    let len = match first {
        0..=0x3f => low,
        0x40..=0x7f => low << 8 | u64::from(reader.byte()?),
        0x80 => u32::from_be_bytes(reader.array()?).into(),
        0xc0 => return Ok(i64::from(i16::from_le_bytes(reader.array()?)).into()),
        0xd0 => return Ok(i64::from(i32::from_le_bytes(reader.array()?)).into()),
        0xe0 => return Ok(i64::from_le_bytes(reader.array()?).into()),
        0xf0 => return Ok(int_24(reader)?.into()),
        0xfe => return Ok(i64::from(i8::from_le_bytes(reader.array()?)).into()),
        0xf1..=0xfd => return Ok(i64::from(first - 0xf1).into()),
        _ => return Err(Unreadable::Content),
    };
    reader.bytes(len).map(Text::Slice)
}

/// Returns the fields and values of a zipmap, which servers before 2.6 write. It begins with a count.
pub(super) fn zipmap(bytes: &[u8]) -> impl Iterator<Item = Result<Text<'_>, Unreadable>> {
    let mut reader = Reader::new(bytes.get(1..).unwrap_or_default());
    [false, true].into_iter().cycle().map_while(move |is_value| {
        (reader.rest != [END]).then(|| zipmap_element(&mut reader, is_value))
    })
}

fn zipmap_element<'a>(reader: &mut Reader<'a>, is_value: bool) -> Result<Text<'a>, Unreadable> {
    let len = match reader.byte()? {
        END => return Err(Unreadable::Content),
        0xfe => u32::from_le_bytes(reader.array()?),
        len => len.into(),
    };
    let unused = if is_value { reader.byte()? } else { 0 };
    let element = reader.bytes(len.into())?;
    reader.bytes(unused.into())?;
    Ok(Text::Slice(element))
}

/// Returns the members of a set of integers.
pub(super) fn intset(
    bytes: &[u8],
) -> Result<impl Iterator<Item = Result<Text<'_>, Unreadable>>, Unreadable> {
    let mut reader = Reader::new(bytes);
    let size = u32::from_le_bytes(reader.array()?) as usize;
    let count = u32::from_le_bytes(reader.array()?) as usize;
    let integers = reader.rest;
    if !matches!(size, 2 | 4 | 8) || count.checked_mul(size) != Some(integers.len()) {
        return Err(Unreadable::Content);
    }
    Ok(integers.chunks_exact(size).map(move |bytes| {
        let mut wide = [0; 8];
        wide[8 - size..].copy_from_slice(bytes);
        Ok((i64::from_le_bytes(wide) >> (64 - 8 * size)).into())
    }))
}
