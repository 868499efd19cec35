//! Tells apart the errors of other servers that Larder reacts to. Clients depend on the texts, so they stay as they are.

/// What precedes the reason for which EXEC is refused.
pub(crate) const DISCARDED: &str = "EXECABORT Transaction discarded because of: ";

/// The first word of an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ErrorCode {
    Err(Cause),
    Busy,
    ClusterDown,
    ExecAbort,
    Misconf,
    Moved,
    NoAuth,
    NoImport,
    NoScript,
    NotBusy,
    Oom,
    TooLarge,
    TryAgain,
    WrongType,
    Other,
}

/// What the words after the generic code `ERR` say.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    UnknownCommand,
    UnknownSubcommand,
    /// Something else is unknown, such as an option.
    UnknownWord,
    Syntax,
    NoSuchKey,
    MaxClients,
    Other,
}

/// The first match counts.
const CAUSES: [(&str, Cause); 6] = [
    ("ERR unknown command", Cause::UnknownCommand),
    ("ERR unknown subcommand", Cause::UnknownSubcommand),
    ("ERR unknown", Cause::UnknownWord),
    ("ERR syntax", Cause::Syntax),
    ("ERR no such key", Cause::NoSuchKey),
    ("ERR max number of clients", Cause::MaxClients),
];

impl ErrorCode {
    /// Parses the text of an error, which has no `-` in front.
    pub(crate) fn of(text: &(impl AsRef<[u8]> + ?Sized)) -> Self {
        let text = text.as_ref();
        match text.split(u8::is_ascii_whitespace).next().unwrap_or_default() {
            b"ERR" => {
                let known = CAUSES.iter().find(|(start, _)| text.starts_with(start.as_bytes()));
                Self::Err(known.map_or(Cause::Other, |&(_, cause)| cause))
            }
            b"BUSY" => Self::Busy,
            b"CLUSTERDOWN" => Self::ClusterDown,
            b"EXECABORT" => Self::ExecAbort,
            b"MISCONF" => Self::Misconf,
            b"MOVED" => Self::Moved,
            b"NOAUTH" => Self::NoAuth,
            b"NOIMPORT" => Self::NoImport,
            b"NOSCRIPT" => Self::NoScript,
            b"NOTBUSY" => Self::NotBusy,
            b"OOM" => Self::Oom,
            b"TOOLARGE" => Self::TooLarge,
            b"TRYAGAIN" => Self::TryAgain,
            b"WRONGTYPE" => Self::WrongType,
            _ => Self::Other,
        }
    }

    /// Parses an encoded reply. Returns `None` if that is no error.
    #[inline]
    pub(crate) fn of_reply(reply: &(impl AsRef<[u8]> + ?Sized)) -> Option<Self> {
        reply.as_ref().strip_prefix(b"-").map(Self::of)
    }

    /// Returns whether the server does not know a word of the request, as an earlier release may not.
    pub(crate) fn is_unknown(self) -> bool {
        matches!(
            self,
            Self::Err(Cause::UnknownCommand | Cause::UnknownSubcommand | Cause::UnknownWord)
        )
    }

    /// Does the same, but includes options, for which many commands report a syntax error.
    pub(crate) fn is_unsupported(self) -> bool {
        self.is_unknown() || self == Self::Err(Cause::Syntax)
    }
}

/// Returns the reason in the encoded reply to a refused EXEC. The reason begins with its own code, unless that is `ERR`.
pub(crate) fn why_discarded(reply: &[u8]) -> Option<&[u8]> {
    reply.strip_prefix(b"-")?.strip_prefix(DISCARDED.as_bytes())
}
