//! When the flags and files of a start override what a cluster has stored.
//!
//! Stored settings and users must outlast the restart of a server whose files nobody has touched. But what an operator
//! has written since the last start is newer than they are. So each process records its flags and files in its data
//! directory, and the differences from that record win. A value that makes data safer wins even if it is unchanged.

use super::{Param, Setting, Trait};
use crate::acl::{self, Change, DEFAULT};
use crate::filesystem::deferred;
use anyhow::{Context, Result};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

const RECORD_FILE: &str = "given.json";

/// What flags, variables and files say about the things that a cluster stores.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Given {
    /// By the name of the parameter, as CONFIG GET shows them.
    pub(crate) settings: BTreeMap<String, String>,
    /// As the cluster stores them.
    pub(crate) users: String,
    /// The users are those of an ACL file.
    pub(crate) has_acl_file: bool,
    /// The digests of `requirepass`, in hexadecimal.
    pub(crate) passwords: Vec<String>,
}

/// The changes of a start that the cluster has not stored.
#[derive(Default)]
pub(crate) struct Refused {
    pub(crate) settings: Vec<String>,
    pub(crate) users: bool,
}

/// The flags and files of this start and of the last one.
pub(crate) struct Precedence {
    now: Given,
    /// A first start has no record. Its files count as unchanged, or a new machine with outdated files would undo the
    /// cluster's changes.
    before: Given,
    /// The record, and what it has. `None` without a data directory.
    record: Option<(PathBuf, Mutex<Option<Given>>)>,
}

impl Precedence {
    /// Reads the record of the last start from a data directory.
    pub(crate) fn open(now: Given, directory: Option<&Path>) -> Result<Self> {
        let path = directory.map(|directory| directory.join(RECORD_FILE));
        let recorded = path.as_deref().map(read).transpose()?.flatten();
        let before = recorded.clone().unwrap_or_else(|| now.clone());
        Ok(Precedence { now, before, record: path.map(|path| (path, Mutex::new(recorded))) })
    }

    /// Returns the value that replaces a `stored` one, unless that stays.
    pub(crate) fn setting(&self, param: &Param, stored: &str) -> Option<String> {
        let [now, before] = [&self.now, &self.before].map(|it| it.settings.get(param.name));
        let stored = param.normalize(stored).ok()?;
        let value = if param.has(Trait::Exempts) {
            // The rules of other servers and of CONFIG SET stay.
            let [now, before] = [now, before].map(|rules| rules.map_or("", String::as_str));
            let others = stored.split(' ').filter(|rule| before.split(' ').all(|it| it != *rule));
            param.with_flag(&Vec::from_iter(others).join(" "), now).ok()?
        } else {
            let is_changed = now != before;
            now.filter(|now| is_changed || safety(param, now) > safety(param, &stored))?.clone()
        };
        (value != stored).then_some(value)
    }

    /// Returns the changes that bring the `stored` users in line with the changes of the files.
    pub(crate) fn user_changes(&self, stored: &str) -> Vec<Change> {
        let [now, before, stored] = [&self.now.users, &self.before.users, stored]
            .map(|users| acl::by_name(users).unwrap_or_default());
        let set =
            |name: &[u8], rules: Vec<&[u8]>| Change::set(name, rules.into_iter(), false, None);
        let mut changes = Vec::new();
        for (name, line) in &now {
            if [&before, &stored].iter().all(|users| users.get(name) != Some(line)) {
                for acl::Line { words, .. } in acl::lines_of("", line).unwrap_or_default() {
                    let rules = words.iter().skip(1).map(Vec::as_slice);
                    changes.push(set(name, [&b"reset"[..]].into_iter().chain(rules).collect()));
                }
            }
        }
        // Like the removal of any other directive, that of `aclfile` leaves what is stored.
        let has_dropped_file = self.before.has_acl_file && !self.now.has_acl_file;
        let is_removed = |name: &[u8]| {
            !has_dropped_file
                && before.contains_key(name)
                && !now.contains_key(name)
                && stored.contains_key(name)
        };
        let removed = before.keys().filter(|name| *name != DEFAULT && is_removed(name));
        let removed = Vec::from_iter(removed.cloned());
        changes.extend((!removed.is_empty()).then_some(Change::Delete(removed)));

        // A stored user `default` takes the place of `requirepass`. Without a password, the files must not open the cluster.
        let has_new_password = self.now.passwords != self.before.passwords
            && stored.contains_key(DEFAULT)
            && !now.contains_key(DEFAULT);
        if !self.now.passwords.is_empty() && (is_removed(DEFAULT) || has_new_password) {
            let start = if is_removed(DEFAULT) { "reset on ~* &* +@all" } else { "resetpass" };
            let rules = format!("{start} #{}", self.now.passwords.join(" #"));
            changes.push(set(DEFAULT, rules.split(' ').map(str::as_bytes).collect()));
        }
        changes
    }

    /// Makes the record at a first start. An edit of the files after a crash of that start would otherwise go unnoticed.
    pub(crate) fn record_first_start(&self) {
        self.update(|recorded| _ = recorded.get_or_insert_with(|| self.now.clone()));
    }

    /// Records that the cluster has stored what this start has brought. The next start tries the `refused` parts again.
    pub(crate) fn record_start(&self, refused: &Refused) {
        let mut given = if refused.users { self.before.clone() } else { self.now.clone() };
        given.settings.clone_from(&self.now.settings);
        for name in &refused.settings {
            match self.before.settings.get(name) {
                Some(value) => given.settings.insert(name.clone(), value.clone()),
                None => given.settings.remove(name),
            };
        }
        self.update(|recorded| *recorded = Some(given));
    }

    /// Records the users that the ACL file has after ACL SAVE or ACL LOAD. Otherwise the next start would take them for a
    /// change of the file, and undo later commands.
    pub(crate) fn record_users(&self, users: &str) {
        self.update(|recorded| recorded.iter_mut().for_each(|it| users.clone_into(&mut it.users)));
    }

    fn update(&self, change: impl FnOnce(&mut Option<Given>)) {
        let Some((path, recorded)) = &self.record else { return };
        let mut recorded = recorded.lock();
        let before = recorded.clone();
        change(&mut recorded);
        let write = || deferred::replace(path, &serde_json::to_vec(&*recorded)?);
        if *recorded != before
            && let Err(error) = write()
        {
            tracing::warn!("{error:#}: the next start may apply changes of the files once more");
        }
    }
}

fn read(path: &Path) -> Result<Option<Given>> {
    let name = path.display();
    match deferred::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        bytes => serde_json::from_slice(&bytes.with_context(|| name.to_string())?).with_context(|| {
            format!("{name} is damaged: remove it, and check ACL LIST and LARDER SETTINGS after the start")
        }),
    }
}

/// Ranks the values of a parameter by how well they protect data. For most parameters, all values have the same rank.
fn safety(param: &Param, value: &str) -> u64 {
    let rank = |beginnings: &[&str]| {
        beginnings.iter().position(|it| value.starts_with(it)).map_or(0, |at| beginnings.len() - at)
    };
    (match param.setting() {
        Some(Setting::Appendonly | Setting::StopWritesOnBgsaveError) => rank(&["yes"]),
        Some(Setting::Appendfsync) => rank(&["always", "everysec"]),
        Some(Setting::Atomicity) => rank(&["strict", "transactions"]),
        Some(Setting::MaxmemoryPolicy) if value == "volatile-strings-lru" => 1,
        Some(Setting::MaxmemoryPolicy) => 2 * rank(&["noeviction", "volatile-"]),
        Some(Setting::MinReplicasToWrite) => value.parse().unwrap_or(0),
        Some(Setting::Save) => (!value.is_empty()).into(),
        _ => 0,
    }) as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns what replaces a stored value, given the flags of the last start and of this one. "-" is no flag.
    fn prevailing(setting: Setting, [before, now, stored]: [&str; 3]) -> Option<String> {
        let given = |value: &str| {
            let flag = (value != "-").then(|| (setting.param().name.to_owned(), value.to_owned()));
            Given { settings: flag.into_iter().collect(), ..Given::default() }
        };
        Precedence { now: given(now), before: given(before), record: None }
            .setting(setting.param(), stored)
    }

    #[test]
    fn changed_and_safer_values_win() {
        use Setting::*;
        for (setting, values, expected) in [
            (SlowlogMaxLen, ["1", "1", "2"], None),
            (SlowlogMaxLen, ["1", "3", "2"], Some("3")),
            (SlowlogMaxLen, ["-", "3", "2"], Some("3")),
            (SlowlogMaxLen, ["1", "-", "2"], None),
            (Appendonly, ["yes", "yes", "NO"], Some("yes")),
            (Appendonly, ["no", "no", "yes"], None),
            (Appendonly, ["yes", "no", "yes"], Some("no")),
            (Appendfsync, ["always", "always", "everysec"], Some("always")),
            (Appendfsync, ["everysec", "everysec", "always"], None),
            (MaxmemoryPolicy, ["noeviction", "noeviction", "volatile-lru"], Some("noeviction")),
            (MaxmemoryPolicy, ["volatile-ttl", "volatile-ttl", "volatile-lru"], None),
            (MaxmemoryPolicy, ["allkeys-lfu", "allkeys-lfu", "allkeys-lru"], None),
            (Save, ["60 1", "60 1", ""], Some("60 1")),
            (NoevictPrefixes, ["a:", "a:", "b:"], Some("a: b:")),
            (NoevictPrefixes, ["a: c:", "a:", "a: b: c:"], Some("a: b:")),
            (NoevictPrefixes, ["a:", "-", "a:"], Some("")),
            (NoevictPrefixes, ["-", "-", "a:"], None),
        ] {
            assert_eq!(prevailing(setting, values).as_deref(), expected, "{setting:?} {values:?}");
        }
    }
}
