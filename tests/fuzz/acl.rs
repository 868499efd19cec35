//! Any bytes as an ACL file and as rules: they are refused, or read back the same after they have been stored.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| larder::check_acl_rules(bytes, larder::command::entries()));
