//! `rename-command`: the names by which clients and scripts call commands.
//!
//! A request is translated once, where it enters the process. Behind that point, commands have their original names: in the
//! command table, in files, and in what members send each other. So a coordinator can still send CONFIG to its nodes when
//! clients cannot, and a log stays readable when the names change.

use super::Args;
use std::sync::OnceLock;

/// The names of this process. Unset if no command is renamed or removed.
pub(crate) static RENAMES: OnceLock<Renames> = OnceLock::new();

/// What the name in a request stands for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Name {
    /// `rename-command` does not concern the name.
    Unchanged,
    /// The original name of a command that is removed or renamed.
    Hidden,
    /// The new name of this command.
    Of(&'static str),
}

#[derive(Clone)]
struct Rename {
    command: &'static str,
    /// Empty if the command is removed.
    name: Vec<u8>,
}

/// The commands that are renamed or removed.
#[derive(Clone, Default)]
pub(crate) struct Renames {
    commands: Vec<Rename>,
    /// Subcommands that are removed, each after the original name of its command.
    pub(crate) subcommands: Vec<[&'static str; 2]>,
}

impl Renames {
    /// Gives a command a new name. An empty name removes the command.
    pub(crate) fn set(&mut self, command: &'static str, name: &[u8]) {
        self.commands.retain(|rename| rename.command != command);
        self.commands.push(Rename { command, name: name.to_vec() });
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.commands.is_empty()
    }

    /// Returns whether the command with this original name is renamed or removed.
    pub(crate) fn hides(&self, command: &[u8]) -> bool {
        self.commands.iter().any(|rename| rename.command.as_bytes().eq_ignore_ascii_case(command))
    }

    pub(crate) fn resolve(&self, name: &[u8]) -> Name {
        let is_named =
            |rename: &&Rename| !name.is_empty() && rename.name.eq_ignore_ascii_case(name);
        match self.commands.iter().find(is_named) {
            Some(rename) => Name::Of(rename.command),
            None if self.hides(name) => Name::Hidden,
            None => Name::Unchanged,
        }
    }

    /// Resolves the name of a request, which is also hidden if the subcommand is removed.
    pub(crate) fn resolve_request(&self, args: Args<'_>) -> Name {
        let Some(given) = args.get(0) else { return Name::Unchanged };
        let name = self.resolve(given);
        let original = if let Name::Of(command) = name { command.as_bytes() } else { given };
        let is_removed = self.subcommands.iter().any(|[command, subcommand]| {
            command.as_bytes().eq_ignore_ascii_case(original) && args.is(1, subcommand)
        });
        if is_removed { Name::Hidden } else { name }
    }
}
