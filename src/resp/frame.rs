//! Finds the end of a reply without parsing it, as the coordinator forwards replies unread.

use super::parse_int;

/// A reply that is not RESP.
#[derive(Debug, PartialEq, Eq)]
pub struct BadReply;

/// Frames the replies of one link, in RESP2 or RESP3; resumes where it stopped.
#[derive(Default)]
pub struct Framer {
    /// How far the current reply is framed, relative to its start.
    pos: usize,
    /// Number of missing values after the one at `pos`. Nesting needs no stack: an aggregate just adds its children to
    /// this count.
    open: u64,
    /// Values that are framed so far.
    done: u64,
    /// The end of a partly received string.
    end: usize,
}

impl Framer {
    /// Returns the expected length of the current reply, estimated from the part that the last call of
    /// [`Framer::frame`] has seen: the other elements of an array are assumed to have the same average length.
    pub(crate) fn expected(&self) -> usize {
        let rest = u128::from(self.open) * self.pos as u128 / u128::from(self.done.max(1));
        self.end.max(self.pos.saturating_add(usize::try_from(rest).unwrap_or(usize::MAX)))
    }

    /// Forgets the framed part of an incomplete reply, and returns its length. The next call of [`Framer::frame`] must
    /// get the reply without it.
    pub(crate) fn skip(&mut self) -> usize {
        self.end = self.end.saturating_sub(self.pos);
        std::mem::take(&mut self.pos)
    }

    /// Returns the length of the reply at the start of `buf`, or `None` while it is incomplete. In that case, the next
    /// call must pass the same reply again, with more data.
    pub fn frame(&mut self, buf: &[u8]) -> Result<Option<usize>, BadReply> {
        loop {
            let Some((children, next)) = value(buf, self.pos)? else {
                self.end = string_end(buf, self.pos);
                return Ok(None);
            };
            self.pos = next;
            self.done += 1;
            self.open = self.open.checked_add(children).ok_or(BadReply)?;
            if self.open == 0 {
                (self.pos, self.done, self.end) = (0, 0, 0);
                return Ok(Some(next));
            }
            self.open -= 1;
        }
    }
}

/// Returns the end of the string at `pos`, or 0 if there is none or its length is unknown.
fn string_end(buf: &[u8], pos: usize) -> usize {
    let rest = buf.get(pos..).unwrap_or_default();
    let Some(line) = rest.iter().take(32).position(|&b| b == b'\n').filter(|&at| at > 2) else {
        return 0;
    };
    match (rest[0], parse_int(&rest[1..line - 1])) {
        (b'$' | b'=' | b'!', Some(length @ 0..)) => {
            (pos + line + 3).saturating_add(length as usize)
        }
        _ => 0,
    }
}

/// Returns the number of children of the value at `pos`, and the start of the next value.
fn value(buf: &[u8], pos: usize) -> Result<Option<(u64, usize)>, BadReply> {
    let rest = buf.get(pos..).unwrap_or_default();
    // Fast path: most values are strings whose length has one or two digits.
    let short = match *rest {
        [b'$', a @ b'0'..=b'9', b'\r', b'\n', ..] => Some(6 + usize::from(a - b'0')),
        [b'$', a @ b'1'..=b'9', b @ b'0'..=b'9', b'\r', b'\n', ..] => {
            Some(7 + usize::from((a - b'0') * 10 + (b - b'0')))
        }
        _ => None,
    };
    if let Some(length) = short {
        return Ok((rest.len() >= length).then_some((0, pos + length)));
    }
    let Some(newline) = rest.iter().position(|&b| b == b'\n') else { return Ok(None) };
    if newline < 2 || rest[newline - 1] != b'\r' {
        return Err(BadReply);
    }
    let next = pos + newline + 1;
    let length = || parse_int(&rest[1..newline - 1]).filter(|&n| n >= -1).ok_or(BadReply);
    match rest[0] {
        b'+' | b'-' | b':' | b',' | b'#' | b'_' | b'(' => Ok(Some((0, next))),
        b'$' | b'=' | b'!' => match length()? {
            -1 => Ok(Some((0, next))),
            n => {
                let end = next.checked_add(n as usize + 2).ok_or(BadReply)?;
                Ok((buf.len() >= end).then_some((0, end)))
            }
        },
        b'*' | b'~' | b'>' => Ok(Some((length()?.max(0) as u64, next))),
        b'%' => Ok(Some((2 * length()?.max(0) as u64, next))),
        // An attribute precedes the value it describes.
        b'|' => Ok(Some((2 * length()?.max(0) as u64 + 1, next))),
        _ => Err(BadReply),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const REPLIES: [&[u8]; 18] = [
        b"+OK\r\n",
        b"-ERR no\r\n",
        b":12\r\n",
        b"$3\r\nabc\r\n",
        b"$0\r\n\r\n",
        b"$12\r\n0123456789\r\n\r\n",
        b"$-1\r\n",
        b"*-1\r\n",
        b"*0\r\n",
        b"*2\r\n$1\r\n\n\r\n:1\r\n",
        b"*2\r\n*2\r\n:1\r\n*0\r\n$-1\r\n",
        b"%2\r\n+a\r\n:1\r\n+b\r\n*1\r\n_\r\n",
        b"~1\r\n,1.5\r\n",
        b"=7\r\ntxt:abc\r\n",
        b"#t\r\n",
        b"(123\r\n",
        b"|1\r\n+k\r\n+v\r\n*1\r\n:1\r\n",
        b">2\r\n+invalidate\r\n*1\r\n$1\r\nk\r\n",
    ];

    #[test]
    fn finds_each_reply_in_a_stream_however_it_arrives() {
        let stream: Vec<u8> = REPLIES.concat();
        for step in [1, 2, 3, 7, stream.len()] {
            let (mut framer, mut buf, mut found) = (Framer::default(), Vec::new(), Vec::new());
            for piece in stream.chunks(step) {
                buf.extend_from_slice(piece);
                while let Some(length) = framer.frame(&buf).unwrap() {
                    found.push(buf.drain(..length).collect::<Vec<u8>>());
                }
            }
            assert_eq!(found, REPLIES, "in steps of {step}");
        }
    }

    #[test]
    fn a_reply_can_be_dropped_while_it_arrives() {
        let (mut framer, mut buf) = (Framer::default(), Vec::new());
        let reply = b"*3\r\n$4\r\nlong\r\n*1\r\n$-1\r\n$5\r\nvalue\r\n";
        for (at, &byte) in reply.iter().enumerate() {
            buf.push(byte);
            let is_last = at + 1 == reply.len();
            assert_eq!(framer.frame(&buf).unwrap(), is_last.then_some(buf.len()), "{at}");
            let framed = if is_last { buf.len() } else { framer.skip() };
            buf.drain(..framed);
            // No more than the longest element is kept.
            assert!(buf.len() < b"$5\r\nvalue\r\n".len());
        }
        assert_eq!(framer.frame(b":1\r\n").unwrap(), Some(4));
    }

    #[test]
    fn the_length_of_an_array_is_foreseen() {
        let reply = [&b"*1000\r\n"[..], &b"$10\r\n0123456789\r\n".repeat(1000)].concat();
        let mut framer = Framer::default();
        assert_eq!(framer.expected(), 0);
        for part in [2000, 5000, 16_000] {
            assert_eq!(framer.frame(&reply[..part]).unwrap(), None);
            assert!(framer.expected().abs_diff(reply.len()) < 100 * 1000 * 17 / part, "{part}");
        }
        assert_eq!(framer.frame(&reply).unwrap(), Some(reply.len()));
        assert_eq!(framer.expected(), 0);
        assert_eq!(framer.frame(b"$1000\r\nabc").unwrap(), None);
        assert_eq!(framer.expected(), 1009);
        let mut framer = Framer::default();
        // Even for an absurd announced length.
        assert_eq!(framer.frame(b"*9223372036854775807\r\n:1\r\n").unwrap(), None);
        assert!(framer.expected() > 1 << 60);
    }

    #[test]
    fn refuses_what_is_not_resp() {
        for bad in ["HTTP/1.1 200 OK\r\n", "\r\n", "$x\r\n", "*-2\r\n", "+OK\n"] {
            assert_eq!(Framer::default().frame(bad.as_bytes()), Err(BadReply), "{bad:?}");
        }
    }
}
