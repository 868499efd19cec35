//! Users, and the commands that each may run.

use crate::spec::{Entry, flag};
use std::sync::Arc;

/// Maximum number of commands and subcommands.
const COMMANDS_MAX: usize = 1024;

/// The permissions of a session.
pub struct User {
    /// A bit for each command that it may run, by [`Entry::id`].
    commands: [u64; COMMANDS_MAX / 64],
    /// False for clients that have not logged in yet.
    pub(super) is_authenticated: bool,
}

impl User {
    fn new<'a>(allowed: impl Iterator<Item = &'a Entry>, is_authenticated: bool) -> Arc<Self> {
        let mut commands = [0; _];
        allowed.for_each(|entry| commands[usize::from(entry.id / 64)] |= 1 << (entry.id % 64));
        Arc::new(User { commands, is_authenticated })
    }

    /// Returns whether it may run the command with this id.
    #[inline]
    pub fn may_run(&self, id: u16) -> bool {
        self.commands.get(usize::from(id / 64)).is_some_and(|word| word >> (id % 64) & 1 == 1)
    }
}

/// The users of a server.
pub(crate) struct Users {
    /// May run every command.
    default: Arc<User>,
    /// Stands for clients that have not logged in yet.
    anonymous: Arc<User>,
}

impl Users {
    pub(super) fn new(commands: &[Entry]) -> Self {
        let before_login = commands.iter().filter(|entry| entry.spec.has(flag::NO_AUTH));
        Users {
            default: User::new(commands.iter(), true),
            anonymous: User::new(before_login, false),
        }
    }

    /// Returns the user of a client.
    pub(crate) fn get(&self, is_authenticated: bool) -> Arc<User> {
        if is_authenticated { self.default.clone() } else { self.anonymous.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_may_only_log_in_or_leave_before_its_login() {
        let commands = crate::command::entries();
        let allowed = |is_authenticated| -> Vec<&str> {
            let user = Users::new(commands).get(is_authenticated);
            commands
                .iter()
                .filter(|entry| user.may_run(entry.id))
                .map(|entry| entry.full_name)
                .collect()
        };
        assert_eq!(allowed(true).len(), commands.len());
        assert_eq!(
            allowed(false),
            ["auth", "hello", "quit", "reset", "larder|challenge", "larder|prove"]
        );
    }
}
