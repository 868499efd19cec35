//! The binary: parses the command line and runs it.

use std::process::ExitCode;

/// Chosen because memory stays unfragmented when the sizes of values change over time.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// jemalloc's options. What it has free goes back to the system within a tenth of a second, by a thread of its own:
/// resident memory must follow the memory limit also when large values make room for small ones.
// SAFETY: jemalloc defines this symbol weakly, as a pointer to a C string, for programs to replace.
#[allow(unsafe_code, reason = "the options must be there before the first allocation")]
#[unsafe(export_name = "_rjem_malloc_conf")]
#[used]
static ALLOCATOR_OPTIONS: &u8 =
    &c"background_thread:true,dirty_decay_ms:100,muzzy_decay_ms:0".to_bytes_with_nul()[0];

fn main() -> ExitCode {
    let matches = match larder::cli::parse() {
        Ok(matches) => matches,
        Err(error) => return larder::cli::refused(&error),
    };
    match larder::cli::run(&matches) {
        Ok(code) => code,
        Err(error) => larder::cli::failed(&error),
    }
}
