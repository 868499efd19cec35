//! Reads the append-only files of redis-server and Valkey: the manifest that lists them, and their commands.
//!
//! A file has commands in RESP, and annotations: lines that begin with `#`. An RDB file may precede them.

use super::peek::Peek;
use crate::resp::{Args, ArgsBuf, Decoder, Limits, split_words};
use anyhow::{Context, Result, anyhow, bail, ensure};
use bytes::{Buf, BytesMut};
use std::fmt;
use std::fs::Metadata;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

/// Returns the names of the files in a manifest, in the order in which they are loaded.
pub(crate) fn listed(manifest: &str) -> Result<Vec<String>> {
    let (mut base, mut increments) = (None, Vec::new());
    for (line, number) in manifest.replace("\r\n", "\n").split(['\n', '\r']).zip(1..) {
        let line = line.trim();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let (name, kind) = entry(line).with_context(|| {
            format!("line {number} is not like `file appendonly.aof.1.base.rdb seq 1 type b`")
        })?;
        ensure!(!name.contains('/'), "line {number} names a file of another directory");
        match kind.as_str() {
            "b" => ensure!(base.replace(name).is_none(), "line {number} names a second base"),
            "i" if increments.contains(&name) => bail!("line {number} repeats a file"),
            "i" => increments.push(name),
            // A rewrite has replaced it.
            "h" => {}
            _ => bail!("line {number} has a type other than b, i or h"),
        }
    }
    let names: Vec<_> = base.into_iter().chain(increments).collect();
    ensure!(!names.is_empty(), "it lists no file");
    Ok(names)
}

/// Returns the name and the type in a line of a manifest, which has pairs of words in any order.
fn entry(line: &str) -> Option<(String, String)> {
    let words = split_words(line.as_bytes())?;
    let value = |name: &str| {
        let mut places = (0..words.len())
            .step_by(2)
            .filter(|&at| words[at].eq_ignore_ascii_case(name.as_bytes()));
        // Two would be of lines that were joined.
        let at = places.next().filter(|_| places.next().is_none())?;
        String::from_utf8(words.get(at + 1)?.clone()).ok()
    };
    value("file").zip(value("type")).filter(|_| words.len().is_multiple_of(2))
}

/// Returns whether bytes begin as the commands of an append-only file do.
pub(crate) fn has_commands(start: &[u8]) -> bool {
    matches!(start, [b'*', b'1'..=b'9', ..] | [b'#', b'T', b'S', b':', ..])
}

/// The error for a file that ends within a command or transaction, as after a crash.
#[derive(Debug)]
pub(crate) struct Truncated {
    /// Where that command or transaction begins.
    pub(crate) position: u64,
}

impl fmt::Display for Truncated {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "it ends within the command or transaction at byte {}: copy it again, or if its server has crashed, cut \
             that off with `redis-check-aof --fix`",
            self.position
        )
    }
}

/// Passes each command of a file to `take`, with its position. `start` is the position of the input. The commands of a
/// transaction are held back until its EXEC, so that a [`Truncated`] file gives no part of one.
pub(crate) fn read_commands(
    mut input: impl Peek,
    start: u64,
    mut take: impl FnMut(Args<'_>, u64) -> Result<()>,
) -> Result<()> {
    const LIMITS: Limits = Limits { bulk_max: i32::MAX as i64, authenticated: true };
    const ANNOTATION_MAX: usize = 1024;
    const TRUSTED_BYTES: usize = 1 << 20;
    let (mut decoder, mut unread) = (Decoder::default(), BytesMut::new());
    // `whole` is the end of the last command outside a transaction.
    let (mut position, mut whole, mut in_transaction) = (start, start, false);
    let mut queued: Vec<(ArgsBuf, u64)> = Vec::new();
    let mut take =
        |args: Args<'_>, at: u64| take(args, at).with_context(|| format!("at byte {at}"));
    loop {
        let damaged =
            || anyhow!("it is damaged at byte {position}: see what `redis-check-aof` says");
        let len = match unread.first() {
            None => None,
            Some(b'#') => match memchr::memchr(b'\n', &unread) {
                None if unread.len() > ANNOTATION_MAX => return Err(damaged()),
                end => end.map(|end| end + 1),
            },
            Some(b'*') => match decoder.decode(&unread, LIMITS).map_err(|_| damaged())? {
                Some(decoded) => {
                    let args = decoder.args(&unread, &decoded);
                    ensure!(
                        !args.is_empty() && unread[..decoded.length].ends_with(b"\r\n"),
                        damaged()
                    );
                    in_transaction = args.is(0, "MULTI") || in_transaction && !args.is(0, "EXEC");
                    if in_transaction {
                        queued.push((args.to_owned(), position));
                    } else {
                        queued.drain(..).try_for_each(|(queued, at)| take(queued.args(), at))?;
                        take(args, position)?;
                    }
                    decoder.forget();
                    Some(decoded.length)
                }
                None => None,
            },
            Some(_) => return Err(damaged()),
        };
        if let Some(len) = len {
            unread.advance(len);
            position += len as u64;
            whole = if in_transaction { whole } else { position };
            continue;
        }
        // A long argument must end where its length says.
        if let Some(expected) = decoder.expected(&unread).filter(|it| it.missing > TRUSTED_BYTES) {
            match input.peek_at(expected.missing as u64 - 2, 3).as_deref() {
                None | Some(b"\r\n" | [b'\r', b'\n', b'$' | b'*' | b'#']) => {}
                Some([] | [_]) => break,
                Some(_) => return Err(damaged()),
            }
        }
        let arrived = input.fill_buf()?;
        if arrived.is_empty() {
            break;
        }
        let count = arrived.len();
        unread.extend_from_slice(arrived);
        input.consume(count);
    }
    ensure!(unread.is_empty() && !in_transaction, Truncated { position: whole });
    Ok(())
}

/// What a Redis has left in its `dir`.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum RedisFiles {
    Dump(PathBuf),
    /// A manifest, or the single file of a server before Redis 7.
    Appended(PathBuf),
    /// The snapshot that SAVE writes in place of a dump, at a server whose snapshots are off.
    Manual(PathBuf),
}

impl RedisFiles {
    /// Chooses between a dump and the first of the `logs` that exists. If that `is_in_use`, it has all that the dump has.
    pub(crate) fn choose(dump: PathBuf, logs: [PathBuf; 2], is_in_use: bool) -> Self {
        let dump = RedisFiles::Dump(dump);
        let log = logs.into_iter().find(|path| path.is_file()).map(RedisFiles::Appended);
        log.filter(|log| is_in_use || log.is_newer_than(&dump)).unwrap_or(dump)
    }

    /// Compares the times of modification. Missing files count as the oldest.
    pub(crate) fn is_newer_than(&self, other: &Self) -> bool {
        let modified = |files: &Self| files.size_and_time().ok().map(|(_, time)| time);
        modified(self) > modified(other)
    }

    pub(crate) fn path(&self) -> &Path {
        let (RedisFiles::Dump(path) | RedisFiles::Appended(path) | RedisFiles::Manual(path)) = self;
        path
    }

    /// Returns the size of all the files, and when one was last modified.
    pub(crate) fn size_and_time(&self) -> io::Result<(u64, SystemTime)> {
        let path = self.path();
        let mut all = vec![path.metadata()?];
        if matches!(self, RedisFiles::Appended(_)) && is_manifest(path) {
            let beside = path.with_file_name(".").read_dir()?;
            all = beside.map(|entry| entry?.metadata()).collect::<io::Result<_>>()?;
        }
        let times = all.iter().filter_map(|about| about.modified().ok());
        Ok((all.iter().map(Metadata::len).sum(), times.max().unwrap_or(UNIX_EPOCH)))
    }
}

pub(crate) fn is_manifest(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "manifest")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_manifest_gives_the_base_and_then_the_increments() {
        let manifest = "# comment\r\nfile b seq 2 type i startoffset 7\r\n\r\nfile old seq 1 type h\r\
                        type b seq 1 file \"a b\"\nfile c seq 3 type i";
        assert_eq!(listed(manifest).unwrap(), ["a b", "b", "c"]);
        for (manifest, why) in [
            ("", "no file"),
            ("file a seq 1 type b\nfile b seq 2 ty", "line 2 is not like"),
            ("file a seq 1 type b file b seq 2 type i", "line 1 is not like"),
            ("file ../a seq 1 type b", "another directory"),
            ("file a seq 1 type b\nfile b seq 1 type b", "second base"),
            ("file a seq 1 type i\nfile a seq 2 type i", "repeats"),
            ("file a seq 1 type x", "other than"),
        ] {
            assert!(listed(manifest).unwrap_err().to_string().contains(why), "{manifest}");
        }
    }

    #[test]
    fn a_file_may_end_only_between_transactions() {
        let parts = [
            "#TS:1700000000\r\n",
            "*2\r\n$4\r\nINCR\r\n$1\r\n#\r\n",
            "*1\r\n$5\r\nmulti\r\n*2\r\n$4\r\nINCR\r\n$1\r\nb\r\n#TS:1\r\n*1\r\n$4\r\nexec\r\n",
        ];
        let (file, ends) =
            (parts.concat(), [0, 1, 2, 3].map(|count| parts[..count].concat().len()));
        for cut in 0..=file.len() {
            let mut count = 0;
            let input = std::io::BufReader::with_capacity(3, &file.as_bytes()[..cut]);
            let read = read_commands(input, 0, |_, _| {
                count += 1;
                Ok(())
            });
            match (read, ends.iter().rfind(|&&end| end <= cut).unwrap()) {
                (Ok(()), &end) => assert!(end == cut && (cut < file.len() || count == 4)),
                (Err(error), end) => {
                    assert!(*end < cut && error.to_string().contains(&format!("byte {end}:")));
                }
            }
        }
        for damaged in ["INCR a\r\n", "*0\r\n", "*1\r\n$3\r\nINCR\r\n", "*1\r\n$4\r\nPING\r\n\0\0"]
        {
            let error = read_commands(damaged.as_bytes(), 0, |_, _| Ok(())).unwrap_err();
            assert!(error.to_string().contains("damaged"), "{damaged}");
        }
    }
}
