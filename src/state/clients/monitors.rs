//! Clients that monitor the commands of others (MONITOR).

use crate::resp::{Args, quote};
use crate::spec::{Spec, flag};
use crate::state::Client;
use crate::stats::redacted;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Maximum number of bytes shown per argument.
const ARG_BYTES_MAX: usize = 1 << 20;
/// Maximum number of argument bytes shown per line. Escaped ones take up to four characters each.
const LINE_BYTES_MAX: usize = 16 << 20;

/// Maximum size of unsent data for all monitors together, regardless of `maxmemory-clients`.
const OWED_BYTES_MAX: u64 = 256 << 20;

/// Closes the clients with the most unsent data until the total, initially `sum`, is within the limit.
fn close_largest(clients: &[Arc<Client>], owed: Vec<u64>, mut sum: u64) {
    let mut owed: Vec<(u64, &Arc<Client>)> = owed.into_iter().zip(clients).collect();
    owed.sort_unstable_by_key(|(owed, _)| std::cmp::Reverse(*owed));
    for (owed, client) in owed {
        if sum <= OWED_BYTES_MAX {
            break;
        }
        client.close_for_pushed(owed, OWED_BYTES_MAX);
        sum -= owed;
    }
}

/// The monitoring clients of a server.
#[derive(Default)]
pub(crate) struct Monitors {
    /// The number of monitors. Without any, requests check nothing else.
    count: AtomicUsize,
    clients: Mutex<Vec<Arc<Client>>>,
}

impl Monitors {
    /// Returns whether there are no monitors.
    pub(crate) fn is_empty(&self) -> bool {
        self.count.load(Relaxed) == 0
    }

    /// Adds a monitor.
    pub(crate) fn add(&self, client: &Arc<Client>) {
        let mut clients = self.clients();
        clients.push(client.clone());
        self.count.store(clients.len(), Relaxed);
    }

    /// Removes a monitor. Nothing is pushed to it afterwards.
    pub(crate) fn remove(&self, client: &Client) {
        let mut clients = self.clients();
        clients.retain(|other| other.id != client.id);
        self.count.store(clients.len(), Relaxed);
    }

    /// Shows an executed command to all monitors, with the database that is selected afterwards. As in Redis,
    /// administrative commands are not shown.
    pub(crate) fn show(
        &self,
        (client, db): (&Client, u8),
        spec: &Spec,
        args: Args<'_>,
        now_us: impl Fn() -> u64,
    ) {
        if spec.flags & (flag::ADMIN | flag::SKIP_MONITOR) == 0 {
            self.show_from((&client.addr, db), spec, args, now_us);
        }
    }

    /// Shows any command, with the given origin.
    pub(crate) fn show_from(
        &self,
        from: (&str, u8),
        spec: &Spec,
        args: Args<'_>,
        now_us: impl Fn() -> u64,
    ) {
        let line = line(from, spec, args);
        // Reads the clock under the lock, so that the times in the output are in order.
        let clients = self.clients();
        let time = time(now_us());
        let owed: Vec<u64> =
            clients.iter().map(|client| client.push(time.as_bytes(), &line)).collect();
        let sum: u64 = owed.iter().sum();
        if sum > OWED_BYTES_MAX {
            close_largest(&clients, owed, sum);
        }
    }

    fn clients(&self) -> MutexGuard<'_, Vec<Arc<Client>>> {
        self.clients.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the start of a line: `+1339518083.107412`.
fn time(now_us: u64) -> String {
    format!("+{}.{:06}", now_us / 1_000_000, now_us % 1_000_000)
}

/// Returns the rest of a line, including its end: ` [0 127.0.0.1:60866] "keys" "*"`. Long arguments are truncated.
fn line((addr, db): (&str, u8), spec: &Spec, args: Args<'_>) -> Vec<u8> {
    // Only the address of a Unix socket ends like this.
    let from = match addr.strip_suffix(":0") {
        Some(path) => format!("unix:{path}"),
        None => addr.to_owned(),
    };
    let mut line = format!(" [{db} {from}]").into_bytes();
    let mut room = LINE_BYTES_MAX;
    for arg in redacted(spec, args) {
        line.push(b' ');
        let shown = arg.len().min(ARG_BYTES_MAX).min(room);
        room -= shown;
        match arg.len() - shown {
            0 => quote(&mut line, arg),
            more => {
                let mark = format!("... ({more} more bytes)");
                quote(&mut line, &[&arg[..shown], mark.as_bytes()].concat());
            }
        }
    }
    line.extend_from_slice(b"\r\n");
    line
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::lookup;
    use crate::resp::{ArgsBuf, Output};
    use crate::state::Clients;

    fn shown(addr: &str, words: &[&[u8]]) -> String {
        let args = ArgsBuf::build(words);
        let found = lookup(args.args()).unwrap();
        time(1_339_518_083_007_412)
            + &String::from_utf8(line((addr, 0), found.row, args.args())).unwrap()
    }

    #[test]
    fn lines_are_those_of_redis() {
        assert_eq!(
            shown("127.0.0.1:60866", &[b"keys", b"*"]),
            "+1339518083.007412 [0 127.0.0.1:60866] \"keys\" \"*\"\r\n"
        );
        assert_eq!(
            shown("/run/larder.sock:0", &[b"SET", b"a\"\\ b", b"\x01\xff\n\r\t\x07\x08"]),
            "+1339518083.007412 [0 unix:/run/larder.sock] \"SET\" \"a\\\"\\\\ b\" \
             \"\\x01\\xff\\n\\r\\t\\a\\b\"\r\n"
        );
        let auth = shown("[::1]:60", &[b"auth", b"secret"]);
        assert!(auth.ends_with("[0 [::1]:60] \"auth\" \"(redacted)\"\r\n"), "{auth}");
    }

    #[test]
    fn long_arguments_are_cut() {
        let whole = vec![b'x'; ARG_BYTES_MAX];
        let line = shown("a:1", &[b"SET", b"k", &whole]);
        assert!(line.len() > ARG_BYTES_MAX && line.ends_with("xx\"\r\n"));
        let line = shown("a:1", &[b"SET", b"k", &[&whole[..], b"12345"].concat()]);
        assert!(line.ends_with("xx... (5 more bytes)\"\r\n"));
        let all: Vec<&[u8]> = std::iter::once(&b"DEL"[..]).chain([&whole[..]; 20]).collect();
        let line = shown("a:1", &all);
        assert!(line.len() < LINE_BYTES_MAX + 1000, "{}", line.len());
        assert!(line.contains("xx... (3 more bytes)\" \"... (1048576 more bytes)\""));
    }

    #[test]
    fn only_who_watches_is_shown_something() {
        let (monitors, clients) = (Monitors::default(), Clients::default());
        let register = || clients.register("a:1".into(), String::new(), 0);
        let (one, other) = (register(), register());
        let executing = register();
        let show = |words: &[&[u8]]| {
            let args = ArgsBuf::build(words);
            let found = lookup(args.args()).unwrap();
            monitors.show((&executing, 0), found.row, args.args(), || 0);
        };
        let taken = |client: &Client| {
            let mut output = Output::default();
            client.take_pushed(&mut output);
            output.take()
        };
        monitors.add(&one);
        show(&[b"PING"]);
        show(&[b"CONFIG", b"GET", b"*"]);
        monitors.add(&other);
        show(&[b"TIME"]);
        monitors.remove(&one);
        assert!(!monitors.is_empty());
        show(&[b"DBSIZE"]);
        let (one, other) = (taken(&one), taken(&other));
        assert_eq!(one, "+0.000000 [0 a:1] \"PING\"\r\n+0.000000 [0 a:1] \"TIME\"\r\n");
        assert_eq!(other, "+0.000000 [0 a:1] \"TIME\"\r\n+0.000000 [0 a:1] \"DBSIZE\"\r\n");
    }
}
