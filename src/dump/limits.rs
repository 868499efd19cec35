//! The limits for decoding a value.

use crate::collections::{hash, zset};

/// The maximum size of a value, and the sizes up to which Redis would use compact encodings, which OBJECT ENCODING
/// reports.
#[derive(Clone, Copy)]
pub(crate) struct Limits {
    /// Size of a stream, in bytes. Compressed strings may take a quarter of it in total: the value contains them again.
    pub(crate) bytes: usize,
    /// Number of integers in a set.
    pub(crate) intset: usize,
    /// The sizes of a hash.
    pub(crate) hash: hash::ListpackMax,
    /// The sizes of a sorted set.
    pub(crate) zset: zset::Limits,
}

impl Default for Limits {
    fn default() -> Self {
        Limits {
            bytes: usize::MAX,
            intset: 512,
            hash: hash::ListpackMax { entries: 512, value: 64 },
            zset: zset::Limits { entries: 128, value: 64 },
        }
    }
}
