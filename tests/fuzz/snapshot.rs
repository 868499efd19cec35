//! Any bytes as a snapshot or a log: the reader does not panic, and allocates nothing for a length that is only announced.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| larder::fuzz_snapshot(bytes));
