//! Ids of entries in requests and replies.

use crate::collections::stream::{Id, NewId};
use crate::resp::{Error, Reply};

const INVALID: Error = Error::new("ERR Invalid stream ID specified as stream command argument");

/// Parses an id. If it has only a time, `seq` is the sequence number.
pub(super) fn id(arg: &[u8], seq: u64) -> Result<Id, Error> {
    let (ms, seq) = match split(arg) {
        (ms, Some(seq)) => (ms, number(seq)?),
        (ms, None) => (ms, seq),
    };
    Ok(Id::new(number(ms)?, seq))
}

/// Parses the id of a new entry.
pub(super) fn new_id(arg: &[u8]) -> Result<NewId, Error> {
    match split(arg) {
        (b"*", None) => Ok(NewId::Now),
        (ms, Some(b"*")) => Ok(NewId::At(number(ms)?)),
        _ => Ok(NewId::Exactly(id(arg, 0)?)),
    }
}

fn split(arg: &[u8]) -> (&[u8], Option<&[u8]>) {
    match arg.iter().position(|&byte| byte == b'-') {
        Some(at) => (&arg[..at], Some(&arg[at + 1..])),
        None => (arg, None),
    }
}

fn number(digits: &[u8]) -> Result<u64, Error> {
    let text = std::str::from_utf8(digits).map_err(|_| INVALID)?;
    text.parse().map_err(|_| INVALID)
}

/// Parses the start of a range: an id, `(` and the id before it, `-` or `+`.
pub(super) fn start(arg: &[u8]) -> Result<Id, Error> {
    match arg {
        [b'(', before @ ..] if !before.is_empty() => {
            id(before, 0)?.next().ok_or(Error::new("ERR invalid start ID for the interval"))
        }
        _ => bound(arg, 0),
    }
}

/// Parses the end of a range: an id, `(` and the id after it, `-` or `+`.
pub(super) fn end(arg: &[u8]) -> Result<Id, Error> {
    match arg {
        [b'(', after @ ..] if !after.is_empty() => {
            id(after, u64::MAX)?.previous().ok_or(Error::new("ERR invalid end ID for the interval"))
        }
        _ => bound(arg, u64::MAX),
    }
}

fn bound(arg: &[u8], seq: u64) -> Result<Id, Error> {
    match arg {
        b"-" => Ok(Id::ZERO),
        b"+" => Ok(Id::MAX),
        _ => id(arg, seq),
    }
}

/// Replies with an id.
pub(super) fn put(reply: &mut Reply<'_>, id: Id) {
    let (mut ms, mut seq) = (itoa::Buffer::new(), itoa::Buffer::new());
    let (ms, seq) = (ms.format(id.ms).as_bytes(), seq.format(id.seq).as_bytes());
    // Both have up to 20 digits.
    let mut text = [b'-'; 41];
    let len = ms.len() + 1 + seq.len();
    text[..ms.len()].copy_from_slice(ms);
    text[ms.len() + 1..len].copy_from_slice(seq);
    reply.bulk(&text[..len]);
}
