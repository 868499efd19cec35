//! Data to be written to a peer: small replies in one buffer, large values by reference.

use bytes::{Buf, Bytes, BytesMut};
use std::borrow::Cow;
use std::collections::VecDeque;
use std::io::{self, IoSlice};

/// A value of at least this many bytes is queued by reference instead of copied. Measured at 4.5 KB: 20 % less CPU time
/// in pipelines of 16; no difference without pipelining, in pipelines of 64, and for an MGET of 100.
const SHARED_BYTES_MIN: usize = 4 * 1024;
/// Maximum number of slices in a vectored write, and of bytes. While the peer reads, the system goes on with a write of
/// any length, and the worker serves nobody else.
const SLICES_MAX: usize = 64;
const WRITE_BYTES_MAX: usize = 1 << 20;
/// A buffer larger than this is freed after a burst.
const BUFFER_KEPT: usize = 64 * 1024;
/// A full buffer of at least this many bytes is followed by another one, of `NEXT_BYTES`. If it grew instead, a reply
/// with millions of elements would be copied again and again, and unused capacity would not be accounted for.
const FULL_BYTES_MIN: usize = BUFFER_KEPT / 2;
/// More than `BUFFER_KEPT`, so that the last buffer of a long reply is freed as well.
const NEXT_BYTES: usize = 80 * 1024;
/// Free space in a buffer to which a caller appends by itself: enough for a number or a short line.
const ROOM_MIN: usize = 32;

/// Bytes in the order in which they are to be written.
#[derive(Default)]
pub(crate) struct Output {
    /// Written before `tail`: large values, and full buffers.
    segments: VecDeque<Bytes>,
    tail: BytesMut,
    /// Bytes in `segments`.
    segments_len: usize,
}

impl Output {
    /// Creates one with a buffer of this many bytes for small replies.
    pub(crate) fn with_capacity(bytes: usize) -> Self {
        Output { tail: BytesMut::with_capacity(bytes), ..Output::default() }
    }

    /// Returns the number of bytes that are not written yet.
    pub(crate) fn len(&self) -> usize {
        self.segments_len + self.tail.len()
    }

    /// Returns the capacity of the buffer for small replies, in bytes.
    pub(crate) fn capacity(&self) -> usize {
        self.tail.capacity()
    }

    /// Returns whether everything is written.
    pub(crate) fn is_empty(&self) -> bool {
        self.segments_len == 0 && self.tail.is_empty()
    }

    /// Returns the buffer to which small replies are appended.
    #[inline]
    pub(crate) fn buffer(&mut self) -> &mut BytesMut {
        if self.tail.capacity() - self.tail.len() < ROOM_MIN {
            self.make_room(ROOM_MIN);
        }
        &mut self.tail
    }

    /// Appends bytes by copying them.
    #[inline]
    pub(crate) fn extend(&mut self, bytes: &[u8]) {
        if bytes.len() > self.tail.capacity() - self.tail.len() {
            return self.extend_full(bytes);
        }
        self.tail.extend_from_slice(bytes);
    }

    #[cold]
    fn extend_full(&mut self, bytes: &[u8]) {
        self.make_room(bytes.len());
        self.tail.extend_from_slice(bytes);
    }

    /// Makes room for more bytes than the buffer has left.
    #[cold]
    fn make_room(&mut self, bytes: usize) {
        if self.tail.len() < FULL_BYTES_MIN {
            return self.tail.reserve(bytes);
        }
        let next = BytesMut::with_capacity(bytes.max(NEXT_BYTES));
        let full = std::mem::replace(&mut self.tail, next);
        self.push(full.freeze());
    }

    fn push(&mut self, segment: Bytes) {
        self.segments_len += segment.len();
        self.segments.push_back(segment);
    }

    /// Appends a value, by reference if that is cheaper than a copy.
    pub(crate) fn extend_shared(&mut self, bytes: &Bytes) {
        self.extend_part(bytes, bytes);
    }

    /// The same for a buffer that is not shared yet, which would take an allocation.
    pub(crate) fn extend_owned(&mut self, bytes: BytesMut) {
        if bytes.len() < SHARED_BYTES_MIN {
            self.extend(&bytes)
        } else {
            self.extend_shared(&bytes.freeze())
        }
    }

    /// The same for a part of a buffer.
    pub(crate) fn extend_part(&mut self, buffer: &Bytes, part: &[u8]) {
        if part.len() < SHARED_BYTES_MIN {
            self.extend(part);
        } else {
            self.seal();
            self.push(buffer.slice_ref(part));
        }
    }

    /// Lets another output take over the content by reference if that is cheaper than a copy.
    pub(crate) fn share(&mut self) {
        if self.tail.len() >= SHARED_BYTES_MIN {
            self.seal();
        }
    }

    /// Appends all of another output, leaving it empty.
    pub(crate) fn append(&mut self, other: &mut Output) {
        if other.tail.len() >= FULL_BYTES_MIN {
            other.seal();
        }
        if !other.segments.is_empty() {
            self.seal();
            self.segments_len += other.segments_len;
            self.segments.append(&mut other.segments);
            other.segments_len = 0;
        }
        self.extend(&other.tail);
        other.tail.clear();
    }

    /// Appends the last `bytes` bytes to another output, and keeps them. Large values are shared.
    pub(crate) fn copy_end(&self, bytes: usize, to: &mut Output) {
        let (mut first, mut covered) = (self.segments.len(), self.tail.len());
        while covered < bytes {
            first -= 1;
            covered += self.segments[first].len();
        }
        let mut skipped = covered - bytes;
        for segment in self.segments.range(first..) {
            to.extend_part(segment, &segment[std::mem::take(&mut skipped)..]);
        }
        to.extend(&self.tail[skipped..]);
    }

    /// Returns the last `bytes` bytes.
    #[inline]
    pub(crate) fn end(&self, bytes: usize) -> Cow<'_, [u8]> {
        if let Some(start) = self.tail.len().checked_sub(bytes) {
            return Cow::Borrowed(&self.tail[start..]);
        }
        let mut copy = Output::default();
        self.copy_end(bytes, &mut copy);
        Cow::Owned(copy.take().into())
    }

    /// Returns the first bytes: the whole content, if it is short.
    pub(crate) fn front(&self) -> &[u8] {
        self.segments.front().map_or(&self.tail, |first| first)
    }

    /// Returns the whole content as one slice, without removing it.
    pub(crate) fn as_bytes(&mut self) -> &[u8] {
        if !self.segments.is_empty() {
            self.tail = self.take().into();
        }
        &self.tail
    }

    /// Drops the content. A large buffer is freed.
    #[inline]
    pub(crate) fn clear(&mut self) {
        if !self.segments.is_empty() {
            self.segments.clear();
            self.segments_len = 0;
        }
        self.tail.clear();
        self.trim();
    }

    /// Frees a large buffer that is empty, and a long list of segments.
    fn trim(&mut self) {
        if self.segments.is_empty() && self.segments.capacity() > SLICES_MAX {
            self.segments = VecDeque::new();
        }
        if self.tail.is_empty() && self.tail.capacity() > BUFFER_KEPT {
            self.tail = BytesMut::new();
        }
    }

    /// Calls `write` until everything is written or the socket buffer is full (`WouldBlock`, which is not an error
    /// here). Each call gets a limited number of bytes. Returns the number of bytes written.
    pub(crate) fn write_to(
        &mut self,
        mut write: impl FnMut(&[IoSlice<'_>]) -> io::Result<usize>,
    ) -> io::Result<usize> {
        let mut total = 0;
        while !self.is_empty() {
            let written = if self.segments.is_empty() {
                write(&[IoSlice::new(&self.tail[..self.tail.len().min(WRITE_BYTES_MAX)])])
            } else {
                let mut slices = [IoSlice::new(&[]); SLICES_MAX];
                let (mut count, mut room) = (0, WRITE_BYTES_MAX);
                let parts = self.segments.iter().map(Bytes::as_ref).chain([self.tail.as_ref()]);
                for part in parts.filter(|part| !part.is_empty()).take(SLICES_MAX) {
                    let part = &part[..part.len().min(room)];
                    slices[count] = IoSlice::new(part);
                    count += 1;
                    room -= part.len();
                    if room == 0 {
                        break;
                    }
                }
                write(&slices[..count])
            };
            match written {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(n) => {
                    total += n;
                    self.advance(n);
                }
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => break,
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) => return Err(e),
            }
        }
        self.trim();
        Ok(total)
    }

    /// Removes the whole content, and returns it as one piece.
    pub(crate) fn take(&mut self) -> Bytes {
        if self.segments.is_empty() {
            return self.tail.split().freeze();
        }
        let mut all = BytesMut::with_capacity(self.len());
        for segment in self.segments.drain(..) {
            all.extend_from_slice(&segment);
        }
        self.segments_len = 0;
        all.extend_from_slice(&self.tail);
        self.tail.clear();
        all.freeze()
    }

    /// Removes and returns the first `bytes` bytes, without copying them. There must be as many.
    pub(crate) fn split_to(&mut self, mut bytes: usize) -> Output {
        let mut front = Output::default();
        while bytes > 0
            && let Some(first) = self.segments.front_mut()
        {
            let part = first.split_to(bytes.min(first.len()));
            if first.is_empty() {
                self.segments.pop_front();
            }
            self.segments_len -= part.len();
            bytes -= part.len();
            front.push(part);
        }
        if bytes > 0 {
            front.tail = self.tail.split_to(bytes);
        }
        front
    }

    fn seal(&mut self) {
        if !self.tail.is_empty() {
            let sealed = self.tail.split().freeze();
            self.push(sealed);
        }
    }

    /// Drops everything after the first `len` bytes.
    pub(crate) fn truncate(&mut self, len: usize) {
        *self = self.split_to(len.min(self.len()));
    }

    /// Drops up to `bytes` bytes from the front.
    pub(crate) fn discard(&mut self, bytes: usize) {
        self.advance(bytes.min(self.len()));
    }

    fn advance(&mut self, mut written: usize) {
        while written > 0 {
            let Some(first) = self.segments.front_mut() else {
                // Clearing reuses the whole buffer; advancing would lose capacity.
                if written == self.tail.len() {
                    self.tail.clear();
                } else {
                    self.tail.advance(written);
                }
                return;
            };
            let step = written.min(first.len());
            first.advance(step);
            if first.is_empty() {
                self.segments.pop_front();
            }
            self.segments_len -= step;
            written -= step;
        }
    }
}

impl From<BytesMut> for Output {
    fn from(tail: BytesMut) -> Self {
        Output { tail, ..Output::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn large_values_are_not_copied() {
        for (length, shared) in [(SHARED_BYTES_MIN - 1, false), (SHARED_BYTES_MIN, true)] {
            let (mut output, value) = (Output::default(), Bytes::from(vec![b'x'; length]));
            output.extend_shared(&value);
            let (mut copy, mut all) = (Output::default(), Output::default());
            copy.extend(&value);
            let copied = copy.front().as_ptr();
            copy.share();
            all.append(&mut copy);
            assert_eq!(all.front().as_ptr() == copied, shared, "{length}");
            let written = output.write_to(|slices| {
                assert_eq!(slices[0].as_ptr() == value.as_ptr(), shared, "{length}");
                Ok(slices[0].len())
            });
            assert_eq!(written.unwrap(), length);
        }
    }

    #[test]
    fn a_single_write_is_limited() {
        let value = Bytes::from(vec![b'x'; 5 * WRITE_BYTES_MAX / 2]);
        // In one segment, in several, and in the buffer for small replies.
        let (mut one, mut several, mut buffer) = <(Output, Output, Output)>::default();
        one.extend_shared(&value);
        value.chunks(100_000).for_each(|part| several.extend_shared(&value.slice_ref(part)));
        buffer.extend(&value);
        for mut output in [one, several, buffer] {
            let mut writes = Vec::<usize>::new();
            let written = output.write_to(|slices| {
                writes.push(slices.iter().map(|slice| slice.len()).sum());
                Ok(writes[writes.len() - 1])
            });
            assert_eq!(written.unwrap(), value.len());
            assert_eq!(writes, [WRITE_BYTES_MAX, WRITE_BYTES_MAX, WRITE_BYTES_MAX / 2]);
        }
    }

    #[test]
    fn nothing_is_kept_after_a_long_reply() {
        let (mut output, value) = (Output::default(), Bytes::from(vec![b'x'; SHARED_BYTES_MIN]));
        (0..10 * SLICES_MAX).for_each(|_| output.extend_shared(&value));
        output.write_to(|slices| Ok(slices.iter().map(|slice| slice.len()).sum())).unwrap();
        assert_eq!((output.segments.capacity(), output.capacity()), (0, 0));
    }

    #[test]
    fn a_long_reply_is_never_copied_to_grow() {
        let mut output = Output::default();
        let mut expected = Vec::new();
        for number in 0..200_000_u32 {
            // Elements arrive in both ways: as bytes, and through the buffer.
            let element = format!(":{number}\r\n");
            expected.extend_from_slice(element.as_bytes());
            if number % 2 == 0 {
                output.extend(element.as_bytes());
            } else {
                output.buffer().extend_from_slice(element.as_bytes());
            }
            assert!(output.capacity() <= NEXT_BYTES, "{} at {number}", output.capacity());
        }
        let segments = output.segments.iter().map(Bytes::len);
        assert!(segments.clone().all(|length| (FULL_BYTES_MIN..=NEXT_BYTES).contains(&length)));
        assert_eq!(segments.sum::<usize>(), output.segments_len);
        assert_eq!(output.len(), expected.len());
        // Moving it to another output copies at most one buffer.
        let mut other = Output::default();
        let first = output.segments[0].as_ptr();
        other.append(&mut output);
        assert!(output.is_empty() && other.segments[0].as_ptr() == first);
        assert!(other.take() == expected);
    }

    proptest! {
        /// Any mix of small and large pieces, written in any steps, arrives complete and in order.
        #[test]
        fn writes_everything_in_order(
            pieces in prop::collection::vec((any::<u8>(), prop_oneof![0usize..50, 4_000usize..4_200]), 0..300),
            steps in prop::collection::vec(1usize..40_000, 1..5),
        ) {
            let (mut output, mut expected, mut written) = (Output::default(), Vec::new(), Vec::new());
            for &(byte, length) in &pieces {
                let piece = Bytes::from(vec![byte; length]);
                output.extend_shared(&piece);
                expected.extend_from_slice(&piece);
            }
            prop_assert_eq!(output.len(), expected.len());
            let mut joined = Output::default();
            pieces.iter().for_each(|&(byte, length)| joined.extend_shared(&vec![byte; length].into()));
            prop_assert!(joined.as_bytes() == expected && joined.len() == expected.len());
            joined.clear();
            prop_assert!(joined.is_empty() && joined.as_bytes().is_empty());
            // It can be split anywhere, and both parts can be extended.
            let at = steps[0].min(expected.len());
            let mut back = Output::default();
            pieces.iter().for_each(|&(byte, length)| back.extend_shared(&vec![byte; length].into()));
            let mut front = back.split_to(at);
            prop_assert_eq!((front.len(), back.len()), (at, expected.len() - at));
            front.extend(b"between");
            back.extend(b"end");
            front.append(&mut back);
            let mut start = Output::default();
            pieces.iter().for_each(|&(byte, length)| start.extend_shared(&vec![byte; length].into()));
            start.truncate(at);
            prop_assert!(start.take() == expected[..at]);
            prop_assert!(front.take() == [&expected[..at], b"between", &expected[at..], b"end"].concat());
            let mut steps = steps.into_iter().cycle();
            output.write_to(|slices| {
                let mut room = steps.next().unwrap();
                let before = written.len();
                for slice in slices {
                    let taken = room.min(slice.len());
                    written.extend_from_slice(&slice[..taken]);
                    room -= taken;
                }
                Ok(written.len() - before)
            }).unwrap();
            prop_assert!(output.is_empty());
            prop_assert_eq!(written, expected);
        }
    }
}
