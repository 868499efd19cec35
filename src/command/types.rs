//! The handlers of the data types, and what several of them share.

pub(super) mod bitfield;
pub(super) mod bits;
pub(super) mod blocking;
pub(super) mod bloom;
mod combine;
pub(super) mod elements;
mod extended;
pub(super) mod extensions;
pub(super) mod geo;
pub(super) mod geo_search;
pub(super) mod hash_expiry;
pub(super) mod hashes;
pub(super) mod hyperloglog;
pub(super) mod json;
pub(super) mod lists;
pub(super) mod sets;
pub(super) mod sort;
pub(super) mod streams;
pub(super) mod strings;
mod together;
pub(super) mod zset_algebra;
pub(super) mod zset_ranges;
pub(super) mod zsets;
