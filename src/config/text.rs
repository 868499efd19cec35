//! Turns the files that people write into text.

use anyhow::{Context, Result};
use encoding_rs_io::DecodeReaderBytesBuilder;
use std::fs::File;
use std::io::Read;

/// Returns the input without its byte order mark, and as UTF-8 if that mark is of UTF-16. All other bytes pass unchanged,
/// since comments may have any encoding, and CONFIG REWRITE must keep them.
pub(crate) fn decoded(input: impl Read) -> impl Read {
    DecodeReaderBytesBuilder::new().utf8_passthru(true).strip_bom(true).build(input)
}

/// Returns the text of a file that must be valid throughout.
pub(crate) fn read_text(path: &str) -> Result<String> {
    let mut bytes = Vec::new();
    decoded(File::open(path)?).read_to_end(&mut bytes)?;
    String::from_utf8(bytes).ok().context("it is not text in UTF-8 or UTF-16: save it as UTF-8")
}
