//! The request decoder of the hot path: finds one request in the read buffer, as slices of it, without allocating, and
//! resumes where it stopped when the rest arrives. It treats malformed input like Redis 7.0's `processInputBuffer`,
//! which the recorded table in `tests/conformance` verifies.

use super::{Args, parse_int};
use crate::short;

/// Longest inline request, and longest length line of a request, in bytes.
const LINE_BYTES_MAX: usize = 64 * 1024;
/// Maximum number of arguments in a request.
const ARGS_MAX: i64 = i32::MAX as i64;
/// Maximum number of arguments, and longest argument in bytes, before the client has authenticated.
const UNAUTHENTICATED_ARGS_MAX: i64 = 10;
const UNAUTHENTICATED_BULK_MAX: i64 = 16_384;
/// Maximum capacity of the argument list that is kept between requests.
const RANGES_KEPT: usize = 1024;
/// Longest head of a request that is remembered, in bytes.
const HEAD_BYTES_MAX: usize = 32;

/// Size limits of a request.
#[derive(Clone, Copy)]
pub struct Limits {
    /// Longest argument in bytes (`proto-max-bulk-len`).
    pub bulk_max: i64,
    /// Whether the client may send large requests: it has authenticated, or does not need to.
    pub authenticated: bool,
}

/// A malformed request: the reply reports it, then the connection is closed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProtocolError(pub(crate) Vec<u8>);

/// A decoded request; [`Decoder::args`] returns its arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Decoded {
    /// Bytes it takes in the buffer.
    pub length: usize,
    /// The range of its arguments in the decoder's list. An argument takes at least six bytes, so it would take 24 GiB
    /// of pending requests to overflow these.
    begin: u32,
    end: u32,
    is_inline: bool,
    /// Whether the first argument, the command, and the number of arguments are the same as in the previous request.
    /// May be false although they are.
    pub(crate) is_alike: bool,
}

/// An argument that has only partly arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Expected {
    /// Its length in bytes.
    pub(crate) argument: usize,
    /// Missing bytes, including its line end.
    pub(crate) missing: usize,
}

/// Decodes the requests of one connection. Several can be decoded before the first is executed.
#[derive(Default)]
pub struct Decoder {
    /// Ranges of arguments, relative to the start of their request (or in `inline`): of the requests decoded since the
    /// last [`Decoder::forget`], then of the current one.
    ranges: Vec<(u32, u32)>,
    /// Where in `ranges` the current request begins.
    begin: usize,
    /// The unquoted arguments of inline requests.
    inline: Vec<u8>,
    /// The head of the previous request. The next one often begins with the same bytes, which are then not parsed.
    head: Head,
    /// How far the current request is decoded, relative to its start.
    pos: usize,
    /// Number of missing arguments; `None` before the count is known.
    remaining: Option<i64>,
}

/// What precedes the second argument of a request: the number of arguments, and the first one.
#[derive(Default)]
struct Head {
    bytes: [u8; HEAD_BYTES_MAX],
    /// Length in bytes; 0 if there is none.
    len: usize,
    /// Range of the first argument.
    first: (u32, u32),
    /// Number of further arguments.
    rest: i64,
}

impl Head {
    /// Returns the head of a request with these arguments, if it has one that is short enough.
    fn of(buf: &[u8], ranges: &[(u32, u32)]) -> Self {
        let mut head = Head::default();
        if let Some(&first) = ranges.first() {
            let len = first.1 as usize + 2;
            if let (Some(bytes), Some(found)) = (head.bytes.get_mut(..len), buf.get(..len)) {
                bytes.copy_from_slice(found);
                (head.len, head.first, head.rest) = (len, first, ranges.len() as i64 - 1);
            }
        }
        head
    }

    #[inline]
    fn begins(&self, buf: &[u8]) -> bool {
        self.len > 0
            && buf.get(..self.len).is_some_and(|head| short::equal(head, &self.bytes[..self.len]))
    }
}

impl Decoder {
    /// Decodes the request at the start of `buf`. Returns `None` while it is incomplete. In that case, the next call
    /// must pass the same request again, with more data. The caller must skip requests without arguments.
    #[inline(always)]
    pub fn decode(&mut self, buf: &[u8], limits: Limits) -> Result<Option<Decoded>, ProtocolError> {
        // Limits that depend on the login were checked when the head was parsed.
        let is_alike = self.remaining.is_none() && limits.authenticated && self.head.begins(buf);
        let length = if is_alike {
            self.ranges.push(self.head.first);
            self.decode_arguments(buf, self.head.len, self.head.rest, limits)?
        } else {
            self.decode_other(buf, limits)?
        };
        let Some(length) = length else { return Ok(None) };
        let begin = std::mem::replace(&mut self.begin, self.ranges.len());
        (self.pos, self.remaining) = (0, None);
        let (begin, end, is_inline) = (begin as u32, self.begin as u32, buf.first() != Some(&b'*'));
        Ok(Some(Decoded { length, begin, end, is_inline, is_alike }))
    }

    /// Returns the arguments of a request that was decoded from the start of `buf`.
    #[inline]
    pub fn args<'a>(&'a self, buf: &'a [u8], decoded: &Decoded) -> Args<'a> {
        let ranges = &self.ranges[decoded.begin as usize..decoded.end as usize];
        if decoded.is_inline {
            Args::new(&self.inline, ranges, false)
        } else {
            Args::new(&buf[..decoded.length], ranges, true)
        }
    }

    /// Replaces the arguments of a decoded request by as many others. They are stored like those of an inline request.
    pub(crate) fn replace(&mut self, decoded: &mut Decoded, args: Args<'_>) {
        let ranges = &mut self.ranges[decoded.begin as usize..decoded.end as usize];
        for (range, arg) in ranges.iter_mut().zip(args.from(0)) {
            let start = self.inline.len() as u32;
            self.inline.extend_from_slice(arg);
            *range = (start, self.inline.len() as u32);
        }
        decoded.is_inline = true;
    }

    /// Drops the decoded requests, but not the state of the current one.
    pub fn forget(&mut self) {
        self.ranges.drain(..self.begin);
        self.begin = 0;
        self.inline.clear();
        self.inline.shrink_to(LINE_BYTES_MAX);
        if self.ranges.capacity() > RANGES_KEPT {
            self.ranges.shrink_to(RANGES_KEPT);
        }
    }

    /// Resets the decoder: requests that were decoded but not executed will be decoded again.
    pub(crate) fn rewind(&mut self) {
        *self = Decoder { ranges: std::mem::take(&mut self.ranges), ..Decoder::default() };
        self.ranges.clear();
    }

    /// Returns the length of the argument that is being received, if it is known, so that the reader can allocate space
    /// for a large argument at once. `buf` is the data for which [`Decoder::decode`] returned `None`.
    pub(crate) fn expected(&self, buf: &[u8]) -> Option<Expected> {
        self.remaining?;
        let (length, start) = length_line(buf, self.pos, b'$').ok()??;
        let argument = usize::try_from(length).ok()?;
        let missing = (start + argument + 2).saturating_sub(buf.len());
        Some(Expected { argument, missing })
    }

    /// Decodes a request that does not begin like the previous one, or the rest of one.
    #[inline(never)]
    fn decode_other(&mut self, buf: &[u8], limits: Limits) -> Result<Option<usize>, ProtocolError> {
        self.head.len = 0;
        match buf.first() {
            None => return Ok(None),
            Some(b'*') => {}
            Some(_) => return self.decode_inline(buf),
        }
        let (pos, remaining) = match self.remaining {
            Some(remaining) => (self.pos, remaining),
            None => {
                let (count, next) = match length_line(buf, 0, b'*') {
                    Ok(Some(found)) => found,
                    Ok(None) => return Ok(None),
                    Err(LineError::TooLong) => return protocol("too big mbulk count string"),
                    Err(_) => return protocol("invalid multibulk length"),
                };
                if count > ARGS_MAX {
                    return protocol("invalid multibulk length");
                }
                if count > UNAUTHENTICATED_ARGS_MAX && !limits.authenticated {
                    return protocol("unauthenticated multibulk length");
                }
                (next, count)
            }
        };
        let length = self.decode_arguments(buf, pos, remaining, limits)?;
        if length.is_some() {
            self.head = Head::of(buf, &self.ranges[self.begin..]);
        }
        Ok(length)
    }

    /// Decodes the next `remaining` arguments, of which the first is at `pos`. Returns the end of the last one.
    #[inline(always)]
    fn decode_arguments(
        &mut self,
        buf: &[u8],
        mut pos: usize,
        mut remaining: i64,
        limits: Limits,
    ) -> Result<Option<usize>, ProtocolError> {
        while remaining > 0 {
            let Some(range) = argument(buf, pos, limits)? else {
                (self.pos, self.remaining) = (pos, Some(remaining));
                return Ok(None);
            };
            self.ranges.push(range);
            pos = range.1 as usize + 2;
            remaining -= 1;
        }
        Ok(Some(pos))
    }

    fn decode_inline(&mut self, buf: &[u8]) -> Result<Option<usize>, ProtocolError> {
        let Some(newline) = buf[self.pos..].iter().position(|&b| b == b'\n') else {
            if buf.len() > LINE_BYTES_MAX {
                return protocol("too big inline request");
            }
            self.pos = buf.len();
            return Ok(None);
        };
        let newline = self.pos + newline;
        let line = buf[..newline].strip_suffix(b"\r").unwrap_or(&buf[..newline]);
        if split_inline(line, &mut self.inline, &mut self.ranges).is_none() {
            return protocol("unbalanced quotes in request");
        }
        Ok(Some(newline + 1))
    }
}

/// Returns the range of the argument at `pos`, or `None` while it is incomplete.
#[inline(always)]
fn argument(buf: &[u8], pos: usize, limits: Limits) -> Result<Option<(u32, u32)>, ProtocolError> {
    let (length, start) = match length_line(buf, pos, b'$') {
        Ok(Some(found)) => found,
        Ok(None) => return Ok(None),
        Err(LineError::TooLong) => return protocol("too big bulk count string"),
        Err(LineError::Marker(got)) => {
            return Err(ProtocolError([b"expected '$', got '", &[got][..], b"'"].concat()));
        }
        Err(LineError::Number) => return protocol("invalid bulk length"),
    };
    if length < 0 || length > limits.bulk_max {
        return protocol("invalid bulk length");
    }
    if length > UNAUTHENTICATED_BULK_MAX && !limits.authenticated {
        return protocol("unauthenticated bulk length");
    }
    let end = start + length as usize;
    // The two bytes after an argument are skipped without a check, as in Redis.
    if buf.len() < end + 2 {
        return Ok(None);
    }
    match u32::try_from(end) {
        Ok(end) => Ok(Some((start as u32, end))),
        Err(_) => protocol("invalid bulk length"),
    }
}

#[cold]
fn protocol<T>(text: &str) -> Result<T, ProtocolError> {
    Err(ProtocolError(text.as_bytes().to_vec()))
}

enum LineError {
    TooLong,
    Marker(u8),
    Number,
}

/// Reads `<marker><integer>\r\n` at `start`. Returns the integer, and the start of the next line.
#[inline(always)]
fn length_line(buf: &[u8], start: usize, marker: u8) -> Result<Option<(i64, usize)>, LineError> {
    let line = &buf[start..];
    // Fast path: nearly all lengths have one or two digits.
    match *line {
        [first, a @ b'0'..=b'9', b'\r', _, ..] if first == marker => {
            Ok(Some((i64::from(a - b'0'), start + 4)))
        }
        [first, a @ b'1'..=b'9', b @ b'0'..=b'9', b'\r', _, ..] if first == marker => {
            Ok(Some((i64::from(a - b'0') * 10 + i64::from(b - b'0'), start + 5)))
        }
        _ => long_length_line(buf, start, marker),
    }
}

/// Does the same for a number of any length.
#[inline(never)]
fn long_length_line(
    buf: &[u8],
    start: usize,
    marker: u8,
) -> Result<Option<(i64, usize)>, LineError> {
    let line = &buf[start..];
    // A length line is short, so the search for its end is fast unless the line is invalid anyway.
    let Some(end) = line.iter().position(|&b| b == b'\r') else {
        return if line.len() > LINE_BYTES_MAX { Err(LineError::TooLong) } else { Ok(None) };
    };
    if line.len() < end + 2 {
        return Ok(None);
    }
    if line[0] != marker {
        return Err(LineError::Marker(line[0]));
    }
    let value = parse_int(&line[1..end]).ok_or(LineError::Number)?;
    Ok(Some((value, start + end + 2)))
}

/// Returns the words of a line that somebody has typed or saved, by the rules of inline requests. Returns `None` for wrong
/// quotes, and for a zero byte, at which the rest of the line would be lost.
pub(crate) fn split_words(line: &[u8]) -> Option<Vec<Vec<u8>>> {
    let (mut bytes, mut ranges) = (Vec::new(), Vec::new());
    split_inline(line, &mut bytes, &mut ranges).filter(|()| !line.contains(&0))?;
    Some(ranges.iter().map(|&(from, to)| bytes[from as usize..to as usize].to_vec()).collect())
}

/// Splits an inline request into its arguments by the quoting rules of Redis's `sdssplitargs`: double quotes with
/// `\xHH`, `\n`, `\r`, `\t`, `\b`, `\a` escapes, single quotes with `\'`. Returns `None` if a quote is not closed or is
/// followed by anything but a space.
fn split_inline(line: &[u8], out: &mut Vec<u8>, ranges: &mut Vec<(u32, u32)>) -> Option<()> {
    let space = |b: &u8| matches!(*b, b' ' | b'\n' | b'\r' | b'\t' | 0x0b | 0x0c);
    let mut rest = line;
    loop {
        while rest.first().is_some_and(space) {
            rest = &rest[1..];
        }
        // Redis parses the line as a C string, which ends at a NUL.
        if rest.is_empty() || rest[0] == 0 {
            return Some(());
        }
        let start = out.len() as u32;
        loop {
            match rest {
                [] | [0, ..] => break,
                [b' ' | b'\n' | b'\r' | b'\t', ..] => break,
                [b'"', ..] => {
                    rest = double_quoted(&rest[1..], out)?;
                    if rest.first().is_some_and(|b| !space(b) && *b != 0) {
                        return None;
                    }
                    break;
                }
                [b'\'', ..] => {
                    rest = single_quoted(&rest[1..], out)?;
                    if rest.first().is_some_and(|b| !space(b) && *b != 0) {
                        return None;
                    }
                    break;
                }
                [b, tail @ ..] => {
                    out.push(*b);
                    rest = tail;
                }
            }
        }
        ranges.push((start, out.len() as u32));
    }
}

fn double_quoted<'a>(mut rest: &'a [u8], out: &mut Vec<u8>) -> Option<&'a [u8]> {
    let hex = |b: u8| (b as char).to_digit(16).map(|digit| digit as u8);
    loop {
        match rest {
            [] | [0, ..] => return None,
            [b'"', tail @ ..] => return Some(tail),
            [b'\\', b'x', high, low, tail @ ..] if hex(*high).is_some() && hex(*low).is_some() => {
                out.push(hex(*high)? * 16 + hex(*low)?);
                rest = tail;
            }
            [b'\\', escaped, tail @ ..] => {
                out.push(match escaped {
                    b'n' => b'\n',
                    b'r' => b'\r',
                    b't' => b'\t',
                    b'b' => 8,
                    b'a' => 7,
                    other => *other,
                });
                rest = tail;
            }
            [b, tail @ ..] => {
                out.push(*b);
                rest = tail;
            }
        }
    }
}

fn single_quoted<'a>(mut rest: &'a [u8], out: &mut Vec<u8>) -> Option<&'a [u8]> {
    loop {
        match rest {
            [] | [0, ..] => return None,
            [b'\'', tail @ ..] => return Some(tail),
            [b'\\', b'\'', tail @ ..] => {
                out.push(b'\'');
                rest = tail;
            }
            [b, tail @ ..] => {
                out.push(*b);
                rest = tail;
            }
        }
    }
}

#[cfg(test)]
mod tests;
