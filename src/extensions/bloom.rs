//! Bloom filters: sets that take about ten bits for an item, and may claim to have an item that was never added.
//!
//! An item sets a few bits of a bitmap, at positions that follow from its hash. When a bitmap has as many items as it
//! was sized for, the filter adds a larger one with half the error rate: a further layer. The hash, the sizes and the
//! stored forms are those of RedisBloom, so that a filter gives the same answers on either server.

mod bitmap;
mod encoding;
mod filter;

pub(crate) use encoding::TYPE;
pub(crate) use filter::{BYTES_MAX, Filter, Full, Shape};
