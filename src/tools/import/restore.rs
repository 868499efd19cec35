//! `larder restore`: an import of a backup, with its users and settings, or of the directories of nodes.

use super::backup::{self, End};
use super::directories::{self, Copy};
use super::findings::{self, moment};
use super::input::{self, Input};
use super::loader::{Loader, counted};
use super::outage::InDoubt;
use super::scratch::Scratch;
use super::wire::{items, text};
use super::{Rules, conclude, indexes};
use crate::acl;
use crate::client::Options;
use crate::client::human::thousands;
use crate::client::outcome::{exit_code, remark};
use crate::client::progress::Progress;
use crate::command::lookup;
use crate::config::Misuse;
use crate::journal::Records;
use crate::logging::print_line;
use crate::persistence::backup::{BackupReader, Header, Item, is_backup};
use crate::persistence::excerpt::Excerpt;
use crate::persistence::{Summary, is_snapshot};
use crate::resp::ArgsBuf;
use crate::slot::SLOTS;
use anyhow::{Context, Result, anyhow, bail, ensure};
use std::io::BufRead;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

const REPORT_EVERY: Duration = Duration::from_millis(500);

/// What the command line asks for.
pub(crate) struct Request {
    pub(crate) paths: Vec<PathBuf>,
    /// `None` only checks the source.
    pub(crate) target: Option<Options>,
    pub(crate) merges: bool,
    /// Leaves the users, settings and indexes of the target as they are.
    pub(crate) keys_only: bool,
    /// Goes on although it locks its own user out, or slots are missing.
    pub(crate) is_forced: bool,
    /// Takes the files that nodes have set aside.
    pub(crate) unloaded: bool,
    /// Leaves out what was written after these Unix milliseconds.
    pub(crate) until_ms: Option<u64>,
    /// Loads damaged files as far as they can be read.
    pub(crate) salvages: bool,
}

impl Request {
    fn rules(&self) -> Rules {
        Rules { skips_unsupported: false, merges: self.merges }
    }

    /// Adds to an error that the target is as it was.
    fn unchanged(&self, error: anyhow::Error) -> anyhow::Error {
        match self.target {
            Some(_) => {
                anyhow!("{}. Nothing was restored", format!("{error:#}").trim_end_matches('.'))
            }
            None => error,
        }
    }
}

pub(crate) fn run(request: &Request) -> Result<ExitCode> {
    exit_code(match open_backup(&request.paths) {
        Ok(Some(input)) => restore_backup(input, request),
        Ok(None) => restore_files(request),
        Err(error) => Err(request.unchanged(error)),
    })
}

fn advise_salvage(error: anyhow::Error) -> anyhow::Error {
    anyhow!("{error:#}. --salvage loads what can be read")
}

/// Returns whether no damage has kept it from reading all.
fn restore_files(request: &Request) -> Result<bool> {
    let copies = choose(request).map_err(|error| request.unchanged(error))?;
    let is_whole = directories::check_damage(&copies).is_ok();
    if let Some(target) = &request.target {
        let mut loader = Loader::connect(target, request.rules())?;
        let loaded = create_indexes(request, &mut loader)
            .and_then(|()| directories::load(copies, &mut loader));
        conclude(loaded, &mut loader, request.rules())?;
    } else if is_whole {
        print_line("These files are whole.");
    }
    if !is_whole {
        remark("Files are damaged: what is listed as missing is lost, unless another copy has it.");
    }
    Ok(is_whole)
}

/// Creates the search indexes that the members of some directories know.
fn create_indexes(request: &Request, loader: &mut Loader) -> Result<()> {
    if request.keys_only {
        return Ok(());
    }
    let metadata = directories::metadata(&request.paths);
    if metadata.users.is_some() || !metadata.settings.is_empty() {
        remark("The target keeps its own users and settings: only a backup restores those.");
    }
    for index in &metadata.indexes {
        indexes::create(&mut loader.target, index.name.as_bytes(), &index.arguments)?;
    }
    Ok(())
}

/// Checks and lists the files of nodes. Fails if they lack more than the command line allows.
fn choose(request: &Request) -> Result<Vec<Copy>> {
    let until_ms = request.until_ms;
    until_ms.inspect(|&it| print_line(&format!("Reading up to {}.", findings::exact(it))));
    let mut shown = Instant::now();
    let copies = directories::choose(&request.paths, request.unloaded, &mut |path| {
        let mut progress = Progress::new("");
        Excerpt::of(path, until_ms, &mut |done, total| {
            if shown.elapsed() >= REPORT_EVERY {
                shown = Instant::now();
                progress
                    .show_status(Some((done, total)), &format!("of {} checked", path.display()));
            }
        })
    })?;
    let only_checks = request.target.is_none();
    findings::list(&copies, only_checks || request.salvages || until_ms.is_some());
    if only_checks {
        findings::suggest_undo(&copies);
    }
    if !request.unloaded && directories::has_set_aside(&request.paths) {
        remark("The nodes have set files aside, which --unloaded takes instead.");
    }
    if !request.salvages {
        directories::check_damage(&copies).map_err(advise_salvage)?;
    }
    let (outdated, missing) = (directories::outdated(&copies), directories::missing(&copies));
    ensure!(
        outdated == 0 || missing < SLOTS,
        "no file reaches back to that time: give a later one, or restore a backup"
    );
    ensure!(
        outdated == 0 || request.is_forced,
        "no append-only file has {outdated} of {SLOTS} slots as of that time: give a later one, or restore with --force to take the older copies above"
    );
    ensure!(
        missing == 0 || request.is_forced,
        "{missing} of {SLOTS} slots have no copy: add the directories of the other nodes, or restore with --force"
    );
    print_line(findings::atomicity(&copies, until_ms.is_some()));
    Ok(copies)
}

/// Returns whether the backup is whole.
fn restore_backup(mut input: Input, request: &Request) -> Result<bool> {
    if request.until_ms.is_some() {
        bail!(Misuse(format!(
            "{} is a backup, which has only one moment: --until needs the directories of nodes",
            input.name
        )));
    }
    let rules = request.rules();
    let Some(target) = &request.target else {
        let (header, summary, libraries) = check(&mut input)?;
        describe(&input.name, &header, &summary, &libraries);
        return Ok(true);
    };
    let mut loader = Loader::connect(target, rules)?;
    if input.bytes.is_some() && !request.salvages {
        check(&mut input).map_err(|error| request.unchanged(error))?;
        input.rewind()?;
        // The first connection may have been idle for longer than the server's `timeout`.
        loader = Loader::connect(target, rules)?;
    }
    let loaded = load(input, &mut loader, request, target);
    let is_whole = matches!(loaded, Ok(true));
    conclude(loaded.map(drop), &mut loader, rules).map(|()| is_whole)
}

/// Opens the source if it is a backup, and returns `None` for files and directories of nodes.
fn open_backup(paths: &[PathBuf]) -> Result<Option<Input>> {
    for path in paths.iter().filter(|path| !path.is_dir()) {
        let input = input::open(path)?;
        let name = &input.name;
        if is_backup(input.head()) {
            ensure!(paths.len() == 1, "{name} is a backup, which is restored by itself");
            return Ok(Some(input));
        }
        ensure!(!input.head().is_empty(), "{name} is empty");
        ensure!(!input.has_rdb(), "{name} is a file of Redis: use `larder import`");
        ensure!(
            is_snapshot(input.head()),
            "{name} is no backup of Larder: if it is compressed, unpack it into a pipe, and give -"
        );
        ensure!(
            input.bytes.is_some() && path.as_os_str() != "-",
            "{name} is the file of a node, which cannot be read as a stream"
        );
    }
    Ok(None)
}

/// Reads a whole backup. Also returns the names of its libraries.
fn check(input: &mut Input) -> Result<(Header, Summary, Vec<String>)> {
    let (mut progress, mut shown, mut libraries) = (Progress::new(""), Instant::now(), Vec::new());
    let read = || {
        let (mut reader, header) = BackupReader::open(&mut input.reader)?;
        loop {
            match reader.next().map_err(advise_salvage)? {
                Item::Records(block) => Records(block).try_for_each(|record| record.map(drop))?,
                Item::Library(notice) => libraries.push(notice.name),
                Item::End(summary) => return anyhow::Ok((header, summary, libraries)),
            }
            if shown.elapsed() >= REPORT_EVERY {
                shown = Instant::now();
                progress.show_status(input.bytes.map(|total| (reader.offset, total)), "checked");
            }
        }
    };
    read().with_context(|| format!("cannot read {}", input.name))
}

fn describe(name: &str, header: &Header, summary: &Summary, libraries: &[String]) {
    let users = acl::by_name(&header.users).unwrap_or_default();
    let users = users.keys().map(|name| String::from_utf8_lossy(name).into_owned()).collect();
    let settings = header.settings.iter().map(|(name, value)| format!("{name} {value}")).collect();
    let indexes = header.indexes.iter().map(|it| it.name.clone()).collect();
    print_line(&format!("{name} is a whole backup."));
    print_line(&format!("  time       {}", moment(summary.unix_ms)));
    print_line(&format!("  keys       {}", thousands(summary.keys)));
    for (title, all) in [
        ("libraries", libraries.to_vec()),
        ("users", users),
        ("settings", settings),
        ("indexes", indexes),
    ] {
        let text = if all.is_empty() { "none".to_owned() } else { all.join(", ") };
        print_line(&format!("  {title:11}{}", text.replace(char::is_control, "?")));
    }
}

/// Returns whether the backup is whole.
fn load(mut input: Input, loader: &mut Loader, request: &Request, login: &Options) -> Result<bool> {
    let name = input.name.clone();
    let cannot_read = || format!("cannot restore {name}");
    let (reader, mut header) = BackupReader::open(&mut input.reader).with_context(cannot_read)?;
    if request.keys_only {
        (header.users, header.settings, header.indexes) = Default::default();
    }
    let own = login.user.as_deref().unwrap_or("default");
    let default = loader.target.ask(&[b"ACL", b"GETUSER", b"default"])?;
    let is_open = items(&default)
        .get(1)
        .is_some_and(|flags| items(flags).iter().any(|it| text(it) == "nopass"));
    if let Some(why) = lockout(&header.users, (own, login), is_open)? {
        let text = format!("after this restore, {why}");
        ensure!(
            request.is_forced,
            "{text}. Add --keys-only to keep the users and settings of the target, or --force"
        );
        remark(&text);
    }
    let mut settings = header.settings.len();
    // The slots of keys may depend on them.
    for (name, value) in &header.settings {
        let reply = loader.target.ask(&[b"CONFIG", b"SET", name.as_bytes(), value.as_bytes()])?;
        let error = text(&reply);
        if reply.is_error() && error.contains("it needs a cluster") {
            remark(&format!("{name} is not restored, as the target is no cluster."));
            settings -= 1;
        } else if reply.is_error() {
            bail!("cannot set {name}: {error}. --keys-only leaves the settings out");
        }
    }
    // Before the keys, so that the target knows how much memory each of them takes.
    for index in &header.indexes {
        indexes::create(&mut loader.target, index.name.as_bytes(), &index.arguments)?;
    }
    let mut loaded = load_keys((reader, &header), input.bytes, loader);
    // The first record of each key has its whole value, so a second pass puts every key right.
    while let Some(doubt) =
        loaded.as_ref().err().filter(|it| it.is::<InDoubt>() && input.bytes.is_some())
    {
        remark(&format!("{doubt}. The restore reads the backup again."));
        input.rewind()?;
        loader.target.stored = 0;
        loaded = BackupReader::open(&mut input.reader)
            .and_then(|(reader, _)| load_keys((reader, &header), input.bytes, loader));
    }
    let end = match loaded.with_context(cannot_read)? {
        End::Damaged(error) if !request.salvages => {
            return Err(advise_salvage(error).context(cannot_read()));
        }
        end => end,
    };
    loader.target.end()?;
    let users = acl::by_name(&header.users).map_err(|error| anyhow!("{}", error.text()))?;
    // Its own rights are needed until the end.
    let (last, first): (Vec<_>, Vec<_>) =
        users.iter().partition(|(name, _)| name[..] == *own.as_bytes());
    for (name, line) in first.into_iter().chain(last) {
        let rules =
            acl::parse_line(line).map_err(|error| anyhow!("{}", error.text()))?.1.describe();
        let mut words: Vec<&[u8]> = vec![b"ACL", b"SETUSER", name, b"reset"];
        words.extend(rules.iter().map(Vec::as_slice));
        let reply = loader.target.ask(&words)?;
        ensure!(
            !reply.is_error(),
            "the keys are restored, but not the user {}: {}",
            name.escape_ascii(),
            text(&reply)
        );
    }
    let [users, settings] = [(users.len(), "user"), (settings, "setting")]
        .map(|(count, noun)| counted(count as u64, noun));
    let has_more = !header.users.is_empty() || !header.settings.is_empty();
    if has_more && !loader.target.has_slots {
        remark(
            "A node on its own keeps users and settings until it stops: put them into its files, as CONFIG REWRITE and ACL SAVE do.",
        );
    }
    let summary = match end {
        End::Whole(summary) => summary,
        End::Damaged(error) => {
            remark(&format!("Only a part of {} can be read: {error:#}.", input.name));
            loader.farewell = Some(format!(
                "Salvaged about {} of {}, {users} and {settings}. Other keys and functions are missing. Transactions may \
                 be torn, and values outdated.",
                thousands(loader.target.stored.min(header.keys)),
                counted(header.keys, "key")
            ));
            return Ok(false);
        }
    };
    let (keys, time) = (counted(summary.keys, "key"), moment(summary.unix_ms));
    loader.farewell = Some(format!("Restored {keys}, {users} and {settings} as of {time}."));
    Ok(true)
}

/// Does the same as [`backup::load`], and waits until the target has confirmed all keys.
fn load_keys(
    source: (BackupReader<impl BufRead>, &Header),
    total: Option<u64>,
    loader: &mut Loader,
) -> Result<End> {
    let end = backup::load(source, total, loader)?;
    loader.target.settle().map(|()| end)
}

/// Returns how these users would keep the own one from changing them again, or let anybody in. `is_open`: the target
/// does that already.
fn lockout(users: &str, (own, login): (&str, &Options), is_open: bool) -> Result<Option<String>> {
    let server = Scratch::default().server;
    server
        .install_users(users)
        .map_err(|error| anyhow!("its users are invalid: {}", error.text()))?;
    let of_redis_cli = || std::env::var_os("REDISCLI_AUTH").map(OsStringExt::into_vec);
    let password =
        login.password.clone().map(String::into_bytes).or_else(of_redis_cli).unwrap_or_default();
    let is_defined =
        |name: &str| server.users.find(name.as_bytes()).is_some_and(|it| it.is_defined());
    let takes_any = is_defined("default")
        && server.verify(b"default", &fastrand::u128(..).to_le_bytes()).is_some();
    if takes_any && !is_open && !password.is_empty() {
        return Ok(Some("the user default would need no password".to_owned()));
    }
    if !is_defined(own) {
        return Ok(None);
    }
    let setuser = lookup(ArgsBuf::build(&[b"ACL", b"SETUSER", b"name"]).args()).ok();
    Ok(match server.verify(own.as_bytes(), &password) {
        None => Some(format!(
            "the user {own} could not log in as it does now: the backup has it turned off, or with another password"
        )),
        Some(user) if setuser.is_some_and(|it| !user.may_run(it.id)) => {
            Some(format!("the user {own} could no longer change users"))
        }
        Some(_) => None,
    })
}
