//! The arguments of one request: slices of the read buffer, or owned if they must outlive it.

use super::reply::FRAME_BYTES_MAX;
use super::{Output, put_bulk, put_header};
use bytes::{Bytes, BytesMut};

/// The requests that begin and end a transaction, encoded.
pub(crate) const MULTI: &[u8] = b"*1\r\n$5\r\nMULTI\r\n";
pub(crate) const EXEC: &[u8] = b"*1\r\n$4\r\nEXEC\r\n";

/// The arguments of a request, command name first, as slices of the buffer they were read into.
#[derive(Clone, Copy)]
pub struct Args<'a> {
    buf: &'a [u8],
    ranges: &'a [(u32, u32)],
    /// Whether `buf` is the request as received: a RESP array that can be forwarded unchanged.
    raw: bool,
    /// The buffer that contains `buf`, if it was allocated for this request.
    own: Option<&'a Bytes>,
}

impl<'a> Args<'a> {
    pub(super) fn new(buf: &'a [u8], ranges: &'a [(u32, u32)], raw: bool) -> Self {
        Args { buf, ranges, raw, own: None }
    }

    /// Creates a request whose arguments are stored consecutively in a buffer, at these ranges.
    pub(crate) fn in_buffer(buf: &'a [u8], ranges: &'a [(u32, u32)]) -> Self {
        Args::new(buf, ranges, false)
    }

    /// Returns the same arguments. `own` is their read buffer, if parts of it may be kept.
    pub(crate) fn within(self, own: Option<&'a Bytes>) -> Self {
        Args { own, ..self }
    }

    /// Returns the number of arguments, including the command name.
    pub(crate) fn len(&self) -> usize {
        self.ranges.len()
    }

    /// Returns whether the request has no arguments at all (an empty line or `*0`).
    pub(crate) fn is_empty(&self) -> bool {
        self.ranges.is_empty()
    }

    /// Returns the argument at `index`. The caller has checked the arity.
    ///
    /// # Panics
    ///
    /// If `index` is out of bounds.
    pub(crate) fn at(&self, index: usize) -> &'a [u8] {
        let (start, end) = self.ranges[index];
        &self.buf[start as usize..end as usize]
    }

    /// Returns the argument at `index`, if there is one.
    pub(crate) fn get(&self, index: usize) -> Option<&'a [u8]> {
        self.ranges.get(index).map(|&(start, end)| &self.buf[start as usize..end as usize])
    }

    /// Returns the argument at `index` as a reference, which can be kept instead of a copy, if it was read into its own
    /// buffer.
    ///
    /// # Panics
    ///
    /// If `index` is out of bounds.
    pub(crate) fn share(&self, index: usize) -> Option<Bytes> {
        let own = self.own.filter(|_| self.raw)?;
        let arg = self.at(index);
        // A smaller argument would keep the whole buffer alive for a part of it.
        (arg.len() > own.len() / 2).then(|| own.slice_ref(arg))
    }

    /// Returns the arguments from `index` on as a request of their own.
    pub(crate) fn inner(&self, index: usize) -> Args<'a> {
        Args::new(self.buf, self.ranges.get(index..).unwrap_or_default(), false)
    }

    /// Returns the arguments from `index` on.
    pub(crate) fn from(
        &self,
        index: usize,
    ) -> impl ExactSizeIterator<Item = &'a [u8]> + Clone + use<'a> {
        let buf = self.buf;
        let ranges = self.ranges.get(index..).unwrap_or_default();
        ranges.iter().map(move |&(start, end)| &buf[start as usize..end as usize])
    }

    /// Returns whether the argument at `index` is `word`, in any case.
    pub fn is(&self, index: usize, word: &str) -> bool {
        self.get(index).is_some_and(|arg| arg.eq_ignore_ascii_case(word.as_bytes()))
    }

    /// Returns the total length of all arguments, without protocol overhead.
    pub(crate) fn payload_len(&self) -> usize {
        self.ranges.iter().map(|&(start, end)| (end - start) as usize).sum()
    }

    /// Returns the arguments after the command as bulk strings, if they were received as valid ones. The decoder does
    /// not check line ends.
    #[inline]
    pub(crate) fn encoded_rest(&self) -> Option<&'a [u8]> {
        let (&(_, end), rest) = self.ranges.split_first().filter(|_| self.raw)?;
        let is_valid = |&(start, end): &(u32, u32)| {
            let framed = self.buf.get(start as usize - 1..end as usize + 2);
            matches!(framed, Some([b'\n', .., b'\r', b'\n']))
        };
        self.buf.get(end as usize + 2..).filter(|_| rest.iter().all(is_valid))
    }

    /// Returns an upper bound of the length of the request as a RESP array.
    pub(crate) fn encoded_len_max(&self) -> usize {
        self.buf.len() + (self.len() + 1) * FRAME_BYTES_MAX
    }

    /// Appends the request to `out` as a RESP array, unchanged if it was received as one.
    pub(crate) fn encode_into(&self, out: &mut BytesMut) {
        if self.raw {
            out.extend_from_slice(self.buf);
        } else {
            out.reserve(self.payload_len() + (self.len() + 1) * FRAME_BYTES_MAX);
            encode(out, self.from(0));
        }
    }

    /// Appends the request to an output in the same form, without copying it if it was read into its own buffer.
    #[inline]
    pub(crate) fn forward_into(&self, out: &mut Output) {
        match self.own {
            // A shorter one would keep the whole buffer alive for a part of it.
            Some(own) if self.raw && self.buf.len() > own.len() / 2 => {
                out.extend_shared(&own.slice_ref(self.buf));
            }
            _ if self.raw => out.extend(self.buf),
            _ => self.encode_into(out.buffer()),
        }
    }

    /// Appends a request with the arguments at these positions to an output. Large ones are not copied if the request was
    /// read into its own buffer.
    pub(crate) fn forward_some(&self, positions: &[usize], out: &mut Output) {
        let own = self.own.filter(|_| self.raw);
        put_header(out.buffer(), b'*', positions.len());
        for &at in positions {
            let arg = self.at(at);
            put_header(out.buffer(), b'$', arg.len());
            match own {
                Some(own) => out.extend_part(own, arg),
                None => out.extend(arg),
            }
            out.extend(b"\r\n");
        }
    }

    /// Returns the length of the buffer that contains the arguments: that of the request, if it was received as a RESP
    /// array.
    #[inline]
    pub(crate) fn buffer_len(&self) -> usize {
        self.buf.len()
    }

    /// Returns a copy that outlives the read buffer, for the queue of MULTI.
    pub(crate) fn to_owned(self) -> ArgsBuf {
        let mut buf = BytesMut::with_capacity(self.buf.len());
        buf.extend_from_slice(self.buf);
        ArgsBuf { buf: buf.freeze(), ranges: self.ranges.into(), raw: self.raw }
    }
}

/// Appends a request to `out` as a RESP array of bulk strings.
pub(crate) fn encode<'a>(out: &mut BytesMut, args: impl ExactSizeIterator<Item = &'a [u8]>) {
    put_header(out, b'*', args.len());
    args.for_each(|arg| put_bulk(out, arg));
}

/// Arguments that own their bytes.
#[derive(Clone)]
pub(crate) struct ArgsBuf {
    buf: Bytes,
    ranges: Box<[(u32, u32)]>,
    raw: bool,
}

impl ArgsBuf {
    /// Builds a request from its arguments.
    pub(crate) fn build(args: &[&[u8]]) -> Self {
        // Without spare room, the buffer needs no memory of its own for being shared.
        let mut buf = BytesMut::with_capacity(args.iter().map(|arg| arg.len()).sum());
        let ranges = args
            .iter()
            .map(|arg| {
                let start = buf.len() as u32;
                buf.extend_from_slice(arg);
                (start, buf.len() as u32)
            })
            .collect();
        ArgsBuf { buf: buf.freeze(), ranges, raw: false }
    }

    /// Returns the arguments as a borrowed request.
    pub(crate) fn args(&self) -> Args<'_> {
        Args { buf: &self.buf, ranges: &self.ranges, raw: self.raw, own: None }
    }

    /// Returns the same to be forwarded, without a copy if it is large.
    pub(crate) fn lent(&self) -> Args<'_> {
        self.args().within(Some(&self.buf))
    }

    /// Returns the length of the request in bytes.
    pub(crate) fn len(&self) -> usize {
        self.buf.len()
    }

    /// Returns the number of bytes that are allocated on the heap.
    pub(crate) fn memory(&self) -> usize {
        self.buf.len() + size_of_val(&*self.ranges)
    }
}
