//! Any bytes as a stored value of each registered type, which includes CBOR and the header of a Bloom filter.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| larder::check_stored(bytes));
