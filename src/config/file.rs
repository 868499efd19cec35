//! The configuration file, in the syntax of redis.conf. A process has at most one, which all its servers share. The
//! command line gives the directives their meaning, as most of them are its flags.

mod edit;
mod logins;
mod read;
mod syntax;

#[cfg(fuzzing)]
pub use edit::fuzz;
pub(crate) use logins::Logins;
pub(crate) use read::{COMMAND_LINE, Directive, Location, STDIN};
pub(crate) use syntax::{canonical, line_of};

use crate::acl;
use crate::config::Param;
use crate::dump::aof::RedisFiles;
use crate::resp::renames::Renames;
use anyhow::{Context, Result, bail, ensure};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

/// The file that this process was started with, and the directives on its command line.
pub(crate) static FILE: OnceLock<File> = OnceLock::new();

/// How errors refer to the address in the file.
pub(crate) const ADDRESS: &str = "`bind` or `port` in the configuration file";

/// Values by the [`canonical`] names of their directives.
pub(crate) type Values = BTreeMap<String, String>;

/// What a file says to one role, checked.
#[derive(Default)]
pub(crate) struct Content {
    /// Also those that follow from others, but none that are `overridden`.
    pub(crate) values: Values,
    /// The directives over which a flag or a variable wins.
    pub(crate) overridden: BTreeSet<String>,
    pub(crate) users: Vec<acl::Line>,
    pub(crate) renames: Renames,
    /// Where Redis would keep its keys.
    pub(crate) dump: Option<RedisFiles>,
    /// The file that CONFIG GET names at `larder server`: the dump of Redis, with `.snapshot` added.
    pub(crate) named_snapshot: Option<PathBuf>,
    /// Where the backup jobs of the Redis that this server replaces look for a dump.
    pub(crate) dump_of_jobs: Option<PathBuf>,
    /// That file has existed at the start.
    pub(crate) has_dump_of_jobs: bool,
    /// `save ""` has turned snapshots off, so the nodes leave `snapshot-dir` alone until a client asks for a file.
    pub(crate) opens_directory_on_demand: bool,
    /// SAVE writes only the named snapshot, as this is a lone server whose snapshots are off.
    pub(crate) saves_manually: bool,
    /// Nobody has given `save`: its value is the default of Redis.
    pub(crate) has_default_save: bool,
    /// `port 0`, and no `tls-port`.
    pub(crate) is_unix_only: bool,
    pub(crate) has_password_file: bool,
    /// What has no effect, and where defaults differ from those of Redis.
    pub(crate) remarks: Vec<String>,
}

impl Content {
    /// Returns whether a directive, a flag or a variable has a value, or one that follows from others.
    pub(crate) fn is_given(&self, name: &str) -> bool {
        self.values.contains_key(name) || self.overridden.contains(name)
    }

    /// Returns a value; empty if there is none.
    pub(crate) fn value(&self, name: &str) -> &str {
        self.values.get(name).map_or("", String::as_str)
    }
}

/// The file of a running process.
pub(crate) struct File {
    pub(crate) location: Location,
    pub(crate) at_start: Content,
    /// Whether the main server of the process is a node.
    pub(crate) is_of_node: bool,
    /// Locked during a rewrite or a reload.
    pub(crate) saved: Mutex<Saved>,
    /// The parameters that were set at run time, and are not in the file yet.
    pub(crate) unsaved: Mutex<Values>,
    /// Where a lone server keeps its [`Logins`].
    pub(crate) logins_record: OnceLock<PathBuf>,
    /// The dump of Redis, while it lies beside the named snapshot.
    pub(crate) redis_dump: Mutex<Option<PathBuf>>,
}

/// What the file said when it was last read or written.
pub(crate) struct Saved {
    pub(crate) values: Values,
    /// As they are stored.
    pub(crate) users: String,
}

/// Returns that, if there is a file.
pub(crate) fn with_path() -> Option<(&'static File, &'static Path)> {
    FILE.get().and_then(|file| Some((file, file.location.path.as_deref()?)))
}

/// Returns the hosts of `bind` after the first.
pub(crate) fn further_hosts() -> impl Iterator<Item = &'static str> {
    FILE.get().map_or("", |file| file.at_start.value("bind")).split_whitespace().skip(1)
}

/// Returns [`Content::named_snapshot`] of this process.
pub(crate) fn named_snapshot() -> Option<&'static Path> {
    FILE.get()?.at_start.named_snapshot.as_deref()
}

/// Returns the named snapshot if [`Content::saves_manually`] holds.
pub(crate) fn manual_snapshot() -> Option<&'static Path> {
    FILE.get().filter(|file| file.at_start.saves_manually).and(named_snapshot())
}

/// Returns [`Content::dump_of_jobs`] of this process.
pub(crate) fn dump_of_jobs() -> Option<&'static Path> {
    FILE.get()?.at_start.dump_of_jobs.as_deref()
}

/// Returns [`Content::opens_directory_on_demand`] of this process.
pub(crate) fn opens_directory_on_demand() -> bool {
    FILE.get().is_some_and(|file| file.at_start.opens_directory_on_demand)
}

/// Returns whether the file turns TCP off.
pub(crate) fn is_unix_only() -> bool {
    FILE.get().is_some_and(|file| file.at_start.is_unix_only)
}

/// Returns whether stored users include a `default` that needs no password.
pub(crate) fn has_open_default(users: &str) -> bool {
    let mut all = users.lines().flat_map(acl::parse_line);
    all.any(|(name, rules)| name == acl::DEFAULT && rules.is_on && rules.nopass)
}

impl File {
    pub(crate) fn note_change(&self, param: &Param, value: String) {
        self.unsaved.lock().insert(param.name.to_owned(), value);
    }

    /// Writes the unsaved parameters, and the users if they have changed, with a function that replaces a file.
    pub(crate) fn rewrite(
        &self,
        users: impl FnOnce() -> Option<String>,
        replace: impl FnOnce(&Path, &[u8]) -> io::Result<()>,
    ) -> Result<()> {
        let mut saved = self.saved.lock();
        let path = self.location.path.as_ref().context("there is no file")?;
        let mut unsaved = self.unsaved.lock().clone();
        let users = users().filter(|users| *users != saved.users);
        // A file with both would be refused.
        if users.as_deref().is_some_and(has_open_default)
            && [&saved.values, &unsaved].iter().any(|values| values.contains_key("requirepass"))
        {
            unsaved.insert("requirepass".to_owned(), String::new());
            self.unsaved.lock().remove("requirepass");
        }
        ensure!(
            !(self.at_start.has_password_file && unsaved.contains_key("requirepass")),
            "the password comes from requirepass-file: write the new one there, and send SIGHUP"
        );
        let directives = self.location.read_again()?;
        let is_included = |name: &str| {
            directives.iter().find(|directive| directive.is_included && directive.name == name)
        };
        let mut lines = BTreeMap::new();
        for (name, value) in &unsaved {
            // Rules add up.
            let reset = is_included(name).filter(|_| name == "save").map(|_| line_of(name, ""));
            lines.insert(name.as_str(), reset.into_iter().chain([line_of(name, value)]).collect());
        }
        if let Some(users) = &users {
            if let Some(Directive { place, .. }) = is_included("user") {
                bail!("{place}: included files are not rewritten: move the users to the main file");
            }
            lines.insert("user", users.lines().map(str::to_owned).collect());
        }
        let before = read::text(path)?;
        let after = edit::replaced(&before, lines);
        ensure!(after.len() <= read::BYTES_MAX, read::TOO_LARGE);
        if after != before {
            replace(path, &after).with_context(|| format!("cannot replace {}", path.display()))?;
        }
        self.unsaved.lock().retain(|name, value| unsaved.get(name) != Some(&*value));
        saved.values.extend(unsaved);
        if let Some(users) = users {
            saved.users = users;
        }
        self.note_logins(&saved)
    }

    /// Records the logins that the file has gained since the start.
    pub(crate) fn note_logins(&self, saved: &Saved) -> Result<()> {
        let Some(record) = self.logins_record.get() else { return Ok(()) };
        let has_password = saved.values.get("requirepass").is_some_and(|it| !it.is_empty());
        Logins::read(record)?
            .or(Logins { has_users: !saved.users.is_empty(), has_password })
            .write(record)
    }
}
