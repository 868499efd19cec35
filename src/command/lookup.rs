//! Finds the row of a command by its case-insensitive name.

use super::row::Command;
use super::table::COMMANDS;
use crate::resp::{Args, Error};
use crate::spec::{Entry, Lock, flag};
use crate::state::Queue;
use std::sync::LazyLock;

/// A row, with data derived from its position in the table.
pub struct Numbered {
    /// Numbers commands and subcommands from 0, for statistics.
    pub id: u16,
    /// The row.
    pub row: &'static Command,
    /// `config|get` for a subcommand.
    pub full_name: &'static str,
    /// Whether a node needs only the lock of its first key to execute it.
    pub is_single_key: bool,
}

impl Numbered {
    fn new(id: u16, row: &'static Command, full_name: &'static str) -> Self {
        let is_single_key = row.keys.is_one() && row.lock == Lock::Keys;
        Numbered { id, row, full_name, is_single_key }
    }
}

/// The row of a request.
pub type Found = &'static Numbered;

struct Index {
    rows: Vec<Numbered>,
    /// The rows without the functions that execute the commands.
    entries: Vec<Entry>,
    /// A hash table with open addressing: maps lower-case names of top-level commands to indexes of `rows`.
    slots: Vec<u16>,
}

const EMPTY: u16 = u16::MAX;
const SLOTS: usize = 1024;

static INDEX: LazyLock<Index> = LazyLock::new(|| {
    let mut index = Index { rows: Vec::new(), entries: Vec::new(), slots: vec![EMPTY; SLOTS] };
    for row in COMMANDS {
        let id = index.rows.len() as u16;
        index.rows.push(Numbered::new(id, row, row.name));
        let mut slot = hash(row.name.as_bytes());
        while index.slots[slot % SLOTS] != EMPTY {
            slot += 1;
        }
        index.slots[slot % SLOTS] = id;
        for (subrow, id) in row.subcommands.iter().zip(id + 1..) {
            // Leaked once per process: the table is static.
            let full_name = format!("{}|{}", row.name, subrow.name).leak();
            index.rows.push(Numbered::new(id, subrow, full_name));
        }
    }
    index.entries = index.rows.iter().map(entry).collect();
    index
});

fn entry(numbered: &Numbered) -> Entry {
    let &Numbered { id, row, full_name, .. } = numbered;
    Entry { id, spec: &row.spec, full_name, subcommands: row.subcommands.len() }
}

/// Returns every command and subcommand, by id.
pub fn all() -> &'static [Numbered] {
    &INDEX.rows
}

/// Returns the commands that MULTI queued, with their arguments.
pub(crate) fn queued(queue: &Queue) -> impl Iterator<Item = (Found, Args<'_>)> {
    queue.commands.iter().map(|(id, args)| (&INDEX.rows[usize::from(*id)], args.args()))
}

/// Returns every command and subcommand, by id, without the functions that execute them.
pub fn entries() -> &'static [Entry] {
    &INDEX.entries
}

/// The row of the previous request of a connection, since the next one often has the same. Measured at pipeline 64,
/// together with a cheaper clock reading: 4 % fewer instructions.
#[derive(Default)]
pub struct Likely(Option<Found>);

impl Likely {
    /// Returns the row of a request if it is valid, as [`lookup`] does. `is_alike` says whether the name and the number
    /// of arguments are the same as in the previous request.
    #[inline]
    pub fn lookup(&mut self, args: Args<'_>, is_alike: bool) -> Option<Found> {
        if is_alike && self.0.is_some() { self.0 } else { self.lookup_other(args) }
    }

    fn lookup_other(&mut self, args: Args<'_>) -> Option<Found> {
        let found = if args.is_empty() { None } else { lookup(args).ok() };
        // The row of a subcommand depends on the second argument, too.
        self.0 = found.filter(|found| found.full_name == found.row.name);
        found
    }
}

/// Returns the row of the command of a request, or of the subcommand if the command is a container.
///
/// # Errors
///
/// Redis's text for an unknown command or subcommand, or for a wrong number of arguments.
pub fn lookup(args: Args<'_>) -> Result<Found, Error> {
    check(find(args.at(0)), args)
}

/// Checks a request whose name belongs to `found`. Returns the row of the command or subcommand.
#[inline]
fn check(found: Option<Found>, args: Args<'_>) -> Result<Found, Error> {
    let found = found.ok_or_else(|| unknown_command(args))?;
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
        Some((row, id)) if row.accepts(args.len()) => Ok(&INDEX.rows[id as usize]),
        Some((_, id)) if !found.row.has(flag::LOOSE) => {
            Err(Error::arity(INDEX.rows[id as usize].full_name))
        }
        _ => Err(unknown_subcommand(found.row, name)),
    }
}

/// Returns the command of a request with a wrong number of arguments, which counts as a rejected call. A request
/// without a known command or subcommand only counts as an error.
pub(crate) fn with_wrong_arity(args: Args<'_>) -> Option<Found> {
    let found = find(args.at(0))?;
    let wrong = |found: &Found| !found.row.accepts(args.len());
    if found.row.subcommands.is_empty() || args.len() == 1 {
        return Some(found).filter(wrong);
    }
    let sub = found.row.subcommands.iter().zip(found.id + 1..);
    let named = |row: &Command| row.name.as_bytes().eq_ignore_ascii_case(args.at(1));
    sub.into_iter()
        .find(|(row, _)| named(row))
        .map(|(_, id)| &INDEX.rows[id as usize])
        .filter(wrong)
}

/// Finds a top-level command by its case-insensitive name.
pub(crate) fn find(name: &[u8]) -> Option<Found> {
    let mut slot = hash(name);
    loop {
        match INDEX.slots[slot % SLOTS] {
            EMPTY => return None,
            id => {
                let found = &INDEX.rows[id as usize];
                if found.row.name.as_bytes().eq_ignore_ascii_case(name) {
                    return Some(found);
                }
            }
        }
        slot += 1;
    }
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
    (mixed.wrapping_mul(0xff51_afd7_ed55_8ccd) >> 32) as usize % SLOTS
}

fn unknown_command(args: Args<'_>) -> Error {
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

fn unknown_subcommand(container: &Command, name: &[u8]) -> Error {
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resp::ArgsBuf;

    /// The row of the previous request never changes the result.
    #[test]
    fn a_likely_row_changes_nothing() {
        let requests: [&[&[u8]]; 8] = [
            &[b"get", b"k"],
            &[b"GET", b"k"],
            &[b"GET"],
            &[b"config", b"get", b"x"],
            &[b"config", b"set", b"x"],
            &[b"getx", b"k"],
            &[b"", b"k"],
            &[b"config"],
        ];
        let look = |request: &[&[u8]], likely: &mut Likely, is_alike| {
            likely.lookup(ArgsBuf::build(request).args(), is_alike).map(|found| found.id)
        };
        for request in requests {
            let alone = look(request, &mut Likely::default(), false);
            for before in requests {
                let mut likely = Likely::default();
                look(before, &mut likely, false);
                let is_alike = (before[0], before.len()) == (request[0], request.len());
                assert_eq!(
                    look(request, &mut likely, is_alike),
                    alone,
                    "{request:?} after {before:?}"
                );
                assert_eq!(look(request, &mut likely, true), alone, "{request:?} again");
            }
        }
    }
}
