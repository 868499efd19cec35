//! The file with the metadata: a JSON object, which may be followed by a line for each later [`Patch`].
//!
//! To write all users for each change would take longer the more there are. So changes are appended until they are as
//! large as the users, and only then is the file replaced.

use super::{format, replace};
use crate::cluster::metadata::{Metadata, Patch};
use crate::feature::Feature;
use crate::filesystem::deferred;
use anyhow::Result;
use parking_lot::Mutex;
use serde::Deserialize;
use serde::de::Error as _;
use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

pub(super) struct MetadataFile {
    path: PathBuf,
    /// `None` until this process has written the file, and after a failure. The file may then end with a part of a patch.
    written: Mutex<Option<Written>>,
}

struct Written {
    metadata: Metadata,
    /// The size of the file, and of its patches.
    bytes: u64,
    patch_bytes: usize,
}

/// Reads such a file if it exists. `help` is the advice if it is damaged.
pub(super) fn read(path: &Path, help: &str) -> Result<Option<Metadata>> {
    format::read_with(path, help, decode)
}

fn decode(mut bytes: &[u8]) -> serde_json::Result<Metadata> {
    // After a power failure, a patch that was not synced, and so not confirmed, may be cut or have pages of zeros.
    if let Some(zero) = memchr::memchr(0, bytes).filter(|&at| !bytes[at..].contains(&b'\n')) {
        bytes = &bytes[..zero];
    }
    let mut reader = serde_json::Deserializer::from_slice(bytes);
    let mut metadata = Metadata::deserialize(&mut reader)?;
    let is_cut = |patch: &serde_json::Result<Patch>| patch.as_ref().is_err_and(|it| it.is_eof());
    for patch in reader.into_iter().take_while(|patch| !is_cut(patch)) {
        let patched = metadata.patched(patch?);
        metadata = patched.ok_or_else(|| serde_json::Error::custom("a change is missing"))?;
    }
    Ok(metadata)
}

impl MetadataFile {
    pub(super) fn new(path: PathBuf) -> Self {
        MetadataFile { path, written: Mutex::default() }
    }

    /// Writes the metadata, unless the file has it already, or later metadata.
    pub(super) fn write(&self, metadata: &Metadata) -> Result<()> {
        let mut written = self.written.lock();
        // Somebody may have removed the file, or put another in its place.
        written.take_if(|it| !self.path.metadata().is_ok_and(|file| file.len() == it.bytes));
        let stored = match &*written {
            Some(written) => Some(written.metadata.clone()),
            None => read(&self.path, "").ok().map(Option::unwrap_or_default),
        };
        if stored.is_some_and(|it| it == *metadata || it.stamp.supersedes(&metadata.stamp)) {
            return Ok(());
        }
        *written = match written.take().and_then(|last| self.append(&last, metadata)) {
            Some(appended) => Some(appended),
            None => Some(self.write_whole(metadata)?),
        };
        Ok(())
    }

    /// Replaces the file, whatever it has.
    pub(super) fn replace(&self, metadata: &Metadata) -> Result<()> {
        *self.written.lock() = None;
        self.write_whole(metadata).map(drop)
    }

    fn write_whole(&self, metadata: &Metadata) -> Result<Written> {
        let bytes = format::encode(metadata)?;
        replace(&self.path, &bytes)?;
        Ok(Written { metadata: metadata.clone(), bytes: bytes.len() as u64, patch_bytes: 0 })
    }

    /// Appends a patch. Returns `None` if the file has to be replaced instead.
    fn append(&self, last: &Written, metadata: &Metadata) -> Option<Written> {
        let mut line = b"\n".to_vec();
        serde_json::to_writer(&mut line, &metadata.patch_since(&last.metadata)).ok()?;
        let patch_bytes = last.patch_bytes + line.len();
        let is_worthwhile = patch_bytes <= metadata.users.as_ref()?.bytes();
        let is_readable = last.metadata.stamp.level >= Feature::MetadataPatches.level();
        if !is_worthwhile || !is_readable || deferred::is_active() {
            return None;
        }
        let append = || -> io::Result<()> {
            let mut file = File::options().append(true).open(&self.path)?;
            file.write_all(&line)?;
            file.sync_data()
        };
        append().ok()?;
        let bytes = last.bytes + line.len() as u64;
        Some(Written { metadata: metadata.clone(), bytes, patch_bytes })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::acl::Lines;
    use crate::feature::{LEVEL, LEVEL_MIN};

    /// Returns the metadata after one more user has been changed.
    fn changed(last: &Metadata) -> Metadata {
        let mut next = last.clone();
        next.stamp.version += 1;
        let line = format!("user u7 on ~{}", next.stamp.version);
        next.users.as_mut().unwrap().set(b"u7", Some(&line));
        next
    }

    fn first(level: u16) -> Metadata {
        let lines = Vec::from_iter((0..200).map(|at| format!("user u{at} on nopass ~* +@all")));
        let users = Some(Lines::parse(lines.iter().map(String::as_str)).unwrap());
        let mut metadata = Metadata { users, ..Metadata::default() };
        metadata.stamp.level = level;
        changed(&metadata)
    }

    #[test]
    fn changes_are_appended_until_they_are_as_large_as_the_users() {
        for (level, appends) in [(LEVEL, true), (LEVEL_MIN, false)] {
            let directory = tempfile::tempdir().unwrap();
            let (path, mut metadata) = (directory.path().join("file"), first(level));
            let (file, mut counts) = (MetadataFile::new(path.clone()), Vec::new());
            for _ in 0..40 {
                let earlier = metadata.clone();
                metadata = changed(&metadata);
                [&metadata, &earlier].into_iter().for_each(|it| file.write(it).unwrap());
                assert_eq!(read(&path, "").unwrap().unwrap(), metadata);
                counts.push(std::fs::read_to_string(&path).unwrap().lines().count());
            }
            let wholes = counts.iter().filter(|&&lines| lines == 1).count();
            assert!(if appends { (2..6).contains(&wholes) } else { wholes == 40 }, "{counts:?}");
        }
    }

    #[test]
    fn only_the_last_patch_may_be_cut() {
        let directory = tempfile::tempdir().unwrap();
        let (path, before) = (directory.path().join("file"), changed(&first(LEVEL)));
        let (file, after) = (MetadataFile::new(path.clone()), changed(&before));
        [&first(LEVEL), &before, &after].into_iter().for_each(|it| file.write(it).unwrap());
        let text = std::fs::read_to_string(&path).unwrap();
        for len in text.rfind('\n').unwrap()..text.len() {
            for tail in ["", "\0\0", "\0\0}}"] {
                assert_eq!(decode([&text[..len], tail].concat().as_bytes()).unwrap(), before);
            }
        }
        let lines = Vec::from_iter(text.lines());
        assert!(decode([lines[0], lines[2]].join("\n").as_bytes()).is_err());
        assert!(decode([lines[0], &lines[1][..50], lines[2]].join("\n").as_bytes()).is_err());
        // Nothing is appended behind the rest of a patch.
        std::fs::write(&path, &text[..text.len() - 9]).unwrap();
        MetadataFile::new(path.clone()).write(&after).unwrap();
        assert_eq!(read(&path, "").unwrap().unwrap(), after);
    }
}
