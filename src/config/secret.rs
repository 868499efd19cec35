//! Reads files with secrets, as editors and shells save them. No message shows their content.

use crate::logging::{self, is_unprintable};
use anyhow::{Context, Result, bail};

/// The byte order mark, which programs on Windows write at the start of a file.
pub(crate) const BOM: char = '\u{feff}';

/// Returns the text of a file in UTF-8, or in UTF-16 with a byte order mark. The mark stays in the text.
pub(crate) fn read_text(path: &str) -> Result<String> {
    decode_text(std::fs::read(path)?).context("it is not text in UTF-8 or UTF-16: save it as UTF-8")
}

pub(crate) fn decode_text(bytes: Vec<u8>) -> Option<String> {
    let utf16 = |unit: fn([u8; 2]) -> u16| {
        let (pairs, []) = bytes.as_chunks() else { return None };
        let units: Vec<u16> = pairs.iter().copied().map(unit).collect();
        // UTF-32 begins with the same mark.
        String::from_utf16(&units).ok().filter(|text| !text.contains('\0'))
    };
    match bytes[..] {
        [0xff, 0xfe, ..] => utf16(u16::from_le_bytes),
        [0xfe, 0xff, ..] => utf16(u16::from_be_bytes),
        _ => String::from_utf8(bytes).ok(),
    }
}

/// The password in a file.
pub(crate) struct SavedPassword {
    /// The first line that is not blank, without the space around it.
    pub(crate) password: String,
    /// The first line with its byte order mark, if it has one: the password for programs that keep the mark, such as
    /// `redis-cli -a "$(cat FILE)"`.
    pub(crate) marked: Option<String>,
}

impl SavedPassword {
    /// Reads a file, and warns if the password may not be the one that its author meant.
    pub(crate) fn read(path: &str) -> Result<Self> {
        Self::read_with(path, logging::warn)
    }

    /// Reads a file, and passes the warnings to `warn`.
    pub(crate) fn read_with(path: &str, warn: fn(&str)) -> Result<Self> {
        let text =
            read_text(path).with_context(|| format!("cannot read the password file {path}"))?;
        let lines = text.trim_start_matches(BOM).lines().map(str::trim);
        let mut lines = lines.zip(1..).filter(|(line, _)| !line.is_empty());
        let Some((password, number)) = lines.next() else {
            bail!("the password file {path} is empty: write the password into its first line")
        };
        if let Some((_, next)) = lines.next() {
            warn(&format!(
                "the password file {path} has several lines: the password is line {number}, and the text from line \
                 {next} on is ignored; leave only the password in it"
            ));
        }
        if password.contains(is_unprintable) {
            warn(&format!(
                "the password in line {number} of {path} contains invisible characters, which clients must send too; \
                 if that is not meant, type it again and save it as UTF-8"
            ));
        }
        let marked = text.lines().next().filter(|line| number == 1 && line.starts_with(BOM));
        let marked = marked.map(|line| line.trim().to_owned());
        Ok(SavedPassword { password: password.to_owned(), marked })
    }
}

/// Returns the password in a file: its first line that is not blank. Warns if there are others.
///
/// # Errors
/// The file cannot be read, or is empty.
pub(crate) fn read_secret(path: &str) -> Result<String> {
    Ok(SavedPassword::read(path)?.password)
}
