//! The rules of one user: how each word changes them, and the words that describe them.

use super::categories::{FOREIGN, all_categories};
use crate::spec::{Entry, flag, is_foreign};
use sha2::{Digest as _, Sha256};
use subtle::{Choice, ConstantTimeEq};

/// The SHA-256 hash of a password.
pub(crate) type Digest = [u8; 32];

/// The ways to access a key, as bits.
pub(super) const READ: u8 = 1;
pub(super) const WRITE: u8 = 2;

// Clients know these reasons from Redis.
const SYNTAX: &str = "Syntax error";
const UNKNOWN: &str = "Unknown command or category name in ACL";
const NESTED: &str = "Allowing first-arg of a subcommand is not supported";
const NO_PASSWORD: &str = "The password you are trying to remove from the user does not exist";
const BAD_HASH: &str = "The password hash must be exactly 64 characters and contain only lowercase hexadecimal characters";
const AFTER_ALL_KEYS: &str = "Adding a pattern after the * pattern (or the 'allkeys' flag) is not valid and does not \
    have any effect. Try 'resetkeys' to start with an empty list of patterns";
const AFTER_ALL_CHANNELS: &str = "Adding a pattern after the * pattern (or the 'allchannels' flag) is not valid and \
    does not have any effect. Try 'resetchannels' to start with an empty list of channels";
pub(super) const UNMATCHED: &str = "Unmatched parenthesis in acl selector";
pub(super) const BAD_NAME: &str = "Usernames can't contain spaces or null characters";
const DATABASES: &str = "Users cannot be limited to databases: limit their keys instead";

/// What the meaning of rules depends on.
#[derive(Clone, Copy, Default)]
pub(super) struct Dialect<'a> {
    /// The commands that may be named. Stored rules may name any: they may be those of a later release.
    pub(super) commands: Option<&'a [Entry]>,
    /// `acl-pubsub-default` is `allchannels`.
    pub(super) all_channels: bool,
}

/// A rule that cannot be applied.
pub(super) struct BadRule {
    /// The position of its first word, from 1.
    pub(super) number: usize,
    pub(super) rule: Vec<u8>,
    pub(super) reason: &'static str,
}

/// Commands, with the keys and channels that they may use.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Selector {
    pub(super) all_commands: bool,
    /// The exceptions in order, in lower case: `+@read`, `-keys`.
    pub(super) commands: Vec<String>,
    pub(super) keys: Vec<(Vec<u8>, u8)>,
    pub(super) channels: Vec<Vec<u8>>,
}

/// The definition of a user.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Rules {
    pub(crate) is_on: bool,
    pub(crate) nopass: bool,
    pub(crate) passwords: Vec<Digest>,
    pub(crate) root: Selector,
    pub(crate) selectors: Vec<Selector>,
}

pub(crate) fn hex(bytes: &[u8]) -> String {
    data_encoding::HEXLOWER.encode(bytes)
}

pub(super) fn digest(password: &[u8]) -> Digest {
    Sha256::digest(password).into()
}

fn parse_hash(text: &[u8]) -> Option<Digest> {
    let digit = |byte| b"0123456789abcdef".iter().position(|&digit| digit == byte);
    let (pairs, []) = text.as_chunks::<2>() else { return None };
    let bytes = pairs.iter().map(|&[high, low]| Some((digit(high)? << 4 | digit(low)?) as u8));
    bytes.collect::<Option<Vec<u8>>>()?.try_into().ok()
}

pub(super) fn has_space(word: &[u8]) -> bool {
    word.iter().any(|byte| matches!(byte, 0 | b'\t'..=b'\r' | b' '))
}

impl Rules {
    /// Returns those of a new user.
    pub(super) fn new(dialect: Dialect<'_>) -> Self {
        Rules { root: Selector::new(dialect), ..Rules::default() }
    }

    /// Returns those of `default` until it is defined: everything, with the passwords of `requirepass`.
    pub(crate) fn unlimited(passwords: Vec<Digest>) -> Self {
        let (keys, channels) = (vec![(b"*".to_vec(), READ | WRITE)], vec![b"*".to_vec()]);
        let root = Selector { all_commands: true, commands: Vec::new(), keys, channels };
        Rules { is_on: true, nopass: passwords.is_empty(), passwords, root, selectors: Vec::new() }
    }

    /// Returns whether a password logs in. The comparison takes constant time.
    pub(crate) fn accepts(&self, password: &[u8]) -> bool {
        let given = digest(password);
        let known = self.passwords.iter().fold(Choice::from(0), |any, one| any | one.ct_eq(&given));
        self.is_on && (self.nopass || known.into())
    }

    /// Applies rules in order. A selector may be one word or several.
    pub(super) fn apply(&mut self, words: &[Vec<u8>], dialect: Dialect<'_>) -> Result<(), BadRule> {
        let mut words = words.iter().zip(1..);
        while let Some((first, number)) = words.next() {
            let mut rule = first.clone();
            while rule.starts_with(b"(") && !rule.ends_with(b")") {
                let unmatched = || BadRule { number, rule: first.clone(), reason: UNMATCHED };
                rule.push(b' ');
                rule.extend(words.next().ok_or_else(unmatched)?.0);
            }
            self.apply_one(&rule, dialect).map_err(|reason| BadRule { number, rule, reason })?;
        }
        Ok(())
    }

    fn apply_one(&mut self, rule: &[u8], dialect: Dialect<'_>) -> Result<(), &'static str> {
        match (&rule.to_ascii_lowercase()[..], rule) {
            // RESTORE checks every payload.
            (b"" | b"sanitize-payload" | b"skip-sanitize-payload", _) => {}
            (b"on", _) => self.is_on = true,
            (b"off", _) => self.is_on = false,
            (b"nopass", _) => (self.nopass, self.passwords) = (true, Vec::new()),
            (b"resetpass", _) => (self.nopass, self.passwords) = (false, Vec::new()),
            (b"clearselectors", _) => self.selectors.clear(),
            (b"reset", _) => *self = Rules::new(dialect),
            (_, [b'>', password @ ..]) => self.add_password(digest(password)),
            (_, [b'#', hash @ ..]) => self.add_password(parse_hash(hash).ok_or(BAD_HASH)?),
            (_, [b'<', password @ ..]) => self.remove_password(digest(password))?,
            (_, [b'!', hash @ ..]) => self.remove_password(parse_hash(hash).ok_or(BAD_HASH)?)?,
            (_, [b'(', inner @ .., b')']) => {
                let mut selector = Selector::new(dialect);
                let mut words =
                    inner.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
                words.try_for_each(|word| selector.apply(word, dialect))?;
                self.selectors.push(selector);
            }
            _ => self.root.apply(rule, dialect)?,
        }
        Ok(())
    }

    fn add_password(&mut self, hash: Digest) {
        self.nopass = false;
        if !self.passwords.contains(&hash) {
            self.passwords.push(hash);
        }
    }

    fn remove_password(&mut self, hash: Digest) -> Result<(), &'static str> {
        let at = self.passwords.iter().position(|known| *known == hash).ok_or(NO_PASSWORD)?;
        self.passwords.remove(at);
        Ok(())
    }

    /// Returns the flags of ACL GETUSER.
    pub(crate) fn flags(&self) -> Vec<&'static str> {
        let state = if self.is_on { "on" } else { "off" };
        [state].into_iter().chain(self.nopass.then_some("nopass")).collect()
    }

    /// Returns rules that define the same user, each selector as one.
    pub(crate) fn describe(&self) -> Vec<Vec<u8>> {
        let flags = self.flags().into_iter().map(Vec::from);
        let hashes = self.passwords.iter().map(|hash| format!("#{}", hex(hash)).into_bytes());
        let enclosed = |one: &Selector| [b"(", &one.describe().join(&b' ')[..], b")"].concat();
        let selectors = self.selectors.iter().map(enclosed);
        flags.chain(hashes).chain(self.root.describe()).chain(selectors).collect()
    }
}

impl Selector {
    fn new(dialect: Dialect<'_>) -> Self {
        let channels = Vec::from_iter(dialect.all_channels.then(|| b"*".to_vec()));
        Selector { channels, ..Selector::default() }
    }

    /// Returns the access that it has to every key.
    pub(super) fn all_keys(&self) -> u8 {
        self.keys.iter().find(|(pattern, _)| pattern == b"*").map_or(0, |(_, access)| *access)
    }

    pub(super) fn has_all_channels(&self) -> bool {
        self.channels == [b"*"]
    }

    fn apply(&mut self, rule: &[u8], dialect: Dialect<'_>) -> Result<(), &'static str> {
        match (&rule.to_ascii_lowercase()[..], rule) {
            _ if has_space(rule) => return Err(SYNTAX),
            (b"allkeys" | b"~*", _) => self.keys = vec![(b"*".to_vec(), READ | WRITE)],
            (b"resetkeys", _) => self.keys.clear(),
            (b"allchannels" | b"&*", _) => self.channels = vec![b"*".to_vec()],
            (b"resetchannels", _) => self.channels.clear(),
            (b"allcommands" | b"+@all", _) => (self.all_commands, self.commands) = (true, vec![]),
            (b"nocommands" | b"-@all", _) => (self.all_commands, self.commands) = (false, vec![]),
            (b"alldbs", _) => {}
            (b"resetdbs" | [b'd', b'b', b'=', ..], _) => return Err(DATABASES),
            (_, [b'~', pattern @ ..]) => self.add_keys(pattern, READ | WRITE)?,
            (lower @ [b'%', ..], _) => {
                let end = rule.iter().position(|&byte| byte == b'~').ok_or(SYNTAX)?;
                let access = match &lower[1..end] {
                    b"r" => READ,
                    b"w" => WRITE,
                    b"rw" | b"wr" => READ | WRITE,
                    _ => return Err(SYNTAX),
                };
                self.add_keys(&rule[end + 1..], access)?;
            }
            (_, [b'&', ..]) if self.has_all_channels() => return Err(AFTER_ALL_CHANNELS),
            (_, [b'&', pattern @ ..]) if self.channels.iter().any(|known| known == pattern) => {}
            (_, [b'&', pattern @ ..]) => self.channels.push(pattern.to_vec()),
            (lower @ [b'+' | b'-', ..], _) => {
                let rule = str::from_utf8(lower).map_err(|_| UNKNOWN)?;
                dialect.commands.map_or(Ok(()), |commands| check_name(rule, commands))?;
                self.add_commands(rule);
            }
            _ => return Err(SYNTAX),
        }
        Ok(())
    }

    fn add_keys(&mut self, pattern: &[u8], access: u8) -> Result<(), &'static str> {
        if self.all_keys() == READ | WRITE {
            return Err(AFTER_ALL_KEYS);
        }
        match self.keys.iter_mut().find(|(known, _)| known == pattern) {
            Some((_, known)) => *known |= access,
            None => self.keys.push((pattern.to_vec(), access)),
        }
        if self.all_keys() == READ | WRITE {
            self.keys.retain(|(pattern, _)| pattern == b"*");
        }
        Ok(())
    }

    /// Appends a rule, and drops those that it overrides or that repeat `+@all` or `-@all`.
    fn add_commands(&mut self, rule: &str) {
        self.commands.retain(|earlier| !covers(&rule[1..], &earlier[1..]));
        self.commands.push(rule.to_owned());
        let repeats = |rule: &&String| rule.starts_with('+') == self.all_commands;
        let count = self.commands.iter().take_while(repeats).count();
        self.commands.drain(..count);
    }

    /// Returns its rules for commands, for keys and for channels.
    pub(crate) fn parts(&self) -> [Vec<Vec<u8>>; 3] {
        let all = if self.all_commands { "+@all" } else { "-@all" };
        let commands = [all].into_iter().chain(self.commands.iter().map(String::as_str));
        let keys = self.keys.iter().map(|(pattern, access)| match *access {
            READ => [b"%R~", &pattern[..]].concat(),
            WRITE => [b"%W~", &pattern[..]].concat(),
            _ => [b"~", &pattern[..]].concat(),
        });
        let channels = self.channels.iter().map(|pattern| [b"&", &pattern[..]].concat());
        [commands.map(Vec::from).collect(), keys.collect(), channels.collect()]
    }

    fn describe(&self) -> Vec<Vec<u8>> {
        let [commands, keys, channels] = self.parts();
        // So that the meaning does not depend on `acl-pubsub-default`.
        let reset = (!self.has_all_channels()).then(|| b"resetchannels".to_vec());
        keys.into_iter().chain(reset).chain(channels).chain(commands).collect()
    }
}

/// Returns whether `other` is `name` or one of its subcommands.
pub(super) fn covers(name: &str, other: &str) -> bool {
    other.strip_prefix(name).is_some_and(|rest| rest.is_empty() || rest.starts_with('|'))
}

/// Checks what follows `+` or `-`.
fn check_name(rule: &str, commands: &[Entry]) -> Result<(), &'static str> {
    let find = |name: &str| commands.iter().find(|entry| entry.full_name == name);
    let name = &rule[1..];
    let is_category = name
        .strip_prefix('@')
        .is_some_and(|name| all_categories().contains(&name) || FOREIGN.contains(&name));
    if is_category || find(name).is_some() || is_foreign(name) {
        return Ok(());
    }
    let (command, first) =
        name.rsplit_once('|').filter(|_| rule.starts_with('+')).ok_or(UNKNOWN)?;
    match find(command).ok_or(UNKNOWN)? {
        _ if command.contains('|') => Err(NESTED),
        _ if first.is_empty() => Err(SYNTAX),
        entry if entry.subcommands > 0 && !entry.spec.has(flag::LOOSE) => Err(UNKNOWN),
        _ => Ok(()),
    }
}
