//! Strings as bits, the most significant bit of each byte first.

use super::combine::{distinct_values, fewer_values};
use crate::command::options::{check_len, clamped, int, key, len, padding, range, room_to_grow};
use crate::command::row::Context;
use crate::command::types::together::read_together;
use crate::resp::{Args, Error, Reply, parse_int};
use crate::state::Server;
use crate::store::{Classes, Effect, Expiry, Form, Keyspace, Leaves, Str};
use bytes::Bytes;
use multiversion::multiversion;
use std::borrow::Cow;
use std::ops::RangeInclusive;

/// Parses the offset of a bit. It is limited by `proto-max-bulk-len`.
fn offset(cx: &Context<'_, '_>, arg: &[u8]) -> Result<usize, Error> {
    const OUT_OF_RANGE: Error = Error::new("ERR bit offset is not an integer or out of range");
    let offset = parse_int(arg).and_then(|offset| usize::try_from(offset).ok());
    let offset = offset.ok_or(OUT_OF_RANGE)?;
    check_len(cx, offset / 8 + 1).map_err(|_| OUT_OF_RANGE)?;
    Ok(offset)
}

/// Returns the number of bytes that SETBIT pads the string with.
pub(crate) fn setbit_growth(server: &Server, keyspace: &mut Keyspace<'_>, args: Args<'_>) -> usize {
    let offset = int(args.at(2)).ok().and_then(|offset| usize::try_from(offset).ok());
    padding(server, keyspace, key(args), (offset.unwrap_or(0) / 8, 1))
}

pub(crate) fn setbit(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let offset = offset(cx, args.at(2))?;
    let on = match args.at(3) {
        b"0" => false,
        b"1" => true,
        _ => return Err(Error::new("ERR bit is not an integer or out of range")),
    };
    let (byte, mask) = (offset / 8, 0x80 >> (offset % 8));
    let len = room_to_grow(cx, key(args), |len| len.max(byte + 1))?;
    let (old, is_changed) = cx.keyspace.try_modify(key(args), len, |bytes| {
        let grown = bytes.len() < len;
        bytes.resize(len, 0);
        let old = bytes[byte] & mask != 0;
        if on {
            bytes[byte] |= mask;
        } else {
            bytes[byte] &= !mask;
        }
        let is_changed = grown || old != on;
        ((old, is_changed), Effect::of(is_changed))
    })?;
    if is_changed {
        cx.keyspace.notify(Classes::STRING, "setbit", key(args));
    }
    reply.int(i64::from(old));
    Ok(())
}

pub(crate) fn getbit(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let offset = offset(cx, args.at(2))?;
    let byte = match cx.keyspace.get(key(args))? {
        Some(bytes) => bytes.get(offset / 8).copied().unwrap_or(0),
        None => 0,
    };
    reply.int(i64::from(byte & (0x80 >> (offset % 8)) != 0));
    Ok(())
}

/// Returns whether a range is given in bits, not bytes, according to the optional argument at `at`.
fn is_by_bit(args: Args<'_>, at: usize) -> Result<bool, Error> {
    match args.get(at) {
        Some(_) if args.is(at, "BIT") => Ok(true),
        Some(_) if !args.is(at, "BYTE") => Err(Error::SYNTAX),
        _ => Ok(false),
    }
}

pub(crate) fn bitcount(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let (start, end, by_bit) = match args.len() {
        2 => (0, -1, false),
        4 | 5 => (int(args.at(2))?, int(args.at(3))?, is_by_bit(args, 4)?),
        _ => return Err(Error::SYNTAX),
    };
    let Some(bytes) = cx.keyspace.get(key(args))? else {
        reply.int(0);
        return Ok(());
    };
    let count = if by_bit {
        range(start, end, bytes.len() * 8).map_or(0, |bits| {
            let (first, last) = (bits.start() / 8, bits.end() / 8);
            let before = (bytes[first] as u32) & !(0xffu32 >> (bits.start() % 8));
            let after = (bytes[last] as u32) & (0x7fu32 >> (bits.end() % 8));
            ones(&bytes[first..=last]) - i64::from(before.count_ones() + after.count_ones())
        })
    } else {
        range(start, end, bytes.len()).map_or(0, |range| ones(&bytes[range]))
    };
    reply.int(count);
    Ok(())
}

/// Counts the bits that are set, by words: by bytes it takes several times as long.
#[multiversion(targets = "simd")]
fn ones(bytes: &[u8]) -> i64 {
    let (words, rest) = bytes.as_chunks();
    let of_words = words.iter().map(|&word| i64::from(u64::from_ne_bytes(word).count_ones()));
    of_words.sum::<i64>() + rest.iter().map(|byte| i64::from(byte.count_ones())).sum::<i64>()
}

pub(crate) fn bitpos(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let wanted = match int(args.at(2))? {
        0 => false,
        1 => true,
        _ => return Err(Error::new("ERR The bit argument must be 1 or 0.")),
    };
    if args.len() > 6 {
        return Err(Error::SYNTAX);
    }
    let start = args.get(3).map_or(Ok(0), int)?;
    let by_bit = is_by_bit(args, 5)?;
    let end = args.get(4).map(int).transpose()?;
    let Some(bytes) = cx.keyspace.get(key(args))? else {
        reply.int(if wanted { -1 } else { 0 });
        return Ok(());
    };
    let unit = if by_bit { 1 } else { 8 };
    let Some(range) = clamped(start, end.unwrap_or(-1), bytes.len() * 8 / unit) else {
        reply.int(-1);
        return Ok(());
    };
    let found = find(&bytes, range.start() * unit..=range.end() * unit + unit - 1, wanted);
    reply.int(match found {
        Some(at) => at as i64,
        // Without an explicit end, the string counts as followed by zeros.
        None if !wanted && end.is_none() => 8 * bytes.len() as i64,
        None => -1,
    });
    Ok(())
}

/// Returns the first bit in a range that equals `wanted`.
fn find(bytes: &[u8], range: RangeInclusive<usize>, wanted: bool) -> Option<usize> {
    let (first, last) = (range.start() / 8, range.end() / 8);
    // A byte without such a bit.
    let none = if wanted { 0 } else { 0xff };
    // The last byte may have such bits after the range. In the first byte, those before the range are masked out.
    let within = |at: usize, byte: u8| {
        let found = 8 * at + (byte ^ none).leading_zeros() as usize;
        (byte != none && found <= *range.end()).then_some(found)
    };
    let after = 0xff >> (range.start() % 8);
    within(first, bytes[first] & after | none & !after).or_else(|| {
        let rest = &bytes[first + 1..=last];
        let (blocks, _) = rest.as_chunks::<32>();
        let same = 32 * blocks.iter().take_while(|block| **block == [none; 32]).count();
        let at = same + rest[same..].iter().position(|byte| *byte != none)?;
        within(first + 1 + at, rest[at])
    })
}

#[derive(Clone, Copy, PartialEq)]
enum Operation {
    And,
    Or,
    Xor,
    Not,
    /// The bits of the first string that no other one has.
    Diff,
    /// The bits of the other strings that the first one lacks.
    Diff1,
    /// The bits of the first string that another one has.
    AndOr,
    /// The bits that exactly one string has.
    One,
}

impl Operation {
    const NAMED: [(&str, Operation); 8] = [
        ("AND", Operation::And),
        ("OR", Operation::Or),
        ("XOR", Operation::Xor),
        ("NOT", Operation::Not),
        ("DIFF", Operation::Diff),
        ("DIFF1", Operation::Diff1),
        ("ANDOR", Operation::AndOr),
        ("ONE", Operation::One),
    ];

    /// Parses the operation of a request, and checks its number of sources.
    fn parse(args: Args<'_>) -> Result<Self, Error> {
        let named = Self::NAMED.into_iter().find(|(name, _)| args.is(1, name));
        let (name, operation) = named.ok_or(Error::SYNTAX)?;
        let wanted = match (operation, args.len() - 3) {
            (Operation::Not, 2..) => "a single source key",
            (Operation::Diff | Operation::Diff1 | Operation::AndOr, 1) => {
                "at least two source keys"
            }
            _ => return Ok(operation),
        };
        Err(Error::from(format!("ERR BITOP {name} must be called with {wanted}.")))
    }

    /// Combines the strings; shorter ones are padded with zeros.
    fn of(self, strings: &[&[u8]]) -> Vec<u8> {
        let len = strings.iter().map(|string| string.len()).max().unwrap_or(0);
        let Some((&first, others)) = strings.split_first() else { return Vec::new() };
        let start = || {
            let mut padded = first.to_vec();
            padded.resize(len, 0);
            padded
        };
        let union_of_others = || fold(vec![0; len], others, |a, b| a | b);
        match self {
            Operation::And => fold(start(), others, |a, b| a & b),
            Operation::Or => fold(start(), others, |a, b| a | b),
            Operation::Xor => fold(start(), others, |a, b| a ^ b),
            Operation::Not => first.iter().map(|byte| !byte).collect(),
            Operation::Diff => fold(start(), others, |a, b| a & !b),
            Operation::Diff1 => fold(union_of_others(), &[first], |a, b| a & !b),
            Operation::AndOr => fold(union_of_others(), &[first], |a, b| a & b),
            Operation::One => set_once(strings, len),
        }
    }
}

/// Returns the bits that are set in exactly one of the strings, the longest of which has `len` bytes.
#[multiversion(targets = "simd")]
fn set_once(strings: &[&[u8]], len: usize) -> Vec<u8> {
    // A block stays in the processor's cache while all strings pass over it.
    const BLOCK: usize = 4096;
    let (mut result, mut rests) = (vec![0; len], strings.to_vec());
    for block in result.chunks_mut(BLOCK) {
        let mut repeated = [0u8; BLOCK];
        for rest in &mut rests {
            for ((seen, repeated), byte) in block.iter_mut().zip(&mut repeated).zip(*rest) {
                *repeated |= *seen & byte;
                *seen |= byte;
            }
            *rest = rest.get(BLOCK..).unwrap_or_default();
        }
        block.iter_mut().zip(&repeated).for_each(|(seen, repeated)| *seen &= !repeated);
        rests.retain(|rest| !rest.is_empty());
    }
    result
}

/// Combines `result` with each of the strings, none of which is longer.
#[multiversion(targets = "simd")]
fn fold(mut result: Vec<u8>, strings: &[&[u8]], combine: impl Fn(u8, u8) -> u8) -> Vec<u8> {
    for string in strings {
        let (common, rest) = result.split_at_mut(string.len());
        common.iter_mut().zip(*string).for_each(|(byte, other)| *byte = combine(*byte, *other));
        // The padding either clears all bits or changes none.
        if combine(0xff, 0) == 0 {
            rest.fill(0);
        }
    }
    result
}

/// Returns the length of the longest string that BITOP reads.
pub(crate) fn bitop_growth(_: &Server, keyspace: &mut Keyspace<'_>, args: Args<'_>) -> usize {
    args.from(3).map(|key| len(keyspace, key)).max().unwrap_or(0)
}

pub(crate) fn bitop(
    cx: &mut Context<'_, '_>,
    args: Args<'_>,
    reply: &mut Reply<'_>,
) -> Result<(), Error> {
    let operation = Operation::parse(args)?;
    let values = read_together(cx.keyspace, args.from(3))?;
    let values = match operation {
        Operation::And | Operation::Or => distinct_values(&values),
        // A string and itself cancel out, but the result is as long.
        Operation::Xor => fewer_values(&values, |count| 2 - count % 2),
        Operation::One => fewer_values(&values, |count| count.min(2)),
        Operation::Diff | Operation::Diff1 | Operation::AndOr => {
            Cow::Owned([&values[..1], &distinct_values(&values[1..])[..]].concat())
        }
        Operation::Not => Cow::Borrowed(&values[..]),
    };
    // A missing key counts as an empty string.
    let strings =
        values.iter().map(|value| value.map_or(Ok(Str::Slice(&[])), |value| value.string()));
    let strings = strings.collect::<Result<Vec<Str<'_>>, _>>()?;
    let strings: Vec<&[u8]> = strings.iter().map(|string| &**string).collect();
    let result = Bytes::from(operation.of(&strings));
    if result.is_empty() {
        if cx.keyspace.remove(args.at(2)) {
            cx.keyspace.notify(Classes::GENERIC, "del", args.at(2));
        }
    } else {
        cx.keyspace.make_room_for(args.at(2), Leaves::Cached, result.len())?;
        let (form, before) = (Form::raw(result.len()), cx.keyspace.overwritten(args.at(2)));
        cx.keyspace.put_as(args.at(2), (&result).into(), Expiry::Never, form)?;
        cx.keyspace.notify_overwritten(before, args.at(2));
        cx.keyspace.notify(Classes::STRING, "set", args.at(2));
    }
    reply.int(result.len() as i64);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn operations_on_long_strings_give_what_they_give_bit_by_bit() {
        let mut random = fastrand::Rng::with_seed(5);
        for lens in [[0, 9000, 4096], [4097, 31, 8192], [12_289, 12_289, 1], [0, 0, 0]] {
            let strings = lens.map(|len| Vec::from_iter((0..len).map(|_| random.u8(..))));
            let strings = strings.each_ref().map(Vec::as_slice);
            let bit = |string: &[u8], at: usize| {
                string.get(at / 8).is_some_and(|byte| byte & 1 << (at % 8) != 0)
            };
            for (name, operation) in Operation::NAMED.into_iter().filter(|it| it.0 != "NOT") {
                let result = operation.of(&strings);
                assert_eq!(Some(result.len()), lens.into_iter().max());
                for at in 0..8 * result.len() {
                    let bits @ [first, second, third] = strings.map(|it| bit(it, at));
                    let count = bits.into_iter().filter(|&it| it).count();
                    let expected = match operation {
                        Operation::And => count == 3,
                        Operation::Or => count > 0,
                        Operation::Xor => count % 2 == 1,
                        Operation::Not => !first,
                        Operation::Diff => first && count == 1,
                        Operation::Diff1 => !first && count > 0,
                        Operation::AndOr => first && (second || third),
                        Operation::One => count == 1,
                    };
                    assert_eq!(bit(&result, at), expected, "{name} of {lens:?}, bit {at}");
                }
            }
        }
    }
}
