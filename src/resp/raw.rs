//! Parses and writes replies that are kept as bytes, such as those of other servers.

use crate::resp::{Error, ErrorCode, Framer, Output, Proto, Reply, parse_int};
use bytes::{BufMut, Bytes, BytesMut};
use std::ops::Range;

/// Returns whether the reply is the error of a node that is busy with a script.
pub(crate) fn is_busy(reply: &[u8]) -> bool {
    ErrorCode::of_reply(reply) == Some(ErrorCode::Busy)
}

/// Returns an error as a reply.
pub(crate) fn encode_error(error: &Error) -> Bytes {
    let mut output = Output::default();
    Reply::new(&mut output, Proto::Resp2).error(error);
    output.take()
}

/// Returns the first line of a reply, without the line end, and the start of the rest.
pub(crate) fn first_line(reply: &[u8]) -> Option<(&[u8], usize)> {
    let end = reply.iter().position(|&b| b == b'\r')?;
    Some((&reply[..end], end + 2))
}

/// Returns the positions of the elements of an aggregate. The keys and values of a map are separate elements.
pub(crate) fn elements(reply: &[u8]) -> Option<Vec<Range<usize>>> {
    let (line, mut at) = first_line(reply)?;
    let (marker, count) = line.split_first()?;
    let count = parse_int(count)?.max(0) as usize * if *marker == b'%' { 2 } else { 1 };
    if !matches!(marker, b'*' | b'%' | b'~' | b'>') {
        return None;
    }
    let (mut framer, mut found) = (Framer::default(), Vec::with_capacity(count.min(reply.len())));
    for _ in 0..count {
        let length = framer.frame(&reply[at..]).ok()??;
        found.push(at..at + length);
        at += length;
    }
    Some(found)
}

/// Returns the bytes of a bulk, verbatim or simple string.
pub(crate) fn text(reply: &[u8]) -> Option<&[u8]> {
    let (line, start) = first_line(reply)?;
    match line.split_first()? {
        (b'+', text) => Some(text),
        (b'$', length) => reply.get(start..start + usize::try_from(parse_int(length)?).ok()?),
        // Skips the name of the format and a colon.
        (b'=', length) => reply.get(start + 4..start + usize::try_from(parse_int(length)?).ok()?),
        _ => None,
    }
}

/// Returns the value of an integer reply.
pub(crate) fn int(reply: &[u8]) -> Option<i64> {
    match first_line(reply)?.0.split_first()? {
        (b':', digits) => parse_int(digits),
        _ => None,
    }
}

/// Returns the id of the first of some entries of a stream, or `0` if there is none; `None` if the reply is an error.
pub(crate) fn first_id(reply: &[u8]) -> Option<&[u8]> {
    let Some(entry) = elements(reply)?.first().cloned() else { return Some(b"0") };
    let entry = &reply[entry];
    text(&entry[elements(entry)?.first()?.clone()])
}

/// Writes the header of an aggregate or of a bulk string.
pub(crate) fn header(out: &mut BytesMut, marker: u8, count: i64) {
    out.put_u8(marker);
    out.extend_from_slice(itoa::Buffer::new().format(count).as_bytes());
    out.extend_from_slice(b"\r\n");
}

/// Writes the header of a map.
pub(crate) fn map(out: &mut BytesMut, proto: Proto, pairs: usize) {
    match proto {
        Proto::Resp2 => header(out, b'*', 2 * pairs as i64),
        Proto::Resp3 => header(out, b'%', pairs as i64),
    }
}
