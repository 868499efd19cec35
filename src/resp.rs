//! Converts bytes to requests, and replies to bytes, in RESP2 and RESP3. Knows no command.

mod args;
mod code;
mod decode;
mod frame;
mod output;
pub(crate) mod raw;
pub(crate) mod renames;
mod reply;
mod socket;

pub(crate) use args::{Args, ArgsBuf};
pub(crate) use args::{EXEC, MULTI, encode};
pub(crate) use code::{Cause, DISCARDED, ErrorCode, why_discarded};
pub(crate) use decode::split_words;
pub(crate) use decode::{Decoded, Expected, ProtocolError};
pub use decode::{Decoder, Limits};
pub use frame::Framer;
pub(crate) use output::Output;
pub(crate) use reply::{Error, Proto, Reply};
pub(crate) use reply::{is_nothing, put_bulk, put_header};
pub(crate) use socket::Socket;

/// The version of Redis reported to clients and scripts. redis-py permits client-side caching, which uses CLIENT
/// TRACKING, only from 7.4 on.
pub(crate) const REDIS_VERSION: &str = "7.4.0";

/// Parses a decimal integer exactly as Redis's `string2ll` does: no sign but `-`, no leading zeros, no white space, and
/// nothing outside `i64`.
pub(crate) fn parse_int(bytes: &[u8]) -> Option<i64> {
    let (negative, digits) = match bytes {
        [b'-', rest @ ..] => (true, rest),
        _ => (false, bytes),
    };
    match digits {
        [b'0'] if !negative => return Some(0),
        [b'1'..=b'9', ..] if digits.len() <= 19 => {}
        _ => return None,
    }
    let mut value: i64 = 0;
    for &digit in digits {
        if !digit.is_ascii_digit() {
            return None;
        }
        // Calculates with negative numbers, because the absolute value of `i64::MIN` is outside of `i64`.
        value = value.checked_mul(10)?.checked_sub(i64::from(digit - b'0'))?;
    }
    if negative { Some(value) } else { value.checked_neg() }
}

/// Appends bytes in double quotes, with the escapes of Redis's `sdscatrepr`. redis-cli and Larder's client decode them
/// to the same bytes.
pub(crate) fn quote(out: &mut Vec<u8>, bytes: &[u8]) {
    out.push(b'"');
    for &byte in bytes {
        match byte {
            b'\\' | b'"' => out.extend_from_slice(&[b'\\', byte]),
            b'\n' => out.extend_from_slice(b"\\n"),
            b'\r' => out.extend_from_slice(b"\\r"),
            b'\t' => out.extend_from_slice(b"\\t"),
            0x07 => out.extend_from_slice(b"\\a"),
            0x08 => out.extend_from_slice(b"\\b"),
            b' '..=b'~' => out.push(byte),
            byte => out.extend(format!("\\x{byte:02x}").bytes()),
        }
    }
    out.push(b'"');
}

#[cfg(test)]
mod tests {
    use super::parse_int;
    use proptest::prelude::*;

    #[test]
    fn refuses_what_redis_refuses() {
        for text in ["", "-", "+1", "01", "-0", "00", " 1", "1 ", "1.0", "9223372036854775808"] {
            assert_eq!(parse_int(text.as_bytes()), None, "{text:?}");
        }
        assert_eq!(parse_int(b"-9223372036854775808"), Some(i64::MIN));
        assert_eq!(parse_int(b"9223372036854775807"), Some(i64::MAX));
    }

    proptest! {
        #[test]
        fn every_integer_parses_to_itself(value: i64) {
            prop_assert_eq!(parse_int(value.to_string().as_bytes()), Some(value));
        }
    }
}
