//! Any lines as the arguments of FT.CREATE, FT.SEARCH and FT.AGGREGATE: see `check_search`.

#![no_main]

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    _ = larder::check_search(bytes);
});
