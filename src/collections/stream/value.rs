//! The byte layout of field values. Integers in canonical form are stored as numbers, which halves ids and times.
//!
//! A first byte up to 127 is the number itself. From [`TEXT`] on it gives the length of a text that follows, from
//! [`NUMBER`] on that of a number, whose sign is the lowest bit. After [`LONG`] follows the length of a longer text.

use super::varint;
use std::ops::Deref;

const TEXT: u8 = 0x80;
const NUMBER: u8 = 0xf0;
const LONG: u8 = 0xf8;
/// Longest text whose length fits into the first byte.
const TEXT_MAX: usize = (NUMBER - TEXT - 1) as usize;
/// Maximum number of characters in a number.
const DIGITS: usize = 20;

/// A value, which dereferences to its bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Value<'a>(Form<'a>);

#[derive(Clone, Copy, Debug)]
enum Form<'a> {
    /// As stored in the stream.
    Text(&'a [u8]),
    /// A number, printed.
    Digits([u8; DIGITS], u8),
}

impl Deref for Value<'_> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match &self.0 {
            Form::Text(text) => text,
            Form::Digits(digits, len) => &digits[..usize::from(*len)],
        }
    }
}

impl Value<'_> {
    fn print(number: i64) -> Self {
        let (mut buffer, mut digits) = (itoa::Buffer::new(), [0; DIGITS]);
        let text = buffer.format(number).as_bytes();
        digits[..text.len()].copy_from_slice(text);
        Value(Form::Digits(digits, text.len() as u8))
    }
}

/// Returns the number whose canonical form is this text, if there is one.
fn number(text: &[u8]) -> Option<i64> {
    let digits = text.strip_prefix(b"-").unwrap_or(text);
    match digits {
        [b'0'] if digits.len() == text.len() => return Some(0),
        [b'1'..=b'9', ..] if digits.len() < DIGITS => {}
        _ => return None,
    }
    // 19 digits fit into 64 bits.
    let value = digits.iter().try_fold(0u64, |value, digit| {
        digit.is_ascii_digit().then(|| value * 10 + u64::from(digit - b'0'))
    })?;
    if digits.len() == text.len() {
        i64::try_from(value).ok()
    } else {
        0i64.checked_sub_unsigned(value)
    }
}

/// Returns the zigzag encoding of a number, with the sign in the lowest bit, and its size in bytes.
fn fold(number: i64) -> (u64, usize) {
    let folded = ((number << 1) ^ (number >> 63)) as u64;
    (folded, (folded | 1).ilog2() as usize / 8 + 1)
}

/// Returns the number of bytes that a value takes.
pub(super) fn size(value: &[u8]) -> usize {
    match number(value) {
        Some(0..0x80) => 1,
        Some(number) => 1 + fold(number).1,
        None if value.len() <= TEXT_MAX => 1 + value.len(),
        None => 1 + varint::size(value.len() as u64) + value.len(),
    }
}

/// Appends a value.
pub(super) fn push(bytes: &mut Vec<u8>, value: &[u8]) {
    match number(value) {
        Some(number @ 0..0x80) => bytes.push(number as u8),
        Some(number) => {
            let (folded, len) = fold(number);
            bytes.push(NUMBER + len as u8 - 1);
            bytes.extend_from_slice(&folded.to_le_bytes()[..len]);
        }
        None => {
            if value.len() <= TEXT_MAX {
                bytes.push(TEXT + value.len() as u8);
            } else {
                bytes.push(LONG);
                varint::push(bytes, value.len() as u64);
            }
            bytes.extend_from_slice(value);
        }
    }
}

/// Returns the first value, and what follows it.
#[inline]
pub(super) fn first(bytes: &[u8]) -> Option<(Value<'_>, &[u8])> {
    let (&head, rest) = bytes.split_first()?;
    let (len, rest) = match head {
        ..TEXT => return Some((Value::print(i64::from(head)), rest)),
        NUMBER..LONG => {
            let (number, rest) = rest.split_at_checked(usize::from(head - NUMBER) + 1)?;
            let folded = number.iter().rev().fold(0, |all, &byte| all << 8 | u64::from(byte));
            let number = (folded >> 1) as i64 ^ -((folded & 1) as i64);
            return Some((Value::print(number), rest));
        }
        TEXT..NUMBER => (usize::from(head - TEXT), rest),
        LONG.. => {
            let (len, rest) = varint::first(rest)?;
            (len as usize, rest)
        }
    };
    let (text, rest) = rest.split_at_checked(len)?;
    Some((Value(Form::Text(text)), rest))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn check(text: &[u8]) -> usize {
        let mut bytes = Vec::new();
        push(&mut bytes, text);
        assert_eq!(bytes.len(), size(text));
        let (value, rest) = first(&bytes).unwrap();
        assert_eq!((&*value, rest), (text, &[][..]));
        assert!((0..bytes.len()).all(|len| first(&bytes[..len]).is_none()));
        bytes.len()
    }

    #[test]
    fn numbers_are_short_and_all_else_is_kept() {
        let sizes = [("0", 1), ("127", 1), ("128", 3), ("-1", 2), ("1700000000", 5)];
        for (text, size) in sizes {
            assert_eq!(check(text.as_bytes()), size, "{text}");
        }
        let texts = ["", "-", "-0", "00", "007", "+1", "1 ", "1.5", "9223372036854775808"];
        for text in texts.into_iter().chain(["-9223372036854775809", "99999999999999999999"]) {
            assert_eq!(check(text.as_bytes()), 1 + text.len(), "{text}");
        }
        for len in [TEXT_MAX, TEXT_MAX + 1, 300, 70_000] {
            check(&vec![b'7'; len]);
        }
    }

    proptest! {
        #[test]
        fn every_number_is_kept(number: i64, shift in 0..64u32) {
            check((number >> shift).to_string().as_bytes());
        }
    }
}
