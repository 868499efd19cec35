//! The check of a request against the rules of a user. All that it knows of a command is its row.

use super::categories::members;
use super::rules::{READ, Rules, Selector, WRITE, covers};
use crate::glob::Pattern;
use crate::resp::{Args, Error};
use crate::spec::{Entry, Group, Lock, Route, Spec, flag};
use std::ops::Range;

/// Why a request is refused, with the index of the argument. Of the reasons of several selectors, the greatest is told.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Denial {
    Command,
    /// The command is not limited to keys that it names, so it needs these rules.
    Needs(&'static str),
    Key(usize),
    /// BY or GET of SORT.
    Pattern(usize),
    Channel(usize),
}

impl Denial {
    /// Returns the reason and the object for ACL LOG.
    pub(crate) fn subject<'a>(self, entry: &Entry, args: Args<'a>) -> (&'static str, &'a [u8]) {
        match self {
            Denial::Command | Denial::Needs(_) => ("command", entry.full_name.as_bytes()),
            Denial::Key(at) | Denial::Pattern(at) => ("key", args.at(at)),
            Denial::Channel(at) => ("channel", args.at(at)),
        }
    }

    /// Returns what follows "this user" in an explanation.
    pub(crate) fn explain(self, entry: &Entry, args: Args<'_>) -> Vec<u8> {
        let (reason, object) = self.subject(entry, args);
        let (verb, more) = match self {
            Denial::Command => ("run", String::new()),
            Denial::Needs(rules) => ("run", format!(", which also needs {rules}")),
            _ => ("access", String::new()),
        };
        let (before, after) =
            (format!("has no permissions to {verb} the '"), format!("' {reason}{more}"));
        [before.as_bytes(), object, after.as_bytes()].concat()
    }

    /// Returns the reply to the request.
    pub(crate) fn error(self, entry: &Entry, args: Args<'_>) -> Error {
        match self {
            Denial::Command | Denial::Needs(_) => {
                Error::from_parts(&[b"NOPERM this user ", &self.explain(entry, args)])
            }
            Denial::Key(_) | Denial::Channel(_) => Error::from(format!(
                "NOPERM this user has no permissions to access one of the {}s used as arguments",
                self.subject(entry, args).0
            )),
            Denial::Pattern(at) => Error::from_parts(&[
                b"ERR ",
                &args.at(at - 1).to_ascii_uppercase(),
                b" option of SORT denied due to insufficient ACL permissions.",
            ]),
        }
    }
}

/// A compiled selector.
struct Grant {
    /// By id.
    commands: Vec<bool>,
    /// Commands that are allowed with one first argument: `+select|0`.
    first_args: Vec<(u16, String)>,
    keys: Vec<(Pattern, u8)>,
    /// The access that it has to every key.
    all_keys: u8,
    channels: Vec<(Pattern, Vec<u8>)>,
    all_channels: bool,
    is_unlimited: bool,
}

/// What a user may do. One of its selectors must allow the whole request.
pub(crate) struct Permissions(Vec<Grant>);

impl Permissions {
    pub(crate) fn new(rules: &Rules, commands: &[Entry]) -> Self {
        let selectors = [&rules.root].into_iter().chain(&rules.selectors);
        Permissions(selectors.map(|selector| Grant::new(selector, commands)).collect())
    }

    /// Checks a request with a valid number of arguments.
    pub(crate) fn check(&self, entry: &Entry, args: Args<'_>) -> Result<(), Denial> {
        let mut told = Denial::Command;
        for grant in &self.0 {
            let Err(denial) = grant.check(entry, args) else { return Ok(()) };
            told = told.max(denial);
        }
        Err(told)
    }

    /// Returns whether a command is allowed whatever its arguments are.
    pub(crate) fn always_allow(&self, entry: &Entry) -> bool {
        self.0.iter().any(|grant| {
            grant.commands[usize::from(entry.id)]
                && grant.check_reach(entry).is_ok()
                && (entry.spec.keys.is_none() || grant.all_keys == READ | WRITE)
                && (channels(entry.spec, usize::MAX).is_empty() || grant.all_channels)
        })
    }

    pub(crate) fn are_unlimited(&self) -> bool {
        self.0.iter().any(|grant| grant.is_unlimited)
    }

    pub(crate) fn have_command(&self, id: u16) -> bool {
        self.0.iter().any(|grant| grant.commands.get(usize::from(id)) == Some(&true))
    }

    pub(crate) fn read_all_keys(&self) -> bool {
        self.0.iter().any(|grant| grant.all_keys & READ != 0)
    }

    /// Returns whether there is any access to a key.
    pub(crate) fn have_key(&self, key: &[u8]) -> bool {
        self.0.iter().any(|grant| grant.has_key(key, 0))
    }

    /// Returns whether the command with this id may write a key.
    pub(crate) fn allow_write(&self, id: u16, key: &[u8]) -> bool {
        self.0.iter().any(|grant| grant.commands[usize::from(id)] && grant.has_key(key, WRITE))
    }

    pub(crate) fn allow_read(&self, id: u16, key: &[u8]) -> bool {
        self.0.iter().any(|grant| grant.commands[usize::from(id)] && grant.has_key(key, READ))
    }

    pub(crate) fn have_channel(&self, name: &[u8], is_pattern: bool) -> bool {
        self.0.iter().any(|grant| grant.has_channel(name, is_pattern))
    }
}

impl Grant {
    fn new(selector: &Selector, entries: &[Entry]) -> Self {
        let mut commands = vec![selector.all_commands; entries.len()];
        let mut first_args: Vec<(u16, String)> = Vec::new();
        for rule in &selector.commands {
            let (allows, name) = (rule.starts_with('+'), &rule[1..]);
            let named = match name.strip_prefix('@') {
                Some(category) => members(entries, category),
                None => entries.iter().filter(|entry| covers(name, entry.full_name)).collect(),
            };
            for entry in named {
                commands[usize::from(entry.id)] = allows;
                first_args.retain(|(id, _)| *id != entry.id);
            }
            if let Some((command, first)) = name.split_once('|').filter(|_| allows) {
                let is_named =
                    |entry: &&Entry| entry.full_name == command && entry.subcommands == 0;
                first_args.extend(
                    entries.iter().find(is_named).map(|entry| (entry.id, first.to_owned())),
                );
            }
        }
        for (allowed, entry) in commands.iter_mut().zip(entries) {
            *allowed |= entry.spec.has(flag::NO_AUTH);
        }
        let (all_keys, all_channels) = (selector.all_keys(), selector.has_all_channels());
        Grant {
            is_unlimited: all_keys == READ | WRITE && all_channels && !commands.contains(&false),
            keys: selector
                .keys
                .iter()
                .map(|(text, access)| (Pattern::new(text), *access))
                .collect(),
            channels: selector
                .channels
                .iter()
                .map(|text| (Pattern::new(text), text.clone()))
                .collect(),
            commands,
            first_args,
            all_keys,
            all_channels,
        }
    }

    fn check(&self, entry: &Entry, args: Args<'_>) -> Result<(), Denial> {
        let is_named = |(id, first): &(u16, String)| *id == entry.id && args.is(1, first);
        if !self.commands[usize::from(entry.id)] && !self.first_args.iter().any(is_named) {
            return Err(Denial::Command);
        }
        self.check_reach(entry)?;
        let spec = entry.spec;
        for (range, touch) in spec.keys.ranges.iter().zip(spec.touches) {
            let access = touch.flags_of(spec, args).iter().fold(0, |access, flag| match *flag {
                "access" => access | READ,
                "insert" | "update" | "delete" => access | WRITE,
                _ => access,
            });
            let mut keys = spec.keys.positions_in(*range, args);
            if let Some(at) = keys.find(|&at| !self.has_key(args.at(at), access)) {
                return Err(Denial::Key(at));
            }
        }
        if spec.group == Group::Generic && spec.lock == Lock::All && self.all_keys & READ == 0 {
            check_sort(args)?;
        }
        let is_denied = |&at: &usize| !self.has_channel(args.at(at), spec.has(flag::PATTERNS));
        channels(spec, args.len()).find(is_denied).map_or(Ok(()), |at| Err(Denial::Channel(at)))
    }

    /// Checks a command that could get around the rules for keys. Any subcommand of LARDER counts as one, unless its row
    /// says otherwise.
    fn check_reach(&self, entry: &Entry) -> Result<(), Denial> {
        let spec = entry.spec;
        let is_internal = spec.has(flag::OF_LARDER | flag::ADMIN)
            && spec.flags & (flag::OPERATES | flag::NO_AUTH) == 0;
        let (has, needs) = match () {
            () if spec.has(flag::READS_ALL) => (self.all_keys & READ != 0, "%R~*"),
            () if !is_internal => return Ok(()),
            // It does the work of other commands, whose rules a node would not know.
            () if spec.group == Group::Scripting || spec.has(flag::MAY_REPLICATE) => {
                (self.is_unlimited, "~* &* +@all")
            }
            () => (self.all_keys == READ | WRITE, "~*"),
        };
        if has { Ok(()) } else { Err(Denial::Needs(needs)) }
    }

    fn has_key(&self, key: &[u8], access: u8) -> bool {
        let matches = |pattern: &Pattern| pattern.is_all() || pattern.matches(key);
        self.keys.iter().any(|(pattern, has)| has & access == access && matches(pattern))
    }

    /// The pattern of a subscription must be one of the rules, literally.
    fn has_channel(&self, name: &[u8], is_pattern: bool) -> bool {
        let allows = |(pattern, text): &(Pattern, Vec<u8>)| {
            if is_pattern { text == name } else { pattern.matches(name) }
        };
        self.all_channels || self.channels.iter().any(allows)
    }
}

/// Returns which of `count` arguments are channels that the request publishes or subscribes to.
fn channels(spec: &Spec, count: usize) -> Range<usize> {
    match spec.route {
        Route::Subscribe => 1..count,
        Route::Channel if spec.has(flag::MAY_REPLICATE) => 1..2,
        _ => 0..0,
    }
}

/// Checks that SORT reads no keys whose names depend on the elements.
fn check_sort(args: Args<'_>) -> Result<(), Denial> {
    // The arguments of other options need not be skipped: an option follows them, and none has a star.
    let reads = |&at: &usize| {
        (args.is(at - 1, "BY") || args.is(at - 1, "GET")) && args.at(at).contains(&b'*')
    };
    (3..args.len()).find(reads).map_or(Ok(()), |at| Err(Denial::Pattern(at)))
}
