//! Any bytes as records of the journal: no panic, and no memory for a length that is merely announced.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| larder::command::fuzz_journal(bytes));
