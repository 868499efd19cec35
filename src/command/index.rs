//! Numbers the rows of a command table, and finds them by their case-insensitive names.

use super::columns::{Action, Runner};
use super::row::Command;
use crate::resp::{Args, Error};
use crate::spec::{Entry, Lock, flag};
use crate::state::Topic;

const EMPTY: u16 = u16::MAX;
const BUCKETS: usize = 1024;

/// A row, with data derived from its position in the table.
pub(crate) struct Numbered {
    /// Numbers commands and subcommands from 0, for statistics.
    pub(crate) id: u16,
    /// The row.
    pub(crate) row: &'static Command,
    /// `config|get` for a subcommand.
    pub(crate) full_name: &'static str,
    /// Whether a node needs only the lock of its first key to execute it.
    pub(crate) is_single_key: bool,
    /// Whether a connection passes it straight to its service, if the client has no restrictions.
    pub(crate) is_plain: bool,
}

impl std::ops::Deref for Numbered {
    type Target = Command;

    fn deref(&self) -> &Command {
        self.row
    }
}

impl Numbered {
    fn new(id: u16, row: &'static Command, full_name: &'static str) -> Self {
        let is_single_key = row.keys.is_one() && row.lock == Lock::Keys;
        // The node starts the last two runners, so the connection has nothing to do for them.
        let is_plain = matches!(row.runner, Runner::Handler | Runner::TxnStep | Runner::Apply)
            && row.flags & (flag::BARRIER | flag::PROTECTED) == 0;
        Numbered { id, row, full_name, is_single_key, is_plain }
    }

    /// Returns the kind of the subscriptions that the command begins or ends.
    pub(crate) fn topic(&self) -> Topic {
        if let Action::Subscription(topic) = self.action { topic } else { Topic::Channel }
    }

    /// Returns whether the name of a container comes before its own.
    pub(crate) fn is_subcommand(&self) -> bool {
        self.full_name.len() > self.row.name.len()
    }
}

/// The row of a request.
pub(crate) type Found = &'static Numbered;

/// The rows of a table, numbered and by name.
pub(super) struct Index {
    pub(super) rows: Vec<Numbered>,
    /// The rows without the functions that execute the commands.
    pub(super) entries: Vec<Entry>,
    /// A hash table with open addressing: maps lower-case names of top-level commands to indexes of `rows`.
    buckets: Vec<u16>,
}

impl Index {
    pub(super) fn new(commands: &'static [Command]) -> Self {
        let mut index =
            Index { rows: Vec::new(), entries: Vec::new(), buckets: vec![EMPTY; BUCKETS] };
        for row in commands {
            let id = index.rows.len() as u16;
            index.rows.push(Numbered::new(id, row, row.name));
            let mut bucket = hash(row.name.as_bytes());
            while index.buckets[bucket % BUCKETS] != EMPTY {
                bucket += 1;
            }
            index.buckets[bucket % BUCKETS] = id;
            for (subrow, id) in row.subcommands.iter().zip(id + 1..) {
                // Leaked once per process: the table is static.
                let full_name = format!("{}|{}", row.name, subrow.name).leak();
                index.rows.push(Numbered::new(id, subrow, full_name));
            }
        }
        index.entries = index.rows.iter().map(entry).collect();
        index
    }

    /// See [`super::lookup()`].
    pub(super) fn lookup(&'static self, args: Args<'_>) -> Result<Found, Error> {
        let found = self.find(args.at(0)).ok_or_else(|| unknown_command(args))?;
        if found.row.subcommands.is_empty() || args.len() == 1 {
            return if found.row.accepts(args.len()) {
                Ok(found)
            } else {
                Err(Error::arity(found.full_name))
            };
        }
        let name = args.at(1);
        let sub = found.row.subcommands.iter().zip(found.id + 1..);
        match sub.into_iter().find(|(row, _)| row.name.as_bytes().eq_ignore_ascii_case(name)) {
            Some((row, id)) if row.accepts(args.len()) => Ok(&self.rows[id as usize]),
            Some((_, id)) if !found.row.has(flag::LOOSE) => {
                Err(Error::arity(self.rows[id as usize].full_name))
            }
            _ => Err(unknown_subcommand(found.row, name)),
        }
    }

    /// See [`super::with_wrong_arity`].
    pub(super) fn with_wrong_arity(&'static self, args: Args<'_>) -> Option<Found> {
        let found = self.find(args.at(0))?;
        let wrong = |found: &Found| !found.row.accepts(args.len());
        if found.row.subcommands.is_empty() || args.len() == 1 {
            return Some(found).filter(wrong);
        }
        let sub = found.row.subcommands.iter().zip(found.id + 1..);
        let named = |row: &Command| row.name.as_bytes().eq_ignore_ascii_case(args.at(1));
        sub.into_iter()
            .find(|(row, _)| named(row))
            .map(|(_, id)| &self.rows[id as usize])
            .filter(wrong)
    }

    /// See [`super::find`].
    pub(super) fn find(&'static self, name: &[u8]) -> Option<Found> {
        let mut bucket = hash(name);
        loop {
            match self.buckets[bucket % BUCKETS] {
                EMPTY => return None,
                id => {
                    let found = &self.rows[id as usize];
                    if found.row.name.as_bytes().eq_ignore_ascii_case(name) {
                        return Some(found);
                    }
                }
            }
            bucket += 1;
        }
    }
}

fn entry(numbered: &Numbered) -> Entry {
    let &Numbered { id, row, full_name, .. } = numbered;
    Entry { id, spec: &row.spec, full_name, subcommands: row.subcommands.len() }
}

/// Returns a hash of the name that does not depend on the case. Clients cannot add names, so they cannot cause
/// collisions.
fn hash(name: &[u8]) -> usize {
    /// The bit that distinguishes lower case from upper case, in each byte.
    const CASE: u64 = 0x2020_2020_2020_2020;
    // The first and the last bytes, which overlap in a short name.
    let (first, last) = if let (Some(first), Some(last)) =
        (name.first_chunk::<8>(), name.last_chunk::<8>())
    {
        (u64::from_le_bytes(*first), u64::from_le_bytes(*last))
    } else if let (Some(first), Some(last)) = (name.first_chunk::<4>(), name.last_chunk::<4>()) {
        (u32::from_le_bytes(*first).into(), u32::from_le_bytes(*last).into())
    } else {
        (0, name.iter().fold(0, |bytes, byte| bytes << 8 | u64::from(*byte)))
    };
    let mixed = (first | CASE).wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ (last | CASE);
    (mixed.wrapping_mul(0xff51_afd7_ed55_8ccd) >> 32) as usize % BUCKETS
}

pub(super) fn unknown_command(args: Args<'_>) -> Error {
    let mut listed = Vec::new();
    for arg in args.from(1) {
        if listed.len() >= 128 {
            break;
        }
        let room = 128 - listed.len();
        listed.push(b'\'');
        listed.extend_from_slice(shown(arg, room));
        listed.extend_from_slice(b"' ");
    }
    let (name, with) = (shown(args.at(0), 128), b"', with args beginning with: ");
    Error::from_parts(&[b"ERR unknown command '", name, with, &listed])
}

pub(super) fn unknown_subcommand(container: &Command, name: &[u8]) -> Error {
    let upper = container.name.to_uppercase();
    let what: &[u8] = if container.has(flag::LOOSE) {
        b"ERR unknown subcommand or wrong number of arguments for '"
    } else {
        b"ERR unknown subcommand '"
    };
    Error::from_parts(&[what, shown(name, 128), b"'. Try ", upper.as_bytes(), b" HELP."])
}

/// Returns the part of an argument that an error shows. In Redis, it is a C string, which ends at a NUL.
fn shown(arg: &[u8], most: usize) -> &[u8] {
    let arg = &arg[..arg.len().min(most)];
    &arg[..arg.iter().position(|&b| b == 0).unwrap_or(arg.len())]
}
