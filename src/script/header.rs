//! The first line of a script, which may declare flags: `#!lua flags=no-writes`.

use crate::resp::{ArgsBuf, Decoder, Error, Limits};

/// The declared flags of a script.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Flags(u8);

impl Flags {
    /// It changes nothing.
    pub(crate) const NO_WRITES: Flags = Flags(1);
    /// It may run while the memory limit is exceeded.
    pub(crate) const ALLOW_OOM: Flags = Flags(1 << 1);
    /// It may run on a replica that has lost its master.
    pub(crate) const ALLOW_STALE: Flags = Flags(1 << 2);
    /// It does not run on clusters.
    pub(crate) const NO_CLUSTER: Flags = Flags(1 << 3);
    /// It may use keys of several slots.
    pub(crate) const ALLOW_CROSS_SLOT: Flags = Flags(1 << 4);
    /// It has no header, like all scripts before Redis 7.
    pub(crate) const UNDECLARED: Flags = Flags(1 << 5);

    /// The flags by name.
    pub(crate) const NAMED: [(&str, Flags); 5] = [
        ("no-writes", Flags::NO_WRITES),
        ("allow-oom", Flags::ALLOW_OOM),
        ("allow-stale", Flags::ALLOW_STALE),
        ("no-cluster", Flags::NO_CLUSTER),
        ("allow-cross-slot-keys", Flags::ALLOW_CROSS_SLOT),
    ];

    /// Returns whether all of `flags` are set.
    pub(crate) fn has(self, flags: Flags) -> bool {
        self.0 & flags.0 == flags.0
    }

    /// Sets flags.
    pub(crate) fn add(&mut self, flags: Flags) {
        self.0 |= flags.0;
    }
}

/// Returns the words of a non-empty first line, with the quoting rules of inline requests.
pub(super) fn words(line: &[u8]) -> Option<ArgsBuf> {
    let (mut decoder, line) = (Decoder::default(), [line, b"\r\n"].concat());
    let limits = Limits { bulk_max: i64::MAX, authenticated: true };
    let decoded = decoder.decode(&line, limits).ok()??;
    let args = decoder.args(&line, &decoded);
    (!args.is_empty()).then(|| args.to_owned())
}

/// Parses the header of a script, if it has one. Returns the flags, and where the rest begins: at the line break, so
/// that line numbers stay the same.
///
/// # Errors
///
/// The header is invalid.
pub(super) fn parse(text: &[u8]) -> Result<(Flags, usize), Error> {
    if !text.starts_with(b"#!") {
        return Ok((Flags::UNDECLARED, 0));
    }
    let Some(end) = memchr::memchr(b'\n', text) else {
        return Err(Error::new("ERR Invalid script shebang"));
    };
    let words = words(&text[..end]).ok_or(Error::new("ERR Invalid engine in script shebang"))?;
    let engine = words.args().at(0);
    if engine != b"#!lua" {
        return Err(Error::from_parts(&[b"ERR Unexpected engine in script shebang: ", engine]));
    }
    let mut flags = Flags::default();
    for word in words.args().from(1) {
        let Some(names) = word.strip_prefix(b"flags=") else {
            return Err(Error::from_parts(&[b"ERR Unknown lua shebang option: ", word]));
        };
        for name in names.split(|&byte| byte == b',').filter(|_| !names.is_empty()) {
            let known = Flags::NAMED.iter().find(|(known, _)| known.as_bytes() == name);
            let Some((_, flag)) = known else {
                return Err(Error::from_parts(&[b"ERR Unexpected flag in script shebang: ", name]));
            };
            flags.add(*flag);
        }
    }
    Ok((flags, end))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_are_those_of_redis() {
        assert_eq!(parse(b"return 1"), Ok((Flags::UNDECLARED, 0)));
        assert_eq!(parse(b"#!lua\nreturn 1"), Ok((Flags::default(), 5)));
        let (flags, _) = parse(b"#!lua flags=no-writes,allow-oom\n").unwrap();
        assert!(flags.has(Flags::NO_WRITES) && flags.has(Flags::ALLOW_OOM));
        assert!(!flags.has(Flags::UNDECLARED));
        let error = |text: &str| parse(text.as_bytes()).unwrap_err().text().into_owned();
        assert_eq!(error("#!lua"), "ERR Invalid script shebang");
        assert_eq!(error("#!python\n"), "ERR Unexpected engine in script shebang: #!python");
        assert_eq!(error("#!lua x=1\n"), "ERR Unknown lua shebang option: x=1");
        assert_eq!(error("#!lua flags=bad\n"), "ERR Unexpected flag in script shebang: bad");
    }
}
