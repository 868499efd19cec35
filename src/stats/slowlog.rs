//! Recent slow commands, for SLOWLOG.

use crate::config::{self, Param};
use crate::resp::Args;
use crate::spec::{Spec, flag};
use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Maximum number of arguments kept per command, and bytes of each, as in Redis.
const ARGS_MAX: usize = 32;
const ARG_BYTES_MAX: usize = 128;
/// Replaces an argument that must not be shown.
const REDACTED: &[u8] = b"(redacted)";

/// A slow command.
#[derive(Clone)]
pub(crate) struct Entry {
    /// Sequence number since the start, from 0.
    pub(crate) id: u64,
    /// When it ended, in microseconds since 1970.
    pub(crate) unix_us: u64,
    /// Its duration in microseconds.
    pub(crate) us: u64,
    /// The command and its arguments, shortened.
    pub(crate) args: Vec<Vec<u8>>,
    /// The client's address.
    pub(crate) addr: String,
    /// The client's name.
    pub(crate) name: String,
}

/// The slow log of a server.
#[derive(Default)]
pub(crate) struct SlowLog(Mutex<Log>);

#[derive(Default)]
struct Log {
    next: u64,
    /// The newest first.
    entries: VecDeque<Entry>,
}

impl SlowLog {
    /// Adds a command of a client with this address and name, and keeps the newest `most` entries.
    pub(crate) fn note(
        &self,
        most: usize,
        (us, unix_us): (u64, u64),
        spec: &Spec,
        args: Args<'_>,
        (addr, name): (&str, String),
    ) {
        if spec.has(flag::SKIP_SLOWLOG) {
            return;
        }
        let mut log = self.log();
        let id = log.next;
        log.next += 1;
        let (args, addr) = (shown(spec, args), addr.to_owned());
        log.entries.push_front(Entry { id, unix_us, us, args, addr, name });
        log.entries.truncate(most);
    }

    /// Returns at most `most` entries, the newest first.
    pub(crate) fn latest(&self, most: usize) -> Vec<Entry> {
        self.log().entries.iter().take(most).cloned().collect()
    }

    /// Returns the number of entries.
    pub(crate) fn len(&self) -> usize {
        self.log().entries.len()
    }

    /// Removes all entries.
    pub(crate) fn reset(&self) {
        self.log().entries.clear();
    }

    fn log(&self) -> MutexGuard<'_, Log> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the arguments of a command, with passwords redacted.
pub(crate) fn redacted<'a>(spec: &Spec, args: Args<'a>) -> impl Iterator<Item = &'a [u8]> {
    let (mut secret, hides_all) = (false, spec.has(flag::SECRET));
    let (is_admin, logs_in) = (spec.has(flag::ADMIN), spec.has(flag::NO_AUTH));
    (0..args.len()).map(move |at| {
        // AUTH, HELLO 3 AUTH, CONFIG SET requirepass.
        let of_secret =
            at > 0 && is_admin && config::find(args.at(at - 1)).is_some_and(Param::is_secret);
        let hidden = secret || of_secret || (hides_all && at > 1);
        secret |= logs_in && args.is(at, "AUTH");
        if hidden { REDACTED } else { args.at(at) }
    })
}

/// Returns the arguments as stored: without passwords, and truncated.
fn shown(spec: &Spec, args: Args<'_>) -> Vec<Vec<u8>> {
    let kept = if args.len() > ARGS_MAX { ARGS_MAX - 1 } else { args.len() };
    let shortened = redacted(spec, args).take(kept).map(|arg| {
        if arg.len() > ARG_BYTES_MAX {
            let more = arg.len() - ARG_BYTES_MAX;
            [&arg[..ARG_BYTES_MAX], format!("... ({more} more bytes)").as_bytes()].concat()
        } else {
            arg.to_vec()
        }
    });
    let mut shown: Vec<Vec<u8>> = shortened.collect();
    if kept < args.len() {
        shown.push(format!("... ({} more arguments)", args.len() - kept).into_bytes());
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::lookup;
    use crate::resp::ArgsBuf;

    fn shown_of(words: &[&str]) -> Vec<String> {
        let args = ArgsBuf::build(&words.iter().map(|word| word.as_bytes()).collect::<Vec<_>>());
        let found = lookup(args.args()).unwrap();
        let shown = shown(found.row, args.args());
        shown.into_iter().map(|arg| String::from_utf8(arg).unwrap()).collect()
    }

    #[test]
    fn arguments_are_shortened_as_redis_shortens_them() {
        let long = "x".repeat(130);
        let expected = format!("{}... (2 more bytes)", "x".repeat(128));
        assert_eq!(shown_of(&["SET", "key", &long]), ["SET", "key", &expected]);
        let many: Vec<String> = (0..40).map(|number| number.to_string()).collect();
        let mut words = vec!["MGET"];
        words.extend(many.iter().map(String::as_str));
        let shown = shown_of(&words);
        assert_eq!(shown.len(), 32);
        assert_eq!((shown[30].as_str(), shown[31].as_str()), ("29", "... (10 more arguments)"));
    }

    #[test]
    fn passwords_are_not_shown() {
        let config = shown_of(&["CONFIG", "SET", "RequirePass", "secret", "timeout", "3"]);
        assert_eq!(config, ["CONFIG", "SET", "RequirePass", "(redacted)", "timeout", "3"]);
        assert_eq!(shown_of(&["AUTH", "secret"]), ["AUTH", "(redacted)"]);
        let hello = shown_of(&["HELLO", "3", "auth", "default", "secret"]);
        assert_eq!(hello, ["HELLO", "3", "auth", "(redacted)", "(redacted)"]);
        assert_eq!(shown_of(&["SET", "requirepass", "data"]), ["SET", "requirepass", "data"]);
    }

    #[test]
    fn the_oldest_go() {
        let log = SlowLog::default();
        let client = || ("a:1", String::new());
        for number in 0..5 {
            let args = ArgsBuf::build(&[b"GET", number.to_string().as_bytes()]);
            let found = lookup(args.args()).unwrap();
            log.note(3, (number, 7), found.row, args.args(), client());
        }
        let ids: Vec<u64> = log.latest(2).iter().map(|entry| entry.id).collect();
        assert_eq!((log.len(), ids), (3, vec![4, 3]));
        log.reset();
        assert_eq!(log.len(), 0);
        let exec = ArgsBuf::build(&[b"EXEC"]);
        log.note(3, (9, 7), lookup(exec.args()).unwrap().row, exec.args(), client());
        assert_eq!(log.len(), 0);
    }
}
