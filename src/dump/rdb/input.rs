//! Reads the numbers and strings of a file, keeping their bytes and a checksum.

use super::{END, Fault};
use crate::dump::CRC;
use crate::dump::peek::Peek;
use crate::dump::read::Reader;
use crc::{Digest, Table};
use std::io::ErrorKind;

/// Most keys and values need no more.
const USUAL_BYTES: usize = 256;
/// A longer value is loaded only after the rest of the file is checked, of which so much is read at a time.
const TRUSTED_BYTES: u64 = 32 << 20;
const WINDOW_BYTES: usize = 1 << 20;

pub(super) struct Input<R> {
    source: R,
    /// The latest bytes, which `digest` and `before` do not include yet.
    kept: Vec<u8>,
    digest: Digest<'static, u64, Table<16>>,
    before: u64,
    pub(super) has_checksum: bool,
    /// The rest of the file has been checked, as far as that is possible.
    is_trusted: bool,
}

impl<R: Peek> Input<R> {
    pub(super) fn new(source: R) -> Self {
        Input {
            source,
            kept: Vec::new(),
            digest: CRC.digest(),
            before: 0,
            has_checksum: false,
            is_trusted: false,
        }
    }

    pub(super) fn position(&self) -> u64 {
        self.before + self.kept.len() as u64
    }

    fn count_kept(&mut self) {
        self.digest.update(&self.kept);
        self.before = self.position();
    }

    /// Drops the kept bytes.
    pub(super) fn forget(&mut self) {
        self.count_kept();
        self.kept.clear();
    }

    /// Returns the kept bytes.
    pub(super) fn take(&mut self) -> Vec<u8> {
        self.count_kept();
        std::mem::replace(&mut self.kept, Vec::with_capacity(USUAL_BYTES))
    }

    /// Reads the checksum of all earlier bytes. It is 0 with `rdbchecksum no`.
    pub(super) fn check(&mut self) -> Result<(), Fault> {
        self.forget();
        let stated = u64::from_le_bytes(self.array()?);
        let is_right = stated == 0 || stated == self.digest.clone().finalize();
        if is_right { Ok(()) } else { Err(Fault::Checksum) }
    }

    /// Returns whether the end of the file follows the next `len` bytes, with a checksum that is right or turned off. Other
    /// data may follow that end, so each byte is tried that looks like it.
    #[cold]
    fn finds_end(&mut self, len: u64) -> Option<bool> {
        let is_within = !self.source.peek_at(len, 1)?.is_empty();
        if !is_within || !self.has_checksum {
            return Some(is_within);
        }
        let mut digest = self.digest.clone();
        digest.update(&self.kept);
        let mut ahead = 0;
        loop {
            let window = self.source.peek_at(ahead, WINDOW_BYTES as u64 + 8)?;
            let Some(size @ 1..) = window.len().checked_sub(8) else { return Some(false) };
            let mut done = 0;
            for at in
                memchr::memchr_iter(END, &window[..size]).filter(|&at| ahead + at as u64 >= len)
            {
                digest.update(&window[done..=at]);
                done = at + 1;
                let (stated, rest) = window[done..].split_at(8);
                // Bitmaps have zeros, too. Only text follows a file: commands, or the mark of a transfer.
                let is_off = stated == [0; 8]
                    && rest.first().is_none_or(|byte| (b'\t'..=b'z').contains(byte));
                if is_off || stated == digest.clone().finalize().to_le_bytes() {
                    return Some(true);
                }
            }
            digest.update(&window[done..size]);
            ahead += size as u64;
        }
    }

    /// Reads `len` bytes.
    pub(super) fn pass(&mut self, mut len: u64) -> Result<(), Fault> {
        if len.saturating_add(self.kept.len() as u64) > TRUSTED_BYTES && !self.is_trusted {
            if self.finds_end(len) == Some(false) {
                return Err(Fault::NoEnd);
            }
            self.is_trusted = true;
        }
        while len > 0 {
            let arrived = match self.source.fill_buf() {
                Ok([]) => return Err(Fault::Truncated),
                Ok(arrived) => arrived,
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                Err(error) => return Err(Fault::Io(error)),
            };
            let count = len.min(arrived.len() as u64) as usize;
            self.kept.try_reserve(count).map_err(|error| Fault::Io(error.into()))?;
            self.kept.extend_from_slice(&arrived[..count]);
            self.source.consume(count);
            len -= count as u64;
        }
        Ok(())
    }

    pub(super) fn array<const N: usize>(&mut self) -> Result<[u8; N], Fault> {
        self.pass(N as u64)?;
        self.kept.last_chunk().copied().ok_or(Fault::Truncated)
    }

    pub(super) fn byte(&mut self) -> Result<u8, Fault> {
        self.array().map(|[byte]| byte)
    }

    pub(super) fn number(&mut self) -> Result<u64, Fault> {
        let first = self.byte()?;
        self.number_after(first)
    }

    fn number_after(&mut self, first: u8) -> Result<u64, Fault> {
        Ok(match first {
            0..0x40 => first.into(),
            0x40..0x80 => u16::from_be_bytes([first & 0x3f, self.byte()?]).into(),
            0x80 => u32::from_be_bytes(self.array()?).into(),
            0x81 => u64::from_be_bytes(self.array()?),
            _ => return Err(Fault::Invalid),
        })
    }

    pub(super) fn numbers(&mut self, count: usize) -> Result<(), Fault> {
        (0..count).try_for_each(|_| self.number().map(drop))
    }

    /// Reads a string without decoding it.
    pub(super) fn string(&mut self) -> Result<(), Fault> {
        self.string_len().map(drop)
    }

    /// Does the same. Returns its length, unless it is an integer.
    pub(super) fn string_len(&mut self) -> Result<Option<u64>, Fault> {
        let (stored, len) = match self.byte()? {
            integer @ 0xc0..=0xc2 => (1 << (integer & 3), None),
            // It is compressed.
            0xc3 => (self.number()?, Some(self.number()?)),
            first => self.number_after(first).map(|len| (len, Some(len)))?,
        };
        self.pass(stored).map(|()| len)
    }

    /// Reads a string and decodes it.
    pub(super) fn text(&mut self) -> Result<Vec<u8>, Fault> {
        let start = self.kept.len();
        self.string()?;
        let mut reader = Reader { rest: &self.kept[start..], room: usize::MAX };
        reader.string().map(|text| text.to_vec()).map_err(|_| Fault::Invalid)
    }

    /// Reads a count, which it returns, and so many elements.
    pub(super) fn each(
        &mut self,
        mut element: impl FnMut(&mut Self) -> Result<(), Fault>,
    ) -> Result<u64, Fault> {
        let count = self.number()?;
        (0..count).try_for_each(|_| element(self))?;
        Ok(count)
    }
}
