//! Reads a file and those that it includes.

use super::syntax::{lines, parse};
use crate::config::decoded;
use anyhow::{Context, Result, anyhow, bail, ensure};
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

/// Limits for a file with all that it includes.
pub(super) const BYTES_MAX: usize = 4 << 20;
const FILES_MAX: usize = 1000;
const DEPTH_MAX: usize = 16;
pub(super) const TOO_LARGE: &str =
    "a configuration may have 4 MB at most, with all that it includes";

/// The place of a directive that is in no file.
pub(crate) const COMMAND_LINE: &str = "the command line";

/// Stands for standard input, as the path of the file or as a line of the command line.
pub(crate) const STDIN: &str = "-";

/// A line that says something.
pub(crate) struct Directive {
    /// `FILE:NUMBER`.
    pub(crate) place: String,
    pub(crate) name: String,
    pub(crate) words: Vec<Vec<u8>>,
    pub(super) is_included: bool,
}

impl Directive {
    /// Returns the arguments, separated by spaces.
    pub(crate) fn list(&self) -> Result<String> {
        ensure!(
            !self.words.iter().skip(1).any(|word| word.starts_with(b"#")),
            "put the comment on a line of its own"
        );
        String::from_utf8(self.words.join(&b' '))
            .map_err(|_| anyhow!("the value is not UTF-8: save the file in that encoding"))
    }

    /// Returns the only argument.
    pub(crate) fn single(&self) -> Result<String> {
        let text = self.list()?;
        ensure!(
            self.words.len() == 1,
            "expected one value after the name, without `=`; put it in quotes if it is empty or has spaces"
        );
        Ok(text)
    }
}

/// Where the directives are, whatever `dir` does to the working directory.
pub(crate) struct Location {
    pub(crate) path: Option<PathBuf>,
    /// The text of standard input, which follows the file. It is kept for reloads.
    input: Option<Vec<u8>>,
    /// Those of the command line, which come last.
    lines: Vec<String>,
    /// The working directory at the start.
    pub(crate) base: PathBuf,
}

impl Location {
    pub(crate) fn of(path: Option<&str>, mut lines: Vec<String>) -> Result<Self> {
        let base = std::env::current_dir().context("cannot find the working directory")?;
        let has_input =
            lines.extract_if(.., |line| line == STDIN).count() > 0 || path == Some(STDIN);
        let input = has_input
            .then(|| decode(std::io::stdin()))
            .transpose()
            .context("cannot read standard input")?;
        let path =
            path.filter(|&path| path != STDIN).map(|path| base.join(path).components().collect());
        Ok(Location { path, input, lines, base })
    }

    /// Returns whether there is a file, on disk or on standard input.
    pub(crate) fn has_file(&self) -> bool {
        self.path.is_some() || self.input.is_some()
    }

    /// Returns the directives in their order, with includes resolved, and with absolute paths for `dir`.
    pub(crate) fn read(&self) -> Result<Vec<Directive>> {
        let mut reader = Reader { directory: self.base.clone(), ..Reader::default() };
        self.path.iter().try_for_each(|path| reader.read(path))?;
        self.input.iter().try_for_each(|text| reader.add_text("standard input".as_ref(), text))?;
        reader.directory.clone_from(&self.base);
        for line in &self.lines {
            reader.add(line.as_bytes(), COMMAND_LINE).context(COMMAND_LINE)?;
        }
        Ok(reader.directives)
    }

    /// Does the same, unless it is a pipe, which would be empty by now, or block.
    pub(crate) fn read_again(&self) -> Result<Vec<Directive>> {
        if let Some(path) = self.path.as_ref().filter(|path| !path.is_file()) {
            bail!("{} is gone, or is no regular file", path.display());
        }
        self.read()
    }
}

/// Returns the bytes of a file; those of UTF-16 as UTF-8.
pub(super) fn text(path: &Path) -> Result<Vec<u8>> {
    let read = || decode(File::open(path)?);
    read().with_context(|| format!("cannot read {}", path.display()))
}

fn decode(input: impl Read) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    decoded(input).take(BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
    ensure!(bytes.len() <= BYTES_MAX, TOO_LARGE);
    Ok(bytes)
}

#[derive(Default)]
struct Reader {
    directives: Vec<Directive>,
    /// What relative paths refer to, at this line.
    directory: PathBuf,
    /// The files that are being read, from the main one on.
    open: Vec<PathBuf>,
    files: usize,
    bytes: usize,
}

impl Reader {
    fn read(&mut self, path: &Path) -> Result<()> {
        self.add_text(path, &text(path)?)
    }

    fn add_text(&mut self, path: &Path, text: &[u8]) -> Result<()> {
        let name = path.display();
        (self.files, self.bytes) = (self.files + 1, self.bytes + text.len());
        ensure!(!self.open.iter().any(|open| open == path), "{name} includes itself");
        ensure!(self.open.len() <= DEPTH_MAX, "includes may be nested {DEPTH_MAX} deep at most");
        ensure!(self.files <= FILES_MAX, "a configuration may have {FILES_MAX} files at most");
        ensure!(self.bytes <= BYTES_MAX, TOO_LARGE);
        self.open.push(path.to_owned());
        for (at, line) in lines(text).enumerate() {
            let place = format!("{name}:{}", at + 1);
            self.add(line, &place).context(place)?;
        }
        self.open.pop();
        Ok(())
    }

    fn add(&mut self, line: &[u8], place: &str) -> Result<()> {
        let Some((name, words)) = parse(line).map_err(anyhow::Error::msg)? else { return Ok(()) };
        let is_included = self.open.len() > 1;
        let mut directive = Directive { place: place.to_owned(), name, words, is_included };
        if directive.name == "include" {
            return self.include(&directive.single()?);
        }
        if directive.name == "dir" {
            self.directory = self.directory.join(directive.single()?).components().collect();
            directive.words = vec![self.directory.as_os_str().as_encoded_bytes().to_vec()];
        }
        self.directives.push(directive);
        Ok(())
    }

    fn include(&mut self, pattern: &str) -> Result<()> {
        let mut paths = vec![self.directory.join(pattern)];
        if pattern.contains(['*', '?', '[']) && !paths[0].exists() {
            let directory = glob::Pattern::escape(&self.directory.to_string_lossy());
            let whole = Path::new(&directory).join(pattern);
            let whole = whole.to_string_lossy();
            // Editors leave hidden files behind. The option of `glob` for them panics at names that are not UTF-8.
            let options =
                glob::MatchOptions { require_literal_leading_dot: true, ..Default::default() };
            let last = glob::Pattern::new(pattern.rsplit('/').next().unwrap_or_default())?;
            paths = glob::glob(&whole)?.take(FILES_MAX).collect::<Result<_, _>>()?;
            ensure!(paths.len() < FILES_MAX, "a configuration may have {FILES_MAX} files at most");
            paths.retain(|path| {
                last.matches_with(&path.file_name().unwrap_or_default().to_string_lossy(), options)
            });
        }
        for path in paths {
            if path.exists() && !path.is_file() {
                bail!("{} is no regular file: for a directory, write DIR/*.conf", path.display());
            }
            self.read(&path)?;
        }
        Ok(())
    }
}
