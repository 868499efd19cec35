//! The cluster key. Only processes that have it can connect to members.

use crate::config::read_text;
use anyhow::{Context, Result, anyhow, bail};
use libp2p::pnet::PreSharedKey;
use rustix::rand::{GetRandomFlags, getrandom};
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;

const HEAD: &str = "/key/swarm/psk/1.0.0/\n/base16/\n";
const KEY_BYTES: usize = 32;

/// Returns whether the first word of a key file names a later version.
fn is_newer(word: &str) -> bool {
    let version = word.strip_prefix("/key/swarm/psk/").and_then(|rest| rest.strip_suffix('/'));
    version.is_some_and(|version| {
        version.split('.').map_while(|part| part.parse::<u32>().ok()).gt([1, 0, 0])
    })
}

/// The key that all members of a cluster share, in the file format of libp2p's `swarm.key`.
#[derive(Clone)]
pub struct ClusterKey([u8; KEY_BYTES]);

impl ClusterKey {
    /// Generates a key from the system's random numbers.
    ///
    /// # Errors
    /// The system provides none.
    pub(crate) fn generate() -> Result<Self> {
        let mut key = [0; KEY_BYTES];
        let given = getrandom(&mut key[..], GetRandomFlags::empty())?;
        if given < KEY_BYTES {
            bail!("the system gave too few random numbers for a key");
        }
        Ok(ClusterKey(key))
    }

    /// Reads a key from a file.
    ///
    /// # Errors
    /// The file cannot be read, or contains no key. The error says how to generate one.
    pub fn read(path: &str) -> Result<Self> {
        let text =
            read_text(path).with_context(|| format!("cannot read the cluster key file {path}"))?;
        Self::parse(&text).map_err(|cause| {
            anyhow!(
                "{path} is not a cluster key: {cause}. Copy the file of another member, or remove it if a lone server has made it; for a new cluster, `larder \
                 cluster keygen FILE` makes one in a new file"
            )
        })
    }

    /// Parses the three words of a key file, whatever space is between them. Errors do not show the text.
    fn parse(text: &str) -> Result<Self> {
        let lines = text.lines().zip(1..);
        let mut words = lines
            .flat_map(|(line, number)| line.split_whitespace().map(move |word| (word, number)));
        if text.contains('\0') {
            bail!("it contains zero bytes, as UTF-16 does: save it as UTF-8");
        }
        for expected in HEAD.lines() {
            match words.next() {
                Some((word, _)) if word == expected => {}
                Some((word, _)) if is_newer(word) => {
                    bail!("its format is newer than 1.0.0, which this release reads")
                }
                Some((_, line)) => bail!("line {line} should be {expected}"),
                None if HEAD.starts_with(expected) => bail!("it is empty"),
                None => bail!("it ends before the line {expected}"),
            }
        }
        let (digits, line) = words.next().context("it ends before the line with the key")?;
        let (length, expected) = (digits.chars().count(), 2 * KEY_BYTES);
        if length != expected {
            bail!("the key in line {line} has {length} characters instead of {expected}");
        }
        let mut key = [0; KEY_BYTES];
        for (byte, at) in key.iter_mut().zip((0..).step_by(2)) {
            let parsed = digits.get(at..at + 2).and_then(|pair| u8::from_str_radix(pair, 16).ok());
            *byte = parsed.with_context(|| format!("the key in line {line} is not hexadecimal"))?;
        }
        if let Some((_, line)) = words.next() {
            bail!("more text follows the key, in line {line}");
        }
        Ok(ClusterKey(key))
    }

    /// Writes the key to a new file that only its owner can read.
    ///
    /// # Errors
    /// The file exists, or cannot be written.
    pub(crate) fn write(&self, path: &str) -> Result<()> {
        let mut options = std::fs::OpenOptions::new();
        let mut file =
            options.write(true).create_new(true).mode(0o600).open(path).with_context(|| {
                format!("cannot make the key file {path} (none is ever overwritten)")
            })?;
        file.write_all(self.to_text().as_bytes()).with_context(|| format!("cannot write {path}"))
    }

    /// Returns the content of a key file.
    pub(crate) fn to_text(&self) -> String {
        let digits = data_encoding::HEXLOWER.encode(&self.0);
        format!("{HEAD}{digits}\n")
    }

    /// Returns a text that identifies the key without revealing it.
    pub(crate) fn fingerprint(&self) -> String {
        self.shared().fingerprint().to_string()
    }

    /// Returns the key itself.
    pub fn bytes(&self) -> &[u8] {
        &self.0
    }

    pub(super) fn shared(&self) -> PreSharedKey {
        PreSharedKey::new(self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_what_it_writes_and_nothing_else() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("key");
        let path = path.to_str().unwrap();
        let key = ClusterKey::generate().unwrap();
        key.write(path).unwrap();
        assert!(key.write(path).is_err(), "never over another one");
        let read = ClusterKey::read(path).unwrap();
        assert_eq!((read.bytes(), read.fingerprint()), (key.bytes(), key.fingerprint()));
        assert_ne!(key.fingerprint(), ClusterKey::generate().unwrap().fingerprint());
        for wrong in ["", HEAD, &format!("{HEAD}{}", "é".repeat(32)), &key.to_text()[1..]] {
            assert!(ClusterKey::parse(wrong).is_err());
        }
        std::fs::write(path, "x").unwrap();
        assert!(ClusterKey::read(path).err().unwrap().to_string().contains("keygen"));
    }
}
