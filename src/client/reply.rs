//! Decodes replies of both protocols. The `redis-protocol` crate decodes scalars only: it stores maps and sets as hash
//! tables, which would lose their order, and refuses the sets of maps in the reply to `COMMAND`. So aggregates are
//! decoded here.

use anyhow::{Context, Result, anyhow, bail};
use bytes::{Bytes, BytesMut};
use memchr::memmem;
use redis_protocol::error::RedisProtocolError;
use redis_protocol::{resp2, resp3};

use crate::resp::{ErrorCode, parse_int};

/// Bounds the recursion; no command's reply is nested so deeply.
const MAX_DEPTH: usize = 64;

const TOO_SHORT: &str = "the server does not speak the Redis protocol: a reply ends too early";

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Reply {
    Status(Bytes),
    Error(Bytes),
    Integer(i64),
    /// The text sent by the server, so that no digit changes.
    Double(Bytes),
    Boolean(bool),
    Nil,
    Bulk(Bytes),
    BigNumber(Bytes),
    Verbatim(Bytes),
    Array(Vec<Reply>),
    Map(Vec<(Reply, Reply)>),
    Set(Vec<Reply>),
    Push(Vec<Reply>),
}

impl Reply {
    pub(crate) fn is_error(&self) -> bool {
        matches!(self, Reply::Error(_))
    }

    /// Returns the text of a string reply of any kind.
    pub(crate) fn text(&self) -> Option<&[u8]> {
        match self {
            Reply::Status(text)
            | Reply::Error(text)
            | Reply::Double(text)
            | Reply::Bulk(text)
            | Reply::BigNumber(text)
            | Reply::Verbatim(text) => Some(text),
            _ => None,
        }
    }
}

/// Returns what to do about an error, if the user can do something.
pub(crate) fn advice(error: &[u8]) -> Option<&'static str> {
    let advice =
        "Give the password with --password or in LARDER_PASSWORD, and any user name with --user.";
    (ErrorCode::of(error) == ErrorCode::NoAuth).then_some(advice)
}

/// Returns the text of an error, followed by advice if there is any.
pub(crate) fn with_advice(error: &str) -> String {
    match advice(error.as_bytes()) {
        Some(advice) => format!("{error} {advice}"),
        None => error.to_owned(),
    }
}

/// The bytes that a server has sent and that have not been taken as replies.
#[derive(Debug)]
pub(crate) struct Received {
    bytes: BytesMut,
    /// The length of the part of the first reply that has been scanned. Each byte is scanned once, as replies may be
    /// long and arrive in many pieces.
    scanned: usize,
    /// The number of values of the first reply that begin after this part.
    missing: usize,
}

impl Received {
    pub(crate) fn new() -> Received {
        Received { bytes: BytesMut::new(), scanned: 0, missing: 1 }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    pub(crate) fn add(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
    }

    /// Removes the first reply, if it is complete.
    pub(crate) fn take(&mut self) -> Result<Option<Reply>> {
        if let Some(kind) = self.bytes.first()
            && !b"+-:$*_#,(=!~%>|".contains(kind)
        {
            bail!("the server does not speak the Redis protocol");
        }
        if !self.is_complete()? {
            return Ok(None);
        }
        let data = self.bytes.split_to(self.scanned).freeze();
        (self.scanned, self.missing) = (0, 1);
        Walk { data: &data, at: 0 }.reply(0).map(Some)
    }

    /// Scans the bytes that have arrived since the last call. Returns whether the first reply is complete.
    fn is_complete(&mut self) -> Result<bool> {
        while self.missing > 0 {
            let rest = &self.bytes[self.scanned..];
            let Some(end) = memmem::find(rest, b"\r\n") else { return Ok(false) };
            let (kind, line) = (rest[0], rest.get(1..end).unwrap_or_default());
            let has_length = b"$=!*~>%|".contains(&kind);
            // A null has the length -1.
            let length = if has_length { usize::try_from(parse_length(line)?).ok() } else { None };
            let (bytes, values) = match (kind, length) {
                (_, None) => (0, 0),
                (b'$' | b'=' | b'!', Some(length)) => (length.saturating_add(2), 0),
                (b'%', Some(pairs)) => (0, pairs.saturating_mul(2)),
                // An attribute precedes the value that it is about.
                (b'|', Some(pairs)) => (0, pairs.saturating_mul(2).saturating_add(1)),
                (_, Some(items)) => (0, items),
            };
            let next = bytes.saturating_add(end + 2);
            if next > rest.len() {
                return Ok(false);
            }
            self.scanned += next;
            self.missing = (self.missing - 1).saturating_add(values);
        }
        Ok(true)
    }
}

/// Parses the length of a value.
fn parse_length(line: &[u8]) -> Result<i64> {
    parse_int(line).context("the server does not speak the Redis protocol: a length is no number")
}

/// Decodes a complete reply.
struct Walk<'a> {
    data: &'a Bytes,
    at: usize,
}

impl Walk<'_> {
    /// Returns the value at the current position.
    fn reply(&mut self, depth: usize) -> Result<Reply> {
        if depth > MAX_DEPTH {
            bail!("the server does not speak the Redis protocol: a reply is nested too deeply");
        }
        let kind = *self.data.get(self.at).context(TOO_SHORT)?;
        if !b"*~%>|".contains(&kind) {
            return self.scalar(kind);
        }
        let Ok(count) = usize::try_from(self.count()?) else {
            return Ok(Reply::Nil);
        };
        Ok(match kind {
            b'%' => Reply::Map(pairs(self.items(count.saturating_mul(2), depth)?)),
            b'|' => {
                // An attribute annotates the reply after it, and is dropped.
                self.items(count.saturating_mul(2), depth)?;
                self.reply(depth + 1)?
            }
            b'~' => Reply::Set(self.items(count, depth)?),
            b'>' => Reply::Push(self.items(count, depth)?),
            _ => Reply::Array(self.items(count, depth)?),
        })
    }

    fn items(&mut self, count: usize, depth: usize) -> Result<Vec<Reply>> {
        (0..count).map(|_| self.reply(depth + 1)).collect()
    }

    /// Returns the number in a line such as `*3`.
    fn count(&mut self) -> Result<i64> {
        let rest = &self.data[self.at + 1..];
        let end = memmem::find(rest, b"\r\n").context(TOO_SHORT)?;
        self.at += end + 3;
        parse_length(&rest[..end])
    }

    fn scalar(&mut self, kind: u8) -> Result<Reply> {
        // These are the same in both protocols, and the RESP2 decoder also supports the old nulls.
        let both = b"+-:$".contains(&kind);
        let start = self.at;
        let rest = &self.data[start..];
        if !both {
            let decoded = resp3::decode::complete::decode_range(rest).map_err(not_understood)?;
            let (frame, length) = decoded.context(TOO_SHORT)?;
            self.at += length;
            return self.resp3_scalar(frame, start);
        }
        let decoded = resp2::decode::decode_range(rest).map_err(not_understood)?;
        let (frame, length) = decoded.context(TOO_SHORT)?;
        self.at += length;
        self.resp2_scalar(frame, start)
    }

    fn resp2_scalar(&self, frame: resp2::types::RangeFrame, start: usize) -> Result<Reply> {
        use resp2::types::RangeFrame as Frame;
        Ok(match frame {
            Frame::SimpleString(range) => Reply::Status(self.part(start, range)?),
            Frame::Error(range) => Reply::Error(self.part(start, range)?),
            Frame::Integer(number) => Reply::Integer(number),
            Frame::BulkString(range) => Reply::Bulk(self.part(start, range)?),
            Frame::Null => Reply::Nil,
            Frame::Array(_) => bail!("an array is no scalar"),
        })
    }

    fn resp3_scalar(&self, frame: resp3::types::RangeFrame, start: usize) -> Result<Reply> {
        use resp3::types::RangeFrame as Frame;
        Ok(match frame {
            Frame::SimpleString { data, .. } => Reply::Status(self.part(start, data)?),
            Frame::SimpleError { data, .. } | Frame::BlobError { data, .. } => {
                Reply::Error(self.part(start, data)?)
            }
            Frame::BlobString { data, .. } => Reply::Bulk(self.part(start, data)?),
            Frame::BigNumber { data, .. } => Reply::BigNumber(self.part(start, data)?),
            Frame::VerbatimString { data, .. } => Reply::Verbatim(self.part(start, data)?),
            Frame::Boolean { data, .. } => Reply::Boolean(data),
            Frame::Number { data, .. } => Reply::Integer(data),
            Frame::Double { .. } => {
                Reply::Double(self.part(start, (1, self.at.saturating_sub(start + 2)))?)
            }
            Frame::Null => Reply::Nil,
            other => bail!("the server sent a {:?}, which no command answers", other.kind()),
        })
    }

    fn part(&self, start: usize, range: (usize, usize)) -> Result<Bytes> {
        let (from, to) = (start + range.0, start + range.1);
        let good = from <= to && to <= self.data.len();
        good.then(|| self.data.slice(from..to)).context(TOO_SHORT)
    }
}

fn pairs(items: Vec<Reply>) -> Vec<(Reply, Reply)> {
    let mut items = items.into_iter();
    std::iter::from_fn(|| Some((items.next()?, items.next()?))).collect()
}

fn not_understood(error: RedisProtocolError) -> anyhow::Error {
    anyhow!("the server does not speak the Redis protocol: {}", error.details())
}

#[cfg(test)]
mod tests;
