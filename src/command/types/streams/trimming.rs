//! Options of XADD and XTRIM.

use super::{ids, limits};
use crate::collections::Kind;
use crate::collections::stream::{Keep, NewId, References, Stream};
use crate::command::options::{int, key};
use crate::resp::{Args, Error};
use crate::state::Server;
use crate::store::Keyspace;

/// Maximum number of blocks that `~` removes without LIMIT.
const BLOCKS: usize = 100;
/// Limits for the number of entries in these blocks.
const ENTRIES: std::ops::RangeInclusive<u64> = 1..=1_000_000;
/// Maximum number of entries that `~` removes if the size of blocks is unlimited.
const WITHOUT_LIMIT: u64 = 10_000;

/// How to trim a stream.
pub(super) struct Trimming {
    keep: Keep,
    /// If set, only whole blocks are removed, with at most this many entries.
    about: Option<u64>,
    references: References,
}

impl Trimming {
    /// Trims the stream. Returns the number of deleted entries, and the part that is still to be freed.
    pub(super) fn apply(&self, stream: &mut Stream) -> (usize, Option<Stream>) {
        stream.trim_with(self.keep, self.about, self.references)
    }

    /// Explains a request with `~` to the journal by the resulting length, since a copy has other blocks. Its options end
    /// before argument `rest`.
    #[inline]
    pub(super) fn explain(&self, keyspace: &mut Keyspace<'_>, args: Args<'_>, rest: usize) {
        if self.about.is_none() || !keyspace.is_journaled() {
            return;
        }
        let len = keyspace.elements(key(args), Kind::Stream).to_string();
        let references = match self.references {
            References::Keep => "KEEPREF",
            References::Delete => "DELREF",
            References::Respect => "ACKED",
        };
        let mut words =
            vec![args.at(0), key(args), b"MAXLEN", len.as_bytes(), references.as_bytes()];
        words.extend(args.from(rest));
        keyspace.explain(key(args), &words);
    }
}

/// The options before the id of XADD.
pub(super) struct Adding {
    pub(super) trimming: Option<Trimming>,
    pub(super) create: bool,
    pub(super) id: NewId,
    /// The index of the id.
    pub(super) at: usize,
}

/// The options parsed so far.
#[derive(Default)]
struct Options {
    keep: Option<Keep>,
    about: bool,
    limit: Option<u64>,
    references: Option<References>,
}

impl Options {
    /// Parses the option at `at`. Returns the index of the next one; `None` if there is no such option.
    fn read(&mut self, args: Args<'_>, at: usize) -> Result<Option<usize>, Error> {
        let more = args.len() - at - 1;
        let by_len = args.is(at, "MAXLEN");
        if more > 0 && (by_len || args.is(at, "MINID")) {
            if self.keep.is_some() {
                let text = "ERR syntax error, MAXLEN and MINID options at the same time are not compatible";
                return Err(Error::new(text));
            }
            let sign = more > 1 && matches!(args.at(at + 1), b"~" | b"=");
            self.about = sign && args.at(at + 1) == b"~";
            let value = args.at(at + 1 + usize::from(sign));
            self.keep = Some(if by_len {
                let len = u64::try_from(int(value)?);
                Keep::Last(len.map_err(|_| Error::new("ERR The MAXLEN argument must be >= 0."))?)
            } else {
                Keep::From(ids::id(value, 0)?)
            });
            return Ok(Some(at + 2 + usize::from(sign)));
        }
        if more > 0 && args.is(at, "LIMIT") {
            let limit = u64::try_from(int(args.at(at + 1))?);
            self.limit =
                Some(limit.map_err(|_| Error::new("ERR The LIMIT argument must be >= 0."))?);
            return Ok(Some(at + 2));
        }
        if self.references.is_none() {
            self.references = references(args, at);
            return Ok(self.references.map(|_| at + 1));
        }
        Ok(None)
    }

    /// Returns how to trim the stream, if at all. XTRIM must have a trimming strategy.
    fn finish(self, server: &Server, is_xtrim: bool) -> Result<Option<Trimming>, Error> {
        if self.keep.is_none() && self.limit.is_some_and(|limit| limit > 0) {
            let text =
                "ERR syntax error, LIMIT cannot be used without specifying a trimming strategy";
            return Err(Error::new(text));
        }
        if self.keep.is_none() && is_xtrim {
            let text = "ERR syntax error, XTRIM must be called with a trimming strategy";
            return Err(Error::new(text));
        }
        if !self.about && self.limit.is_some() {
            let text = "ERR syntax error, LIMIT cannot be used without the special ~ option";
            return Err(Error::new(text));
        }
        let of_blocks = match limits(server).entries {
            0 => WITHOUT_LIMIT,
            entries => (BLOCKS.saturating_mul(entries) as u64).min(*ENTRIES.end()),
        };
        let about = self.about.then(|| self.limit.unwrap_or(of_blocks));
        let references = self.references.unwrap_or_default();
        Ok(self.keep.map(|keep| Trimming { keep, about, references }))
    }
}

/// Parses KEEPREF, DELREF or ACKED; `None` if there is another argument at `at`.
pub(super) fn references(args: Args<'_>, at: usize) -> Option<References> {
    match args {
        _ if args.is(at, "KEEPREF") => Some(References::Keep),
        _ if args.is(at, "DELREF") => Some(References::Delete),
        _ if args.is(at, "ACKED") => Some(References::Respect),
        _ => None,
    }
}

/// Parses the options of XTRIM.
pub(super) fn trimming(server: &Server, args: Args<'_>) -> Result<Trimming, Error> {
    let (mut options, mut at) = (Options::default(), 2);
    while at < args.len() {
        at = options.read(args, at)?.ok_or(Error::SYNTAX)?;
    }
    options.finish(server, true)?.ok_or(Error::SYNTAX)
}

/// Parses the options of XADD and the id.
pub(super) fn adding(server: &Server, args: Args<'_>) -> Result<Adding, Error> {
    let (mut options, mut at, mut create) = (Options::default(), 2, true);
    let id = loop {
        let arg = args.get(at).ok_or_else(|| Error::arity("xadd"))?;
        if let Some(next) = options.read(args, at)? {
            at = next;
        } else if args.is(at, "NOMKSTREAM") {
            (create, at) = (false, at + 1);
        } else {
            break ids::new_id(arg)?;
        }
    };
    Ok(Adding { trimming: options.finish(server, false)?, create, id, at })
}

/// Returns how much memory XADD will free at least, if it trims a stream.
pub(crate) fn trimmed_bytes(
    server: &Server,
    keyspace: &mut Keyspace<'_>,
    args: Args<'_>,
) -> Option<usize> {
    let Trimming { keep, about, references } = adding(server, args).ok()?.trimming?;
    let keep = match keep {
        // The new entry will be one of them.
        Keep::Last(len) => Keep::Last(len.saturating_sub(1)),
        from => from,
    };
    Some(keyspace.find::<Stream>(key(args)).ok()??.trimmed_bytes(keep, about, references))
}
