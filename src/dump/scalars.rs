//! Writes numbers and strings.

use crate::resp::parse_int;

/// Longest string that can be written as an integer.
const DIGITS_MAX: usize = 11;

/// Appends a length or another number.
pub(super) fn number(out: &mut Vec<u8>, number: u64) {
    match number {
        0..0x40 => out.push(number as u8),
        0x40..0x4000 => out.extend_from_slice(&(number as u16 | 0x4000).to_be_bytes()),
        0x4000..=0xffff_ffff => {
            out.push(0x80);
            out.extend_from_slice(&(number as u32).to_be_bytes());
        }
        _ => {
            out.push(0x81);
            out.extend_from_slice(&number.to_be_bytes());
        }
    }
}

/// Appends a string, as an integer if it is one of up to 32 bits.
pub(super) fn string(out: &mut Vec<u8>, bytes: &[u8]) {
    let integer = if bytes.len() <= DIGITS_MAX { parse_int(bytes) } else { None };
    match integer.and_then(|integer| i32::try_from(integer).ok()) {
        Some(integer) => {
            let bytes = integer.to_le_bytes();
            match integer {
                -0x80..0x80 => out.extend_from_slice(&[0xc0, bytes[0]]),
                -0x8000..0x8000 => out.extend_from_slice(&[0xc1, bytes[0], bytes[1]]),
                _ => {
                    out.push(0xc2);
                    out.extend_from_slice(&bytes);
                }
            }
        }
        None => {
            number(out, bytes.len() as u64);
            out.extend_from_slice(bytes);
        }
    }
}
