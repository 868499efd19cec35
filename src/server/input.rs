//! The input of a client that is not executed yet.
//!
//! A worker's connections share one read buffer: an idle connection holds none, and one with an incomplete short
//! request holds a copy of just that part. A request with a large argument is read into its own buffer, and is then
//! used in place instead of being copied: a node keeps the argument (see [`Args::share`]), a coordinator forwards the
//! whole request (see [`Args::forward_into`]).
//!
//! An announced length alone takes no memory: a buffer for all of a long request is allocated once a part of it has
//! arrived, and the system provides memory only as the buffer is written. Buffers are never reallocated, since the
//! allocator would also copy the unwritten part, and so make it resident; they are replaced, and only received data is
//! copied.
//!
//! [`Args::share`]: crate::resp::Args::share
//! [`Args::forward_into`]: crate::resp::Args::forward_into

use super::backlog::Backlog;
use crate::resp::{Args, Expected};
use crate::store::allocated;
use bytes::Bytes;
use std::borrow::Cow;
use std::cell::RefCell;
use std::io;
use std::ops::Deref;

/// Maximum number of bytes read at once.
pub(super) const READ_BYTES: usize = 64 * 1024;
/// Size of the shared buffer: a batch of larger requests is read in few pieces.
const SHARED_BYTES: usize = 2 * READ_BYTES;
/// Minimum free space for a read, unless less is missing.
const ROOM_MIN: usize = READ_BYTES;
/// Up to this size, a request gets a buffer for all of it at once; unwritten capacity is not resident. For a longer
/// one, the buffer is twice as large as the data received, until this part of it has arrived: copying 1 of 64 MB takes
/// little time, but copying half of them would delay other clients.
const AT_ONCE_MAX: usize = 2 << 20;
const PART_MIN: usize = 64;
/// A request gets its own buffer if at least this much of an argument is missing; copying less is cheap.
const OWN_MISSING_MIN: usize = 32 * 1024;
/// Space after the large argument of such a request, for the options of SET: `KEEPTTL`, `NX`, an expiry time.
const TAIL_BYTES: usize = 64;
/// After a large request, only this much of the next one is read at first, to learn its size: another system call costs
/// less than a copy.
const HEAD_BYTES: usize = 1024;
/// Maximum size of an own buffer beyond that of the argument.
const OWN_EXTRA_MAX: usize = 4096;
/// A buffer that has grown with a request of many arguments is lent if the request has at least this many bytes.
const LENT_BYTES_MIN: usize = 1 << 20;

/// What a service does with a large request instead of copying it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Usage {
    /// It keeps the large argument, for long: the buffer must not take more memory than a copy.
    Keep,
    /// It forwards the whole request.
    Forward,
}

/// Returns a request that was read for forwarding, in a form that is fit for [`Usage::Keep`]. Most requests are only
/// borrowed, since copying what was just written field by field stalls the CPU.
#[inline]
pub(crate) fn for_keeping<'r, 'a>(args: &'r Args<'a>) -> Cow<'r, Args<'a>> {
    let fits =
        |argument: &[u8]| allocated(args.buffer_len() + TAIL_BYTES) == allocated(argument.len());
    if args.buffer_len() < OWN_MISSING_MIN || args.from(1).any(fits) {
        Cow::Borrowed(args)
    } else {
        Cow::Owned(args.within(None))
    }
}

/// Where a buffer comes from.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Origin {
    /// The buffer shared by the worker's connections.
    #[default]
    Shared,
    /// A buffer allocated for its content and the rest of that.
    Sized,
    /// A buffer allocated for the request at its front, parts of which may be kept.
    Own,
}

/// The buffered input of a connection.
#[derive(Default)]
pub(super) struct Input {
    buf: Vec<u8>,
    /// Where the unexecuted part of `buf` begins.
    start: usize,
    origin: Origin,
    /// The last request was large enough for a buffer of its own.
    expects_large: bool,
    /// The whole input while that request is executed: parts of it may be kept.
    lent: Option<Bytes>,
    /// Later input, read ahead while requests cannot be executed, if there is any. In a box, since that is rare.
    backlog: Option<Box<Backlog>>,
}

impl Deref for Input {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match &self.lent {
            None => &self.buf[self.start..],
            Some(lent) => lent,
        }
    }
}

impl Input {
    /// Creates the input of a connection from data that another worker has read.
    pub(super) fn with(rest: Vec<u8>) -> Self {
        Input { buf: rest, origin: Origin::Sized, ..Input::default() }
    }

    /// Returns the unexecuted input, for another worker.
    pub(super) fn into_rest(self) -> Vec<u8> {
        self.to_vec()
    }

    /// Takes all of the input if it has at most `bytes_max` bytes, and no buffer was allocated for the rest of a large
    /// argument.
    pub(super) fn take_short(&mut self, bytes_max: usize) -> Option<Vec<u8>> {
        let is_short = (1..=bytes_max).contains(&self.buf.len()) && self.start == 0;
        let is_all = self.lent.is_none() && self.backlog.is_none();
        (is_short && is_all && self.origin == Origin::Sized).then(|| std::mem::take(&mut self.buf))
    }

    /// Returns a buffer with free space, which is the shared one if possible. `expected` is the argument being
    /// received, `usage` what will be done with the request.
    pub(super) fn make_room(
        &mut self,
        expected: Option<Expected>,
        usage: Usage,
        shared: &RefCell<Vec<u8>>,
    ) -> &mut Vec<u8> {
        if self.expects_large
            && self.len() <= TAIL_BYTES
            && expected.as_ref().is_none_or(|expected| expected.missing < HEAD_BYTES)
        {
            self.replace(Vec::with_capacity(HEAD_BYTES), Origin::Sized, shared);
            return &mut self.buf;
        }
        if self.buf.capacity() == 0 {
            (self.buf, self.origin) = (take(shared), Origin::Shared);
        }
        if self.origin == Origin::Own && self.buf.len() < self.buf.capacity() {
            return &mut self.buf;
        }
        if self.start > 0 {
            self.buf.drain(..std::mem::take(&mut self.start));
        }
        let len = self.buf.len();
        let Some(Expected { argument, missing }) = expected else {
            self.reach(len + ROOM_MIN, (2 * len).max(SHARED_BYTES), shared);
            return &mut self.buf;
        };
        let whole = len + missing + TAIL_BYTES;
        let at_once = whole <= AT_ONCE_MAX || whole / PART_MIN <= len;
        let fits = whole - argument <= OWN_EXTRA_MAX
            && (usage == Usage::Forward || allocated(whole) == allocated(argument));
        if fits && at_once && missing >= OWN_MISSING_MIN {
            self.replace(Vec::with_capacity(whole), Origin::Own, shared);
        } else {
            // Even if this argument needs less: if the buffer grew by one argument at a time, the first of many would
            // be copied again and again.
            let more = (2 * len).max(len + ROOM_MIN);
            let capacity = if at_once { whole.max(more) } else { more };
            self.reach(whole.min(len + ROOM_MIN), capacity, shared);
        }
        &mut self.buf
    }

    /// Ensures a capacity of at least `least` bytes, if necessary with a new buffer of `capacity` bytes.
    fn reach(&mut self, least: usize, capacity: usize, shared: &RefCell<Vec<u8>>) {
        if self.buf.capacity() >= least {
            return;
        }
        if capacity <= SHARED_BYTES {
            self.replace(take(shared), Origin::Shared, shared);
        } else {
            self.replace(Vec::with_capacity(capacity), Origin::Sized, shared);
        }
    }

    /// Moves the input into another, empty buffer.
    fn replace(&mut self, mut buf: Vec<u8>, origin: Origin, shared: &RefCell<Vec<u8>>) {
        buf.extend_from_slice(&self.buf[self.start..]);
        self.start = 0;
        let old = std::mem::replace(&mut self.buf, buf);
        if std::mem::replace(&mut self.origin, origin) == Origin::Shared {
            give_back(old, shared);
        }
    }

    /// Moves input that was read ahead into the buffer, as much as fits. Returns the number of bytes.
    pub(super) fn refill(
        &mut self,
        expected: Option<Expected>,
        usage: Usage,
        shared: &RefCell<Vec<u8>>,
    ) -> usize {
        let mut backlog = self.backlog.take().unwrap_or_default();
        let moved = backlog.move_into(self.make_room(expected, usage, shared));
        self.backlog = Some(backlog).filter(|backlog| !backlog.is_empty());
        moved
    }

    /// Reads ahead: appends the data of `read` to the backlog, where it is not executed before [`Input::refill`].
    pub(super) fn read_ahead(
        &mut self,
        read: impl FnOnce(&mut Vec<u8>) -> io::Result<usize>,
    ) -> io::Result<usize> {
        let mut backlog = self.backlog.take().unwrap_or_default();
        let appended = backlog.append(read);
        self.backlog = Some(backlog).filter(|backlog| !backlog.is_empty());
        appended
    }

    /// Returns whether there is no input, apart from what was read ahead.
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.start == self.buf.len() && self.lent.is_none()
    }

    /// Returns whether there is no input at all.
    #[inline]
    pub(super) fn is_used_up(&self) -> bool {
        self.is_empty() && self.backlog.is_none()
    }

    /// Returns the number of bytes that were read ahead.
    pub(super) fn ahead(&self) -> usize {
        self.backlog.as_ref().map_or(0, |backlog| backlog.len())
    }

    /// Drops what was read ahead.
    pub(super) fn drop_ahead(&mut self) {
        self.backlog = None;
    }

    /// Releases memory that the input does not need, after a turn of the connection.
    #[inline]
    pub(super) fn settle(&mut self, shared: &RefCell<Vec<u8>>) {
        if self.buf.capacity() > 0 {
            self.shrink(shared);
        }
    }

    fn shrink(&mut self, shared: &RefCell<Vec<u8>>) {
        let capacity = self.buf.capacity();
        let rest = self.buf.len() - self.start;
        if rest == 0 {
            self.start = 0;
            let old = std::mem::take(&mut self.buf);
            if std::mem::replace(&mut self.origin, Origin::Sized) == Origin::Shared {
                give_back(old, shared);
            }
            return;
        }
        // A buffer allocated for an incomplete request has `start` 0, and is kept.
        if (self.origin == Origin::Shared || self.start > 0) && 2 * rest <= capacity {
            self.replace(Vec::with_capacity(rest), Origin::Sized, shared);
        }
    }

    /// Returns the memory that it holds, in bytes. The unwritten part of a buffer is not resident, except in the shared
    /// one.
    pub(super) fn held(&self) -> usize {
        let ahead = self.backlog.as_ref().map_or(0, |backlog| backlog.held());
        self.buf.capacity().min(2 * self.buf.len()) + ahead
    }

    /// Lets the service use parts of a buffer that was made for one request, until [`Input::consume`]. `length` is that
    /// of the next request.
    #[inline]
    pub(super) fn lend(&mut self, length: usize, usage: Usage) {
        self.expects_large = length > HEAD_BYTES + OWN_MISSING_MIN;
        if self.origin != Origin::Shared {
            self.lend_large(length, usage);
        }
    }

    fn lend_large(&mut self, length: usize, usage: Usage) {
        // What follows the request will be copied, so it must be shorter.
        let is_whole = || {
            let is_most = length >= LENT_BYTES_MIN && length > self.buf.len() / 2;
            usage == Usage::Forward && self.start == 0 && is_most
        };
        if self.lent.is_none() && (self.origin == Origin::Own || is_whole()) {
            self.lent = Some(std::mem::take(&mut self.buf).into());
        }
    }

    /// Returns the buffer that was allocated for the request being executed, if any.
    pub(super) fn lent(&self) -> Option<&Bytes> {
        self.lent.as_ref()
    }

    /// Removes `count` executed bytes.
    pub(super) fn consume(&mut self, count: usize) {
        match self.lent.take() {
            None if self.start + count == self.buf.len() => {
                self.buf.clear();
                self.start = 0;
            }
            None => self.start += count,
            // Nothing was executed, hence nothing kept: reuse the buffer.
            Some(lent) if count == 0 => self.buf = lent.into(),
            Some(lent) => (self.buf, self.origin) = (lent[count..].to_vec(), Origin::Sized),
        }
    }
}

/// Takes the shared buffer, or a new one if it is in use.
pub(super) fn take(shared: &RefCell<Vec<u8>>) -> Vec<u8> {
    let buf = std::mem::take(&mut *shared.borrow_mut());
    if buf.capacity() == 0 { Vec::with_capacity(SHARED_BYTES) } else { buf }
}

/// Returns a buffer for the next reader. Only one is kept.
pub(super) fn give_back(mut buf: Vec<u8>, shared: &RefCell<Vec<u8>>) {
    let mut shared = shared.borrow_mut();
    if shared.capacity() == 0 {
        buf.clear();
        *shared = buf;
    }
}

#[cfg(test)]
mod tests;
