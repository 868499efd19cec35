//! Any bytes as an RDB file: reading it and decoding its values neither panics nor takes much memory.

#![no_main]

const HEADS: [&[u8]; 4] = [b"", b"REDIS0004", b"REDIS0015", b"VALKEY081"];

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let [head, rest @ ..] = bytes else { return };
    larder::dump::decode_file(&[HEADS[usize::from(*head) % HEADS.len()], rest].concat());
});
