//! Finds the row of a request in the command table.

use super::index::{Found, Numbered};
use super::replay::Replay;
use super::table::INDEX;
use crate::resp::{Args, Error};
use crate::spec::Entry;
use crate::state::{NodeHandle, Queue};

/// Returns every command and subcommand, by id.
pub(crate) fn all() -> &'static [Numbered] {
    &INDEX.rows
}

/// Returns the commands that MULTI queued, with their arguments.
pub(crate) fn queued(queue: &Queue) -> impl Iterator<Item = (Found, Args<'_>)> + Clone {
    queue.commands.iter().map(|(id, args)| (&INDEX.rows[usize::from(*id)], args.args()))
}

/// Returns whether a request outside of MULTI may block its client.
#[inline]
pub(crate) fn may_block(found: Found, args: Args<'_>) -> bool {
    found.row.run.wait.is_some_and(|wait| !matches!(wait(args), Ok(None)))
}

/// Returns every command and subcommand, by id, without the functions that execute them.
pub fn entries() -> &'static [Entry] {
    &INDEX.entries
}

/// The row of the previous request of a connection, since the next one often has the same. Measured at pipeline 64,
/// together with a cheaper clock reading: 4 % fewer instructions.
#[derive(Default)]
pub(crate) struct LastCommand(Option<Found>);

impl LastCommand {
    /// Returns the row of a request if it is valid, as [`lookup`] does. `is_alike` says whether the name and the number
    /// of arguments are the same as in the previous request.
    #[inline]
    pub(crate) fn lookup(&mut self, args: Args<'_>, is_alike: bool) -> Option<Found> {
        if is_alike && self.0.is_some() { self.0 } else { self.lookup_other(args) }
    }

    fn lookup_other(&mut self, args: Args<'_>) -> Option<Found> {
        let found = if args.is_empty() { None } else { lookup(args).ok() };
        // The row of a subcommand depends on the second argument, too.
        self.0 = found.filter(|found| !found.is_subcommand());
        found
    }
}

/// Returns the row of the command of a request, or of the subcommand if the command is a container.
///
/// # Errors
///
/// Redis's text for an unknown command or subcommand, or for a wrong number of arguments.
pub(crate) fn lookup(args: Args<'_>) -> Result<Found, Error> {
    INDEX.lookup(args)
}

/// Returns the command of a request with a wrong number of arguments, which counts as a rejected call. A request
/// without a known command or subcommand only counts as an error.
pub(crate) fn with_wrong_arity(args: Args<'_>) -> Option<Found> {
    INDEX.with_wrong_arity(args)
}

/// Finds a top-level command by its case-insensitive name.
pub(crate) fn find(name: &[u8]) -> Option<Found> {
    INDEX.find(name)
}

impl Replay {
    /// Prepares to fill the store of a node, with the commands of the table.
    pub(crate) fn new(node: &NodeHandle) -> Self {
        Replay::of(&INDEX, &node.server, node.store.clone())
    }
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
        let look = |request: &[&[u8]], last_command: &mut LastCommand, is_alike| {
            last_command.lookup(ArgsBuf::build(request).args(), is_alike).map(|found| found.id)
        };
        for request in requests {
            let alone = look(request, &mut LastCommand::default(), false);
            for before in requests {
                let mut last_command = LastCommand::default();
                look(before, &mut last_command, false);
                let is_alike = (before[0], before.len()) == (request[0], request.len());
                assert_eq!(
                    look(request, &mut last_command, is_alike),
                    alone,
                    "{request:?} after {before:?}"
                );
                assert_eq!(look(request, &mut last_command, true), alone, "{request:?} again");
            }
        }
    }
}
