//! Users, and the commands that each may run.
//!
//! A user's rules never change: a new [`User`] replaces it, and the old one loses its shortcuts. So the next request of
//! each session takes the slow path, where the session finds the new one. Requests pay nothing else for that.

use crate::acl::{self, DEFAULT, Denial, Difference, Lines, Permissions, Rules};
use crate::resp::{Args, Error};
use crate::spec::Entry;
use parking_lot::{Mutex, RwLock};
use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

/// Maximum number of commands and subcommands.
const COMMANDS_MAX: usize = 1024;
/// Maximum number of coordinators' users that a node keeps compiled.
const CARRIED_MAX: usize = 4096;

/// The permissions of a session.
pub(crate) struct User {
    /// A bit for each command that needs no check, by [`Entry::id`].
    shortcuts: [AtomicU64; COMMANDS_MAX / 64],
    is_outdated: AtomicBool,
    /// False for clients that have not logged in yet.
    pub(crate) is_authenticated: bool,
    /// That of its [`Definition`].
    serial: u64,
    is_defined: bool,
    /// Its line without passwords, which its scripts take to nodes; `None` if it may do everything.
    pub(crate) limits: Option<String>,
    pub(crate) name: Vec<u8>,
    pub(crate) rules: Rules,
    pub(crate) permissions: Permissions,
    commands: &'static [Entry],
}

impl User {
    fn new((name, rules): (Vec<u8>, Rules), commands: &'static [Entry]) -> Self {
        let (permissions, mut shortcuts) =
            (Permissions::new(&rules, commands), [0; COMMANDS_MAX / 64]);
        for entry in commands.iter().filter(|entry| permissions.always_allow(entry)) {
            shortcuts[usize::from(entry.id / 64)] |= 1 << (entry.id % 64);
        }
        let limits = || acl::line_of(&name, &Rules { passwords: Vec::new(), ..rules.clone() });
        User {
            shortcuts: shortcuts.map(AtomicU64::new),
            is_outdated: AtomicBool::new(false),
            is_authenticated: true,
            serial: 0,
            is_defined: false,
            limits: (!permissions.are_unlimited()).then(limits),
            name,
            rules,
            permissions,
            commands,
        }
    }

    fn unlimited(commands: &'static [Entry]) -> Self {
        User::new((DEFAULT.to_vec(), Rules::unlimited(Vec::new())), commands)
    }

    /// Returns whether it may run the command with this id, at least with some keys.
    pub(crate) fn may_run(&self, id: u16) -> bool {
        self.permissions.have_command(id)
    }

    /// Returns that for the full name of a command.
    pub(crate) fn may_run_named(&self, name: &str) -> bool {
        self.commands.iter().any(|entry| entry.full_name == name && self.may_run(entry.id))
    }

    /// Returns whether a command needs no check.
    #[inline]
    pub(crate) fn has_shortcut(&self, id: u16) -> bool {
        let word = self.shortcuts.get(usize::from(id / 64));
        word.is_some_and(|word| word.load(Relaxed) >> (id % 64) & 1 == 1)
    }

    /// Checks a request for the command with this id.
    #[inline]
    pub(crate) fn check(&self, id: u16, args: Args<'_>) -> Result<(), Denial> {
        if self.has_shortcut(id) {
            return Ok(());
        }
        self.permissions.check(&self.commands[usize::from(id)], args)
    }

    /// Returns whether it has been changed or deleted.
    #[inline]
    pub(crate) fn is_outdated(&self) -> bool {
        self.is_outdated.load(Relaxed)
    }

    /// Returns false for `default` while `requirepass` is its password.
    pub(crate) fn is_defined(&self) -> bool {
        self.is_defined
    }

    /// Returns its rules, if it is defined.
    pub(crate) fn defined(&self) -> Option<&Rules> {
        self.is_defined.then_some(&self.rules)
    }
}

/// A user as it is stored. Compiling thousands would hold up the heartbeats of a member, so each waits for its first use.
pub(crate) struct Definition {
    /// Stays when its rules change, but not when it is deleted and created again.
    serial: u64,
    /// `default` has none until it is defined.
    line: Option<String>,
    pub(crate) name: Vec<u8>,
    rules: Rules,
    user: OnceLock<Arc<User>>,
}

impl Definition {
    fn new(line: Option<&str>, earlier: Option<&Definition>) -> Result<Self, Error> {
        static SERIAL: AtomicU64 = AtomicU64::new(1);
        let unlimited = || Ok((DEFAULT.to_vec(), Rules::unlimited(Vec::new())));
        let (name, rules) = line.map_or_else(unlimited, acl::parse_line)?;
        let serial = earlier.map_or_else(|| SERIAL.fetch_add(1, Relaxed), |earlier| earlier.serial);
        Ok(Definition { serial, line: line.map(str::to_owned), name, rules, user: OnceLock::new() })
    }

    /// Does the same as [`User::defined`].
    pub(crate) fn defined(&self) -> Option<&Rules> {
        self.line.as_ref().map(|_| &self.rules)
    }
}

/// The users of a server.
pub(crate) struct Users {
    /// Always includes `default`.
    named: RwLock<BTreeMap<Vec<u8>, Arc<Definition>>>,
    /// Stands for clients that have not logged in yet.
    pub(crate) anonymous: Arc<User>,
    /// Stands for the server itself and the members of its cluster. No rule applies to it.
    pub(crate) system: Arc<User>,
    /// The users that scripts have come with, by [`User::limits`].
    carried: Mutex<HashMap<Vec<u8>, Arc<User>>>,
    /// The defined users. Locked while they are changed or saved.
    pub(crate) lines: Mutex<Lines>,
}

impl Users {
    pub(crate) fn new(commands: &'static [Entry]) -> Self {
        let anonymous = User::new((DEFAULT.to_vec(), Rules::default()), commands);
        let default = Definition::new(None, None).into_iter();
        Users {
            named: RwLock::new(default.map(|it| (it.name.clone(), Arc::new(it))).collect()),
            anonymous: Arc::new(User { is_authenticated: false, ..anonymous }),
            system: Arc::new(User::unlimited(commands)),
            carried: Mutex::default(),
            lines: Mutex::default(),
        }
    }

    pub(crate) fn find(&self, name: &[u8]) -> Option<Arc<User>> {
        // Under this lock, so that whoever replaces the definition finds the user, and marks it as outdated.
        let named = self.named.read();
        let Definition { serial, line, name, rules, user } = &**named.get(name)?;
        let compile = || {
            let user = User::new((name.clone(), rules.clone()), self.system.commands);
            Arc::new(User { serial: *serial, is_defined: line.is_some(), ..user })
        };
        Some(user.get_or_init(compile).clone())
    }

    pub(crate) fn default_user(&self) -> Arc<User> {
        self.find(DEFAULT).unwrap_or_else(|| self.anonymous.clone())
    }

    /// Returns all, in the order of their names.
    pub(crate) fn all(&self) -> Vec<Arc<Definition>> {
        self.named.read().values().cloned().collect()
    }

    /// Returns the defined users as they are stored.
    pub(crate) fn text(&self) -> String {
        let named = self.named.read();
        named
            .values()
            .filter_map(|user| user.line.as_deref())
            .flat_map(|line| [line, "\n"])
            .collect()
    }

    /// Returns what has become of a user, unless it was deleted.
    pub(crate) fn current(&self, user: &Arc<User>) -> Option<Arc<User>> {
        if !user.is_outdated() {
            return Some(user.clone());
        }
        self.find(&user.name).filter(|now| now.serial == user.serial)
    }

    /// Makes all changes from `lines`, which is [`Users::lines`], to `next`, or none. Returns whether any user has been changed
    /// or deleted.
    pub(crate) fn replace(&self, lines: &mut Lines, next: Lines) -> Result<bool, Error> {
        let define = |Difference { name, after, .. }| {
            let earlier = self.named.read().get(name).cloned();
            let exists = after.is_some() || name == DEFAULT;
            let definition = exists.then(|| Definition::new(after, earlier.as_deref()));
            Ok((name, definition.transpose()?))
        };
        let changes: Vec<_> = next.since(lines).map(define).collect::<Result<_, Error>>()?;
        let (mut named, mut has_replaced) = (self.named.write(), false);
        for (name, definition) in changes {
            let before = match definition {
                Some(definition) => named.insert(name.to_vec(), Arc::new(definition)),
                None => named.remove(name),
            };
            has_replaced |= before.is_some();
            if let Some(user) = before.as_ref().and_then(|before| before.user.get()) {
                user.is_outdated.store(true, Relaxed);
                user.shortcuts.iter().for_each(|word| word.store(0, Relaxed));
            }
        }
        *lines = next;
        Ok(has_replaced)
    }

    /// Returns the user that a coordinator has sent with a script.
    pub(crate) fn carried(&self, limits: &[u8]) -> Result<Arc<User>, Error> {
        let mut carried = self.carried.lock();
        if let Some(user) = carried.get(limits) {
            return Ok(user.clone());
        }
        let parsed = acl::parse_line(&String::from_utf8_lossy(limits))?;
        let user = Arc::new(User::new(parsed, self.system.commands));
        if carried.len() >= CARRIED_MAX {
            carried.clear();
        }
        carried.insert(limits.to_vec(), user.clone());
        Ok(user)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_may_only_log_in_or_leave_before_its_login() {
        let commands = crate::command::entries();
        let allowed = |user: &User| -> Vec<&str> {
            let allowed = commands.iter().filter(|entry| user.has_shortcut(entry.id));
            allowed.map(|entry| entry.full_name).collect()
        };
        let users = Users::new(commands);
        assert_eq!(allowed(&users.default_user()).len(), commands.len());
        assert_eq!(
            allowed(&users.anonymous),
            ["auth", "hello", "quit", "reset", "larder|challenge", "larder|prove"]
        );
    }
}
