//! The commands that a source sends to its replicas and writes to its append-only file. Some have forms that it accepts
//! only from there, and Larder not at all.

use super::skipped::name_key;
use crate::command::{Found, flag, lookup};
use crate::extensions::bloom::Full;
use crate::resp::{Args, ArgsBuf, Error, parse_int};
use anyhow::{Context, Result};

/// Commands that change no data. A transaction needs no isolation while nobody else writes.
const IGNORED: [&str; 7] = ["PING", "REPLCONF", "MULTI", "EXEC", "PUBLISH", "SPUBLISH", "SCRIPT"];

/// Follows SELECT. Returns whether a command may change data.
pub(super) fn is_write(db: &mut u64, args: Args<'_>) -> Result<bool> {
    if args.is(0, "SELECT") {
        *db = number(args, 1).context("the source selects no valid database")?;
        return Ok(false);
    }
    Ok(!args.is_empty() && !IGNORED.iter().any(|name| args.is(0, name)))
}

/// Returns the row of a write, if Larder has it.
pub(super) fn find(args: Args<'_>) -> Option<Found> {
    lookup(args).ok().filter(|found| found.row.flags & (flag::WRITE | flag::MAY_REPLICATE) != 0)
}

/// Returns whether a source propagates a command even if it has failed there with this error.
pub(super) fn is_harmless(error: &str) -> bool {
    error.ends_with(&*Error::from(Full::Fixed).text())
}

pub(super) fn name(args: Args<'_>) -> String {
    let name = args.at(0);
    name[..name.len().min(64)].to_ascii_uppercase().escape_ascii().to_string()
}

/// Names a command with its first argument, which is presumably a key.
pub(super) fn name_with_key(db: u64, args: Args<'_>) -> String {
    let key = args.get(1).map(|key| format!(" on {}", name_key(db, key)));
    name(args) + &key.unwrap_or_default()
}

pub(super) fn number(args: Args<'_>, at: usize) -> Option<u64> {
    u64::try_from(parse_int(args.get(at)?)?).ok()
}

/// Returns the other database that MOVE or COPY names.
pub(super) fn destination(found: Found, args: Args<'_>) -> Option<u64> {
    if !found.row.has(flag::NAMES_DB) {
        return None;
    }
    let at = if found.full_name == "move" {
        1
    } else {
        (3..args.len()).rfind(|&at| args.is(at, "DB"))?
    };
    number(args, at + 1)
}

/// Returns a command in the form that clients may use, if it has another.
pub(super) fn ordinary(args: Args<'_>) -> Option<ArgsBuf> {
    let is_any = |names: &[&str]| names.iter().any(|name| args.is(0, name));
    let all = || args.from(0).collect::<Vec<_>>();
    let words = if args.is(0, "RESTORE-ASKING") {
        [&b"RESTORE"[..]].into_iter().chain(args.from(1)).collect()
    } else if is_any(&["XADD", "XTRIM"]) {
        let (at, mut words) = (limit_of_exact_trim(args)?, all());
        words.drain(at..at + 2);
        words
    } else {
        return None;
    };
    Some(ArgsBuf::build(&words))
}

/// Returns the position of LIMIT, unless the trimming is approximate. A source replaces `~` by `=` and the result, and
/// leaves the LIMIT, which its replicas ignore.
fn limit_of_exact_trim(args: Args<'_>) -> Option<usize> {
    let (mut at, mut limit) = (2, None);
    while let Some(option) = args.get(at) {
        at += match &option.to_ascii_uppercase()[..] {
            b"MAXLEN" | b"MINID" if args.is(at + 1, "~") => return None,
            b"MAXLEN" | b"MINID" => 2 + usize::from(args.is(at + 1, "=")),
            b"LIMIT" if at + 1 < args.len() => {
                limit = Some(at);
                2
            }
            b"NOMKSTREAM" | b"KEEPREF" | b"DELREF" | b"ACKED" => 1,
            _ => break,
        };
    }
    limit
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forms_for_replicas_become_ordinary() {
        let build =
            |line: &str| ArgsBuf::build(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>());
        for (sent, wanted) in [
            ("restore-asking k 0 v", Some("RESTORE k 0 v")),
            ("XADD s MAXLEN = 1 LIMIT 100 1-0 f v", Some("XADD s MAXLEN = 1 1-0 f v")),
            (
                "xadd s limit 9 NOMKSTREAM MINID = 1-0 1-1 LIMIT 3",
                Some("xadd s NOMKSTREAM MINID = 1-0 1-1 LIMIT 3"),
            ),
            ("XTRIM s MAXLEN = 0 LIMIT 100 ACKED", Some("XTRIM s MAXLEN = 0 ACKED")),
            ("XADD s MAXLEN = 1 1-0 LIMIT 3", None),
            ("XTRIM s MAXLEN ~ 0 LIMIT 100", None),
        ] {
            let words = |args: ArgsBuf| args.args().from(0).collect::<Vec<_>>().join(&b' ');
            assert_eq!(ordinary(build(sent).args()).map(words), wanted.map(Vec::from), "{sent}");
        }
    }
}
