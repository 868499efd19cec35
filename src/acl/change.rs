//! Changes of users. They are made at the server of a client, and applied where users are stored.

use super::rules::{BAD_NAME, BadRule, Dialect, Digest, Rules, UNMATCHED, digest, has_space, hex};
use super::text::{line_of, parse_line};
use super::{DEFAULT, Lines};
use crate::resp::{Error, Reply};
use crate::spec::Entry;
use serde::{Deserialize, Serialize};

const WOULD_OPEN: Error = Error::new(
    "ERR defining the user default replaces requirepass on all members, and this one has none: add >PASSWORD or nopass",
);

/// ACL SETUSER, DELUSER or LOAD, without passwords in clear.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Change {
    Set {
        name: Vec<u8>,
        rules: Vec<Vec<u8>>,
        all_channels: bool,
        /// The passwords of `default` if it is not defined yet; `None` if the rules must say.
        inherited: Option<Vec<Digest>>,
    },
    Delete(Vec<Vec<u8>>),
    Load(String),
}

impl Change {
    /// Returns ACL SETUSER.
    pub(crate) fn set<'a>(
        name: &[u8],
        rules: impl Iterator<Item = &'a [u8]>,
        all_channels: bool,
        inherited: Option<Vec<Digest>>,
    ) -> Self {
        let hashed = rules.map(|rule| match rule {
            [b'>', password @ ..] => format!("#{}", hex(&digest(password))).into_bytes(),
            [b'<', password @ ..] => format!("!{}", hex(&digest(password))).into_bytes(),
            _ => rule.to_vec(),
        });
        let inherited = inherited.filter(|_| name == DEFAULT);
        Change::Set { name: name.to_vec(), rules: hashed.collect(), all_channels, inherited }
    }

    /// Returns the change that replaces the passwords of `default` by a [`password_rule`].
    pub(crate) fn password(rule: &str) -> Self {
        Change::set(DEFAULT, ["resetpass", rule].into_iter().map(str::as_bytes), false, None)
    }

    /// Makes the change, or none after an error. Returns how many users it has deleted.
    pub(crate) fn apply(&self, users: &mut Lines, commands: &[Entry]) -> Result<u64, Error> {
        let mut deleted = 0;
        match self {
            Change::Set { name, .. } if has_space(name) => {
                return Err(Error::from(format!("ERR {BAD_NAME}")));
            }
            Change::Set { name, rules: words, all_channels, inherited } => {
                let dialect = Dialect { commands: Some(commands), all_channels: *all_channels };
                let is_first_default = name == DEFAULT && users.get(name).is_none();
                let mut rules = match users.get(name) {
                    Some(line) => parse_line(line)?.1,
                    None if is_first_default => {
                        Rules::unlimited(inherited.clone().unwrap_or_default())
                    }
                    None => Rules::new(dialect),
                };
                rules.apply(words, dialect).map_err(refusal)?;
                let is_meant = inherited.is_some()
                    || words.iter().any(|word| word.eq_ignore_ascii_case(b"nopass"));
                if is_first_default && rules.is_on && rules.nopass && !is_meant {
                    return Err(WOULD_OPEN);
                }
                users.set(name, Some(&line_of(name, &rules)));
            }
            Change::Delete(names) if names.iter().any(|name| name == DEFAULT) => {
                return Err(Error::new("ERR The 'default' user cannot be removed"));
            }
            Change::Delete(names) => {
                deleted = names.iter().filter(|name| users.set(name, None)).count() as u64;
            }
            Change::Load(text) => *users = Lines::parse(text.lines())?,
        }
        Ok(deleted)
    }

    /// Returns whether it is a valid ACL DELUSER of this user.
    pub(crate) fn deletes(&self, user: &[u8]) -> bool {
        let Change::Delete(names) = self else { return false };
        names.iter().any(|name| name == user) && !names.iter().any(|name| name == DEFAULT)
    }

    /// Writes the reply, once it is applied.
    pub(crate) fn reply(&self, deleted: u64, reply: &mut Reply<'_>) {
        match self {
            Change::Delete(_) => reply.int(deleted as i64),
            _ => reply.ok(),
        }
    }
}

/// Returns the rule that a value of `requirepass` stands for, with a hash in place of the password.
pub(crate) fn password_rule(password: &str) -> String {
    match password {
        "" => "nopass".to_owned(),
        _ => format!("#{}", hex(&digest(password.as_bytes()))),
    }
}

fn refusal(BadRule { rule, reason, .. }: BadRule) -> Error {
    let rule = String::from_utf8_lossy(&rule);
    Error::from(match reason {
        UNMATCHED => format!("ERR {reason} starting at '{rule}'."),
        _ => format!("ERR Error in ACL SETUSER modifier '{rule}': {reason}"),
    })
}
