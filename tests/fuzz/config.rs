//! Any bytes as a configuration file: parsing does not panic, and a rewrite changes one directive and no other.

#![no_main]

libfuzzer_sys::fuzz_target!(|input: (&str, &[u8])| larder::fuzz_config(input.1, input.0));
