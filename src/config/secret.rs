//! Reads files with secrets, as editors and shells save them. No message shows their content.

use super::read_text;
use crate::logging::{self, is_unprintable};
use anyhow::{Context, Result, bail, ensure};

/// Returns the password in a file: its first line that is not blank, without the space around it. Warns if the password may
/// not be the one that its author meant.
pub(crate) fn read_secret(path: &str) -> Result<String> {
    read_secret_with(path, logging::warn)
}

/// Does the same, and passes the warnings to `warn`.
pub(crate) fn read_secret_with(path: &str, warn: fn(&str)) -> Result<String> {
    let text = read_text(path).with_context(|| format!("cannot read the password file {path}"))?;
    ensure!(
        !text.contains('\0'),
        "the password file {path} contains zero bytes, so it is in another encoding: save it as UTF-8"
    );
    let mut lines = text.lines().map(str::trim).zip(1..).filter(|(line, _)| !line.is_empty());
    let Some((password, number)) = lines.next() else {
        bail!("the password file {path} is empty: write the password into its first line")
    };
    if let Some((_, next)) = lines.next() {
        warn(&format!(
            "the password file {path} has several lines: the password is line {number}, and the text from line {next} on \
             is ignored; leave only the password in it"
        ));
    }
    if password.contains(is_unprintable) {
        warn(&format!(
            "the password in line {number} of {path} contains invisible characters, which clients must send too; if that \
             is not meant, type it again and save it as UTF-8"
        ));
    }
    Ok(password.to_owned())
}
