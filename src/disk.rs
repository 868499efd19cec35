//! The files of the disk tier, which hold values that the store has no memory for (`store/tier.rs`).
//!
//! One thread appends values to files of a bounded size, the *segments*. A value never changes there, and the store
//! keeps its address. A pool of threads does all reads, so whoever needs a value can stop waiting for a disk that hangs.
//! The files bypass the page cache, are never synced, and mean nothing to the next process.

mod files;
mod reads;
mod record;
mod scheduling;
mod segment;
mod status;
#[cfg(test)]
mod tests;

pub(crate) use files::{Directory, Files};
pub(crate) use reads::{DUE_BYTES_MAX, Decoding, Patience, Read, Readers, Source};
pub(crate) use segment::{Extent, Record, Segment};
pub(crate) use status::Status;
