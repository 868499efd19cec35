//! Requests of any commands, as given on the command line.

use std::io::Write;

const DIGITS: usize = 12;

/// Encoded commands, with room for the numbers of keys.
pub(crate) struct Template {
    bytes: Vec<u8>,
    /// Where the numbers begin, and whether each is drawn anew.
    numbers: Vec<(usize, bool)>,
    pub(crate) commands: usize,
    pub(crate) is_write: bool,
}

impl Template {
    /// Commands are separated by `;`. At the end of a word, `#` is the request's number, and `?` a random one.
    pub(crate) fn new(text: &str, is_write: bool) -> Self {
        let (mut bytes, mut numbers) = (Vec::new(), Vec::new());
        for command in text.split(';') {
            bytes.extend(format!("*{}\r\n", command.split_whitespace().count()).bytes());
            for word in command.split_whitespace() {
                let key = word.strip_suffix(['#', '?']).map(|it| format!("{it}{:0DIGITS$}", 0));
                let sent = key.as_deref().unwrap_or(word);
                bytes.extend(format!("${}\r\n{sent}", sent.len()).bytes());
                if key.is_some() {
                    numbers.push((bytes.len() - DIGITS, word.ends_with('?')));
                }
                bytes.extend(b"\r\n");
            }
        }
        Template { bytes, numbers, commands: text.split(';').count(), is_write }
    }

    /// Appends the request for one of `keys` keys.
    pub(crate) fn write(&self, out: &mut Vec<u8>, key: u32, keys: u32) -> std::io::Result<()> {
        let start = out.len();
        out.extend_from_slice(&self.bytes);
        for &(at, is_random) in &self.numbers {
            let number = if is_random { fastrand::u32(..keys) } else { key };
            write!(&mut out[start + at..], "{number:0DIGITS$}")?;
        }
        Ok(())
    }
}
