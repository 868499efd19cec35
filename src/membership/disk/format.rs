//! The format of a data directory. Each file that is a JSON object names it in the field `format`. `boot.json` is
//! written at every start, so it speaks for the other files, too.

use anyhow::{Context, Result, bail};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::path::Path;

/// Raise it when a release stores something that the last one would misread. Formats 1 and 2 have no such field.
const FORMAT: u64 = 3;

#[derive(Serialize)]
struct Versioned<'a, T> {
    format: u64,
    #[serde(flatten)]
    content: &'a T,
}

#[derive(Deserialize)]
struct Version {
    format: u64,
}

/// Returns the content of a file for a struct.
pub(crate) fn encode<T: Serialize>(content: &T) -> serde_json::Result<Vec<u8>> {
    serde_json::to_vec(&Versioned { format: FORMAT, content })
}

/// Reads a file if it exists. `help` is the advice if it is damaged.
pub(crate) fn read<T: DeserializeOwned>(path: &Path, help: &str) -> Result<Option<T>> {
    read_with(path, help, |bytes| serde_json::from_slice(bytes))
}

/// Does the same for a file that may have more than one JSON value.
pub(super) fn read_with<T>(
    path: &Path,
    help: &str,
    decode: impl FnOnce(&[u8]) -> serde_json::Result<T>,
) -> Result<Option<T>> {
    let bytes = match crate::filesystem::deferred::read(path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error).with_context(|| path.display().to_string()),
    };
    if let Ok(Version { format }) =
        Version::deserialize(&mut serde_json::Deserializer::from_slice(&bytes))
        && format > FORMAT
    {
        bail!(
            "{} was written by a newer release of Larder: it has format {format}, and this release reads formats up \
             to {FORMAT}. Start that release, or give this one another --data-dir",
            path.display()
        );
    }
    decode(&bytes).map(Some).with_context(|| format!("{} is damaged: {help}", path.display()))
}
