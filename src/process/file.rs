//! What a configuration file does besides giving flags.

use super::options::{Options, Preset};
use crate::config::file::{Content, FILE, File, Location, Saved, Values, has_open_default};
use crate::config::{
    Config, PARAMS, Param, Setting, find, read_secret, read_secret_with, read_text,
};
use crate::dump::aof::RedisFiles;
use crate::filesystem::create_directory;
use crate::logging::{self, LEVELS};
use crate::membership::ClusterKey;
use crate::state::NodeHandle;
use crate::tools::import::read_appended;
use crate::{acl, command, persistence};
use anyhow::{Context, Error, Result, bail};
use parking_lot::Mutex;
use std::path::Path;

/// A file, combined with the flags and variables.
pub(crate) struct Loaded {
    /// All that has a flag.
    pub(crate) options: Options,
    pub(crate) content: Content,
}

impl Loaded {
    fn flag(&self, name: &str) -> Option<&str> {
        self.options.flag(name)
    }

    /// Returns the users of the directives, as they are stored.
    pub(super) fn users(&self) -> Result<String> {
        if let (Some(line), Some(path)) = (self.content.users.first(), self.flag("aclfile")) {
            bail!("{}: user: it excludes aclfile: move the line to {path}", line.place);
        }
        let users = self.compile(&self.content.users)?;
        // Redis writes such a line by itself, and then ignores the password.
        if (self.content.has_password_file || self.flag("requirepass").is_some())
            && has_open_default(&users)
            && let Some(line) = self.content.users.iter().find(|line| line.words[0] == acl::DEFAULT)
        {
            bail!(
                "{}: user: with nopass, requirepass would be ignored: remove one of them",
                line.place
            );
        }
        Ok(users)
    }

    fn compile(&self, lines: &[acl::Line]) -> Result<String> {
        let rule = self.flag("acl-pubsub-default");
        let all_channels = rule.is_some_and(|rule| rule.eq_ignore_ascii_case("allchannels"));
        acl::text_of(lines, command::entries(), all_channels).map_err(Error::msg)
    }

    /// Returns the values as CONFIG SET takes them.
    pub(super) fn values(&self) -> Result<Values> {
        let mut values = self.content.values.clone();
        if let Some(level) = values.get_mut("loglevel") {
            *level = LEVELS[logging::number_of(level) as usize].to_owned();
        }
        // A pipe can be read only once.
        let is_pipe = |path: &&str| Path::new(path).exists() && !Path::new(path).is_file();
        if let Some(path) = self.flag("requirepass-file").filter(|path| !is_pipe(path)) {
            values.remove("requirepass-file");
            values.insert("requirepass".to_owned(), read_secret_with(path, |_| {})?);
        }
        Ok(values)
    }

    fn enter_directory(&self) -> Result<()> {
        match self.content.value("dir") {
            "" => Ok(()),
            dir => {
                std::env::set_current_dir(dir).with_context(|| format!("cannot enter dir {dir}"))
            }
        }
    }
}

/// Makes it the file of this process, before the log starts. Returns the flags.
pub(crate) fn adopt(location: Location, loaded: Loaded) -> Result<Options> {
    let dir = loaded.content.value("dir");
    let explain = |error| super::ownership::explain(error, &location.base.join(dir));
    if loaded.options.preset == Preset::Server && !dir.is_empty() {
        create_directory(dir.as_ref(), 0o700)
            .with_context(|| format!("cannot create {dir}"))
            .map_err(explain)?;
    }
    loaded.enter_directory().map_err(explain)?;
    let saved = Mutex::new(Saved { values: loaded.values()?, users: loaded.users()? });
    logging::write_to(loaded.content.value("logfile"));
    let (is_of_node, unsaved) = (loaded.options.preset == Preset::Node, Mutex::default());
    FILE.get_or_init(|| File {
        location,
        at_start: loaded.content,
        is_of_node,
        saved,
        unsaved,
        logins_record: Default::default(),
        redis_dump: Mutex::default(),
    });
    Ok(loaded.options)
}

/// Checks the files that directives name, and changes none.
pub(crate) fn check(loaded: &Loaded) -> Result<()> {
    if Path::new(loaded.content.value("dir")).exists() {
        loaded.enter_directory()?;
    }
    loaded.users()?;
    let config = Config::default();
    for param in PARAMS.iter().filter(|param| param.is_flag()) {
        if let Some(value) = loaded.flag(param.name) {
            config.set(param, value).map_err(Error::msg)?;
        }
    }
    if let Some(param) =
        PARAMS.iter().find(|param| config.lacks_snapshot_dir(param, &config.get(param)))
    {
        let other = if Setting::Maxdisk.is(param) { "disk-dir" } else { "snapshot-dir" };
        bail!("{} needs dir or {other}", param.name);
    }
    for path in
        ["requirepass-file", "node-password-file"].iter().filter_map(|name| loaded.flag(name))
    {
        read_secret(path)?;
    }
    if let Some(path) = loaded.flag("cluster-key-file") {
        ClusterKey::read(path)?;
    }
    // As at the start, `up` without plain ports implies tls-cluster.
    if loaded.options.preset.has_several_members()
        && config.tls_port() != 0
        && loaded.options.port == 0
    {
        config.set_tls(config.tls_port(), true);
    }
    config.reload_tls(&[]).map_err(Error::msg)?;
    let path = config.text_of(Setting::Aclfile);
    if !path.is_empty() {
        let text = read_text(&path).with_context(|| format!("cannot read the ACL file {path}"))?;
        loaded.compile(&acl::lines_of(&path, &text).map_err(Error::msg)?)?;
    }
    if loaded.options.preset == Preset::Coordinator
        && loaded
            .options
            .listed_nodes()
            .ok()
            .context("add `nodes` or `cluster-key-file`")?
            .is_empty()
        && (loaded.flag("join").is_none() || loaded.options.is_authority)
        && loaded.flag("data-dir").is_none()
    {
        bail!("this coordinator would be the leader, which needs a data-dir");
    }
    Ok(())
}

/// Logs what has no effect, and where defaults differ.
pub(super) fn announce() {
    let Some(file) = FILE.get() else { return };
    match (&file.location.path, file.at_start.remarks.join(" ")) {
        (Some(path), remarks) => tracing::info!("configured by {}. {remarks}", path.display()),
        (None, remarks) if !remarks.is_empty() => tracing::info!("{remarks}"),
        (None, _) => {}
    }
}

/// Sets the users, and the parameters that have no flag.
pub(super) fn configure(config: &Config) -> Result<()> {
    let Some(File { at_start, .. }) = FILE.get() else { return Ok(()) };
    config.set_users(at_start.users.clone());
    let has_flag = |param: &Param| {
        param.is_flag()
            || [Setting::Port, Setting::Bind, Setting::Loglevel]
                .map(|id| id as usize)
                .contains(&param.index)
    };
    for param in PARAMS.iter().filter(|param| !has_flag(param)) {
        if let Some(value) = at_start.values.get(param.name) {
            config.set(param, value).map_err(Error::msg)?;
        }
    }
    // Backup jobs ask for these two, and must not be sent to a dump of Redis that is never updated.
    if let Some(path) = &at_start.named_snapshot {
        for (name, value) in
            [("dir", path.parent().map(Path::as_os_str)), ("dbfilename", path.file_name())]
        {
            if let Some((param, value)) = find(name.as_bytes()).zip(value) {
                config.set(param, &value.to_string_lossy()).map_err(Error::msg)?;
            }
        }
    }
    Ok(())
}

/// Returns where Redis would have its keys.
pub(super) fn dump() -> Option<&'static RedisFiles> {
    FILE.get()?.at_start.dump.as_ref()
}

/// Loads those files into a lone node, or that of a server on its own, if it is due. A file that was put back comes first.
pub(super) fn load_dump(node: &NodeHandle) -> Result<()> {
    persistence::load_pending(node)?;
    dump().map_or(Ok(()), |files| persistence::load_redis_files_once(node, files, read_appended))
}

/// The `pidfile`, which is removed when this is dropped.
pub(super) struct PidFile(&'static str);

impl PidFile {
    /// As in Redis, a server runs without it if it cannot be written.
    pub(super) fn write() -> Option<Self> {
        let path = Some(FILE.get()?.at_start.value("pidfile")).filter(|path| !path.is_empty())?;
        let written = std::fs::write(path, format!("{}\n", std::process::id()));
        written
            .inspect_err(|error| tracing::warn!(path, %error, "cannot write the pidfile"))
            .ok()?;
        Some(PidFile(path))
    }
}

impl Drop for PidFile {
    fn drop(&mut self) {
        // The next process may have written it already.
        let is_own = |text: String| text.trim() == std::process::id().to_string();
        if Path::new(self.0).is_file() && std::fs::read_to_string(self.0).is_ok_and(is_own) {
            drop(std::fs::remove_file(self.0));
        }
    }
}
