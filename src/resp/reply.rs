//! Writes one reply in the client's protocol version, and the errors that replies carry.

use super::{DISCARDED, ErrorCode, Output};
use crate::collections::double;
use bytes::{BufMut, Bytes, BytesMut};
use std::borrow::Cow;

/// Maximum length of the header and the line end of a bulk string.
pub(super) const FRAME_BYTES_MAX: usize = 16;

/// The protocol version a client speaks.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum Proto {
    /// The protocol every client understands.
    #[default]
    Resp2,
    /// Requested with `HELLO 3`: has types for maps, sets, doubles and null.
    Resp3,
}

impl Proto {
    /// Returns the number of the version, 2 or 3.
    pub(crate) fn version(self) -> i64 {
        match self {
            Proto::Resp2 => 2,
            Proto::Resp3 => 3,
        }
    }
}

/// Returns whether a reply is a null, as when there was nothing to pop or to read.
pub(crate) fn is_nothing(reply: &[u8]) -> bool {
    matches!(reply, b"$-1\r\n" | b"*-1\r\n" | b"_\r\n")
}

/// An error reply: its code and text, without the leading `-`. The connection stays open.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Error(Cow<'static, [u8]>);

impl Error {
    /// Creates an error with a fixed text.
    pub(crate) const fn new(text: &'static str) -> Self {
        Error(Cow::Borrowed(text.as_bytes()))
    }

    /// Creates an error whose text contains client input, which may be any bytes.
    pub(crate) fn from_parts(parts: &[&[u8]]) -> Self {
        Error(parts.concat().into())
    }

    /// Like `from_parts`, but each part ends at its first NUL, since Redis prints arguments as C strings.
    pub(crate) fn quoting(parts: &[&[u8]]) -> Self {
        let bytes =
            parts.iter().flat_map(|part| part.iter().copied().take_while(|&byte| byte != 0));
        Error(bytes.collect())
    }

    /// Returns the text, with invalid UTF-8 replaced.
    pub(crate) fn text(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(&self.0)
    }

    /// Returns the reply to an EXEC that is refused for this reason.
    pub(crate) fn aborting_exec(&self) -> Self {
        let reason = self.0.strip_prefix(b"ERR ").unwrap_or(&self.0);
        Error::from_parts(&[DISCARDED.as_bytes(), reason])
    }

    /// The options contradict each other, or one is unknown.
    pub(crate) const SYNTAX: Error = Error::new("ERR syntax error");
    /// An argument is not an integer.
    pub(crate) const NOT_INTEGER: Error = Error::new("ERR value is not an integer or out of range");
    /// The value of the key has another type than the command requires.
    pub(crate) const WRONG_TYPE: Error =
        Error::new("WRONGTYPE Operation against a key holding the wrong kind of value");
    /// An argument or a value is not a number.
    pub(crate) const NOT_FLOAT: Error = Error::new("ERR value is not a valid float");
    /// The key must exist.
    pub(crate) const NO_SUCH_KEY: Error = Error::new("ERR no such key");
    /// The number of a database is out of range.
    pub(crate) const DB_INDEX: Error = Error::new("ERR DB index is out of range");
    /// The value would be longer than `proto-max-bulk-len`.
    pub(crate) const TOO_LONG: Error =
        Error::new("ERR string exceeds maximum allowed size (proto-max-bulk-len)");
    /// The reply of a blocked request after `CLIENT UNBLOCK id ERROR`.
    pub(crate) const UNBLOCKED: Error = Error::new("UNBLOCKED client unblocked via CLIENT UNBLOCK");
    /// Memory is full and the policy evicts nothing, or the value alone is larger than the limit.
    pub(crate) const OOM: Error =
        Error::new("OOM command not allowed when used memory > 'maxmemory'.");
    /// The node that owns a key's slot is down.
    pub(crate) const CLUSTER_DOWN: Error = Error::new("CLUSTERDOWN Hash slot not served");
    pub(crate) const STOPPING: Error = Error::new("ERR the server is stopping");
    /// The keys of a command are in several slots, but must be in one.
    pub(crate) const CROSS_SLOT: Error =
        Error::new("CROSSSLOT Keys in request don't hash to the same slot");

    /// Returns the error for a wrong number of arguments. `full_name` is that of the command.
    pub(crate) fn arity(full_name: &str) -> Self {
        Error::from(format!("ERR wrong number of arguments for '{full_name}' command"))
    }

    /// Returns the error for an invalid expire time. `name` is that of the command.
    pub(crate) fn invalid_expire(name: &str) -> Self {
        Error::from(format!("ERR invalid expire time in '{name}' command"))
    }

    /// Returns the first word, by which clients and errorstats distinguish errors.
    pub(crate) fn code(&self) -> &str {
        let end = self.0.iter().position(|&b| b == b' ').unwrap_or(self.0.len());
        std::str::from_utf8(&self.0[..end]).unwrap_or("ERR")
    }

    /// Returns the code, parsed.
    pub(crate) fn kind(&self) -> ErrorCode {
        ErrorCode::of(&self.0)
    }
}

impl From<String> for Error {
    fn from(text: String) -> Self {
        Error(text.into_bytes().into())
    }
}

/// Writes one reply to an output.
pub(crate) struct Reply<'a> {
    /// Where the reply goes.
    pub(crate) out: &'a mut Output,
    /// The client's protocol version.
    pub(crate) proto: Proto,
}

impl<'a> Reply<'a> {
    /// Creates a writer of one reply.
    pub(crate) fn new(out: &'a mut Output, proto: Proto) -> Self {
        Reply { out, proto }
    }

    /// Writes `+OK`.
    pub(crate) fn ok(&mut self) {
        self.out.extend(b"+OK\r\n");
    }

    /// Writes a simple string, which must not contain line breaks.
    pub(crate) fn simple(&mut self, text: &str) {
        self.line(b'+', text.as_bytes());
    }

    /// Writes an error. Line breaks in its text become spaces.
    pub(crate) fn error(&mut self, error: &Error) {
        self.out.buffer().put_u8(b'-');
        let clean = error.0.iter().map(|&b| if matches!(b, b'\r' | b'\n') { b' ' } else { b });
        self.out.buffer().extend(clean);
        self.out.extend(b"\r\n");
    }

    /// Writes an integer.
    pub(crate) fn int(&mut self, value: i64) {
        match value {
            0 => self.out.extend(b":0\r\n"),
            1 => self.out.extend(b":1\r\n"),
            _ => self.line(b':', itoa::Buffer::new().format(value).as_bytes()),
        }
    }

    /// Writes a bulk string by copying it.
    pub(crate) fn bulk(&mut self, bytes: &[u8]) {
        self.header(b'$', bytes.len());
        self.out.extend(bytes);
        self.out.extend(b"\r\n");
    }

    /// Appends a reply that was written elsewhere, without copying it.
    pub(crate) fn append(&mut self, reply: &mut Output) {
        self.out.append(reply);
    }

    /// Writes a bulk string, by reference if it is large.
    pub(crate) fn bulk_shared(&mut self, bytes: &Bytes) {
        self.header(b'$', bytes.len());
        self.out.extend_shared(bytes);
        self.out.extend(b"\r\n");
    }

    /// Writes a null value: `$-1` in RESP2, `_` in RESP3.
    pub(crate) fn null(&mut self) {
        match self.proto {
            Proto::Resp2 => self.out.extend(b"$-1\r\n"),
            Proto::Resp3 => self.out.extend(b"_\r\n"),
        }
    }

    /// Writes a null array: `*-1` in RESP2, `_` in RESP3.
    pub(crate) fn null_array(&mut self) {
        match self.proto {
            Proto::Resp2 => self.out.extend(b"*-1\r\n"),
            Proto::Resp3 => self.null(),
        }
    }

    /// Writes the header of an array of `len` values, which follow.
    pub(crate) fn array(&mut self, len: usize) {
        self.header(b'*', len);
    }

    /// Writes the header of a push message of `len` values, which follow. In RESP2, it is an array.
    pub(crate) fn push(&mut self, len: usize) {
        match self.proto {
            Proto::Resp2 => self.header(b'*', len),
            Proto::Resp3 => self.header(b'>', len),
        }
    }

    /// Writes the header of a map of `len` pairs. In RESP2, it is a flat array.
    pub(crate) fn map(&mut self, len: usize) {
        match self.proto {
            Proto::Resp2 => self.header(b'*', 2 * len),
            Proto::Resp3 => self.header(b'%', len),
        }
    }

    /// Writes the header of an array of `len` pairs, each of which starts with [`Reply::pair`]. In RESP2, it is a flat
    /// array.
    pub(crate) fn pairs(&mut self, len: usize) {
        match self.proto {
            Proto::Resp2 => self.array(2 * len),
            Proto::Resp3 => self.array(len),
        }
    }

    /// Writes the header of a pair in [`Reply::pairs`].
    pub(crate) fn pair(&mut self) {
        if self.proto == Proto::Resp3 {
            self.array(2);
        }
    }

    /// Writes the header of a set. In RESP2, it is an array.
    pub(crate) fn set(&mut self, len: usize) {
        match self.proto {
            Proto::Resp2 => self.header(b'*', len),
            Proto::Resp3 => self.header(b'~', len),
        }
    }

    /// Writes a double in Redis's format. In RESP2, it is a bulk string.
    pub(crate) fn double(&mut self, value: f64) {
        self.decimal(double::print(value));
    }

    /// Writes a coordinate in Redis's format. In RESP2, it is a bulk string.
    pub(crate) fn coordinate(&mut self, value: f64) {
        self.decimal(double::print_plain(value));
    }

    /// Writes a number that is formatted already as a double. In RESP2, it is a bulk string.
    pub(crate) fn decimal(&mut self, text: impl AsRef<[u8]>) {
        match self.proto {
            Proto::Resp2 => self.bulk(text.as_ref()),
            Proto::Resp3 => self.line(b',', text.as_ref()),
        }
    }

    /// Writes a boolean. In RESP2, it is an integer.
    pub(crate) fn boolean(&mut self, value: bool) {
        match self.proto {
            Proto::Resp2 => self.int(i64::from(value)),
            Proto::Resp3 => self.out.extend(if value { b"#t\r\n" } else { b"#f\r\n" }),
        }
    }

    /// Writes human-readable text. In RESP2, it is a bulk string.
    pub(crate) fn verbatim(&mut self, text: &str) {
        match self.proto {
            Proto::Resp2 => self.bulk(text.as_bytes()),
            Proto::Resp3 => {
                self.header(b'=', text.len() + 4);
                self.out.extend(b"txt:");
                self.out.extend(text.as_bytes());
                self.out.extend(b"\r\n");
            }
        }
    }

    /// Writes a set with `names` as simple strings.
    pub(crate) fn names<'n>(&mut self, names: impl ExactSizeIterator<Item = &'n str>) {
        self.set(names.len());
        for name in names {
            self.simple(name);
        }
    }

    /// Writes the header of an aggregate or of a bulk string.
    #[inline(always)]
    pub(crate) fn header(&mut self, marker: u8, len: usize) {
        put_header(self.out.buffer(), marker, len);
    }

    fn line(&mut self, marker: u8, text: &[u8]) {
        put_line(self.out.buffer(), marker, text);
    }
}

/// Appends the header of an aggregate or of a bulk string.
#[inline(always)]
pub(crate) fn put_header(out: &mut BytesMut, marker: u8, len: usize) {
    // Fast path: nearly all lengths have one or two digits.
    if len < 10 {
        return out.extend_from_slice(&[marker, b'0' + len as u8, b'\r', b'\n']);
    }
    if len < 100 {
        let (tens, ones) = (b'0' + (len / 10) as u8, b'0' + (len % 10) as u8);
        return out.extend_from_slice(&[marker, tens, ones, b'\r', b'\n']);
    }
    put_line(out, marker, itoa::Buffer::new().format(len).as_bytes());
}

/// Appends a bulk string.
#[inline]
pub(crate) fn put_bulk(out: &mut BytesMut, bytes: &[u8]) {
    // Otherwise, the line end might make the buffer grow again, and copy a long string.
    out.reserve(bytes.len() + FRAME_BYTES_MAX);
    put_header(out, b'$', bytes.len());
    out.extend_from_slice(bytes);
    out.extend_from_slice(b"\r\n");
}

fn put_line(out: &mut BytesMut, marker: u8, text: &[u8]) {
    out.extend_from_slice(&[marker]);
    out.extend_from_slice(text);
    out.extend_from_slice(b"\r\n");
}
