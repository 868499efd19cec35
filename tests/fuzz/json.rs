//! Any three lines as a JSON document, a path and a value: see `check_json`.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| larder::check_json(bytes));
