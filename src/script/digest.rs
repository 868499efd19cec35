//! The SHA-1 digests by which scripts and libraries are known.

use sha1::{Digest as _, Sha1};
use std::collections::HashMap;
use std::hash::{BuildHasherDefault, Hasher};

/// The SHA-1 digest of a text, by which clients name a script.
pub(crate) type Digest = [u8; 20];

/// A digest in hexadecimal and lower case, as clients send it.
pub(super) type Name = [u8; 40];

/// Maps by digest and by name.
pub(super) type ByDigest<T> = HashMap<Digest, T, BuildHasherDefault<FirstBytes>>;
pub(super) type ByName<T> = HashMap<Name, T, BuildHasherDefault<FirstBytes>>;

/// Hashes the first bytes of a digest, which are as random as all of them.
#[derive(Default)]
pub(super) struct FirstBytes(u64);

impl Hasher for FirstBytes {
    fn write(&mut self, bytes: &[u8]) {
        // The length comes before the bytes.
        self.0 = bytes.first_chunk().map_or(0, |first| u64::from_ne_bytes(*first));
    }

    fn finish(&self) -> u64 {
        // Of a name, each byte has only four random bits.
        let spread = self.0.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        spread ^ spread >> 32
    }
}

/// Returns the digest of a text.
pub(crate) fn digest(text: &[u8]) -> Digest {
    Sha1::digest(text).into()
}

/// Returns a digest in hexadecimal.
pub(super) fn hexadecimal(digest: &Digest) -> Name {
    std::array::from_fn(|at| {
        let byte = digest[at / 2];
        let digit = if at % 2 == 0 { byte >> 4 } else { byte & 15 };
        b"0123456789abcdef"[usize::from(digit)]
    })
}

/// The values of hexadecimal digits; 255 for other bytes.
static DIGITS: [u8; 256] = {
    let (mut digits, mut value) = ([255; 256], 0);
    while value < 16 {
        digits[b"0123456789abcdef"[value] as usize] = value as u8;
        digits[b"0123456789ABCDEF"[value] as usize] = value as u8;
        value += 1;
    }
    digits
};

/// Parses a hexadecimal digest, in upper or lower case.
pub(crate) fn parse_digest(text: &[u8]) -> Option<Digest> {
    let text: &[u8; 40] = text.try_into().ok()?;
    let (mut digest, mut all) = (Digest::default(), 0);
    for (byte, pair) in digest.iter_mut().zip(text.as_chunks::<2>().0) {
        let (high, low) = (DIGITS[usize::from(pair[0])], DIGITS[usize::from(pair[1])]);
        *byte = high << 4 | low;
        all |= high | low;
    }
    (all < 16).then_some(digest)
}
