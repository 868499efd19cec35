//! Looks ahead in a file of Redis.
//!
//! These files have no checksum for each value. A reader that trusted a damaged length would load the rest of the file as
//! one value, and run out of memory before it could report the damage. So before it loads a long value, it checks what
//! follows.

use std::fs::File;
use std::io::{BufRead, BufReader, Seek};
use std::os::unix::fs::FileExt;

/// An input that may be able to show later bytes without keeping the earlier ones in memory.
pub(crate) trait Peek: BufRead {
    /// Returns `len` bytes that begin `ahead` bytes after the next one, or fewer at the end. Returns `None` if it cannot
    /// look ahead; lengths must then be trusted.
    fn peek_at(&mut self, _ahead: u64, _len: u64) -> Option<Vec<u8>> {
        None
    }
}

/// These bytes are in memory already.
impl Peek for &[u8] {}
#[cfg(test)]
impl Peek for BufReader<&[u8]> {}

impl<P: Peek> Peek for &mut P {
    fn peek_at(&mut self, ahead: u64, len: u64) -> Option<Vec<u8>> {
        (**self).peek_at(ahead, len)
    }
}

impl Peek for BufReader<File> {
    fn peek_at(&mut self, ahead: u64, len: u64) -> Option<Vec<u8>> {
        let start = self.stream_position().ok()?.saturating_add(ahead);
        let left = self.get_ref().metadata().ok()?.len().saturating_sub(start);
        let mut bytes = vec![0; len.min(left) as usize];
        self.get_ref().read_exact_at(&mut bytes, start).ok()?;
        Some(bytes)
    }
}
